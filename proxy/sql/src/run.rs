//! Prepares one query, runs it, and writes its rows as JSON.

use std::fmt::Write as _;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use parking_lot::Mutex;
use rusqlite::hooks::{AuthAction, AuthContext};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, Statement};
use sqlite::engine::{self, MemoryPool, SharedNumbers};
use sqlite::ranking::{self, Ranking};
use sqlite::{SELECT_BYTES_MAX, arithmetic, grouping, spill};

use crate::elements;
use crate::error::{Error, ErrorKind};
use crate::functions;
use crate::meter::Meter;
use crate::rewrite::{self, ATOM, EACH, ELEMENTS, JsonField, Rewrite, Site};
use crate::source::Source;
use crate::tables::{TABLES, Table, Type};
use crate::times;
use crate::vtab::{self, Environment};

/// Limit (SQL): Memory of all queries of a proxy together. The queries of flows have their own.
/// `values.limit` is `memory`.
pub const MEMORY_BYTES_MAX: usize = 256 << 20;
/// Limit (SQL): Temporary files of one query. `values.limit` is `disk`, also if their disk is nearly full.
const FILE_BYTES_MAX: u64 = 4 << 30;
/// Limit (SQL): One value. `values.limit` is `value`.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// Limit (SQL): One row as JSON. `values.limit` is `value`.
const ROW_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
const ONLY_SELECT: &str = "the query must be one SELECT statement";
const TABLES_ADVICE: &str = "the tables are topic('NAME'), bus('NAME'), archive('NAME'), deliveries('BUS') and dead_letters('BUS')";

static MEMORY: MemoryPool = MemoryPool::new(MEMORY_BYTES_MAX);

#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The time from which `ago()` counts.
    pub now_ms: i64,
    /// Without it, SQLite evaluates the unchanged query on all rows.
    pub has_pushdown: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResultColumn {
    pub name: String,
    /// The type of the table's column that this one copies. In a compound query, values can have other types.
    pub kind: Option<Type>,
}

/// Receives the result of a query. An error ends the query.
pub trait Output {
    fn columns(&mut self, columns: Vec<ResultColumn>) -> Result<(), Error>;

    /// Receives a row as a JSON array, and returns whether more rows are wanted.
    fn row(&mut self, json: &str) -> Result<bool, Error>;
}

/// Runs a query on the calling thread. After an error, the rows that `output` has received are incomplete.
pub fn run(
    sql: &str,
    options: Options,
    source: Arc<dyn Source>,
    meter: &Arc<Meter>,
    output: &mut dyn Output,
) -> Result<(), Error> {
    if sql.len() > SELECT_BYTES_MAX {
        let message = format!("the query is longer than the limit of {SELECT_BYTES_MAX} bytes");
        return Err(Error::invalid(message));
    }
    if let Some(offset) = sql.find('\0') {
        return Err(Error::invalid("the query contains a zero byte").at(sql, offset));
    }
    let has_pushdown = options.has_pushdown;
    let paths = has_pushdown.then(|| Rewrite::find(&arithmetic::rewrite(sql), Vec::new()).fields);
    let paths = paths.unwrap_or_default();
    let fields = paths.as_slice().into();
    let omitted = optional_columns_in(sql);
    let environment = Environment { source, meter: meter.clone(), fields, has_pushdown, omitted };
    let watched = meter.clone();
    let must_stop = move || {
        if spill::is_disk_full() || spill::bytes() > FILE_BYTES_MAX {
            watched.stop(out_of_disk());
        }
        watched.check().is_err()
    };
    let result = MEMORY.run(Box::new(must_stop), || {
        let database = Database::open_for(sql, environment, options.now_ms).map_err(failure)?;
        let (columns, mut statement) = database.prepare(sql, &paths, has_pushdown)?;
        meter.check()?;
        output.columns(columns.clone())?;
        database.write_rows(&mut statement, &columns, output)
    });
    let result = result.map_err(|error| Error::new(ErrorKind::Failed, error.message))?;
    let result = result.ok_or_else(out_of_memory)?;
    // The meter has the cause of an interruption or of a failed scan.
    meter.check().and(result)
}

struct Database {
    connection: Connection,
    numbers: SharedNumbers,
    /// The table and the column of each reference in the statement that was prepared last.
    reads: Arc<Mutex<Vec<(String, String)>>>,
}

impl Database {
    /// Declares only those optional columns without which the query is invalid. In `WHERE` and `GROUP BY`, SQLite
    /// prefers a column to an alias, so a new column would otherwise change the results of existing queries.
    fn open_for(sql: &str, mut environment: Environment, now_ms: i64) -> rusqlite::Result<Self> {
        while !environment.omitted.is_empty() {
            let trial = Self::open(&environment, now_ms)?;
            let message = match trial.connection.prepare(sql) {
                Ok(_) => break,
                Err(rusqlite::Error::SqlInputError { msg, .. }) => msg,
                Err(other) => other.to_string(),
            };

            let missing = optional_columns_in(&message);
            let found = environment.omitted.iter().position(|name| missing.contains(name));
            let Some(index) = found else { break };
            environment.omitted.remove(index);
        }
        Self::open(&environment, now_ms)
    }

    fn open(environment: &Environment, now_ms: i64) -> rusqlite::Result<Self> {
        let numbers = SharedNumbers::default();
        let mut connection = engine::open(VALUE_BYTES_MAX, &numbers)?;
        spill::allow(&connection)?;
        times::register(&connection)?;
        functions::register(&connection, now_ms)?;
        vtab::register(&connection, environment)?;
        let reads = Arc::new(Mutex::new(Vec::new()));
        let recorded = reads.clone();
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            // The declaration of a table also reads a column, but only in the first statement.
            if let AuthAction::Read { table_name, column_name } = context.action {
                let is_named = |name: &str| name.eq_ignore_ascii_case(table_name);
                if TABLES.iter().any(|table| is_named(table.name)) {
                    recorded.lock().push((table_name.to_owned(), column_name.to_owned()));
                } else if (is_named(EACH) || is_named(ELEMENTS)) && column_name != ATOM {
                    recorded.lock().push((EACH.to_owned(), column_name.to_owned()));
                }
            }
            engine::authorize(context)
        }))?;
        Ok(Self { connection, numbers, reads })
    }

    /// Errors and the names of columns come from the original text. The tables have a hidden column for each of the
    /// `fields`.
    fn prepare(
        &self,
        sql: &str,
        fields: &[JsonField],
        has_pushdown: bool,
    ) -> Result<(Vec<ResultColumn>, Statement<'_>), Error> {
        let statement = self.connection.prepare(sql).map_err(|error| refusal(error, sql))?;
        if !engine::is_select(&statement) {
            return Err(Error::invalid(ONLY_SELECT));
        }
        if statement.parameter_count() > 0 {
            return Err(Error::invalid("the query cannot have parameters; write their values"));
        }
        let column = |column: rusqlite::Column<'_>| ResultColumn {
            name: column.name().to_owned(),
            kind: Type::ALL.into_iter().find(|kind| column.decl_type() == Some(kind.declared())),
        };
        let columns: Vec<_> = statement.columns().map(column).collect();
        let rewritten = self.with_fields(self.checked(sql, &columns), fields)?;

        if has_pushdown
            && let Some(grouped) = grouping::prepare(&self.connection, &self.numbers, &rewritten)
        {
            return Ok((columns, grouped));
        }
        if rewritten == sql {
            return Ok((columns, statement));
        }
        Ok((columns, self.connection.prepare(&rewritten).map_err(failure)?))
    }

    /// Rewrites a valid query to read the hidden columns of the `fields`.
    fn with_fields(&self, sql: String, fields: &[JsonField]) -> Result<String, Error> {
        if fields.is_empty() {
            return Ok(sql);
        }
        // The table trusts its argument, so it does not exist while the user's own text is checked.
        elements::register(&self.connection, fields).map_err(failure)?;
        let rewrite = Rewrite::find(&sql, fields.to_vec());
        let reads_of = |text: &str| {
            self.reads.lock().clear();
            self.connection.prepare(text).map(|_| std::mem::take(&mut *self.reads.lock()))
        };
        let expected = reads_of(&sql).map_err(failure)?;

        // `body` can also be a column of a subquery. A rewrite is valid only if it refers to the same tables' columns.
        let is_valid = |sites: &[&Site]| {
            reads_of(&rewrite::apply(&sql, sites)).is_ok_and(|reads| {
                let reads = reads.iter().map(|(table, column)| (table, rewrite.original(column)));
                reads.eq(expected.iter().map(|(table, column)| (table, &**column)))
            })
        };
        let mut accepted: Vec<&Site> = rewrite.sites.iter().collect();
        if !is_valid(&accepted) {
            accepted.clear();
            for site in rewrite.sites.iter().filter(|site| !site.is_of_elements) {
                accepted.push(site);
                if !is_valid(&accepted) {
                    accepted.pop();
                }
            }
        }
        Ok(rewrite::apply(&sql, &accepted))
    }

    /// Rewrites the comparisons and the arithmetic of a query. A rewrite can exceed the depth of expressions, or rename a
    /// column of a subquery. The others still apply then.
    fn checked(&self, sql: &str, columns: &[ResultColumn]) -> String {
        let is_valid = |text: &str| self.connection.prepare(text).is_ok();
        let with = |sql: &str, rewrite: fn(&str) -> String| {
            let rewritten = rewrite(sql);
            if rewritten == sql || is_valid(&rewritten) { rewritten } else { sql.to_owned() }
        };

        let names = Vec::from_iter(columns.iter().map(|column| column.name.clone()));
        let tables = tables_in(sql);
        let of_column = |name: &str| ranking_of(&tables, name);
        let ranked = ranking::rewrite(&with(sql, times::rewrite), &names, &of_column, &is_valid);
        with(&ranked, arithmetic::rewrite)
    }

    fn write_rows(
        &self,
        statement: &mut Statement<'_>,
        columns: &[ResultColumn],
        output: &mut dyn Output,
    ) -> Result<(), Error> {
        let mut rows = statement.raw_query();
        let mut json = String::new();
        while let Some(row) = rows.next().map_err(failure)? {
            json.clear();
            for (index, column) in columns.iter().enumerate() {
                json.push(if index == 0 { '[' } else { ',' });
                self.write_value(row.get_ref(index).map_err(failure)?, column, &mut json)?;
                if json.len() > ROW_BYTES_MAX {
                    let message = format!(
                        "a row of the result is larger than the limit of {} MiB; select fewer or shorter values",
                        ROW_BYTES_MAX >> 20
                    );
                    return Err(Error::new(ErrorKind::Limit("value"), message));
                }
            }
            json.push(']');
            if !output.row(&json)? {
                break;
            }
        }
        Ok(())
    }

    fn write_value(
        &self,
        value: ValueRef<'_>,
        column: &ResultColumn,
        json: &mut String,
    ) -> Result<(), Error> {
        match value {
            ValueRef::Null => json.push_str("null"),
            ValueRef::Integer(integer) => write!(json, "{integer}").expect("a String grows"),
            ValueRef::Real(float) if float.is_finite() => json.push_str(&self.numbers.text(float)),
            ValueRef::Real(_) => {
                let name = &column.name;
                let message =
                    format!("the result column `{name}` is infinite, which JSON cannot hold");
                return Err(Error::new(ErrorKind::Failed, message));
            }
            ValueRef::Text(text) => {
                json::write_text(&String::from_utf8_lossy(text), json);
            }
            ValueRef::Blob(bytes) => {
                json.push_str("{\"base64\":\"");
                BASE64_STANDARD.encode_string(bytes, json);
                json.push_str("\"}");
            }
        }
        Ok(())
    }
}

/// The tables narrow their scans by some columns, and `time` has a collation.
fn ranking_of(tables: &[&Table], name: &str) -> Option<Ranking> {
    let columns = tables.iter().flat_map(|table| table.columns()).filter(|it| it.name == name);
    let rankings = columns.map(|column| match column.kind {
        Type::Integer | Type::Timestamp => Ranking::Never,
        _ if name == "time" => Ranking::Never,
        _ if column.is_indexed() => Ranking::ExceptEquality,
        _ => Ranking::Always,
    });
    rankings.min()
}

/// The optional columns whose names are words of this text.
fn optional_columns_in(text: &str) -> Vec<&'static str> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let is_mentioned =
        |name: &&str| text.split(is_separator).any(|word| word.eq_ignore_ascii_case(name));

    let columns = TABLES.iter().flat_map(|table| table.columns());
    columns
        .filter(|column| column.is_optional)
        .map(|column| column.name)
        .filter(is_mentioned)
        .collect()
}

fn out_of_memory() -> Error {
    let message = format!(
        "the queries on this proxy need more than their limit of {} MiB of memory; narrow the query with a \
         condition on stored_ms, add a LIMIT, or select the fields before you sort or group: WITH t AS MATERIALIZED \
         (SELECT body ->> '$.city' AS city FROM topic('…')) SELECT …",
        MEMORY_BYTES_MAX >> 20
    );
    Error::new(ErrorKind::Limit("memory"), message)
}

fn out_of_disk() -> Error {
    let message = format!(
        "the query needs more than {} GiB of temporary files, or the proxy's temporary folder is full or read-only; \
         narrow the query with a condition on stored_ms, or set TMPDIR for the proxy",
        FILE_BYTES_MAX >> 30
    );
    Error::new(ErrorKind::Limit("disk"), message)
}

fn failure(error: rusqlite::Error) -> Error {
    use ErrorCode::{CannotOpen, DiskFull, SystemIoFailure};
    if matches!(error.sqlite_error_code(), Some(DiskFull | CannotOpen | SystemIoFailure)) {
        return out_of_disk();
    }
    if error.sqlite_error_code() == Some(ErrorCode::TooBig) {
        let message = format!(
            "a value is larger than the limit of {} MiB; aggregate fewer rows, or skip large bodies with a \
             condition on `size`",
            VALUE_BYTES_MAX >> 20
        );
        return Error::new(ErrorKind::Limit("value"), message);
    }
    // SQLite's message can quote data, so it is cut.
    Error::new(ErrorKind::Failed, format!("the query failed: {:.1000}", error.to_string()))
}

fn refusal(error: rusqlite::Error, sql: &str) -> Error {
    let (message, offset) = match error {
        rusqlite::Error::SqlInputError { msg, offset, .. } => (msg, usize::try_from(offset).ok()),
        rusqlite::Error::MultipleStatement => return Error::invalid(ONLY_SELECT),
        other => (other.to_string(), None),
    };
    let error = Error::invalid(
        if message.contains("not authorized") || message.ends_with("is prohibited") {
            format!("{ONLY_SELECT}; {TABLES_ADVICE}")
        } else if message.starts_with("no such table") {
            format!("{message}; {TABLES_ADVICE}")
        } else if message.starts_with("no query solution") {
            format!("a table has no argument; {TABLES_ADVICE}")
        } else if message.starts_with("no such column") {
            format!("{message}{}", columns_advice(sql))
        } else {
            message
        },
    );
    match offset {
        Some(offset) => error.at(sql, offset),
        None => error,
    }
}

/// The tables that the text mentions.
fn tables_in(sql: &str) -> Vec<&'static Table> {
    let sql = sql.to_ascii_lowercase();
    TABLES.iter().filter(|table| sql.contains(table.name)).collect()
}

fn columns_advice(sql: &str) -> String {
    let mut advice = String::new();
    for table in tables_in(sql) {
        let names: Vec<_> = table.columns().map(|column| column.name).collect();
        advice += &format!("; {}() has the columns {}", table.name, names.join(", "));
    }
    advice
}
