//! Encodes JSON as an Avro value: the reverse of decoding.

use std::collections::BTreeMap;

use json::{Member, Value};

use super::scalar::{self, Fit, delimited, long};
use super::schema::{Field, Kind, Node, Schema};
use crate::output::DEPTH_MAX;

/// Defaults and the branches of unions multiply the work, so it has a limit that depends on the size of the JSON.
const SMALL_STEPS_MAX: usize = 4 << 20;
const STEPS_PER_BYTE: usize = 256;
/// A value counts as this many steps, and each of its bytes as one.
const VALUE_STEPS: usize = 16;
/// Limit (Formats): Encoded Avro body.
const BYTES_MAX: usize = 16 << 20;

struct Encoder<'s> {
    nodes: &'s [Node],
    out: Vec<u8>,
    steps_left: usize,
    /// Whether the value is a part of a field's default.
    is_default: bool,
}

/// The reason why a value does not fit. It contains no value of the JSON.
struct Misfit {
    path: String,
    reason: String,
}

impl<T: Into<String>> From<T> for Misfit {
    fn from(reason: T) -> Self {
        Self { path: String::new(), reason: reason.into() }
    }
}

impl Misfit {
    fn in_field(self, name: &str) -> Self {
        Self { path: format!(".{name:.100}{:.200}", self.path), ..self }
    }
}

pub(super) fn from_json(schema: &Schema, text: &str) -> Result<Vec<u8>, String> {
    let json = json::parse(text.as_bytes()).map_err(|why| format!("the body is {why}"))?;
    let mut encoder = Encoder::new(&schema.nodes, text.len());
    let result = encoder.value(schema.root, &json.value, 0);
    result.map(|_| encoder.out).map_err(|it| format!("`data{}` {}", it.path, it.reason))
}

pub(super) fn invalid_defaults(nodes: &[Node]) -> Vec<String> {
    let mut mistakes = Vec::new();
    let mut encoder = Encoder::new(nodes, 0);
    for node in nodes {
        let Kind::Record(fields) = &node.kind else { continue };
        for field in fields.iter().filter(|it| it.properties.default_value().is_some()) {
            mistakes.extend(encoder.default(field, 0).err().map(|Misfit { path, reason }| {
                format!("the default of `{}.{:.200}{path}` {reason}", node.name, field.name)
            }));
        }
    }
    mistakes
}

impl<'s> Encoder<'s> {
    fn new(nodes: &'s [Node], bytes: usize) -> Self {
        let steps_left = SMALL_STEPS_MAX + bytes.saturating_mul(STEPS_PER_BYTE);
        Self { nodes, out: Vec::new(), steps_left, is_default: false }
    }

    fn spend(&mut self, steps: usize) -> Result<(), Misfit> {
        self.steps_left =
            if self.out.len() > BYTES_MAX { 0 } else { self.steps_left.saturating_sub(steps) };
        if self.steps_left == 0 {
            return Err(
                "exceeds 16 MiB or the limit of work; simplify the schema's unions and defaults"
                    .into(),
            );
        }
        Ok(())
    }

    fn value(&mut self, index: usize, value: &Value<'_>, depth: usize) -> Result<Fit, Misfit> {
        let node = &self.nodes[index];
        let fit = self.attempt(node, value, depth)?;
        fit.ok_or_else(|| {
            format!("is {}, which its type `{}` does not allow", value.kind(), node.name).into()
        })
    }

    /// Returns `None` if the type takes another kind of JSON value.
    fn attempt(
        &mut self,
        node: &Node,
        value: &Value<'_>,
        depth: usize,
    ) -> Result<Option<Fit>, Misfit> {
        let size = match (&node.kind, value) {
            (Kind::Enum(symbols), _) => symbols.len() / VALUE_STEPS,
            (_, Value::Text(text)) => text.len(),
            (_, Value::Number(text)) => text.len(),
            (_, Value::Object(members)) => members.iter().map(|it| 1 + it.key.len()).sum(),
            _ => 0,
        };
        self.spend(VALUE_STEPS + size)?;
        if depth >= DEPTH_MAX && !value.is_scalar() {
            return Err(format!("is nested more than {DEPTH_MAX} levels deep").into());
        }
        let count = match (&node.kind, value) {
            (Kind::Union(branches), _) => return self.union(branches, value, depth),
            (Kind::Record(fields), Value::Object(members)) => {
                return self.record(fields, members, depth + 1).map(Some);
            }
            (Kind::Array(kind), Value::Array(items)) => {
                long(items.len() as i64, &mut self.out);
                for (at, item) in items.iter().enumerate() {
                    let result = self.value(*kind, &item.value, depth + 1);
                    result.map_err(|it| Misfit { path: format!("[{at}]{}", it.path), ..it })?;
                }
                items.len()
            }
            (Kind::Map(kind), Value::Object(members)) => {
                long(by_key(members)?.len() as i64, &mut self.out);
                for Member { key, value, .. } in members {
                    delimited(key.as_bytes(), &mut self.out);
                    self.value(*kind, &value.value, depth + 1).map_err(|it| it.in_field(key))?;
                }
                members.len()
            }
            _ => return Ok(scalar::write(node, value, self.is_default, &mut self.out)?),
        };
        // An empty block ends an array or a map.
        self.out.extend((count > 0).then_some(0));
        Ok(Some(Fit::Direct))
    }

    fn record(
        &mut self,
        fields: &[Field],
        members: &[Member<'_>],
        depth: usize,
    ) -> Result<Fit, Misfit> {
        let mut given = by_key(members)?;
        for field in fields {
            let result = match given.remove(&*field.name) {
                Some(value) => self.value(field.kind, value, depth),
                None => self.default(field, depth),
            };
            result.map_err(|it| it.in_field(&field.name))?;
        }
        match given.keys().next().filter(|_| !self.is_default) {
            Some(key) => {
                Err(Misfit::from("is not in the schema; remove it, or add it to the schema")
                    .in_field(key))
            }
            None => Ok(Fit::new(members.len() == fields.len())),
        }
    }

    fn default(&mut self, field: &Field, depth: usize) -> Result<Fit, Misfit> {
        let text =
            field.properties.default_value().ok_or("is missing, and has no default")?.to_string();
        self.spend(text.len())?;
        let json = json::parse(text.as_bytes()).map_err(|why| format!("is {why}"))?;
        let outer = std::mem::replace(&mut self.is_default, true);
        let result = self.value(field.kind, &json.value, depth);
        self.is_default = outer;
        result
    }

    /// Takes the first of the branches that suit the value best. Two records mean different things even if they have
    /// the same fields, so such an object must name its branch.
    fn union(
        &mut self,
        branches: &[usize],
        value: &Value<'_>,
        depth: usize,
    ) -> Result<Option<Fit>, Misfit> {
        let nodes = self.nodes;
        let start = self.out.len();
        let mut best = None;
        let mut bytes = Vec::new();
        let mut rival = None;
        let mut errors = Vec::new();
        for (position, node) in (0..).zip(branches.iter().map(|it| &nodes[*it])) {
            long(position, &mut self.out);
            match self.attempt(node, value, depth) {
                Ok(Some(fit)) if self.is_default => return Ok(Some(fit)),
                Ok(fit) if fit > best => {
                    (best, bytes, rival) = (fit, self.out[start..].to_vec(), None)
                }
                Ok(fit @ Some(_)) if fit == best && !value.is_scalar() => rival = Some(&node.name),
                Ok(_) => {}
                Err(error) => errors.push(error),
            }
            self.out.truncate(start);
            self.spend(0)?;
        }
        if let Some(name) = rival {
            return Err(format!(
                r#"fits several types of its union; name one, as in {{"{name}": {{…}}}}"#
            )
            .into());
        }
        if let (None, false, Value::Object(members)) = (best, self.is_default, value)
            && let [Member { key, value, .. }] = &members[..]
            && let Some(position) = branches.iter().position(|it| nodes[*it].name == *key)
        {
            long(position as i64, &mut self.out);
            return self.value(branches[position], &value.value, depth).map(Some);
        }
        self.out.extend(bytes);
        match errors.pop().filter(|_| best.is_none()) {
            Some(only) if errors.is_empty() => Err(only),
            Some(_) => Err("fits no type of its union".into()),
            None => Ok(best),
        }
    }
}

fn by_key<'j>(members: &'j [Member<'j>]) -> Result<BTreeMap<&'j str, &'j Value<'j>>, Misfit> {
    let mut values = BTreeMap::new();
    let twice = members.iter().find(|it| values.insert(&*it.key, &it.value.value).is_some());
    twice.map_or(Ok(values), |it| Err(Misfit::from("occurs twice").in_field(&it.key)))
}
