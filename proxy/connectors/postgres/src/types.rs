//! Classifies column types by the way in which their values are converted.

use cdc::sql_type;

use crate::client::{Record, Result};

/// A type without its domains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Type {
    pub(crate) scalar: Scalar,
    pub(crate) is_array: bool,
    /// The code for Canal's `sqlType`.
    pub(crate) sql_type: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scalar {
    Boolean,
    Number,
    Bytes,
    /// `bit` or `varbit`, with the number of digits to which a target fills a number.
    Bits(usize),
    Json,
    Money,
    Timestamp,
    TimestampWithZone,
    /// Any type whose value is PostgreSQL's text.
    Text,
}

/// A lateral subquery named `base` for the type in `atttypid` and `atttypmod`. [`Type::read`] reads its columns `oid`
/// and `arrays`. `plain` is the name of the column's type without its domains.
///
/// `OFFSET 0` prevents a plain join, for which the server reads all types. It has two for each table.
pub(crate) const BASE_TYPE: &str = "LATERAL (
    WITH RECURSIVE chain(oid, depth, arrays, plain) AS (
      SELECT atttypid, 0, 0, format_type(atttypid, atttypmod)
      UNION ALL
      SELECT CASE y.typtype WHEN 'd' THEN y.typbasetype ELSE y.typelem END, depth + 1,
             arrays + (y.typtype <> 'd')::int,
             CASE WHEN y.typtype = 'd' AND arrays = 0 THEN format_type(y.typbasetype, y.typtypmod) ELSE plain END
      FROM chain, LATERAL (
        SELECT typtype, typbasetype, typtypmod, typelem FROM pg_catalog.pg_type own
        WHERE own.oid = chain.oid AND (typtype = 'd' OR (typinput = 'pg_catalog.array_in'::regproc AND typdelim = ','))
        OFFSET 0) y)
    SELECT oid, arrays, plain FROM chain ORDER BY depth DESC LIMIT 1) base";

impl Type {
    /// Reads `base.oid` from the column `at`, and `base.arrays` from the next one.
    pub(crate) fn read(record: &Record, at: usize) -> Result<Self> {
        Ok(Self::new(record.parsed(at)?, record.parsed(at + 1)?))
    }

    /// The OIDs of built-in types are the same in every release.
    pub(crate) fn new(oid: u32, arrays: u32) -> Self {
        let (scalar, sql_type) = match oid {
            // In an array of a domain over an array, each element is an array literal in quotes.
            _ if arrays > 1 => (Scalar::Text, sql_type::VARCHAR),
            16 => (Scalar::Boolean, sql_type::BOOLEAN),
            17 => (Scalar::Bytes, sql_type::BLOB),
            20 | 26 => (Scalar::Number, sql_type::BIGINT),
            21 => (Scalar::Number, sql_type::SMALLINT),
            23 => (Scalar::Number, sql_type::INTEGER),
            114 | 3802 => (Scalar::Json, sql_type::VARCHAR),
            700 => (Scalar::Number, sql_type::REAL),
            701 => (Scalar::Number, sql_type::DOUBLE),
            790 => (Scalar::Money, sql_type::DECIMAL),
            1042 => (Scalar::Text, sql_type::CHAR),
            1082 => (Scalar::Text, sql_type::DATE),
            1083 => (Scalar::Text, sql_type::TIME),
            1114 => (Scalar::Timestamp, sql_type::TIMESTAMP),
            1184 => (Scalar::TimestampWithZone, sql_type::TIMESTAMP),
            1560 | 1562 => (Scalar::Bits(1), sql_type::VARCHAR),
            1700 => (Scalar::Text, sql_type::DECIMAL),
            _ => (Scalar::Text, sql_type::VARCHAR),
        };
        let is_array = arrays > 0;
        Self { scalar, is_array, sql_type: if is_array { sql_type::VARCHAR } else { sql_type } }
    }
}
