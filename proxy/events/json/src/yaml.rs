//! Reads YAML into nodes. It uses the parser's events, because serde would round long numbers and lose the lines.

use std::collections::{HashMap, HashSet};

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput};

use crate::error::DefinitionError;
use crate::field::Checked;
use crate::node::{Node, Value};
use crate::number;

const DEPTH_MAX: usize = 64;
/// The memory of all nodes, including the copies that anchors and aliases make.
const TREE_BYTES_MAX: usize = 128 << 20;

/// Adds the usual cause to the text of a syntax error in a list or a mapping that is written on one line.
pub fn with_quoting_hint(mut error: String) -> String {
    if error.contains("expected ','") {
        error.push_str("; inside `{…}` and `[…]`, put a value with brackets or commas in quotes");
    }
    error
}

/// Reads all documents of a text.
pub fn read(text: &str) -> Result<Vec<Node>, DefinitionError> {
    let mut reader =
        Reader { parser: Parser::new_from_str(text), anchors: HashMap::new(), bytes: 0 };
    let mut documents = Vec::new();
    while let Some((node, _)) = reader.node(0)? {
        documents.push(node);
    }
    Ok(documents)
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Anchor>,
    bytes: usize,
}

struct Anchor {
    node: Node,
    height: usize,
    bytes: usize,
}

impl Reader<'_> {
    /// Reads the next node and the number of levels below it. Returns `None` at the end of a collection or the text.
    fn node(&mut self, depth: usize) -> Checked<Option<(Node, usize)>> {
        loop {
            let Some(next) = self.parser.next_event() else { return Ok(None) };
            let (event, span) = next.map_err(|error| {
                let reason =
                    with_quoting_hint(format!("the file is not valid YAML: {}", error.info()));
                DefinitionError::new("", error.marker().line() as u32, reason)
            })?;
            let (mut line, bytes_before) = (span.start.line() as u32, self.bytes);
            if event.tag().is_some_and(|tag| !tag.is_yaml_core_schema()) {
                // The tag is not quoted, because it may be a password.
                let reason =
                    "YAML tags are not supported; put a value that begins with `!` in quotes";
                return Err(DefinitionError::new("", line, reason));
            }
            let is_string = event.tag().is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
            let (value, height) = match &event {
                Event::Scalar { value, style, .. } => {
                    self.charge(value.len(), depth, line)?;
                    if matches!(style, ScalarStyle::Literal { .. }) {
                        // The span of a block begins after its leading empty lines.
                        let empty_lines = value.len() - value.trim_start_matches('\n').len();
                        line = line.saturating_sub(empty_lines as u32);
                    }
                    let is_plain = matches!(style, ScalarStyle::Plain { .. }) && !is_string;
                    (if is_plain { plain(value) } else { Value::Text(value.to_string()) }, 0)
                }
                Event::SequenceStart { .. } => self.list(depth, line)?,
                Event::MappingStart { .. } => self.mapping(depth, line)?,
                Event::Alias { anchor_id, .. } => return self.alias(*anchor_id, depth, line),
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. } => {
                    return Ok(None);
                }
                _ => continue,
            };
            let node = Node { value, line };
            if let Some(id) = event.anchor_id() {
                let bytes = self.bytes - bytes_before;
                self.charge(bytes, depth, line)?;
                self.anchors.insert(id, Anchor { node: node.clone(), height, bytes });
            }
            return Ok(Some((node, height)));
        }
    }

    fn list(&mut self, depth: usize, line: u32) -> Checked<(Value, usize)> {
        self.charge(0, depth, line)?;
        let (mut items, mut height) = (Vec::new(), 0);
        while let Some((item, below)) = self.node(depth + 1)? {
            height = height.max(below + 1);
            items.push(item);
        }
        Ok((Value::List(items), height))
    }

    fn mapping(&mut self, depth: usize, line: u32) -> Checked<(Value, usize)> {
        self.charge(0, depth, line)?;
        let (mut entries, mut merged, mut height) = (Vec::new(), Vec::new(), 0);
        while let Some((key, _)) = self.node(depth + 1)? {
            let Some((mut node, below)) = self.node(depth + 1)? else { break };
            height = height.max(below + 1);
            if matches!(node.value, Value::Null | Value::List(_) | Value::Map(_)) {
                node.line = key.line;
            }
            match key.value {
                Value::Text(name) if name == "<<" => merge(node, &mut merged)?,
                Value::Text(name) => entries.push((name, node)),
                Value::List(_) | Value::Map(_) => {
                    let reason =
                        "a key must be a string; put a value that contains `${…}` in quotes";
                    return Err(DefinitionError::new("", key.line, reason));
                }
                _ => entries.push((key.to_json(), node)),
            }
        }
        if !merged.is_empty() {
            let mut keys: HashSet<String> = entries.iter().map(|(key, _)| key.clone()).collect();
            entries.extend(merged.into_iter().filter(|(key, _)| keys.insert(key.clone())));
        }
        Ok((Value::from_entries(entries)?, height))
    }

    fn alias(&mut self, id: usize, depth: usize, line: u32) -> Checked<Option<(Node, usize)>> {
        let Some(&Anchor { height, bytes, .. }) = self.anchors.get(&id) else {
            return Err(DefinitionError::new("", line, "an alias cannot be inside its own anchor"));
        };
        self.charge(bytes, depth + height, line)?;
        Ok(self.anchors.get(&id).map(|anchor| (anchor.node.clone(), height)))
    }

    fn charge(&mut self, bytes: usize, depth: usize, line: u32) -> Checked<()> {
        self.bytes += size_of::<Node>() + bytes;
        let reason = if depth > DEPTH_MAX {
            format!("lists and mappings are nested more than {DEPTH_MAX} levels deep")
        } else if self.bytes > TREE_BYTES_MAX {
            let limit = TREE_BYTES_MAX >> 20;
            format!("the file needs more than {limit} MiB with its aliases expanded; split it")
        } else {
            return Ok(());
        };
        Err(DefinitionError::new("", line, reason))
    }
}

/// Collects the entries that a merge key (`<<`) refers to.
fn merge(node: Node, merged: &mut Vec<(String, Node)>) -> Checked<()> {
    match node.value {
        Value::Map(entries) => merged.extend(entries),
        Value::List(items) => items.into_iter().try_for_each(|item| merge(item, merged))?,
        _ => return Err(DefinitionError::new("", node.line, "`<<` must refer to a mapping")),
    }
    Ok(())
}

/// Interprets a scalar without quotes. The country code `NO` and the postcode `01067` stay strings.
fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" => return Value::Bool(true),
        "false" | "False" | "FALSE" => return Value::Bool(false),
        _ => {}
    }
    let unsigned = text.trim_start_matches(['-', '+']).as_bytes();
    let number = match unsigned {
        [b'0', b'0'..=b'9', ..] => None,
        _ => number::to_json(text),
    };
    number.map_or_else(|| Value::Text(text.to_owned()), Value::Number)
}
