//! Reads a schema in any of the three formats, with its references and the `.proto` files that it imports.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, ensure};
use clap::Args;
use serde_json::{Value, json};

use crate::events::flags::read_text;
use crate::events::format_files::read_imports;

/// The flags that say how to read a schema's file.
#[derive(Debug, Clone, Default, Args)]
pub(in crate::events) struct FileFlags {
    /// The format of the file [default: by its ending: .json, .avsc or .proto]
    #[arg(long = "schema-format", requires = "file", value_parser = ["json", "avro", "protobuf"])]
    format: Option<String>,
    /// A subject that the schema uses, by default in its newest version. NAME is the path in `import`, the URL in
    /// `$ref`, or the full name of an Avro type. Can be repeated.
    #[arg(long, requires = "file", value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    reference: Vec<Value>,
    /// A folder with imported .proto files. The file's folder and the current folder are searched too. An import without
    /// --reference becomes the subject that has its path as the name. Can be repeated.
    #[arg(long, requires = "file", value_name = "FOLDER")]
    import_path: Vec<PathBuf>,
}

fn parse_reference(text: &str) -> Result<Value, &'static str> {
    let (name, subject) =
        text.split_once('=').ok_or("write NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let numbered = subject
        .rsplit_once(':')
        .and_then(|(subject, version)| Some((subject, version.parse::<i64>().ok()?)));
    let (subject, version) = numbered.unwrap_or((subject, -1));
    Ok(json!({"name": name, "subject": subject, "version": version}))
}

/// The format that the name of a file stands for. Avro records are also kept in files that end in `.json`.
pub(in crate::events) fn format_of(file: &Path, text: &str) -> Option<&'static str> {
    let is_avro = |it: Value| matches!(it["type"].as_str(), Some("record" | "enum" | "fixed"));
    match file.extension().unwrap_or_default().to_string_lossy().to_lowercase().as_str() {
        "proto" => Some("protobuf"),
        "avsc" => Some("avro"),
        _ if serde_json::from_str(text).is_ok_and(is_avro) => Some("avro"),
        "json" => Some("json"),
        _ => None,
    }
}

impl FileFlags {
    /// The fields `format`, `schema` and `references` of a subject, and the imported files as subjects in `imports`.
    pub(in crate::events) fn read(&self, file: &Path) -> Result<Value> {
        let name = file.display().to_string();
        let text = read_text(file)?.replace("\r\n", "\n");
        let format = self.format.as_deref().or_else(|| format_of(file, &text));
        if format != Some("protobuf") {
            ensure!(self.import_path.is_empty(), "import paths apply only to a .proto file");
            return Ok(json!({"format": format, "schema": text, "references": self.reference}));
        }
        let mut folders = self.import_path.clone();
        folders.extend(file.parent().into_iter().chain([Path::new(".")]).map(Path::to_owned));
        let mut texts = read_imports(&name, &text, &folders, &|path| self.given(path).is_some())?;
        let mut imports = Vec::new();
        let mut subject = self.proto(&name, &text, &mut texts, &mut imports)?;
        subject["imports"] = imports.into();
        Ok(subject)
    }

    pub(super) fn has_references(&self) -> bool {
        !self.reference.is_empty()
    }

    fn given(&self, name: &str) -> Option<&Value> {
        self.reference.iter().find(|it| it["name"] == name)
    }

    /// Moves the files that a file imports from `texts` to `imports`, each after its own imports.
    fn proto(
        &self,
        name: &str,
        text: &str,
        texts: &mut BTreeMap<String, String>,
        imports: &mut Vec<Value>,
    ) -> Result<Value> {
        let mut references = Vec::new();
        for path in formats::proto_imports(name, text).map_err(|it| anyhow!(it))? {
            if let Some(text) = texts.remove(&path) {
                let mut import = self.proto(&path, &text.replace("\r\n", "\n"), texts, imports)?;
                import["name"] = path.as_str().into();
                imports.push(import);
            }
            // An import that has neither a reference nor a file is built into the proxy.
            let is_local = imports.iter().any(|it| it["name"] == path);
            let local = is_local.then(|| json!({"name": path, "subject": path, "version": -1}));
            references.extend(self.given(&path).cloned().or(local));
        }
        Ok(json!({"format": "protobuf", "schema": text, "references": references}))
    }
}
