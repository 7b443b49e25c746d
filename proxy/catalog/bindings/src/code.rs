//! The output of the generator.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The code for some event types.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GeneratedCode")]
pub struct Code {
    pub types: Vec<Binding>,
    pub files: Vec<File>,
    /// For a topic, how the messages of the producer are stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An event type in the generated code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GeneratedType")]
pub struct Binding {
    #[serde(rename = "type")]
    pub kind: String,
    /// The version of the schema.
    pub version: u32,
    /// The constant with which programs publish and consume the events.
    pub constant: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GeneratedFile")]
pub struct File {
    /// A relative path, with `/` between its parts.
    pub path: String,
    /// The file is an example or a build file. Users edit it, so it should not replace an existing file.
    pub starter: bool,
    pub content: String,
}
