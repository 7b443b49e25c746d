//! A connection to one of the proxies, with the retries of Kafka's clients.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use kafka_protocol::error::{ParseResponseErrorCode as _, ResponseError};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, MetadataRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion as _, Request, StrBytes};
use kafka_protocol::records::RecordBatchDecoder;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tracing::debug;

use crate::cluster::Site;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const FETCH_WAIT_MS: i32 = 2000;
const READ_COMMITTED: i8 = 1;

#[derive(Debug)]
pub(crate) struct Connection {
    site: Site,
    stream: Option<TcpStream>,
}

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) value: Bytes,
}

pub(crate) fn text<T: From<StrBytes>>(text: &'static str) -> T {
    StrBytes::from_static_str(text).into()
}

pub(crate) fn encode(message: &impl Encodable, version: i16, bytes: &mut Vec<u8>) {
    message.encode(bytes, version).expect("the version has all fields that are set");
}

impl Connection {
    pub(crate) fn new(site: &Site) -> Self {
        Self { site: site.clone(), stream: None }
    }

    /// Repeats a request, through any proxy, until a response has no temporary error. `code` finds the error.
    pub(crate) async fn ask<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        let name = std::any::type_name::<R>().rsplit("::").next().unwrap_or_default();
        let header =
            RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut frame = Vec::new();
        encode(
            &header.with_client_id(Some(text("simulator"))),
            R::header_version(version),
            &mut frame,
        );
        encode(request, version, &mut frame);

        loop {
            match tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(&frame)).await {
                Ok(Ok(mut bytes)) => {
                    ResponseHeader::decode(&mut bytes, R::Response::header_version(version))?;
                    let response = R::Response::decode(&mut bytes, version)?;
                    match code(&response).err() {
                        None => return Ok(response),
                        Some(error)
                            if error.is_retriable()
                                || error == ResponseError::ConcurrentTransactions =>
                        {
                            debug!("{name}: {error}");
                        }
                        Some(error) => return Err(error).context(name),
                    }
                }
                failure => debug!("{name}: {failure:?}"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// The connection closes unless the exchange succeeds.
    async fn exchange(&mut self, frame: &[u8]) -> std::io::Result<Bytes> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => TcpStream::connect(self.site.proxy()).await?,
        };
        stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat()).await?;

        let mut response = vec![0; stream.read_u32().await? as usize];
        stream.read_exact(&mut response).await?;
        self.stream = Some(stream);
        Ok(response.into())
    }

    pub(crate) async fn partitions(&mut self, topic: &'static str) -> Result<i32> {
        let topic = MetadataRequestTopic::default().with_name(Some(text(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let request = request.with_allow_auto_topic_creation(false);
        let response = self.ask(12, &request, |response| response.topics[0].error_code).await?;
        Ok(response.topics[0].partitions.len() as i32)
    }

    /// Returns the records from these offsets, and omits the partitions with a temporary error.
    pub(crate) async fn fetch(
        &mut self,
        topic: &'static str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<Vec<Record>> {
        let partitions = offsets.iter().map(|(partition, offset)| {
            let partition = FetchPartition::default().with_partition(*partition);
            partition.with_fetch_offset(*offset).with_partition_max_bytes(1 << 20)
        });
        let topic =
            FetchTopic::default().with_topic(text(topic)).with_partitions(partitions.collect());
        let request =
            FetchRequest::default().with_topics(vec![topic]).with_isolation_level(READ_COMMITTED);
        let request = request.with_min_bytes(1).with_max_wait_ms(FETCH_WAIT_MS);
        let response = self.ask(12, &request, |response| response.error_code).await?;

        let mut all = Vec::new();
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let partition = data.partition_index;
            if let Some(error) = data.error_code.err().filter(|error| !error.is_retriable()) {
                return Err(error)
                    .with_context(|| format!("cannot fetch the partition {partition}"));
            }

            let batches = RecordBatchDecoder::decode_all(&mut data.records.unwrap_or_default())?;
            // The first batch can begin before the offset.
            let records = batches.into_iter().flat_map(|batch| batch.records);
            all.extend(records.filter(|record| record.offset >= offsets[&partition]).map(
                |record| Record {
                    partition,
                    offset: record.offset,
                    value: record.value.unwrap_or_default(),
                },
            ));
        }

        if all.is_empty() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(all)
    }
}
