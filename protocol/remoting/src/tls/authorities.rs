//! Verifies peer certificates against the certificates in a `trustCertPath` file.
//!
//! rustls does the verification, except for two kinds of certificate that Java accepts and rustls rejects:
//! X.509 version 1 certificates, which `openssl x509 -req` creates up to OpenSSL 3.1, and certificates that are
//! themselves listed in the file, such as those from `openssl req -x509`.
//!
//! rustls lets every root issue certificates, so only the certificate authorities in the file become roots.

use std::sync::{Arc, Once};

use ferromq_socket::tls::is_loopback;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tracing::warn;
use x509_parser::certificate::X509Certificate;

use super::certificate::{
    common_name, content, hosts, is_algorithm, is_authority, is_version_1, parse, verifies,
};

/// Verifies the issuer and the name of server certificates.
#[derive(Debug)]
pub(super) struct Authorities {
    /// The listed certificates that may issue others.
    roots: Arc<RootCertStore>,
    /// The subjects of all listed certificates. A client uses them to choose its certificate.
    subjects: Vec<DistinguishedName>,
    listed: Vec<CertificateDer<'static>>,
    /// The certificate that this process presents as a server.
    own: Option<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Verifies client certificates.
#[derive(Debug)]
pub(super) struct Clients {
    authorities: Authorities,
    /// The standard rustls verifier for the same roots. `None` if there are no roots.
    standard: Option<Arc<dyn ClientCertVerifier>>,
    required: bool,
    /// Limits the warning about a client with a CA certificate to one log line.
    warned: Once,
}

impl Clients {
    pub(super) fn new(
        authorities: Authorities,
        required: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let roots = authorities.roots.clone();
        let standard = (!roots.is_empty())
            .then(|| WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build());
        Ok(Self { authorities, standard: standard.transpose()?, required, warned: Once::new() })
    }
}

impl Authorities {
    pub(super) fn new(
        listed: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, Error> {
        let mut all = RootCertStore::empty();
        let mut roots = RootCertStore::empty();
        for certificate in &listed {
            all.add(certificate.clone())?;
            if is_authority(certificate) {
                roots.add(certificate.clone())?;
            }
        }
        Ok(Self { subjects: all.subjects(), ..Self::of_roots(Arc::new(roots), listed, algorithms) })
    }

    /// Trusts what the roots have issued, and exactly the listed certificates.
    pub(super) fn of_roots(
        roots: Arc<RootCertStore>,
        listed: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self { roots, subjects: Vec::new(), listed, own: None, algorithms }
    }

    /// Also accepts a server that has a name of this certificate. The servers of a cluster often share one, and reach
    /// each other by addresses that it does not contain.
    pub(super) fn with_own(self, own: Option<CertificateDer<'static>>) -> Self {
        Self { own, ..self }
    }

    /// The hosts for which a certificate is valid. As in OpenSSL, the common name counts if there is no alternative
    /// name, but not where it could evade the name constraints of an issuer.
    fn names(&self, der: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Vec<String> {
        let names = hosts(der);
        if !names.is_empty() {
            return names;
        }
        let is_constrained = self.roots.roots.iter().any(|root| root.name_constraints.is_some())
            || chain.iter().any(|issuer| {
                parse(issuer).is_none_or(|it| !matches!(it.name_constraints(), Ok(None)))
            });
        Vec::from_iter(common_name(der).filter(|_| !is_constrained).map(str::to_ascii_lowercase))
    }

    fn verify_name(
        &self,
        der: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        if ParsedCertificate::try_from(der).is_ok_and(|it| verify_server_name(&it, host).is_ok()) {
            return Ok(());
        }

        let presented = self.names(der, chain);
        let is_peer = self.own.as_ref().is_some_and(|own| {
            let is_shared = |name: &String| !is_loopback(name) && presented.contains(name);
            own[..] == der[..] || self.names(own, &[]).iter().any(is_shared)
        });
        if is_peer || presented.contains(&host.to_str().to_ascii_lowercase()) {
            return Ok(());
        }
        Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }
            .into())
    }

    /// Verifies a listed or version 1 certificate. Returns false for other certificates, which rustls must verify.
    fn verify_directly(&self, der: &CertificateDer<'_>, now: UnixTime) -> Result<bool, Error> {
        let Some(certificate) = parse(der) else { return Ok(false) };
        if !self.listed.iter().any(|listed| listed[..] == der[..]) {
            if !is_version_1(&certificate) {
                return Ok(false);
            }
            if !self.issued(&certificate) {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < certificate.validity.not_before.timestamp() {
            return Err(CertificateError::NotValidYet.into());
        }
        if now > certificate.validity.not_after.timestamp() {
            return Err(CertificateError::Expired.into());
        }
        Ok(true)
    }

    /// Whether a root signed the certificate directly. Name constraints are not checked here, so roots that have
    /// them are skipped.
    fn issued(&self, certificate: &X509Certificate<'_>) -> bool {
        let mut algorithms = self.algorithms.all.to_vec();
        algorithms
            .retain(|it| is_algorithm(&it.signature_alg_id(), &certificate.signature_algorithm));
        let signed = certificate.tbs_certificate.as_ref();
        let signature = &certificate.signature_value;
        self.roots.roots.iter().any(|root| {
            content(certificate.issuer.as_raw()) == Some(&root.subject)
                && root.name_constraints.is_none()
                && signature.unused_bits == 0
                && verifies(&root.subject_public_key_info, &algorithms, signed, &signature.data)
        })
    }
}

impl ServerCertVerifier for Authorities {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.verify_directly(certificate, now)? {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, chain, now, all)?;
        }
        self.verify_name(certificate, chain, host)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = parse(certificate).filter(is_version_1) else {
            return verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };
        let named = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        match (content(parsed.subject_pki.raw), named) {
            (Some(key_info), Some((_, named)))
                if verifies(key_info, named, message, signed.signature()) =>
            {
                Ok(HandshakeSignatureValid::assertion())
            }
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(parsed) = parse(certificate).filter(is_version_1) else {
            return verify_tls13_signature(message, certificate, signed, &self.algorithms);
        };
        verify_tls13_signature_with_raw_key(
            message,
            &parsed.subject_pki.raw.into(),
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Clients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities.subjects
    }

    fn client_auth_mandatory(&self) -> bool {
        self.required
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.authorities.verify_directly(certificate, now)? {
            if is_authority(certificate) {
                self.warned.call_once(|| {
                    warn!(
                        name = common_name(certificate),
                        "a client's certificate is itself a certificate authority in tls.server.trustCertPath, so \
                         its key can issue certificates for any name; replace it with a certificate that has \
                         basicConstraints=CA:FALSE"
                    );
                });
            }
            return Ok(ClientCertVerified::assertion());
        }
        let standard = self.standard.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        standard.verify_client_cert(certificate, chain, now)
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    };
    use rustls_pki_types::pem::PemObject as _;

    use super::*;

    fn golden(name: &str) -> CertificateDer<'static> {
        let path = format!("{}/golden/{name}.pem", env!("CARGO_MANIFEST_DIR"));
        CertificateDer::from_pem_file(path).unwrap()
    }

    fn trusts(listed: &str, shown: &CertificateDer<'_>, year: u64) -> bool {
        let algorithms = crate::tls::crypto_provider().signature_verification_algorithms;
        let authorities = Authorities::new(vec![golden(listed)], algorithms).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
        let name = ServerName::try_from("shop").unwrap();
        authorities.verify_server_cert(shown, &[], &name, &[], now).is_ok()
    }

    #[test]
    fn old_and_listed_certificates_count_while_they_are_valid() {
        for (listed, shown, year, expected) in [
            ("ca", "shop", 2021, true),
            ("ca", "shop", 2119, true),
            ("ca", "shop", 2019, false),
            ("ca", "shop", 2121, false),
            ("ca", "shop-forged", 2021, false),
            ("ca", "shop-self-signed", 2021, false),
            ("shop-self-signed", "shop-self-signed", 2021, true),
            ("shop-self-signed", "shop-self-signed", 2121, false),
            ("shop-self-signed", "shop", 2021, false),
        ] {
            assert_eq!(trusts(listed, &golden(shown), year), expected, "{listed} {shown} {year}");
        }
    }

    #[test]
    fn an_old_certificate_with_any_signed_byte_changed_is_rejected() {
        let whole = golden("shop");
        // The signed part starts after the outer tag and length.
        for at in 4..4 + parse(&whole).unwrap().tbs_certificate.as_ref().len() {
            let mut changed = whole.to_vec();
            changed[at] ^= 1;
            assert!(!trusts("ca", &changed.into(), 2021), "{at}");
        }
    }

    fn named(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    /// Whether `shown` is accepted from a client and from a server.
    fn accepts(listed: &[&CertificateDer<'static>], shown: &CertificateDer<'_>) -> [bool; 2] {
        let provider = Arc::new(crate::tls::crypto_provider());
        let listed = listed.iter().copied().cloned().collect();
        let authorities = Authorities::new(listed, provider.signature_verification_algorithms);
        let clients = Clients::new(authorities.unwrap(), true, &provider).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_700_000_000));
        let name = ServerName::try_from(common_name(shown).unwrap()).unwrap();
        [
            clients.verify_client_cert(shown, &[], now).is_ok(),
            clients.authorities.verify_server_cert(shown, &[], &name, &[], now).is_ok(),
        ]
    }

    #[test]
    fn only_a_listed_authority_issues_certificates() {
        use KeyUsagePurpose::{DigitalSignature, KeyCertSign};
        let ca = || IsCa::Ca(BasicConstraints::Unconstrained);
        for (is_ca, key_usages, issues) in [
            (ca(), vec![], true),
            (ca(), vec![DigitalSignature, KeyCertSign], true),
            (IsCa::Ca(BasicConstraints::Constrained(0)), vec![KeyCertSign], true),
            (ca(), vec![DigitalSignature], false),
            (IsCa::ExplicitNoCa, vec![], false),
            (IsCa::ExplicitNoCa, vec![KeyCertSign], false),
            (IsCa::NoCa, vec![], false),
        ] {
            let case = format!("{is_ca:?} {key_usages:?}");
            let mut params = named("shop");
            let key = KeyPair::generate().unwrap();
            (params.is_ca, params.key_usages) = (is_ca, key_usages);
            let listed = params.self_signed(&key).unwrap().der().clone();
            let issuer = Issuer::new(params, key);
            let issued = named("admin").signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
            for file in [&[&listed][..], &[&golden("ca"), &listed]] {
                assert_eq!(accepts(file, &listed), [true; 2], "{case}");
                assert_eq!(accepts(file, issued.der()), [issues; 2], "{case}");
            }
        }
    }

    #[test]
    fn a_listed_client_certificate_of_version_1_issues_nothing() {
        let key = KeyPair::from_pem(include_str!("../../golden/shop.key")).unwrap();
        let issuer = Issuer::new(named("shop"), key);
        let issued = named("admin").signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
        assert_eq!(accepts(&[&golden("shop")], &golden("shop")), [true; 2]);
        assert_eq!(accepts(&[&golden("shop")], issued.der()), [false; 2]);
        // The same name and key, in a certificate that is an authority.
        assert_eq!(accepts(&[&golden("shop-self-signed")], issued.der()), [true; 2]);
    }
}
