//! Code 300042: the offsets of a topic's queues at several times.

use std::io;

use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome, body};
use broker_core::consume::readable::Readable;
use broker_state::error::{invalid, unreadable};
use broker_state::figures::Budget;
use protocol::body::{QueueOffsets, SEARCH_TIMES_MAX, SearchOffsetsPage, SearchOffsetsRequest};
use store::{Boundary, QueueRef, Store};

use crate::admin::size::{measure, scaled};
use crate::expiry::window::Window;

/// A page ends with the queue that reaches this many offsets.
const PAGE_OFFSETS: usize = 100_000;
/// The sizes of this many messages of a queue are read. A longer queue is sampled.
const MEASURED_MAX: i64 = 1 << 16;

pub fn search_offsets(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.body::<SearchOffsetsRequest>()?;
    let times = &request.times_ms;
    if times.len() > SEARCH_TIMES_MAX {
        return Err(invalid(format_args!(
            "timesMs has {} entries; the limit is {SEARCH_TIMES_MAX}",
            times.len()
        )));
    }
    crate::visible::require(sight(context).topic(&request.topic), &request.topic)?;
    let topic = broker.topic(&request.topic)?;
    let mut page = SearchOffsetsPage::default();
    let budget = Budget::start();
    for (queue_id, _) in topic.queues_here(topic.config.read_queue_nums) {
        if queue_id < request.from_queue {
            continue;
        }
        let is_full = page.queues.len() * (times.len() + 3) >= PAGE_OFFSETS;
        if is_full || !page.queues.is_empty() && !budget.allows(true) {
            page.next_queue = Some(queue_id);
            break;
        }
        let offsets = vec![0; times.len()];
        let mut found = QueueOffsets { queue_id, offsets, ..QueueOffsets::default() };
        if let Some(queue) = broker.store.find_queue(&topic.name, queue_id) {
            let readable = Readable::of(broker, &topic, queue);
            (found.start, found.end) = (readable.min_offset(), broker.store.max_offset(queue));
            for (offset, time_ms) in found.offsets.iter_mut().zip(times) {
                let at = readable.offset_by_time(*time_ms, Boundary::Lower).map_err(unreadable)?;
                *offset = at.max(found.start).min(found.end);
            }
            if let Some(bytes) = request.newest_bytes {
                let from = newest_from(&broker.store, queue, bytes).map_err(unreadable)?;
                found.newest_from = Some(from.max(found.start).min(found.end));
            }
        }
        page.queues.push(found);
    }
    body(&page)
}

/// The first offset that a limit in bytes keeps.
fn newest_from(store: &Store, queue: QueueRef, bytes: u64) -> io::Result<i64> {
    let end = store.max_offset(queue);
    let [stored] = store.backlog(queue, [0]);
    if stored.messages > MEASURED_MAX {
        let all = measure(store, &[queue], MEASURED_MAX)?.bytes;
        return Ok(end - scaled(stored.messages, bytes.min(all.unsigned_abs()).cast_signed(), all));
    }

    let mut window = Window::new(bytes, stored.first);
    window.fill(store, queue, end)?;
    Ok(window.start())
}
