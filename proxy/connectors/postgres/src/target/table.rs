//! Reads the columns, the key and the constraints of a target's table from the catalog.

use cdc::{CopyShape, Destination, Engine, SqlType, TargetOptions};
use connector::{ColumnShape, Shape};

use super::values::Conversion;
use crate::client::{Client, Error, Record, Result};
use crate::sql::{identifier, literal};
use crate::types::{BASE_TYPE, Scalar, Type};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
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
    /// Whether `COPY` has the same effect as an upsert, or else violates the primary key.
    pub(super) is_loadable: bool,
    /// Whether it is a table, and not a view or a foreign table.
    pub(super) is_stored: bool,
    /// Whether the user may run `TRUNCATE`, and that has the same effect as `DELETE`.
    pub(super) allows_truncate: bool,
    /// The name of the constraint, or an empty text.
    pub(super) primary_key: String,
    /// The quoted name of the session's user.
    pub(super) user: String,
    /// Whether it has triggers that are not declared for copied changes, and the other tables to which their text writes.
    pub(super) has_triggers: bool,
    pub(super) triggered: Vec<String>,
    shape: Shape,
}

#[derive(Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: Type,
    /// The type without its domains.
    pub(super) sql_type: SqlType,
    /// The quoted name of the type.
    pub(super) declared_type: String,
    /// The same with its length or precision.
    pub(super) sized_type: String,
    pub(super) conversion: Conversion,
    pub(super) is_nullable: bool,
    /// Whether different texts can be equal, as with `citext` or a nondeterministic collation.
    pub(super) is_loose: bool,
    /// Whether the server computes every value.
    pub(super) is_generated: bool,
    /// Whether it is `GENERATED ALWAYS AS IDENTITY`, which an update cannot set.
    pub(super) is_always_identity: bool,
    /// Whether a row without this column could violate a constraint.
    pub(super) is_constrained: bool,
}

impl TableName {
    /// The name with its schema, if the table exists.
    pub(super) async fn resolve(
        &self,
        client: &mut Client,
    ) -> Result<Option<connector::TableName>> {
        let query = format!(
            "SELECT nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
             WHERE c.oid = to_regclass({}) AND c.oid >= 16384",
            literal(&self.quoted())
        );
        Ok(client
            .query(&query)
            .await?
            .first()
            .map(|it| connector::TableName(it.text(0), it.text(1))))
    }

    pub(super) fn missing(&self, options: &TargetOptions) -> String {
        format!("the table {} does not exist; {}", self.quoted(), options.creation_advice())
    }

    pub(super) fn quoted(&self) -> String {
        match &self.schema {
            Some(schema) => format!("{}.{}", identifier(schema), identifier(&self.name)),
            None => identifier(&self.name),
        }
    }
}

impl Table {
    /// Returns `None` if the table does not exist. If `key` is empty, the primary key applies.
    pub(super) async fn find(
        client: &mut Client,
        name: &TableName,
        key: &[String],
    ) -> Result<Option<Self>> {
        // The server needs much longer to plan the description than to find that there is no table.
        let is_missing = format!("SELECT to_regclass({}) IS NULL", literal(&name.quoted()));
        if client.query_one(&is_missing).await?.flag(0) {
            return Ok(None);
        }

        let records = client.query(&description(name)).await?;
        let Some(first) = records.first() else { return Ok(None) };
        let columns: Vec<Column> = records.iter().map(Column::read).collect::<Result<_>>()?;
        // The server computes a generated column, so a copy needs nothing of it.
        let shape = |(record, column): (&Record, &Column)| ColumnShape {
            name: column.name.clone(),
            type_name: if column.is_generated { String::new() } else { record.text(11) },
            is_nullable: column.is_nullable || column.is_generated,
            loose_collation: column.is_loose.then(|| record.text(14)),
            ..ColumnShape::default()
        };
        let shape = Shape {
            engine: "postgresql".to_owned(),
            columns: records.iter().zip(&columns).map(shape).collect(),
            ..Shape::default()
        };
        let primary = records.iter().filter(|record| record.flag(9)).map(|record| record.text(3));
        let mut table = Self {
            destination: Destination {
                name: first.text(0),
                key: primary.collect(),
                is_independent: first.flag(2),
                unique: Vec::new(),
                has_cascades: first.flag(15),
            },
            columns,
            allows_copy: first.flag(1),
            is_loadable: first.flag(1) && first.flag(21),
            is_stored: first.flag(16),
            allows_truncate: first.flag(17),
            primary_key: first.text(18),
            user: first.text(19),
            has_triggers: false,
            triggered: Vec::new(),
            shape,
        };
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
            let key: Vec<String> = key.iter().map(column).collect::<Result<_>>()?;
            table.is_loadable &= key == table.destination.key;
            table.destination.key = key;
        }
        let Destination { name, key, is_independent, unique, .. } = &mut table.destination;
        if !*is_independent {
            *unique = unique_indexes(client, name).await?;
            unique.retain(|index| {
                index.len() != key.len() || index.iter().any(|it| !key.contains(it))
            });
        }
        *is_independent &= !table.columns.iter().any(|it| it.is_loose && key.contains(&it.name));
        table.is_loadable &= *is_independent;
        table.shape.key.clone_from(key);
        Ok(Some(table))
    }

    /// Triggers with `ENABLE ALWAYS` or `ENABLE REPLICA` are meant for copied changes, and are left out.
    pub(super) async fn read_triggers(&mut self, client: &mut Client) -> Result<()> {
        let query = format!(
            r#"SELECT DISTINCT relnamespace::regnamespace || '.' || quote_ident(relname)
               FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
                 LEFT JOIN regexp_matches(prosrc,
                   $$\m(?:(?:insert|merge)\s+into|update|delete\s+from)\s+(?:only\s+)?(?:"?(\w+)"?\.)?"?(\w+)$$, 'gi') m ON true
                 LEFT JOIN (pg_class c JOIN pg_namespace n ON n.oid = relnamespace)
                   ON relname IN (m[2], lower(m[2])) AND c.oid <> {0}::regclass
                     AND coalesce(nspname IN (m[1], lower(m[1])), pg_table_is_visible(c.oid))
               WHERE tgrelid IN (SELECT {0}::regclass UNION SELECT relid FROM pg_partition_tree({0}))
                 AND NOT tgisinternal AND tgenabled = 'O' AND current_setting('session_replication_role') <> 'replica'"#,
            literal(&self.destination.name)
        );
        let records = client.query(&query).await?;
        self.has_triggers = !records.is_empty();
        self.triggered = records.iter().map(|it| it.text(0)).filter(|it| !it.is_empty()).collect();
        Ok(())
    }

    /// The refusal of a change for which a trigger alters the rows of the table `altered`.
    pub(super) fn trigger_refusal(&self, altered: &str) -> connector::SinkError {
        let name = &self.destination.name;
        let advice = format!("run: ALTER TABLE {name} ENABLE ALWAYS TRIGGER …");
        Destination::triggered(name, altered, &advice)
    }

    /// Sets the way in which values are converted. A replaced value could merge two keys, so keys get none.
    pub(super) fn convert(&mut self, conversion: Conversion) {
        let exact = Conversion { replaces_dates: false, replaces_bytes: false, ..conversion };
        for column in &mut self.columns {
            column.conversion =
                if self.destination.key.contains(&column.name) { exact } else { conversion };
        }
    }

    pub(super) fn as_copy(&self) -> CopyShape<'_> {
        CopyShape {
            name: &self.destination.name,
            shape: &self.shape,
            unique: &self.destination.unique,
        }
    }

    /// The index of the column for a field. If no name is equal, the case of ASCII letters is ignored.
    pub(super) fn column(&self, field: &str) -> Option<usize> {
        let exact = self.columns.iter().position(|column| column.name == field);
        exact.or_else(|| {
            self.columns.iter().position(|column| column.name.eq_ignore_ascii_case(field))
        })
    }
}

impl Column {
    fn read(record: &Record) -> Result<Self> {
        let mut kind = Type::read(record, 4)?;
        if let Ok(width) = record.parsed::<u16>(10) {
            kind.scalar = Scalar::Bits(width.into());
        }
        Ok(Self {
            name: record.text(3),
            kind,
            sql_type: SqlType::parse(Engine::Postgres, &record.text(11)),
            declared_type: record.text(12),
            sized_type: record.text(20),
            conversion: Conversion::default(),
            is_nullable: record.flag(13),
            is_loose: !record.text(14).is_empty(),
            is_generated: record.flag(6),
            is_always_identity: record.flag(7),
            is_constrained: record.flag(8),
        })
    }
}

/// A query with one row for each column. It writes an enum as MySQL does, and `money` as the decimal that it holds.
fn description(name: &TableName) -> String {
    format!(
        r"WITH found AS MATERIALIZED (
           SELECT c.oid, format('%s.%I', relnamespace::regnamespace, relname) AS name, relchecks,
             relkind IN ('r', 'p') AS is_stored,
             relkind = 'r' AND NOT relhassubclass AS has_all_rows,
             relkind IN ('r', 'p') AND NOT relhasrules AND NOT relrowsecurity AS allows_copy,
             relkind IN ('r', 'p') AND NOT EXISTS (
               SELECT FROM pg_class part
               WHERE part.oid = ANY (parts) AND (relhastriggers OR relhasrules OR 1 < (
                 SELECT count(*) FROM pg_index WHERE indrelid = part.oid AND (indisunique OR indisexclusion)))
             ) AS is_independent,
             current_setting('session_replication_role') <> 'replica' AND EXISTS (
               SELECT FROM pg_constraint WHERE confrelid = ANY (parts)
                 AND (confdeltype NOT IN ('a', 'r') OR confupdtype NOT IN ('a', 'r'))) AS has_cascades,
             has_table_privilege(c.oid, 'TRUNCATE')
               AND NOT EXISTS (SELECT FROM pg_constraint WHERE confrelid = ANY (parts) AND conrelid <> ALL (parts))
               AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (parts) AND NOT tgisinternal) AS is_plain,
             (SELECT conname FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p') AS primary_key
           FROM pg_class c, LATERAL (SELECT c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)) AS parts) p
           WHERE c.oid = to_regclass({}) AND c.oid >= 16384)
         SELECT name, allows_copy, is_independent, attname, base.oid, base.arrays, attgenerated <> '',
           attidentity = 'a',
           (attnotnull AND NOT atthasdef AND attidentity = '') OR relchecks > 0
             OR (base.arrays = 0 AND base.oid <> atttypid),
           EXISTS (SELECT FROM pg_index
                   WHERE indrelid = found.oid AND indisprimary AND attnum = ANY (indkey[0:indnkeyatts - 1])),
           CASE WHEN atttypid = 1560 AND atttypmod > 0 THEN atttypmod END,
           coalesce(
             (SELECT 'enum(' || string_agg(concat(E'\'', regexp_replace(enumlabel, E'[\\\\\']', E'\\&\\&', 'g'), E'\''), ',') || ')'
              FROM pg_enum WHERE enumtypid = atttypid),
             CASE atttypid WHEN 790 THEN format('numeric(%s,%s)', 19, scale(0::money::numeric)) END,
             base.plain),
           format_type(atttypid, NULL), NOT attnotnull,
           coalesce((SELECT collname FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic),
                    (SELECT typname FROM pg_type WHERE oid = base.oid AND typname = 'citext')),
           has_cascades, is_stored, allows_copy AND is_plain, primary_key, quote_ident(current_user),
           format_type(atttypid, atttypmod), has_all_rows
         FROM found JOIN pg_attribute ON attrelid = found.oid, {BASE_TYPE}
         WHERE attnum > 0 AND NOT attisdropped ORDER BY attnum",
        literal(&name.quoted()),
    )
}

/// The columns of each unique index that covers all rows and has no expressions.
async fn unique_indexes(client: &mut Client, table: &str) -> Result<Vec<Vec<String>>> {
    let query = format!(
        "SELECT indexrelid, attname FROM pg_index
           JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY (indkey[0:indnkeyatts - 1])
         WHERE indrelid = {}::regclass AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
         ORDER BY 1, attnum",
        literal(table)
    );
    let records = client.query(&query).await?;
    let indexes = records.chunk_by(|a, b| a.text(0) == b.text(0));
    Ok(indexes.map(|index| index.iter().map(|it| it.text(1)).collect()).collect())
}
