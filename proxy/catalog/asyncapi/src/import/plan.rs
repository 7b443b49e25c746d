//! Merges the declarations of a document with the stored ones. Nothing stored is removed.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration, Declarations, TypeDeclaration};
use catalog::view::TypeEntry;
use events::schema::Checker;
use serde_json::{Value, json};

use super::reader::{Edge, Found, NewChannel, Reader};
use crate::error::{Budget, Error, Result};
use crate::notes::{Kind, Note, Notes};
use crate::print::compact;
use crate::schema::bundle::Bundle;
use crate::schema::stored;
use crate::tree::{self, items};

#[derive(Debug, Default)]
pub struct Plan {
    /// The topics and buses to create.
    pub channels: Vec<NewChannel>,
    /// The declarations that are new or differ, each with the revision that it is based on.
    pub declarations: Declarations,
    /// The number of declarations that stay as they are.
    pub unchanged: usize,
    pub notes: Vec<Note>,
}

pub(super) fn plan(reader: Reader<'_, '_>, exists: &dyn Fn(&Channel) -> bool) -> Result<Plan> {
    let Reader { options, stored, notes, teams, mut services, edges, channels, types, .. } = reader;
    let mut merger = Merger { overwrite: options.overwrite, notes, unchanged: 0 };
    let mut all = Declarations::default();
    let mut new_channels = Vec::new();
    let mut absent = BTreeSet::new();
    for (name, found) in teams {
        all.teams.extend(merger.merge(stored.teams.get(&name), found)?);
    }
    add_edges(&mut services, edges);
    for (name, found) in services {
        all.services.extend(merger.merge(stored.services.get(&name), found)?);
    }
    for (channel, (found, new)) in channels {
        let is_missing = !exists(&channel);
        if is_missing && options.create {
            new_channels.push(new);
        } else if is_missing {
            merger.notes.add(Kind::NoChannel, &channel.to_string(), &found.place);
            absent.insert(channel.clone());
        }
        // A channel with types is in the catalogue without a declaration of its own.
        let first_type = types.range((channel.clone(), String::new())..).next();
        let is_listed = first_type.is_some_and(|it| it.0.0 == channel)
            || stored.channels.contains_key(&channel);
        if is_listed && found.fields.as_object().is_some_and(|it| it.len() == 1) {
            continue;
        }
        let before = stored.channels.get(&channel).and_then(|it| it.declaration.clone());
        // The declaration of a topic that has become a bus is saved anew for the bus.
        let before = before.map(|it| match it.channel == channel {
            true => it,
            false => ChannelDeclaration { channel, revision: None, ..it },
        });
        all.channels.extend(merger.merge(before.as_ref(), found)?);
    }
    for ((channel, name), mut found) in types {
        if matches!(channel, Channel::Bus(_))
            && absent.contains(&channel)
            && found.schema.take().is_some()
        {
            merger.notes.add(Kind::NoBus, &channel.to_string(), &found.place);
        }
        let entry = stored.channels.get(&channel).and_then(|it| it.types.get(&name));
        all.types.extend(merger.merge_type(&channel, entry, found)?);
    }
    let Merger { notes, unchanged, .. } = merger;
    Ok(Plan { channels: new_channels, declarations: all, unchanged, notes: notes.finish() })
}

fn add_edges(services: &mut BTreeMap<String, Found>, edges: BTreeSet<Edge>) {
    for (service, list, channel, name) in edges {
        let Some(service) = services.get_mut(&service) else { continue };
        let mut edge = json!({"channel": channel});
        if let Some(name) = name {
            edge["type"] = name.into();
        }
        match &mut service.fields[list] {
            Value::Array(all) => all.push(edge),
            none => *none = json!([edge]),
        }
    }
}

struct Merger {
    overwrite: bool,
    notes: Notes,
    unchanged: usize,
}

impl Merger {
    /// The declaration to save, unless it equals the stored one.
    fn merge<D: Declaration>(&mut self, stored: Option<&D>, found: Found) -> Result<Option<D>> {
        let before = stored.and_then(|it| tree::exact(&serde_json::to_string(it).ok()?));
        let name = stored.map(|it| format!("{} `{}`", D::KIND, it.key())).unwrap_or_default();
        let Some(after) = self.merge_fields(&name, before, found.fields) else { return Ok(None) };
        let invalid = |reason: String| {
            let reason = reason.split(" at line ").next().unwrap_or_default();
            Error::new(&found.place, format!("the {} is invalid: {reason}", D::KIND))
        };
        let after: D =
            serde_json::from_str(&compact(&after)).map_err(|it| invalid(it.to_string()))?;
        after.check().map_err(|it| invalid(it.to_string()))?;
        Ok(Some(after))
    }

    fn merge_fields(&mut self, name: &str, before: Option<Value>, given: Value) -> Option<Value> {
        let mut after = before.clone().unwrap_or_else(|| json!({"revision": 0}));
        let Value::Object(given) = given else { return None };
        for (field, new) in given {
            let old = &mut after[&field];
            match new {
                new if old.is_null() || field == "schema" => *old = new,
                Value::Array(examples) if field == "examples" => {
                    self.merge_examples(name, old, examples)
                }
                Value::Array(mut more) if old.is_array() => {
                    // A reference to a whole channel includes each of its types.
                    let whole =
                        items(old).iter().filter(|it| it.is_object() && it.get("type").is_none());
                    let whole: BTreeSet<_> = whole.map(|it| it["channel"].to_string()).collect();
                    more.retain(|it| !whole.contains(&it["channel"].to_string()));
                    let known = BTreeSet::from_iter(items(old).iter().map(Value::to_string));
                    more.retain(|it| !known.contains(&it.to_string()));
                    *old = items(old).iter().cloned().chain(more).collect();
                }
                Value::Object(labels) if old.is_object() => {
                    for (label, new) in labels {
                        self.replace(name, &format!("labels.{label}"), &mut old[&label], new);
                    }
                }
                new => self.replace(name, &field, old, new),
            }
        }
        if let Some(fields) =
            after.as_object_mut().filter(|it| it.get("state").is_some_and(|it| it != "deprecated"))
        {
            fields.retain(|field, _| !matches!(field.as_str(), "successor" | "sunset"));
        }
        let is_same = before.as_ref() == Some(&after);
        self.unchanged += usize::from(is_same);
        (!is_same).then_some(after)
    }

    fn replace(&mut self, name: &str, field: &str, old: &mut Value, new: Value) {
        if old.is_null() || self.overwrite {
            *old = new;
        } else if *old != new {
            self.notes.add(Kind::Kept, field, &name);
        }
    }

    /// An example replaces a stored one of the same name, or else is added.
    fn merge_examples(&mut self, name: &str, stored: &mut Value, given: Vec<Value>) {
        let Value::Array(all) = stored else { return };
        let text = |it: &Value| tree::rounded(it).to_string();
        let known: BTreeSet<_> = all.iter().map(text).collect();
        let wanted: BTreeSet<_> = given.iter().map(text).collect();
        let outdated = all
            .iter()
            .enumerate()
            .filter(|it| it.1["name"].is_string() && !wanted.contains(&text(it.1)));
        let mut outdated: HashMap<_, _> =
            outdated.map(|(at, it)| (it["name"].to_string(), at)).collect();
        for example in given.into_iter().filter(|it| !known.contains(&text(it))) {
            match outdated.remove(&example["name"].to_string()) {
                Some(at) => self.replace(name, "examples", &mut all[at], example),
                None => all.push(example),
            }
        }
    }

    fn merge_type(
        &mut self,
        channel: &Channel,
        entry: Option<&TypeEntry>,
        mut found: Found,
    ) -> Result<Option<TypeDeclaration>> {
        let name =
            format!("type `{channel}/{}`", found.fields["type"].as_str().unwrap_or_default());
        let versions = entry.and_then(|it| it.schema.as_ref());
        let newest = versions.and_then(|it| it.newest()).map(|it| it.schema.marked());
        let schema = found
            .schema
            .take()
            .and_then(|it| self.new_schema(&name, &found.place, &it, newest.as_ref()));
        let mode = found.fields.as_object_mut().and_then(|it| it.remove("compatibility"));
        let mode = mode.filter(|mode| versions.is_none_or(|it| mode != it.compatibility.name()));
        match mode {
            Some(_) if versions.is_some() && !self.overwrite => {
                self.notes.add(Kind::Kept, "compatibility", &name)
            }
            Some(mode) if versions.is_some() || schema.is_some() => {
                found.fields["compatibility"] = mode
            }
            _ => {}
        }
        if let Some(schema) = schema {
            found.fields["schema"] = schema;
        }
        let before = entry.map(|entry| match entry.declaration.clone() {
            Some(it) if it.channel == *channel => it,
            Some(it) => TypeDeclaration { channel: channel.clone(), revision: None, ..it },
            None => TypeDeclaration::new(channel.clone(), entry.name.clone()),
        });
        let mut after = self.merge(before.as_ref(), found)?;
        // A stored example keeps its text, and with it the order of its keys.
        let kept = before.iter().flat_map(|it| &it.examples);
        let kept: HashMap<_, _> =
            kept.filter_map(|it| Some((compact(&tree::exact(it.data.get())?), it))).collect();
        for example in after.iter_mut().flat_map(|it| &mut it.examples) {
            if let Some(known) = kept.get(example.data.get()) {
                example.data.clone_from(&known.data);
            }
        }
        Ok(after)
    }

    /// The schema to save as a new version, if any.
    fn new_schema(
        &mut self,
        name: &str,
        place: &str,
        given: &Bundle,
        newest: Option<&Value>,
    ) -> Option<Value> {
        let normal =
            |it| stored::normalize(name, it, &Budget::default(), &mut Notes::default()).ok();
        if newest.and_then(normal).is_some_and(|it| it.is_like(given)) {
            return None;
        }
        let schema = given.to_stored();
        if let Err(invalid) = Checker::new(&tree::rounded(&schema)) {
            self.notes.add(Kind::InvalidSchema, &invalid.to_string(), &place);
            return None;
        }
        if newest.is_some() && !self.overwrite {
            self.notes.add(Kind::Kept, "schema", &name);
            return None;
        }
        Some(schema)
    }
}
