//! The part of Confluent's schema registry API that JSON Schema serialisers use. Its subjects are the schemas of a bus.

use std::sync::Arc;

use api::Permission::On;
use api::{Effect, Error, Kind, Result, UPDATE};
use events::schema::{
    Checker, Compatibility, Fault, Saving, Schema, Version, exact_id, id, incompatibilities,
};
use json::Exact;
use remoting::http::{Method, Reply, Request, StatusCode};
use serde_json::{Value, json};

use super::handler::{Rows, body};
use super::needs::{self, LOOK_UP_SCHEMA};
use crate::bridge::Bridge;
use crate::control::schemas::no_version;
use crate::plan::keys::decode_part;

const PATH: &str = "/v1/registry/{bus}/{*path}";

pub(super) fn routes(rows: &mut Rows) {
    let summary = "Confluent's schema registry";
    for (method, any) in
        [(Method::GET, LOOK_UP_SCHEMA), (Method::PUT, UPDATE), (Method::DELETE, UPDATE)]
    {
        rows.add(method, PATH, summary, On(Kind::Bus, any), serve).undocumented();
    }
    rows.add(Method::POST, PATH, summary, needs::registry_post(), serve).undocumented().effect_by(
        |request| if needs::is_schema_lookup(request) { Effect::Read } else { Effect::Change },
    );
}

/// An error response with one of Confluent's error codes.
struct Refusal {
    code: u16,
    message: String,
}

const NO_SUBJECT: u16 = 40401;
const NO_VERSION: u16 = 40402;
const NO_SCHEMA: u16 = 40403;
const INVALID: u16 = 42201;

impl From<Error> for Refusal {
    fn from(Error { status, message, .. }: Error) -> Self {
        let code = match status {
            StatusCode::NOT_FOUND => NO_SUBJECT,
            StatusCode::BAD_REQUEST => INVALID,
            StatusCode::CONFLICT => 409,
            _ => 50001,
        };
        Self { code, message }
    }
}

fn refuse(code: u16, message: impl Into<String>) -> Refusal {
    Refusal { code, message: message.into() }
}

async fn serve(bridge: Arc<Bridge>, request: Request) -> Result<Reply> {
    let (status, answer) = match answer(&bridge, &request).await {
        Ok(answer) => (StatusCode::OK, answer),
        Err(Refusal { code, message }) => {
            // The first three digits of an error code are the HTTP status.
            let status = if code < 1000 { code } else { code / 100 };
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, json!({"error_code": code, "message": message}))
        }
    };
    let kind = "application/vnd.schemaregistry.v1+json";
    Ok(Reply::new(status, kind, answer.to_string()))
}

async fn answer(bridge: &Arc<Bridge>, request: &Request) -> Result<Value, Refusal> {
    let (control, bus) = (&bridge.control, request.param("bus"));
    // Split the raw path before decoding, because a subject may contain encoded slashes.
    let path = request.path.splitn(5, '/').nth(4).unwrap_or_default();
    let parts: Vec<String> = path.trim_end_matches('/').split('/').map(decode_part).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    match (request.method.as_str(), &parts[..]) {
        ("GET", ["schemas", "types"]) => Ok(json!(["JSON"])),
        ("GET", ["schemas", "ids", number]) => {
            let found = control.schema_with_id(bus, |id| numeric_id(id).to_string() == *number)?;
            let missing = || refuse(NO_SCHEMA, format!("there is no schema with the id {number}"));
            let (_, schema) = found.ok_or_else(missing)?;
            Ok(json!({"schemaType": "JSON", "schema": schema.to_string()}))
        }
        ("GET", ["subjects"]) => {
            Ok(control.schemas(bus)?.into_iter().map(|schema| schema.kind).collect())
        }
        ("GET", ["subjects", subject, "versions"]) => {
            let schema = control.schema(bus, subject)?;
            Ok(schema.versions.iter().map(|version| version.version).collect())
        }
        ("GET", ["subjects", subject, "versions", version]) => {
            let schema = control.schema(bus, subject)?;
            let missing = || refuse(NO_VERSION, no_version(subject, version).message);
            let found = schema.version(version).ok_or_else(missing)?;
            Ok(shown(&schema, found))
        }
        ("POST", ["subjects", subject]) => {
            let (schema, sent) = (control.schema(bus, subject)?, submitted_schema(request)?);
            let with_id = |id: String| schema.versions.iter().rfind(|version| version.id == id);
            // Older releases rounded a schema before they computed its id.
            let found = with_id(exact_id(&sent)).or_else(|| with_id(id(&sent)));
            let missing = || {
                refuse(
                    NO_SCHEMA,
                    format!("the subject `{subject}` has no version with this schema"),
                )
            };
            Ok(shown(&schema, found.ok_or_else(missing)?))
        }
        ("POST", ["subjects", subject, "versions"]) => {
            register(bridge, bus, subject, request).await
        }
        ("DELETE", ["subjects", subject]) => {
            let schema = control.schema(bus, subject)?;
            control.delete_schema(bus, subject).await?;
            Ok(schema.versions.iter().map(|version| version.version).collect())
        }
        ("POST", ["compatibility", "subjects", subject, "versions", version]) => {
            let schema = control.schema(bus, subject)?;
            let missing = || refuse(NO_VERSION, no_version(subject, version).message);
            let old = &schema.version(version).ok_or_else(missing)?.schema;
            let new = submitted_schema(request)?;
            Checker::new(&new).map_err(|invalid| refuse(INVALID, invalid.to_string()))?;
            Ok(verdict(&incompatibilities(schema.compatibility, old, &new)))
        }
        ("POST", ["compatibility", "subjects", subject, "versions"]) => {
            control.schema(bus, subject)?;
            let saving = saving(bus, subject, Some(submitted_schema(request)?));
            Ok(verdict(&control.check_schema(&saving).await?.faults))
        }
        ("GET", ["config"]) => Ok(json!({"compatibilityLevel": level(Compatibility::default())})),
        ("GET", ["config", subject]) => {
            let schema = control.schema(bus, subject)?;
            Ok(json!({"compatibilityLevel": level(schema.compatibility)}))
        }
        ("PUT", ["config", subject]) => configure(bridge, bus, subject, request).await,
        (method, _) => Err(refuse(404, format!("{method} /{path} is not supported"))),
    }
}

/// Sets the compatibility level of a subject.
async fn configure(
    bridge: &Arc<Bridge>,
    bus: &str,
    subject: &str,
    request: &Request,
) -> Result<Value, Refusal> {
    let config: Value = body(request)?;
    let wanted = config["compatibility"].as_str().unwrap_or_default().to_lowercase();
    let compatibility = serde_json::from_value(wanted.into()).map_err(|_| {
        refuse(42203, "`compatibility` must be NONE, BACKWARD, FORWARD or FULL; the last three may end in _TRANSITIVE")
    })?;
    let saving = Saving { compatibility: Some(compatibility), ..saving(bus, subject, None) };
    bridge.control.save_schema(&saving).await?;
    Ok(json!({"compatibility": level(compatibility)}))
}

fn verdict(faults: &[Fault]) -> Value {
    let messages: Vec<String> = faults.iter().map(Fault::to_string).collect();
    json!({"is_compatible": faults.is_empty(), "messages": messages})
}

/// Registers a schema as a new version, unless an identical version exists.
async fn register(
    bridge: &Arc<Bridge>,
    bus: &str,
    subject: &str,
    request: &Request,
) -> Result<Value, Refusal> {
    let schema = submitted_schema(request)?;
    let wanted = exact_id(&schema);
    let other = |known: &str| known != wanted && numeric_id(known) == numeric_id(&wanted);
    if bridge.control.schema_with_id(bus, other)?.is_some() {
        let message = "the id computed for this schema collides with the id of another schema on this bus; edit the schema's \
         description to get a different id";
        return Err(refuse(409, message));
    }
    let known = bridge.control.schema(bus, subject).ok();
    if known.is_none_or(|known| known.versions.iter().all(|version| version.id != wanted)) {
        bridge.control.save_schema(&saving(bus, subject, Some(schema))).await?;
    }
    Ok(json!({"id": numeric_id(&wanted)}))
}

fn saving(bus: &str, subject: &str, schema: Option<Exact>) -> Saving {
    Saving { bus: bus.to_owned(), kind: subject.to_owned(), schema, ..Saving::default() }
}

/// Parses the schema in a request, which is sent as a JSON string.
fn submitted_schema(request: &Request) -> Result<Exact, Refusal> {
    let sent: Value = body(request)?;
    let kind = sent["schemaType"].as_str().unwrap_or("AVRO");
    if kind != "JSON" {
        return Err(refuse(INVALID, format!("`schemaType` must be JSON, not {kind}")));
    }
    let text = sent["schema"].as_str().unwrap_or_default();
    Exact::parse(text.as_bytes())
        .map_err(|error| refuse(INVALID, format!("`schema` is not valid JSON: {error}")))
}

fn shown(schema: &Schema, version: &Version) -> Value {
    json!({"subject": schema.kind, "version": version.version, "id": numeric_id(&version.id),
        "schemaType": "JSON", "schema": version.schema.to_string()})
}

fn level(compatibility: Compatibility) -> String {
    compatibility.name().to_uppercase()
}

/// The numeric schema id that serialisers write before each payload: 31 bits of the schema's hash.
fn numeric_id(id: &str) -> u32 {
    let digits = id.get(..8).unwrap_or_default();
    u32::from_str_radix(digits, 16).unwrap_or_default() & 0x7fff_ffff
}
