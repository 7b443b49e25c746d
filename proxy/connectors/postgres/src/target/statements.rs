//! Writes planned statements as protocol messages, with all values as parameters or as the data of `COPY`.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};
use cdc::{Action, Field, Statement, UnknownFields};
use connector::SinkError;
use postgres_protocol::message::frontend;

use super::table::{Column, Table};
use super::values;
use crate::sql::{identifier, list};
use crate::types::Scalar;

/// Fewer rows are inserted faster without `COPY`.
pub(super) const COPY_ROWS_MIN: usize = 16;
/// The number of parameters after which a statement ends. The server parses a statement once for all its repetitions,
/// so a longer one costs more for each row.
const PARAMETERS_MAX: usize = 1000;
const COPY_MESSAGE_BYTES: usize = 64 * 1024;
/// The error of `ntile(0)`, by which an update of a missing row stops the statements that are already sent.
pub(super) const MISSING_ROW: &str = "22014";
/// The same with `nth_value(…, 0)`, for a row that a trigger has altered.
pub(super) const ALTERED_ROW: &str = "22016";

/// The index of a field in each row, and its column.
type Binding<'t> = (usize, &'t Column);

/// Appends the messages of one statement. They use the unnamed statement, which every pooler supports.
pub(super) fn write(
    statement: &Statement<'_>,
    table: &Table,
    unknown: UnknownFields,
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    change(statement, table, unknown, out)?;
    if !table.has_triggers || statement.action == Action::Move {
        return Ok(());
    }
    // Each row must now be as its event says.
    let is_delete = statement.action == Action::Delete;
    let (key, mut rest): (Vec<_>, Vec<_>) = bindings(statement.columns(), table, unknown)?
        .into_iter()
        .partition(|it| is_delete || table.destination.key.contains(&it.1.name));
    rest.retain(|it| !it.1.is_generated && !it.1.is_always_identity);
    let mut sql = format!(
        "SELECT nth_value(1, ((count(*) = 0) = {is_delete})::int) OVER () FROM {} WHERE {}",
        table.destination.name,
        matching(&key, 0)
    );
    for (binding, index) in rest.iter().zip(key.len()..) {
        let name = identifier(&binding.1.name);
        let value = placeholder(binding, index);
        let kind = &binding.1.sized_type;
        sql +=
            &format!(" AND {name}::text COLLATE \"C\" IS NOT DISTINCT FROM {value}::{kind}::text");
    }
    for_each_row(&sql, &[key, rest].concat(), &statement.rows, out)
}

fn change(
    statement: &Statement<'_>,
    table: &Table,
    unknown: UnknownFields,
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    let name = &table.destination.name;
    let rows = &statement.rows;
    if statement.action == Action::Move {
        return move_rows(statement, table, out);
    }
    let fields = bindings(statement.columns(), table, unknown)?;
    let is_key = |binding: &Binding<'_>| table.destination.key.contains(&binding.1.name);
    let key: Vec<_> = fields.iter().copied().filter(is_key).collect();
    let written: Vec<_> =
        fields.iter().copied().filter(|(_, column)| !column.is_generated).collect();
    let is_absent = |column: &Column| {
        !column.is_generated && !written.iter().any(|it| it.1.name == column.name)
    };
    let updated: Vec<_> = written.iter().copied().filter(|it| !it.1.is_always_identity).collect();
    match statement.action {
        Action::Delete | Action::Move => for_each_row(
            &format!("DELETE FROM {name} WHERE {}", matching(&fields, 0)),
            &fields,
            rows,
            out,
        ),
        Action::Upsert | Action::Update if key.len() != table.destination.key.len() => {
            Err(SinkError::refused(format!("the fields do not match the key of {name}")))
        }
        Action::Update => {
            let found = matching(&key, 0);
            let mut sql = format!("SELECT ntile(count(*)::int) OVER () FROM {name} WHERE {found}");
            if !updated.is_empty() {
                sql = format!(
                    "WITH changed AS (UPDATE {name} SET {} WHERE {found}) {sql}",
                    assignments(&updated, key.len())
                );
            }
            for_each_row(&sql, &[key, updated].concat(), rows, out)
        }
        _ if written.is_empty() => {
            for_each_row(&format!("INSERT INTO {name} DEFAULT VALUES"), &[], rows, out)
        }
        Action::Insert
            if table.allows_copy
                && rows.len() >= COPY_ROWS_MIN
                && !written.iter().any(is_money) =>
        {
            copy(name, &written, rows, out)
        }
        Action::Insert => insert(name, &written, "", rows, out),
        Action::Upsert => {
            // A row whose key is only similar must violate the index, and not be overwritten.
            let conflict =
                if key.iter().any(is_loose) { String::new() } else { on_conflict(table, &updated) };
            if !conflict.is_empty()
                && !table.columns.iter().any(|column| column.is_constrained && is_absent(column))
            {
                return insert(name, &written, &conflict, rows, out);
            }
            // The server checks the constraints of a new row before it looks for a conflict.
            let found = matching(&key, written.len());
            let existing = match updated.as_slice() {
                [] => format!("SELECT FROM {name} WHERE {found}"),
                _ => format!(
                    "UPDATE {name} SET {} WHERE {found} RETURNING 1",
                    assignments(&updated, written.len() + key.len())
                ),
            };
            let sql = format!(
                "WITH existing AS ({existing}) INSERT INTO {name} ({}) OVERRIDING SYSTEM VALUE SELECT {} \
                 WHERE NOT EXISTS (SELECT FROM existing){conflict}",
                names(&written),
                placeholders(&written, 0),
            );
            for_each_row(&sql, &[written, key, updated].concat(), rows, out)
        }
    }
}

fn move_rows(
    statement: &Statement<'_>,
    table: &Table,
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    let name = &table.destination.name;
    let count = statement.columns().count() / 2;
    let new = bindings(statement.columns().take(count), table, UnknownFields::Refuse)?;
    // No update can set these columns, so the row is deleted and inserted.
    if new.iter().any(|(_, column)| column.is_generated || column.is_always_identity) {
        return Ok(());
    }
    let old: Vec<_> = new.iter().map(|(index, column)| (index + count, *column)).collect();
    let sql = format!(
        "UPDATE {name} SET {} WHERE {} AND NOT EXISTS (SELECT FROM {name} WHERE {})",
        assignments(&new, 0),
        matching(&old, count),
        matching(&new, 2 * count),
    );
    for_each_row(&sql, &[&new[..], &old, &new].concat(), &statement.rows, out)
}

/// Appends a statement without parameters.
pub(super) fn execute(sql: &str, out: &mut BytesMut) -> Result<(), SinkError> {
    parse(sql, out)?;
    bind(&[], &[], out)
}

fn bindings<'t, 'f>(
    fields: impl Iterator<Item = &'f str>,
    table: &'t Table,
    unknown: UnknownFields,
) -> Result<Vec<Binding<'t>>, SinkError> {
    let mut bindings: Vec<Binding<'t>> = Vec::new();
    for (index, field) in fields.enumerate() {
        let Some(column) = table.column(field).map(|at| &table.columns[at]) else {
            unknown.apply(&table.destination.name, field)?;
            continue;
        };
        if bindings.iter().any(|(_, bound)| bound.name == column.name) {
            return Err(SinkError::refused(format!(
                "two fields belong to the column {}",
                identifier(&column.name)
            )));
        }
        bindings.push((index, column));
    }
    Ok(bindings)
}

fn value<'f>(field: &'f Field<'_>, column: &Column) -> Result<Option<Cow<'f, str>>, SinkError> {
    let text = column.conversion.apply(field, (column.kind, &column.sql_type), column.is_nullable);
    text.map_err(SinkError::refused)
}

/// Whether a copy must compare the column's characters, because the server's equality would merge different keys.
fn is_loose(binding: &Binding<'_>) -> bool {
    binding.1.is_loose && binding.1.conversion.is_copy
}

fn is_money(binding: &Binding<'_>) -> bool {
    binding.1.kind.scalar == Scalar::Money
}

fn names(bindings: &[Binding<'_>]) -> String {
    list(bindings.iter().map(|(_, column)| identifier(&column.name)))
}

/// The server infers each parameter's type from its column. The text of `money` depends on the locale, unlike `numeric`.
fn placeholder(binding: &Binding<'_>, index: usize) -> String {
    let cast = match (is_money(binding), binding.1.kind.is_array) {
        (false, _) => "",
        (true, false) => "::numeric::money",
        (true, true) => "::numeric[]::money[]",
    };
    format!("${}{cast}", index + 1)
}

fn placeholders(bindings: &[Binding<'_>], first: usize) -> String {
    list(bindings.iter().zip(first..).map(|(binding, index)| placeholder(binding, index)))
}

fn assignments(bindings: &[Binding<'_>], first: usize) -> String {
    list(bindings.iter().zip(first..).map(|(binding, index)| equality(binding, index)))
}

/// The condition that finds the row with these values.
fn matching(bindings: &[Binding<'_>], first: usize) -> String {
    let term = |(binding, index): (&Binding<'_>, usize)| match (
        equality(binding, index),
        is_loose(binding),
    ) {
        (equal, true) => {
            format!(
                "{equal} AND {}::text COLLATE \"C\" = ${}::text",
                identifier(&binding.1.name),
                index + 1
            )
        }
        (equal, false) => equal,
    };
    bindings.iter().zip(first..).map(term).collect::<Vec<_>>().join(" AND ")
}

fn equality(binding: &Binding<'_>, index: usize) -> String {
    format!("{} = {}", identifier(&binding.1.name), placeholder(binding, index))
}

fn on_conflict(table: &Table, updated: &[Binding<'_>]) -> String {
    let key = list(table.destination.key.iter().map(|name| identifier(name)));
    // The key is set too, because equal keys can differ, for example in case.
    let assignments = list(
        updated.iter().map(|(_, column)| format!("{0} = excluded.{0}", identifier(&column.name))),
    );
    match updated {
        [] => format!(" ON CONFLICT ({key}) DO NOTHING"),
        _ => format!(" ON CONFLICT ({key}) DO UPDATE SET {assignments}"),
    }
}

fn insert(
    table: &str,
    bindings: &[Binding<'_>],
    conflict: &str,
    rows: &[Vec<Field<'_>>],
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    let mut parsed_rows = 0;
    for rows in rows.chunks(PARAMETERS_MAX.div_ceil(bindings.len())) {
        if rows.len() != parsed_rows {
            parsed_rows = rows.len();
            let tuples = list(
                (0..rows.len())
                    .map(|row| format!("({})", placeholders(bindings, row * bindings.len()))),
            );
            let columns = names(bindings);
            parse(
                &format!(
                    "INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE VALUES {tuples}{conflict}"
                ),
                out,
            )?;
        }
        bind(bindings, rows, out)?;
    }
    Ok(())
}

fn for_each_row(
    sql: &str,
    bindings: &[Binding<'_>],
    rows: &[Vec<Field<'_>>],
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    parse(sql, out)?;
    rows.chunks(1).try_for_each(|row| bind(bindings, row, out))
}

fn copy(
    table: &str,
    bindings: &[Binding<'_>],
    rows: &[Vec<Field<'_>>],
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    execute(&format!("COPY {table} ({}) FROM STDIN", names(bindings)), out)?;
    let mut start = begin_message(b'd', out);
    for row in rows {
        if out.len() - start >= COPY_MESSAGE_BYTES {
            end_message(start, out);
            start = begin_message(b'd', out);
        }
        for (number, (index, column)) in bindings.iter().enumerate() {
            let value = value(&row[*index], column)?;
            values::write_for_copy(value.as_deref(), out);
            out.put_u8(if number + 1 == bindings.len() { b'\n' } else { b'\t' });
        }
    }
    end_message(start, out);
    frontend::copy_done(out);
    Ok(())
}

fn parse(sql: &str, out: &mut BytesMut) -> Result<(), SinkError> {
    frontend::parse("", sql, [], out).map_err(SinkError::retryable)
}

/// Appends `Bind` with the values of all rows as text, and `Execute`.
fn bind(
    bindings: &[Binding<'_>],
    rows: &[Vec<Field<'_>>],
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    let start = begin_message(b'B', out);
    // The portal and the statement have no names, and there are no format codes.
    out.put_u32(0);
    out.put_u16((bindings.len() * rows.len()) as u16);
    for row in rows {
        for (index, column) in bindings {
            match value(&row[*index], column)? {
                Some(text) => {
                    out.put_u32(text.len() as u32);
                    out.put_slice(text.as_bytes());
                }
                None => out.put_i32(-1),
            }
        }
    }
    out.put_u16(0);
    end_message(start, out);
    frontend::execute("", 0, out).map_err(SinkError::retryable)
}

/// Returns the place of the message's length, for [`end_message`].
fn begin_message(tag: u8, out: &mut BytesMut) -> usize {
    out.put_u8(tag);
    out.put_u32(0);
    out.len() - 4
}

fn end_message(start: usize, out: &mut BytesMut) {
    let length = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}
