//! Records which dead letters of a bus were redriven or purged by a selection. The proxy makes the copies of a redrive.

use std::ops::Range;

use broker_core::answer::{Context, Outcome};
use broker_core::broker::Broker;
use broker_state::dead_letters::{RANGES_MAX, key_of_topic};
use broker_state::error::{failed, invalid};
use broker_state::events::Event;
use protocol::body::{dead_letter_index, dead_letter_offsets};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::dead_letter::{GetSettled, MarkSettled};
use protocol::internal::EVENT_DEAD_PREFIX;
use protocol::offsets::Offsets;
use protocol::reply::{Refusal, ReplyCode};

/// The settled offsets in one queue of a dead-letter topic.
pub fn settled(broker: &Broker, topic: &str, queue_id: i32) -> Offsets {
    let all = broker.state.dead_letters.of(&key_of_topic(topic));
    let ranges = all.ranges().map(|indexes| dead_letter_offsets(&indexes));
    ranges.filter(|(id, _)| *id == queue_id).map(|(_, offsets)| offsets).collect()
}

/// Code 300053.
pub fn list(context: &Context<'_>) -> Outcome {
    let GetSettled { topic, queue_id } = context.header()?;
    let body = serde_json::to_vec(&settled(context.broker, &topic, queue_id)).map_err(failed)?;
    Ok(Command::reply(&Empty {}).with_body(body))
}

/// Code 300054.
pub fn mark(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let MarkSettled { topic, queue_id, dry_run } = context.header()?;
    let selected: Offsets = serde_json::from_slice(&context.request.body).map_err(invalid)?;
    if !topic.starts_with(EVENT_DEAD_PREFIX) {
        return Err(invalid(format_args!("`{topic}` is not the dead-letter topic of a bus")));
    }
    let _deciding = broker.deciding.lock();
    let store = &broker.store;
    let mut added = Offsets::default();
    for (id, queue) in store.queues_of(&broker.topic(&topic)?.name) {
        let index = |offset: i64| dead_letter_index(id, offset.min(store.max_offset(queue)));
        // This merges the ranges of dead letters that retention has deleted.
        added.insert(index(0)..index(store.min_offset(queue)));
        for Range { start, end } in selected.ranges().filter(|_| id == queue_id) {
            added.insert(index(start)..index(end));
        }
    }
    let key = key_of_topic(&topic);
    let mut all = broker.state.dead_letters.of(&key);
    added.ranges().for_each(|range| all.insert(range));
    if all.ranges().len() > RANGES_MAX {
        let remark = format!(
            "`{topic}` would exceed the limit of {RANGES_MAX} separate ranges of redriven or purged dead letters; \
             select all dead letters of a rule or a target"
        );
        return Err(Refusal::new(ReplyCode::IllegalOperation, remark));
    }
    if !dry_run && !added.is_empty() {
        let event = |offsets| Event::DeadLettersSettled { group: key.clone(), offsets };
        broker.record(&Vec::from_iter(added.ranges().map(event)))?;
    }
    Ok(Command::reply(&Empty {}))
}
