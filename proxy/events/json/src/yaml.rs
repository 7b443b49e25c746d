//! Reads YAML into nodes. It uses the parser's events, because serde would round long numbers and lose the lines.

mod scalar;
mod write;

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use granit_parser::{Event, Parser, ScalarStyle, ScanError, StrInput};

use crate::node::{Node, ReadError, Value};

pub use write::{portable, write};

/// Limit (Flow definitions): Levels in a YAML file.
const DEPTH_MAX: usize = 64;
/// Limit (Flow definitions): Memory of a YAML file with its aliases expanded.
const TREE_BYTES_MAX: usize = 128 << 20;

type Checked<T> = Result<T, ReadError>;

/// Reads all documents of a text. An error never quotes a value, because it may be a secret.
pub fn read(text: &str) -> Result<Vec<Node>, ReadError> {
    let parser = Parser::new_from_str(text);
    let mut reader = Reader { parser, anchors: HashMap::new(), bytes: 0 };
    let mut documents = Vec::new();
    while let Some(item) = reader.item(0)? {
        documents.push(item.node);
    }
    Ok(documents)
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Anchor<'a>>,
    bytes: usize,
}

#[derive(Clone)]
struct Item<'a> {
    node: Node,
    /// The number of levels below the node.
    height: usize,
    /// The text of a scalar without quotes.
    plain: Option<Cow<'a, str>>,
}

struct Anchor<'a> {
    item: Item<'a>,
    bytes: usize,
}

impl<'a> Reader<'a> {
    /// Returns `None` at the end of a collection or the text.
    fn item(&mut self, depth: usize) -> Checked<Option<Item<'a>>> {
        loop {
            let Some(next) = self.parser.next_event() else { return Ok(None) };
            let (event, span) = next.map_err(|error| syntax_error(&error))?;
            let mut line = span.start.line() as u32;
            let bytes_before = self.bytes;
            let mut plain = None;
            if event.tag().is_some_and(|tag| !tag.is_yaml_core_schema()) {
                let reason =
                    "YAML tags are not supported; put a value that begins with `!` in quotes";
                return Err(ReadError::new(line, reason));
            }
            let (value, height) = match &event {
                Event::Scalar { value, style, .. } => {
                    self.charge(value.len(), depth, line)?;
                    if matches!(style, ScalarStyle::Literal { .. }) {
                        // The span of a block begins after its leading empty lines.
                        let empty_lines = value.len() - value.trim_start_matches('\n').len();
                        line = line.saturating_sub(empty_lines as u32);
                    }
                    plain = matches!(style, ScalarStyle::Plain { .. }).then(|| value.clone());
                    let value = scalar::read(value, plain.is_some(), event.tag());
                    (value.map_err(|reason| ReadError::new(line, reason))?, 0)
                }
                Event::SequenceStart { .. } => self.list(depth, line)?,
                Event::MappingStart { .. } => self.mapping(depth, line)?,
                Event::Alias { anchor_id, .. } => return self.alias(*anchor_id, depth, line),
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. } => {
                    return Ok(None);
                }
                _ => continue,
            };
            let item = Item { node: Node { value, line }, height, plain };
            if let Some(id) = event.anchor_id() {
                let bytes = self.bytes - bytes_before;
                self.charge(bytes, depth, line)?;
                self.anchors.insert(id, Anchor { item: item.clone(), bytes });
            }
            return Ok(Some(item));
        }
    }

    fn list(&mut self, depth: usize, line: u32) -> Checked<(Value, usize)> {
        self.charge(0, depth, line)?;
        let mut items = Vec::new();
        let mut height = 0;
        while let Some(item) = self.item(depth + 1)? {
            height = height.max(item.height + 1);
            items.push(item.node);
        }
        Ok((Value::List(items), height))
    }

    fn mapping(&mut self, depth: usize, line: u32) -> Checked<(Value, usize)> {
        self.charge(0, depth, line)?;
        let mut entries = Vec::new();
        let mut merged = Vec::new();
        let mut height = 0;
        while let Some(Item { node: key, plain, .. }) = self.item(depth + 1)? {
            let Some(Item { mut node, height: below, .. }) = self.item(depth + 1)? else { break };
            height = height.max(below + 1);
            if matches!(node.value, Value::Null | Value::List(_) | Value::Map(_)) {
                node.line = key.line;
            }
            match (key.value, plain) {
                (_, Some(name)) if name == "<<" => merge(node, &mut merged)?,
                (Value::Text(name), _) => entries.push((name, node)),
                (Value::List(_) | Value::Map(_), _) => {
                    let reason =
                        "a key must be a string; put a value that contains `${…}` in quotes";
                    return Err(ReadError::new(key.line, reason));
                }
                (other, _) => entries.push((Node::from(other).to_json(), node)),
            }
        }
        if !merged.is_empty() {
            let mut keys: HashSet<String> = entries.iter().map(|(key, _)| key.clone()).collect();
            entries.extend(merged.into_iter().filter(|(key, _)| keys.insert(key.clone())));
        }
        Ok((Value::from_entries(entries)?, height))
    }

    fn alias(&mut self, id: usize, depth: usize, line: u32) -> Checked<Option<Item<'a>>> {
        let Some(&Anchor { item: Item { height, .. }, bytes }) = self.anchors.get(&id) else {
            return Err(ReadError::new(line, "an alias cannot be inside its own anchor"));
        };
        self.charge(bytes, depth + height, line)?;
        Ok(self.anchors.get(&id).map(|anchor| anchor.item.clone()))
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
        Err(ReadError::new(line, reason))
    }
}

fn syntax_error(error: &ScanError) -> ReadError {
    let line = error.marker().line() as u32;
    let column = error.marker().col() + 1;
    let mut reason = format!("the file is not valid YAML at column {column}: {}", error.info());
    if reason.contains("expected ','") {
        reason.push_str("; inside `{…}` and `[…]`, put a value with brackets or commas in quotes");
    }
    ReadError::new(line, reason)
}

/// Collects the entries that a merge key (`<<`) refers to.
fn merge(node: Node, merged: &mut Vec<(String, Node)>) -> Checked<()> {
    match node.value {
        Value::Null => {}
        Value::Map(entries) => merged.extend(entries),
        Value::List(items) => items.into_iter().try_for_each(|item| merge(item, merged))?,
        _ => return Err(ReadError::new(node.line, "`<<` must refer to a mapping")),
    }
    Ok(())
}

#[cfg(test)]
mod tests;
