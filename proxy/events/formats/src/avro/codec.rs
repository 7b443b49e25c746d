//! An Avro schema of the registry.

use std::collections::{BTreeMap, HashSet};

use events::rule::Invalid;
use events::schema::Fault;
use serde_json::Value;

use super::schema::{Kind, Node, Schema};
use super::{compatible, decode, describe, details, encode, versions};
use crate::input::Input;

const VARIANTS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct AvroCodec {
    text: String,
    schema: Schema,
    conflict: Option<Conflict>,
}

/// The references lead to several versions of one name. Clients choose different ones, so the id does not say which
/// version wrote a body.
#[derive(Debug)]
struct Conflict {
    name: String,
    /// The schema for each choice of versions, or `None` if they are too many or one does not compile.
    variants: Option<Vec<Schema>>,
}

impl Conflict {
    fn reason(&self) -> String {
        format!(
            "the references lead to several versions of `{:.200}`, and clients disagree on which one applies; \
             let all references name the same version",
            self.name
        )
    }
}

impl AvroCodec {
    pub(crate) fn new(text: &str, imports: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        let schema = Schema::parse(text, imports).map_err(|why| Invalid::new("schema", why))?;
        let text = json::compact(protocol::text::unmarked(text));
        Ok(Self { text, schema, conflict: None })
    }

    /// Takes into account the texts that have the same name as one of the imports.
    pub(crate) fn add_other_versions(
        &mut self,
        imports: &BTreeMap<String, String>,
        others: &[(String, String)],
    ) {
        let Some((name, _)) = others.first() else { return };
        let variants = self.variants(imports, others);
        // Versions that differ only in their layout, or in a type that is not used, do not conflict.
        let own = self.schema.canonical(true);
        if variants.as_ref().is_none_or(|all| all.iter().any(|it| it.canonical(true) != own)) {
            self.conflict = Some(Conflict { name: name.clone(), variants });
        }
    }

    fn variants(
        &self,
        imports: &BTreeMap<String, String>,
        others: &[(String, String)],
    ) -> Option<Vec<Schema>> {
        let mut choices = vec![imports.clone()];
        for (name, text) in others {
            for mut choice in choices.clone() {
                if choice.insert(name.clone(), text.clone()).as_ref() == imports.get(name) {
                    choices.push(choice);
                }
            }
            if choices.len() > VARIANTS_MAX {
                return None;
            }
        }
        choices.iter().map(|it| Schema::parse(&self.text, it).ok()).collect()
    }

    /// Reads a body with the schema or, after a conflict, with all its variants.
    fn read(&self, read: &dyn Fn(&[Schema]) -> Result<String, String>) -> Result<String, String> {
        let Some(conflict) = &self.conflict else {
            return read(std::slice::from_ref(&self.schema));
        };
        conflict.variants.as_ref().and_then(|it| read(it).ok()).ok_or_else(|| conflict.reason())
    }

    fn check_references(&self) -> Result<(), String> {
        self.conflict.as_ref().map_or(Ok(()), |it| Err(it.reason()))
    }

    /// Finds the mistakes that do not prevent decoding, but for which clients refuse a schema.
    pub(crate) fn mistakes(&self) -> Vec<String> {
        let mut mistakes = Vec::from_iter(self.check_references().err());
        let nodes = &self.schema.nodes;
        for node @ Node { name, kind, properties, .. } in nodes {
            mistakes.extend(invalid_names(node));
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
            mistakes.extend(mistake);
        }
        mistakes.extend(encode::invalid_defaults(nodes));
        mistakes
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn canonical(&self) -> String {
        self.schema.canonical(true).expect("parsing has checked the depth")
    }

    pub(crate) fn details(&self) -> Vec<String> {
        details::details(&self.text)
    }

    /// Confluent's serializers omit the length if the whole schema is `bytes`.
    fn raw(&self) -> Option<&Node> {
        Some(&self.schema.nodes[self.schema.root]).filter(|it| matches!(it.kind, Kind::Bytes))
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<String, String> {
        match self.raw() {
            Some(node) => decode::raw_to_json(node, bytes),
            None => self.read(&|all| versions::one_reading(versions::readings(all, bytes))),
        }
    }

    pub(crate) fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        self.read(&|all| versions::plain(all, body))
    }

    pub(crate) fn encode(&self, json: &str, body: &mut Vec<u8>) -> Result<(), String> {
        self.check_references()?;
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

/// Namespaces are not checked, because older releases of Avro's Java library accept any.
fn invalid_names(node: &Node) -> Vec<String> {
    let mut names = match &node.kind {
        Kind::Record(fields) => fields.iter().map(|it| it.name.as_str()).collect(),
        Kind::Enum(symbols) => symbols.iter().map(String::as_str).collect(),
        _ => Vec::new(),
    };
    names.push(node.short_name());
    let is_valid = |name: &str| {
        name.starts_with(|it: char| it.is_alphabetic() || it == '_')
            && name.chars().all(|it| it.is_alphanumeric() || it == '_')
    };
    let mistake = |name: &str| {
        format!(
            "the name `{name:.200}` in `{}` must have only letters, digits and `_`, and not begin with a digit",
            node.name
        )
    };
    names.into_iter().filter(|it| !is_valid(it)).map(mistake).collect()
}
