//! The columns and the key of a table, and the queries that read its rows.

use std::collections::BTreeSet;

use cdc::{Column, Writer};

use super::catalog::key_index;
use super::config::{Config, Session};
use super::pgoutput::{Attribute, Relation};
use crate::client::{Error, Result};
use crate::sql::{identifier, list, literal};
use crate::types::{Type, base_of};

#[derive(Debug)]
pub(super) struct Table {
    pub(super) relation: Relation,
    pub(super) writer: Writer,
    pub(super) types: Vec<Type>,
    /// The indexes of the key's columns, in the order of the key. A table with `REPLICA IDENTITY FULL` may have none.
    pub(super) key: Vec<usize>,
    /// What follows `FROM` to read the table under its current name. It is empty if the table has been dropped.
    pub(super) from: String,
    /// A statement that makes the comparison operators of the key's types visible.
    set_search_path: String,
}

impl Table {
    /// Describes a table as it is in the catalog.
    pub(super) async fn current(
        session: &mut Session,
        config: &Config,
        oid: u32,
    ) -> Result<Option<Self>> {
        let sent = if session.version >= 18 { "'', 's'" } else { "''" };
        let query = format!(
            "SELECT nspname, relname, attname, atttypid, atttypmod
             FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid
             WHERE c.oid = {oid} AND attnum > 0 AND NOT attisdropped AND attgenerated IN ({sent}) ORDER BY attnum"
        );
        let records = session.client.query(&query).await?;
        let Some(first) = records.first() else { return Ok(None) };
        let mut columns = Vec::new();
        for record in &records {
            let (type_oid, type_modifier) = (record.parsed(3)?, record.parsed(4)?);
            columns.push(Attribute {
                name: record.text(2),
                is_identity: true,
                type_oid,
                type_modifier,
            });
        }
        let relation = Relation {
            oid,
            schema: first.text(0),
            name: first.text(1),
            has_full_identity: true,
            columns,
        };
        Self::of(session, config, relation).await.map(Some)
    }

    /// Completes the description that the stream has given.
    pub(super) async fn of(
        session: &mut Session,
        config: &Config,
        relation: Relation,
    ) -> Result<Self> {
        let (from, key) = source_and_key(session, &relation).await?;
        let query = format!(
            "SELECT base.oid, base.arrays, base.schema, format_type(type, modifier)
             FROM unnest('{{{}}}'::oid[], '{{{}}}'::int[]) WITH ORDINALITY AS columns(type, modifier, number), {}
             ORDER BY number",
            list(relation.columns.iter().map(|it| it.type_oid.to_string())),
            list(relation.columns.iter().map(|it| it.type_modifier.to_string())),
            base_of("type"),
        );
        let records = session.client.query(&query).await?;
        if records.len() != relation.columns.len() {
            return Err(Error::malformed());
        }
        let (mut types, mut columns, mut schemas) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (at, (attribute, record)) in relation.columns.iter().zip(&records).enumerate() {
            let (kind, is_key) = (Type::read(record, 0)?, key.contains(&at));
            let name = attribute.name.clone();
            columns.push(Column {
                name,
                type_name: record.text(3),
                sql_type: kind.sql_type,
                is_key,
            });
            types.push(kind);
            schemas.extend(
                Some(record.text(2)).filter(|it| is_key && !it.is_empty() && it != "pg_catalog"),
            );
        }
        let table = cdc::Table {
            kind: "postgres",
            connector: "postgresql",
            flow: config.setup.flow.clone(),
            source: config.endpoint.uri(),
            database: config.endpoint.database().to_owned(),
            schema: Some(relation.schema.clone()),
            name: relation.name.clone(),
            columns,
        };
        let path = list(["pg_catalog".to_owned()].into_iter().chain(schemas));
        let set_search_path = format!("SET LOCAL search_path = {path}");
        Ok(Self {
            relation,
            writer: Writer::new(table, config.envelope),
            types,
            key,
            from,
            set_search_path,
        })
    }

    pub(super) fn key_names(&self) -> impl Iterator<Item = &String> {
        self.key.iter().map(|at| &self.relation.columns[*at].name)
    }

    /// A query for the rows in the order of the key, beginning behind the key `after` if it has values.
    pub(super) fn scan(&self, after: &[String]) -> String {
        let mut query = self.select(0..self.types.len(), ">", after);
        if !self.key.is_empty() {
            query += &format!(" ORDER BY {}", list(self.key_names().map(|name| identifier(name))));
        }
        query
    }

    /// A query for some columns of the rows whose keys compare with `key`. The columns' own collations apply.
    pub(super) fn select(
        &self,
        columns: impl Iterator<Item = usize>,
        operator: &str,
        key: &[String],
    ) -> String {
        let columns = list(columns.map(|at| identifier(&self.relation.columns[at].name)));
        let query = format!("{}; SELECT {columns} FROM {}", self.set_search_path, self.from);
        if key.is_empty() {
            return query;
        }
        let names = list(self.key_names().map(|name| identifier(name)));
        format!(
            "{query} WHERE ({names}) {operator} ({})",
            list(key.iter().map(|value| literal(value)))
        )
    }
}

async fn source_and_key(
    session: &mut Session,
    relation: &Relation,
) -> Result<(String, Vec<usize>)> {
    let query = format!(
        "SELECT CASE relkind WHEN 'p' THEN '' ELSE 'ONLY ' END || format('%I.%I', nspname, relname), attname
         FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
           LEFT JOIN pg_index ON indexrelid = {}
           LEFT JOIN unnest(indkey[0:indnkeyatts - 1]) WITH ORDINALITY AS key(attnum, number) ON true
           LEFT JOIN pg_attribute a ON attrelid = c.oid AND a.attnum = key.attnum
         WHERE c.oid = {} ORDER BY number",
        key_index("c"),
        relation.oid
    );
    let records = session.client.query(&query).await?;
    let columns = &relation.columns;
    let key: Option<Vec<usize>> = if relation.has_full_identity {
        // The stream marks every column, so only the catalog knows the key.
        records
            .iter()
            .map(|record| columns.iter().position(|it| it.name == record.text(1)))
            .collect()
    } else {
        Some((0..columns.len()).filter(|at| columns[*at].is_identity).collect())
    };
    Ok((records.first().map(|record| record.text(0)).unwrap_or_default(), key.unwrap_or_default()))
}
