//! The tables and their columns.

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TableKind {
    Topic,
    Bus,
    Archive,
    Deliveries,
    DeadLetters,
}

/// A table-valued function with one argument.
#[derive(Debug)]
pub struct Table {
    pub kind: TableKind,
    pub name: &'static str,
    /// The kind of object that the argument names.
    pub argument: &'static str,
    pub description: &'static str,
    groups: &'static [&'static [Column]],
}

#[derive(Debug)]
pub struct Column {
    pub name: &'static str,
    pub kind: Type,
    /// `SELECT *` omits the column.
    pub is_hidden: bool,
    pub description: &'static str,
    /// The table has the column only in a query that needs it, so it does not hide an alias of the same name.
    pub(crate) is_optional: bool,
    pub(crate) field: Field,
    pub(crate) pushdown: Option<Pushdown>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Integer,
    /// Milliseconds since 1970.
    Timestamp,
    Text,
    /// Text that is valid JSON.
    Json,
    Bytes,
}

/// The part of a row that a column shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Broker,
    Queue,
    Offset,
    StoredMs,
    Id,
    Tag,
    Keys,
    Key,
    KeyBytes,
    KeyInteger,
    KeyJson,
    Headers,
    Partition,
    TimestampMs,
    Tombstone,
    Properties,
    Body,
    Text,
    Bytes,
    Size,
    Attribute(&'static str),
    Attributes,
    Rule,
    Target,
    Delivery,
    Attempt,
    Outcome,
    Status,
    Error,
    Reason,
    AtMs,
    TookMs,
    EventSource,
    Replay,
}

/// The part of a scan that a condition on a column narrows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pushdown {
    Time,
    Offset,
    Queue,
    Broker,
    Tag,
    Key,
    Id,
    Subject,
}

impl Table {
    pub fn columns(&self) -> impl Iterator<Item = &'static Column> + use<> {
        self.groups.iter().copied().flatten()
    }
}

impl Column {
    const fn new(name: &'static str, kind: Type, field: Field, description: &'static str) -> Self {
        Self {
            name,
            kind,
            is_hidden: false,
            is_optional: false,
            description,
            field,
            pushdown: None,
        }
    }

    const fn hidden(self) -> Self {
        Self { is_hidden: true, ..self }
    }

    const fn optional(self) -> Self {
        Self { is_optional: true, ..self.hidden() }
    }

    const fn pushed(self, pushdown: Pushdown) -> Self {
        Self { pushdown: Some(pushdown), ..self }
    }

    /// Whether a condition on this column reduces what is read from brokers.
    pub fn is_indexed(&self) -> bool {
        self.pushdown.is_some()
    }
}

impl Type {
    pub(crate) const ALL: [Self; 5] =
        [Self::Integer, Self::Timestamp, Self::Text, Self::Json, Self::Bytes];

    /// The declared type. SQLite derives the affinity from the words `INTEGER`, `TEXT` and `BLOB`.
    pub(crate) fn declared(self) -> &'static str {
        match self {
            Self::Integer => "INTEGER",
            Self::Timestamp => "TIMESTAMP INTEGER",
            Self::Text => "TEXT",
            Self::Json => "JSON TEXT",
            Self::Bytes => "BLOB",
        }
    }
}

#[rustfmt::skip]
pub static TABLES: [Table; 5] = [
    Table { kind: TableKind::Topic, name: "topic", argument: "topic", description: "The messages of a topic", groups: &[MESSAGE] },
    Table { kind: TableKind::Bus, name: "bus", argument: "bus", description: "The events of a bus", groups: &[INDEXED_EVENT, EVENT, PLACE] },
    Table { kind: TableKind::Archive, name: "archive", argument: "archive", description: "The events of an archive, with their original store times", groups: &[INDEXED_EVENT, EVENT, PLACE] },
    Table { kind: TableKind::Deliveries, name: "deliveries", argument: "bus", description: "The delivery attempts of the rules of a bus", groups: &[&[STORED_MS, EVENT_ID.pushed(Pushdown::Id)], DELIVERY, ATTEMPT, PLACE] },
    Table { kind: TableKind::DeadLetters, name: "dead_letters", argument: "bus", description: "The events that the rules of a bus could not deliver", groups: &[&[STORED_MS, EVENT_ID], DELIVERY, DEAD_EVENT, EVENT, PLACE] },
];

#[rustfmt::skip]
mod columns {
    use super::Type::{Bytes, Integer, Json, Text, Timestamp};
    use super::{Column, Field, Pushdown};

    const BROKER: Column = Column::new("broker", Text, Field::Broker, "The name of the broker group").pushed(Pushdown::Broker);
    const QUEUE: Column = Column::new("queue", Integer, Field::Queue, "The number of the queue on its broker").pushed(Pushdown::Queue);
    const OFFSET: Column = Column::new("offset", Integer, Field::Offset, "The offset in the queue").pushed(Pushdown::Offset);
    const SIZE: Column = Column::new("size", Integer, Field::Size, "The length of the decompressed body in bytes").hidden();
    const TYPE: Column = Column::new("type", Text, Field::Attribute("type"), "The type of the event");
    const SOURCE: Column = Column::new("source", Text, Field::Attribute("source"), "The source of the event");
    const SUBJECT: Column = Column::new("subject", Text, Field::Attribute("subject"), "The subject of the event");
    pub(super) const STORED_MS: Column = Column::new("stored_ms", Timestamp, Field::StoredMs, "The store time in milliseconds since 1970").pushed(Pushdown::Time);
    pub(super) const EVENT_ID: Column = Column::new("id", Text, Field::Id, "The id of the event");

    pub(super) const PLACE: &[Column] = &[BROKER.hidden(), QUEUE.hidden(), OFFSET.hidden()];
    pub(super) const MESSAGE: &[Column] = &[
        BROKER, QUEUE, OFFSET, STORED_MS,
        Column::new("id", Text, Field::Id, "The message id").pushed(Pushdown::Id),
        Column::new("tag", Text, Field::Tag, "The tag").pushed(Pushdown::Tag),
        Column::new("keys", Text, Field::Keys, "All keys, separated by spaces"),
        Column::new("properties", Json, Field::Properties, "All properties as a JSON object"),
        Column::new("body", Json, Field::Body, "The body if it is JSON"),
        Column::new("text", Text, Field::Text, "The body if it is UTF-8 text"),
        Column::new("bytes", Bytes, Field::Bytes, "The body if it is not UTF-8 text"),
        Column::new("key", Text, Field::Key, "One key; with this column, a message has a row for each of its keys").pushed(Pushdown::Key).hidden(),
        SIZE,
        Column::new("key_bytes", Bytes, Field::KeyBytes, "The bytes of the key that a Kafka consumer gets").optional(),
        Column::new("key_int", Integer, Field::KeyInteger, "A key of four or eight bytes as a big-endian integer").optional(),
        Column::new("key_json", Json, Field::KeyJson, "The key if it is JSON or has a schema").optional(),
        Column::new("headers", Json, Field::Headers, "All Kafka headers in their order, as a JSON array").optional(),
        Column::new("partition", Integer, Field::Partition, "The partition in which Kafka clients find the message").optional(),
        Column::new("timestamp_ms", Timestamp, Field::TimestampMs, "The time that the producer has set, in milliseconds since 1970").optional(),
        Column::new("tombstone", Integer, Field::Tombstone, "1 if the value is null, and 0 otherwise").optional(),
    ];
    pub(super) const INDEXED_EVENT: &[Column] = &[STORED_MS, EVENT_ID.pushed(Pushdown::Id), TYPE.pushed(Pushdown::Tag), SOURCE, SUBJECT.pushed(Pushdown::Subject)];
    pub(super) const DEAD_EVENT: &[Column] = &[Column::new("reason", Text, Field::Reason, "The reason why the delivery was abandoned"), TYPE, SOURCE, SUBJECT];
    pub(super) const EVENT: &[Column] = &[
        Column::new("time", Text, Field::Attribute("time"), "The time of the event as RFC 3339 text"),
        Column::new("attributes", Json, Field::Attributes, "All attributes as a JSON object"),
        Column::new("data", Json, Field::Body, "The data if it is JSON"),
        Column::new("text", Text, Field::Text, "The data if it is UTF-8 text").hidden(),
        Column::new("bytes", Bytes, Field::Bytes, "The data if it is not UTF-8 text").hidden(),
        SIZE,
    ];
    pub(super) const DELIVERY: &[Column] = &[
        Column::new("rule", Text, Field::Rule, "The name of the rule"),
        Column::new("target", Text, Field::Target, "The name of the target"),
        Column::new("attempt", Integer, Field::Attempt, "The number of attempts so far"),
        Column::new("outcome", Text, Field::Outcome, "delivered, failed, postponed or dead"),
        Column::new("status", Integer, Field::Status, "The HTTP status of a failed attempt"),
        Column::new("error", Text, Field::Error, "The error of a failed attempt"),
        Column::new("delivery", Text, Field::Delivery, "The delivery id").hidden(),
        Column::new("replay", Text, Field::Replay, "The name of the replay").hidden(),
    ];
    pub(super) const ATTEMPT: &[Column] = &[
        Column::new("at_ms", Timestamp, Field::AtMs, "The start of the attempt in milliseconds since 1970"),
        Column::new("took_ms", Integer, Field::TookMs, "The duration of the attempt"),
        Column::new("event_source", Text, Field::EventSource, "The source of the event").hidden(),
    ];
}
use columns::{
    ATTEMPT, DEAD_EVENT, DELIVERY, EVENT, EVENT_ID, INDEXED_EVENT, MESSAGE, PLACE, STORED_MS,
};
