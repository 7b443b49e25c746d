//! Tests of a connection on an in-memory stream.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use protocol::header::Empty;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::outbox::ReplyTo;

fn peer() -> (Peer, mpsc::Receiver<Command<'static>>) {
    let address = ([127, 0, 0, 1], 1).into();
    Peer::new(address, address)
}

/// Answers each request with a body of the given size.
struct Answers(usize, Arc<AtomicUsize>);

impl Session for Answers {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        self.1.fetch_add(1, Ordering::SeqCst);
        let body = Bytes::from(vec![0; self.0]);
        out.now.reply(ReplyTo::new(&request), &Empty {}, &[body]);
    }
    fn flush(&mut self, _: &mut Outbox) {}
    fn closed(&mut self) {
        self.1.fetch_add(1_000_000, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn two_ends_that_write_much_at_the_same_time_both_get_it_through() {
    let (ours, theirs) = tokio::io::duplex(16 * 1024);
    let served = Arc::new(AtomicUsize::new(0));
    let shutdown = Shutdown::new();
    let end = |stream| {
        let (peer, commands) = peer();
        let peer = Arc::new(peer);
        let session = Answers(1 << 20, served.clone());
        let shutdown = shutdown.clone();
        tokio::spawn(run(stream, Vec::new(), session, peer.clone(), commands, shutdown));
        peer
    };
    let asking = end(ours);
    let _answering = end(theirs);
    let ask = || {
        let request = Command::request(1, &Empty {}).with_body(vec![0; 1 << 20]);
        asking.call(request, Duration::from_secs(60))
    };
    let answers = futures_util::future::join_all((0..50).map(|_| ask())).await;
    for answer in answers {
        assert_eq!(answer.unwrap().body.len(), 1 << 20);
    }
    assert_eq!(served.load(Ordering::SeqCst), 50);
}

fn serve(
    body: usize,
) -> (
    tokio::io::DuplexStream,
    Arc<AtomicUsize>,
    Shutdown,
    tokio::task::JoinHandle<LeftOpen<tokio::io::DuplexStream>>,
) {
    let (ours, theirs) = tokio::io::duplex(64 * 1024);
    let (peer, commands) = peer();
    let served = Arc::new(AtomicUsize::new(0));
    let shutdown = Shutdown::new();
    let session = Answers(body, served.clone());
    let task =
        tokio::spawn(run(theirs, Vec::new(), session, Arc::new(peer), commands, shutdown.clone()));
    (ours, served, shutdown, task)
}

fn requests(count: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    (0..count).for_each(|_| Command::request(1, &Empty {}).encode(&mut bytes));
    bytes
}

#[tokio::test]
async fn a_peer_that_reads_nothing_is_not_served_further_and_does_not_outlive_the_process() {
    let (mut ours, served, shutdown, task) = serve(1 << 20);
    ours.write_all(&requests(100)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let begun = served.load(Ordering::SeqCst);
    assert!(begun <= 1 + WRITE_BYTES_MAX / (1 << 20), "{begun} answers wait in memory");
    shutdown.cancel();
    task.await.unwrap();
    assert!(served.load(Ordering::SeqCst) >= 1_000_000, "the session was not closed");
}

#[tokio::test]
async fn a_peer_that_reads_nothing_for_long_is_closed() {
    let (mut ours, _, _shutdown, task) = serve(1 << 20);
    ours.write_all(&requests(1)).await.unwrap();
    task.await.unwrap();
}

#[tokio::test]
async fn a_peer_that_reads_nothing_is_closed_when_others_need_the_memory() {
    let [unread, other] = crate::unread::tests::connections(1 << 20);
    let (mut ours, theirs) = tokio::io::duplex(1024);
    let (mut peer, commands) = peer();
    peer.unread = unread;
    let peer = Arc::new(peer);
    let session = Answers(8 << 20, Arc::default());
    let running = run(theirs, requests(1), session, peer.clone(), commands, Shutdown::new());
    let mut running = Box::pin(running);
    assert!((&mut running).now_or_never().is_none(), "one response may exceed the limit");
    ours.read_exact(&mut [0; 4]).await.unwrap();

    let _held = other.hold(2 << 20);
    assert!(running.now_or_never().is_some());
    assert!(peer.is_closed());
}

/// Counts requests and never answers them.
struct Silent(Arc<AtomicUsize>);

impl Session for Silent {
    fn request(&mut self, _: Command<'_>, out: &mut Outbox) {
        self.0.fetch_add(1, Ordering::SeqCst);
        out.later(std::future::pending());
    }
    fn flush(&mut self, _: &mut Outbox) {}
    fn closed(&mut self) {}
}

#[tokio::test]
async fn large_requests_without_answers_are_not_read_without_end() {
    let (mut ours, theirs) = tokio::io::duplex(64 * 1024);
    let (peer, commands) = peer();
    let served = Arc::new(AtomicUsize::new(0));
    let session = Silent(served.clone());
    tokio::spawn(run(theirs, Vec::new(), session, Arc::new(peer), commands, Shutdown::new()));
    let mut request = Vec::new();
    Command::request(1, &Empty {}).with_body(vec![0; 4 << 20]).encode(&mut request);
    let mut taken = 0;
    let sending = async {
        loop {
            ours.write_all(&request).await.unwrap();
            taken += 1;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(1), sending).await.is_err());
    assert!((4..=6).contains(&taken), "{taken} requests of 4 MiB were taken");
    assert!(served.load(Ordering::SeqCst) >= 4);
}

#[tokio::test]
async fn who_asks_a_process_that_stops_is_told_to_go_elsewhere() {
    let (mut ours, _, shutdown, task) = serve(0);
    ours.write_all(&requests(1)).await.unwrap();
    let mut word = [0; 4];
    ours.read_exact(&mut word).await.unwrap();
    let mut frame = vec![0; u32::from_be_bytes(word) as usize];
    ours.read_exact(&mut frame).await.unwrap();
    shutdown.cancel();
    tokio::task::yield_now().await;
    let mut old = Command::request(1, &Empty {});
    old.version = version::V4_9_4;
    let mut bytes = Vec::new();
    old.encode(&mut bytes);
    bytes.extend(requests(1));
    ours.write_all(&bytes).await.unwrap();
    let mut answers = Vec::new();
    ours.read_to_end(&mut answers).await.unwrap();
    let len = frame::frame_len(&answers).unwrap().unwrap();
    assert_eq!(len, answers.len(), "the old client is not told what it does not know");
    let answer = Command::decode(&mut answers).unwrap();
    assert_eq!(answer.code, ReplyCode::GoAway.to_wire());
    task.await.unwrap();
}

#[tokio::test]
async fn requests_of_one_read_are_all_answered_however_large_the_answers() {
    let (mut ours, served, _shutdown, _task) = serve(1 << 20);
    ours.write_all(&requests(20)).await.unwrap();
    let mut word = [0; 4];
    for _ in 0..20 {
        ours.read_exact(&mut word).await.unwrap();
        let mut frame = vec![0; u32::from_be_bytes(word) as usize];
        ours.read_exact(&mut frame).await.unwrap();
    }
    assert_eq!(served.load(Ordering::SeqCst), 20);
}
