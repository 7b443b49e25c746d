//! The URL of a database.

use connector::{Address, Parameter, ValueKind};
use events::rule::AuthKind;

pub(crate) const CREDENTIALS: &[AuthKind] =
    &[AuthKind::Basic, AuthKind::Certificate, AuthKind::None];

pub(crate) const URL: Parameter = Parameter::setting(
    "url",
    ValueKind::Text,
    "The server and the database. The options are `sslmode`, `channel_binding` and `user`.",
)
.required()
.with_example("postgres://db.example.com/shop?sslmode=verify-full")
.checked(|url| Endpoint::parse(url).map(drop));

/// The values of libpq's `sslmode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) address: Address,
    /// `None` if the URL has no `sslmode`. It is then `prefer`, or `verify-full` if the connection has TLS settings.
    pub(crate) ssl_mode: Option<SslMode>,
    pub(crate) requires_channel_binding: bool,
    /// The user for a connection that has none.
    pub(crate) user: Option<String>,
}

impl Endpoint {
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let address = Address::parse(url, &[("postgres", 5432), ("postgresql", 5432)])?;
        if crate::sql::check_name(&address.path).is_err() {
            return Err(
                "the URL must end with a database, as in postgres://db.example.com/shop".into()
            );
        }
        let mut ssl_mode = None;
        let mut requires_channel_binding = false;
        let mut user = None;
        for (name, value) in &address.query {
            match (name.as_str(), value.as_str()) {
                ("sslmode", "disable") => ssl_mode = Some(SslMode::Disable),
                ("sslmode", "allow") => ssl_mode = Some(SslMode::Allow),
                ("sslmode", "prefer") => ssl_mode = Some(SslMode::Prefer),
                ("sslmode", "require") => ssl_mode = Some(SslMode::Require),
                ("sslmode", "verify-ca") => ssl_mode = Some(SslMode::VerifyCa),
                ("sslmode", "verify-full") => ssl_mode = Some(SslMode::VerifyFull),
                ("sslmode", _) => {
                    let modes = "disable, allow, prefer, require, verify-ca or verify-full";
                    return Err(format!("`sslmode` must be {modes}"));
                }
                ("channel_binding", "prefer") => requires_channel_binding = false,
                ("channel_binding", "require") => requires_channel_binding = true,
                ("channel_binding", _) => {
                    return Err("`channel_binding` must be prefer or require".into());
                }
                ("user", _) => user = Some(value.clone()),
                _ => {
                    return Err(format!(
                        "unknown option `{name}`; the options are sslmode, channel_binding and user, and a \
                         password belongs in a connection"
                    ));
                }
            }
        }
        Ok(Self { address, ssl_mode, requires_channel_binding, user })
    }

    pub(crate) fn database(&self) -> &str {
        &self.address.path
    }

    /// The URL without options, for the attribute `source` of events.
    pub(crate) fn uri(&self) -> String {
        format!("postgres://{}/{}", self.address, connector::percent_encode(self.database()))
    }
}

#[test]
fn a_url_has_a_database_and_only_known_options() {
    let endpoint =
        Endpoint::parse("postgresql://db.example.com/my%20shop?sslmode=require").unwrap();
    assert_eq!((endpoint.database(), endpoint.ssl_mode), ("my shop", Some(SslMode::Require)));
    assert_eq!(endpoint.uri(), "postgres://db.example.com:5432/my%20shop");
    for (tail, reason) in
        [("", "database"), ("/a?sslmode=yes", "verify-full"), ("/a?password=x", "connection")]
    {
        let error = Endpoint::parse(&format!("postgres://db.example.com{tail}")).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
