//! The part of a query by key that the index cannot answer: the messages in Kafka's batches.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use broker_state::error::unreadable;
use bytes::Bytes;
use protocol::header::query::Unsearched;
use protocol::id;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::{Access, KeyKind, KeyQuery, Store};

/// Limit (Kafka): Time for which one query by key scans Kafka's batches.
///
/// `ferromq` continues a longer scan with further queries. RocketMQ's clients cannot.
const SCAN_TIME_MAX: Duration = Duration::from_secs(2);
/// While this many scans run, a further one ends after its first step.
const SCANS_MAX: usize = 4;

static SCANS: AtomicUsize = AtomicUsize::new(0);

/// The message of a batch whose unique key the query names. That key is the message's offset id.
/// The caller must check that the message is in its queue.
pub(super) fn by_id(store: &Store, query: &KeyQuery<'_>) -> Result<Option<(u64, Bytes)>, Refusal> {
    let Ok((_, position @ 0..)) = id::decode_offset_id(query.key) else { return Ok(None) };
    let queues = store.queues_of(query.topic);
    if queues.iter().all(|(_, queue)| store.kafka_batches(*queue).is_empty()) {
        return Ok(None);
    }

    // Java's client derives the times of its query from the id, but an offset id has no time.
    let query = match query.kind {
        KeyKind::Unique => KeyQuery { begin_ms: i64::MIN, end_ms: i64::MAX, ..*query },
        _ => *query,
    };
    let position = position.cast_unsigned();
    let found = store.message_at(position, Access::Blocking).map_err(unreadable)?;
    let is_wanted = |bytes: &Bytes| {
        Record::decode(bytes).is_ok_and(|(record, _)| query.is_answered_by(&record))
    };
    Ok(found.filter(is_wanted).map(|bytes| (position, bytes)))
}

/// Adds the matches in batches to `found`, for at most the time that the request allows.
pub(super) fn scan(
    store: &Store,
    query: &KeyQuery<'_>,
    allowed: Option<Duration>,
    found: &mut Vec<Bytes>,
) -> Result<Option<Unsearched>, Refusal> {
    let is_crowded = SCANS.fetch_add(1, Ordering::Relaxed) >= SCANS_MAX;
    let allowed = allowed.map_or(SCAN_TIME_MAX, |allowed| allowed.min(SCAN_TIME_MAX));
    let started = clock::instant();
    let left = store.scan_batches(query, found, &|| is_crowded || started.elapsed() >= allowed);
    SCANS.fetch_sub(1, Ordering::Relaxed);
    left.map_err(unreadable)
}

/// The answer to a client that cannot continue a scan, if nothing has been found.
pub(super) fn incomplete(topic: &str, left: Unsearched) -> Refusal {
    let remark = format!(
        "the search of `{topic}` is incomplete, because Kafka's batches have no key index; {} \
         messages up to the store time {} are left; narrow the time range, or use `ferromq message \
         find`",
        left.messages, left.until_ms
    );
    Refusal::new(ReplyCode::SystemError, remark)
}
