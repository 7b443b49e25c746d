//! Configuration errors.

use remoting::tls;

/// A key or value that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("unknown key `{key}`{}", suggestion.as_ref().map(|s| format!(", did you mean `{s}`?")).unwrap_or_default())]
    UnknownKey { key: String, suggestion: Option<String> },
    #[error("`{key}` cannot be `{value}`: {expected}")]
    BadValue { key: String, value: String, expected: &'static str },
    #[error("invalid value for `{key}`: {expected}")]
    BadSecret { key: String, expected: &'static str },
    #[error("`quotas`: {0}")]
    Quotas(String),
    #[error("`{0}` cannot be changed over the network")]
    Blacklisted(String),
    #[error("`{0}` is read only at startup; change it in the configuration file and restart")]
    StartOnly(String),
    #[error("the file cannot be read: {0}")]
    Unreadable(String),
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
}
