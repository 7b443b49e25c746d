//! Records who uses a group. Only a group that Kafka clients alone have used expires; see
//! `broker::kafka_groups::expiry`.

use std::sync::Arc;

use broker_state::events::Event;
use protocol::body::SubscriptionGroupConfig;
use protocol::broadcast;
use protocol::level::Feature;
use protocol::reply::Refusal;
use remoting::clock;

use crate::broker::Broker;

/// Like [`Broker::group`], for a Kafka client. A group that it creates expires when it is idle.
pub fn for_kafka(broker: &Broker, group: &str) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
    if let Some(config) = broker.known_group(group)
        && broker.state.expiring_groups.get(group).is_none()
    {
        return Ok(config);
    }

    let _serial = broker.kafka_offsets.lock();
    let config = broker.find_or_create_group(group, Some(Event::GroupExpires(group.to_owned())))?;
    restart_idle_time(broker, group)?;
    Ok(config)
}

/// The caller holds `kafka_offsets`, so that no count of the earlier idle time follows.
pub fn restart_idle_time(broker: &Broker, group: &str) -> Result<(), Refusal> {
    let groups = &broker.state.expiring_groups;
    groups.set_used(group, broker.running());

    if !broker.follows && groups.get(group).is_some_and(|usage| usage.idle_ms > 0) {
        broker.record(&[Event::GroupIdle { group: group.to_owned(), idle_ms: 0 }])?;
    }
    Ok(())
}

/// Keeps a group for ever, because an operator or a client of another protocol uses it.
#[inline]
pub fn keep(broker: &Broker, group: &str) {
    if broker.follows || broker.state.expiring_groups.get(group).is_none() {
        return;
    }

    // Consumers must not fail because the log takes no records. The next snapshot has the change.
    let event = Event::GroupKept(group.to_owned());
    if broker.record(std::slice::from_ref(&event)).is_err() {
        broker.state.apply(&event, clock::now_ms());
    }
}

/// Makes a group ordered if a client has created it, and a FIFO topic is the first that it reads. Returns its settings.
pub fn for_fifo_topic(
    broker: &Broker,
    config: Arc<SubscriptionGroupConfig>,
) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
    let groups = &broker.state.groups;
    let group = config.group_name.as_str();
    if config.consume_message_orderly || broker.follows || !groups.is_automatic(group) {
        return Ok(config);
    }

    let _deciding = broker.deciding.lock();
    let is_unused = broker.state.offsets.topics_of(group).is_empty();
    if let Some(current) = groups.get(group).filter(|_| is_unused && groups.is_automatic(group)) {
        let ordered =
            SubscriptionGroupConfig { consume_message_orderly: true, ..(*current).clone() };
        broker.record(&[Event::Group(ordered)])?;
    }
    groups.set_automatic(group, false);
    Ok(groups.get(group).unwrap_or_else(|| config.clone()))
}

/// Makes an unused group broadcast if a client has created it here, and returns whether it did. The group broadcasts on
/// other brokers, but is older than this one.
pub fn for_broadcast(broker: &Broker, group: &str) -> Result<bool, Refusal> {
    let groups = &broker.state.groups;
    let _deciding = broker.deciding.lock();
    let is_new = groups.is_automatic(group)
        && broker.state.offsets.topics_of(group).is_empty()
        && broker.store.level().allows(Feature::Broadcasting);
    let Some(current) = groups.get(group).filter(|_| is_new) else { return Ok(false) };

    let mut config = (*current).clone();
    config.attributes.insert(broadcast::MODEL.to_owned(), broadcast::BROADCASTING.to_owned());
    broker.record(&[Event::Group(config)])?;
    groups.set_automatic(group, false);
    groups.forget_switch_time(group);
    Ok(true)
}
