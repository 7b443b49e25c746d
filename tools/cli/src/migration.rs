//! Converts the exports that releases up to 0.5.0 wrote, as tables in TOML or JSON, to manifests for `apply`.

pub(crate) mod proxies;

use std::collections::BTreeMap;
use std::path::Path;

use admin::roles::RoleSpec;
use admin::setup::{Account, Group, Setup, Topic};
use anyhow::{Context as _, Result, bail, ensure};
use events::unknown;
use json::node::Node;
use json::{scan, yaml};
use protocol::spelling::suggestion;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::resources::entry::{Entry, Lists};
use crate::resources::kind::{Form, KINDS, Kind};
use crate::resources::snapshot::{Snapshot, exported};
use crate::resources::words;

/// The resources as YAML. Returns `None` if the file is not such an export.
pub(crate) fn convert_export(path: &Path, text: &str) -> Result<Option<String>> {
    let is_toml = path.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("toml"));
    if !is_toml && !is_format_of(text) {
        return Ok(None);
    }

    Ok(Some(yaml::write(&read(text)?.manifest()?)))
}

/// Whether a text is meant as the export format, which has tables where a manifest has lists.
fn is_format_of(text: &str) -> bool {
    let text = text.trim_start();
    if text.starts_with('{') {
        let tables = scan::members(text).filter(|member| member.value.starts_with('{')).count();
        // A manifest whose only list is written as a table by mistake must get the errors of a manifest.
        let is_meant = || tables > 1 || read(text).is_ok();
        return tables > 0 && tables == scan::members(text).count() && is_meant();
    }

    let mut lines = text.lines().map(str::trim_start);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    let header = first.and_then(|line| line.strip_prefix('['));
    header.is_some_and(|name| name.trim_start_matches('[').starts_with(char::is_alphabetic))
        || first.is_some_and(|line| line.contains('=')) && parse::<toml::Table>(text).is_ok()
}

/// Reads the export format, as TOML or JSON.
fn read(text: &str) -> Result<Snapshot> {
    let Sections { topics, groups, users, roles, quotas, events: sections } = Sections::read(text)?;
    let mut events = Lists::default();
    for (section, entries) in sections.to_serde().as_object().into_iter().flatten() {
        let kinds = Vec::from_iter(exported().filter(|it| it.section().0 == section));
        let Some(first) = kinds.first() else {
            let mut known = Vec::from_iter(of_brokers().chain(exported().map(|it| it.section().0)));
            known.dedup();
            let meant = suggestion(known.iter().copied(), section);
            bail!("unknown field `{section}`, expected one of `{}`{meant}", known.join("`, `"));
        };
        events.0.extend(kinds.iter().map(|kind| (kind.list, BTreeMap::new())));
        let entries =
            entries.as_object().with_context(|| format!("`{section}` must be a table"))?;
        for (key, value) in entries {
            let read = read_entry(&kinds, key, value);
            let (kind, entry) = read.with_context(|| format!("{} `{key}`", first.section().1))?;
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
    Ok(Snapshot { setup: Setup { topics, groups, users, roles, quotas }, events })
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

/// The export format. The fields of [`Setup`] are repeated, because errors in a flattened struct have no line.
#[derive(Deserialize)]
struct Sections {
    #[serde(default)]
    topics: BTreeMap<String, Topic>,
    #[serde(default)]
    groups: BTreeMap<String, Group>,
    #[serde(default)]
    users: BTreeMap<String, Account>,
    #[serde(default)]
    roles: BTreeMap<String, RoleSpec>,
    #[serde(default)]
    quotas: BTreeMap<String, admin::quotas::QuotaLimits>,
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
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Definition {
    definition: String,
    #[serde(default)]
    paused: bool,
    #[serde(default)]
    switched: bool,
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
    fn an_export_in_toml_or_json_keeps_every_entry() {
        let as_json = serde_json::to_string(&toml::from_str::<Value>(FILE).unwrap()).unwrap();
        for text in [FILE, &as_json] {
            let manifest = convert_export(Path::new("-"), text).unwrap().unwrap();
            assert_eq!(manifest.matches("const: 1").count(), 1, "{manifest}");
            assert!(manifest.ends_with("createPaused:\n  - flow: f\n"), "{manifest}");
            for part in ["123456789012345678901234", "12345678901234567890.123", "orders"] {
                assert!(manifest.contains(part), "{manifest}");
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
            assert_eq!(is_format_of(text), is_export, "{text}");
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
            let setup = read(&format!("[topics.t]\n{given}")).unwrap().setup;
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
            let said = format!("{:#}", read(&FILE.replace(from, to)).unwrap_err());
            assert!(said.contains(words), "{said}");
        }
    }
}
