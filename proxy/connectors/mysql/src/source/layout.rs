//! Reads rows of one captured table as events, for both kinds of snapshot.

use cdc::{Header, Op};
use connector::Shape;
use remoting::clock;

use super::capture::Capture;
use super::convert::{Converter, Record};
use super::facts::Facts;
use crate::column::TableName;
use crate::schema::{Table, VERSIONED};
use crate::select::Select;
use crate::session::{Failure, RawRow, Session};

pub(super) const KEYLESS: &str = "the table has no primary key, so its snapshot could repeat or miss rows; add a \
    primary key, name the table in `exclude`, or set `snapshot: false`";

/// The columns of a table that the flow reads.
pub(super) struct Layout {
    pub shape: Shape,
    pub select: Select,
    /// Reads only the columns of the key.
    pub select_key: Select,
    pub converter: Converter,
    pub read_ms: i64,
}

/// The system-versioned tables that the account can see.
pub(super) async fn versioned_tables(session: &mut Session) -> Result<Vec<TableName>, Failure> {
    let sql = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = ?";
    let rows = session.select::<2>(sql, &[VERSIONED]).await?;
    Ok(rows.into_iter().map(|[database, table]| TableName { database, table }).collect())
}

impl Layout {
    /// Begins a transaction, in which the table cannot be altered. The caller must end it soon.
    ///
    /// Returns `None`, and leaves no transaction open, if the table does not exist or is system-versioned.
    pub(super) async fn begin(
        capture: &Capture,
        facts: &Facts,
        session: &mut Session,
        name: &TableName,
    ) -> Result<Option<Self>, Failure> {
        session.run("START TRANSACTION READ ONLY").await?;
        // This also fails if the account can read only some columns.
        let table = match session.run(&format!("SELECT * FROM {} LIMIT 0", name.quoted())).await {
            Err(failure) if failure.is_missing_table() => None,
            Err(failure) => return Err(failure),
            Ok(()) => Some(
                Table::read(session, name)
                    .await?
                    .ok_or_else(|| Failure::new("the server lists no columns"))?,
            ),
        };
        let is_readable = |it: &Table| !["VIEW", "SEQUENCE", VERSIONED].contains(&it.kind.as_str());
        let Some(table) = table.filter(is_readable) else {
            return session.run("COMMIT").await.map(|()| None);
        };
        let table = table.without_excluded(name, &capture.patterns).map_err(Failure::new)?;
        let is_mariadb = facts.dialect.is_mariadb;
        let shape = table.shape(is_mariadb);
        let key = table.key.iter().filter_map(|it| table.column(it).cloned()).collect();
        let select_key = Select::new(name, key, &table.key)?;
        let select = Select::new(name, table.columns, &table.key)?;
        let converter =
            Converter::new(capture, is_mariadb, name, select.columns.clone(), &select.key);
        Ok(Some(Self { shape, select, select_key, converter, read_ms: clock::now_ms() }))
    }

    /// Returns at most `limit` rows, and whether no others meet the condition.
    pub(super) async fn rows(
        &self,
        session: &mut Session,
        condition: &str,
        limit: usize,
        bytes_max: usize,
    ) -> Result<(Vec<RawRow>, bool), Failure> {
        let (rows, is_whole) = session.page(&self.select.rows(condition, limit), bytes_max).await?;
        if rows.iter().any(|row| row.len() != self.select.columns.len() + self.select.key.len()) {
            return Err(Failure::malformed());
        }
        let is_last = is_whole && rows.len() < limit;
        Ok((rows, is_last))
    }

    pub(super) fn header(&self, op: Op, id: String) -> Header<'static> {
        Header { op, id, changed_ms: self.read_ms, now_ms: self.read_ms, log: "" }
    }

    pub(super) fn records(&mut self, id: String, row: &RawRow) -> Vec<Record> {
        self.converter.records(self.header(Op::Read, id), None, Some(&row[..]))
    }
}
