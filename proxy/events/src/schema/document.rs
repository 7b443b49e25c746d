//! A JSON Schema document: its size limits, and the resolution of its references.

use std::rc::Rc;

use serde_json::{Map, Value};
use validator::References;

use super::invalid;
use crate::rule::Invalid;

/// Limit (JSON Schema): One version of a schema, as compact JSON.
pub const SCHEMA_BYTES_MAX: usize = 256 * 1024;
/// Limit (JSON Schema): Levels of arrays and objects in a schema.
pub const DEPTH_MAX: usize = 64;
/// Limit (JSON Schema): Regular expressions in a schema.
pub const PATTERNS_MAX: usize = 200;
/// Limit (JSON Schema): Length of a regular expression.
pub const PATTERN_BYTES_MAX: usize = 1024;

/// Keywords whose values are no schemas, whatever stands in them.
pub(super) const VALUES: &[&str] = &["const", "default", "enum", "example", "examples"];

/// Whether a schema keeps the limits; the place is a JSON pointer into it.
pub(super) fn check(schema: &Value) -> Result<(), Invalid> {
    if !matches!(schema, Value::Object(_) | Value::Bool(_)) {
        return Err(invalid("schema", "a JSON Schema must be an object or a boolean"));
    }
    let bytes = schema.to_string().len();
    if bytes > SCHEMA_BYTES_MAX {
        let reason = format!("the schema has {bytes} bytes; the limit is {SCHEMA_BYTES_MAX}");
        return Err(invalid("schema", reason));
    }
    let mut patterns = 0;
    check_part(schema, &mut String::new(), 0, &mut patterns)
}

fn check_part(
    part: &Value,
    at: &mut String,
    depth: usize,
    patterns: &mut usize,
) -> Result<(), Invalid> {
    let refuse = |at: &str, reason: String| Err(invalid(&format!("schema{at}"), reason));
    if depth > DEPTH_MAX {
        let reason = format!("arrays and objects are nested more than {DEPTH_MAX} levels deep");
        return refuse(at, format!("{reason}; move parts of the schema to `$defs`"));
    }
    let length = at.len();
    let mut one = |key: &str, value: &Value, at: &mut String| {
        let texts: Vec<&String> = match (key, value) {
            ("pattern", Value::String(text)) => vec![text],
            ("patternProperties", Value::Object(members)) => members.keys().collect(),
            _ => Vec::new(),
        };
        *patterns += texts.len();
        at.push('/');
        at.push_str(&key.replace('~', "~0").replace('/', "~1"));
        if texts.iter().any(|text| text.len() > PATTERN_BYTES_MAX) {
            return refuse(at, format!("a pattern can be at most {PATTERN_BYTES_MAX} bytes long"));
        }
        if *patterns > PATTERNS_MAX {
            return refuse(at, format!("a schema can contain at most {PATTERNS_MAX} patterns"));
        }
        check_part(value, at, depth + 1, patterns)?;
        at.truncate(length);
        Ok(())
    };
    match part {
        Value::Object(members) => {
            let mut schemas = members.iter().filter(|(key, _)| !VALUES.contains(&key.as_str()));
            schemas.try_for_each(|(key, value)| one(key, value, at))
        }
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.try_for_each(|(index, item)| one(&index.to_string(), item, at))
        }
        _ => Ok(()),
    }
}

/// A schema whose references can be followed.
#[derive(Debug, Clone)]
pub(super) struct Document<'a> {
    root: &'a Value,
    /// Up to draft 7 nothing beside a `$ref` counts.
    alone: bool,
    /// Set if a subschema has its own `$id`. The target of a reference then depends on the position of the reference.
    bundled: Option<Rc<Result<References<'a>, String>>>,
}

impl<'a> Document<'a> {
    pub(super) fn new(root: &'a Value) -> Self {
        let version = root.get("$schema").and_then(Value::as_str).unwrap_or_default();
        let alone = version.contains("/draft-0") || validator::implies_draft_7(root);
        let named =
            |(key, part): (&String, &Value)| !VALUES.contains(&key.as_str()) && has_id(part);
        let is_bundle = root.as_object().is_some_and(|root| root.iter().any(named));
        Self { root, alone, bundled: is_bundle.then(|| Rc::new(validator::references(root))) }
    }

    pub(super) fn root(&self) -> &'a Value {
        self.root
    }

    /// The target of `reference`, which is a keyword of `schema`. Returns `None` if the target is outside the document,
    /// or if the reference is dynamic and has several possible targets.
    pub(super) fn find(&self, schema: &Map<String, Value>, reference: &str) -> Option<&'a Value> {
        match self.find_all(schema, reference)[..] {
            [target] => Some(target),
            _ => None,
        }
    }

    /// All possible targets of `reference` within the document.
    pub(super) fn find_all(&self, schema: &Map<String, Value>, reference: &str) -> Vec<&'a Value> {
        match self.bundled.as_deref() {
            None => self.find_from_root(reference).into_iter().collect(),
            Some(Ok(all)) => all.get(&std::ptr::from_ref(schema)).cloned().unwrap_or_default(),
            Some(Err(_)) => Vec::new(),
        }
    }

    /// Explains why `reference` has no target.
    pub(super) fn unresolved(&self, reference: &str) -> String {
        let what = match self.bundled.as_deref() {
            Some(Err(error)) => format!("the references ({error})"),
            _ => format!("`{reference}`"),
        };
        format!(
            "cannot resolve {what}; a `$ref` must name a part of the same schema by its path, anchor or `$id`, \
             because external schemas are not fetched"
        )
    }

    fn find_from_root(&self, reference: &str) -> Option<&'a Value> {
        let own = self.root.get("$id").or_else(|| self.root.get("id")).and_then(Value::as_str);
        let own = own.map(|own| own.trim_end_matches('#'));
        let inside = own.and_then(|own| reference.strip_prefix(own)).unwrap_or(reference);
        let target =
            percent_decoded(inside.strip_prefix('#').or_else(|| inside.is_empty().then_some(""))?)?;
        if target.is_empty() || target.starts_with('/') {
            return self.root.pointer(&target);
        }
        anchored(self.root, &target)
    }

    /// Whether a reference leads to the description of JSON Schema itself, which is known without looking it up.
    pub(super) fn is_known_elsewhere(reference: &str) -> bool {
        let target = reference.split_once("://").map_or(reference, |(_, target)| target);
        target.starts_with("json-schema.org/draft")
    }

    /// Whether only the reference of a schema counts.
    pub(super) fn is_alone(&self, schema: &Map<String, Value>) -> bool {
        self.alone && schema.contains_key("$ref")
    }
}

/// Whether a keyword says nothing about which values fit.
pub(super) fn is_remark(keyword: &str) -> bool {
    const REMARKS: &[&str] = &[
        "$anchor",
        "$comment",
        "$defs",
        "$id",
        "$schema",
        "$vocabulary",
        "default",
        "definitions",
        "deprecated",
        "description",
        "example",
        "examples",
        "id",
        "readOnly",
        "title",
        "writeOnly",
    ];
    REMARKS.contains(&keyword) || keyword.starts_with("x-")
}

/// The schema that calls itself so.
fn anchored<'a>(part: &'a Value, name: &str) -> Option<&'a Value> {
    match part {
        Value::Object(members) => {
            let anchors = ["$anchor", "$dynamicAnchor"];
            if anchors.iter().any(|anchor| members.get(*anchor).is_some_and(|own| own == name)) {
                return Some(part);
            }
            let mut parts = members.iter().filter(|(key, _)| !VALUES.contains(&key.as_str()));
            parts.find_map(|(_, part)| anchored(part, name))
        }
        Value::Array(items) => items.iter().find_map(|part| anchored(part, name)),
        _ => None,
    }
}

fn has_id(part: &Value) -> bool {
    match part {
        Value::Object(members) => members.iter().any(|(key, value)| {
            (matches!(key.as_str(), "$id" | "id") && value.is_string())
                || !VALUES.contains(&key.as_str()) && has_id(value)
        }),
        Value::Array(items) => items.iter().any(has_id),
        _ => false,
    }
}

/// Text in which `%41` stands for `A`.
fn percent_decoded(text: &str) -> Option<String> {
    Some(percent_encoding::percent_decode_str(text).decode_utf8().ok()?.into_owned())
}
