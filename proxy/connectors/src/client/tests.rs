//! Tests of the HTTP client against servers on loopback. No test uses real name resolution.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A client that resolves each name `A_B_….test` to the addresses A, B, … and cannot resolve other names.
fn client(near: bool, proxy: Option<&str>, trusted: Option<&CertifiedKey<KeyPair>>) -> HttpClient {
    let mut client = HttpClient::new(Policy { near, allowed: Vec::new() });
    client.proxies =
        Matcher::builder().all(proxy.unwrap_or_default()).no("direct.test").build_lossy();
    client.resolver.lookup = |host| {
        let found = host.trim_end_matches(".test").split('_').map(|address| address.parse());
        let found = found.collect::<Result<_, _>>().map_err(io::Error::other);
        Box::pin(async { found })
    };
    client.roots.get_or_init(|| trusted.map_or_else(RootCertStore::empty, roots));
    client
}

fn roots(trusted: &CertifiedKey<KeyPair>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add(trusted.cert.der().clone()).unwrap();
    roots
}

fn certificate(name: &str) -> CertifiedKey<KeyPair> {
    generate_simple_self_signed([name.to_owned()]).unwrap()
}

fn pem(own: &CertifiedKey<KeyPair>) -> Tls {
    let certificate = own.cert.pem();
    let private_key = own.signing_key.serialize_pem();
    Tls { certificate, private_key, ..Tls::default() }
}

/// The settings of an HTTP/2 server. If `client` is given, the server requires that client certificate.
fn tls(own: &CertifiedKey<KeyPair>, client: Option<&CertifiedKey<KeyPair>>) -> TlsAcceptor {
    let provider = Arc::new(remoting::tls::crypto_provider());
    let verifier = client.map_or_else(WebPkiClientVerifier::no_client_auth, |client| {
        let roots = Arc::new(roots(client));
        WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build().unwrap()
    });
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![own.cert.der().clone()], key)
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config).into()
}

/// Starts a server that answers each request with its version, URI and credentials, and redirects the path `/moved`.
/// Returns its address and its count of connections.
async fn server(tls: Option<TlsAcceptor>) -> (SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connections = Arc::<AtomicUsize>::default();
    let echo = service_fn(async |request: http::Request<hyper::body::Incoming>| {
        let mut text = format!("{:?} {}", request.version(), request.uri());
        for name in ["authorization", "proxy-authorization"] {
            text.extend(request.headers().get(name).map(|value| format!(" {name}={value:?}")));
        }
        let status = match request.uri().path() {
            "/moved" => 307,
            "/proxy-refuses" => 407,
            _ => 200,
        };
        let response = http::Response::builder().status(status).header("location", "/other");
        Ok::<_, Infallible>(response.body(text).unwrap())
    });
    let counter = connections.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counter.fetch_add(1, Ordering::Relaxed);
            let tls = tls.clone();
            tokio::spawn(async move {
                let Some(tls) = tls else {
                    return http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), echo)
                        .await
                        .ok();
                };
                let stream = TokioIo::new(tls.accept(stream).await.ok()?);
                http2::Builder::new(TokioExecutor::new()).serve_connection(stream, echo).await.ok()
            });
        }
    });
    (address, connections)
}

fn request(client: &HttpClient, url: &str) -> Request {
    let endpoint = client.endpoint(url).unwrap();
    let headers = HeaderMap::new();
    Request { method: Method::POST, endpoint, headers, body: Bytes::new() }
}

async fn text(response: Result<Response, SinkError>) -> String {
    String::from_utf8(read_body(response.unwrap()).await.unwrap()).unwrap()
}

async fn post(client: &HttpClient, url: &str) -> String {
    text(client.send(request(client, url), TIMEOUT, Tls::default()).await).await
}

#[tokio::test]
async fn http2_requests_share_one_connection() {
    let own = certificate("127.0.0.1");
    let (address, connections) = server(Some(tls(&own, None))).await;
    let client = client(true, None, Some(&own));
    let url = format!("https://{address}/a");
    assert_eq!(post(&client, &url).await, format!("HTTP/2.0 {url}"));
    futures_util::future::join_all((0..20).map(|_| post(&client, &url))).await;
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn only_a_request_that_an_http2_server_has_not_processed_is_sent_again() {
    let refused = h2::Reason::REFUSED_STREAM;
    let failed = h2::Reason::INTERNAL_ERROR;
    for (resets, succeeds) in
        [(vec![refused; 2], true), (vec![refused; 3], false), (vec![failed], false)]
    {
        let own = certificate("127.0.0.1");
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tls = tls(&own, None);
        let url = format!("https://{}/", listener.local_addr().unwrap());
        let mut resets = resets.into_iter();
        tokio::spawn(async move {
            let stream = tls.accept(listener.accept().await.unwrap().0).await.unwrap();
            let mut connection = h2::server::handshake(stream).await.unwrap();
            while let Some(Ok((_, mut answer))) = connection.accept().await {
                match resets.next() {
                    Some(reason) => answer.send_reset(reason),
                    None => drop(answer.send_response(http::Response::new(()), true)),
                }
            }
        });
        let client = client(true, None, Some(&own));
        let response = client.send(request(&client, &url), TIMEOUT, Tls::default()).await;
        assert_eq!(response.is_ok(), succeeds, "{response:?}");
    }
}

#[tokio::test]
async fn a_stalled_tls_handshake_ends_with_an_error_that_omits_the_query() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = client(true, None, None);
    let server = format!("https://{}", silent.local_addr().unwrap());
    let request = request(&client, &format!("{server}/?key=secret"));
    let error = client.send(request, Duration::ZERO, Tls::default()).await.unwrap_err();
    assert_eq!(error.message, format!("cannot connect to {server}: operation timed out"));
}

#[tokio::test]
async fn connections_are_reused_up_to_the_limit_of_servers() {
    let client = client(true, None, None);
    client.servers.lock().entries_max = 1;
    for expected in [1, 5] {
        let (address, connections) = server(None).await;
        for _ in 0..5 {
            post(&client, &format!("http://{address}/")).await;
            // The connection's task returns it to the pool.
            tokio::task::yield_now().await;
        }
        assert_eq!(connections.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let client = client(true, None, None);
    let (address, _) = server(None).await;
    assert_eq!(post(&client, &format!("http://{address}/moved")).await, "HTTP/1.1 /moved");
}

#[tokio::test]
async fn a_user_in_the_url_is_sent_unless_there_are_other_credentials() {
    let client = client(true, None, None);
    let (address, _) = server(None).await;
    let url = format!("http://ann:p%40w@{address}/");
    assert_eq!(post(&client, &url).await, r#"HTTP/1.1 / authorization="Basic YW5uOnBAdw==""#);
    let mut with_token = request(&client, &url);
    with_token.headers.insert(AUTHORIZATION, HeaderValue::from_static("Bearer t"));
    let seen = text(client.send(with_token, TIMEOUT, Tls::default()).await).await;
    assert_eq!(seen, r#"HTTP/1.1 / authorization="Bearer t""#);
}

#[tokio::test]
async fn the_second_address_is_used_when_the_first_does_not_respond() {
    let (address, _) = server(None).await;
    // A listener whose backlog is full ignores further connection attempts.
    let socket = TcpSocket::new_v4().unwrap();
    let silent = ([127, 0, 0, 2], address.port()).into();
    socket.bind(silent).unwrap();
    let _listener = socket.listen(1).unwrap();
    let mut backlog = Vec::new();
    while let Ok(stream) =
        tokio::time::timeout(Duration::from_millis(300), TcpStream::connect(silent)).await
    {
        backlog.push(stream.unwrap());
    }
    assert!(!backlog.is_empty(), "the listener accepts connections until its backlog is full");
    let client = client(true, None, None);
    let url = format!("http://127.0.0.2_127.0.0.1.test:{}/a", address.port());
    let started = clock::instant();
    let timeout = Duration::from_secs(6);
    assert_eq!(
        text(client.send(request(&client, &url), timeout, Tls::default()).await).await,
        "HTTP/1.1 /a"
    );
    assert!(started.elapsed() >= timeout / 2, "the first address was tried for half of the time");
}

#[tokio::test]
async fn a_client_certificate_is_presented_only_for_its_own_requests() {
    let own = certificate("127.0.0.1");
    let ours = certificate("client");
    let (address, _) = server(Some(tls(&own, Some(&ours)))).await;
    let client = client(true, None, Some(&own));
    let url = format!("https://{address}/");
    let response = client.send(request(&client, &url), TIMEOUT, pem(&ours)).await;
    assert_eq!(text(response).await, format!("HTTP/2.0 {url}"));
    for other in [Tls::default(), pem(&certificate("client"))] {
        assert!(
            client.send(request(&client, &url), TIMEOUT, other).await.unwrap_err().is_retryable
        );
    }
    let mismatched = Tls { certificate: own.cert.pem(), ..pem(&ours) };
    assert!(client.tls_config(&mismatched).is_err());
}

#[tokio::test]
async fn the_authority_of_a_connection_replaces_those_of_the_system() {
    let own = certificate("127.0.0.1");
    let other = certificate("127.0.0.1");
    let url = format!("https://{}/", server(Some(tls(&own, None))).await.0);
    for (system, authority, is_trusted) in [(&other, &own, true), (&own, &other, false)] {
        let client = client(true, None, Some(system));
        let settings = Tls { authority: authority.cert.pem(), ..Tls::default() };
        let response = client.send(request(&client, &url), TIMEOUT, settings.clone()).await;
        assert_eq!(response.is_ok(), is_trusted);
        let direct = client.direct(&url, TIMEOUT, settings).unwrap();
        assert_eq!(direct.get(&url).send().await.is_ok(), is_trusted);
    }
}

#[tokio::test]
async fn http_goes_through_a_proxy_whose_address_the_policy_would_forbid() {
    let (proxy, _) = server(None).await;
    let client = client(false, Some(&format!("http://ann:pw@{proxy}")), None);
    let expected = r#"HTTP/1.1 http://hooks.test/a proxy-authorization="Basic YW5uOnB3""#;
    assert_eq!(post(&client, "http://hooks.test/a").await, expected);

    let endpoint = client.endpoint("http://hooks.test/proxy-refuses").unwrap();
    let request =
        Request { method: Method::POST, endpoint, headers: HeaderMap::new(), body: Bytes::new() };
    assert!(client.send(request, TIMEOUT, Tls::default()).await.unwrap_err().is_retryable);
}

#[tokio::test]
async fn https_is_tunnelled_through_the_proxy() {
    let own = certificate("hooks.test");
    let (target, _) = server(Some(tls(&own, None))).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = format!("http://ann:pw@{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        assert!(
            head.starts_with("CONNECT hooks.test:443 ") && head.contains("Basic YW5uOnB3"),
            "{head}"
        );
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        let mut target = TcpStream::connect(target).await.unwrap();
        tokio::io::copy_bidirectional(&mut stream, &mut target).await
    });
    let client = client(false, Some(&proxy), Some(&own));
    assert_eq!(post(&client, "https://hooks.test/a").await, "HTTP/2.0 https://hooks.test/a");
}

#[tokio::test]
async fn this_machine_and_hosts_in_no_proxy_bypass_the_proxy() {
    let (proxy, connections) = server(None).await;
    let (target, _) = server(None).await;
    let client = client(true, Some(&format!("http://{proxy}")), None);
    for host in ["127.0.0.1", "127.0.0.1.test"] {
        assert_eq!(
            post(&client, &format!("http://{host}:{}/a", target.port())).await,
            "HTTP/1.1 /a"
        );
    }
    assert_eq!(connections.load(Ordering::Relaxed), 0);
    for host in ["localhost", "a.localhost.", "[::1]", "direct.test", "a.direct.test"] {
        assert!(client.endpoint(&format!("http://{host}/")).unwrap().proxy.is_none(), "{host}");
    }
}

#[tokio::test]
async fn a_name_is_checked_with_and_without_a_proxy() {
    let client = client(false, None, None);
    let public: IpAddr = "203.0.113.7".parse().unwrap();
    let mixed = "10.0.0.1_203.0.113.7.test";
    assert_eq!(client.resolver.allowed_addresses(mixed).await, Ok(vec![public]));
    assert!(!client.resolver.allowed_addresses("10.0.0.1.test").await.unwrap_err().is_retryable);
    assert!(client.resolver.allowed_addresses("unknown.test").await.unwrap_err().is_retryable);
    assert!(!client.needs_proxy(mixed, TIMEOUT).await.unwrap_err().is_retryable);
    assert_eq!(client.needs_proxy("203.0.113.7.test", TIMEOUT).await, Ok(true));
    assert_eq!(client.needs_proxy("unknown.test", TIMEOUT).await, Ok(true));
}

#[tokio::test]
async fn a_forbidden_name_is_a_permanent_error_and_opens_no_connection() {
    let client = client(false, None, None);
    let (address, connections) = server(None).await;
    let url = format!("http://127.0.0.1.test:{}/", address.port());
    let error = client.send(request(&client, &url), TIMEOUT, Tls::default()).await.unwrap_err();
    assert!(!error.is_retryable && error.message.contains("eventTargetNetworks"), "{error}");
    assert_eq!(connections.load(Ordering::Relaxed), 0);
}

#[test]
fn an_address_in_a_url_is_checked_in_every_notation() {
    let client = client(false, None, None);
    let error = |url: &str| client.endpoint(url).err().expect(url);
    for host in ["127.0.0.1", "2130706433", "0x7f.1", "[::1]", "[::ffff:10.0.0.1]", "a@10.0.0.1"] {
        assert!(
            error(&format!("http://{host}/")).message.contains("eventTargetNetworks"),
            "{host}"
        );
    }
    for url in ["ftp://a/", "http:a", "http://a/b c", "http://a\n/", "/path"] {
        assert!(error(url).message.starts_with("the URL is invalid"), "{url}");
    }
    assert!(client.endpoint("HTTP://203.0.113.7/").is_ok());
}
