//! Lets only one protocol consume in a group at a time.
//!
//! Kafka's consumers and RocketMQ's do not divide the queues among each other, and would overwrite
//! each other's offsets. Those that came first keep the group. If both have begun at once, Kafka's
//! keep it. The members of a share group pop, so they can share a group with other consumers.

use broker_state::pops::PopSubscription;
use protocol::attributes::directs_messages;
use protocol::body::{MessageModel, SubscriptionGroupConfig};
use protocol::reply::{Refusal, ReplyCode};
use protocol::{broadcast, name};
use remoting::clock;

use crate::broker::Broker;

/// A consumer that pops may send no heartbeat, so it counts for this long after its last request.
const POPPING_MS: i64 = 10_000;

/// Refuses a pull, a pop or a commit of RocketMQ's consumers.
#[inline]
pub fn admit_rocketmq(broker: &Broker, group: &str) -> Result<(), Refusal> {
    if !broker.grpc_consumers.has_partition_owners(group) {
        return Ok(());
    }
    let remark =
        format!("Kafka consumers use the group `{group}`; stop them, or use another group");
    Err(Refusal::new(ReplyCode::NoPermission, remark))
}

/// Refuses a join or a commit of Kafka's consumers.
pub fn admit_kafka(broker: &Broker, group: &str) -> Result<(), Refusal> {
    refuse_directed(broker, group)?;
    let now_ms = clock::now_ms();
    let is_free = broker.grpc_consumers.has_partition_owners(group)
        || broker.clients.member_connections(group).is_empty()
            && !broker.grpc_consumers.has_grpc_members(group)
            && !broker.state.pops.of_group(group).iter().any(|pops| is_popping(pops, now_ms));
    if is_free {
        return Ok(());
    }

    let remark = format!(
        "consumers of another protocol use the group `{group}`; stop them and wait until their \
         messages are acknowledged or visible again, or use another group.id"
    );
    Err(Refusal::new(ReplyCode::IllegalOperation, remark))
}

/// Refuses Kafka's consumers in a group that broadcasts or has lanes, because they would ignore that.
pub(crate) fn refuse_directed(broker: &Broker, group: &str) -> Result<(), Refusal> {
    if !broker.state.groups.get(group).is_some_and(|config| directs_messages(&config.attributes)) {
        return Ok(());
    }
    let remark = format!(
        "the group `{group}` broadcasts or has lanes, which Kafka's consumers do not support; use \
         another group.id"
    );
    Err(Refusal::new(ReplyCode::IllegalOperation, remark))
}

/// Refuses a pull that would ignore the lanes or the model of its group.
#[cold]
pub(crate) fn admit_pull(
    broker: &Broker,
    config: &SubscriptionGroupConfig,
    topic: &str,
) -> Result<(), Refusal> {
    let group = &config.group_name;
    let model = broker.clients.subscription(group, topic).map(|(model, _)| model);
    // Clients pull their retries even if they pop everything else.
    let remark = if name::retry_group(topic).is_some() {
        return Ok(());
    } else if !broadcast::is_on(&config.attributes) {
        format!(
            "the group `{group}` has lanes, which need consumers that pop; use a gRPC client, or \
             `mqadmin setConsumeMode -m POP`"
        )
    } else if model != Some(MessageModel::Broadcasting) {
        format!("the group `{group}` broadcasts; give this client the message model BROADCASTING")
    } else {
        return Ok(());
    };
    Err(Refusal::new(ReplyCode::NoPermission, remark))
}

fn is_popping(subscription: &PopSubscription, now_ms: i64) -> bool {
    let popped_ms = subscription.last_request.lock().at_ms;
    now_ms - popped_ms < POPPING_MS
        || subscription.wait_queues.waiting() > 0
        || subscription.pop_queues().iter().any(|queue| queue.ledger.lock().is_blocked(now_ms, 0))
}
