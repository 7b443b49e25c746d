//! The context of a request, from its metadata: the caller, its address, and the deadline.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use protocol::grpc::{Code, Endpoints, RECEIVE_ID_HEADER};

use super::sessions::Consumer;
use super::status::Failure;

/// The connection a request came in on.
#[derive(Debug)]
pub struct Connection {
    pub remote: SocketAddr,
    pub local: SocketAddr,
    /// The endpoints that routes name. Without them, routes repeat those that the client dialled.
    pub advertise: Option<Endpoints>,
    /// The client's IP address as text.
    pub host: String,
    /// The born host of the client's messages.
    pub born_host: Arc<str>,
}

impl Connection {
    pub fn new(remote: SocketAddr, local: SocketAddr, advertise: Option<Endpoints>) -> Self {
        let born_host = remoting::sender::address_text(remote);
        Self { remote, local, advertise, host: remote.ip().to_string(), born_host }
    }
}

/// The caller of a request, and what its metadata asks for.
#[derive(Debug, Clone)]
pub struct Context {
    pub client_id: String,
    pub language: String,
    pub version: String,
    /// The namespace of the resources that name none.
    pub namespace: String,
    /// The authenticated user of a send.
    pub user: Option<String>,
    /// The user of a consumer. If the cluster does not authenticate, it is the one that the client names.
    pub consumer_user: Option<String>,
    /// The name under which a consumer without a client id pops.
    pub instance: Option<String>,
    /// The authenticated user of a call that waits for messages.
    pub consumer: Option<Consumer>,
    /// The check for the messages that the call returns.
    pub copies: auth::CopyCheck,
    /// Whether a received Kafka record also has [`crate::message::STORED_PROPERTIES`].
    pub wants_stored_properties: bool,
    /// Whether a single message goes to the partition of its key in a topic with Kafka's placement.
    pub places_key: bool,
    /// How long the client waits, counted from the arrival of the request.
    pub timeout: Option<Duration>,
    /// The receive call that this request is, or that this heartbeat ends.
    pub receive_id: Option<String>,
    pub connection: Arc<Connection>,
}

/// A longer timeout is reduced to this one, so that timers cannot overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

impl Context {
    /// The context of a client without an id, for which the proxy keeps no state.
    pub fn anonymous(connection: Arc<Connection>) -> Self {
        Self {
            client_id: String::new(),
            language: String::new(),
            version: String::new(),
            namespace: String::new(),
            user: None,
            consumer_user: None,
            instance: None,
            consumer: None,
            timeout: None,
            copies: auth::CopyCheck::default(),
            places_key: false,
            wants_stored_properties: false,
            receive_id: None,
            connection,
        }
    }

    /// Reads the metadata. Fails without a client id.
    pub fn read(metadata: &HeaderMap, connection: &Arc<Connection>) -> Result<Self, Failure> {
        let context = Self::read_any(metadata, connection);
        if context.client_id.trim().is_empty() {
            let message = "the header x-mq-client-id is missing";
            return Err(Failure::new(Code::ClientIdRequired, message));
        }
        Ok(context)
    }

    /// Like [`Self::read`], but also for an operator's request, which needs no client id.
    pub fn read_any(metadata: &HeaderMap, connection: &Arc<Connection>) -> Self {
        let [mut id, mut language, mut version, mut namespace, mut time, mut receive_id] =
            [None::<&str>; 6];
        // One pass is cheaper than hashing each name.
        for (name, value) in metadata {
            let slot = match name.as_str() {
                "x-mq-client-id" => &mut id,
                "x-mq-language" => &mut language,
                "x-mq-client-version" => &mut version,
                "x-mq-namespace" => &mut namespace,
                "grpc-timeout" => &mut time,
                RECEIVE_ID_HEADER => &mut receive_id,
                _ => continue,
            };
            *slot = slot.or_else(|| value.to_str().ok());
        }

        Self {
            client_id: id.unwrap_or_default().to_owned(),
            language: language.unwrap_or_default().to_owned(),
            version: version.unwrap_or_default().to_owned(),
            namespace: namespace.unwrap_or_default().to_owned(),
            timeout: time.and_then(timeout),
            receive_id: receive_id.map(str::to_owned),
            ..Self::anonymous(connection.clone())
        }
    }
}

/// `grpc-timeout`: up to eight digits and a unit.
fn timeout(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let digits = text.get(..text.len() - 1)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let count: u64 = digits.parse().ok()?;
    let duration = match unit {
        'H' => Duration::from_secs(count * 3600),
        'M' => Duration::from_secs(count * 60),
        'S' => Duration::from_secs(count),
        'm' => Duration::from_millis(count),
        'u' => Duration::from_micros(count),
        'n' => Duration::from_nanos(count),
        _ => return None,
    };
    Some(duration.min(TIMEOUT_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_and_kept_within_a_year() {
        for (text, expected) in [
            ("3S", Some(Duration::from_secs(3))),
            ("99999999H", Some(TIMEOUT_MAX)),
            ("250m", Some(Duration::from_millis(250))),
            ("1u", Some(Duration::from_micros(1))),
            ("", None),
            ("S", None),
            ("-1S", None),
            ("123456789S", None),
            ("1x", None),
            ("1é", None),
        ] {
            assert_eq!(timeout(text), expected, "{text}");
        }
    }
}
