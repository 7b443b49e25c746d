//! Reads the definition of a table, and checks that it can hold a copy or the values of a batch.

use std::collections::BTreeMap;

use cdc::{Field, Value};
use connector::{Finding, SinkError, SourceTable};

use super::{ClickHouse, quoted};

const ENGINE_ADVICE: &str = "the mode `cdc` needs the columns `_version UInt64, _deleted UInt8`, the engine \
                             ReplacingMergeTree(_version, _deleted), and the columns of the source's key in ORDER BY";

#[derive(Debug)]
pub(super) struct Table {
    /// The name in quotes, with the database.
    pub(super) name: String,
    pub(super) version: String,
    pub(super) deleted: String,
    /// The columns of the sorting key, by which the engine replaces rows.
    pub(super) key: Vec<Column>,
    /// The columns that an insert can set, except the version and the flag.
    pub(super) columns: BTreeMap<String, Column>,
    has_moving_partitions: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: String,
}

/// The name, the type, the kind of default, and whether the sorting key and the partition key use the column.
type Description = (String, String, String, u8, u8);

impl Table {
    /// Every error is retryable, because a user can change the table.
    pub(super) async fn read(sink: &ClickHouse, name: &str) -> Result<Self, SinkError> {
        let query = format!(
            "SELECT engine_full, sorting_key, (SELECT groupArray(tuple(name, type, default_kind, is_in_sorting_key, \
             is_in_partition_key)) FROM system.columns WHERE {}) AS columns FROM system.tables WHERE {} \
             SETTINGS output_format_json_named_tuples_as_objects = 0",
            sink.condition("table", name),
            sink.condition("name", name),
        );
        let row = sink.select(&query).await.map_err(SinkError::retryable)?;
        let name = sink.qualified(name);
        let failed = |why: &str| {
            SinkError::retryable(format!("the table {name} {why}; {ENGINE_ADVICE}")).of_table()
        };
        let definition = row["engine_full"].as_str();
        let definition =
            definition.ok_or_else(|| failed("does not exist, or the user has no right on it"))?;
        let columns: Vec<Description> =
            serde_json::from_value(row["columns"].clone()).unwrap_or_default();
        let order = row["sorting_key"].as_str().unwrap_or_default();
        Self::new(name.clone(), definition, order, columns).map_err(failed)
    }

    fn new(
        name: String,
        definition: &str,
        order: &str,
        described: Vec<Description>,
    ) -> Result<Self, &'static str> {
        let (engine, rest) = definition.split_once('(').unwrap_or_default();
        let arguments = split_list(rest);
        let find = |written: &str| described.iter().find(|it| is_written_as(&it.0, written));
        let found =
            arguments.last_chunk::<2>().and_then(|[first, second]| find(first).zip(find(second)));
        let is_replacing = engine.ends_with("ReplacingMergeTree") && !engine.contains(' ');
        let (version, deleted) = found.filter(|_| is_replacing).ok_or("has another engine")?;
        if !matches!(&*version.1, "UInt64" | "Int64") {
            return Err("has a version that is no integer of 64 bits");
        }
        let version = version.0.clone();
        let deleted = deleted.0.clone();
        let order = split_list(order);
        let has_moving_partitions = described.iter().any(|it| it.4 == 1 && it.3 == 0);
        let mut key = Vec::new();
        let mut columns = BTreeMap::new();
        for (name, kind, default, is_sorted, _) in described {
            let is_set = matches!(&*default, "" | "DEFAULT") && name != version && name != deleted;
            let column = Column { name: name.clone(), kind };
            if is_sorted == 1 {
                if !is_set || !order.iter().any(|it| is_written_as(&name, it)) {
                    return Err(
                        "is sorted by a computed value, which can be equal for different rows",
                    );
                }
                key.push(column.clone());
            }
            columns.extend(is_set.then_some((name, column)));
        }
        if key.is_empty() {
            return Err("has no sorting key");
        }
        Ok(Self { name, version, deleted, key, columns, has_moving_partitions })
    }

    pub(super) fn warning(&self) -> Option<Finding> {
        self.has_moving_partitions.then(|| {
            Finding::warning(format!(
                "the table {} is partitioned by a column outside its sorting key, so the versions of a row can be in \
                 different partitions and are never merged",
                self.name
            ))
        })
    }

    /// The columns of the sorting key as a list in SQL.
    pub(super) fn key_list(&self) -> String {
        self.key.iter().map(|it| quoted(&it.name, '`')).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn has_key(&self, names: &[impl AsRef<str>]) -> bool {
        let has = |column: &Column| names.iter().any(|it| it.as_ref() == column.name);
        names.len() == self.key.len() && self.key.iter().all(has)
    }

    pub(super) fn wrong_key(&self) -> String {
        format!(
            "the table {} is sorted by {}, which is not the key of the source's rows, so rows would be merged or \
             repeated; create it with that key in ORDER BY, or set `key` if these columns identify a row and never change",
            self.name,
            self.key_list()
        )
    }
}

impl Column {
    fn accepts_null(&self) -> bool {
        // An array cannot be nullable, and becomes empty.
        let kind = self.kind.trim_start_matches("LowCardinality(");
        ["Nullable(", "Array(", "Dynamic", "Variant("].iter().any(|it| kind.starts_with(it))
    }

    /// The type without the wrappers that do not change its values.
    pub(super) fn base_type(&self) -> &str {
        let kind = self.kind.trim_start_matches("LowCardinality(");
        kind.trim_start_matches("Nullable(").trim_end_matches(')')
    }

    /// Refuses a value that the server would change without an error.
    pub(super) fn check(&self, field: &Field<'_>) -> Result<(), String> {
        let kind = self.base_type();
        let text = field.value.text().unwrap_or_default();
        let fraction = text.split_once('.').map_or("", |it| it.1);
        let fraction = fraction.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
        let digits = fraction.trim_end_matches('0').len();
        let number = |text: &str| text.split(',').next()?.trim().parse::<u32>().ok();
        let fits = if field.value == Value::Null {
            self.accepts_null()
        } else if let Some(element) = kind.strip_prefix("Array(") {
            let column = Self { name: String::new(), kind: element.to_owned() };
            match json::parse(text.as_bytes()).map(|it| it.value) {
                Ok(json::Value::Array(items)) => items.into_iter().all(|item| {
                    let value = Value::of(item, text);
                    column.check(&Field { name: "".into(), value, envelope: None }).is_ok()
                }),
                _ => true,
            }
        } else if let Some(bits) = kind.trim_start_matches('U').strip_prefix("Int").and_then(number)
        {
            let limit = 1_i128 << (bits.min(120) - 1);
            let range = if kind.starts_with('U') { 0..2 * limit } else { -limit..limit };
            bits > 64
                || matches!(field.value, Value::Bool(_))
                || text.parse::<i128>().is_ok_and(|it| range.contains(&it))
        } else if let Some(sizes) = kind.strip_prefix("Decimal(") {
            sizes.split_once(',').and_then(|it| number(it.1)).is_none_or(|it| digits <= it as usize)
        } else if let Some(rest) = kind.strip_prefix("Date") {
            let (years, scale) = match rest.strip_prefix("Time64(") {
                Some(sizes) => (1900..2300, number(sizes).unwrap_or_default()),
                None if rest == "32" => (1900..2300, 0),
                None => (1970..if rest.is_empty() { 2149 } else { 2106 }, 0),
            };
            let year = text.split_once('-').and_then(|it| number(it.0));
            year.is_none_or(|it| years.contains(&it)) && digits <= scale as usize
        } else {
            true
        };
        let value = if field.value == Value::Null { "null" } else { "the value" };
        fits.then_some(()).ok_or_else(|| {
            format!(
                "the column `{}` of the type {} cannot hold {value}; change its type",
                self.name, self.kind
            )
        })
    }
}

/// Refuses rows with an integer that the server would wrap around. `rows` has one JSON object in each line.
pub(super) async fn check_integers(
    sink: &ClickHouse,
    table: &str,
    rows: &str,
) -> Result<(), SinkError> {
    let mut large = Vec::new();
    for row in rows.lines() {
        let fields = cdc::parse_row(row.as_bytes()).map_err(SinkError::refused)?;
        large.extend(fields.into_iter().filter(may_wrap));
    }
    if large.is_empty() {
        return Ok(());
    }

    let query = format!(
        "SELECT groupArray([name, type]) AS columns FROM system.columns WHERE {} \
         AND match(type, '^(LowCardinality[(]|Nullable[(])*U?Int[0-9]')",
        sink.condition("table", table),
    );
    let mut answer = sink.select(&query).await?;
    let columns: Vec<(String, String)> = answer
        .get_mut("columns")
        .and_then(|it| serde_json::from_value(it.take()).ok())
        .unwrap_or_default();
    let columns: Vec<Column> =
        columns.into_iter().map(|(name, kind)| Column { name, kind }).collect();

    for field in &large {
        if let Some(column) = columns.iter().find(|it| it.name == field.name) {
            column.check(field).map_err(SinkError::refused)?;
        }
    }
    Ok(())
}

/// Whether the value is an integer that some integer type cannot hold.
fn may_wrap(field: &Field<'_>) -> bool {
    let text = field.value.text().unwrap_or_default();
    let digits = text.trim_start_matches('-');
    let is_integer = !digits.is_empty() && digits.bytes().all(|it| it.is_ascii_digit());
    is_integer && !matches!(text.parse::<i8>(), Ok(0..))
}

/// Reports what keeps the target's tables from being copies of the source's tables.
pub(super) async fn compare(
    sink: &ClickHouse,
    sources: &[SourceTable],
) -> Result<Vec<Finding>, SinkError> {
    let mut findings = Vec::new();
    let mut writers = BTreeMap::new();
    for SourceTable { name: source, shape, probe } in sources {
        let Ok(name) = sink.table_of(probe) else { continue };
        let is_constant = sink.settings.text("table").is_some();
        let table = match Table::read(sink, &name).await {
            Ok(table) => table,
            // The check of the target has reported this.
            Err(_) if is_constant => break,
            Err(error) => {
                findings.push(Finding::error(error));
                continue;
            }
        };
        findings.extend(table.warning().filter(|_| !is_constant));
        if let Some(other) = writers.insert(name, source) {
            findings.push(Finding::warning(format!(
                "{other} and {source} go to the table {}, so a truncation of one deletes the rows of both",
                table.name
            )));
        }
        let own_key = sink.settings.list("key");
        let key = if own_key.is_empty() { &shape.key } else { &own_key };
        if !table.has_key(key) {
            findings.push(Finding::error(table.wrong_key()));
        }
        for column in &shape.columns {
            let name = &column.name;
            let target = &table.name;
            findings.extend(match table.columns.get(name) {
                None if !sink.ignores_unknown() => Some(Finding::error(format!(
                    "the table {target} lacks the column `{name}` of {source}"
                ))),
                Some(it) if column.is_nullable && !it.accepts_null() => {
                    let fix = format!(
                        "ALTER TABLE {target} MODIFY COLUMN {} Nullable({})",
                        quoted(name, '`'),
                        it.kind
                    );
                    let problem =
                        format!("the column `{name}` of {source} can be null, but not in {target}");
                    Some(Finding::warning(problem).fixed_by(fix))
                }
                _ => None,
            });
        }
    }
    Ok(findings)
}

fn is_written_as(name: &str, written: &str) -> bool {
    written == name || written == quoted(name, '`')
}

/// Splits SQL at its commas, up to the first parenthesis that it has not opened.
fn split_list(text: &str) -> Vec<&str> {
    let mut items = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    let mut quote = None;
    let mut characters = text.char_indices().chain([(text.len(), ')')]);
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (Some(_), '\\') => _ = characters.next(),
            (Some(open), _) => quote = (open != character).then_some(open),
            (None, '`' | '\'') => quote = Some(character),
            (None, '(') => depth += 1,
            (None, ')') if depth > 0 => depth -= 1,
            (None, ',' | ')') if depth == 0 => {
                items.push(text[start..at].trim());
                start = at + 1;
                if character == ')' {
                    break;
                }
            }
            _ => {}
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replacing_table_with_a_version_a_flag_and_a_plain_key_is_accepted() {
        for (definition, order, is_accepted) in [
            ("ReplacingMergeTree(v, `is gone`) ORDER BY id", "id", true),
            ("ReplicatedReplacingMergeTree('/a,(', '{r}', v, `is gone`)", "f(id, 2), id", true),
            ("ReplacingMergeTree(v) ORDER BY (v, `is gone`)", "id", false),
            ("ReplacingMergeTree ORDER BY (v, `is gone`)", "id", false),
            ("ReplacingMergeTree(id, `is gone`)", "id", false),
            ("ReplacingMergeTree(v, `is gone`)", "intDiv(id, 10)", false),
        ] {
            let columns = [("id", "Int32", 1), ("v", "UInt64", 0), ("is gone", "UInt8", 0)]
                .map(|(name, kind, sorts)| (name.into(), kind.into(), String::new(), sorts, 0));
            let table = Table::new("t".into(), definition, order, columns.into());
            assert_eq!(table.is_ok(), is_accepted, "{definition} {order}");
        }
    }

    #[test]
    fn a_value_that_the_server_would_change_is_refused() {
        for (kind, accepted, refused) in [
            ("Int8", "-128", "128"),
            ("Nullable(UInt64)", "18446744073709551615", "-1"),
            ("Array(Int32)", "[1]", "[1,null]"),
            ("Array(Array(Nullable(Int8)))", "[[1,null]]", "[[1],[300]]"),
            ("String", "\"\"", "null"),
            ("Decimal(9, 2)", "\"1.250\"", "\"1.255\""),
            ("Date", "\"1970-01-01\"", "\"1969-12-31\""),
            (
                "DateTime64(3, 'UTC')",
                "\"1950-01-01T00:00:00.123Z\"",
                "\"2026-01-01T00:00:00.1234Z\"",
            ),
        ] {
            let column = Column { name: "a".into(), kind: kind.into() };
            let row = format!(r#"{{"a":{accepted},"b":{refused}}}"#);
            let row = cdc::parse_row(row.as_bytes()).unwrap();
            assert!(column.check(&row[0]).is_ok() && column.check(&row[1]).is_err(), "{kind}");
        }
    }
}
