//! The HTTP routes that generate code from the schemas of a bus or a topic.

use std::sync::Arc;

use api::Permission::On;
use api::{Action, Call, Caller, Error, Json, Kind, READ, Result};
use bindings::{Code, Language, TYPES_MAX};
use definitions::request::strict_body;
use events::event::Event;
use formats::{FormatKind, Framing};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use registry::{Formats, name};
use registry_api::{refused, require_subject};
use remoting::blocking::spawn_blocking;
use remoting::http::Method;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::Semaphore;

use super::handler::{Answer, Rows};
use crate::bridge::Bridge;
use crate::control::schemas::no_version;

/// One request generates code at a time, because large schemas need much memory and processor time.
static GENERATING: Semaphore = Semaphore::const_new(1);

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    rows.add(Method::POST, "/v1/buses/{bus}/code", "Generate types, a producer and a consumer from the schemas of a bus", On(Kind::Bus, READ), generate)
        .id("generateCode").reads().accepts::<CodeRequest>();
    rows.add(Method::POST, "/v1/topics/{topic}/code", "Generate types, a producer and a consumer from the schemas of a topic", On(Kind::Topic, &[Action::Pub, Action::Sub, Action::Get]), generate)
        .id("generateTopicCode").reads().accepts::<CodeRequest>();
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CodeRequest {
    language: Language,
    /// Event types that have a schema on the bus. The examples use the first one. For a topic, tags; none means all its messages.
    #[serde(default)]
    #[schemars(length(max = TYPES_MAX))]
    types: Vec<String>,
    /// The version of the schema, if there is only one type. The default is the newest version.
    version: Option<u32>,
    /// The name of the package, module or crate. The default is `events`.
    package: Option<String>,
    /// Whether the producer's messages on a topic get Confluent's prefix. Without a declared format, only Avro and Protobuf do.
    framing: Option<Framing>,
    /// The Protobuf message of a topic's bodies. The default is that of a declared format, or the first.
    message: Option<String>,
}

async fn generate(bridge: Arc<Bridge>, Call { request, caller, .. }: Call) -> Answer<Code> {
    let wanted: CodeRequest = strict_body(&request)?;
    if wanted.types.len() > TYPES_MAX {
        return Err(Error::invalid(bindings::Error::TypeCount(wanted.types.len()).to_string()));
    }
    if wanted.version.is_some() && wanted.types.len() > 1 {
        return Err(Error::invalid(
            "`version` applies to one event type; omit it, or name only one type",
        ));
    }
    let bus = Some(request.param("bus"))
        .filter(|it| !it.is_empty())
        .map(|it| bridge.definitions.bus(it))
        .transpose()?;
    if bus.is_some() && (wanted.framing.is_some() || wanted.message.is_some()) {
        return Err(Error::invalid("`framing` and `message` apply only to the code for a topic"));
    }
    let topic = bus.as_ref().map_or_else(|| request.param("topic"), |it| it.topic()).to_owned();
    let permit = GENERATING.acquire().await.expect("the semaphore is never closed");
    let generated = spawn_blocking(move || {
        let _permit = permit;
        let mut events = Vec::new();
        let mut notes = Vec::new();
        let whole = (wanted.types.is_empty() && bus.is_none()).then_some(None);
        for kind in wanted.types.iter().map(|it| Some(it.as_str())).chain(whole) {
            events.push(match bus.as_ref().zip(kind) {
                Some((bus, kind)) => event(&bridge, &bus.name, kind, wanted.version)?,
                None => message(
                    &bridge.definitions.formats(),
                    &caller,
                    (&topic, kind),
                    &wanted,
                    &mut notes,
                )?,
            });
        }
        let request = bindings::Request {
            language: wanted.language,
            events,
            package: wanted.package.unwrap_or_else(|| "events".to_owned()),
            topic,
            bus: bus.map(|it| it.name).unwrap_or_default(),
        };
        let code =
            bindings::generate(&request).map_err(|error| Error::invalid(error.to_string()))?;
        Ok(Json(Code { notes, ..code }))
    });
    generated.await.map_err(|error| Error::internal(error.to_string()))?
}

fn event(bridge: &Bridge, bus: &str, kind: &str, version: Option<u32>) -> Result<bindings::Event> {
    let schema = bridge.control.schema(bus, kind)?;
    let registry = bridge.definitions.registry();
    if registry.subject(&name::of_type(bus, kind)).and_then(|it| registry.format_of(it))
        != Some(FormatKind::Json)
    {
        return Err(Error::invalid(format!(
            "`{kind}` has an Avro or Protobuf schema, but the code for a bus publishes JSON; generate the code for the topic of the bus"
        )));
    }
    let name = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
    let version = schema.version(&name).cloned().ok_or_else(|| no_version(kind, &name))?;
    Ok(bindings::Event {
        kind: schema.kind,
        tag: Event::new("", "", kind).tag().into_owned(),
        description: schema.description,
        version: version.version,
        id: version.id,
        schema: version.schema.rounded,
        query: None,
    })
}

/// The messages of a topic that have one tag, or all of them. The code exchanges JSON, which the proxy converts.
fn message(
    formats: &Formats,
    caller: &Caller,
    (topic, tag): (&str, Option<&str>),
    wanted: &CodeRequest,
    notes: &mut Vec<String>,
) -> Result<bindings::Event> {
    if tag.is_some_and(|it| ["", "*"].contains(&it) || it.contains('|') || it.trim() != it) {
        return Err(Error::invalid(
            "a tag cannot be empty or `*`, contain `|`, or have a space at an end; name no tag for all messages",
        ));
    }
    let registry = formats.registry();
    let kind = tag.unwrap_or(topic);
    let subject = formats.subject_of(topic, tag).ok_or_else(|| {
        Error::not_found(format!(
            "`{kind}` has no schema; create the subject `{}`, or name a tag that has a schema",
            name::of_topic(topic)
        ))
    })?;
    require_subject(registry, caller, &subject.name)?;
    let version =
        subject.live().rfind(|it| wanted.version.is_none_or(|number| it.version == number));
    let version =
        version.ok_or_else(|| no_version(kind, &wanted.version.unwrap_or_default().to_string()))?;
    let codec = registry.codec_of(version).map_err(refused)?;
    let message = wanted.message.as_deref().or_else(|| formats.message_of(topic, tag));
    let is_binary = codec.kind() != FormatKind::Json;
    let declared = formats.format_of(topic, tag).map(|it| it.framing.unwrap_or_default());
    let has_prefix = match wanted.framing.or(declared) {
        Some(Framing::Auto) => {
            return Err(Error::invalid(
                "the declared format does not say whether bodies have a prefix; set `framing` (--framing) to `none` or `confluent`",
            ));
        }
        Some(framing) => framing == Framing::Confluent,
        None => is_binary,
    };
    let mut query = format!("schemaId={}&prefix={has_prefix}", version.id);
    for (name, value) in [("tag", tag), ("message", message)] {
        query.extend(
            value.map(|it| format!("&{name}={}", utf8_percent_encode(it, NON_ALPHANUMERIC))),
        );
    }
    let format = if is_binary { format!("{:?}", codec.kind()) } else { "JSON".to_owned() };
    let note = format!(
        "The producer of `{kind}` sends JSON to a proxy, which stores it as {format} {} Confluent's prefix, by version {} of `{}`.",
        if has_prefix { "with" } else { "without" },
        version.version,
        subject.name
    );
    let description = format!("{}\n{note}", subject.description);
    notes.push(note);
    Ok(bindings::Event {
        kind: kind.to_owned(),
        tag: tag.unwrap_or_default().to_owned(),
        description,
        version: version.version,
        id: String::new(),
        schema: codec.json_schema(message)?.rounded,
        query: Some(query),
    })
}
