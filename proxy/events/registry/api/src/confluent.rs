//! Confluent's schema registry API, for the whole registry and for the event types of one bus.

mod changes;
mod lookups;
mod session;

use std::sync::Arc;

use api::{Call, Effect, Error, Permission, Result, Routes};
use definitions::keys::decode_part;
use registry::name::GLOBAL;
use remoting::http::{Method, Reply, Request, StatusCode};
use serde_json::{Value, json};

use crate::subjects::Subjects;
use changes::Setting;
use session::{Refusal, Session, refuse};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// A client whose URL has no path sends its requests here. No other route of the proxy begins with
/// one of these segments.
const ROOT_PATHS: [&str; 12] = [
    "/associations",
    "/associations/{*path}",
    "/compatibility/{*path}",
    "/config",
    "/config/{*path}",
    "/contexts",
    "/mode",
    "/mode/{*path}",
    "/schemas",
    "/schemas/{*path}",
    "/subjects",
    "/subjects/{*path}",
];

pub(crate) fn routes(rows: &mut Routes<Subjects>) {
    let summary = "Confluent's schema registry";
    // The handler checks the permission, because the owner of a subject is stored with it.
    let permission = || Permission::computed("depends on the subject", |_| Some(Vec::new()));
    for path in ["/v1/schema-registry", "/v1/schema-registry/"] {
        rows.get(path, summary, permission(), serve).undocumented().amend_refusals(add_error_code);
    }

    let paths = ["/v1/schema-registry/{*path}", "/v1/registry/{bus}/{*path}"];
    for path in paths.into_iter().chain(ROOT_PATHS) {
        for method in [Method::GET, Method::PUT, Method::DELETE] {
            rows.add(Some(method), path, summary, permission(), serve)
                .accepts::<Value>()
                .undocumented()
                .amend_refusals(add_error_code);
        }
        rows.post(path, summary, permission(), serve)
            .accepts::<Value>()
            .undocumented()
            .amend_refusals(add_error_code)
            .effect_by(|request| match &segments(request)[..] {
                [first, _, _] if first == "subjects" => Effect::Change,
                _ => Effect::Read,
            });
    }
}

/// Confluent's clients show only these two fields of an error, such as that for a wrong password.
fn add_error_code(error: &mut Error) {
    error.fields.insert("error_code".to_owned(), error.status.as_u16().into());
    error.fields.insert("message".to_owned(), error.message.as_str().into());
}

/// The path is split before it is decoded, because a subject may contain encoded slashes.
fn segments(request: &Request) -> Vec<String> {
    let skipped = match request.param("bus") {
        _ if !request.path.starts_with("/v1/") => 0,
        "" => 2,
        _ => 3,
    };
    request.path.split('/').filter(|it| !it.is_empty()).skip(skipped).map(decode_part).collect()
}

async fn serve(subjects: Arc<Subjects>, call: Call) -> Result<Reply> {
    let session = Session { subjects: &subjects, call: &call };
    let refusal = match Box::pin(answer(session)).await {
        // The text of a schema is sent as it is.
        Ok(Value::String(text)) => return Ok(Reply::new(StatusCode::OK, MEDIA_TYPE, text)),
        Ok(answer) => return Ok(Reply::new(StatusCode::OK, MEDIA_TYPE, answer.to_string())),
        // Clients do not ask again for a schema that does not exist.
        Err(it) if it.code / 100 == 404 && !subjects.definitions.is_current() => {
            refuse(50001, "the proxy cannot read the registry from the brokers; try again later")
        }
        Err(it) => it,
    };
    // The first three digits of an error code are the HTTP status.
    let Refusal { code, message } = refusal;
    let status = StatusCode::from_u16(if code < 1000 { code } else { code / 100 });
    let body = json!({"error_code": code, "message": message}).to_string();
    Ok(Reply::new(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), MEDIA_TYPE, body))
}

async fn answer(session: Session<'_>) -> Result<Value, Refusal> {
    let request = &session.call.request;
    session.subjects.definitions.require_registry()?;
    // Serializers register known schemas with POST, which must work while the brokers are unreachable.
    if [Method::PUT, Method::DELETE].contains(&request.method) {
        session.subjects.definitions.require_current().await?;
    }
    if let Some(bus) = session.bus() {
        session.subjects.definitions.bus(bus)?;
    }
    let parts = segments(request);
    let name = |given: &str| session.name(given);
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    match (request.method.as_str(), &parts[..]) {
        ("GET", []) => Ok(json!({})),
        ("GET", ["contexts"]) => Ok(json!(["."])),
        ("GET", ["schemas"]) => lookups::schemas(session),
        ("GET", ["schemas", "types"]) => Ok(json!(["JSON", "PROTOBUF", "AVRO"])),
        ("GET", ["schemas", "ids", id]) => lookups::by_id(session, id),
        ("GET", ["schemas", "ids", id, "schema"]) => {
            Ok(lookups::by_id(session, id)?["schema"].take())
        }
        ("GET", ["schemas", "ids", id, list @ ("subjects" | "versions")]) => {
            lookups::users(session, id, *list == "versions")
        }
        ("GET", ["subjects"]) => lookups::subjects(session),
        ("GET", ["subjects", it, "versions"]) => lookups::versions(session, &name(it)),
        ("GET", ["subjects", it, "versions", number]) => {
            lookups::version(session, &name(it), number)
        }
        ("GET", ["subjects", it, "versions", number, "schema"]) => {
            Ok(lookups::version(session, &name(it), number)?["schema"].take())
        }
        ("GET", ["subjects", it, "versions", number, "referencedby"]) => {
            lookups::referrers(session, &name(it), number)
        }
        ("GET", ["subjects", it, "metadata"]) => lookups::by_metadata(session, &name(it)),
        ("POST", ["subjects", it]) => lookups::by_schema(session, &name(it)).await,
        ("POST", ["subjects", it, "versions"]) => changes::register(session, &name(it)).await,
        ("DELETE", ["subjects", it]) => changes::delete(session, &name(it), None).await,
        ("DELETE", ["subjects", it, "versions", number]) => {
            changes::delete(session, &name(it), Some(number)).await
        }
        ("POST", ["compatibility", "subjects", it, "versions", number @ ..])
            if number.len() < 2 =>
        {
            lookups::compatibility(session, name(it), number.first().copied()).await
        }
        (method @ ("GET" | "PUT" | "DELETE"), [kind @ ("config" | "mode"), subject @ ..])
            if subject.len() < 2 =>
        {
            let setting = if *kind == "mode" { Setting::Mode } else { Setting::Compatibility };
            let name = subject.first().map_or_else(|| GLOBAL.to_owned(), |it| name(it));
            match method {
                "GET" => changes::setting(session, setting, &name),
                "PUT" => changes::set(session, setting, &name).await,
                _ => changes::reset(session, setting, &name).await,
            }
        }
        (method, _) => Err(refuse(404, format!("{method} /{} is not supported", parts.join("/")))),
    }
}
