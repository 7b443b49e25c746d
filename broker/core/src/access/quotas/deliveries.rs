//! Applies the rates of groups and teams to the messages that consumers get.
//!
//! The group is empty for a Kafka consumer whose group is not known.

use std::time::Duration;

use auth::quota::{Metered, Of, Rules};
use protocol::name::is_system_group;
use protocol::reply::{Refusal, ReplyCode};

pub use super::meters::Portion;
use super::meters::{Rate, Spent};
use super::rules;
use crate::broker::Broker;

/// A request that has just begun to wait wakes this much later, and one millisecond earlier after
/// each lost turn. The queues and members of a group therefore take turns.
const HANDICAP_MS: u64 = 32;

/// The reason why the group has to wait for more messages.
pub fn spent(broker: &Broker, group: &str, topic: &str) -> Option<Spent> {
    let rules = rules(broker)?;
    let mut limited = rates(&rules, group, topic).filter(Rate::is_limited);
    limited.find_map(|rate| broker.quotas.ledger.lock().meters.check(rate, broker.running()).err())
}

/// Whether a quota limits the deliveries of any group.
pub fn has_limits(broker: &Broker) -> bool {
    rules(broker).is_some_and(|rules| {
        let of_teams = rules.teams().iter().map(|team| &team.quota);
        rules.single().chain(of_teams).any(|quota| {
            let of_group =
                quota.messages.or(quota.bytes).filter(|_| quota.name.starts_with("Group:"));
            of_group.or(quota.delivered_messages).or(quota.delivered_bytes).is_some()
        })
    })
}

/// The limits of the group's next delivery.
pub fn portion(broker: &Broker, group: &str, topic: &str) -> Portion {
    let Some(rules) = rules(broker) else { return Portion::UNLIMITED };
    let limited = rates(&rules, group, topic).filter(Rate::is_limited);
    let portions = limited.map(|rate| broker.quotas.ledger.lock().meters.portion(rate));
    portions.fold(Portion::UNLIMITED, Portion::within)
}

/// Waits until the group may get more messages.
pub async fn turn(broker: &Broker, group: &str, topic: &str) {
    let mut handicap_ms = HANDICAP_MS;
    while let Some(spent) = spent(broker, group, topic) {
        tokio::time::sleep(spent.wait + Duration::from_millis(handicap_ms)).await;
        handicap_ms = handicap_ms.saturating_sub(1);
    }
}

/// Like [`turn`], but fails after `most`.
pub async fn turn_within(
    broker: &Broker,
    group: &str,
    topic: &str,
    most: Duration,
) -> Result<(), Refusal> {
    let is_late = tokio::time::timeout(most, turn(broker, group, topic)).await.is_err();
    let spent = if is_late { spent(broker, group, topic) } else { None };
    spent.map_or(Ok(()), |spent| Err(Refusal::new(ReplyCode::FlowControl, spent.to_string())))
}

/// Counts messages that the group got.
pub fn given(broker: &Broker, group: &str, topic: &str, messages: usize, bytes: usize) {
    let Some(rules) = rules(broker) else { return };
    for rate in rates(&rules, group, topic) {
        let counts = [messages as u64, bytes as u64];
        broker.quotas.ledger.lock().meters.take(rate, counts, broker.running());
    }
}

fn rates<'a>(rules: &'a Rules, group: &'a str, topic: &'a str) -> impl Iterator<Item = Rate<'a>> {
    let of_group = rules.find(Of::Group, group).filter(|_| !group.is_empty());
    let of_group = of_group.map(|quota| Rate {
        of: Metered::Group,
        name: group,
        messages: quota.messages,
        bytes: quota.bytes,
    });

    // All teams share the groups of tools, so the topic decides for them.
    let by_topic = group.is_empty() || is_system_group(group);
    let teams = rules.teams().iter().filter(move |team| {
        if by_topic { team.part(topic).is_some() } else { team.has_group(group) }
    });
    of_group.into_iter().chain(teams.map(|team| Rate {
        of: Metered::TeamDeliveries,
        name: &team.quota.name,
        messages: team.quota.delivered_messages,
        bytes: team.quota.delivered_bytes,
    }))
}
