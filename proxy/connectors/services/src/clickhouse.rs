//! The target `clickhouse`, which inserts batches of JSON rows with a deduplication token.

mod changes;
mod table;

use connector::{
    Answer, Asked, ColumnShape, Connector, Delivery, Finding, Guarantee, HTTP_CREDENTIALS, KeyPage,
    Outgoing, Parameter, Receipt, Settings, Sink, SinkError, SourceTable, ValueKind,
    percent_encode,
};
use events::event::Event;
use events::rule::{Batch, Invalid, Target};
use futures_util::future::BoxFuture;
use serde_json::Value;

use self::table::Table;
use crate::server::{Server, check_base_url};
use crate::text;

pub const TARGET: Connector = Connector {
    name: "clickhouse",
    title: "ClickHouse",
    help: "Inserts events as rows into a ClickHouse table, or applies database changes to it.",
    page: "connectors/clickhouse.md",
    guarantee: Guarantee::Ranges,
    batch: Some(Batch { count: 10_000, bytes: 8 << 20, window_ms: 1000 }),
    timeout_ms: Some(60_000),
    parameters: PARAMETERS,
    credentials: HTTP_CREDENTIALS,
    has_large_batches: true,
    check,
    open: |target, context| {
        let settings = target.settings()?;
        Ok(Box::new(ClickHouse { server: Server::new(target, context)?, settings }))
    },
    ..Connector::DEFAULT
};

const PARAMETERS: &[Parameter] = &[
    Parameter::setting("url", ValueKind::Text, "The server's HTTP interface.")
        .required()
        .checked(check_base_url)
        .with_example("https://ch.example.com:8443"),
    Parameter::setting(
        "database",
        ValueKind::Text,
        "The database. Without it, the user's default database applies.",
    )
    .checked(check_name),
    Parameter::new("table", "The name of the table, without quotes or a database.")
        .required()
        .checked(check_name)
        .splitting()
        .with_example("orders"),
    Parameter::setting(
        "mode",
        ValueKind::Choice(&["insert", "cdc"]),
        "`insert` adds a row for each event, and `cdc` applies change events to a ReplacingMergeTree table.",
    )
    .with_default("insert"),
    Parameter::setting(
        "key",
        ValueKind::List(32),
        "In the mode `cdc`, the columns that identify a row, if they are not the key that the events name.",
    ),
    Parameter::new("body", "The row, as a JSON object. Without it, the event's data is the row."),
    Parameter::setting(
        "unknownFields",
        ValueKind::Choice(&["refuse", "ignore"]),
        "What happens to an event with a field for which the table has no column.",
    )
    .with_default("refuse"),
];

const NAME_BYTES_MAX: usize = 255;
/// With these settings, the server parses all rows into one block before it writes any, and answers after the write.
const INSERT_SETTINGS: &str = "async_insert=0&wait_end_of_query=1&insert_deduplicate=1\
    &input_format_parallel_parsing=0&input_format_allow_errors_num=0&input_format_allow_errors_ratio=0\
    &min_insert_block_size_rows=0&min_insert_block_size_bytes=1073741824&max_insert_block_size=1048576\
    &date_time_input_format=best_effort";
/// The codes of errors that a value in a row causes: it cannot be parsed, is out of range, violates a constraint or
/// makes the expression of a column fail.
const DATA_ERRORS: &[u32] = &[
    6, 25, 26, 27, 38, 41, 53, 69, 70, 72, 117, 130, 131, 153, 190, 321, 349, 376, 395, 407, 467,
    469, 632, 675, 676, 691,
];
/// The codes that mean the same if the message names a row: an unknown element of a tuple, and a bad argument.
const ROW_ERRORS: &[u32] = &[10, 36];

struct ClickHouse {
    server: Server,
    settings: Settings,
}

impl Sink for ClickHouse {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            if self.is_copy() {
                Box::pin(changes::write(self, batch)).await?;
            } else {
                let (table, rows) = self.rows(batch)?;
                table::check_integers(self, &table, &rows).await?;
                self.send(&self.statement(&table), rows, &token(batch)).await?;
            }
            Ok(Receipt { status: Some(200), ..Receipt::default() })
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let (head, rows) = if self.is_copy() {
            changes::preview(self, delivery)?
        } else {
            let (table, rows) = self.rows(&[*delivery])?;
            (self.statement(&table), rows)
        };
        Ok(Outgoing { head, body: rows.into(), ..Outgoing::default() })
    }

    fn check_copies<'a>(&'a self, tables: &'a [SourceTable]) -> BoxFuture<'a, Vec<Finding>> {
        Box::pin(async {
            let findings =
                if self.is_copy() { table::compare(self, tables).await } else { Ok(Vec::new()) };
            findings.unwrap_or_else(|why| vec![Finding::error(why)])
        })
    }

    fn lists_keys<'a>(&'a self, place: &'a str, key: &'a [ColumnShape]) -> Asked<'a, bool> {
        Box::pin(async move {
            let table = Table::read(self, place).await?;
            // Another type can change the spelling of a text, and the source would not find it.
            let keeps = |it: &ColumnShape| {
                let is_text = it.type_name.contains("char") || it.type_name.contains("text");
                table
                    .key
                    .iter()
                    .any(|own| own.name == it.name && (!is_text || own.kind.contains("String")))
            };
            Ok(table.key.len() == key.len() && key.iter().all(keeps))
        })
    }

    fn keys<'a>(
        &'a self,
        place: &'a str,
        key: &'a [ColumnShape],
        cursor: Option<&'a str>,
    ) -> Asked<'a, KeyPage> {
        Box::pin(async move { Ok(changes::keys(self, place, key, cursor).await?) })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            Some(self.findings().await.unwrap_or_else(|why| vec![Finding::error(why)]))
        })
    }
}

impl ClickHouse {
    fn is_copy(&self) -> bool {
        self.settings.text("mode") == Some("cdc")
    }

    fn ignores_unknown(&self) -> bool {
        self.settings.text("unknownFields") == Some("ignore")
    }

    fn table_of(&self, event: &Event) -> Result<String, SinkError> {
        let table = self.server.target.required("table", event)?;
        check_name(&table).map_err(|why| SinkError::refused(format!("`table` {why}")))?;
        Ok(table)
    }

    /// Runs an `INSERT` with rows in the format `JSONEachRow`.
    async fn send(&self, statement: &str, rows: String, token: &str) -> Result<(), SinkError> {
        let skips = u8::from(self.ignores_unknown());
        let path = format!(
            "/?query={}&insert_deduplication_token={}&input_format_skip_unknown_fields={skips}\
             &input_format_json_ignore_unknown_keys_in_named_tuple={skips}&{INSERT_SETTINGS}",
            percent_encode(statement),
            percent_encode(token),
        );
        self.execute(&path, rows).await
    }

    async fn execute(&self, path: &str, body: String) -> Result<(), SinkError> {
        let answer = self.verify(self.server.send("POST", path, body).await?)?;
        // ClickHouse confirms an insert without a body, so this is another server or a late exception.
        if answer.body.trim_ascii().is_empty() { Ok(()) } else { Err(self.server.failure(&answer)) }
    }

    /// The condition that selects a table in the system tables, whose column for its name is `column`.
    fn condition(&self, column: &str, table: &str) -> String {
        let database = self.settings.text("database").map(|name| quoted(name, '\''));
        let database = database.as_deref().unwrap_or("currentDatabase()");
        format!("database = {database} AND {column} = {}", quoted(table, '\''))
    }

    /// The table and the rows of a batch.
    fn rows(&self, batch: &[Delivery<'_>]) -> Result<(String, String), SinkError> {
        let target = &self.server.target;
        let mut first = None;
        let mut rows = String::new();
        for delivery in batch {
            let event = target.outgoing(delivery)?;
            let table = self.table_of(&event)?;
            if *first.get_or_insert_with(|| table.clone()) != table {
                // The runtime halves the batch, and never needs to refuse a single event for this reason.
                return Err(SinkError::refused("the events of a batch name different tables"));
            }
            rows += &text::object_line(&target.document(&event)?)?;
            rows.push('\n');
        }
        Ok((first.unwrap_or_default(), rows))
    }

    fn statement(&self, table: &str) -> String {
        format!("INSERT INTO {} FORMAT JSONEachRow", self.qualified(table))
    }

    fn qualified(&self, table: &str) -> String {
        let database = self.settings.text("database").map(|name| quoted(name, '`') + ".");
        database.unwrap_or_default() + &quoted(table, '`')
    }

    fn verify(&self, answer: Answer) -> Result<Answer, SinkError> {
        let body = String::from_utf8_lossy(&answer.body).into_owned();
        let has_exception = answer.headers.contains_key("x-clickhouse-exception-code")
            || body.starts_with("Code: ");
        if answer.status == 200 && !has_exception {
            return Ok(answer);
        }
        let error = self.server.failure(&answer);
        Err(match is_data_error(&body) {
            true => SinkError { is_refusal: true, is_retryable: false, ..error },
            false => error,
        })
    }

    /// Runs a query, and returns its first row or null.
    async fn select(&self, query: &str) -> Result<Value, SinkError> {
        let answer = self.server.send("POST", "/?default_format=JSONEachRow", query.to_owned());
        Ok(serde_json::from_slice(&self.verify(answer.await?)?.body).unwrap_or_default())
    }

    async fn findings(&self) -> Result<Vec<Finding>, SinkError> {
        let Some(name) = self.settings.text("table") else {
            self.select("SELECT 1").await?;
            let problem = "the table depends on the event, so its engine was not checked";
            return Ok(vec![Finding::warning(problem)]);
        };
        let table = self.qualified(name);
        let query = format!(
            "SELECT engine, engine_full, currentUser() AS user FROM system.tables WHERE {}",
            self.condition("name", name)
        );
        let row = self.select(&query).await?;
        let (Some(engine), Some(definition)) =
            (row["engine"].as_str(), row["engine_full"].as_str())
        else {
            let problem =
                format!("the table {table} does not exist, or the user has no right on it");
            return Ok(vec![Finding::error(problem)]);
        };
        let default = "SELECT value FROM system.merge_tree_settings \
                       WHERE name = 'non_replicated_deduplication_window'";
        let default = self.select(default).await.unwrap_or_default();
        let default = default["value"].as_str().unwrap_or("0");
        let mut findings = Vec::from_iter(match self.is_copy() {
            true => Table::read(self, name)
                .await
                .map_or_else(|why| Some(Finding::error(why)), |it| it.warning()),
            false => deduplication(&table, engine, definition, default),
        });
        // Not every version of ClickHouse has this statement.
        let grant = self.select(&format!("CHECK GRANT INSERT ON {table}")).await;
        if let Err(why) = &grant {
            let problem = format!("the right to insert into {table} was not checked: {why}");
            findings.push(Finding::warning(problem));
        }
        if grant.is_ok_and(|row| row["result"] == 0) {
            let user = quoted(row["user"].as_str().unwrap_or_default(), '`');
            let finding = Finding::error(format!("the user may not insert into {table}"));
            findings.push(finding.fixed_by(format!("GRANT INSERT ON {table} TO {user}")));
        }
        Ok(findings)
    }
}

/// Reports a table that ignores deduplication tokens. `default` is the server's window for unreplicated tables.
fn deduplication(table: &str, engine: &str, definition: &str, default: &str) -> Option<Finding> {
    let problem = format!(
        "the table {table} ignores deduplication tokens, so a repeated batch is inserted twice"
    );
    if !engine.ends_with("MergeTree") {
        return Some(Finding::warning(format!(
            "the table {table} has the engine {engine}; only MergeTree tables ignore a repeated batch"
        )));
    }
    let (setting, default) = match engine.starts_with("Replicated") || engine.starts_with("Shared")
    {
        true => ("replicated_deduplication_window", "1"),
        false => ("non_replicated_deduplication_window", default),
    };
    let own = definition.rsplit_once(&format!(" {setting} = ")).map(|(_, rest)| rest);
    let window = own.unwrap_or(default).trim_start_matches('\'');
    let fix = format!("ALTER TABLE {table} MODIFY SETTING {setting} = 10000");
    window.starts_with('0').then(|| Finding::warning(problem).fixed_by(fix))
}

/// A text that is the same for a repeated batch, and differs for any other batch.
fn token(batch: &[Delivery<'_>]) -> String {
    match (batch.first().and_then(|it| it.place), batch.last().and_then(|it| it.place)) {
        (Some(first), Some(last)) => format!("{}:{}:{}", first.stream, first.offset, last.offset),
        // Without a token, the server would drop a batch whose rows equal those of an earlier one.
        _ => {
            let ids =
                batch.iter().flat_map(|it| [it.id, "\n", it.replay.unwrap_or_default(), "\n"]);
            text::hash(ids.collect::<String>().as_bytes())
        }
    }
}

fn is_data_error(message: &str) -> bool {
    let code = message.strip_prefix("Code: ").and_then(|rest| rest.split('.').next()?.parse().ok());
    let names_row = message.contains("(at row ");
    // A materialized view fails after the table has stored the rows, so the halves of the batch would be duplicates.
    let is_stored = message.contains("while pushing to view") && !names_row;
    code.is_some_and(|code: u32| {
        // The halves of such a batch have fewer partitions. With other words, the code means overload.
        let is_scattered = code == 252 && message.contains("Too many partitions for single INSERT");
        let is_bad = DATA_ERRORS.contains(&code) || (names_row && ROW_ERRORS.contains(&code));
        !is_stored && (is_bad || is_scattered)
    })
}

/// A name in backticks, or a string in single quotes.
fn quoted(text: &str, quote: char) -> String {
    format!("{quote}{}{quote}", text.replace('\\', "\\\\").replace(quote, &format!("\\{quote}")))
}

fn check(target: &Target) -> Result<(), Invalid> {
    let settings = Settings::new(PARAMETERS, &target.config)?;
    if settings.text("key").is_some() && settings.text("mode") != Some("cdc") {
        return Err(Invalid::new("config.key", "only the mode `cdc` uses it; remove it"));
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(format!("must have 1 to {NAME_BYTES_MAX} bytes and no control characters"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use connector::Place;
    use events::event::Event;

    use super::*;

    #[test]
    fn a_token_names_the_range_or_else_the_deliveries() {
        let event = Event::new("1", "/s", "t");
        let at = |offset| Delivery {
            place: Some(Place { stream: "f.0", offset }),
            ..Delivery::new(&event, "a")
        };
        assert_eq!(token(&[at(3), at(5), at(9)]), "f.0:3:9");
        let of = |id| token(&[Delivery::new(&event, id)]);
        assert_eq!(of("a"), of("a"));
        assert_ne!(of("a"), of("b"));
    }

    #[test]
    fn only_errors_of_unwritten_data_are_refusals() {
        for (message, expected) in [
            ("Code: 27. DB::Exception: Cannot parse input (at row 1)", true),
            ("Code: 10. DB::Exception: Tuple doesn't have element (at row 1)", true),
            ("Code: 10. DB::Exception: Not found column", false),
            ("Code: 6. DB::Exception: Cannot parse string: while pushing to view v", false),
            ("Code: 241. DB::Exception: Memory limit exceeded (at row 7)", false),
            ("Code: 60. DB::Exception: Table t does not exist", false),
            ("Code: 252. DB::Exception: Too many parts (3001)", false),
            ("Bad Gateway", false),
        ] {
            assert_eq!(is_data_error(message), expected, "{message}");
        }
    }

    #[test]
    fn a_table_without_a_window_is_reported() {
        for (engine, definition, default, is_reported) in [
            ("MergeTree", "MergeTree ORDER BY i", "0", true),
            ("MergeTree", "MergeTree ORDER BY i", "100", false),
            ("MergeTree", "SETTINGS non_replicated_deduplication_window = 10, x = 0", "0", false),
            ("ReplicatedMergeTree", "SETTINGS non_replicated_deduplication_window = 0", "0", false),
            ("ReplicatedMergeTree", "SETTINGS replicated_deduplication_window = 0", "0", true),
            ("Memory", "Memory", "100", true),
        ] {
            let finding = deduplication("t", engine, definition, default);
            assert_eq!(finding.is_some(), is_reported, "{definition}");
        }
        assert_eq!(quoted("a`\\'", '`'), "`a\\`\\\\'`");
    }
}
