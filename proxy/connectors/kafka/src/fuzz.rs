//! The entry points of the fuzz targets. Each function returns whether the input was decoded.

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, FetchRequest, FindCoordinatorRequest, ListOffsetsRequest,
    MetadataRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};

use crate::error::Result;
use crate::events::Origin;
use crate::partition::committed_batches;
use crate::position::Position;
use crate::responses::{self, Api, Fetched};

/// Reads the response to a request with the correlation id 1.
pub fn response(key: i16, version: i16, frame: &[u8]) -> bool {
    let frame = Bytes::copy_from_slice(frame);
    match ApiKey::try_from(key) {
        Ok(ApiKey::ApiVersions) => read::<ApiVersionsRequest>(frame, version).is_some(),
        Ok(ApiKey::SaslHandshake) => read::<SaslHandshakeRequest>(frame, version).is_some(),
        Ok(ApiKey::SaslAuthenticate) => read::<SaslAuthenticateRequest>(frame, version).is_some(),
        Ok(ApiKey::Metadata) => read::<MetadataRequest>(frame, version).is_some(),
        Ok(ApiKey::Fetch) => read::<FetchRequest>(frame, version).is_some(),
        Ok(ApiKey::Produce) => read::<ProduceRequest>(frame, version).is_some(),
        Ok(ApiKey::ListOffsets) => read::<ListOffsetsRequest>(frame, version).is_some(),
        Ok(ApiKey::FindCoordinator) => read::<FindCoordinatorRequest>(frame, version).is_some(),
        Ok(ApiKey::OffsetFetch) => read::<OffsetFetchRequest>(frame, version).is_some(),
        Ok(ApiKey::OffsetCommit) => read::<OffsetCommitRequest>(frame, version).is_some(),
        _ => false,
    }
}

/// Converts the record batches of a partition to events.
pub fn batches(records: &[u8]) -> bool {
    let mut position = Position { offset: 0, epoch: -1, topic: 0 };
    convert(Bytes::copy_from_slice(records), &mut position).is_ok() && position.offset > 0
}

fn read<R: Api>(frame: Bytes, version: i16) -> Option<R::Answer> {
    if !R::READABLE.contains(&version) {
        return None;
    }
    responses::read::<R>(frame, version, 1).ok()
}

fn convert(records: Bytes, position: &mut Position) -> Result<()> {
    let mut origin = Origin::new("fuzz", 0, 0);
    for batch in committed_batches(Fetched { records, ..Fetched::default() }, position)? {
        for record in batch.records()? {
            drop(origin.event(record?));
        }
    }
    Ok(())
}
