//! Decodes the event that describes the columns of a table before its rows.

use std::collections::HashMap;

use super::cursor::{Cursor, Decoded, malformed};
use super::layout::Layout;
use crate::charset::Charset;
use crate::column::{Column, Kind, TableName, unsupported};

const COLUMNS_MAX: usize = 4096 + 64;
const NO_METADATA: &str =
    "the binlog has no column names, because `binlog_row_metadata` was not FULL";

// The numbers of the optional fields.
const SIGNEDNESS: u8 = 1;
const DEFAULT_CHARSET: u8 = 2;
const NAMES: u8 = 4;
const SET_LABELS: u8 = 5;
const ENUM_LABELS: u8 = 6;
const KEY: u8 = 8;
const KEY_WITH_PREFIXES: u8 = 9;
const DEFAULT_LABEL_CHARSET: u8 = 10;

/// What differs between servers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Dialect {
    pub is_mariadb: bool,
    /// The name of the character set of each collation.
    pub charsets: HashMap<usize, String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TableMap {
    /// The columns of a row image, each with whether users can see it.
    pub layouts: Vec<(Layout, bool)>,
    /// The columns that users can see.
    pub columns: Vec<Column>,
    /// The primary key, as indexes into `columns`.
    pub key: Vec<usize>,
}

/// Returns the number by which row events refer to the table, its name, and the input of [`TableMap::parse`].
pub(crate) fn head(event: &[u8]) -> Decoded<(u64, TableName, &[u8])> {
    let mut input = Cursor(event);
    let id = input.little(6)?;
    input.take(2)?;
    let mut name = || -> Decoded<String> {
        let name = String::from_utf8_lossy(input.prefixed(1)?).into_owned();
        input.take(1).map(|_| name)
    };
    let name = TableName { database: name()?, table: name()? };
    Ok((id, name, input.0))
}

impl TableMap {
    pub(crate) fn parse(body: &[u8], dialect: &Dialect) -> Decoded<Self> {
        let mut input = Cursor(body);
        let (types, metadata) = (input.counted()?, Cursor(input.counted()?));
        if types.is_empty() || types.len() > COLUMNS_MAX {
            return Err(malformed());
        }
        input.take(types.len().div_ceil(8))?;
        let mut fields = HashMap::new();
        while !input.is_empty() {
            fields.insert(input.byte()?, Cursor(input.counted()?));
        }
        let field = |number: u8| fields.get(&number).copied().unwrap_or(Cursor(&[]));
        let mut names = *fields.get(&NAMES).ok_or(NO_METADATA)?;
        let mut reader = ColumnReader {
            dialect,
            metadata,
            signs: field(SIGNEDNESS).0,
            numbers: 0,
            texts: Collations::new(field(DEFAULT_CHARSET), field(DEFAULT_CHARSET + 1))?,
            labels: Collations::new(
                field(DEFAULT_LABEL_CHARSET),
                field(DEFAULT_LABEL_CHARSET + 1),
            )?,
            enums: field(ENUM_LABELS),
            sets: field(SET_LABELS),
        };
        let mut map = Self { layouts: Vec::new(), columns: Vec::new(), key: Vec::new() };
        for column_type in types {
            let name = String::from_utf8_lossy(names.counted()?).into_owned();
            let (layout, kind) =
                reader.next(*column_type).map_err(|why| format!("column `{name}`: {why}"))?;
            // The servers add such columns for long unique keys and for indexes on expressions.
            let hidden = if dialect.is_mariadb { "DB_ROW_HASH_" } else { "!hidden!" };
            let is_visible = !name.starts_with(hidden);
            let type_name = type_name(*column_type, &layout, kind);
            map.layouts.push((layout, is_visible));
            map.columns.extend(is_visible.then_some(Column { name, kind, type_name }));
        }
        for (mut key, has_prefixes) in [(field(KEY), false), (field(KEY_WITH_PREFIXES), true)] {
            while !key.is_empty() {
                if map.key.len() == map.columns.len() {
                    return Err(malformed());
                }
                let index = key.count()?;
                map.layouts
                    .get(index)
                    .filter(|(_, is_visible)| *is_visible)
                    .ok_or_else(malformed)?;
                map.key.push(map.layouts[..index].iter().filter(|(_, it)| *it).count());
                if has_prefixes {
                    key.count()?;
                }
            }
        }
        Ok(map)
    }
}

/// The collations of successive columns: either a default with exceptions, or a list.
struct Collations<'a> {
    default: Option<usize>,
    exceptions: HashMap<usize, usize>,
    list: Cursor<'a>,
    index: usize,
}

impl<'a> Collations<'a> {
    fn new(mut defaults: Cursor<'_>, list: Cursor<'a>) -> Decoded<Self> {
        let default = if defaults.is_empty() { None } else { Some(defaults.count()?) };
        let mut exceptions = HashMap::new();
        while !defaults.is_empty() {
            exceptions.insert(defaults.count()?, defaults.count()?);
        }
        Ok(Self { default, exceptions, list, index: 0 })
    }

    fn next<'d>(&mut self, dialect: &'d Dialect) -> Decoded<&'d str> {
        let collation = match self.default {
            Some(default) => self.exceptions.get(&self.index).copied().unwrap_or(default),
            None => self.list.count()?,
        };
        self.index += 1;
        let name = dialect.charsets.get(&collation).map(String::as_str);
        name.ok_or_else(|| format!("the server does not list the collation {collation}"))
    }
}

/// Each optional field lists only the columns of some types, so all fields are read in step.
struct ColumnReader<'a> {
    dialect: &'a Dialect,
    metadata: Cursor<'a>,
    signs: &'a [u8],
    numbers: usize,
    texts: Collations<'a>,
    labels: Collations<'a>,
    enums: Cursor<'a>,
    sets: Cursor<'a>,
}

impl ColumnReader<'_> {
    fn next(&mut self, column_type: u8) -> Decoded<(Layout, Kind)> {
        let is_unsigned = matches!(column_type, 1..=5 | 8 | 9 | 13 | 246) && self.is_unsigned()?;
        let integer = |bytes| {
            let layout = if is_unsigned { Layout::Unsigned(bytes) } else { Layout::Signed(bytes) };
            (layout, Kind::Integer)
        };
        Ok(match column_type {
            1 => integer(1),
            2 => integer(2),
            9 => integer(3),
            3 => integer(4),
            8 => integer(8),
            13 => (Layout::Year, Kind::Integer),
            4 => self.metadata.byte().map(|_| (Layout::Float, Kind::Float))?,
            5 => self.metadata.byte().map(|_| (Layout::Double, Kind::Double))?,
            246 => {
                let (precision, scale) = (self.metadata.byte()?, self.metadata.byte()?);
                (Layout::Decimal { precision, scale }, Kind::Decimal)
            }
            16 => {
                let bits = usize::from(self.at_most(7)?) + 8 * usize::from(self.at_most(8)?);
                (Layout::Bits(bits.div_ceil(8)), if bits == 1 { Kind::Flag } else { Kind::Bits })
            }
            10 => (Layout::Date, Kind::Date),
            17 => (Layout::Timestamp(self.at_most(6)?), Kind::Timestamp),
            18 => (Layout::DateTime(self.at_most(6)?), Kind::DateTime),
            19 => (Layout::Time(self.at_most(6)?), Kind::Time),
            15 => {
                let prefix = if self.metadata.little(2)? > 255 { 2 } else { 1 };
                (Layout::Bytes { prefix, width: 0 }, self.text()?)
            }
            252 => (Layout::Bytes { prefix: self.at_most(4)?.into(), width: 0 }, self.text()?),
            245 => (Layout::Json { prefix: self.at_most(4)?.into() }, Kind::Json),
            255 => {
                if self.dialect.is_mariadb {
                    self.text()?;
                }
                (Layout::Bytes { prefix: self.at_most(4)?.into(), width: 0 }, Kind::Geometry)
            }
            254 => self.fixed()?,
            7 | 11 | 12 => return Err(unsupported("the old storage format of times")),
            140 => (Layout::Compressed { prefix: self.at_most(4)?.into() }, self.text()?),
            141 => {
                let prefix = if self.metadata.little(2)? > 255 { 2 } else { 1 };
                (Layout::Compressed { prefix }, self.text()?)
            }
            other => return Err(unsupported(&format!("the type number {other}"))),
        })
    }

    /// `CHAR`, `BINARY`, `ENUM` or `SET`.
    fn fixed(&mut self) -> Decoded<(Layout, Kind)> {
        let (real_type, length) = (self.metadata.byte()?, usize::from(self.metadata.byte()?));
        if let 247 | 248 = real_type {
            let charset = Charset::named(self.labels.next(self.dialect)?)?;
            let list = if real_type == 247 { &mut self.enums } else { &mut self.sets };
            let labels = (0..list.count()?).map(|_| list.counted().map(<[u8]>::to_vec));
            let labels = labels.collect::<Decoded<_>>()?;
            let layout = match real_type {
                247 => Layout::Enum { bytes: length, labels },
                _ => Layout::Set { bytes: length, labels, comma: charset.comma() },
            };
            return Ok((layout, Kind::Text(charset)));
        }
        // Two bits of a length above 255 are stored, inverted, in the type.
        let length = length | usize::from(!real_type & 0x30) << 4;
        let kind = self.text()?;
        let width = if kind == Kind::Binary { length } else { 0 };
        Ok((Layout::Bytes { prefix: if length > 255 { 2 } else { 1 }, width }, kind))
    }

    fn text(&mut self) -> Decoded<Kind> {
        match self.texts.next(self.dialect)? {
            "binary" => Ok(Kind::Binary),
            name => Charset::named(name).map(Kind::Text),
        }
    }

    fn is_unsigned(&mut self) -> Decoded<bool> {
        let byte = self.signs.get(self.numbers / 8).ok_or_else(malformed)?;
        let is_unsigned = byte & (0x80 >> (self.numbers % 8)) != 0;
        self.numbers += 1;
        Ok(is_unsigned)
    }

    fn at_most(&mut self, limit: u8) -> Decoded<u8> {
        Some(self.metadata.byte()?).filter(|it| *it <= limit).ok_or_else(malformed)
    }
}

/// The name of the type without its length, as in `information_schema`.
fn type_name(column_type: u8, layout: &Layout, kind: Kind) -> String {
    let is_binary = kind == Kind::Binary;
    let size = |bytes| ["", "tiny", "small", "medium", ""].get(bytes).copied().unwrap_or("big");
    let name = match (layout, column_type) {
        (Layout::Signed(bytes), _) => return format!("{}int", size(*bytes)),
        (Layout::Unsigned(bytes), _) => return format!("{}int unsigned", size(*bytes)),
        (Layout::Bytes { prefix, .. }, 252) | (Layout::Compressed { prefix }, 140) => {
            let size = ["", "tiny", "", "medium", "long"][*prefix];
            return format!("{size}{}", if is_binary { "blob" } else { "text" });
        }
        (Layout::Bytes { .. }, 255) => "geometry",
        (Layout::Bytes { .. }, 15) | (Layout::Compressed { .. }, _) if is_binary => "varbinary",
        (Layout::Bytes { .. }, 15) | (Layout::Compressed { .. }, _) => "varchar",
        (Layout::Bytes { .. }, _) if is_binary => "binary",
        (Layout::Bytes { .. }, _) => "char",
        (Layout::Year, _) => "year",
        (Layout::Float, _) => "float",
        (Layout::Double, _) => "double",
        (Layout::Decimal { .. }, _) => "decimal",
        (Layout::Bits(_), _) => "bit",
        (Layout::Date, _) => "date",
        (Layout::Time(_), _) => "time",
        (Layout::DateTime(_), _) => "datetime",
        (Layout::Timestamp(_), _) => "timestamp",
        (Layout::Json { .. }, _) => "json",
        (Layout::Enum { .. }, _) => "enum",
        (Layout::Set { .. }, _) => "set",
    };
    name.to_owned()
}
