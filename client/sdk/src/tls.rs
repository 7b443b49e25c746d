//! The TLS handshake with a proxy: the trusted authorities and the client's certificate.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ferromq_socket::tls::{Remedies, Untrusted, Verifier, cluster_name};
use parking_lot::Mutex;
use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tracing::warn;

use crate::endpoints::Endpoints;
use crate::error::Error;
use authorities::Authorities;
pub use certificate::ClientCertificate;

mod authorities;
mod certificate;
mod pem;
mod unverified;

const REMEDIES: Remedies = Remedies {
    trust: "`Options::verify_server_with`",
    name: "`Options::server_name`",
    skip: "`Options::insecure`",
};

/// Performs handshakes.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    /// The configuration with the last valid client certificate.
    config: Arc<Mutex<Arc<ClientConfig>>>,
    certificate: Option<ClientCertificate>,
}

impl Connector {
    pub(crate) fn unverified(certificate: Option<ClientCertificate>) -> Result<Self, Error> {
        let verifier = Arc::new(unverified::AnyServer);
        Self::new(builder().dangerous().with_custom_certificate_verifier(verifier), certificate)
    }

    /// Trusts the authorities in `roots`, or else those of the system. `names` count besides the
    /// host that is dialled.
    pub(crate) fn verifying(
        roots: Option<&[u8]>,
        accepts_generated: bool,
        names: Vec<ServerName<'static>>,
        certificate: Option<ClientCertificate>,
    ) -> Result<Self, Error> {
        let listed = roots.map(pem::certificates).transpose().map_err(bad_roots)?;
        let authorities = Authorities::new(listed.unwrap_or_else(system_roots));
        if authorities.is_empty() && !accepts_generated {
            return Err(bad_roots("no valid CA certificate was found".to_owned()));
        }

        let authorities = Arc::new(authorities);
        let verifier =
            Arc::new(Verifier { authorities, names, accepts_generated, remedies: REMEDIES });
        Self::new(builder().dangerous().with_custom_certificate_verifier(verifier), certificate)
    }

    fn new(
        builder: ConfigBuilder<ClientConfig, WantsClientCert>,
        certificate: Option<ClientCertificate>,
    ) -> Result<Self, Error> {
        let mut config = builder.with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        if let Some(certificate) = &certificate {
            // A resumed session would keep the identity of a replaced certificate.
            config.resumption = Resumption::disabled();
            present(&mut config, certificate.load()?);
        }
        Ok(Self { config: Arc::new(Mutex::new(Arc::new(config))), certificate })
    }

    pub(crate) async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;

        if let Some(certificate) = self.certificate.clone() {
            match tokio::task::spawn_blocking(move || certificate.load()).await? {
                Ok(key) => present(Arc::make_mut(&mut self.config.lock()), key),
                // The certificate and the key may be in the middle of being replaced.
                Err(error) => warn!(%error, "keeping the previous client certificate"),
            }
        }

        let config = self.config.lock().clone();
        TlsConnector::from(config).connect(name, stream).await.map_err(Untrusted::extract)
    }
}

/// The names that the certificate of a proxy may have, at whatever address a route lists it.
pub(crate) fn server_names(
    endpoints: &Endpoints,
    given: Option<&str>,
) -> Result<Vec<ServerName<'static>>, Error> {
    let given = given.map(|name| {
        let why = format!("`{name}` must be a host name without a port");
        ServerName::try_from(name.to_owned()).map_err(|_| Error::invalid("the server name", why))
    });
    let of_endpoints = endpoints.addresses.iter().filter_map(|address| cluster_name(&address.host));
    Ok(given.transpose()?.into_iter().chain(of_endpoints).collect())
}

/// Reads a PEM file of certificate authorities.
pub(crate) fn read_authorities(path: &Path) -> Result<Vec<u8>, Error> {
    let roots = pem::read(path).map_err(bad_roots)?;
    pem::certificates(&roots).map_err(|why| bad_roots(format!("{}: {why}", path.display())))?;
    Ok(roots)
}

fn system_roots() -> Vec<CertificateDer<'static>> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    let named = protocol::text::pem_of_ssl_cert_file();
    roots.extend(pem::certificates(named.as_bytes()).unwrap_or_default());
    roots
}

fn present(config: &mut ClientConfig, key: CertifiedKey) {
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
}

fn bad_roots(why: String) -> Error {
    Error::invalid("the certificate authorities", why)
}

#[allow(deprecated, reason = "newer releases of rustls prefer a provider that is harder to build")]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has the default versions")
}
