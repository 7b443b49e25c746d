//! The columns of a table, and the JSON form of their values, which is the same for the snapshot and the binlog.

use std::fmt::{self, LowerExp, Write};
use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use cdc::{Envelope, Row, sql_type};
use connector::ColumnKind;
use serde::{Deserialize, Serialize};

use crate::charset::Charset;
use crate::session::quote;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct TableName {
    pub database: String,
    pub table: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Column {
    pub name: String,
    pub kind: Kind,
    pub type_name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Integer,
    Float,
    Double,
    Decimal,
    /// `BIT(1)`.
    Flag,
    Bits,
    Date,
    Time,
    DateTime,
    Timestamp,
    Text(Charset),
    Binary,
    Json,
    Geometry,
    /// These two are types of MariaDB. Their values are read as bytes.
    Uuid,
    Inet,
}

impl TableName {
    /// Whether this is the other table, or its database.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.database == other.database && (self.table.is_empty() || self.table == other.table)
    }

    pub(crate) fn quoted(&self) -> String {
        format!("{}.{}", quote(&self.database), quote(&self.table))
    }
}

impl From<&connector::TableName> for TableName {
    fn from(name: &connector::TableName) -> Self {
        Self { database: name.0.clone(), table: name.1.clone() }
    }
}

impl From<&TableName> for connector::TableName {
    fn from(name: &TableName) -> Self {
        Self(name.database.clone(), name.table.clone())
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.table)
    }
}

impl Column {
    pub(crate) fn comparison(&self) -> ColumnKind {
        match self.kind {
            Kind::Integer | Kind::Decimal => ColumnKind::Number,
            Kind::Float => ColumnKind::Float32,
            Kind::Double => ColumnKind::Float64,
            Kind::Flag => ColumnKind::Boolean,
            Kind::Bits => ColumnKind::Bits,
            Kind::Date | Kind::Time | Kind::DateTime | Kind::Timestamp => ColumnKind::Time,
            Kind::Binary => ColumnKind::Bytes,
            Kind::Json | Kind::Geometry => ColumnKind::Json,
            Kind::Text(_) if self.type_name == "char" => ColumnKind::PaddedText,
            Kind::Text(_) | Kind::Uuid | Kind::Inet => ColumnKind::Text,
        }
    }

    pub(crate) fn sql_type(&self) -> i32 {
        match (self.kind, self.type_name.as_str()) {
            (Kind::Integer, "tinyint") => sql_type::TINYINT,
            (Kind::Integer, "tinyint unsigned" | "smallint") => sql_type::SMALLINT,
            (Kind::Integer, "int unsigned" | "bigint") => sql_type::BIGINT,
            (Kind::Integer, "bigint unsigned") | (Kind::Decimal, _) => sql_type::DECIMAL,
            (Kind::Integer, _) => sql_type::INTEGER,
            (Kind::Float, _) => sql_type::REAL,
            (Kind::Double, _) => sql_type::DOUBLE,
            (Kind::Flag | Kind::Bits, _) => sql_type::BIT,
            (Kind::Date, _) => sql_type::DATE,
            (Kind::Time, _) => sql_type::TIME,
            (Kind::DateTime | Kind::Timestamp, _) => sql_type::TIMESTAMP,
            (Kind::Binary | Kind::Geometry, _) => sql_type::BLOB,
            (Kind::Text(_), "char") => sql_type::CHAR,
            (Kind::Text(_), name) if name.ends_with("text") => sql_type::CLOB,
            (Kind::Text(_) | Kind::Json | Kind::Uuid | Kind::Inet, _) => sql_type::VARCHAR,
        }
    }
}

impl Kind {
    /// Appends a value, given as the snapshot's `SELECT` gets it. If it is invalid, nothing is appended.
    pub(crate) fn write(self, value: &[u8], row: &mut Row) -> Option<()> {
        let text = || std::str::from_utf8(value).ok();
        let is_canal = row.envelope() == Envelope::Canal;
        match self {
            Self::Flag if !is_canal => row.boolean(value != b"0"),
            Self::Integer | Self::Flag | Self::Bits => row.integer(text()?.parse::<i128>().ok()?),
            Self::Float => row.number(&float_text(text()?.parse::<f64>().ok()? as f32)?),
            Self::Double => row.number(&float_text(text()?.parse::<f64>().ok()?)?),
            Self::Decimal => row.text(without_zerofill(text()?)),
            Self::Date | Self::Time | Self::Json => row.text(text()?),
            Self::Timestamp if !is_canal => row.timestamp(text()?, "Z"),
            Self::DateTime | Self::Timestamp => row.timestamp(text()?, ""),
            Self::Text(charset) => row.text(&charset.decode(value)?),
            Self::Geometry if !is_canal && !value.is_empty() => {
                let (srid, wkb) = value.split_first_chunk()?;
                let wkb = base64::engine::general_purpose::STANDARD.encode(wkb);
                row.raw(|out| {
                    let _ =
                        write!(out, r#"{{"wkb":"{wkb}","srid":{}}}"#, u32::from_le_bytes(*srid));
                });
            }
            Self::Binary | Self::Geometry => row.bytes(value),
            Self::Uuid | Self::Inet => row.text(&self.address_text(value)?),
        }
        Some(())
    }

    /// The text of a value of the kind `Uuid` or `Inet`.
    pub(crate) fn address_text(self, value: &[u8]) -> Option<String> {
        Some(match <[u8; 16]>::try_from(value) {
            Ok(bytes) if self == Self::Uuid => uuid(&bytes),
            Ok(bytes) => Ipv6Addr::from(bytes).to_string(),
            Err(_) => Ipv4Addr::from(<[u8; 4]>::try_from(value).ok()?).to_string(),
        })
    }
}

/// Writes an invalid value as bytes, and then returns the reason for a dead letter.
pub(crate) fn fill<V: AsRef<[u8]>>(
    row: &mut Row,
    columns: &[Column],
    values: &[Option<V>],
) -> Option<String> {
    let mut fault = None;
    row.clear();
    for (column, value) in columns.iter().zip(values) {
        let Some(value) = value else {
            row.null();
            continue;
        };
        if column.kind.write(value.as_ref(), row).is_none() {
            row.bytes(value.as_ref());
            let form = if row.envelope() == Envelope::Canal { "ISO 8859-1" } else { "Base64" };
            fault = Some(format!(
                "the value of the column `{}` is not valid for its type or character set; this event has its \
                 bytes in {form}",
                column.name
            ));
        }
    }
    fault
}

pub(crate) fn unsupported(what: &str) -> String {
    format!("{what} is not supported")
}

/// The shortest text of a finite number, in the notation that MySQL uses within JSON.
pub(crate) fn float_text(number: impl LowerExp + fmt::Display) -> Option<String> {
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let whole_digits = exponent.parse::<i32>().ok()? + 1;
    if whole_digits < -14 || (whole_digits > 15 && digits <= whole_digits) {
        return Some(scientific);
    }
    Some(format!("{number}{}", if digits <= whole_digits { ".0" } else { "" }))
}

fn without_zerofill(mut decimal: &str) -> &str {
    while let [b'0', b'0'..=b'9', ..] = decimal.as_bytes() {
        decimal = &decimal[1..];
    }
    decimal
}

pub(crate) fn uuid(bytes: &[u8; 16]) -> String {
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| const_hex::encode(&bytes[part])).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_written_as_mysql_writes_them_in_json() {
        let texts = "1e15 100000000000000.0 1.2345678901234568e17 1234567890123456.8 0.000000000000001 1e-16 -0.0 0.5";
        for text in texts.split(' ') {
            assert_eq!(float_text(text.parse::<f64>().unwrap()).unwrap(), text);
        }
        assert_eq!(float_text(f64::NAN), None);
    }

    #[test]
    fn values_have_their_documented_form() {
        let cases: [(Kind, &[u8], &str); 8] = [
            (Kind::Integer, b"00042", "42"),
            (Kind::Decimal, b"000.50", r#""0.50""#),
            (Kind::Float, b"1.100000023841858", "1.1"),
            (Kind::Flag, b"1", "true"),
            (Kind::Timestamp, b"2026-01-02 03:04:05.60", r#""2026-01-02T03:04:05.60Z""#),
            (Kind::Geometry, b"\xe6\x10\0\0\x01", r#"{"wkb":"AQ==","srid":4326}"#),
            (Kind::Inet, b"\x0a\0\0\0", r#""10.0.0.0""#),
            (Kind::Uuid, &[0xab; 16], r#""abababab-abab-abab-abab-abababababab""#),
        ];
        for (kind, value, json) in cases {
            let mut row = Row::new(Envelope::Debezium);
            kind.write(value, &mut row).unwrap();
            assert_eq!(row.get(0), Some(json));
        }
    }
}
