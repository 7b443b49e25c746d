//! Prints a proxy's responses, for people and for programs.

use std::io::{IsTerminal as _, Write as _};

use anyhow::Result;
use remoting::clock;
use serde_json::Value;

use crate::output::Format;
use crate::printable::{Printable, csv_cell, one_line};
use crate::progress::Stdout;

/// The output flag. The machine-readable formats use the field names of the HTTP API.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct Output {
    /// Output format [default: table]
    #[arg(short, long, global = true, value_enum, help_heading = "Output")]
    output: Option<Format>,
}

impl Output {
    pub(super) fn format(&self) -> Format {
        self.output.unwrap_or_default()
    }

    /// Reports a deletion. Without `-o`, a pipe gets nothing, because released scripts expect no output.
    pub(super) fn deleted(&self, sentence: &str) -> Result<()> {
        if self.output.is_none() && !std::io::stdout().is_terminal() {
            crate::terminal::notice(sentence);
            return Ok(());
        }
        Ok(self.format().print_change(true, sentence, &mut crate::progress::Stdout)?)
    }

    /// Reports a saved object in one line. Without `-o`, a pipe gets the object as JSON, which released scripts parse.
    pub(super) fn saved(&self, object: &Value, sentence: &str) -> Result<()> {
        if self.output.is_none() && !std::io::stdout().is_terminal() {
            let indented = format!("{object:#}");
            return say_lines(&indented.lines().map(str::trim).collect::<Vec<_>>().join(" "));
        }
        self.tell(object, || say(sentence))
    }

    /// Prints a response unchanged in the machine-readable formats, and calls `for_people` for the table formats.
    pub(super) fn tell(
        &self,
        answer: &Value,
        for_people: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let fields = || answer.as_object().into_iter().flatten();
        match self.format() {
            Format::Table | Format::Wide => for_people(),
            // JSON is valid YAML.
            Format::Json | Format::Yaml => say_lines(&format!("{answer:#}")),
            Format::Csv => {
                csv(fields().map(|(name, _)| name.clone()))?;
                csv(fields().map(|(_, value)| text(value)))
            }
        }
    }

    pub(super) fn show(&self, answer: &Value) -> Result<()> {
        self.tell(answer, || say_lines(&format!("{answer:#}")))
    }

    pub(super) fn table<const N: usize>(
        &self,
        head: [&str; N],
        items: &Value,
        row: impl Fn(&Value) -> [String; N],
    ) -> Result<()> {
        let mut rows = list(items).map(row);
        if self.format() == Format::Csv {
            csv(head.map(str::to_lowercase))?;
            return rows.try_for_each(csv);
        }
        self.tell(items, || table(head, rows))
    }
}

fn csv(cells: impl IntoIterator<Item = String>) -> Result<()> {
    say_lines(&cells.into_iter().map(|cell| csv_cell(&cell)).collect::<Vec<_>>().join(","))
}

pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The items of an array as text, separated by commas.
pub(super) fn joined(values: &Value) -> String {
    list(values).map(text).collect::<Vec<_>>().join(", ")
}

pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

pub(super) fn time(value: &Value) -> String {
    value.as_i64().map(clock::rfc3339).unwrap_or_default()
}

/// Prints text on a single line, even if it contains line breaks.
pub(super) fn say(text: &str) -> Result<()> {
    say_lines(&one_line(text))
}

/// Prints JSON or CSV, whose line breaks are part of the format.
pub(super) fn say_lines(text: &str) -> Result<()> {
    Ok(writeln!(Printable(Stdout), "{text}")?)
}

pub(super) fn table<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Result<()> {
    let mut all: Vec<[String; N]> = vec![head.map(str::to_owned)];
    all.extend(rows);
    let width =
        |column: usize| all.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    for row in &all {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        say(cells.collect::<Vec<_>>().join("  ").trim_end())?;
    }
    Ok(())
}

/// A number with its noun, such as `1 bus` or `2 buses`.
pub(crate) fn counted(count: &Value, noun: &str) -> String {
    let ending = if noun.ends_with('s') { "es" } else { "s" };
    format!("{count} {noun}{}", if count == 1 { "" } else { ending })
}
