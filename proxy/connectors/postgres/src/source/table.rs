//! The columns and the key that the events of a table have.

use cdc::{Column, Writer};
use connector::{ColumnShape, Shape, TableName};

use super::catalog::Candidate;
use super::config::{Config, Session};
use super::pgoutput::{Attribute, Relation};
use crate::client::{Error, Result};
use crate::definition::{Definition, column_id, kind_of};
use crate::sql::list;
use crate::types::{BASE_TYPE, Type};
use crate::values::Cell;

#[derive(Debug)]
pub(super) struct Table {
    pub(super) oid: u32,
    /// The OID and the name of the table to which the events belong.
    pub(super) root: u32,
    pub(super) name: TableName,
    /// The table's own name, if it is read under that of a parent.
    pub(super) child: Option<TableName>,
    pub(super) shape: Shape,
    pub(super) types: Vec<Type>,
    /// The indexes of the columns of [`Candidate::deferrable`].
    pub(super) deferrable: Vec<usize>,
    pub(super) writer: Writer,
    pub(super) layout: Layout,
    /// What the catalog has now, unless the table is no longer read.
    pub(super) definition: Option<Definition>,
    /// Whether the table is still read under `name`.
    pub(super) is_selected: bool,
    /// Whether the output has noted `shape`.
    pub(super) is_described: bool,
}

/// The columns of a row in the stream.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// For each of them, whether it belongs to the replica identity.
    pub(super) identity: Vec<bool>,
    /// The index of each column of the events, unless the columns are the same.
    places: Option<Vec<usize>>,
}

impl Layout {
    pub(super) fn project<'a>(
        &self,
        mut cells: impl Iterator<Item = Cell<'a>>,
    ) -> impl Iterator<Item = Cell<'a>> {
        let all: Vec<_> = if self.places.is_some() { cells.by_ref().collect() } else { Vec::new() };
        cells.chain(self.places.iter().flatten().map(move |at| all[*at]))
    }
}

impl Table {
    pub(super) fn new(
        config: &Config,
        oid: u32,
        name: TableName,
        shape: Shape,
        types: Vec<Type>,
    ) -> Self {
        let column = |(it, kind): (&ColumnShape, &Type)| Column {
            name: it.name.clone(),
            type_name: it.type_name.clone(),
            sql_type: kind.sql_type,
        };
        let place = |name: &String| shape.columns.iter().position(|column| column.name == *name);
        let table = cdc::Table {
            kind: "postgres",
            connector: "postgresql",
            flow: config.setup.flow.clone(),
            source: config.endpoint.uri(),
            database: config.endpoint.database().to_owned(),
            schema: Some(name.0.clone()),
            name: name.1.clone(),
            columns: shape.columns.iter().zip(&types).map(column).collect(),
            key: shape.key.iter().filter_map(place).collect(),
        };
        Self {
            oid,
            root: oid,
            name,
            child: None,
            shape,
            types,
            deferrable: Vec::new(),
            writer: Writer::new(table, config.format),
            layout: Layout::default(),
            definition: None,
            is_selected: false,
            is_described: false,
        }
    }

    /// Describes a table as it is in the catalog.
    pub(super) fn current(config: &Config, definition: &Definition) -> Self {
        let types = definition.columns.iter().map(|it| it.kind).collect();
        Self::new(config, definition.oid, definition.name.clone(), definition.shape.clone(), types)
    }

    /// Completes the description that the stream has given. `own` is the table with its OID, if that is still read.
    pub(super) async fn of(
        session: &mut Session,
        config: &Config,
        relation: &Relation,
        own: Option<&Candidate>,
    ) -> Result<Self> {
        let mut name = TableName(relation.schema.clone(), relation.name.clone());
        let child = own.filter(|it| it.is_child());
        let client = &mut session.client;
        let mut definition = match own {
            Some(own) => own.define(session, config).await?,
            None => Definition::load(client, &name, Some(&config.patterns)).await?,
        }
        .filter(|it| child.is_some() || it.oid == relation.oid);
        let current = definition.as_ref().map(|it| it.shape.clone()).unwrap_or_default();
        let mut places: Vec<usize> = (0..relation.columns.len()).collect();
        if let Some(child) = child {
            name = child.root_name.clone();
            let all = Definition::load(&mut session.client, &child.name, None).await?;
            let rank = |at: &usize| {
                current.columns.iter().position(|it| it.name == relation.columns[*at].name)
            };
            let is_in_child = |at: &usize| {
                all.as_ref()
                    .is_some_and(|it| it.shape.column(&relation.columns[*at].name).is_some())
            };
            places.retain(|at| rank(at).is_some() || !is_in_child(at) || definition.is_none());
            places.sort_by_key(|at| rank(at).unwrap_or(usize::MAX));
        }
        let key = key(relation, &current);
        places.retain(|at| {
            let column = &relation.columns[*at].name;
            key.contains(column) || !config.patterns.excludes_column(&name.0, &name.1, column)
        });
        let attributes: Vec<_> = places.iter().map(|at| &relation.columns[*at]).collect();
        let (mut columns, types) = columns(session, &attributes, &current).await?;
        if let Some(definition) = &definition {
            identify(&mut columns, definition, relation.oid);
        }
        let all = || columns.iter().map(|it| it.name.clone()).collect();
        let identity = if relation.has_full_identity { all() } else { key.clone() };
        let shape = Shape { engine: "postgresql".to_owned(), key, identity, columns };
        let mut table = Self::new(config, relation.oid, name, shape, types);
        if let Some((definition, own)) = definition.as_mut().zip(own) {
            definition.restrict(&own.name);
        }
        let place = |name: &String| table.shape.columns.iter().position(|it| it.name == *name);
        table.deferrable = own.iter().flat_map(|it| &it.deferrable).filter_map(place).collect();
        table.root = child.map_or(table.oid, |it| it.root);
        table.child = child.map(|it| it.name.clone());
        table.is_selected = own.is_some_and(|it| it.root_name == table.name);
        table.definition = definition;
        table.layout = Layout {
            identity: relation.columns.iter().map(|it| it.is_identity).collect(),
            places: Some(places).filter(|it| !it.iter().copied().eq(0..relation.columns.len())),
        };
        Ok(table)
    }

    /// The definition that the output notes. A publication can leave out generated columns, which snapshots have.
    pub(super) fn noted_shape(&self) -> &Shape {
        let is_same = |it: &&Definition| {
            let sent = it.shape.columns.iter().zip(&it.columns).filter(|(_, it)| !it.is_generated);
            it.shape.key == self.shape.key && sent.map(|(it, _)| it).eq(&self.shape.columns)
        };
        self.definition.as_ref().filter(is_same).map_or(&self.shape, |it| &it.shape)
    }

    /// A [`Definition::lookup`] of the values that a changed row lacks, if the table still has their columns.
    pub(super) fn query_for_unchanged(&self, cells: &[Cell<'_>]) -> Option<String> {
        let definition = self.definition.as_ref()?;
        let columns = || self.shape.columns.iter().zip(cells);
        let value = |name: &String| match columns().find(|(it, _)| it.name == *name)?.1 {
            Cell::Text(bytes) => String::from_utf8(bytes.to_vec()).ok(),
            _ => None,
        };
        let values: Vec<String> = self.shape.key.iter().map(value).collect::<Option<_>>()?;
        let missing = columns().filter(|(_, cell)| **cell == Cell::Unchanged);
        let missing: Vec<String> = missing.map(|(it, _)| it.name.clone()).collect();
        let key = definition.places(&self.shape.key).ok().filter(|it| !it.is_empty())?;
        Some(definition.lookup(&definition.places(&missing).ok()?, &key, &[values]))
    }
}

/// Only the catalog knows the order of the key, and the key of a table with `REPLICA IDENTITY FULL`.
fn key(relation: &Relation, current: &Shape) -> Vec<String> {
    let marked = relation.columns.iter().filter(|it| it.is_identity);
    let marked: Vec<String> = marked.map(|it| it.name.clone()).collect();
    match (current.key.iter().all(|it| marked.contains(it)), relation.has_full_identity) {
        (true, is_full) if is_full || marked.len() == current.key.len() => current.key.clone(),
        (_, true) => Vec::new(),
        (_, false) => marked,
    }
}

/// Gives ids to the columns that the stream has described for the table `oid`. The stream has only
/// their names, and the catalog can have changed since.
fn identify(columns: &mut [ColumnShape], definition: &Definition, oid: u32) {
    let current = definition.shape.columns.iter().zip(&definition.columns);
    let sent = current.filter(|(_, column)| !column.is_generated).map(|(shape, _)| shape);
    let all = definition.shape.columns.iter();
    let has_same_names = |current: &Vec<&ColumnShape>| {
        current.iter().map(|column| &column.name).eq(columns.iter().map(|column| &column.name))
    };

    let candidates: [Vec<&ColumnShape>; 2] = [all.collect(), sent.collect()];
    let matching = candidates.iter().position(has_same_names);
    let current = &candidates[matching.unwrap_or(1)];
    for ((column, current), attnum) in columns.iter_mut().zip(current).zip(1..) {
        // Up to the first column that is missing, the place of a column is its number.
        let is_in_place =
            current.id == Some(column_id(oid, attnum)) && current.type_name == column.type_name;
        if matching.is_some() || is_in_place {
            column.id = current.id;
        }
    }
}

async fn columns(
    session: &mut Session,
    attributes: &[&Attribute],
    current: &Shape,
) -> Result<(Vec<ColumnShape>, Vec<Type>)> {
    let query = format!(
        "SELECT base.oid, base.arrays, format_type(atttypid, atttypmod), (SELECT typname FROM pg_type WHERE oid = base.oid)
         FROM unnest('{{{}}}'::oid[], '{{{}}}'::int[]) WITH ORDINALITY AS columns(atttypid, atttypmod, number),
           {BASE_TYPE}
         ORDER BY number",
        list(attributes.iter().map(|it| it.type_oid.to_string())),
        list(attributes.iter().map(|it| it.type_modifier.to_string())),
    );
    let records = session.client.query(&query).await?;
    if records.len() != attributes.len() {
        return Err(Error::malformed());
    }
    let mut columns = Vec::new();
    let mut types = Vec::new();
    for (attribute, record) in attributes.iter().zip(&records) {
        let kind = Type::read(record, 0)?;
        let now = current.column(&attribute.name);
        columns.push(ColumnShape {
            name: attribute.name.clone(),
            type_name: record.text(2),
            kind: kind_of(&record.text(3), kind.is_array),
            is_nullable: now.is_none_or(|it| it.is_nullable),
            fills_rows: now.is_none_or(|it| it.fills_rows),
            loose_collation: now.and_then(|it| it.loose_collation.clone()),
            ..ColumnShape::default()
        });
        types.push(kind);
    }
    Ok((columns, types))
}
