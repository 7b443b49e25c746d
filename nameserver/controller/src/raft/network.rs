//! The Raft transport between controllers: one private request, whose body names the call and its recipient.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::Empty;
use remoting::clock;
use remoting::pool::{Pool, successful};
use serde::de::DeserializeOwned;
use tracing::{info, warn};

use super::Members;
use super::absence::Absences;
use super::chunks::{self, CHUNK_BYTES_MAX};
use super::messages::{AppendReply, Asked, Envelope, Hello, Reply, To};
use super::types::{Member, NodeId, Snapshot, Types, Vote};

/// The code under which controllers talk. RocketMQ has none near it.
pub(crate) const CODE: i32 = 11_014;
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Links {
    pub(super) members: Members,
    pub(super) pool: Arc<Pool>,
    pub(super) absences: Mutex<Absences>,
}

impl Links {
    pub(super) async fn hello(&self, name: &str) -> Result<Hello, Failed> {
        let address = self.members.all.get(name).map_or("", String::as_str);
        self.ask(To::Name(name.to_owned()), address, Asked::Hello, HELLO_TIMEOUT).await
    }

    /// Calls a controller, and logs the start and the end of its absence.
    async fn ask<T: DeserializeOwned>(
        &self,
        to: To,
        address: &str,
        asked: Asked,
        timeout: Duration,
    ) -> Result<T, Failed> {
        let answer = self.call(to, address, asked, timeout).await;
        match &answer {
            Ok(_) if self.absences.lock().answered(address) => {
                info!(address, "a controller is responding again");
            }
            Err(error) if self.absences.lock().failed(address, clock::instant()) => {
                warn!(address, %error, "a controller is not responding");
            }
            _ => {}
        }
        answer
    }

    async fn call<T: DeserializeOwned>(
        &self,
        to: To,
        address: &str,
        asked: Asked,
        timeout: Duration,
    ) -> Result<T, Failed> {
        let envelope = Envelope { group: self.members.group.clone(), to, asked };
        let body = serde_json::to_vec(&envelope).map_err(|error| Failed(error.to_string()))?;
        let request = Command::request(CODE, &Empty {}).with_body(body);
        let reply = self.pool.call(address, request, timeout).await;
        let reply = reply.map_err(|error| Failed(error.to_string()))?;
        let reply = successful(reply).map_err(|error| Failed(error.to_string()))?;
        serde_json::from_slice(&reply.body).map_err(|error| Failed(error.to_string()))
    }
}

/// Why another controller did not answer.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Failed(String);

pub(super) struct Link {
    links: Arc<Links>,
    to: NodeId,
    address: String,
}

impl RaftNetworkFactory<Types> for Arc<Links> {
    type Network = Link;

    async fn new_client(&mut self, to: NodeId, member: &Member) -> Link {
        let address = self.members.all.get(&member.name).unwrap_or(&member.address).clone();
        Link { links: self.clone(), to, address }
    }
}

impl Link {
    /// Every failure is `Unreachable`: openraft would repeat a `NetworkError` at once, for as long as the other is away.
    async fn ask<T: DeserializeOwned>(
        &self,
        asked: Asked,
        option: &RPCOption,
    ) -> Result<T, Unreachable<Types>> {
        let asking = self.links.ask(To::Id(self.to), &self.address, asked, option.hard_ttl());
        let reply: Reply<T> = asking.await.map_err(|error| Unreachable::<Types>::new(&error))?;
        reply.map_err(Unreachable::from_string)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        let reply: AppendReply = self.ask(Asked::Append(request), &option).await?;
        let invalid = || Unreachable::<Types>::from_string("a conflict before the first entry");
        Ok(reply.into_result(previous, last).ok_or_else(invalid)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let asked = Asked::Vote { vote: request.vote, last_log_id: request.last_log_id };
        Ok(self.ask(asked, &option).await?)
    }

    /// After a failure, openraft sends the whole snapshot again.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sending = async {
            let mut reply: Option<SnapshotResponse<Types>> = None;
            for chunk in chunks::split(vote, &snapshot, CHUNK_BYTES_MAX) {
                let asked = Asked::Install(Box::new(chunk));
                let follower: SnapshotResponse<Types> = self.ask(asked, &option).await?;
                if reply.insert(follower).vote > vote {
                    break;
                }
            }
            reply.ok_or_else(|| Unreachable::<Types>::from_string("the snapshot is empty"))
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            reply = sending => Ok(reply?),
        }
    }
}
