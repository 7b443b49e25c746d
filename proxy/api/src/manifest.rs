//! Reads a manifest: a JSON object with one list for each kind of resource.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use events::unknown::{self, UnknownField};
use protocol::spelling::suggestion;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{self, DeserializeOwned, MapAccess};
use serde::{Deserialize, Deserializer as _};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{Error, Result};

/// Maximum number of invalid entries that one error lists.
const NAMED_MAX: usize = 5;

/// One list of a manifest.
#[derive(Debug, Clone, Copy)]
pub struct List {
    pub name: &'static str,
    /// The text for the OpenAPI document, if any.
    pub description: &'static str,
    /// Whether one entry can be parsed. All entries are checked before any kind plans its changes.
    pub check: fn(&[u8]) -> serde_json::Result<()>,
    /// Whether one entry has only known fields.
    pub check_fields: fn(&Value) -> Result<(), UnknownField>,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

impl List {
    /// A list whose entries have the type `T`.
    pub fn of<T: DeserializeOwned + JsonSchema>(name: &'static str) -> Self {
        Self {
            name,
            description: "",
            check: |entry| serde_json::from_slice::<T>(entry).map(drop),
            check_fields: unknown::check::<T>,
            schema: |it| json_schema!({"type": "array", "items": it.subschema_for::<T>(), "default": []}),
        }
    }

    /// A list whose kind reports the entries that it cannot parse.
    pub fn unchecked(name: &'static str, description: &'static str) -> Self {
        let schema = |_: &mut SchemaGenerator| json_schema!({"type": "array", "items": true});
        Self { name, description, check: |_| Ok(()), check_fields: |_| Ok(()), schema }
    }

    fn unknown_field(&self, entry: &[u8]) -> Option<UnknownField> {
        let given: Value = serde_json::from_slice(entry).ok()?;
        (self.check_fields)(&given).err()
    }

    fn accepts(&self, entry: &[u8]) -> bool {
        (self.check)(entry).is_ok() && self.unknown_field(entry).is_none()
    }
}

/// The body of a request to `/v1/apply`. Its entries stay text, so that their numbers stay exact.
#[derive(Debug)]
pub struct Manifest {
    /// The whole JSON object.
    pub text: Bytes,
    /// The user who applies the manifest.
    pub author: Option<String>,
    entries: BTreeMap<&'static str, Vec<Range<usize>>>,
}

impl Manifest {
    /// An error names the invalid entries, because line numbers are useless if the client converted the file from
    /// YAML.
    pub(crate) fn read(body: &Bytes, lists: &[List]) -> Result<Self> {
        let text = body.clone();
        let entries = find_entries(&text, lists).map_err(|error| {
            let names = unreadable_entries(&text, lists).map(|it| it + ": ").unwrap_or_default();
            Error::invalid(format!("{names}the request body is invalid: {error}"))
        })?;
        Ok(Self { text, author: None, entries })
    }

    /// The JSON text of each entry of a list.
    pub fn entries(&self, list: &str) -> impl Iterator<Item = &[u8]> {
        self.entries.get(list).into_iter().flatten().map(|range| &self.text[range.clone()])
    }

    /// The names of the entries of a list, to which entries of other lists can refer.
    pub fn names(&self, list: &str) -> Vec<String> {
        self.entries(list).filter_map(name_of).collect()
    }
}

fn find_entries(
    text: &[u8],
    lists: &[List],
) -> serde_json::Result<BTreeMap<&'static str, Vec<Range<usize>>>> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let given = parser.deserialize_map(KnownLists(lists))?;
    parser.end()?;
    let mut found = BTreeMap::new();
    for (list, entries) in given {
        let ranges: &mut Vec<_> = found.entry(list.name).or_default();
        for (at, entry) in entries.iter().map(|entry| entry.get().as_bytes()).enumerate() {
            let start = entry.as_ptr().addr() - text.as_ptr().addr();
            let error = (list.check)(entry).err().map(|error| {
                // With the text before it as white space, the error has the entry's line and column in the manifest.
                let blank = |byte: &u8| if *byte == b'\n' { b'\n' } else { b' ' };
                let placed = [&Vec::from_iter(text[..start].iter().map(blank)), entry].concat();
                (list.check)(&placed).err().unwrap_or(error)
            });
            if let Some(unknown) = list.unknown_field(entry) {
                return Err(unknown_error(&unknown.within(&format!("{}[{at}]", list.name)), error));
            }
            error.map_or(Ok(()), Err)?;
            ranges.push(start..start + entry.len());
        }
    }
    Ok(found)
}

/// The error for an unknown field, with the position from the parser's error if the parser has found the field too.
fn unknown_error(unknown: &UnknownField, parsed: Option<serde_json::Error>) -> serde_json::Error {
    let quoted = format!("unknown field `{}`", unknown.name);
    let position = parsed.filter(|error| error.to_string().starts_with(&quoted));
    let position = position.map(|it| format!(" at line {} column {}", it.line(), it.column()));
    de::Error::custom(format!("{unknown}{}", position.unwrap_or_default()))
}

/// Refuses the fields of a body that are not lists, for a route that saves one list of a manifest and skips the others.
pub fn only_lists<'a>(fields: impl IntoIterator<Item = (&'a str, bool)>) -> Result<()> {
    match fields.into_iter().find(|(_, is_list)| !is_list) {
        Some((name, _)) => Err(Error::invalid(format!(
            "unknown field `{name:.100}`; the body has only lists, and options belong into the query"
        ))),
        None => Ok(()),
    }
}

/// Reads the lists of a manifest, and refuses unknown and repeated ones.
struct KnownLists<'a>(&'a [List]);

impl<'de> de::Visitor<'de> for KnownLists<'_> {
    type Value = Vec<(List, Vec<&'de RawValue>)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("struct Manifest")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut given = Self::Value::new();
        while let Some(name) = fields.next_key::<String>()? {
            let Some(list) = self.0.iter().find(|list| list.name == name) else {
                let names = self.0.iter().map(|list| list.name);
                let meant = suggestion(names.clone(), &name);
                let known = Vec::from_iter(names).join("`, `");
                let message = format!("unknown field `{name}`, expected one of `{known}`{meant}");
                return Err(de::Error::custom(message));
            };
            if given.iter().any(|(earlier, _)| earlier.name == name) {
                return Err(de::Error::duplicate_field(list.name));
            }
            given.push((*list, fields.next_value()?));
        }
        Ok(given)
    }
}

/// The positions and names of the first entries that cannot be parsed.
fn unreadable_entries(text: &[u8], lists: &[List]) -> Option<String> {
    let given: BTreeMap<String, Vec<&RawValue>> = serde_json::from_slice(text).ok()?;
    let mut found = Vec::new();
    for (name, entries) in &given {
        let list = lists.iter().find(|list| list.name == name);
        for (at, entry) in entries.iter().map(|entry| entry.get().as_bytes()).enumerate() {
            if found.len() < NAMED_MAX && list.is_none_or(|list| !list.accepts(entry)) {
                let entry = name_of(entry).map(|name| format!(" `{name}`")).unwrap_or_default();
                found.push(format!("{name}[{at}]{entry}"));
            }
        }
    }
    (!found.is_empty()).then(|| found.join(", "))
}

fn name_of(entry: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Named {
        name: String,
    }
    serde_json::from_slice::<Named>(entry).ok().map(|it| it.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_entry_and_its_place_in_the_manifest() {
        let lists = [List::of::<BTreeMap<String, String>>("a"), List::unchecked("b", "")];
        for (text, start, part) in [
            ("{\"a\": [{},\n  {\"name\": \"x\", \"n\": 1}]}", "a[1] `x`: the", "line 2 column 22"),
            (r#"{"c": [1]}"#, "c[0]: the", "unknown field `c`, expected one of `a`, `b`"),
            (r#"{"b": [], "b": []}"#, "the request", "duplicate field `b`"),
            (r#"{"b": 1}"#, "the request", "expected a sequence"),
            ("", "the request", "EOF"),
        ] {
            let error = Manifest::read(&Bytes::from(text), &lists).unwrap_err().message;
            assert!(error.starts_with(start) && error.contains(part), "{text}: {error}");
        }
    }
}
