//! The answer of `GET /v1/topics/{topic}/messages/{id}/trace`.

use api_types::dead_letters::ConsumerName;
use schemars::JsonSchema;
use serde::Serialize;

use super::messages::Message;

/// The history of one message in the groups, rules and flows that the user may see.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageTrace {
    /// The message, with the first 512 bytes of its body.
    pub(crate) message: Message,
    /// The present state of the message in each group, rule target and flow.
    pub(crate) consumers: Vec<TraceConsumer>,
    /// The recorded steps, oldest first. Brokers record when a group consumed a message only if the topic has `recordDeliveries`.
    pub(crate) timeline: Vec<TraceStep>,
    /// The parts of the history that could not be read.
    pub(crate) warnings: Vec<String>,
}

/// The state of a message in one consumer.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TraceConsumer {
    #[serde(flatten)]
    pub(crate) consumer: ConsumerName,
    pub(crate) state: TraceState,
    /// The number of recorded delivery attempts.
    pub(crate) attempts: Option<i64>,
    /// The number of messages that the consumer must read in this queue before this one.
    pub(crate) ahead: Option<i64>,
    /// The time of the next attempt.
    pub(crate) next_attempt_ms: Option<i64>,
    /// The filter of a group or the observation behind its state, the reason why a rule does not match, or the last error.
    pub(crate) detail: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TraceState {
    /// The consumer has not reached the message.
    Waiting,
    /// A member has received the message and has not acknowledged it.
    InFlight,
    /// The group has consumed the message, the target has accepted it, or the flow has processed it.
    Consumed,
    /// The consumer's offset is past the message, but it may have skipped it. For a group, `detail` has the reason.
    Passed,
    /// The consumer's filter or pattern excludes the message.
    Filtered,
    /// A delivery has failed, and another one will follow.
    Retrying,
    /// The message is a dead letter.
    Dead,
    /// The message was a dead letter, and was purged.
    Purged,
    /// The group is broadcasting, so each of its instances has a state of its own.
    Broadcast,
    Unknown,
}

/// One recorded step.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TraceStep {
    pub(crate) at_ms: i64,
    pub(crate) kind: StepKind,
    /// The consumer, unless the step belongs to the message itself.
    pub(crate) consumer: Option<ConsumerName>,
    pub(crate) attempt: Option<i64>,
    pub(crate) took_ms: Option<i64>,
    /// The HTTP status with which a target answered.
    pub(crate) status: Option<u16>,
    /// The address of the producer, the position of the stored message, or an error.
    pub(crate) detail: Option<String>,
    /// The consumer and the outcome of a recorded delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delivery: Option<TraceDelivery>,
}

/// A delivery that a topic with `recordDeliveries` has recorded.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TraceDelivery {
    pub(crate) client: String,
    /// It is empty if the consumer has named no user.
    pub(crate) user: String,
    pub(crate) outcome: DeliveryOutcome,
}

#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum DeliveryOutcome {
    /// The consumer has not answered yet.
    Open,
    /// The consumer pulls, so it acknowledges no single messages.
    Pulled,
    Acknowledged,
    /// The consumer has asked for a later delivery.
    Returned,
    /// The message was given back untried.
    Released,
    /// The invisible time has ended without an answer.
    Expired,
    /// The message has become a dead letter.
    Dead,
}

impl From<protocol::body::DeliveryOutcome> for DeliveryOutcome {
    fn from(outcome: protocol::body::DeliveryOutcome) -> Self {
        use protocol::body::DeliveryOutcome as Stored;
        match outcome {
            Stored::Open => Self::Open,
            Stored::Pulled => Self::Pulled,
            Stored::Acknowledged => Self::Acknowledged,
            Stored::Returned => Self::Returned,
            Stored::Released => Self::Released,
            Stored::Expired => Self::Expired,
            Stored::Dead => Self::Dead,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StepKind {
    /// The producer created the message. The time is from the producer's clock.
    Sent,
    /// The delay of the message ends. The time may be in the future.
    Due,
    /// The message entered its topic.
    Stored,
    /// A member of a group received the message. Without `delivery`, it has not acknowledged it.
    Received,
    /// A target accepted the message.
    Delivered,
    /// A delivery failed.
    Failed,
    /// A delivery was postponed, because the target was at its limit or its circuit breaker was open.
    Postponed,
    /// The message became available to the group again.
    Retried,
    Dead,
    Redriven,
}
