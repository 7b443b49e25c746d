//! Parses declared columns, and converts the fields of a JSON record to their values.

use std::borrow::Cow;
use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use connector::Settings;
use events::rule::Invalid;
use json::Json;
use json::decimal::Decimal;
use parquet_writer::{Column, Kind, Value, parse_decimal};

use crate::times::{TIME_FORMS, TimeReader, days};

const SIMPLE_KINDS: [Kind; 8] = [
    Kind::Boolean,
    Kind::Integer,
    Kind::Double,
    Kind::Text,
    Kind::Json,
    Kind::Bytes,
    Kind::Timestamp,
    Kind::Date,
];
/// An error shows at most this many characters of a field's name.
const NAME_CHARS_SHOWN: usize = 64;

/// The declared columns of a target.
#[derive(Debug)]
pub(crate) struct Columns {
    pub(crate) list: Vec<Column>,
    indexes: HashMap<String, usize>,
    /// The number of columns that the user has declared. The others follow them, and come from a subject.
    declared: usize,
    ignores_unknown: bool,
    times: TimeReader,
}

/// A converted field.
#[derive(Debug, Clone)]
pub(crate) enum Cell<'a> {
    Plain(Value<'a>),
    Text(Cow<'a, str>),
    Json(Cow<'a, str>),
    Bytes(Vec<u8>),
}

impl Cell<'_> {
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Self::Plain(value) => *value,
            Self::Text(text) => Value::Text(text),
            Self::Json(text) => Value::Json(text),
            Self::Bytes(bytes) => Value::Bytes(bytes),
        }
    }
}

impl Columns {
    /// Returns `None` if the target has neither `columns` nor `subject`.
    pub(crate) fn new(settings: &Settings) -> Result<Option<Self>, Invalid> {
        let has_subject = settings.text("subject").is_some();
        if settings.text("columns").is_none() && !has_subject {
            return Ok(None);
        }
        let invalid = |why| Invalid::new("config.columns", why);
        let list: Result<Vec<_>, _> = settings.list("columns").iter().map(|it| parse(it)).collect();
        let list = list.map_err(invalid)?;
        if !(has_subject && list.is_empty()) {
            parquet_writer::check_columns(&list).map_err(invalid)?;
        }
        Ok(Some(Self {
            indexes: list.iter().enumerate().map(|(at, it)| (it.name.clone(), at)).collect(),
            declared: list.len(),
            list,
            ignores_unknown: settings.text("unknownFields") == Some("ignore"),
            times: TimeReader::new(settings)?,
        }))
    }

    /// Adds the columns of a subject, unless they are declared.
    pub(crate) fn extend(&mut self, derived: Vec<Column>) -> Result<(), String> {
        for column in derived {
            self.indexes.entry(column.name.clone()).or_insert_with(|| {
                self.list.push(column);
                self.list.len() - 1
            });
        }
        parquet_writer::check_columns(&self.list)
    }

    /// Converts a record to one cell for each column. The error says why the record is refused. In the row of
    /// a change event, the value of a JSON column is a string that contains JSON.
    pub(crate) fn row<'a>(
        &self,
        record: &'a [u8],
        is_change: bool,
    ) -> Result<Vec<Cell<'a>>, String> {
        let parsed = json::parse(record).map_err(|why| format!("the record is {why}"))?;
        let kind = parsed.value.kind();
        let json::Value::Object(members) = parsed.value else {
            return Err(format!("the record is {kind}, but `columns` needs a JSON object"));
        };
        let mut cells = vec![None; self.list.len()];
        for member in members {
            let name = || member.key.chars().take(NAME_CHARS_SHOWN).collect::<String>();
            let Some(&index) = self.indexes.get(&*member.key) else {
                if self.ignores_unknown {
                    continue;
                }
                return Err(format!(
                    "the field {:?} has no column; add it to `columns`, or set `unknownFields: ignore`",
                    name()
                ));
            };
            let kind = self.list[index].kind;
            let cell = match &member.value.value {
                json::Value::Text(text)
                    if is_change && kind == Kind::Json && json::parse(text.as_bytes()).is_ok() =>
                {
                    Ok(Cell::Json(text.clone()))
                }
                value if index >= self.declared && is_rounded(kind, value) => {
                    Err("would be rounded; choose a type for the field in `columns`".to_owned())
                }
                _ => self.convert(kind, member.value, record),
            };
            let cell = cell.map_err(|why| {
                format!("the field {:?} does not fit the type {kind}: the value {why}", name())
            })?;
            if cells[index].replace(cell).is_some() {
                return Err(format!("the field {:?} occurs twice", name()));
            }
        }
        Ok(cells.into_iter().map(|cell| cell.unwrap_or(Cell::Plain(Value::Null))).collect())
    }

    fn convert<'a>(
        &self,
        kind: Kind,
        field: Json<'a>,
        record: &'a [u8],
    ) -> Result<Cell<'a>, String> {
        let written = std::str::from_utf8(&record[field.at..field.end]).unwrap_or_default();
        let value = match (kind, field.value) {
            (_, json::Value::Null) => Value::Null,
            (Kind::Json, _) => Value::Json(written),
            (Kind::Text, json::Value::Text(text)) => return Ok(Cell::Text(text)),
            (Kind::Text, _) => Value::Text(written),
            (Kind::Bytes, json::Value::Text(text)) => {
                let decoded = BASE64_STANDARD.decode(text.as_bytes());
                return decoded.map(Cell::Bytes).map_err(|_| "is not Base64".to_owned());
            }
            (Kind::Boolean, json::Value::Bool(value)) => Value::Boolean(value),
            (_, json::Value::Number(text)) => self.scalar(kind, text, "a number")?,
            (_, json::Value::Text(text)) => self.scalar(kind, &text, "a string")?,
            (_, other) => return Err(format!("is {}", other.kind())),
        };
        Ok(Cell::Plain(value))
    }

    /// Converts a number or a string. Many producers write large numbers as strings, to keep their digits.
    fn scalar(&self, kind: Kind, text: &str, found: &str) -> Result<Value<'static>, String> {
        match kind {
            Kind::Integer => {
                let value = parse_decimal(text, 19, 0).ok().and_then(|it| it.try_into().ok());
                value.map(Value::Integer).ok_or_else(|| "is not an integer of 64 bits".to_owned())
            }
            Kind::Double => {
                // `NaN` and `Infinity` are accepted, but not a number that overflows.
                let is_word = !text.contains(|c: char| c.is_ascii_digit());
                let value = text.parse().ok().filter(|it: &f64| it.is_finite() || is_word);
                value.map(Value::Double).ok_or_else(|| "is not a number in its range".to_owned())
            }
            Kind::Decimal { precision, scale } => {
                parse_decimal(text, precision, scale).map(Value::Decimal)
            }
            Kind::Timestamp => self
                .times
                .parse(text)
                .map(Value::Timestamp)
                .ok_or_else(|| format!("must be {TIME_FORMS}")),
            Kind::Date => days(text).map(Value::Date).ok_or_else(|| {
                "must be a date such as 2026-01-31, or a number of days since 1970".to_owned()
            }),
            Kind::Boolean | Kind::Text | Kind::Json | Kind::Bytes => Err(format!("is {found}")),
        }
    }
}

fn is_rounded(kind: Kind, value: &json::Value<'_>) -> bool {
    match (kind, value) {
        (Kind::Timestamp, json::Value::Text(text)) => {
            text.split_once('.').is_some_and(|(_, fraction)| {
                fraction.bytes().take_while(u8::is_ascii_digit).skip(6).any(|it| it != b'0')
            })
        }
        // Programs print a double with its shortest digits, or with 17.
        (Kind::Double, json::Value::Number(text)) => text.parse().is_ok_and(|double: f64| {
            let differs = |printed: String| Decimal::parse(&printed) != Decimal::parse(text);
            differs(format!("{double:e}")) && differs(format!("{double:.16e}"))
        }),
        _ => false,
    }
}

/// Parses `NAME TYPE`. The name may contain spaces.
pub(crate) fn parse(text: &str) -> Result<Column, String> {
    let simple = || {
        let (name, word) = text.rsplit_once(' ')?;
        Some((name, SIMPLE_KINDS.into_iter().find(|kind| kind.to_string() == word)?))
    };
    let decimal = || {
        let (name, digits) = text.strip_suffix(')')?.rsplit_once(" decimal(")?;
        let (precision, scale) = digits.split_once(',').unwrap_or((digits, "0"));
        let precision = precision.trim().parse().ok()?;
        let scale = scale.trim().parse().ok()?;
        Some((name, Kind::Decimal { precision, scale }))
    };
    let (name, kind) = simple().or_else(decimal).ok_or_else(|| {
        let kinds = SIMPLE_KINDS.map(|kind| kind.to_string()).join(", ");
        format!("{text:?} must be `NAME TYPE`; the types are {kinds} and decimal(PRECISION,SCALE)")
    })?;
    if SIMPLE_KINDS.iter().any(|kind| name.contains(&format!(" {kind},"))) {
        return Err(format!("{text:?} has several columns; write them as a list"));
    }
    let column = Column::new(name.trim(), kind);
    parquet_writer::check_columns(std::slice::from_ref(&column))?;
    Ok(column)
}
