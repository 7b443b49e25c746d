//! The OpenAPI document that the binary serves, and the check of answers against it.

use std::collections::{BTreeSet, HashMap};
use std::process::Command;
use std::sync::{Arc, LazyLock, Mutex};

use integration_tests::cluster::{Standalone, workspace};
use jsonschema::Validator;
use serde_json::{Value, json};

use crate::client::HTTP;

pub(crate) const LINES: &str = "application/x-ndjson";

static TEXT: LazyLock<String> = LazyLock::new(|| {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[("mappedFileSizeCommitLog", "1048576")]).unwrap();
    let mut request = HTTP.get(format!("http://{}/v1/openapi.json", server.proxy));
    if let Some(user) = integration_tests::access::user() {
        request = request.basic_auth(&user.access_key, Some(user.secret.reveal()));
    }
    request.send().unwrap().error_for_status().unwrap().text().unwrap()
});

pub(crate) static DOCUMENT: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(&TEXT).unwrap());

/// All operations, each with its method in upper case and its path.
pub(crate) fn operations() -> Vec<(String, &'static str, &'static Value)> {
    let of_path = |(path, item): (&'static String, &'static Value)| {
        let methods = item.as_object().unwrap().iter();
        methods.map(move |(method, operation)| (method.to_uppercase(), path.as_str(), operation))
    };
    DOCUMENT["paths"].as_object().unwrap().iter().flat_map(of_path).collect()
}

/// Panics unless the document describes this answer.
#[track_caller]
pub(crate) fn check(method: &str, path: &str, status: u16, media_type: &str, body: &[u8]) {
    let error = json!({"$ref": "#/components/schemas/Error"});
    let request = format!("{method} {path} with the status {status}");
    if status >= 400 {
        return validate(&request, &error, body);
    }
    let response = &operation(method, path)["responses"][status.to_string()];
    assert!(response.is_object(), "the document does not describe {request}");
    if body.is_empty() && response["content"].is_null() {
        return;
    }
    let schema = &response["content"][media_type]["schema"];
    assert!(!schema.is_null(), "the document has no `{media_type}` for {request}");
    if media_type == LINES {
        let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let schema = json!({"anyOf": [schema, error]});
        lines.for_each(|line| validate(&request, &schema, line));
    } else if media_type == "application/json" {
        validate(&request, schema, body);
    }
}

/// The operation for a path, or null. A literal segment takes precedence over a parameter.
fn operation(method: &str, path: &str) -> &'static Value {
    let segments: Vec<&str> = path.split('?').next().unwrap().split('/').collect();
    let fits = |pattern: &str| {
        let same = |(part, segment): (&str, &&str)| part == *segment || part.starts_with('{');
        pattern.split('/').count() == segments.len() && pattern.split('/').zip(&segments).all(same)
    };
    let paths = DOCUMENT["paths"].as_object().unwrap().iter().filter(|(pattern, _)| fits(pattern));
    let best = paths.min_by_key(|(pattern, _)| pattern.matches('{').count());
    best.map_or(&Value::Null, |(_, item)| &item[method.to_lowercase()])
}

#[track_caller]
fn validate(request: &str, schema: &Value, json: &[u8]) {
    let answer: Value = serde_json::from_slice(json).unwrap();
    let validator = validator(schema);
    let errors = validator.iter_errors(&answer).take(3);
    let errors: Vec<String> =
        errors.map(|it| format!("{}: {it}", it.instance_path().as_str())).collect();
    assert!(errors.is_empty(), "the answer to {request} violates the document: {errors:#?}");
}

fn validator(schema: &Value) -> Arc<Validator> {
    static COMPILED: LazyLock<Mutex<HashMap<String, Arc<Validator>>>> =
        LazyLock::new(Mutex::default);
    let compile = || {
        let root = json!({"allOf": [schema], "components": DOCUMENT["components"]});
        Arc::new(jsonschema::draft202012::new(&root).unwrap())
    };
    COMPILED.lock().unwrap().entry(schema.to_string()).or_insert_with(compile).clone()
}

#[test]
fn the_console_is_typed_by_the_current_document() {
    let path = workspace().join("proxy/console/openapi.json");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &*TEXT).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).unwrap() == *TEXT,
        "proxy/console/openapi.json is out of date; run this test with UPDATE_DOCS=1"
    );
}

#[test]
#[ignore = "needs Python and openapi-spec-validator; see docs/internals/testing.md"]
fn an_outside_validator_accepts_the_document() {
    let validate = |text: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let mut run = Command::new(workspace().join("integration-tests/clients/run"));
        let output = run.args(["events", "validate"]).arg(file.path()).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (is_valid, errors) = validate(&TEXT);
    assert!(is_valid, "{errors}");
    let (is_valid, errors) = validate(&TEXT.replace("\"getBus\"", "\"putBus\""));
    assert!(!is_valid && errors.contains("putBus"), "the validator missed a mistake: {errors}");
}

#[test]
#[ignore = "needs Python and openapi-python-client; see docs/internals/testing.md"]
fn a_generated_client_has_every_operation_and_works() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[("mappedFileSizeCommitLog", "1048576")]).unwrap();
    let mut run = Command::new(workspace().join("integration-tests/clients/run"));
    let output = run.args(["events", "generate", &server.proxy.to_string()]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn every_operation_has_its_own_id_and_describes_its_answer() {
    let mut ids = BTreeSet::new();
    for (method, path, operation) in operations() {
        assert!(ids.insert(operation["operationId"].as_str().unwrap()), "{method} {path}");
        let mut statuses = operation["responses"].as_object().unwrap().keys();
        assert!(statuses.any(|status| status.starts_with('2')), "{method} {path}");
    }
    let schemas = DOCUMENT["components"]["schemas"].as_object().unwrap();
    for reference in TEXT.split("\"#/components/schemas/").skip(1) {
        let name = reference.split('"').next().unwrap();
        assert!(schemas.contains_key(name), "the schema {name} is missing");
    }
    // The generator numbers types that share a name, and their numbers would change with the order of the routes.
    let numbered: Vec<_> = schemas.keys().filter(|name| name.ends_with(char::is_numeric)).collect();
    assert!(numbered.is_empty(), "rename these types: {numbered:?}");
}
