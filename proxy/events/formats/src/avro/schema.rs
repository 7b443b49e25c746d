//! Parses an Avro schema into a table of types, and computes its fingerprint.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde_json::{Map, Value};

use super::logical::Logical;
use crate::output::DEPTH_MAX;

/// Limit (Formats): Full name of an Avro type.
///
/// Names inherit their namespace, so a long one would be stored once for each type.
const NAME_BYTES_MAX: usize = 256;
/// The start value and the polynomial of CRC-64-AVRO.
const RABIN: u64 = 0xc15d_213a_a4d7_a795;

#[derive(Debug)]
pub(super) struct Schema {
    pub(super) nodes: Vec<Node>,
    pub(super) root: usize,
    /// The CRC-64-AVRO of the Parsing Canonical Form.
    pub(super) fingerprint: u64,
}

#[derive(Debug)]
pub(super) struct Node {
    /// The full name of a named type, and otherwise the name of its kind.
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) logical: Option<Logical>,
    pub(super) properties: Properties,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) kind: usize,
    pub(super) properties: Properties,
}

/// The attributes that do not affect the encoding, such as `doc` and `default`, each in one spelling.
#[derive(Debug)]
pub(super) struct Properties(pub(super) Map<String, Value>);

#[derive(Debug)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(u64),
    Enum(Vec<String>),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(Vec<Field>),
}

/// A name can be used before its definition, so that the order of imports does not matter.
#[derive(Default)]
struct Parser {
    nodes: Vec<Node>,
    named: HashMap<String, usize>,
    defined: HashSet<usize>,
}

impl Schema {
    pub(super) fn parse(text: &str, imports: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut parser = Parser::default();
        for (name, text) in imports {
            parser.document(text).map_err(|why| format!("the import `{name:.200}`: {why}"))?;
        }
        // An earlier schema may need its own version of an imported type.
        let imported = std::mem::take(&mut parser.defined);
        let root = parser.document(text)?;
        parser.defined.extend(imported);
        parser.resolve()?;
        let mut schema = Self { nodes: parser.nodes, root, fingerprint: 0 };
        let canonical = schema.canonical(false)?;
        let shift = |crc: u64, _| (crc >> 1) ^ if crc & 1 == 1 { RABIN } else { 0 };
        schema.fingerprint =
            canonical.bytes().fold(RABIN, |crc, byte| (0..8).fold(crc ^ u64::from(byte), shift));
        Ok(schema)
    }

    /// The Parsing Canonical Form, or that form with all properties. Ids depend on it, so it must never change.
    pub(super) fn canonical(&self, is_full: bool) -> Result<String, String> {
        let mut text = String::new();
        self.write_canonical(self.root, is_full, &mut HashSet::new(), 0, &mut text)?;
        Ok(text)
    }

    fn write_canonical(
        &self,
        index: usize,
        is_full: bool,
        written: &mut HashSet<usize>,
        depth: usize,
        out: &mut String,
    ) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(format!("the types are nested more than {DEPTH_MAX} levels deep"));
        }
        let node = &self.nodes[index];
        let is_first = written.insert(index);
        let name = Value::from(node.name.as_str());
        let members = |properties: &Properties| -> String {
            let all = properties.0.iter().take_while(|_| is_full && is_first);
            all.map(|(key, value)| format!(",{}:{value}", json::quoted(key))).collect()
        };
        let own = members(&node.properties);
        // The text before the inner types, each inner type with the texts around it, and the text after them.
        let (start, inner, end) = match &node.kind {
            Kind::Array(items) => (
                format!(r#"{{"type":"array"{own},"items":"#),
                vec![(String::new(), *items, "")],
                "}",
            ),
            Kind::Map(values) => (
                format!(r#"{{"type":"map"{own},"values":"#),
                vec![(String::new(), *values, "")],
                "}",
            ),
            Kind::Union(branches) => {
                ("[".to_owned(), branches.iter().map(|it| (String::new(), *it, "")).collect(), "]")
            }
            Kind::Fixed(size) if is_first => {
                (format!(r#"{{"name":{name},"type":"fixed","size":{size}{own}"#), Vec::new(), "}")
            }
            Kind::Enum(symbols) if is_first => {
                let symbols = Value::from(symbols.as_slice());
                (
                    format!(r#"{{"name":{name},"type":"enum","symbols":{symbols}{own}"#),
                    Vec::new(),
                    "}",
                )
            }
            Kind::Record(fields) if is_first => {
                let field = |it: &Field| {
                    let name = json::quoted(&it.name);
                    let rest = members(&it.properties);
                    (format!(r#"{{"name":{name}{rest},"type":"#), it.kind, "}")
                };
                let start = format!(r#"{{"name":{name},"type":"record"{own},"fields":["#);
                (start, fields.iter().map(field).collect(), "]}")
            }
            _ if own.is_empty() => (name.to_string(), Vec::new(), ""),
            _ => (format!(r#"{{"type":{name}{own}"#), Vec::new(), "}"),
        };
        out.push_str(&start);
        for (position, (before, kind, after)) in inner.into_iter().enumerate() {
            out.extend([if position > 0 { "," } else { "" }, before.as_str()]);
            self.write_canonical(kind, is_full, written, depth + 1, out)?;
            out.push_str(after);
        }
        out.push_str(end);
        Ok(())
    }
}

impl Node {
    /// The name without its namespace.
    pub(super) fn short_name(&self) -> &str {
        self.name.rsplit('.').next().unwrap_or_default()
    }
}

impl Properties {
    /// `known` lists the keys that the parser has read, apart from `type`.
    fn of(json: &Value, known: &[&str], namespace: &str) -> Self {
        let mut properties = Map::new();
        for (key, value) in json.as_object().into_iter().flatten() {
            let value = match (key.as_str(), value) {
                (key, _) if key == "type" || known.contains(&key) => continue,
                ("order", _) if value == "ascending" => continue,
                ("aliases", Value::Array(names)) if names.is_empty() => continue,
                ("aliases", Value::Array(names)) => {
                    let names = names.iter().filter_map(Value::as_str);
                    Value::from_iter(BTreeSet::from_iter(names.map(|it| full_name(it, namespace))))
                }
                // JavaScript writes 1.0 as 1.
                (_, Value::Number(number)) => {
                    let whole =
                        number.to_string().strip_suffix(".0").and_then(|it| it.parse().ok());
                    whole.unwrap_or_else(|| value.clone())
                }
                _ => value.clone(),
            };
            properties.insert(key.clone(), value);
        }
        Self(properties)
    }

    pub(super) fn aliases(&self) -> impl Iterator<Item = &str> {
        self.0
            .get("aliases")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
    }

    pub(super) fn default_value(&self) -> Option<&Value> {
        self.0.get("default")
    }
}

impl Parser {
    /// The JSON parser limits the depth of the recursion.
    fn document(&mut self, text: &str) -> Result<usize, String> {
        let json = serde_json::from_str(protocol::text::unmarked(text));
        self.parse(&json.map_err(|error| format!("is not valid JSON: {error}"))?, "")
    }

    fn parse(&mut self, json: &Value, namespace: &str) -> Result<usize, String> {
        if let Value::Array(branches) = json {
            let branches = branches.iter().map(|it| self.parse(it, namespace));
            let branches = branches.collect::<Result<Vec<_>, _>>()?;
            if branches.iter().any(|it| matches!(self.nodes[*it].kind, Kind::Union(_))) {
                return Err("a union must not contain a union".to_owned());
            }
            return Ok(self.add("union", Kind::Union(branches), json));
        }
        let name = match (json, json.get("type")) {
            (Value::String(name), _) | (_, Some(Value::String(name))) => name.as_str(),
            (_, Some(inner)) => return self.parse(inner, namespace),
            _ => return Err("a type must be a name, an array, or an object with `type`".to_owned()),
        };
        let kind = match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "int" => Kind::Int,
            "long" => Kind::Long,
            "float" => Kind::Float,
            "double" => Kind::Double,
            "bytes" => Kind::Bytes,
            "string" => Kind::String,
            "array" => Kind::Array(self.parse(member(json, "an array", "items")?, namespace)?),
            "map" => Kind::Map(self.parse(member(json, "a map", "values")?, namespace)?),
            "record" | "error" | "enum" | "fixed" => return self.define(name, json, namespace),
            _ => return self.slot(name, namespace),
        };
        Ok(self.add(name, kind, json))
    }

    fn add(&mut self, name: &str, kind: Kind, json: &Value) -> usize {
        let logical = Logical::of(name, json);
        let properties = Properties::of(json, &["items", "values"], "");
        self.nodes.push(Node { name: name.to_owned(), kind, logical, properties });
        self.nodes.len() - 1
    }

    /// The node of a named type, which may not be defined yet.
    fn slot(&mut self, name: &str, namespace: &str) -> Result<usize, String> {
        let full = full_name(name, namespace);
        if full.len() > NAME_BYTES_MAX {
            return Err(format!("the name `{full:.40}…` is longer than {NAME_BYTES_MAX} bytes"));
        }
        if let Some(index) = self.named.get(&full) {
            return Ok(*index);
        }
        let index = self.add(&full, Kind::Null, &Value::Null);
        self.named.insert(full, index);
        Ok(index)
    }

    fn define(&mut self, keyword: &str, json: &Value, namespace: &str) -> Result<usize, String> {
        let name = json["name"].as_str().ok_or_else(|| format!("each {keyword} needs a `name`"))?;
        let index = self.slot(name, json["namespace"].as_str().unwrap_or(namespace))?;
        let full = self.nodes[index].name.clone();
        if !self.defined.insert(index) {
            return Err(format!("the type `{full}` is defined twice"));
        }
        let namespace = full.rsplit_once('.').map_or("", |it| it.0);
        let known = ["name", "namespace", "size", "symbols", "fields"];
        self.nodes[index].properties = Properties::of(json, &known, namespace);
        let needs = |what: &str| format!("the {keyword} `{full}` needs {what}");
        self.nodes[index].kind = match keyword {
            "fixed" => Kind::Fixed(json["size"].as_u64().ok_or_else(|| needs("a `size`"))?),
            "enum" => {
                let symbols = json["symbols"].as_array().and_then(|all| {
                    all.iter().map(|it| it.as_str().map(str::to_owned)).collect::<Option<_>>()
                });
                Kind::Enum(symbols.ok_or_else(|| needs("a list of `symbols`"))?)
            }
            _ => {
                let mut fields = Vec::new();
                let mut names = HashSet::new();
                for field in json["fields"].as_array().ok_or_else(|| needs("a list of `fields`"))? {
                    let name = field["name"].as_str().filter(|name| names.insert(*name));
                    let name = name.ok_or_else(|| needs("a different `name` for each field"))?;
                    let kind = member(field, &format!("the field `{name:.200}`"), "type")?;
                    let kind = self.parse(kind, namespace)?;
                    let properties = Properties::of(field, &["name"], "");
                    fields.push(Field { name: name.to_owned(), kind, properties });
                }
                Kind::Record(fields)
            }
        };
        self.nodes[index].logical = Logical::of(keyword, json);
        Ok(index)
    }

    /// Checks that every name is defined. Like Avro's Java library, it also looks for a name outside all namespaces.
    fn resolve(&mut self) -> Result<(), String> {
        let mut targets = Vec::from_iter(0..self.nodes.len());
        for (index, Node { name, .. }) in self.nodes.iter().enumerate() {
            if self.named.get(name) == Some(&index) && !self.defined.contains(&index) {
                let outer = name.rsplit('.').next().and_then(|it| self.named.get(it));
                targets[index] = *outer.filter(|it| self.defined.contains(it)).ok_or_else(|| {
                    format!("the type `{name}` is not defined; define it, or add its schema to `references` or `imports`")
                })?;
            }
        }
        for node in &mut self.nodes {
            match &mut node.kind {
                Kind::Array(inner) | Kind::Map(inner) => *inner = targets[*inner],
                Kind::Union(branches) => branches.iter_mut().for_each(|it| *it = targets[*it]),
                Kind::Record(fields) => fields.iter_mut().for_each(|it| it.kind = targets[it.kind]),
                _ => {}
            }
        }
        Ok(())
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    match name.contains('.') || namespace.is_empty() {
        true => name.trim_start_matches('.').to_owned(),
        false => format!("{namespace}.{name}"),
    }
}

fn member<'j>(json: &'j Value, subject: &str, key: &str) -> Result<&'j Value, String> {
    json.get(key).ok_or_else(|| format!("{subject} needs `{key}`"))
}
