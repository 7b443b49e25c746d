//! The parts that exports in both formats have: schemas, the documentation of types and channels, and teams.

use std::collections::BTreeMap;

use catalog::Channel;
use catalog::declaration::State;
use catalog::view::{ChannelEntry, FormatKind};
use events::schema::Compatibility;
use serde_json::{Map, Value, json};

use super::selection::Selection;
use crate::error::{Budget, Result};
use crate::names::{AVRO, PROTOBUF, SEPARATOR};
use crate::notes::{Kind, Notes};
use crate::print::compact;
use crate::schema::bundle::Target;
use crate::schema::stored;
use crate::tree::{self, misleads_tools, without_empty};

/// The catalogue has no versions of services and channels, but both formats require one.
pub(super) const VERSION: &str = "1.0.0";
const LATER_DRAFT: &str = "application/schema+json;version=2020-12";

/// The settings of an existing topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSettings {
    /// The queues on each broker.
    pub queues: u32,
    /// Such as `normal` or `fifo`.
    pub message_type: String,
    /// The Kafka name, if it differs from the stored name.
    pub kafka_name: Option<String>,
}

/// Collects `components/schemas`.
#[derive(Default)]
pub(super) struct Schemas {
    pub(super) all: Map<String, Value>,
    pub(super) notes: Notes,
    budget: Budget,
}

/// A type in the terms that both formats have.
#[derive(Default)]
pub(super) struct Described<'c> {
    pub(super) summary: &'c str,
    pub(super) description: &'c str,
    /// True or null.
    pub(super) deprecated: Value,
    /// The content type, if the type has a binary format.
    pub(super) binary: Option<&'static str>,
    /// A reference or null.
    pub(super) schema: Value,
    pub(super) examples: Vec<(&'c str, Value)>,
    /// The value of `x-ferromq`.
    pub(super) extension: Value,
}

impl Schemas {
    pub(super) fn describe<'c>(
        &mut self,
        (channel, parent): (&Channel, &'c ChannelEntry),
        name: &str,
        key: &str,
        target: Target,
    ) -> Result<Described<'c>> {
        let mut out = Described::default();
        let entry = parent.types.get(name);
        let name = format!("{channel}/{name}");
        let own = entry.and_then(|it| it.declaration.as_ref()?.format.as_ref());
        if let Some(format) = own.or_else(|| parent.declaration.as_ref()?.format.as_ref()) {
            let content_type = if format.protobuf.is_some() { PROTOBUF } else { AVRO };
            self.notes.add(Kind::BinaryFormat, content_type, &name);
            out.binary = Some(content_type);
        }
        let Some(entry) = entry else { return Ok(out) };
        let encoding =
            entry.subject.as_ref().map(|it| it.encoding).filter(|it| *it != FormatKind::Json);
        out.binary = out
            .binary
            .or_else(|| encoding.map(|it| if it == FormatKind::Avro { AVRO } else { PROTOBUF }));
        if let Some(it) = &entry.declaration {
            (out.summary, out.description) = (&it.summary, &it.description);
            out.deprecated = (it.state == State::Deprecated).then_some(true).into();
            out.extension = json!({
                "owner": it.owner, "state": (it.state == State::Draft).then_some(it.state),
                "successor": it.successor, "sunset": it.sunset, "labels": labels(&it.labels),
            });
            let parsed = it.examples.iter().map(|it| {
                let data = tree::exact(it.data.get()).filter(|it| !misleads_tools(it))?;
                Some((it.name.as_str(), data))
            });
            match parsed.collect() {
                Some(all) => out.examples = all,
                None => {
                    let as_text = it.examples.iter().map(|it| {
                        let text = tree::exact(it.data.get()).map(|it| compact(&it));
                        json!({"name": it.name, "json": text.as_deref().unwrap_or_else(|| it.data.get())})
                    });
                    out.extension["examples"] = as_text.collect();
                }
            }
            let examples = out.examples.iter().map(|it| tree::bytes(&it.1)).sum::<usize>();
            let texts = it.summary.len() + it.description.len() + tree::bytes(&out.extension);
            self.budget.spend(examples + texts, &name)?;
        }
        if let Some((schema, newest)) =
            entry.schema.as_ref().and_then(|it| Some((it, it.newest()?)))
        {
            self.add(&name, key, &newest.schema.marked(), target)?;
            out.schema = json!({"$ref": format!("#/components/schemas/{key}")});
            if schema.compatibility != Compatibility::default() {
                out.extension["compatibility"] = schema.compatibility.name().into();
            }
        }
        out.extension = without_empty(out.extension.take());
        Ok(out)
    }

    /// Adds a schema under `key`, and its definitions beside it, because references start at the root of the document.
    fn add(&mut self, name: &str, key: &str, schema: &Value, target: Target) -> Result<()> {
        let bundle = stored::normalize(name, schema, &self.budget, &mut self.notes)?;
        let key_of = |part: &str| match part {
            "" => key.to_owned(),
            _ => format!("{key}{SEPARATOR}{part}"),
        };
        let reference = |part: &str| format!("#/components/schemas/{}", key_of(part));
        match bundle.convert(target, &reference) {
            Ok(all) => self.all.extend(all.into_iter().map(|(part, it)| (key_of(&part), it))),
            Err(keyword) => {
                self.notes.add(Kind::LaterDraft, keyword, &name);
                // Here the definitions stay inside: the AsyncAPI parser overflows its stack if schemas that each have
                // a `schemaFormat` refer to one another.
                let inner = |part: &str| match part {
                    "" => format!("{}/schema", reference("")),
                    _ => format!("{}/schema/$defs/{}", reference(""), key_of(part)),
                };
                let mut all = bundle.convert(Target::Draft2020, &inner).unwrap_or_default();
                let mut root = all.remove("").unwrap_or_default();
                for (part, it) in all {
                    root["$defs"][key_of(&part)] = it;
                }
                self.all
                    .insert(key.to_owned(), json!({"schemaFormat": LATER_DRAFT, "schema": root}));
            }
        }
        Ok(())
    }
}

/// Labels are a list, because a label may be named `$ref`.
fn labels(labels: &BTreeMap<String, String>) -> Value {
    labels.iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
}

/// The description of a channel, and its value of `x-ferromq`.
pub(super) fn channel(entry: &ChannelEntry) -> (&str, Value) {
    let Some(it) = &entry.declaration else { return ("", Value::Null) };
    (&it.description, without_empty(json!({"owner": it.owner, "labels": labels(&it.labels)})))
}

pub(super) fn teams(selection: &Selection<'_>) -> Value {
    let teams = selection.teams().into_iter();
    teams.map(|it| without_empty(json!({"name": it.name, "contact": it.contact}))).collect()
}

/// The attributes of a CloudEvent apart from its type, each with a prefix.
pub(super) fn attributes(prefix: &str) -> Map<String, Value> {
    let text = |description: &str| json!({"type": "string", "description": description});
    let all = [
        ("specversion", json!({"type": "string", "const": "1.0"})),
        ("id", text("Identifies the event among those of its source.")),
        ("source", text("The sender of the event.")),
        ("subject", text("The object that the event is about.")),
        ("time", text("The time of the event, in RFC 3339.")),
    ];
    all.into_iter().map(|(name, schema)| (format!("{prefix}{name}"), schema)).collect()
}
