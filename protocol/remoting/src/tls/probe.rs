//! Reads the certificate of another server with a handshake.

use std::sync::Arc;

use protocol::body::history::CertificateExpiry;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::AsyncWriteExt as _;
use tokio_rustls::TlsConnector;

use super::{expiry, material};
use crate::socket;

/// Returns the certificate that expires first in the chain that a server presents.
/// The chain is not verified, and no request is sent. The caller must apply a timeout.
pub async fn presented_certificate(address: &str, host: &str) -> Option<CertificateExpiry> {
    let provider = Arc::new(crate::tls::crypto_provider());
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .ok()?
        .dangerous()
        .with_custom_certificate_verifier(material::any_server(provider))
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).ok()?;
    let (stream, _) = socket::dial(address).await.ok()?;
    let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await.ok()?;
    let first = expiry::of_chain(stream.get_ref().1.peer_certificates()?);
    let _ = stream.shutdown().await;
    first
}
