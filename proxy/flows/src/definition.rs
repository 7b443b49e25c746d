//! A flow as the user wrote it, and the files that contain flows.

use std::collections::HashSet;

use events::secrets::{Change, HasSecrets};
use json::node::{Node, Value};
use json::yaml;
use serde::{Deserialize, Serialize, Serializer};

use crate::error::DefinitionError;
use crate::field::Field;

/// Limit (Flow definitions): One flow as compact JSON.
pub const DEFINITION_BYTES_MAX: usize = 256 * 1024;
/// Limit (Flow definitions): File with flows.
const FILE_BYTES_MAX: usize = 16 << 20;
/// Limit (Flow definitions): Name of a flow. It consists of letters, digits, `_` and `-`.
const NAME_BYTES_MAX: usize = 64;

/// One entry of `flows:`. Only its name is checked here; [`crate::Plan::compile`] checks the rest.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Node")]
pub struct Definition {
    /// A copy of the field `name`.
    pub name: String,
    /// The aggregates that were added to windows with state, in the order of their addition. It is stored beside the
    /// definition, because it gives each aggregate its place in the state.
    pub added: Vec<AddedField>,
    /// The topics of buses for which Kafka names in this definition stand. It is stored beside the definition too.
    pub bus_topics: Vec<String>,
    /// Whether the numbers in keys count as they are written, so that `2.50` and `2.5` are two keys.
    pub has_literal_keys: bool,
    root: Node,
}

/// The number of a stateful step, counted from 0 among these steps, and the name of one of its `fields`.
pub type AddedField = (usize, String);

/// The kinds of steps that begin a stage.
pub const STATEFUL_KINDS: [&str; 4] = ["dedupe", "window", "join", "state"];

impl Definition {
    pub fn from_node(root: Node) -> Result<Self, DefinitionError> {
        let flow = Field::root(&root);
        if !matches!(root.value, Value::Map(_)) {
            return Err(flow.error("a flow must be a mapping with `name`, `source` and `targets`"));
        }
        let field = flow.required("name")?;
        let name = field.string()?;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(field.error(format!(
                "must consist of 1 to {NAME_BYTES_MAX} letters, digits, `_` and `-`, because it is used in topic \
                 names"
            )));
        }
        Ok(Self { name, added: Vec::new(), bus_topics: Vec::new(), has_literal_keys: false, root })
    }

    /// Like [`Self::from_node`], and refuses unknown fields in the start of an outside source and in the transforms of
    /// targets. A stored flow may have such fields and must still run, so [`crate::Plan::compile`] ignores them.
    pub fn from_user(root: Node) -> Result<Self, DefinitionError> {
        let definition = Self::from_node(root)?;
        let flow = Field::root(&definition.root);
        let start = flow.get("source").and_then(|source| source.get("config")?.get("start"));
        if let Some(start) = start.filter(|start| start.get("timestamp").is_some()) {
            start.only(&["timestamp"]).map_err(|error| error.in_flow(&definition.name))?;
        }

        let targets = flow.optional("targets", Field::items);
        for target in targets.ok().flatten().unwrap_or_default() {
            let config = target.optional("config", Field::entries).ok().flatten();
            for (_, parameter) in config.unwrap_or_default() {
                if let Err(unknown) = events::unknown::check_parameter(&parameter.node.to_serde()) {
                    let unknown = unknown.within(&parameter.path);
                    return Err(definition.locate(&unknown.path(), unknown.reason()));
                }
            }
        }
        Ok(definition)
    }

    /// Reads JSON without rounding its numbers.
    pub fn from_json(text: &str) -> Result<Self, DefinitionError> {
        Self::from_node(Node::from_json(text)?)
    }

    pub fn to_json(&self) -> String {
        self.root.to_json()
    }

    pub fn node(&self) -> &Node {
        &self.root
    }

    /// This definition as the successor of `old`, with the aggregates that only this one has.
    pub fn succeeding(&self, old: &Self) -> Self {
        let mut added = old.added.clone();
        for (step, (new, old)) in self.aggregates().into_iter().zip(old.aggregates()).enumerate() {
            let names = new.into_iter().filter(|name| !old.contains(name));
            added.extend(names.map(|name| (step, name.to_owned())));
        }
        Self { added, ..self.clone() }
    }

    /// The names in the `fields` of each stateful step.
    fn aggregates(&self) -> Vec<Vec<&str>> {
        let steps = Field::root(&self.root).optional("steps", Field::items).ok().flatten();
        let stateful = steps.into_iter().flatten().filter_map(|step| {
            let settings = STATEFUL_KINDS.iter().find_map(|kind| step.get(kind))?;
            let fields = settings.optional("fields", Field::entries).ok().flatten();
            Some(fields.into_iter().flatten().map(|(name, _)| name).collect())
        });
        stateful.collect()
    }

    /// Creates the error for a field such as `targets[0].config.url`. If the field does not exist, the error has the
    /// line of its closest parent.
    pub fn locate(&self, field: &str, reason: impl ToString) -> DefinitionError {
        DefinitionError::new(field, line_of(&self.root, field), reason).in_flow(&self.name)
    }
}

impl HasSecrets for Definition {
    fn change_secrets(&mut self, change: &mut Change<'_>) {
        self.root.change_secrets(change);
    }
}

impl TryFrom<Node> for Definition {
    type Error = DefinitionError;

    fn try_from(root: Node) -> Result<Self, DefinitionError> {
        Self::from_node(root)
    }
}

impl Serialize for Definition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.root.serialize(serializer)
    }
}

/// Reads the entries of `flows:` from all documents of a YAML or JSON file. Other keys are ignored.
pub fn read_file(text: &str) -> Result<Vec<Definition>, DefinitionError> {
    if text.len() > FILE_BYTES_MAX {
        let reason = format!("the file is larger than {} MiB; split it", FILE_BYTES_MAX >> 20);
        return Err(DefinitionError::new("", 0, reason));
    }
    let documents = match json::parse(text.as_bytes()) {
        Ok(json) => {
            let breaks: Vec<usize> = memchr::memchr_iter(b'\n', text.as_bytes()).collect();
            let line_at = |at| breaks.partition_point(|known| *known < at) as u32 + 1;
            vec![Node::from_parsed(&json, &line_at)?]
        }
        Err(_) => yaml::read(text)?,
    };
    let mut definitions = Vec::new();
    let mut names = HashSet::new();
    for document in documents.iter().filter(|document| document.value != Value::Null) {
        let root = Field::root(document);
        if !matches!(document.value, Value::Map(_)) {
            return Err(root.error("the file must consist of lists under keys such as `flows:`"));
        }
        for entry in root.optional("flows", Field::items)?.unwrap_or_default() {
            let definition = Definition::from_user(entry.node.clone())?;
            if !names.insert(definition.name.clone()) {
                return Err(definition.locate("name", "the file already has a flow of this name"));
            }
            definitions.push(definition);
        }
    }
    Ok(definitions)
}

/// The line of the deepest existing value on a path. Keys may contain dots, as `header.Accept` does.
fn line_of(node: &Node, path: &str) -> u32 {
    let path = path.strip_prefix('.').unwrap_or(path);
    let child = match &node.value {
        Value::List(items) => path
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
            .and_then(|(index, rest)| Some((items.get(index.parse::<usize>().ok()?)?, rest))),
        Value::Map(entries) => entries
            .iter()
            .filter_map(|(key, child)| Some((child, path.strip_prefix(key.as_str())?)))
            .filter(|(_, rest)| rest.is_empty() || rest.starts_with(['.', '[']))
            .min_by_key(|(_, rest)| rest.len()),
        _ => None,
    };
    child.map_or(node.line, |(child, rest)| line_of(child, rest))
}
