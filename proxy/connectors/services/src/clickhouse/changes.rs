//! Applies change events to a ReplacingMergeTree table. Each change inserts a version of its whole row.
//!
//! The engine keeps the highest version, so a repeated write is harmless and needs no deduplication token.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cdc::{Change, Field, Op};
use connector::{ColumnShape, Delivery, KeyPage, SinkError};
use events::event::Event;
use remoting::clock;

use super::table::{Column, Table};
use super::{ClickHouse, quoted};

/// The size of the keys in one query. They occur twice, and the server's default limit is 256 KiB.
const KEYS_BYTES_MAX: usize = 60_000;
/// The size limit of the stored values that one query returns. A batch that needs more is halved.
const STORED_BYTES_MAX: usize = 256 << 20;
/// With these settings, the server reads its own output as the same values.
const EXACT_OUTPUT: &str = "date_time_output_format = 'iso', output_format_json_quote_denormals = 1, \
                            output_format_json_quote_64bit_integers = 0";

/// The values of a row as JSON, by column.
type Row = BTreeMap<String, String>;

/// One version of a row.
#[derive(Debug)]
struct Version {
    /// The values of the key in SQL, in parentheses.
    key: String,
    number: i64,
    /// A deleted row has only its key.
    row: Row,
    is_deleted: bool,
    /// The key of the row that has the values of the absent columns.
    base: Option<String>,
}

pub(super) async fn write(sink: &ClickHouse, batch: &[Delivery<'_>]) -> Result<(), SinkError> {
    let mut current = None::<(String, Table)>;
    let mut versions = Vec::new();
    let target = &sink.server.target;
    let now_ms = clock::now_ms();
    for (at, delivery) in batch.iter().enumerate() {
        if cdc::changes_no_row(delivery.event) {
            continue;
        }
        let event = target.outgoing(delivery)?;
        let payload = cdc::with_zones(&event, target.document(&event)?);
        let number = delivery.version.unwrap_or_else(|| Delivery::version_of(now_ms, at as i64));
        for change in Change::parse(&payload).map_err(SinkError::refused)? {
            let name = sink.table_of(&event)?;
            let (first, table) = match &current {
                Some(known) => known,
                None => &*current.insert((name.clone(), Table::read(sink, &name).await?)),
            };
            if *first != name {
                return Err(SinkError::refused("the events of a batch name different tables"));
            }
            if change.op == Op::Truncate {
                insert(sink, table, std::mem::take(&mut versions)).await?;
                truncate(sink, table, number).await?;
            } else {
                check_key(sink, table, &event, &change)?;
                add(table, &change, number, &mut versions).map_err(SinkError::refused)?;
            }
        }
    }
    match &current {
        Some((_, table)) => insert(sink, table, versions).await,
        None => Ok(()),
    }
}

/// The statement and the rows of an event. Only the server knows the columns of the version and the flag.
pub(super) fn preview(
    sink: &ClickHouse,
    delivery: &Delivery<'_>,
) -> Result<(String, String), SinkError> {
    if cdc::changes_no_row(delivery.event) {
        return Ok(("nothing, because the event changes no row".to_owned(), String::new()));
    }
    let event = sink.server.target.outgoing(delivery)?;
    let payload = sink.server.target.document(&event)?;
    let changes = Change::parse(&payload).map_err(SinkError::refused)?;
    let lines = changes.iter().map(|it| format!("{:?} {}\n", it.op, cdc::row_to_json(it.row())));
    Ok((format!("changes of {}", sink.qualified(&sink.table_of(&event)?)), lines.collect()))
}

/// The next keys of the rows that are not deleted. The cursor is the last key in SQL.
pub(super) async fn keys(
    sink: &ClickHouse,
    name: &str,
    key: &[ColumnShape],
    after: Option<&str>,
) -> Result<KeyPage, SinkError> {
    let table = Table::read(sink, name).await?;
    let value = |it: &ColumnShape| {
        let has_zone = it.type_name.starts_with("timestamp") && !it.type_name.contains("without");
        let name = quoted(&it.name, '`');
        if has_zone { name } else { format!("CAST({name}, 'String') AS {name}") }
    };
    let values = key.iter().map(value).collect::<Vec<_>>().join(", ");
    let list = table.key_list();
    let query = format!(
        "SELECT {values} FROM (SELECT {list} FROM {} FINAL WHERE {} = 0{} ORDER BY {list} LIMIT {}) \
         SETTINGS {EXACT_OUTPUT}, max_threads = 1",
        table.name,
        quoted(&table.deleted, '`'),
        after.map(|it| format!(" AND ({list}) > {it}")).unwrap_or_default(),
        cdc::KEYS_MAX,
    );
    let path = "/?default_format=JSONEachRow&wait_end_of_query=1";
    let answer = sink.verify(sink.server.send("POST", path, query).await?)?;
    let keys: Vec<String> =
        String::from_utf8_lossy(&answer.body).lines().map(str::to_owned).collect();
    let last = keys.last().map(|it| key_of(&table, &cdc::parse_row(it.as_bytes())?)).transpose();
    Ok((keys, last.map_err(SinkError::retryable)?))
}

/// Fails if the table is sorted by other columns than those that identify the row.
fn check_key(
    sink: &ClickHouse,
    table: &Table,
    event: &Event,
    change: &Change<'_>,
) -> Result<(), SinkError> {
    let own = sink.settings.list("key");
    let row = change.row();
    let is_same = if !own.is_empty() {
        table.has_key(&own)
    } else if !change.key.is_empty() {
        table.has_key(&change.key)
    } else if let Some(mut named) = cdc::key_of_row(event, row) {
        let sorted = table.key.iter().map(|it| value_of(row, it).unwrap_or_default());
        let mut sorted: Vec<&str> = sorted.collect();
        named.sort_unstable();
        sorted.sort_unstable();
        named == sorted
    } else {
        true
    };
    is_same.then_some(()).ok_or_else(|| SinkError::retryable(table.wrong_key()).of_table())
}

/// Adds the versions that a change causes. A changed key also deletes the old row.
fn add(
    table: &Table,
    change: &Change<'_>,
    number: i64,
    versions: &mut Vec<Version>,
) -> Result<(), String> {
    let deletion = |fields: &[Field<'_>]| {
        let key = fields.iter().filter(|field| table.key.iter().any(|it| it.name == field.name));
        let row = row_of(table, key)?;
        Ok::<_, String>(Version {
            key: key_of(table, fields)?,
            number,
            row,
            is_deleted: true,
            base: None,
        })
    };
    let Some(after) = &change.after else {
        versions.push(deletion(change.row())?);
        return Ok(());
    };
    let key = key_of(table, after)?;
    let old = change.before.as_deref().and_then(|it| deletion(it).ok()).filter(|it| it.key != key);
    let base = change.is_partial.then(|| old.as_ref().map_or(&key, |it| &it.key).clone());
    versions.push(Version {
        key,
        number,
        row: row_of(table, after.iter())?,
        is_deleted: false,
        base,
    });
    versions.extend(old);
    Ok(())
}

fn row_of<'f>(table: &Table, fields: impl Iterator<Item = &'f Field<'f>>) -> Result<Row, String> {
    let mut row = Row::new();
    for field in fields {
        if field.name == table.version || field.name == table.deleted {
            return Err(format!(
                "the row has a field `{}`, which the engine needs for itself",
                field.name
            ));
        }
        // The server refuses or ignores a field without a column.
        table.columns.get(&*field.name).map_or(Ok(()), |column| column.check(field))?;
        let mut value = String::new();
        field.value.write(&mut value);
        row.insert(field.name.to_string(), value);
    }
    Ok(row)
}

fn value_of<'r>(row: &'r [Field<'_>], column: &Column) -> Option<&'r str> {
    row.iter().rfind(|it| it.name == column.name)?.value.text()
}

fn key_of(table: &Table, row: &[Field<'_>]) -> Result<String, String> {
    let mut values = Vec::new();
    for column in &table.key {
        let missing = || format!("the row has no value in the key column `{}`", column.name);
        let text = value_of(row, column).ok_or_else(missing)?;
        let kind = column.base_type();
        let is_flag = kind.contains("Int") && matches!(text, "true" | "false");
        let mut value = if is_flag { text.to_owned() } else { quoted(text, '\'') };
        if kind.starts_with("DateTime") {
            // A time without an offset is in the zone of its column.
            let zone = kind.split('\'').nth(1).map(|zone| format!(", {}", quoted(zone, '\'')));
            value = format!("parseDateTime64BestEffort({value}, 6{})", zone.unwrap_or_default());
        }
        values.push(format!("CAST({value}, {})", quoted(&column.kind, '\'')));
    }
    Ok(format!("({})", values.join(", ")))
}

async fn insert(sink: &ClickHouse, table: &Table, versions: Vec<Version>) -> Result<(), SinkError> {
    let mut latest = stored(sink, table, &versions).await?;
    let mut lines = String::new();
    for mut version in versions {
        if let Some(base) = &version.base {
            let base = latest.get(base).and_then(Option::as_ref);
            // The batch is being repeated, and this change or a later one is stored.
            if base.is_some_and(|it| {
                it.number > version.number || it.is_deleted && it.number == version.number
            }) {
                continue;
            }
            let base = base.filter(|it| !it.is_deleted).ok_or_else(|| {
                SinkError::refused(format!(
                    "an update lacks some columns, and {} has no row from which to take them; skip the event, and \
                     run `ferromq flow snapshot` for the table",
                    table.name
                ))
            })?;
            for (name, value) in &base.row {
                version.row.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        let own = [(&table.version, version.number), (&table.deleted, version.is_deleted.into())];
        let own = own.map(|(name, number)| (name, number.to_string()));
        let members = version.row.iter().chain(own.iter().map(|(name, value)| (*name, value)));
        for (index, (name, value)) in members.enumerate() {
            lines.push(if index == 0 { '{' } else { ',' });
            json::write_text(name, &mut lines);
            lines.extend([":", value]);
        }
        lines.push_str("}\n");
        if let Some(known) = latest.get_mut(&version.key)
            && known.as_ref().is_none_or(|it| it.number <= version.number)
        {
            *known = Some(version);
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    sink.send(&format!("INSERT INTO {} FORMAT JSONEachRow", table.name), lines, "").await
}

/// The highest stored version of each row that is the base of another one, with the columns that are needed.
async fn stored(
    sink: &ClickHouse,
    table: &Table,
    versions: &[Version],
) -> Result<HashMap<String, Option<Version>>, SinkError> {
    let partial = || versions.iter().filter(|it| it.base.is_some());
    let keys: BTreeSet<&str> = partial().filter_map(|it| it.base.as_deref()).collect();
    let absent =
        table.columns.keys().filter(|name| partial().any(|it| !it.row.contains_key(*name)));
    let columns = [&table.version, &table.deleted].into_iter().chain(absent);
    let columns = columns.map(|name| quoted(name, '`')).collect::<Vec<_>>().join(", ");
    let keys = Vec::from_iter(keys);
    let mut found = HashMap::new();
    let longest = keys.iter().map(|key| key.len()).max().unwrap_or(1);
    for keys in keys.chunks((KEYS_BYTES_MAX / longest).max(1)) {
        found.extend(keys.iter().map(|key| ((*key).to_owned(), None)));
        let list = keys.join(", ");
        let key = table.key_list();
        let query = format!(
            "SELECT indexOf([{list}], ({key})) AS ferromq_index, {columns} FROM {} \
             WHERE ({key}) IN ({list}) ORDER BY {} DESC LIMIT 1 BY {key} SETTINGS {EXACT_OUTPUT}",
            table.name,
            quoted(&table.version, '`'),
        );
        let answer = sink.server.send_within(
            "POST",
            "/?default_format=JSONEachRow",
            query,
            STORED_BYTES_MAX,
        );
        let too_large = |it: SinkError| SinkError { is_refusal: !it.is_retryable, ..it };
        let answer = sink.verify(answer.await.map_err(too_large)?)?;
        for line in answer.body.split(|byte| *byte == b'\n').filter(|it| !it.is_empty()) {
            let version = read_stored(line, keys).ok_or_else(|| sink.server.failure(&answer))?;
            found.insert(version.key.clone(), Some(version));
        }
    }
    Ok(found)
}

fn read_stored(line: &[u8], keys: &[&str]) -> Option<Version> {
    let fields = cdc::parse_row(line).ok()?;
    let ([index, number, deleted], rest) = fields.split_first_chunk::<3>()?;
    let index = index.value.text()?.parse::<usize>().ok()?.checked_sub(1)?;
    let row = rest.iter().map(|field| {
        let mut value = String::new();
        field.value.write(&mut value);
        (field.name.to_string(), value)
    });
    Some(Version {
        key: (*keys.get(index)?).to_owned(),
        number: number.value.text()?.parse().ok()?,
        row: row.collect(),
        is_deleted: matches!(deleted.value.text()?, "1" | "true"),
        base: None,
    })
}

/// Deletes the rows that precede the truncation, so that a repetition keeps the later ones.
async fn truncate(sink: &ClickHouse, table: &Table, number: i64) -> Result<(), SinkError> {
    let name = &table.name;
    let key = table.key_list();
    let version = quoted(&table.version, '`');
    let deleted = quoted(&table.deleted, '`');
    let statement = format!(
        "INSERT INTO {name} ({key}, {version}, {deleted}) SELECT {key}, {number}, 1 FROM {name} FINAL \
         WHERE {version} < {number} AND {deleted} = 0"
    );
    sink.execute("/?wait_end_of_query=1", statement).await
}
