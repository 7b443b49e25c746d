//! Parent topics, and groups that are bound to them.

use std::sync::Arc;

use broker_state::topics::Topic;
use protocol::body::SubscriptionGroupConfig;
use protocol::perm;
use protocol::reply::{Refusal, ReplyCode};

use crate::broker::Broker;

/// A topic below which there are lite topics.
pub fn parent(broker: &Broker, topic: &str) -> Result<Arc<Topic>, Refusal> {
    let known = broker.topic(topic)?;
    if !known.is_lite() {
        let remark =
            format!("the topic [{topic}] message type not match, message.type is not LITE");
        return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
    }
    Ok(known)
}

/// The same if it may be read.
pub fn readable_parent(broker: &Broker, topic: &str) -> Result<Arc<Topic>, Refusal> {
    let known = parent(broker, topic)?;
    if !perm::may_read(known.config.perm) {
        let remark = format!("the topic [{topic}] peeking message is forbidden");
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    Ok(known)
}

/// A group that consumes lite topics.
pub fn group(broker: &Broker, group: &str) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
    broker.state.groups.get(group).ok_or_else(|| {
        let remark = format!("subscription group [{group}] does not exist");
        Refusal::new(ReplyCode::SubscriptionGroupNotExist, remark)
    })
}
