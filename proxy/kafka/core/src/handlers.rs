//! The work that a connection leaves to the crate `kafka`.

use std::sync::Arc;

use backend::append::AppendError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use kafka_wire::Reader;
use protocol::kafka::stored_batch::Prepared;

use crate::context::{Context, Frame};
use crate::detours::Use;
use crate::error::Refusal;
use crate::producers::{Sequence, Verdict};
use crate::topics::{Target, Topic};

/// The table of requests, SASL and transactions, for one connection.
pub trait Handlers: std::fmt::Debug + Send + Sync {
    /// Reads the header of a frame without its length. Fails if the request or its version is not
    /// supported.
    fn read(&self, frame: Bytes) -> kafka_wire::Result<Request>;

    /// The response to an unknown version of ApiVersions, or `None` for any other request.
    fn downgrade(&self, request: &Request) -> Option<kafka_wire::Result<Frame>>;

    /// Decodes the body of a request that [`Self::read`] has returned, and returns the response.
    fn serve(
        &self,
        context: Arc<Context>,
        key: ApiKey,
        body: Reader,
        correlation: i32,
    ) -> BoxFuture<'static, kafka_wire::Result<Frame>>;

    /// Fails with `NotLeaderOrFollower` if the client should now be sent to the partition's leader;
    /// see [`crate::detours`].
    fn redirect(&self, topic: &Topic, partition: i32, kind: Use) -> Result<(), Refusal>;

    /// The address of a slave in this server's rack that is in sync, unless the master is there too.
    fn near_replica(&self, group: &str) -> Option<String>;

    /// The node in another rack that a consumer there should now be sent to.
    fn preferred_node(&self, topic: &Topic, partition: i32, rack: &str) -> Option<i32>;

    /// Answers a SASL message that has no header.
    fn authenticate(
        &self,
        context: Arc<Context>,
        token: Bytes,
    ) -> BoxFuture<'static, Result<String, Refusal>>;

    /// Stores consecutive batches of an open transaction outside their partition. Returns the
    /// verdicts for the first of them, and at least one. An error applies to all.
    fn stage<'a>(
        &self,
        context: Arc<Context>,
        target: Target<'a>,
        transactional_id: &'a str,
        batches: &'a [StagedBatch<'a>],
    ) -> BoxFuture<'a, Result<Vec<Verdict>, AppendError>>;
}

/// The header of a request, and its undecoded body.
#[derive(Debug)]
pub struct Request {
    pub key: ApiKey,
    pub name: &'static str,
    pub version: i16,
    pub correlation: i32,
    pub client_id: String,
    pub body: Reader,
}

/// A batch of an open transaction.
#[derive(Debug)]
pub struct StagedBatch<'a> {
    pub sequence: Sequence,
    /// The batch as it was sent.
    pub bytes: &'a Bytes,
    pub prepared: &'a Prepared,
    /// The size of its messages in an append at cluster level 1, and otherwise 0.
    pub converted_bytes: usize,
}
