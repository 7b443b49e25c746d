//! The requests that the client uses, their versions, and the parts of their responses that it needs.
//!
//! `kafka-protocol` encodes the requests. Its decoders reserve as much memory as the length of an array claims, so the
//! responses are read here.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, FetchRequest, FindCoordinatorRequest, ListOffsetsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use kafka_wire::{Error, Reader, Result};

/// The limit of a name in DNS. Each partition holds a copy of its leader's address.
const HOST_BYTES_MAX: usize = 255;

pub(crate) trait Api: Encodable + HeaderVersion + Send + Sync {
    const KEY: ApiKey;
    /// The versions whose responses [`Self::read`] understands.
    const READABLE: RangeInclusive<i16>;
    type Answer;

    fn read(reader: &mut Reader, version: i16) -> Result<Self::Answer>;
}

#[derive(Debug)]
pub(crate) struct Metadata {
    pub(crate) brokers: Vec<(i32, Node)>,
    pub(crate) topics: Vec<TopicMetadata>,
}

/// The address of a broker.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) host: String,
    pub(crate) port: u16,
}

#[derive(Debug)]
pub(crate) struct TopicMetadata {
    pub(crate) code: i16,
    pub(crate) name: String,
    /// Zero if the broker is older than Kafka 2.8.
    pub(crate) id: u128,
    /// The number of each partition, and the id and the epoch of its leader.
    pub(crate) partitions: Vec<(i32, i32, i32)>,
    /// A bit for each operation that the user may do, or `i32::MIN` if that is unknown.
    pub(crate) operations: i32,
}

#[derive(Debug)]
pub(crate) struct FetchedTopic {
    /// A response has either the name or the id.
    pub(crate) name: String,
    pub(crate) id: u128,
    pub(crate) partitions: Vec<Fetched>,
}

#[derive(Debug, Default)]
pub(crate) struct Fetched {
    pub(crate) partition: i32,
    pub(crate) code: i16,
    /// The offset before which all transactions have ended.
    pub(crate) stable_offset: i64,
    /// The producer and the first offset of each aborted transaction.
    pub(crate) aborted: Vec<(i64, i64)>,
    pub(crate) records: Bytes,
    /// The offset from which the log differs from the one that was read before.
    pub(crate) diverges_at: Option<i64>,
}

/// The result for the only partition of a request.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) code: i16,
    pub(crate) offset: i64,
    pub(crate) message: String,
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Api for ApiVersionsRequest {
    const KEY: ApiKey = ApiKey::ApiVersions;
    const READABLE: RangeInclusive<i16> = 0..=0;
    type Answer = Vec<(i16, RangeInclusive<i16>)>;

    fn read(reader: &mut Reader, _: i16) -> Result<Self::Answer> {
        reader.skip(2)?;
        reader.array(|it| Ok((it.i16()?, it.i16()?..=it.i16()?)))
    }
}

impl Api for SaslHandshakeRequest {
    const KEY: ApiKey = ApiKey::SaslHandshake;
    const READABLE: RangeInclusive<i16> = 1..=1;
    /// The error code and the enabled mechanisms.
    type Answer = (i16, Vec<String>);

    fn read(reader: &mut Reader, _: i16) -> Result<Self::Answer> {
        Ok((reader.i16()?, reader.array(Reader::text)?))
    }
}

impl Api for SaslAuthenticateRequest {
    const KEY: ApiKey = ApiKey::SaslAuthenticate;
    const READABLE: RangeInclusive<i16> = 0..=1;
    /// The error code, its text, the challenge, and the lifetime of the session in milliseconds.
    type Answer = (i16, String, Bytes, i64);

    fn read(reader: &mut Reader, version: i16) -> Result<Self::Answer> {
        let code = reader.i16()?;
        let message = reader.text()?;
        let challenge = reader.blob()?;
        Ok((code, message, challenge, if version >= 1 { reader.i64()? } else { 0 }))
    }
}

impl Api for MetadataRequest {
    const KEY: ApiKey = ApiKey::Metadata;
    const READABLE: RangeInclusive<i16> = 4..=12;
    type Answer = Metadata;

    fn read(reader: &mut Reader, version: i16) -> Result<Metadata> {
        reader.skip(4)?;
        let brokers = reader.array(|it| {
            let broker = (it.i32()?, node(it)?);
            let _rack = it.text()?;
            it.tags().map(|_| broker)
        })?;
        let _cluster = reader.text()?;
        let _controller = reader.i32()?;
        let partition = |it: &mut Reader| {
            let _code = it.i16()?;
            let index = it.i32()?;
            let leader = it.i32()?;
            let epoch = if version >= 7 { it.i32()? } else { -1 };
            // The replicas, those in sync, and those offline.
            for _ in 0..if version >= 5 { 3 } else { 2 } {
                it.array(|it| it.skip(4))?;
            }
            it.tags().map(|_| (index, leader, epoch))
        };
        let topics = reader.array(|it| {
            let code = it.i16()?;
            let name = it.text()?;
            let id = if version >= 10 { it.uuid()? } else { 0 };
            it.skip(1)?;
            let partitions = it.array(partition)?;
            let operations = if version >= 8 { it.i32()? } else { i32::MIN };
            it.tags().map(|_| TopicMetadata { code, name, id, partitions, operations })
        })?;
        Ok(Metadata { brokers, topics })
    }
}

impl Api for FetchRequest {
    const KEY: ApiKey = ApiKey::Fetch;
    const READABLE: RangeInclusive<i16> = 4..=13;
    type Answer = (i16, Vec<FetchedTopic>);

    fn read(reader: &mut Reader, version: i16) -> Result<Self::Answer> {
        reader.skip(4)?;
        let (code, _session) = if version >= 7 { (reader.i16()?, reader.i32()?) } else { (0, 0) };
        let partition = |it: &mut Reader| {
            let partition = it.i32()?;
            let code = it.i16()?;
            let _end = it.i64()?;
            let stable_offset = it.i64()?;
            it.skip(if version >= 5 { 8 } else { 0 })?;
            let aborted = it.array(|it| {
                let transaction = (it.i64()?, it.i64()?);
                it.tags().map(|_| transaction)
            })?;
            it.skip(if version >= 11 { 4 } else { 0 })?;
            let records = it.blob()?;
            let diverging = it.tags()?.map(|mut it| it.skip(4).and_then(|()| it.i64()));
            let diverges_at = diverging.transpose()?.filter(|offset| *offset >= 0);
            Ok(Fetched { partition, code, stable_offset, aborted, records, diverges_at })
        };
        let topics = reader.array(|it| {
            let (name, id) =
                if version >= 13 { (String::new(), it.uuid()?) } else { (it.text()?, 0) };
            let partitions = it.array(partition)?;
            it.tags().map(|_| FetchedTopic { name, id, partitions })
        })?;
        Ok((code, topics))
    }
}

impl Api for ProduceRequest {
    const KEY: ApiKey = ApiKey::Produce;
    const READABLE: RangeInclusive<i16> = 3..=8;
    /// The topic, the partition and its result.
    type Answer = Vec<(String, Vec<(i32, Outcome)>)>;

    fn read(reader: &mut Reader, version: i16) -> Result<Self::Answer> {
        let partition = |it: &mut Reader| {
            let index = it.i32()?;
            let code = it.i16()?;
            let offset = it.i64()?;
            it.skip(if version >= 5 { 16 } else { 8 })?;
            let mut message = String::new();
            if version >= 8 {
                let of_records = it.array(|it| it.skip(4).and_then(|()| it.text()))?;
                let of_batch = it.text()?;
                message = of_records.into_iter().next().unwrap_or(of_batch);
            }
            Ok((index, Outcome { code, offset, message }))
        };
        reader.array(|it| Ok((it.text()?, it.array(partition)?)))
    }
}

impl Api for ListOffsetsRequest {
    const KEY: ApiKey = ApiKey::ListOffsets;
    const READABLE: RangeInclusive<i16> = 2..=5;
    type Answer = Outcome;

    fn read(reader: &mut Reader, version: i16) -> Result<Outcome> {
        reader.skip(4)?;
        only_partition(reader, |it| {
            let code = it.i16()?;
            let _timestamp = it.i64()?;
            let offset = it.i64()?;
            it.skip(if version >= 4 { 4 } else { 0 })?;
            Ok(Outcome { code, offset, ..Outcome::default() })
        })?
        .ok_or(Error::Malformed)
    }
}

impl Api for FindCoordinatorRequest {
    const KEY: ApiKey = ApiKey::FindCoordinator;
    const READABLE: RangeInclusive<i16> = 1..=2;
    type Answer = (i16, Node);

    fn read(reader: &mut Reader, _: i16) -> Result<Self::Answer> {
        reader.skip(4)?;
        let code = reader.i16()?;
        let _message = reader.text()?;
        let _id = reader.i32()?;
        Ok((code, node(reader)?))
    }
}

impl Api for OffsetFetchRequest {
    const KEY: ApiKey = ApiKey::OffsetFetch;
    const READABLE: RangeInclusive<i16> = 3..=5;
    type Answer = Outcome;

    fn read(reader: &mut Reader, version: i16) -> Result<Outcome> {
        reader.skip(4)?;
        let outcome = only_partition(reader, |it| {
            let offset = it.i64()?;
            it.skip(if version >= 5 { 4 } else { 0 })?;
            Ok(Outcome { offset, message: it.text()?, code: it.i16()? })
        })?;
        match reader.i16()? {
            0 => outcome.ok_or(Error::Malformed),
            code => Ok(Outcome { code, ..Outcome::default() }),
        }
    }
}

impl Api for OffsetCommitRequest {
    const KEY: ApiKey = ApiKey::OffsetCommit;
    const READABLE: RangeInclusive<i16> = 3..=7;
    type Answer = i16;

    fn read(reader: &mut Reader, _: i16) -> Result<i16> {
        reader.skip(4)?;
        only_partition(reader, Reader::i16)?.ok_or(Error::Malformed)
    }
}

/// Reads a response, which begins with the correlation id of its request.
pub(crate) fn read<R: Api>(frame: Bytes, version: i16, correlation: i32) -> Result<R::Answer> {
    let is_flexible = R::header_version(version) >= 2;
    let mut reader = Reader::new(frame, is_flexible);
    if reader.i32()? != correlation {
        return Err(Error::Malformed);
    }
    reader.tags()?;
    R::read(&mut reader, version)
}

fn node(reader: &mut Reader) -> Result<Node> {
    let host = reader.text()?;
    if host.len() > HOST_BYTES_MAX {
        return Err(Error::Other(format!(
            "a broker announces a host name of {} bytes, and the limit is {HOST_BYTES_MAX}; check its \
             `advertised.listeners`",
            host.len()
        )));
    }
    Ok(Node { host, port: u16::try_from(reader.i32()?).unwrap_or(0) })
}

/// Reads the topics and partitions of the response to a request for one partition.
fn only_partition<T>(
    reader: &mut Reader,
    read: impl Fn(&mut Reader) -> Result<T>,
) -> Result<Option<T>> {
    let topics = reader.array(|topic| {
        let _name = topic.text()?;
        topic.array(|partition| partition.skip(4).and_then(|()| read(partition)))
    })?;
    Ok(topics.into_iter().flatten().next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_beyond_the_limit_of_dns_is_refused() {
        let announce = |bytes: u16| {
            let host = vec![b'a'; usize::from(bytes)];
            let parts: [&[u8]; 3] = [&bytes.to_be_bytes(), &host, &9092_i32.to_be_bytes()];
            node(&mut Reader::new(parts.concat().into(), false))
        };
        assert_eq!(announce(255).unwrap().port, 9092);
        assert!(announce(256).unwrap_err().to_string().contains("the limit is 255"));
    }
}
