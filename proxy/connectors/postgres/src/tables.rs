//! Reads tables for the comparison of a copy with its source.

use cdc::{Envelope, Row, TablePatterns};
use connector::{Asked, Cascade, Selection, Shape, TableName, Tables};

use crate::client::{
    Client, Cursor, Error, MESSAGE_BYTES_MAX, Message, QUERY_TIMEOUT, Result, within,
};
use crate::definition::{Definition, FORMATS, PAGE_BYTES_MAX};
use crate::sql::{identifier, literal};
use crate::values::{Cell, Converter};

/// The session keeps no state at the server, so it works through a pooler in transaction mode.
pub(crate) fn open(client: Client) -> Box<dyn Tables> {
    Box::new(Reader { client, patterns: None, converter: None, table: None })
}

/// The same for the tables as a source reads them.
pub(crate) fn of_source(
    client: Client,
    patterns: TablePatterns,
    money_scale: usize,
) -> Box<dyn Tables> {
    let converter = Some(Converter::new(money_scale));
    Box::new(Reader { client, patterns: Some(patterns), converter, table: None })
}

struct Reader {
    client: Client,
    patterns: Option<TablePatterns>,
    converter: Option<Converter>,
    /// The table that was read last.
    table: Option<Definition>,
}

/// A table with the indexes of a selection's columns and of its key.
type Selected = (Definition, Vec<usize>, Vec<usize>);

impl Tables for Reader {
    fn shape<'a>(&'a mut self, table: &'a TableName) -> Asked<'a, Option<Shape>> {
        Box::pin(async move {
            self.table = Definition::load(&mut self.client, table, self.patterns.as_ref()).await?;
            Ok(self.table.as_ref().map(|it| it.shape.clone()))
        })
    }

    fn cascades<'a>(&'a mut self, table: &'a TableName) -> Asked<'a, Vec<Cascade>> {
        let [own, referenced] = ["con", "conf"].map(|side| {
            format!(
                "(SELECT json_agg(lower(attname) ORDER BY array_position({side}key, attnum)) FROM pg_attribute
                  WHERE attrelid = {side}relid AND attnum = ANY ({side}key))"
            )
        });
        let query = format!(
            "SELECT {own}, nspname, relname, {referenced}, is_on_delete, rule = 'n'
             FROM pg_constraint JOIN pg_class c ON c.oid = confrelid JOIN pg_namespace n ON n.oid = relnamespace,
               LATERAL (VALUES (true, confdeltype), (false, confupdtype)) r (is_on_delete, rule)
             WHERE conrelid = to_regclass({}) AND rule IN ('c', 'n')
               AND current_setting('session_replication_role') <> 'replica'",
            literal(&format!("{}.{}", identifier(&table.0), identifier(&table.1)))
        );
        Box::pin(async move {
            let rules = self.client.query(&query).await?.into_iter().map(|it| Cascade {
                columns: serde_json::from_str(&it.text(0)).unwrap_or_default(),
                parent: TableName(it.text(1), it.text(2)),
                referenced: serde_json::from_str(&it.text(3)).unwrap_or_default(),
                is_on_delete: it.flag(4),
                sets_null: it.flag(5),
            });
            Ok(rules.collect())
        })
    }

    fn page<'a>(
        &'a mut self,
        selection: Selection<'a>,
        after: Option<&'a str>,
        count: usize,
    ) -> Asked<'a, Vec<String>> {
        Box::pin(async move {
            let (table, columns, key) = self.select(selection).await?;
            let after = after.map(|it| table.key_values(&key, it)).transpose()?;
            let query = table.page(&columns, &key, &after.unwrap_or_default(), count);
            let rows = read(&mut self.client, &(settings() + &query), 2 * PAGE_BYTES_MAX).await?;
            Ok(self.objects(&table, &columns, &rows, 0).await?)
        })
    }

    fn find<'a>(
        &'a mut self,
        selection: Selection<'a>,
        keys: &'a [String],
    ) -> Asked<'a, Vec<String>> {
        Box::pin(async move {
            let (table, columns, key) = self.select(selection).await?;
            let (mut rows, _) = look_up(&mut self.client, &table, &columns, &key, keys).await?;
            rows.retain(is_found);
            Ok(self.objects(&table, &columns, &rows, 1 + key.len()).await?)
        })
    }

    fn checksum<'a>(
        &'a mut self,
        selection: Selection<'a>,
        after: Option<&'a str>,
        until: &'a str,
    ) -> Asked<'a, String> {
        Box::pin(async move {
            let (table, columns, key) = self.select(selection).await?;
            let after = after.map(|it| table.key_values(&key, it)).transpose()?.unwrap_or_default();
            let query = table.checksum(&columns, &key, &after, &table.key_values(&key, until)?);
            Ok(self.client.query_one(&(settings() + &query)).await?.text(0))
        })
    }
}

impl Reader {
    async fn select(&mut self, selection: Selection<'_>) -> Result<Selected> {
        let name = selection.table;
        if self.table.as_ref().is_none_or(|it| it.name != *name) {
            self.table = Definition::load(&mut self.client, name, self.patterns.as_ref()).await?;
        }
        let missing = || Error::new(format!("the table {name} does not exist"));
        let table = self.table.clone().ok_or_else(missing)?;
        let columns = table.places(selection.columns)?;
        let key = table.places(selection.key)?;
        Ok((table, columns, key))
    }

    /// Converts rows in which `columns` follow a number of `skipped` values.
    async fn objects(
        &mut self,
        table: &Definition,
        columns: &[usize],
        rows: &[Message],
        skipped: usize,
    ) -> Result<Vec<String>> {
        let converter = match &mut self.converter {
            Some(converter) => converter,
            empty => {
                let scale = self.client.query_one("SELECT scale(0::money::numeric)").await?;
                empty.insert(Converter::new(scale.parsed::<u8>(0)?.into()))
            }
        };
        let objects = rows.iter().map(|row| {
            Ok(object(converter, table, columns, cells(row)?.into_iter().skip(skipped)))
        });
        objects.collect()
    }
}

/// A JSON object with one member for each of `columns`.
pub(crate) fn object<'a>(
    converter: &mut Converter,
    table: &Definition,
    columns: &[usize],
    cells: impl Iterator<Item = Cell<'a>>,
) -> String {
    let mut out = String::from("{");
    let mut row = Row::new(Envelope::Debezium);
    for (at, cell) in columns.iter().zip(cells) {
        out.extend((out.len() > 1).then_some(','));
        json::write_text(&table.shape.columns[*at].name, &mut out);
        row.clear();
        converter.push(table.columns[*at].kind, cell, &mut row);
        out.extend([":", row.get(0).unwrap_or("null")]);
    }
    out + "}"
}

/// Returns the rows of [`Definition::lookup`], and the keys that the columns cannot hold.
pub(crate) async fn look_up<'k>(
    client: &mut Client,
    table: &Definition,
    columns: &[usize],
    key: &[usize],
    keys: &'k [String],
) -> Result<(Vec<Message>, Vec<&'k String>)> {
    let mut rows = Vec::new();
    let mut invalid = Vec::new();
    let mut parts = vec![keys];
    while let Some(part) = parts.pop().filter(|it| !it.is_empty()) {
        let found =
            match part.iter().map(|it| table.key_values(key, it)).collect::<Result<Vec<_>>>() {
                Ok(values) => {
                    read(client, &(settings() + &table.lookup(columns, key, &values)), usize::MAX)
                        .await
                }
                Err(error) => Err(error),
            };
        match (found, part) {
            (Ok(found), _) => rows.extend(found),
            // These are the errors of a value's text and of a domain's constraint.
            (Err(error), _) if !error.code.starts_with("22") && error.code != "23514" => {
                return Err(error);
            }
            (Err(_), [only]) => invalid.push(only),
            (Err(_), _) => parts.extend(<[_; 2]>::from(part.split_at(part.len() / 2))),
        }
    }
    Ok((rows, invalid))
}

/// Whether a row of [`Definition::lookup`] belongs to a key that the table has.
pub(crate) fn is_found(row: &Message) -> bool {
    row.body.get(6) == Some(&b't')
}

/// Returns the first rows of a query, up to the one with which they reach `bytes_max`.
pub(crate) async fn read(client: &mut Client, sql: &str, bytes_max: usize) -> Result<Vec<Message>> {
    client.start(sql).await?;
    let mut rows = Vec::new();
    let mut bytes = 0;
    while let Some(row) = within(QUERY_TIMEOUT, client.next_row()).await? {
        if bytes < bytes_max {
            bytes += row.body.len();
            rows.push(row);
        }
    }
    Ok(rows)
}

pub(crate) fn cells(row: &Message) -> Result<Vec<Cell<'_>>> {
    if row.is_cut {
        return Err(Error::passing(format!(
            "the text of a row is larger than {MESSAGE_BYTES_MAX} bytes; list its large column in `excludeColumns`"
        )));
    }
    let mut cursor = Cursor(&row.body);
    (0..cursor.u16()?).map(|_| Ok(cursor.value()?.map_or(Cell::Null, Cell::Text))).collect()
}

/// The statements of one query are one transaction, so these settings end with it.
fn settings() -> String {
    let settings = FORMATS.iter().chain(&[("row_security", "off"), ("jit", "off")]);
    settings.map(|(name, value)| format!("SET LOCAL {name} = '{value}'; ")).collect()
}
