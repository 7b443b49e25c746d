//! The flags that saving and checking a schema share.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};

use super::file::FileFlags;

const COMPATIBILITIES: [&str; 7] = [
    "none",
    "backward",
    "backward_transitive",
    "forward",
    "forward_transitive",
    "full",
    "full_transitive",
];

/// The settings of a schema. An omitted flag keeps its stored value.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct Settings {
    /// How to treat events whose data violates the schema: `reject` refuses them, `tag` stores them with an attribute
    /// that describes the error, and `off` does not validate.
    #[arg(long, value_parser = ["off", "tag", "reject"])]
    pub(super) enforce: Option<String>,
    /// The compatibility required of a new version. `backward`: the new version accepts events of the previous version.
    /// `forward`: the previous version accepts events of the new one. `full`: both. The `_transitive` forms check
    /// against all earlier versions.
    #[arg(long, value_parser = COMPATIBILITIES)]
    pub(super) compatibility: Option<String>,
    /// A description of the schema.
    #[arg(long)]
    description: Option<String>,
    /// `readonly` refuses new versions and deletions. `import` accepts versions with given ids through Confluent's API.
    #[arg(long, value_parser = ["readwrite", "readonly", "import"])]
    pub(super) mode: Option<String>,
    #[arg(skip)]
    pub(super) decoding: Option<Value>,
}

/// The schema to check.
#[derive(Debug, Clone, Args)]
pub(super) struct CheckFlags {
    /// A file with a JSON Schema, an Avro schema or Protobuf messages; `-` reads standard input.
    #[arg(short, long)]
    file: PathBuf,
    #[command(flatten)]
    reading: FileFlags,
    /// The compatibility to check [default: the schema's saved setting]
    #[arg(long, value_parser = COMPATIBILITIES)]
    compatibility: Option<String>,
}

impl CheckFlags {
    /// The body for the catalogue's route `impact`, without the subject or the channel.
    pub(super) fn request(&self) -> Result<Value> {
        let mut request = self.reading.read(&self.file)?;
        request["compatibility"] = json!(self.compatibility);
        Ok(request)
    }
}

impl Settings {
    pub(super) fn is_empty(&self) -> bool {
        self.added_to(json!({})) == json!({})
    }

    pub(super) fn added_to(&self, mut saving: Value) -> Value {
        let settings = [
            ("enforce", &self.enforce),
            ("compatibility", &self.compatibility),
            ("description", &self.description),
            ("mode", &self.mode),
        ];
        for (name, value) in settings {
            if let Some(value) = value {
                saving[name] = value.as_str().into();
            }
        }
        if let Some(decoding) = &self.decoding {
            saving["decoding"] = decoding.clone();
        }
        saving
    }
}
