//! Decodes the event that describes the columns of a table before its rows.

use std::collections::HashMap;

use super::cursor::{Cursor, Decoded, malformed};
use super::layout::Layout;
use crate::charset::Charset;
use crate::column::{Column, Kind, TableName, unsupported};
use crate::schema::{Definition, Table, excluded_key};

const COLUMNS_MAX: usize = 4096 + 64;
const NO_DEFINITION: &str =
    "the binlog has no column names, and the account cannot see the table; grant SELECT on it";
const OTHER_DEFINITION: &str =
    "the binlog has no column names, and the current columns do not fit its rows";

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

/// What a table map does not say.
pub(crate) struct Hints<'a> {
    /// The current definition. If the map has no names, this must be the one with which the rows were written.
    pub table: Option<&'a Table>,
    /// Whether `table` can have further columns at its end.
    pub is_appended: bool,
    /// Whether `YEAR` has a bit of signedness. MySQL writes it since 8.0.22.
    pub signs_years: bool,
    pub is_excluded: &'a (dyn Fn(&str) -> bool + Sync),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TableMap {
    /// The columns of a row image, each with whether events have it.
    pub layouts: Vec<(Layout, bool)>,
    /// The columns that events have.
    pub columns: Vec<Column>,
    /// For each of them, the part of its type in parentheses.
    pub sizes: Vec<String>,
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

type Fields<'a> = HashMap<u8, Cursor<'a>>;

/// Whether the server has logged the names of the columns, and with them everything else that rows need.
pub(crate) fn has_names(body: &[u8]) -> bool {
    split(body).is_ok_and(|(.., fields)| fields.contains_key(&NAMES))
}

/// The types of the columns, their metadata, and the optional fields.
fn split(body: &[u8]) -> Decoded<(&[u8], Cursor<'_>, Fields<'_>)> {
    let mut input = Cursor(body);
    let types = input.counted()?;
    let metadata = Cursor(input.counted()?);
    if types.is_empty() || types.len() > COLUMNS_MAX {
        return Err(malformed());
    }
    input.take(types.len().div_ceil(8))?;
    let mut fields = HashMap::new();
    while !input.is_empty() {
        fields.insert(input.byte()?, Cursor(input.counted()?));
    }
    Ok((types, metadata, fields))
}

impl Hints<'_> {
    pub(crate) const NONE: Self =
        Self { table: None, is_appended: false, signs_years: true, is_excluded: &|_| false };

    /// The definition for a map without names, which has `count` columns.
    fn definition(&self, count: usize) -> Decoded<&Table> {
        let table = self.table.ok_or(NO_DEFINITION)?;
        let visible = table.columns.len();
        let fits = count <= visible + table.hidden && (count >= visible || self.is_appended);
        fits.then_some(table).ok_or_else(|| OTHER_DEFINITION.to_owned())
    }

    /// The servers add columns for long unique keys and for indexes on expressions. Early releases of MySQL 8.0 gave them
    /// a hash as their name.
    fn is_hidden(&self, name: &str, dialect: &Dialect) -> bool {
        let is_hash = name.len() == 32 && name.bytes().all(|it| it.is_ascii_hexdigit());
        let is_suspect = match dialect.is_mariadb {
            true => name.starts_with("DB_ROW_HASH_"),
            false => is_hash || name.starts_with("!hidden!"),
        };
        is_suspect && self.table.and_then(|it| it.column(name)).is_none()
    }
}

impl TableMap {
    pub(crate) fn parse(body: &[u8], dialect: &Dialect, hints: &Hints<'_>) -> Decoded<Self> {
        let (types, metadata, fields) = split(body)?;
        let field = |number: u8| fields.get(&number).copied().unwrap_or(Cursor(&[]));
        let table =
            (!fields.contains_key(&NAMES)).then(|| hints.definition(types.len())).transpose()?;
        let hidden = Definition::default();
        let mut reader = ColumnReader {
            dialect,
            metadata,
            signs_years: hints.signs_years,
            signs: field(SIGNEDNESS).0,
            numbers: 0,
            texts: Collations::new(field(DEFAULT_CHARSET), field(DEFAULT_CHARSET + 1))?,
            labels: Collations::new(
                field(DEFAULT_LABEL_CHARSET),
                field(DEFAULT_LABEL_CHARSET + 1),
            )?,
            enums: field(ENUM_LABELS),
            sets: field(SET_LABELS),
            definition: None,
            is_visible: true,
            size: String::new(),
        };
        let mut map = Self::default();
        let mut logged_names = field(NAMES);
        let mut names = Vec::new();
        for (index, column_type) in types.iter().enumerate() {
            reader.definition = table.map(|it| it.columns.get(index).unwrap_or(&hidden));
            let name = match reader.definition {
                Some(definition) => definition.name.clone(),
                None => String::from_utf8_lossy(logged_names.counted()?).into_owned(),
            };
            reader.is_visible =
                !(name.is_empty() || hints.is_hidden(&name, dialect) || (hints.is_excluded)(&name));
            let (layout, kind) =
                reader.next(*column_type).map_err(|why| format!("column `{name}`: {why}"))?;
            let size = std::mem::take(&mut reader.size);
            if reader.is_visible {
                let logged = Column {
                    name: name.clone(),
                    kind,
                    type_name: type_name(*column_type, &layout, kind),
                };
                // MariaDB logs `UUID`, `INET4` and `INET6` as `BINARY`.
                let current = hints.table.and_then(|it| it.column(&name)?.column().ok());
                let (column, size) = match current {
                    Some(it)
                        if matches!(it.kind, Kind::Uuid | Kind::Inet)
                            && matches!(layout, Layout::Bytes { width: 4 | 16, .. }) =>
                    {
                        (it, String::new())
                    }
                    Some(it) if table.is_some() && it.type_name != logged.type_name => {
                        return Err(OTHER_DEFINITION.to_owned());
                    }
                    _ => (logged, size),
                };
                map.columns.push(column);
                map.sizes.push(size);
            }
            map.layouts.push((layout, reader.is_visible));
            names.push(name);
        }
        let key = table.map_or_else(|| logged_key(&fields, &names), |it| Ok(it.key.clone()))?;
        for name in key {
            let place = map.columns.iter().position(|it| it.name == name);
            let why = || if (hints.is_excluded)(&name) { excluded_key(&name) } else { malformed() };
            map.key.push(place.filter(|_| map.key.len() < map.columns.len()).ok_or_else(why)?);
        }
        Ok(map)
    }
}

fn logged_key(fields: &Fields<'_>, names: &[String]) -> Decoded<Vec<String>> {
    let mut key = Vec::new();
    for (field, has_prefixes) in [(KEY, false), (KEY_WITH_PREFIXES, true)] {
        let mut input = fields.get(&field).copied().unwrap_or(Cursor(&[]));
        while !input.is_empty() {
            key.push(
                names
                    .get(input.count()?)
                    .filter(|_| key.len() < names.len())
                    .ok_or_else(malformed)?
                    .clone(),
            );
            if has_prefixes {
                input.count()?;
            }
        }
    }
    Ok(key)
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
    signs_years: bool,
    /// The definition of the current column, if it replaces the optional fields.
    definition: Option<&'a Definition>,
    /// If events lack the current column, only the length of its values matters.
    is_visible: bool,
    size: String,
}

impl ColumnReader<'_> {
    fn next(&mut self, column_type: u8) -> Decoded<(Layout, Kind)> {
        let has_sign =
            matches!(column_type, 1..=5 | 8 | 9 | 246) || column_type == 13 && self.signs_years;
        let is_unsigned = has_sign && self.is_unsigned()?;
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
                let precision = self.metadata.byte()?;
                let scale = self.metadata.byte()?;
                self.size = format!("({precision},{scale})");
                (Layout::Decimal { precision, scale }, Kind::Decimal)
            }
            16 => {
                let bits = usize::from(self.at_most(7)?) + 8 * usize::from(self.at_most(8)?);
                self.size = format!("({bits})");
                (Layout::Bits(bits.div_ceil(8)), if bits == 1 { Kind::Flag } else { Kind::Bits })
            }
            10 => (Layout::Date, Kind::Date),
            17 => (Layout::Timestamp(self.digits()?), Kind::Timestamp),
            18 => (Layout::DateTime(self.digits()?), Kind::DateTime),
            19 => (Layout::Time(self.digits()?), Kind::Time),
            15 | 141 => {
                let length = self.metadata.little(2)? as usize;
                let prefix = if length > 255 { 2 } else { 1 };
                let layout = if column_type == 15 {
                    Layout::Bytes { prefix, width: 0 }
                } else {
                    Layout::Compressed { prefix }
                };
                (layout, self.text(Some(length))?)
            }
            252 => (Layout::Bytes { prefix: self.at_most(4)?.into(), width: 0 }, self.text(None)?),
            245 => (Layout::Json { prefix: self.at_most(4)?.into() }, Kind::Json),
            255 => {
                if self.dialect.is_mariadb {
                    self.text(None)?;
                }
                (Layout::Bytes { prefix: self.at_most(4)?.into(), width: 0 }, Kind::Geometry)
            }
            254 => self.fixed()?,
            20 if !self.is_visible => self.array()?,
            // In MariaDB, the length of these types depends on details that the binlog lacks.
            7 | 11 | 12 if !self.is_visible && !self.dialect.is_mariadb => {
                integer(if column_type == 7 {
                    4
                } else if column_type == 11 {
                    3
                } else {
                    8
                })
            }
            7 | 11 | 12 => return Err(unsupported("the old storage format of times")),
            140 => (Layout::Compressed { prefix: self.at_most(4)?.into() }, self.text(None)?),
            other => return Err(unsupported(&format!("the type number {other}"))),
        })
    }

    /// `CHAR`, `BINARY`, `ENUM` or `SET`.
    fn fixed(&mut self) -> Decoded<(Layout, Kind)> {
        let real_type = self.metadata.byte()?;
        let length = usize::from(self.metadata.byte()?);
        if let 247 | 248 = real_type {
            let (charset, labels) = self.labels(real_type == 247)?;
            let layout = match real_type {
                247 => Layout::Enum { bytes: length, labels },
                _ => Layout::Set { bytes: length, labels, comma: charset.comma() },
            };
            return Ok((layout, Kind::Text(charset)));
        }
        // Two bits of a length above 255 are stored, inverted, in the type.
        let length = length | usize::from(!real_type & 0x30) << 4;
        let kind = self.text(Some(length))?;
        let width = if kind == Kind::Binary { length } else { 0 };
        Ok((Layout::Bytes { prefix: if length > 255 { 2 } else { 1 }, width }, kind))
    }

    fn labels(&mut self, is_enum: bool) -> Decoded<(Charset, Vec<Vec<u8>>)> {
        if let Some(definition) = self.definition {
            let labels = definition.labels();
            let is_wide = matches!(
                definition.charset.as_str(),
                "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030"
            );
            if self.is_visible && is_wide && labels.iter().any(|it| it.contains('?')) {
                return Err("the binlog has no labels, and the server lists one with `?`, which can stand for another character".to_owned());
            }
            return Ok((
                Charset::named("utf8mb4")?,
                labels.into_iter().map(String::into_bytes).collect(),
            ));
        }
        let charset = self.labels.next(self.dialect)?;
        let charset = Charset::named(if self.is_visible { charset } else { "binary" })?;
        let list = if is_enum { &mut self.enums } else { &mut self.sets };
        let labels = (0..list.count()?).map(|_| list.counted().map(<[u8]>::to_vec));
        Ok((charset, labels.collect::<Decoded<_>>()?))
    }

    /// The hidden column of a multi-valued index. Its metadata is the type of the elements, and their metadata.
    fn array(&mut self) -> Decoded<(Layout, Kind)> {
        let length = match self.metadata.byte()? {
            15 => 3,
            246 => 2,
            17..=19 => 1,
            _ => 0,
        };
        self.metadata.take(length).map(|_| (Layout::Bytes { prefix: 4, width: 0 }, Kind::Binary))
    }

    /// `bytes` is the limit of a type that has a length.
    fn text(&mut self, bytes: Option<usize>) -> Decoded<Kind> {
        let charset = match self.definition {
            Some(definition) => definition.charset.as_str(),
            None => self.texts.next(self.dialect)?,
        };
        let unit = match charset {
            "utf8mb4" => 4,
            "utf8mb3" | "utf8" => 3,
            _ => 1,
        };
        self.size = bytes.map(|it| format!("({})", it / unit)).unwrap_or_default();
        match charset {
            name if self.is_visible && !matches!(name, "" | "binary") => {
                Charset::named(name).map(Kind::Text)
            }
            _ => Ok(Kind::Binary),
        }
    }

    fn digits(&mut self) -> Decoded<u8> {
        self.at_most(6).inspect(|digits| self.size = format!("({digits})"))
    }

    fn is_unsigned(&mut self) -> Decoded<bool> {
        if let Some(definition) = self.definition {
            return Ok(definition.column_type.contains("unsigned"));
        }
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
