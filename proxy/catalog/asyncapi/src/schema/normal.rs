//! Converts a schema of any dialect, with everything that it refers to, to the normal form.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use json::Exact;
use serde_json::{Map, Value, json};

use super::bundle::{Bundle, also, rename};
use super::dialect::{Dialect, Role, is_checked_format, keyword};
use crate::error::{Budget, Result};
use crate::files::{CHAIN_MAX, endless};
use crate::names::{Keys, SEPARATOR};
use crate::notes::{Kind, Notes};
use crate::place::Place;
use crate::tree::{self, MISLEADING_KEYS, OBJECT_BYTES, VALUE_BYTES, misleads_tools};

/// Finds the target of the reference that a schema has under a keyword. `None` is a target that cannot be converted.
pub(crate) type Resolver<'r, 'a> = &'r dyn Fn(&Place<'a>, &str) -> Result<Option<Place<'a>>>;

pub(crate) fn normalize<'a>(
    mut root: Place<'a>,
    resolve: Resolver<'_, 'a>,
    budget: &Budget,
    notes: &mut Notes,
) -> Result<Bundle> {
    let mut names = HashMap::from([(root.identity(), String::new())]);
    while is_only_reference(root.value) {
        let Some(target) = target(resolve, &root, "$ref")? else { break };
        if names.insert(target.identity(), String::new()).is_some() || names.len() > CHAIN_MAX {
            return Err(endless(&root));
        }
        root = target;
    }
    let mut normalizer = Normalizer {
        resolve,
        budget,
        notes,
        prefix: format!("{}{SEPARATOR}", root.key),
        names,
        keys: Keys::default(),
        pending: VecDeque::from([(String::new(), root)]),
    };
    let mut schemas = BTreeMap::new();
    while let Some((name, place)) = normalizer.pending.pop_front() {
        // Tools expect the components of a document to be objects.
        let schema = match normalizer.schema(&place)? {
            Value::Bool(true) => json!({}),
            Value::Bool(false) => json!({"not": {}}),
            other => other,
        };
        // A root is also only a reference if its other keywords have no effect. Its target replaces it, as above.
        if name.is_empty()
            && is_only_reference(&schema)
            && let Some((_, target)) = normalizer.pending.pop_front()
        {
            normalizer.names.insert(target.identity(), String::new());
            normalizer.keys = Keys::default();
            normalizer.pending.push_back((name, target));
            continue;
        }
        schemas.insert(name, schema);
    }
    Ok(Bundle(schemas))
}

fn is_only_reference(schema: &Value) -> bool {
    let is_idle = |key: &String| key == "$ref" || keyword(key).0 == Role::Structure;
    schema["$ref"].is_string() && schema.as_object().is_some_and(|it| it.keys().all(is_idle))
}

/// A target that names no dialect has that of the reference.
fn target<'a>(resolve: Resolver<'_, 'a>, from: &Place<'a>, key: &str) -> Result<Option<Place<'a>>> {
    let mut found = resolve(from, key)?;
    if let Some(found) = &mut found {
        found.dialect = found.dialect.or(from.dialect);
    }
    Ok(found)
}

struct Normalizer<'r, 'a> {
    resolve: Resolver<'r, 'a>,
    budget: &'r Budget,
    notes: &'r mut Notes,
    /// An export puts this before the names of definitions.
    prefix: String,
    /// The name of each target, by its identity.
    names: HashMap<usize, String>,
    keys: Keys,
    pending: VecDeque<(String, Place<'a>)>,
}

impl<'a> Normalizer<'_, 'a> {
    fn schema(&mut self, place: &Place<'a>) -> Result<Value> {
        if !place.value.is_object() {
            return self.copy(place);
        }
        self.budget.spend(OBJECT_BYTES, place)?;
        let dialect = place.dialect.unwrap_or(Dialect::Draft2020);
        let is_alone = dialect < Dialect::Draft2019 && place.value["$ref"].is_string();
        let mut out = Map::new();
        let mut references = Vec::new();
        for child in place.children() {
            self.budget.spend(VALUE_BYTES, place)?;
            let Some(key) = Some(child.key).filter(|it| !it.is_empty()) else { continue };
            let (role, since) = keyword(key);
            let has_effect = dialect >= since
                && (!is_alone || key == "$ref" || key == "nullable")
                && match key {
                    "nullable" => dialect == Dialect::OpenApi30,
                    "additionalItems" => place.value["items"].is_array(),
                    "$recursiveRef" => dialect == Dialect::Draft2019,
                    _ => true,
                };
            let value = match role {
                Role::Structure => continue,
                Role::Annotation => {
                    self.annotate(&child, &mut out)?;
                    continue;
                }
                _ if !has_effect => {
                    self.notes.add(Kind::Keyword, key, place);
                    continue;
                }
                Role::Reference if child.value.is_string() => {
                    references.extend(self.reference(place, key)?);
                    continue;
                }
                Role::Schemas if child.value.is_array() => {
                    let items = child.children();
                    items.iter().map(|it| self.schema(it)).collect::<Result<Value>>()?
                }
                Role::Schemas => self.schema(&child)?,
                Role::Map if child.value.is_object() => self.members(&child)?,
                _ => self.copy(&child)?,
            };
            out.insert(key.to_owned(), value);
        }
        modernize(&mut out, dialect);
        restate_values(&mut out);
        restate_names(&mut out);
        for reference in references {
            match out.contains_key("$ref") {
                true => also(&mut out, json!({"$ref": reference})),
                false => drop(out.insert("$ref".to_owned(), reference.into())),
            }
        }
        out.remove("nullable");
        if dialect == Dialect::OpenApi30 && is_nullable(place.value) {
            allow_null(&mut out);
        }
        Ok(Value::Object(out))
    }

    fn members(&mut self, map: &Place<'a>) -> Result<Value> {
        let mut out = Map::new();
        for member in map.children() {
            self.budget.spend(VALUE_BYTES + member.key.len(), map)?;
            out.insert(member.key.to_owned(), self.schema(&member)?);
        }
        Ok(Value::Object(out))
    }

    fn copy(&self, place: &Place<'a>) -> Result<Value> {
        self.budget.spend(place.key.len() + tree::bytes(place.value), place)?;
        // As in a stored schema, only long numbers keep their spelling.
        Ok(Exact::from_marked(place.value).map_or_else(|_| place.value.clone(), |it| it.marked()))
    }

    /// The name of a reference's target.
    fn reference(&mut self, from: &Place<'a>, key: &str) -> Result<Option<String>> {
        let Some(target) = target(self.resolve, from, key)? else {
            self.notes.add(Kind::Reference, from.text(key).unwrap_or_default(), from);
            return Ok(None);
        };
        if let Some(name) = self.names.get(&target.identity()) {
            return Ok(Some(name.clone()));
        }
        let name = self.keys.add(target.key.strip_prefix(&self.prefix).unwrap_or(target.key));
        self.names.insert(target.identity(), name.clone());
        self.pending.push_back((name.clone(), target));
        Ok(Some(name))
    }

    /// An unknown keyword, or a known one with a wrong value, becomes an extension. Another dialect may define it.
    fn annotate(&mut self, annotation: &Place<'a>, out: &mut Map<String, Value>) -> Result<()> {
        let key = annotation.key;
        let value = self.copy(annotation)?;
        if misleads_tools(&value) {
            self.notes.add(Kind::Annotation, key, annotation);
            return Ok(());
        }
        let is_known = match key {
            "title" | "description" | "$comment" | "contentEncoding" | "contentMediaType" => {
                value.is_string()
            }
            "deprecated" | "readOnly" | "writeOnly" => value.is_boolean(),
            "examples" => value.is_array(),
            _ => key == "default" || key.starts_with("x-"),
        };
        let (key, value) = match key {
            "example" => ("examples".to_owned(), json!([value])),
            "x-default" => ("default".to_owned(), value),
            _ if is_known => (key.to_owned(), value),
            _ => (format!("x-{key}"), value),
        };
        match (out.get_mut(&key), value) {
            (Some(Value::Array(known)), Value::Array(more)) => known.extend(more),
            (Some(_), _) => {}
            (None, value) => drop(out.insert(key, value)),
        }
        Ok(())
    }
}

/// Generators also write `nullable` as an item of `allOf` that has no other constraint.
fn is_nullable(schema: &Value) -> bool {
    let is_idle = |key: &String| key == "nullable" || keyword(key).0 == Role::Annotation;
    let items = tree::items(&schema["allOf"]).iter();
    let marks = items.filter(|it| it.as_object().is_some_and(|it| it.keys().all(is_idle)));
    marks.chain([schema]).any(|it| it["nullable"] == true)
}

fn allow_null(schema: &mut Map<String, Value>) {
    if ["$ref", "allOf", "anyOf", "oneOf", "not"].iter().any(|it| schema.contains_key(*it)) {
        let constraints: Map<_, _>;
        (*schema, constraints) =
            std::mem::take(schema).into_iter().partition(|it| keyword(&it.0).0 == Role::Annotation);
        schema.insert("anyOf".to_owned(), json!([constraints, {"type": "null"}]));
    }
    if let Some(name) = schema.get_mut("type").filter(|it| it.is_string() && **it != "null") {
        *name = json!([name.take(), "null"]);
    }
    if let Some(Value::Array(values)) = schema.get_mut("enum")
        && !values.contains(&Value::Null)
    {
        values.push(Value::Null);
    }
}

/// Replaces the keywords of earlier dialects by those of draft 2020-12.
fn modernize(schema: &mut Map<String, Value>, dialect: Dialect) {
    for (flag, bound) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
        if let Some(is_exclusive) = schema.get(flag).and_then(Value::as_bool) {
            schema.remove(flag);
            if is_exclusive {
                rename(schema, bound, flag);
            }
        }
    }
    if schema.get("items").is_some_and(Value::is_array) {
        rename(schema, "items", "prefixItems");
        rename(schema, "additionalItems", "items");
    }
    if let Some(Value::Object(dependencies)) = schema.remove("dependencies") {
        let (lists, schemas): (Map<_, _>, Map<_, _>) =
            dependencies.into_iter().partition(|it| it.1.is_array());
        for (key, map) in [("dependentRequired", lists), ("dependentSchemas", schemas)] {
            if schema.contains_key(key) && !map.is_empty() {
                also(schema, json!({ key: map }));
            } else if !map.is_empty() {
                schema.insert(key.to_owned(), Value::Object(map));
            }
        }
    }
    let format = schema.get("format").and_then(Value::as_str);
    if dialect >= Dialect::Draft2019 && format.is_some_and(is_checked_format) {
        rename(schema, "format", "x-format");
    }
}

/// Rewrites the uses of `const` and `enum` that tools refuse: an empty list, duplicates, and values that mislead them.
fn restate_values(schema: &mut Map<String, Value>) {
    if schema.get("const").is_some_and(misleads_tools)
        && let Some(value) = schema.remove("const")
    {
        also(schema, only(&value));
    }
    let Some(Value::Array(values)) = schema.get_mut("enum") else { return };
    let mut seen = HashSet::new();
    values.retain(|it| seen.insert(it.to_string()));
    let replacement = match values.is_empty() {
        true => json!({"not": {}}),
        false if values.iter().any(misleads_tools) => {
            json!({"anyOf": values.iter().map(only).collect::<Value>()})
        }
        false => return,
    };
    schema.remove("enum");
    also(schema, replacement);
}

/// Describes the properties whose names tools cannot read by patterns instead.
fn restate_names(schema: &mut Map<String, Value>) {
    for name in MISLEADING_KEYS {
        let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
        let Some(property) = properties.and_then(|it| it.remove(name)) else { continue };
        let pattern = format!("^{}$", name.replace('$', r"\$"));
        if let Value::Object(all) = schema.entry("patternProperties").or_insert_with(|| json!({})) {
            let both = all.remove(&pattern).map(|known| json!({"allOf": [known, property]}));
            all.insert(pattern, both.unwrap_or(property));
        }
    }
}

/// A schema that accepts only this value, and does not mislead tools.
fn only(value: &Value) -> Value {
    match value {
        Value::Object(members) if misleads_tools(value) => {
            let properties: Map<_, _> =
                members.iter().map(|(key, it)| (key.clone(), only(it))).collect();
            let required = Vec::from_iter(members.keys());
            let mut schema = json!({"type": "object", "required": required, "properties": properties, "additionalProperties": false});
            schema.as_object_mut().into_iter().for_each(restate_names);
            schema
        }
        Value::Array(items) if misleads_tools(value) => {
            let schemas: Value = items.iter().map(only).collect();
            json!({"type": "array", "minItems": items.len(), "prefixItems": schemas, "items": false})
        }
        _ => json!({"const": value}),
    }
}
