//! Writes planned statements as protocol messages, with all values as parameters or as the data of `COPY`.

use bytes::{BufMut, BytesMut};
use cdc::{Action, Field, Statement, UnknownFields};
use connector::SinkError;
use postgres_protocol::message::frontend;

use super::table::{Column, Table};
use super::values;
use crate::sql::{identifier, list};
use crate::types::Scalar;

/// Fewer rows are inserted faster without `COPY`.
const COPY_ROWS_MIN: usize = 16;
/// The number of parameters after which a statement ends. The protocol allows 65,535.
const PARAMETERS_MAX: usize = 8000;
const COPY_MESSAGE_BYTES: usize = 64 * 1024;

/// The index of a field in each row, and its column.
type Binding<'t> = (usize, &'t Column);

/// Appends the messages of one statement. They use the unnamed statement, which every pooler supports.
pub(super) fn write(
    statement: &Statement<'_>,
    table: &Table,
    unknown: UnknownFields,
    out: &mut BytesMut,
) -> Result<(), SinkError> {
    let (name, rows) = (&table.destination.name, &statement.rows);
    let fields = bindings(statement, table, unknown)?;
    let is_key = |binding: &Binding<'_>| table.destination.key.contains(&binding.1.name);
    let key: Vec<_> = fields.iter().copied().filter(is_key).collect();
    let written: Vec<_> =
        fields.iter().copied().filter(|(_, column)| !column.is_generated).collect();
    let is_absent = |column: &Column| {
        !column.is_generated && !written.iter().any(|it| it.1.name == column.name)
    };
    match statement.action {
        Action::Truncate => execute(&format!("DELETE FROM {name}"), out),
        Action::Upsert | Action::Delete if key.len() != table.destination.key.len() => {
            Err(SinkError::refused(format!("the fields do not match the key of {name}")))
        }
        Action::Delete => for_each_row(
            &format!("DELETE FROM {name} WHERE {}", equal(&key, 0, " AND ")),
            &key,
            rows,
            out,
        ),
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
            let updated: Vec<_> =
                written.iter().copied().filter(|it| !it.1.is_always_identity).collect();
            let conflict = on_conflict(table, &updated);
            if !table.columns.iter().any(|column| column.is_constrained && is_absent(column)) {
                return insert(name, &written, &conflict, rows, out);
            }
            // The server checks the constraints of a new row before it looks for a conflict.
            let found = equal(&key, written.len(), " AND ");
            let existing = match updated.as_slice() {
                [] => format!("SELECT FROM {name} WHERE {found}"),
                _ => format!(
                    "UPDATE {name} SET {} WHERE {found} RETURNING 1",
                    equal(&updated, written.len() + key.len(), ", ")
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

/// Appends a statement without parameters.
pub(super) fn execute(sql: &str, out: &mut BytesMut) -> Result<(), SinkError> {
    parse(sql, out)?;
    bind(&[], &[], out)
}

fn bindings<'t>(
    statement: &Statement<'_>,
    table: &'t Table,
    unknown: UnknownFields,
) -> Result<Vec<Binding<'t>>, SinkError> {
    let mut bindings: Vec<Binding<'t>> = Vec::new();
    for (index, field) in statement.columns().enumerate() {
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

/// `"a" = $1` for each column.
fn equal(bindings: &[Binding<'_>], first: usize, separator: &str) -> String {
    let term = |(binding, index): (&Binding<'_>, usize)| {
        format!("{} = {}", identifier(&binding.1.name), placeholder(binding, index))
    };
    bindings.iter().zip(first..).map(term).collect::<Vec<_>>().join(separator)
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
            let value = values::text(&row[*index], column.kind).map_err(SinkError::refused)?;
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
            match values::text(&row[*index], column.kind).map_err(SinkError::refused)? {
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
