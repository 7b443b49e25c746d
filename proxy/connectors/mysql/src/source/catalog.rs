//! Remembers the captured tables that the binlog has described, and assigns row events to them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use connector::Shape;
use mysql_async::binlog::events::Event;
use parking_lot::Mutex;

use super::capture::Capture;
use super::cascades::Cascades;
use super::convert::Converter;
use super::definitions::{CACHED_TABLES_MAX, Definitions};
use super::facts::Facts;
use super::log::{Item, Log};
use super::transaction::{Captured, Change, Content, Step};
use crate::binlog::cursor::{Cursor, Decoded};
use crate::binlog::ddl::Columns;
use crate::binlog::rows::RowEvent;
use crate::binlog::table_map::{self, Hints, TableMap};
use crate::column::{Column, Kind, TableName};
use crate::schema::{Table, VERSIONED};
use crate::session::Failure;

const SEQUENCE_COLUMNS: &str = "next_not_cached_value minimum_value maximum_value start_value increment cache_size \
    cycle_option cycle_count";

#[derive(Clone)]
enum Described {
    Captured(Arc<Captured>),
    Ignored,
    /// The binlog has no column names, and the table has been altered since.
    Outdated(TableName),
    Versioned(TableName),
    Unreadable(String),
}

pub(super) struct Catalog<'a> {
    pub definitions: Definitions<'a>,
    pub cascades: Cascades,
    capture: &'a Capture,
    facts: &'a Facts,
    transaction: String,
    /// The tables of the current transaction by their numbers.
    numbered: HashMap<u64, Described>,
    /// The last description of each table, which the binlog repeats for each statement.
    cache: HashMap<TableName, (Vec<u8>, bool, Described)>,
}

impl<'a> Catalog<'a> {
    pub(super) fn new(capture: &'a Capture, facts: &'a Facts) -> Self {
        let definitions = Definitions::new(capture, facts);
        let transaction = String::new();
        Self {
            definitions,
            cascades: Cascades::default(),
            capture,
            facts,
            transaction,
            numbered: HashMap::new(),
            cache: HashMap::new(),
        }
    }

    /// Like [`Log::next`], but table maps and row events are turned into steps.
    pub(super) async fn next(&mut self, log: &mut Log<'_>) -> Result<Item, Failure> {
        loop {
            let item = log.next().await?;
            match &item {
                Item::TableMap(event) => self.describe(log, event.data()).await?,
                Item::Rows(event) => self.assign(log, event).map_err(Failure::new)?,
                Item::Begin(id) => {
                    self.transaction.clone_from(id);
                    self.numbered.clear();
                    return Ok(item);
                }
                Item::Step(Step::Change(Change { content: Content::Ddl(name, _), .. })) => {
                    self.cache.retain(|it, _| !name.includes(it));
                    self.definitions.forget(name);
                    Box::pin(self.cascades.read(self.capture, vec![name.clone()])).await?;
                    return Ok(item);
                }
                _ => return Ok(item),
            }
        }
    }

    fn assign(&self, log: &mut Log<'_>, event: &Event) -> Decoded<()> {
        let table = self.numbered.get(&Cursor(event.data()).little(6)?);
        match (table, RowEvent::of(event.header().event_type_raw())) {
            (Some(Described::Ignored), _) => {}
            (Some(Described::Captured(table)), Some(kind)) => {
                log.change(event, Content::Rows(table.clone(), kind, event.data().to_vec()));
            }
            (Some(Described::Captured(table)), None) if !table.is_selected => {
                log.change(event, Content::Outdated(table.table.clone()));
            }
            (Some(Described::Captured(table)), None) => {
                let cause = "`binlog_row_value_options` was PARTIAL_JSON";
                log.unreadable(
                    event,
                    &format!("an update of {} is partial, because {cause}", table.name),
                );
            }
            (Some(Described::Outdated(name)), _) => {
                log.change(event, Content::Outdated(name.clone()))
            }
            (Some(Described::Versioned(name)), _) => {
                log.change(event, Content::Versioned(name.clone()));
            }
            (Some(Described::Unreadable(reason)), _) => log.unreadable(event, reason),
            (None, _) => log.unreadable(event, "a row event refers to no table"),
        }
        Ok(())
    }

    async fn describe(&mut self, log: &mut Log<'_>, event: &[u8]) -> Result<(), Failure> {
        let (number, name, body) = table_map::head(event).map_err(Failure::new)?;
        let described = match self.cache.get(&name) {
            Some((known, signs_years, described))
                if known == body && *signs_years == log.signs_years =>
            {
                described.clone()
            }
            _ if self.capture.captures(&name) || self.cascades.is_parent(&name) => {
                let described = match Box::pin(self.read(log, &name, body)).await? {
                    Described::Unreadable(_) if !self.capture.captures(&name) => {
                        Described::Outdated(name.clone())
                    }
                    described => described,
                };
                if self.cache.len() >= CACHED_TABLES_MAX {
                    self.cache.clear();
                }
                self.cache.insert(name, (body.to_vec(), log.signs_years, described.clone()));
                described
            }
            _ => Described::Ignored,
        };
        self.numbered.insert(number, described);
        Ok(())
    }

    async fn read(
        &mut self,
        log: &mut Log<'_>,
        name: &TableName,
        body: &[u8],
    ) -> Result<Described, Failure> {
        let (table, later) = match table_map::has_names(body) {
            true => (self.definitions.current(name, &log.boundary).await?, Columns::Kept),
            false => self.definitions.compared(name, &log.boundary, &self.transaction).await?,
        };
        // MariaDB logs such a table as one with a longer key.
        if table.as_ref().is_some_and(|it| it.kind == VERSIONED) {
            return Ok(Described::Versioned(name.clone()));
        }
        let is_appended = later == Columns::Appended;
        if later == Columns::Changed
            || is_appended && table.as_ref().is_some_and(|it| it.hidden > 0)
        {
            return Ok(Described::Outdated(name.clone()));
        }
        let is_excluded = |column: &str| {
            self.capture.patterns.excludes_column(&name.database, &name.table, column)
        };
        let table = table.as_deref();
        let hints =
            Hints { table, is_appended, signs_years: log.signs_years, is_excluded: &is_excluded };
        Ok(match TableMap::parse(body, &self.facts.dialect, &hints) {
            Ok(map) if self.is_sequence(&map) => Described::Ignored,
            Ok(map) => Described::Captured(Arc::new(self.captured(name, map, table))),
            Err(reason) => Described::Unreadable(format!("table {name}: {reason}")),
        })
    }

    /// MariaDB logs the state of a sequence as a row of a table.
    fn is_sequence(&self, map: &TableMap) -> bool {
        let names = map.columns.iter().map(|column| column.name.as_str());
        self.facts.dialect.is_mariadb && map.key.is_empty() && names.eq(SEQUENCE_COLUMNS.split(' '))
    }

    fn captured(&self, name: &TableName, map: TableMap, table: Option<&Table>) -> Captured {
        let is_mariadb = self.facts.dialect.is_mariadb;
        let converter =
            Converter::new(self.capture, is_mariadb, name, map.columns.clone(), &map.key);
        Captured {
            name: name.to_string(),
            table: name.clone(),
            is_selected: self.capture.captures(name),
            shape: shape(&map, table, is_mariadb),
            is_announced: AtomicBool::new(false),
            map,
            converter: Mutex::new(converter),
        }
    }
}

/// The binlog has few details of a column, so they come from the current table if that still has the column.
fn shape(map: &TableMap, table: Option<&Table>, is_mariadb: bool) -> Shape {
    let describe = |(column, size): (&Column, &String)| {
        let current = table.and_then(|it| it.column(&column.name));
        let current =
            current.filter(|it| it.column().is_ok_and(|it| it.type_name == column.type_name));
        current.map_or_else(|| logged(column, size), |it| it.shape())
    };
    let key: Vec<String> = map.key.iter().map(|at| map.columns[*at].name.clone()).collect();
    let mut columns: Vec<_> = map.columns.iter().zip(&map.sizes).map(describe).collect();
    columns.iter_mut().for_each(|it| it.is_nullable &= !key.contains(&it.name));
    crate::schema::shape(is_mariadb, key, columns)
}

fn logged(column: &Column, size: &str) -> connector::ColumnShape {
    let type_name = match (column.kind, column.type_name.as_str()) {
        (Kind::Text(_), "enum") => "varchar(255)".to_owned(),
        (Kind::Text(_), "set") => "text".to_owned(),
        (_, name) => format!("{name}{size}"),
    };
    let kind = column.comparison();
    connector::ColumnShape {
        name: column.name.clone(),
        type_name,
        kind,
        is_nullable: true,
        ..Default::default()
    }
}
