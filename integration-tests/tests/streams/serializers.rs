//! Confluent's serializers and clients for Python, Go and JavaScript, against the registry with access control.
//!
//! The programs in `integration-tests/serializers` take a list of jobs, use a new client for each, and print one answer a line.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use integration_tests::cluster::{Standalone, wait_until, workspace};
use integration_tests::shell::{self, Shell, printed};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::catalog::support::Api;

const LANGUAGES: [&str; 3] = ["python", "go", "javascript"];
/// Two formats, and two Protobuf messages.
const KINDS: [&str; 4] = ["avro", "json", "shop.Order", "shop.Refund.Line"];

fn folder() -> PathBuf {
    workspace().join("integration-tests/serializers")
}

fn start() -> ((Standalone, TempDir), Api) {
    let output = Command::new(folder().join("install")).output().unwrap();
    assert!(output.status.success(), "{}", printed(&output));
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (server, shell) =
        shell::start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let api = Api::new(shell.signed_in("boss", "open-sesame"));
    wait_until("the registry", || {
        api.get("/v1/schema-registry/schemas/ids/1")["error_code"] == 40403
    });
    (server, api)
}

fn run(shell: &Shell, language: &str, action: &str, jobs: &[Value]) -> Vec<Value> {
    let (program, script) = match language {
        "python" => (folder().join("target/python/bin/python"), Some("client.py")),
        "go" => (folder().join("target/client-go"), None),
        _ => ("node".into(), Some("client.js")),
    };
    let (user, password) = shell.user.unwrap();
    let mut jobs = jobs.to_vec();
    jobs.iter_mut().for_each(|job| job["action"] = action.into());
    let url = format!("http://{}/v1/schema-registry", shell.proxy);
    let arguments = [url, format!("{user}:{password}"), json!(jobs).to_string()];
    let output = Command::new(program)
        .args(script)
        .args(arguments)
        .current_dir(folder())
        .env("no_proxy", "*")
        .output()
        .unwrap();
    let answers = json_lines(&String::from_utf8_lossy(&output.stdout));
    assert_eq!(answers.len(), jobs.len(), "{language}: {}", printed(&output));
    answers
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| line.parse().unwrap()).collect()
}

fn ask(api: &Api, method: &str, path: &str, body: &Value) -> Value {
    let (status, answer) = api.call(method, &format!("/v1/{path}"), body);
    assert!(status < 300, "{method} {path}: {answer}");
    answer
}

fn register(api: &Api, subject: &str, schema: &Value) {
    ask(
        api,
        "POST",
        &format!("schema-registry/subjects/{}/versions", subject.replace('/', "%2F")),
        schema,
    );
}

/// The body of a registration. A referenced schema has its name as its subject.
fn schema(name: &str) -> Value {
    let record = |name: &str, fields: Value| {
        json!({"type": "record", "name": name, "fields": fields}).to_string()
    };
    let object =
        |properties: Value| json!({"type": "object", "properties": properties}).to_string();
    let file = |name: &str| fs::read_to_string(folder().join("schemas").join(name)).unwrap();
    let (format, text, reference) = match name {
        "shop.Price" => ("AVRO", record(name, json!([{"name": "cents", "type": "int"}])), None),
        "avro" => {
            let fields = json!([{"name": "city", "type": "string"}, {"name": "price", "type": "shop.Price"}]);
            ("AVRO", record("shop.Order", fields), Some("shop.Price"))
        }
        "price.json" => ("JSON", object(json!({"cents": {"type": "integer"}})), None),
        "json" => ("JSON", object(json!({"price": {"$ref": "price.json"}})), Some("price.json")),
        "shop/currency.proto" => ("PROTOBUF", file(name), None),
        "shop/price.proto" => ("PROTOBUF", file(name), Some("shop/currency.proto")),
        _ => ("PROTOBUF", file("shop/order.proto"), Some("shop/price.proto")),
    };
    let references =
        Vec::from_iter(reference.map(|it| json!({"name": it, "subject": it, "version": 1})));
    json!({"schemaType": format, "schema": text, "references": references})
}

fn job(prefix: &str, kind: &str, mode: &str) -> Value {
    let price = json!({"cents": 1250, "currency": "CHF"});
    let value = match kind {
        "avro" | "json" => json!({"city": "Zürich", "price": {"cents": 1250}}),
        "shop.Order" => {
            json!({"city": "Zürich", "price": price, "day": {"year": 2026, "month": 12, "day": 28},
            "items": {"boots": {"sizes": [-1, 42]}}, "is_gift": false, "paid_at": "2026-12-28T09:30:00.250Z"})
        }
        _ => json!({"city": "Zürich", "price": price}),
    };
    let topic = format!("{prefix}-{}", kind.replace('.', "-"));
    json!({"topic": topic, "kind": kind, "mode": mode, "schema": schema(kind), "value": value})
}

fn subject(job: &Value) -> String {
    format!("{}-value", job["topic"].as_str().unwrap())
}

/// Returns the jobs with their bodies.
fn write(api: &Api, language: &str, mut jobs: Vec<Value>) -> Vec<Value> {
    for (body, job) in run(&api.shell, language, "write", &jobs).into_iter().zip(&mut jobs) {
        assert!(body.is_string(), "{language}, {}, {}: {body}", job["kind"], job["mode"]);
        job["body"] = body;
    }
    jobs
}

/// Reads the bodies with each client, and with SQL from a new topic.
fn read_everywhere(api: &Api, topic: &str, jobs: &[Value]) {
    for language in LANGUAGES {
        for (value, job) in run(&api.shell, language, "read", jobs).iter().zip(jobs) {
            assert_eq!(*value, job["value"], "{language} reads {}", job["topic"]);
        }
    }
    api.shell.ok(&format!("topic create {topic}"), "");
    wait_until("the topic", || api.shell.run(&format!("topic show {topic}"), "").status.success());
    let messages =
        jobs.iter().map(|it| json!({"bodyBase64": it["body"], "orderBy": "a"})).collect();
    ask(api, "POST", &format!("topics/{topic}/messages"), &messages);
    let query = format!("SELECT body FROM topic('{topic}')");
    let rows =
        json_lines(&api.shell.ok(&format!("sql - -o jsonl --proxy {}", api.shell.proxy), &query));
    let body = |row: &Value| {
        row["body"].as_str().map_or_else(|| row["body"].clone(), |it| it.parse().unwrap())
    };
    assert_eq!(
        Vec::from_iter(rows.iter().map(body)),
        Vec::from_iter(jobs.iter().map(|it| it["value"].clone()))
    );
}

#[test]
#[ignore = "needs Python, Go and Node.js"]
fn bodies_with_schemas_that_serializers_register_are_read_everywhere_also_after_a_soft_delete() {
    // The first client decides which text of a Protobuf file is stored: Python sends a descriptor, and Go prints a text.
    for languages in [LANGUAGES, ["go", "javascript", "python"]] {
        let (_server, api) = start();
        let mut jobs = Vec::new();
        for name in ["shop.Price", "price.json"] {
            register(&api, name, &schema(name));
        }
        for language in languages {
            jobs.extend(write(
                &api,
                language,
                KINDS.map(|it| job(language, it, "register")).into(),
            ));
        }
        let ids = languages.map(|it| {
            api.get(&format!("/v1/schema-registry/subjects/{it}-shop-Order-value/versions/1"))["id"]
                .as_u64()
                .unwrap()
        });
        assert_eq!(ids, [ids[0]; 3]);
        read_everywhere(&api, "live", &jobs);
        for job in &jobs {
            ask(
                &api,
                "DELETE",
                &format!("schema-registry/subjects/{}", subject(job)),
                &Value::Null,
            );
        }
        read_everywhere(&api, "deleted", &jobs);
    }
}

#[test]
#[ignore = "needs Python, Go and Node.js"]
fn serializers_find_the_schemas_that_were_registered_as_text() {
    let (_server, api) = start();
    let mut written = Vec::new();
    for name in ["shop.Price", "price.json", "shop/currency.proto", "shop/price.proto"] {
        register(&api, name, &schema(name));
    }
    let latest = KINDS.map(|it| job("orders", it, "latest"));
    latest.iter().for_each(|job| register(&api, &subject(job), &job["schema"]));
    for language in LANGUAGES {
        // The other clients would look for Avro and JSON schemas that they derive from the value.
        let kinds = if language == "python" { &KINDS } else { &KINDS[2..] };
        // With the latest version, Python's serializer finds only top-level messages.
        let jobs = kinds.iter().map(|it| job("orders", it, "lookup")).chain(latest[..3].to_vec());
        written.extend(write(&api, language, jobs.collect()));
    }
    read_everywhere(&api, "orders", &written);
}

#[test]
#[ignore = "needs Python, Go and Node.js"]
fn clients_administer_subjects_and_understand_refusals() {
    let (_server, api) = start();
    api.shell.ok("user create ada", "their-own-secret\n");
    let ada = Shell { user: Some(("ada", "their-own-secret")), ..api.shell };
    wait_until("the user", || Api::new(ada).get("/v1/schema-registry/subjects").is_array());
    for language in LANGUAGES {
        let subject = format!("{language}.counts");
        let jobs = [json!({"subject": subject})];
        let expected =
            json!([[subject], [1, 2], 1, 2, 1, "BACKWARD", "FULL", false, 2, [1], [1, 2]]);
        assert_eq!(run(&api.shell, language, "administer", &jobs), [expected], "{language}");
        assert_eq!(
            run(&ada, language, "administer", &jobs),
            [json!({"error": 40301})],
            "{language}"
        );
    }
}
