//! Embeds the references of a JSON Schema in it. Each gets a new `$id`, because its own can be missing, can differ from
//! its name, or can be that of another schema.

use std::collections::{BTreeMap, HashMap};

use json::Exact;
use serde_json::{Map, Value, json};

/// The base URL of a schema without `$id`.
const BASE: &str = "json-schema:///";
/// A longer `$id` is not used as a base, because each reference would copy it.
const URL_BYTES_MAX: usize = 2048;

/// The new ids of the embedded schemas, by their names and URLs.
type Ids = HashMap<String, String>;

pub(super) fn bundle(
    root: &Exact,
    imports: &BTreeMap<String, String>,
) -> serde_json::Result<Exact> {
    let base = base_of(root, BASE);
    let root_draft = draft(root).unwrap_or_default();
    let mut ids = Ids::new();
    let mut documents = Vec::new();
    for (index, (name, text)) in imports.iter().enumerate() {
        let schema = Exact::parse(text.as_bytes())?.marked();
        let name = split(name).0;
        // Code bindings name a type after the last part of its URL.
        let file = name.rsplit('/').next().unwrap_or_default().trim_end_matches(".json");
        let file = file.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let id = format!("{BASE}references/{index}/{file:.64}");
        let url = join(&base, name);
        let own = base_of(&schema, &url);
        ids.entry(own.clone()).or_insert_with(|| id.clone());
        ids.extend([(name.to_owned(), id.clone()), (url, id.clone())]);
        documents.push((format!("{file:.64}.{index}"), id, own, schema));
    }
    let mut bundled = root.marked();
    let mut others = ids.clone();
    others.remove(&base);
    rewrite(&mut bundled, &base, &others, None);
    let definitions = &mut bundled[if is_old(root_draft) { "definitions" } else { "$defs" }];
    for (mut key, id, own, mut schema) in documents {
        let draft = draft(&schema).unwrap_or(root_draft).to_owned();
        if !schema.is_object() {
            schema = json!({"allOf": [schema]});
        }
        if !draft.is_empty() {
            schema["$schema"] = draft.as_str().into();
        }
        let mut ids = ids.clone();
        ids.insert(own.clone(), id.clone());
        rewrite(&mut schema, &own, &ids, Some(is_old(&draft)));
        for draft in [&draft, root_draft] {
            schema[if draft.contains("draft-04") { "id" } else { "$id" }] = id.as_str().into();
        }
        if definitions.get(&key).is_some() {
            key = id;
        }
        if definitions.is_object() || definitions.is_null() {
            definitions[key] = schema;
        }
    }
    Exact::from_marked(&bundled)
}

/// Points references at the new ids. `is_old` is set for an embedded schema. The JSON parser limits the depth.
fn rewrite(schema: &mut Value, base: &str, ids: &Ids, is_old: Option<bool>) {
    let Value::Object(members) = schema else { return };
    for (keyword, value) in members.iter_mut() {
        let visit = |part: &mut Value| {
            let base = base_of(part, base);
            rewrite(part, &base, ids, is_old);
        };
        match (keyword.as_str(), value) {
            ("const" | "default" | "enum" | "example" | "examples", _) => {}
            ("$ref", Value::String(reference)) => {
                let (url, fragment) = split(reference);
                if !url.is_empty()
                    && let Some(id) = ids.get(url).or_else(|| ids.get(&join(base, url)))
                {
                    *reference = format!("{id}{fragment}");
                }
            }
            (
                "properties" | "patternProperties" | "$defs" | "definitions" | "dependencies"
                | "dependentSchemas",
                Value::Object(parts),
            ) => parts.values_mut().for_each(visit),
            (_, Value::Array(parts)) => parts.iter_mut().for_each(visit),
            (_, part) => visit(part),
        }
    }
    if let Some(is_old) = is_old.filter(|_| members.len() > 1) {
        isolate_reference(members, is_old);
    }
}

/// Up to draft 7, the keywords beside `$ref` have no effect. A reference in `allOf` means the same in all drafts.
fn isolate_reference(members: &mut Map<String, Value>, is_old: bool) {
    const KEPT: [&str; 5] = ["$schema", "$defs", "definitions", "title", "description"];
    let Some(reference) = members.remove("$ref") else { return };
    members.retain(|key, _| !is_old || KEPT.contains(&key.as_str()) || key.starts_with("x-"));
    if let Value::Array(all) = members.entry("allOf").or_insert_with(|| json!([])) {
        all.push(json!({"$ref": reference}));
    }
}

fn draft(schema: &Value) -> Option<&str> {
    let implied =
        validator::implies_draft_7(schema).then_some("http://json-schema.org/draft-07/schema#");
    schema["$schema"].as_str().or(implied)
}

fn is_old(draft: &str) -> bool {
    draft.contains("/draft-0")
}

/// A URL without its fragment, and the fragment with its `#`.
fn split(url: &str) -> (&str, &str) {
    url.split_at(url.find('#').unwrap_or(url.len()))
}

fn base_of(schema: &Value, outer: &str) -> String {
    let id = schema["$id"].as_str().or_else(|| schema["id"].as_str()).map(|it| split(it).0);
    let url = id.filter(|it| !it.is_empty()).map(|it| join(outer, it));
    url.filter(|it| it.len() <= URL_BYTES_MAX).unwrap_or_else(|| outer.to_owned())
}

/// Resolves a relative URL.
fn join(base: &str, url: &str) -> String {
    if url.split('/').next().is_some_and(|it| it.contains(':')) {
        return url.to_owned();
    }
    // The first three parts are the scheme, an empty part and the host.
    let mut parts: Vec<_> = base.split('/').collect();
    parts.truncate(if url.starts_with('/') { 3 } else { 3.max(parts.len() - 1) });
    for part in url.trim_start_matches('/').split('/') {
        match part {
            "." => {}
            ".." => parts.truncate(3.max(parts.len() - 1)),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}
