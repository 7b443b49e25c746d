//! Limits the cost of a schema: what would take too much stack or time is rejected, or reported in less detail.

use std::collections::HashMap;

use serde_json::{Map, Value};

use super::document::{Document, VALUES};
use super::invalid;
use crate::rule::Invalid;

/// Limit (JSON Schema): Chain of references and alternatives that apply to one value.
const CHAIN_MAX: usize = 32;
/// Pairs of a schema and a value that are looked at to say what is wrong, and how many of them inside one another.
const STEPS_MAX: usize = 20_000;
const LEVELS_MAX: usize = 800;

/// The schemas that apply, or may apply, to the same value.
pub(super) fn branches(members: &Map<String, Value>) -> impl Iterator<Item = &Value> {
    let lists = ["allOf", "anyOf", "oneOf"].into_iter();
    let lists = lists.filter_map(|name| members.get(name)?.as_array()).flatten();
    let single = ["if", "then", "else"].into_iter().filter_map(|name| members.get(name));
    let dependent = ["dependentSchemas", "dependencies"].into_iter();
    let dependent = dependent.filter_map(|name| members.get(name)?.as_object());
    lists.chain(single).chain(dependent.flat_map(Map::values))
}

pub(super) fn reference(members: &Map<String, Value>) -> Option<&str> {
    let references = ["$ref", "$dynamicRef", "$recursiveRef"];
    references.iter().find_map(|name| members.get(*name)?.as_str())
}

/// Refuses references that lead nowhere or back to the same value, and long chains of them.
pub(super) fn check(schema: &Value) -> Result<(), Invalid> {
    let mut chains = Chains { document: Document::new(schema), lengths: HashMap::new() };
    chains.visit(schema)
}

struct Chains<'a> {
    document: Document<'a>,
    /// By schema; none while it is being looked at.
    lengths: HashMap<*const Value, Option<usize>>,
}

impl<'a> Chains<'a> {
    fn visit(&mut self, part: &'a Value) -> Result<(), Invalid> {
        match part {
            Value::Object(members) => {
                self.length(part, 0)?;
                let mut parts = members.iter().filter(|(key, _)| !VALUES.contains(&key.as_str()));
                parts.try_for_each(|(_, part)| self.visit(part))
            }
            Value::Array(items) => items.iter().try_for_each(|part| self.visit(part)),
            _ => Ok(()),
        }
    }

    /// How many schemas this one leads to one after the other, of which `before` led here.
    fn length(&mut self, schema: &'a Value, before: usize) -> Result<usize, Invalid> {
        let Some(members) = schema.as_object() else { return Ok(0) };
        let key = std::ptr::from_ref(schema);
        match self.lengths.get(&key) {
            Some(Some(length)) => return Ok(*length),
            Some(None) => {
                let reason = "a `$ref` forms an endless loop: it refers back to itself without descending into a property \
                     or an item";
                return Err(invalid("schema", reason));
            }
            None => {}
        }
        let too_long = || {
            let reason = format!(
                "the schema applies a chain of more than {CHAIN_MAX} references and alternatives to a single value"
            );
            Err(invalid("schema", reason))
        };
        if before > CHAIN_MAX {
            return too_long();
        }
        self.lengths.insert(key, None);
        let mut longest = 0;
        if let Some(reference) = reference(members)
            && !Document::is_known_elsewhere(reference)
        {
            let targets = self.document.find_all(members, reference);
            if targets.is_empty() {
                return Err(invalid("schema", self.document.unresolved(reference)));
            }
            for target in targets {
                longest = longest.max(self.length(target, before + 1)? + 1);
            }
        }
        for branch in branches(members).chain(members.get("not")) {
            longest = longest.max(self.length(branch, before + 1)? + 1);
        }
        if longest > CHAIN_MAX {
            return too_long();
        }
        self.lengths.insert(key, Some(longest));
        Ok(longest)
    }
}

/// Whether the validator can list the faults of a value within the limits of time and stack. It can always say whether
/// a value fits, because it then remembers its results.
pub(super) fn can_tell(schema: &Value, data: &Value) -> bool {
    let document = Document::new(schema);

    // A list instead of recursion, because `LEVELS_MAX` nested calls would take most of a thread's stack.
    let mut pending = vec![(schema, data, 0)];
    let mut steps = 1;
    while let Some((schema, data, level)) = pending.pop() {
        if level > LEVELS_MAX {
            return false;
        }
        let Some(members) = schema.as_object() else { continue };

        for (schema, data) in applications(&document, members, data) {
            steps += 1;
            if steps > STEPS_MAX {
                return false;
            }
            pending.push((schema, data, level + 1));
        }
    }
    true
}

/// The subschemas that may apply to a value or to its parts, each with the value that it applies to.
fn applications<'a>(
    document: &Document<'a>,
    members: &'a Map<String, Value>,
    data: &'a Value,
) -> impl Iterator<Item = (&'a Value, &'a Value)> + use<'a> {
    let targets = reference(members).map(|reference| document.find_all(members, reference));
    let whole = targets.into_iter().flatten().chain(branches(members)).chain(members.get("not"));

    let fields = data.as_object().into_iter().flatten();
    let fields = fields.flat_map(move |(name, value)| {
        properties(members, name).map(move |schema| (schema, value))
    });

    let items = data.as_array().into_iter().flatten().enumerate();
    let items = items
        .flat_map(move |(at, item)| elements(members, Some(at)).map(move |schema| (schema, item)));

    whole.map(move |schema| (schema, data)).chain(fields).chain(items)
}

/// The schemas that may apply to a field of an object.
fn properties<'a>(
    members: &'a Map<String, Value>,
    name: &str,
) -> impl Iterator<Item = &'a Value> + use<'a> {
    let named = members.get("properties").and_then(|named| named.get(name));
    let patterns = members.get("patternProperties").and_then(Value::as_object);
    let others = ["additionalProperties", "unevaluatedProperties"].map(|name| members.get(name));

    let by_pattern = patterns.into_iter().flat_map(Map::values);
    named.into_iter().chain(by_pattern).chain(others.into_iter().flatten())
}

/// The schemas of the elements of an array: of one place, or of all.
pub(super) fn elements(
    members: &Map<String, Value>,
    at: Option<usize>,
) -> impl Iterator<Item = &Value> {
    let names = ["items", "prefixItems", "additionalItems", "contains", "unevaluatedItems"];
    names.into_iter().flat_map(move |name| match (members.get(name), at) {
        (Some(Value::Array(each)), None) => each.iter().collect(),
        (Some(Value::Array(each)), Some(at)) => each.get(at).into_iter().collect(),
        (Some(one), _) => vec![one],
        (None, _) => Vec::new(),
    })
}
