//! Loads certificates, keys and trusted authorities from their files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use auth::Secret;
use ferromq_socket::tls::{GENERATED_NAMES, GENERATED_SUBJECT};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, InconsistentKeys, SignatureScheme,
    SupportedProtocolVersion,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};

use super::authorities::{Authorities, Clients};
use super::{ClientAuth, Settings, TlsError, expiry, key};

/// The cryptography of all TLS connections.
#[expect(deprecated, reason = "rustls prefers aws-lc, which takes much longer to build")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Creates a crypto provider that has only the permitted cipher suites.
pub(super) fn provider(settings: &Settings) -> Result<Arc<CryptoProvider>, TlsError> {
    let mut provider = crypto_provider();
    if !settings.ciphers.is_empty() {
        // Java uses the prefix `TLS_` for the suites that rustls names `TLS13_`.
        let named = |suite: &str| {
            settings.ciphers.iter().any(|it| it.replacen("TLS13_", "TLS_", 1) == suite)
        };
        provider
            .cipher_suites
            .retain(|suite| named(&format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)));
        if provider.cipher_suites.is_empty() {
            return Err(TlsError::Unusable(
                "`tls.ciphers` names no cipher suite that FerroMQ supports".into(),
            ));
        }
    }
    Ok(Arc::new(provider))
}

/// The protocol versions that are permitted.
pub(super) fn versions(
    settings: &Settings,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let named = |name: &str| {
        settings.protocols.is_empty() || settings.protocols.iter().any(|it| it == name)
    };
    let all = [("TLSv1.2", &rustls::version::TLS12), ("TLSv1.3", &rustls::version::TLS13)];
    let versions: Vec<_> =
        all.into_iter().filter(|(name, _)| named(name)).map(|(_, version)| version).collect();
    if versions.is_empty() {
        return Err(TlsError::Unusable("`tls.protocols` names neither TLSv1.2 nor TLSv1.3".into()));
    }
    Ok(versions)
}

/// Reads the files, for change detection. An unreadable file gives `None`.
pub(super) fn contents(paths: &[PathBuf]) -> Vec<Option<Vec<u8>>> {
    paths.iter().map(|path| std::fs::read(path).ok()).collect()
}

fn unusable(path: &Path, reason: impl std::fmt::Display) -> TlsError {
    TlsError::File { path: path.display().to_string(), reason: reason.to_string() }
}

pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = std::fs::read(path).map_err(|error| unusable(path, error))?;
    parse_certificates(&text).map_err(|reason| unusable(path, reason))
}

pub(super) fn parse_certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = protocol::text::pem(text);
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(|error| error.to_string())?;
    if all.is_empty() {
        Err("the file contains no certificate in PEM format".to_owned())
    } else {
        Ok(all)
    }
}

/// Loads the certificate chain and the private key that a server or client presents.
pub(super) fn identity(
    cert_path: &Path,
    key_path: &Path,
    password: Option<&Secret>,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, TlsError> {
    let text = std::fs::read(key_path).map_err(|error| unusable(key_path, error))?;
    let key = key::read(&protocol::text::pem(&text), password);
    let key =
        provider.key_provider.load_private_key(key.map_err(|error| unusable(key_path, error))?);
    let key = key.map_err(|_| {
        unusable(
            key_path,
            "the key must be RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519",
        )
    })?;
    let identity = CertifiedKey::new(certificates(cert_path)?, key);
    match identity.keys_match() {
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            let of = cert_path.display();
            Err(unusable(
                key_path,
                format!("this private key is not the key of the first certificate in {of}"),
            ))
        }
        // rustls cannot parse a version 1 certificate to compare the keys, so it is presented without this check.
        _ => {
            expiry::record(cert_path, expiry::of_chain(&identity.cert));
            Ok(Arc::new(identity))
        }
    }
}

/// Generates a self-signed certificate for the loopback addresses and `localhost`.
pub(super) fn self_signed(provider: &CryptoProvider) -> Result<Arc<CertifiedKey>, TlsError> {
    let failed = |error: &dyn std::fmt::Display| {
        TlsError::Unusable(format!("cannot generate a self-signed certificate: {error}"))
    };
    let names = GENERATED_NAMES.map(str::to_owned);
    let mut params = rcgen::CertificateParams::new(names).map_err(|error| failed(&error))?;
    params.distinguished_name.push(rcgen::DnType::CommonName, GENERATED_SUBJECT);
    let pair = rcgen::KeyPair::generate().map_err(|error| failed(&error))?;
    let certificate = params.self_signed(&pair).map_err(|error| failed(&error))?;
    let key = PrivatePkcs8KeyDer::from(pair.serialize_der());
    let key = provider.key_provider.load_private_key(key.into()).map_err(|error| failed(&error))?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
}

pub(super) fn authorities(path: &Path, provider: &CryptoProvider) -> Result<Authorities, TlsError> {
    let all = certificates(path)?;
    let last = expiry::of_authorities(&all);
    let authorities = Authorities::new(all, provider.signature_verification_algorithms);
    authorities.inspect(|_| expiry::record(path, last)).map_err(|error| unusable(path, error))
}

/// Creates the verifier for client certificates.
pub(super) fn clients(
    settings: &Settings,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let Settings { client_auth, server, test_mode, .. } = settings;
    if *client_auth == ClientAuth::None || *test_mode {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let required = *client_auth == ClientAuth::Require;
    if !server.verify {
        return Ok(Arc::new(Anyone { required, provider: provider.clone() }));
    }
    let path = server.trust_path.as_deref();
    let path = path.ok_or(TlsError::Missing("tls.server.trustCertPath"))?;
    let clients = Clients::new(authorities(path, provider)?, required, provider);
    Ok(Arc::new(clients.map_err(|error| unusable(path, error))?))
}

/// Creates a verifier that accepts any server, for clients that need encryption without authentication.
pub(super) fn any_server(provider: Arc<CryptoProvider>) -> Arc<dyn ServerCertVerifier> {
    Arc::new(Anyone { required: false, provider })
}

/// Accepts any certificate. The handshake signature is not verified either, because it proves nothing about an
/// unverified certificate. This also admits version 1 certificates, which rustls cannot parse.
#[derive(Debug)]
struct Anyone {
    required: bool,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Anyone {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
