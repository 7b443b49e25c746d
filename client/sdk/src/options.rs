//! Connection options, the same for producers and consumers.

#[cfg(feature = "tls")]
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::credentials::{Credentials, Provider};
use crate::endpoints::Endpoints;
use crate::error::Error;
#[cfg(feature = "tls")]
use crate::tls::{self, ClientCertificate};

/// The addresses of the proxies and the connection settings.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// The proxies to connect to.
    pub endpoints: Endpoints,
    /// How the connections are protected.
    pub security: Security,
    /// The credentials with which requests are signed, if the server requires any.
    pub credentials: Option<Credentials>,
    /// Empty unless the cluster is shared by tenants.
    pub namespace: String,
    /// The timeout for one attempt of a request. The default is 3 seconds, and the limit is one
    /// hour.
    pub request_timeout: Duration,
    pub(crate) provider: Option<Provider>,
    #[cfg(feature = "tls")]
    pub(crate) certificate: Option<ClientCertificate>,
    #[cfg(feature = "tls")]
    pub(crate) server_name: Option<String>,
}

/// How the connection is protected. All modes except `Plaintext` need the Cargo feature `tls`.
#[derive(Debug, Clone, Default)]
pub enum Security {
    /// No encryption.
    Plaintext,
    /// TLS without certificate verification, as in the official Java and Go clients. This accepts
    /// self-signed certificates, and does not protect against a man in the middle.
    Unverified,
    /// Like `SystemRoots`, but on loopback it also accepts the certificate that a FerroMQ server
    /// generates if it has none.
    #[default]
    Verified,
    /// TLS. The server's certificate must match its host name and be issued by an authority that
    /// the system trusts.
    SystemRoots,
    /// TLS. The server's certificate must match its host name and be issued by one of these
    /// authorities (PEM).
    Roots(Vec<u8>),
}

impl Options {
    /// Creates options for `endpoints`, a list of `host:port` addresses separated by `;`.
    ///
    /// The default is TLS. The server's certificate must match its host name and be issued by an
    /// authority that the system trusts; the variables `SSL_CERT_FILE` and `SSL_CERT_DIR` replace
    /// those. A server on loopback needs no certificate of its own.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the list is empty or too long, or has an invalid address.
    pub fn new(endpoints: &str) -> Result<Self, Error> {
        Ok(Self {
            endpoints: endpoints.parse()?,
            security: Security::default(),
            credentials: None,
            namespace: String::new(),
            request_timeout: Duration::from_secs(3),
            provider: None,
            #[cfg(feature = "tls")]
            certificate: None,
            #[cfg(feature = "tls")]
            server_name: None,
        })
    }

    /// Trusts only the authorities in a PEM file of at most 1 MiB, also on loopback.
    #[cfg(feature = "tls")]
    pub fn verify_server_with(self, authorities: impl AsRef<Path>) -> Result<Self, Error> {
        Ok(self.security(Security::Roots(tls::read_authorities(authorities.as_ref())?)))
    }

    /// Also accepts a certificate for this host name, for a proxy that is reached by an address that
    /// its certificate does not contain.
    #[cfg(feature = "tls")]
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Uses TLS, but accepts any server. This does not protect against a man in the middle.
    pub fn insecure(self) -> Self {
        self.security(Security::Unverified)
    }

    /// Presents a certificate to servers that ask for one (mutual TLS).
    #[cfg(feature = "tls")]
    pub fn client_certificate(mut self, certificate: ClientCertificate) -> Self {
        self.certificate = Some(certificate);
        self
    }

    /// Turns TLS off.
    pub fn plaintext(self) -> Self {
        self.security(Security::Plaintext)
    }

    /// Sets how the connections are protected.
    pub fn security(mut self, security: Security) -> Self {
        self.security = security;
        self
    }

    /// Signs every request with these credentials.
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = Some(credentials);
        self.provider = None;
        self
    }

    /// Signs each request with the credentials that `provider` returns at that moment, so that they
    /// can change while the client runs. The function must not block: let another task fetch new
    /// credentials, and return the latest.
    pub fn credentials_provider(
        mut self,
        provider: impl Fn() -> Credentials + Send + Sync + 'static,
    ) -> Self {
        self.provider = Some(Provider(Arc::new(provider)));
        self
    }

    /// Sets the namespace of all topics and groups. In the namespace `prod`, the name `orders` stands for `prod%orders`.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = namespace.into();
        self
    }

    /// Sets the timeout for one attempt of a request. The default is 3 seconds, and the limit is
    /// one hour.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }
}
