//! Deletes expired lite topics, and the subscriptions of inactive clients.

use std::sync::Arc;

use broker_state::error::{unreadable, unwritten};
use broker_state::events::Event;
use broker_state::topics::Topic;
use protocol::light;
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::QueueRef;
use tracing::{error, info, warn};

use crate::broker::Broker;

/// How many minutes lite topics of a parent last without a message; they last for good where it is not above 0.
pub fn minutes(parent: &Topic) -> i32 {
    let minutes = parent.config.attributes.get("lite.topic.expiration");
    minutes.and_then(|minutes| minutes.parse().ok()).unwrap_or(-1)
}

/// Looks again and again.
pub async fn run(broker: Arc<Broker>) {
    loop {
        let period = broker.config.load().lite_period;
        tokio::select! {
            () = tokio::time::sleep(period) => {}
            () = broker.shutdown.cancelled() => return,
        }
        let timeout_ms = broker.config.load().lite_subscription_timeout_ms;
        let forgotten = broker.lite.change(|table| table.expire(clock::now_ms(), timeout_ms));
        if forgotten > 0 {
            info!(clients = forgotten, "removed the lite topic subscriptions of inactive clients");
        }
        let for_step = broker.clone();
        let step = spawn_blocking(move || expire(&for_step, clock::now_ms()));
        match step.await {
            Ok(Ok(0)) => {}
            Ok(Ok(count)) => info!(count, "lite topics have expired"),
            Ok(Err(error)) => warn!(%error, "cannot delete expired lite topics"),
            Err(defect) => {
                error!(%defect, "the task that deletes expired lite topics has panicked")
            }
        }
    }
}

/// Deletes the lite topics whose last message is too old, whoever has not read it; returns how many.
pub fn expire(broker: &Broker, now_ms: i64) -> Result<usize, Refusal> {
    let least_ms = broker.config.load().lite_topic_min_ms;
    let mut count = 0;
    for parent in broker.state.topics.special().iter().filter(|topic| topic.is_lite()) {
        let minutes = minutes(parent);
        if minutes <= 0 || broker.store.is_expiry_suspended() {
            continue;
        }
        let lasts_ms = (i64::from(minutes) * 60_000).max(least_ms);
        for (name, queue) in queues_of(broker, &parent.name) {
            if broker.shutdown.is_cancelled() {
                return Ok(count);
            }
            let end = broker.store.max_offset(queue);
            // Of one whose messages are gone with their log files nobody knows the time any more.
            let last_ms = broker.store.latest_store_time(queue).map_err(unreadable)?;
            if last_ms.is_none_or(|last_ms| now_ms - last_ms > lasts_ms) {
                count += usize::from(delete(broker, &name, Some(end))?);
            }
        }
    }
    Ok(count)
}

/// The light queues of the lite topics of a parent that have messages.
pub fn queues_of(broker: &Broker, parent: &str) -> Vec<(String, QueueRef)> {
    let mut queues = Vec::new();
    broker.store.each_light_queue(&light::lite_queues_of(parent), |name, queue| {
        queues.push((name.to_owned(), queue));
        true
    });
    queues
}

/// Deletes a light queue with everything that is known of it, unless a message has come behind this `end`.
pub fn delete(broker: &Broker, queue: &str, end: Option<i64>) -> Result<bool, Refusal> {
    let forgotten = || [Event::TopicDeleted(queue.to_owned())];
    // First nobody is anywhere in it: a new message of the same name is the first, and not one that was read.
    broker.record(&forgotten())?;
    let deleted = match end {
        Some(end) => broker.store.delete_light_queue(queue, end, clock::now_ms()),
        None => broker.store.delete_topic(queue, clock::now_ms()).map(|_| true),
    };
    let deleted = deleted.map_err(unwritten)?;
    if deleted && !broker.state.offsets.groups_of(queue).is_empty() {
        // Somebody looked at it in between.
        broker.record(&forgotten())?;
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use broker_state::topics::plain;

    use super::*;
    use crate::testing::{blank, put};

    #[test]
    fn a_lite_topic_goes_with_what_groups_had_read_of_it_unless_a_message_has_just_come() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        let mut config = plain("p", 1, 6);
        let attributes = [("message.type", "LITE"), ("lite.topic.expiration", "30")];
        config.attributes.extend(attributes.map(|(name, value)| (name.into(), value.into())));
        broker.record(&[Event::Topic(config)]).unwrap();
        let name = light::lite_queue("p", "s");
        let send = || put(&broker, "p", &format!("INNER_MULTI_DISPATCH\u{1}{name}\u{2}"));
        send();
        let offset =
            |offset| Event::Offset { group: "g".into(), topic: name.clone(), queue_id: 0, offset };
        broker.record(&[offset(1)]).unwrap();
        let now_ms = clock::now_ms();
        assert_eq!(expire(&broker, now_ms + 29 * 60_000).unwrap(), 0);
        send();
        assert!(!delete(&broker, &name, Some(1)).unwrap(), "a message has come behind it");
        broker.record(&[offset(2)]).unwrap();
        assert_eq!(expire(&broker, now_ms + 31 * 60_000).unwrap(), 1);
        assert_eq!(expire(&broker, now_ms + 31 * 60_000).unwrap(), 0);
        assert_eq!(broker.state.offsets.committed("g", &name, 0), None);
        send();
        let queue = broker.store.find_queue(&name, 0).unwrap();
        assert_eq!((broker.store.min_offset(queue), broker.store.max_offset(queue)), (0, 1));
        assert_eq!(
            broker.store.max_offset(broker.queue("p", 0).unwrap()),
            3,
            "the parent keeps all"
        );
    }
}
