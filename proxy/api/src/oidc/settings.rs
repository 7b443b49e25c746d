//! The configuration keys of single sign-on.

use std::net::IpAddr;
use std::path::PathBuf;

use auth::Secret;
use remoting::settings::Kind::{Long, Text};
use remoting::settings::Setting;
use reqwest::Url;

#[rustfmt::skip]
pub static KEYS: &[Setting] = &[
    Setting::new("oidcAudience", Text, "")
        .help("The audience that a bearer token must have; by default, the client id"),
    Setting::new("oidcClientId", Text, "")
        .help("The client id of this cluster at the identity provider"),
    Setting::new("oidcClientSecret", Text, "")
        .help("The client secret, unless the client is public"),
    Setting::new("oidcGroupsClaim", Text, "groups")
        .help("The claim that lists a person's groups; dots select a nested claim"),
    Setting::new("oidcIssuer", Text, "")
        .help("The issuer URL of an OpenID Connect provider; it enables single sign-on"),
    Setting::new("oidcNameClaim", Text, "email")
        .help("The claims that name a person, separated by commas; the first one that a token has is used"),
    Setting::new("oidcScopes", Text, "openid email profile")
        .help("The scopes that a sign-in requests, separated by blanks"),
    Setting::new("oidcSessionSeconds", Long, "3600")
        .help("The lifetime of a single sign-on and of temporary keys, from 1 to 86400 seconds"),
    Setting::new("oidcTrustCertPath", Text, "")
        .help("A PEM file with the authorities of the identity provider's certificate; by default, those of the system"),
];

/// The identity provider of a proxy.
#[derive(Debug, Clone)]
pub struct Settings {
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(crate) client_secret: Option<Secret>,
    pub(crate) audience: String,
    pub(crate) name_claims: String,
    pub(crate) groups_claim: String,
    pub(crate) scopes: String,
    pub(crate) session_ms: i64,
    pub(crate) trust: Option<PathBuf>,
}

/// A key, and the requirement that its value does not meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` must {1}")]
pub struct InvalidSetting(&'static str, &'static str);

impl Settings {
    /// `given` returns the value of a key, unless it is empty. The result is `None` without single sign-on.
    pub fn read<'a>(
        given: &dyn Fn(&str) -> Option<&'a str>,
    ) -> Result<Option<Self>, InvalidSetting> {
        if given("oidcIssuer").is_none() && given("oidcClientId").is_none() {
            return Ok(None);
        }
        let text = |key: &str| {
            let default = || KEYS.iter().find(|it| it.key == key)?.default;
            given(key).or_else(default).unwrap_or_default().to_owned()
        };
        let issuer = text("oidcIssuer");
        let scopes = text("oidcScopes");
        secure_url(&issuer)
            .ok_or(InvalidSetting("oidcIssuer", "be an https URL, or an http URL on loopback"))?;
        let client_id = given("oidcClientId")
            .ok_or(InvalidSetting("oidcClientId", "be set together with oidcIssuer"))?;
        if !scopes.split(' ').any(|it| it == "openid") {
            return Err(InvalidSetting("oidcScopes", "include openid, and be separated by blanks"));
        }
        let seconds =
            text("oidcSessionSeconds").parse::<i64>().ok().filter(|it| (1..=86_400).contains(it));
        let seconds =
            seconds.ok_or(InvalidSetting("oidcSessionSeconds", "be between 1 and 86400"))?;
        Ok(Some(Self {
            issuer,
            client_id: client_id.to_owned(),
            client_secret: given("oidcClientSecret").map(Secret::new),
            audience: given("oidcAudience").unwrap_or(client_id).to_owned(),
            name_claims: text("oidcNameClaim"),
            groups_claim: text("oidcGroupsClaim"),
            scopes,
            session_ms: seconds * 1000,
            trust: given("oidcTrustCertPath").map(PathBuf::from),
        }))
    }
}

/// Parses a URL, unless keys and tokens would cross the network unencrypted.
pub(super) fn secure_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|it| it.scheme() == "https" || it.scheme() == "http" && is_loopback(it))
}

pub(super) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}
