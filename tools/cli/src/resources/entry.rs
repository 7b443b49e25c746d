//! Resources as exact JSON text, listed by kind and name.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use events::rule::HIDDEN;
use json::scan;
use serde_json::Value;

use super::kind::Kind;
use crate::events::numbers;

/// A resource as a manifest lists it.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// A compact JSON object, with the digits and the order of keys that its author wrote.
    pub(crate) json: String,
    /// The same object, for looking up fields.
    pub(crate) fields: Value,
    pub(crate) paused: bool,
    /// A promotion or a failover of this mirror has begun or ended.
    pub(crate) switched: bool,
}

impl Entry {
    pub(crate) fn new(json: &str) -> Result<Self> {
        let fields = numbers::parse(json)?;
        ensure!(fields.is_object(), "the definition must be a JSON object");
        Ok(Self { json: json::compact(json), fields, paused: false, switched: false })
    }

    /// An entry that begins with the `fields` whose values `name` joins with `/`, followed by the members of `json`.
    pub(crate) fn named(fields: &[&str], name: &str, json: &str) -> Result<Self> {
        let values = Vec::from_iter(name.splitn(fields.len(), '/'));
        let form = fields.join("/").to_uppercase();
        ensure!(values.len() == fields.len(), "the name must have the form {form}");
        let first = fields
            .iter()
            .zip(values)
            .map(|(it, value)| format!("\"{it}\":{}", json::quoted(value)));
        let members = Vec::from_iter(first.chain(Self::new(json)?.members_without(fields)));
        Self::new(&format!("{{{}}}", members.join(",")))
    }

    /// The JSON text without some fields.
    pub(crate) fn without(&self, fields: &[&str]) -> String {
        format!("{{{}}}", self.members_without(fields).join(","))
    }

    fn members_without(&self, fields: &[&str]) -> Vec<String> {
        let kept = scan::members(&self.json).filter(|it| !fields.iter().any(|key| it.has_key(key)));
        kept.map(|it| format!("{}:{}", it.raw_key, it.value)).collect()
    }

    /// The bus of a resource, or of the channel of a declaration.
    fn bus(&self) -> Option<&str> {
        self.fields["bus"]
            .as_str()
            .or_else(|| self.fields["channel"].as_str()?.strip_prefix("bus:"))
    }

    /// If this is a declared type with the schema of a bus, the name of that schema.
    pub(crate) fn declared_schema(&self) -> Option<String> {
        let name = self.fields["type"].as_str().filter(|_| !self.fields["schema"].is_null())?;
        Some(format!("{}/{name}", self.bus()?))
    }

    /// Whether this is a webhook source with masks in place of its secrets.
    pub(crate) fn has_masked_secret(&self) -> bool {
        ["secret", "encryptionKey"].iter().any(|field| self.fields["verify"][field] == HIDDEN)
    }
}

/// Entries by the name of their list and by their own name. An empty list differs from a missing one.
#[derive(Debug, Default)]
pub(crate) struct Lists(pub(crate) BTreeMap<&'static str, BTreeMap<String, Entry>>);

impl Lists {
    pub(crate) fn insert(&mut self, kind: &Kind, entry: Entry) {
        self.0.entry(kind.list).or_default().insert(kind.name_of(&entry.fields), entry);
    }

    pub(crate) fn get(&self, list: &str, name: &str) -> Option<&Entry> {
        self.0.get(list)?.get(name)
    }

    pub(crate) fn of<'a>(
        &'a self,
        list: &str,
    ) -> impl Iterator<Item = (&'a String, &'a Entry)> + use<'a> {
        self.0.get(list).into_iter().flatten()
    }
}

/// The text of a member of a valid JSON object.
pub(crate) fn member<'a>(object: &'a str, key: &str) -> Option<&'a str> {
    scan::members(object.trim_start()).find(|it| it.has_key(key)).map(|it| it.value)
}

/// The texts of the elements of the array `key` in a valid JSON object.
pub(crate) fn elements<'a>(object: &'a str, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    scan::elements(member(object, key).unwrap_or_default())
}
