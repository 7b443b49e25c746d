#![doc = include_str!("../README.md")]

mod patterns;
mod references;

use std::sync::Arc;

use jsonschema::error::ValidationErrorKind;
use jsonschema::paths::LocationSegment;
use jsonschema::{Draft, PatternOptions, ValidationError, ValidationOptions};
use serde_json::Value;

use patterns::{COMPILED_BYTES_MAX, Counted, Survey};
pub use patterns::{Exceeded, within_budget};
pub use references::{References, references};

/// A schema that was read.
#[derive(Debug, Clone)]
pub struct Validator {
    library: jsonschema::Validator,
    /// The patterns of `patternProperties` that backtrack; `None` if the linear engine takes all patterns.
    key_patterns: Option<Arc<[Counted]>>,
}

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
        let engine = PatternOptions::regex().size_limit(COMPILED_BYTES_MAX);
        let refusal = match build(jsonschema::options().with_pattern_options(engine), schema) {
            Ok(library) => return Ok(Self { library, key_patterns: None }),
            Err(refusal) => refusal,
        };

        let mut schema = schema.clone();
        let mut survey = Survey::default();
        survey.visit(&mut schema);
        if !survey.has_refused {
            return Err(refusal);
        }

        let engine = PatternOptions::fancy_regex().size_limit(COMPILED_BYTES_MAX);
        let options = jsonschema::options().with_pattern_options(engine);
        let options = options.with_keyword("pattern", |_, value, _| patterns::keyword(value));
        let library = build(options, &schema)?;
        let key_patterns =
            survey.key_patterns().map_err(|error| Unreadable { pointer: String::new(), error })?;
        Ok(Self { library, key_patterns: Some(key_patterns.into()) })
    }

    /// Data for which a pattern reaches its limit does not fit.
    pub fn fits(&self, data: &Value) -> bool {
        self.verdict(data).unwrap_or(false)
    }

    fn verdict(&self, data: &Value) -> Result<bool, Exceeded> {
        let Some(of_keys) = &self.key_patterns else { return Ok(self.library.is_valid(data)) };
        within_budget(|| patterns::try_keys(of_keys, data) && self.library.is_valid(data))
    }

    /// The first `max` places that do not fit.
    pub fn mismatches(&self, data: &Value, max: usize) -> Vec<Mismatch> {
        let find = || self.library.iter_errors(data).take(max).map(|it| mismatch(&it)).collect();
        if self.key_patterns.is_none() {
            return find();
        }

        let found = self.verdict(data).and_then(|_| within_budget(find));
        found.unwrap_or_else(|limit| vec![Mismatch { path: Vec::new(), error: limit.to_string() }])
    }
}

fn build(
    mut options: ValidationOptions<'_>,
    schema: &Value,
) -> Result<jsonschema::Validator, Unreadable> {
    if implies_draft_7(schema) {
        options = options.with_draft(Draft::Draft7);
    }
    options.offline().build(schema).map_err(|error| {
        let is_own_keyword = matches!(error.kind(), ValidationErrorKind::Custom { .. });
        let place = if is_own_keyword { error.schema_path() } else { error.instance_path() };
        Unreadable { pointer: place.as_str().to_owned(), error: error.to_string() }
    })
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
