//! Writes the statements for rows, with a placeholder for each value.

use mysql_async::Value;

use super::table::Table;
use crate::schema::Definition;
use crate::session::quote;

/// The columns for which the rows of a statement have values.
pub(super) struct Bound<'t> {
    pub table: &'t Table,
    pub columns: Vec<&'t Definition>,
    /// Whether texts that the server considers equal are different keys.
    pub is_exact: bool,
}

impl Bound<'_> {
    /// The places of the key's columns in a row.
    pub(super) fn key(&self) -> Vec<usize> {
        let place =
            |name: &String| self.columns.iter().position(|it| it.name.eq_ignore_ascii_case(name));
        self.table.destination.key.iter().filter_map(place).collect()
    }

    /// `ON DUPLICATE KEY UPDATE` would overwrite a different row that collides in another index. It also fails for an
    /// existing row if a column without a default is absent.
    pub(super) fn allows_bulk_upsert(&self) -> bool {
        let is_given = |column: &Definition| self.columns.iter().any(|it| it.name == column.name);
        !self.table.has_other_unique_index
            && self.table.columns.iter().filter(|it| it.is_required).all(is_given)
            && !self.columns.iter().any(|it| self.is_guarded(it) && it.is_nullable)
    }

    pub(super) fn insert(&self, rows: usize) -> String {
        let names = list(&self.columns, |it| quote(&it.name));
        let row = format!("({})", vec!["?"; self.columns.len()].join(","));
        format!(
            "INSERT INTO {} ({names}) VALUES {}",
            self.table.name.quoted(),
            vec![row; rows].join(",")
        )
    }

    /// If a key is only similar to that of an existing row, the statement fails by setting it to null.
    pub(super) fn upsert(&self, rows: usize) -> String {
        let assignment = |column: &Definition| match (quote(&column.name), self.is_guarded(column))
        {
            (name, true) => {
                format!(
                    "{name} = IF(CAST({name} AS BINARY) = CAST(VALUES({name}) AS BINARY), {name}, NULL)"
                )
            }
            (name, false) => format!("{name} = VALUES({name})"),
        };
        format!("{} ON DUPLICATE KEY UPDATE {}", self.insert(rows), list(&self.columns, assignment))
    }

    /// Sets the first `count` columns in the row that has the values at the places `found`.
    pub(super) fn update(&self, count: usize, found: &[usize]) -> String {
        let assignments = list(&self.columns[..count], |it| format!("{} = ?", quote(&it.name)));
        format!(
            "UPDATE {} SET {assignments} WHERE {}",
            self.table.name.quoted(),
            self.condition(found)
        )
    }

    pub(super) fn delete(&self, found: &[usize], rows: usize) -> String {
        let row = format!("({})", self.condition(found));
        format!("DELETE FROM {} WHERE {}", self.table.name.quoted(), vec![row; rows].join(" OR "))
    }

    /// The places of the values that the server can compare exactly, and the condition that a row has them all.
    pub(super) fn comparison(&self) -> (Vec<usize>, String) {
        let term = |(at, column): (usize, &&Definition)| {
            let name = quote(&column.name);
            let kind = column.data_type.as_str();
            let is = |ends: &[&str]| ends.iter().any(|it| kind.ends_with(it));
            let text = format!("CONVERT(? USING {})", quote(&column.charset));
            let value = match kind {
                _ if column.is_geometry() => return None,
                "decimal" => format!("CAST(? AS DECIMAL(65, {}))", column.scale),
                "json" => "CAST(CONVERT(? USING utf8mb4) AS JSON)".to_owned(),
                "time" => "CAST(? AS TIME(6))".to_owned(),
                "char" => format!("CAST(RTRIM({text}) AS BINARY)"),
                _ if is(&["char", "text"]) => format!("CAST({text} AS BINARY)"),
                _ if is(&["int", "date", "datetime", "timestamp", "varbinary", "blob", "enum"]) => {
                    "?".to_owned()
                }
                _ if matches!(column.column_type.as_str(), "float" | "double") => "?".to_owned(),
                _ => return None,
            };
            Some((at, format!(" AND {name} <=> {value}")))
        };
        let (places, terms): (Vec<usize>, String) =
            self.columns.iter().enumerate().filter_map(term).unzip();
        (places, format!("({}{terms})", self.condition(&self.key())))
    }

    /// The values for the condition of an update or a delete.
    pub(super) fn sought(&self, found: &[usize], row: &[Value]) -> Vec<Value> {
        let values =
            |at: &usize| vec![row[*at].clone(); 1 + usize::from(self.is_loose(self.columns[*at]))];
        found.iter().flat_map(values).collect()
    }

    fn condition(&self, found: &[usize]) -> String {
        let term = |at: &usize| {
            let column = self.columns[*at];
            let name = quote(&column.name);
            let converted = match column.charset.as_str() {
                "" => "?".to_owned(),
                charset => format!("CONVERT(? USING {})", quote(charset)),
            };
            match (column.data_type.as_str(), self.is_loose(column)) {
                // The server would compare a decimal with a string as two floats, and so find the wrong rows.
                ("decimal", _) => format!("{name} = CAST(? AS DECIMAL(65, {}))", column.scale),
                ("char", true) => format!(
                    "{name} = ? AND CAST({name} AS BINARY) = CAST(RTRIM({converted}) AS BINARY)"
                ),
                (_, true) => {
                    format!("{name} = ? AND CAST({name} AS BINARY) = CAST({converted} AS BINARY)")
                }
                _ => format!("{name} = ?"),
            }
        };
        found.iter().map(term).collect::<Vec<_>>().join(" AND ")
    }

    /// A collation can make different values equal, and so can an index on a prefix.
    fn is_loose(&self, column: &Definition) -> bool {
        self.is_exact
            && ["char", "text", "varbinary", "blob"].iter().any(|it| column.data_type.ends_with(it))
    }

    fn is_guarded(&self, column: &Definition) -> bool {
        self.is_loose(column) && self.table.destination.key.contains(&column.name)
    }
}

fn list(columns: &[&Definition], text: impl Fn(&Definition) -> String) -> String {
    columns.iter().map(|column| text(column)).collect::<Vec<_>>().join(", ")
}
