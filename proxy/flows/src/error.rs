//! Errors in a definition, and failures of a step on one event.

use std::fmt;

pub use events::failure::Failure;
use json::node::ReadError;
use serde::Serialize;

/// A mistake in the definition of a flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DefinitionError {
    pub flow: Option<String>,
    /// The number of the step, counted from 1.
    pub step: Option<usize>,
    /// The position in the flow, such as `steps[1].map.id`. It is empty for an error in the syntax of the file.
    pub field: String,
    /// The line in the file, if the definition was read from one.
    pub line: Option<u32>,
    pub reason: String,
}

impl DefinitionError {
    pub(crate) fn new(field: &str, line: u32, reason: impl ToString) -> Self {
        let index = field.strip_prefix("steps[").and_then(|rest| rest.split_once(']'));
        Self {
            flow: None,
            step: index.and_then(|(index, _)| index.parse().ok()).map(|index: usize| index + 1),
            field: field.to_owned(),
            line: (line > 0).then_some(line),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn in_flow(self, name: &str) -> Self {
        Self { flow: Some(name.to_owned()), ..self }
    }
}

impl From<ReadError> for DefinitionError {
    fn from(error: ReadError) -> Self {
        Self::new("", error.line, error.reason)
    }
}

impl fmt::Display for DefinitionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = [
            self.flow.as_ref().map(|flow| format!("flow `{}`", flow.escape_debug())),
            self.step.map(|step| format!("step {step}")),
            (!self.field.is_empty()).then(|| format!("field `{}`", self.field.escape_debug())),
            self.line.map(|line| format!("line {line}")),
        ];
        let place: Vec<String> = place.into_iter().flatten().collect();
        if !place.is_empty() {
            write!(f, "{}: ", place.join(", "))?;
        }
        f.write_str(&self.reason)
    }
}

impl std::error::Error for DefinitionError {}
