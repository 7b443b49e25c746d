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
    /// The settings of a broker, if it connects with TLS.
    pub(crate) tls: Option<tls::Settings>,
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

fn read_tls(pairs: Vec<(String, String)>) -> Result<Option<tls::Settings>, Failure> {
    if pairs.is_empty() {
        return Ok(None);
    }
    let settings = tls::Settings::read(pairs).map_err(|error| {
        Failure::Wrong(format!("the variables ${PREFIX}TLS_* are invalid: {error}"))
    })?;
    Ok(settings.client_enabled.then_some(settings))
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
        let skip = ("TLS_CLIENT_AUTH_SERVER", "false");
        let verifies = |variables: &[(&str, &str)]| {
            read(variables).unwrap().tls.map(|settings| settings.client.verify)
        };
        assert_eq!(verifies(&[skip]), None);
        assert_eq!(verifies(&[enabled]), Some(true));
        assert_eq!(verifies(&[enabled, skip]), Some(false));
    }
}
