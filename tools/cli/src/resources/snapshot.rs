//! The configuration of a whole cluster as a manifest for `apply`.

use admin::retention::RetentionTime;
use admin::setup::Setup;
use anyhow::{Context as _, Result};
use api_types::apply::CREATE_PAUSED;
use events::rule::DEFAULT_BUS;
use json::node::{self, Node};
use json::scan;
use protocol::attributes::RESERVE_TIME;
use serde::Deserialize as _;
use serde_json::json;

use super::entry::{Entry, Lists, member};
use super::kind::{Form, KINDS, Kind};
use super::words;

#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// The resources that brokers hold.
    pub(crate) setup: Setup,
    /// The resources that proxies hold.
    pub(crate) events: Lists,
}

impl Snapshot {
    /// The lists of a manifest. There are no empty lists, with which `--prune` would delete a kind that could not be read.
    pub(crate) fn manifest(mut self) -> Result<Node> {
        // Without a `retention`, another cluster would take a `reserve.time` that has no effect here for a limit.
        for topic in self.setup.topics.values_mut() {
            if topic.attributes.contains_key(RESERVE_TIME) {
                topic.retention.get_or_insert(RetentionTime::Default);
            }
        }
        let has_default_topic = self.setup.topics.contains_key(DEFAULT_BUS);
        let setup = serde_json::to_string(&self.setup)?;
        let mut lists = Vec::new();
        let mut paused = Vec::new();
        for kind in KINDS.iter().filter(|kind| kind.is_of_brokers()) {
            for it in scan::members(member(&setup, kind.list).unwrap_or_default()) {
                let name = scan::string(it.raw_key).unwrap_or_default();
                let fields = words::write(kind.list, it.value)?;
                self.events.insert(kind, Entry::named(kind.identity, &name, &fields)?);
            }
        }
        for kind in &KINDS {
            let mut entries = Vec::new();
            for (name, entry) in self.events.of(kind.list) {
                // Saving the default bus would create its topic.
                let is_unused = !has_default_topic && entry.fields == json!({"name": DEFAULT_BUS});
                if kind.name == "bus" && is_unused {
                    continue;
                }
                // If both lists had the schema of a declared type, an edit of one would be undone by the other.
                let schema = entry.declared_schema().filter(|_| kind.name == "type");
                let is_repeated =
                    schema.is_some_and(|it| self.events.get("schemas", &it).is_some());
                let json =
                    entry.without(if is_repeated { &["schema", "compatibility"] } else { &[] });
                let node = Node::from_json(&json);
                entries.push(
                    node.with_context(|| format!("cannot write the {} `{name}`", kind.name))?,
                );
                // A file has no positions, so a new mirror would copy from its `start` again.
                if entry.switched {
                    paused.push(Node::deserialize(json!({kind.name: name, "switched": true}))?);
                } else if entry.paused || kind.name == "mirror" {
                    paused.push(Node::deserialize(json!({kind.name: name}))?);
                }
            }
            lists.push((kind.list, entries));
        }
        lists.push((CREATE_PAUSED, paused));
        lists.retain(|(_, entries)| !entries.is_empty());
        let lists =
            lists.into_iter().map(|(name, it)| (name.to_owned(), node::Value::List(it).into()));
        Ok(node::Value::Map(lists.collect()).into())
    }
}

/// The kinds of proxies that an export has.
pub(crate) fn exported() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().filter(|kind| kind.form != Form::Absent)
}
