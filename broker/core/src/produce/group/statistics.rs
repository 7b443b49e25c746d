//! Counts a stored group for the metrics and for the catalogue.

use broker_state::metrics::traffic::Uncounted;
use protocol::body::catalog::ProducerKind;
use protocol::flows::is_of_flows;
use store::Batch;

use super::Group;
use super::encode::{Pushed, Runs};
use crate::discovery;
use crate::discovery::tally::{Pending, Producer};
use crate::produce::counters::count;

/// Updates the shared counters of a topic once for each run of its messages.
pub(super) fn count_traffic(runs: Runs, pushed: &[Pushed<'_>], batch: &Batch) {
    let mut all = pushed.iter().zip(batch.entries().map(|stored| u64::from(stored.size)));
    for (topic, length) in runs {
        let mut uncounted = Uncounted::default();
        let mut messages = 0;
        let mut bytes = 0;
        for (message, size) in all.by_ref().take(length) {
            if let Some(timers) = &message.waits_in {
                count(timers, 1, 1, size);
                timers.traffic.add(message.kind, size);
            } else {
                uncounted.add(&topic.traffic, message.kind, 1, size);
                messages += 1;
                bytes += size;
            }
        }
        uncounted.count(&topic.traffic);
        count(&topic, messages, messages, bytes);
    }
}

/// Counts the types of a stored group for the catalogue.
pub(super) fn discover(group: &Group<'_>, pushed: &[Pushed<'_>], now_ms: i64) {
    let Group { broker, messages, .. } = *group;
    if !broker.config.load().discovery {
        return;
    }
    let producer = match group.principal() {
        _ if messages.last().is_some_and(|last| is_of_flows(last.topic)) => {
            Producer(ProducerKind::Cluster, b"")
        }
        Some(user) if !user.is_member() => Producer(ProducerKind::User, user.name().as_bytes()),
        _ => Producer(ProducerKind::Address, b""),
    };

    let mut types = Pending::new(group.remote().ip());
    let mut topic = "";
    let mut is_of_users = false;
    for (message, added) in messages.iter().zip(pushed) {
        if std::mem::replace(&mut topic, message.topic) != message.topic {
            types.change_topic();
            is_of_users = discovery::is_of_users(topic);
        }
        if is_of_users {
            types.add(topic, added.labels, producer, added.queue_id, message.body.len());
        }
    }
    broker.discovery.stored(&broker.discovery.tallies.here(), &types, now_ms);
}
