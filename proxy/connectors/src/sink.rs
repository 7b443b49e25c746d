//! The interface between the event runtime and a sink, which writes events to one target.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use events::event::Event;
use futures_util::future::BoxFuture;

use crate::database::SourceTable;
use crate::finding::Finding;
use crate::tables::{Asked, ColumnShape, KeyPage, TableName, Tables};

/// Writes events to the receiver of one target.
///
/// Every sink follows these rules:
/// - A call of `write` is one attempt. The sink does not retry; the runtime decides whether and
///   when to call it again.
/// - `Ok` means that the receiver has accepted the whole batch, except the events in
///   [`Receipt::failures`]. After an error, it may have accepted part of the batch.
/// - [`SinkError::refused`] means that an event is at fault. If it is the result of the whole
///   batch, no event may have been written, and the runtime halves the batch until it has found the
///   event.
/// - An error that every event would get, such as a wrong password or a missing table, is
///   retryable.
/// - The events of a batch are written in order, after the target's edits are applied.
/// - An event for which a parameter cannot be computed is refused. An unavailable receiver causes a
///   retryable error.
///
/// The runtime never passes an empty batch. It calls `write` concurrently, and drops the future at
/// the target's timeout.
pub trait Sink: Send + Sync {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>>;

    /// Present if the sink needs only one event of a batch at a time. The runtime then keeps the
    /// events of large batches in a compact form, and calls this instead of `write`.
    fn sequential(&self) -> Option<&dyn SequentialSink> {
        None
    }

    /// Builds what `write` would send for one event, without credentials and without I/O. The
    /// default shows the event.
    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        Ok(Outgoing { body: delivery.event.to_json().into(), ..Outgoing::default() })
    }

    /// Connects to the receiver and reports missing rights and settings. It writes nothing. `None`
    /// means that this type of target has no such test.
    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async { None })
    }

    /// Reports what keeps the receiver from holding a correct copy of these tables. It writes
    /// nothing.
    fn check_copies<'a>(&'a self, _tables: &'a [SourceTable]) -> BoxFuture<'a, Vec<Finding>> {
        Box::pin(async { Vec::new() })
    }

    /// The table of a SQL target to which each of these events goes, or `None` if it has no such
    /// table, and a session in which the tables can be read. Other types of targets return `None`.
    fn tables<'a>(&'a self, _probes: &'a [Event]) -> Asked<'a, Option<TargetTables>> {
        Box::pin(async { Ok(None) })
    }

    /// Whether [`Self::keys`] can list a copy by these columns of its source. `place` is the name
    /// of the table or the index, or the prefix of the keys. SQL targets have [`Self::tables`]
    /// instead.
    fn lists_keys<'a>(&'a self, _place: &'a str, _key: &'a [ColumnShape]) -> Asked<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    /// The next keys of such a copy, as JSON objects in which numbers can be strings. A cursor is
    /// used only once.
    fn keys<'a>(
        &'a self,
        _place: &'a str,
        _key: &'a [ColumnShape],
        _cursor: Option<&'a str>,
    ) -> Asked<'a, KeyPage> {
        Box::pin(async { Ok(KeyPage::default()) })
    }

    /// Whether the table to which this event goes has changes from streams whose names begin with
    /// none of `own`.
    fn is_shared<'a>(&'a self, _probe: &'a Event, _own: &'a [&str]) -> Asked<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    /// The pairs of tables that a foreign key links at the receiver, without their schemas.
    fn foreign_keys(&self) -> Asked<'_, Vec<[String; 2]>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Runs the statements of a [`Remedy`] that a user has confirmed, in one transaction if the
    /// receiver can do that. The receiver gives up after `limit`, if it can.
    fn alter<'a>(
        &'a self,
        _statements: &'a [String],
        _limit: Duration,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async { Err(SinkError::permanent("this type of target runs no statements")) })
    }

    /// Deletes what the sink has stored at the receiver about the streams whose names begin with
    /// `prefix`. The runtime calls this when their flow is deleted. It never deletes delivered
    /// events.
    fn forget<'a>(&'a self, _prefix: &'a str) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async { Ok(()) })
    }
}

/// See [`Sink::sequential`]. The rules of [`Sink::write`] apply.
pub trait SequentialSink: Sync {
    fn write_each<'a>(
        &'a self,
        batch: &'a dyn Deliveries,
    ) -> BoxFuture<'a, Result<Receipt, SinkError>>;
}

/// A batch whose events may be decoded each time that they are visited.
pub trait Deliveries: Sync {
    fn count(&self) -> usize;

    fn visit(&self, indexes: Range<usize>, visitor: &mut dyn FnMut(&Delivery<'_>));
}

impl Deliveries for &[Delivery<'_>] {
    fn count(&self) -> usize {
        self.len()
    }

    fn visit(&self, indexes: Range<usize>, visitor: &mut dyn FnMut(&Delivery<'_>)) {
        self[indexes].iter().for_each(visitor);
    }
}

/// See [`Sink::tables`].
pub type TargetTables = (Vec<Option<TableName>>, Box<dyn Tables>);

/// The way in which a sink avoids duplicates when a flow repeats a delivery. Rules always deliver
/// at least once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    AtLeastOnce,
    /// The sink stores the last [`Place`] of each stream in the transaction that writes the batch,
    /// and skips events at or before the stored place. It writes a batch wholly or not at all, and
    /// reports no [`Receipt::failures`]. The runtime writes the batches of a stream one at a time
    /// and in order, and stores the dead letter of a refused event before it writes a later event.
    Positions,
    /// The runtime stores the range of a batch before it writes the batch, and always repeats
    /// exactly that batch. The sink derives a name or a token from the first and the last
    /// [`Place`].
    Ranges,
}

/// The place of an event in an ordered stream of deliveries to one target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place<'a> {
    /// Begins with the flow's id. It has at most 190 characters, all of them letters, digits, `.`,
    /// `_` or `-`.
    pub stream: &'a str,
    /// Increases within the stream, possibly with gaps. It is never used for another event.
    pub offset: i64,
}

/// The table of a change, in a stream in which one table can fall behind the others. A sink with
/// [`Guarantee::Positions`] then also stores a position for each table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TablePlace {
    /// A hash of the name that the table has at the source.
    pub table: u64,
    /// Whether earlier events of other tables still wait, so that the position of the whole stream
    /// must not move. It is the same for all events of a batch.
    pub is_ahead: bool,
    /// The table of the event [`Delivery::accepted`].
    pub accepted_table: Option<u64>,
}

/// The request, message or line that a sink sends for one event.
#[derive(Debug, Clone, Default)]
pub struct Outgoing {
    /// The destination, such as `POST https://example.com/hook` or `topic orders`.
    pub head: String,
    /// Headers or message properties.
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

impl std::fmt::Debug for dyn Sink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sink")
    }
}

/// One event that a sink has to write.
#[derive(Debug, Clone, Copy)]
pub struct Delivery<'a> {
    /// The event as stored on the bus, before the target's edits.
    pub event: &'a Event,
    /// The delivery id. It is the same in every attempt, so receivers can deduplicate by it.
    pub id: &'a str,
    /// The number of this attempt, starting at 1.
    pub attempt: u32,
    /// The name of the replay that caused this delivery, if any.
    pub replay: Option<&'a str>,
    /// The W3C trace context of this attempt, if the event belongs to a trace.
    pub traceparent: Option<&'a str>,
    /// Set if a flow delivers exactly once. All events of a batch then belong to the same stream.
    pub place: Option<Place<'a>>,
    pub table_place: Option<TablePlace>,
    /// The offset of an earlier event of the stream that the sink has accepted. If its stored place
    /// is lower, the receiver has lost events.
    pub accepted: Option<i64>,
    /// A number from [`Delivery::version_of`] that is higher for later events of a queue, and the
    /// same in every attempt. A receiver can use it to ignore a repeated or delayed write.
    pub version: Option<i64>,
}

impl<'a> Delivery<'a> {
    /// A first attempt that belongs to no replay, trace or stream.
    pub fn new(event: &'a Event, id: &'a str) -> Self {
        Self {
            event,
            id,
            attempt: 1,
            replay: None,
            traceparent: None,
            place: None,
            table_place: None,
            accepted: None,
            version: None,
        }
    }

    /// The version of a message with this store time and queue offset. The time dominates, so
    /// versions keep increasing when a flow is created again and its offsets restart. Receivers
    /// store versions, so the formula must never change.
    pub fn version_of(stored_ms: i64, offset: i64) -> i64 {
        stored_ms.saturating_mul(1 << 20).saturating_add(offset)
    }
}

/// The result of a successful attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The receiver's status code, if its protocol has one. The delivery history shows it.
    pub status: Option<u16>,
    /// The events that the receiver has not accepted, by their index in the batch and in ascending
    /// order. A refused event becomes a dead letter, and an event with a retryable error is written
    /// again.
    pub failures: Vec<(usize, SinkError)>,
}

/// The result of a failed attempt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SinkError {
    /// Users see this text in the delivery history and in dead letters, so it must not contain
    /// secrets.
    pub message: String,
    /// Whether a later attempt can succeed. If not, the event becomes a dead letter immediately.
    pub is_retryable: bool,
    /// Whether the sink knows that the contents of an event caused the error.
    pub is_refusal: bool,
    /// Whether the receiver works, and the error concerns the table or the index of an event. A
    /// copy then continues with its other tables.
    pub is_of_table: bool,
    /// The pause that the receiver requested. If the error is retryable, all deliveries to the
    /// target wait for it.
    pub retry_after_ms: Option<i64>,
    /// The receiver's status code, if its protocol has one.
    pub status: Option<u16>,
    pub remedy: Option<Box<Remedy>>,
}

/// The statements for which the copy of a table waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remedy {
    /// The name at the source.
    pub table: String,
    pub statements: Vec<String>,
    /// Whether the copy then lacks values that only a requested snapshot brings.
    pub needs_snapshot: bool,
}

impl SinkError {
    pub fn retryable(message: impl ToString) -> Self {
        Self { is_retryable: true, ..Self::permanent(message) }
    }

    /// The receiver cannot accept an event because of its contents.
    pub fn refused(message: impl ToString) -> Self {
        Self { is_refusal: true, ..Self::permanent(message) }
    }

    pub fn permanent(message: impl ToString) -> Self {
        Self {
            message: message.to_string(),
            is_retryable: false,
            is_refusal: false,
            is_of_table: false,
            retry_after_ms: None,
            status: None,
            remedy: None,
        }
    }

    pub fn with_remedy(self, remedy: Remedy) -> Self {
        Self { remedy: Some(Box::new(remedy)), ..self }
    }

    /// Sets [`Self::is_of_table`].
    pub fn of_table(self) -> Self {
        Self { is_of_table: true, ..self }
    }
}
