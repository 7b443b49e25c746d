//! The information that a runner gives about flows. The HTTP API returns these types as JSON.

use events::event::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a flow in the whole cluster.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    pub state: State,
    /// The distinct reasons for which tasks wait.
    pub waiting: Vec<String>,
    /// The age of the oldest message that a task has not processed.
    pub lag_seconds: f64,
    /// The number of source messages that are not processed, including those that the source's filter will skip.
    pub lag_messages: i64,
    pub state_bytes: u64,
    /// False if a broker lacks the conditional group append. The flow then runs at least once.
    pub exactly_once: bool,
    /// What an outside source promises about repeated and lost events.
    pub source_promise: Option<&'static str>,
    /// The names of the outside targets that get each event exactly once.
    pub exact_targets: Vec<String>,
    #[serde(flatten)]
    pub counts: Counts,
    /// The counts of each step since the types of the steps last changed. The list is empty unless `exactlyOnce` is true.
    pub steps: Vec<StepCounts>,
    /// The counts of each target. The list is empty unless `exactlyOnce` is true.
    pub targets: Vec<TargetCounts>,
    pub tasks: Vec<TaskStatus>,
}

/// The numbers of events of one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct StepCounts {
    /// The number of the step, starting at 1.
    pub step: usize,
    #[serde(rename = "in")]
    pub input: u64,
    #[serde(rename = "out")]
    pub output: u64,
    pub dead: u64,
}

/// The numbers of events of one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct TargetCounts {
    pub name: String,
    pub written: u64,
    pub dead: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FlowState")]
pub enum State {
    /// No proxy has taken over some of the tasks since the flow was saved.
    Starting,
    Running,
    Waiting,
    Paused,
}

/// The state of one task.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FlowTask")]
pub struct TaskStatus {
    /// For example `source/orders/broker-a/0`, `state/1/15` or `target/db/broker-a`.
    pub name: String,
    /// The broker group that holds the task's checkpoint.
    pub home: String,
    /// The proxy that took over the task last.
    pub proxy: Option<String>,
    pub waiting: Option<String>,
    pub lag_seconds: f64,
    pub state_bytes: u64,
    pub watermark_ms: Option<i64>,
    pub positions: Vec<QueuePosition>,
    /// Set if the task reads an outside source. It then has no `positions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<PartitionStatus>,
}

/// The progress of a task in one partition of an outside source, as of its last commit.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FlowPartition")]
pub struct PartitionStatus {
    pub partition: String,
    /// The position as people read it.
    pub position: Option<String>,
    /// The number of unread events, if the source knows it.
    pub backlog: Option<u64>,
    /// Whether the task had read everything that the server had.
    pub at_end: bool,
}

/// The progress of a task in one queue.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FlowPosition")]
pub struct QueuePosition {
    pub topic: String,
    pub broker: String,
    pub queue: i32,
    /// The offset of the next message to process.
    pub offset: i64,
    /// The offset after the last message of the queue.
    pub end: i64,
}

/// Numbers of events. Only committed work is counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Counts {
    /// Source messages that entered the steps.
    pub read: u64,
    /// Events that were stored in a target topic or accepted by another target.
    pub written: u64,
    /// Dead letters, including late events.
    pub dead: u64,
    /// Dead letters of events that came after their watermark.
    pub late: u64,
    /// Messages that retention deleted before they were read, with `onGap: skip`.
    pub skipped: u64,
}

impl Counts {
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            read: self.read.saturating_sub(earlier.read),
            written: self.written.saturating_sub(earlier.written),
            dead: self.dead.saturating_sub(earlier.dead),
            late: self.late.saturating_sub(earlier.late),
            skipped: self.skipped.saturating_sub(earlier.skipped),
        }
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.read += other.read;
        self.written += other.written;
        self.dead += other.dead;
        self.late += other.late;
        self.skipped += other.skipped;
    }
}

/// The metrics of the tasks of one flow that run in this proxy.
#[derive(Debug, Clone)]
pub struct Metrics {
    pub flow: String,
    /// The counts since this process started.
    pub counts: Counts,
    pub tasks: usize,
    pub waiting_tasks: usize,
    pub lag_seconds: f64,
    pub state_bytes: u64,
}

/// An event that a step or a target could not process.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetter {
    /// The place in the dead-letter topic, as `BROKER/OFFSET`.
    pub id: String,
    pub stored_ms: i64,
    #[serde(flatten)]
    pub failure: Failure,
    /// The event as it entered the step or the target. Use `Event::to_json`, which keeps numbers exact.
    #[serde(skip)]
    pub event: Event,
}

/// The place and the cause of a dead letter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Failure {
    /// The number of the step, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<usize>,
    /// The type of the step, or `source` or `target`.
    pub kind: String,
    /// The name of the target that refused the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The topic that refused the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// `error`, `late` or `future`.
    pub cause: String,
    pub reason: String,
    /// The source message as `TOPIC/BROKER/QUEUE/OFFSET`. The results of windows and timers have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// The index of the step at which a redrive continues.
    pub resume: usize,
    /// The kinds and hashes of the flow's steps at the time of the failure. It is absent if `resume` is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outline: Option<String>,
    /// Whether the event was too large to be stored whole. A redrive cannot process such a dead letter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

impl Failure {
    /// An error of a part of the flow that is not a step.
    pub(crate) fn of(kind: &str, reason: impl ToString) -> Self {
        let (kind, cause) = (kind.to_owned(), "error".to_owned());
        Self { kind, cause, reason: reason.to_string(), ..Self::default() }
    }

    pub(crate) fn of_target(target: &str, reason: impl ToString) -> Self {
        Self { target: Some(target.to_owned()), ..Self::of("target", reason) }
    }

    pub(crate) fn of_topic(topic: &str, reason: impl ToString) -> Self {
        Self { topic: Some(topic.to_owned()), ..Self::of("target", reason) }
    }
}

/// The result of testing one thing that a flow needs.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FlowCheck")]
pub struct Check {
    /// For example "source topic `orders`".
    pub subject: String,
    pub ok: bool,
    pub detail: String,
    /// Whether `detail` describes a problem with which the flow can run. `ok` is then true.
    pub warning: bool,
    /// The statement, command or setting that solves the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
}
