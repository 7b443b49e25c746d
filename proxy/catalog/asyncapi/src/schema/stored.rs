//! Converts a stored schema to the normal form. Its references are resolved as validation resolves them.

use std::collections::HashMap;
use std::ptr;

use serde_json::Value;

use super::bundle::Bundle;
use super::dialect::Dialect;
use super::normal;
use crate::error::{Budget, Error, Result};
use crate::notes::Notes;
use crate::place::Place;

/// `name` stands for the schema in notes and errors.
pub(crate) fn normalize(
    name: &str,
    schema: &Value,
    budget: &Budget,
    notes: &mut Notes,
) -> Result<Bundle> {
    let references = validator::references(schema).map_err(|reason| Error::new(&name, reason))?;
    let mut root = Place::root(name, schema);
    let implied =
        if validator::implies_draft_7(schema) { Dialect::Draft7 } else { Dialect::Draft2020 };
    (root.key, root.dialect) = ("", root.dialect.or(Some(implied)));

    let mut places: HashMap<_, Option<Place<'_>>> =
        references.values().flatten().map(|it| (ptr::from_ref(*it).addr(), None)).collect();
    if !places.is_empty() {
        root.walk(&mut |place| {
            if let Some(known) = places.get_mut(&place.identity()) {
                *known = Some(place.clone());
            }
        });
    }
    let is_outermost = |it: &&Place<'_>| it.resource.is_none_or(|it| ptr::eq(it, schema));
    let resolve = |from: &Place<'_>, key: &str| {
        let all = from.value.as_object().and_then(|it| references.get(&ptr::from_ref(it)));
        let all = all.into_iter().flatten().map(|it| ptr::from_ref(*it).addr());
        let all = Vec::from_iter(all.filter_map(|it| places.get(&it)?.as_ref()));
        // The target of `$ref` comes first. Among the targets of a dynamic reference, that of the root always wins.
        let dynamic = all.get(usize::from(from.text("$ref").is_some())..).unwrap_or_default();
        Ok(match (key, dynamic) {
            ("$ref", _) => all.first().copied(),
            (_, [only]) => Some(*only),
            _ => dynamic.iter().copied().find(is_outermost),
        }
        .cloned())
    };
    normal::normalize(root, &resolve, budget, notes)
}
