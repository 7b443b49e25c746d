//! The table of requests, their headers, and ApiVersions.

use std::ops::RangeInclusive;

use bytes::{BufMut as _, Bytes};
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use kafka_wire::{Error, Reader, Result};

use crate::context::{Context, Decode, Encode, Frame};
use crate::{
    administration, configs, fetch, groups, list_offsets, metadata, produce, sasl, transactions,
};

/// The limit for the topics, partitions and other elements of all arrays in a request.
const ELEMENTS_MAX: usize = 100_000;

type Serve = fn(&Context, Reader, i32) -> BoxFuture<'_, Result<Frame>>;

pub(crate) struct Api {
    pub(crate) key: ApiKey,
    pub(crate) name: &'static str,
    versions: RangeInclusive<i16>,
    /// Returns the frame of the response to the request with this correlation id.
    pub(crate) serve: Serve,
    /// Only decodes the request.
    pub(crate) check: fn(&mut Reader, i16) -> bool,
}

macro_rules! apis {
    ($($key:ident $versions:expr => $handler:path,)*) => {
        static APIS: &[Api] = &[$(Api {
            key: ApiKey::$key,
            name: stringify!($key),
            versions: $versions,
            serve: |context, mut reader, correlation| Box::pin(async move {
                let request = Decode::decode(&mut reader, context.version)?;
                $handler(context, request).await.frame(correlation, context.version)
            }),
            check: |reader, version| decodes($handler, reader, version),
        }),*];
    };
}

apis! {
    Produce 3..=9 => produce::produce,
    Fetch 4..=12 => fetch::fetch,
    ListOffsets 1..=6 => list_offsets::list,
    Metadata 0..=12 => metadata::metadata,
    FindCoordinator 0..=3 => metadata::find_coordinator,
    OffsetCommit 2..=8 => groups::commit_offsets,
    OffsetFetch 1..=7 => groups::fetch_offsets,
    OffsetDelete 0..=0 => groups::delete_offsets,
    JoinGroup 0..=7 => groups::join,
    SyncGroup 0..=5 => groups::sync,
    Heartbeat 0..=4 => groups::heartbeat,
    LeaveGroup 0..=4 => groups::leave,
    DescribeGroups 0..=5 => groups::describe,
    ListGroups 0..=4 => groups::list,
    DeleteGroups 0..=2 => groups::delete,
    SaslHandshake 0..=1 => sasl::handshake,
    ApiVersions 0..=4 => versions,
    CreateTopics 2..=5 => administration::create_topics,
    DeleteTopics 1..=5 => administration::delete_topics,
    DeleteRecords 0..=2 => administration::delete_records,
    InitProducerId 0..=4 => transactions::init_producer,
    AddPartitionsToTxn 0..=3 => transactions::add_partitions,
    AddOffsetsToTxn 0..=3 => transactions::add_offsets,
    TxnOffsetCommit 0..=3 => transactions::commit_offsets,
    EndTxn 0..=3 => transactions::end,
    ListTransactions 0..=0 => transactions::list,
    DescribeTransactions 0..=0 => transactions::describe,
    DescribeProducers 0..=0 => transactions::describe_producers,
    DescribeConfigs 1..=4 => configs::describe,
    AlterConfigs 0..=2 => configs::replace,
    SaslAuthenticate 0..=2 => sasl::authenticate,
    CreatePartitions 0..=3 => administration::create_partitions,
    IncrementalAlterConfigs 0..=1 => configs::alter,
    DescribeCluster 0..=1 => metadata::describe_cluster,
}

pub(crate) struct Request {
    pub(crate) api: &'static Api,
    pub(crate) version: i16,
    pub(crate) correlation: i32,
    pub(crate) client_id: String,
    pub(crate) body: Reader,
}

impl Request {
    /// Reads the header of a frame without its length.
    pub(crate) fn read(frame: Bytes) -> Result<Self> {
        let mut reader = Reader::new(frame, false);
        let (key, version, correlation) = (reader.i16()?, reader.i16()?, reader.i32()?);
        let api = APIS.iter().find(|it| it.key as i16 == key);
        let api = api.filter(|it| it.versions.contains(&version) || it.key == ApiKey::ApiVersions);
        let api = api.ok_or_else(|| {
            Error::Other(format!("version {version} of the request {key} is not supported"))
        })?;
        let client_id = reader.text()?;
        let is_flexible =
            api.versions.contains(&version) && api.key.request_header_version(version) >= 2;
        let mut body = reader.into_body(is_flexible, ELEMENTS_MAX);
        body.tags()?;
        Ok(Self { api, version, correlation, client_id, body })
    }

    /// The response to an unknown version of ApiVersions, from which the client chooses another.
    pub(crate) fn downgrade(&self) -> Option<Result<Frame>> {
        let response = || supported().with_error_code(ResponseError::UnsupportedVersion.code());
        (!self.api.versions.contains(&self.version)).then(|| response().frame(self.correlation, 0))
    }
}

impl Decode for () {
    fn decode(_: &mut Reader, _: i16) -> Result<Self> {
        Ok(())
    }
}

async fn versions(_: &Context, (): ()) -> ApiVersionsResponse {
    supported()
}

fn supported() -> ApiVersionsResponse {
    let range = |api: &Api| {
        // Older versions of librdkafka compress only if Produce is advertised from version 0.
        let min = if api.key == ApiKey::Produce { 0 } else { *api.versions.start() };
        let range = ApiVersion::default().with_api_key(api.key as i16);
        range.with_min_version(min).with_max_version(*api.versions.end())
    };
    ApiVersionsResponse::default().with_api_keys(APIS.iter().map(range).collect())
}

fn decodes<R: Decode, F>(
    _: impl Fn(&'static Context, R) -> F,
    it: &mut Reader,
    version: i16,
) -> bool {
    R::decode(it, version).is_ok()
}

impl<R: Encodable + HeaderVersion> Encode for R {
    fn frame(self, correlation: i32, version: i16) -> Result<Frame> {
        let failed = |error| Error::Other(format!("cannot encode the response: {error}"));
        let mut out = Vec::<u8>::with_capacity(256);
        out.put_i32(correlation);
        out.put_bytes(0, usize::from(R::header_version(version) > 0));
        self.encode(&mut out, version).map_err(failed)?;
        Ok(vec![out.into()])
    }
}
