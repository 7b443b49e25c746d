use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream;
use h2::client::{ResponseFuture, SendRequest};
use http::Response;
use remoting::http::Body;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::*;

const LONG: Duration = Duration::from_secs(600);

struct Server {
    responders: mpsc::UnboundedReceiver<Responder>,
    shutdown: Shutdown,
    ended: JoinHandle<Result<(), Error>>,
}

fn server(timeouts: Timeouts) -> (Server, DuplexStream) {
    let (near, far) = tokio::io::duplex(4096);
    let shutdown = Shutdown::new();
    let (accepted, responders) = mpsc::unbounded_channel();
    let start = move |_, responder| accepted.send(responder).unwrap();
    let ended = tokio::spawn(serve(far, start, Unread::default(), shutdown.clone(), timeouts));
    (Server { responders, shutdown, ended }, near)
}

async fn connected(timeouts: Timeouts) -> (Server, SendRequest<Bytes>) {
    let (server, stream) = server(timeouts);
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    (server, client)
}

async fn get(server: &mut Server, client: &SendRequest<Bytes>) -> (ResponseFuture, Responder) {
    let request = Request::get("http://localhost/").body(()).unwrap();
    let (response, _) = client.clone().ready().await.unwrap().send_request(request, true).unwrap();
    (response, server.responders.recv().await.unwrap())
}

/// The preface of a client, with empty settings.
const HELLO: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[tokio::test]
async fn only_a_client_that_ignores_pings_is_disconnected() {
    const PING: u8 = 6;
    let silence = Duration::from_millis(50);
    let (silent, mut stream) = server(Timeouts { silence, ping: silence, drain: LONG });
    stream.write_all(HELLO).await.unwrap();
    assert!(matches!(silent.ended.await.unwrap(), Err(Error::Silent)));
    // The next ping follows only when the server has seen the answer to the last.
    let (alive, mut stream) = server(Timeouts { silence, ping: LONG, drain: LONG });
    stream.write_all(HELLO).await.unwrap();
    let mut head = [0; 9];
    let mut pings = 0;
    while pings < 3 {
        stream.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; head[2].into()];
        stream.read_exact(&mut payload).await.unwrap();
        if head[3] == PING {
            (head[4], pings) = (1, pings + 1);
            stream.write_all(&[&head[..], &payload].concat()).await.unwrap();
        }
    }
    assert!(!alive.ended.is_finished());
}

#[tokio::test]
async fn a_request_in_flight_is_answered_after_a_shutdown() {
    let (mut server, client) = connected(Timeouts::with_drain(LONG)).await;
    let (response, mut responder) = get(&mut server, &client).await;
    server.shutdown.cancel();
    while client.clone().ready().await.is_ok() {
        tokio::task::yield_now().await;
    }
    let reply = Response::builder().header("connection", "close").body(Body::whole("last".into()));
    responder.send(reply.unwrap()).await.unwrap();
    drop(responder);
    let mut response = response.await.unwrap();
    assert_eq!(response.headers()["content-length"], "4");
    assert!(response.headers().contains_key("date"));
    assert_eq!(response.body_mut().data().await.unwrap().unwrap(), "last");
    drop(server.ended.await.unwrap());
}

#[tokio::test]
async fn work_ends_when_its_client_resets_the_stream() {
    let (mut server, client) = connected(Timeouts::with_drain(LONG)).await;
    let (response, mut responder) = get(&mut server, &client).await;
    drop(response);
    assert!(responder.await_work(pin!(std::future::pending::<()>())).await.is_err());
    assert!(responder.begin(Response::new(())).is_err());
}

#[tokio::test]
async fn a_body_is_read_as_the_client_reads_and_its_failure_is_no_end() {
    const PIECE: usize = 50_000;
    let (mut server, client) = connected(Timeouts::with_drain(LONG)).await;
    let (response, mut responder) = get(&mut server, &client).await;
    let made = Arc::new(AtomicUsize::new(0));
    let counter = made.clone();
    let pieces = stream::repeat_with(move || match counter.fetch_add(1, Ordering::Relaxed) {
        100 => Err(std::io::Error::other("the source failed")),
        _ => Ok(Bytes::from(vec![0; PIECE])),
    });
    tokio::spawn(async move { responder.send(Response::new(Body::stream(pieces))).await });
    let mut body = response.await.unwrap().into_body();
    let mut received = 0;
    while let Ok(bytes) = body.data().await.expect("a failed body does not end normally") {
        received += bytes.len();
        assert!(made.load(Ordering::Relaxed) <= received / PIECE + 5);
        let _ = body.flow_control().release_capacity(bytes.len());
    }
    assert!(received > 90 * PIECE);
}

#[tokio::test]
async fn a_head_request_gets_the_length_of_the_body_without_the_body() {
    let (mut server, client) = connected(Timeouts::with_drain(LONG)).await;
    let mut client = client.ready().await.unwrap();
    let request = Request::head("http://localhost/").body(()).unwrap();
    let (response, _) = client.send_request(request, true).unwrap();
    let mut responder = server.responders.recv().await.unwrap();
    responder.send(Response::new(Body::whole("body".into()))).await.unwrap();
    let response = response.await.unwrap();
    assert_eq!(response.headers()["content-length"], "4");
    assert!(response.body().is_end_stream());
}

#[tokio::test]
async fn a_reset_that_crosses_a_complete_response_loses_it() {
    const REQUEST: &[u8] = b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01h";
    const CANCEL: &[u8] = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08";
    let (mut server, mut stream) = server(Timeouts::with_drain(LONG));
    stream.write_all(&[HELLO, REQUEST].concat()).await.unwrap();
    let mut responder = server.responders.recv().await.unwrap();
    let arrival = Arc::new(Arrival::default());
    responder.watch(arrival.clone());
    responder.end(Response::new(())).unwrap();

    stream.write_all(CANCEL).await.unwrap();
    stream.shutdown().await.unwrap();
    drop(server.ended.await.unwrap());
    assert!(arrival.is_lost());
}
