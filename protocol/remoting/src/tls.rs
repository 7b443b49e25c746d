//! TLS: the stock configuration keys for it, and both sides of the handshake.
//!
//! The keys, such as `tls.server.mode`, are those of the stock programs. They can be set in a role's configuration file
//! or in the file named by `tls.config.file`, which takes precedence. The `listener.*` keys are specific to FerroMQ.
//! They are read here because they also apply before the first request of a connection.

use std::path::{Path, PathBuf};

use auth::Secret;
use protocol::java_properties;

use crate::admission::{self, CONNECTIONS_PER_ADDRESS, TRUSTED_PROXIES};
use crate::settings;
use crate::unread;

mod acceptor;
mod authorities;
mod certificate;
mod connector;
pub mod expiry;
mod key;
mod material;
mod probe;
mod servers;

pub use acceptor::{Acceptor, WATCH_PERIOD};
pub use connector::Connector;
pub use ferromq_socket::tls::{Remedies, Untrusted};
pub use material::crypto_provider;
pub use probe::presented_certificate;
pub use rustls_pki_types::ServerName;
pub use servers::system_roots;

/// All keys with their defaults, which for stock keys are the stock defaults, except that servers are verified.
pub const KEYS: &[(&str, &str)] = &[
    ("tls.config.file", "/etc/rocketmq/tls.properties"),
    ("tls.enable", "false"),
    ("tls.server.mode", "permissive"),
    ("tls.test.mode.enable", ""),
    ("tls.server.need.client.auth", "none"),
    ("tls.server.keyPath", ""),
    ("tls.server.keyPassword", ""),
    ("tls.server.certPath", ""),
    ("tls.server.authClient", "false"),
    ("tls.server.trustCertPath", ""),
    ("tls.client.keyPath", ""),
    ("tls.client.keyPassword", ""),
    ("tls.client.certPath", ""),
    (AUTH_SERVER, "true"),
    ("tls.client.trustCertPath", ""),
    (SERVER_NAME, ""),
    ("tls.ciphers", ""),
    ("tls.protocols", ""),
    (CLIENT_IS_USER, "false"),
    (CONNECTIONS_PER_ADDRESS, "0"),
    (TRUSTED_PROXIES, ""),
    (unread::BYTES_MAX_KEY, ""),
];

const CLIENT_IS_USER: &str = "tls.server.clientIsUser";
const AUTH_SERVER: &str = "tls.client.authServer";
const SERVER_NAME: &str = "tls.client.serverName";
/// Each name may cost a verification of the chain.
const SERVER_NAMES_MAX: usize = 16;
/// What [`server_names`] accepts.
pub const SERVER_NAMES_FORM: &str = "up to 16 host names without ports, separated by commas";

/// Reads a list of the names that the certificate of a server may have in place of its address.
pub fn server_names(list: &str) -> Option<Vec<ServerName<'static>>> {
    let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    let names: Option<Vec<_>> = names.map(|it| ServerName::try_from(it.to_owned()).ok()).collect();
    names.filter(|names| names.len() <= SERVER_NAMES_MAX)
}

/// Whether a key has one of the prefixes that [`Settings::read`] handles. The key itself may be unknown.
pub fn is_key(key: &str) -> bool {
    key.starts_with("tls.") || key.starts_with("listener.")
}

/// Whether a server accepts TLS connections, plain connections, or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Disabled,
    Permissive,
    Enforcing,
}

/// Whether a server asks its clients for a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    Optional,
    Require,
}

/// The identity and the trust settings of one side of a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Party {
    /// The PEM file with the certificate chain.
    pub cert_path: Option<PathBuf>,
    pub key_path: Option<PathBuf>,
    pub key_password: Option<Secret>,
    /// Whether the peer's certificate is verified against the certificates in `trust_path`. Without that file, a
    /// client uses the authorities of the system.
    pub verify: bool,
    pub trust_path: Option<PathBuf>,
}

/// The TLS and admission settings of a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub mode: Mode,
    pub client_auth: ClientAuth,
    /// In test mode, the server generates a self-signed certificate and asks for none, and the client presents none.
    pub test_mode: bool,
    pub server: Party,
    /// Whether outgoing connections to other processes use TLS.
    pub client_enabled: bool,
    pub client: Party,
    /// The names for which the certificate of a server may be valid, besides the host that was dialled.
    pub server_names: Vec<ServerName<'static>>,
    pub remedies: Remedies,
    /// The permitted cipher suites and protocol versions. An empty list permits all.
    pub ciphers: Vec<String>,
    pub protocols: Vec<String>,
    /// Whether the common name of a verified client is the user of its unsigned requests.
    pub client_is_user: bool,
    pub admission: admission::Rules,
}

/// An error in the TLS configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    #[error("unknown key `{key}`{}", suggestion.map(|s| format!(", did you mean `{s}`?")).unwrap_or_default())]
    UnknownKey { key: String, suggestion: Option<&'static str> },
    #[error("`{key}` cannot be `{value}`: {expected}")]
    BadValue { key: &'static str, value: String, expected: &'static str },
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("cannot use {path}: {reason}")]
    File { path: String, reason: String },
    #[error("{0}")]
    Unusable(String),
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            mode: Mode::Permissive,
            client_auth: ClientAuth::None,
            test_mode: true,
            server: Party::default(),
            client_enabled: false,
            client: Party { verify: true, ..Party::default() },
            server_names: Vec::new(),
            remedies: Remedies {
                trust: "tls.client.trustCertPath",
                name: SERVER_NAME,
                skip: "tls.client.authServer=false",
            },
            ciphers: Vec::new(),
            protocols: Vec::new(),
            client_is_user: false,
            admission: admission::Rules::default(),
        }
    }
}

impl Settings {
    /// Reads the settings from `pairs`, whose keys [`is_key`] has selected.
    /// They are overridden by the file that `tls.config.file` names, or by the stock default file if it exists.
    pub fn read(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Self, TlsError> {
        let mut given: Vec<(String, String)> = pairs.into_iter().collect();
        let named = given.iter().rfind(|(key, _)| key == "tls.config.file");
        let path = named.map_or(KEYS[0].1, |(_, path)| path.trim());
        match settings::file::text_of(Path::new(path)) {
            Ok(text) => given.extend(java_properties::read(&text)),
            Err(error) if named.is_some() || Path::new(path).is_file() => {
                return Err(TlsError::File { path: path.to_owned(), reason: error.to_string() });
            }
            Err(_) => {}
        }
        Self::from_pairs(&given)
    }

    /// Also accepts, from every server of a cluster, a certificate for one of the addresses (`host:port`) by which the
    /// user has named the cluster.
    pub fn for_cluster<'a>(mut self, addresses: impl IntoIterator<Item = &'a str>) -> Self {
        let hosts = addresses.into_iter().map(|address| address.trim());
        let hosts = hosts.map(|address| address.rsplit_once(':').map_or(address, |it| it.0));
        self.server_names.extend(hosts.filter_map(ferromq_socket::tls::cluster_name));
        self
    }

    /// Whether client certificates are verified against the trusted certificates.
    fn verifies_clients(&self) -> bool {
        self.client_auth != ClientAuth::None && self.server.verify && !self.test_mode
    }

    fn from_pairs(given: &[(String, String)]) -> Result<Self, TlsError> {
        for (key, _) in given {
            if !KEYS.iter().any(|(known, _)| known == key) {
                let suggestion = settings::closest(KEYS.iter().map(|(known, _)| *known), key);
                return Err(TlsError::UnknownKey { key: key.clone(), suggestion });
            }
        }
        let read = Reader(given);
        let party = |key, password, cert, verify, trust| {
            Ok::<_, TlsError>(Party {
                cert_path: read.path(cert),
                key_path: read.path(key),
                key_password: Some(read.text(password))
                    .filter(|it| !it.is_empty())
                    .map(Secret::new),
                verify: read.flag(verify)?.unwrap_or_default(),
                trust_path: read.path(trust),
            })
        };
        let mut server = party(
            "tls.server.keyPath",
            "tls.server.keyPassword",
            "tls.server.certPath",
            "tls.server.authClient",
            "tls.server.trustCertPath",
        )?;
        let mut client = party(
            "tls.client.keyPath",
            "tls.client.keyPassword",
            "tls.client.certPath",
            AUTH_SERVER,
            "tls.client.trustCertPath",
        )?;
        // Test mode is the default unless a server certificate is set or verification is explicitly enabled. Outside
        // test mode, a trust file for the server also enables the verification of clients, unless
        // `tls.server.authClient` is set.
        let asks_to_verify = server.verify || (client.verify && read.is_given(AUTH_SERVER));
        let bare = server.cert_path.is_none() && !asks_to_verify;
        server.verify |= server.trust_path.is_some() && !read.is_given("tls.server.authClient");

        // Only a key that the operator has written turns the verification of servers off.
        let test_mode = read.flag("tls.test.mode.enable")?;
        client.verify = read.flag(AUTH_SERVER)? != Some(false) && test_mode != Some(true);
        let names = read.text(SERVER_NAME);
        let server_names = server_names(names).ok_or_else(|| TlsError::BadValue {
            key: SERVER_NAME,
            value: names.to_owned(),
            expected: SERVER_NAMES_FORM,
        })?;
        Ok(Self {
            mode: read.one_of(
                "tls.server.mode",
                "disabled, permissive or enforcing",
                &[
                    ("disabled", Mode::Disabled),
                    ("permissive", Mode::Permissive),
                    ("enforcing", Mode::Enforcing),
                ],
            )?,
            client_auth: read.one_of(
                "tls.server.need.client.auth",
                "none, optional or require",
                &[
                    ("none", ClientAuth::None),
                    ("optional", ClientAuth::Optional),
                    ("require", ClientAuth::Require),
                ],
            )?,
            test_mode: test_mode.unwrap_or(bare),
            server,
            client_enabled: read.flag("tls.enable")?.unwrap_or_default(),
            client,
            server_names,
            remedies: Self::default().remedies,
            ciphers: read.list("tls.ciphers"),
            protocols: read.list("tls.protocols"),
            client_is_user: read.flag(CLIENT_IS_USER)?.unwrap_or_default(),
            admission: read.admission()?,
        })
    }
}

struct Reader<'a>(&'a [(String, String)]);

impl Reader<'_> {
    fn admission(&self) -> Result<admission::Rules, TlsError> {
        let bad =
            |key, expected| TlsError::BadValue { key, value: self.text(key).to_owned(), expected };
        let count = self.text(CONNECTIONS_PER_ADDRESS).parse();
        let connections_per_address =
            count.map_err(|_| bad(CONNECTIONS_PER_ADDRESS, "a number, 0 for no limit"))?;
        let trusted_proxies = match self.text(TRUSTED_PROXIES) {
            "" => None,
            "none" => Some(Vec::new()),
            list => {
                let networks: Option<_> = list.split(',').map(auth::network::parse).collect();
                Some(networks.ok_or_else(|| {
                    bad(TRUSTED_PROXIES, "a comma-separated list of addresses or networks, or none")
                })?)
            }
        };
        let unread_bytes_max = match self.text(unread::BYTES_MAX_KEY) {
            "" => None,
            text => {
                let bytes = text.parse().ok().filter(|bytes| *bytes >= unread::LIMIT_BYTES_MIN);
                Some(bytes.ok_or_else(|| {
                    bad(unread::BYTES_MAX_KEY, "a number of bytes, at least 67108864")
                })?)
            }
        };
        Ok(admission::Rules { connections_per_address, trusted_proxies, unread_bytes_max })
    }

    fn is_given(&self, key: &str) -> bool {
        self.0.iter().any(|(given, _)| given == key)
    }

    /// The last value given, or the default.
    fn text(&self, key: &str) -> &str {
        let given = self.0.iter().rev().find(|(given, _)| given == key);
        let default = || KEYS.iter().find(|(known, _)| *known == key).map_or("", |(_, it)| it);
        given.map_or_else(default, |(_, value)| value.trim())
    }

    fn path(&self, key: &str) -> Option<PathBuf> {
        Some(self.text(key)).filter(|path| !path.is_empty()).map(PathBuf::from)
    }

    fn list(&self, key: &str) -> Vec<String> {
        let parts = self.text(key).split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(str::to_owned).collect()
    }

    fn flag(&self, key: &'static str) -> Result<Option<bool>, TlsError> {
        let choices = [("true", Some(true)), ("false", Some(false)), ("", None)];
        self.one_of(key, "true or false", &choices)
    }

    fn one_of<T: Copy>(
        &self,
        key: &'static str,
        expected: &'static str,
        choices: &[(&str, T)],
    ) -> Result<T, TlsError> {
        let value = self.text(key);
        let chosen = choices.iter().find(|(choice, _)| choice.eq_ignore_ascii_case(value));
        chosen.map(|(_, chosen)| *chosen).ok_or_else(|| TlsError::BadValue {
            key,
            value: value.to_owned(),
            expected,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<Settings, TlsError> {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Settings::from_pairs(&pairs.iter().map(owned).collect::<Vec<_>>())
    }

    #[test]
    fn nothing_said_means_both_kinds_of_connections_with_a_certificate_of_our_own() {
        assert_eq!(read(&[]).unwrap(), Settings::default());
    }

    #[test]
    fn who_names_a_certificate_wants_it_used_unless_the_opposite_is_said() {
        let named = [("tls.server.certPath", "/c.pem"), ("tls.server.keyPath", "/k.pem")];
        assert!(!read(&named).unwrap().test_mode);
        let both = [named[0], ("tls.test.mode.enable", "true")];
        assert!(read(&both).unwrap().test_mode);
    }

    #[test]
    fn only_a_written_key_turns_the_verification_of_servers_off() {
        for (pair, verifies) in [
            (("tls.enable", "true"), true),
            (("tls.test.mode.enable", "false"), true),
            ((AUTH_SERVER, ""), true),
            ((AUTH_SERVER, "false"), false),
            (("tls.test.mode.enable", "true"), false),
        ] {
            assert_eq!(read(&[pair]).unwrap().client.verify, verifies, "{pair:?}");
        }
    }

    #[test]
    fn a_later_value_wins() {
        let twice = [("tls.server.mode", "disabled"), ("tls.server.mode", "ENFORCING")];
        assert_eq!(read(&twice).unwrap().mode, Mode::Enforcing);
    }

    #[test]
    fn what_cannot_be_used_is_refused_with_a_sentence() {
        for (key, value, sentence) in [
            (
                "tls.server.mod",
                "x",
                "unknown key `tls.server.mod`, did you mean `tls.server.mode`?",
            ),
            (SERVER_NAME, "mq:9876", "`tls.client.serverName` cannot be `mq:9876`: up to 16 host"),
            ("tls.enable", "yes", "`tls.enable` cannot be `yes`: true or false"),
            ("listener.unreadBytesMax", "0", "`listener.unreadBytesMax` cannot be `0`: a number"),
        ] {
            let error = read(&[(key, value)]).unwrap_err().to_string();
            assert!(error.starts_with(sentence), "{error}");
        }
    }

    #[test]
    fn the_file_that_is_named_last_is_read_as_editors_save_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}tls.server.mode=enforcing\r\n").unwrap();
        let paths = ["/nowhere".to_owned(), file.path().display().to_string()];
        let settings = Settings::read(paths.map(|path| ("tls.config.file".to_owned(), path)));
        assert_eq!(settings.unwrap().mode, Mode::Enforcing);
    }

    #[test]
    fn a_server_that_requires_certificates_of_an_authority_needs_one_itself() {
        let pairs =
            [("tls.server.need.client.auth", "require"), ("tls.server.trustCertPath", "/ca.pem")];
        let error = Acceptor::new(read(&pairs).unwrap(), &[]).unwrap_err();
        assert_eq!(error, TlsError::Missing("tls.server.certPath"));
    }
}
