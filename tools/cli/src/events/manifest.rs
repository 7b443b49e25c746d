//! Parses one YAML or JSON file with lists of resources.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use api_types::apply::CREATE_PAUSED;
use json::node::{self, Node};
use json::yaml;
use serde_json::Value;

use super::connection::include_files;
use super::flags::json_of;
use super::format_files;
use super::print::list;
use crate::migration;

#[derive(Debug)]
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) text: String,
    pub(super) is_yaml: bool,
    /// The lists as JSON with exact numbers, for requests. A JSON file keeps its lines.
    pub(super) json: String,
    /// The lists for looking up fields. Long numbers are rounded here.
    pub(super) lists: Value,
    /// Whether `lists` differs from `json`, for example by the contents of the PEM files of connections.
    pub(super) is_edited: bool,
}

impl File {
    pub(super) fn parse(path: PathBuf, text: String) -> Result<Self> {
        let export = migration::convert_export(&path, &text);
        let export = export.with_context(|| format!("cannot read {}", path.display()))?;
        let Some(manifest) = export else {
            let is_yaml = is_yaml(&path, &text);
            return Self::from_lists(path, text, is_yaml);
        };

        let mut file = Self::from_lists(path, manifest, true)?;
        file.retain_lists(&|_| true);
        Ok(file)
    }

    /// Removes the other lists. A file that has none left is valid, and needs no server.
    pub(super) fn retain_lists(&mut self, is_kept: &dyn Fn(&str) -> bool) {
        let Some(lists) = self.lists.as_object_mut() else { return };
        lists.retain(|key, _| is_kept(key));
        self.is_edited = true;
        if lists.is_empty() {
            lists.insert(CREATE_PAUSED.to_owned(), Value::Array(Vec::new()));
        }
    }

    fn from_lists(path: PathBuf, text: String, is_yaml: bool) -> Result<Self> {
        let unreadable = || format!("cannot read {}", path.display());
        let mut json =
            if is_yaml { from_yaml(&text).with_context(unreadable)? } else { text.clone() };
        let mut lists = match is_yaml {
            // The position in the error would refer to the generated JSON.
            true => serde_json::from_str(&json)
                .ok()
                .context("a number must be below 1e308")
                .with_context(unreadable)?,
            false => json_of(&json, &format!("file {}", path.display()))?,
        };
        let folder = path.parent().unwrap_or(&path);
        let is_edited = include_files(&mut lists, folder).with_context(unreadable)?;
        if format_files::include(&mut lists, folder).with_context(unreadable)? {
            json = format_files::spliced(&json, &lists)?;
        }
        Ok(Self { path, text, is_yaml, json, lists, is_edited })
    }
}

/// The connections that a file defines, with the contents of their PEM files.
pub(super) fn connections_in(path: &Path, text: &str) -> Result<Vec<Value>> {
    if !text.contains("connections") {
        return Ok(Vec::new());
    }
    let file = File::parse(path.to_owned(), text.to_owned())?;
    Ok(list(&file.lists["connections"]).cloned().collect())
}

/// Whether to parse a file as YAML. Invalid JSON is never parsed as YAML, which could silently give it another meaning.
fn is_yaml(file: &Path, text: &str) -> bool {
    let ending = file.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    match ending.as_str() {
        "json" => false,
        "yaml" | "yml" => serde_json::from_str::<Value>(text).is_err(),
        _ => !text.trim_start().starts_with(['{', '[']),
    }
}

/// Merges the lists of all documents of a YAML file, and returns them as JSON.
fn from_yaml(text: &str) -> Result<String> {
    let mut all = BTreeMap::<String, Vec<Node>>::new();
    for document in yaml::read(text)? {
        let lists = match document.value {
            node::Value::Null => continue,
            node::Value::Map(lists) => lists,
            _ => bail!("the file must consist of lists under keys such as `buses:` and `rules:`"),
        };
        // Keys that begin with `x-` only hold anchors, as in Compose files.
        for (name, list) in lists.into_iter().filter(|(name, _)| !name.starts_with("x-")) {
            let entries = match list.value {
                node::Value::Null => Vec::new(),
                node::Value::List(entries) => entries,
                _ => bail!("`{name}` is not a list: begin each of its entries with `- `"),
            };
            all.entry(name).or_default().extend(entries);
        }
    }
    let lists = all.into_iter().map(|(name, entries)| (name, node::Value::List(entries).into()));
    Ok(Node::from(node::Value::Map(lists.collect())).to_json())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_means_what_its_author_wrote() {
        let text = "---\nx-note: {a: 1}\nbuses:\nrules:\n- &a {v: [NO, on, 01067, 2026-01-31, 12:30, 5, 1.5, true, null]}\n\
                    - <<: *a\n---\n# nothing\n---\nrules: [b]\n";
        let a = json!({"v": ["NO", "on", "01067", "2026-01-31", "12:30", 5, 1.5, true, null]});
        let lists = json!({"buses": [], "rules": [a, a, "b"]});
        assert_eq!(from_yaml(text).unwrap(), lists.to_string());
    }

    #[test]
    fn wrong_yaml_is_refused_without_its_secrets() {
        for (text, words) in [
            ("- name: a", "`buses:`"),
            ("rules:\n  name: a", "`rules` is not a list"),
            ("rules: []\nrules: []", "line 2"),
            ("rules: [{a: !env B}]", "tags are not supported"),
            ("rules: [{a: $.b[0].c}]", "in quotes"),
            ("connections:\n- token: open-sesame\n x: [", "line 3"),
        ] {
            let said = format!("{:#}", from_yaml(text).unwrap_err());
            assert!(said.contains(words) && !said.contains("open-sesame"), "{said}");
            assert!(!said.contains("Options"), "{said}");
        }
    }
}
