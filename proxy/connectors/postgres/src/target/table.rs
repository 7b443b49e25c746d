//! Reads the columns, the key and the constraints of a target's table from the catalog.

use cdc::Destination;

use crate::client::{Client, Error, Result};
use crate::sql::{identifier, literal};
use crate::types::{Scalar, Type, base_of};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct TableName {
    /// Without a schema, the user's `search_path` applies.
    pub(super) schema: Option<String>,
    pub(super) name: String,
}

#[derive(Debug)]
pub(super) struct Table {
    /// Its name is quoted and has the schema.
    pub(super) destination: Destination,
    pub(super) columns: Vec<Column>,
    /// Whether `COPY` has the same effect as `INSERT`, which is not so with views, rules and row-level security.
    pub(super) allows_copy: bool,
}

#[derive(Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: Type,
    /// Whether the server computes every value.
    pub(super) is_generated: bool,
    /// Whether it is `GENERATED ALWAYS AS IDENTITY`, which an update cannot set.
    pub(super) is_always_identity: bool,
    /// Whether a row without this column could violate a constraint.
    pub(super) is_constrained: bool,
}

impl TableName {
    pub(super) fn quoted(&self) -> String {
        match &self.schema {
            Some(schema) => format!("{}.{}", identifier(schema), identifier(&self.name)),
            None => identifier(&self.name),
        }
    }
}

impl Table {
    /// If `key` is empty, the primary key applies.
    pub(super) async fn load(
        client: &mut Client,
        name: &TableName,
        key: &[String],
    ) -> Result<Self> {
        let query = format!(
            "WITH found AS MATERIALIZED (
               SELECT c.oid, format('%s.%I', relnamespace::regnamespace, relname) AS name, relchecks,
                 relkind IN ('r', 'p') AND NOT relhasrules AND NOT relrowsecurity AS allows_copy,
                 relkind IN ('r', 'p') AND NOT EXISTS (
                   SELECT FROM pg_class part
                   WHERE part.oid = ANY (c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)))
                     AND (relhastriggers OR relhasrules OR 1 < (
                       SELECT count(*) FROM pg_index WHERE indrelid = part.oid AND (indisunique OR indisexclusion)))
                 ) AS is_independent
               FROM pg_class c WHERE c.oid = to_regclass({}) AND c.oid >= 16384)
             SELECT name, allows_copy, is_independent, attname, base.oid, base.arrays, attgenerated <> '',
               attidentity = 'a',
               (attnotnull AND NOT atthasdef AND attidentity = '') OR relchecks > 0
                 OR (base.arrays = 0 AND base.oid <> atttypid),
               EXISTS (SELECT FROM pg_index
                       WHERE indrelid = found.oid AND indisprimary AND attnum = ANY (indkey[0:indnkeyatts - 1])),
               CASE WHEN atttypid = 1560 AND atttypmod > 0 THEN atttypmod END
             FROM found JOIN pg_attribute ON attrelid = found.oid, {}
             WHERE attnum > 0 AND NOT attisdropped ORDER BY attnum",
            literal(&name.quoted()),
            base_of("atttypid"),
        );
        let records = client.query(&query).await?;
        let missing =
            || Error::new(format!("the table {} does not exist; create it", name.quoted()));
        let first = records.first().ok_or_else(missing)?;
        let mut columns = Vec::new();
        for record in &records {
            let mut kind = Type::read(record, 4)?;
            if let Ok(width) = record.parsed::<u16>(10) {
                kind.scalar = Scalar::Bits(width.into());
            }
            columns.push(Column {
                name: record.text(3),
                kind,
                is_generated: record.flag(6),
                is_always_identity: record.flag(7),
                is_constrained: record.flag(8),
            });
        }
        let primary =
            records.iter().filter(|record| record.flag(9)).map(|record| record.text(3)).collect();
        let destination =
            Destination { name: first.text(0), key: primary, is_independent: first.flag(2) };
        let mut table = Self { destination, columns, allows_copy: first.flag(1) };
        if !key.is_empty() {
            let column = |name: &String| {
                let found = table.column(name).map(|at| table.columns[at].name.clone());
                found.ok_or_else(|| {
                    Error::new(format!(
                        "`key` names `{name}`, but {} has no such column",
                        first.text(0)
                    ))
                })
            };
            table.destination.key = key.iter().map(column).collect::<Result<_>>()?;
        }
        Ok(table)
    }

    /// The index of the column for a field. If no name is equal, the case of ASCII letters is ignored.
    pub(super) fn column(&self, field: &str) -> Option<usize> {
        let exact = self.columns.iter().position(|column| column.name == field);
        exact.or_else(|| {
            self.columns.iter().position(|column| column.name.eq_ignore_ascii_case(field))
        })
    }
}
