//! Builds the TLS configuration of a client from the settings of a connection.

use std::sync::Arc;

use events::rule::{Connection, Tls};
use protocol::text;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

/// Builds a configuration without application protocols. `system_roots` is called if the settings have no authority.
pub(crate) fn config(
    settings: &Tls,
    system_roots: impl FnOnce() -> RootCertStore,
) -> Result<ClientConfig, String> {
    let Tls { authority, certificate, private_key } = normalized(settings);
    let roots = if settings.authority.is_empty() { system_roots() } else { roots(&authority)? };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default TLS versions")
        .with_root_certificates(roots);
    if settings.certificate.is_empty() && settings.private_key.is_empty() {
        return Ok(builder.with_no_client_auth());
    }
    let chain = certificates("certificate", &certificate)?;
    let key = PrivateKeyDer::from_pem_slice(private_key.as_bytes())
        .map_err(|_| "`privateKey` must contain an unencrypted key in PEM format")?;
    builder
        .with_client_auth_cert(chain, key)
        .map_err(|error| format!("cannot use `certificate` with `privateKey`: {error}"))
}

/// The settings in a form that every PEM parser reads, however their files were saved.
pub(crate) fn normalized(settings: &Tls) -> Tls {
    Tls {
        authority: text::pem(settings.authority.as_bytes()),
        certificate: text::pem(settings.certificate.as_bytes()),
        private_key: text::pem(settings.private_key.as_bytes()),
    }
}

/// Loads the authorities that this machine trusts, or those in `SSL_CERT_FILE`. Unreadable certificates are skipped.
pub(crate) fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let named = text::pem_of_ssl_cert_file();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(named.as_bytes()).flatten());
    roots
}

/// The error for an unencrypted connection to a server, although the stored connection has TLS settings.
pub(crate) fn plain_text_refused(connection: &Connection) -> String {
    format!(
        "the connection `{}` has TLS settings, but TLS is not enabled for this server; use a URL or a parameter that \
         enables TLS, or a connection without TLS settings",
        connection.name
    )
}

fn roots(authority: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates("authority", authority)? {
        let added = roots.add(certificate);
        added.map_err(|error| format!("`authority` contains an unusable certificate: {error}"))?;
    }
    Ok(roots)
}

fn certificates(field: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| format!("`{field}` must contain certificates in PEM format"))
}
