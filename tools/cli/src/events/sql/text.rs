//! Writes a result as a table, as JSON objects or as CSV.

use std::io::Write;

use anyhow::{Result, bail};
use serde_json::Value;

use super::result::{Cell, Column, Stream, Summary, Type, is_json};
use crate::output::{Format, Table};
use crate::printable::{Printable, csv_cell};
use crate::time;

/// The width of a column in a table. A longer value is shortened, or exceeds its column in a wide table.
const CELL_CHARS_MAX: usize = 60;
const TABLE_BYTES_MAX: usize = 256 << 20;
/// Ends the output of a failed query. With its open quote, it is neither JSON nor CSV.
const INCOMPLETE: &str = "\"ERROR: the query failed, so this output is incomplete";

pub(super) fn table(
    stream: Stream,
    columns: &[Column],
    is_wide: bool,
    out: &mut dyn Write,
) -> Result<Summary> {
    let shown = |text: &str| match text.char_indices().nth(CELL_CHARS_MAX - 1) {
        Some((end, _)) if !is_wide && text.chars().nth(CELL_CHARS_MAX).is_some() => {
            format!("{}…", &text[..end])
        }
        _ => text.to_owned(),
    };
    let mut table = Table::headed(columns.iter().map(|column| shown(&column.name)));
    let mut bytes = 0;
    let summary = stream.rows(|row| {
        let mut line = Vec::new();
        for (index, value) in row.iter().enumerate() {
            let cell = Cell::of(value)?;
            let ms = cell.text().parse().ok().filter(|_| columns[index].kind == Type::Timestamp);
            if ms.is_none() && matches!(cell, Cell::Number(_)) {
                table.set_numeric(index);
            }
            let text = ms.map_or_else(|| shown(cell.text()), time::text);
            bytes += size_of::<Value>() + text.len();
            line.push(text.into());
        }
        if bytes > TABLE_BYTES_MAX {
            bail!(
                "the table is larger than {} MiB; use -o jsonl, csv or parquet",
                TABLE_BYTES_MAX >> 20
            );
        }
        table.row(line);
        Ok(())
    })?;
    table.print(Format::Table, &mut Printable(out))?;
    Ok(summary)
}

/// The text around the objects of a result. Each object has its own line.
#[derive(Debug)]
pub(super) struct Layout {
    before_first: &'static str,
    before_next: &'static str,
    after_each: &'static str,
    end: &'static str,
    /// The whole output if there is no row.
    empty: &'static str,
}

pub(super) const JSON: Layout = Layout {
    before_first: "[\n  ",
    before_next: ",\n  ",
    after_each: "",
    end: "\n]\n",
    empty: "[]\n",
};
pub(super) const JSON_LINES: Layout =
    Layout { before_first: "", before_next: "", after_each: "\n", end: "", empty: "" };
/// JSON is valid YAML.
pub(super) const YAML: Layout =
    Layout { before_first: "- ", before_next: "- ", after_each: "\n", end: "", empty: "[]\n" };

pub(super) fn objects(
    stream: Stream,
    columns: &[Column],
    layout: &Layout,
    out: &mut dyn Write,
) -> Result<Summary> {
    let mut line = String::new();
    let mut has_rows = false;
    let written = stream.rows(|row| {
        line.clear();
        for (column, value) in columns.iter().zip(row) {
            line.push(if line.is_empty() { '{' } else { ',' });
            json::write_text(&column.name, &mut line);
            line.push(':');
            match (column.kind == Type::Json).then(|| Cell::of(value)).transpose()? {
                // In valid JSON, a line break is only white space.
                Some(Cell::Text(text)) if is_json(&text) => line.extend(text.split(['\n', '\r'])),
                _ => line.push_str(value.get()),
            }
        }
        let before = if has_rows { layout.before_next } else { layout.before_first };
        has_rows = true;
        Ok(write!(out, "{before}{line}}}{}", layout.after_each)?)
    });

    let summary = marked(written, out)?;
    write!(out, "{}", if has_rows { layout.end } else { layout.empty })?;
    Ok(summary)
}

pub(super) fn csv(stream: Stream, columns: &[Column], out: &mut dyn Write) -> Result<Summary> {
    let names: Vec<_> = columns.iter().map(|column| csv_cell(&column.name)).collect();
    writeln!(out, "{}", names.join(","))?;
    let written = stream.rows(|row| {
        let mut cells = Vec::new();
        for value in row {
            cells.push(match Cell::of(value)? {
                Cell::Text(text) if text.is_empty() => "\"\"".to_owned(),
                cell => csv_cell(cell.text()),
            });
        }
        Ok(writeln!(out, "{}", cells.join(","))?)
    });
    marked(written, out)
}

/// The shell keeps a file to which it has redirected the output, so a failure must show in the output itself.
fn marked(written: Result<Summary>, out: &mut dyn Write) -> Result<Summary> {
    written.inspect_err(|_| drop(writeln!(out, "{INCOMPLETE}")))
}
