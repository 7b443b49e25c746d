//! Copies the existing rows of tables in the order of their keys, with one short transaction for each page.

use cdc::{Header, Op};
use connector::SourceError;
use events::event::Event;
use remoting::clock;

use super::capture::Capture;
use super::convert::{Converter, Record};
use super::facts::Facts;
use super::output::Output;
use super::position::Progress;
use crate::column::{Column, Kind, TableName};
use crate::hex;
use crate::schema::{self, Definition};
use crate::session::{Failure, RawRow, Session, quote};

const FIRST_PAGE_ROWS: usize = 128;
const PAGE_ROWS_MAX: usize = 16_384;
/// A page is read completely before its events are passed on, so a slow flow keeps no transaction open.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// The columns of the key with their types, and their values in hexadecimal.
type Key = Vec<(String, String)>;

/// A table that can be copied.
pub(super) struct Layout {
    definitions: Vec<Definition>,
    columns: Vec<Column>,
    /// The columns of the key in the order of its index. It is empty if the table has no key.
    pub key: Vec<usize>,
}

struct Page {
    layout: Layout,
    converter: Converter,
    /// Each row has its columns, and then the values of its key.
    rows: Vec<RawRow>,
    is_last: bool,
    read_ms: i64,
}

pub(super) struct Snapshot<'a> {
    pub capture: &'a Capture,
    pub facts: &'a Facts,
    pub session: &'a mut Session,
}

impl Snapshot<'_> {
    /// Finishes an interrupted snapshot, and then copies the tables that were added to the flow.
    pub(super) async fn run(&mut self, output: &mut Output) -> Result<(), SourceError> {
        let wanted = &self.capture.selection;
        while self.capture.takes_snapshot
            && (output.position.snapshot.is_some()
                || output.position.copied.as_ref() != Some(wanted))
        {
            let fresh = || Progress { selection: wanted.clone(), table: None, key: Vec::new() };
            let mut progress = output.position.snapshot.clone().unwrap_or_else(fresh);
            if progress.table.is_none() {
                progress = fresh();
            }
            let tables = self.remaining(&progress, output).await?;
            if !tables.is_empty() && progress.table.is_none() {
                self.facts.settle(self.session, &output.position.at).await?;
            }
            for table in tables {
                if progress.table.as_ref() != Some(&table) {
                    (progress.table, progress.key) = (Some(table.clone()), Vec::new());
                }
                let copied = self.copy(&table, &mut progress, output).await;
                copied
                    .map_err(|why| SourceError(format!("the snapshot of {table} failed: {why}")))?;
            }
            (output.position.copied, output.position.snapshot) = (Some(progress.selection), None);
        }
        (output.position.copied, output.position.snapshot) = (Some(wanted.clone()), None);
        output.flush(false).await
    }

    /// The first rows of the tables.
    pub(super) async fn sample(&mut self, count: usize) -> Result<Vec<Event>, SourceError> {
        let mut events = Vec::new();
        for table in self.capture.tables(self.session).await?.0 {
            if events.len() >= count {
                break;
            }
            let mut page = self.page(&table, &Key::new(), count - events.len()).await?;
            for (number, row) in std::mem::take(&mut page.rows).iter().enumerate() {
                let records = page.records(format!("sample/{}", events.len() + number), row);
                events.extend(records.into_iter().map(|(event, _)| event));
            }
        }
        Ok(events)
    }

    async fn remaining(
        &mut self,
        progress: &Progress,
        output: &mut Output,
    ) -> Result<Vec<TableName>, SourceError> {
        let (mut tables, unmatched) = self.capture.tables(self.session).await?;
        // The binlog also has the tables that the account cannot see. Their snapshot would be missing without notice.
        if let (Some(pattern), None) = (unmatched.first(), &progress.table) {
            return Err(SourceError(format!(
                "no table matches `{pattern}`; create the table, grant SELECT on it, or remove it from `tables`"
            )));
        }
        let selected = self.capture.patterns_of(&progress.selection)?;
        let copied = output.position.copied.as_ref();
        let copied = copied.map(|it| self.capture.patterns_of(it)).transpose()?;
        tables.retain(|name| {
            Some(name) >= progress.table.as_ref()
                && selected.matches(&name.database, &name.table)
                && !copied.as_ref().is_some_and(|it| it.matches(&name.database, &name.table))
        });
        Ok(tables)
    }

    async fn copy(
        &mut self,
        table: &TableName,
        progress: &mut Progress,
        output: &mut Output,
    ) -> Result<(), SourceError> {
        let mut limit = FIRST_PAGE_ROWS;
        let prefix =
            format!("snapshot-{}/{}", self.capture.started_ms, table.to_string().escape_debug());
        loop {
            let mut page = match self.page(table, &progress.key, limit).await {
                Err(failure) if failure.is_missing_table() => return Ok(()),
                page => page?,
            };
            let rows = std::mem::take(&mut page.rows);
            if page.layout.key.is_empty() && !rows.is_empty() {
                return Err(SourceError::new(KEYLESS));
            }
            let mut bytes = 0;
            for (index, row) in rows.iter().enumerate() {
                let key =
                    row[page.layout.columns.len()..].iter().flatten().map(|it| hex::encode(it));
                let key: Vec<String> = key.collect();
                output.add(page.records(format!("{prefix}/{}", key.join("-")), row), page.read_ms);
                bytes += row.iter().flatten().map(|it| it.len() + size_of_val(it)).sum::<usize>();
                if output.is_full() || index + 1 == rows.len() {
                    progress.key = page.layout.key_labels().zip(key).collect();
                    output.position.snapshot = Some(progress.clone());
                }
                if output.is_full() {
                    output.flush(false).await?;
                }
            }
            if page.is_last {
                // The last rows are committed together with the end of the snapshot, or with the next table.
                return Ok(());
            }
            output.pause(false).await?;
            let fitting = PAGE_BYTES_MAX / 2 * rows.len() / bytes.max(1);
            limit = fitting.clamp(1, PAGE_ROWS_MAX.min(4 * limit));
        }
    }

    async fn page(
        &mut self,
        table: &TableName,
        after: &Key,
        limit: usize,
    ) -> Result<Page, Failure> {
        self.session.run("START TRANSACTION READ ONLY").await?;
        let page = self.read_page(table, after, limit).await;
        if page.as_ref().err().is_none_or(|failure| failure.code.is_some()) {
            self.session.run("COMMIT").await?;
        }
        page
    }

    async fn read_page(
        &mut self,
        table: &TableName,
        after: &Key,
        limit: usize,
    ) -> Result<Page, Failure> {
        let layout = Layout::read(self.session, table).await?;
        let sql = layout.select(table, after, limit)?;
        let (rows, is_whole) = self.session.page(&sql, PAGE_BYTES_MAX).await?;
        if rows.iter().any(|row| row.len() != layout.columns.len() + layout.key.len()) {
            return Err(Failure::malformed());
        }
        let (is_mariadb, columns) = (self.facts.dialect.is_mariadb, layout.columns.clone());
        let converter = Converter::new(self.capture, is_mariadb, table, columns, &layout.key);
        let is_last = is_whole && rows.len() < limit;
        Ok(Page { layout, converter, rows, is_last, read_ms: clock::now_ms() })
    }
}

pub(super) const KEYLESS: &str = "the table has no primary key, so its snapshot could repeat or miss rows; add a \
    primary key, name the table in `exclude`, or set `snapshot: false`";

impl Page {
    fn records(&mut self, id: String, row: &RawRow) -> Vec<Record> {
        let (changed_ms, now_ms) = (self.read_ms, self.read_ms);
        let header = Header { op: Op::Read, id, changed_ms, now_ms, log: "" };
        self.converter.records(header, None, Some(&row[..]))
    }
}

impl Layout {
    /// Within a transaction, the result stays valid until the transaction ends.
    pub(super) async fn read(session: &mut Session, table: &TableName) -> Result<Self, Failure> {
        // This also fails if the account can read only some columns.
        session.run(&format!("SELECT * FROM {} LIMIT 0", table.quoted())).await?;
        if schema::is_versioned(session, table).await? {
            return Err(Failure::new("system-versioned tables are not supported"));
        }
        let definitions = schema::columns(session, table).await?;
        let columns: Result<Vec<Column>, String> =
            definitions.iter().map(Definition::column).collect();
        let key_size = definitions.iter().filter(|it| it.is_key).count();
        let place = |name: &String| definitions.iter().position(|it| it.is_key && it.name == *name);
        let indexes = schema::unique_indexes(session, table).await?;
        let mut keys =
            indexes.iter().filter_map(|index| index.iter().map(place).collect::<Option<Vec<_>>>());
        let key = keys.find(|key| key.len() == key_size).unwrap_or_default();
        Ok(Self { columns: columns.map_err(Failure::new)?, definitions, key })
    }

    fn key_labels(&self) -> impl Iterator<Item = String> {
        let columns = self.key.iter().map(|index| &self.definitions[*index]);
        columns.map(|it| {
            format!("{} {} {}", it.name, it.data_type, it.collation).trim_end().to_owned()
        })
    }

    fn select(&self, table: &TableName, after: &Key, limit: usize) -> Result<String, Failure> {
        let name = |index: &usize| quote(&self.columns[*index].name);
        let values = self.columns.iter().map(expression);
        let keys = self.key.iter().map(|index| match is_labelled(&self.columns[*index]) {
            true => format!("{} + 0", name(index)),
            false => expression(&self.columns[*index]),
        });
        let list = values.chain(keys).collect::<Vec<_>>().join(", ");
        let mut sql = format!("SELECT {list} FROM {} AS t", table.quoted());
        // If the key has been altered, the table is copied again from its first row.
        if !after.is_empty() && self.key_labels().eq(after.iter().map(|(label, _)| label.clone())) {
            let (mut equal, mut cases) = (String::new(), Vec::new());
            for (index, (_, value)) in self.key.iter().zip(after) {
                let literal = self.literal(*index, value);
                let literal = literal
                    .ok_or_else(|| Failure::new("the stored key is invalid; reset the flow"))?;
                cases.push(format!("({equal}{} > {literal})", name(index)));
                equal.push_str(&format!("{} = {literal} AND ", name(index)));
            }
            sql.push_str(&format!(" WHERE {}", cases.join(" OR ")));
        }
        if !self.key.is_empty() {
            let order: Vec<String> =
                self.key.iter().map(|index| format!("t.{}", name(index))).collect();
            sql.push_str(&format!(" ORDER BY {}", order.join(", ")));
        }
        Ok(format!("{sql} LIMIT {limit}"))
    }

    /// A literal of the column's own type. The server would compare a string with a large number as two floats.
    fn literal(&self, index: usize, value: &str) -> Option<String> {
        let (column, bytes) = (&self.columns[index], hex::decode(value)?);
        let only = |signs: &str| {
            let text = std::str::from_utf8(&bytes).ok().filter(|it| !it.is_empty())?;
            text.chars()
                .all(|it| it.is_ascii_digit() || signs.contains(it))
                .then(|| text.to_owned())
        };
        match column.kind {
            _ if is_labelled(column) => only(""),
            Kind::Integer | Kind::Decimal | Kind::Flag | Kind::Bits => only("-."),
            Kind::Float | Kind::Double => Some(format!("{:e}", only("-+.e")?.parse::<f64>().ok()?)),
            Kind::Date | Kind::Time | Kind::DateTime | Kind::Timestamp => {
                Some(format!("'{}'", only("-:. ")?))
            }
            Kind::Uuid | Kind::Inet => Some(format!("'{}'", column.kind.address_text(&bytes)?)),
            Kind::Text(_) => Some(format!("_{} X'{value}'", self.definitions[index].charset)),
            Kind::Binary | Kind::Json | Kind::Geometry => Some(format!("X'{value}'")),
        }
    }
}

/// An `ENUM` or a `SET` is sorted by its number and not by its text.
fn is_labelled(column: &Column) -> bool {
    matches!(column.type_name.as_str(), "enum" | "set")
}

fn expression(column: &Column) -> String {
    let name = quote(&column.name);
    match column.kind {
        // Without this, the server rounds a `FLOAT` to six digits.
        Kind::Float | Kind::Double => format!("{name} * 1e0"),
        Kind::Flag | Kind::Bits => format!("CAST({name} AS UNSIGNED)"),
        Kind::Inet if column.type_name == "inet4" => format!("CAST({name} AS BINARY(4))"),
        Kind::Uuid | Kind::Inet => format!("CAST({name} AS BINARY(16))"),
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_continues_behind_the_stored_key_which_cannot_contain_sql() {
        let definition = |name: &str, data_type: &str, charset: &str| Definition {
            name: name.into(),
            data_type: data_type.into(),
            charset: charset.into(),
            ..Definition::default()
        };
        let definitions = vec![definition("a`", "varchar", "gbk"), definition("b", "bigint", "")];
        let columns = definitions.iter().map(|it| it.column().unwrap()).collect();
        let layout = Layout { definitions, columns, key: vec![1, 0] };
        let table = TableName { database: "d".into(), table: "t".into() };
        let select = |label: &str, number: &[u8]| {
            let key = vec![(label.into(), hex::encode(number)), ("a` varchar".into(), "27".into())];
            layout.select(&table, &key, 5)
        };
        assert_eq!(
            select("b bigint", b"-7").unwrap(),
            "SELECT `a```, `b`, `b`, `a``` FROM `d`.`t` AS t WHERE (`b` > -7) OR (`b` = -7 AND `a``` > _gbk X'27') \
             ORDER BY t.`b`, t.`a``` LIMIT 5"
        );
        assert!(select("b bigint", b"1 OR 1").is_err());
        assert!(!select("b int", b"7").unwrap().contains("WHERE"));
    }
}
