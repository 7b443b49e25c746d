//! An Avro schema of the registry.

use std::collections::{BTreeMap, HashSet};

use events::rule::Invalid;
use events::schema::Fault;
use serde_json::Value;

use super::schema::{Kind, Node, Schema};
use super::{compatible, decode, describe, encode, versions};
use crate::input::Input;

#[derive(Debug)]
pub(crate) struct AvroCodec {
    text: String,
    schema: Schema,
}

impl AvroCodec {
    pub(crate) fn new(text: &str, imports: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        let schema = Schema::parse(text, imports).map_err(|why| Invalid::new("schema", why))?;
        Ok(Self { text: json::compact(text.trim_start_matches('\u{feff}')), schema })
    }

    /// Finds the mistakes that do not prevent decoding, but for which clients refuse a schema.
    pub(crate) fn validate(&self) -> Result<(), Invalid> {
        let nodes = &self.schema.nodes;
        for Node { name, kind, properties, .. } in nodes {
            let mut names = HashSet::new();
            let mistake = match kind {
                Kind::Union(branches) => {
                    let twice =
                        branches.iter().map(|it| &nodes[*it].name).find(|it| !names.insert(*it));
                    twice.map(|it| format!("a union has the type `{it}` twice"))
                }
                Kind::Enum(symbols) if !symbols.iter().all(|it| names.insert(it)) => {
                    Some(format!("the enum `{name}` has a symbol twice"))
                }
                Kind::Enum(symbols) => {
                    let default = properties.default_value().and_then(Value::as_str);
                    let unknown = default.filter(|default| !symbols.iter().any(|it| it == default));
                    unknown.map(|_| {
                        format!("the default of the enum `{name}` is not one of its symbols")
                    })
                }
                _ => None,
            };
            mistake.map_or(Ok(()), |why| Err(Invalid::new("schema", why)))?;
        }
        encode::check_defaults(nodes).map_err(|why| Invalid::new("schema", why))
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn canonical(&self) -> String {
        self.schema.canonical(true).expect("parsing has checked the depth")
    }

    /// Confluent's serializers omit the length if the whole schema is `bytes`.
    fn raw(&self) -> Option<&Node> {
        Some(&self.schema.nodes[self.schema.root]).filter(|it| matches!(it.kind, Kind::Bytes))
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<String, String> {
        match self.raw() {
            Some(node) => decode::raw_to_json(node, bytes),
            None => decode::to_json(&self.schema, bytes),
        }
    }

    pub(crate) fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        versions::plain(std::slice::from_ref(&self.schema), body)
    }

    pub(crate) fn encode(&self, json: &str, body: &mut Vec<u8>) -> Result<(), String> {
        let bytes = encode::from_json(&self.schema, json)?;
        let mut value = Input(&bytes);
        if self.raw().is_some() {
            value.count()?;
        }
        body.extend(value.0);
        Ok(())
    }

    pub(crate) fn json_schema(&self) -> Value {
        describe::json_schema(&self.schema)
    }

    /// The reasons why this schema cannot read all values of `writer`.
    pub(crate) fn faults(&self, writer: &Self, reader_name: &str, writer_name: &str) -> Vec<Fault> {
        compatible::faults(&self.schema, &writer.schema, (reader_name, writer_name))
    }
}
