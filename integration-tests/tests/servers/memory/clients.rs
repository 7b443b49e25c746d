//! The requests of each protocol, as bytes that a test can send at its own pace.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use bytes::Bytes;
use h2::client::SendRequest;
use integration_tests::ask;
use integration_tests::cluster::PATIENCE;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::{Encodable as _, Request};
use protocol::frame::Command;
use protocol::grpc::{
    Message, MessageQueue, ReceiveMessageRequest, Resource, SendMessageRequest, SystemProperties,
};
use protocol::kafka::codec::Codec;
use protocol::kafka::records::RecordOf;

use super::site::Addresses;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// Remoting, at the broker.
    Broker,
    /// Remoting, at the proxy.
    Relay,
    Kafka,
    Http,
}

impl Protocol {
    pub(super) fn address(self, at: Addresses) -> SocketAddr {
        if self == Self::Broker { at.broker } else { at.proxy }
    }

    /// A request that sends one message.
    pub(super) fn send(self, bytes: usize) -> Vec<u8> {
        let body = "x".repeat(bytes);
        match self {
            Self::Broker | Self::Relay => frame(&ask::plain_send("t", 0, body.as_bytes())),
            Self::Kafka => produce(1, 1, bytes, Codec::None),
            Self::Http => http("/v1/topics/t/publish", &body),
        }
    }

    /// Makes a request on a new connection, and returns the size of its response.
    pub(super) fn call(self, at: Addresses, request: &[u8]) -> usize {
        let mut stream = connect(self.address(at));
        stream.write_all(request).unwrap();
        self.read_response(stream)
    }

    /// Returns the size of the response.
    pub(super) fn read_response(self, mut stream: TcpStream) -> usize {
        let mut head = [0; 12];
        stream.read_exact(&mut head).unwrap();
        let rest = match (self, head) {
            (Self::Http, _) => {
                assert_eq!(String::from_utf8_lossy(&head[..10]), "HTTP/1.1 2");
                u64::MAX
            }
            (_, [a, b, c, d, ..]) => u64::from(u32::from_be_bytes([a, b, c, d])) - 8,
        };
        std::io::copy(&mut stream.take(rest), &mut std::io::sink()).unwrap() as usize
    }
}

pub(super) fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    stream
}

pub(super) fn frame(request: &Command<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    request.encode(&mut bytes);
    bytes
}

pub(super) fn http(path: &str, body: &str) -> Vec<u8> {
    let head = format!("POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close");
    let length = body.len();
    format!("{head}\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\n\r\n{body}").into()
}

fn kafka<R: Request>(request: &R, version: i16) -> Vec<u8> {
    let header = RequestHeader::default().with_request_api_key(R::KEY);
    let mut frame = Vec::new();
    header.with_request_api_version(version).encode(&mut frame, 1).unwrap();
    request.encode(&mut frame, version).unwrap();
    [&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()
}

/// A request with one batch for each of the first partitions.
pub(super) fn produce(partitions: i32, records: i64, bytes: usize, codec: Codec) -> Vec<u8> {
    let value = Some(Bytes::from(vec![b'x'; bytes]));
    let record = |offset| RecordOf {
        offset,
        time_ms: 1,
        key: None,
        value: value.clone(),
        headers: Vec::new(),
    };
    let batch =
        protocol::kafka::batch::encode(&Vec::from_iter((0..records).map(record)), codec).unwrap();

    let partition =
        |index| PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
    let topic = TopicProduceData::default().with_name(TopicName("t".into()));
    let topic = topic.with_partition_data((0..partitions).map(partition).collect());
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000);
    kafka(&request.with_topic_data(vec![topic]), 7)
}

/// A fetch from the start of the first partitions, with the sizes of Java's consumer.
pub(super) fn fetch(partitions: i32) -> Vec<u8> {
    let partition =
        |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(TopicName("t".into()));
    let topic = topic.with_partitions((0..partitions).map(partition).collect());
    let request = FetchRequest::default().with_max_wait_ms(30_000).with_min_bytes(1);
    kafka(&request.with_max_bytes(50 << 20).with_topics(vec![topic]), 4)
}

pub(super) struct Grpc(SendRequest<Bytes>);

impl Grpc {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(1 << 20).initial_connection_window_size(1 << 20);
        let (requests, connection) = builder.handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Self(requests)
    }

    pub(super) fn send_request(bytes: usize) -> Bytes {
        let system = SystemProperties { message_id: "01".to_owned(), ..Default::default() };
        let message = Message {
            topic: resource("t"),
            system_properties: Some(system),
            body: vec![b'x'; bytes].into(),
            ..Message::default()
        };
        prefixed(&SendMessageRequest { messages: vec![message] })
    }

    pub(super) async fn send(&self, request: Bytes) {
        self.call("SendMessage", request).await;
    }

    /// Receives for the group of this number, and returns the size of the response.
    pub(super) async fn receive(&self, number: usize) -> usize {
        let mut request = ReceiveMessageRequest {
            group: resource(&format!("g{number}")),
            message_queue: Some(MessageQueue { topic: resource("t"), ..MessageQueue::default() }),
            batch_size: 1,
            ..ReceiveMessageRequest::default()
        };
        request.invisible_duration.get_or_insert_default().seconds = 3600;
        request.long_polling_timeout.get_or_insert_default().seconds = 20;
        self.call("ReceiveMessage", prefixed(&request)).await
    }

    async fn call(&self, method: &str, request: Bytes) -> usize {
        let uri = format!("http://localhost/apache.rocketmq.v2.MessagingService/{method}");
        let head = http::Request::post(uri).header("content-type", "application/grpc");
        let head = head.header("x-mq-client-id", "test").body(()).unwrap();
        let mut requests = self.0.clone().ready().await.unwrap();
        let (response, mut stream) = requests.send_request(head, false).unwrap();
        stream.send_data(request, true).unwrap();

        let response = tokio::time::timeout(PATIENCE, response).await.unwrap().unwrap();
        assert_eq!(response.headers().get("grpc-message"), None);
        let mut body = response.into_body();
        let mut bytes = 0;
        while let Some(piece) = body.data().await.transpose().unwrap() {
            let _ = body.flow_control().release_capacity(piece.len());
            bytes += piece.len();
        }
        bytes
    }
}

fn resource(name: &str) -> Option<Resource> {
    Some(Resource { name: name.to_owned(), ..Resource::default() })
}

fn prefixed(message: &impl prost::Message) -> Bytes {
    let message = message.encode_to_vec();
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat().into()
}
