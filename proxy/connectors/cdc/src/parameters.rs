//! The parameters that the sources and the targets of all SQL databases have.

use connector::{CompiledTarget, Parameter, Settings, SinkError, ValueKind};
use events::rule::{Invalid, Target};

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
    "The form of `partitionkey`: the table and the key's values, or Debezium's object of the key's columns, which is also the key of the message.",
)
.with_default("table");

pub const VALUES: Parameter = Parameter::setting(
    "values",
    ValueKind::Choice(&["text", "debezium", "debeziumTimes"]),
    "The form of decimals, dates and times: their text, Debezium's Base64 and numbers, or only its \
     numbers. With the last two, an object of key columns has the order of the key, as in Debezium.",
)
.with_default("text");

pub const TOMBSTONES: Parameter = Parameter::setting(
    "tombstones",
    ValueKind::Boolean,
    "Whether an event without data follows each delete, so that compaction removes the key.",
)
.with_default("false");

pub const SCHEMA_CHANGES: Parameter = Parameter::setting(
    "schemaChanges",
    ValueKind::Boolean,
    "Whether the definition of a table is an event before its first row and after each change. \
     Without this parameter, only the targets in the mode `cdc` get such events, and only if one \
     has `evolveSchema`.",
);

pub const MERGE_SCHEMAS: Parameter = Parameter::setting(
    "mergeSchemas",
    ValueKind::Boolean,
    "Whether tables of the same name in several schemas or databases may share a copy, as \
     shards do. Rows with equal keys then overwrite each other.",
)
.with_default("false");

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

pub const EVOLVE_SCHEMA: Parameter = Parameter::setting(
    "evolveSchema",
    ValueKind::Boolean,
    "Whether the mode `cdc` creates missing tables, and adds and widens columns, as the source's tables change.",
)
.with_default("false");

pub const FOLLOW_COLUMNS: Parameter = Parameter::setting(
    "followColumns",
    ValueKind::Boolean,
    "Whether `evolveSchema` also renames the columns that the source renames, keeps those that \
     it drops, and converts a column if its new type holds all values, instead of waiting.",
)
.with_default("false");

pub const UNIQUE_CONFLICTS: Parameter = Parameter::setting(
    "uniqueConflicts",
    ValueKind::Choice(&["refuse", "replace"]),
    "What the mode `cdc` does if a row collides with another row in a unique index. `replace` deletes the other row, \
     which is correct only if the source has the same index.",
)
.with_default("refuse");

/// The values of the parameters that all SQL targets have.
#[derive(Debug, Clone)]
pub struct TargetOptions {
    pub mode: Mode,
    pub key: Vec<String>,
    pub unknown: UnknownFields,
    pub evolves: bool,
    pub(crate) follows_columns: bool,
    pub replaces: bool,
    pub(crate) has_body: bool,
    pub(crate) has_edits: bool,
}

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

impl TargetOptions {
    pub fn new(target: &CompiledTarget) -> Result<Self, Invalid> {
        let settings = target.settings()?;
        Ok(Self {
            mode: Mode::of(&settings),
            key: settings.list(KEY.name),
            unknown: UnknownFields::of(&settings),
            evolves: settings.flag(EVOLVE_SCHEMA.name),
            follows_columns: settings.flag(FOLLOW_COLUMNS.name),
            replaces: settings.text(UNIQUE_CONFLICTS.name) == Some("replace"),
            has_body: target.target.config.contains_key("body"),
            has_edits: !target.target.edits.is_empty(),
        })
    }

    /// Refuses parameters that have no effect in the target's mode.
    pub fn check(target: &Target) -> Result<(), Invalid> {
        let is = |name: &str, value: &str| {
            target.config.get(name).and_then(|it| it.constant()).is_some_and(|it| it == value)
        };
        for (name, value) in [(EVOLVE_SCHEMA.name, "true"), (UNIQUE_CONFLICTS.name, "replace")] {
            if is(name, value) && !is(MODE.name, "cdc") {
                return Err(Invalid::new(
                    format!("config.{name}"),
                    format!("`{value}` needs `mode: cdc`"),
                ));
            }
        }
        if is(FOLLOW_COLUMNS.name, "true") && !is(EVOLVE_SCHEMA.name, "true") {
            return Err(Invalid::new("config.followColumns", "`true` needs `evolveSchema: true`"));
        }
        Ok(())
    }

    /// The advice that follows the news of a missing table.
    pub fn creation_advice(&self) -> &'static str {
        match (self.mode, self.evolves) {
            (Mode::Cdc, false) => {
                "create it; `evolveSchema: true` creates the tables whose snapshots begin later"
            }
            (Mode::Cdc, true) => {
                "it was dropped, or no schema event has described it; create it, and then run `ferromq flow snapshot` for it"
            }
            _ => "create it",
        }
    }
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
