//! The TLS handshake with a proxy: the trusted authorities and the client's certificate.

use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tracing::warn;

use crate::error::Error;
pub use certificate::ClientCertificate;

mod certificate;
mod pem;
mod unverified;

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

    pub(crate) fn with_system_roots(certificate: Option<ClientCertificate>) -> Result<Self, Error> {
        let mut roots = rustls_native_certs::load_native_certs().certs;
        let named = protocol::text::pem_of_ssl_cert_file();
        roots.extend(pem::certificates(named.as_bytes()).unwrap_or_default());
        Self::verifying(roots, certificate)
    }

    pub(crate) fn with_roots(
        roots: &[u8],
        certificate: Option<ClientCertificate>,
    ) -> Result<Self, Error> {
        Self::verifying(pem::certificates(roots).map_err(bad_roots)?, certificate)
    }

    fn verifying(
        roots: Vec<CertificateDer<'static>>,
        certificate: Option<ClientCertificate>,
    ) -> Result<Self, Error> {
        let mut store = RootCertStore::empty();
        let (added, _) = store.add_parsable_certificates(roots);
        if added == 0 {
            return Err(bad_roots("no valid CA certificate was found".to_owned()));
        }
        Self::new(builder().with_root_certificates(store), certificate)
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
        TlsConnector::from(config).connect(name, stream).await
    }
}

/// Reads a PEM file of certificate authorities.
pub(crate) fn read_authorities(path: &Path) -> Result<Vec<u8>, Error> {
    let roots = pem::read(path).map_err(bad_roots)?;
    pem::certificates(&roots).map_err(|why| bad_roots(format!("{}: {why}", path.display())))?;
    Ok(roots)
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
