//! Configuration errors.

use remoting::tls;

/// A key or value that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("unknown key `{key}`{}", suggestion.as_ref().map(|s| format!(", did you mean `{s}`?")).unwrap_or_default())]
    UnknownKey { key: String, suggestion: Option<String> },
    #[error("`{key}` cannot be `{value}`: {expected}")]
    BadValue { key: String, value: String, expected: &'static str },
    #[error("`{key}` cannot be read: {expected}")]
    BadSecret { key: String, expected: &'static str },
    #[error("`quotas`: {0}")]
    Quotas(String),
    #[error("`{0}` may not be changed this way")]
    Blacklisted(String),
    #[error("`{0}` is read at start only; change it in the configuration file and restart")]
    StartOnly(String),
    #[error("the file cannot be read: {0}")]
    Unreadable(String),
    #[error(transparent)]
    Tls(#[from] tls::TlsError),
}
