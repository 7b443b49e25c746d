//! The parameters that the sources and the targets of all SQL databases have.

use connector::{Parameter, Settings, SinkError, ValueKind};

use crate::value::Envelope;

const PATTERNS_MAX: usize = 256;
const KEY_COLUMNS_MAX: usize = 32;

pub const TABLES: Parameter = Parameter::setting(
    "tables",
    ValueKind::List(PATTERNS_MAX),
    "The tables to read, such as `shop.orders`. A `*` stands for any text.",
)
.required()
.with_example("shop.*");

pub const TABLES_EXCLUDED: Parameter = Parameter::setting(
    "exclude",
    ValueKind::List(PATTERNS_MAX),
    "Tables that are not read although they match `tables`.",
);

pub const COLUMNS_EXCLUDED: Parameter = Parameter::setting(
    "excludeColumns",
    ValueKind::List(PATTERNS_MAX),
    "Columns that no event has, such as `shop.users.password`. A `*` stands for any text. A key cannot be excluded.",
);

pub const SNAPSHOT: Parameter = Parameter::setting(
    "snapshot",
    ValueKind::Boolean,
    "Whether the existing rows of a table are read before its changes.",
)
.with_default("true");

pub const ENVELOPE: Parameter = Parameter::setting(
    "envelope",
    ValueKind::Choice(&["debezium", "canal"]),
    "The JSON format of the change events.",
)
.with_default("debezium");

pub const TRUNCATE: Parameter = Parameter::setting(
    "truncate",
    ValueKind::Boolean,
    "Whether `TRUNCATE` causes an event. Flink's formats cannot read this event.",
)
.with_default("true");

pub const KEYS: Parameter = Parameter::setting(
    "keys",
    ValueKind::Choice(&["table", "debezium"]),
    "The form of `partitionkey`: the table and the key's values, or Debezium's object of the key's columns.",
)
.with_default("table");

pub const TOMBSTONES: Parameter = Parameter::setting(
    "tombstones",
    ValueKind::Boolean,
    "Whether an event without data follows each delete, so that compaction removes the key.",
)
.with_default("false");

pub const SCHEMA_CHANGES: Parameter = Parameter::setting(
    "schemaChanges",
    ValueKind::Boolean,
    "Whether the definition of a table is an event before its first row and after each change. Without this \
     parameter, that is so if a target of the flow has `evolveSchema`.",
);

pub const MODE: Parameter = Parameter::setting(
    "mode",
    ValueKind::Choice(&["insert", "upsert", "cdc"]),
    "`insert` adds a row for each event, `upsert` adds or updates the row with the event's key, and `cdc` applies \
     change events.",
)
.with_default("insert");

pub const KEY: Parameter = Parameter::setting(
    "key",
    ValueKind::List(KEY_COLUMNS_MAX),
    "The columns that identify a row in the modes `upsert` and `cdc`, if they are not the primary key. They need a \
     unique index.",
);

pub const UNKNOWN_FIELDS: Parameter = Parameter::setting(
    "unknownFields",
    ValueKind::Choice(&["refuse", "wait", "ignore"]),
    "What happens if a field has no column: the event becomes a dead letter, the target waits until the column \
     exists, or the field is left out. Without this parameter, the mode `cdc` waits and the other modes refuse.",
);

/// The way in which a target turns events into rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Insert,
    Upsert,
    Cdc,
}

/// What a target does with a field that has no column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownFields {
    Refuse,
    Wait,
    Ignore,
}

impl Envelope {
    pub fn of(settings: &Settings) -> Self {
        if settings.text(ENVELOPE.name) == Some("canal") { Self::Canal } else { Self::Debezium }
    }
}

impl Mode {
    pub fn of(settings: &Settings) -> Self {
        match settings.text(MODE.name) {
            Some("upsert") => Self::Upsert,
            Some("cdc") => Self::Cdc,
            _ => Self::Insert,
        }
    }
}

impl UnknownFields {
    pub fn of(settings: &Settings) -> Self {
        match (settings.text(UNKNOWN_FIELDS.name), Mode::of(settings)) {
            (Some("ignore"), _) => Self::Ignore,
            // After a column is added at the source, every event has it. All of them would become dead letters.
            (Some("wait"), _) | (None, Mode::Cdc) => Self::Wait,
            _ => Self::Refuse,
        }
    }

    /// Returns `Ok` if the field is to be left out. Read the table's columns again before you call this.
    pub fn apply(self, table: &str, field: &str) -> Result<(), SinkError> {
        let field: String = field.chars().take(200).collect();
        let advice = match field.as_str() {
            "before" | "after" | "pkNames" | "database" if matches!(self, Self::Refuse) => {
                "set `mode: cdc` if the events are database changes, or else add the column"
            }
            _ => "add the column, remove the field from the event, or set `unknownFields: ignore`",
        };
        let field = field.escape_debug();
        let message = format!("the table {table} has no column for the field `{field}`; {advice}");
        match self {
            Self::Refuse => Err(SinkError::refused(message)),
            Self::Wait => Err(SinkError::retryable(message)),
            Self::Ignore => Ok(()),
        }
    }
}
