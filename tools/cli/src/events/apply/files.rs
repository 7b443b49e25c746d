//! Reads the files and folders of `ferromq apply`, and merges their lists.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use api_types::apply::CREATE_PAUSED;
use auth::Secret;
use protocol::spelling::closest;
use serde_json::Value;

use crate::events::flags::read_text;
use crate::events::flows::mistakes;
use crate::events::manifest::File;
use crate::events::print::list;
use crate::events::schema::file::format_of;
use crate::failure::Failure;
use crate::resources::entry::{Entry, Lists, elements};
use crate::resources::kind::{KINDS, Kind};
use crate::resources::subjects;
use crate::resources::words::PASSWORD_FILE;
use crate::secret;

/// The limit of nested folders, which also ends a cycle of symbolic links.
const DEPTH_MAX: usize = 16;

/// The files to apply. There is at least one.
#[derive(Debug)]
pub(in crate::events) struct Files(Vec<File>);

impl Files {
    pub(in crate::events) fn read(given: &[PathBuf]) -> Result<Self> {
        let mut paths = Vec::new();
        let mut files = Vec::new();
        for path in given {
            match path.is_dir() {
                true => add_folder(path, 0, &mut paths)?,
                false => paths.push(path.clone()),
            }
        }
        ensure!(!paths.is_empty(), "the folder has no .yaml, .yml or .json file");
        for path in paths {
            let text = read_text(&path)?;
            let file = File::parse(path, text)?;
            check_list_names(&file)?;
            if !file.is_yaml || file.lists.as_object().is_some_and(|lists| !lists.is_empty()) {
                files.push(file);
            }
        }
        ensure!(!files.is_empty(), "cannot read {}: the file is empty", given[0].display());
        let files = Self(files);
        files.check_unique()?;
        Ok(files)
    }

    /// Refuses a resource that two files define, because one definition would silently replace the other.
    fn check_unique(&self) -> Result<()> {
        let mut owners = HashMap::new();
        for file @ File { path, .. } in &self.0 {
            for (key, entries) in file.lists.as_object().into_iter().flatten() {
                let Some(kind) = Kind::of_list(key) else { continue };
                for name in list(entries).map(|entry| kind.name_of(entry)) {
                    if let Some(other) =
                        owners.insert((key, name.clone()), path).filter(|it| *it != path)
                    {
                        bail!(
                            "`{name}` is listed under `{key}` in both {} and {}",
                            other.display(),
                            path.display()
                        );
                    }
                }
            }
        }
        Ok(())
    }

    /// Removes the lists of the kinds that proxies hold.
    pub(super) fn ignore_events(&mut self) {
        for file in &mut self.0 {
            file.retain_lists(&|key| Kind::of_list(key).is_some_and(Kind::is_of_brokers));
        }
    }

    /// Whether a file lists this kind. A key without a value, as an empty template leaves it, is not a list.
    pub(super) fn has_list(&self, key: &str) -> bool {
        self.0.iter().any(|file| {
            let values =
                || file.text.lines().filter_map(|it| it.strip_prefix(key)?.strip_prefix(':'));
            let is_written =
                || !file.is_yaml || values().any(|it| it.trim_start().starts_with('['));
            file.lists[key].as_array().is_some_and(|entries| !entries.is_empty() || is_written())
        })
    }

    pub(in crate::events) fn entries(&self, key: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().flat_map(move |file| list(&file.lists[key]))
    }

    /// Reads the password of each user that has a `passwordFile`.
    pub(super) fn passwords(&self) -> Result<BTreeMap<String, Secret>> {
        let mut passwords = BTreeMap::new();
        for file in &self.0 {
            for user in list(&file.lists["users"]).filter(|user| !user[PASSWORD_FILE].is_null()) {
                let name = user["name"].as_str().unwrap_or_default();
                let path = user[PASSWORD_FILE].as_str();
                let path = path
                    .with_context(|| format!("user `{name}`: `{PASSWORD_FILE}` must be a path"))?;

                let path = file.path.parent().unwrap_or(&file.path).join(path);
                let password = secret::read_file(&path, name).with_context(|| {
                    format!("cannot read the password of the user `{name}` from {}", path.display())
                })?;
                passwords.insert(name.to_owned(), Secret::new(password));
            }
        }
        Ok(passwords)
    }

    /// The subjects in the order of saving, with the contents of their schema files.
    fn subjects(&self) -> Result<Vec<String>> {
        if self.entries(subjects::LIST).next().is_none() {
            return Ok(Vec::new());
        }

        let mut lists = Lists::default();
        for file in &self.0 {
            for kind in &KINDS {
                match kind.list {
                    subjects::LIST => add_subjects(file, kind, &mut lists)
                        .with_context(|| format!("cannot read {}", file.path.display()))?,
                    // A proxy reports the entries that are not objects.
                    "schemas" | "types" => elements(&file.json, kind.list)
                        .filter_map(|text| Entry::new(text).ok())
                        .for_each(|entry| lists.insert(kind, entry)),
                    _ => {}
                }
            }
        }
        Ok(subjects::in_order(&lists)?.iter().map(|entry| entry.json.clone()).collect())
    }

    /// Whether the files have definitions that proxies hold.
    pub(super) fn need_proxy(&self) -> bool {
        self.have_bridge_lists()
            || self.has_list("flows")
            || self.has_list(subjects::LIST)
            || self.entries(CREATE_PAUSED).next().is_some()
    }

    /// Whether the files have more for a proxy than flows and subjects. This includes a file that it will refuse.
    pub(super) fn have_bridge_lists(&self) -> bool {
        let is_other = |(key, entries): (&String, &Value)| {
            let is_known = ["flows", subjects::LIST, CREATE_PAUSED].contains(&key.as_str());
            entries.is_array() && (is_known || !is_for_proxy(key))
        };
        let has_only_others = |file: &File| {
            file.lists.as_object().is_some_and(|it| !it.is_empty() && it.iter().all(is_other))
        };
        !self.0.iter().all(has_only_others)
    }

    /// The text of a single JSON file that is sent as it is, so that the line numbers in the proxy's errors match.
    fn verbatim(&self) -> Option<&str> {
        let [File { is_yaml: false, is_edited: false, json, lists, .. }] = &self.0[..] else {
            return None;
        };
        let mut keys = lists.as_object().into_iter().flat_map(|it| it.keys());
        keys.all(|key| is_for_proxy(key) && key != subjects::LIST).then_some(json)
    }

    /// The manifest for `/v1/apply`. It has an empty list only if a file has written one, because pruning deletes its kind.
    pub(super) fn body(&self) -> Result<String> {
        if let Some(json) = self.verbatim() {
            return Ok(json.to_owned());
        }
        let mut merged = BTreeMap::<&str, Vec<String>>::new();
        for File { path, json, lists, .. } in &self.0 {
            let keys = lists.as_object().filter(|lists| lists.values().all(Value::is_array));
            let keys = keys.with_context(|| {
                format!(
                    "{} must consist of lists under keys such as `buses` and `rules`",
                    path.display()
                )
            })?;
            let written = |key: &String| {
                json::scan::members(json.trim_start()).filter(|it| it.has_key(key)).count()
            };
            ensure!(
                keys.keys().all(|key| written(key) <= 1),
                "{} has the same key twice; merge its lists",
                path.display()
            );
            for (key, entries) in keys.iter().filter(|(key, _)| is_for_proxy(key)) {
                // Only `lists` has the contents of PEM files.
                let texts = elements(json, key).zip(list(entries)).map(|(text, entry)| {
                    match key.as_str() {
                        "connections" => entry.to_string(),
                        _ => text.to_owned(),
                    }
                });
                merged.entry(key).or_default().extend(texts);
            }
        }
        merged.insert(subjects::LIST, self.subjects()?);
        merged.retain(|key, entries| {
            !entries.is_empty() || *key != CREATE_PAUSED && self.has_list(key)
        });

        let member = |(key, entries): (&str, Vec<String>)| {
            format!("{}:[{}]", Value::from(key), entries.join(","))
        };
        Ok(format!("{{{}}}", merged.into_iter().map(member).collect::<Vec<_>>().join(",")))
    }

    /// Makes a proxy's error about [`Self::body`] refer to the files.
    pub(super) fn locate(&self, error: anyhow::Error) -> anyhow::Error {
        let with_flows = self.0.iter().filter(|file| list(&file.lists["flows"]).next().is_some());
        let mut error =
            mistakes::locate(with_flows.map(|it| (it.path.as_path(), it.text.as_str())), error);

        let Some(Failure::Http { said, .. }) = error.downcast_mut() else { return error };
        if self.verbatim().is_some() {
            return error;
        }
        // The position refers to the generated JSON.
        if let Some(at) = said.rfind(" at line ") {
            said.truncate(at);
        }
        let quoted = said.split('`').nth(1).unwrap_or_default();
        let has_it = |file: &&File| {
            file.lists.as_object().into_iter().flatten().any(|(key, entries)| {
                key == quoted
                    || list(entries).any(|it| it["name"] == quoted || it["type"] == quoted)
            })
        };
        let paths: Vec<_> =
            self.0.iter().filter(has_it).map(|it| it.path.display().to_string()).collect();
        if self.0.len() == 1 || paths.is_empty() {
            error
        } else {
            error.context(paths.join(" or "))
        }
    }
}

/// Refuses an unknown list. A proxy would do so too, but it does not know the lists that brokers hold.
fn check_list_names(file: &File) -> Result<()> {
    let known = Vec::from_iter(KINDS.iter().map(|kind| kind.list).chain([CREATE_PAUSED]));
    let mut keys = file.lists.as_object().into_iter().flat_map(|lists| lists.keys());
    let Some(key) = keys.find(|key| !known.contains(&key.as_str())) else { return Ok(()) };

    let path = file.path.display();
    let key = crate::printable::one_line(key);
    match closest(known.iter().copied(), &key) {
        Some(meant) => bail!("{path}: unknown field `{key}`; did you mean `{meant}`?"),
        None => bail!("{path}: unknown field `{key}`, expected one of `{}`", known.join("`, `")),
    }
}

/// Adds the subjects of a file, with the contents of the files that their field `schemaFile` names.
fn add_subjects(file: &File, kind: &Kind, lists: &mut Lists) -> Result<()> {
    for text in elements(&file.json, kind.list) {
        let mut entry = Entry::new(text)?;
        let name =
            entry.fields["name"].as_str().context("each subject needs a `name` that is text")?;
        ensure!(lists.get(kind.list, name).is_none(), "the subject `{name}` is listed twice");
        if let Some(path) = entry.fields["schemaFile"].as_str() {
            ensure!(
                entry.fields["schema"].is_null(),
                "the subject `{name}` has both `schema` and `schemaFile`; remove one"
            );
            let path = file.path.parent().unwrap_or(&file.path).join(path);
            let schema = read_text(&path)?.replace("\r\n", "\n");
            let format = entry
                .fields
                .get("format")
                .cloned()
                .unwrap_or_else(|| format_of(&path, &schema).into());
            let rest = entry.without(&["format", "schema", "schemaFile"]);
            entry = Entry::new(&format!(
                r#"{{"format":{format},"schema":{},{}"#,
                json::quoted(&schema),
                &rest[1..]
            ))?;
        }
        lists.insert(kind, entry);
    }
    Ok(())
}

fn is_for_proxy(key: &str) -> bool {
    !Kind::of_list(key).is_some_and(Kind::is_of_brokers)
}

/// Adds the YAML and JSON files below a folder in the order of their names, except hidden ones.
fn add_folder(folder: &Path, depth: usize, paths: &mut Vec<PathBuf>) -> Result<()> {
    ensure!(depth < DEPTH_MAX, "{} is nested more than {DEPTH_MAX} folders deep", folder.display());
    let entries = std::fs::read_dir(folder).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.with_context(|| format!("cannot read {}", folder.display()))?;
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for path in entries.iter().map(std::fs::DirEntry::path) {
        let ending = path.extension().unwrap_or_default().to_ascii_lowercase();
        if path.is_dir() {
            add_folder(&path, depth + 1, paths)?;
        } else if ["yaml", "yml", "json"].iter().any(|it| ending == *it) {
            paths.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_folder_are_merged_with_their_exact_numbers() {
        let folder = tempfile::tempdir().unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        let read = || Files::read(&[folder.path().to_owned()]);
        write("empty.yaml", "# nothing");
        assert!(read().unwrap_err().to_string().contains("empty"));
        std::fs::create_dir(folder.path().join("team")).unwrap();
        write("a.json", "\u{feff}{\"rules\": [{\"name\": \"a\", \"pattern\": 1.10}]}");
        write(
            "team/b.YML",
            "buses:\r\nrules:\r\n- name: b\r\n  n: [12345678901234567890.123]\r\nflows: [{name: f, n: 123456789012345678901234}]\r\n",
        );
        write(".hidden.yaml", "[");
        write("README.md", "[");
        let merged = r#"{"flows":[{"name":"f","n":123456789012345678901234}],"rules":[{"name": "a", "pattern": 1.10},{"name":"b","n":[12345678901234567890.123]}]}"#;
        assert_eq!(read().unwrap().body().unwrap(), merged);
        write("c.yaml", "rules: [{name: b, bus: default}]");
        let error = read().unwrap_err().to_string();
        assert!(error.contains("c.yaml") && error.contains("b.YML"), "{error}");
    }
}
