//! The rules for a server's certificate that the servers, the command line and the SDK share.
//!
//! A server without a configured certificate generates one, which proves nothing. A client without a trust file accepts it
//! on loopback only, where a plain connection would be just as safe.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};

/// The common name of the certificate that a server generates.
pub const GENERATED_SUBJECT: &str = "rcgen self signed cert";
/// The hosts that a generated certificate names.
pub const GENERATED_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The names of a certificate that an error lists.
const NAMES_SHOWN_MAX: usize = 8;

/// The spelling of a client's settings, for the advice in an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remedies {
    /// The setting that names the trusted authorities.
    pub trust: &'static str,
    /// The setting that names a further host for which a certificate may be valid.
    pub name: &'static str,
    /// The setting that turns verification off.
    pub skip: &'static str,
}

/// The reason why a client has refused the certificate of a server, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Untrusted(String);

impl Untrusted {
    /// Finds the refusal among the causes of a failed connection.
    pub fn find<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        if let Some(Error::Other(other)) = error.downcast_ref::<Error>() {
            return other.0.downcast_ref();
        }
        // The `source` of an I/O error skips the error that it wraps.
        if let Some(wrapped) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            return Self::find(wrapped);
        }
        error.downcast_ref().or_else(|| Self::find(error.source()?))
    }

    /// Reduces the error of a handshake to the refusal, if that is its cause.
    pub fn extract(error: io::Error) -> io::Error {
        match Self::find(&error) {
            Some(refusal) => io::Error::new(error.kind(), refusal.clone()),
            None => error,
        }
    }
}

impl std::fmt::Display for Untrusted {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Untrusted {}

/// Verifies the issuer and the name of a server's certificate.
#[derive(Debug)]
pub struct Verifier {
    /// Verifies the issuer, and then one name.
    pub authorities: Arc<dyn ServerCertVerifier>,
    /// The names that count besides the host that was dialled. Brokers are often reached by addresses that their
    /// certificates do not contain.
    pub names: Vec<ServerName<'static>>,
    /// Whether a generated certificate is accepted on loopback.
    pub accepts_generated: bool,
    /// The settings that errors name.
    pub remedies: Remedies,
}

impl Verifier {
    fn explain(&self, error: &Error, is_generated: bool, host: &str) -> String {
        let Remedies { trust, name, skip } = self.remedies;
        match error {
            _ if is_generated => format!(
                "the server {host} has only a generated certificate, which is accepted on loopback and without {trust}; \
                 set tls.server.certPath at the server, or turn verification off with {skip}"
            ),
            Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            }) => format!(
                "the certificate of the server is not valid for {host}: it names {}; connect by one of its names, \
                 expect one with {name}, or issue a certificate that names {host}",
                listed(presented)
            ),
            _ if has_unknown_issuer(error) => format!(
                "the certificate of the server {host} is not from a trusted authority; name the authority with {trust}, \
                 or turn verification off with {skip}"
            ),
            _ => format!(
                "the certificate of the server {host} cannot be accepted ({error}); replace it, check {trust}, or turn \
                 verification off with {skip}"
            ),
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |name: &ServerName<'_>| {
            self.authorities.verify_server_cert(certificate, chain, name, ocsp, now)
        };
        let Err(error) = verify(host) else { return Ok(ServerCertVerified::assertion()) };

        let host = host.to_str();
        let is_generated = is_generated(certificate);
        if (is_generated && self.accepts_generated && is_loopback(&host))
            || self.names.iter().any(|name| verify(name).is_ok())
        {
            return Ok(ServerCertVerified::assertion());
        }
        let refusal = Untrusted(self.explain(&error, is_generated, &host));
        Err(Error::Other(OtherError(Arc::new(refusal))))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}

/// Whether a host is `localhost` or a loopback address. Any other name may resolve to another machine.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

/// The name by which a user has reached a cluster also identifies its other servers, unless every machine has it.
pub fn cluster_name(host: &str) -> Option<ServerName<'static>> {
    let name = ServerName::try_from(host.to_owned()).ok()?;
    (matches!(name, ServerName::DnsName(_)) && !is_loopback(host)).then_some(name)
}

/// Whether rustls has refused a certificate because it is marked as an authority, as OpenSSL marks a self-signed one.
/// The dates have been checked by then. rustls has no variant for this error.
pub fn is_authority_as_server(error: &Error) -> bool {
    error.to_string().contains("CaUsedAsEndEntity")
}

fn has_unknown_issuer(error: &Error) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer))
        || is_authority_as_server(error)
}

fn is_generated(certificate: &CertificateDer<'_>) -> bool {
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return false };
    let is_named = |name: &str| {
        ServerName::try_from(name).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
    };

    // rustls shows the subject of a certificate only in a store.
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates([certificate.clone()]);
    store.roots.iter().any(|root| root.subject.ends_with(GENERATED_SUBJECT.as_bytes()))
        && GENERATED_NAMES.into_iter().all(is_named)
}

/// Lists the names of a certificate, which rustls writes as `DnsName("a")` or `IpAddress(127.0.0.1)`.
fn listed(presented: &[String]) -> String {
    if presented.is_empty() {
        return "no host".to_owned();
    }
    let bare = |name: &String| {
        let name = name.split_once('(').map_or(name.as_str(), |(_, rest)| rest);
        name.trim_matches(['"', ')']).escape_debug().to_string()
    };
    let shown = Vec::from_iter(presented.iter().take(NAMES_SHOWN_MAX).map(bare)).join(", ");
    match presented.len().saturating_sub(NAMES_SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
