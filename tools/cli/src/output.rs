//! Prints tables as aligned text, JSON, YAML or CSV, with the same column names.

use std::io::{self, Write};

use admin::cluster::Cluster;
use serde::Serialize;
use serde_json::{Map, Value};
use unicode_width::UnicodeWidthStr as _;

use crate::printable::{csv_cell, one_line};
use crate::{names, time};

/// The width on a terminal up to which a column is padded. A longer value exceeds its column.
const PADDING_WIDTH_MAX: usize = 1000;
/// The columns that name or mention topics and groups. No column with the contents of a message is among them.
const NAME_COLUMNS: &str =
    "name topic topics group consumerGroups subscriptions partitions about said todo reason";

/// The output format of a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Aligned columns
    #[default]
    Table,
    /// Aligned columns, including additional details
    Wide,
    Json,
    Yaml,
    Csv,
}

impl Format {
    /// Whether the format is human-readable, so that a sentence may replace a table.
    pub fn is_for_people(self) -> bool {
        matches!(self, Self::Table | Self::Wide)
    }

    /// Prints the description of a change. `changed` is false for a dry run.
    pub fn print_change(self, changed: bool, message: &str, out: &mut dyn Write) -> io::Result<()> {
        let message = names::shown(message);
        if self.is_for_people() {
            return writeln!(out, "{}", one_line(&message));
        }
        let mut table = Table::new("changed message");
        table.row([changed.into(), message.into()]);
        table.print(self, out)
    }
}

/// Rows of named values. Programs rely on the column names, so they must not change.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<Value>>,
    /// A table with details, which only the formats for people print.
    below: Option<Box<Self>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Column {
    name: String,
    heading: String,
    /// Whether the default table format omits the column.
    wide: bool,
    /// Whether the column is aligned to the right even if its numbers are given as text.
    numeric: bool,
}

impl Table {
    /// An empty table with these space-separated columns. The default format omits the columns after `|`.
    pub fn new(columns: &'static str) -> Self {
        let (short, wide) = columns.split_once('|').unwrap_or((columns, ""));
        let named = |text: &'static str, wide| {
            text.split_whitespace().map(move |name| Column {
                name: name.to_owned(),
                heading: heading(name),
                wide,
                numeric: false,
            })
        };
        Self { columns: named(short, false).chain(named(wide, true)).collect(), ..Self::default() }
    }

    /// An empty table whose headings are printed as they are given. The column names are the headings in lower case.
    pub(crate) fn headed(headings: impl IntoIterator<Item = String>) -> Self {
        let column = |heading: String| Column {
            name: heading.to_lowercase(),
            heading,
            wide: false,
            numeric: false,
        };
        Self { columns: headings.into_iter().map(column).collect(), ..Self::default() }
    }

    /// A table of these records. Each column shows the field of the same name. A column such as `stored` can also show the
    /// timestamp field `storedMs`, as local time.
    pub fn of<T: Serialize>(columns: &'static str, records: &[T]) -> Self {
        let mut table = Self::new(columns);
        let row = |record| {
            let mut fields = serde_json::json!(record);
            let cell = |column: &Column| match fields.get_mut(&column.name) {
                Some(value) => value.take(),
                None => {
                    let ms = fields.get(format!("{}Ms", column.name));
                    debug_assert!(ms.is_some(), "no field for the column {}", column.name);
                    ms.and_then(Value::as_i64).map(time::text).into()
                }
            };
            table.columns.iter().map(cell).collect()
        };
        table.rows = records.iter().map(row).collect();
        table
    }

    /// Adds a row: one value for each column.
    pub fn row(&mut self, values: impl Into<Vec<Value>>) {
        let values = values.into();
        debug_assert_eq!(values.len(), self.columns.len(), "a value for each column");
        self.rows.push(values);
    }

    /// Adds a table with details for people, unless it is empty.
    pub(crate) fn above(self, details: Self) -> Self {
        Self { below: (!details.is_empty()).then(|| Box::new(details)), ..self }
    }

    /// Gives each row its Kafka name, if it has one. People see it in the first column, and programs as `kafkaName`.
    pub(crate) fn set_kafka_names<'a>(
        &mut self,
        format: Format,
        kafka_names: impl Iterator<Item = &'a Option<String>> + Clone,
    ) {
        if kafka_names.clone().all(Option::is_none) {
            return;
        }
        if !format.is_for_people() {
            self.columns.extend(Self::new("kafkaName").columns);
        }

        for (row, name) in self.rows.iter_mut().zip(kafka_names) {
            match name {
                _ if !format.is_for_people() => row.push(name.clone().into()),
                Some(name) => row[0] = name.clone().into(),
                None => {}
            }
        }
    }

    /// Replaces stored names by Kafka names, if the table is printed for people.
    pub async fn show_kafka_names(&mut self, format: Format, cluster: &Cluster) {
        if format.is_for_people() {
            names::show(cluster, self.name_cells()).await;
        }
    }

    fn name_cells(&mut self) -> Vec<&mut String> {
        let mut cells = self.below.as_mut().map(|table| table.name_cells()).unwrap_or_default();
        let has_names = |column: &Column| NAME_COLUMNS.split(' ').any(|name| name == column.name);
        let selected = Vec::from_iter(self.columns.iter().map(has_names));

        for row in &mut self.rows {
            for (value, _) in row.iter_mut().zip(&selected).filter(|(_, is_name)| **is_name) {
                let items = match value {
                    Value::Array(items) => items.as_mut_slice(),
                    single => std::slice::from_mut(single),
                };
                for item in items {
                    if let Value::String(text) = item {
                        cells.push(text);
                    }
                }
            }
        }
        cells
    }

    /// Aligns a column to the right. This is for numbers that are given as text in order to keep them exact.
    pub(crate) fn set_numeric(&mut self, column: usize) {
        self.columns[column].numeric = true;
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The rows as objects.
    pub fn records(&self) -> Vec<Map<String, Value>> {
        let record = |row: &Vec<Value>| {
            let named = self.columns.iter().map(|column| column.name.clone());
            named.zip(row.iter().cloned()).collect()
        };
        self.rows.iter().map(record).collect()
    }

    pub fn print(&self, format: Format, out: &mut dyn Write) -> io::Result<()> {
        match format {
            Format::Table => self.print_columns(false, out),
            Format::Wide => self.print_columns(true, out),
            Format::Json => {
                serde_json::to_writer_pretty(&mut *out, &self.records())?;
                writeln!(out)
            }
            Format::Yaml => self.print_yaml(out),
            Format::Csv => {
                let names: Vec<_> = self.columns.iter().map(|column| column.name.clone()).collect();
                writeln!(out, "{}", names.join(","))?;
                for row in &self.rows {
                    let cells: Vec<_> = row.iter().map(|value| csv_cell(&text(value))).collect();
                    writeln!(out, "{}", cells.join(","))?;
                }
                Ok(())
            }
        }
    }

    fn print_columns(&self, wide: bool, out: &mut dyn Write) -> io::Result<()> {
        let head: Vec<Value> = self.columns.iter().map(|it| it.heading.as_str().into()).collect();
        let lines = || std::iter::once(&head).chain(&self.rows);
        let mut layout = Vec::new();
        for (at, column) in self.columns.iter().enumerate().filter(|(_, it)| wide || !it.wide) {
            let width = lines().map(|line| readable(column, &line[at]).width()).max().unwrap_or(0);
            let numeric = column.numeric || self.rows.iter().any(|row| row[at].is_number());
            layout.push((at, width.min(PADDING_WIDTH_MAX), numeric));
        }
        for line in lines() {
            let mut padded = String::new();
            for &(at, width, numeric) in &layout {
                let cell = readable(&self.columns[at], &line[at]);
                let padding = " ".repeat(width.saturating_sub(cell.width()));
                padded += &if numeric {
                    format!("{padding}{cell}  ")
                } else {
                    format!("{cell}{padding}  ")
                };
            }
            writeln!(out, "{}", padded.trim_end())?;
        }

        let Some(below) = &self.below else { return Ok(()) };
        writeln!(out)?;
        below.print_columns(wide, out)
    }

    /// Writes each value as JSON, which is also valid YAML.
    fn print_yaml(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.rows.is_empty() {
            return writeln!(out, "[]");
        }
        for row in &self.rows {
            for (at, (column, value)) in self.columns.iter().zip(row).enumerate() {
                let lead = if at == 0 { "-" } else { " " };
                writeln!(out, "{lead} {}: {value}", column.name)?;
            }
        }
        Ok(())
    }
}

/// Programs know two columns under names that tell people little.
fn heading(name: &str) -> String {
    match name {
        "said" => "FINDING".to_owned(),
        "todo" => "ADVICE".to_owned(),
        _ => title(name),
    }
}

/// The text of a cell in a table for people.
fn readable(column: &Column, value: &Value) -> String {
    match (value, value.as_f64()) {
        (_, Some(share)) if column.name == "diskUsed" => format!("{:.0}%", share * 100.0),
        (Value::Object(fields), _) if fields.is_empty() => String::new(),
        _ => one_line(&text(value)),
    }
}

/// Converts a column name such as `lastConsumed` to its heading, `LAST CONSUMED`.
pub(crate) fn title(name: &str) -> String {
    let mut title = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() {
            title.push(' ');
        }
        title.extend(letter.to_uppercase());
    }
    title
}

pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(" "),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn printed(format: Format) -> String {
        let mut table = Table::new("name lastSeen lag | tags");
        table.row([json!("orders"), json!(null), json!(7), json!(["a", "b"])]);
        table.row([json!("x,\"y\"\n"), json!("now"), json!(1200), json!([])]);
        let mut out = Vec::new();
        table.print(format, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn people_get_percentages_and_plain_headings_and_programs_get_the_values() {
        let mut table = Table::new("said diskUsed");
        table.row([json!("full"), json!(0.4)]);
        let printed = |format| {
            let mut out = Vec::new();
            table.print(format, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };

        assert_eq!(printed(Format::Table), "FINDING  DISK USED\nfull           40%\n");
        assert_eq!(printed(Format::Csv), "said,diskUsed\nfull,0.4\n");
    }

    #[test]
    fn given_headings_are_kept_and_padding_is_limited() {
        let mut table = Table::headed(["WAITING FOR", "n"].map(str::to_owned));
        table.row([json!("7"), json!("1.10")]);
        table.set_numeric(1);
        let printed = |table: &Table, format| {
            let mut out = Vec::new();
            table.print(format, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(printed(&table, Format::Table), "WAITING FOR     n\n7            1.10\n");
        assert_eq!(printed(&table, Format::Csv), "waiting for,n\n7,1.10\n");
        table.row([json!("x".repeat(70_000)), json!("")]);
        let head = printed(&table, Format::Table).lines().next().unwrap().len();
        assert_eq!(head, PADDING_WIDTH_MAX + "  1.10".len());
    }

    #[test]
    fn columns_are_aligned_by_their_width_on_a_terminal() {
        let mut table = Table::new("city n");
        for (city, count) in [("北京市", 1), ("Ko\u{308}ln", 22), ("Rome", 333)] {
            table.row([json!(city), json!(count)]);
        }
        let mut out = Vec::new();
        table.print(Format::Table, &mut out).unwrap();

        let expected = "CITY      N\n北京市    1\nKo\u{308}ln     22\nRome    333\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn one_table_has_five_forms() {
        assert_eq!(
            printed(Format::Table),
            "NAME    LAST SEEN   LAG\norders                7\nx,\"y\"   now        1200\n"
        );
        assert!(printed(Format::Wide).lines().next().unwrap().ends_with("TAGS"));
        assert_eq!(
            printed(Format::Csv),
            "name,lastSeen,lag,tags\norders,,7,a b\n\"x,\"\"y\"\"\n\",now,1200,\n"
        );
        let json: Value = serde_json::from_str(&printed(Format::Json)).unwrap();
        assert_eq!(
            json[0],
            json!({ "name": "orders", "lastSeen": null, "lag": 7, "tags": ["a", "b"] })
        );
        assert!(printed(Format::Yaml).starts_with(
            "- name: \"orders\"\n  lastSeen: null\n  lag: 7\n  tags: [\"a\",\"b\"]\n- name:"
        ));
    }
}
