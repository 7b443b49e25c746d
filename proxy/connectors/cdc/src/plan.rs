//! Turns a batch of events into few SQL statements that have the same effect as one statement for each event.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use connector::SinkError;

use crate::origin::Origin;
use crate::parameters::Mode;
use crate::reader::Change;
use crate::value::{Field, Op, field, overlay, parse_row};

/// A table that a target writes to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Destination {
    /// The name by which the target finds the table again. Different tables must have different names.
    pub name: String,
    /// The columns that identify a row. The mode `insert` needs none.
    pub key: Vec<String>,
    /// Whether rows with different keys may be written in any order. That is not so if the table has triggers, a second
    /// unique index, or foreign keys in either direction.
    pub is_independent: bool,
    /// The columns of the other unique indexes.
    pub unique: Vec<Vec<String>>,
    /// Whether a foreign key can pass a delete or a new key on to other rows.
    pub has_cascades: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Insert,
    /// Updates the given columns of the row with this key, or inserts the row.
    Upsert,
    /// Updates the given columns. The other values are unknown, so a missing row is [`Destination::missing_row`].
    Update,
    /// The rows have exactly the columns of the key or of another unique index.
    Delete,
    /// Changes the values of a unique index, unless a row already has the new ones. Each row has the new values, and
    /// then the old ones. The delete of the old row follows.
    Move,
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
    origins: BTreeSet<Origin>,
}

#[derive(Debug)]
struct Merged<'a> {
    table: &'a Destination,
    rows: BTreeMap<String, NetChange<'a>>,
}

/// A delete, an upsert, or a delete that is followed by an upsert.
#[derive(Debug, Default)]
struct NetChange<'a> {
    deleted: Option<Vec<Field<'a>>>,
    /// An upsert or an update, and its row.
    written: Option<(Action, Vec<Field<'a>>)>,
}

impl Destination {
    pub fn missing_row(table: &str) -> SinkError {
        SinkError::refused(format!(
            "an update lacks its unchanged columns, and {table} does not have the row; skip the \
             update, and then copy the table again with `ferromq flow snapshot`"
        ))
    }

    /// A trigger on `table` alters the rows of `altered`. `advice` says how the user declares that this is intended.
    pub fn triggered(table: &str, altered: &str, advice: &str) -> SinkError {
        SinkError::refused(format!(
            "a trigger on {table} alters the copied rows of {altered}, which would then differ from their source; \
             remove the trigger from the copy, and run `ferromq flow verify --repair`. If that effect is intended, {advice}"
        ))
    }

    /// Adds the ways out to the server's message about a duplicate in a copy.
    pub fn collision(message: &str) -> SinkError {
        SinkError::refused(format!(
            "{message}. If the collation of the copy makes different values equal, such as `ab` and `AB`, give the \
             column a binary collation. If the other row is out of date, delete it; `uniqueConflicts: replace` does \
             that for you if the source has the same unique indexes"
        ))
    }
}

impl<'a> Plan<'a> {
    /// Adds the data of the next event, which is no truncation. An error is a refusal of this event, unless the table has no key.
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
            Mode::Upsert => parse_row(data).and_then(|row| self.write(table, Action::Upsert, row)),
            Mode::Cdc => Change::parse(data)
                .and_then(|changes| changes.into_iter().try_for_each(|it| self.change(table, it))),
        };
        added.map_err(SinkError::refused)
    }

    /// The tables of sources whose changes were added.
    pub fn origins(&self) -> Vec<Origin> {
        self.origins.iter().copied().collect()
    }

    /// The statements in the order in which they must run.
    pub fn statements(mut self) -> Vec<Statement<'a>> {
        for merged in self.merged.into_values() {
            merged.append_to(&mut self.ordered);
        }
        self.ordered
    }

    fn change(&mut self, table: &'a Destination, change: Change<'a>) -> Result<(), String> {
        if change.op == Op::Truncate {
            return Err("the operation of a truncation must be written without escapes".to_owned());
        }
        self.origins.insert(Origin::of(&table.name, &change));
        let before = change.before.unwrap_or_default();
        // A delete and an insert would start the wrong cascades, and lose the values that the event lacks.
        let keeps_row = table.has_cascades || change.is_partial;
        let Some(after) = change.after else {
            let old = identify(table, &before)?;
            if let Some(new_key) = change.new_key.filter(|_| keeps_row) {
                let mut new = before;
                overlay(&mut new, new_key);
                let new = identify(table, &new)?;
                if new == old {
                    return Ok(());
                }
                self.move_row(table, new, &old);
            }
            return self.delete(table, old);
        };
        if !before.is_empty()
            && let Ok(old_key) = key_text(table, &before)
            && old_key != key_text(table, &after)?
        {
            let old = identify(table, &before)?;
            if keeps_row {
                self.move_row(table, identify(table, &after)?, &old);
            }
            self.delete(table, old)?;
        }
        self.write(table, if change.is_partial { Action::Update } else { Action::Upsert }, after)
    }

    fn write(
        &mut self,
        table: &'a Destination,
        action: Action,
        row: Vec<Field<'a>>,
    ) -> Result<(), String> {
        let key = key_text(table, &row)?;
        if table.is_independent {
            match &mut self.merged(table).rows.entry(key).or_default().written {
                // An update that comes first must find its row only if no whole row follows.
                Some((merged, written)) => {
                    *merged = if action == Action::Upsert { action } else { *merged };
                    overlay(written, row);
                }
                none => *none = Some((action, row)),
            }
            return Ok(());
        }
        match self.ordered.last_mut() {
            Some(last) if last.accepts(table, action, &row) && !self.last_keys.contains(&key) => {
                last.rows.push(row);
            }
            _ => {
                self.last_keys.clear();
                self.ordered.push(Statement { table, action, rows: vec![row] });
            }
        }
        self.last_keys.insert(key);
        Ok(())
    }

    fn delete(&mut self, table: &'a Destination, key: Vec<Field<'a>>) -> Result<(), String> {
        if table.is_independent {
            let text = key_text(table, &key)?;
            self.merged(table).rows.insert(text, NetChange { deleted: Some(key), written: None });
        } else {
            append(&mut self.ordered, table, Action::Delete, key);
        }
        Ok(())
    }

    fn move_row(&mut self, table: &'a Destination, mut new: Vec<Field<'a>>, old: &[Field<'a>]) {
        if !new.iter().map(|it| &it.name).eq(old.iter().map(|it| &it.name)) {
            return;
        }
        if let Some(merged) = self.merged.remove(table.name.as_str()) {
            merged.append_to(&mut self.ordered);
        }
        new.extend_from_slice(old);
        self.ordered.push(Statement { table, action: Action::Move, rows: vec![new] });
    }

    fn merged(&mut self, table: &'a Destination) -> &mut Merged<'a> {
        self.merged.entry(&table.name).or_insert_with(|| Merged { table, rows: BTreeMap::new() })
    }
}

impl<'a> Merged<'a> {
    fn append_to(self, statements: &mut Vec<Statement<'a>>) {
        let table = self.table;
        let mut writes = Vec::<Statement<'a>>::new();
        for change in self.rows.into_values() {
            if let Some(key) = change.deleted {
                append(statements, table, Action::Delete, key);
            }
            let Some((action, row)) = change.written else { continue };
            match writes.iter_mut().find(|it| it.accepts(table, action, &row)) {
                Some(statement) => statement.rows.push(row),
                None => writes.push(Statement { table, action, rows: vec![row] }),
            }
        }
        statements.append(&mut writes);
    }
}

impl Statement<'_> {
    /// One statement for each row.
    pub fn split(&self) -> Vec<Self> {
        self.rows.iter().map(|row| Self { rows: vec![row.clone()], ..*self }).collect()
    }

    /// The deletes of the rows with which the first row can collide in other indexes than the key.
    pub fn evictions(&self) -> Vec<Self> {
        let found = self.table.unique.iter().filter_map(|index| values(index, self.rows.first()?));
        found
            .map(|row| Self { table: self.table, action: Action::Delete, rows: vec![row] })
            .collect()
    }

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

/// The fields by which an old row is found: those of the key, or else those of another unique index.
fn identify<'a>(table: &'a Destination, row: &[Field<'a>]) -> Result<Vec<Field<'a>>, String> {
    let mut indexes = [&table.key].into_iter().chain(&table.unique);
    indexes.find_map(|index| values(index, row)).ok_or_else(|| {
        format!(
            "the old row has neither the key `{}` of {} nor all columns of another unique index; add a unique index on \
             the columns of the source's replica identity",
            table.key.join("`, `"),
            table.name
        )
    })
}

/// The fields for the columns of an index, unless one is missing or null.
fn values<'a>(index: &'a [String], row: &[Field<'a>]) -> Option<Vec<Field<'a>>> {
    let value = |name: &'a String| {
        let found = field(row, name).filter(|it| it.value.text().is_some())?;
        Some(Field { name: name.into(), value: found.value.clone(), envelope: found.envelope })
    };
    index.iter().map(value).collect()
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

#[test]
fn rows_are_found_and_kept_although_events_lack_columns() {
    let insert = r#"{"op":"c","after":{"id":1,"a":1,"b":1}}"#;
    let partial = r#"{"op":"u","after":{"id":1,"a":2},"unchanged":["b"]}"#;
    let moved = r#"{"op":"d","before":{"id":1},"newKey":{"id":2}}"#;
    let moved_partial = r#"{"op":"d","before":{"id":1},"newKey":{"id":2},"unchanged":[]}"#;
    let cases: [(&str, &[&str], &str); 7] = [
        ("independent", &[partial], "Update{id:1,a:2}"),
        ("independent", &[insert, partial], "Upsert{id:1,a:2,b:1}"),
        ("independent", &[moved], "Delete{id:1}"),
        (
            "independent",
            &[insert, moved_partial],
            "Upsert{id:1,a:1,b:1} Move{id:2,id:1} Delete{id:1}",
        ),
        ("cascades", &[moved], "Move{id:2,id:1} Delete{id:1}"),
        ("cascades", &[r#"{"op":"d","before":{"id":1,"a":1},"newKey":{"a":2}}"#], ""),
        ("unique", &[r#"{"op":"d","before":{"id":null,"A":7}}"#], "Delete{a:7}"),
    ];
    for (kind, events, expected) in cases {
        let table = Destination {
            name: "t".into(),
            key: vec!["id".into()],
            is_independent: kind == "independent",
            unique: Vec::from_iter((kind == "unique").then(|| vec!["a".into()])),
            has_cascades: kind == "cascades",
        };
        let mut plan = Plan::default();
        events.iter().for_each(|it| plan.add(Mode::Cdc, &table, it.as_bytes()).unwrap());
        let text =
            |it: &Statement<'_>| format!("{:?}{}", it.action, crate::row_to_json(&it.rows[0]));
        let found: Vec<String> = plan.statements().iter().map(text).collect();
        assert_eq!(found.join(" ").replace('"', ""), expected);
    }
}
