//! Reads the definition of a table from `information_schema`.

use cdc::TablePatterns;
use connector::{Cascade, ColumnShape, Shape};

use crate::charset::Charset;
use crate::column::{Column, Kind, TableName, unsupported};
use crate::session::{Failure, Session};

/// The kind of a table that keeps the history of its rows, which MariaDB logs as if it were current rows.
pub(crate) const VERSIONED: &str = "SYSTEM VERSIONED";
const OF_TABLE: &str = "WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";
const GEOMETRIES: &[&str] = &[
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geomcollection",
    "geometrycollection",
];

#[derive(Debug, Clone, Default)]
pub(crate) struct Definition {
    pub name: String,
    /// The type without its length, such as `varchar`.
    pub data_type: String,
    /// The complete type, such as `int(10) unsigned`.
    pub column_type: String,
    pub charset: String,
    pub collation: String,
    /// The number of bits of a `BIT`.
    pub precision: usize,
    /// The number of fractional digits of a decimal or a time.
    pub scale: usize,
    /// Whether it is part of the primary key, or of the unique index that the server uses in its place.
    pub is_key: bool,
    pub is_generated: bool,
    /// Whether an insert must give a value.
    pub is_required: bool,
    pub is_nullable: bool,
    /// Whether the existing rows get a value other than null when the column is added.
    pub fills_rows: bool,
}

/// The columns of a table, and the names of those of its key in the order of their index.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub columns: Vec<Definition>,
    pub key: Vec<String>,
    /// Such as `BASE TABLE` or `VIEW`.
    pub kind: String,
    /// The server can keep this many hidden columns for indexes. They follow the other columns in the binlog.
    pub hidden: usize,
}

/// The columns in their order. A table that does not exist, or that the account cannot see, has none.
pub(crate) async fn columns(
    session: &mut Session,
    name: &TableName,
) -> Result<Vec<Definition>, Failure> {
    let sql = format!(
        "SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, CHARACTER_SET_NAME, COLLATION_NAME, NUMERIC_PRECISION, \
         COALESCE(NUMERIC_SCALE, DATETIME_PRECISION), COLUMN_KEY, EXTRA, \
         IS_NULLABLE = 'NO' AND COLUMN_DEFAULT IS NULL, IS_NULLABLE, \
         COLUMN_DEFAULT <> 'NULL' OR COLUMN_DEFAULT IS NOT NULL AND VERSION() NOT LIKE '%MariaDB%' \
         FROM information_schema.COLUMNS {OF_TABLE} ORDER BY ORDINAL_POSITION"
    );
    let rows = session.select(&sql, &[&name.database, &name.table]).await?;
    let definition = |row: [String; 12]| {
        let [name, data_type, column_type, charset, collation, precision, scale, rest @ ..] = row;
        let [key, extra, lacks, nullable, has_default] = rest;
        let is_generated =
            extra.contains("VIRTUAL GENERATED") || extra.contains("STORED GENERATED");
        Definition {
            name,
            data_type,
            column_type,
            charset,
            collation,
            precision: precision.parse().unwrap_or(0),
            scale: scale.parse().unwrap_or(0),
            is_key: key == "PRI",
            is_generated,
            is_required: lacks == "1" && !is_generated && !extra.contains("auto_increment"),
            is_nullable: nullable == "YES",
            fills_rows: nullable != "YES" || has_default == "1" || is_generated,
        }
    };
    Ok(rows.into_iter().map(definition).collect())
}

/// The columns of each unique index, in the order of the index. The primary key is first.
pub(crate) async fn unique_indexes(
    session: &mut Session,
    name: &TableName,
) -> Result<Vec<Vec<String>>, Failure> {
    let sql = format!(
        "SELECT INDEX_NAME, COLUMN_NAME FROM information_schema.STATISTICS {OF_TABLE} AND NON_UNIQUE = 0 \
         ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX"
    );
    let rows = session.select::<2>(&sql, &[&name.database, &name.table]).await?;
    let indexes = rows.chunk_by(|a, b| a[0] == b[0]);
    Ok(indexes.map(|index| index.iter().map(|[_, column]| column.clone()).collect()).collect())
}

/// The servers hide their list of constraints from an account that can only read.
pub(crate) async fn cascades(
    session: &mut Session,
    name: &TableName,
) -> Result<Vec<Cascade>, Failure> {
    match session.one::<2>(&format!("SHOW CREATE TABLE {}", name.quoted()), &[]).await {
        Err(failure) if failure.is_missing_table() || failure.is_denial() => Ok(Vec::new()),
        shown => Ok(crate::binlog::consequences::cascades(&shown?[1], &name.database)),
    }
}

impl Table {
    /// Returns `None` if the table does not exist, or if the account cannot see it.
    pub(crate) async fn read(
        session: &mut Session,
        name: &TableName,
    ) -> Result<Option<Self>, Failure> {
        let columns = columns(session, name).await?;
        let marked: Vec<&String> =
            columns.iter().filter(|it| it.is_key).map(|it| &it.name).collect();
        let is_key = |index: &Vec<String>| {
            index.len() == marked.len() && index.iter().all(|it| marked.contains(&it))
        };
        let key = unique_indexes(session, name).await?.into_iter().find(is_key).unwrap_or_default();
        let sql = format!(
            "SELECT TABLE_TYPE, (SELECT SUM(COLUMN_NAME IS NULL OR INDEX_TYPE = 'HASH' AND SEQ_IN_INDEX = 1) \
             FROM information_schema.STATISTICS {OF_TABLE}) FROM information_schema.TABLES {OF_TABLE}"
        );
        let database = name.database.as_str();
        let table = name.table.as_str();
        let found = session.select(&sql, &[database, table, database, table]).await?.pop();
        let found = found.filter(|_| !columns.is_empty());
        Ok(found.map(|[kind, hidden]| Self {
            columns,
            key,
            kind,
            hidden: hidden.parse().unwrap_or(0),
        }))
    }

    pub(crate) fn column(&self, name: &str) -> Option<&Definition> {
        self.columns.iter().find(|it| it.name == name)
    }

    /// Removes the columns that `excludeColumns` names.
    pub(crate) fn without_excluded(
        mut self,
        name: &TableName,
        patterns: &TablePatterns,
    ) -> Result<Self, String> {
        let is_excluded =
            |column: &str| patterns.excludes_column(&name.database, &name.table, column);
        if let Some(column) = self.key.iter().find(|it| is_excluded(it)) {
            return Err(excluded_key(column));
        }
        self.columns.retain(|it| !is_excluded(&it.name));
        Ok(self)
    }

    pub(crate) fn shape(&self, is_mariadb: bool) -> Shape {
        shape(is_mariadb, self.key.clone(), self.columns.iter().map(Definition::shape).collect())
    }
}

pub(crate) fn shape(is_mariadb: bool, key: Vec<String>, columns: Vec<ColumnShape>) -> Shape {
    let engine = if is_mariadb { "mariadb" } else { "mysql" }.to_owned();
    Shape { engine, key, identity: columns.iter().map(|it| it.name.clone()).collect(), columns }
}

/// The attribute by which a row of a snapshot tells a copy which keys are equal at the source, unless only identical ones are.
pub(crate) fn key_collations(shape: &Shape) -> Option<(String, String)> {
    let key = shape.columns.iter().filter(|it| shape.key.contains(&it.name));
    let names: Vec<&str> =
        key.map(|it| it.loose_collation.as_deref().unwrap_or_default()).collect();
    names.iter().any(|it| !it.is_empty()).then(|| ("keycollations".to_owned(), names.join(",")))
}

pub(crate) fn excluded_key(column: &str) -> String {
    format!(
        "`excludeColumns` names the column `{column}`, which is part of the key; remove it from that list"
    )
}

impl Definition {
    pub(crate) fn shape(&self) -> ColumnShape {
        let kind = self.column().map(|it| it.comparison()).unwrap_or_default();
        let is_loose = |it: &String| !it.is_empty() && !it.ends_with("_bin") && it != "binary";
        ColumnShape {
            name: self.name.clone(),
            type_name: self.column_type.clone(),
            kind,
            is_nullable: self.is_nullable,
            fills_rows: self.fills_rows,
            loose_collation: Some(self.collation.clone()).filter(is_loose),
            ..ColumnShape::default()
        }
    }

    /// The labels of an `ENUM` or a `SET`. The server doubles a quote in them, and escapes four other characters.
    pub(crate) fn labels(&self) -> Vec<String> {
        let mut labels = Vec::new();
        let mut letters = self.column_type.chars().peekable();
        while letters.any(|it| it == '\'') {
            let mut label = String::new();
            while let Some(letter) = letters.next() {
                label.push(match letter {
                    '\'' if letters.next_if_eq(&'\'').is_none() => break,
                    '\\' => match letters.next() {
                        Some('0') => '\0',
                        Some('n') => '\n',
                        Some('r') => '\r',
                        other => other.unwrap_or(letter),
                    },
                    _ => letter,
                });
            }
            labels.push(label);
        }
        labels
    }

    /// The number by which the server sorts a value of an `ENUM` or a `SET`.
    pub(crate) fn label_number(&self, text: &str) -> Option<u64> {
        let labels = self.labels();
        let place = |text: &str| labels.iter().position(|it| it == text).map(|at| at as u32);
        match self.data_type.as_str() {
            "enum" => {
                place(text).map(|at| u64::from(at) + 1).or_else(|| text.is_empty().then_some(0))
            }
            _ => text
                .split_terminator(',')
                .try_fold(0, |bits, it| Some(bits | 1_u64.checked_shl(place(it)?)?)),
        }
    }

    pub(crate) fn is_geometry(&self) -> bool {
        GEOMETRIES.contains(&self.data_type.as_str())
    }

    /// The column as a source reads it. The error says why it cannot.
    pub(crate) fn column(&self) -> Result<Column, String> {
        let kind = self.kind().map_err(|why| format!("column `{}`: {why}", self.name))?;
        let is_unsigned = self.data_type.ends_with("int") && self.column_type.contains("unsigned");
        let type_name = match kind {
            Kind::Geometry => "geometry".to_owned(),
            _ if is_unsigned => format!("{} unsigned", self.data_type),
            _ => self.data_type.clone(),
        };
        Ok(Column { name: self.name.clone(), kind, type_name })
    }

    fn kind(&self) -> Result<Kind, String> {
        if self.column_type.ends_with("/* mariadb-5.3 */") {
            return Err(unsupported("the old storage format of times"));
        }
        Ok(match self.data_type.as_str() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "year" => Kind::Integer,
            "float" => Kind::Float,
            "double" => Kind::Double,
            "decimal" => Kind::Decimal,
            "bit" if self.precision == 1 => Kind::Flag,
            "bit" => Kind::Bits,
            "date" => Kind::Date,
            "time" => Kind::Time,
            "datetime" => Kind::DateTime,
            "timestamp" => Kind::Timestamp,
            "json" => Kind::Json,
            "uuid" => Kind::Uuid,
            "inet4" | "inet6" => Kind::Inet,
            name if name.ends_with("binary") || name.ends_with("blob") => Kind::Binary,
            _ if self.is_geometry() => Kind::Geometry,
            _ if !self.charset.is_empty() => Kind::Text(Charset::named(&self.charset)?),
            name => return Err(unsupported(&format!("the type `{name}`"))),
        })
    }
}
