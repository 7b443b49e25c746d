//! One authenticated connection to a broker, with one request at a time.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes, BytesMut};
use connector::{Dialer, Stream};
use futures_util::FutureExt as _;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, RequestHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Encodable as _, StrBytes};
use kafka_wire::sasl::{self, Mechanism, Scram};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

use crate::error::{Error, Result};
use crate::responses::{self, Api, Node};

/// The size limit of a response. It is Kafka's default limit for a request.
const FRAME_BYTES_MAX: usize = 100 << 20;
/// The memory that is reserved for a response before its bytes arrive. It suffices for a full fetch.
const RESERVED_BYTES_MAX: usize = 9 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Some load balancers drop idle connections without notice after four minutes.
const IDLE_MAX: Duration = Duration::from_secs(180);

/// How connections are secured.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Security {
    pub(crate) tls: bool,
    pub(crate) mechanism: Mechanism,
}

/// After an error or a cancelled call, the connection must be dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    node: Node,
    dialer: Dialer,
    versions: Vec<(i16, RangeInclusive<i16>)>,
    correlation: i32,
    used: Instant,
    /// The time before which the broker does not end the SASL session.
    expires: Option<Instant>,
}

impl Connection {
    pub(crate) async fn open(dialer: Dialer, node: &Node, security: Security) -> Result<Self> {
        let tls = security.tls || dialer.wants_tls();
        let stream = dialer.connect(&node.host, node.port, tls).await?;
        let node = node.clone();
        let used = clock::instant();
        let versions = Vec::new();
        let mut it = Self { stream, node, dialer, versions, correlation: 0, used, expires: None };
        it.versions = it.call_version(&ApiVersionsRequest::default(), 0).await?;
        if let Some((user, password)) = it.dialer.clone().user() {
            let signed_in = it.sign_in(security.mechanism, user, password).await;
            signed_in.map_err(|error| Error::new(it.dialer.redact(&error.message)))?;
        }
        Ok(it)
    }

    /// Whether the connection is still open, and was made with the credentials of `dialer`.
    pub(crate) fn is_usable(&mut self, dialer: &Dialer) -> bool {
        let now = clock::instant();
        self.dialer == *dialer
            && now - self.used < IDLE_MAX
            && self.expires.is_none_or(|expires| now < expires)
            && self.stream.read(&mut [0]).now_or_never().is_none()
    }

    /// The newest version of a request that both sides know.
    pub(crate) fn version<R: Api>(&self) -> Result<i16> {
        let theirs =
            self.versions.iter().find(|(key, _)| *key == R::KEY as i16).map(|(_, range)| range);
        let common = theirs.and_then(|range| R::READABLE.rev().find(|it| range.contains(it)));
        common.ok_or_else(|| {
            let node = &self.node;
            let name = R::KEY;
            let ours = R::READABLE;
            Error::new(format!(
                "the broker {node} supports none of the versions {} to {} of the request {name:?}; Kafka 1.0 or \
                 later is required",
                ours.start(),
                ours.end()
            ))
        })
    }

    pub(crate) async fn call_version<R: Api>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Answer> {
        self.correlation = self.correlation.wrapping_add(1);
        let frame = encode(request, version, self.correlation)?;
        let exchange = async {
            self.stream.write_all(&frame).await?;
            self.stream.flush().await?;
            read_frame(&mut self.stream).await
        };
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await;
        let answer = answer.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        let answer = answer.map_err(|error| self.failure(R::KEY, &error))?;
        self.used = clock::instant();
        Ok(responses::read::<R>(answer, version, self.correlation)?)
    }

    fn failure(&self, request: ApiKey, error: &std::io::Error) -> Error {
        // A broker closes the connection without an answer if the client does not use the security of the listener.
        let advice = match self.correlation {
            1 => "; check that this is a Kafka broker, and the parameter `tls`",
            2 if self.dialer.user().is_none() => {
                "; if the broker requires authentication with SASL, use a connection of the type `basic`"
            }
            _ => "",
        };
        let node = &self.node;
        Error::new(format!(
            "the broker {node} did not answer the request {request:?}: {error}{advice}"
        ))
    }

    async fn sign_in(&mut self, mechanism: Mechanism, user: &str, password: &str) -> Result<()> {
        let name = mechanism.name();
        let handshake =
            SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(name));
        let (code, enabled) =
            self.call_version(&handshake, self.version::<SaslHandshakeRequest>()?).await?;
        if code != 0 {
            let advice = if enabled.is_empty() {
                "this listener has no SASL, so remove the user from the connection".to_owned()
            } else {
                format!(
                    "set `sasl` to one of its mechanisms: {}",
                    enabled.join(", ").to_lowercase()
                )
            };
            let node = &self.node;
            return Err(Error::new(format!(
                "the broker {node} does not accept authentication with {name}; {advice}"
            )));
        }
        let Some(scram) = Scram::new(mechanism, user, &sasl::nonce()?) else {
            return self.authenticate(format!("\0{user}\0{password}")).await.map(drop);
        };
        let challenge = self.authenticate(scram.first_message()).await?;
        let password = password.to_owned();
        let proof = spawn_blocking(move || scram.answer(&password, &challenge));
        let (answer, expected) = proof.await.map_err(Error::new)??;
        if self.authenticate(answer).await?.split(',').next() != Some(expected.as_str()) {
            return Err(Error::new(format!(
                "the broker {} has not proved that it knows the password",
                self.node
            )));
        }
        Ok(())
    }

    async fn authenticate(&mut self, message: String) -> Result<String> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let version = self.version::<SaslAuthenticateRequest>()?;
        let (code, reason, challenge, lifetime_ms) = self.call_version(&request, version).await?;
        if code != 0 {
            let node = &self.node;
            return Err(Error::new(format!(
                "the broker {node} rejects the user name or the password: {reason}"
            )));
        }
        let lifetime =
            u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        self.expires = lifetime.and_then(|lifetime| self.used.checked_add(lifetime / 4 * 3));
        Ok(String::from_utf8_lossy(&challenge).into_owned())
    }
}

fn encode<R: Api>(request: &R, version: i16, correlation: i32) -> Result<Vec<u8>> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY as i16)
        .with_request_api_version(version)
        .with_correlation_id(correlation)
        .with_client_id(Some(StrBytes::from_static_str("ferromq")));
    let mut frame = vec![0; 4];
    let encoded = header.encode(&mut frame, R::header_version(version));
    let encoded = encoded.and_then(|()| request.encode(&mut frame, version));
    encoded
        .map_err(|error| Error::new(format!("cannot encode the request {:?}: {error}", R::KEY)))?;
    let length = u32::try_from(frame.len() - 4).map_err(Error::new)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Bytes> {
    let length = stream.read_u32().await? as usize;
    if length > FRAME_BYTES_MAX {
        let reason =
            format!("the response claims {length} bytes, and the limit is {FRAME_BYTES_MAX}");
        return Err(std::io::Error::other(reason));
    }
    let mut frame = BytesMut::with_capacity(length.min(RESERVED_BYTES_MAX));
    while frame.len() < length {
        let missing = length - frame.len();
        if frame.len() == frame.capacity() {
            frame.reserve(missing.min(frame.len() * 4));
        }
        if stream.read_buf(&mut (&mut frame).limit(missing)).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_is_read_to_its_end_and_within_the_limit() {
        let mut two = &b"\0\0\0\x02ab\0\0\0\x05c"[..];
        assert_eq!(read_frame(&mut two).await.unwrap(), "ab");
        assert_eq!(
            read_frame(&mut two).await.unwrap_err().kind(),
            std::io::ErrorKind::UnexpectedEof
        );
        let error = read_frame(&mut &b"HTTP/1.1 400"[..]).await.unwrap_err();
        assert!(error.to_string().contains("the limit is"), "{error}");
    }
}
