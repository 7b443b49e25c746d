//! Turns a batch of events into few SQL statements that have the same effect as one statement for each event.

use std::collections::{BTreeMap, HashSet};

use connector::SinkError;

use crate::parameters::Mode;
use crate::reader::Change;
use crate::value::{Field, Op, field, overlay, parse_row};

/// A table that a target writes to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// The name by which the target finds the table again. Different tables must have different names.
    pub name: String,
    /// The columns that identify a row. The mode `insert` needs none.
    pub key: Vec<String>,
    /// Whether rows with different keys may be written in any order. That is not so if the table has triggers, a second
    /// unique index, or foreign keys in either direction.
    pub is_independent: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Insert,
    /// Updates the given columns of the row with this key, or inserts the row.
    Upsert,
    /// The rows have exactly the columns of the key, in its order.
    Delete,
    /// Deletes all rows. The statement has no rows.
    Truncate,
}

/// One statement. All rows have the same fields in the same order, and no key occurs twice in an upsert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement<'a> {
    pub table: &'a Destination,
    pub action: Action,
    pub rows: Vec<Vec<Field<'a>>>,
}

/// Collects the events of one transaction.
#[derive(Debug, Default)]
pub struct Plan<'a> {
    ordered: Vec<Statement<'a>>,
    /// The keys in the last of the `ordered` statements, if it is an upsert.
    last_keys: HashSet<String>,
    /// The net changes of independent tables. Tables and keys are sorted, so that writers lock rows in the same order.
    merged: BTreeMap<&'a str, Merged<'a>>,
}

#[derive(Debug)]
struct Merged<'a> {
    table: &'a Destination,
    is_truncated: bool,
    rows: BTreeMap<String, NetChange<'a>>,
}

/// A delete, an upsert, or a delete that is followed by an upsert.
#[derive(Debug, Default)]
struct NetChange<'a> {
    deleted: Option<Vec<Field<'a>>>,
    written: Option<Vec<Field<'a>>>,
}

impl<'a> Plan<'a> {
    /// Adds the data of the next event. An error is a refusal of this event, unless the table has no key.
    pub fn add(
        &mut self,
        mode: Mode,
        table: &'a Destination,
        data: &'a [u8],
    ) -> Result<(), SinkError> {
        if mode != Mode::Insert && table.key.is_empty() {
            return Err(SinkError::retryable(format!(
                "the table {} has no primary key; add one, or name the columns of a unique index in `key`",
                table.name
            )));
        }
        let added = match mode {
            Mode::Insert => {
                parse_row(data).map(|row| append(&mut self.ordered, table, Action::Insert, row))
            }
            Mode::Upsert => parse_row(data).and_then(|row| self.upsert(table, row)),
            Mode::Cdc => Change::parse(data)
                .and_then(|changes| changes.into_iter().try_for_each(|it| self.change(table, it))),
        };
        added.map_err(SinkError::refused)
    }

    /// The statements in the order in which they must run.
    pub fn statements(self) -> Vec<Statement<'a>> {
        let mut statements = self.ordered;
        for Merged { table, is_truncated, rows } in self.merged.into_values() {
            if is_truncated {
                statements.push(Statement { table, action: Action::Truncate, rows: Vec::new() });
            }
            let mut upserts: Vec<Statement<'a>> = Vec::new();
            for change in rows.into_values() {
                if let Some(key) = change.deleted {
                    append(&mut statements, table, Action::Delete, key);
                }
                let Some(row) = change.written else { continue };
                match upserts.iter_mut().find(|it| it.accepts(table, Action::Upsert, &row)) {
                    Some(statement) => statement.rows.push(row),
                    None => {
                        upserts.push(Statement { table, action: Action::Upsert, rows: vec![row] })
                    }
                }
            }
            statements.append(&mut upserts);
        }
        statements
    }

    fn change(&mut self, table: &'a Destination, change: Change<'a>) -> Result<(), String> {
        match (change.op, change.before, change.after) {
            (Op::Truncate, ..) if table.is_independent => {
                let merged = self.merged(table);
                merged.is_truncated = true;
                merged.rows.clear();
            }
            (Op::Truncate, ..) => {
                self.ordered.push(Statement { table, action: Action::Truncate, rows: Vec::new() });
            }
            (_, before, Some(after)) => {
                if let Some(before) = before
                    && let Ok(old_key) = key_text(table, &before)
                    && old_key != key_text(table, &after)?
                {
                    self.delete(table, &before)?;
                }
                self.upsert(table, after)?;
            }
            (_, before, None) => self.delete(table, &before.unwrap_or_default())?,
        }
        Ok(())
    }

    fn upsert(&mut self, table: &'a Destination, row: Vec<Field<'a>>) -> Result<(), String> {
        let key = key_text(table, &row)?;
        if table.is_independent {
            match &mut self.merged(table).rows.entry(key).or_default().written {
                Some(written) => overlay(written, row),
                none => *none = Some(row),
            }
            return Ok(());
        }
        match self.ordered.last_mut() {
            Some(last)
                if last.accepts(table, Action::Upsert, &row) && !self.last_keys.contains(&key) =>
            {
                last.rows.push(row);
            }
            _ => {
                self.last_keys.clear();
                self.ordered.push(Statement { table, action: Action::Upsert, rows: vec![row] });
            }
        }
        self.last_keys.insert(key);
        Ok(())
    }

    fn delete(&mut self, table: &'a Destination, row: &[Field<'a>]) -> Result<(), String> {
        let text = key_text(table, row)?;
        let key = table.key.iter().filter_map(|name| field(row, name).cloned()).collect();
        if table.is_independent {
            self.merged(table).rows.insert(text, NetChange { deleted: Some(key), written: None });
        } else {
            append(&mut self.ordered, table, Action::Delete, key);
        }
        Ok(())
    }

    fn merged(&mut self, table: &'a Destination) -> &mut Merged<'a> {
        let empty = || Merged { table, is_truncated: false, rows: BTreeMap::new() };
        self.merged.entry(&table.name).or_insert_with(empty)
    }
}

impl Statement<'_> {
    /// The names of the fields of every row.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        self.rows.first().into_iter().flatten().map(|field| &*field.name)
    }

    fn accepts(&self, table: &Destination, action: Action, row: &[Field<'_>]) -> bool {
        self.action == action
            && self.table.name == table.name
            && self.columns().eq(row.iter().map(|field| &*field.name))
    }
}

fn append<'a>(
    statements: &mut Vec<Statement<'a>>,
    table: &'a Destination,
    action: Action,
    row: Vec<Field<'a>>,
) {
    match statements.last_mut() {
        Some(last) if last.accepts(table, action, &row) => last.rows.push(row),
        _ => statements.push(Statement { table, action, rows: vec![row] }),
    }
}

/// A text that is equal for equal keys. The length precedes each value, so that integers sort by size.
fn key_text(table: &Destination, row: &[Field<'_>]) -> Result<String, String> {
    let mut key = String::with_capacity(32);
    for name in &table.key {
        let Some(value) = field(row, name).and_then(|field| field.value.text()) else {
            return Err(format!(
                "the field `{name}` is missing or null, but it is part of the key of {}",
                table.name
            ));
        };
        let mut buffer = itoa::Buffer::new();
        let length = buffer.format(value.len());
        key.push(char::from(b'0' + length.len() as u8));
        key.push_str(length);
        key.push_str(value);
    }
    Ok(key)
}
