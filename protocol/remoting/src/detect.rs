//! Inspects the first bytes of a connection to detect the client's address, TLS and the protocol.
//!
//! A plain remoting connection keeps these bytes as the start of its input, so the detection needs no extra
//! read.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use protocol::proxy_header::{self, Origin, Start};
use rustls::PeerMisbehaved;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::connection::IDLE_MAX;
use crate::tls::{Acceptor, Mode, TlsError};

/// Time limit for completing a PROXY header, a TLS handshake or the HTTP/2 preface.
const HANDSHAKE_MAX: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 10 });
const HEAD_BYTES: usize = 4 * 1024;
/// The first byte of a TLS handshake, and the HTTP/2 preface.
/// Neither can begin a remoting frame, because its length would exceed the limit.
const HANDSHAKE: u8 = 0x16;
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The application protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Remoting,
    /// HTTP/1.0 or HTTP/1.1.
    Http1,
    Http2,
}

/// A connection whose protocol has been detected.
#[derive(Debug)]
pub struct Opened {
    pub stream: Stream,
    /// Decrypted bytes that were read during detection and still have to be processed.
    pub head: Vec<u8>,
    pub protocol: Protocol,
    /// The content of the PROXY protocol header, if there was one. It is empty unless the peer is trusted.
    pub origin: Option<Origin>,
    /// The user named in the client's verified certificate.
    pub certified: Option<Arc<str>>,
}

/// A plain or TLS connection.
#[derive(Debug)]
pub enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<Prefixed<TcpStream>>>),
}

/// Why a connection is closed before anything was served on it.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("the peer closed the connection before sending any data")]
    Ended,
    #[error("the peer sent no data before the timeout")]
    Silent,
    #[error(transparent)]
    Header(#[from] proxy_header::Malformed),
    #[error(transparent)]
    Signature(#[from] auth::origin::Invalid),
    #[error("the connection uses TLS, which is disabled on this port")]
    Encrypted,
    #[error("the connection does not use TLS, which this port requires")]
    Plain,
    #[error(
        "the server name in the TLS handshake is not one host name; the official Go client sends such a name if \
         its endpoint is a list of IP addresses, so give it one host name that resolves to all proxies"
    )]
    ServerName,
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Reads from `stream` until its protocol is known, and performs the TLS handshake if the client starts one.
///
/// A client may stay idle after connecting, but must complete a header or handshake soon after starting it.
pub fn open(stream: TcpStream, acceptor: &Acceptor) -> BoxFuture<'_, Result<Opened, Refused>> {
    // The future is boxed so that it is compiled once, and not for each server.
    Box::pin(recognize(stream, acceptor))
}

async fn recognize(mut stream: TcpStream, acceptor: &Acceptor) -> Result<Opened, Refused> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    first(&mut stream, &mut head).await?;
    let mut origin = None;
    if let Some((len, said)) = quickly(introduction(&mut stream, &mut head)).await? {
        head.drain(..len);
        origin = Some(acceptor.admission.verify(said, stream.peer_addr()?.ip())?);
        if head.is_empty() {
            first(&mut stream, &mut head).await?;
        }
    }
    if head.first() == Some(&HANDSHAKE) {
        return Box::pin(shake_hands(Prefixed { head, stream }, acceptor, origin)).await;
    }
    if acceptor.mode == Mode::Enforcing {
        return Err(Refused::Plain);
    }
    let protocol = quickly(detect_protocol(&mut stream, &mut head)).await?;
    Ok(Opened { stream: Stream::Plain(stream), head, protocol, origin, certified: None })
}

/// Reads the PROXY protocol header, if any, and returns it with its length.
async fn introduction(
    stream: &mut TcpStream,
    head: &mut Vec<u8>,
) -> Result<Option<(usize, Origin)>, Refused> {
    loop {
        match proxy_header::read(head)? {
            Start::None => return Ok(None),
            Start::Unfinished => more(stream, head).await?,
            Start::Header(len, said) => return Ok(Some((len, said))),
        }
    }
}

async fn shake_hands(
    stream: Prefixed<TcpStream>,
    acceptor: &Acceptor,
    origin: Option<Origin>,
) -> Result<Opened, Refused> {
    if acceptor.mode == Mode::Disabled {
        return Err(Refused::Encrypted);
    }
    let accepting = TlsAcceptor::from(acceptor.config()?).accept(stream);
    let mut stream = quickly(async { accepting.await.map_err(failed_handshake) }).await?;
    let mut head = Vec::with_capacity(HEAD_BYTES);
    if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
        first(&mut stream, &mut head).await?;
    }
    let protocol = quickly(detect_protocol(&mut stream, &mut head)).await?;
    let certified = acceptor.user(stream.get_ref().1);
    Ok(Opened { stream: Stream::Tls(Box::new(stream)), head, protocol, origin, certified })
}

fn failed_handshake(error: io::Error) -> Refused {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName)) => {
            Refused::ServerName
        }
        _ => Refused::Io(error),
    }
}

async fn first(stream: &mut (impl AsyncRead + Unpin), head: &mut Vec<u8>) -> Result<(), Refused> {
    tokio::time::timeout(IDLE_MAX, more(stream, head)).await.map_err(|_| Refused::Silent)?
}

async fn quickly<T>(begun: impl Future<Output = Result<T, Refused>>) -> Result<T, Refused> {
    tokio::time::timeout(HANDSHAKE_MAX, begun).await.map_err(|_| Refused::Silent)?
}

/// Detects the protocol. Waits for the whole HTTP/2 preface, because the HTTP/2 server has no timeout for it.
async fn detect_protocol(
    stream: &mut (impl AsyncRead + Unpin),
    head: &mut Vec<u8>,
) -> Result<Protocol, Refused> {
    loop {
        if head.starts_with(HTTP2) {
            return Ok(Protocol::Http2);
        }
        if !HTTP2.starts_with(head) {
            // An HTTP method begins with an upper-case letter.
            // As the first byte of a frame, a letter would give a length above the limit.
            let letter = head.first().is_some_and(u8::is_ascii_uppercase);
            return Ok(if letter { Protocol::Http1 } else { Protocol::Remoting });
        }
        more(stream, head).await?;
    }
}

async fn more(stream: &mut (impl AsyncRead + Unpin), head: &mut Vec<u8>) -> Result<(), Refused> {
    match stream.read_buf(head).await? {
        0 => Err(Refused::Ended),
        _ => Ok(()),
    }
}

impl Opened {
    /// The connection, with the bytes read during detection put back.
    pub fn into_io(self) -> Prefixed<Stream> {
        Prefixed { head: self.head, stream: self.stream }
    }
}

impl Stream {
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => &stream.get_ref().0.stream,
        }
    }
}

/// A stream that first returns bytes that were already read from it.
#[derive(Debug)]
pub struct Prefixed<S> {
    pub(crate) head: Vec<u8>,
    pub stream: S,
}

impl<S: AsyncRead + Unpin> AsyncRead for Prefixed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.head.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, into);
        }
        let len = into.remaining().min(self.head.len());
        into.put_slice(&self.head[..len]);
        self.head.drain(..len);
        if self.head.is_empty() {
            self.head = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Prefixed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Delegates a call to the plain or the TLS stream.
macro_rules! either {
    ($stream:expr, $inner:ident => $act:expr) => {
        match $stream.get_mut() {
            Stream::Plain(stream) => {
                let $inner = Pin::new(stream);
                $act
            }
            Stream::Tls(stream) => {
                let $inner = Pin::new(stream);
                $act
            }
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_read(cx, into))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::tls::Settings;

    /// Puts a length of two bytes before the content.
    fn sized(content: &[u8]) -> Vec<u8> {
        [&u16::try_from(content.len()).unwrap().to_be_bytes(), content].concat()
    }

    /// A TLS record with a ClientHello whose only extension is this server name.
    fn client_hello(name: &str) -> Vec<u8> {
        let names = sized(&[vec![0], sized(name.as_bytes())].concat());
        let extensions = sized(&[vec![0, 0], sized(&names)].concat());
        let version_random_session = [vec![3, 3], vec![0; 33]].concat();
        let suites_compression = vec![0, 2, 0xc0, 0x2b, 1, 0];

        let hello = sized(&[version_random_session, suites_compression, extensions].concat());
        [vec![HANDSHAKE, 3, 1], sized(&[vec![1, 0], hello].concat())].concat()
    }

    #[tokio::test]
    async fn a_list_of_addresses_as_the_server_name_is_refused_with_advice() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let acceptor = Acceptor::new(Settings::default(), &[b"h2"]).unwrap();
        for (name, is_about_name) in [("10.0.0.1:8081;10.0.0.2:8081", true), ("mq.example", false)]
        {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(&client_hello(name)).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();

            let refused = open(stream, &acceptor).await.unwrap_err();
            assert_eq!(matches!(refused, Refused::ServerName), is_about_name, "{name}: {refused}");
        }
    }

    #[tokio::test]
    async fn who_begins_and_does_not_go_on_is_closed() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let acceptor = Acceptor::new(Settings::default(), &[b"h2"]).unwrap();
        for begun in [&b"PRI "[..], b"PRI * HTTP/2.0\r\n\r\n", b"PROXY TCP4 ", &[0x16, 3, 1]] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(begun).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let refused = open(stream, &acceptor).await.unwrap_err();
            assert!(matches!(refused, Refused::Silent), "{begun:?}: {refused}");
        }
    }
}
