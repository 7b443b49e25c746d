//! A table and its copy: reading both, and finding the rows that differ at one moment.

use std::collections::HashMap;

use connector::{Selection, Shape, TableName, Tables};
use flow::api::{FlowDifference, FlowDifferenceKind};

use super::values::{self, Kinds};
use crate::copies::{counterpart, renamed};

/// The numbers of keys in a range that has one checksum, and of rows that are compared at once.
const RANGE_KEYS: usize = 5000;
const PAGE_ROWS: usize = 1000;
/// The number of suspect rows that are read at once. They can be large.
const FOUND_ROWS: usize = 50;

/// A table with the compared columns. Those of the key come first.
#[derive(Debug)]
pub(super) struct Side {
    pub(super) session: Box<dyn Tables>,
    pub(super) table: TableName,
    pub(super) columns: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Pair {
    /// The source and the copy.
    sides: [Side; 2],
    key_length: usize,
    kinds: Vec<Kinds>,
    has_checksums: bool,
}

/// The values of a row in a form that is equal for equal values.
pub(super) type Row = Vec<Option<String>>;

/// The result of reading a part of a table. Its keys have the names of the source.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) rows: u64,
    pub(super) suspects: Vec<String>,
    /// The last key, or `None` at the end of the table.
    pub(super) last: Option<String>,
}

impl Pair {
    /// Also returns the columns that the copy lacks. The error is a column of the key among them.
    pub(super) fn new(
        mut sides: [Side; 2],
        [source, copy]: &[Shape; 2],
    ) -> Result<(Self, Vec<String>), String> {
        let names: Vec<String> = copy.columns.iter().map(|it| it.name.clone()).collect();
        let others = source.columns.iter().filter(|it| !source.key.contains(&it.name));
        let mut kinds = Vec::new();
        let mut absent = Vec::new();
        let mut has_checksums = source.engine == copy.engine;
        for column in source.key.iter().filter_map(|it| source.column(it)).chain(others) {
            match counterpart(&names, &column.name).and_then(|it| copy.column(it)) {
                Some(own) => {
                    sides[0].columns.push(column.name.clone());
                    sides[1].columns.push(own.name.clone());
                    kinds.push((
                        [column.kind, own.kind],
                        copy.engine == "postgresql" && source.engine != copy.engine,
                    ));
                    has_checksums &= column.type_name == own.type_name;
                }
                None if source.key.contains(&column.name) => return Err(column.name.clone()),
                None => absent.push(column.name.clone()),
            }
        }
        Ok((Self { sides, key_length: source.key.len(), kinds, has_checksums }, absent))
    }

    /// Compares the next rows of the source with the copy.
    pub(super) async fn forward(&mut self, after: Option<&str>) -> worker::Result<Part> {
        let mut wanted = 1;
        if self.has_checksums {
            let keys = self.page(0, self.key_length, after, RANGE_KEYS).await?;
            let Some(until) = keys.last() else { return Ok(Part::default()) };
            if self.checksum(0, after, until).await? == self.checksum(1, after, until).await? {
                return Ok(Part {
                    rows: keys.len() as u64,
                    suspects: Vec::new(),
                    last: Some(until.clone()),
                });
            }
            wanted = keys.len() as u64;
        }
        let mut part = Part { last: after.map(str::to_owned), ..Part::default() };
        while part.rows < wanted && part.suspects.len() < PAGE_ROWS {
            let rows = self.page(0, self.kinds.len(), part.last.as_deref(), PAGE_ROWS).await?;
            let keys: Vec<String> = rows.iter().map(|row| self.key(0, row)).collect();
            part.last = keys.last().cloned();
            if rows.is_empty() {
                break;
            }
            let copies = self.find(1, self.kinds.len(), &keys).await?;
            part.rows += rows.len() as u64;
            for (row, key) in rows.iter().zip(keys) {
                let row = values::canonical(row, &self.kinds, 0);
                if row.get(..self.key_length).and_then(|key| copies.get(key)) != Some(&row) {
                    part.suspects.push(key);
                }
            }
        }
        Ok(part)
    }

    /// Looks up the next keys of the copy at the source.
    pub(super) async fn backward(&mut self, after: Option<&str>) -> worker::Result<Part> {
        let keys = self.page(1, self.key_length, after, PAGE_ROWS).await?;
        let mut keys: Vec<String> = keys.iter().map(|key| self.key(0, key)).collect();
        let found = self.find(0, self.key_length, &keys).await?;
        let last = keys.last().cloned();
        keys.retain(|key| !found.contains_key(&values::canonical(key, &self.kinds, 1)));
        Ok(Part { rows: 0, suspects: keys, last })
    }

    /// A hash of each value of the rows with these keys on one side. Each key comes with the side that it was read from.
    pub(super) async fn rows(
        &mut self,
        side: usize,
        keys: &[(String, usize)],
    ) -> worker::Result<Vec<Option<Vec<u64>>>> {
        let mut rows = Vec::new();
        for keys in keys.chunks(FOUND_ROWS) {
            let texts: Vec<String> = keys.iter().map(|(key, _)| key.clone()).collect();
            let found = self.find(side, self.kinds.len(), &texts).await?;
            let hash = |value: &Option<String>| {
                value.as_ref().map_or(0, |it| crate::names::hash(&[it.as_bytes()]))
            };
            rows.extend(keys.iter().map(|(key, origin)| {
                Some(
                    found
                        .get(&values::canonical(key, &self.kinds, *origin))?
                        .iter()
                        .map(hash)
                        .collect(),
                )
            }));
        }
        Ok(rows)
    }

    pub(super) fn difference(
        &self,
        key: String,
        source: Option<&[u64]>,
        copy: Option<&[u64]>,
    ) -> FlowDifference {
        let (kind, columns) = match (source, copy) {
            (Some(source), Some(copy)) => {
                let columns = self.sides[0].columns.iter().zip(source.iter().zip(copy));
                let columns =
                    columns.filter(|(_, (one, other))| one != other).map(|(name, _)| name.clone());
                (FlowDifferenceKind::Different, columns.collect())
            }
            (Some(_), None) => (FlowDifferenceKind::Missing, Vec::new()),
            (None, _) => (FlowDifferenceKind::Extra, Vec::new()),
        };
        FlowDifference { key, kind, columns }
    }

    /// The key of a row, with the names of one side.
    fn key(&self, side: usize, row: &str) -> String {
        renamed(row, &self.sides[side].columns[..self.key_length])
    }

    async fn page(
        &mut self,
        side: usize,
        width: usize,
        after: Option<&str>,
        count: usize,
    ) -> worker::Result<Vec<String>> {
        let after = after.map(|key| self.key(side, key));
        let (session, selection) = self.sides[side].select(self.key_length, width);
        session.page(selection, after.as_deref(), count).await.map_err(|it| failed(selection, &it))
    }

    /// The rows with these keys, by their keys.
    async fn find(
        &mut self,
        side: usize,
        width: usize,
        keys: &[String],
    ) -> worker::Result<HashMap<Row, Row>> {
        if keys.is_empty() {
            return Ok(HashMap::new());
        }
        let keys: Vec<String> = keys.iter().map(|key| self.key(side, key)).collect();
        let (session, selection) = self.sides[side].select(self.key_length, width);
        let rows = session.find(selection, &keys).await.map_err(|it| failed(selection, &it))?;
        let rows = rows.iter().map(|row| values::canonical(row, &self.kinds, side));
        Ok(rows.map(|row| (row.iter().take(self.key_length).cloned().collect(), row)).collect())
    }

    async fn checksum(
        &mut self,
        side: usize,
        after: Option<&str>,
        until: &str,
    ) -> worker::Result<String> {
        let after = after.map(|key| self.key(side, key));
        let until = self.key(side, until);
        let (session, selection) = self.sides[side].select(self.key_length, self.kinds.len());
        session
            .checksum(selection, after.as_deref(), &until)
            .await
            .map_err(|it| failed(selection, &it))
    }
}

impl Side {
    fn select(&mut self, key_length: usize, width: usize) -> (&mut dyn Tables, Selection<'_>) {
        let key = &self.columns[..key_length];
        let columns = &self.columns[..width];
        (&mut *self.session, Selection { table: &self.table, key, columns })
    }
}

fn failed(selection: Selection<'_>, error: &connector::SourceError) -> worker::Error {
    format!("cannot read {}: {error}", selection.table).into()
}
