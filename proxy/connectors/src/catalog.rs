//! Describes all types of sources and targets as data, for the HTTP API and the manual.

use events::rule::{AuthKind, Batch};
use schemars::JsonSchema;
use serde::Serialize;

use crate::connector::Connector;
use crate::parameter::{Parameter, ValueKind};
use crate::sink::Guarantee;
use crate::source::SourceConnector;

/// The types of targets and sources that this build has.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "ConnectorList")]
pub struct Catalog {
    /// The types of targets, for rules and flows.
    pub targets: Vec<TypeInfo>,
    /// The types of sources that read from other systems, for flows.
    pub sources: Vec<TypeInfo>,
}

/// One type of source or target.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ConnectorType")]
pub struct TypeInfo {
    #[serde(rename = "type")]
    pub name: &'static str,
    /// The name that people know, such as `PostgreSQL`.
    pub title: &'static str,
    pub description: &'static str,
    /// The page of the manual that describes the type.
    pub page: &'static str,
    /// What a flow promises about repeated and lost events. Rules deliver at least once.
    pub promise: &'static str,
    /// The types of connection that can be used.
    pub credentials: Vec<&'static str>,
    /// Whether an API destination may supply the required parameters.
    pub accepts_destination: bool,
    /// The batch of a target that sets neither `batch` nor `order`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<Batch>,
    /// The time limit of an attempt for a target that leaves `timeoutMs` at its default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    pub parameters: Vec<ParameterInfo>,
}

/// One key of a `config`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "ConnectorParameter")]
pub struct ParameterInfo {
    /// A name with a dot, such as `header.NAME`, stands for all keys that have the same prefix up to the dot.
    pub name: &'static str,
    pub description: &'static str,
    /// `text`, `longText`, `boolean`, `integer`, `duration`, `choice`, `list` or `json`.
    pub kind: &'static str,
    pub required: bool,
    /// Whether the value must be the same for all events.
    pub constant: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub example: Option<&'static str>,
    /// The least integer, or the shortest duration in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minimum: Option<i64>,
    /// The greatest integer, the longest duration in milliseconds, or the most items of a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maximum: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub choices: Option<Vec<&'static str>>,
    #[serde(skip)]
    pub(crate) value_kind: ValueKind,
}

impl Catalog {
    pub fn new(targets: &[Connector], sources: &[SourceConnector]) -> Self {
        Self {
            targets: targets.iter().filter(|row| row.is_compiled_in()).map(target).collect(),
            sources: sources.iter().filter(|row| row.is_compiled_in()).map(source).collect(),
        }
    }

    /// All types, each with its role: `source` or `target`.
    pub fn rows(&self) -> impl Iterator<Item = (&'static str, &TypeInfo)> {
        let sources = self.sources.iter().map(|info| ("source", info));
        sources.chain(self.targets.iter().map(|info| ("target", info)))
    }
}

fn target(row: &Connector) -> TypeInfo {
    TypeInfo {
        name: row.name,
        title: row.title,
        description: row.help,
        page: row.page,
        promise: match (row.name, row.guarantee) {
            // A flow commits these messages together with its position, without their sinks.
            ("rocketmq" | "bus", _) => "exactly once in this cluster",
            (_, Guarantee::AtLeastOnce) => "at least once",
            (_, Guarantee::Positions | Guarantee::Ranges) => "exactly once",
        },
        credentials: names(row.credentials),
        accepts_destination: row.accepts_destination,
        batch: row.batch,
        timeout_ms: row.timeout_ms,
        parameters: row.parameters.iter().map(|it| parameter(it, it.is_constant)).collect(),
    }
}

fn source(row: &SourceConnector) -> TypeInfo {
    TypeInfo {
        name: row.name,
        title: row.title,
        description: row.help,
        page: row.page,
        promise: row.promise,
        credentials: names(row.credentials),
        accepts_destination: false,
        batch: None,
        timeout_ms: None,
        parameters: row.parameters.iter().map(|it| parameter(it, true)).collect(),
    }
}

fn names(kinds: &[AuthKind]) -> Vec<&'static str> {
    kinds.iter().map(|kind| kind.name()).collect()
}

fn parameter(parameter: &Parameter, constant: bool) -> ParameterInfo {
    let (kind, minimum, maximum) = match parameter.kind {
        ValueKind::Text => ("text", None, None),
        ValueKind::LongText => ("longText", None, None),
        ValueKind::Boolean => ("boolean", None, None),
        ValueKind::Integer(min, max) => ("integer", Some(min), Some(max)),
        ValueKind::Duration(min, max) => ("duration", min.try_into().ok(), max.try_into().ok()),
        ValueKind::Choice(_) => ("choice", None, None),
        ValueKind::List(max) => ("list", None, max.try_into().ok()),
        ValueKind::Json => ("json", None, None),
    };
    let choices = match parameter.kind {
        ValueKind::Choice(choices) => Some(choices.to_vec()),
        _ => None,
    };
    let Parameter { name, help: description, required, default, example, kind: value_kind, .. } =
        *parameter;
    ParameterInfo {
        name,
        description,
        kind,
        required,
        constant,
        default,
        example,
        minimum,
        maximum,
        choices,
        value_kind,
    }
}
