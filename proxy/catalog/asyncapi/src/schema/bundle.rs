//! The normal form of a schema, and its conversion to the dialects that are written.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use validator::Validator;

use super::dialect::{Role, is_checked_format, keyword};
use crate::tree::{items, misleads_tools, rounded};

type Schema = Map<String, Value>;
/// The error is a keyword that the target cannot express.
type Converted<T> = Result<T, &'static str>;

/// A schema and its definitions by name; the schema itself has the empty name.
///
/// All are in draft 2020-12, with two differences. A `$ref` is only the name of its target. `format` is checked as in
/// draft 7, and a format that must not be checked is in `x-format`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bundle(pub(crate) BTreeMap<String, Value>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Draft7,
    Draft2020,
    /// Draft 2020-12, without the constructs that validators of OpenAPI refuse.
    OpenApi,
}

impl Bundle {
    /// Converts all schemas. `reference` returns the `$ref` for a name. Only draft 7 can fail.
    pub(crate) fn convert(
        &self,
        target: Target,
        reference: &dyn Fn(&str) -> String,
    ) -> Converted<BTreeMap<String, Value>> {
        let mut all = self.0.clone();
        for schema in all.values_mut() {
            visit(schema, &mut |schema| {
                if let Some(Value::String(name)) = schema.get_mut("$ref") {
                    *name = reference(name);
                }
                match target {
                    Target::Draft7 => to_draft_7(schema)?,
                    Target::Draft2020 => restore_format(schema),
                    Target::OpenApi => to_openapi(schema),
                }
                Ok(())
            })?;
        }
        Ok(all)
    }

    /// One schema for the catalogue. It is in draft 7 if it checks formats, because later drafts do not.
    pub(crate) fn to_stored(&self) -> Value {
        let mut find_format = |schema: &mut Schema| match has_checked(schema, "format") {
            true => Err("format"),
            false => Ok(()),
        };
        let checks = self.0.values().any(|it| visit(&mut it.clone(), &mut find_format).is_err());
        let joined = |target: Target, list: &str| {
            let reference = |name: &str| match name {
                "" => "#".to_owned(),
                _ => format!("#/{list}/{name}"),
            };
            let mut all = self.convert(target, &reference).ok()?;
            let mut root = all.remove("").filter(Value::is_object)?;
            if !all.is_empty() {
                root[list] = Value::Object(all.into_iter().collect());
            }
            if target == Target::Draft7 {
                root["$schema"] = "http://json-schema.org/draft-07/schema#".into();
            }
            Some(root)
        };
        let old = checks.then(|| joined(Target::Draft7, "definitions")).flatten();
        old.or_else(|| joined(Target::Draft2020, "$defs")).unwrap_or_default()
    }

    /// Whether an export in one of the formats writes both alike.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        [Target::Draft7, Target::OpenApi].into_iter().any(|target| {
            let [one, other] = [self, other].map(|it| it.convert(target, &str::to_owned));
            one.is_ok() && one == other
        })
    }
}

/// Visits the subschemas of a schema, and then the schema.
fn visit(
    schema: &mut Value,
    change: &mut dyn FnMut(&mut Schema) -> Converted<()>,
) -> Converted<()> {
    let Some(members) = schema.as_object_mut() else { return Ok(()) };
    for (key, value) in members.iter_mut() {
        match (keyword(key).0, value) {
            (Role::Schemas, Value::Array(all)) => {
                all.iter_mut().try_for_each(|it| visit(it, change))?;
            }
            (Role::Schemas, one) => visit(one, change)?,
            (Role::Map, Value::Object(all)) => {
                all.values_mut().try_for_each(|it| visit(it, change))?;
            }
            _ => {}
        }
    }
    change(members)
}

/// Adds a schema that must also accept the value.
pub(super) fn also(schema: &mut Schema, further: Value) {
    if let Value::Array(all) = schema.entry("allOf").or_insert_with(|| json!([])) {
        all.push(further);
    }
}

pub(super) fn rename(schema: &mut Schema, from: &str, to: &str) {
    if let Some(value) = schema.remove(from) {
        schema.insert(to.to_owned(), value);
    }
}

fn has_checked(schema: &Schema, key: &str) -> bool {
    schema.get(key).and_then(Value::as_str).is_some_and(is_checked_format)
}

fn restore_format(schema: &mut Schema) {
    if has_checked(schema, "x-format") && !schema.contains_key("format") {
        rename(schema, "x-format", "format");
    }
}

fn to_draft_7(schema: &mut Schema) -> Converted<()> {
    let has_several_keywords = schema.len() > 1;
    let patterns = schema.get("patternProperties").and_then(Value::as_object);
    let patterns = patterns.into_iter().flat_map(Map::keys).map(String::as_str);
    if patterns.chain(schema.get("pattern").and_then(Value::as_str)).any(has_flags) {
        return Err("pattern");
    }
    replace_unevaluated(
        schema,
        "unevaluatedProperties",
        "additionalProperties",
        "dependentSchemas",
    )?;
    replace_unevaluated(schema, "unevaluatedItems", "items", "contains")?;
    let min = schema.remove("minContains");
    let max = schema.remove("maxContains");
    match (schema.contains_key("contains"), min.map_or(Some(1), |it| it.as_u64()), max) {
        (false, ..) | (_, Some(1), None) => {}
        (_, Some(0), None) => drop(schema.remove("contains")),
        (.., Some(_)) => return Err("maxContains"),
        _ => return Err("minContains"),
    }
    if schema.contains_key("prefixItems") {
        rename(schema, "items", "additionalItems");
        rename(schema, "prefixItems", "items");
    }
    rename(schema, "dependentSchemas", "dependencies");
    if let Some(Value::Object(lists)) = schema.remove("dependentRequired") {
        for (name, list) in lists {
            let all = schema.entry("dependencies").or_insert_with(|| json!({}));
            let Some(all) = all.as_object_mut() else { break };
            let merged = match all.remove(&name) {
                Some(known) => json!({"allOf": [{"required": list}, known]}),
                None => list,
            };
            all.insert(name, merged);
        }
    }
    // In AsyncAPI this keyword is the name of a property, and in OpenAPI an object.
    if schema.get("x-discriminator").is_some_and(Value::is_string) {
        rename(schema, "x-discriminator", "discriminator");
    }
    // Draft 7 ignores all keywords beside a reference.
    if has_several_keywords && let Some(reference) = schema.remove("$ref") {
        also(schema, json!({"$ref": reference}));
    }
    Ok(())
}

/// Whether a pattern has a group such as `(?i)`, which the patterns of draft 7 lack.
fn has_flags(pattern: &str) -> bool {
    let mut parts = pattern.split("(?");
    let mut before = parts.next().unwrap_or_default();
    parts.any(|part| {
        let is_escaped = std::mem::replace(&mut before, part).ends_with('\\');
        !is_escaped && part.starts_with(|it: char| it.is_ascii_alphabetic() || it == '-')
    })
}

/// The keyword equals the plain one as long as no other schema applies to the same value.
fn replace_unevaluated(
    schema: &mut Schema,
    key: &'static str,
    plain: &str,
    evaluating: &str,
) -> Converted<()> {
    let others = ["$ref", "allOf", "anyOf", "oneOf", "if", evaluating];
    match schema.remove(key).filter(|it| *it != true && !schema.contains_key(plain)) {
        Some(_) if others.iter().any(|it| schema.contains_key(*it)) => return Err(key),
        Some(rest) => drop(schema.insert(plain.to_owned(), rest)),
        None => {}
    }
    Ok(())
}

fn to_openapi(schema: &mut Schema) {
    restore_format(schema);
    // Validators refuse a default that does not fit its schema.
    if let Some(default) = schema.get("default") {
        let mut whole = rounded(&Value::Object(schema.clone()));
        let is_simple = !misleads_tools(&whole) && !schema.contains_key("properties");
        whole["$schema"] = "http://json-schema.org/draft-07/schema#".into();
        if !(is_simple && Validator::new(&whole).is_ok_and(|it| it.fits(&rounded(default)))) {
            rename(schema, "default", "x-default");
        }
    }
    // Beside `allOf`, they refuse a required name that they do not find under `properties`.
    let is_listed = |name: &Value| {
        schema
            .get("properties")
            .zip(name.as_str())
            .is_some_and(|(all, name)| all.get(name).is_some())
    };
    if schema.contains_key("allOf")
        && schema.get("required").is_some_and(|it| !items(it).iter().all(is_listed))
        && let Some(required) = schema.remove("required")
    {
        also(schema, json!({"required": required}));
    }
}
