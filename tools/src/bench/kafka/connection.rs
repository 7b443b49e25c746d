//! A blocking connection that speaks Kafka's protocol.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{
    Decodable as _, Encodable as _, HeaderVersion as _, Request, StrBytes,
};
use remoting::clock;

use crate::bench::wire::Wire;

pub(super) const TIMEOUT_MS: i32 = 60_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
pub(super) const FRAME_BYTES_MAX: usize = 64 << 20;

pub(super) struct Connection(TcpStream);

impl Connection {
    pub(super) fn open(address: &str) -> Result<Self> {
        let stream = Wire::connect(address)?.stream;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self(stream))
    }

    pub(super) fn send<R: Request>(&mut self, version: i16, request: &R) -> Result<()> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_client_id(Some(text("ferromq-bench")));
        let mut frame = vec![0; 4];
        header.encode(&mut frame, R::header_version(version))?;
        request.encode(&mut frame, version)?;
        let length = u32::try_from(frame.len() - 4)?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        self.0.write_all(&frame).context("the server did not accept a request")
    }

    pub(super) fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response> {
        let mut frame = self.frame().context("the server sent no Kafka response")?;
        ResponseHeader::decode(&mut frame, R::Response::header_version(version))?;
        R::Response::decode(&mut frame, version)
    }

    /// Repeats a request while its error is temporary. `code` finds the error in a response.
    pub(super) fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        let start = clock::instant();
        loop {
            self.send(version, request)?;
            let response = self.receive::<R>(version)?;
            let Some(error) = ResponseError::try_from_code(code(&response)) else {
                return Ok(response);
            };
            let is_temporary =
                error.is_retriable() || error == ResponseError::ConcurrentTransactions;
            if !is_temporary || start.elapsed() > TIMEOUT {
                let name = std::any::type_name::<R>().rsplit(':').next().unwrap_or_default();
                bail!("the server refused the {name} with {error}");
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// Waits until the first `count` partitions of a topic have leaders.
    pub(super) fn find_partitions(&mut self, name: &str, count: i32) -> Result<()> {
        let topic = MetadataRequestTopic::default().with_name(Some(text(name)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let response = self.call(12, &request.with_allow_auto_topic_creation(false), |it| {
            first_error(it.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code))
        })?;
        let found = response.topics.first().map_or(0, |it| it.partitions.len());
        ensure!(
            found > 0,
            "cannot find the topic {name}; `ferromq tools bench kafka-send` creates it"
        );
        ensure!(
            found >= count as usize,
            "--partitions must be at most {found} for the topic {name}"
        );
        Ok(())
    }

    fn frame(&mut self) -> Result<Bytes> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        ensure!(length <= FRAME_BYTES_MAX, "its frame has more than {FRAME_BYTES_MAX} bytes");
        let mut frame = vec![0; length];
        self.0.read_exact(&mut frame)?;
        Ok(frame.into())
    }
}

pub(super) fn text<T: From<StrBytes>>(text: &str) -> T {
    StrBytes::from_string(text.to_owned()).into()
}

/// The first code that is an error, or 0.
pub(super) fn first_error(mut codes: impl Iterator<Item = i16>) -> i16 {
    codes.find(|code| *code != 0).unwrap_or(0)
}
