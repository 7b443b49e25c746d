//! Limits the queues of a team's topics.

use std::sync::Arc;

use auth::quota::{Part, Rules, Team};
use broker_state::topics::Topic;
use protocol::body::TopicConfig;
use protocol::internal::is_of_group;
use protocol::reply::{Refusal, ReplyCode};

use super::ledger::QueueCounts;
use super::rules;
use crate::broker::Broker;

/// The queues that a topic with this configuration has on one broker group.
pub fn of_config(config: &TopicConfig) -> u64 {
    config.read_queue_nums.max(config.write_queue_nums).max(0).unsigned_abs().into()
}

fn of_topic(topic: &Topic) -> u64 {
    let led = topic.mapping.as_ref().map_or(0, |mapping| mapping.led_queues().count());
    of_config(&topic.config).max(led as u64)
}

/// How many of a topic's queues count for a team. The first queue for the retries or the dead
/// letters of a group is free, so that a team at its limit can still consume.
fn counted(team: &Team, topic: &str, queues: u64) -> u64 {
    match team.part(topic) {
        Some(Part::Named) => queues,
        Some(Part::Derived) if is_of_group(topic) => queues.saturating_sub(1),
        _ => 0,
    }
}

/// Whether the queues of a topic can count against the limit of a team.
pub(super) fn is_limited(team: &Team, topic: &str) -> bool {
    team.quota.queues.is_some() && counted(team, topic, u64::MAX) > 0
}

/// Refuses to give topics these numbers of queues, if a team would then have more than before and
/// more than its limit.
pub fn check(broker: &Broker, wanted: &[(&str, u64)]) -> Result<(), Refusal> {
    let Some(rules) = rules(broker) else { return Ok(()) };
    for (index, team) in rules.teams().iter().enumerate() {
        let mut before = 0;
        let mut after = 0;
        for (topic, queues) in wanted.iter().filter(|(topic, _)| is_limited(team, topic)) {
            let known = broker.state.topics.made(topic).map_or(0, |known| of_topic(&known));
            before += counted(team, topic, known);
            after += counted(team, topic, *queues);
        }
        if after <= before {
            continue;
        }

        let elsewhere = broker.quotas.ledger.lock().elsewhere(&team.quota.name).queues;
        let used = count(broker, &rules)[index].saturating_add(elsewhere);
        team.check_queues(used, after - before)
            .map_err(|error| Refusal::new(ReplyCode::QuotaExceeded, error.to_string()))?;
    }
    Ok(())
}

/// The queues of each team on this broker, in the order of the rules.
pub(super) fn count(broker: &Broker, rules: &Arc<Rules>) -> Vec<u64> {
    let generation = broker.state.topics.generation();
    let mut known = broker.quotas.queues.lock();
    if known.generation != generation || !Arc::ptr_eq(&known.rules, rules) {
        let topics = broker.state.topics.all();
        let of_team = |team: &Team| {
            topics.iter().map(|topic| counted(team, &topic.name, of_topic(topic))).sum::<u64>()
        };
        let counts = rules.teams().iter().map(of_team).collect();
        *known = QueueCounts { generation, rules: rules.clone(), counts };
    }
    known.counts.clone()
}
