//! The connections of a broker to the controllers.

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use auth::Credentials;
use protocol::body::{BrokerReplicasInfo, ReplicasInfo};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::controller::{
    CHECK_CODE, ElectMaster, GetMetaDataReply, HANDS_OVER, INCARNATION, KEEPS_IN_SYNC, LEAVES,
    MASTER_INCARNATION,
};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode as Code;
use remoting::clock;
use remoting::outbox::{Chunk, ReplyTo};
use remoting::pool::{Failed, Pool, read_reply, successful};
use remoting::process::Shutdown;
use remoting::tls::Connector;
use tokio::sync::Notify;
use tracing::warn;

use crate::replica::Replica;

/// A heartbeat goes out so often, and one more at once when there is news.
pub(super) const BEAT: Duration = Duration::from_millis(500);
/// How long a controller may take to answer.
pub(super) const ANSWER: Duration = Duration::from_secs(1);
/// The same for what the controllers have to agree on.
pub(super) const AGREEMENT: Duration = Duration::from_secs(5);
/// A master takes messages again if the switch that was announced has not come in this time.
const SWITCH_WITHIN: Duration = Duration::from_secs(2);

/// Who this broker is, and whom it listens to.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `controllerAddr`: `host:port` of each.
    pub controllers: Vec<String>,
    pub cluster: String,
    pub group: String,
    /// Where clients reach this broker.
    pub address: String,
    /// The root of the store, which keeps the id that the controllers have given.
    pub root: PathBuf,
    /// `allAckInSyncStateSet`: every member of the in-sync set has every acknowledged message.
    pub all_acknowledge: bool,
    /// `controllerHeartBeatTimeoutMills`: silent for so long, it counts as gone.
    pub timeout: Duration,
    /// `brokerElectionPriority`: the lower wins among equals.
    pub priority: i32,
    /// What requests are signed with.
    pub credentials: Option<Credentials>,
}

/// The controllers, and which of them leads.
pub(super) struct Links {
    pub(super) settings: Settings,
    pub(super) pool: Arc<Pool>,
    pub(super) news: Arc<Notify>,
    pub(super) leader: Option<String>,
    told: bool,
    /// Whether controllers are told that this broker is about to end.
    pub(super) leaves: bool,
    /// The random number that identifies this run of the process.
    incarnation: String,
    /// The code under which the broker obtained its id, if the store has kept it.
    pub(super) check_code: Option<String>,
}

/// A broker group as the controllers describe it.
pub(super) struct GroupInfo {
    pub(super) replicas: ReplicasInfo,
    /// The master's id was elected for another process than this one.
    pub(super) elected_another_process: bool,
}

impl Links {
    pub(super) fn new(
        settings: &Settings,
        replica: Replica,
        tls: Option<Connector>,
        shutdown: &Shutdown,
    ) -> Self {
        let news = replica.news.clone();
        let wake = news.clone();
        let pool = Pool::serving(shutdown.clone(), move |request, out| {
            if request.fields.get(HANDS_OVER) == Some("true") {
                out.later(hand_over(replica.clone(), ReplyTo::new(&request)));
            } else {
                // Whatever else a controller says by itself is a reason to ask.
                wake.notify_one();
            }
        });
        let pool = pool.with_tls(tls).signing_as(settings.credentials.clone());
        let settings = settings.clone();
        let pool = Arc::new(pool);
        let incarnation = RandomState::new().hash_one(0).to_string();
        let leader = None;
        let check_code = None;
        Self { settings, pool, news, leader, told: false, leaves: false, incarnation, check_code }
    }

    pub(super) async fn leader(&mut self) -> Option<String> {
        if self.leader.is_none() {
            for address in &self.pool.names.current(&self.settings.controllers) {
                let asked = self.pool.ask_plain(
                    address,
                    Code::ControllerGetMetadataInfo,
                    Vec::new(),
                    ANSWER,
                );
                let Ok(reply) = asked.await else { continue };
                let Ok(known) = reply.fields.read::<GetMetaDataReply>() else { continue };
                self.leader = known.controller_leader_address.filter(|address| !address.is_empty());
                if self.leader.is_some() {
                    self.told = false;
                    break;
                }
            }
        }
        if self.leader.is_none() && !self.told {
            let controllers = self.settings.controllers.join(";");
            warn!(
                controllers,
                "no controller is reachable, or the controllers have no leader; retrying"
            );
            self.told = true;
        }
        self.leader.clone()
    }

    pub(super) async fn ask<R: protocol::request::Request>(
        &mut self,
        request: &R,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        self.send::<R>(Command::request(R::CODE.to_wire(), request).with_body(body), timeout).await
    }

    /// Like [`Self::ask`], for a request with further fields.
    pub(super) async fn send<R: protocol::request::Request>(
        &mut self,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        let reply = self.call(self.marked(command), timeout).await?;
        read_reply::<R>(reply)
    }

    /// Says what kind of broker asks.
    pub(super) fn marked(&self, mut command: Command<'static>) -> Command<'static> {
        command.fields =
            command.fields.with(KEEPS_IN_SYNC, "true").with(INCARNATION, &self.incarnation);
        if let Some(code) = &self.check_code {
            command.fields = command.fields.with(CHECK_CODE, code);
        }
        if self.leaves {
            command.fields = command.fields.with(LEAVES, "true");
        }
        command
    }

    async fn call(
        &mut self,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        let Some(leader) = self.leader().await else {
            return Err(Failed::Unreadable("the controllers have no leader".to_owned()));
        };
        let reply = self.pool.call(&leader, command, timeout).await;
        let not_leader = ReplyCode::ControllerNotLeader.to_wire();
        if reply.as_ref().map_or(true, |reply| reply.code == not_leader) {
            self.leader = None;
        }
        Ok(reply?)
    }

    /// What the controllers have agreed on for this broker's group, if they know it.
    pub(super) async fn replicas(&mut self) -> Option<ReplicasInfo> {
        Some(self.group().await?.replicas)
    }

    /// The same with the process that was elected.
    pub(super) async fn group(&mut self) -> Option<GroupInfo> {
        let name = self.settings.group.clone();
        let names = json::write(&[&name], Dialect::Fastjson);
        let code = Code::ControllerGetSyncStateData.to_wire();
        let command = Command::request(code, &Empty {}).with_body(names);
        let reply = self.call(command, ANSWER).await.and_then(successful).ok()?;
        let mut info = json::read::<BrokerReplicasInfo>(&reply.body).ok()?;
        let elected = reply.fields.get(MASTER_INCARNATION);
        Some(GroupInfo {
            replicas: info.replicas_info_table.remove(&name)?,
            elected_another_process: elected.is_some_and(|it| it != self.incarnation),
        })
    }

    /// Has a master elected, unless there is one that stays.
    pub(super) async fn elect(&mut self, id: i64, timeout: Duration) -> Result<(), Failed> {
        self.ask_for_master(id, false, timeout).await
    }

    /// Has this member of the in-sync set made master.
    pub(super) async fn designate(&mut self, id: i64) -> Result<(), Failed> {
        self.ask_for_master(id, true, AGREEMENT).await
    }

    async fn ask_for_master(
        &mut self,
        id: i64,
        designate_elect: bool,
        timeout: Duration,
    ) -> Result<(), Failed> {
        let request = ElectMaster {
            cluster_name: self.settings.cluster.clone(),
            broker_name: self.settings.group.clone(),
            broker_id: id,
            designate_elect,
            invoke_time: Some(clock::now_ms()),
        };
        match self.ask(&request, Vec::new(), timeout).await {
            Err(error) if !refused_with(&error, ReplyCode::ControllerMasterStillExist) => {
                Err(error)
            }
            _ => Ok(()),
        }
    }
}

/// Answers a controller that announces a switch.
async fn hand_over(replica: Replica, to: ReplyTo) -> Chunk {
    if let Some(leader) = replica.leader() {
        leader.hand_over(SWITCH_WITHIN).await;
    }
    let mut chunk = Chunk::default();
    chunk.answer(to, Command::reply(&Empty {}));
    chunk
}

/// Whether the group has a replica with this id.
pub(super) fn lists(group: &ReplicasInfo, id: i64) -> bool {
    let mut all = group.in_sync_replicas.iter().chain(&group.not_in_sync_replicas);
    all.any(|replica| replica.broker_id == id)
}

pub(super) fn refused_with(error: &Failed, code: ReplyCode) -> bool {
    matches!(error, Failed::Refused { code: it, .. } if *it == code.to_wire())
}
