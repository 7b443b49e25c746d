//! The step `join`: pairs the events of two streams, or gives each left event the current row of a table.

use events::event::Event;

use crate::codec::{Reader, sortable};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, Due, ORDER_QUEUE, Order};
use crate::stamp::Stamp;
use crate::store::Store;
use crate::{payload, time};

/// The bytes of results after which an event with many partners continues in a later call. Its arrival has the lower
/// limit, because a task accepts many events between two commits.
const FIRST_BYTES_MAX: usize = 16 << 10;
const FURTHER_BYTES_MAX: usize = 256 << 10;
const RESULT_OVERHEAD_BYTES: usize = 512;
/// How long a table remembers a deletion, so that an earlier row which arrives late does not restore its key.
const DELETION_MS: i64 = 86_400_000;
/// The value of the timer of a left event that has had a partner.
const PAIRED: &[u8] = &[1];
/// The bit of the last byte of a payload for a row that has its store time instead of an event time.
const HAS_STORE_TIME: u8 = 0x80;
/// The slots of a key.
const LEFT: i64 = 0;
const RIGHT: i64 = 1;
/// The key of a left event that has none, and therefore has no partner.
const NO_KEY: &str = "null";

#[derive(Debug, Clone, Copy)]
pub struct Join {
    /// Without it, the right side is a table.
    pub within: Option<Within>,
}

/// How long before and after a left event its partners can be.
#[derive(Debug, Clone, Copy)]
pub struct Within {
    pub before_ms: i64,
    pub after_ms: i64,
}

/// The part that an event has in a join. It is the last byte of the payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Left = 0,
    Right = 1,
    /// A row of a table whose key differs from the key of its message.
    RowWithOtherKey = 2,
    Deletion = 3,
    /// A deletion that has only the key of its message.
    DeletionByMessageKey = 4,
}

/// The entry of a key in a table.
struct Row<'a> {
    order: &'a [u8],
    has_store_time: bool,
    /// Empty after a deletion.
    data: &'a [u8],
}

impl<'a> Row<'a> {
    fn load(store: &'a Store, key: &str) -> Result<Option<Self>, Error> {
        let Some(mut reader) = store.get(&layout::head(key, RIGHT)).map(Reader) else {
            return Ok(None);
        };
        let order = reader.take(size_of::<Order>())?;
        let has_store_time = reader.byte()? != 0;
        Ok(Some(Self { order, has_store_time, data: reader.0 }))
    }
}

impl Side {
    pub fn encode(self, event: &Event, stamp: &Stamp, has_store_time: bool) -> Vec<u8> {
        let mut payload = payload::encode_event(event, stamp);
        payload.push(self as u8 | if has_store_time { HAS_STORE_TIME } else { 0 });
        payload
    }

    fn of(payload: &[u8]) -> Result<Self, Error> {
        use Side::{Deletion, DeletionByMessageKey, Left, Right, RowWithOtherKey};
        let sides = [Left, Right, RowWithOtherKey, Deletion, DeletionByMessageKey];
        payload
            .last()
            .and_then(|it| sides.get(usize::from(*it & !HAS_STORE_TIME)).copied())
            .ok_or(Error::Damaged)
    }
}

impl Within {
    /// The times of the partners of an event in a slot.
    fn range(self, slot: i64, time_ms: i64) -> (i64, i64) {
        let Self { before_ms, after_ms } = self;
        let (earlier_ms, later_ms) =
            if slot == LEFT { (before_ms, after_ms) } else { (after_ms, before_ms) };
        (time_ms.saturating_sub(earlier_ms), time_ms.saturating_add(later_ms))
    }

    /// The timer that removes an event when no punctual event can be its partner any more.
    fn expiry(self, key: &str, slot: i64, order: &[u8]) -> Result<Vec<u8>, Error> {
        let due_ms = self.range(slot, Reader(order).sortable()?).1.saturating_add(1);
        Ok(layout::event_timer(due_ms, key, slot, order))
    }
}

impl Join {
    /// Whether the event is late at this watermark. In a join with a table, that depends on the row of its key.
    pub fn is_late(&self, time_ms: i64, watermark_ms: i64) -> bool {
        self.within.is_some() && time_ms < watermark_ms
    }

    /// The watermark for which an event waits, if it does. A punctual row comes before the left events of its time.
    pub(crate) fn waits_for(
        &self,
        time_ms: i64,
        due_ms: i64,
        payload: &[u8],
    ) -> Result<Option<i64>, Error> {
        let is_punctual_row = Side::of(payload)? != Side::Left && due_ms == time_ms + 1;
        Ok(self.within.is_none().then_some(if is_punctual_row { time_ms } else { due_ms }))
    }

    pub(crate) fn apply(
        &self,
        context: &mut Context<'_>,
        stamp: &Stamp,
        order: &Order,
        payload: &[u8],
    ) -> Result<(), Error> {
        let (within, slot) = match (self.within, Side::of(payload)?) {
            (None, Side::Left) => return look_up(context, stamp, payload),
            (None, side) => return change_row(context, side, order, payload),
            (Some(within), side) => (within, if side == Side::Left { LEFT } else { RIGHT }),
        };
        context.store.put(&layout::event(context.key, slot, order), payload);
        context.store.put(&within.expiry(context.key, slot, order)?, &[]);
        let from = sortable(within.range(slot, stamp.time_ms).0);
        pair(within, context, (slot, order), payload, &from, FIRST_BYTES_MAX)
    }

    /// Handles the end of an event's time, its further results, or the end of a deletion.
    pub(crate) fn fire(
        &self,
        context: &mut Context<'_>,
        kind: Due,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), Error> {
        let Some(within) = self.within else {
            let entry = layout::head(context.key, RIGHT);
            if context.store.get(&entry).is_some_and(|row| row.starts_with(name)) {
                context.store.remove(&entry);
            }
            return Ok(());
        };
        let mut reader = Reader(name);
        let slot = reader.sortable()?;
        let order = reader.take(size_of::<Order>())?;
        let entry = layout::event(context.key, slot, order);
        if kind == Due::EarlyResult {
            let payload = context.store.get(&entry).ok_or(Error::Damaged)?.to_vec();
            return pair(within, context, (slot, order), &payload, reader.0, FURTHER_BYTES_MAX);
        }
        let payload = context.store.remove(&entry).ok_or(Error::Damaged)?;
        if slot == LEFT && value != PAIRED {
            let stamp = result_stamp(payload::stamp(&payload)?, context.due_ms - 1);
            context.join(payload::decode_event(&payload)?, None, stamp);
        }
        Ok(())
    }

    pub(crate) fn describe(&self, store: &Store, key: &str) -> Result<String, Error> {
        if self.within.is_some() {
            let count = |slot| store.under(layout::head(key, slot)).count();
            return Ok(format!(r#""left":{},"right":{}"#, count(LEFT), count(RIGHT)));
        }
        let row = Row::load(store, key)?.ok_or(Error::Damaged)?;
        let since = time::format(Reader(row.order).sortable()?);
        let value = match json::parse(row.data) {
            _ if row.data.is_empty() => "null".to_owned(),
            Ok(parsed) => parsed.to_text(),
            Err(_) => json::quoted(&String::from_utf8_lossy(row.data)),
        };
        Ok(format!(r#""since":"{since}","row":{value}"#))
    }
}

/// Pairs a stored event with the events of the other side that arrived before it, from the position `from` on.
fn pair(
    within: Within,
    context: &mut Context<'_>,
    (slot, order): (i64, &[u8]),
    payload: &[u8],
    from: &[u8],
    bytes_max: usize,
) -> Result<(), Error> {
    let key = context.key;
    let stamp = payload::stamp(payload)?;
    let start = layout::event(key, 1 - slot, from);
    let side = &start[..start.len() - from.len()];
    let end = sortable(within.range(slot, stamp.time_ms).1.saturating_add(1));
    let entries = context.store.scan(&start);
    let in_range = entries.map_while(|(entry, other)| {
        Some((entry.strip_prefix(side).filter(|it| **it < end[..])?, other))
    });
    let mut partners = Vec::new();
    let mut bytes = 0;
    let mut next = None;
    // A later arrival has found this event itself.
    for (position, other) in in_range.filter(|it| key != NO_KEY && arrival(it.0) < arrival(order)) {
        if bytes >= bytes_max {
            next = Some([&sortable(slot), order, position].concat());
            break;
        }
        bytes += RESULT_OVERHEAD_BYTES + payload.len() + other.len();
        partners.push((position.to_vec(), other.to_vec()));
    }
    for (position, other) in &partners {
        let own = (order, payload);
        let other = (&position[..], &other[..]);
        let (left, right) = if slot == LEFT { (own, other) } else { (other, own) };
        context.store.put(&within.expiry(key, LEFT, left.0)?, PAIRED);
        let stamp = payload::stamp(left.max(right).1)?;
        let mut event = payload::decode_event(left.1)?;
        let partner = payload::decode_event(right.1)?;
        event.id = [event.id.as_str(), "-", partner.id.as_str()].concat();
        context.join(event, Some(data_of(&partner)?), result_stamp(stamp, stamp.time_ms));
    }
    if let Some(name) = next {
        context.set_timer(i64::MIN, Due::EarlyResult, &name);
    }
    Ok(())
}

/// Gives a left event the row of its key. The table has only the newest row, which must not be newer than the event.
fn look_up(context: &mut Context<'_>, stamp: &Stamp, payload: &[u8]) -> Result<(), Error> {
    let time_ms = stamp.time_ms;
    let watermark_ms = context.due_ms - 1;
    let mut partner = None;
    if let Some(row) = Row::load(context.store, context.key)? {
        if Reader(row.order).sortable()? > time_ms {
            return Err(Error::Late { time_ms, watermark_ms });
        }
        partner = (!row.data.is_empty()).then(|| row.data.to_vec());
    }
    context.join(payload::decode_event(payload)?, partner, result_stamp(*stamp, watermark_ms));
    Ok(())
}

/// Stores a row or a deletion, unless the table has a newer one.
fn change_row(
    context: &mut Context<'_>,
    side: Side,
    order: &Order,
    payload: &[u8],
) -> Result<(), Error> {
    let entry = layout::head(context.key, RIGHT);
    let other_keys = layout::items("");
    if side == Side::RowWithOtherKey {
        context.store.put(&other_keys, &[]);
    }
    if side == Side::DeletionByMessageKey && context.store.get(&other_keys).is_some() {
        return Err(Error::Invalid(
            "a deletion has only the key of its message, but the rows have another `right.key`, so the deleted row \
             stays in the table; use the message key as `right.key`"
                .to_owned(),
        ));
    }
    let has_store_time = payload.last().is_some_and(|it| it & HAS_STORE_TIME != 0);
    if let Some(old) = Row::load(context.store, context.key)? {
        // A store time says nothing about an event time, but the later message of a queue is the newer one.
        let is_same_queue = old.order[ORDER_QUEUE] == order[ORDER_QUEUE];
        let by_offset = is_same_queue && (old.has_store_time || has_store_time);
        let from = if by_offset { ORDER_QUEUE.end } else { 0 };
        if old.order[from..] > order[from..] {
            return Ok(());
        }
    }
    let mut row = [&order[..], &[has_store_time.into()]].concat();
    if matches!(side, Side::Right | Side::RowWithOtherKey) {
        row.extend(data_of(&payload::decode_event(payload)?)?);
    } else {
        context.set_timer(context.due_ms + DELETION_MS, Due::Expiry, order);
    }
    context.store.put(&entry, &row);
    Ok(())
}

/// The counter at the end of an order.
fn arrival(order: &[u8]) -> Option<&[u8; 8]> {
    order.last_chunk()
}

fn data_of(event: &Event) -> Result<Vec<u8>, Error> {
    let data = event.readable_data().map_err(Error::Invalid)?;
    Ok(if data.is_empty() { b"null".to_vec() } else { data.to_vec() })
}

/// A result keeps the position of its source message, and has a time that the next stage still accepts.
fn result_stamp(stamp: Stamp, time_ms: i64) -> Stamp {
    Stamp { time_ms, watermark_ms: i64::MIN, ..stamp }
}
