//! A plain connection that sends single requests. `kafka-protocol` encodes them, independently of the server's decoders.
//! The harness includes this file, and uses the methods that return the errors of the connection.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use integration_tests::cluster::{PATIENCE, wait_until};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{
    Decodable as _, Encodable as _, HeaderVersion as _, Request, StrBytes,
};
use protocol::kafka::batch::{self, Batch, Record};
use protocol::kafka::codec::Codec;

pub(crate) type Answer<T> = Result<T, ResponseError>;

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) stream: TcpStream,
    /// The helpers use this version, or the nearest one that their request has.
    pub(crate) version: i16,
}

pub(crate) fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

pub(crate) fn answer<T>(code: i16, value: T) -> Answer<T> {
    ResponseError::try_from_code(code).map_or(Ok(value), Err)
}

/// Repeats a request while its error is temporary, as clients do.
#[track_caller]
pub(crate) fn final_answer<T>(mut request: impl FnMut() -> Answer<T>) -> Answer<T> {
    let last = || Some(request()).filter(|it| !it.as_ref().is_err_and(|it| it.is_retriable()));
    wait_until("a final answer", last)
}

/// Like [`final_answer`], for a request that must succeed.
#[track_caller]
pub(crate) fn retry<T>(request: impl FnMut() -> Answer<T>) -> T {
    final_answer(request).unwrap()
}

pub(crate) fn record(value: impl ToString) -> Record {
    let value = Some(Bytes::from(value.to_string()));
    Record { time_ms: 1, key: value.clone(), value, ..Record::default() }
}

pub(crate) fn plain(records: &[Record]) -> Bytes {
    batch::encode(records, Codec::None).unwrap()
}

/// Overwrites bytes of a batch, and corrects its checksum.
pub(crate) fn patched(batch: &[u8], at: usize, bytes: &[u8]) -> Bytes {
    let mut batch = batch.to_vec();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    let checksum = crc32c::crc32c(&batch[21..]);
    batch[17..21].copy_from_slice(&checksum.to_be_bytes());
    batch.into()
}

/// The batch of an idempotent producer, with one record whose value is its sequence number.
pub(crate) fn numbered(producer: i64, sequence: i32) -> Bytes {
    let numbers = [&producer.to_be_bytes()[..], &[0, 0], &sequence.to_be_bytes()].concat();
    patched(&plain(&[record(sequence)]), 43, &numbers)
}

pub(crate) fn produce_request(topic: &str, partition: i32, batch: Bytes) -> ProduceRequest {
    let part = produce_request::PartitionProduceData::default().with_index(partition);
    let topic = produce_request::TopicProduceData::default().with_name(text(topic));
    let topic = topic.with_partition_data(vec![part.with_records(Some(batch))]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

pub(crate) fn fetch_request(topic: &str, positions: &[(i32, i64)]) -> FetchRequest {
    let part = |&(partition, offset): &(i32, i64)| {
        let part = fetch_request::FetchPartition::default().with_partition(partition);
        part.with_fetch_offset(offset).with_partition_max_bytes(1 << 20)
    };
    let topic = fetch_request::FetchTopic::default().with_topic(text(topic));
    let topic = topic.with_partitions(positions.iter().map(part).collect());
    FetchRequest::default().with_min_bytes(1).with_topics(vec![topic])
}

pub(crate) fn offset_request(topic: &str, partition: i32, time_ms: i64) -> ListOffsetsRequest {
    let part = list_offsets_request::ListOffsetsPartition::default().with_timestamp(time_ms);
    let topic = list_offsets_request::ListOffsetsTopic::default().with_name(text(topic));
    let topics = vec![topic.with_partitions(vec![part.with_partition_index(partition)])];
    ListOffsetsRequest::default().with_topics(topics)
}

/// A request with its length and its header.
pub(crate) fn framed<R: Request>(version: i16, request: &R) -> Vec<u8> {
    let header = RequestHeader::default().with_request_api_key(R::KEY);
    let header = header.with_request_api_version(version).with_client_id(Some(text("test")));
    let mut frame = Vec::new();
    header.with_correlation_id(7).encode(&mut frame, R::header_version(version)).unwrap();
    request.encode(&mut frame, version).unwrap();
    [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
}

/// The records of a partition in a response, and the offset at which its last batch ends.
pub(crate) fn decode(data: &fetch_response::PartitionData) -> (Vec<Record>, Option<i64>) {
    let mut bytes = data.records.clone().unwrap();
    let mut all = Vec::new();
    let mut next = None;
    while let Some(batch) = Batch::split(&mut bytes).unwrap() {
        next = Some(batch.next_offset);
        all.extend(batch.records().unwrap().map(Result::unwrap));
    }
    (all, next)
}

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        let stream = wait_until("a connection", || TcpStream::connect(address).ok());
        Self::over(stream, PATIENCE).unwrap()
    }

    pub(crate) fn over(stream: TcpStream, timeout: Duration) -> io::Result<Self> {
        stream.set_read_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, version: i16::MAX })
    }

    pub(crate) fn write_frame(&mut self, frame: &[u8]) -> io::Result<()> {
        self.stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
    }

    pub(crate) fn read_frame(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).map(|()| frame.into())
    }

    pub(crate) fn is_closed(&mut self) -> bool {
        use io::ErrorKind::{ConnectionReset, UnexpectedEof};
        self.read_frame().is_err_and(|it| matches!(it.kind(), ConnectionReset | UnexpectedEof))
    }

    pub(crate) fn send<R: Request>(&mut self, version: i16, request: &R) {
        self.try_send(version, request).unwrap();
    }

    fn try_send<R: Request>(&mut self, version: i16, request: &R) -> io::Result<()> {
        self.stream.write_all(&framed(version, request))
    }

    pub(crate) fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        self.try_receive::<R>(version).unwrap()
    }

    fn try_receive<R: Request>(&mut self, version: i16) -> io::Result<R::Response> {
        let mut frame = self.read_frame()?;
        let header = ResponseHeader::decode(&mut frame, R::Response::header_version(version));
        let response = R::Response::decode(&mut frame, version).unwrap();
        assert_eq!((header.unwrap().correlation_id, frame.len()), (7, 0));
        Ok(response)
    }

    pub(crate) fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.try_call(version, request).unwrap()
    }

    pub(crate) fn try_call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> io::Result<R::Response> {
        self.try_send(version, request)?;
        self.try_receive::<R>(version)
    }

    pub(crate) fn ask<R: Request>(&mut self, version_max: i16, request: &R) -> R::Response {
        self.call(self.version.clamp(R::VERSIONS.min, version_max), request)
    }

    pub(crate) fn log_in(&mut self, user: &str, password: &str) -> Answer<()> {
        self.try_log_in(user, password).unwrap()
    }

    pub(crate) fn try_log_in(&mut self, user: &str, password: &str) -> io::Result<Answer<()>> {
        self.try_call(1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")))?;
        let token = format!("\0{user}\0{password}").into();
        let request = SaslAuthenticateRequest::default().with_auth_bytes(token);
        Ok(answer(self.try_call(self.version.min(2), &request)?.error_code, ()))
    }

    pub(crate) fn create(
        &mut self,
        name: &str,
        count: i32,
        settings: &[(&str, &str)],
    ) -> Answer<()> {
        self.create_replicated(name, count, -1, settings).map(drop)
    }

    /// Returns the replication factor of the response.
    pub(crate) fn create_replicated(
        &mut self,
        name: &str,
        count: i32,
        replicas: i16,
        settings: &[(&str, &str)],
    ) -> Answer<i16> {
        let setting = |(key, value): &(&str, &str)| {
            let setting = create_topics_request::CreatableTopicConfig::default();
            setting.with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = create_topics_request::CreatableTopic::default().with_name(text(name));
        let topic =
            topic.with_num_partitions(count).with_configs(settings.iter().map(setting).collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic.with_replication_factor(replicas)]);
        let created = &self.ask(7, &request).topics[0];
        answer(created.error_code, created.replication_factor)
    }

    pub(crate) fn delete(&mut self, name: &str) -> Answer<()> {
        let request = DeleteTopicsRequest::default().with_topic_names(vec![text(name)]);
        answer(self.ask(5, &request).responses[0].error_code, ())
    }

    pub(crate) fn grow(&mut self, name: &str, count: i32) -> Answer<()> {
        let topic = create_partitions_request::CreatePartitionsTopic::default().with_count(count);
        let request =
            CreatePartitionsRequest::default().with_topics(vec![topic.with_name(text(name))]);
        answer(self.ask(3, &request).results[0].error_code, ())
    }

    /// Deletes the records of partition 0 before an offset.
    pub(crate) fn purge(&mut self, name: &str, offset: i64) -> Answer<i64> {
        let part = delete_records_request::DeleteRecordsPartition::default().with_offset(offset);
        let topic = delete_records_request::DeleteRecordsTopic::default().with_name(text(name));
        let request =
            DeleteRecordsRequest::default().with_topics(vec![topic.with_partitions(vec![part])]);
        let part = &self.ask(2, &request).topics[0].partitions[0];
        answer(part.error_code, part.low_watermark)
    }

    /// `kind` is 2 for a topic, and 4 for a node.
    pub(crate) fn setting(&mut self, kind: i8, name: &str, key: &str) -> Answer<String> {
        let resource = describe_configs_request::DescribeConfigsResource::default();
        let resource = resource.with_resource_type(kind).with_resource_name(text(name));
        let resources = vec![resource.with_configuration_keys(Some(vec![text(key)]))];
        let result =
            &self.ask(4, &DescribeConfigsRequest::default().with_resources(resources)).results[0];
        answer(result.error_code, ())
            .map(|()| result.configs[0].value.as_ref().unwrap().to_string())
    }

    pub(crate) fn set(&mut self, name: &str, key: &str, value: &str) -> Answer<()> {
        self.edit(name, key, 0, value)
    }

    /// `operation` is 0 to set the key, and 1 to delete it.
    pub(crate) fn edit(&mut self, name: &str, key: &str, operation: i8, value: &str) -> Answer<()> {
        use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let edit = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let edit = edit.with_config_operation(operation);
        let resource =
            AlterConfigsResource::default().with_resource_type(2).with_configs(vec![edit]);
        let resources = vec![resource.with_resource_name(text(name))];
        let request = IncrementalAlterConfigsRequest::default().with_resources(resources);
        answer(self.ask(1, &request).responses[0].error_code, ())
    }

    pub(crate) fn reset_settings(&mut self, name: &str) -> Answer<()> {
        let resource = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
        let resources = vec![resource.with_resource_name(text(name))];
        answer(
            self.ask(2, &AlterConfigsRequest::default().with_resources(resources)).responses[0]
                .error_code,
            (),
        )
    }

    /// Whether each partition has a leader. Before version 4, the request creates a missing topic.
    pub(crate) fn leaders(&mut self, name: &str) -> Answer<Vec<bool>> {
        let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(text(name)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let topic =
            &self.ask(12, &request.with_allow_auto_topic_creation(self.version < 4)).topics[0];
        answer(topic.error_code, topic.partitions.iter().map(|it| it.leader_id.0 >= 0).collect())
    }

    pub(crate) fn list(&mut self) -> Vec<String> {
        let topics = self.call(12, &MetadataRequest::default().with_topics(None)).topics;
        topics.into_iter().map(|it| it.name.unwrap().to_string()).collect()
    }

    pub(crate) fn producer_id(&mut self) -> Answer<i64> {
        let response = self.ask(5, &InitProducerIdRequest::default().with_transactional_id(None));
        answer(response.error_code, response.producer_id.0)
    }

    pub(crate) fn produce(&mut self, topic: &str, partition: i32, batch: Bytes) -> Answer<i64> {
        let response = self.ask(11, &produce_request(topic, partition, batch));
        let part = &response.responses[0].partition_responses[0];
        answer(part.error_code, part.base_offset)
    }

    /// The time -1 stands for the end, and -2 for the first offset.
    pub(crate) fn offset(&mut self, topic: &str, partition: i32, time_ms: i64) -> Answer<i64> {
        let part = &self.ask(9, &offset_request(topic, partition, time_ms)).topics[0].partitions[0];
        answer(part.error_code, part.offset)
    }

    /// Reads from an offset to the end of a partition.
    pub(crate) fn read(
        &mut self,
        topic: &str,
        partition: i32,
        mut offset: i64,
    ) -> Answer<Vec<Record>> {
        let mut all = Vec::new();
        loop {
            let response = self.ask(12, &fetch_request(topic, &[(partition, offset)]));
            let data = &response.responses[0].partitions[0];
            let (records, Some(next)) = answer(data.error_code, decode(data))? else {
                return Ok(all);
            };
            // The first batch can begin before the offset.
            all.extend(records.into_iter().filter(|record| record.offset >= offset));
            offset = next;
        }
    }

    /// The values of a whole partition.
    pub(crate) fn values(&mut self, topic: &str, partition: i32) -> Vec<String> {
        let records = retry(|| self.read(topic, partition, 0)).into_iter();
        records.map(|it| String::from_utf8(it.value.unwrap().into()).unwrap()).collect()
    }
}
