//! Deliveries that wait behind a failing one with the same ordering key. Only their offsets stay in
//! memory, so that the reader has room for events with other keys.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use backend::PullResult;
use connector::CompiledTarget;
use events::event::Event;
use protocol::header::pull::PullMessage;
use protocol::properties;
use protocol::record::Record;
use tracing::{debug, warn};
use worker::topics;

use crate::bus::Buses;
use crate::bus::decoder::Decoder;
use crate::bus::stored::bytes;
use crate::delivery::job::{InFlight, Job, Origin};
use crate::plan::validator::CHECKED;

/// The delay between attempts to reread a deferred event.
const REREAD_DELAY: Duration = Duration::from_millis(500);

/// A delivery that waits for the earlier deliveries with the same ordering key.
#[derive(Debug)]
pub(super) enum QueuedJob {
    InMemory(Box<Job>),
    /// The event was dropped from memory. It is read from the bus again when it is next in line.
    Deferred {
        in_flight: Arc<InFlight>,
        offset: i64,
        first_ms: i64,
        added_ms: i64,
        hash: u64,
    },
}

/// A deferred event that was read from its bus again.
struct RereadEvent {
    event: Event,
    /// The memory that the event uses.
    bytes: usize,
    origin: Origin,
}

impl QueuedJob {
    /// Drops the event from memory, if it can be read from its bus again.
    pub(super) fn defer(&mut self) {
        if let Self::InMemory(job) = self
            && job.in_flight.reader.bus().is_some()
        {
            job.in_flight.defer(job.offset);
            *self = Self::Deferred {
                in_flight: job.in_flight.clone(),
                offset: job.offset,
                first_ms: job.first_ms,
                added_ms: job.added_ms,
                hash: identity(&job.event),
            };
        }
    }

    /// Returns the job, rereading its event if necessary. Returns `None` if the event is gone or
    /// the reader has stopped.
    pub(super) async fn into_job(self, buses: &Buses, target: &CompiledTarget) -> Option<Job> {
        let (in_flight, offset, first_ms, added_ms, hash) = match self {
            Self::InMemory(job) => return Some(*job),
            Self::Deferred { in_flight, offset, first_ms, added_ms, hash } => {
                (in_flight, offset, first_ms, added_ms, hash)
            }
        };

        let found =
            in_flight.stop.run_until_cancelled(Box::pin(read(buses, &in_flight, offset))).await?;
        let Some(RereadEvent { event, bytes, origin }) =
            found.filter(|found| identity(&found.event) == hash)
        else {
            warn!(
                rule = target.rule,
                queue = in_flight.queue.text(),
                offset,
                "skipping an event that was deleted from the bus while it was held back to keep \
                 events with the same key in order"
            );
            in_flight.resume(offset, 0);
            in_flight.ack(offset);
            return None;
        };

        in_flight.resume(offset, bytes);
        Some(Job {
            first_ms,
            ..Job::new(target, added_ms, Arc::new(event), in_flight, offset, &origin, true)
        })
    }
}

/// Identifies an event. After a queue is truncated, the same offset can hold another event that the
/// rule may not match.
fn identity(event: &Event) -> u64 {
    let mut hasher = DefaultHasher::new();
    (&event.source, &event.id).hash(&mut hasher);
    hasher.finish()
}

/// Reads the event at an offset. Retries for as long as the broker is unavailable.
async fn read(buses: &Buses, in_flight: &InFlight, offset: i64) -> Option<RereadEvent> {
    let group = in_flight.reader.group();
    let queue = &in_flight.queue;

    let records = loop {
        let request =
            PullMessage::everything(&group, &queue.topic, queue.id, offset, 1).with_replaced();
        match topics::pull(&buses.backend, &queue.broker, request, Duration::ZERO).await {
            Ok(PullResult::Found { records, .. }) => break records,
            Ok(PullResult::Nothing { next_offset } | PullResult::Moved { next_offset }) => {
                // Keep trying unless the event has expired or the reader has rewound after a
                // truncation, because a newly elected master may not serve the event yet.
                if next_offset > offset || offset >= in_flight.next_offset() {
                    return None;
                }
            }
            Err(failed) => {
                debug!(
                    group,
                    queue = queue.text(),
                    %failed,
                    "cannot reread an event that was held back to keep events with the same key in \
                     order"
                );
            }
        }
        tokio::time::sleep(REREAD_DELAY).await;
    };

    let (record, _) =
        Record::decode(&records).ok().filter(|(record, _)| record.queue_offset == offset)?;
    let decoder = Decoder::new(&buses.configuration, in_flight.reader.bus().unwrap_or_default());
    let mut event = decoder.read(&record, &records).ok()?;

    if properties::get(record.properties, CHECKED).is_none() {
        let validator = buses.configuration.validator(in_flight.reader.bus()?);
        // Validation adds the schema's attributes to the event. A violation is ignored, because the
        // event was already accepted and the schema may have become stricter since.
        let _ = validator.map(|validator| validator.validate(&mut event));
    }

    let bytes = bytes(&record, &event);
    Some(RereadEvent { event, bytes, origin: in_flight.origin(&record) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_recognised_by_its_source_and_id() {
        let of = |id: &str, source: &str| identity(&Event::new(id, source, "order"));
        let first = of("1", "/a");
        assert_eq!(first, of("1", "/a"));
        assert_ne!(first, of("2", "/a"));
        assert_ne!(first, of("1", "/b"));
    }
}
