//! Builds the TLS configuration of a client from the settings of a connection.

use std::sync::Arc;

use events::rule::{Connection, Tls};
use protocol::text;
use remoting::socket::tls::is_authority_as_server;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// What a client of a database verifies in the certificate of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// Any certificate is accepted.
    Nothing,
    /// The connection's authority has signed the certificate. Without one, this is [`Self::Identity`], because the
    /// authorities of the system sign for everybody.
    Authority,
    /// A trusted authority has signed the certificate, and it is valid for the host.
    Identity,
}

#[derive(Debug)]
struct Verifier {
    verification: Verification,
    authorities: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.verification == Verification::Nothing {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let all = self.algorithms.all;
        let is_trusted = self.authorities.iter().any(|it| it[..] == certificate[..]);
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            all,
        ) {
            Err(error) if is_trusted && is_authority_as_server(&error) => {}
            signed => signed?,
        }
        if self.verification == Verification::Identity {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if ParsedCertificate::try_from(certificate).is_err() {
            return self.verify_tls13_signature(message, certificate, signature);
        }
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The key of a certificate in DER. The library reads certificates of X.509 version 1 only as authorities.
fn public_key(certificate: &CertificateDer<'_>) -> Result<Vec<u8>, rustls::Error> {
    let mut store = RootCertStore::empty();
    store.add(certificate.clone())?;
    let contents: &[u8] = &store.roots[0].subject_public_key_info;
    // The store keeps the contents of the sequence, without its tag and length.
    let [.., high, low] = contents.len().to_be_bytes();
    let mut key = match contents.len() {
        0..=0x7f => vec![0x30, low],
        0x80..=0xff => vec![0x30, 0x81, low],
        _ => vec![0x30, 0x82, high, low],
    };
    key.extend_from_slice(contents);
    Ok(key)
}

/// Replaces the way in which a configuration that was built from `settings` verifies a server.
pub(crate) fn set_verification(
    config: &mut ClientConfig,
    settings: &Tls,
    verification: Verification,
) -> Result<(), String> {
    let (authorities, roots) = match verification {
        Verification::Nothing => (Vec::new(), RootCertStore::empty()),
        _ if settings.authority.is_empty() => return Ok(()),
        _ => (certificates("authority", &settings.authority)?, roots(&settings.authority)?),
    };
    let algorithms = config.crypto_provider().signature_verification_algorithms;
    let verifier = Verifier { verification, authorities, roots, algorithms };
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    Ok(())
}

/// Builds a configuration without application protocols. `system_roots` is called if the settings have no authority.
pub(crate) fn config(
    settings: &Tls,
    system_roots: impl FnOnce() -> RootCertStore,
) -> Result<ClientConfig, String> {
    let Tls { authority, certificate, private_key } = normalized(settings);
    let roots = if settings.authority.is_empty() { system_roots() } else { roots(&authority)? };
    let provider = Arc::new(remoting::tls::crypto_provider());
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
