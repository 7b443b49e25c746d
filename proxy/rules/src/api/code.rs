//! The HTTP route that generates code from the schemas of a bus.

use std::sync::Arc;

use api::Permission::On;
use api::{Error, Json, Kind, READ, Result};
use bindings::{Code, Language, TYPES_MAX};
use events::event::Event;
use remoting::blocking::spawn_blocking;
use remoting::http::{Method, Request};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::Semaphore;

use super::handler::{Answer, Rows, body};
use crate::bridge::Bridge;
use crate::control::schemas::no_version;

/// One request generates code at a time, because large schemas need much memory and processor time.
static GENERATING: Semaphore = Semaphore::const_new(1);

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    rows.add(Method::POST, "/v1/buses/{bus}/code", "Generate types, a producer and a consumer from the schemas of a bus", On(Kind::Bus, READ), generate)
        .id("generateCode").reads().accepts::<CodeRequest>();
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CodeRequest {
    language: Language,
    /// Event types that have a schema on the bus. The examples use the first one.
    #[schemars(length(min = 1, max = TYPES_MAX))]
    types: Vec<String>,
    /// The version of the schema, if there is only one type. The default is the newest version.
    version: Option<u32>,
    /// The name of the package, module or crate. The default is `events`.
    package: Option<String>,
}

async fn generate(bridge: Arc<Bridge>, request: Request) -> Answer<Code> {
    let wanted: CodeRequest = body(&request)?;
    if wanted.types.len() > TYPES_MAX {
        return Err(Error::invalid(bindings::Error::TypeCount(wanted.types.len()).to_string()));
    }
    if wanted.version.is_some() && wanted.types.len() > 1 {
        return Err(Error::invalid(
            "`version` applies to one event type; omit it, or name only one type",
        ));
    }
    let bus = bridge.configuration.bus(request.param("bus"))?;
    let permit = GENERATING.acquire().await.expect("the semaphore is never closed");
    let generated = spawn_blocking(move || {
        let _permit = permit;
        let events =
            wanted.types.iter().map(|kind| event(&bridge, &bus.name, kind, wanted.version));
        let request = bindings::Request {
            language: wanted.language,
            events: events.collect::<Result<_, _>>()?,
            package: wanted.package.unwrap_or_else(|| "events".to_owned()),
            topic: bus.topic().to_owned(),
            bus: bus.name,
        };
        bindings::generate(&request).map(Json).map_err(|error| Error::invalid(error.to_string()))
    });
    generated.await.map_err(|error| Error::internal(error.to_string()))?
}

fn event(bridge: &Bridge, bus: &str, kind: &str, version: Option<u32>) -> Result<bindings::Event> {
    let schema = bridge.control.schema(bus, kind)?;
    let name = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
    let version = schema.version(&name).cloned().ok_or_else(|| no_version(kind, &name))?;
    Ok(bindings::Event {
        kind: schema.kind,
        tag: Event::new("", "", kind).tag().into_owned(),
        description: schema.description,
        version: version.version,
        id: version.id,
        schema: version.schema.rounded,
    })
}
