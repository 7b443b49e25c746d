//! The connection to a collector, with TLS and outgoing proxies.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use ferromq_protocol::text;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use opentelemetry_otlp::Protocol;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::config::Collector;

/// A client that connects on its first request.
#[derive(Debug)]
pub(crate) enum Transport {
    Http(reqwest::Client),
    Grpc(Channel),
}

/// The contents of the PEM files that the variables name.
#[derive(Default)]
struct Credentials {
    authorities: Option<Vec<u8>>,
    /// The client's certificate chain and private key.
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Transport {
    pub(crate) fn new(collector: &Collector) -> Result<Self> {
        let uses_tls = collector.endpoint.scheme_str() == Some("https");
        let credentials = uses_tls.then(|| Credentials::read(collector)).transpose()?;
        Ok(match collector.protocol {
            Protocol::Grpc => Self::Grpc(grpc(collector, credentials)?),
            _ => Self::Http(http(collector, credentials.unwrap_or_default())?),
        })
    }
}

impl Credentials {
    fn read(collector: &Collector) -> Result<Self> {
        let read = |path: &Path| {
            let pem =
                std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            let pem = text::pem(&pem).into_bytes();
            let is_pem = CertificateDer::from_pem_slice(&pem).is_ok()
                || PrivateKeyDer::from_pem_slice(&pem).is_ok();
            ensure!(is_pem, "{} contains no PEM certificate or unencrypted key", path.display());
            Ok(pem)
        };
        let identity = match (&collector.client_certificate, &collector.client_key) {
            (Some(chain), Some(key)) => Some((read(chain)?, read(key)?)),
            (None, None) => None,
            _ => bail!(
                "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY must be set together"
            ),
        };
        Ok(Self { authorities: collector.certificate.as_deref().map(read).transpose()?, identity })
    }
}

/// `reqwest` reads the proxy variables itself.
fn http(collector: &Collector, credentials: Credentials) -> Result<reqwest::Client> {
    let certificates = |pem: &[u8]| CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>();
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(match &credentials.authorities {
        Some(pem) => certificates(pem)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    #[expect(deprecated, reason = "rustls prefers aws-lc, which takes much longer to build")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let tls = match &credentials.identity {
        Some((chain, key)) => tls
            .with_client_auth_cert(certificates(chain)?, PrivateKeyDer::from_pem_slice(key)?)
            .context("the client certificate and key cannot be used")?,
        None => tls.with_no_client_auth(),
    };
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        // A redirect would send the configured headers, which often hold a token, to another host.
        .redirect(reqwest::redirect::Policy::none())
        .timeout(collector.timeout);
    Ok(client.build()?)
}

fn grpc(collector: &Collector, credentials: Option<Credentials>) -> Result<Channel> {
    let mut endpoint = Endpoint::from(collector.endpoint.clone())
        .timeout(collector.timeout)
        .connect_timeout(collector.timeout);
    if let Some(Credentials { authorities, identity }) = credentials {
        let mut tls = match authorities {
            Some(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
            None => ClientTlsConfig::new().with_native_roots(),
        };
        if let Some((chain, key)) = identity {
            tls = tls.identity(Identity::from_pem(chain, key));
        }
        endpoint = endpoint.tls_config(tls).context("cannot set up TLS")?;
    }
    // `tonic` has no proxy support of its own, so it gets a CONNECT tunnel as its connector.
    let Some(proxy) = Matcher::from_env().intercept(&collector.endpoint) else {
        return Ok(endpoint.connect_lazy());
    };
    ensure!(proxy.uri().scheme_str() == Some("http"), "gRPC requires a proxy with an http:// URL");
    let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
    if let Some(authorization) = proxy.basic_auth() {
        tunnel = tunnel.with_auth(authorization.clone());
    }
    Ok(endpoint.connect_with_connector_lazy(tunnel))
}
