//! Registers this proxy in a consumer group on each broker, and selects the member that owns a
//! queue.
//!
//! A broker removes a member when its connection closes, so the other members notice a crashed
//! proxy immediately.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::{Backend, Failed};
use protocol::body::{
    ConsumeType, ConsumerData, GetConsumerListByGroupResponseBody, HeartbeatData, MessageModel,
};
use protocol::fnv;
use protocol::frame::Command;
use protocol::header::client::{GetConsumerListByGroup, UnregisterClient};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::Notify;
use tracing::debug;

use super::liveness::{Heartbeat, Member, WorkerGroup};
use crate::migration::MEMBER_ID_SUFFIX;

/// How often the registration with a broker is repeated.
const REGISTER_PERIOD: Duration = Duration::from_secs(10);
/// The time that other proxies get to stop their tasks for reassigned queues after a proxy has
/// joined the group.
const HANDOVER: Duration = Duration::from_millis(2500);

/// This proxy's view of its group. All maps are keyed by broker name.
#[derive(Debug)]
pub struct Membership {
    member: Arc<Member>,
    /// The sorted ids of the live members, from the broker's last response.
    members: HashMap<String, Vec<String>>,
    /// The earliest time at which this proxy may start work on a queue that was reassigned to it.
    takeover_at: HashMap<String, Instant>,
    registered_at: BTreeMap<String, Instant>,
    /// The heartbeat exchanges. One exists only for a broker on which the group has more than one
    /// proxy.
    heartbeats: HashMap<String, Heartbeat>,
}

impl Membership {
    pub fn new(
        backend: Arc<Backend>,
        group: WorkerGroup,
        proxy_id: &str,
        shutdown: Shutdown,
    ) -> Self {
        let id = format!("{proxy_id}@{:08x}{MEMBER_ID_SUFFIX}", rand::random::<u32>());
        Self {
            member: Arc::new(Member { backend, group, id, changed: Notify::new(), shutdown }),
            members: HashMap::new(),
            takeover_at: HashMap::new(),
            registered_at: BTreeMap::new(),
            heartbeats: HashMap::new(),
        }
    }

    /// Registers with a broker and refreshes its member list. Returns false if the list cannot be
    /// fetched.
    pub async fn join_group(&mut self, broker: &str) -> bool {
        let member = &self.member;
        let now = clock::instant();
        let is_listed = self.members.get(broker).is_some_and(|ids| ids.contains(&member.id));
        let registered_at = self.registered_at.get(broker);
        let is_recent = registered_at.is_some_and(|at| now.duration_since(*at) < REGISTER_PERIOD);
        if (!is_listed || !is_recent) && register(member, broker).await.is_ok() {
            self.registered_at.insert(broker.to_owned(), now);
        }

        let mut ids = match fetch_members(member, broker).await {
            Ok(ids) => ids,
            Err(failed) => {
                debug!(broker, %failed, "cannot get the group's members from a broker");
                return false;
            }
        };

        if ids.len() > 1 {
            let heartbeat = self.heartbeats.entry(broker.to_owned());
            heartbeat.or_insert_with(|| Heartbeat::start(member, broker)).retain_live(&mut ids);
        } else {
            self.heartbeats.remove(broker);
        }

        let before = self.members.insert(broker.to_owned(), ids.clone()).unwrap_or_default();
        // A new member changes the owners of queues, and the previous owners must stop first.
        if ids.len() > 1 && ids.iter().any(|id| !before.contains(id)) {
            self.takeover_at.insert(broker.to_owned(), now + HANDOVER);
        }
        true
    }

    /// The id under which brokers list this proxy.
    pub fn id(&self) -> &str {
        &self.member.id
    }

    /// The sorted ids of the live members on a broker, as of the last [`Self::join_group`].
    pub fn members(&self, broker: &str) -> &[String] {
        self.members.get(broker).map_or(&[], Vec::as_slice)
    }

    /// Whether this proxy owns the queue at `index` in the topic of `task`. The queue is on
    /// `broker`.
    pub(super) fn is_owner(&self, broker: &str, task: &str, index: usize) -> bool {
        self.members.get(broker).and_then(|ids| owner(ids, task, index)) == Some(&self.member.id)
    }

    /// Whether the previous owners of a broker's queues have had time to stop.
    pub fn may_take_over(&self, broker: &str) -> bool {
        self.takeover_at.get(broker).is_none_or(|at| clock::instant() >= *at)
    }

    /// Stops the heartbeats to brokers that are no longer in use.
    pub(super) fn retain_heartbeats(&mut self, is_used: impl Fn(&str) -> bool) {
        self.heartbeats.retain(|broker, _| is_used(broker));
    }

    /// Resolves when the heartbeats of a member have stopped or resumed.
    pub async fn changed(&self) {
        self.member.changed.notified().await;
    }

    /// Unregisters from all brokers.
    pub async fn leave(&mut self) {
        let request = UnregisterClient {
            client_id: self.member.id.clone(),
            producer_group: None,
            consumer_group: Some(self.member.group.name.to_owned()),
        };

        for broker in std::mem::take(&mut self.registered_at).into_keys() {
            // If the request fails, the broker removes the member when the connection closes.
            let _ = self.member.backend.ask(&broker, &request, Vec::new()).await;
        }
        self.members.clear();
        self.heartbeats.clear();
    }
}

async fn register(member: &Member, broker: &str) -> Result<(), Failed> {
    let consumer = ConsumerData {
        group_name: member.group.name.to_owned(),
        consume_type: ConsumeType::Actively,
        message_model: MessageModel::Clustering,
        ..ConsumerData::default()
    };
    let body = HeartbeatData {
        client_id: member.id.clone(),
        consumer_data_set: vec![consumer],
        ..HeartbeatData::default()
    };

    let command = Command::request(RequestCode::Heartbeat.to_wire(), &protocol::header::Empty {});
    let command = command.with_body(json::write(&body, Dialect::Standard));
    member.backend.command(broker, command).await.map(|_| ())
}

/// Returns the ids of the group's members on a broker, sorted so that all proxies see the same
/// order.
async fn fetch_members(member: &Member, broker: &str) -> Result<Vec<String>, Failed> {
    let request = GetConsumerListByGroup { consumer_group: member.group.name.to_owned() };
    let (_, reply) = member.backend.ask(broker, &request, Vec::new()).await?;
    let list: GetConsumerListByGroupResponseBody =
        json::read(&reply.body).map_err(|error| Failed::Unreadable(error.to_string()))?;
    let mut ids = list.consumer_id_list;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}

/// Assigns a task's queues round-robin, starting at a member that the FNV-1a hash of the task's
/// name selects.
///
/// Do not change this algorithm: proxies of different releases share tasks during an upgrade.
fn owner<'m>(members: &'m [String], task: &str, index: usize) -> Option<&'m String> {
    let hash = fnv::hash64(fnv::separated([task.as_bytes()]));
    // The low bits of an FNV hash depend on few input bits, so higher bits are mixed in.
    let first = (hash ^ hash >> 29) as usize;
    members.get(first.wrapping_add(index).checked_rem(members.len())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_are_shared_evenly() {
        let members: Vec<String> = ["p1", "p2", "p3"].map(str::to_owned).into();
        for task in ["a", "b", "c", "default"] {
            let of = |member: &str| {
                (0..8).filter(|index| owner(&members, task, *index).unwrap() == member).count()
            };
            let mut counts = members.iter().map(|member| of(member)).collect::<Vec<_>>();
            counts.sort_unstable();
            assert_eq!(counts, [2, 3, 3]);
        }
        assert_eq!(owner(&[], "a", 0), None);
    }

    #[test]
    fn the_owners_of_queues_never_change() {
        let members: Vec<String> = (0..1009).map(|id| id.to_string()).collect();
        for (task, index, expected) in
            [("a", 0, "342"), ("orders%audit", 0, "979"), ("orders%audit", 3, "982")]
        {
            assert_eq!(owner(&members, task, index).unwrap(), expected, "{task}");
        }
    }
}
