//! The flows that a runner runs, and the services that it needs from the proxy.

use std::collections::BTreeMap;
use std::fmt;

use backend::Entry;
use connector::{CompiledTarget, SinkError, SnapshotRequest, SourceConnector};
use events::event::Event;
use events::rule::{Start, Target};
use flow::Plan;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// A saved flow.
#[derive(Debug, Clone)]
pub struct Flow {
    pub plan: Plan,
    /// Increases whenever the flow is saved, paused, resumed or reset.
    pub revision: i64,
    pub paused: bool,
    pub identity: Identity,
    /// The site whose flow of the same name does the work. No task runs meanwhile.
    pub follows: Option<String>,
    pub snapshots: Vec<SnapshotRequest>,
    pub skips: Vec<Skip>,
}

/// A user's request to turn events that wait for a target into dead letters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Skip {
    pub target: String,
    /// The subject of the events. Without it, the request is for the events that the target refuses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// By the name of each task of the target, the offset at which its outbox ended when the request was made.
    pub ends: BTreeMap<String, i64>,
}

impl Flow {
    /// Whether the source is a topic or a bus of the flow's cluster.
    pub fn reads_own_cluster(&self) -> bool {
        let source = self.plan.source();
        source.nameserver.is_none() && source.outside.is_none()
    }

    /// Whether the flow has a watermark that follows the times in its events.
    pub(crate) fn has_event_time(&self) -> bool {
        self.plan.stages() > 1 && self.plan.options().has_time_path
    }
}

/// The part of a flow that says where its positions and its state are stored. It is saved with the definition, and only
/// the methods of [`Runner`](crate::Runner) and the retirement of a broker group change it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// Sixteen random hexadecimal digits. A flow that is deleted and created again has a new id.
    pub id: String,
    /// The time of the creation or of the last reset of positions. `latest` refers to this time.
    pub started_ms: i64,
    /// The broker groups that hold the state, and the positions in other clusters and systems.
    pub homes: Vec<String>,
    /// The number of times that the positions were reset.
    pub position_resets: u32,
    /// The position of the last reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reset_to: Option<Start>,
    /// The number of times that the state was discarded.
    pub state_resets: u32,
    /// The broker groups that hold the current state. They are chosen again when the state is discarded.
    pub state_homes: Vec<String>,
    /// The broker groups that are being retired. The flow's output no longer goes to their queues.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retiring: Vec<String>,
    /// Those of them on which the flow has no work left. It treats them as if they did not exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
    /// The number of switches that have moved the work of this flow from one site to another.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub takeovers: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
}

/// The flow of another site whose work a flow continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lineage {
    pub id: String,
    /// The numbers of position resets of that flow and of this one, at the switch.
    pub resets: u32,
    pub own_resets: u32,
}

impl Identity {
    /// The home of a source task whose queue is not on a broker group of this cluster.
    pub fn home_of(&self, task: &str) -> &String {
        &self.homes[protocol::flows::hash(&[task.as_bytes()]) as usize % self.homes.len()]
    }

    /// The id and the number of position resets by which other systems know the flow. A switch keeps them.
    pub fn lineage(&self) -> (&str, u32) {
        match &self.lineage {
            Some(it) => (&it.id, it.resets + self.position_resets.saturating_sub(it.own_resets)),
            None => (&self.id, self.position_resets),
        }
    }
}

/// Whether a target is a topic or a bus of this cluster, so that a commit can include its messages.
pub fn is_inside(target: &Target) -> bool {
    target.kind == "bus" || target.kind == "rocketmq" && !target.config.contains_key("nameserver")
}

pub(crate) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// The settings of the proxy that concern flows.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The first part of this proxy's member id.
    pub proxy_id: String,
    /// The maximum number of threads that run steps.
    pub threads: usize,
    /// The limit of one flow's state in this proxy. A flow's own `stateBytesMax` can only lower it.
    pub state_bytes_max: u64,
    /// The size limit of a message body.
    pub body_bytes_max: usize,
}

/// An event in the form in which a bus stores it.
#[derive(Debug)]
pub struct BusMessage {
    pub topic: String,
    /// The key that selects the queue.
    pub key: Option<String>,
    pub entry: Entry,
}

/// The services that a runner needs from the event bridge. Only [`Host::pause`] and [`Host::follows`] may send
/// requests to brokers, because step threads call the other methods.
pub trait Host: Send + Sync {
    /// Returns the topic of a bus, or `None` if the bus does not exist.
    fn bus_topic(&self, bus: &str) -> Option<String>;

    /// Validates an event against the schemas of a bus and encodes it. A missing bus is a retryable error, and an invalid
    /// event is a permanent one.
    fn bus_message<'a>(
        &'a self,
        bus: &'a str,
        event: Event,
    ) -> BoxFuture<'a, Result<BusMessage, SinkError>>;

    /// Compiles a target of the flow named `flow`, with the current values of its API destination.
    fn compile_target(&self, flow: &str, target: &Target) -> Result<CompiledTarget, String>;

    /// The types of outside sources.
    fn sources(&self) -> &'static [SourceConnector];

    /// Pauses a flow on all proxies, because one of its functions cannot be interrupted. Users see `reason`.
    fn pause<'a>(&'a self, flow: &'a Flow, reason: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// Whether a flow has begun to follow another site, even if this proxy has not been told yet.
    fn follows<'a>(&'a self, _flow: &'a Flow) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(false))
    }
}

impl fmt::Debug for dyn Host + '_ {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Host")
    }
}
