//! The definition of a table in the catalog, and the queries that read its rows.

use std::collections::BTreeSet;

use cdc::{Field, TablePatterns, Value};
use connector::{ColumnKind, ColumnShape, Shape, TableName};

use crate::client::{Client, Error, Record, Result};
use crate::sql::{identifier, list, literal};
use crate::types::{BASE_TYPE, Scalar, Type};

/// The settings on which the text of values depends.
pub(crate) const FORMATS: [(&str, &str); 7] = [
    ("DateStyle", "ISO"),
    ("TimeZone", "UTC"),
    ("IntervalStyle", "iso_8601"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
    ("lc_monetary", "C"),
    ("array_nulls", "on"),
];

/// A page ends behind the row with which its values of variable length reach this size.
pub(crate) const PAGE_BYTES_MAX: usize = 1 << 20;
/// The number of tables whose definitions one query reads.
pub(crate) const DEFINITIONS_MAX: usize = 20;

#[derive(Debug, Clone)]
pub(crate) struct Definition {
    pub(crate) oid: u32,
    pub(crate) name: TableName,
    pub(crate) shape: Shape,
    /// One for each column of `shape`.
    pub(crate) columns: Vec<Column>,
    /// The quoted name, with `ONLY` if the rows of children are not read.
    pub(crate) from: String,
    /// The condition that selects the rows of the right children.
    filter: String,
    /// A statement that makes the comparison operators of the columns' types visible.
    set_search_path: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) kind: Type,
    pub(crate) is_generated: bool,
    /// The type without its modifier.
    cast: String,
    /// The function that returns the size of a value without reading it, unless the size is fixed.
    size: String,
}

impl Definition {
    /// With the `patterns` of a source, the table has the columns and the children that this source reads.
    pub(crate) async fn load(
        client: &mut Client,
        name: &TableName,
        patterns: Option<&TablePatterns>,
    ) -> Result<Option<Self>> {
        Ok(Self::load_all(client, &[name], patterns).await?.pop().flatten())
    }

    /// The same for each of at most [`DEFINITIONS_MAX`] names. The server needs much longer to plan the query than to
    /// run it for one table.
    pub(crate) async fn load_all(
        client: &mut Client,
        names: &[&TableName],
        patterns: Option<&TablePatterns>,
    ) -> Result<Vec<Option<Self>>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }

        let mut tables: Vec<Vec<Record>> = names.iter().map(|_| Vec::new()).collect();
        for record in client.query(&columns_query(names, patterns.is_some())).await? {
            let place: usize = record.parsed(18)?;
            tables.get_mut(place).ok_or_else(Error::malformed)?.push(record);
        }

        let mut definitions = Vec::with_capacity(names.len());
        for (place, records) in tables.into_iter().enumerate() {
            definitions.push(Self::read(client, names[place], records, patterns).await?);
        }
        Ok(definitions)
    }

    /// `records` are the table's rows of [`columns_query`].
    async fn read(
        client: &mut Client,
        name: &TableName,
        mut records: Vec<Record>,
        patterns: Option<&TablePatterns>,
    ) -> Result<Option<Self>> {
        let Some(first) = records.first() else { return Ok(None) };
        let oid = first.parsed::<u32>(0)?;
        let is_full = first.flag(1);
        let has_children = first.flag(2);
        let mut key: Vec<(u32, String)> =
            records.iter().filter_map(|it| Some((it.parsed(4).ok()?, it.text(3)))).collect();
        key.sort();
        let key: Vec<String> = key.into_iter().map(|(_, name)| name).collect();
        records.retain(|it| {
            let column = it.text(3);
            key.contains(&column)
                || !patterns.is_some_and(|all| all.excludes_column(&name.0, &name.1, &column))
        });
        let mut shapes = Vec::new();
        let mut columns = Vec::new();
        let mut schemas = BTreeSet::new();
        for record in &records {
            let mut kind = Type::read(record, 5)?;
            if let Ok(width) = record.parsed::<u16>(15) {
                kind.scalar = Scalar::Bits(width.into());
            }
            shapes.push(column_shape(record)?);
            let cast = record.text(9);
            let size = record.text(14);
            columns.push(Column { kind, is_generated: record.flag(16), cast, size });
            schemas.insert(record.text(7));
        }
        let identity =
            if is_full { shapes.iter().map(|it| it.name.clone()).collect() } else { key.clone() };
        let shape = Shape { engine: "postgresql".to_owned(), key, identity, columns: shapes };
        let mut from = format!("{}.{}", identifier(&name.0), identifier(&name.1));
        let mut filter = "true".to_owned();
        if has_children {
            match children(client, oid, patterns).await?.as_slice() {
                [] => from.insert_str(0, "ONLY "),
                oids => filter = format!("t.tableoid = ANY ('{{{oid}, {}}}')", oids.join(", ")),
            }
        }
        schemas.remove("pg_catalog");
        let path = list(["pg_catalog".to_owned()].into_iter().chain(schemas));
        let set_search_path = format!("SET LOCAL search_path = {path}");
        Ok(Some(Self { oid, name: name.clone(), shape, columns, from, filter, set_search_path }))
    }

    /// Reads only the rows that are stored in `member`, which is this table or one of its children.
    pub(crate) fn restrict(&mut self, member: &TableName) {
        if *member != self.name || self.filter != "true" {
            self.from = format!("ONLY {}.{}", identifier(&member.0), identifier(&member.1));
            self.filter = "true".to_owned();
        }
    }

    /// The indexes of the columns with these names.
    pub(crate) fn places(&self, names: &[String]) -> Result<Vec<usize>> {
        let place = |name: &String| {
            let found = self.shape.columns.iter().position(|it| it.name == *name);
            found.ok_or_else(|| Error::passing(format!("{} has no column `{name}`", self.name)))
        };
        names.iter().map(place).collect()
    }

    /// The text of each value of a key that is a JSON object. The key can come from another kind of database.
    pub(crate) fn key_values(&self, key: &[usize], object: &str) -> Result<Vec<String>> {
        let fields = cdc::parse_row(object.as_bytes()).map_err(Error::new)?;
        let value = |(at, field): (&usize, &Field<'_>)| key_value(field, self.columns[*at].kind);
        let values: Option<Vec<String>> = key.iter().zip(&fields).map(value).collect();
        values.filter(|it| it.len() == key.len()).ok_or_else(|| Error {
            code: "22000".to_owned(),
            ..Error::new(format!("{object} is not a key of {}", self.name))
        })
    }

    /// A query for all rows in the order of `key`, beginning behind `after` if that has values.
    pub(crate) fn scan(&self, columns: &[usize], key: &[usize], after: &[String]) -> String {
        let names = self.names(columns);
        let rows = self.range(key, after, &[]);
        let order =
            if key.is_empty() { String::new() } else { format!("ORDER BY {}", self.names(key)) };
        format!("{}; SELECT {names} {rows} {order}", self.set_search_path)
    }

    /// The same for at most `count` rows. A last column counts the bytes up to and including each row.
    pub(crate) fn page(
        &self,
        columns: &[usize],
        key: &[usize],
        after: &[String],
        count: usize,
    ) -> String {
        let sized = columns.iter().filter(|at| !self.columns[**at].size.is_empty());
        let sizes = sized.map(|at| {
            format!(" + coalesce({}({}), 0)", self.columns[*at].size, self.names(&[*at]))
        });
        let size = format!("0::bigint{}", sizes.collect::<String>());
        let all: Vec<usize> =
            BTreeSet::from_iter(columns.iter().chain(key).copied()).into_iter().collect();
        let names = self.names(columns);
        let order = self.names(key);
        let rows = self.range(key, after, &[]);
        format!(
            "{}; SET LOCAL enable_sort = off; SELECT {names}, ferromq_bytes FROM (
               SELECT *, sum({size}) OVER (ORDER BY {order} ROWS UNBOUNDED PRECEDING) AS ferromq_bytes
               FROM (SELECT {} {rows} ORDER BY {order} LIMIT {count}) t) t
             WHERE ferromq_bytes - ({size}) < {PAGE_BYTES_MAX} ORDER BY {order}",
            self.set_search_path,
            self.names(&all),
        )
    }

    /// A query with one row for each of `keys`: whether the table has it, the key's values, and `columns`.
    pub(crate) fn lookup(&self, columns: &[usize], key: &[usize], keys: &[Vec<String>]) -> String {
        let cast = |(value, at): (&String, &usize)| {
            format!("{}::{}", literal(value), self.columns[*at].cast)
        };
        let values =
            list(keys.iter().map(|it| format!("({})", list(it.iter().zip(key).map(cast)))));
        let wanted = list((1..=key.len()).map(|number| format!("k.column{number}")));

        // A copy can have another scale or length, but an event must have that of the column.
        let as_own = |(number, at): (usize, &usize)| {
            let value = format!("k.column{number}");
            let own = &self.shape.columns[*at].type_name;
            if own.starts_with("numeric(") || own.starts_with("character(") {
                format!("CASE {value} WHEN {value}::{own} THEN {value}::{own} ELSE {value} END")
            } else {
                value
            }
        };
        let returned = list((1..).zip(key).map(as_own));
        format!(
            "{}; SELECT t.tableoid IS NOT NULL, {returned}{}{} FROM (VALUES {values}) k
             LEFT JOIN {} t ON ({}) = ({wanted}) AND {}",
            self.set_search_path,
            if columns.is_empty() { "" } else { ", " },
            self.names(columns),
            self.from,
            self.names(key),
            self.filter,
        )
    }

    /// A query for a checksum of the rows behind `after`, up to and including `until`.
    pub(crate) fn checksum(
        &self,
        columns: &[usize],
        key: &[usize],
        after: &[String],
        until: &[String],
    ) -> String {
        let hash = format!("sha256(convert_to(ROW({})::text, 'UTF8'))", self.names(columns));
        format!(
            "{}; SELECT concat(count(*), ':', sum(('x' || left(encode({hash}, 'hex'), 16))::bit(64)::bigint)) {}",
            self.set_search_path,
            self.range(key, after, until)
        )
    }

    /// The columns' own collations apply.
    fn range(&self, key: &[usize], after: &[String], until: &[String]) -> String {
        let mut clause = format!("FROM {} t WHERE {}", self.from, self.filter);
        for (operator, values) in [(">", after), ("<=", until)] {
            if !values.is_empty() {
                let values = list(values.iter().map(|value| literal(value)));
                clause += &format!(" AND ({}) {operator} ({values})", self.names(key));
            }
        }
        clause
    }

    fn names(&self, columns: &[usize]) -> String {
        list(columns.iter().map(|at| format!("t.{}", identifier(&self.shape.columns[*at].name))))
    }
}

/// Whether a source reads a child (`INHERITS`) under the name of its parent. A child that its patterns name is a table
/// of its own, or is excluded.
pub(crate) fn is_merged(patterns: &TablePatterns, schema: &str, name: &str) -> bool {
    !patterns.matches(schema, name) && !patterns.excludes(&format!("{schema}.{name}"))
}

/// The OIDs of the descendants whose rows count as the table's.
async fn children(
    client: &mut Client,
    oid: u32,
    patterns: Option<&TablePatterns>,
) -> Result<Vec<String>> {
    let mut merged = Vec::new();
    let mut parents = vec![oid.to_string()];
    while !parents.is_empty() {
        let query = format!(
            "SELECT c.oid, nspname, relname
             FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid JOIN pg_namespace n ON n.oid = relnamespace
             WHERE inhparent = ANY ('{{{}}}') AND relkind = 'r' AND relpersistence <> 't'",
            parents.join(",")
        );
        let is_wanted = |it: &&Record| match patterns {
            Some(patterns) => is_merged(patterns, &it.text(1), &it.text(2)),
            // A target's rows stay in the parent, except in a hypertable.
            None => it.text(1) == "_timescaledb_internal",
        };
        parents =
            client.query(&query).await?.iter().filter(is_wanted).map(|it| it.text(0)).collect();
        merged.extend(parents.iter().cloned());
    }
    Ok(merged)
}

/// With `is_source`, it leaves out the generated columns that replication does not send. Only the partitions of a
/// table remember the value that an added column has given to their rows.
fn columns_query(names: &[&TableName], is_source: bool) -> String {
    let wanted = list(names.iter().enumerate().map(|(place, name)| {
        format!("({place}, {}::name, {}::name)", literal(&name.0), literal(&name.1))
    }));
    format!(
        "SET LOCAL search_path = pg_catalog;
         SELECT c.oid, relreplident = 'f', relkind = 'r' AND relhassubclass, attname,
           array_position(indkey[0:indnkeyatts - 1], attnum), base.oid, base.arrays,
           (SELECT typnamespace::regnamespace FROM pg_type WHERE oid = base.oid),
           format_type(atttypid, atttypmod), format_type(atttypid, -1), attnotnull,
           atthasdef OR atthasmissing OR attidentity <> ''
             OR (SELECT typdefault IS NOT NULL FROM pg_type WHERE oid = atttypid)
             OR {is_source} AND relkind = 'p'
                AND attname IN (SELECT m.attname FROM pg_attribute m WHERE m.atthasmissing AND m.attinhcount > 0),
           (SELECT collname FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic),
           (SELECT typname FROM pg_type WHERE oid = base.oid),
           CASE WHEN base.arrays = 0 AND base.oid IN (17, 25, 1042, 1043) THEN 'octet_length'
                WHEN attlen < 0 THEN 'pg_column_size' END,
           CASE WHEN atttypid = 1560 AND atttypmod > 0 THEN atttypmod END, attgenerated <> '', attnum, place
         FROM (VALUES {wanted}) wanted(place, schema, name)
           JOIN pg_namespace n ON nspname = wanted.schema
           JOIN pg_class c ON relname = wanted.name AND relnamespace = n.oid
           JOIN pg_attribute ON attrelid = c.oid
           LEFT JOIN LATERAL (
             SELECT indkey, indnkeyatts FROM pg_index WHERE indrelid = c.oid AND indisvalid
               AND (indimmediate OR NOT {is_source})
               AND (indisprimary OR (indisreplident AND relreplident = 'i')) ORDER BY indisprimary LIMIT 1) i ON true,
           {BASE_TYPE}
         WHERE relkind IN ('r', 'p', 'v', 'f') AND attnum > 0 AND NOT attisdropped
           AND (NOT {is_source} OR attgenerated = ''
                OR (attgenerated = 's' AND current_setting('server_version_num')::int >= 180000))
         ORDER BY attnum"
    )
}

/// `base` is the name of a type without its domains.
pub(crate) fn kind_of(base: &str, is_array: bool) -> ColumnKind {
    match base {
        _ if is_array => ColumnKind::Json,
        "bool" => ColumnKind::Boolean,
        "bytea" => ColumnKind::Bytes,
        "int2" | "int4" | "int8" | "oid" | "numeric" | "money" => ColumnKind::Number,
        "float4" => ColumnKind::Float32,
        "float8" => ColumnKind::Float64,
        "json" | "jsonb" => ColumnKind::Json,
        "bpchar" => ColumnKind::PaddedText,
        "bit" | "varbit" => ColumnKind::Bits,
        "date" | "time" | "timetz" | "timestamp" | "timestamptz" => ColumnKind::Time,
        _ => ColumnKind::Text,
    }
}

fn column_shape(record: &Record) -> Result<ColumnShape> {
    let kind = kind_of(&record.text(13), record.parsed::<u32>(6)? > 0);
    let collation = Some(record.text(12)).filter(|it| !it.is_empty());
    Ok(ColumnShape {
        name: record.text(3),
        type_name: record.text(8),
        kind,
        is_nullable: !record.flag(10),
        fills_rows: record.flag(11),
        loose_collation: collation.or_else(|| Some(record.text(13)).filter(|it| it == "citext")),
        id: Some(column_id(record.parsed(0)?, record.parsed(17)?)),
        former_name: None,
    })
}

/// A column keeps its `attnum` when it is renamed, and no later column of its table gets it.
pub(crate) fn column_id(table: u32, attnum: u16) -> u64 {
    u64::from(table) << 16 | u64::from(attnum)
}

/// PostgreSQL's text for a value in the form of Debezium's envelope, or `None` if no key can have it.
fn key_value(field: &Field<'_>, kind: Type) -> Option<String> {
    let text = field.value.text().filter(|it| !it.contains('\0'))?;
    Some(match (&field.value, kind.scalar) {
        (Value::Json(_), _) if kind.is_array => {
            let json::Value::Array(items) = json::parse(text.as_bytes()).ok()?.value else {
                return None;
            };
            let items = items.into_iter().map(|item| {
                let item = Field { value: Value::of(item, text), ..field.clone() };
                let is_array = matches!(item.value, Value::Json(_));
                match key_value(&item, Type { is_array, ..kind }) {
                    Some(nested) if is_array => nested,
                    Some(it) => format!("\"{}\"", it.replace('\\', "\\\\").replace('"', "\\\"")),
                    None => "NULL".to_owned(),
                }
            });
            format!("{{{}}}", list(items))
        }
        _ if kind.is_array => text.to_owned(),
        (_, Scalar::Bytes) => format!("\\x{}", const_hex::encode(field.bytes().ok()?)),
        (Value::Bool(truth), Scalar::Bits(_) | Scalar::Number) => u8::from(*truth).to_string(),
        (Value::Number(_), Scalar::Bits(width)) => {
            format!("{:0width$b}", text.parse::<u64>().ok()?)
        }
        _ => text.to_owned(),
    })
}
