//! Resolves the references of a schema with the resolver that validation uses.

use std::collections::{HashMap, HashSet};

use jsonschema::{ReferencingError, Registry, uri};
use serde_json::{Map, Value};

/// The base URI of a schema that has no `$id`.
const DEFAULT_BASE: &str = "json-schema:///";
/// Limit (JSON Schema): `$dynamicAnchor` and `$recursiveAnchor` keywords in a schema that has
/// several `$id`s.
const DYNAMIC_ANCHORS_MAX: usize = 100;

/// Maps the address of each subschema that has a reference to the subschemas that the reference can select.
pub type References<'a> = HashMap<*const Map<String, Value>, Vec<&'a Value>>;

/// Resolves the references that stay within `root`. A dynamic reference gets every target that it could select during
/// validation. External schemas are never fetched.
pub fn references(root: &Value) -> Result<References<'_>, String> {
    let text = |error: ReferencingError| error.to_string();
    let draft = crate::draft(root);
    let builder = Registry::new().draft(draft).add(DEFAULT_BASE, root).map_err(text)?;
    let registry = builder.prepare().map_err(text)?;
    let base = registry.resolver(uri::from_str(DEFAULT_BASE).map_err(text)?);
    let resolver = base.in_subresource(draft.create_resource_ref(root)).map_err(text)?;

    let parts = parts_by_address(root);
    let is_anchor = |part: &&Value| {
        part.get("$dynamicAnchor").is_some() || part.get("$recursiveAnchor").is_some()
    };
    let anchors: Vec<&Value> = parts.values().copied().filter(is_anchor).collect();
    if anchors.len() > DYNAMIC_ANCHORS_MAX {
        return Err(format!("a schema can contain at most {DYNAMIC_ANCHORS_MAX} dynamic anchors"));
    }

    let mut found = References::new();
    let mut visited = HashSet::new();
    let mut pending = vec![(root, resolver, draft)];
    while let Some((schema, resolver, draft)) = pending.pop() {
        let Some(members) = schema.as_object() else { continue };
        if !visited.insert(std::ptr::from_ref(schema)) {
            continue;
        }
        for (keyword, anchor) in [
            ("$ref", None),
            ("$dynamicRef", Some("$dynamicAnchor")),
            ("$recursiveRef", Some("$recursiveAnchor")),
        ] {
            let Some(reference) = members.get(keyword).and_then(Value::as_str) else { continue };
            let Ok(resolved) = resolver.lookup(reference) else { continue };
            let (target, target_resolver, target_draft) = resolved.into_inner();
            // The meta-schemas are known to the resolver, but are not a part of this schema.
            let Some(&target) = parts.get(&std::ptr::from_ref(target)) else { continue };
            pending.push((target, target_resolver, target_draft));
            let targets = found.entry(std::ptr::from_ref(members)).or_default();
            match anchor.and_then(|anchor| Some((anchor, target.get(anchor)?))) {
                Some((anchor, name)) => {
                    targets.extend(anchors.iter().filter(|other| other.get(anchor) == Some(name)));
                }
                None => targets.push(target),
            }
        }
        for child in draft.subresources_of(schema) {
            let draft = draft.detect(child);
            let resolver = resolver.in_subresource(draft.create_resource_ref(child));
            pending.push((child, resolver.map_err(text)?, draft));
        }
    }
    Ok(found)
}

/// All values of a document by their address. The resolver's results borrow the registry, and this map converts them
/// back to values that borrow only the document.
fn parts_by_address(root: &Value) -> HashMap<*const Value, &Value> {
    let mut parts = HashMap::new();
    let mut pending = vec![root];
    while let Some(part) = pending.pop() {
        parts.insert(std::ptr::from_ref(part), part);
        match part {
            Value::Object(members) => pending.extend(members.values()),
            Value::Array(items) => pending.extend(items),
            _ => {}
        }
    }
    parts
}
