//! The Raft transport between controllers: one private request, whose body names the call and its recipient.

use std::sync::Arc;
use std::time::Duration;

use openraft::error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::Empty;
use remoting::clock;
use remoting::pool::{Pool, successful};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::absence::Absences;
use super::{Member, Members, NodeId, Types};

/// The code under which controllers talk. RocketMQ has none near it.
pub(crate) const CODE: i32 = 11_014;
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) group: String,
    pub(super) to: To,
    pub(super) asked: Asked,
}

/// Who is meant. Somebody else at the same address refuses.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum To {
    Name(String),
    Id(NodeId),
}

/// Who a controller is, and the index of the last entry of its log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) id: NodeId,
    pub(super) last: Option<u64>,
    /// It is the only voter of its log.
    #[serde(default)]
    pub(super) is_alone: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Asked {
    Hello,
    Vote(VoteRequest<NodeId>),
    Append(AppendEntriesRequest<Types>),
    Install(Box<InstallSnapshotRequest<Types>>),
}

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

type Answer<T, E> = Result<T, RPCError<NodeId, Member, E>>;

impl Link {
    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    async fn ask<T, E>(&self, asked: Asked, option: &RPCOption) -> Answer<T, E>
    where
        T: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
    {
        match self.links.ask(To::Id(self.to), &self.address, asked, option.hard_ttl()).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(RemoteError::new(self.to, error).into()),
            // `NetworkError` would be tried again at once, for as long as the other is away.
            Err(error) => Err(Unreachable::new(&error).into()),
        }
    }
}

impl RaftNetwork<Types> for Link {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Answer<AppendEntriesResponse<NodeId>, RaftError<NodeId>> {
        self.ask(Asked::Append(request), &option).await
    }

    async fn install_snapshot(
        &mut self,
        request: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> Answer<InstallSnapshotResponse<NodeId>, RaftError<NodeId, InstallSnapshotError>> {
        self.ask(Asked::Install(Box::new(request)), &option).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<NodeId>,
        option: RPCOption,
    ) -> Answer<VoteResponse<NodeId>, RaftError<NodeId>> {
        self.ask(Asked::Vote(request), &option).await
    }
}
