//! Tests the HTTP server with raw requests over TCP.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use remoting::http::{Health, HttpServer, Method, Reply, Router, StatusCode};
use remoting::process::Shutdown;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Sends `said`, and returns the output of the server up to the end of the connection, without the `date` header.
async fn exchange(address: SocketAddr, said: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(said.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let lines = answer.split("\r\n").filter(|line| !line.starts_with("date: "));
    lines.collect::<Vec<_>>().join("\n")
}

async fn get(address: SocketAddr, path: &str) -> String {
    exchange(address, &format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")).await
}

fn start() -> (HttpServer, std::sync::Arc<Health>) {
    let health = Health::new(Shutdown::new());
    (HttpServer::start((Ipv4Addr::LOCALHOST, 0).into(), &health).unwrap(), health)
}

#[tokio::test]
async fn requests_reach_their_routes_and_are_bounded() {
    let (server, _health) = start();
    let pieces = || futures_util::stream::iter(["a", "b"].map(|it| Ok(it.into())));
    server.add(
        &Router::new()
            .route(Method::POST, "/echo/{who}", 5, async |request| {
                let who = request.param("who");
                let body = String::from_utf8_lossy(&request.body);
                Reply::text(StatusCode::OK, format!("{who} {:?} {body}", request.query("q")))
            })
            .get("/pieces", move |_| async move {
                Reply::stream(StatusCode::OK, "text/plain", pieces())
            })
            .get("/defect", async |_| -> Reply { panic!("a test wants this") }),
    );
    let post = |body: &str| {
        let len = body.len();
        format!(
            "POST /echo/me?q=1 HTTP/1.1\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n{body}"
        )
    };
    for (said, status, rest) in [
        (post("12345"), 200, r#"me Some("1") 12345"#),
        (
            post("123456"),
            413,
            r#"{"code":"tooLarge","error":"the request body exceeds the limit of 5 bytes","values":{}}"#,
        ),
        (
            "POST /echo/me HTTP/1.1\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n\
             3\r\n123\r\n3\r\n456\r\n0\r\n\r\n"
                .to_owned(),
            413,
            r#"{"code":"tooLarge","error":"the request body exceeds the limit of 5 bytes","values":{}}"#,
        ),
        (
            "GET /echo/me HTTP/1.1\r\nconnection: close\r\n\r\n".to_owned(),
            405,
            r#"{"code":"invalid","error":"/echo/me allows only POST, not GET","values":{}}"#,
        ),
        (
            "GET /x HTTP/1.0\r\n\r\n".to_owned(),
            404,
            r#"{"code":"notFound","error":"unknown path /x","values":{}}"#,
        ),
        ("GET /pieces HTTP/1.1\r\nconnection: close\r\n\r\n".to_owned(), 200, "1\na\n1\nb\n0\n\n"),
        (
            "GET /defect HTTP/1.1\r\nconnection: close\r\n\r\n".to_owned(),
            500,
            r#"{"code":"internal","error":"internal error; see the server log","values":{}}"#,
        ),
        ("nonsense\r\n\r\n".to_owned(), 400, ""),
    ] {
        let answer = exchange(server.address, &said).await;
        let (head, body) = answer.split_once("\n\n").unwrap();
        assert_eq!(head.split(' ').nth(1), Some(status.to_string().as_str()), "{said}\n{answer}");
        assert_eq!(body, rest, "{said}");
    }
}

#[test]
fn probes_are_answered_while_the_roles_are_busy() {
    let roles = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (server, health) = roles.block_on(async { start() });
    let address = server.address;
    let done = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let probing = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        probing.block_on(async {
            assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200 OK"));
            assert!(get(address, "/startupz").await.ends_with("\nthe process is starting\n"));
            assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 503"));
            health.started();
            assert!(get(address, "/startupz").await.starts_with("HTTP/1.1 200 OK"));
            assert!(get(address, "/readyz").await.ends_with("\n\nok\n"));
        });
        done.0.send(())
    });
    // Block the only thread of the roles while the probes are sent.
    roles.block_on(async { done.1.recv_timeout(Duration::from_secs(10)).unwrap() });
}
