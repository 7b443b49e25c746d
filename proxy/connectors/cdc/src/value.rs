//! The envelopes, operations and column values of change events.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use json::Json;

/// The JSON format of a change event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Envelope {
    Debezium,
    Canal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    /// A row of a snapshot.
    Read,
    Insert,
    Update,
    Delete,
    Truncate,
}

/// One column of a row that was read from JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field<'a> {
    pub name: Cow<'a, str>,
    pub value: Value<'a>,
    /// The envelope that the row came in. In an envelope, the value of a JSON column is a string that contains JSON.
    pub envelope: Option<Envelope>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    /// The digits as they were written.
    Number(&'a str),
    Text(Cow<'a, str>),
    /// An object or an array as it was written.
    Json(&'a str),
}

impl Field<'_> {
    /// The value for a binary column. Canal writes one character for each byte; all other strings are Base64.
    pub fn bytes(&self) -> Result<Vec<u8>, String> {
        let name = &self.name;
        match (&self.value, self.envelope) {
            (Value::Text(text), Some(Envelope::Canal)) => {
                let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
                bytes.map_err(|_| format!("the field `{name}` must be bytes in ISO 8859-1"))
            }
            (Value::Text(text), _) => STANDARD
                .decode(text.as_bytes())
                .map_err(|_| format!("the field `{name}` must be bytes in Base64")),
            _ => Err(format!("the field `{name}` must be a string, because its column is binary")),
        }
    }

    /// The text for a JSON column, or `None` for SQL's NULL.
    pub fn json(&self) -> Option<Cow<'_, str>> {
        match &self.value {
            Value::Text(text) if self.envelope.is_none() => {
                let mut quoted = String::with_capacity(text.len() + 2);
                json::write_text(text, &mut quoted);
                Some(quoted.into())
            }
            value => value.text().map(Cow::Borrowed),
        }
    }
}

impl<'a> Value<'a> {
    /// Converts a value that was parsed from `document`.
    pub fn of(parsed: Json<'a>, document: &'a str) -> Self {
        match parsed.value {
            json::Value::Null => Self::Null,
            json::Value::Bool(truth) => Self::Bool(truth),
            json::Value::Number(digits) => Self::Number(digits),
            json::Value::Text(text) => Self::Text(text),
            _ => Self::Json(&document[parsed.at..parsed.end]),
        }
    }

    /// The value without quotes, or `None` for null.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Null => None,
            Self::Bool(truth) => Some(if *truth { "true" } else { "false" }),
            Self::Number(text) | Self::Json(text) => Some(text),
            Self::Text(text) => Some(text),
        }
    }

    /// Appends the value as JSON.
    pub fn write(&self, out: &mut String) {
        match self {
            Self::Text(text) => json::write_text(text, out),
            other => out.push_str(other.text().unwrap_or("null")),
        }
    }
}

/// Finds a field by its name. If no name is equal, the case of ASCII letters is ignored.
pub fn field<'r, 'a>(row: &'r [Field<'a>], name: &str) -> Option<&'r Field<'a>> {
    let exact = row.iter().rfind(|field| field.name == name);
    exact.or_else(|| row.iter().rfind(|field| field.name.eq_ignore_ascii_case(name)))
}

/// Reads a JSON object as a row.
pub fn parse_row(data: &[u8]) -> Result<Vec<Field<'_>>, String> {
    let (parsed, document) = parse(data)?;
    let kind = parsed.value.kind();
    fields(parsed, document, None).ok_or_else(|| {
        format!("the data must be a JSON object with one field for each column, not {kind}")
    })
}

/// Writes a row as a JSON object.
pub fn row_to_json(row: &[Field<'_>]) -> String {
    let mut out = String::from("{");
    for (index, field) in row.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        json::write_text(&field.name, &mut out);
        out.push(':');
        field.value.write(&mut out);
    }
    out.push('}');
    out
}

pub(crate) fn parse(data: &[u8]) -> Result<(Json<'_>, &str), String> {
    let document = std::str::from_utf8(data).map_err(|_| "the data is not UTF-8")?;
    Ok((json::parse(data).map_err(|error| format!("the data is {error}"))?, document))
}

/// The fields of an object, or `None` for any other value.
pub(crate) fn fields<'a>(
    parsed: Json<'a>,
    document: &'a str,
    envelope: Option<Envelope>,
) -> Option<Vec<Field<'a>>> {
    let json::Value::Object(members) = parsed.value else { return None };
    let fields = members.into_iter().map(|member| Field {
        name: member.key,
        value: Value::of(member.value, document),
        envelope,
    });
    Some(fields.collect())
}

/// Sets the fields of `newer` in `row`, and keeps the others.
pub(crate) fn overlay<'a>(row: &mut Vec<Field<'a>>, newer: Vec<Field<'a>>) {
    for (index, field) in newer.into_iter().enumerate() {
        let is_aligned = row.get(index).is_some_and(|old| old.name == field.name);
        let found = is_aligned.then_some(index);
        match found.or_else(|| row.iter().position(|old| old.name == field.name)) {
            Some(at) => row[at] = field,
            None => row.push(field),
        }
    }
}
