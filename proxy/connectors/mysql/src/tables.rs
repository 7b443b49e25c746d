//! Reads tables for the comparison of a copy with its source.

use cdc::{Envelope, Row, TablePatterns};
use connector::{Asked, Cascade, Selection, Shape, SourceError, Tables};

use crate::column::TableName;
use crate::schema::{self, Table};
use crate::select::Select;
use crate::session::{Failure, RawRow, Session};

/// Text arrives in the character set of its column, as in the binlog.
pub(crate) const READER_VARIABLES: &str =
    "character_set_results = NULL, sql_mode = '', max_sort_length = 4096, wait_timeout = 3600";
/// With the server's default, a read could take locks or see uncommitted rows.
pub(crate) const READER_ISOLATION: &str = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ";
const PAGE_BYTES_MAX: usize = 8 << 20;
/// With many more keys in one statement, the server would scan the table.
pub(crate) const KEYS_PER_STATEMENT: usize = 500;

struct Reader {
    session: Session,
    /// The patterns of a source, which can exclude columns.
    patterns: Option<TablePatterns>,
    is_set_up: bool,
}

pub(crate) fn open(session: Session) -> Box<dyn Tables> {
    Box::new(Reader { session, patterns: None, is_set_up: false })
}

/// Like [`open`], but shapes lack the columns that a source excludes.
pub(crate) fn open_source(session: Session, patterns: TablePatterns) -> Box<dyn Tables> {
    Box::new(Reader { session, patterns: Some(patterns), is_set_up: false })
}

impl Tables for Reader {
    fn shape<'a>(&'a mut self, table: &'a connector::TableName) -> Asked<'a, Option<Shape>> {
        Box::pin(async move {
            let name = TableName::from(table);
            let [version] = self.session.one("SELECT VERSION()", &[]).await?;
            let Some(mut table) = Table::read(&mut self.session, &name).await? else {
                return Ok(None);
            };
            if let Some(patterns) = &self.patterns {
                table = table.without_excluded(&name, patterns).map_err(SourceError)?;
            }
            Ok(Some(table.shape(version.contains("MariaDB"))))
        })
    }

    fn cascades<'a>(&'a mut self, table: &'a connector::TableName) -> Asked<'a, Vec<Cascade>> {
        Box::pin(async move { Ok(schema::cascades(&mut self.session, &table.into()).await?) })
    }

    fn page<'a>(
        &'a mut self,
        selection: Selection<'a>,
        after: Option<&'a str>,
        count: usize,
    ) -> Asked<'a, Vec<String>> {
        Box::pin(async move {
            let select = self.select(selection).await?;
            let sql = select.rows(&range(&select, after, false)?, count);
            let (rows, _) = self.session.page(&sql, PAGE_BYTES_MAX).await?;
            Ok(rows.iter().map(|row| object(&select, selection.columns, row)).collect())
        })
    }

    fn find<'a>(
        &'a mut self,
        selection: Selection<'a>,
        keys: &'a [String],
    ) -> Asked<'a, Vec<String>> {
        Box::pin(async move {
            let select = self.select(selection).await?;
            let mut found = Vec::new();
            let keys: Vec<_> = keys.iter().filter_map(|key| select.literals(key)).collect();
            for keys in keys.chunks(KEYS_PER_STATEMENT) {
                let sql = select.rows(&select.any(keys.iter()), keys.len());
                let (rows, _) = self.session.page(&sql, usize::MAX).await?;
                found.extend(rows.iter().map(|row| object(&select, selection.columns, row)));
            }
            Ok(found)
        })
    }

    fn checksum<'a>(
        &'a mut self,
        selection: Selection<'a>,
        after: Option<&'a str>,
        until: &'a str,
    ) -> Asked<'a, String> {
        Box::pin(async move {
            let select = self.select(selection).await?;
            let from = range(&select, after, false)?;
            let to = range(&select, Some(until), true)?;
            let sql = select.checksum(&format!("{from} AND {to}"));
            Ok(self.session.one::<2>(&sql, &[]).await?.join(":"))
        })
    }
}

impl Reader {
    /// The requested columns, followed by the other columns of the key.
    async fn select(&mut self, selection: Selection<'_>) -> Result<Select, Failure> {
        if !self.is_set_up {
            self.session.run(&format!("SET {READER_VARIABLES}, lock_wait_timeout = 5")).await?;
            self.session.run(READER_ISOLATION).await?;
            self.is_set_up = true;
        }
        let name = TableName::from(selection.table);
        let all = schema::columns(&mut self.session, &name).await?;
        let rest = selection.key.iter().filter(|it| !selection.columns.contains(it));
        let definitions = selection.columns.iter().chain(rest).map(|column| {
            let found = all.iter().find(|it| it.name == *column).cloned();
            found.ok_or_else(|| Failure::new(format!("{name} has no column `{column}`")))
        });
        Select::new(&name, definitions.collect::<Result<_, _>>()?, selection.key)
    }
}

fn range(select: &Select, key: Option<&str>, is_until: bool) -> Result<String, SourceError> {
    let Some(key) = key else { return Ok("TRUE".to_owned()) };
    let literals = select.literals(key);
    let literals =
        literals.ok_or_else(|| SourceError(format!("the table cannot hold the key {key}")))?;
    Ok(select.range(&literals, is_until))
}

/// An invalid value is written as bytes, as in a dead letter.
pub(crate) fn object(select: &Select, names: &[String], values: &RawRow) -> String {
    let mut row = Row::new(Envelope::Debezium);
    let mut out = String::from("{");
    crate::column::fill(&mut row, &select.columns, values);
    for (index, name) in names.iter().enumerate() {
        out.push_str(if index == 0 { "" } else { "," });
        json::write_text(name, &mut out);
        out.extend([":", row.get(index).unwrap_or("null")]);
    }
    out + "}"
}
