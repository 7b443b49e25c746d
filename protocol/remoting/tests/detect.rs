//! Tests plain and TLS connections on one port, PROXY protocol headers, and the reloading of certificates.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::Empty;
use remoting::connection::Session;
use remoting::detect::{Protocol, open};
use remoting::outbox::{Outbox, ReplyTo};
use remoting::peer::Peer;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::server::{Server, Service};
use remoting::tls::{Acceptor, ClientAuth, Connector, Mode, Party, Settings};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Echoes the body of each request, and records the address of each client.
#[derive(Default)]
struct Answers(Mutex<Vec<SocketAddr>>);

struct Answering;

impl Service for Answers {
    type Session = Answering;
    fn open(self: &Arc<Self>, peer: &Arc<Peer>) -> Answering {
        self.0.lock().push(peer.remote);
        Answering
    }
}

impl Session for Answering {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let body = bytes::Bytes::copy_from_slice(&request.body);
        out.now.reply(ReplyTo::new(&request), &Empty {}, &[body]);
    }
    fn flush(&mut self, _: &mut Outbox) {}
    fn closed(&mut self) {}
}

const TIMEOUT: Duration = Duration::from_secs(10);

fn serve(tls: Arc<Acceptor>) -> (SocketAddr, Arc<Answers>, Shutdown) {
    let server = Server::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap().with_tls(tls);
    let address = server.address;
    let service = Arc::new(Answers::default());
    let shutdown = Shutdown::new();
    tokio::spawn(server.serve(service.clone(), shutdown.clone()));
    (address, service, shutdown)
}

fn encrypted(settings: Settings) -> Pool {
    let settings = Settings { client_enabled: true, ..settings };
    Pool::new(Shutdown::new()).with_tls(Connector::new(&settings).unwrap())
}

async fn asks(pool: &Pool, address: SocketAddr, body: usize) -> Result<usize, String> {
    let request = Command::request(1, &Empty {}).with_body(vec![7; body]);
    let reply = pool.call(&address.to_string(), request, TIMEOUT).await;
    reply.map(|reply| reply.body.len()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn plain_and_encrypted_clients_share_a_port() {
    let tls = Acceptor::new(Settings::default(), &[]).unwrap();
    let (address, _, _shutdown) = serve(tls);
    for pool in [Pool::new(Shutdown::new()), encrypted(Settings::default())] {
        for body in [0, 10, 3_000_000] {
            assert_eq!(asks(&pool, address, body).await, Ok(body));
        }
    }
}

#[tokio::test]
async fn who_is_not_wanted_is_closed() {
    for (mode, plain, encrypting) in [(Mode::Disabled, true, false), (Mode::Enforcing, false, true)]
    {
        let settings = Settings { mode, ..Settings::default() };
        let (address, _, _shutdown) = serve(Acceptor::new(settings, &[]).unwrap());
        assert_eq!(asks(&Pool::new(Shutdown::new()), address, 1).await.is_ok(), plain);
        let outcome = asks(&encrypted(Settings::default()), address, 1).await;
        assert_eq!(outcome.is_ok(), encrypting);
    }
}

#[tokio::test]
async fn only_a_listed_load_balancer_names_the_client() {
    for (listed, is_trusted) in
        [(None, false), (Some("127.0.0.2"), false), (Some("127.0.0.1"), true)]
    {
        let mut settings = Settings::default();
        settings.admission.trusted_proxies =
            listed.map(|address| vec![auth::network::parse(address).unwrap()]);
        let (address, service, _shutdown) = serve(Acceptor::new(settings, &[]).unwrap());
        let mut stream = TcpStream::connect(address).await.unwrap();
        // Send one byte at a time, so that the server reads incomplete headers.
        for byte in b"PROXY TCP4 203.0.113.7 10.0.0.1 5000 10911\r\n" {
            stream.write_all(&[*byte]).await.unwrap();
            tokio::task::yield_now().await;
        }
        let mut request = Vec::new();
        Command::request(1, &Empty {}).encode(&mut request);
        stream.write_all(&request).await.unwrap();
        let mut word = [0; 4];
        stream.read_exact(&mut word).await.unwrap();

        let named = "203.0.113.7:5000".parse().unwrap();
        let expected = if is_trusted { named } else { stream.local_addr().unwrap() };
        assert_eq!(*service.0.lock(), [expected], "{listed:?}");
    }
}

#[tokio::test]
async fn protocols_are_told_apart_with_and_without_encryption() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = Acceptor::new(Settings::default(), &[b"h2"]).unwrap();
    for (said, protocol) in [
        (&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], Protocol::Http2),
        (b"POST / HTTP/1.1\r\n\r\n", Protocol::Http1),
        (b"GET / HTTP/1.1\r\n\r\n", Protocol::Http1),
        (&[0, 0, 0, 21, 9, 9], Protocol::Remoting),
    ] {
        for encrypting in [false, true] {
            let client = async {
                let mut stream = TcpStream::connect(address).await.unwrap();
                if encrypting {
                    let settings = Settings { client_enabled: true, ..Settings::default() };
                    let connector = Connector::new(&settings).unwrap().unwrap();
                    let mut stream = connector.connect("localhost", stream).await.unwrap();
                    stream.write_all(said).await.unwrap();
                    stream.flush().await.unwrap();
                    Box::pin(stream.shutdown()).await.unwrap();
                } else {
                    stream.write_all(said).await.unwrap();
                }
            };
            let server = async {
                let (stream, _) = listener.accept().await.unwrap();
                let opened = open(stream, &acceptor).await.unwrap();
                assert_eq!(opened.protocol, protocol);
                let mut all = Vec::new();
                opened.into_io().read_to_end(&mut all).await.unwrap();
                assert_eq!(all, said);
            };
            tokio::join!(client, server);
        }
    }
}

/// Generates a CA certificate, a certificate that the CA has signed, and the key of the latter, all in PEM format.
fn issued() -> (String, String, String) {
    let authority_key = rcgen::KeyPair::generate().unwrap();
    let mut authority = rcgen::CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority_cert = authority.self_signed(&authority_key).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let issuer = rcgen::Issuer::new(authority, authority_key);
    let params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    let cert = params.signed_by(&key, &issuer).unwrap();
    (authority_cert.pem(), cert.pem(), key.serialize_pem())
}

/// Writes the results of `issued` to `folder`, and returns the settings that use them.
fn party(folder: &Path) -> Party {
    let (authority, cert, key) = issued();
    let write = |name: &str, text: String| {
        std::fs::write(folder.join(name), text).unwrap();
        Some(folder.join(name))
    };
    Party {
        trust_path: write("ca.pem", authority),
        cert_path: write("cert.pem", cert),
        key_path: write("key.pem", key),
        key_password: None,
        verify: true,
    }
}

#[tokio::test]
async fn both_ends_believe_only_whom_their_authority_vouches_for() {
    let folder = tempfile::tempdir().unwrap();
    let known = party(folder.path());
    let elsewhere = tempfile::tempdir().unwrap();
    let unknown = party(elsewhere.path());
    let settings = Settings {
        test_mode: false,
        client_auth: ClientAuth::Require,
        server: known.clone(),
        ..Settings::default()
    };
    let (address, _, _shutdown) = serve(Acceptor::new(settings, &[]).unwrap());
    let client = |party: Party| {
        encrypted(Settings { test_mode: false, client: party, ..Settings::default() })
    };
    assert_eq!(asks(&client(known.clone()), address, 1).await, Ok(1));
    let stranger = Party { trust_path: known.trust_path.clone(), ..unknown.clone() };
    assert!(asks(&client(stranger), address, 1).await.is_err(), "the server knows nobody else");
    let distrusting = Party { trust_path: unknown.trust_path, ..known };
    let error = asks(&client(distrusting), address, 1).await.unwrap_err();
    assert!(error.contains("certificate"), "{error}");
}

#[tokio::test]
async fn files_as_the_guide_of_rocketmq_makes_them_serve_both_ends() {
    let folder = tempfile::tempdir().unwrap();
    let golden = |name: &str| Some(Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(name));
    let known = Party {
        cert_path: golden("shop.pem"),
        key_path: golden("shop-rc4.key"),
        key_password: Some(auth::Secret::new("123456")),
        verify: true,
        trust_path: golden("ca.pem"),
    };
    let forged = Party { cert_path: golden("shop-forged.pem"), ..known.clone() };
    let without_its_key = Party { key_path: party(folder.path()).key_path, ..known.clone() };
    for version in ["TLSv1.2", "TLSv1.3"] {
        for (server, client, expected) in [
            (&known, &known, true),
            (&known, &forged, false),
            (&forged, &known, false),
            (&known, &without_its_key, false),
            (&without_its_key, &known, false),
        ] {
            let settings = Settings {
                test_mode: false,
                client_auth: ClientAuth::Require,
                server: server.clone(),
                client: client.clone(),
                protocols: vec![version.to_owned()],
                ..Settings::default()
            };
            let (address, _, _shutdown) = serve(Acceptor::new(settings.clone(), &[]).unwrap());
            let answer = asks(&encrypted(settings), address, 1).await;
            assert_eq!(answer.is_ok(), expected, "{version} {server:?} {client:?}: {answer:?}");
        }
    }
}

#[tokio::test]
async fn new_certificates_are_taken_and_open_connections_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let old = party(folder.path());
    let server = Party { verify: false, ..old.clone() };
    let settings = Settings { test_mode: false, server, ..Settings::default() };
    let acceptor = Acceptor::new(settings, &[]).unwrap();
    let shutdown = Shutdown::new();
    tokio::spawn(acceptor.clone().watch(Duration::from_millis(10), shutdown.clone()));
    let (address, _, _serving) = serve(acceptor.clone());
    let trusting = |party: &Party| {
        let client = Party { cert_path: None, key_path: None, ..party.clone() };
        encrypted(Settings { test_mode: false, client, ..Settings::default() })
    };
    // This pool connects before the files are replaced, and then keeps its connection.
    let before = trusting(&old);
    assert_eq!(asks(&before, address, 1).await, Ok(1));
    let new = party(folder.path());
    let taken = async {
        while asks(&trusting(&new), address, 1).await.is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, taken).await.expect("the new certificate is taken");
    assert_eq!(asks(&before, address, 1).await, Ok(1), "the old connection goes on");
    std::fs::write(new.key_path.unwrap(), "nonsense").unwrap();
    assert!(acceptor.reload().is_err());
    assert_eq!(asks(&trusting(&old), address, 1).await, Ok(1), "the last usable one stays");
}
