//! Selects the Produce requests of one connection that can be served together.
//!
//! librdkafka sends one request for each partition. Served in turn, each would wait for a flush or
//! a round trip to the replicas of its own. Requests for different partitions have no order, so
//! they share that wait.

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;

use crate::context::Decode as _;
use crate::handlers::{Handlers, Request};
use crate::produce::Produce;

const REQUESTS_MAX: usize = 64;

/// Removes the complete Produce requests that follow `first` from `input`, up to one that repeats a
/// partition. A request that cannot be decoded stays, and fails in its turn.
pub(crate) fn take_followers(
    first: &Request,
    input: &mut BytesMut,
    handlers: &dyn Handlers,
) -> Vec<Request> {
    let mut followers = Vec::new();
    if first.key != ApiKey::Produce || next_produce(input).is_none() {
        return followers;
    }
    let Some(mut taken) = partitions(first) else { return followers };

    while followers.len() + 1 < REQUESTS_MAX
        && let Some(frame) = next_produce(input)
        && let Ok(request) = handlers.read(Bytes::copy_from_slice(frame))
        && let Some(own) = partitions(&request)
        && own.iter().all(|partition| taken.binary_search(partition).is_err())
    {
        input.advance(size_of::<u32>() + frame.len());
        followers.push(request);
        taken.extend(own);
        taken.sort();
    }
    followers
}

/// The first frame without its length, if it is a complete Produce request.
fn next_produce(input: &[u8]) -> Option<&[u8]> {
    let (length, rest) = input.split_first_chunk()?;
    let frame = rest.get(..u32::from_be_bytes(*length) as usize)?;
    frame.starts_with(&(ApiKey::Produce as i16).to_be_bytes()).then_some(frame)
}

/// The hashes of a request's partitions, sorted. A collision only ends the selection.
fn partitions(request: &Request) -> Option<Vec<u64>> {
    let produce = Produce::decode(&mut request.body.clone(), request.version).ok()?;
    let mut hashes = Vec::from_iter(produce.partition_hashes());
    hashes.sort_unstable();
    Some(hashes)
}
