//! Converts stored records to the rows of a table.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use admin::message::each_message;
use admin::scan::{QueueRange, StoredRecord};
use api::Readable;
use bytes::Bytes;
use events::event::Event;
use protocol::record::{Record, sys_flag};
use rules::tables::{self, DeliveryRecord};
use sql::{Content, Delivery, Error, Message, Meter, Order, Row, Rows, Scan, TableKind};

use crate::requests::unavailable;

/// A query offers its core after records of this size.
const PACE_BYTES: usize = 4096;

/// A stored record with its queue.
#[derive(Debug)]
pub(crate) struct Stored {
    broker: Arc<str>,
    queue: i32,
    /// The offsets that are wanted. A batch can have others too.
    offsets: Range<i64>,
    pub(crate) record: StoredRecord,
}

impl Stored {
    pub(crate) fn new(queue: &QueueRange, offsets: Range<i64>, record: StoredRecord) -> Self {
        Self { broker: queue.broker.clone(), queue: queue.place.queue.queue_id, offsets, record }
    }
}

pub(crate) trait Records {
    fn next(&mut self) -> Result<Option<Stored>, Error>;
}

/// Decodes one record at a time, because a small compressed record can expand a thousandfold.
pub(crate) struct DecodedRows<R> {
    records: R,
    scan: Scan,
    meter: Arc<Meter>,
    readable: Option<Readable>,
    /// The remaining rows of the current record. The last one is next.
    rows: Vec<Row>,
    /// The size of the records since the thread has last offered its core.
    unpaced_bytes: usize,
}

impl<R: Records> Rows for DecodedRows<R> {
    fn next(&mut self) -> Result<Option<Row>, Error> {
        while self.rows.is_empty() {
            self.meter.check()?;
            // Reading the clock for each small record would cost as much as decoding it.
            if self.unpaced_bytes >= PACE_BYTES {
                self.unpaced_bytes = 0;
                machine::give_way();
            }
            let Some(stored) = self.records.next()? else { return Ok(None) };
            self.decode(&stored)?;
        }
        Ok(self.rows.pop())
    }
}

impl<R: Records + 'static> DecodedRows<R> {
    /// The messages that `readable` does not allow are left out.
    pub(crate) fn boxed(
        records: R,
        scan: &Scan,
        meter: &Arc<Meter>,
        readable: Option<Readable>,
    ) -> Box<dyn Rows> {
        Box::new(Self {
            records,
            scan: scan.clone(),
            meter: meter.clone(),
            readable,
            rows: Vec::new(),
            unpaced_bytes: 0,
        })
    }
}

impl<R> DecodedRows<R> {
    fn decode(&mut self, stored: &Stored) -> Result<(), Error> {
        let mut plain_bytes = 0;
        let mut unreadable = 0;
        let decoded = each_message(stored.record.bytes(), &mut |record, _| {
            plain_bytes += record.body.len();
            let mut part = 0;
            let add = |content: Option<Content>| {
                unreadable += u64::from(content.is_none());
                // The history is shared, and a damaged entry may belong to another bus.
                if content.is_some() || self.scan.table != TableKind::Deliveries {
                    self.rows.push(Row {
                        broker: stored.broker.clone(),
                        queue: stored.queue,
                        offset: match self.scan.table {
                            TableKind::Archive => protocol::archives::position(record),
                            _ => record.queue_offset,
                        },
                        part,
                        stored_ms: stored.record.stored_ms,
                        content: content.unwrap_or(Content::Unreadable),
                    });
                }
                part += 1;
            };
            if stored.offsets.contains(&record.queue_offset)
                && self
                    .readable
                    .as_ref()
                    .is_none_or(|it| it.allows(record.topic, record.properties))
            {
                contents(&self.scan, record, &stored.record, add);
            }
            ControlFlow::Continue(())
        });
        decoded.map_err(|error| unavailable(&stored.broker, error))?;
        if self.scan.order != Order::Descending {
            self.rows.reverse();
        }
        let expansion = plain_bytes.saturating_sub(stored.record.bytes().len()) as u64;
        self.unpaced_bytes += stored.record.bytes().len().max(plain_bytes);
        if expansion + unreadable > 0 {
            self.meter.count(|totals| {
                totals.bytes += expansion;
                totals.unreadable += unreadable;
            });
        }
        Ok(())
    }
}

/// Calls `add` for each row in a decompressed message. `None` stands for a row that cannot be decoded.
fn contents(
    scan: &Scan,
    record: &Record<'_>,
    stored: &StoredRecord,
    mut add: impl FnMut(Option<Content>),
) {
    let buffer = stored.bytes();
    match scan.table {
        TableKind::Topic if !scan.needs_content => add(Some(Content::Unreadable)),
        TableKind::Topic => {
            // The trailer of a Kafka record follows the compressed part of its body.
            let is_compressed = record.sys_flag & sys_flag::COMPRESSED != 0;
            let stored_body = if is_compressed { stored.record().body } else { record.body };
            let message = Message::new(record, stored_body, |part| shared(buffer, part));
            add(Some(Content::Message(message)));
        }
        TableKind::Bus | TableKind::Archive => add(event(record, buffer).map(Content::Event)),
        TableKind::DeadLetters => {
            let event = event(record, buffer);
            let letter =
                event.as_ref().and_then(|it| tables::dead_letter(record.properties, &it.id));
            // Buses with similar names can share the topic for their dead letters.
            if letter.as_ref().is_none_or(|letter| letter.bus == scan.name) {
                add(letter.map(|letter| Content::Delivery(delivery(letter), event)));
            }
        }
        TableKind::Deliveries => {
            let attempts = tables::attempts(record.body);
            for attempt in attempts.filter(|it| it.as_ref().is_none_or(|it| it.bus == scan.name)) {
                add(attempt.map(|attempt| Content::Delivery(delivery(attempt), None)));
            }
        }
    }
}

/// Decodes the event in a message whose body is already decompressed.
pub(crate) fn event(record: &Record<'_>, buffer: &Bytes) -> Option<Box<Event>> {
    let body = shared(buffer, record.body);
    let sys_flag = record.sys_flag & !sys_flag::COMPRESSED;
    tables::event(&Record { body: &body, sys_flag, ..record.clone() }, &body).map(Box::new)
}

/// Copies `part` only if it is outside the buffer, as it is after decompression.
fn shared(buffer: &Bytes, part: &[u8]) -> Bytes {
    match buffer.as_ptr_range().contains(&part.as_ptr()) {
        true => buffer.slice_ref(part),
        false => Bytes::copy_from_slice(part),
    }
}

fn delivery(record: DeliveryRecord) -> Box<Delivery> {
    Box::new(Delivery {
        event_id: record.event_id,
        event_source: record.event_source,
        rule: record.rule,
        target: record.target,
        delivery: record.delivery,
        attempt: record.attempt,
        outcome: record.outcome,
        status: record.status,
        error: record.error,
        reason: record.reason,
        at_ms: record.at_ms,
        took_ms: record.took_ms,
        replay: record.replay,
    })
}
