//! No definition ignores an unknown field, in a file or in the body of a request.

use integration_tests::cluster::{Standalone, wait_until};
use integration_tests::shell::{self, Shell, printed};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::target::try_ask;

const PLANTED: &str = "planted";
/// The fields whose values are JSON of the user, or maps with the user's keys.
const FREE: [&str; 8] = ["pattern", "schema", "labels", "parameters", "value", "data", "map", "in"];

/// The route that saves one entry of a list. `@` stands for the entry's name.
const ROUTES: [(&str, &str); 15] = [
    ("roles", "/v1/roles/@"),
    ("buses", "/v1/buses/@"),
    ("connections", "/v1/connections/@"),
    ("destinations", "/v1/destinations/@"),
    ("subjects", "/v1/subjects/@"),
    ("schemas", "/v1/buses/default/schemas/order.paid"),
    ("rules", "/v1/buses/default/rules/@"),
    ("webhooks", "/v1/buses/default/webhooks/@"),
    ("archives", "/v1/archives/@"),
    ("flows", "/v1/flows/@"),
    ("mirrors", "/v1/mirrors/@"),
    ("teams", "/v1/catalog/teams"),
    ("services", "/v1/catalog/services"),
    ("channels", "/v1/catalog/channels"),
    ("types", "/v1/catalog/types"),
];

fn start() -> ((Standalone, TempDir), Shell, Value) {
    let (server, shell) = shell::start(&[]);
    wait_until("the event bridge", || shell.run("event bus list", "").status.success());
    (server, shell, serde_saphyr::from_str(include_str!("unknown_fields.yaml")).unwrap())
}

/// Copies of `value`, each with the unknown field in another object.
fn planted(value: &Value, is_map: bool) -> Vec<Value> {
    let mut copies = Vec::new();
    if value.is_object() && !is_map {
        copies.push(value.clone());
        copies[0][PLANTED] = json!("x");
    }

    let fields = value.as_object().into_iter().flatten();
    for (name, field) in fields.filter(|(name, _)| !FREE.contains(&name.as_str())) {
        for changed in planted(field, name == "fields") {
            let mut copy = value.clone();
            copy[name] = changed;
            copies.push(copy);
        }
    }
    for (at, item) in value.as_array().into_iter().flatten().enumerate() {
        for changed in planted(item, false) {
            let mut copy = value.clone();
            copy[at] = changed;
            copies.push(copy);
        }
    }
    copies
}

#[test]
fn a_file_with_an_unknown_field_in_any_object_is_refused() {
    let (_server, shell, file) = start();
    shell.ok("apply -f - --dry-run", &file.to_string());

    let mut ignored = Vec::new();
    for (list, entries) in file.as_object().unwrap() {
        for entries in planted(entries, false) {
            let file = json!({list: entries}).to_string();
            let output = shell.run("apply -f - --dry-run", &file);
            if output.status.success() || !printed(&output).contains(PLANTED) {
                ignored.push(format!("{file}\n{}", printed(&output)));
            }
        }
    }
    assert!(ignored.is_empty(), "{}", ignored.join("\n"));
}

#[test]
fn a_request_with_an_unknown_field_in_any_object_is_refused() {
    let (_server, shell, file) = start();
    let mut ignored = Vec::new();
    for (list, route) in ROUTES {
        for mut entry in file[list].as_array().unwrap().iter().cloned() {
            let path = route.replace('@', entry["name"].as_str().unwrap_or_default());
            if list == "roles" {
                entry.as_object_mut().unwrap().remove("name");
            }
            for body in planted(&entry, false) {
                let (status, answer) = try_ask(shell.proxy, "PUT", &path, &body).unwrap();
                if status != 400 || !answer["error"].to_string().contains(PLANTED) {
                    ignored.push(format!("{path} {body}\n{status} {answer}"));
                }
            }
        }
    }
    for list in ["flows", "mirrors"] {
        let body = json!({list: [], "dryRun": true});
        let (status, answer) = try_ask(shell.proxy, "POST", &format!("/v1/{list}"), &body).unwrap();
        assert!(status == 400 && answer["error"].to_string().contains("`dryRun`"), "{answer}");
    }
    assert!(ignored.is_empty(), "{}", ignored.join("\n"));
}

#[test]
fn the_error_has_the_path_and_the_right_spelling() {
    let (_server, shell, file) = start();
    for (right, wrong, path) in [
        ("sourceIps", "sourceIp", "users[0] `shop`: permissions[0].sourceIp"),
        ("multiplier", "multipler", "retryPolicy.exponentialRetryPolicy.multipler"),
        ("clientSecret", "clientsecret", "auth.clientsecret"),
        ("verify", "verfy", "webhooks[0].verfy"),
        ("lateness", "latenes", "time.latenes"),
        ("brokers", "broker", "config.broker"),
        ("nameserver", "namserver", "to.namserver"),
        ("sends", "send", "services[0].send"),
        ("groups", "group", "`group`"),
    ] {
        let text = file.to_string().replacen(&format!("\"{right}\":"), &format!("\"{wrong}\":"), 1);
        shell.fails("apply -f - --dry-run", &text, &[path, &format!("did you mean `{right}`?")]);
    }
}
