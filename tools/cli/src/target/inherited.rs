//! The credentials and TLS settings that a command inherits from the variables of a broker.
//!
//! Every container of a cluster has these variables, so a command in one of them needs no flags.

use auth::Credentials;
use remoting::tls;

use crate::failure::Failure;

const PREFIX: &str = "FERROMQ_BROKER__";
const CREDENTIALS_KEY: &str = "innerClientAuthenticationCredentials";

/// The last fallback for a connection. The default has nothing, and applies to any other cluster.
#[derive(Debug, Default)]
pub(crate) struct Inherited {
    pub(crate) credentials: Option<Credentials>,
    /// The identity and trust of a broker as a client, if it connects with TLS.
    pub(crate) tls: Option<tls::Party>,
}

impl Inherited {
    /// Reads the environment, but only for a connection to the cluster to which it belongs.
    pub(crate) fn read_if(is_own_cluster: bool) -> Result<Self, Failure> {
        if !is_own_cluster {
            return Ok(Self::default());
        }

        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::from_variables(&Vec::from_iter(variables))
    }

    fn from_variables(variables: &[(String, String)]) -> Result<Self, Failure> {
        let value_of = |key: &str| {
            let (_, value) = variables.iter().rfind(|(name, _)| is_variable_of(name, key))?;
            Some(value.clone()).filter(|value| !value.trim().is_empty())
        };

        let credentials = value_of(CREDENTIALS_KEY).map(|text| read_credentials(&text));
        let tls_pairs =
            tls::KEYS.iter().filter_map(|(key, _)| Some(((*key).to_owned(), value_of(key)?)));
        Ok(Self { credentials: credentials.transpose()?, tls: read_tls(tls_pairs.collect())? })
    }
}

/// As in a server, the case and the separators of the key do not count.
fn is_variable_of(variable: &str, key: &str) -> bool {
    let plain = |name: &str| name.replace(['_', '.', '-'], "").to_lowercase();
    variable.strip_prefix(PREFIX).is_some_and(|name| plain(name) == plain(key))
}

fn read_credentials(text: &str) -> Result<Credentials, Failure> {
    Credentials::read(text).ok_or_else(|| {
        Failure::Wrong(format!(
            "${PREFIX}INNER_CLIENT_AUTHENTICATION_CREDENTIALS must be a JSON object with \
             `accessKey` and `secretKey`"
        ))
    })
}

fn read_tls(pairs: Vec<(String, String)>) -> Result<Option<tls::Party>, Failure> {
    if pairs.is_empty() {
        return Ok(None);
    }
    let settings = tls::Settings::read(pairs).map_err(|error| {
        Failure::Wrong(format!("the variables ${PREFIX}TLS_* are invalid: {error}"))
    })?;

    // The command accepts the same servers as the broker does.
    let verify = settings.client.verify && !settings.test_mode;
    if settings.client_enabled && verify && settings.client.trust_path.is_none() {
        let message = format!("${PREFIX}TLS_CLIENT_AUTH_SERVER needs tls.client.trustCertPath");
        return Err(Failure::Wrong(message));
    }
    let mut client = settings.client;
    client.trust_path = client.trust_path.filter(|_| verify);
    Ok(settings.client_enabled.then_some(client))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Inherited, Failure> {
        let variable =
            |(name, value): &(&str, &str)| (format!("{PREFIX}{name}"), (*value).to_owned());
        Inherited::from_variables(&Vec::from_iter(variables.iter().map(variable)))
    }

    #[test]
    fn the_credentials_are_read_under_any_spelling_and_never_shown() {
        for name in ["INNER_CLIENT_AUTHENTICATION_CREDENTIALS", CREDENTIALS_KEY] {
            let inherited = read(&[(name, r#"{"accessKey":"cluster","secretKey":"s3"}"#)]).unwrap();
            assert_eq!(inherited.credentials.unwrap().access_key, "cluster");
            assert!(!read(&[(name, "sesame")]).unwrap_err().to_string().contains("sesame"));
        }
    }

    #[test]
    fn servers_are_verified_if_the_broker_verifies_them() {
        let enabled = ("TLS_ENABLE", "true");
        let trust = ("TLS_CLIENT_TRUST_CERT_PATH", "ca.pem");
        let verify = ("TLS_CLIENT_AUTH_SERVER", "true");
        let trusts = |variables: &[(&str, &str)]| {
            read(variables).unwrap().tls.map(|client| client.trust_path.is_some())
        };
        assert_eq!(trusts(&[trust, verify]), None);
        assert_eq!(trusts(&[enabled, trust]), Some(false));
        assert_eq!(trusts(&[enabled, trust, verify]), Some(true));
        assert!(read(&[enabled, verify]).is_err());
    }
}
