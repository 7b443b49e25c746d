//! The controller's request handlers, with the codes and remarks that stock brokers and tools know.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::{Mode, signature};
use protocol::body::{
    BrokerMemberGroup, BrokerReplicasInfo, ElectMasterResponseBody, ReplicaIdentity, ReplicasInfo,
    SyncStateSet,
};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::controller::{
    AlterSyncStateSet, AlterSyncStateSetReply, ApplyBrokerId, ApplyBrokerIdReply, CHECK_CODE,
    CleanControllerBrokerData, ELECTS_UNCLEAN, ElectMaster, ElectMasterReply, GetMetaDataReply,
    GetNextBrokerId, GetNextBrokerIdReply, GetReplicaInfo, GetReplicaInfoReply,
    HeartbeatToControllerReply, INCARNATION, INTACT, KEEPS_IN_SYNC, LEAVES, MASTER_INCARNATION,
    REPEATED, REPORTED_IN, RegisterBrokerToController, RegisterBrokerToControllerReply, UNVERIFIED,
};
use protocol::header::route::BrokerHeartbeat;
use protocol::java_properties;
use protocol::json::{self, Dialect};
use protocol::level::LevelReport;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode as Code;
use remoting::audit;
use remoting::connection::Session;
use remoting::latency::Latencies;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::Peer;
use remoting::server::Service;
use serde::Serialize;
use tracing::info;

use crate::election::Goal;
use crate::groups::{BrokerId, Change, Group, Refused, Replica};
use crate::liveness::{Beat, Heartbeat, TIMEOUT_MS};
use crate::raft::{CODE, NotAgreed};
use crate::server::{Controller, in_sync};
use crate::{config, duplicates, waits};

type Answer = Result<Command<'static>, Refusal>;

/// Groups one request may ask for.
const NAMES_MAX: usize = 16_000;

/// One connection: a broker, a tool or another controller.
#[derive(Debug)]
pub(crate) struct Connection {
    controller: Arc<Controller>,
    peer: Arc<Peer>,
}

impl Service for Controller {
    type Session = Connection;

    fn open(self: &Arc<Self>, peer: &Arc<Peer>) -> Connection {
        Connection { controller: self.clone(), peer: peer.clone() }
    }
}

impl Session for Connection {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let to = ReplyTo::new(&request);
        let entry =
            self.is_audited(&request).then(|| audit::Entry::of(&request, self.peer.remote.ip()));
        let audited = |answer: Answer| {
            if let Some(entry) = entry {
                entry.ended(&answer);
            }
            answer
        };
        // The level is no secret, and a raise must not depend on the lookup of a user.
        if request.code == Code::GetLevel.to_wire() {
            return put(&mut out.now, to, Ok(LevelReport::stateless_reply()));
        }
        let is_of_user = match self.admit_at_once(&request) {
            Some(Err(refusal)) => return put(&mut out.now, to, audited(Err(refusal))),
            admitted => admitted.is_none(),
        };
        // Heartbeats are many and wait for nobody.
        if request.code == Code::BrokerHeartbeat.to_wire() {
            put(&mut out.now, to, heartbeat(&self.controller, &self.peer, &request));
            return;
        }
        let controller = self.controller.clone();
        let request = request.into_owned();
        let source = self.peer.remote.ip();
        out.later(async move {
            let answering = async {
                if let Some(guard) = controller.guard.as_ref().filter(|_| is_of_user) {
                    let context = controller.access_context(request.fields.get("brokerName"));
                    Box::pin(guard.admit(&request, source, context)).await?;
                }
                answer(&controller, &request).await
            };
            let mut chunk = Chunk::default();
            put(&mut chunk, to, audited(answering.await));
            chunk
        });
    }

    fn flush(&mut self, _: &mut Outbox) {}

    fn closed(&mut self) {
        let mut living = self.controller.living.lock();
        for (group, id) in living.beats.closed(self.peer.id) {
            living.peers.remove(&(group.clone(), id));
            info!(group, id, "a broker has disconnected");
            self.controller.check_master(group);
        }
    }

    fn latencies(&self) -> Option<Arc<Latencies>> {
        Some(self.controller.latencies.clone())
    }
}

impl Connection {
    fn is_audited(&self, request: &Command<'_>) -> bool {
        let changes =
            [Code::UpdateControllerConfig, Code::ControllerElectMaster, Code::CleanBrokerData];
        changes.map(Code::to_wire).contains(&request.code)
            && self.controller.config.load().credentials.is_some()
    }

    /// Returns `None` if the user who has signed the request must be looked up.
    fn admit_at_once(&self, request: &Command<'_>) -> Option<Result<(), Refusal>> {
        let config = self.controller.config.load();
        let (Some(own), Some(guard)) = (&config.credentials, &self.controller.guard) else {
            return Some(Ok(()));
        };
        if config.mode == Mode::Permissive
            && !auth::nameserver::changes_mode(request)
            && signature::signer(request) != Some(own.access_key.as_str())
        {
            self.controller.unsigned.served_remoting(self.peer.remote.ip(), request);
            return Some(Ok(()));
        }
        guard.admit_at_once(request)
    }
}

fn put(chunk: &mut Chunk, to: ReplyTo, answer: Answer) {
    match answer {
        Ok(reply) => chunk.answer(to, reply),
        Err(refusal) => chunk.refuse(to, &refusal),
    }
}

async fn answer(controller: &Controller, request: &Command<'_>) -> Answer {
    if request.code == CODE {
        let answer = controller.agreement.serve(&request.body).await;
        let refused = |error: String| Refusal::new(ReplyCode::SystemError, error);
        return Ok(Command::reply(&Empty {}).with_body(answer.map_err(refused)?));
    }
    let unsupported = || Refusal::unsupported(request.code);
    match Code::from_wire(request.code).ok_or_else(unsupported)? {
        Code::ControllerGetMetadataInfo => Ok(metadata(controller)),
        Code::GetControllerConfig => {
            let reply = Command::reply(&Empty {}).with_body(controller.config.load().text());
            Ok(remoting::peer_clock::report(remoting::tls::expiry::report(reply)))
        }
        Code::UpdateControllerConfig => update_config(controller, request).await,
        Code::ControllerAlterSyncStateSet
        | Code::ControllerElectMaster
        | Code::ControllerRegisterBroker
        | Code::ControllerGetReplicaInfo
        | Code::ControllerGetSyncStateData
        | Code::CleanBrokerData
        | Code::ControllerGetNextBrokerId
        | Code::ControllerApplyBrokerId
            if !controller.agreement.leads() =>
        {
            Err(not_agreed(NotAgreed::NotLeader, ReplyCode::SystemError))
        }
        Code::ControllerAlterSyncStateSet => alter_in_sync(controller, request).await,
        Code::ControllerElectMaster => elect_master(controller, request).await,
        Code::ControllerRegisterBroker => register(controller, request).await,
        Code::ControllerGetReplicaInfo => replica_info(controller, request),
        Code::ControllerGetSyncStateData => in_sync_data(controller, request),
        Code::CleanBrokerData => clean(controller, request).await,
        Code::ControllerGetNextBrokerId => next_id(controller, request),
        Code::ControllerApplyBrokerId => apply_id(controller, request).await,
        _ => Err(unsupported()),
    }
}

fn heartbeat(controller: &Controller, peer: &Arc<Peer>, request: &Command<'_>) -> Answer {
    let header: BrokerHeartbeat = request.fields.read()?;
    let Some(id) = header.broker_id else {
        let remark = "Heart beat with empty brokerId";
        return Err(Refusal::new(ReplyCode::ControllerInvalidRequest, remark));
    };
    let name = header.broker_name;
    let keeps_in_sync = request.fields.get(KEEPS_IN_SYNC) == Some("true");
    let beat = Heartbeat {
        address: header.broker_addr,
        connection: peer.id,
        timeout_ms: header.heartbeat_timeout_mills.unwrap_or(TIMEOUT_MS),
        epoch: header.epoch.unwrap_or(-1),
        end: header.max_offset.unwrap_or(-1),
        confirmed: header.confirm_offset.unwrap_or(0),
        priority: header.election_priority.unwrap_or(i32::MAX),
        keeps_in_sync,
        leaves: leaves(request),
        incarnation: incarnation(request),
        unverified: request.fields.get(UNVERIFIED) == Some("true"),
        intact: request.fields.get(INTACT) == Some("true"),
        reported_in: request.fields.get(REPORTED_IN).and_then(|epoch| epoch.parse().ok()),
    };
    let group = controller.agreement.read(|groups| groups.get(&name).cloned());
    let registered = group.as_ref().and_then(|group| group.replicas.get(&id));
    let has_moved =
        beat.incarnation.is_some() && registered.is_some_and(|it| it.address != beat.address);
    let issued = group.as_ref().map_or(Ok(()), |it| refuse_if_reissued(it, &name, id, request));
    let effect =
        issued.is_ok().then(|| note_heartbeat(controller, peer, &name, id, beat, group.as_ref()));
    let said = Command::reply(&Empty {}).with_remark("Heart beat success");
    if !(keeps_in_sync && controller.agreement.leads()) {
        return Ok(said);
    }
    let Some(group) = group else {
        let remark = format!(
            "the controllers have no record of group {name}, so it has no failover. Stop all brokers of the group \
             and re-register it"
        );
        return Err(Refusal::new(ReplyCode::ControllerBrokerMetadataNotExist, remark));
    };
    issued?;
    if effect == Some(Beat::Duplicate) {
        let remark = format!("another running broker has id {id} of group {name}");
        return Err(Refusal::new(ReplyCode::ControllerBrokerIdInvalid, remark));
    }
    if has_moved {
        let remark = format!("id {id} of group {name} is registered with another address");
        return Err(Refusal::new(ReplyCode::ControllerBrokerNeedToBeRegistered, remark));
    }
    let known = HeartbeatToControllerReply {
        master_broker_id: group.master,
        master_address: group.master_address().map(str::to_owned),
        master_epoch: Some(group.epoch),
        sync_state_set_epoch: Some(group.in_sync_epoch),
    };
    let mut reply = Command::reply(&known).with_remark("Heart beat success");
    if controller.config.load().elect_unclean {
        reply.fields = reply.fields.with(ELECTS_UNCLEAN, "true");
    }
    Ok(reply)
}

fn note_heartbeat(
    controller: &Controller,
    peer: &Arc<Peer>,
    name: &str,
    id: BrokerId,
    beat: Heartbeat,
    group: Option<&Group>,
) -> Beat {
    let led = group.filter(|group| group.is_master(id, beat.incarnation));
    let keeps_in_sync = beat.keeps_in_sync;
    let mut living = controller.living.lock();
    let now = controller.agreement.now();
    let effect = living.beats.beat(name, id, beat.clone(), now);
    match effect {
        Beat::Duplicate => return effect,
        Beat::First => info!(group = name, id, "received the first heartbeat of a broker"),
        Beat::Further => {}
    }
    if let Some(group) = led {
        living.beats.note_limits(name, group, now);
        living.acknowledged.note(name, group, &beat);
    }
    let key = (name.to_owned(), id);
    if keeps_in_sync && living.peers.get(&key).is_none_or(|known| known.id != peer.id) {
        living.peers.insert(key, peer.clone());
    }
    effect
}

/// A broker must not pass for the replica that has its id now, because their logs have different histories.
fn refuse_if_reissued(
    group: &Group,
    name: &str,
    id: BrokerId,
    request: &Command<'_>,
) -> Result<(), Refusal> {
    if !group.has_reissued(id, request.fields.get(CHECK_CODE)) {
        return Ok(());
    }
    let remark = format!("id {id} of group {name} was issued to another broker");
    Err(Refusal::new(ReplyCode::ControllerBrokerIdInvalid, remark))
}

fn incarnation(request: &Command<'_>) -> Option<u64> {
    request.fields.get(INCARNATION)?.parse().ok()
}

fn metadata(controller: &Controller) -> Command<'static> {
    let agreement = &controller.agreement;
    let members = controller.agreement.members();
    let leader = agreement.leader();
    let peers = members.all.iter().map(|(name, address)| format!("{name}:{address};")).collect();
    Command::reply(&GetMetaDataReply {
        group: Some(members.group.clone()),
        controller_leader_id: leader.as_ref().map(|leader| leader.name.clone()),
        controller_leader_address: leader.map(|leader| leader.address),
        is_leader: agreement.leads(),
        peers: Some(peers),
    })
}

async fn alter_in_sync(controller: &Controller, request: &Command<'_>) -> Answer {
    let header: AlterSyncStateSet = request.fields.read()?;
    let body: SyncStateSet = json::read(&request.body).map_err(unreadable)?;
    let name = header.broker_name.unwrap_or_default();
    // A master of ours must be able to drop one member while the controllers do not hear another.
    let keeps_in_sync = request.fields.get(KEEPS_IN_SYNC) == Some("true");
    let is_dead = |id: &&BrokerId| {
        let must_live = |group: &Group| {
            group.replicas.contains_key(id) && !(keeps_in_sync && group.in_sync.contains(id))
        };
        controller.agreement.read(|groups| groups.get(&name).is_none_or(must_live))
            && !controller.may_join(&name, **id)
    };
    if request.fields.get(REPEATED).is_none()
        && let Some(dead) = body.sync_state_set.iter().find(is_dead)
    {
        let remark = format!(
            "Rejecting alter syncStateSet request because the replicas {{{dead}}} don't alive"
        );
        return Err(Refusal::new(ReplyCode::ControllerBrokerNotAlive, remark));
    }
    let change = Change::AlterInSync {
        group: name.clone(),
        master: header.master_broker_id,
        epoch: header.master_epoch.unwrap_or(-1),
        in_sync_epoch: body.sync_state_set_epoch,
        in_sync: body.sync_state_set.clone(),
    };
    let changed = controller.agreement.change(change).await;
    changed.map_err(|error| not_agreed(error, ReplyCode::ControllerAlterSyncStateSetFailed))?;
    info!(group = name, in_sync = ?body.sync_state_set, "the in-sync set has changed");
    let epoch = body.sync_state_set_epoch + 1;
    let reply = AlterSyncStateSetReply { new_sync_state_set_epoch: epoch };
    let body = SyncStateSet { sync_state_set_epoch: epoch, ..body };
    Ok(with_json(Command::reply(&reply), &body))
}

async fn elect_master(controller: &Controller, request: &Command<'_>) -> Answer {
    let header: ElectMaster = request.fields.read()?;
    let leaves = leaves(request);
    let wish = match header.broker_id {
        id if leaves || id == -1 => Goal::Anybody,
        id if header.designate_elect => Goal::Designated(id),
        id => Goal::Asked(id),
    };
    let elected = if leaves {
        controller.dismiss(&header.broker_name, header.broker_id).await
    } else {
        controller.elect(&header.broker_name, wish).await
    };
    let unregistered = ReplyCode::ControllerBrokerNeedToBeRegistered;
    let elected = elected.map_err(|error| match error {
        NotAgreed::Refused(Refused::UnknownGroup(_)) => {
            Refusal::new(unregistered, "Broker hasn't been registered")
        }
        error => not_agreed(error, unregistered),
    })?;
    let group = elected.group;
    let wanted = if let Goal::Designated(id) = wish { Some(id) } else { group.master };
    if group.master.is_none() || group.master != wanted {
        let (code, remark) = if wish == Goal::Anybody {
            let remark = "Old master has down and failed to elect a new broker master";
            (ReplyCode::ControllerMasterNotAvailable, remark)
        } else {
            (ReplyCode::ControllerElectMasterFailed, "Failed to elect a new master")
        };
        let no_member = || {
            let name = &header.broker_name;
            let members = waits::list(&group, &group.in_sync);
            format!(
                "group {name} has no master: no member of its in-sync set is running; start {members}"
            )
        };
        let is_ours = request.fields.get(KEEPS_IN_SYNC) == Some("true");
        let explanation =
            elected.waits.or_else(|| (is_ours && group.master.is_none()).then(no_member));
        return Err(Refusal::new(code, explanation.unwrap_or_else(|| remark.to_owned())));
    }
    let reply = Command::reply(&ElectMasterReply {
        master_broker_id: group.master,
        master_address: group.master_address().map(str::to_owned),
        master_epoch: Some(group.epoch),
        sync_state_set_epoch: Some(group.in_sync_epoch),
    });
    let mut body = ElectMasterResponseBody {
        broker_member_group: None,
        sync_state_set: group.in_sync.clone(),
    };
    if elected.is_new {
        body.broker_member_group = Some(BrokerMemberGroup {
            broker_addrs: group.replicas.iter().map(|(id, it)| (*id, it.address.clone())).collect(),
            broker_name: header.broker_name,
            cluster: group.cluster,
        });
        return Ok(with_json(reply, &body));
    }
    let remark = format!(
        "The old master {} is still alive, not need to elect new master for broker {}",
        group.master.unwrap_or_default(),
        header.broker_name
    );
    let mut reply = with_json(reply, &body).with_remark(remark);
    reply.code = ReplyCode::ControllerMasterStillExist.to_wire();
    Ok(reply)
}

/// Whether the broker that asks is about to end.
fn leaves(request: &Command<'_>) -> bool {
    request.fields.get(LEAVES) == Some("true")
}

async fn register(controller: &Controller, request: &Command<'_>) -> Answer {
    let header: RegisterBrokerToController = request.fields.read()?;
    let name = header.broker_name.unwrap_or_default();
    let id = header.broker_id.unwrap_or(-1);
    let need = |error| not_agreed(error, ReplyCode::ControllerBrokerNeedToBeRegistered);
    let known = || controller.agreement.read(|groups| groups.get(&name).cloned());
    let group = known().ok_or_else(|| need(Refused::UnknownGroup(name.clone()).into()))?;
    let unknown = || need(Refused::UnknownReplica { group: name.clone(), id }.into());
    let Replica { address: registered_at, check_code } =
        group.replicas.get(&id).ok_or_else(unknown)?.clone();
    refuse_if_reissued(&group, &name, id, request)?;
    let incarnation = incarnation(request);
    if let Some(incarnation) = incarnation {
        let address = header.broker_address.as_deref();
        duplicates::refuse_if_taken(controller, &name, id, incarnation, address).await?;
    }
    if let Some(address) = header.broker_address.filter(|address| *address != registered_at) {
        let change = Change::Move { group: name.clone(), id, address };
        controller.agreement.change(change).await.map_err(need)?;
    }
    // A master of ours that starts anew may have less than its replicas: the longest log leads.
    let group = known().unwrap_or(group);
    let was_elected = incarnation.is_some() && group.master_incarnation == incarnation;
    if request.fields.get(KEEPS_IN_SYNC) == Some("true") && group.master == Some(id) && !was_elected
    {
        controller.living.lock().beats.restarted(&name, id);
        controller.elect(&name, Goal::Asked(id)).await.map_err(need)?;
    }
    let group = known().unwrap_or(group);
    let master = group.master.filter(|master| controller.is_alive(&name, *master));
    let reply = RegisterBrokerToControllerReply {
        cluster_name: header.cluster_name,
        broker_name: Some(name),
        master_broker_id: master,
        master_address: master.and_then(|_| group.master_address().map(str::to_owned)),
        master_epoch: master.map(|_| group.epoch),
        sync_state_set_epoch: master.map(|_| group.in_sync_epoch),
    };
    let mut reply = Command::reply(&reply);
    if incarnation.is_some() {
        reply.fields = reply.fields.with(CHECK_CODE, check_code);
    }
    Ok(with_json(reply, &in_sync(&group)))
}

fn replica_info(controller: &Controller, request: &Command<'_>) -> Answer {
    let header: GetReplicaInfo = request.fields.read()?;
    let name = header.broker_name.unwrap_or_default();
    let group = controller.agreement.read(|groups| groups.get(&name).cloned());
    let unknown = || {
        Refusal::new(ReplyCode::ControllerBrokerMetadataNotExist, "Broker metadata is not existed")
    };
    let group = group.ok_or_else(unknown)?;
    let reply = GetReplicaInfoReply {
        master_broker_id: group.master,
        master_address: group.master_address().map(str::to_owned),
        master_epoch: Some(group.epoch),
    };
    Ok(with_json(Command::reply(&reply), &in_sync(&group)))
}

fn in_sync_data(controller: &Controller, request: &Command<'_>) -> Answer {
    let names: BTreeSet<String> = json::read(&request.body).map_err(unreadable)?;
    let mut info = BrokerReplicasInfo::default();
    let mut reply = Command::reply(&Empty {});
    let is_single = names.len() == 1;
    for name in names.into_iter().take(NAMES_MAX) {
        let group = controller.agreement.read(|groups| groups.get(&name).cloned());
        let Some(group) = group else { continue };
        if let Some(elected) = group.master_incarnation.filter(|_| is_single) {
            reply.fields = reply.fields.with(MASTER_INCARNATION, elected.to_string());
        }
        let shown = replicas_info(&name, &group, |id| controller.is_alive(&name, id));
        info.replicas_info_table.insert(name, shown);
    }
    Ok(with_json(reply, &info))
}

fn replicas_info(name: &str, group: &Group, alive: impl Fn(BrokerId) -> bool) -> ReplicasInfo {
    let replicas = group.replicas.iter().map(|(id, replica)| ReplicaIdentity {
        alive: alive(*id),
        broker_address: replica.address.clone(),
        broker_id: *id,
        broker_name: name.to_owned(),
    });
    let (in_sync, not_in_sync) = replicas.partition(|it| group.in_sync.contains(&it.broker_id));
    ReplicasInfo {
        in_sync_replicas: in_sync,
        master_address: group.master_address().map(str::to_owned),
        master_broker_id: group.master,
        master_epoch: group.epoch,
        not_in_sync_replicas: not_in_sync,
        sync_state_set_epoch: group.in_sync_epoch,
    }
}

async fn clean(controller: &Controller, request: &Command<'_>) -> Answer {
    let header: CleanControllerBrokerData = request.fields.read()?;
    let name = header.broker_name;
    let refused =
        |remark: String| Refusal::new(ReplyCode::ControllerInvalidCleanBrokerMetadata, remark);
    let ids = header.broker_controller_ids_to_clean.unwrap_or_default();
    let ids = ids.split(';').map(str::trim).filter(|id| !id.is_empty()).map(str::parse);
    let ids: BTreeSet<BrokerId> = ids.collect::<Result<_, _>>().map_err(|error| {
        refused(format!("Please set the option <brokerControllerIdsToClean> according to the format, exception: {error}"))
    })?;
    if !header.is_clean_living_broker {
        let master =
            controller.agreement.read(|groups| groups.get(&name).and_then(|group| group.master));
        if ids.is_empty() && master.is_some() {
            return Err(refused(format!("Broker {name} is still alive, clean up failure")));
        }
        if let Some(id) = ids.iter().find(|id| controller.is_alive(&name, **id)) {
            return Err(refused(format!(
                "Broker [{name},  {id}] is still alive, clean up failure"
            )));
        }
    }
    let change = Change::Forget { group: name.clone(), ids: ids.clone() };
    controller.agreement.change(change).await.map_err(|error| match error {
        NotAgreed::Refused(_) => {
            refused(format!("Broker {name} is not existed,clean broker data failure."))
        }
        error => not_agreed(error, ReplyCode::SystemError),
    })?;
    let mut living = controller.living.lock();
    for id in ids {
        living.beats.forget(&name, id);
    }
    Ok(Command::reply(&Empty {}))
}

fn next_id(controller: &Controller, request: &Command<'_>) -> Answer {
    let header: GetNextBrokerId = request.fields.read()?;
    let next = controller.agreement.read(|groups| {
        groups.get(header.broker_name.as_deref().unwrap_or_default()).map_or(1, |it| it.next_id)
    });
    Ok(Command::reply(&GetNextBrokerIdReply {
        cluster_name: header.cluster_name,
        broker_name: header.broker_name,
        next_broker_id: Some(next),
    }))
}

async fn apply_id(controller: &Controller, request: &Command<'_>) -> Answer {
    let header: ApplyBrokerId = request.fields.read()?;
    let name = header.broker_name.clone().unwrap_or_default();
    refuse_if_lost(controller, &name)?;
    let change = Change::TakeId {
        cluster: header.cluster_name.clone().unwrap_or_default(),
        group: name,
        id: header.applied_broker_id.unwrap_or(-1),
        check_code: header.register_check_code.unwrap_or_default(),
    };
    let changed = controller.agreement.change(change).await;
    changed.map_err(|error| not_agreed(error, ReplyCode::ControllerBrokerIdInvalid))?;
    Ok(Command::reply(&ApplyBrokerIdReply {
        cluster_name: header.cluster_name,
        broker_name: header.broker_name,
    }))
}

/// The first broker of a group becomes its master, and would displace the master that earlier controllers have elected.
fn refuse_if_lost(controller: &Controller, name: &str) -> Result<(), Refusal> {
    let living = controller.living.lock();
    let now = controller.agreement.now();
    let is_unknown = controller.agreement.read(|groups| groups.get(name).is_none());
    let Some(running) = living.beats.any_with_history(name, now).filter(|_| is_unknown) else {
        return Ok(());
    };
    let remark = format!(
        "the controllers have no record of group {name}, but its broker at {} is running. Stop all brokers of the \
         group and re-register it before you add a broker",
        running.address
    );
    Err(Refusal::new(ReplyCode::SystemError, remark))
}

async fn update_config(controller: &Controller, request: &Command<'_>) -> Answer {
    let text = std::str::from_utf8(&request.body)
        .map_err(|_| Refusal::new(ReplyCode::SystemError, "string2Properties error"))?;
    let changes = java_properties::read(text);
    if changes.is_empty() {
        return Ok(Command::reply(&Empty {}));
    }
    let kept = remoting::blocking::in_place(|| controller.reconfigure(&changes));
    let kept = kept.map_err(|error| match error {
        config::Refused::Protected => Refusal::new(ReplyCode::NoPermission, error.to_string()),
        error => Refusal::new(ReplyCode::InvalidParameter, error.to_string()),
    })?;
    kept.map_err(|error| {
        let remark = format!("the configuration was changed, but cannot be saved: {error}");
        Refusal::new(ReplyCode::SystemError, remark)
    })?;
    Ok(Command::reply(&Empty {}))
}

fn with_json<T: Serialize>(reply: Command<'static>, body: &T) -> Command<'static> {
    // `mqadmin` reads some of these bodies with a parser that wants every key quoted.
    reply.with_body(json::write(body, Dialect::Standard))
}

fn unreadable(error: json::JsonError) -> Refusal {
    let remark = format!("cannot parse the request body: {error}");
    Refusal::new(ReplyCode::SystemError, remark)
}

/// The code stock has for each reason; `other` where that depends on the request.
fn not_agreed(error: NotAgreed, other: ReplyCode) -> Refusal {
    let code = match &error {
        NotAgreed::NotLeader => ReplyCode::ControllerNotLeader,
        NotAgreed::Refused(refused) => match refused {
            Refused::NotMaster { .. } => ReplyCode::ControllerInvalidMaster,
            Refused::OldEpoch { .. } => ReplyCode::ControllerFencedMasterEpoch,
            Refused::OldInSyncEpoch { .. } => ReplyCode::ControllerFencedSyncStateSetEpoch,
            Refused::NoSuchMember(_) => ReplyCode::ControllerInvalidReplicas,
            _ => other,
        },
        NotAgreed::Timeout | NotAgreed::Failed(_) => ReplyCode::SystemError,
    };
    Refusal::new(code, error.to_string())
}
