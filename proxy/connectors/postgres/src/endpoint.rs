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

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) address: Address,
    /// `None` if the URL has no `sslmode`. The connection's TLS settings then decide.
    pub(crate) uses_tls: Option<bool>,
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
        let (mut uses_tls, mut requires_channel_binding, mut user) = (None, false, None);
        for (name, value) in &address.query {
            match (name.as_str(), value.as_str()) {
                ("sslmode", "disable") => uses_tls = Some(false),
                ("sslmode", "require" | "verify-ca" | "verify-full") => uses_tls = Some(true),
                ("sslmode", _) => {
                    return Err(
                        "`sslmode` must be disable, require, verify-ca or verify-full".into()
                    );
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
        Ok(Self { address, uses_tls, requires_channel_binding, user })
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
    assert_eq!((endpoint.database(), endpoint.uses_tls), ("my shop", Some(true)));
    assert_eq!(endpoint.uri(), "postgres://db.example.com:5432/my%20shop");
    for (tail, reason) in
        [("", "database"), ("/a?sslmode=prefer", "verify-full"), ("/a?password=x", "connection")]
    {
        let error = Endpoint::parse(&format!("postgres://db.example.com{tail}")).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
