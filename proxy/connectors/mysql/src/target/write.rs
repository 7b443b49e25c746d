//! Runs the planned statements of a batch with bound values, within the limits of the server.

use cdc::{Action, Destination, Field, Mode, SqlType, Statement, TargetOptions};
use connector::SinkError;
use mysql_async::Value;

use super::sql::Bound;
use super::table::Table;
use super::value::bind;
use crate::schema::Definition;
use crate::session::{Failure, Session};

/// The limit of the protocol.
const PLACEHOLDERS_MAX: usize = 65_535;
const ROWS_MAX: usize = 1000;
/// The server tests each row that is read back against the conditions of all rows in the statement.
const READ_ROWS_MAX: usize = 50;
/// An upper bound of the bytes that a packet needs for a value, apart from the value's own bytes.
const VALUE_OVERHEAD: usize = 16;
/// These warnings and notes say that the server has altered a value although it is in strict mode.
const ALTERATIONS: &[&str] = &["1264", "1265", "1292", "1366"];
/// By default, some servers list only this many warnings of a statement.
const LISTED_WARNINGS_MAX: usize = 64;
/// The errors that a value causes and whose SQLSTATE does not say so: a column twice, a row that is too large, a
/// truncation, text in the wrong character set, a missing value, JSON that is too deep, a wrong SRID, a failed check.
const DATA_ERRORS: &[u16] =
    &[1110, 1118, 1265, 1267, 1270, 1271, 1300, 1364, 1366, 3157, 3643, 3819, 3854, 3988, 4079];
/// A row still has rows that refer to it, or refers to a missing row.
const FOREIGN_KEY_ERRORS: &[u16] = &[1216, 1217, 1451, 1452];
const DUPLICATE_ERRORS: &[u16] = &[1062, 1586];
const NULL_ERROR: u16 = 1048;
/// The number of rows that one transaction of a truncation deletes.
const DELETED_ROWS: u64 = 10_000;

pub(super) struct Writer<'a> {
    pub session: &'a mut Session,
    /// The server's `max_allowed_packet`.
    pub packet_bytes_max: usize,
    pub options: &'a TargetOptions,
    /// The tables whose sources have the same collations in their keys. A similar key is then an old spelling.
    pub respelled: &'a [String],
}

/// The number of rows that a statement has found, or the error with which the server has undone the statement.
type Outcome = Result<u64, Failure>;

impl Writer<'_> {
    pub(super) async fn run(
        &mut self,
        table: &Table,
        statement: &Statement<'_>,
    ) -> Result<(), SinkError> {
        let (bound, rows) = self.bind(table, statement)?;
        let action = statement.action;
        let count = bound.columns.len();
        match action {
            Action::Move => return self.move_rows(&bound, rows).await,
            Action::Update => return self.write_each(&bound, statement, rows).await,
            Action::Upsert if !bound.allows_bulk_upsert() => {
                return self.write_each(&bound, statement, rows).await;
            }
            _ => {}
        }
        // If one row needs the foreign keys turned off, the other rows must still start their cascades.
        let is_single =
            self.is_copy() && action == Action::Delete && table.destination.has_cascades;
        let mut rows_max =
            if is_single { 1 } else { ROWS_MAX.min(PLACEHOLDERS_MAX / 2 / count.max(1)) };
        let generated = table.generated().count();
        if generated > 0 && action != Action::Delete {
            // An upsert can round each generated value twice, and all those notes must be listed.
            rows_max = rows_max.min(LISTED_WARNINGS_MAX / 2 / generated).max(1);
        }
        let all: Vec<usize> = (0..count).collect();
        let mut rows = rows
            .into_iter()
            .map(|row| if action == Action::Delete { bound.sought(&all, &row) } else { row })
            .peekable();
        while let Some(mut values) = rows.next() {
            let mut count = 1;
            let mut bytes = size(&values);
            while let Some(row) = rows
                .next_if(|row| count < rows_max && bytes + size(row) <= self.packet_bytes_max / 2)
            {
                (count, bytes) = (count + 1, bytes + size(&row));
                values.extend(row);
            }
            let sql = match action {
                Action::Delete => bound.delete(&all, count),
                Action::Upsert => bound.upsert(count),
                _ => bound.insert(count),
            };
            match self.execute(table, &sql, values).await? {
                // Single rows show whether a key is at fault. Writing a row again does no harm.
                Err(failure)
                    if failure.code == Some(NULL_ERROR)
                        && self.is_copy()
                        && action == Action::Upsert =>
                {
                    return self
                        .write_each(&bound, statement, self.bind(table, statement)?.1)
                        .await;
                }
                outcome => outcome.map_err(|it| self.explain(table, it))?,
            };
        }
        Ok(())
    }

    /// Refuses a statement whose rows a trigger has altered.
    pub(super) async fn read_back(
        &mut self,
        table: &Table,
        statement: &Statement<'_>,
    ) -> Result<(), SinkError> {
        if !table.may_have_triggers || matches!(statement.action, Action::Delete | Action::Move) {
            return Ok(());
        }
        let (bound, rows) = self.bind(table, statement)?;
        let key = bound.key();
        let (places, condition) = bound.comparison();
        if key.len() != table.destination.key.len() {
            return Ok(());
        }
        let largest = rows.iter().map(|row| size(row)).max().unwrap_or(1);
        for rows in rows.chunks((self.packet_bytes_max / 4 / largest).clamp(1, READ_ROWS_MAX)) {
            let mut values = Vec::new();
            for row in rows {
                values.extend(bound.sought(&key, row));
                values.extend(places.iter().map(|at| row[*at].clone()));
            }
            let any = vec![condition.as_str(); rows.len()].join(" OR ");
            // A plain read could miss a row that the statement has left as it was.
            let sql = format!("SELECT 1 FROM {} WHERE {any} FOR UPDATE", table.name.quoted());
            if self.session.count(&sql, values).await? < rows.len() {
                return Err(table.trigger_refusal(&table.name));
            }
        }
        Ok(())
    }

    /// Deletes some rows, and returns whether the table is empty. Each call is a transaction, so that the work of an
    /// attempt that exceeds its time limit is kept. `TRUNCATE` would commit, and so unlock the position before it runs.
    pub(super) async fn truncate(&mut self, table: &Table) -> Result<bool, SinkError> {
        let sql = format!("DELETE FROM {} LIMIT {DELETED_ROWS}", table.name.quoted());
        let deleted = self.unchecked(table, &sql, Vec::new()).await?;
        Ok(deleted.map_err(|it| self.explain(table, it))? < DELETED_ROWS)
    }

    /// Whether the events are changes of another database, which has already checked its foreign keys.
    fn is_copy(&self) -> bool {
        self.options.mode == Mode::Cdc
    }

    fn bind<'t>(
        &self,
        table: &'t Table,
        statement: &Statement<'_>,
    ) -> Result<(Bound<'t>, Vec<Vec<Value>>), SinkError> {
        let mut targets = Vec::new();
        for name in statement.columns() {
            let column = table.column(name);
            if column.is_none() {
                self.options.unknown.apply(&table.destination.name, name)?;
            }
            // A change event has the values of generated columns, but the server computes them again.
            let is_sought = matches!(statement.action, Action::Delete | Action::Move);
            targets.push(column.filter(|it| !it.is_generated || is_sought));
        }
        let value = |column: &Definition, field: &Field<'_>| {
            let float = SqlType::Float { is_double: column.data_type == "double" };
            let is_float = matches!(column.data_type.as_str(), "float" | "double");
            if is_float && self.is_copy() && field.value.text().is_some_and(|it| float.alters(it)) {
                let Definition { name, data_type, .. } = column;
                return Err(format!(
                    "the type {data_type} would round the value of the field `{name}`; widen the column"
                ));
            }
            bind(column, field)
        };
        let row = |fields: &Vec<Field<'_>>| {
            let pairs = targets.iter().zip(fields);
            let values = pairs.filter_map(|(column, field)| Some(value((*column)?, field)));
            values.collect::<Result<Vec<Value>, String>>().map_err(SinkError::refused)
        };
        let rows = statement.rows.iter().map(row).collect::<Result<_, _>>()?;
        let columns = targets.into_iter().flatten().collect();
        let respells =
            statement.action == Action::Upsert && self.respelled.contains(&table.name.table);
        Ok((Bound { table, columns, is_exact: self.is_copy() && !respells }, rows))
    }

    async fn write_each(
        &mut self,
        bound: &Bound<'_>,
        statement: &Statement<'_>,
        rows: Vec<Vec<Value>>,
    ) -> Result<(), SinkError> {
        let table = bound.table;
        let key = bound.key();
        if key.len() != table.destination.key.len() {
            return Err(SinkError::retryable(format!(
                "the key of {} has a generated column; set another `key`",
                table.name
            )));
        }
        let update = bound.update(bound.columns.len(), &key);
        let insert = bound.insert(1);
        for (index, row) in rows.into_iter().enumerate() {
            let mut may_replace = self.options.replaces && statement.action == Action::Upsert;
            loop {
                let mut outcome = self
                    .execute(table, &update, [row.clone(), bound.sought(&key, &row)].concat())
                    .await?;
                if matches!(outcome, Ok(0)) {
                    if statement.action == Action::Update {
                        return Err(Destination::missing_row(&table.destination.name));
                    }
                    outcome = self.execute(table, &insert, row.clone()).await?;
                }
                if !(std::mem::take(&mut may_replace) && has_failed(&outcome, DUPLICATE_ERRORS)) {
                    outcome.map_err(|it| self.explain(table, it))?;
                    break;
                }
                self.evict(
                    table,
                    &Statement { rows: vec![statement.rows[index].clone()], ..*statement },
                )
                .await?;
            }
        }
        Ok(())
    }

    /// The source has not deleted these rows, so no cascade may start.
    async fn evict(&mut self, table: &Table, statement: &Statement<'_>) -> Result<(), SinkError> {
        for eviction in statement.evictions() {
            let (bound, rows) = self.bind(table, &eviction)?;
            let all: Vec<usize> = (0..bound.columns.len()).collect();
            let outcome =
                self.unchecked(table, &bound.delete(&all, 1), bound.sought(&all, &rows[0])).await?;
            outcome.map_err(|it| self.explain(table, it))?;
        }
        Ok(())
    }

    async fn move_rows(
        &mut self,
        bound: &Bound<'_>,
        rows: Vec<Vec<Value>>,
    ) -> Result<(), SinkError> {
        let count = bound.columns.len() / 2;
        let old: Vec<usize> = (count..2 * count).collect();
        // No update can set a generated column, so such a row is deleted and inserted.
        if bound.columns.iter().any(|it| it.is_generated) {
            return Ok(());
        }
        for row in &rows {
            let values = [&row[..count], &bound.sought(&old, row)].concat();
            let outcome = self.execute(bound.table, &bound.update(count, &old), values).await?;
            if !has_failed(&outcome, DUPLICATE_ERRORS) {
                outcome.map_err(|it| self.explain(bound.table, it))?;
            }
        }
        Ok(())
    }

    async fn execute(
        &mut self,
        table: &Table,
        sql: &str,
        values: Vec<Value>,
    ) -> Result<Outcome, SinkError> {
        let repeated = self.is_copy().then(|| values.clone());
        let outcome = self.attempt(table, sql, values).await?;
        match repeated.filter(|_| has_failed(&outcome, FOREIGN_KEY_ERRORS)) {
            None => Ok(outcome),
            // A snapshot has tables in the order of their names. Checks stay on otherwise, because cascades need them.
            Some(values) => self.unchecked(table, sql, values).await,
        }
    }

    async fn unchecked(
        &mut self,
        table: &Table,
        sql: &str,
        values: Vec<Value>,
    ) -> Result<Outcome, SinkError> {
        self.session.run("SET foreign_key_checks = 0").await?;
        let outcome = self.attempt(table, sql, values).await;
        self.session.run("SET foreign_key_checks = 1").await?;
        outcome
    }

    async fn attempt(
        &mut self,
        table: &Table,
        sql: &str,
        values: Vec<Value>,
    ) -> Result<Outcome, SinkError> {
        let bytes = size(&values);
        let limit = self.packet_bytes_max;
        if bytes > limit {
            return Err(SinkError::refused(format!(
                "the row has {bytes} bytes, and the server's `max_allowed_packet` is {limit}; raise it, for example \
                 with: SET GLOBAL max_allowed_packet = {};",
                bytes.next_power_of_two()
            )));
        }
        if let Err(failure) = self.session.execute(sql, values).await {
            return Ok(Err(failure));
        }
        let found = self.session.conn.affected_rows();
        self.check_warnings(table).await?;
        Ok(Ok(found))
    }

    /// Refuses the last statement if the server has altered one of its values. The values of
    /// generated columns are the server's own, so it may round them.
    async fn check_warnings(&mut self, table: &Table) -> Result<(), SinkError> {
        let count = usize::from(self.session.conn.get_warnings());
        if count == 0 {
            return Ok(());
        }

        let warnings = self.session.select::<3>("SHOW WARNINGS", &[]).await?;
        let alterations =
            warnings.iter().filter(|[_, code, _]| ALTERATIONS.contains(&code.as_str()));
        for [_, _, text] in alterations {
            if !table.generated().any(|column| names_column(text, &column.name)) {
                let text = self.session.dialer.redact(text);
                return Err(SinkError::refused(format!("the server would alter a value: {text}")));
            }
            if warnings.len() < count {
                return Err(SinkError::refused(format!(
                    "the server lists only {} of {count} warnings, so an altered value could go \
                     unnoticed; raise its `max_error_count`",
                    warnings.len()
                )));
            }
        }
        Ok(())
    }

    fn explain(&self, table: &Table, failure: Failure) -> SinkError {
        let failure = failure.during(&format!("cannot write to {}", table.name));
        match failure.code {
            Some(code) if self.is_copy() && DUPLICATE_ERRORS.contains(&code) => {
                Destination::collision(&failure.message)
            }
            _ => classify(failure),
        }
    }
}

/// Whether a warning is about this column. Its name is the last quoted text, after any value.
fn names_column(warning: &str, name: &str) -> bool {
    let quotes = ['\'', '`'];
    let head = warning.rsplit_once(quotes).and_then(|(head, _)| head.strip_suffix(name));
    head.is_some_and(|head| head.ends_with(quotes))
}

fn has_failed(outcome: &Outcome, codes: &[u16]) -> bool {
    outcome.as_ref().is_err_and(|failure| failure.code.is_some_and(|code| codes.contains(&code)))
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
    fn a_warning_names_its_column_last() {
        assert!(names_column("Data truncated for column 'gross' at row 1", "gross"));
        assert!(names_column("Incorrect value: 'x' for column `d`.`t`.`gross` at row 1", "gross"));
        assert!(!names_column("Incorrect value: 'gross' for column 'not_gross' at row 1", "gross"));
    }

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
