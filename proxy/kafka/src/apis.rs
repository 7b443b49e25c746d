//! The table of requests, their headers, and ApiVersions.

use std::ops::RangeInclusive;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_core::context::{Decode, Encode, Frame};
use kafka_core::handlers::Request;
use kafka_core::{fetch, produce};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};
use kafka_wire::{Error, Reader, Result};

use crate::context::Context;
use crate::{
    acls, administration, configs, groups, list_offsets, metadata, old_versions, sasl, share,
    transactions,
};

/// Limit (Kafka): Topics, partitions and other elements in all arrays of a request.
const ELEMENTS_MAX: usize = 100_000;

type Serve = fn(&Context, Reader, i32) -> BoxFuture<'_, Result<Frame>>;

pub(crate) struct Api {
    key: ApiKey,
    name: &'static str,
    versions: RangeInclusive<i16>,
    /// Returns the frame of the response to the request with this correlation id.
    pub(crate) serve: Serve,
    /// Only decodes the request.
    pub(crate) check: fn(&mut Reader, i16) -> bool,
}

/// Encodes a response, with the function of [`old_versions`] that its row names.
macro_rules! frame {
    ($response:expr, $correlation:expr, $version:expr) => {
        $response.frame($correlation, $version)
    };
    ($response:expr, $correlation:expr, $version:expr, $old:ident) => {
        old_versions::frame($response, $correlation, $version, old_versions::$old)
    };
}

macro_rules! apis {
    (
        core { $($core_key:ident $core_versions:expr => $module:ident | $serve:expr,)* }
        $($key:ident $versions:expr => $handler:path $(| $old:ident)?,)*
    ) => {
        static APIS: &[Api] = &[
            $(Api {
                key: ApiKey::$core_key,
                name: stringify!($core_key),
                versions: $core_versions,
                serve: $serve,
                check: |reader, version| $module::$core_key::decode(reader, version).is_ok(),
            },)*
            $(Api {
                key: ApiKey::$key,
                name: stringify!($key),
                versions: $versions,
                serve: |context, mut reader, correlation| Box::pin(async move {
                    let request = Decode::decode(&mut reader, context.version)?;
                    let response = $handler(context, request).await;
                    frame!(response, correlation, context.version $(, $old)?)
                }),
                check: |reader, version| decodes($handler, reader, version),
            },)*
        ];
    };
}

apis! {
    // `kafka-core` decodes these requests and encodes their responses, so that this work is
    // optimized.
    core {
        Produce 3..=11 => produce | |_, _, _| unreachable!("a connection serves these together"),
        Fetch 4..=17 => fetch | |context, body, id| fetch::serve(&context.core, body, id),
    }
    ListOffsets 0..=9 => list_offsets::list | list_offsets,
    OffsetForLeaderEpoch 2..=4 => crate::epoch_offsets::answer,
    Metadata 0..=12 => metadata::metadata,
    FindCoordinator 0..=6 => metadata::find_coordinator,
    OffsetCommit 0..=9 => groups::commit_offsets | offset_commit,
    OffsetFetch 0..=9 => groups::fetch_offsets | offset_fetch,
    OffsetDelete 0..=0 => groups::delete_offsets,
    JoinGroup 0..=9 => groups::join,
    SyncGroup 0..=5 => groups::sync,
    Heartbeat 0..=4 => groups::heartbeat,
    LeaveGroup 0..=5 => groups::leave,
    DescribeGroups 0..=5 => groups::descriptions::describe,
    ListGroups 0..=5 => groups::list,
    DeleteGroups 0..=2 => groups::delete,
    ShareFetch 1..=2 => share::fetch,
    ShareAcknowledge 1..=2 => share::acknowledge,
    ConsumerGroupHeartbeat 0..=1 => groups::heartbeats::consumer,
    ConsumerGroupDescribe 0..=1 => groups::descriptions::describe_consumers,
    ShareGroupHeartbeat 1..=1 => groups::heartbeats::share,
    ShareGroupDescribe 1..=1 => groups::descriptions::describe_shares,
    SaslHandshake 0..=1 => sasl::handshake,
    ApiVersions 0..=4 => versions,
    CreateTopics 0..=7 => administration::create_topics | create_topics,
    DeleteTopics 0..=6 => administration::delete_topics | delete_topics,
    DeleteRecords 0..=2 => administration::delete_records,
    InitProducerId 0..=5 => transactions::init_producer,
    AddPartitionsToTxn 0..=3 => transactions::add_partitions,
    AddOffsetsToTxn 0..=4 => transactions::add_offsets,
    TxnOffsetCommit 0..=4 => transactions::commit_offsets,
    EndTxn 0..=4 => transactions::end,
    ListTransactions 0..=1 => transactions::list,
    DescribeTransactions 0..=0 => transactions::describe,
    DescribeProducers 0..=0 => transactions::describe_producers,
    DescribeAcls 0..=3 => acls::describe | describe_acls,
    CreateAcls 0..=3 => acls::create | create_acls,
    DeleteAcls 0..=3 => acls::delete | delete_acls,
    DescribeConfigs 0..=4 => configs::describe | describe_configs,
    AlterConfigs 0..=2 => configs::replace,
    SaslAuthenticate 0..=2 => sasl::authenticate,
    CreatePartitions 0..=3 => administration::create_partitions,
    IncrementalAlterConfigs 0..=1 => configs::alter,
    DescribeLogDirs 0..=4 => crate::log_dirs::describe | describe_log_dirs,
    DescribeClientQuotas 0..=1 => crate::quotas::describe,
    AlterClientQuotas 0..=1 => crate::quotas::alter,
    DescribeUserScramCredentials 0..=0 => crate::scram_users::describe,
    AlterUserScramCredentials 0..=0 => crate::scram_users::alter,
    DescribeCluster 0..=1 => metadata::describe_cluster,
    ListConfigResources 0..=1 => crate::config_resources::list,
    DescribeShareGroupOffsets 0..=1 => crate::share::offsets::describe,
    AlterShareGroupOffsets 0..=0 => crate::share::offsets::alter,
    DeleteShareGroupOffsets 0..=0 => crate::share::offsets::delete,
}

/// Reads the header of a frame without its length.
pub(crate) fn read(frame: Bytes) -> Result<Request> {
    let mut reader = Reader::new(frame, false);
    let key = reader.i16()?;
    let version = reader.i16()?;
    let correlation = reader.i32()?;

    let api = APIS.iter().find(|api| api.key as i16 == key);
    let api = api.filter(|api| api.versions.contains(&version) || api.key == ApiKey::ApiVersions);
    let api = api.ok_or_else(|| {
        Error::Other(format!("version {version} of the request {key} is not supported"))
    })?;

    let client_id = reader.text()?;
    let is_flexible =
        api.versions.contains(&version) && api.key.request_header_version(version) >= 2;
    let mut body = reader.into_body(is_flexible, ELEMENTS_MAX);
    body.tags()?;
    Ok(Request { key: api.key, name: api.name, version, correlation, client_id, body })
}

/// The row for the key of a request that [`read`] has returned.
pub(crate) fn row(key: ApiKey) -> &'static Api {
    APIS.iter().find(|api| api.key == key).expect("the request was found in the table")
}

/// The response to an unknown version of ApiVersions, from which the client chooses another.
pub(crate) fn downgrade(request: &Request) -> Option<Result<Frame>> {
    if request.key != ApiKey::ApiVersions || row(request.key).versions.contains(&request.version) {
        return None;
    }
    let response = supported().with_error_code(ResponseError::UnsupportedVersion.code());
    Some(response.frame(request.correlation, 0))
}

/// The body of ApiVersions, which names the client's library from version 3.
#[derive(Default)]
struct Software {
    name: String,
    version: String,
}

impl Decode for Software {
    fn decode(reader: &mut Reader, version: i16) -> Result<Self> {
        if version < 3 {
            return Ok(Self::default());
        }
        // The names are only shown, so a client is also served without them.
        let name = reader.string().unwrap_or_default();
        Ok(Self { name, version: reader.string().unwrap_or_default() })
    }
}

async fn versions(context: &Context, software: Software) -> ApiVersionsResponse {
    context.session.profile.lock().set_software(&software.name, &software.version);
    supported()
}

fn supported() -> ApiVersionsResponse {
    let range = |api: &Api| {
        // Old versions of librdkafka compress only if Produce is advertised from version 0.
        let min = if api.key == ApiKey::Produce { 0 } else { *api.versions.start() };
        let range = ApiVersion::default().with_api_key(api.key as i16);
        range.with_min_version(min).with_max_version(*api.versions.end())
    };
    ApiVersionsResponse::default().with_api_keys(APIS.iter().map(range).collect())
}

fn decodes<R: Decode, F>(
    _: impl Fn(&'static Context, R) -> F,
    reader: &mut Reader,
    version: i16,
) -> bool {
    R::decode(reader, version).is_ok()
}
