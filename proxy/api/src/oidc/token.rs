//! Verifies signed JSON Web Tokens, and reads a person from their claims.

use auth::temporary::Marks;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use remoting::http::StatusCode;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use super::settings::Settings;
use crate::error::{Error, Result};

/// Limit (Sign-in): Token of a single sign-on.
const TOKEN_BYTES_MAX: usize = 32 * 1024;
/// The tolerated difference between the clocks of the provider and the proxy.
pub(crate) const LEEWAY_MS: i64 = 60_000;
/// The claims that OpenID Connect and OAuth define as case-sensitive.
const ID_CLAIMS: [&str; 3] = ["sub", "client_id", "azp"];

/// A token that is not verified yet.
pub(crate) struct Token<'a> {
    header: Value,
    pub(super) claims: Value,
    signed: &'a str,
    signature: Vec<u8>,
}

/// A person or a service account, as the provider describes it.
#[derive(Debug)]
pub(crate) struct Person {
    pub(crate) name: String,
    pub(crate) groups: Vec<String>,
    pub(crate) marks: Marks,
    /// Keys for the person end at this time at the latest.
    pub(crate) until_ms: i64,
}

impl<'a> Token<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self> {
        let json = |part| serde_json::from_slice(&decode(part)?).ok().filter(Value::is_object);
        let parse = || {
            let (signed, signature) =
                text.rsplit_once('.').filter(|_| text.len() <= TOKEN_BYTES_MAX)?;
            let (header, claims) = signed.split_once('.')?;
            Some(Self {
                header: json(header)?,
                claims: json(claims)?,
                signed,
                signature: decode(signature)?,
            })
        };
        parse().ok_or_else(|| {
            refused(&format!(
                "it is not a signed JSON Web Token of at most {TOKEN_BYTES_MAX} bytes"
            ))
        })
    }

    /// The name that the token claims, for the audit log.
    pub(crate) fn name(&self, settings: &Settings) -> Option<&str> {
        name(&self.claims, settings).map(|(_, name)| name)
    }

    /// The value of `exp`.
    pub(crate) fn expires_ms(&self) -> Option<i64> {
        self.time_ms("exp")
    }

    fn time_ms(&self, claim: &str) -> Option<i64> {
        self.claims[claim].as_f64().map(|seconds| (seconds * 1000.0) as i64)
    }

    /// Checks everything except the signature.
    pub(super) fn check(&self, issuer: &str, audience: &str, now_ms: i64) -> Result<()> {
        let Self { header, claims, .. } = self;
        let reason = if !matches!(header["alg"].as_str(), Some("RS256" | "PS256" | "ES256")) {
            "its algorithm is not RS256, PS256 or ES256"
        } else if !header["crit"].is_null() {
            "it requires an extension (`crit`)"
        } else if claims["iss"] != issuer {
            "its `iss` differs from oidcIssuer"
        } else if !texts(&claims["aud"]).any(|it| it == audience) {
            &format!("its `aud` does not include `{audience}`")
        } else if self.expires_ms().is_none_or(|it| it <= now_ms - LEEWAY_MS) {
            "it has expired, or has no `exp`"
        } else if self.time_ms("nbf").is_some_and(|it| it > now_ms + LEEWAY_MS) {
            "it is not valid yet; check the clocks"
        } else {
            return Ok(());
        };
        Err(refused(reason))
    }

    /// Whether one of these JSON Web Keys has signed the token.
    pub(super) fn is_signed(&self, keys: &[Value]) -> bool {
        keys.iter().any(|key| self.verify(key).is_some())
    }

    fn verify(&self, key: &Value) -> Option<()> {
        let Self { header, signed, signature, .. } = self;
        let agrees = |it: &str| key[it].is_null() || header[it].is_null() || key[it] == header[it];
        (agrees("kid") && agrees("alg") && (key["use"].is_null() || key["use"] == "sig"))
            .then_some(())?;
        let bytes = |name: &str| decode(key[name].as_str()?.trim_end_matches('='));
        let parameters = match (header["alg"].as_str()?, key["kty"].as_str()?) {
            ("RS256", "RSA") => &signature::RSA_PKCS1_2048_8192_SHA256,
            ("PS256", "RSA") => &signature::RSA_PSS_2048_8192_SHA256,
            ("ES256", "EC") if key["crv"] == "P-256" => {
                let point = [vec![4], bytes("x")?, bytes("y")?].concat();
                let key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point);
                return key.verify(signed.as_bytes(), signature).ok();
            }
            _ => return None,
        };
        // Some providers write the modulus with a sign byte, which `ring` refuses.
        let n: Vec<u8> = bytes("n")?.into_iter().skip_while(|it| *it == 0).collect();
        RsaPublicKeyComponents { n, e: bytes("e")? }
            .verify(parameters, signed.as_bytes(), signature)
            .ok()
    }
}

impl Person {
    pub(super) fn of(claims: &Value, settings: &Settings) -> Result<Self> {
        let (source, name) = name(claims, settings).ok_or_else(|| {
            refused(&format!(
                "it lacks the claim `{}`; check oidcNameClaim and oidcScopes",
                settings.name_claims
            ))
        })?;
        let verified = &claims["email_verified"];
        if source == "email" && (verified.as_bool() == Some(false) || verified == "false") {
            return Err(refused("the provider has not verified its email address"));
        }

        let groups = texts(claim(claims, &settings.groups_claim)).map(str::to_owned);
        let groups = Vec::from_iter(groups);
        let lacks_groups = groups.is_empty() && is_left_out(claims, &settings.groups_claim);
        // Next to `email`, an id that looks like an address is one: Okta's access tokens have the login as `sub`.
        let is_id = settings.name_claims.split(',').all(|name| ID_CLAIMS.contains(&name.trim()));
        Ok(Self {
            name: name.to_owned(),
            groups,
            marks: Marks { is_id, lacks_groups },
            until_ms: i64::MAX,
        })
    }

    /// Whether the claims include the groups and the preferred name.
    pub(super) fn is_complete(claims: &Value, settings: &Settings) -> bool {
        let mut wanted = settings.name_claims.split(',').take(1).chain([&*settings.groups_claim]);
        wanted.all(|it| !claim(claims, it.trim()).is_null())
    }
}

/// The first of the name claims that is present, with its value.
fn name<'c, 's>(claims: &'c Value, settings: &'s Settings) -> Option<(&'s str, &'c str)> {
    let mut names = settings.name_claims.split(',').map(str::trim);
    names.find_map(|it| Some((it, claim(claims, it).as_str()?)))
}

/// Whether the provider says that it has a claim which is not in the token: by section 5.6.2 of OpenID Connect Core,
/// or with Entra ID's `hasgroups`.
fn is_left_out(claims: &Value, name: &str) -> bool {
    let outermost = name.split_once('.').map_or(name, |(outermost, _)| outermost);
    let is_elsewhere = |name: &str| !claims["_claim_names"][name].is_null();
    let has_groups = claims["hasgroups"] == true || claims["hasgroups"] == "true";
    is_elsewhere(name) || is_elsewhere(outermost) || name == "groups" && has_groups
}

/// A name with dots is either one claim, such as a URL, or a path.
fn claim<'c>(claims: &'c Value, name: &str) -> &'c Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |value, part| &value[part]))
}

/// One string, or the strings of an array.
pub(super) fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().chain([value]).filter_map(Value::as_str)
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

pub(super) fn refused(reason: &str) -> Error {
    Error::new(StatusCode::UNAUTHORIZED, format!("the token is refused, because {reason}"))
        .code("invalidToken")
}
