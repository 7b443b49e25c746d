//! Opens connections to the servers of sources and targets, with the address policy and the TLS settings of a connection.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use events::address::Policy;
use events::rule::{Auth, Connection, Tls};
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::address::host_and_port;
use crate::client::{HttpClient, percent_encode};
use crate::sink::SinkError;
use crate::tls::{self, Verification};

/// Limit (Connectors): Time to resolve the name of a server. The TLS handshake has the same limit.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit (Connectors): Time to connect to one address of a server.
///
/// This leaves time for a second address within the usual limit of an attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Limit (Connectors): Addresses of a server that are tried.
const ADDRESSES_MAX: usize = 8;
/// An idle connection is probed after this time, and then at the interval.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The parts of a secret URL that are shorter than this are not secret by themselves.
const URL_PART_BYTES_MIN: usize = 16;

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync + Debug {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync + Debug> Stream for T {}

/// Connects to servers. Every error is retryable, because an operator can remove its cause.
///
/// Two dialers are equal while the stored connection is unchanged. Keep the dialer beside an open connection, and
/// reconnect when a new one differs.
#[derive(Clone)]
pub struct Dialer {
    pub(crate) client: Arc<HttpClient>,
    pub(crate) connection: Option<Arc<Connection>>,
}

impl PartialEq for Dialer {
    fn eq(&self, other: &Self) -> bool {
        self.connection == other.connection
    }
}

impl Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Dialer").field(&self.connection.as_ref().map(|it| &it.name)).finish()
    }
}

impl Dialer {
    /// A dialer that belongs to no proxy. Connectors get theirs from `Context::dialer`.
    pub fn new(policy: Policy, connection: Option<Connection>) -> Self {
        Self { client: Arc::new(HttpClient::new(policy)), connection: connection.map(Arc::new) }
    }

    /// The credentials, which are [`Auth::None`] without a connection.
    pub fn auth(&self) -> &Auth {
        static NONE: Auth = Auth::None;
        self.connection.as_ref().map_or(&NONE, |connection| &connection.auth)
    }

    /// The user name and the password of a connection of the type `basic`.
    pub fn user(&self) -> Option<(&str, &str)> {
        match self.auth() {
            Auth::Basic { username, password } => Some((username, password)),
            _ => None,
        }
    }

    /// The TLS settings, for a library that reads PEM itself.
    pub fn tls_settings(&self) -> Tls {
        self.connection.as_ref().map(|it| tls::normalized(&it.tls_settings())).unwrap_or_default()
    }

    /// Whether the connection has an authority or a client certificate, so that it must not be used without TLS.
    pub fn wants_tls(&self) -> bool {
        let has_settings = self.connection.as_ref().is_some_and(|it| !it.tls.is_empty());
        has_settings || matches!(self.auth(), Auth::Certificate(_))
    }

    /// Returns the addresses of a host that the policy allows. The result is never empty.
    pub async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, SinkError> {
        let resolving = self.client.resolver.allowed_addresses(host.trim_matches(['[', ']']));
        let found = tokio::time::timeout(STEP_TIMEOUT, resolving).await.map_err(|_| {
            SinkError::retryable(format!("cannot resolve the host `{host}`: timed out"))
        })?;
        let found = found.map_err(SinkError::retryable)?.into_iter().take(ADDRESSES_MAX);
        Ok(found.map(|address| SocketAddr::new(address, port)).collect())
    }

    /// Connects to the first allowed address of a host that answers.
    pub async fn tcp(&self, host: &str, port: u16) -> Result<TcpStream, SinkError> {
        let mut reason = String::new();
        for address in self.resolve(host, port).await? {
            match connect_to(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => reason = error.to_string(),
            }
        }
        let server = host_and_port(host, port);
        Err(SinkError::retryable(format!("cannot connect to {server}: {reason}")))
    }

    /// A configuration with the connection's authority or those of the system, and with its client certificate.
    pub fn tls_config(&self) -> Result<rustls::ClientConfig, SinkError> {
        self.client.tls_config(&self.tls_settings())
    }

    /// Starts TLS on a stream, and verifies that the server's certificate is valid for `host`.
    pub async fn secure(
        &self,
        stream: TcpStream,
        host: &str,
    ) -> Result<TlsStream<TcpStream>, SinkError> {
        Self::handshake(self.tls_config()?, stream, host).await
    }

    /// Like [`Self::secure`], for a database whose TLS modes say what is verified.
    pub async fn secure_with(
        &self,
        stream: TcpStream,
        host: &str,
        verification: Verification,
    ) -> Result<TlsStream<TcpStream>, SinkError> {
        let mut config = self.tls_config()?;
        tls::set_verification(&mut config, &self.tls_settings(), verification)
            .map_err(SinkError::retryable)?;
        Self::handshake(config, stream, host).await
    }

    async fn handshake(
        config: rustls::ClientConfig,
        stream: TcpStream,
        host: &str,
    ) -> Result<TlsStream<TcpStream>, SinkError> {
        let failed = |reason: String| {
            SinkError::retryable(format!("the TLS handshake with `{host}` failed: {reason}"))
        };
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let name = name.map_err(|error| failed(error.to_string()))?;
        let connector = TlsConnector::from(Arc::new(config));
        match tokio::time::timeout(STEP_TIMEOUT, Box::pin(connector.connect(name, stream))).await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) if error.to_string().contains("UnknownIssuer") => Err(failed(format!(
                "{error}; put the certificate of the server's authority into `tls.authority` of the connection"
            ))),
            Ok(Err(error)) => Err(failed(error.to_string())),
            Err(_) => Err(failed("timed out".to_owned())),
        }
    }

    /// Connects with or without TLS. A connection that has TLS settings is never used without TLS.
    pub async fn connect(
        &self,
        host: &str,
        port: u16,
        tls: bool,
    ) -> Result<Box<dyn Stream>, SinkError> {
        self.check_encryption(tls)?;
        let stream = self.tcp(host, port).await?;
        if !tls {
            return Ok(Box::new(stream));
        }
        Ok(Box::new(self.secure(stream, host).await?))
    }

    /// Fails if `tls` is false although the connection has TLS settings.
    pub fn check_encryption(&self, tls: bool) -> Result<(), SinkError> {
        match &self.connection {
            Some(connection) if !tls && self.wants_tls() => {
                Err(SinkError::retryable(tls::plain_text_refused(connection)))
            }
            _ => Ok(()),
        }
    }

    /// Removes the connection's secrets from the message of a server or a library.
    pub fn redact(&self, text: &str) -> String {
        let mut secrets = self.connection.as_ref().map(|it| it.secrets()).unwrap_or_default();
        match self.auth() {
            Auth::Basic { username, password } => {
                secrets.push(BASE64.encode(format!("{username}:{password}")));
            }
            // A message may quote only the token in a URL, or a signature's parameters in another order.
            Auth::Url { url, .. } | Auth::Azure { signature: url, .. } => {
                let rest = url.split_once("://").and_then(|(_, rest)| rest.split_once(['/', '?']));
                let parts = rest.map_or(url.as_str(), |(_, rest)| rest).split(['/', '?', '&', '=']);
                secrets
                    .extend(parts.filter(|it| it.len() >= URL_PART_BYTES_MIN).map(str::to_owned));
                // A short token is recognized by its place: in a parameter, or in the path.
                let (path, query) = url.split_once('?').unwrap_or((url, ""));
                let tail = path.match_indices('/').nth(2).map(|(at, _)| &path[at..]);
                let tail = tail.filter(|_| query.is_empty());
                let places = query.split('&').chain(tail).filter(|it| it.len() > 2);
                secrets.extend(places.map(str::to_owned));
            }
            _ => {}
        }
        let mut forms = Vec::new();
        for secret in secrets {
            let quoted = serde_json::Value::from(secret.as_str()).to_string();
            forms.extend([quoted[1..quoted.len() - 1].to_owned(), percent_encode(&secret), secret]);
        }
        // A secret that contains another one must be replaced first.
        forms.sort_by_key(|form| std::cmp::Reverse(form.len()));
        forms.iter().fold(text.to_owned(), |text, form| text.replace(form, "***"))
    }

    /// A client for a library that sends its own HTTP requests to the server of `url`. It follows no redirects, and
    /// `timeout` limits each request. The policy applies to `url` and to every host name, but not to other IP addresses
    /// that the library puts into a URL.
    pub fn http_client(&self, url: &str, timeout: Duration) -> Result<reqwest::Client, SinkError> {
        self.check_encryption(url.get(..6).is_some_and(|it| it.eq_ignore_ascii_case("https:")))?;
        self.client.direct(url, timeout, self.tls_settings())
    }
}

async fn connect_to(address: SocketAddr) -> std::io::Result<TcpStream> {
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivateKeyDer;
    use serde_json::{Value, json};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    fn dialer(auth: &Value, tls: &Value) -> Dialer {
        let connection = serde_json::from_value(json!({"name": "c", "auth": auth, "tls": tls}));
        Dialer::new(
            Policy { near: true, ..Policy::default() },
            Some(connection.expect("it is valid")),
        )
    }

    #[tokio::test]
    async fn a_forbidden_address_is_a_retryable_error_that_names_the_setting() {
        let dialer = Dialer::new(Policy::default(), None);
        let from_client = dialer.http_client("http://127.0.0.1:1", STEP_TIMEOUT).unwrap_err();
        for error in [dialer.resolve("127.0.0.1", 1).await.unwrap_err(), from_client] {
            assert!(error.is_retryable && error.message.contains("eventTargetNetworks"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_private_authority_is_trusted_and_forbids_plain_text() {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(remoting::tls::crypto_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if let Ok(mut stream) = acceptor.accept(stream).await {
                    stream.write_u8(7).await.unwrap();
                    let _ = stream.shutdown().await;
                }
            }
        });
        let none = json!({"type": "none"});
        let private = dialer(&none, &json!({"authority": own.cert.pem()}));
        let mut stream = private.connect("127.0.0.1", port, true).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        let plain = private.connect("127.0.0.1", port, false).await.unwrap_err();
        assert!(plain.message.contains("has TLS settings"), "{plain}");
        let public = dialer(&none, &json!({}));
        let unknown = public.connect("127.0.0.1", port, true).await.unwrap_err();
        assert!(unknown.message.contains("tls.authority"), "{unknown}");
        assert!(public != private && public == dialer(&none, &json!({})));
    }

    #[test]
    fn secrets_are_removed_from_a_message_in_their_usual_encodings() {
        let basic =
            dialer(&json!({"type": "basic", "username": "ann", "password": "p\"w"}), &json!({}));
        assert_eq!(basic.redact(r#"ann p"w p\"w p%22w YW5uOnAidw=="#), "ann *** *** *** ***");
        let url = "https://hooks.chat.example.com/send?token=0123456789abcdef";
        let chat = dialer(&json!({"type": "url", "url": url}), &json!({}));
        let message = format!("{url} hooks.chat.example.com send 0123456789abcdef");
        assert_eq!(chat.redact(&message), "*** hooks.chat.example.com send ***");
        for (url, message) in
            [("https://a/send?key=abc", "/send?key=abc"), ("https://a/hook/abc", "/hook/abc")]
        {
            assert!(
                !dialer(&json!({"type": "url", "url": url}), &json!({}))
                    .redact(message)
                    .contains("abc")
            );
        }
    }
}
