//! Transforms an event for a target: the whole event, a part of it, a constant, or a template with values from the event.

pub mod edit;
mod template;
mod webhook;
pub mod written;

use std::collections::BTreeMap;

use json::path::{Path, PathError, Step};
use json::{Json, Value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::encoding::{Place, UnfitValue};
use crate::event::Event;
use crate::failure::Failure;
use crate::path::View;
use crate::pattern::Dialect;
use crate::sql::Sql;
use crate::view;
use template::Template;

pub use template::{OUTPUT_BYTES_MAX, TEMPLATE_BYTES_MAX, VARIABLES_MAX, undefined_aws_variable};

/// A computed parameter of a target in its explicit form: `{"form": "JSONPATH", "value": "$.data.id"}`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Transform")]
pub struct Parameter {
    #[serde(default, alias = "Form")]
    pub form: Form,
    /// A constant, a path, or the variables of a template: a JSON object of names and paths.
    #[serde(default, alias = "Value", skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Text with `${name}` where values go.
    #[serde(default, alias = "Template", skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// The JSON of a value that was written with paths or expressions. The proxy sets this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[schemars(rename = "TransformForm")]
pub enum Form {
    #[default]
    Original,
    JsonPath,
    Constant,
    Template,
}

/// How an event becomes what a target gets.
#[derive(Debug, Clone)]
pub struct Transform {
    dialect: Dialect,
    body: Body,
}

#[derive(Debug, Clone)]
enum Body {
    Original,
    Path(Path),
    /// Like `Path`, but a string keeps its JSON quotes.
    PathAsJson(Path),
    /// The path `$.data.Body`, which gives the exact body of a webhook event.
    WebhookPath(Path),
    /// An expression, whose result is used like that of `Path`.
    Sql(Sql),
    Constant(Output),
    Template(Template),
}

/// What came of a transform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// JSON, or text as it is: a string found by a path has no quotes.
    pub text: String,
    pub is_json: bool,
}

/// A part of the result of a transform.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Segment {
    Literal(String),
    /// The value of a template's variable.
    Value(String),
}

/// What an event does not say, for Amazon's templates: `<aws.events.rule-name>` and the like.
#[derive(Debug, Clone, Copy, Default)]
pub struct Context<'a> {
    pub rule_arn: &'a str,
    pub rule_name: &'a str,
    /// When the bus took the event, as RFC 3339.
    pub ingestion_time: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransformError {
    #[error("{0}")]
    Path(#[from] PathError),
    #[error("invalid template at line {line}, column {column}: {what}")]
    Template { line: usize, column: usize, what: String },
    #[error(
        "the variables of a template must be a JSON object that maps names to paths, such as {{\"id\": \"$.id\"}}"
    )]
    Variables,
    #[error("the form {0:?} requires a `{1}`")]
    Parameter(Form, &'static str),
    #[error("the event has no value at `{0}`")]
    Missing(String),
    #[error("{0}")]
    Undecodable(String),
    #[error("{0}")]
    Expression(String),
    #[error("the result would be longer than {max} bytes", max = OUTPUT_BYTES_MAX)]
    TooLong,
    #[error("{0}")]
    Unfit(#[from] UnfitValue),
    #[error("`{path}` cannot be changed: {what}")]
    Edit { path: String, what: &'static str },
    #[error("the edited event is invalid: {0}")]
    Event(#[from] crate::event::EventError),
}

impl From<Failure> for TransformError {
    fn from(failure: Failure) -> Self {
        Self::Expression(failure.reason)
    }
}

impl Transform {
    /// Reads a parameter of a target.
    pub fn parse(parameter: &Parameter) -> Result<Self, TransformError> {
        if let Some(json) = &parameter.written {
            return written::transform(parameter, json);
        }

        let missing = |name| TransformError::Parameter(parameter.form, name);
        let value = parameter.value.as_deref();
        match parameter.form {
            Form::Original => Ok(Self::original(Dialect::Ferro)),
            Form::JsonPath => Self::path(value.ok_or_else(|| missing("value"))?, Dialect::Ferro),
            Form::Constant => Ok(Self::constant(value.ok_or_else(|| missing("value"))?)),
            Form::Template => {
                let template = parameter.template.as_deref().ok_or_else(|| missing("template"))?;
                let paths: BTreeMap<String, String> = match value {
                    None | Some("") => BTreeMap::new(),
                    Some(paths) => {
                        serde_json::from_str(paths).map_err(|_| TransformError::Variables)?
                    }
                };
                Self::template(&paths, template, Dialect::Ferro)
            }
        }
    }

    /// The whole event: its JSON form, or with Amazon's dialect Amazon's.
    pub fn original(dialect: Dialect) -> Self {
        Self { dialect, body: Body::Original }
    }

    /// What stands at a path.
    pub fn path(path: &str, dialect: Dialect) -> Result<Self, TransformError> {
        Ok(Self { dialect, body: Body::Path(Path::parse(path)?) })
    }

    /// The same for every event.
    pub fn constant(text: &str) -> Self {
        let is_json = json::parse(text.as_bytes()).is_ok();
        let output = Output { text: text.into(), is_json };
        Self { dialect: Dialect::Ferro, body: Body::Constant(output) }
    }

    /// A template and the paths of its variables. They are written `${name}`, with Amazon's dialect `<name>`.
    pub fn template(
        paths: &BTreeMap<String, String>,
        template: &str,
        dialect: Dialect,
    ) -> Result<Self, TransformError> {
        Ok(Self { dialect, body: Body::Template(Template::parse(paths, template, dialect, true)?) })
    }

    /// Adapts the transform to produce the body of a delivery. Amazon's `InputPath` always produces JSON, while a path
    /// in a header or a URL produces plain text.
    pub fn for_body(self) -> Self {
        match self.body {
            Body::Path(path) if self.dialect == Dialect::Aws => {
                Self { dialect: self.dialect, body: Body::PathAsJson(path) }
            }
            Body::Path(path) if path.keys().is_some_and(|keys| keys == webhook::BODY_PATH) => {
                Self { dialect: self.dialect, body: Body::WebhookPath(path) }
            }
            _ => self,
        }
    }

    /// The fields of the data that it takes, each by its keys.
    pub fn fields(&self) -> Vec<Vec<&str>> {
        let keys = self.data_paths().filter_map(Path::fields);
        keys.filter(|keys| keys.len() > 1 && matches!(keys[0], "data" | "detail"))
            .map(|keys| keys[1..].to_vec())
            .collect()
    }

    /// The paths that can lead into the data.
    fn data_paths(&self) -> impl Iterator<Item = &Path> {
        let paths: Vec<&Path> = match &self.body {
            Body::Original | Body::Constant(_) => Vec::new(),
            Body::Path(path) | Body::PathAsJson(path) | Body::WebhookPath(path) => vec![path],
            Body::Sql(sql) => sql.paths().into_iter().map(|path| path.syntax()).collect(),
            Body::Template(template) => template.paths().collect(),
        };
        let data = match self.dialect {
            Dialect::Ferro => "data",
            Dialect::Aws => "detail",
        };
        paths
            .into_iter()
            .filter(move |it| it.steps().first().and_then(Step::key).is_none_or(|key| key == data))
    }

    pub fn apply(&self, event: &Event) -> Result<Output, TransformError> {
        self.apply_in(event, &Context::default())
    }

    pub fn apply_in(&self, event: &Event, context: &Context<'_>) -> Result<Output, TransformError> {
        if matches!(self.body, Body::WebhookPath(_))
            && let Some(text) = webhook::json_body(event)
        {
            return Ok(Output { text: text.to_owned(), is_json: true });
        }
        match &self.body {
            Body::Constant(output) => Ok(output.clone()),
            Body::Original if self.dialect == Dialect::Ferro => {
                Ok(Output { text: event.to_json(), is_json: true })
            }
            Body::Original => Ok(Output { text: view::aws(event).to_text(), is_json: true }),
            Body::Path(path) | Body::WebhookPath(path) => {
                let event = self.view(event)?;
                let found = path.find(&event);
                found.map(|json| output(&json)).ok_or_else(|| missing(path))
            }
            Body::Sql(sql) => {
                let found = sql.require(&View::new(event))?;
                Ok(Output { text: found.text().into_owned(), is_json: !found.is_string() })
            }
            Body::PathAsJson(path) => {
                let text = path.find(&self.view(event)?).map(|json| json.to_text());
                Ok(Output { text: text.ok_or_else(|| missing(path))?, is_json: true })
            }
            Body::Template(template) => template.apply(event, &self.view(event)?, context, |_| {}),
        }
    }

    /// Like [`Self::apply_in`], but encodes the values of a template for `place`.
    pub fn apply_for(
        &self,
        place: Place<'_>,
        event: &Event,
        context: &Context<'_>,
    ) -> Result<Output, TransformError> {
        match &self.body {
            Body::Template(template) => {
                template.apply_for(place, event, &self.view(event)?, context)
            }
            _ => self.apply_in(event, context),
        }
    }

    /// Like [`Self::apply_in`], but keeps the values of a template apart from its literal text, so that the caller can
    /// encode them. The result of any other form is one literal.
    pub fn segments(
        &self,
        event: &Event,
        context: &Context<'_>,
    ) -> Result<Vec<Segment>, TransformError> {
        let mut values = Vec::new();
        let Output { text, .. } = match &self.body {
            Body::Template(template) => {
                template.apply(event, &self.view(event)?, context, |range| values.push(range))?
            }
            _ => self.apply_in(event, context)?,
        };
        let literal = |text: &str| (!text.is_empty()).then(|| Segment::Literal(text.to_owned()));
        let mut segments = Vec::new();
        let mut end = 0;
        for range in values {
            segments.extend(literal(&text[end..range.start]));
            end = range.end;
            segments.push(Segment::Value(text[range].to_owned()));
        }
        segments.extend(literal(&text[end..]));
        Ok(segments)
    }

    /// Fails if a path needs data that cannot be decoded, because a template would treat its fields as absent.
    fn view<'e>(&self, event: &'e Event) -> Result<Json<'e>, TransformError> {
        if event.decode_error().is_some() && self.data_paths().next().is_some() {
            event.readable_data().map_err(TransformError::Undecodable)?;
        }
        Ok(match self.dialect {
            Dialect::Ferro => view::of(event),
            Dialect::Aws => view::aws(event),
        })
    }
}

fn missing(path: &Path) -> TransformError {
    TransformError::Missing(path.text().into())
}

fn output(json: &Json<'_>) -> Output {
    match &json.value {
        Value::Text(text) => Output { text: text.to_string(), is_json: false },
        _ => Output { text: json.to_text(), is_json: true },
    }
}

impl Output {
    pub fn content_type(&self) -> &'static str {
        if self.is_json { "application/json" } else { "text/plain; charset=utf-8" }
    }
}

#[cfg(test)]
mod tests;
