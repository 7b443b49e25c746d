//! Clients that do not read their responses cannot fill the memory of a server, in any protocol.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use h2::client::{ResponseFuture, SendRequest};
use integration_tests::cluster::{self, PATIENCE, Process, status_bytes, until_ok, wait_until};
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, scrape};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::{Encodable as _, Request as _};
use prost::Message as _;
use protocol::grpc::receive_message_response::Content;
use protocol::grpc::{Code, MessageQueue, ReceiveMessageRequest, ReceiveMessageResponse, Resource};
use protocol::header::pull::PullMessage;
use tempfile::TempDir;
use tokio::runtime::Runtime;

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 64 * MIB;
/// The limit, with room for the buffers of connections and for memory that the allocator has not returned yet.
const GROWTH_MAX: u64 = 4 * LIMIT;
const BODY_BYTES: usize = 2 << 20;
const UNREAD: &str = "ferromq_unread_responses_bytes";
const CLOSED: &str = "ferromq_unread_connections_closed_total";

#[test]
fn pulls_that_wake_at_once_are_forwarded_only_as_fast_as_the_client_reads() {
    const PULLS: usize = 300;
    let site = Site::start(0);
    let mut late = site.proxy.pull(PULLS);
    site.send(1);

    site.proxy.check_memory();
    assert_eq!(site.proxy.pull(1).receive().unwrap().code, 0, "another client is served");
    for _ in 0..PULLS {
        assert!(late.receive().unwrap().body.len() > BODY_BYTES);
    }
    site.proxy.check_memory();
    assert_eq!([&site.proxy, &site.broker].map(|server| server.metric(CLOSED)), [0, 0]);
}

#[test]
fn remoting_clients_that_do_not_read_are_closed() {
    let site = Site::start(1);
    for server in [&site.broker, &site.proxy] {
        let stuck = || server.pull(16).stream;
        let reads = || assert!(server.pull(1).receive().unwrap().body.len() > BODY_BYTES);
        server.check_with(40, stuck, reads);
    }
}

#[test]
fn kafka_clients_that_do_not_read_are_closed() {
    let site = Site::start(8);
    let reads = || {
        let mut stream = site.proxy.fetch(1);
        let mut length = [0; 4];
        stream.read_exact(&mut length).unwrap();
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut response).unwrap();
        assert!(response.len() > BODY_BYTES);
    };
    site.proxy.check_with(40, || site.proxy.fetch(16 << 20), reads);
}

#[test]
fn http_clients_that_do_not_read_are_closed() {
    let site = Site::start(41);
    let receive = || {
        let path = "/v1/groups/g/receive?topic=t&waitMs=20000&invisibleMs=600000";
        let head = format!("POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        site.proxy.request(head.as_bytes())
    };
    let reads = || {
        let mut response = Vec::new();
        receive().read_to_end(&mut response).unwrap();
        assert!(response.len() > 6 * BODY_BYTES);
    };
    site.proxy.check_with(40, receive, reads);
}

#[test]
fn grpc_clients_that_do_not_read_are_limited_and_closed_and_their_messages_return() {
    const MESSAGES: usize = 160;
    let site = Site::start(MESSAGES);
    let runtime = Runtime::new().unwrap();
    let connect = || runtime.block_on(GrpcClient::connect(site.proxy.address));

    // The calls of one connection fail when it has its share of responses.
    let mut first = connect();
    let mut unread = Vec::new();
    for _ in 0..MESSAGES {
        let response = runtime.block_on(async { first.receive().await.await.unwrap() });
        unread.push(response.into_body());
        if site.proxy.metric(UNREAD) >= LIMIT / 2 {
            break;
        }
    }
    let refused = runtime.block_on(async { read(first.receive().await).await });
    assert_eq!(refused, Err(Code::TooManyRequests));
    assert_eq!(site.proxy.metric(CLOSED), 0);

    let mut others = Vec::from_iter((0..20).map(|_| connect()));
    for client in &mut others {
        let calls = Vec::from_iter((0..7).map(|_| runtime.block_on(client.receive())));
        let heads = runtime.block_on(futures_util::future::join_all(calls));
        unread.extend(heads.into_iter().flatten().map(http::Response::into_body));
    }
    site.proxy.check_memory();
    site.proxy.check_closed();

    // The invisible time is longer than the test, so the proxy must release these messages.
    drop((unread, first, others));
    let mut reader = connect();
    let mut offsets = BTreeSet::new();
    wait_until("every message", || {
        let received = runtime.block_on(async { read(reader.receive().await).await });
        offsets.extend(received.unwrap_or_default());
        offsets.len() == MESSAGES
    });
    wait_until("no unread responses", || site.proxy.metric(UNREAD) == 0);
}

/// A broker with the topic `t` and the group `g`, and a proxy.
struct Site {
    proxy: Server,
    broker: Server,
    _nameserver: Process,
    _data: TempDir,
}

impl Site {
    fn start(messages: usize) -> Self {
        let data = tempfile::tempdir().unwrap();
        let limit = LIMIT.to_string();
        let settings = [("httpPort", "0"), ("listener.unreadBytesMax", &limit)];
        let (nameserver, at) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
        let broker = cluster::broker(&data.path().join("store"), &at.to_string(), &settings);
        let broker = Server::new(broker.unwrap());

        let mut wire = Wire::connect(broker.address).unwrap();
        wire.ask(&ask::topic("t", 1)).unwrap();
        ask::make_group(&mut wire, "g").unwrap();
        let queue = ("g".to_owned(), "t".to_owned(), 0);
        wire.ask(&ask::update_offset(&queue, 0)).unwrap();

        let proxy = Server::new(cluster::proxy(at, &settings).unwrap());
        until_ok("the route", || Wire::connect(proxy.address)?.ask(&ask::query_offset(&queue)))
            .unwrap();
        let site = Self { proxy, broker, _nameserver: nameserver, _data: data };
        site.send(messages);
        site
    }

    /// Sends large messages. JSON needs six bytes for each of their bytes.
    fn send(&self, count: usize) {
        let mut wire = Wire::connect(self.broker.address).unwrap();
        let body = vec![1; BODY_BYTES];
        for _ in 0..count {
            success(0, wire.call(ask::plain_send("t", 0, &body)).unwrap()).unwrap();
        }
    }
}

struct Server {
    process: Process,
    address: SocketAddr,
    resident_at_start: u64,
}

impl Server {
    fn new((process, address): (Process, SocketAddr)) -> Self {
        Self { resident_at_start: process.resident_bytes().unwrap(), process, address }
    }

    /// Opens `count` connections that read nothing, and checks that another client still `reads`.
    fn check_with(&self, count: usize, stuck: impl Fn() -> TcpStream, reads: impl Fn()) {
        let open = |_| {
            let stream = stuck();
            // The response has begun, or the connection is closed already.
            let _ = stream.peek(&mut [0]);
            stream
        };
        let streams = Vec::from_iter((0..count).map(open));
        self.check_memory();
        self.check_closed();
        reads();

        drop(streams);
        wait_until("no unread responses", || self.metric(UNREAD) == 0);
    }

    /// Waits until the peak of the resident memory stops rising, and checks it.
    fn check_memory(&self) {
        let mut peak = 0;
        wait_until("steady memory", || {
            std::thread::sleep(Duration::from_secs(1));
            let now = status_bytes(self.process.id(), "VmHWM:").unwrap();
            std::mem::replace(&mut peak, now) == now
        });

        let growth = peak.saturating_sub(self.resident_at_start);
        println!("the resident memory has grown by {} MiB", growth / MIB);
        assert!(growth < GROWTH_MAX);
    }

    fn check_closed(&self) {
        let reason = "closing a connection because unread responses exceed listener.unreadBytesMax";
        self.process.line(|line| line.contains(reason).then_some(())).unwrap();
        assert!(self.metric(CLOSED) > 0);
        wait_until("the limit and one response", || self.metric(UNREAD) <= LIMIT + 17 * MIB);
    }

    fn metric(&self, name: &str) -> u64 {
        let page = scrape::get(scrape::port(&self.process).unwrap(), "/metrics").unwrap();
        scrape::value(&page, &[name]).expect(name) as u64
    }

    /// Opens a connection with `count` long polls for the first message.
    fn pull(&self, count: usize) -> Wire {
        let mut pull = PullMessage::everything("g", "t", 0, 0, 1);
        pull.sys_flag |= ask::pull_flag::SUSPEND;
        pull.suspend_timeout_millis = 120_000;

        let mut wire = Wire::connect(self.address).unwrap();
        for _ in 0..count {
            wire.push(ask::request(&pull));
        }
        wire.flush().unwrap();
        wire
    }

    /// Opens a connection with a Kafka fetch from the first message on.
    fn fetch(&self, bytes_max: i32) -> TcpStream {
        const VERSION: i16 = 4;
        let partition = FetchPartition::default().with_partition_max_bytes(bytes_max);
        let topic = FetchTopic::default().with_topic(TopicName("t".into()));
        let fetch =
            FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
        let header = RequestHeader::default().with_request_api_key(FetchRequest::KEY);

        let mut frame = Vec::new();
        header.with_request_api_version(VERSION).encode(&mut frame, 1).unwrap();
        fetch.encode(&mut frame, VERSION).unwrap();
        self.request(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat())
    }

    fn request(&self, bytes: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(bytes).unwrap();
        stream
    }
}

/// A connection whose streams get only as much data as the test reads.
struct GrpcClient(SendRequest<Bytes>);

impl GrpcClient {
    async fn connect(address: SocketAddr) -> Self {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(512 << 10).initial_connection_window_size(1 << 30);
        let (requests, connection) = builder.handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Self(requests)
    }

    /// Starts a call for one message.
    async fn receive(&mut self) -> ResponseFuture {
        let resource = |name: &str| Some(Resource { name: name.to_owned(), ..Resource::default() });
        let mut request = ReceiveMessageRequest {
            group: resource("g"),
            message_queue: Some(MessageQueue { topic: resource("t"), ..MessageQueue::default() }),
            batch_size: 1,
            ..ReceiveMessageRequest::default()
        };
        request.invisible_duration.get_or_insert_default().seconds = 3600;
        request.long_polling_timeout.get_or_insert_default().seconds = 1;
        let message = request.encode_to_vec();
        let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();

        let uri = "http://localhost/apache.rocketmq.v2.MessagingService/ReceiveMessage";
        let head = http::Request::post(uri).header("content-type", "application/grpc");
        let head = head.header("x-mq-client-id", "test").body(()).unwrap();
        let (response, mut stream) = self.0.send_request(head, false).unwrap();
        // The proxy may have closed the connection, which the response then reports.
        let _ = stream.send_data(body.into(), true);
        response
    }
}

/// Reads a whole response, and returns the offsets of its messages.
async fn read(response: ResponseFuture) -> Result<Vec<i64>, Code> {
    let mut body = response.await.unwrap().into_body();
    let mut bytes = Vec::new();
    while let Some(piece) = body.data().await.transpose().unwrap() {
        let _ = body.flow_control().release_capacity(piece.len());
        bytes.extend_from_slice(&piece);
    }

    let mut rest = Bytes::from(bytes);
    let mut offsets = Vec::new();
    while rest.try_get_u8().is_ok() {
        let length = rest.get_u32() as usize;
        match ReceiveMessageResponse::decode(rest.split_to(length)).unwrap().content.unwrap() {
            Content::Status(status) if status.code() != Code::Ok => return Err(status.code()),
            Content::Message(message) => {
                offsets.push(message.system_properties.unwrap().queue_offset.unwrap());
            }
            _ => {}
        }
    }
    Ok(offsets)
}
