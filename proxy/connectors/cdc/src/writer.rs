//! Writes the change events of one table.

use connector::tombstone;
use connector::{INCREMENTAL, Settings, Shape};
use events::event::message::PARTITION_KEY;
use events::event::{Event, SourceRecord};
use events::rule::Invalid;
use json::write_text;
use remoting::clock;

use crate::logical::Encoding;
use crate::parameters::{KEYS, TOMBSTONES, VALUES};
use crate::row::Row;
use crate::schema::{self, ALL_ROWS, SchemaChange};
use crate::value::{Envelope, Op};

/// A longer partition key is replaced by its hash.
const KEY_BYTES_MAX: usize = 512;

/// The same for Debezium's keys, which its consumers read.
const OBJECT_KEY_BYTES_MAX: usize = 8000;

/// The codes of `java.sql.Types` for Canal's field `sqlType`.
pub mod sql_type {
    pub const BIT: i32 = -7;
    pub const TINYINT: i32 = -6;
    pub const BIGINT: i32 = -5;
    pub const CHAR: i32 = 1;
    pub const DECIMAL: i32 = 3;
    pub const INTEGER: i32 = 4;
    pub const SMALLINT: i32 = 5;
    pub const REAL: i32 = 7;
    pub const DOUBLE: i32 = 8;
    pub const VARCHAR: i32 = 12;
    pub const BOOLEAN: i32 = 16;
    pub const DATE: i32 = 91;
    pub const TIME: i32 = 92;
    pub const TIMESTAMP: i32 = 93;
    pub const BLOB: i32 = 2004;
    pub const CLOB: i32 = 2005;
}

/// A table whose changes a source reads.
#[derive(Debug, Clone)]
pub struct Table {
    /// The first part of the events' type: `postgres` or `mysql`.
    pub kind: &'static str,
    /// Debezium's name of the connector: `postgresql`, `mysql` or `mariadb`.
    pub connector: &'static str,
    /// The name of the flow.
    pub flow: String,
    /// The events' attribute `source`. It must be a URI without credentials.
    pub source: String,
    pub database: String,
    /// `None` if the server has no schemas.
    pub schema: Option<String>,
    pub name: String,
    pub columns: Vec<Column>,
    /// The indexes of the key's columns, in the order of the key.
    pub key: Vec<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// The type as the server names it, such as `varchar(20)`.
    pub type_name: String,
    /// One of [`sql_type`].
    pub sql_type: i32,
}

/// The parts of a change event that do not depend on the row.
#[derive(Debug, Clone)]
pub struct Header<'a> {
    pub op: Op,
    /// The event's id.
    pub id: String,
    /// The time of the commit or of the snapshot.
    pub changed_ms: i64,
    pub now_ms: i64,
    /// Further members of Debezium's `source`, each with a leading comma: `,"txId":7,"lsn":24023128`.
    pub log: &'a str,
}

/// The form of a source's events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Format {
    pub envelope: Envelope,
    pub has_object_keys: bool,
    pub has_tombstones: bool,
    pub values: Values,
}

/// The form of decimals, dates and times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Values {
    Text,
    Debezium,
    /// Decimals stay text.
    DebeziumTimes,
}

impl Format {
    pub fn of(settings: &Settings) -> Result<Self, Invalid> {
        let envelope = Envelope::of(settings);
        let values = match settings.text(VALUES.name) {
            Some("debezium") => Values::Debezium,
            Some("debeziumTimes") => Values::DebeziumTimes,
            _ => Values::Text,
        };
        if envelope == Envelope::Canal && values != Values::Text {
            return Err(Invalid::new("config.values", "must be `text` in Canal's envelope"));
        }

        Ok(Self {
            envelope,
            has_object_keys: settings.text(KEYS.name) == Some("debezium"),
            has_tombstones: settings.flag(TOMBSTONES.name),
            values,
        })
    }
}

impl From<Envelope> for Format {
    fn from(envelope: Envelope) -> Self {
        Self { envelope, has_object_keys: false, has_tombstones: false, values: Values::Text }
    }
}

/// Writes the events of one table. Create another writer when the table's columns change.
#[derive(Debug, Clone)]
pub struct Writer {
    table: Table,
    format: Format,
    /// The value of Debezium's `snapshot` for the rows of a snapshot.
    snapshot: &'static str,
    subject: String,
    /// `"name":` for each column.
    labels: Vec<String>,
    /// One for each column, or none if all values are text.
    encodings: Vec<Option<Encoding>>,
    /// The members of the envelope that are the same in all events.
    constant: String,
    /// The last time that was formatted.
    time: (i64, String),
}

impl Writer {
    pub fn new(mut table: Table, format: impl Into<Format>) -> Self {
        let format: Format = format.into();
        let mut encodings = Vec::new();
        if format.values == Values::Text {
            // The keys in existing topics have the order of the columns.
            table.key.sort_unstable();
        } else {
            encodings.extend(table.columns.iter().map(|column| {
                Encoding::of(&column.type_name, table.kind == "postgres")
                    .filter(|encoding| format.values == Values::Debezium || !encoding.is_decimal())
            }));
        }

        let namespace = table.schema.as_deref().unwrap_or(&table.database);
        let subject = format!("{namespace}.{}", table.name).replace(char::is_control, "\u{fffd}");
        let labels: Vec<String> = table.columns.iter().map(|it| quoted(&it.name) + ":").collect();
        let constant = match format.envelope {
            Envelope::Debezium => debezium_source(&table),
            Envelope::Canal => canal_table(&table, &labels),
        };
        let time = (0, clock::rfc3339(0));
        Self { table, format, snapshot: "true", subject, labels, encodings, constant, time }
    }

    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Whether an update has changed the key. The source then writes a delete and an insert.
    pub fn is_key_changed(&self, before: &Row, after: &Row) -> bool {
        self.key_columns().any(|at| before.get(at).is_some() && before.get(at) != after.get(at))
    }

    /// Writes one event. A delete has only `before`, an insert only `after`, and a truncation has neither. The delete
    /// of a row whose key has changed also gets `after`, of which it names the key.
    pub fn event(
        &mut self,
        header: Header<'_>,
        before: Option<&Row>,
        after: Option<&Row>,
    ) -> Event {
        let (after, moved) = if header.op == Op::Delete { (None, after) } else { (after, None) };
        let names: usize = self.labels.iter().map(|label| label.len() + 1).sum();
        let rows: usize = before.iter().chain(&after).map(|row| row.size() + names).sum();
        let mut out = String::with_capacity(rows + self.constant.len() + header.log.len() + 128);
        match self.format.envelope {
            Envelope::Debezium => self.debezium(&header, before, after, &mut out),
            Envelope::Canal => self.canal(&header, before, after, &mut out),
        }
        if let Some(moved) = moved {
            out.push_str(",\"newKey\":");
            self.object(moved, self.key_columns(), &mut out);
        }
        if let Some(after) = after.or(moved) {
            self.unchanged(after, &mut out);
        }
        out.push('}');
        if self.time.0 != header.changed_ms {
            self.time = (header.changed_ms, clock::rfc3339(header.changed_ms));
        }
        let action = match header.op {
            Op::Read => ".snapshot",
            Op::Insert => ".insert",
            Op::Update => ".update",
            Op::Delete => ".delete",
            Op::Truncate => ".truncate",
        };

        // Compaction would merge all rows of a table without a key, and all truncations.
        let has_key = after.or(before).is_some() && self.key_columns().next().is_some();
        let is_record_key = self.format.has_object_keys && has_key;
        Event {
            record: is_record_key.then(|| SourceRecord::with_group_as_key().into()),
            subject: Some(self.subject.clone()),
            time: Some(self.time.1.clone()),
            datacontenttype: Some("application/json".to_owned()),
            extensions: vec![(PARTITION_KEY.to_owned(), self.partition_key(after.or(before)))],
            data: Some(out.into()),
            ..Event::new(header.id, &self.table.source, [self.table.kind, action].concat())
        }
    }

    /// Writes an event of a snapshot that runs beside the stream: a row, or the delete of a row that only a copy has.
    pub fn incremental(&mut self, header: Header<'_>, row: &Row) -> Event {
        let is_delete = header.op == Op::Delete;
        self.snapshot = INCREMENTAL.1;
        let mut event = self.event(header, is_delete.then_some(row), (!is_delete).then_some(row));
        self.snapshot = "true";
        event.extensions.push((INCREMENTAL.0.to_owned(), INCREMENTAL.1.to_owned()));
        event
    }

    /// The event that must follow this one, if it is a delete and the source writes tombstones.
    pub fn tombstone(&self, event: &Event) -> Option<Event> {
        let is_wanted = self.format.has_tombstones && event.kind.ends_with(".delete");
        is_wanted.then(|| tombstone::after(event, &[self.table.kind, ".tombstone"].concat(), None))
    }

    /// Writes the event that describes the table. The header's operation is ignored.
    pub fn schema(&self, header: Header<'_>, change: SchemaChange, shape: &Shape) -> Event {
        let constant = &self.constant;
        let Header { changed_ms, now_ms, log, .. } = &header;
        let changes = schema::write(&self.subject, change, shape);
        let mut extensions = vec![(PARTITION_KEY.to_owned(), self.subject.clone())];
        if change == SchemaChange::Create {
            extensions.push((ALL_ROWS.0.to_owned(), ALL_ROWS.1.to_owned()));
        }
        let data = match self.format.envelope {
            Envelope::Debezium => format!(
                "{{\"ddl\":null{constant}{changed_ms},\"snapshot\":\"false\"{log}}},\"ts_ms\":{now_ms},\"tableChanges\":{changes}}}"
            ),
            Envelope::Canal => format!(
                "{{\"data\":null,\"old\":null{constant},\"isDdl\":true,\"type\":\"{}\",\"es\":{changed_ms},\"ts\":{now_ms},\"tableChanges\":{changes}}}",
                change.name()
            ),
        };
        Event {
            subject: Some(self.subject.clone()),
            time: Some(clock::rfc3339(header.changed_ms)),
            datacontenttype: Some("application/json".to_owned()),
            extensions,
            data: Some(data.into()),
            ..Event::new(header.id, &self.table.source, [self.table.kind, ".schema"].concat())
        }
    }

    fn key_columns(&self) -> impl Iterator<Item = usize> {
        self.table.key.iter().copied()
    }

    /// The table and the key's values as JSON, such as `shop.orders:7,"a"`.
    fn partition_key(&self, row: Option<&Row>) -> String {
        let mut key = String::with_capacity(self.subject.len() + 24);
        if let Some(row) = row.filter(|_| self.format.has_object_keys) {
            self.object(row, self.key_columns(), &mut key);
            if key != "{}" && key.len() <= OBJECT_KEY_BYTES_MAX && !key.contains(char::is_control) {
                return key;
            }
            key.clear();
        }
        key.push_str(&self.subject);
        for (index, value) in self.key_columns().filter_map(|at| row?.get(at)).enumerate() {
            key.push(if index == 0 { ':' } else { ',' });
            key.push_str(value);
        }
        let values = &key[self.subject.len()..];
        if values.len() > KEY_BYTES_MAX || values.contains(char::is_control) {
            // FNV-1a. The value selects a queue, so it must be the same in every release.
            let hash = protocol::fnv::hash128(values.bytes());
            return format!("{}:#{hash:032x}", self.subject);
        }
        key
    }

    fn debezium(
        &self,
        header: &Header<'_>,
        before: Option<&Row>,
        after: Option<&Row>,
        out: &mut String,
    ) {
        for (label, row) in [("{\"before\":", before), (",\"after\":", after)] {
            out.push_str(label);
            match row {
                Some(row) => self.object(row, 0..self.labels.len(), out),
                None => out.push_str("null"),
            }
        }
        out.push_str(&self.constant);
        out.push_str(itoa::Buffer::new().format(header.changed_ms));
        let snapshot = if header.op == Op::Read { self.snapshot } else { "false" };
        out.extend([",\"snapshot\":\"", snapshot, "\""]);
        out.push_str(header.log);
        out.push_str("},\"op\":\"");
        out.push(match header.op {
            Op::Read => 'r',
            Op::Insert => 'c',
            Op::Update => 'u',
            Op::Delete => 'd',
            Op::Truncate => 't',
        });
        out.push_str("\",\"ts_ms\":");
        out.push_str(itoa::Buffer::new().format(header.now_ms));
        out.push_str(",\"transaction\":null");
    }

    fn canal(
        &self,
        header: &Header<'_>,
        before: Option<&Row>,
        after: Option<&Row>,
        out: &mut String,
    ) {
        match after.or(before) {
            Some(row) => {
                out.push_str("{\"data\":[");
                self.object(row, 0..self.labels.len(), out);
                out.push(']');
            }
            None => out.push_str("{\"data\":null"),
        }
        match (header.op, before, after) {
            (Op::Update, Some(before), Some(after)) => {
                out.push_str(",\"old\":[");
                let changed = (0..self.labels.len()).filter(|at| before.get(*at) != after.get(*at));
                self.object(before, changed, out);
                out.push(']');
            }
            // Consumers expect one element for each row, even if the old values are unknown.
            (Op::Update, ..) => out.push_str(",\"old\":[{}]"),
            _ => out.push_str(",\"old\":null"),
        }
        out.push_str(&self.constant);
        out.push_str(match header.op {
            Op::Read | Op::Insert => ",\"isDdl\":false,\"type\":\"INSERT\",\"es\":",
            Op::Update => ",\"isDdl\":false,\"type\":\"UPDATE\",\"es\":",
            Op::Delete => ",\"isDdl\":false,\"type\":\"DELETE\",\"es\":",
            Op::Truncate => ",\"isDdl\":true,\"type\":\"TRUNCATE\",\"es\":",
        });
        out.push_str(itoa::Buffer::new().format(header.changed_ms));
        out.push_str(",\"ts\":");
        out.push_str(itoa::Buffer::new().format(header.now_ms));
    }

    fn object(&self, row: &Row, columns: impl Iterator<Item = usize>, out: &mut String) {
        out.push('{');
        let start = out.len();
        for at in columns {
            let Some(value) = row.get(at) else { continue };
            if out.len() > start {
                out.push(',');
            }
            out.push_str(&self.labels[at]);
            match self.encodings.get(at) {
                Some(Some(encoding)) => encoding.write(value, out),
                _ => out.push_str(value),
            }
        }
        out.push('}');
    }

    /// Lists the columns that the new row lacks.
    fn unchanged(&self, after: &Row, out: &mut String) {
        let start = out.len();
        for (_, label) in self.labels.iter().enumerate().filter(|(at, _)| after.get(*at).is_none())
        {
            out.push_str(if out.len() == start { ",\"unchanged\":[" } else { "," });
            out.push_str(&label[..label.len() - 1]);
        }
        if out.len() > start {
            out.push(']');
        }
    }
}

fn quoted(text: &str) -> String {
    let mut out = String::new();
    write_text(text, &mut out);
    out
}

fn schema_member(table: &Table) -> String {
    table.schema.as_ref().map(|name| format!(",\"schema\":{}", quoted(name))).unwrap_or_default()
}

fn debezium_source(table: &Table) -> String {
    format!(
        ",\"source\":{{\"version\":\"ferromq\",\"connector\":\"{}\",\"name\":{},\"db\":{}{},\"table\":{},\"ts_ms\":",
        table.connector,
        quoted(&table.flow),
        quoted(&table.database),
        schema_member(table),
        quoted(&table.name),
    )
}

fn canal_table(table: &Table, labels: &[String]) -> String {
    let by_column = |value: fn(&Column) -> String| {
        let members =
            labels.iter().zip(&table.columns).map(|(label, it)| format!("{label}{}", value(it)));
        members.collect::<Vec<_>>().join(",")
    };
    let key: Vec<_> = table.key.iter().map(|at| quoted(&table.columns[*at].name)).collect();
    format!(
        ",\"database\":{}{},\"table\":{},\"pkNames\":{},\"mysqlType\":{{{}}},\"sqlType\":{{{}}},\"id\":0,\"sql\":\"\"",
        quoted(&table.database),
        schema_member(table),
        quoted(&table.name),
        if key.is_empty() { "null".to_owned() } else { format!("[{}]", key.join(",")) },
        by_column(|column| quoted(&column.type_name)),
        by_column(|column| column.sql_type.to_string()),
    )
}
