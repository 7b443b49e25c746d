//! The column types of PostgreSQL and MySQL in one form: which type holds another, and which values a type would alter.

use connector::{ColumnKind, ColumnShape};

/// A longer text or byte string gets a type without a limit.
const LENGTH_MAX: u32 = 16_000;
/// The types of PostgreSQL that need no extension, and that a copy in PostgreSQL keeps.
const KEPT: &str = "json,jsonb,uuid,xml,inet,cidr,macaddr,macaddr8,bit varying,time with time zone,tsvector,tsquery,\
    point,line,lseg,box,path,polygon,circle,int4range,int8range,numrange,daterange,tsrange,tstzrange";
const TEXT: SqlType = SqlType::Text { length: None, is_padded: false };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    Postgres,
    /// MySQL or MariaDB.
    MySql,
}

/// A parsed type. Only the labels of an enum are text from outside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SqlType {
    Boolean,
    Integer {
        bits: i32,
        is_unsigned: bool,
    },
    /// The numbers of digits before and behind the point, if they are limited.
    Decimal(Option<(i32, i32)>),
    Float {
        is_double: bool,
    },
    Bits(u32),
    Date,
    /// A time of day. This type and the next two have their number of fractional digits.
    Time(u32),
    /// MySQL's `TIME`, which can be negative or exceed a day.
    Duration(u32),
    Interval(u32),
    Timestamp {
        fraction: u32,
        has_zone: bool,
    },
    Text {
        length: Option<u32>,
        is_padded: bool,
    },
    Bytes(Option<u32>),
    Labels {
        is_set: bool,
        labels: Vec<String>,
    },
    Array(Box<Self>),
    /// Another built-in type.
    Named(&'static str),
    Unknown,
}

impl Engine {
    /// Reads [`connector::Shape::engine`].
    pub(crate) fn named(name: &str) -> Self {
        if name == "postgresql" { Self::Postgres } else { Self::MySql }
    }
}

impl SqlType {
    pub fn of(engine: Engine, column: &ColumnShape) -> Self {
        // A domain has an unknown name, and the values of its base type.
        match (Self::parse(engine, &column.type_name), column.kind) {
            (Self::Unknown, ColumnKind::Bytes) => Self::Bytes(None),
            (Self::Unknown, ColumnKind::Boolean) => Self::Boolean,
            (parsed, _) => parsed,
        }
    }

    pub fn parse(engine: Engine, name: &str) -> Self {
        if name.ends_with("[]") {
            return match Self::parse(engine, name.trim_end_matches("[]")) {
                // Semicolons separate its elements, so events have such an array as text.
                Self::Named("box") => Self::Unknown,
                element => Self::Array(element.into()),
            };
        }
        let parts = name.split_once('(').and_then(|(head, it)| Some((head, it.rsplit_once(')')?)));
        let (head, (arguments, tail)) = parts.unwrap_or((name, ("", "")));
        let words = format!("{head} {tail}").to_ascii_lowercase();
        let is_unsigned = words.contains(" unsigned");
        let words = words.split_whitespace().take_while(|it| !it.starts_with("/*"));
        let base: Vec<&str> = words.filter(|it| !matches!(*it, "unsigned" | "zerofill")).collect();
        let numbers: Vec<i32> =
            arguments.split(',').map_while(|it| it.trim().parse().ok()).collect();
        let length = numbers.first().and_then(|it| u32::try_from(*it).ok());
        let is_mysql = engine == Engine::MySql;
        let fraction = length.unwrap_or(if is_mysql { 0 } else { 6 }).min(6);
        let integer = |bits| Self::Integer { bits, is_unsigned };
        let text = |length| Self::Text { length, is_padded: false };
        match (base.join(" ").as_str(), is_mysql) {
            ("boolean" | "bool", _) => Self::Boolean,
            ("tinyint", true) => integer(8),
            ("smallint", _) | ("year", true) => integer(16),
            ("mediumint", true) => integer(24),
            ("int" | "integer", _) => integer(32),
            ("bigint", _) => integer(64),
            ("oid", false) => Self::Integer { bits: 32, is_unsigned: true },
            ("numeric" | "decimal", _) => Self::Decimal(length.map(|precision| {
                let scale = numbers.get(1).map_or(0, |it| *it.clamp(&-1000, &1000));
                (precision.clamp(1, 1000) as i32 - scale, scale)
            })),
            ("money", false) => Self::Decimal(Some((17, 2))),
            ("real", false) | ("float", true) => Self::Float { is_double: false },
            ("double precision", false) | ("double", true) => Self::Float { is_double: true },
            ("bit", _) => Self::Bits(length.unwrap_or(1)),
            ("date", _) => Self::Date,
            ("time", true) => Self::Duration(fraction),
            ("time" | "time without time zone", false) => Self::Time(fraction),
            ("interval" | "interval day to second", false) => Self::Interval(fraction),
            ("datetime", true) | ("timestamp" | "timestamp without time zone", false) => {
                Self::Timestamp { fraction, has_zone: false }
            }
            ("timestamp", true) | ("timestamptz" | "timestamp with time zone", false) => {
                Self::Timestamp { fraction, has_zone: true }
            }
            ("char" | "character", _) => Self::Text { length, is_padded: length.is_some() },
            ("varchar" | "character varying", _) => text(length),
            ("name", false) => text(Some(63)),
            ("tinytext", true) => text(Some(0xff)),
            ("text", true) => text(Some(0xffff)),
            ("mediumtext", true) => text(Some(0xff_ffff)),
            ("longtext", true) | ("text", false) => TEXT,
            ("binary" | "varbinary", true) => Self::Bytes(length),
            ("tinyblob", true) => Self::Bytes(Some(0xff)),
            ("blob", true) => Self::Bytes(Some(0xffff)),
            ("mediumblob", true) => Self::Bytes(Some(0xff_ffff)),
            ("longblob", true) | ("bytea", false) => Self::Bytes(None),
            (kind @ ("enum" | "set"), _) => {
                Self::Labels { is_set: kind == "set", labels: labels(arguments) }
            }
            (name, true)
                if ["geom", "point", "linestring", "polygon"]
                    .iter()
                    .any(|it| name.contains(it)) =>
            {
                Self::Named("geometry")
            }
            (name, _) => KEPT.split(',').find(|it| *it == name).map_or(Self::Unknown, Self::Named),
        }
    }

    pub(crate) fn holds(&self, other: &Self) -> bool {
        self.widened(other).as_ref() == Some(self)
    }

    /// The smallest form of this type that also holds the values of `other`, or `None` if the types are incompatible.
    /// If only the values can tell, as for text in a `uuid` column, the type stays, and a write refuses the wrong ones.
    pub(crate) fn widened(&self, other: &Self) -> Option<Self> {
        let longer = |a: &Option<u32>, b: &Option<u32>| a.zip(*b).map(|(a, b)| a.max(b));
        Some(match (self, other) {
            (
                Self::Integer { bits: a, is_unsigned: x },
                Self::Integer { bits: b, is_unsigned: y },
            ) => {
                let sign = |is_unsigned: &bool| i32::from(*is_unsigned && x != y);
                integer((a + sign(x)).max(b + sign(y)), *x && *y, &[8, 16, 24, 32, 64])
            }
            (Self::Integer { .. } | Self::Decimal(_), Self::Integer { .. } | Self::Decimal(_)) => {
                let digits = self.digits().zip(other.digits());
                Self::Decimal(digits.map(|(a, b)| (a.0.max(b.0), a.1.max(b.1))))
            }
            (Self::Float { is_double: a }, Self::Float { is_double: b }) => {
                Self::Float { is_double: *a || *b }
            }
            (Self::Time(a), Self::Time(b) | Self::Duration(b)) => Self::Time(*a.max(b)),
            (Self::Duration(a), Self::Time(b) | Self::Duration(b)) => Self::Duration(*a.max(b)),
            (Self::Interval(a), Self::Duration(b) | Self::Interval(b)) => Self::Interval(*a.max(b)),
            (Self::Timestamp { fraction: a, has_zone }, Self::Timestamp { fraction: b, .. }) => {
                Self::Timestamp { fraction: *a.max(b), has_zone: *has_zone }
            }
            (Self::Text { length: a, is_padded: x }, Self::Text { length: b, is_padded: y }) => {
                Self::Text { length: longer(a, b), is_padded: *x && *y }
            }
            (Self::Bytes(a), Self::Bytes(b)) => Self::Bytes(longer(a, b)),
            (Self::Labels { is_set, labels }, Self::Labels { labels: more, .. }) => {
                let new = more.iter().filter(|it| !labels.contains(it));
                Self::Labels {
                    is_set: *is_set,
                    labels: labels.iter().chain(new).cloned().collect(),
                }
            }
            (Self::Array(a), Self::Array(b)) => Self::Array(a.widened(b)?.into()),
            (Self::Bits(a), Self::Bits(b)) if a >= b => self.clone(),
            (Self::Text { .. }, Self::Bytes(_)) => return None,
            (Self::Text { .. } | Self::Unknown, _)
            | (_, Self::Unknown)
            | (Self::Labels { .. } | Self::Named(_), Self::Text { .. })
            | (Self::Named("json" | "jsonb"), Self::Array(_) | Self::Named(_))
            | (Self::Array(_), Self::Named("json"))
            | (Self::Integer { .. } | Self::Bits(_), Self::Boolean)
            | (Self::Integer { .. } | Self::Named("bit varying"), Self::Bits(_))
            | (Self::Boolean, Self::Integer { bits: 8, .. } | Self::Bits(1))
            | (Self::Float { .. }, Self::Integer { .. } | Self::Decimal(_))
            | (Self::Timestamp { .. }, Self::Date) => self.clone(),
            _ => return (self == other).then(|| self.clone()),
        })
    }

    /// Whether both types are forms of one type, such as two lengths of a text.
    pub(crate) fn is_related(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Integer { .. } | Self::Decimal(_), Self::Integer { .. } | Self::Decimal(_))
            | (Self::Float { .. }, Self::Float { .. })
            | (Self::Time(_), Self::Time(_))
            | (Self::Duration(_), Self::Duration(_))
            | (Self::Interval(_), Self::Interval(_))
            | (Self::Timestamp { .. }, Self::Timestamp { .. })
            | (Self::Text { .. }, Self::Text { .. })
            | (Self::Bytes(_), Self::Bytes(_)) => true,
            (Self::Array(a), Self::Array(b)) => a.is_related(b),
            _ => false,
        }
    }

    /// A type that certainly holds all values of both types, if there is one.
    pub(crate) fn common(&self, other: &Self) -> Option<Self> {
        if self.is_related(other) {
            return self.widened(other);
        }

        let holder = |wide: &Self, narrow: &Self| match (wide, narrow) {
            (_, Self::Bytes(_) | Self::Bits(_) | Self::Named("geometry") | Self::Unknown) => None,
            (Self::Text { .. }, _) => {
                wide.widened(&Self::Text { length: narrow.text_length(), is_padded: false })
            }
            (Self::Timestamp { .. }, Self::Date) | (Self::Integer { .. }, Self::Boolean) => {
                Some(wide.clone())
            }
            (Self::Float { .. }, Self::Integer { .. } | Self::Decimal(_)) => {
                let (whole, scale) = narrow.digits()?;
                (whole + scale <= f64::DIGITS as i32).then_some(Self::Float { is_double: true })
            }
            _ => None,
        };
        holder(self, other).or_else(|| holder(other, self))
    }

    /// Whether both servers can cast a column of this type to the other type, at least if its values fit.
    pub(crate) fn can_become(&self, other: &Self) -> bool {
        let is_number =
            |it: &Self| matches!(it, Self::Integer { .. } | Self::Decimal(_) | Self::Float { .. });
        is_number(self) && is_number(other) || self.common(other).as_ref() == Some(other)
    }

    /// The length of the longest value as text, if there is a limit.
    fn text_length(&self) -> Option<u32> {
        match self {
            Self::Boolean => Some(5),
            Self::Float { .. }
            | Self::Date
            | Self::Time(_)
            | Self::Duration(_)
            | Self::Timestamp { .. }
            | Self::Named("uuid") => Some(36),
            // A sign, a leading zero and a point.
            _ => self.digits().map(|(whole, scale)| (whole.max(0) + scale.max(0) + 3) as u32),
        }
    }

    /// The type in which a server of the engine `to` keeps the values of this type of the engine `from`.
    pub(crate) fn stored(&self, from: Engine, to: Engine) -> Self {
        let limited = |length: &Option<u32>| length.filter(|it| (1..=LENGTH_MAX).contains(it));
        match (self, to) {
            (Self::Boolean, Engine::MySql) => Self::Integer { bits: 8, is_unsigned: false },
            (Self::Integer { bits, is_unsigned }, Engine::Postgres) => {
                integer(bits + i32::from(*is_unsigned), false, &[16, 32, 64])
            }
            (Self::Decimal(digits), _) => match (digits.map(|it| (it.0.max(0), it.1.max(0))), to) {
                (Some((whole, scale)), Engine::MySql) if whole + scale <= 65 && scale <= 30 => {
                    Self::Decimal(Some((whole, scale)))
                }
                (_, Engine::MySql) => TEXT,
                (digits, Engine::Postgres) => {
                    Self::Decimal(digits.filter(|it| it.0 + it.1 <= 1000))
                }
            },
            (Self::Time(fraction), Engine::MySql) => Self::Duration(*fraction),
            (Self::Duration(_), Engine::Postgres) => TEXT,
            // MySQL's `TIMESTAMP` ends in 2038.
            (Self::Timestamp { fraction, .. }, Engine::MySql) if from != to => {
                Self::Timestamp { fraction: *fraction, has_zone: false }
            }
            (Self::Text { length, is_padded }, _) => {
                let length = limited(length);
                Self::Text { length, is_padded: *is_padded && from == to && length.is_some() }
            }
            (Self::Bytes(length), _) => {
                Self::Bytes(limited(length).filter(|_| to == Engine::MySql))
            }
            (Self::Array(element), Engine::Postgres) => {
                Self::Array(element.stored(from, to).into())
            }
            (Self::Named("uuid"), Engine::MySql) => {
                Self::Text { length: Some(36), is_padded: false }
            }
            (Self::Named("json"), Engine::Postgres) if from != to => Self::Named("jsonb"),
            (Self::Named("uuid"), Engine::Postgres) => self.clone(),
            // MySQL's `JSON` would round the long numbers of PostgreSQL.
            (Self::Named(_), _) if from != to => TEXT,
            (Self::Bits(65..) | Self::Interval(_) | Self::Array(_), Engine::MySql)
            | (Self::Labels { .. } | Self::Unknown, _) => TEXT,
            _ => self.clone(),
        }
    }

    /// The type as a statement has it. Labels are quoted for MySQL.
    pub fn name(&self, engine: Engine) -> String {
        let is_mysql = engine == Engine::MySql;
        let either =
            |postgres: &str, mysql: &str| if is_mysql { mysql } else { postgres }.to_owned();
        match self {
            Self::Boolean => "boolean".to_owned(),
            Self::Integer { bits, is_unsigned } => {
                let names = [(8, "tinyint"), (16, "smallint"), (24, "mediumint"), (32, "integer")];
                let name = names.iter().find(|it| it.0 == *bits).map_or("bigint", |it| it.1);
                [name, if *is_unsigned { " unsigned" } else { "" }].concat()
            }
            Self::Decimal(Some((whole, scale))) => format!("numeric({},{scale})", whole + scale),
            Self::Decimal(None) => "numeric".to_owned(),
            Self::Float { is_double: false } => either("real", "float"),
            Self::Float { is_double: true } => either("double precision", "double"),
            Self::Bits(count) => format!("bit({count})"),
            Self::Date => "date".to_owned(),
            Self::Time(fraction) | Self::Duration(fraction) => format!("time({fraction})"),
            Self::Interval(fraction) => format!("interval({fraction})"),
            Self::Timestamp { fraction, has_zone: false } => {
                format!("{}({fraction})", either("timestamp", "datetime"))
            }
            Self::Timestamp { fraction, has_zone: true } => {
                format!("{}({fraction})", either("timestamptz", "timestamp"))
            }
            Self::Text { length: Some(length), is_padded: true } => format!("char({length})"),
            Self::Text { length: Some(length), .. } => format!("varchar({length})"),
            Self::Text { .. } | Self::Unknown => either("text", "longtext"),
            Self::Bytes(Some(length)) => format!("varbinary({length})"),
            Self::Bytes(None) => either("bytea", "longblob"),
            Self::Labels { is_set, labels } => {
                let quoted =
                    |it: &String| format!("'{}'", it.replace('\\', "\\\\").replace('\'', "''"));
                let labels: Vec<String> = labels.iter().map(quoted).collect();
                format!("{}({})", if *is_set { "set" } else { "enum" }, labels.join(","))
            }
            Self::Array(element) => element.name(engine) + "[]",
            Self::Named(name) => (*name).to_owned(),
        }
    }

    /// Whether a column of this type would round or cut a value without an error.
    pub fn alters(&self, text: &str) -> bool {
        match self {
            Self::Decimal(Some((_, scale))) => {
                significant(text).is_some_and(|(_, last)| last < -i64::from(*scale))
            }
            Self::Float { is_double: false } => is_rounded::<f32>(text, f32::DIGITS),
            Self::Float { is_double: true } => is_rounded::<f64>(text, f64::DIGITS),
            Self::Date => text.split_once(['T', ' ']).is_some_and(|(_, time)| {
                time.contains(':') && time.contains(|it| matches!(it, '1'..='9'))
            }),
            Self::Time(fraction) | Self::Interval(fraction) | Self::Timestamp { fraction, .. } => {
                let digits = text.split_once('.').map_or("", |it| it.1).bytes();
                digits.take_while(u8::is_ascii_digit).skip(*fraction as usize).any(|it| it != b'0')
            }
            // The server reports any other surplus than spaces.
            Self::Text { length: Some(length), is_padded: false } => {
                text.len() > *length as usize && text.chars().count() > *length as usize
            }
            Self::Array(element) if !matches!(**element, Self::Text { .. }) => {
                text.split(['{', '}', ',', '"']).any(|it| element.alters(it))
            }
            _ => false,
        }
    }

    fn digits(&self) -> Option<(i32, i32)> {
        match self {
            Self::Integer { bits, is_unsigned } => {
                Some(((1_u128 << (bits - i32::from(!is_unsigned))).ilog10() as i32 + 1, 0))
            }
            Self::Decimal(digits) => *digits,
            _ => None,
        }
    }
}

fn integer(bits: i32, is_unsigned: bool, sizes: &[i32]) -> SqlType {
    let size = sizes.iter().find(|size| **size >= bits);
    size.map_or(SqlType::Decimal(Some((20, 0))), |&bits| SqlType::Integer { bits, is_unsigned })
}

/// Reads a list such as `'a','it''s'`.
fn labels(list: &str) -> Vec<String> {
    let mut labels = Vec::new();
    let mut characters = list.chars().peekable();
    while characters.any(|it| it == '\'') {
        let mut label = String::new();
        while let Some(character) = characters.next() {
            label.push(match character {
                '\'' if characters.next_if_eq(&'\'').is_none() => break,
                '\\' => match characters.next() {
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('0') => '\0',
                    other => other.unwrap_or('\\'),
                },
                other => other,
            });
        }
        labels.push(label);
    }
    labels
}

/// The digits of a number without zeros at either end, and the power of ten of the last one. Zero has none.
fn significant(number: &str) -> Option<(String, i64)> {
    let number = number.trim();
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let mantissa = mantissa.trim_start_matches(['-', '+']);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let digits = all.trim_end_matches('0');
    let last = i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - digits.len() as i64;
    let is_number = !digits.is_empty() && digits.bytes().all(|it| it.is_ascii_digit());
    is_number.then(|| (digits.trim_start_matches('0').to_owned(), last))
}

/// Whether the nearest float has other digits than the number. Every number of `safe_digits` digits keeps them.
fn is_rounded<F: std::str::FromStr + std::fmt::LowerExp>(number: &str, safe_digits: u32) -> bool {
    let Some(given) = significant(number).filter(|it| it.0.len() > safe_digits as usize) else {
        return false;
    };
    let Ok(float) = number.parse::<F>() else { return false };
    let differs = |text: String| significant(&text).as_ref() != Some(&given);
    // Servers print the shortest text. If two such texts are equally near, they may choose either.
    let is_tie = || {
        let exact = significant(&format!("{float:.60e}")).map(|it| it.0).unwrap_or_default();
        let below = exact.strip_suffix('5').and_then(|it| it.parse::<u128>().ok());
        below
            .zip(given.0.parse::<u128>().ok())
            .is_some_and(|(below, given)| given.wrapping_sub(below) <= 1)
    };
    differs(format!("{float:e}"))
        && differs(format!("{float:.*e}", given.0.len().min(60) - 1))
        && !is_tie()
}

#[cfg(test)]
mod tests {
    use super::Engine::{MySql, Postgres};
    use super::*;

    #[test]
    fn every_type_has_a_counterpart_that_holds_its_values() {
        for (engine, name, in_postgres, in_mysql) in [
            (MySql, "bigint(20) unsigned zerofill", "numeric(20,0)", "bigint unsigned"),
            (MySql, "int unsigned", "bigint", "integer unsigned"),
            (MySql, "tinyint(1)", "smallint", "tinyint"),
            (MySql, "time(3)", "text", "time(3)"),
            (MySql, "timestamp", "timestamptz(0)", "timestamp(0)"),
            (MySql, "char(3)", "varchar(3)", "char(3)"),
            (MySql, "varchar(9) /*M!100301 COMPRESSED*/", "varchar(9)", "varchar(9)"),
            (MySql, "enum('a)','b')", "text", "longtext"),
            (MySql, "binary(16)", "bytea", "varbinary(16)"),
            (MySql, "json", "jsonb", "json"),
            (MySql, "multipoint", "text", "geometry"),
            (Postgres, "numeric", "numeric", "longtext"),
            (Postgres, "numeric(5,-2)", "numeric(7,0)", "numeric(7,0)"),
            (Postgres, "numeric(70,2)", "numeric(70,2)", "longtext"),
            (Postgres, "timestamp(3) with time zone", "timestamptz(3)", "datetime(3)"),
            (Postgres, "character varying(5)[]", "varchar(5)[]", "longtext"),
            (Postgres, "shop.mood[]", "text[]", "longtext"),
            (Postgres, "bit(65)", "bit(65)", "longtext"),
            (Postgres, "uuid", "uuid", "varchar(36)"),
            (Postgres, "int); DROP TABLE t; --", "text", "longtext"),
            (Postgres, "varchar(1); DROP TABLE t; SELECT (1)", "text", "longtext"),
            (Postgres, "numeric(2147483647,-2147483648)", "numeric", "longtext"),
        ] {
            let parsed = SqlType::parse(engine, name);
            for (to, expected) in [(Postgres, in_postgres), (MySql, in_mysql)] {
                let stored = parsed.stored(engine, to);
                assert_eq!(stored.name(to), expected, "{name}");
                assert_eq!(SqlType::parse(to, expected), stored, "{name}");
            }
        }
    }

    #[test]
    fn a_type_is_widened_only_within_its_family() {
        for (own, other, widened) in [
            ("int", "int unsigned", Some("bigint")),
            ("bigint unsigned", "tinyint", Some("numeric(20,0)")),
            ("int", "decimal(5,2)", Some("numeric(12,2)")),
            ("decimal(9,1)", "decimal(5,2)", Some("numeric(10,2)")),
            ("char(9)", "varchar(5)", Some("varchar(9)")),
            ("text", "longtext", Some("longtext")),
            ("datetime", "timestamp(3)", Some("datetime(3)")),
            (r"enum('b','it''s')", r"enum('a\\','b')", Some(r"enum('b','it''s','a\\')")),
            ("int", "text", None),
            ("text", "blob", None),
            ("date", "datetime", None),
            ("bit(2)", "bit(3)", None),
        ] {
            let found = SqlType::parse(MySql, own).widened(&SqlType::parse(MySql, other));
            assert_eq!(found.map(|it| it.name(MySql)).as_deref(), widened, "{own} {other}");
        }
    }

    #[test]
    fn a_common_type_holds_the_values_of_both() {
        for (one, other, common) in [
            ("varchar(150)", "varchar(30)", Some("varchar(150)")),
            ("integer", "varchar(255)", Some("varchar(255)")),
            ("bigint", "char(5)", Some("varchar(22)")),
            ("jsonb", "varchar(9)", Some("text")),
            ("date", "timestamptz(3)", Some("timestamptz(3)")),
            ("boolean", "smallint", Some("smallint")),
            ("real", "numeric(12,2)", Some("double precision")),
            ("bigint[]", "integer[]", Some("bigint[]")),
            ("double precision", "bigint", None),
            ("integer", "uuid", None),
            ("text", "bytea", None),
        ] {
            let [one, other] = [one, other].map(|name| SqlType::parse(Postgres, name));
            for found in [one.common(&other), other.common(&one)] {
                assert_eq!(found.map(|it| it.name(Postgres)).as_deref(), common, "{one:?}");
            }
        }
    }

    #[test]
    fn values_that_a_column_would_round_or_cut_are_found() {
        for (name, kept, altered) in [
            ("numeric(5,2)", "-1.2300", "1.235"),
            ("numeric(5,2)", "1.234e1", "1e-3"),
            ("numeric(5,-2)", "0.0", "150"),
            ("numeric(5,2)[]", r#"{"1.5",NULL,"NaN"}"#, r#"{{"1.555"}}"#),
            ("real", "3.4028235e+38", "0.30000000000000004"),
            ("real", "1.100000023841858", "16777217"),
            ("real", "2097152.3", "2097152.4"),
            ("double precision", "0.30000000000000004", "1790000000000000001"),
            ("timestamp(1) with time zone", "2026-01-01T00:00:00.500Z", "2026-01-01T00:00:00.51Z"),
            ("time(0) without time zone", "08:15:00", "08:15:00.5"),
            ("date", "0044-03-15 BC", "2026-01-01T00:00:01"),
            ("character varying(2)", "名字", "ab "),
        ] {
            let parsed = SqlType::parse(Postgres, name);
            assert_eq!(
                (parsed.alters(kept), parsed.alters(altered)),
                (false, true),
                "{name} {kept}"
            );
        }
    }
}
