//! The results of verifying a request.

/// The response to an accepted request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub header: Option<(&'static str, String)>,
    /// JSON, or empty.
    pub body: String,
}

impl Answer {
    pub(super) fn ok(body: String) -> Self {
        Self { status: 200, header: None, body }
    }

    /// The response with which Slack and Feishu confirm a URL.
    pub(super) fn challenge(challenge: &str) -> Self {
        Self::ok(serde_json::json!({ "challenge": challenge }).to_string())
    }
}

/// The meaning of a request that passed verification.
#[derive(Debug)]
pub(super) enum Verified {
    /// The sender checks the URL. The request is answered but not stored.
    Handshake(Answer),
    Event {
        /// The decrypted body, if the request was encrypted.
        content: Option<Vec<u8>>,
        /// The body of the response, if the provider expects a particular one.
        answer: Option<String>,
    },
}

impl Verified {
    pub(super) const PLAIN: Self = Self::Event { content: None, answer: None };
}

/// The reason why a request is refused. The sender sees this text, so it contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("the request has no {0} `{1}`; configure the sender with the secret of this source")]
    Missing(&'static str, String),
    #[error(
        "the signature or token does not match; check that the sender and this source have the same secrets"
    )]
    Mismatch,
    #[error("the timestamp of the request is neither a Unix time nor an RFC 3339 time")]
    Timestamp,
    #[error(
        "the timestamp of the request differs from the proxy's clock by {seconds} seconds, and \
         `toleranceSeconds` is {tolerance}; check both clocks"
    )]
    Expired { seconds: u64, tolerance: u32 },
    #[error("the request is encrypted, but the source has no `encryptionKey`")]
    Encrypted,
    #[error(
        "the address {0} is not in the source's `addresses`; if it is a load balancer, add it to the source's \
         `trustedProxies`"
    )]
    Address(std::net::IpAddr),
    #[error("the header `X-Forwarded-For` must be a list of IP addresses")]
    Forwarded,
}

impl Rejection {
    /// The HTTP status of the response.
    pub fn status(&self) -> u16 {
        match self {
            Self::Address(_) | Self::Forwarded => 403,
            _ => 401,
        }
    }
}
