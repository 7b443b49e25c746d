//! Exports tiered storage metrics, under the names of RocketMQ.

use broker_core::broker::Broker;
use broker_state::metrics::names::{self, labels};
use broker_state::metrics::tiered::Counts;
use store::tier::{Search, Stats};
use telemetry::Page;

/// What messages are read from, and how their place is called.
const TIERED: [(&str, &str); 2] =
    [(labels::STORAGE_TYPE, "tiered"), (labels::STORAGE_MEDIUM, "blob")];

/// Writes everything of tiered storage, if there is any.
pub(super) fn write(broker: &Broker, counts: &Counts, page: &mut Page, now_ms: i64) {
    let Some(figures) = broker.store.tier_stats() else { return };
    totals(broker, &figures, page, now_ms);
    let with = |more: &[(&'static str, &'static str)]| [more, &TIERED].concat();
    for ((operation, kind, is_done), times) in &*counts.requests.lock() {
        let success = if *is_done { "true" } else { "false" };
        let labels = with(&[("operation", operation), ("success", success), ("file_type", kind)]);
        page.metric(&names::TIER_REQUEST_TIME).add_histogram(&labels, times);
    }
    let sizes =
        [(&names::TIER_UPLOADED, &counts.sent), (&names::TIER_DOWNLOADED, &counts.received)];
    for (metric, sizes) in sizes {
        for ((operation, kind), sizes) in &*sizes.lock() {
            let labels = with(&[("operation", operation), ("file_type", kind)]);
            page.metric(metric).add_histogram(&labels, sizes);
        }
    }
    for ((search, topic), times) in &*counts.searches.lock() {
        let operation = match search {
            Search::EarliestTime => "get_earliest_message_time",
            Search::TimeByOffset => "get_time_by_offset",
            Search::OffsetByTime => "get_offset_by_time",
            Search::ByKey => "query_message",
        };
        let labels = [("operation", operation), (labels::TOPIC, topic), TIERED[0], TIERED[1]];
        page.metric(&names::TIER_CALL_TIME).add_histogram(&labels, times);
    }
    for ((topic, group), given) in &*broker.stats.tiered.by_group.lock() {
        let [storage, medium] = TIERED;
        let labels = [(labels::TOPIC, topic.as_str()), ("group", group), storage, medium];
        page.metric(&names::TIER_OUT).add(&labels, given.messages.cast_signed());
        let labels = [&[("operation", "get_message")][..], &labels].concat();
        page.metric(&names::TIER_CALL_TIME).add_histogram(&labels, &given.times);
    }
    queues(broker, counts, page, now_ms);
}

fn totals(broker: &Broker, figures: &Stats, page: &mut Page, now_ms: i64) {
    let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    page.metric(&names::STORAGE_SIZE).add(&TIERED, number(figures.object_bytes));
    // The first message that is not there yet, be it in a file that goes on growing.
    let waits_since = broker.store.store_time_of(figures.end).ok().flatten();
    let waits_ms = waits_since.map_or(0, |since_ms| (now_ms - since_ms).max(0));
    for (metric, value) in [
        (&names::TIER_LATENCY, waits_ms / 1000),
        (&names::TIER_CACHE_MESSAGES, number(figures.cache_messages)),
        (&names::TIER_CACHE_BYTES, number(figures.cache_bytes)),
        (&names::TIER_CACHE_READS, number(figures.cache_reads)),
        (&names::TIER_CACHE_HITS, number(figures.cache_hits)),
        (&names::TIER_WAITING_FILES, number(figures.waiting_files)),
        (&names::TIER_WAITING_BYTES, number(figures.waiting_bytes)),
        (&names::TIER_FAILING, i64::from(figures.trouble.is_some())),
    ] {
        page.metric(metric).add(&TIERED, value);
    }
}

/// What of each queue is there.
fn queues(broker: &Broker, counts: &Counts, page: &mut Page, now_ms: i64) {
    let mut queues = broker.store.tier_queues();
    queues.sort_unstable_by(|one, other| {
        (&one.topic, one.queue_id).cmp(&(&other.topic, other.queue_id))
    });
    let [storage, medium] = TIERED;
    for there in &queues {
        let queue_id = there.queue_id.to_string();
        let of_queue = [(labels::TOPIC, &*there.topic), ("queue_id", &queue_id), storage, medium];
        if let Some(first_ms) = there.first_ms {
            page.metric(&names::RESERVE_TIME).add(&of_queue, (now_ms - first_ms).max(0));
        }
        if let Some(queue) = broker.store.find_queue(&there.topic, there.queue_id) {
            let [behind] = broker.store.backlog(queue, [there.end]);
            let labels = [&[("file_type", "consume_queue")][..], &of_queue].concat();
            page.metric(&names::TIER_BEHIND).add(&labels, behind.messages);
        }
    }
    for ((topic, queue_id), messages) in &*counts.moved.lock() {
        let queue_id = queue_id.to_string();
        let labels = [
            (labels::TOPIC, topic.as_str()),
            ("queue_id", &queue_id),
            ("file_type", "commit_log"),
            storage,
            medium,
        ];
        page.metric(&names::TIER_MOVED).add(&labels, messages.cast_signed());
    }
}
