//! Client credentials: access key and secret, and the signature computed from them for each
//! request.

use std::fmt;
use std::panic::{self, AssertUnwindSafe, RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use protocol::mac::Mac;

use crate::error::Error;

/// An access key and its secret. Temporary credentials also have a session token.
#[derive(Clone)]
pub struct Credentials {
    /// The name of the user.
    pub access_key: String,
    /// The secret with which requests are signed. It is never sent.
    pub secret: String,
    /// The token of temporary credentials.
    pub session_token: Option<String>,
}

impl Credentials {
    /// Creates credentials without a session token.
    pub fn new(access_key: impl Into<String>, secret: impl Into<String>) -> Self {
        Self { access_key: access_key.into(), secret: secret.into(), session_token: None }
    }

    /// The value of the `authorization` header for a request with this `x-mq-date-time`.
    pub(crate) fn authorization(&self, date_time: &str) -> String {
        Mac::new(self.secret.as_bytes()).authorization(&self.access_key, date_time)
    }
}

impl fmt::Debug for Credentials {
    /// Omits the secret and the session token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

/// The application's function that returns the current credentials.
#[derive(Clone)]
pub(crate) struct Provider(pub(crate) Arc<dyn Fn() -> Credentials + Send + Sync>);

impl Provider {
    pub(crate) fn current(&self) -> Result<Credentials, Error> {
        panic::catch_unwind(AssertUnwindSafe(|| (self.0)()))
            .map_err(|_| Error::invalid("the credentials", "their provider panicked"))
    }
}

// `Options` holds a provider, and applications may rely on `Options` having these traits.
impl UnwindSafe for Provider {}
impl RefUnwindSafe for Provider {}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_signed_over_its_time() {
        // RFC 2202, test case 2: key "Jefe", data "what do ya want for nothing?".
        let credentials = Credentials::new("ak", "Jefe");
        assert_eq!(
            credentials.authorization("what do ya want for nothing?"),
            "MQv2-HMAC-SHA1 Credential=ak, SignedHeaders=x-mq-date-time, \
             Signature=EFFCDF6AE5EB2FA2D27416D5F184DF9C259A7C79"
        );
        assert!(!format!("{credentials:?}").contains("Jefe"));
    }
}
