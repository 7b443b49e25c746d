//! Targets: the receivers of a rule's events, and their delivery settings.

use std::collections::BTreeMap;

use protocol::name;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Invalid, check_name, invalid, is_default};
use crate::delivery::Retry;
use crate::pattern::Dialect;
use crate::transform::edit::Edit;
use crate::transform::{self, Form, Transform, TransformError};

/// Parameters of one target.
pub const PARAMETERS_MAX: usize = 100;
/// Requests of one target that are on their way at a time.
pub const CONCURRENCY_MAX: u32 = 1024;
/// Events in one batch, and how long it may wait for them.
pub const BATCH_COUNT_MAX: usize = 10_000;
pub const BATCH_WINDOW_MS_MAX: u64 = 300_000;
/// A batch that may wait for longer gets a reader of its own.
const SHARED_WINDOW_MS_MAX: u64 = 1000;

/// Who gets the events of a rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Target {
    pub name: String,
    #[serde(rename = "type")]
    pub kind: Kind,
    /// What the target is told, each made from the event in its own way.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, Parameter>,
    /// Changes to the event, made before its parameters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edits: Vec<Edit>,
    /// Whose credentials are used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// The API destination that says where requests go, in the place of a URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: Order,
    /// It reads the bus by itself although it has no order: its backlog waits there.
    #[serde(default, skip_serializing_if = "is_default")]
    pub own_position: bool,
    #[serde(default)]
    pub retry: Retry,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batch: Option<Batch>,
    #[serde(default = "default_concurrency")]
    pub concurrency: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_per_second: Option<u32>,
    #[serde(default = "default_timeout_ms")]
    pub timeout_ms: u64,
    /// Whether events that cannot be delivered go to the dead letters of the bus.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub dead_letters: bool,
}

fn default_concurrency() -> u32 {
    32
}

fn default_timeout_ms() -> u64 {
    10_000
}

fn yes() -> bool {
    true
}

/// What kind of receiver a target is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Http,
    /// A topic, here or in another cluster.
    Rocketmq,
    /// Another bus of this cluster.
    Bus,
    File,
    Stdout,
}

impl Kind {
    /// The parameters it knows; one that ends with a dot begins the names of headers and the like.
    pub fn parameters(self) -> &'static [&'static str] {
        match self {
            Self::Http => {
                &["url", "method", "format", "body", "contentType", "header.", "query.", "path."]
            }
            Self::Rocketmq => {
                &["topic", "nameserver", "body", "tags", "keys", "group", "property."]
            }
            Self::Bus => &["bus", "body"],
            Self::File => &["path", "body"],
            Self::Stdout => &["body"],
        }
    }

    fn required(self) -> &'static [&'static str] {
        match self {
            Self::Http => &["url"],
            Self::Rocketmq => &["topic"],
            Self::Bus => &["bus"],
            Self::File => &["path"],
            Self::Stdout => &[],
        }
    }
}

/// In which order a target gets its events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    #[default]
    None,
    /// Events of the same key one after the other; one that fails holds up its key only.
    Key,
    /// All events of a queue of the bus one after the other.
    Queue,
}

/// How many events go in one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Batch {
    pub count: usize,
    #[serde(default = "default_batch_bytes")]
    pub bytes: usize,
    #[serde(default = "default_window_ms")]
    pub window_ms: u64,
}

fn default_batch_bytes() -> usize {
    1024 * 1024
}

fn default_window_ms() -> u64 {
    100
}

/// A parameter of a target: a constant, or made from each event.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, from = "Value")]
pub enum Parameter {
    Made(transform::Parameter),
    Constant(Value),
}

impl From<Value> for Parameter {
    fn from(value: Value) -> Self {
        Self::made(&value).and_then(Result::ok).map_or(Self::Constant(value), Self::Made)
    }
}

impl Parameter {
    /// Reads an object that names a form. Any other value is a constant.
    fn made(value: &Value) -> Option<serde_json::Result<transform::Parameter>> {
        value.get("form").or_else(|| value.get("Form"))?;
        Some(transform::Parameter::deserialize(value))
    }

    /// Why a constant cannot be what its author meant.
    fn mistake(&self, name: &str) -> Option<String> {
        let Self::Constant(value) = self else { return None };
        if let Some(Err(error)) = Self::made(value) {
            return Some(format!("{error}; `form`, `value` and `template` are strings"));
        }
        let text = &*value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        match name {
            "url" if !matches!(scheme.as_deref(), Some("http" | "https")) => {
                Some(format!("{value} does not begin with http:// or https://"))
            }
            "format" if !matches!(text, "binary" | "structured" | "data") => {
                Some(format!("binary, structured or data, not {value}"))
            }
            "method" if text.contains(|it: char| !it.is_ascii_graphic()) => {
                Some(format!("one word such as POST or PUT, not {value}"))
            }
            "topic" => check_target_topic(text).err(),
            "path" => check_file_name(text).err(),
            _ => None,
        }
    }

    /// How it is made from an event.
    pub fn transform(&self, dialect: Dialect) -> Result<Transform, TransformError> {
        match self {
            Self::Constant(Value::String(text)) => Ok(Transform::constant(text)),
            Self::Constant(value) => Ok(Transform::constant(&value.to_string())),
            Self::Made(made) if dialect == Dialect::Ferro => Transform::parse(made),
            Self::Made(made) => in_amazons_way(made),
        }
    }
}

/// Whether a target may send to this topic.
pub fn check_target_topic(topic: &str) -> Result<(), String> {
    name::check_topic(topic).map_err(|error| error.to_string())?;
    if !name::may_send_to(topic) || name::is_system_topic(topic) {
        return Err(format!("`{topic}` belongs to the system"));
    }
    Ok(())
}

/// Whether a target may write to a file of this name, which then lies in the folder for such files.
pub fn check_file_name(file: &str) -> Result<(), String> {
    let said = |why: &str| format!("`{file}` is no name of a file in `eventFileDirectory`: {why}");
    check_name("path", file).map_err(|invalid| said(&invalid.reason))?;
    if file.starts_with('.') { Err(said("it begins with a dot")) } else { Ok(()) }
}

/// The same with Amazon's paths and templates.
fn in_amazons_way(made: &transform::Parameter) -> Result<Transform, TransformError> {
    let value = made.value.as_deref().unwrap_or_default();
    match made.form {
        Form::Original => Ok(Transform::original(Dialect::Aws)),
        Form::JsonPath => Transform::path(value, Dialect::Aws),
        Form::Constant => Ok(Transform::constant(value)),
        Form::Template => {
            let paths =
                if value.is_empty() { Ok(BTreeMap::new()) } else { serde_json::from_str(value) };
            let paths = paths.map_err(|_| TransformError::Variables)?;
            let template = made.template.as_deref().unwrap_or_default();
            Transform::template(&paths, template, Dialect::Aws)
        }
    }
}

impl Target {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        check_name("name", &self.name)?;
        if self.config.len() > PARAMETERS_MAX {
            return invalid("config", format!("at most {PARAMETERS_MAX} parameters"));
        }
        let known = self.kind.parameters();
        for name in self.config.keys() {
            let fits = |known: &&str| match known.strip_suffix('.') {
                Some(_) => name.len() > known.len() && name.starts_with(*known),
                None => *known == name,
            };
            if !known.iter().any(fits) {
                let known = known.join(", ").replace('.', ".NAME");
                return invalid(format!("config.{name}"), format!("not known; there are {known}"));
            }
        }
        for name in self.kind.required() {
            if !self.config.contains_key(*name) && self.destination.is_none() {
                return invalid(format!("config.{name}"), "missing");
            }
        }
        if self.destination.is_some() && self.kind != Kind::Http {
            return invalid("destination", "only targets of the type `http` use one");
        }
        if self.destination.is_some() && self.config.contains_key("url") {
            return invalid("config.url", "the destination says it already");
        }
        if self.connection.is_some() && !matches!(self.kind, Kind::Http | Kind::Rocketmq) {
            return invalid(
                "connection",
                "only targets of the types `http` and `rocketmq` use one",
            );
        }
        if self.kind == Kind::Rocketmq
            && self.connection.is_some()
            && !self.config.contains_key("nameserver")
        {
            let reason = "is for a topic of another cluster: say which with `nameserver`";
            return invalid("connection", reason);
        }
        if !(1..=CONCURRENCY_MAX).contains(&self.concurrency) {
            return invalid("concurrency", format!("from 1 to {CONCURRENCY_MAX}"));
        }
        if !(1..=300_000).contains(&self.timeout_ms) {
            return invalid("timeoutMs", "from 1 to 300000");
        }
        if self.rate_per_second == Some(0) {
            return invalid("ratePerSecond", "at least 1; pause the rule to stop it");
        }
        if let Some(batch) = &self.batch {
            if self.order != Order::None {
                return invalid("batch", "events that are kept in order go one by one");
            }
            if !(1..=BATCH_COUNT_MAX).contains(&batch.count) {
                return invalid("batch.count", format!("from 1 to {BATCH_COUNT_MAX}"));
            }
            if batch.window_ms > BATCH_WINDOW_MS_MAX {
                return invalid("batch.windowMs", format!("at most {BATCH_WINDOW_MS_MAX}"));
            }
        }
        self.retry.check().or_else(|reason| invalid("retry", reason))
    }

    /// Whether this target needs a position of its own on the bus, since it may have to wait.
    pub fn waits(&self) -> bool {
        self.order != Order::None || self.own_position
    }

    /// Makes it ready to be stored in the place of another, or as a new one.
    pub fn succeed(&mut self, before: Option<&Self>) -> Result<(), Invalid> {
        // A backlog stays when an order goes, and events that wait for a batch would fill the window of all rules.
        let collects = self.batch.is_some_and(|batch| batch.window_ms > SHARED_WINDOW_MS_MAX);
        self.own_position |=
            self.order == Order::None && (collects || before.is_some_and(Self::waits));
        for (name, parameter) in &self.config {
            // What is stored already stays usable, so that its rule can still be paused or changed.
            if before.is_none_or(|before| before.config.get(name) != Some(parameter))
                && let Some(reason) = parameter.mistake(name)
            {
                return invalid(format!("config.{name}"), reason);
            }
        }
        Ok(())
    }
}
