//! The configuration of a whole cluster, and its two file formats: the export format and the manifest of `apply`.

use std::collections::BTreeMap;

use admin::roles::RoleSpec;
use admin::setup::{Account, Group, Setup, Topic};
use anyhow::{Context as _, Result, bail, ensure};
use events::unknown;
use json::node::{self, Node};
use json::{indented, scan, yaml};
use protocol::spelling::suggestion;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::entry::{Entry, Lists, member};
use super::kind::{Form, KINDS, Kind};
use super::words;
use crate::events::numbers;

/// The list of a manifest that names the flows and mirrors that `apply` creates paused.
pub(crate) const CREATE_PAUSED: &str = "createPaused";

#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// The resources that brokers hold.
    pub(crate) setup: Setup,
    /// The resources that proxies hold.
    pub(crate) events: Lists,
}

/// The export format. The fields of [`Setup`] are repeated, because errors in a flattened struct have no line.
#[derive(Serialize, Deserialize)]
struct Sections {
    #[serde(default)]
    topics: BTreeMap<String, Topic>,
    #[serde(default)]
    groups: BTreeMap<String, Group>,
    #[serde(default)]
    users: BTreeMap<String, Account>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    roles: BTreeMap<String, RoleSpec>,
    #[serde(flatten)]
    events: Node,
}

impl Sections {
    fn read(text: &str) -> Result<Self> {
        let original: Value = parse(text)?;
        let mut given = original.clone();
        for section in of_brokers() {
            let entries = given.get_mut(section).and_then(Value::as_object_mut);
            for (name, entry) in entries.into_iter().flatten() {
                words::read(section, entry).with_context(|| format!("{section}.{name}"))?;
            }
            unknown::check::<Setup>(&json!({section: given[section]}))?;
        }

        // If possible, the text is parsed again, so that an error has its line.
        let mut sections =
            if given == original { parse(text)? } else { Self::deserialize(&given)? };
        for (name, topic) in &mut sections.topics {
            topic.fit_omitted_queues(&given["topics"][name]);
        }
        Ok(sections)
    }
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T> {
    Ok(match text.trim_start().starts_with('{') {
        true => serde_json::from_str(text)?,
        false => toml::from_str(text)?,
    })
}

/// The sections that belong to a [`Setup`].
fn of_brokers() -> impl Iterator<Item = &'static str> {
    KINDS.iter().filter(|kind| kind.is_of_brokers()).map(|kind| kind.list)
}

/// An entry of the form [`Form::Definition`].
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Definition {
    definition: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    paused: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    switched: bool,
}

impl Snapshot {
    /// Whether a text is meant as the export format, which has tables where a manifest has lists.
    pub(crate) fn is_format_of(text: &str) -> bool {
        let text = text.trim_start();
        if text.starts_with('{') {
            let tables = scan::members(text).filter(|member| member.value.starts_with('{')).count();
            // A manifest whose only list is written as a table by mistake must get the errors of a manifest.
            let is_meant = || tables > 1 || Self::read(text).is_ok();
            return tables > 0 && tables == scan::members(text).count() && is_meant();
        }

        let mut lines = text.lines().map(str::trim_start);
        let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
        let header = first.and_then(|line| line.strip_prefix('['));
        header.is_some_and(|name| name.trim_start_matches('[').starts_with(char::is_alphabetic))
            || first.is_some_and(|line| line.contains('=')) && parse::<toml::Table>(text).is_ok()
    }

    /// Reads the export format, as TOML or JSON.
    pub(crate) fn read(text: &str) -> Result<Self> {
        let Sections { topics, groups, users, roles, events: sections } = Sections::read(text)?;
        let mut events = Lists::default();
        for (section, entries) in sections.to_serde().as_object().into_iter().flatten() {
            let kinds = Vec::from_iter(exported().filter(|it| it.section().0 == section));
            let Some(first) = kinds.first() else {
                let mut known =
                    Vec::from_iter(of_brokers().chain(exported().map(|it| it.section().0)));
                known.dedup();
                let meant = suggestion(known.iter().copied(), section);
                bail!("unknown field `{section}`, expected one of `{}`{meant}", known.join("`, `"));
            };
            events.0.extend(kinds.iter().map(|kind| (kind.list, BTreeMap::new())));
            let entries = entries.as_object().with_context(|| {
                format!("`{section}` must be a table; use `ferromq apply -f` for a file with lists")
            })?;
            for (key, value) in entries {
                let read = read_entry(&kinds, key, value);
                let (kind, entry) =
                    read.with_context(|| format!("{} `{key}`", first.section().1))?;
                let name = kind.name_of(&entry.fields);
                ensure!(
                    events.get(kind.list, &name).is_none(),
                    "{} `{name}` is listed twice",
                    kind.name
                );
                events.insert(kind, entry);
            }
        }
        for (name, declared) in events.of("types") {
            let listed = declared.declared_schema().and_then(|it| events.get("schemas", &it));
            let listed = listed.map_or(&Value::Null, |it| &it.fields["schema"]);
            ensure!(
                listed.is_null() || *listed == declared.fields["schema"],
                "the type `{name}` has different schemas in `schemas` and `declarations`; make them equal, or remove one"
            );
        }
        Ok(Self { setup: Setup { topics, groups, users, roles }, events })
    }

    /// Writes the export format.
    pub(crate) fn write(self, as_json: bool) -> Result<String> {
        let mut sections = Vec::<(&str, BTreeMap<String, Node>)>::new();
        for kind in exported() {
            for (_, entry) in self.events.of(kind.list) {
                let section = kind.section().0;
                let written = write_entry(kind, entry)?;
                match sections.last_mut() {
                    Some((last, entries)) if *last == section => entries.extend([written]),
                    _ => sections.push((section, [written].into())),
                }
            }
        }
        // Users compare new exports with old ones, which begin with the flows.
        sections.sort_by_key(|(section, _)| *section != "flows");
        let events = mapping(sections.into_iter().map(|(name, it)| (name.to_owned(), mapping(it))));
        let Setup { topics, groups, users, roles } = self.setup;
        let file = Sections { topics, groups, users, roles, events };
        Ok(if as_json {
            serde_json::to_string_pretty(&file)? + "\n"
        } else {
            toml::to_string_pretty(&file)?
        })
    }

    /// Writes a YAML manifest. It has no empty lists, with which `--prune` would delete a kind that could not be read.
    pub(crate) fn manifest(mut self) -> Result<String> {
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
                // If both lists had the schema of a declared type, an edit of one would be undone by the other.
                let schema = entry.declared_schema().filter(|_| kind.name == "type");
                let is_repeated =
                    schema.is_some_and(|it| self.events.get("schemas", &it).is_some());
                let json =
                    entry.without(if is_repeated { &["schema", "compatibility"] } else { &[] });
                let node = Node::from_json(&json);
                entries.push(
                    node.with_context(|| {
                        format!("cannot write the {} `{name}` as YAML", kind.name)
                    })?,
                );
                // A file has no positions, so a new mirror would copy from its `start` again.
                if entry.paused || kind.name == "mirror" {
                    paused.push(Node::deserialize(json!({kind.name: name}))?);
                }
            }
            lists.push((kind.list, entries));
        }
        lists.push((CREATE_PAUSED, paused));
        lists.retain(|(_, entries)| !entries.is_empty());
        let lists =
            lists.into_iter().map(|(name, it)| (name.to_owned(), node::Value::List(it).into()));
        Ok(yaml::write(&mapping(lists)))
    }
}

/// The kinds of proxies that an export has.
pub(crate) fn exported() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().filter(|kind| kind.form != Form::Absent)
}

fn mapping(entries: impl IntoIterator<Item = (String, Node)>) -> Node {
    node::Value::Map(entries.into_iter().collect()).into()
}

/// `kinds` are those of the entry's section.
fn read_entry(kinds: &[&'static Kind], key: &str, value: &Value) -> Result<(&'static Kind, Entry)> {
    let text = || value.as_str().context("the value must be JSON text in quotes");
    let kind = kinds[0];
    Ok(match kind.form {
        Form::Absent | Form::Fields => (kind, Entry::named(kind.key_fields(), key, text()?)?),
        Form::Definition => {
            unknown::check::<Definition>(value)?;
            let Definition { definition, paused, switched } = Definition::deserialize(value)?;
            ensure!(!switched || kind.name == "mirror", "unknown field `switched`");
            (kind, Entry { paused, switched, ..Entry::named(kind.key_fields(), key, &definition)? })
        }
        Form::Declaration => {
            let Some(kind) = kinds.iter().find(|it| key.split('/').next() == Some(it.name)) else {
                let names = Vec::from_iter(kinds.iter().map(|it| it.name));
                bail!("the key must begin with one of `{}/`", names.join("/`, `"));
            };
            let entry = Entry::new(text()?)?;
            let expected = kind.key_of(&entry.fields);
            ensure!(key == expected, "the key of this declaration must be `{expected}`");
            (*kind, entry)
        }
    })
}

fn write_entry(kind: &Kind, entry: &Entry) -> Result<(String, Node)> {
    let mut json =
        entry.without(if kind.form == Form::Declaration { &[] } else { kind.key_fields() });
    if !kind.keeps_order {
        json = numbers::to_json(&numbers::parse(&json)?);
    }
    let definition = indented(&json);
    let Entry { paused, switched, .. } = entry;
    let value = match kind.form {
        Form::Definition => json!(Definition { definition, paused: *paused, switched: *switched }),
        _ => definition.into(),
    };
    Ok((kind.key_of(&entry.fields), Node::deserialize(value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        [topics.orders]
        [flows.f]
        definition = '{"z": 123456789012345678901234, "a": 1}'
        paused = true
        [rules]
        "shop/big" = '{"targets": [], "pattern": {"n": [12345678901234567890.123, null]}}'
        [schemas]
        "shop/a/b" = '{"schema": {"const": 1}}'
        [declarations]
        "type/bus:shop/a/b" = '{"channel": "bus:shop", "type": "a/b", "schema": {"const": 1}}'
    "#;

    #[test]
    fn both_forms_of_the_export_format_keep_every_entry() {
        let manifest = Snapshot::read(FILE).unwrap().manifest().unwrap();
        assert_eq!(manifest.matches("const: 1").count(), 1, "{manifest}");
        assert!(manifest.ends_with("createPaused:\n  - flow: f\n"), "{manifest}");
        for as_json in [false, true] {
            let written = Snapshot::read(FILE).unwrap().write(as_json).unwrap();
            assert_eq!(Snapshot::read(&written).unwrap().write(as_json).unwrap(), written);
            for text in [&written, &manifest] {
                for part in ["123456789012345678901234", "12345678901234567890.123", "orders"] {
                    assert!(text.contains(part), "{text}");
                }
            }
        }
    }

    #[test]
    fn an_export_is_told_from_a_manifest_by_its_content() {
        for (text, is_export) in [
            (FILE, true),
            ("# note\n[[users.a.permissions]]\nbroken", true),
            ("topics.orders.perm = 4", true),
            (r#"{"topics": {"orders": {}}}"#, true),
            (r#"{"topics": {}, "grups": {}}"#, true),
            (r#"{"rules": {"name": "big"}}"#, false),
            (r#"{"topics": [], "groups": {}}"#, false),
            (r#"[{"name": "big"}]"#, false),
            ("rules: [{name: a, sql: 'a = 1'}]", false),
            ("{}", false),
            ("", false),
        ] {
            assert_eq!(Snapshot::is_format_of(text), is_export, "{text}");
        }
    }

    #[test]
    fn an_omitted_number_of_queues_hides_no_messages() {
        for (given, expected) in [
            ("queues = 2", (2, 2)),
            ("writeQueues = 16", (16, 16)),
            ("writeQueues = 4", (8, 4)),
            ("readQueues = 4", (4, 4)),
            ("readQueues = 16", (16, 8)),
            ("readQueues = 2\nwriteQueues = 4", (2, 4)),
        ] {
            let setup = Snapshot::read(&format!("[topics.t]\n{given}")).unwrap().setup;
            let Topic { read_queues, write_queues, .. } = setup.topics["t"];
            assert_eq!((read_queues, write_queues), expected, "{given}");
        }
    }

    #[test]
    fn a_mistake_in_the_export_format_is_named() {
        for (from, to, words) in [
            ("[rules]", "[rule]", "unknown field `rule`"),
            ("[topics.orders]", "[topic.orders]", "did you mean `topics`?"),
            (
                "[topics.orders]",
                "[[users.shop.permissions]]\nsourceIp = ['10.0.0.1']",
                "users.shop.permissions[0].sourceIp: unknown field",
            ),
            (
                "[topics.orders]",
                "[groups.g.retryPolicy.exponentialRetryPolicy]\nmultipler = 3",
                "did you mean `multiplier`?",
            ),
            ("shop/big", "big", "rule `big`: the name must have the form BUS/NAME"),
            ("paused", "pause", "flow `f`: unknown field `pause`"),
            ("type/bus", "kind/bus", "must begin with one of `team/`"),
            (r#"'{"schema": {"const": 1"#, r#"'{"schema": {"const": 2"#, "different schemas"),
        ] {
            let said = format!("{:#}", Snapshot::read(&FILE.replace(from, to)).unwrap_err());
            assert!(said.contains(words), "{said}");
        }
    }
}
