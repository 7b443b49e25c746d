//! The server side of TLS: its certificate is generated or loaded, and reloaded when its files change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use rustls::sign::SingleCertAndKey;
use rustls::{ServerConfig, ServerConnection};
use tracing::{info, warn};

use super::material::contents;
use super::{CLIENT_IS_USER, ClientAuth, Mode, Settings, TlsError, certificate, material};
use crate::admission::Admission;
use crate::blocking::spawn_blocking;
use crate::process::Shutdown;

/// How often certificate files are checked for changes.
pub const WATCH_PERIOD: Duration = Duration::from_millis(500);

/// The TLS configuration and the admission rules of a listener.
#[derive(Debug)]
pub struct Acceptor {
    pub mode: Mode,
    pub admission: Admission,
    settings: Settings,
    /// The application protocols that are offered with ALPN.
    offers: Vec<Vec<u8>>,
    /// The contents of the files, read before they are loaded, so that a change during the load causes a reload.
    seen: Mutex<Vec<Option<Vec<u8>>>>,
    /// The configuration for the next handshake. It is empty until a certificate is loaded or generated.
    current: ArcSwapOption<ServerConfig>,
}

impl Acceptor {
    /// Loads the configured files. In test mode, a certificate is generated for the first handshake instead.
    /// A limit on unread responses in `settings` applies to the whole process.
    pub fn new(settings: Settings, offers: &[&[u8]]) -> Result<Arc<Self>, TlsError> {
        const NEEDED: &str = "tls.server.certPath, tls.server.trustCertPath and tls.server.need.client.auth, \
                              without tls.server.authClient=false and tls.test.mode.enable=true";
        if !settings.verifies_clients() {
            if settings.client_is_user {
                return Err(TlsError::Unusable(format!("`{CLIENT_IS_USER}` needs {NEEDED}")));
            }
            let server = &settings.server;
            // Without a server certificate, test mode would apply, which never asks for a client certificate.
            if settings.client_auth == ClientAuth::Require
                && settings.mode != Mode::Disabled
                && server.verify
                && server.cert_path.is_none()
            {
                return Err(TlsError::Missing("tls.server.certPath"));
            }
            if settings.client_auth != ClientAuth::None {
                warn!("client certificates are not checked; checking them requires {NEEDED}");
            }
        }
        if let Some(bytes_max) = settings.admission.unread_bytes_max {
            crate::unread::set_limit(bytes_max);
        }
        let acceptor = Self {
            admission: Admission::new(settings.admission.clone()),
            mode: settings.mode,
            offers: offers.iter().map(|it| it.to_vec()).collect(),
            seen: Mutex::new(contents(&files(&settings))),
            current: ArcSwapOption::empty(),
            settings,
        };
        if acceptor.mode != Mode::Disabled && !acceptor.settings.test_mode {
            match acceptor.build() {
                Ok(config) => acceptor.current.store(Some(config)),
                Err(TlsError::Missing(key)) if acceptor.mode == Mode::Permissive => {
                    warn!(
                        key,
                        "encrypted connections are refused, because no server certificate is configured"
                    );
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Arc::new(acceptor))
    }

    /// Creates an acceptor that refuses every TLS handshake.
    pub fn disabled() -> Arc<Self> {
        Arc::new(Self {
            mode: Mode::Disabled,
            admission: Admission::default(),
            settings: Settings::default(),
            offers: Vec::new(),
            seen: Mutex::default(),
            current: ArcSwapOption::empty(),
        })
    }

    /// The configuration for the next handshake. In test mode, the first call generates the certificate.
    pub fn config(&self) -> Result<Arc<ServerConfig>, TlsError> {
        if let Some(config) = self.current.load_full() {
            return Ok(config);
        }
        if self.mode == Mode::Disabled || !self.settings.test_mode {
            return Err(TlsError::Unusable("TLS is not enabled on this server".to_owned()));
        }
        let made = self.build()?;
        // If the first two handshakes race, both use the certificate that was stored first.
        self.current.compare_and_swap(&None::<Arc<ServerConfig>>, Some(made));
        self.config()
    }

    /// The common name in the client's certificate, if `tls.server.clientIsUser` is enabled.
    pub(crate) fn user(&self, connection: &ServerConnection) -> Option<Arc<str>> {
        let chain = connection.peer_certificates().filter(|_| self.settings.client_is_user)?;
        certificate::common_name(chain.first()?).map(Arc::from)
    }

    fn build(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let Settings { server, test_mode, .. } = &self.settings;
        let provider = material::provider(&self.settings)?;
        let identity = if *test_mode {
            material::self_signed(&provider)?
        } else {
            let cert = server.cert_path.as_deref();
            let cert = cert.ok_or(TlsError::Missing("tls.server.certPath"))?;
            let key = server.key_path.as_deref();
            material::identity(
                cert,
                key.ok_or(TlsError::Missing("tls.server.keyPath"))?,
                server.key_password.as_ref(),
                &provider,
            )?
        };
        let clients = material::clients(&self.settings, &provider)?;
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&material::versions(&self.settings)?)
            .map_err(|error| TlsError::Unusable(error.to_string()))?;
        let resolver = Arc::new(SingleCertAndKey::from(identity));
        let mut config = config.with_client_cert_verifier(clients).with_cert_resolver(resolver);
        config.alpn_protocols.clone_from(&self.offers);
        Ok(Arc::new(config))
    }

    /// Reloads the files. After an error, the current configuration stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.current.store(Some(self.build()?));
        Ok(())
    }

    /// Checks the files every `period`, and reloads them if they have changed. Open connections are not affected.
    pub async fn watch(self: Arc<Self>, period: Duration, shutdown: Shutdown) {
        let paths = files(&self.settings);
        if paths.is_empty() {
            return;
        }
        while shutdown.run_until_cancelled(tokio::time::sleep(period)).await.is_some() {
            let read = paths.clone();
            let now = spawn_blocking(move || contents(&read)).await;
            let now = now.unwrap_or_default();
            if now == *self.seen.lock() {
                continue;
            }
            *self.seen.lock() = now;
            match self.reload() {
                Ok(()) => info!(files = ?paths, "reloaded the server certificate"),
                // The key and the certificate may be replaced one after the other.
                // The second change causes another reload.
                Err(error) => {
                    warn!(%error, "cannot reload the server certificate; keeping the current one")
                }
            }
        }
    }
}

/// The files to watch. There are none if TLS is disabled or in test mode.
fn files(settings: &Settings) -> Vec<PathBuf> {
    if settings.mode == Mode::Disabled || settings.test_mode {
        return Vec::new();
    }
    let server = &settings.server;
    let named = [&server.cert_path, &server.key_path, &server.trust_path];
    named.into_iter().flatten().cloned().collect()
}
