//! Decides which servers an outgoing connection trusts.

use std::sync::{Arc, LazyLock};

use ferromq_socket::tls::Verifier;
use rustls::RootCertStore;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use super::authorities::Authorities;
use super::certificate::is_authority;
use super::{Settings, TlsError, material};

/// The authorities that this machine trusts, or those in `SSL_CERT_FILE`. Unreadable certificates are skipped.
pub fn system_roots() -> Arc<RootCertStore> {
    static ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let named = protocol::text::pem_of_ssl_cert_file();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(named.as_bytes()).flatten());
        Arc::new(roots)
    });
    Arc::clone(&ROOTS)
}

/// Creates the verifier for server certificates. `given` takes the place of the trust file.
pub(super) fn verifier(
    settings: &Settings,
    given: Option<Authorities>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    if !settings.client.verify {
        return Ok(material::any_server(provider.clone()));
    }
    let trusted = match &settings.client.trust_path {
        Some(path) => Some(material::authorities(path, provider)?),
        None => given,
    };

    // The acceptor reports an unreadable certificate, if the process needs it.
    let chain = settings.server.cert_path.as_deref().and_then(|it| material::certificates(it).ok());
    let chain = chain.unwrap_or_default();
    let own = chain.first().cloned();

    let accepts_generated = trusted.is_none();
    let authorities = trusted.unwrap_or_else(|| {
        // With the issuers of its own certificate, a server also trusts the peers that have a renewed one.
        let mut roots = system_roots();
        for issuer in chain.iter().filter(|certificate| is_authority(certificate)) {
            Arc::make_mut(&mut roots).add_parsable_certificates([issuer.clone()]);
        }
        Authorities::of_roots(roots, chain, provider.signature_verification_algorithms)
    });
    Ok(Arc::new(Verifier {
        authorities: Arc::new(authorities.with_own(own)),
        names: settings.server_names.clone(),
        accepts_generated,
        remedies: settings.remedies,
    }))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
    use rustls_pki_types::{ServerName, UnixTime};

    use super::*;
    use crate::tls::Untrusted;

    /// An authority, and a folder for certificates.
    struct Company {
        folder: tempfile::TempDir,
        issuer: Issuer<'static, KeyPair>,
    }

    impl Company {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let key = KeyPair::generate().unwrap();
            let mut params = params("authority", &[]);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let pem = params.self_signed(&key).unwrap().pem();
            std::fs::write(folder.path().join("ca"), pem).unwrap();
            Self { folder, issuer: Issuer::new(params, key) }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.folder.path().join(name)
        }

        fn issue(&self, subject: &str, names: &[&str]) -> CertificateDer<'static> {
            let key = KeyPair::generate().unwrap();
            let issued = params(subject, names).signed_by(&key, &self.issuer).unwrap();
            std::fs::write(self.path(subject), issued.pem()).unwrap();
            issued.der().clone()
        }

        fn trusting(&self) -> Settings {
            let mut settings = Settings::default();
            settings.client.trust_path = Some(self.path("ca"));
            settings
        }
    }

    fn params(subject: &str, names: &[&str]) -> CertificateParams {
        let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, subject);
        params
    }

    /// The reason why a client refuses a certificate, or an empty text.
    fn refusal(settings: &Settings, shown: &CertificateDer<'_>, host: &str) -> String {
        let provider = material::provider(settings).unwrap();
        let verifier = verifier(settings, None, &provider).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_700_000_000));
        let host = ServerName::try_from(host).unwrap();
        match verifier.verify_server_cert(shown, &[], &host, &[], now) {
            Ok(_) => String::new(),
            Err(error) => Untrusted::find(&std::io::Error::other(error)).unwrap().to_string(),
        }
    }

    #[test]
    fn the_issuer_and_the_name_must_both_be_right() {
        let company = Company::new();
        let shown = company.issue("mq", &["mq.example.com", "*.mq.example.com", "192.0.2.1"]);
        for host in ["mq.example.com", "a.mq.example.com", "192.0.2.1"] {
            assert_eq!(refusal(&company.trusting(), &shown, host), "");
            let said = refusal(&Settings::default(), &shown, host);
            assert!(said.contains("not from a trusted authority"), "{said}");
        }
        for host in ["mq", "wiki.example.com", "192.0.2.2", "localhost"] {
            let said = refusal(&company.trusting(), &shown, host);
            assert!(
                said.contains("it names mq.example.com, *.mq.example.com, 192.0.2.1;"),
                "{said}"
            );
            assert!(said.contains("tls.client.serverName"), "{said}");
        }
    }

    #[test]
    fn the_common_name_counts_in_a_certificate_without_other_names() {
        let company = Company::new();
        let shown = company.issue("mq.example.com", &[]);
        assert_eq!(refusal(&company.trusting(), &shown, "MQ.example.com"), "");
        assert!(refusal(&company.trusting(), &shown, "wiki").contains("it names mq.example.com;"));
    }

    #[test]
    fn the_name_of_the_cluster_counts_at_any_address_but_not_from_any_issuer() {
        let company = Company::new();
        let settings = company.trusting().for_cluster(["mq.example.com:9876", "localhost:9876"]);
        let accepts =
            |shown: CertificateDer<'_>| refusal(&settings, &shown, "192.0.2.1").is_empty();
        assert!(accepts(company.issue("mq", &["mq.example.com"])));
        assert!(!accepts(company.issue("wiki", &["wiki.example.com", "localhost"])));
        assert!(!accepts(Company::new().issue("mq", &["mq.example.com"])));
    }

    #[test]
    fn a_server_knows_its_peers_by_its_own_certificate() {
        let company = Company::new();
        let own = company.issue("own", &["mq.example.com", "localhost"]);
        let renewed = company.issue("renewed", &["mq.example.com"]);
        let foreign = company.issue("wiki", &["wiki.example.com", "localhost"]);
        let stranger = Company::new();
        for (mut settings, expected) in [
            (company.trusting(), [true, true, false]),
            (Settings::default(), [true, false, false]),
            (stranger.trusting(), [false; 3]),
        ] {
            settings.server.cert_path = Some(company.path("own"));
            let shown = [&own, &renewed, &foreign];
            assert_eq!(shown.map(|it| refusal(&settings, it, "192.0.2.1").is_empty()), expected);
        }
    }

    #[test]
    fn a_server_trusts_the_authority_in_its_own_chain() {
        let company = Company::new();
        company.issue("own", &["mq.example.com"]);
        let chain = ["own", "ca"].map(|name| std::fs::read_to_string(company.path(name)).unwrap());
        std::fs::write(company.path("chain"), chain.concat()).unwrap();
        let mut settings = Settings::default();
        settings.server.cert_path = Some(company.path("chain"));

        let accepts =
            |shown: CertificateDer<'_>| refusal(&settings, &shown, "192.0.2.1").is_empty();
        assert!(accepts(company.issue("renewed", &["mq.example.com"])));
        assert!(!accepts(company.issue("wiki", &["wiki.example.com"])));
        assert!(!accepts(Company::new().issue("mq", &["mq.example.com"])));
    }

    #[test]
    fn a_generated_certificate_counts_only_on_loopback_and_without_a_trust_file() {
        let settings = Settings::default();
        let generated = material::self_signed(&material::provider(&settings).unwrap()).unwrap();
        let generated = &generated.cert[0];
        for host in ["localhost", "127.0.0.1", "127.0.0.2", "::1"] {
            assert_eq!(refusal(&settings, generated, host), "");
            assert!(refusal(&Company::new().trusting(), generated, host).contains("generated"));
        }
        for host in ["192.0.2.1", "localhost.example.com"] {
            assert!(refusal(&settings, generated, host).contains("tls.client.authServer=false"));
        }

        let other = params("mq", &["localhost", "127.0.0.1", "::1"]);
        let other = other.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_ne!(refusal(&settings, other.der(), "localhost"), "");
    }
}
