#![doc = include_str!("../README.md")]

mod references;

use jsonschema::error::ValidationErrorKind;
use jsonschema::paths::LocationSegment;
use jsonschema::{Draft, PatternOptions, ValidationError};
use serde_json::Value;

pub use references::{References, references};

/// Memory that one compiled pattern may take.
const PATTERN_COMPILED_BYTES_MAX: usize = 256 * 1024;

/// A schema that was read.
#[derive(Debug, Clone)]
pub struct Validator(jsonschema::Validator);

/// Why a document is no schema.
#[derive(Debug)]
pub struct Unreadable {
    /// A JSON Pointer into it.
    pub pointer: String,
    pub error: String,
}

/// What does not fit. The error holds no value of the data.
#[derive(Debug)]
pub struct Mismatch {
    pub path: Vec<Step>,
    pub error: String,
}

#[derive(Debug)]
pub enum Step {
    Key(String),
    Index(usize),
}

impl Validator {
    /// Reads a schema. Nothing is ever fetched for it, and its patterns take time in proportion to the text.
    pub fn new(schema: &Value) -> Result<Self, Unreadable> {
        let patterns = PatternOptions::regex().size_limit(PATTERN_COMPILED_BYTES_MAX);
        let mut options = jsonschema::options().offline().with_pattern_options(patterns);
        if implies_draft_7(schema) {
            options = options.with_draft(Draft::Draft7);
        }
        options.build(schema).map(Self).map_err(|error| Unreadable {
            pointer: error.instance_path().as_str().to_owned(),
            error: error.to_string(),
        })
    }

    pub fn fits(&self, data: &Value) -> bool {
        self.0.is_valid(data)
    }

    /// The first `max` places that do not fit.
    pub fn mismatches(&self, data: &Value, max: usize) -> Vec<Mismatch> {
        self.0.iter_errors(data).take(max).map(|error| mismatch(&error)).collect()
    }
}

/// Whether a schema has no `$schema` and uses syntax that draft 2020-12 forbids: a list in `items`, or an anchor in
/// `$id`. Many tools, including Confluent's registry, assume draft 7 for a schema without `$schema`.
pub fn implies_draft_7(schema: &Value) -> bool {
    let is_anchor = |id: &str| id.len() > 1 && id.starts_with('#');
    schema.get("$schema").is_none()
        && (schema.get("items").is_some_and(Value::is_array)
            || schema.get("$id").and_then(Value::as_str).is_some_and(is_anchor)
            || Draft::Draft201909.subresources_of(schema).any(implies_draft_7))
}

fn draft(schema: &Value) -> Draft {
    if implies_draft_7(schema) { Draft::Draft7 } else { Draft::Draft202012.detect(schema) }
}

fn mismatch(error: &ValidationError<'_>) -> Mismatch {
    let step = |segment: LocationSegment<'_>| match segment {
        LocationSegment::Index(index) => Step::Index(index),
        LocationSegment::Property(key) => Step::Key(key.to_string()),
    };
    let mut path: Vec<Step> = error.instance_path().segments().map(step).collect();
    let error = match error.kind() {
        ValidationErrorKind::Required { property } => {
            path.push(Step::Key(property.as_str().unwrap_or_default().to_owned()));
            "is missing".to_owned()
        }
        ValidationErrorKind::AdditionalProperties { unexpected }
        | ValidationErrorKind::UnevaluatedProperties { unexpected } => {
            format!("has fields that are not allowed: {}", unexpected.join(", "))
        }
        _ => {
            // Values stay with whoever sent them: this is logged, and stored with events.
            let masked = error.masked_with("it").to_string();
            let about = masked.strip_prefix("it ").map(str::to_owned);
            about.unwrap_or_else(|| format!("does not match the schema: {masked}"))
        }
    };
    Mismatch { path, error }
}
