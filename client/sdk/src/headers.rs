//! The headers of requests: the identity of the client, and the signature with its current
//! credentials.

use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;

use crate::clock;
use crate::credentials::{Credentials, Provider};
use crate::error::Error;
use crate::options::Options;
use crate::settings::VERSION;

/// Creates the headers of one client.
#[derive(Debug)]
pub(crate) struct Signer {
    /// The headers that are the same in every request.
    fixed: HeaderMap,
    credentials: Option<Credentials>,
    provider: Option<Provider>,
    /// The provider's access key at the last call of [`Signer::user_changed`].
    access_key: Mutex<String>,
}

impl Signer {
    /// Fails if the options contain text that is not valid in a header.
    pub(crate) fn new(options: &Options, client_id: &str) -> Result<Self, Error> {
        let mut fixed = HeaderMap::new();
        fixed.insert("x-mq-client-id", value("the client id", client_id)?);
        fixed.insert("x-mq-language", HeaderValue::from_static("RUST"));
        fixed.insert("x-mq-client-version", HeaderValue::from_static(VERSION));
        fixed.insert("x-mq-protocol", HeaderValue::from_static("v2"));
        if !options.namespace.is_empty() {
            fixed.insert("x-mq-namespace", value("the namespace", &options.namespace)?);
        }

        let credentials = options.credentials.clone();
        let provider = options.provider.clone();
        let signer = Self { fixed, credentials, provider, access_key: Mutex::default() };
        signer.user_changed();
        signer.headers()?;
        Ok(signer)
    }

    /// The headers of a request that is sent now.
    pub(crate) fn headers(&self) -> Result<HeaderMap, Error> {
        let mut headers = self.fixed.clone();
        let time = date_time(clock::now_ms());
        let provided = self.provider.as_ref().map(Provider::current).transpose()?;

        if let Some(credentials) = provided.as_ref().or(self.credentials.as_ref()) {
            let authorization = credentials.authorization(&time);
            headers.insert("authorization", value("the access key", &authorization)?);
            if let Some(token) = &credentials.session_token {
                headers.insert("x-mq-session-token", value("the session token", token)?);
            }
        }
        headers.insert("x-mq-date-time", value("the time", &time)?);
        Ok(headers)
    }

    /// Whether the provider returns another access key than at the last call.
    pub(crate) fn user_changed(&self) -> bool {
        let Some(Ok(current)) = self.provider.as_ref().map(Provider::current) else { return false };
        let before = std::mem::replace(&mut *self.access_key.lock(), current.access_key.clone());
        before != current.access_key
    }
}

pub(crate) fn value(what: &'static str, text: &str) -> Result<HeaderValue, Error> {
    HeaderValue::from_str(text).map_err(|error| Error::invalid(what, error.to_string()))
}

/// Formats a time as `yyyyMMdd'T'HHmmss'Z'`.
fn date_time(now_ms: i64) -> String {
    let mut text = prost_types::Timestamp { seconds: now_ms / 1000, nanos: 0 }.to_string();
    text.retain(|c| c != '-' && c != ':');
    text
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn the_time_has_the_form_that_servers_expect() {
        assert_eq!(date_time(999), "19700101T000000Z");
        assert_eq!(date_time(951_868_799_001), "20000229T235959Z");
    }

    #[test]
    fn each_request_has_the_current_credentials_and_invalid_ones_are_an_error() {
        let current = Arc::new(Mutex::new(Some(Credentials::new("ann", "secret"))));
        let provided = current.clone();
        let options = Options::new("a:1").unwrap();
        let options = options.credentials_provider(move || provided.lock().clone().unwrap());
        let signer = Signer::new(&options, "id").unwrap();
        assert!(!signer.user_changed());

        let session_token = Some("token".to_owned());
        *current.lock() = Some(Credentials { session_token, ..Credentials::new("bob", "secret") });
        let headers = signer.headers().unwrap();
        assert!(headers["authorization"].to_str().unwrap().contains("Credential=bob,"));
        assert_eq!(headers["x-mq-session-token"], "token");
        assert!(signer.user_changed() && !signer.user_changed());

        // With `None`, the provider panics.
        for invalid in [Some(Credentials::new("a\nb", "secret")), None] {
            *current.lock() = invalid;
            assert!(matches!(signer.headers(), Err(Error::Invalid { .. })));
        }
    }
}
