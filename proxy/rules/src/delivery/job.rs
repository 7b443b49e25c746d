//! The delivery of one event to one target, and its acknowledgement to the reader.

use std::sync::Arc;

use connector::{CompiledTarget, Delivery};
use events::delivery::Fingerprint;
use events::event::Event;
use events::rule::Order;
use mirror::mark::{self, Mark};
use protocol::archives;
use protocol::deliveries::delivery_id;
use protocol::record::Record;
use remoting::clock;
use worker::Progress;

use crate::bus::stored::{fingerprint, partition_key};
use crate::names::Reader;

/// The reader that a job came from. The job's record is acknowledged through this reader's
/// [`Progress`].
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) reader: Reader,
    pub(crate) progress: Arc<Progress>,
    /// Whether the reader continues the work of a mirror's source, whose deliveries it must repeat
    /// with the same ids.
    pub(crate) is_takeover: bool,
}

/// The message from which the id and the version of a delivery are derived.
#[derive(Debug)]
pub(crate) struct Origin {
    /// The queue and the offset at the site where the message was born, if these count.
    place: Option<(String, i64)>,
    fingerprint: Option<Fingerprint>,
    version: i64,
}

impl InFlight {
    pub(crate) fn origin(&self, record: &Record<'_>) -> Origin {
        let born = self.is_takeover.then(|| Mark::of(record).zip(mark::stored_ms(record)));
        let Some((Mark { origin, .. }, stored_ms)) = born.flatten() else {
            return Origin {
                place: None,
                fingerprint: fingerprint(record, record.store_timestamp),
                version: Delivery::version_of(
                    archives::stored_ms(record),
                    archives::offset(record),
                ),
            };
        };

        Origin {
            place: Some((format!("{}/{}", origin.broker, origin.queue), origin.offset)),
            fingerprint: fingerprint(record, stored_ms),
            version: Delivery::version_of(stored_ms, origin.offset),
        }
    }
}

impl std::ops::Deref for InFlight {
    type Target = Progress;

    fn deref(&self) -> &Progress {
        &self.progress
    }
}

/// The delivery of one event to one target.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) event: Arc<Event>,
    /// The delivery id. It is the same in every attempt.
    pub(crate) id: String,
    /// The queue of the bus from which the event was first read.
    pub(crate) queue: String,
    /// The number of failed attempts so far.
    pub(crate) failures: u32,
    /// The time when the event matched the rule. The age limit for retries counts from here.
    pub(crate) first_ms: i64,
    /// The [`Plan::added_ms`](crate::plan::Plan::added_ms) of the target that this delivery is for.
    pub(crate) added_ms: i64,
    pub(crate) replay: Option<String>,
    /// See [`Delivery::version`]. It comes from the message on the bus; a scheduled event has none.
    pub(crate) version: Option<i64>,
    /// The queue reader that waits for this delivery to acknowledge `offset`.
    pub(crate) in_flight: Arc<InFlight>,
    pub(crate) offset: i64,
    /// Whether the queue reader serves only this target. If so, this delivery can wait without
    /// delaying other targets.
    pub(crate) has_own_reader: bool,
}

impl Job {
    /// Creates the job for an event that was just read from a bus.
    pub(crate) fn new(
        compiled_target: &CompiledTarget,
        added_ms: i64,
        event: Arc<Event>,
        in_flight: Arc<InFlight>,
        offset: i64,
        origin: &Origin,
        has_own_reader: bool,
    ) -> Self {
        let queue = in_flight.queue.text();
        let bus = &compiled_target.bus;
        let rule = &compiled_target.rule;
        let target = &compiled_target.target.name;

        let (origin_queue, origin_offset) = match &origin.place {
            Some((origin_queue, origin_offset)) => (origin_queue, *origin_offset),
            None => (&queue, offset),
        };
        let id = match origin.fingerprint {
            Some(fingerprint) => {
                fingerprint.delivery_id(bus, origin_queue, origin_offset, rule, target)
            }
            None => delivery_id(bus, origin_queue, origin_offset, rule, target),
        };

        let (id, replay) = match &in_flight.reader {
            // A replay gets new delivery ids, so that receivers that deduplicate by id do not skip
            // it.
            Reader::Replay { replay, .. } => {
                (delivery_id(&id, replay, offset, "", ""), Some(replay.clone()))
            }
            _ => (id, None),
        };

        Self {
            event,
            id,
            queue,
            failures: 0,
            first_ms: clock::now_ms(),
            added_ms,
            replay,
            version: Some(origin.version),
            in_flight,
            offset,
            has_own_reader,
        }
    }

    /// The part of this delivery that is passed to the target's sink.
    pub(crate) fn delivery(&self) -> Delivery<'_> {
        let attempt = self.failures + 1;
        let replay = self.replay.as_deref();
        let version = self.version.or_else(|| Some(Delivery::version_of(self.first_ms, 0)));
        Delivery { attempt, replay, version, ..Delivery::new(&self.event, &self.id) }
    }

    /// Reports to the queue reader that this delivery is complete, so that the event's offset can
    /// be committed.
    pub(crate) fn ack(self) {
        self.in_flight.ack(self.offset);
    }

    pub(crate) fn ordering_key(&self, order: Order) -> String {
        let event = &self.event;
        match order {
            Order::Queue | Order::None => self.queue.clone(),
            // An event without a key uses its unique delivery id, so it waits for no other event.
            Order::Key => partition_key(event).unwrap_or(&self.id).to_owned(),
        }
    }
}
