//! Credentials and interfaces of servers, to which targets refer by name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::invocation::{HIDDEN, Invocation};
use super::{Invalid, Parameter, Target, check_name, invalid, is_default};

/// Credentials that targets refer to by name. Responses mask the secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Connection {
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    pub auth: Auth,
    #[serde(default, skip_serializing_if = "is_default")]
    pub invocation: Invocation,
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: Tls,
    #[serde(default)]
    pub created_ms: i64,
}

/// The method by which the proxy authenticates to a target.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "type")]
#[schemars(rename = "ConnectionAuth")]
pub enum Auth {
    Basic {
        username: String,
        password: String,
    },
    /// A header with a secret value.
    ApiKey {
        name: String,
        value: String,
    },
    Bearer {
        token: String,
    },
    /// OAuth 2 client credentials.
    Oauth {
        endpoint: String,
        client_id: String,
        client_secret: String,
        #[serde(default, skip_serializing_if = "is_default")]
        client_in: ClientIn,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        scope: Option<String>,
        /// Further fields of the request for a token.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        parameters: BTreeMap<String, String>,
    },
    /// The header `webhook-signature`: HMAC-SHA256 of id, time and body.
    Hmac {
        secret: String,
    },
    /// A user of another cluster.
    Rocketmq {
        access_key: String,
        secret_key: String,
    },
    Certificate(ClientCertificate),
    /// An access key of Amazon S3 or of a compatible service.
    Aws {
        access_key_id: String,
        secret_access_key: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        session_token: String,
    },
    /// The name of an Azure storage account, and its key or a shared access signature.
    Azure {
        account: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        key: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        signature: String,
    },
    /// The contents of the JSON key file of a Google Cloud service account.
    Google {
        service_account_key: String,
    },
    /// A secret URL, such as the webhook of a chat service, and the secret that signs requests to it.
    Url {
        url: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        secret: String,
    },
    /// No credentials. Such a connection can still have invocation parameters and TLS settings.
    None,
}

/// The TLS settings of a connection. All values are in PEM format.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[schemars(rename = "ConnectionTls")]
pub struct Tls {
    /// The certificates of the authorities that are trusted instead of those of the system.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub authority: String,
    /// The client's certificate, followed by any intermediate certificates.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate: String,
    /// The private key of the client's certificate.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub private_key: String,
}

impl Tls {
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }
}

/// The private key must not appear in a log.
impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Tls(…)")
    }
}

/// A TLS client certificate and its private key, both in PEM format.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientCertificate {
    /// The client's certificate, followed by any intermediate certificates.
    pub certificate: String,
    pub private_key: String,
}

/// The private key must not appear in a log.
impl std::fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientCertificate(…)")
    }
}

/// The type of an [`Auth`], without the credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthKind {
    Basic,
    ApiKey,
    Bearer,
    Oauth,
    Hmac,
    Rocketmq,
    Certificate,
    Aws,
    Azure,
    Google,
    Url,
    None,
}

impl AuthKind {
    /// The value of the field `type` in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Basic => "basic",
            Self::ApiKey => "apiKey",
            Self::Bearer => "bearer",
            Self::Oauth => "oauth",
            Self::Hmac => "hmac",
            Self::Rocketmq => "rocketmq",
            Self::Certificate => "certificate",
            Self::Aws => "aws",
            Self::Azure => "azure",
            Self::Google => "google",
            Self::Url => "url",
            Self::None => "none",
        }
    }
}

/// The place of the client's id and secret in a token request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ClientIn {
    /// In the form that asks for the token.
    #[default]
    Body,
    /// As a user's name and password.
    Header,
}

/// Nothing of it belongs into a log.
impl std::fmt::Debug for Auth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Auth(…)")
    }
}

/// An API destination: a URL that targets refer to by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Destination {
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Each `*` in it is replaced by a parameter `path.N` of the target.
    pub url: String,
    #[serde(default = "default_method")]
    pub method: String,
    /// The connection that provides the credentials, unless the target names another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// The rate limit for each target and proxy, unless the target has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_per_second: Option<u32>,
    #[serde(default)]
    pub created_ms: i64,
    #[serde(default)]
    pub modified_ms: i64,
}

fn default_method() -> String {
    "POST".to_owned()
}

impl Destination {
    pub fn check(&self) -> Result<(), Invalid> {
        check_name("name", &self.name)?;
        if !self.url.starts_with("http://") && !self.url.starts_with("https://") {
            return invalid("url", "must begin with http:// or https://");
        }
        if self.rate_per_second == Some(0) {
            return invalid("ratePerSecond", "must be at least 1");
        }
        Ok(())
    }

    /// A target that refers to this, with what follows from it.
    pub fn complete(&self, target: &Target) -> Target {
        let mut whole = target.clone();
        let mut set = |name: &str, value: &str| {
            let constant = Parameter::Constant(value.into());
            whole.config.entry(name.to_owned()).or_insert(constant);
        };
        set("url", &self.url);
        set("method", &self.method);
        whole.connection = whole.connection.or_else(|| self.connection.clone());
        whole.rate_per_second = whole.rate_per_second.or(self.rate_per_second);
        whole
    }
}

impl Connection {
    /// The TLS settings, including the client certificate of a connection of the type `certificate`.
    pub fn tls_settings(&self) -> Tls {
        match &self.auth {
            Auth::Certificate(ClientCertificate { certificate, private_key }) => Tls {
                authority: self.tls.authority.clone(),
                certificate: certificate.clone(),
                private_key: private_key.clone(),
            },
            _ => self.tls.clone(),
        }
    }

    /// A copy with the secrets masked.
    pub fn shown(&self) -> Self {
        let mut shown = self.clone();
        // An optional secret that is absent stays absent.
        let has_optional =
            matches!(self.auth, Auth::Aws { .. } | Auth::Azure { .. } | Auth::Url { .. });
        for secret in shown.auth.secrets().into_iter().filter(|it| !has_optional || !it.is_empty())
        {
            HIDDEN.clone_into(secret);
        }
        if !shown.tls.private_key.is_empty() {
            HIDDEN.clone_into(&mut shown.tls.private_key);
        }
        shown.invocation.hide_secrets();
        shown
    }

    /// The values that must not appear in any message.
    pub fn secrets(&self) -> Vec<String> {
        let mut auth = self.auth.clone();
        let mut all: Vec<String> = auth.secrets().into_iter().map(std::mem::take).collect();
        let parameters = self.invocation.lists().into_iter().flatten();
        all.extend(parameters.filter(|it| it.secret).map(|it| it.value.clone()));
        all.push(self.tls.private_key.clone());
        all.retain(|secret| !secret.is_empty());
        all
    }

    /// Replaces each masked secret with the one in `before`, the stored version of this connection.
    pub fn keep_secrets(&mut self, before: &mut Self) {
        self.invocation.keep_secrets(&before.invocation);
        if self.tls.private_key == HIDDEN && !before.tls.private_key.is_empty() {
            self.tls.private_key.clone_from(&before.tls.private_key);
        }
        if !self.auth.has_same_receiver(&before.auth) {
            return;
        }
        for (secret, before) in self.auth.secrets().into_iter().zip(before.auth.secrets()) {
            if secret == HIDDEN {
                before.clone_into(secret);
            }
        }
    }

    pub fn check(&self) -> Result<(), Invalid> {
        check_name("name", &self.name)?;
        let not_stored = || {
            format!(
                "`{HIDDEN}` means that the stored secret is kept, but no secret is stored for this type, account \
                 and URL; provide the secret"
            )
        };
        if self.auth.clone().secrets().iter().any(|secret| **secret == HIDDEN) {
            return invalid("auth", not_stored());
        }
        if self.tls.private_key == HIDDEN {
            return invalid("tls.privateKey", not_stored());
        }
        self.invocation.check().or_else(|reason| invalid("invocation", reason))
    }
}

impl Auth {
    pub fn kind(&self) -> AuthKind {
        match self {
            Self::Basic { .. } => AuthKind::Basic,
            Self::ApiKey { .. } => AuthKind::ApiKey,
            Self::Bearer { .. } => AuthKind::Bearer,
            Self::Oauth { .. } => AuthKind::Oauth,
            Self::Hmac { .. } => AuthKind::Hmac,
            Self::Rocketmq { .. } => AuthKind::Rocketmq,
            Self::Certificate(_) => AuthKind::Certificate,
            Self::Aws { .. } => AuthKind::Aws,
            Self::Azure { .. } => AuthKind::Azure,
            Self::Google { .. } => AuthKind::Google,
            Self::Url { .. } => AuthKind::Url,
            Self::None => AuthKind::None,
        }
    }

    /// Whether the secrets of `before` would still go to the same place. The name of an Azure account selects the
    /// server, and so does a URL.
    fn has_same_receiver(&self, before: &Self) -> bool {
        match (self, before) {
            (Self::Azure { account, .. }, Self::Azure { account: old, .. }) => account == old,
            (Self::Url { url, .. }, Self::Url { url: old, .. }) => url == HIDDEN || url == old,
            (Self::Oauth { endpoint, .. }, Self::Oauth { endpoint: old, .. }) => {
                endpoint.split('/').take(3).eq(old.split('/').take(3))
            }
            _ => self.kind() == before.kind(),
        }
    }

    fn secrets(&mut self) -> Vec<&mut String> {
        match self {
            Self::Basic { password, .. } => vec![password],
            Self::ApiKey { value, .. } => vec![value],
            Self::Bearer { token } => vec![token],
            Self::Oauth { client_secret, parameters, .. } => {
                std::iter::once(client_secret).chain(parameters.values_mut()).collect()
            }
            Self::Hmac { secret } => vec![secret],
            Self::Rocketmq { secret_key, .. } => vec![secret_key],
            Self::Certificate(client) => vec![&mut client.private_key],
            Self::Aws { secret_access_key, session_token, .. } => {
                vec![secret_access_key, session_token]
            }
            Self::Azure { key, signature, .. } => vec![key, signature],
            Self::Google { service_account_key } => vec![service_account_key],
            Self::Url { url, secret } => vec![url, secret],
            Self::None => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_is_never_shown_and_survives_being_sent_back() {
        let text = json!({"name": "crm", "auth": {"type": "oauth", "endpoint": "https://a/token",
            "clientId": "me", "clientSecret": "s1", "parameters": {"audience": "s2"}}});
        let mut before: Connection = serde_json::from_value(text).unwrap();
        let mut shown = before.shown();
        let text = serde_json::to_string(&shown).unwrap();
        assert!(!text.contains("s1") && !text.contains("s2") && text.contains("me"), "{text}");
        assert_eq!(shown.check().unwrap_err().field, "auth", "stars are nobody's secret");
        shown.keep_secrets(&mut before);
        assert_eq!((&shown, shown.check()), (&before, Ok(())));
        assert!(!format!("{shown:?}").contains("s1"));
    }

    fn connection(auth: serde_json::Value) -> Connection {
        let tls = json!({"certificate": "public", "privateKey": "s3cret-key"});
        serde_json::from_value(json!({"name": "c", "auth": auth, "tls": tls})).unwrap()
    }

    #[test]
    fn the_secrets_of_every_type_are_masked_and_absent_ones_stay_absent() {
        for (auth, masks) in [
            (json!({"type": "aws", "accessKeyId": "id", "secretAccessKey": "s3cret"}), 2),
            (
                json!({"type": "aws", "accessKeyId": "id", "secretAccessKey": "s3cret", "sessionToken": "s3cret"}),
                3,
            ),
            (json!({"type": "azure", "account": "shop", "signature": "s3cret"}), 2),
            (json!({"type": "google", "serviceAccountKey": "s3cret"}), 2),
            (json!({"type": "url", "url": "https://a/s3cret", "secret": "s3cret"}), 3),
            (json!({"type": "none"}), 1),
        ] {
            let mut before = connection(auth);
            let mut shown = before.shown();
            let text = serde_json::to_string(&shown).unwrap();
            assert!(
                !text.contains("s3cret") && !format!("{before:?}").contains("s3cret"),
                "{text}"
            );
            assert_eq!((text.matches(HIDDEN).count(), before.secrets().len()), (masks, masks));
            assert!(shown.check().is_err());
            shown.keep_secrets(&mut before);
            assert_eq!((&shown, shown.check()), (&before, Ok(())));
        }
    }

    #[test]
    fn a_secret_is_not_kept_for_another_server() {
        for (before, after) in [
            (
                json!({"type": "azure", "account": "shop", "signature": "s"}),
                json!({"type": "azure", "account": "other", "signature": HIDDEN}),
            ),
            (
                json!({"type": "url", "url": "https://a/", "secret": "s"}),
                json!({"type": "url", "url": "https://b/", "secret": HIDDEN}),
            ),
        ] {
            let mut after = connection(after);
            after.keep_secrets(&mut connection(before));
            assert_eq!(after.check().unwrap_err().field, "auth");
        }
    }
}
