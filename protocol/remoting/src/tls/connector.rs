//! The client side of TLS, for outgoing connections to other processes.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tracing::{info, warn};

use super::authorities::Authorities;
use super::{Settings, TlsError, Untrusted, key, material, servers};
use crate::blocking::spawn_blocking;

/// The TLS configuration for outgoing connections.
#[derive(Clone)]
pub struct Connector(Arc<Shared>);

struct Shared {
    settings: Settings,
    /// The configured files among the certificates of this process, the key and the trusted certificates.
    files: Vec<PathBuf>,
    current: Mutex<Current>,
}

struct Current {
    /// The contents of the files when `config` was built.
    seen: Vec<Option<Vec<u8>>>,
    config: Arc<ClientConfig>,
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl Connector {
    /// Creates a connector, or returns `None` if TLS is disabled for outgoing connections.
    pub fn new(settings: &Settings) -> Result<Option<Self>, TlsError> {
        if !settings.client_enabled {
            return Ok(None);
        }
        let client = &settings.client;
        let named =
            [&client.cert_path, &client.key_path, &client.trust_path, &settings.server.cert_path];
        let files: Vec<_> = named.into_iter().flatten().cloned().collect();
        let current = Current { seen: material::contents(&files), config: build(settings)? }.into();
        Ok(Some(Self(Arc::new(Shared { settings: settings.clone(), files, current }))))
    }

    /// Creates a connector whose certificates are texts in PEM format, not files. Without `trusted` ones, it uses the
    /// authorities of the system. `identity` is a client certificate and its unencrypted key.
    pub fn from_pem(
        settings: Settings,
        trusted: Option<&str>,
        identity: Option<(&str, &str)>,
    ) -> Result<Self, String> {
        let provider = material::provider(&settings).map_err(|error| error.to_string())?;
        let chain = |text: &str| material::parse_certificates(text.as_bytes());
        let algorithms = provider.signature_verification_algorithms;
        let trusted = trusted.map(chain).transpose()?.map(|it| Authorities::new(it, algorithms));
        let trusted = trusted.transpose().map_err(|error| error.to_string())?;
        let verifier =
            servers::verifier(&settings, trusted, &provider).map_err(|it| it.to_string())?;
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some((certificate, text)) => {
                let key = key::read(&protocol::text::pem(text.as_bytes()), None);
                let key = provider.key_provider.load_private_key(key.map_err(|it| it.to_string())?);
                let key = CertifiedKey::new(chain(certificate)?, key.map_err(|it| it.to_string())?);
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
            }
        };
        let current = Current { seen: Vec::new(), config: Arc::new(config) }.into();
        Ok(Self(Arc::new(Shared { settings, files: Vec::new(), current })))
    }

    /// Performs the TLS handshake with `host`, after reloading the files if they have changed.
    pub async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        if !self.0.files.is_empty() {
            let shared = self.0.clone();
            spawn_blocking(move || shared.refresh()).await?;
        }
        TlsConnector::from(self.0.config()).connect(name, stream).await.map_err(Untrusted::extract)
    }

    /// The rustls configuration, for a library that makes its own connections.
    pub fn client_config(&self) -> ClientConfig {
        Arc::unwrap_or_clone(self.0.config())
    }
}

impl Shared {
    fn config(&self) -> Arc<ClientConfig> {
        self.current.lock().config.clone()
    }

    /// Reloads the files if they have changed. After an error, the current configuration stays in use.
    fn refresh(&self) {
        let now = material::contents(&self.files);
        if now == self.current.lock().seen {
            return;
        }
        match build(&self.settings) {
            Ok(config) => {
                *self.current.lock() = Current { seen: now, config };
                info!(files = ?self.files, "reloaded the certificates for outgoing connections");
            }
            Err(error) => {
                warn!(%error, "cannot reload the certificates for outgoing connections; keeping the current ones")
            }
        }
    }
}

fn build(settings: &Settings) -> Result<Arc<ClientConfig>, TlsError> {
    let provider = material::provider(settings)?;
    let verifier = servers::verifier(settings, None, &provider)?;
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&material::versions(settings)?)
        .map_err(|error| TlsError::Unusable(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let party = &settings.client;
    let config = match (&party.cert_path, &party.key_path) {
        (Some(cert), Some(key)) if !settings.test_mode => {
            let identity = material::identity(cert, key, party.key_password.as_ref(), &provider)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        _ => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config))
}
