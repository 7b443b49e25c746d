//! The files of a document, and the references between them. A reference can only lead to these files.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use percent_encoding::percent_decode_str;
use protocol::text::unmarked;
use serde_json::Value;

use crate::error::{Budget, DOCUMENT_BYTES_MAX, Error, Result};
use crate::place::Place;
use crate::tree::{self, VALUE_BYTES};

/// Limit (AsyncAPI): Files that a document refers to.
pub const FILES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 1024;
/// Limit (AsyncAPI): References that lead directly to another reference.
pub(crate) const CHAIN_MAX: usize = 32;
const ENDINGS: [&str; 3] = [".json", ".yaml", ".yml"];

/// The JSON and YAML files that a file refers to by relative paths. All paths start at the folder of the main file.
pub fn referenced_files(name: &str, text: &str) -> Result<BTreeSet<String>> {
    let value = tree::parse(name, text, &Budget::default())?;
    let mut found = BTreeSet::new();
    Place::root(name, &value).walk(&mut |place| {
        let path = place.text("$ref").map(|it| split(it).0).filter(|it| is_relative(it));
        let is_document =
            |path: &String| ENDINGS.iter().any(|it| path.to_lowercase().ends_with(it));
        found.extend(path.filter(is_document).map(|path| joined(name, &path)));
    });
    Ok(found)
}

/// Parses the main file and the others.
pub(crate) fn parse(
    (name, text): (&str, &str),
    others: &BTreeMap<String, String>,
    budget: &Budget,
) -> Result<BTreeMap<String, Value>> {
    let all = || others.iter().map(|(name, it)| (name.as_str(), it.as_str())).chain([(name, text)]);
    let bytes: usize = all().map(|it| it.1.len()).sum();
    if bytes > DOCUMENT_BYTES_MAX || others.len() > FILES_MAX {
        let reason = format!(
            "a document can have {} MiB in all, and refer to {FILES_MAX} files; split it",
            DOCUMENT_BYTES_MAX >> 20
        );
        return Err(Error::new(&"", reason));
    }
    if all().any(|it| it.0.len() > NAME_BYTES_MAX) {
        return Err(Error::new(&"", format!("a file name can have {NAME_BYTES_MAX} bytes")));
    }
    all()
        .map(|(name, text)| Ok((name.to_owned(), tree::parse(name, unmarked(text), budget)?)))
        .collect()
}

/// The decoded path and fragment of a reference.
fn split(reference: &str) -> (String, String) {
    let (path, fragment) = reference.split_once('#').unwrap_or((reference, ""));
    [path, fragment].map(|it| percent_decode_str(it).decode_utf8_lossy().into_owned()).into()
}

fn is_relative(path: &str) -> bool {
    !path.starts_with(['/', '\\']) && !path.contains(':')
}

/// The path of a file that `from` names.
fn joined(from: &str, path: &str) -> String {
    let mut steps: Vec<&str> = from.split('/').collect();
    steps.pop();
    for step in path.split('/') {
        match step {
            "" | "." => {}
            ".." if steps.last().is_some_and(|it| *it != "..") => drop(steps.pop()),
            _ => steps.push(step),
        }
    }
    steps.join("/")
}

pub(crate) struct Files<'a> {
    pub(crate) main: Place<'a>,
    pub(crate) budget: &'a Budget,
    values: &'a BTreeMap<String, Value>,
    /// The schemas that have an `$id`, and by `#NAME` those that have an anchor.
    named: HashMap<String, Vec<Place<'a>>>,
}

impl<'a> Files<'a> {
    pub(crate) fn new(
        main: &'a str,
        values: &'a BTreeMap<String, Value>,
        budget: &'a Budget,
    ) -> Self {
        let mut named = HashMap::<String, Vec<Place<'a>>>::new();
        for (name, value) in values {
            Place::root(name, value).walk(&mut |place| {
                let id = place.text("$id").map(|it| it.trim_end_matches('#').to_owned());
                let anchors = ["$anchor", "$dynamicAnchor"].map(|key| place.text(key));
                for name in anchors.into_iter().flatten().map(|it| format!("#{it}")).chain(id) {
                    named.entry(name).or_default().push(place.clone());
                }
            });
        }
        Self { main: Place::root(main, &values[main]), budget, values, named }
    }

    /// The value itself or, if it is a reference, its final target.
    pub(crate) fn follow(&self, place: &Place<'a>) -> Result<Place<'a>> {
        let mut place = place.clone();
        for _ in 0..CHAIN_MAX {
            self.visit(&place)?;
            match place.text("$ref") {
                Some(reference) => place = self.resolve(&place, reference, None)?,
                None => return Ok(place),
            }
        }
        Err(endless(&place))
    }

    /// Pays for looking at an object and at the entries of its lists and maps.
    fn visit(&self, place: &Place<'a>) -> Result<()> {
        let size =
            |it: &Value| 1 + it.as_object().map_or_else(|| tree::items(it).len(), |it| it.len());
        let members = place.value.as_object().into_iter().flat_map(|it| it.values());
        self.budget.spend(VALUE_BYTES * (1 + members.map(size).sum::<usize>()), place)
    }

    /// The target of one reference. `payload` is the schema that contains it.
    pub(crate) fn resolve(
        &self,
        from: &Place<'a>,
        reference: &str,
        payload: Option<&Place<'a>>,
    ) -> Result<Place<'a>> {
        self.budget.spend(VALUE_BYTES + reference.len(), from)?;
        let (path, fragment) = split(reference);
        let shown: String = reference.chars().take(200).collect();
        let refuse = |reason: &str| Error::new(from, format!("the reference `{shown}` {reason}"));
        let id = from.resource.and_then(|it| it["$id"].as_str()).unwrap_or_default();
        let bases = if path.is_empty() {
            // A schema that was pasted into a document often keeps references that start at its own root.
            let file =
                self.file(from.file).filter(|it| !fragment.is_empty() || it.file != self.main.file);
            vec![self.named(id.trim_end_matches('#'), from)?, file, payload.cloned()]
        } else {
            let sibling = format!("{}/{path}", id.rsplit_once('/').map_or("", |it| it.0));
            let file = is_relative(&path).then(|| self.file(&joined(from.file, &path))).flatten();
            vec![file, self.named(&path, from)?, self.named(&sibling, from)?]
        };
        if !path.is_empty() && bases.iter().all(Option::is_none) {
            return Err(refuse(if is_relative(&path) {
                "names a file that is missing; `ferromq event catalog import` reads the `.json`, `.yaml` and `.yml` files that a document refers to"
            } else {
                "is remote or absolute, and nothing is fetched; save its target beside the document, and use a relative path"
            }));
        }
        for base in bases.iter().flatten() {
            let found = match fragment.is_empty() || fragment.starts_with('/') {
                true => base.at(&fragment),
                false => self.named(&format!("#{fragment}"), base)?,
            };
            if let Some(found) = found {
                return Ok(found);
            }
        }
        Err(refuse("leads nowhere"))
    }

    fn file(&self, name: &str) -> Option<Place<'a>> {
        self.values.get_key_value(name).map(|(name, value)| Place::root(name, value))
    }

    /// The schema with an `$id` or an anchor. One in the same resource or file as `near` is preferred.
    fn named(&self, name: &str, near: &Place<'a>) -> Result<Option<Place<'a>>> {
        let all = self.named.get(name).map_or(&[][..], Vec::as_slice);
        self.budget.spend(name.len() + all.len(), near)?;
        let resource = |it: &Place<'a>| it.resource.map(std::ptr::from_ref);
        let distance = |it: &&Place<'a>| (resource(it) != resource(near), it.file != near.file);
        Ok(all.iter().min_by_key(distance).cloned())
    }
}

pub(crate) fn endless(place: &Place<'_>) -> Error {
    let reason = format!("the references form a cycle, or a chain of more than {CHAIN_MAX}");
    Error::new(place, reason)
}
