//! Makes unary calls with encoded messages over one shared HTTP/2 connection.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use connector::{Address, Dialer, SinkError, Stream};
use http::uri::PathAndQuery;
use http::{HeaderMap, Uri};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::text;

/// It differs from the usual 4 MiB of servers; see [`is_too_large_a_response`].
const RESPONSE_BYTES_MAX: usize = 5_000_000;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Client {
    pub(super) server: Address,
    kept: Kept,
}

type Kept = Mutex<Option<(Dialer, Channel)>>;

/// Discards the kept channel when it is dropped, so that a call without an answer leads to a new connection.
struct Unanswered<'a>(Option<&'a Kept>);

/// Sends bytes that are already encoded, and skips the response.
struct Raw;

impl Client {
    pub(super) fn new(server: Address) -> Self {
        Self { server, kept: Mutex::new(None) }
    }

    /// The outer error means that the server has not answered. The inner one is the server's status.
    pub(super) async fn call(
        &self,
        dialer: &Dialer,
        path: &str,
        metadata: HeaderMap,
        message: Bytes,
        timeout: Duration,
    ) -> Result<Result<(), Status>, SinkError> {
        let path = PathAndQuery::try_from(path).map_err(SinkError::retryable)?;
        let mut request = Request::new(message);
        *request.metadata_mut() = MetadataMap::from_headers(metadata);
        request.set_timeout(timeout);
        let client = tonic::client::Grpc::new(self.channel(dialer)?);
        let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
        let mut unanswered = Unanswered(Some(&self.kept));
        client.ready().await.map_err(|error| self.failure(dialer, &error))?;
        let result = match client.unary(request, path, Raw).await {
            Err(status) if status.source().is_some() => return Err(self.failure(dialer, &status)),
            // A unary method returns a message only if it has succeeded.
            Err(status) if is_too_large_a_response(&status) => Ok(()),
            result => result.map(drop),
        };
        unanswered.disarm();
        Ok(result)
    }

    fn channel(&self, dialer: &Dialer) -> Result<Channel, SinkError> {
        let mut kept = self.kept.lock();
        if let Some((_, channel)) = kept.as_ref().filter(|(known, _)| known == dialer) {
            return Ok(channel.clone());
        }
        let origin = format!("{}://{}", self.server.scheme, self.server);
        // With the scheme `https`, the endpoint would start a second TLS session inside ours.
        let endpoint = Endpoint::from_shared(format!("http://{}", self.server));
        let endpoint = endpoint.map_err(SinkError::retryable)?;
        let endpoint = endpoint.origin(origin.parse().map_err(SinkError::retryable)?);
        let own_dialer = dialer.clone();
        let server = self.server.clone();
        let connector =
            tower::service_fn(move |_: Uri| Box::pin(connect(own_dialer.clone(), server.clone())));
        let channel = endpoint.connect_with_connector_lazy(connector);
        *kept = Some((dialer.clone(), channel.clone()));
        Ok(channel)
    }

    fn failure(&self, dialer: &Dialer, mut error: &(dyn Error + 'static)) -> SinkError {
        while let Some(source) = error.source() {
            error = source;
        }
        SinkError::retryable(text::quote(
            dialer,
            &format!("no answer from {}: {error}", self.server),
        ))
    }
}

async fn connect(dialer: Dialer, server: Address) -> Result<TokioIo<Box<dyn Stream>>, SinkError> {
    if server.scheme != "https" {
        return dialer.connect(&server.host, server.port, false).await.map(TokioIo::new);
    }
    let mut config = dialer.tls_config()?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    let name = ServerName::try_from(server.host.clone()).map_err(SinkError::retryable)?;
    let stream = dialer.tcp(&server.host, server.port).await?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
    let stream = stream.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let stream =
        stream.map_err(|why| SinkError::retryable(format!("the TLS handshake failed: {why}")))?;
    let stream: Box<dyn Stream> = Box::new(stream);
    Ok(TokioIo::new(stream))
}

/// A server that is built on the same library reports a large request with the same words, but with its own limit.
fn is_too_large_a_response(status: &Status) -> bool {
    status.code() == Code::OutOfRange
        && status.message().ends_with(&format!("the limit is: {RESPONSE_BYTES_MAX} bytes"))
}

impl Unanswered<'_> {
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(kept) = self.0 {
            *kept.lock() = None;
        }
    }
}

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        message.advance(message.remaining());
        Ok(Some(()))
    }
}
