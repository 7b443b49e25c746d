//! Runs the planned statements of a batch with bound values, within the limits of the server.

use cdc::{Action, Field, Statement, UnknownFields};
use connector::SinkError;
use mysql_async::Value;

use super::table::Table;
use super::value::bind;
use crate::schema::Definition;
use crate::session::{Failure, Session, quote};

/// The limit of the protocol.
const PLACEHOLDERS_MAX: usize = 65_535;
const ROWS_MAX: usize = 1000;
/// An upper bound of the bytes that a packet needs for a value, apart from the value's own bytes.
const VALUE_OVERHEAD: usize = 16;
/// These warnings and notes say that the server has altered a value although it is in strict mode.
const ALTERATIONS: &[&str] = &["1264", "1265", "1292", "1366"];
/// The errors that a value causes and whose SQLSTATE does not say so: a column twice, a row that is too large, a
/// truncation, text in the wrong character set, a missing value, JSON that is too deep, a wrong SRID, a failed check.
const DATA_ERRORS: &[u16] =
    &[1110, 1118, 1265, 1267, 1270, 1271, 1300, 1364, 1366, 3157, 3643, 3819, 3854, 3988, 4079];
/// A row still has rows that refer to it, or refers to a missing row.
const FOREIGN_KEY_ERRORS: &[u16] = &[1216, 1217, 1451, 1452];

pub(super) struct Writer<'a> {
    pub session: &'a mut Session,
    /// The server's `max_allowed_packet`.
    pub packet_bytes_max: usize,
    pub unknown_fields: UnknownFields,
    /// Whether the events are changes of another database, which has already checked its foreign keys.
    pub is_copy: bool,
}

/// The rows of a statement as values of these columns.
struct Bound<'t> {
    table: &'t Table,
    columns: Vec<&'t Definition>,
    rows: Vec<Vec<Value>>,
}

impl Writer<'_> {
    pub(super) async fn run(
        &mut self,
        table: &Table,
        statement: &Statement<'_>,
    ) -> Result<(), SinkError> {
        if statement.action == Action::Truncate {
            // `TRUNCATE` would commit the transaction.
            let sql = format!("DELETE FROM {}", table.name.quoted());
            return self.execute(&sql, Vec::new()).await.map(drop);
        }
        let mut bound = self.bind(table, statement)?;
        let rows = std::mem::take(&mut bound.rows);
        if statement.action == Action::Upsert && !bound.allows_bulk_upsert() {
            return self.upsert_each(&bound, rows).await;
        }
        let rows_max = ROWS_MAX.min(PLACEHOLDERS_MAX / bound.columns.len().max(1));
        let (mut values, mut count, mut bytes) = (Vec::new(), 0, 0);
        for row in rows {
            let row_bytes = size(&row);
            if count == rows_max || (count > 0 && bytes + row_bytes > self.packet_bytes_max / 2) {
                self.execute(&bound.sql(statement.action, count), std::mem::take(&mut values))
                    .await?;
                (count, bytes) = (0, 0);
            }
            values.extend(row);
            (count, bytes) = (count + 1, bytes + row_bytes);
        }
        self.execute(&bound.sql(statement.action, count), values).await.map(drop)
    }

    fn bind<'t>(
        &self,
        table: &'t Table,
        statement: &Statement<'_>,
    ) -> Result<Bound<'t>, SinkError> {
        let mut targets = Vec::new();
        for name in statement.columns() {
            let column = table.column(name);
            if column.is_none() {
                self.unknown_fields.apply(&table.destination.name, name)?;
            }
            // A change event has the values of generated columns, but the server computes them again.
            targets
                .push(column.filter(|it| !it.is_generated || statement.action == Action::Delete));
        }
        let row = |fields: &Vec<Field<'_>>| {
            let pairs = targets.iter().zip(fields);
            let values = pairs.filter_map(|(column, field)| Some(bind((*column)?, field)));
            values.collect::<Result<Vec<Value>, String>>().map_err(SinkError::refused)
        };
        let rows = statement.rows.iter().map(row).collect::<Result<_, _>>()?;
        Ok(Bound { table, columns: targets.into_iter().flatten().collect(), rows })
    }

    async fn upsert_each(
        &mut self,
        bound: &Bound<'_>,
        rows: Vec<Vec<Value>>,
    ) -> Result<(), SinkError> {
        let key = bound.key();
        if key.len() != bound.table.destination.key.len() {
            let table = &bound.table.name;
            return Err(SinkError::retryable(format!(
                "the key of {table} has a generated column; set another `key`"
            )));
        }
        let assignments = list(&bound.columns, ", ", |it| format!("{} = ?", quote(&it.name)));
        let key_columns: Vec<&Definition> = key.iter().map(|index| bound.columns[*index]).collect();
        let condition = list(&key_columns, " AND ", equality);
        let update =
            format!("UPDATE {} SET {assignments} WHERE {condition}", bound.table.name.quoted());
        let insert = bound.sql(Action::Insert, 1);
        for row in rows {
            let values = row.iter().chain(key.iter().map(|index| &row[*index])).cloned().collect();
            if self.execute(&update, values).await? == 0 {
                self.execute(&insert, row).await?;
            }
        }
        Ok(())
    }

    /// Returns the number of rows that the statement has found.
    async fn execute(&mut self, sql: &str, values: Vec<Value>) -> Result<u64, SinkError> {
        let (bytes, limit) = (size(&values), self.packet_bytes_max);
        if bytes > limit {
            return Err(SinkError::refused(format!(
                "the row has {bytes} bytes, and the server's `max_allowed_packet` is {limit}"
            )));
        }
        let repeated = self.is_copy.then(|| values.clone());
        let result = self.session.execute(sql, values).await;
        let code = result.as_ref().err().and_then(|failure| failure.code);
        match repeated.filter(|_| code.is_some_and(|code| FOREIGN_KEY_ERRORS.contains(&code))) {
            None => self.outcome(result).await,
            // A snapshot has tables in the order of their names. Checks stay on otherwise, because cascades need them.
            Some(values) => {
                self.session.run("SET foreign_key_checks = 0").await?;
                let result = self.session.execute(sql, values).await;
                let outcome = self.outcome(result).await;
                self.session.run("SET foreign_key_checks = 1").await?;
                outcome
            }
        }
    }

    async fn outcome(&mut self, result: Result<(), Failure>) -> Result<u64, SinkError> {
        result.map_err(classify)?;
        let found = self.session.conn.affected_rows();
        if self.session.conn.get_warnings() > 0 {
            let warnings = self.session.select::<3>("SHOW WARNINGS", &[]).await?;
            if let Some([_, _, text]) =
                warnings.iter().find(|it| ALTERATIONS.contains(&it[1].as_str()))
            {
                let text = self.session.dialer.redact(text);
                return Err(SinkError::refused(format!("the server would alter a value: {text}")));
            }
        }
        Ok(found)
    }
}

impl Bound<'_> {
    /// The places of the key's columns in a row.
    fn key(&self) -> Vec<usize> {
        let place =
            |name: &String| self.columns.iter().position(|it| it.name.eq_ignore_ascii_case(name));
        self.table.destination.key.iter().filter_map(place).collect()
    }

    /// `ON DUPLICATE KEY UPDATE` would overwrite a different row that collides in another index. It also fails for an
    /// existing row if a column without a default is absent.
    fn allows_bulk_upsert(&self) -> bool {
        let is_given = |column: &Definition| self.columns.iter().any(|it| it.name == column.name);
        !self.table.has_other_unique_index
            && self.table.columns.iter().filter(|it| it.is_required).all(is_given)
    }

    fn sql(&self, action: Action, rows: usize) -> String {
        let (table, columns) = (self.table.name.quoted(), &self.columns);
        if action == Action::Delete {
            let row = format!("({})", list(columns, " AND ", equality));
            return format!("DELETE FROM {table} WHERE {}", vec![row; rows].join(" OR "));
        }
        let names = list(columns, ", ", |it| quote(&it.name));
        let row = format!("({})", vec!["?"; columns.len()].join(","));
        let mut sql = format!("INSERT INTO {table} ({names}) VALUES {}", vec![row; rows].join(","));
        if action == Action::Upsert {
            sql.push_str(" ON DUPLICATE KEY UPDATE ");
            sql.push_str(&list(columns, ", ", |it| format!("{0} = VALUES({0})", quote(&it.name))));
        }
        sql
    }
}

fn list(columns: &[&Definition], separator: &str, text: fn(&Definition) -> String) -> String {
    columns.iter().map(|column| text(column)).collect::<Vec<_>>().join(separator)
}

/// The server would compare a decimal with a string as two floats, and so find the wrong rows.
fn equality(column: &Definition) -> String {
    match column.data_type.as_str() {
        "decimal" => format!("{} = CAST(? AS DECIMAL(65, {}))", quote(&column.name), column.scale),
        _ => format!("{} = ?", quote(&column.name)),
    }
}

fn size(values: &[Value]) -> usize {
    let own = |value: &Value| if let Value::Bytes(bytes) = value { bytes.len() } else { 0 };
    values.iter().map(|value| own(value) + VALUE_OVERHEAD).sum()
}

/// The classes 22 and 23 are invalid data and violated constraints, and triggers raise the state 45000.
fn classify(failure: Failure) -> SinkError {
    let is_data = ["22", "23", "45"].iter().any(|class| failure.state.starts_with(class))
        || failure.code.is_some_and(|code| DATA_ERRORS.contains(&code));
    if is_data { SinkError::refused(failure.message) } else { failure.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_data_are_refusals() {
        let cases = [
            (1062, "23000", true),
            (1406, "22001", true),
            (1364, "HY000", true),
            (1213, "40001", false),
            (1146, "42S02", false),
            (1290, "HY000", false),
        ];
        for (code, state, is_refusal) in cases {
            let error =
                classify(Failure { code: Some(code), state: state.into(), message: String::new() });
            assert_eq!((error.is_refusal, error.is_retryable), (is_refusal, !is_refusal), "{code}");
        }
    }
}
