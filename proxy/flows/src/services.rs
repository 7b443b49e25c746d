//! The I/O that steps need. The runner implements it, and tests replace it.

use bytes::Bytes;
use protocol::naming::Name;
use registry::{Key, KeyFormat, Registry};

/// Limit (Flow steps): Body of the response to a `call`.
pub const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An implementation waits and retries during an outage, so that an outage never causes dead letters. An error means
/// that this event can never succeed; its text becomes the reason of the dead letter.
pub trait Services {
    fn now_ms(&self) -> i64;

    /// Returns the newest value of a key in a compacted topic, or `None` if the key has no value. `format` says how
    /// the topic's keys are serialized; without it, they are compared as they are stored.
    fn lookup(
        &self,
        topic: &Name,
        key: &str,
        format: Option<KeyFormat>,
    ) -> impl Future<Output = Result<Option<Bytes>, String>>;

    /// The content type that a connection sets for its requests.
    fn content_type(&self, _connection: &str) -> impl Future<Output = Option<String>> {
        std::future::ready(None)
    }

    /// Sends a request. The statuses 401, 403, 407, 408, 425, 429 and 5xx count as an outage.
    fn call(&self, request: &Request) -> impl Future<Output = Result<Response, String>>;

    /// Encodes JSON with a schema of the registry. Without a registry, as in `flow test`, it stays JSON.
    fn encode(&self, _: &Encoding, json: &str) -> impl Future<Output = Result<Vec<u8>, String>> {
        std::future::ready(Ok(json.into()))
    }

    /// Decodes the key of a message of a topic. Without a registry, no key has a schema.
    fn decode_key(
        &self,
        topic: &str,
        key: &[u8],
        format: KeyFormat,
    ) -> impl Future<Output = Result<Key, String>> {
        std::future::ready(Registry::default().decode_key(topic, key, format))
    }
}

/// The schema that an `encode` step uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encoding {
    pub subject: String,
    /// The default is the newest version.
    pub version: Option<u32>,
    /// The Protobuf message. The default is the first one.
    pub message: Option<String>,
}

/// The HTTP request of a `call` step.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Request {
    pub method: String,
    /// The host is constant, and values from the event are percent-encoded.
    pub url: String,
    pub headers: Vec<(String, String)>,
    pub body: Option<Bytes>,
    /// The connection that provides the credentials.
    pub connection: Option<String>,
    pub timeout_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub body: Bytes,
}
