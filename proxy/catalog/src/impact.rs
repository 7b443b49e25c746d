//! Finds the fields that a new schema removes or changes, and their uses in the definitions of rules and flows.

use std::collections::{BTreeMap, BTreeSet};

use events::filter::{Filter, Language};
use events::schema::Fault;
use events::schema::impact::{Asks, broken};
use serde_json::Value;

use crate::fields::{FIELDS_MAX, member_path, of_schema};

/// After one of these steps, paths no longer refer to the data of the source.
const REPLACING_STEPS: [&str; 3] = ["map", "split", "window"];
const KEYS_MAX: usize = 32;

/// The step from one JSON Schema to the next.
#[derive(Debug)]
pub struct SchemaChange<'a> {
    old: &'a Value,
    new: &'a Value,
    /// The removed and changed fields, by their paths without the steps into arrays.
    pub fields: BTreeMap<String, Fault>,
}

impl<'a> SchemaChange<'a> {
    pub fn new(old: &'a Value, new: &'a Value) -> Self {
        let after = BTreeMap::from_iter(of_schema(new).into_iter().map(|it| (it.path, it.types)));
        let listed = |types: &BTreeSet<String>| Vec::from_iter(types.iter().cloned()).join(" or ");
        let fields = of_schema(old).into_iter().filter_map(|field| {
            let was = |it: &String| {
                field.types.is_empty()
                    || field.types.contains(it)
                    || it == "integer" && field.types.contains("number")
            };
            let error = match after.get(&field.path) {
                None if after.len() < FIELDS_MAX => "is not in the new schema".to_owned(),
                Some(types) if !types.iter().all(was) => {
                    format!("changes from {} to {}", listed(&field.types), listed(types))
                }
                _ => return None,
            };
            let path = field.path.replacen('$', "data", 1);
            Some((path.replace("[*]", ""), Fault { path, error }))
        });
        Self { old, new, fields: fields.collect() }
    }

    /// The changes that affect a rule or a flow.
    pub fn breaks(&self, definition: &Value) -> Vec<Fault> {
        let steps = definition["steps"].as_array().map_or(&[][..], Vec::as_slice);
        let last =
            steps.iter().position(|step| REPLACING_STEPS.iter().any(|it| step.get(it).is_some()));
        let mut open = Vec::from_iter(steps.iter().take(last.map_or(usize::MAX, |at| at + 1)));
        open.extend(
            last.is_none()
                .then(|| &definition["targets"])
                .into_iter()
                .chain([&definition["time"], &definition["expr"]]),
        );
        let mut found = self.of_pattern(definition).unwrap_or_default();
        while let Some(value) = open.pop() {
            found.extend(self.of_pattern(value).unwrap_or_default());
            match value {
                Value::String(text) => found.extend(self.used_in(text).cloned()),
                Value::Array(items) => open.extend(items),
                Value::Object(members) => open.extend(members.values()),
                _ => {}
            }
        }
        found.sort_by(|a, b| a.path.cmp(&b.path));
        found.dedup_by(|a, b| a.path == b.path);
        found
    }

    /// The conditions in the field `pattern` that only data of the old schema can fulfil.
    fn of_pattern(&self, owner: &Value) -> Option<Vec<Fault>> {
        let given = owner.get("pattern")?;
        let mut pattern = given
            .as_str()
            .and_then(|it| serde_json::from_str(it).ok())
            .unwrap_or_else(|| given.clone());
        // The caller has already selected the consumers by their types.
        pattern.as_object_mut()?.retain(|key, _| key != "type" && key != "detail-type");
        let language = if owner["dialect"] == "aws" { Language::Aws } else { Language::Pattern };
        let filter = &Filter::parse(&pattern.to_string(), language).ok()?;
        Some(broken(Some(self.old), self.new, "", &Asks { filter, fields: Vec::new() }))
    }

    /// The changed fields that a path, a template, an expression or a function names, as in `data.items[0].price`.
    fn used_in(&self, text: &str) -> impl Iterator<Item = &Fault> {
        let roots = text.match_indices("data").chain(text.match_indices("detail"));
        roots.filter(move |(at, _)| !text[..*at].ends_with(is_in_name)).filter_map(
            move |(at, root)| {
                let mut path = "data".to_owned();
                let mut rest = &text[at + root.len()..];
                for _ in 0..KEYS_MAX {
                    let (key, after) = next_key(rest)?;
                    rest = after;
                    let Some(key) = key else { continue };
                    // In an expression, a dash is a subtraction.
                    let operand = member_path(&path, key.split('-').next()?);
                    path = member_path(&path, key);
                    if let Some(fault) =
                        self.fields.get(&path).or_else(|| self.fields.get(&operand))
                    {
                        return Some(fault);
                    }
                }
                None
            },
        )
    }
}

fn is_in_name(it: char) -> bool {
    it.is_alphanumeric() || it == '_'
}

/// Reads `.key`, `['key']` or an index, which has no key. Also returns the remaining text.
fn next_key(text: &str) -> Option<(Option<&str>, &str)> {
    if let Some(rest) = text.strip_prefix('.').or_else(|| text.strip_prefix("?.")) {
        let (key, rest) =
            rest.split_at(rest.find(|it| !is_in_name(it) && it != '-').unwrap_or(rest.len()));
        return Some((Some(key), rest));
    }
    let (inner, rest) = text.strip_prefix('[')?.split_once(['[', ']'])?;
    Some((inner.strip_prefix(['"', '\'']).and_then(|it| it.strip_suffix(['"', '\''])), rest))
}
