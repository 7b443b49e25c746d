//! Reads change events in the envelopes of Debezium and Canal.

use std::borrow::Cow;

use formats::connect::Schema;
use json::{Json, Member};

use crate::logical;
use crate::value::{Envelope, Field, Op, Value, fields, overlay, parse};

/// Debezium's placeholder for a large value that the server did not send, as text and in Base64.
const UNAVAILABLE: [&str; 2] =
    ["__debezium_unavailable_value", "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ=="];
const NO_CHANGE: &str = "the data is not a change event: it needs `op` with `before` or `after` (Debezium), \
                         or `type` with `data` (Canal)";
/// No table of MySQL or PostgreSQL has more columns.
const COLUMNS_MAX: usize = 4096;
/// The size limit of the names of the table and the key, of which each row of a Canal message gets a copy.
const COPIED_BYTES_MAX: usize = 64 << 20;

/// The change of one row, or the truncation of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change<'a> {
    pub op: Op,
    pub database: Option<Cow<'a, str>>,
    pub schema: Option<Cow<'a, str>>,
    pub table: Option<Cow<'a, str>>,
    /// The old row, which may have only the columns of the key. A delete always has it.
    pub before: Option<Vec<Field<'a>>>,
    /// The new row. A snapshot row, an insert and an update always have it.
    pub after: Option<Vec<Field<'a>>>,
    /// Whether `after` lacks columns that keep their values.
    pub is_partial: bool,
    /// The new values of the key, if this is the delete of a row whose key has changed. Its insert follows.
    pub new_key: Option<Vec<Field<'a>>>,
    /// The columns of the key. Only Canal's envelope names them.
    pub key: Vec<Cow<'a, str>>,
}

/// The members of a JSON object, which are taken out one at a time.
struct Members<'a>(Vec<Member<'a>>);

impl<'a> Change<'a> {
    /// Reads the data of an event. A message of Canal can have several rows. Tombstones and schema changes have none.
    pub fn parse(data: &'a [u8]) -> Result<Vec<Self>, String> {
        if data.is_empty() || data == b"null" {
            return Ok(Vec::new());
        }
        let (parsed, document) = parse(data)?;
        let mut members = Members::of(parsed).ok_or(NO_CHANGE)?;
        let mut schema = None;
        if !members.has("op")
            && let Some(payload) = members.take("payload")
        {
            if payload.value == json::Value::Null {
                return Ok(Vec::new());
            }
            schema = members.take("schema").as_ref().and_then(Schema::of);
            members = Members::of(payload).ok_or(NO_CHANGE)?;
        }
        let mut changes = if members.has("op") {
            debezium(members, document)?
        } else if members.has("type") && (members.has("data") || members.has("isDdl")) {
            // Only Debezium encodes values according to a schema.
            schema = None;
            canal(members, document)?
        } else if members.has("ddl") && members.has("source") {
            // Debezium's message about a schema change.
            Vec::new()
        } else {
            return Err(NO_CHANGE.to_owned());
        };
        for change in &mut changes {
            change.check()?;
            if let Some(schema) = &schema {
                for row in change.before.iter_mut().chain(&mut change.after) {
                    logical::decode(schema, row)?;
                }
            }
        }
        Ok(changes)
    }

    /// The row that has the key: the new row, or the old row of a delete. A truncation has no fields.
    pub fn row(&self) -> &[Field<'a>] {
        self.after.as_deref().or(self.before.as_deref()).unwrap_or_default()
    }

    fn check(&self) -> Result<(), String> {
        match self.op {
            Op::Delete if self.before.is_none() => Err("the delete has no old row".to_owned()),
            Op::Read | Op::Insert | Op::Update if self.after.is_none() => {
                Err("the insert or update has no new row".to_owned())
            }
            _ => Ok(()),
        }
    }
}

fn debezium<'a>(mut members: Members<'a>, document: &'a str) -> Result<Vec<Change<'a>>, String> {
    let op = match members.text("op").as_deref() {
        Some("r") => Op::Read,
        Some("c") => Op::Insert,
        Some("u") => Op::Update,
        Some("d") => Op::Delete,
        Some("t") => Op::Truncate,
        // A message that an application wrote into PostgreSQL's log changes no row.
        Some("m") => return Ok(Vec::new()),
        _ => return Err("the field `op` must be r, c, u, d or t".to_owned()),
    };
    let mut row = |name| fields(members.take(name)?, document, Some(Envelope::Debezium));
    let before = row("before");
    let mut after = row("after").filter(|_| op != Op::Delete);
    let new_key = row("newKey");
    let mut is_partial = members.has("unchanged");
    let mut source = members.take("source").and_then(Members::of).unwrap_or(Members(Vec::new()));
    // In FerroMQ's events, the text of a placeholder is an ordinary value.
    let has_placeholders = source.text("version").as_deref() != Some("ferromq");
    if let Some(after) = after.as_mut().filter(|_| has_placeholders) {
        let count = after.len();
        after.retain(|it| !is_placeholder(&it.value));
        is_partial |= after.len() < count;
    }
    let database = source.text("db");
    let schema = source.text("schema");
    let table = source.text("table");
    Ok(vec![Change {
        op,
        database,
        schema,
        table,
        before,
        after,
        is_partial,
        new_key,
        key: Vec::new(),
    }])
}

/// The placeholder for an array is an array with one element.
fn is_placeholder(value: &Value<'_>) -> bool {
    let text = match value {
        Value::Json(array) => array.strip_prefix("[\"").and_then(|it| it.strip_suffix("\"]")),
        other => other.text(),
    };
    text.is_some_and(|text| UNAVAILABLE.contains(&text))
}

fn canal<'a>(mut members: Members<'a>, document: &'a str) -> Result<Vec<Change<'a>>, String> {
    let is_ddl = members.take("isDdl").is_some_and(|it| it.value == json::Value::Bool(true));
    let op = match members.text("type").as_deref() {
        Some("INSERT") => Op::Insert,
        Some("UPDATE") => Op::Update,
        Some("DELETE") => Op::Delete,
        Some("TRUNCATE") => Op::Truncate,
        Some("QUERY") => return Ok(Vec::new()),
        _ if is_ddl => return Ok(Vec::new()),
        _ => return Err("the field `type` must be INSERT, UPDATE, DELETE or TRUNCATE".to_owned()),
    };
    let template = Change {
        op,
        database: members.text("database"),
        schema: members.text("schema"),
        table: members.text("table"),
        before: None,
        after: None,
        is_partial: members.has("unchanged"),
        new_key: None,
        key: members.array("pkNames").into_iter().filter_map(text).collect(),
    };
    let rows = members.array("data");
    if op == Op::Truncate || rows.is_empty() {
        return Ok(vec![template]);
    }
    let old = members.array("old");
    check_size(&template, &rows, &old)?;
    let read = |row| fields(row, document, Some(Envelope::Canal));
    let mut old = old.into_iter().map(read);
    let mut new_key = members.take("newKey").and_then(read);
    let changes = rows.into_iter().map(read).map(|row| {
        let (before, after) = match op {
            Op::Delete => (row, None),
            Op::Update => {
                let mut before = row.clone();
                if let (Some(before), Some(Some(changed))) = (&mut before, old.next()) {
                    overlay(before, changed);
                }
                (before, row)
            }
            _ => (None, row),
        };
        Change { before, after, new_key: new_key.take(), ..template.clone() }
    });
    Ok(changes.collect())
}

fn check_size(template: &Change<'_>, rows: &[Json<'_>], old: &[Json<'_>]) -> Result<(), String> {
    let Change { database, schema, table, key, .. } = template;
    let names = [database, schema, table].into_iter().flatten().chain(key);
    let bytes: usize = names.map(|name| size_of::<String>() + name.len()).sum();
    if bytes.saturating_mul(rows.len()) > COPIED_BYTES_MAX {
        return Err(format!(
            "the table's name and `pkNames` need more than {COPIED_BYTES_MAX} bytes for {} rows; send fewer rows \
             in each message",
            rows.len()
        ));
    }
    if rows.iter().any(is_too_wide) || old.iter().any(is_too_wide) {
        return Err(format!("a row in `data` or `old` has more than {COLUMNS_MAX} fields"));
    }
    Ok(())
}

fn is_too_wide(row: &Json<'_>) -> bool {
    matches!(&row.value, json::Value::Object(members) if members.len() > COLUMNS_MAX)
}

fn text(parsed: Json<'_>) -> Option<Cow<'_, str>> {
    match parsed.value {
        json::Value::Text(text) => Some(text),
        _ => None,
    }
}

impl<'a> Members<'a> {
    fn of(parsed: Json<'a>) -> Option<Self> {
        match parsed.value {
            json::Value::Object(members) => Some(Self(members)),
            _ => None,
        }
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|member| member.key == name)
    }

    fn take(&mut self, name: &str) -> Option<Json<'a>> {
        let at = self.0.iter().position(|member| member.key == name)?;
        Some(self.0.swap_remove(at).value)
    }

    fn text(&mut self, name: &str) -> Option<Cow<'a, str>> {
        text(self.take(name)?)
    }

    fn array(&mut self, name: &str) -> Vec<Json<'a>> {
        match self.take(name).map(|it| it.value) {
            Some(json::Value::Array(items)) => items,
            _ => Vec::new(),
        }
    }
}
