//! Generates the OpenAPI document from the route table.

use std::collections::BTreeSet;
use std::sync::Arc;

use remoting::http::Method;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::error::Error;
use crate::permission::Permission;
use crate::query::DRY_RUN;
use crate::route::{Content, Effect, JSON, Route};

const SCHEMAS: &str = "#/components/schemas/";

/// The methods under which a route for any method is listed.
const ANY_METHOD: [Method; 5] =
    [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];

/// A type has different schemas in requests and in answers: a field with a default is optional only in requests.
struct Generators {
    requests: SchemaGenerator,
    answers: SchemaGenerator,
}

pub(crate) fn document(routes: &[Arc<Route>]) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut generators = Generators {
        requests: settings.clone().for_deserialize().into_generator(),
        answers: settings.for_serialize().into_generator(),
    };
    let error = content(&[Content::of::<Error>(JSON)], &mut generators.answers);
    let mut paths = json!({});
    for route in routes.iter().filter(|route| route.is_documented) {
        for method in route.method.as_ref().map_or(&ANY_METHOD[..], std::slice::from_ref) {
            paths[route.path.replace("{*", "{")][method.as_str().to_lowercase()] =
                operation(route, method, &mut generators);
        }
    }
    let schemas = merged_schemas(generators, &mut paths);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "FerroMQ",
            "version": "1",
            "description": "Manages a FerroMQ cluster, and publishes and receives messages and events.",
        },
        "servers": [{"url": ".."}],
        "security": [{"basic": []}, {"bearer": []}, {}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "responses": {"Error": {"description": "The request failed.", "content": error}},
            "securitySchemes": {"basic": {
                "type": "http",
                "scheme": "basic",
                "description": "The access key and the secret key of a user, if access control is enabled.",
            }, "bearer": {
                "type": "http",
                "scheme": "bearer",
                "description": "A JSON Web Token of the identity provider, if single sign-on is enabled.",
            }},
        },
    })
}

fn operation(route: &Route, method: &Method, generators: &mut Generators) -> Value {
    let parameters = parameters(route);
    let names: Vec<&str> = parameters.iter().filter_map(|it| it["name"].as_str()).collect();
    let mut responses = json!({"default": {"$ref": "#/components/responses/Error"}});
    for (status, answer) in &route.answers {
        let response = &mut responses[status.as_str()];
        response["description"] = status.canonical_reason().unwrap_or_default().into();
        if let Some(answer) = answer {
            response["content"] = content(std::slice::from_ref(answer), &mut generators.answers);
        }
    }
    let mut operation = json!({
        "operationId": operation_id(route, method),
        "summary": route.summary,
        "tags": [route.path.split('/').nth(2)],
        "responses": responses,
        "x-permission": route.permission.describe(&names),
        "x-effect": match route.effect {
            Effect::Read => "read",
            Effect::Messages => "messages",
            Effect::Change => "change",
        },
    });
    if matches!(route.permission, Permission::Public) {
        operation["security"] = json!([]);
    }
    if !route.bodies.is_empty() && method != Method::GET {
        let content = content(&route.bodies, &mut generators.requests);
        operation["requestBody"] = json!({ "content": content });
    }
    if !parameters.is_empty() {
        operation["parameters"] = parameters.into();
    }
    operation
}

/// `GET /v1/topics/{topic}/lite-topics` becomes `getTopicsTopicLiteTopics`.
fn operation_id(route: &Route, method: &Method) -> String {
    let method = method.as_str().to_lowercase();
    let is_one = route.method.is_some();
    let named = match route.id {
        Some(id) if is_one => return id.to_owned(),
        Some(id) => id,
        None => route.path.trim_start_matches("/v1"),
    };
    let words = named.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.fold(method, |id, word| format!("{id}{}{}", word[..1].to_uppercase(), &word[1..]))
}

fn parameters(route: &Route) -> Vec<Value> {
    let text = json!({"type": "string"});
    let names = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path = |name: &str| json!({"name": name.trim_start_matches('*'), "in": "path", "required": true, "schema": text});
    let mut all: Vec<Value> = names.map(in_path).collect();
    for parameter in route.parameters() {
        let mut one = json!({"name": parameter.name, "in": "query", "schema": parameter.schema});
        if parameter.is_required {
            one["required"] = true.into();
        }
        if let Some(description) = &parameter.description {
            one["description"] = description.clone();
        }
        all.push(one);
    }
    if route.has_dry_run() && all.iter().all(|known| known["name"] != DRY_RUN) {
        let description = "Report the effect of the change without making it.";
        all.push(json!({"name": DRY_RUN, "in": "query", "schema": {"type": "boolean"}, "description": description}));
    }
    for (name, description) in &route.headers {
        all.push(json!({"name": name, "in": "header", "schema": text, "description": description}));
    }
    all
}

fn content(all: &[Content], generator: &mut SchemaGenerator) -> Value {
    let one = |it: &Content| (it.media_type.to_owned(), json!({"schema": (it.schema)(generator)}));
    Value::Object(all.iter().map(one).collect())
}

/// The schemas of both generators. A schema of requests that differs from its namesake gets the suffix `Input`.
fn merged_schemas(mut generators: Generators, paths: &mut Value) -> Map<String, Value> {
    let mut schemas = generators.answers.take_definitions(true);
    let mut requests = generators.requests.take_definitions(true);
    let mut renamed = BTreeSet::new();
    // Renaming a schema changes the schemas that refer to it, so this repeats until none differs.
    loop {
        let differs = |(name, schema): &(&String, &Value)| {
            !renamed.contains(*name) && schemas.get(*name).is_some_and(|other| other != *schema)
        };
        let Some(name) = requests.iter().find(differs).map(|(name, _)| name.clone()) else { break };
        let reference = format!("{SCHEMAS}{name}");
        let items = paths.as_object_mut().into_iter().flat_map(Map::values_mut);
        let operations = items.filter_map(Value::as_object_mut).flat_map(Map::values_mut);
        let bodies = operations.filter_map(|operation| operation.get_mut("requestBody"));
        requests.values_mut().chain(bodies).for_each(|schema| rename(schema, &reference));
        renamed.insert(name);
    }
    for (name, schema) in requests {
        schemas.insert(if renamed.contains(&name) { name + "Input" } else { name }, schema);
    }
    schemas
}

fn rename(schema: &mut Value, reference: &str) {
    match schema {
        Value::String(text) if text == reference => text.push_str("Input"),
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, reference)),
        Value::Object(fields) => fields.values_mut().for_each(|field| rename(field, reference)),
        _ => {}
    }
}

/// Rewrites valid schemas that generators of clients refuse or misread. The meaning of the document stays the same.
pub(crate) fn simplify(document: &mut Value) {
    replace_true(document);
    let Some(schemas) = document["components"]["schemas"].as_object_mut() else { return };
    for (name, mut schema) in schemas.clone() {
        let Some(Value::Array(variants)) = schema.get_mut("oneOf") else { continue };
        for variant in variants {
            inline_reference(variant, schemas);
            name_objects(variant, &name, schemas);
        }
        schemas.insert(name, schema);
    }
}

/// Generators ignore the properties beside a reference, and would leave out the tag of a variant.
fn inline_reference(variant: &mut Value, schemas: &Map<String, Value>) {
    let name = variant["$ref"].as_str().and_then(|it| it.strip_prefix(SCHEMAS));
    let Some(mut whole) = name.and_then(|name| schemas.get(name)).cloned() else { return };
    let (Some(own), Some(all)) = (
        variant["properties"].as_object(),
        whole.get_mut("properties").and_then(Value::as_object_mut),
    ) else {
        return;
    };
    all.extend(own.clone());
    let required =
        [&*variant, &whole].map(|it| it["required"].as_array().cloned().unwrap_or_default());
    whole["required"] = required.concat().into();
    *variant = whole;
}

/// Gives names to the objects inside a variant. openapi-python-client drops a variant that has an anonymous one.
fn name_objects(variant: &mut Value, parent: &str, schemas: &mut Map<String, Value>) {
    let Some(Value::Object(properties)) = variant.get_mut("properties") else { return };
    for (field, schema) in properties.iter_mut().filter(|(_, it)| it["type"] == "object") {
        let name = format!("{parent}{}{}", field[..1].to_uppercase(), &field[1..]);
        if schemas.get(&name).is_none_or(|known| known == schema) {
            let reference = json!({"$ref": format!("{SCHEMAS}{name}")});
            schemas.insert(name, std::mem::replace(schema, reference));
        }
    }
}

/// Replaces each schema `true` with `{}`.
fn replace_true(value: &mut Value) {
    let replace = |schema: &mut Value| {
        if *schema == true {
            *schema = json!({});
        }
    };
    match value {
        Value::Array(items) => items.iter_mut().for_each(replace_true),
        Value::Object(fields) => {
            for (name, field) in fields {
                match (name.as_str(), &mut *field) {
                    ("schema" | "items", schema) => replace(schema),
                    ("properties" | "schemas", Value::Object(all)) => {
                        all.values_mut().for_each(replace);
                    }
                    ("anyOf" | "oneOf" | "allOf" | "prefixItems", Value::Array(all)) => {
                        all.iter_mut().for_each(replace);
                    }
                    _ => {}
                }
                replace_true(field);
            }
        }
        _ => {}
    }
}
