//! Chooses the lane of a task's output to each queue of a static topic, and changes it without
//! reordering messages.
//!
//! A lane is the path of a message: through the outbox to the forwarder on the queue's leader, or
//! directly to the queue if the leader is the task's home. If the queue has moved meanwhile, the
//! journal transfers the message to the new leader. A task changes a lane only when its earlier
//! messages have arrived.

use std::collections::BTreeMap;
use std::time::Duration;

use backend::route::Route;
use remoting::clock;
use worker::{CheckpointTable, Queue, offsets};

use crate::checkpoint::{Checkpoint, Lanes};
use crate::names;
use crate::shared::Instance;

/// How long a task waits for a forwarder before it shows the reason.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_PERIOD: Duration = Duration::from_millis(50);

/// Returns the lanes for a route, as soon as the lanes that they replace are empty. Without `old`,
/// any broker of the route may have had a lane.
pub(crate) async fn switch(
    instance: &Instance,
    home: &str,
    old: Option<&Lanes>,
    route: &Route,
) -> worker::Result<Lanes> {
    let identity = &instance.flow.identity;
    let new = lanes(home, old, &route.leaders, &identity.retiring);

    let replaced: Vec<&String> = match old {
        Some(old) => {
            let keeps = |broker: &String, queues: &[u32]| {
                new.get(broker).is_some_and(|kept| queues.iter().all(|id| kept.contains(id)))
            };
            old.iter()
                .filter(|(broker, queues)| !keeps(broker, queues))
                .map(|(broker, _)| broker)
                .collect()
        }
        None => route.brokers.iter().map(|holder| &holder.broker).collect(),
    };

    for broker in
        replaced.into_iter().filter(|broker| *broker != home && !identity.retired.contains(broker))
    {
        wait_until_forwarded(instance, home, broker).await?;
    }
    Ok(new)
}

/// A queue without a leader keeps its lane. A retiring broker gets no lane, because its forwarder
/// will end.
fn lanes(
    home: &str,
    old: Option<&Lanes>,
    leaders: &[Option<String>],
    retiring: &[String],
) -> Lanes {
    let mut previous = BTreeMap::new();
    for (broker, queues) in old.into_iter().flatten() {
        previous.extend(queues.iter().map(|queue| (*queue, broker)));
    }

    let mut lanes = Lanes::new();
    for (queue, leader) in (0u32..).zip(leaders) {
        let broker = leader.as_ref().or_else(|| previous.get(&queue).copied());
        let broker =
            broker.filter(|broker| !retiring.contains(broker)).map_or(home, String::as_str);
        lanes.entry(broker.to_owned()).or_default().push(queue);
    }
    lanes
}

/// Waits until the forwarder on `broker` has stored the messages that the outbox on `home` has for
/// it now.
async fn wait_until_forwarded(instance: &Instance, home: &str, broker: &str) -> worker::Result<()> {
    let identity = &instance.flow.identity;
    let backend = &instance.shared.brokers.backend;
    let waiting = |reason: &dyn std::fmt::Display| {
        format!("earlier output for a static topic must first pass the broker `{broker}`: {reason}")
    };

    let outbox = Queue { topic: names::outbox_topic(identity), broker: home.to_owned(), id: 0 };
    let end = offsets::max(backend, &outbox).await.map_err(|failed| waiting(&failed))?;
    if end == 0 {
        return Ok(());
    }

    let topic = names::checkpoint_topic(broker);
    let queues = names::KEY_QUEUES.cast_signed();
    let table = CheckpointTable { broker: broker.to_owned(), topic, queues };
    let key = format!("{}/forward/{broker}", identity.id);
    let name = names::queue_name(&outbox);
    let tag = names::broker_tag(broker);
    let started = clock::instant();

    loop {
        let row = table.read(backend, &key).await.map_err(|error| waiting(&error))?;
        let stored = row.map(|row| serde_json::from_slice::<Checkpoint>(&row.value)).transpose();
        let stored = stored.map_err(|error| waiting(&error))?.unwrap_or_default();
        let position = stored.work.positions.iter().find(|position| position.queue == name);
        let offset = position.map_or(0, |position| position.offset.max(0));

        if !stored.has_overflow() && is_empty(instance, &outbox, offset..end, &tag).await? {
            return Ok(());
        }
        if started.elapsed() > FORWARD_TIMEOUT {
            return Err(waiting(&"it is still being forwarded").into());
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

/// Whether some offsets of an outbox have no message with this tag.
async fn is_empty(
    instance: &Instance,
    outbox: &Queue,
    mut offsets: std::ops::Range<i64>,
    tag: &str,
) -> worker::Result<bool> {
    use backend::PullResult::{Found, Moved, Nothing};
    while !offsets.is_empty() {
        let pulling =
            instance.shared.local.pull(outbox, offsets.start, 1, Some(tag), Duration::ZERO);
        match pulling.await.map_err(|failed| format!("cannot read the outbox: {failed}"))? {
            Found { records, .. } => {
                let first = worker::topics::decode(&records).next();
                return Ok(first.is_some_and(|record| record.queue_offset >= offsets.end));
            }
            Nothing { next_offset } | Moved { next_offset } if next_offset > offsets.start => {
                offsets.start = next_offset;
            }
            Nothing { .. } | Moved { .. } => return Ok(false),
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_keeps_its_lane_without_a_leader_and_leaves_a_retiring_broker() {
        let leaders = [Some("b"), None, Some("gone"), None].map(|it| it.map(str::to_owned));
        let old = Lanes::from([("c".to_owned(), vec![0, 1])]);
        let expected = [("a", vec![2, 3]), ("b", vec![0]), ("c", vec![1])];
        assert_eq!(
            lanes("a", Some(&old), &leaders, &["gone".to_owned()]),
            Lanes::from(expected.map(|(broker, queues)| (broker.to_owned(), queues)))
        );
    }
}
