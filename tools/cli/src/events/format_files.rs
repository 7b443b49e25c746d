//! Reads the `.proto` and `.avsc` files that a binary format names, with their imports.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use formats::{FILES_MAX, SCHEMA_BYTES_MAX};
use serde_json::{Map, Value};

use super::flags::read_text;
use super::flows::exact::{items, member};
use super::print::list;

/// The lists of a manifest whose entries can have a format.
const LISTS: [&str; 2] = ["channels", "types"];

/// The files of a format.
#[derive(Debug, Default)]
pub(super) struct FormatFiles {
    pub(super) protobuf: Option<PathBuf>,
    pub(super) import_paths: Vec<PathBuf>,
    pub(super) avro: Option<PathBuf>,
    pub(super) imports: Vec<PathBuf>,
    pub(super) earlier: Vec<PathBuf>,
}

impl FormatFiles {
    /// Adds the contents of the files to a format. `folder` is searched last for the imports of a `.proto` file.
    pub(super) fn add_to(self, format: &mut Map<String, Value>, folder: &Path) -> Result<()> {
        let mut imports = BTreeMap::new();
        let mut fields = Vec::<(&str, Value)>::new();
        ensure!(
            self.protobuf.is_some() || self.import_paths.is_empty(),
            "import paths apply only to a .proto file"
        );
        ensure!(
            self.protobuf.is_none() || self.imports.is_empty(),
            "the imports of a .proto file are found in its import paths; name their folder instead"
        );
        if let Some(file) = &self.protobuf {
            let text = read_schema(file)?;
            let mut folders = self.import_paths;
            folders.extend(file.parent().into_iter().chain([folder]).map(Path::to_owned));
            imports = read_imports(&file.display().to_string(), &text, &folders, &|_| false)?;
            fields.push(("protobuf", text.into()));
        }
        if let Some(file) = &self.avro {
            fields.push(("avro", read_schema(file)?.into()));
        }
        for file in &self.imports {
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            ensure!(!imports.contains_key(&name), "two imports have the name {name}; rename one");
            imports.insert(name, read_schema(file)?);
        }
        if !imports.is_empty() {
            fields.push(("imports", Value::from_iter(imports)));
        }
        if !self.earlier.is_empty() {
            let texts = self.earlier.iter().map(|file| read_schema(file));
            fields.push(("earlier", texts.collect::<Result<Vec<_>>>()?.into()));
        }
        for (field, value) in fields {
            let before = format.insert(field.to_owned(), value);
            ensure!(before.is_none(), "`format.{field}` is given both as text and by files");
        }
        Ok(())
    }
}

fn read_schema(file: &Path) -> Result<String> {
    // A file in UTF-16 has up to twice the size of its text.
    let bytes = std::fs::metadata(file).map_or(0, |it| it.len());
    ensure!(
        bytes <= 2 * SCHEMA_BYTES_MAX as u64,
        "{} is larger than the limit of {SCHEMA_BYTES_MAX} bytes for a format",
        file.display()
    );
    read_text(file)
}

/// The texts of all files that a `.proto` file imports, directly or not, except those that the caller already has.
pub(super) fn read_imports(
    name: &str,
    text: &str,
    folders: &[PathBuf],
    is_known: &dyn Fn(&str) -> bool,
) -> Result<BTreeMap<String, String>> {
    let imports_of =
        |name: &str, text: &str| formats::proto_imports(name, text).map_err(|it| anyhow!(it));
    let mut open = imports_of(name, text)?;
    let mut texts = BTreeMap::new();
    while let Some(path) = open.pop() {
        if texts.contains_key(&path) || is_known(&path) {
            continue;
        }
        ensure!(texts.len() < FILES_MAX, "{name} has more than the limit of {FILES_MAX} imports");
        ensure!(
            Path::new(&path).components().all(|it| matches!(it, Component::Normal(_))),
            "the import `{path}` must be a relative path without `..`"
        );
        let Some(file) = folders.iter().map(|it| it.join(&path)).find(|it| it.is_file()) else {
            // The proxy has its own definitions of these files.
            if path.starts_with("google/type/") || path.starts_with("confluent/") {
                continue;
            }
            bail!(
                "cannot find the import `{path}` of {name}; name its root folder with --import-path \
                 (`importPaths` in a file for apply)"
            );
        };
        let text = read_schema(&file)?;
        open.extend(imports_of(&file.display().to_string(), &text)?);
        texts.insert(path, text);
    }
    Ok(texts)
}

/// Replaces fields such as `protobufFile` in the formats of a manifest with the contents of their files, whose paths are
/// relative to `folder`. Returns whether there was such a field.
pub(super) fn include(manifest: &mut Value, folder: &Path) -> Result<bool> {
    let mut has_included = false;
    for key in LISTS {
        for entry in manifest.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(format) = entry.get_mut("format").and_then(Value::as_object_mut) else {
                continue;
            };
            let mut take = |field: &str| {
                let paths = match format.remove(field) {
                    Some(Value::Array(paths)) if field.ends_with('s') => paths,
                    other => Vec::from_iter(other),
                };
                has_included |= !paths.is_empty();
                let paths = paths.iter().map(|it| Some(folder.join(it.as_str()?)));
                let paths = paths.collect::<Option<Vec<_>>>();
                paths.with_context(|| format!("`format.{field}` must name files by their paths"))
            };
            let files = FormatFiles {
                protobuf: take("protobufFile")?.pop(),
                import_paths: take("importPaths")?,
                avro: take("avroFile")?.pop(),
                imports: take("importFiles")?,
                earlier: take("earlierFiles")?,
            };
            files.add_to(format, folder)?;
        }
    }
    Ok(has_included)
}

/// The text of a JSON file with the formats of `manifest`. Its other text keeps its digits and its line numbers.
pub(super) fn spliced(text: &str, manifest: &Value) -> Result<String> {
    let parsed = json::parse(text.as_bytes())?;
    let mut places = Vec::new();
    for key in LISTS {
        for (written, entry) in items(&parsed, key).iter().zip(list(&manifest[key])) {
            places.extend(member(written, "format").map(|it| (it.at..it.end, &entry["format"])));
        }
    }
    places.sort_by_key(|it| it.0.start);
    let mut result = text.to_owned();
    for (range, format) in places.into_iter().rev() {
        let lines = "\n".repeat(text[range.clone()].matches('\n').count());
        result.replace_range(range, &format!("{format}{lines}"));
    }
    Ok(result)
}
