//! A webhook source as users write it, with its validation and the handling of its secrets.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::signature::base64;
use super::template::{self, Part};
use crate::address::parse_network;
use crate::expression::is_computed_text;
use crate::rule::{DEFAULT_BUS, HIDDEN, Invalid, check_bus_name, check_name};

/// The prefix of a secret in Standard Webhooks.
pub(super) const STANDARD_PREFIX: &str = "whsec_";
/// Limit (Webhooks): Secret of a source.
const SECRET_BYTES_MAX: usize = 1024;
/// Limit (Webhooks): Description of a source.
const DESCRIPTION_BYTES_MAX: usize = 1024;
/// Limit (Webhooks): Each of `header`, `query`, `prefix` and `timestampHeader`.
const OPTION_BYTES_MAX: usize = 128;
/// Limit (Webhooks): Entries in each of `addresses` and `trustedProxies`.
const NETWORKS_MAX: usize = 256;
/// Limit (Webhooks): `toleranceSeconds`.
const TOLERANCE_SECONDS_MAX: u32 = 7 * 86_400;

/// A URL that accepts the webhooks of one sender and publishes them to a bus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "WebhookSource")]
pub struct Source {
    #[serde(default = "default_bus")]
    pub bus: String,
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    pub verify: Verify,
    /// The networks that may send requests. An empty list allows all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The load balancers whose `X-Forwarded-For` is believed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trusted_proxies: Vec<String>,
    /// The type of the events, such as `crm.${{ $.data.Body.action }}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    /// The id of the events, such as `$.data.Body.id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_id: Option<String>,
    /// The HTTP status that confirms a stored event.
    #[serde(default = "default_status")]
    pub status: u16,
    /// The path of the source's URL. The proxy sets it.
    #[serde(default)]
    pub path: String,
    #[serde(default)]
    pub created_ms: i64,
}

/// The method that verifies the sender, with its secrets and options.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "WebhookVerification")]
pub struct Verify {
    #[serde(rename = "type")]
    pub scheme: Scheme,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "secret")]
    pub secret: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "secret")]
    pub previous_secret: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "secret")]
    pub encryption_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "secret")]
    pub previous_encryption_key: Option<String>,
    /// The replay window. 0 disables the check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance_seconds: Option<u32>,
    /// The header with the signature or the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// The query parameter with the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub algorithm: Option<Algorithm>,
    /// The text before the signature, such as `sha256=`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp_header: Option<String>,
    /// A template for the signed bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "WebhookScheme")]
pub enum Scheme {
    Github,
    Gitlab,
    Stripe,
    Shopify,
    Slack,
    Feishu,
    Dingtalk,
    /// Standard Webhooks.
    Standard,
    Hmac,
    Token,
    Address,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "WebhookAlgorithm")]
pub enum Algorithm {
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

/// New secrets for a source. The secrets that they replace stay valid.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "WebhookRotation")]
pub struct Rotation {
    #[serde(default, deserialize_with = "secret")]
    pub secret: Option<String>,
    #[serde(default, deserialize_with = "secret")]
    pub encryption_key: Option<String>,
}

impl std::fmt::Debug for Verify {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Verify({:?}, …)", self.scheme)
    }
}

impl std::fmt::Debug for Rotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Rotation(…)")
    }
}

impl Source {
    /// A copy with its secrets masked.
    pub fn shown(&self) -> Self {
        let mut shown = self.clone();
        for secret in shown.verify.slots().into_iter().filter_map(|(_, slot)| slot.as_mut()) {
            HIDDEN.clone_into(secret);
        }
        shown
    }

    /// Prepares a source that a user has written for storing: a plain path becomes a template.
    pub fn interpret(&mut self) {
        for path in self.event_type.iter_mut().chain(&mut self.event_id) {
            if path.starts_with("$.") && !path.contains("${") && is_computed_text(path) {
                *path = format!("${{{path}}}");
            }
        }
    }

    pub fn check(&self) -> Result<(), Invalid> {
        check_bus_name("bus", &self.bus)?;
        check_name("name", &self.name)?;
        ensure(!self.name.starts_with('.'), "name", "must not begin with a dot")?;
        let too_long = format!("must not be longer than {DESCRIPTION_BYTES_MAX} bytes");
        ensure(self.description.len() <= DESCRIPTION_BYTES_MAX, "description", &too_long)?;
        ensure((200..300).contains(&self.status), "status", "must be from 200 to 299")?;
        self.verify.check_options()?;
        self.verify.check_secrets()?;
        for (field, networks) in
            [("addresses", &self.addresses), ("trustedProxies", &self.trusted_proxies)]
        {
            let too_many = format!("can have at most {NETWORKS_MAX} entries");
            ensure(networks.len() <= NETWORKS_MAX, field, &too_many)?;
            for network in networks {
                parse_network(network).map_err(|reason| Invalid::new(field, reason))?;
            }
        }
        let needs_addresses =
            self.verify.scheme == Scheme::Address || !self.trusted_proxies.is_empty();
        let reason = "is required with the type `address` and with `trustedProxies`";
        ensure(!needs_addresses || !self.addresses.is_empty(), "addresses", reason)?;
        for (field, text) in [("eventType", &self.event_type), ("eventId", &self.event_id)] {
            let Some(text) = text else { continue };
            if template::is_expression(text) {
                template::parse_expression(text).map_err(|reason| Invalid::new(field, reason))?;
                continue;
            }
            let parts = template::parse(text).map_err(|reason| Invalid::new(field, reason))?;
            let is_allowed = !parts.contains(&Part::Body) && !parts.contains(&Part::Timestamp);
            ensure(is_allowed, field, "cannot use `${body}` or `${timestamp}`")?;
            ensure(!text.contains(char::is_control), field, "contains a control character")?;
            let reason = "must contain a variable, or all events would have the same id";
            ensure(field != "eventId" || parts.len() > 1, field, reason)?;
        }
        Ok(())
    }
}

impl Verify {
    /// Replaces masked secrets with those of the stored source. A masked previous secret that is not stored is removed.
    pub fn keep_secrets(&mut self, stored: Option<&Self>) {
        let mut stored = stored.filter(|stored| stored.scheme == self.scheme).cloned();
        let stored = stored.as_mut().map(|it| it.slots().map(|(_, slot)| slot.take()));
        for ((name, slot), stored) in self.slots().into_iter().zip(stored.unwrap_or_default()) {
            if slot.as_deref() == Some(HIDDEN) && (stored.is_some() || name.starts_with("previous"))
            {
                *slot = stored;
            }
        }
    }

    /// Makes the given secrets current. Repeating a rotation changes nothing.
    pub fn rotate(&mut self, rotation: &Rotation) {
        for (new, current, previous) in [
            (&rotation.secret, &mut self.secret, &mut self.previous_secret),
            (&rotation.encryption_key, &mut self.encryption_key, &mut self.previous_encryption_key),
        ] {
            if new.is_some() && new != current {
                *previous = std::mem::replace(current, new.clone());
            }
        }
    }

    /// The current secret, then the previous one.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &str> {
        self.secret.iter().chain(&self.previous_secret).map(String::as_str)
    }

    pub(super) fn encryption_keys(&self) -> impl Iterator<Item = &str> {
        self.encryption_key.iter().chain(&self.previous_encryption_key).map(String::as_str)
    }

    pub(super) fn tolerance(&self) -> u32 {
        let is_long = matches!(self.scheme, Scheme::Feishu | Scheme::Dingtalk);
        self.tolerance_seconds.unwrap_or(if is_long { 3600 } else { 300 })
    }

    pub(super) fn signed_template(&self) -> &str {
        let default =
            if self.timestamp_header.is_some() { "${timestamp}.${body}" } else { "${body}" };
        self.signed.as_deref().unwrap_or(default)
    }

    fn slots(&mut self) -> [(&'static str, &mut Option<String>); 4] {
        [
            ("secret", &mut self.secret),
            ("previousSecret", &mut self.previous_secret),
            ("encryptionKey", &mut self.encryption_key),
            ("previousEncryptionKey", &mut self.previous_encryption_key),
        ]
    }

    fn check_options(&self) -> Result<(), Invalid> {
        use Scheme::{Address, Dingtalk, Feishu, Github, Hmac, Shopify, Token};
        let scheme = self.scheme;
        let has_timestamp = match scheme {
            Github | Shopify | Token | Address => false,
            Hmac => self.timestamp_header.is_some(),
            Feishu => self.encryption_key.is_some(),
            _ => true,
        };
        for (field, is_set, applies) in [
            ("secret", self.secret.is_some(), scheme != Address),
            ("encryptionKey", self.encryption_key.is_some(), matches!(scheme, Feishu | Dingtalk)),
            ("header", self.header.is_some(), matches!(scheme, Hmac | Token)),
            ("query", self.query.is_some(), scheme == Token),
            ("algorithm", self.algorithm.is_some(), scheme == Hmac),
            ("prefix", self.prefix.is_some(), scheme == Hmac),
            ("timestampHeader", self.timestamp_header.is_some(), scheme == Hmac),
            ("signed", self.signed.is_some(), scheme == Hmac),
        ] {
            let reason = format!("does not apply to the type `{scheme:?}`").to_lowercase();
            ensure(!is_set || applies, &format!("verify.{field}"), &reason)?;
        }
        if let Some(seconds) = self.tolerance_seconds {
            let field = "verify.toleranceSeconds";
            ensure(has_timestamp, field, "does not apply, because no timestamp is signed")?;
            let reason = format!("must be from 0 to {TOLERANCE_SECONDS_MAX}");
            ensure(seconds <= TOLERANCE_SECONDS_MAX, field, &reason)?;
        }
        for (field, text, is_name) in [
            ("verify.header", &self.header, true),
            ("verify.timestampHeader", &self.timestamp_header, true),
            ("verify.query", &self.query, true),
            ("verify.prefix", &self.prefix, false),
        ] {
            let Some(text) = text else { continue };
            let reason = format!("must have 1 to {OPTION_BYTES_MAX} bytes");
            ensure((1..=OPTION_BYTES_MAX).contains(&text.len()), field, &reason)?;
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            let reason = "must consist of letters, digits, `.`, `_` and `-`";
            ensure(!is_name || text.bytes().all(is_allowed), field, reason)?;
        }
        let reason = "is required; give the name of the header that has the signature";
        ensure(scheme != Hmac || self.header.is_some(), "verify.header", reason)?;
        self.check_signed().map_err(|reason| Invalid::new("verify.signed", reason))
    }

    fn check_signed(&self) -> Result<(), String> {
        let parts = template::parse(self.signed_template())?;
        let is_allowed = |part: &Part<'_>| {
            matches!(part, Part::Text(_) | Part::Body | Part::Timestamp | Part::Header(_))
        };
        let reason = if !parts.iter().all(is_allowed) {
            "can use only `${body}`, `${timestamp}` and `${header.NAME}`"
        } else if parts.iter().filter(|part| **part == Part::Body).count() != 1 {
            "must contain `${body}` exactly once"
        } else if parts.contains(&Part::Timestamp) != self.timestamp_header.is_some() {
            "must contain `${timestamp}` if and only if `timestampHeader` is set"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    }

    fn check_secrets(&self) -> Result<(), Invalid> {
        let is_optional = self.scheme == Scheme::Address
            || self.scheme == Scheme::Feishu && self.encryption_key.is_some();
        ensure(is_optional || self.secret.is_some(), "verify.secret", "is required")?;
        let is_paired = self.secret.is_some() || self.previous_secret.is_none();
        ensure(is_paired, "verify.previousSecret", "requires `secret`")?;
        let is_paired = self.encryption_key.is_some() || self.previous_encryption_key.is_none();
        ensure(is_paired, "verify.previousEncryptionKey", "requires `encryptionKey`")?;
        for (name, slot) in self.clone().slots() {
            let is_key = name.ends_with("Key");
            if let Some(reason) = slot.as_ref().and_then(|secret| self.fault(secret, is_key)) {
                return Err(Invalid::new(format!("verify.{name}"), reason));
            }
        }
        Ok(())
    }

    /// The reason why a secret or an encryption key cannot be used.
    fn fault(&self, secret: &str, is_key: bool) -> Option<String> {
        let key_bytes = |text: &str| base64(text).map_or(0, |key| key.len());
        let is_standard = self.scheme == Scheme::Standard;
        Some(if secret == HIDDEN {
            format!(
                "`{HIDDEN}` keeps the stored secret, but no secret is stored; provide the secret"
            )
        } else if !(1..=SECRET_BYTES_MAX).contains(&secret.len()) {
            format!("must have 1 to {SECRET_BYTES_MAX} bytes")
        } else if secret.trim() != secret {
            "must not begin or end with a space or a line break".to_owned()
        } else if is_key && self.scheme == Scheme::Dingtalk && key_bytes(secret) != 32 {
            "must be DingTalk's `aes_key`, which has 43 letters and digits".to_owned()
        } else if is_standard && secret.starts_with("whpk_") {
            format!(
                "public keys are not supported; use a secret that begins with `{STANDARD_PREFIX}`"
            )
        } else if is_standard && secret.strip_prefix(STANDARD_PREFIX).map(key_bytes) == Some(0) {
            format!("must continue with a key in Base64 after `{STANDARD_PREFIX}`")
        } else {
            return None;
        })
    }
}

fn ensure(condition: bool, field: &str, reason: &str) -> Result<(), Invalid> {
    if condition { Ok(()) } else { Err(Invalid::new(field, reason)) }
}

/// Reads a secret. The usual error for a number would repeat the secret.
fn secret<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    match serde_json::Value::deserialize(deserializer)? {
        serde_json::Value::Null => Ok(None),
        serde_json::Value::String(text) => Ok(Some(text)),
        _ => Err(serde::de::Error::custom("a secret must be a string; put it in quotes")),
    }
}

fn default_bus() -> String {
    DEFAULT_BUS.to_owned()
}

fn default_status() -> u16 {
    200
}
