//! Loads JSON rows into the table, and writes SQL values as JSON.

use std::collections::HashSet;

use json::{Json, Value};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Statement};

use crate::error::{Error, ErrorKind, failed};
use crate::exact::{Number, SharedNumbers};
use crate::tokens::quoted;

/// The facts about the loaded rows that SQLite's types cannot hold.
pub(crate) struct Table<'n> {
    numbers: &'n SharedNumbers,
    /// For each column, whether it has a number. If not, 0 and 1 are booleans.
    has_numbers: Vec<bool>,
    /// Whether `has_numbers` covers all rows.
    is_surveyed: bool,
    /// The strings that look like JSON objects or arrays, and must stay strings.
    strings: HashSet<String>,
}

impl<'n> Table<'n> {
    pub(crate) fn load<R: AsRef<[u8]>>(
        connection: &Connection,
        columns: &[String],
        numbers: &'n SharedNumbers,
        rows: impl IntoIterator<Item = R>,
    ) -> Result<Self, Error> {
        let names: String = columns.iter().map(|name| format!(", {}", quoted(name))).collect();
        let insert = format!(
            "INSERT INTO events (_rowid_{names}) VALUES (?{})",
            ", ?".repeat(columns.len())
        );
        let mut insert = connection.prepare_cached(&insert).map_err(failed)?;
        let mut table = Self {
            numbers,
            has_numbers: vec![false; columns.len()],
            is_surveyed: false,
            strings: HashSet::new(),
        };
        // A row with a long number, or with a number in a string, waits until all numbers are known.
        let mut waiting = Vec::new();
        for (id, row) in (1..).zip(rows) {
            if !table.insert(&mut insert, id, row.as_ref())? {
                waiting.push((id, row));
            }
        }
        numbers.lock().assign_stand_ins();
        table.is_surveyed = true;
        for (id, row) in waiting {
            let inserted = table.insert(&mut insert, id, row.as_ref())?;
            assert!(inserted, "every long number has a stand-in");
        }
        Ok(table)
    }

    /// Returns false, and inserts nothing, if the row must wait.
    fn insert(&mut self, insert: &mut Statement<'_>, id: i64, row: &[u8]) -> Result<bool, Error> {
        let values = match json::parse(row).map(|json| json.value) {
            Ok(Value::Array(values)) if values.len() == self.has_numbers.len() => values,
            _ => {
                let message =
                    format!("row {id} is not a JSON array with one value for each column");
                return Err(Error::new(ErrorKind::Failed, message));
            }
        };
        insert.raw_bind_parameter(1, id).map_err(failed)?;
        let mut is_complete = true;
        for (column, value) in values.iter().enumerate() {
            is_complete &= self.bind(insert, column, value).map_err(failed)?;
        }
        if is_complete {
            insert.raw_execute().map_err(failed)?;
        }
        Ok(is_complete)
    }

    fn bind(
        &mut self,
        insert: &mut Statement<'_>,
        column: usize,
        json: &Json<'_>,
    ) -> rusqlite::Result<bool> {
        let index = column + 2;
        match &json.value {
            Value::Null => insert.raw_bind_parameter(index, None::<i64>)?,
            Value::Bool(value) => insert.raw_bind_parameter(index, value)?,
            Value::Number(text) => {
                self.has_numbers[column] = true;
                let Some(number) = self.numbers.lock().read(text) else { return Ok(false) };
                insert.raw_bind_parameter(index, number)?;
            }
            // No collation can order strings among numbers.
            Value::Text(text)
                if (self.has_numbers[column] || !self.is_surveyed)
                    && json::number::is_json(text) =>
            {
                let number = self.numbers.lock().read_ordinary(text);
                match number {
                    Some(_) if !self.is_surveyed => return Ok(false),
                    Some(number) => insert.raw_bind_parameter(index, number)?,
                    None => insert.raw_bind_parameter(index, &**text)?,
                }
            }
            Value::Text(text) => {
                if is_document(text) {
                    self.strings.insert(text.to_string());
                }
                insert.raw_bind_parameter(index, &**text)?;
            }
            Value::Array(_) | Value::Object(_) => {
                let mut text = String::new();
                json.value.write(&mut text);
                insert.raw_bind_parameter(index, text)?;
            }
        }
        Ok(true)
    }

    /// Writes a result value. `origin` is the column of the table that the value was copied from.
    pub(crate) fn write(
        &self,
        value: ValueRef<'_>,
        origin: Option<usize>,
        out: &mut String,
    ) -> Result<(), &'static str> {
        let is_boolean = origin.is_some_and(|column| self.has_numbers.get(column) == Some(&false));
        match value {
            ValueRef::Null => out.push_str("null"),
            ValueRef::Integer(0) if is_boolean => out.push_str("false"),
            ValueRef::Integer(1) if is_boolean => out.push_str("true"),
            ValueRef::Integer(integer) => out.push_str(&integer.to_string()),
            ValueRef::Real(float) if float.is_finite() => {
                out.push_str(&self.numbers.lock().text(Number::Float(float)))
            }
            ValueRef::Real(_) => return Err("is infinite, which JSON cannot hold"),
            ValueRef::Text(text) => match &*String::from_utf8_lossy(text) {
                text if is_document(text) && !self.strings.contains(text) => out.push_str(text),
                text => json::write_text(text, out),
            },
            ValueRef::Blob(_) => {
                return Err("is a BLOB, which JSON cannot hold; convert it with hex() or json()");
            }
        }
        Ok(())
    }
}

fn is_document(text: &str) -> bool {
    text.starts_with(['{', '[']) && json::parse(text.as_bytes()).is_ok()
}
