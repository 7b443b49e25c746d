//! Connects to a proxy: plaintext, or TLS with or without certificate verification.

use std::io;
use std::time::Duration;

use ferromq_socket::Watched;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::endpoints::Address;
use crate::error::Error;
use crate::options::{Options, Security};
#[cfg(feature = "tls")]
use crate::tls::{self, Connector};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The HTTP/2 flow-control windows for one stream and for one connection.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// The idle time after which an HTTP/2 ping is sent. RocketMQ's proxy closes connections that ping
/// more often, so a lost proxy is detected on the socket instead.
const KEEP_ALIVE: Duration = Duration::from_secs(300);

/// Opens connections with the security settings of one client.
#[derive(Debug, Clone)]
pub(crate) struct Dialler {
    scheme: &'static str,
    #[cfg(feature = "tls")]
    tls: Option<Connector>,
}

impl Dialler {
    #[cfg(feature = "tls")]
    pub(crate) fn new(options: &Options) -> Result<Self, Error> {
        let certificate = options.certificate.clone();
        let names = tls::server_names(&options.endpoints, options.server_name.as_deref())?;
        let tls = match &options.security {
            Security::Plaintext if certificate.is_some() => {
                let why = "the connection is plaintext; turn TLS on or remove the certificate";
                return Err(Error::invalid("the client certificate", why));
            }
            Security::Plaintext => return Ok(Self { scheme: "http", tls: None }),
            Security::Unverified => Connector::unverified(certificate),
            Security::Verified => Connector::verifying(None, true, names, certificate),
            Security::SystemRoots => Connector::verifying(None, false, names, certificate),
            Security::Roots(pem) => {
                Connector::verifying(Some(pem.as_slice()), false, names, certificate)
            }
        };
        Ok(Self { scheme: "https", tls: Some(tls?) })
    }

    #[cfg(not(feature = "tls"))]
    pub(crate) fn new(options: &Options) -> Result<Self, Error> {
        if !matches!(options.security, Security::Plaintext) {
            let why =
                "enable the Cargo feature `tls` of ferromq-client, or call `Options::plaintext`";
            return Err(Error::invalid("TLS", why));
        }
        Ok(Self { scheme: "http" })
    }

    /// A channel that connects when it is first used.
    pub(crate) fn channel(&self, address: &Address) -> Result<Channel, Error> {
        // The connector handles TLS itself.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| Error::invalid("the endpoint", error.to_string()))?
            .connect_timeout(CONNECT_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .tcp_nodelay(true);

        let origin = format!("{}://{address}", self.scheme).parse();
        let endpoint = endpoint
            .origin(origin.map_err(|_| Error::invalid("the endpoint", address.to_string()))?);

        let dialler = self.clone();
        let address = address.clone();
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let dialler = dialler.clone();
            let address = address.clone();
            async move { dialler.dial(&address).await.map(TokioIo::new) }
        })))
    }

    async fn dial(&self, address: &Address) -> io::Result<Box<dyn Stream>> {
        let (stream, _) = ferromq_socket::dial((address.host.as_str(), address.port)).await?;
        let stream = Watched::new(stream, |stream| stream);
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return Ok(Box::new(tls.connect(&address.host, stream).await?));
        }
        Ok(Box::new(stream))
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

#[cfg(test)]
mod tests {
    use super::*;

    fn dialler(security: Security) -> Result<Dialler, Error> {
        Dialler::new(&Options::new("a:1").unwrap().security(security))
    }

    #[test]
    fn roots_without_a_certificate_are_refused() {
        for pem in
            [&b""[..], b"junk", b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"]
        {
            assert!(dialler(Security::Roots(pem.to_vec())).is_err());
        }
    }

    #[test]
    fn tls_needs_its_feature_and_never_falls_back_to_plaintext() {
        let scheme = dialler(Security::default()).ok().map(|dialler| dialler.scheme);
        assert_eq!(scheme, cfg!(feature = "tls").then_some("https"));
        assert_eq!(dialler(Security::Plaintext).unwrap().scheme, "http");
    }
}
