//! Parses one YAML or JSON file with lists of resources.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use serde_json::{Map, Value};

use super::connection::include_files;
use super::flags::json_of;
use super::format_files;
use super::print::list;

#[derive(Debug)]
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) text: String,
    pub(super) is_yaml: bool,
    pub(super) lists: Value,
    /// Whether the connections in `lists` have the contents of PEM files that `text` only names.
    pub(super) has_included: bool,
}

impl File {
    pub(super) fn parse(path: PathBuf, mut text: String) -> Result<Self> {
        let unreadable = || format!("cannot read {}", path.display());
        let is_yaml = is_yaml(&path, &text);
        let mut lists = match is_yaml {
            true => from_yaml(&text).with_context(unreadable)?,
            false => json_of(&text, &format!("file {}", path.display()))?,
        };
        let folder = path.parent().unwrap_or(&path);
        let has_included = include_files(&mut lists, folder).with_context(unreadable)?;
        if format_files::include(&mut lists, folder).with_context(unreadable)? && !is_yaml {
            text = format_files::spliced(&text, &lists)?;
        }
        Ok(Self { path, text, is_yaml, lists, has_included })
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

/// Parses YAML and merges the lists of all its documents.
fn from_yaml(text: &str) -> Result<Value> {
    let options = serde_saphyr::options! {
        // Keep the country code `NO` and the postcode `01067` as strings.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        // Do not quote the file in errors, because it may contain secrets.
        with_snippet: false,
    };
    let documents: Vec<Value> = serde_saphyr::from_str_multiple_with_options(text, options)
        .map_err(|error| {
            let reason =
                error.to_string().replace(", set DuplicateKeyPolicy in Options if acceptable", "");
            anyhow!(flow::with_quoting_hint(reason))
        })?;
    let mut all = Map::new();
    for document in documents.into_iter().filter(|document| !document.is_null()) {
        let Value::Object(lists) = document else {
            bail!("the file must consist of lists under keys such as `buses:` and `rules:`");
        };
        // Keys that begin with `x-` only hold anchors, as in Compose files.
        for (name, list) in lists.into_iter().filter(|(name, _)| !name.starts_with("x-")) {
            match (all.entry(&name).or_insert_with(|| Value::Array(Vec::new())), list) {
                (Value::Array(known), Value::Array(more)) => known.extend(more),
                (_, Value::Null) => {}
                _ => bail!("`{name}` is not a list: begin each of its entries with `- `"),
            }
        }
    }
    Ok(Value::Object(all))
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
        assert_eq!(from_yaml(text).unwrap(), json!({"buses": [], "rules": [a, a, "b"]}));
    }

    #[test]
    fn wrong_yaml_is_refused_without_its_secrets() {
        for (text, words) in [
            ("- name: a", "`buses:`"),
            ("rules:\n  name: a", "`rules` is not a list"),
            ("rules: []\nrules: []", "line 2"),
            ("rules: [{a: $.b[0].c}]", "in quotes"),
            ("connections:\n- token: open-sesame\n x: [", "line 3"),
        ] {
            let said = format!("{:#}", from_yaml(text).unwrap_err());
            assert!(said.contains(words) && !said.contains("open-sesame"), "{said}");
            assert!(!said.contains("Options"), "{said}");
        }
    }
}
