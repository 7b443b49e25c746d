//! Confluent's registry API: its answers, its permissions, and several proxies.

use std::collections::BTreeSet;

use integration_tests::cluster;
use integration_tests::shell::{self, Shell};
use serde_json::{Value, json};

use super::support::{Api, becomes, start};

/// The answer to a request such as `GET /subjects`, or its error code.
fn ask(api: &Api, request: &str, body: &Value) -> Value {
    let (method, path) = request.split_once(' ').unwrap();
    let root = if path.starts_with("/v1/") { "" } else { "/v1/schema-registry" };
    match api.call(method, &format!("{root}{path}"), body) {
        (200, answer) => answer,
        (status, answer) => answer.get("error_code").cloned().unwrap_or_else(|| status.into()),
    }
}

fn state(symbols: &[&str]) -> Value {
    json!({"schema": json!({"type": "enum", "name": "State", "symbols": symbols}).to_string()})
}

fn list_of_states() -> Value {
    json!({"schema": r#"{"type":"array","items":"State"}"#, "references": [{"name": "State", "subject": "state", "version": 1}]})
}

/// Each line has a request without a body, and the JSON of its answer.
#[track_caller]
fn expect(api: &Api, lines: &str) {
    for (request, answer) in lines.lines().map(|it| it.trim().split_once(" => ").unwrap()) {
        assert_eq!(ask(api, request, &Value::Null), answer.parse::<Value>().unwrap(), "{request}");
    }
}

#[test]
fn subjects_are_registered_configured_imported_and_deleted() {
    let (_server, api) = start();
    let register = |subject: &str, body: &Value| {
        ask(&api, &format!("POST /subjects/{subject}/versions"), body)
    };
    ask(&api, "PUT /config/state", &json!({"compatibility": "BACKWARD_TRANSITIVE"}));
    expect(&api, "GET /subjects => []\nGET / => {}");
    let [first, second] =
        [&["A"][..], &["A", "B"]].map(|it| register("state", &state(it))["id"].clone());
    assert_eq!(register("state", &state(&["A"]))["id"], first);
    assert_eq!(register("state", &state(&["B"])), 409);
    let list = register("orders-value", &list_of_states())["id"].clone();
    expect(
        &api,
        &format!(
            r#"GET /subjects?subjectPrefix=or => ["orders-value"]
        GET /subjects?offset=1&limit=-1 => ["state"]
        GET /v1/buses/default/schemas/orders-value => 404
        GET /subjects/state/versions/0 => 42202
        GET /subjects/state/versions/3 => 40402
        GET /subjects/state/versions/1/referencedby => [{list}]
        GET /subjects/orders-value/versions/-1/schema => {{"type":"array","items":"State"}}
        GET /config/orders-value => 40408
        GET /config/orders-value?defaultToGlobal=True => {{"compatibilityLevel":"BACKWARD"}}
        DELETE /config/state => {{"compatibilityLevel":"BACKWARD_TRANSITIVE"}}
        DELETE /subjects/state => 42206
        DELETE /subjects/state/versions/2?permanent=true => 40407
        DELETE /subjects/state/versions/latest => 2
        DELETE /subjects/state/versions/2 => 40406
        GET /subjects/state/versions => [1]
        GET /schemas/ids/{second}/versions?deleted=true => [{{"subject":"state","version":2}}]
        DELETE /subjects/orders-value?permanent=true => 40405
        DELETE /subjects/orders-value => [1]
        GET /subjects?deletedOnly=true => ["orders-value"]
        GET /schemas/ids/{list}/subjects => []
        DELETE /subjects/orders-value?permanent=true => [1]
        GET /schemas/ids/{list} => 40403"#
        ),
    );
    let imported = json!({"schema": "\"long\"", "id": 7, "version": 4});
    assert_eq!(register("count", &imported), 42205);
    assert_eq!(ask(&api, "PUT /mode", &json!({"mode": "IMPORT"})), 42205);
    ask(&api, "PUT /mode/count", &json!({"mode": "IMPORT"}));
    register("count", &imported);
    ask(&api, "PUT /mode/count", &json!({"mode": "READONLY"}));
    expect(
        &api,
        "GET /schemas/ids/7/versions => [{\"subject\":\"count\",\"version\":4}]\nDELETE /subjects/count => 42205",
    );

    ask(&api, "PUT /v1/buses/shop/schemas/paid", &json!({"schema": {}}));
    expect(
        &api,
        r#"GET /v1/registry/shop/subjects => ["paid"]
        GET /subjects/bus:shop:paid/versions => [1]
        DELETE /v1/buses/shop/schemas/paid => 204
        GET /schemas/ids/1142124451/schema => {}"#,
    );
    assert_eq!(
        ask(&api, "PUT /v1/buses/shop/schemas/paid", &json!({"schema": true}))["version"],
        1
    );
}

#[test]
fn references_to_two_versions_of_an_avro_type_are_refused_and_never_guessed() {
    let (_server, api) = start();
    let register = |subject: &str, body: &Value| {
        ask(&api, &format!("POST /subjects/{subject}/versions"), body)
    };
    register("state", &state(&["NEW", "PAID"]));
    register("state", &state(&["NEW", "CANCELLED", "PAID"]));
    let line =
        json!({"type": "record", "name": "Line", "fields": [{"name": "state", "type": "State"}]});
    register(
        "line",
        &json!({"schema": line.to_string(), "references": list_of_states()["references"]}),
    );
    let order = |version: u32| {
        json!({"schema": r#"["State","Line"]"#, "references": [
            {"name": "State", "subject": "state", "version": version},
            {"name": "Line", "subject": "line", "version": 1}]})
    };
    assert_eq!(register("same-value", &order(1))["version"], 1);
    assert_eq!(register("orders-value", &order(2)), 42201);

    let mut imported = order(2);
    imported["id"] = 7.into();
    ask(&api, "PUT /mode/orders-value", &json!({"mode": "IMPORT"}));
    assert_eq!(register("orders-value", &imported)["id"], 7);
    // The second symbol is PAID for Python's serializer, and CANCELLED for Java's.
    for symbol in ['\0', '\x02', '\x04'] {
        let body = format!("\0\0\0\0\x07\0{symbol}");
        let message = json!([{"body": body, "orderBy": "a"}]);
        assert!(api.call("POST", "/v1/topics/orders/messages", &message).0 < 300);
    }
    let sql = format!("sql - -o jsonl --proxy {}", api.shell.proxy);
    let rows = api.shell.ok(&sql, "SELECT body ->> '$' AS s FROM topic('orders')");
    assert_eq!(
        Vec::from_iter(rows.lines()),
        [r#"{"s":"NEW"}"#, r#"{"s":null}"#, r#"{"s":"PAID"}"#]
    );
    let (status, refusal) =
        api.call("POST", "/v1/topics/orders/publish?schemaId=7", &json!("PAID"));
    assert!(
        status == 400 && refusal.to_string().contains("several versions of `State`"),
        "{refusal}"
    );

    ask(&api, "PUT /mode/orders-value", &json!({"mode": "READWRITE"}));
    ask(&api, "PUT /config/orders-value", &json!({"compatibility": "FORWARD"}));
    assert_eq!(register("orders-value", &order(1))["version"], 2);
}

#[test]
fn one_url_cannot_stand_for_the_json_schemas_of_two_subjects() {
    let (_server, api) = start();
    let register = |subject: &str, schema: Value, references: &[(&str, &str)]| {
        let reference = |it: &(&str, &str)| json!({"name": it.0, "subject": it.1, "version": 1});
        let references = Value::from_iter(references.iter().map(reference));
        let body =
            json!({"schemaType": "JSON", "schema": schema.to_string(), "references": references});
        ask(&api, &format!("POST /subjects/{subject}/versions"), &body)
    };
    for (subject, kind) in [("number", "integer"), ("text", "string"), ("same-text", "string")] {
        register(subject, json!({"type": kind}), &[]);
    }
    register("customer", json!({"items": {"$ref": "id.json"}}), &[("id.json", "text")]);
    let order = |id| {
        let schema = json!({"anyOf": [{"$ref": "id.json"}, {"$ref": "crm/customer.json"}]});
        register("orders-value", schema, &[("id.json", id), ("crm/customer.json", "customer")])
    };
    assert_eq!(order("number"), 42201);
    assert_eq!(order("same-text")["version"], 1);
}

#[test]
fn a_deleted_version_is_found_by_its_schema_after_its_reference_is_deleted() {
    let (_server, api) = start();
    ask(&api, "POST /subjects/state/versions", &state(&["A"]));
    let registered = ask(&api, "POST /subjects/orders-value/versions", &list_of_states());
    expect(&api, "DELETE /subjects/orders-value => [1]\nDELETE /subjects/state => [1]");
    assert_eq!(
        ask(&api, "POST /subjects/orders-value?deleted=true", &list_of_states()),
        registered
    );
    assert_eq!(ask(&api, "POST /subjects/other-value/versions", &list_of_states()), 42201);
}

#[test]
fn a_new_avro_schema_needs_names_that_clients_accept() {
    let (_server, api) = start();
    for (name, field, symbol, is_valid) in [
        ("my-shop.Order_2", "_größe", "A1", true),
        ("shop.my-order", "state", "A", false),
        ("Order", "order-state", "A", false),
        ("Order", "state", "1A", false),
    ] {
        let kind = json!({"type": "enum", "name": "State", "symbols": [symbol]});
        let schema =
            json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]});
        let answer = ask(&api, "POST /subjects/s/versions", &json!({"schema": schema.to_string()}));
        assert!(if is_valid { answer.is_object() } else { answer == 42201 }, "{schema}: {answer}");
    }
}

#[test]
fn a_check_fails_for_a_schema_that_a_registration_refuses_as_invalid() {
    let (_server, api) = start();
    let field = json!({"name": "note", "type": "string", "default": null});
    let schema = json!({"type": "record", "name": "Order", "fields": [field]}).to_string();
    let checks = || {
        let impact = json!({"subject": "orders-value", "format": "avro", "schema": schema});
        let check = "POST /compatibility/subjects/orders-value/versions/latest";
        [
            ask(&api, check, &json!({"schema": schema})),
            ask(&api, "POST /v1/catalog/impact", &impact),
        ]
    };
    assert_eq!(checks(), [42201, 400]);
    // An imported version is exempt.
    ask(&api, "PUT /mode/orders-value", &json!({"mode": "IMPORT"}));
    ask(&api, "POST /subjects/orders-value/versions", &json!({"schema": schema, "id": 7}));
    assert!(checks().iter().all(Value::is_object));
}

#[test]
fn a_subject_has_the_permissions_of_its_topic() {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (_server, anonymous) =
        shell::start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let boss = Api::new(anonymous.signed_in("boss", "open-sesame"));
    ask(&boss, "POST /subjects/state/versions", &state(&["A"]));
    let hidden = &ask(&boss, "POST /subjects/payroll-value/versions", &state(&["P"]))["id"];
    let own = &ask(&boss, "POST /subjects/orders-value/versions", &list_of_states())["id"];
    let [ada, bob] = [("ada", "Topic:orders --actions Pub"), ("bob", "Bus:default --actions All")]
        .map(|(name, policy)| {
            boss.shell.ok(&format!("user create {name}"), "their-own-secret\n");
            boss.shell.ok(&format!("user allow {name} {policy}"), "");
            Api::new(Shell { user: Some((name, "their-own-secret")), ..anonymous })
        });
    becomes(json!(["orders-value", "state"]), || ask(&ada, "GET /subjects", &Value::Null));
    becomes(json!(["state"]), || ask(&bob, "GET /subjects", &Value::Null));
    assert_eq!(ask(&ada, "POST /subjects/orders-value/versions", &list_of_states())["id"], *own);
    for user in [&ada, &bob] {
        for root in ["", "/v1/registry/default"] {
            for subject in ["orders-value", "new-value"] {
                assert_eq!(
                    ask(user, &format!("POST {root}/subjects/{subject}/versions"), &state(&["X"])),
                    40301
                );
            }
            expect(
                user,
                &format!(
                    "GET {root}/schemas/ids/{hidden} => 40301\nDELETE {root}/subjects/orders-value => 40301"
                ),
            );
        }
        assert_eq!(ask(user, "PUT /config", &json!({"compatibility": "NONE"})), 40301);
    }
    // The permission on the bus still registers a JSON Schema at the bus's URL, but cannot enforce it on a topic.
    let plain = json!({"schemaType": "JSON", "schema": "{}"});
    assert_eq!(
        ask(&bob, "POST /v1/registry/default/subjects/new-value/versions", &plain)["version"],
        1
    );
    assert_eq!(ask(&bob, "PUT /v1/subjects/new-value", &json!({"enforce": "reject"})), 403);
    assert_eq!(
        ask(&bob, "PUT /v1/buses/default/schemas/orders-value", &json!({"enforce": "reject"})),
        409
    );
    assert_eq!(ada.get(&format!("/schemas/ids/{hidden}"))["error_code"], 40301);
    for shell in [anonymous, Shell { user: Some(("ada", "a-wrong-secret")), ..anonymous }] {
        assert_eq!(Api::new(shell).get("/subjects")["error_code"], 401);
        let refusal = Api::new(shell).get("/v1/schema-registry/subjects");
        assert_eq!((&refusal["error_code"], &refusal["message"]), (&json!(401), &refusal["error"]));
    }
}

#[test]
fn a_url_without_the_path_leads_to_the_same_registry() {
    let (_server, api) = start();
    let (status, registered) = api.call("POST", "/subjects/a%2Fb/versions", &state(&["A"]));
    assert_eq!(status, 200, "{registered}");
    assert_eq!(api.get("/subjects"), json!(["a/b"]));

    let by_id = format!("/schemas/ids/{}", registered["id"]);
    for path in [
        by_id.as_str(),
        "/associations/resources/-/orders",
        "/compatibility/subjects",
        "/config",
        "/config/a%2Fb",
        "/contexts",
        "/mode",
        "/mode/a%2Fb",
        "/schemas",
        "/subjects/a%2Fb/versions/latest",
        "/subjects/missing/versions",
    ] {
        let get = |root: &str| api.call("GET", &format!("{root}{path}"), &Value::Null);
        assert_eq!(get(""), get("/v1/schema-registry"), "{path}");
    }

    let mut curl = std::process::Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-H", "accept: application/vnd.schemaregistry.v1+json"]);
    let output = curl.arg(format!("http://{}/", api.shell.proxy)).output().unwrap();
    let refusal: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(refusal["error_code"], 404);
    assert!(refusal["message"].as_str().unwrap().contains("/v1/schema-registry"));
}

#[test]
fn concurrent_registrations_at_two_proxies_agree_and_survive_a_killed_broker() {
    let data = tempfile::tempdir().unwrap();
    let (_nameserver, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let broker =
        || cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &[]).unwrap().0;
    let proxy = || {
        let (process, proxy) = cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap();
        (process, Api::new(Shell { nameserver, proxy, user: None }))
    };
    let mut killed = broker();
    let proxies = [proxy(), proxy()];
    let none = json!({"compatibility": "NONE"});
    for (_, api) in &proxies {
        becomes(none.clone(), || ask(api, "PUT /config", &none));
    }
    let brief = |it: &Value| (it["version"].as_u64().unwrap(), it["id"].as_u64().unwrap());
    let answers: BTreeSet<_> = std::thread::scope(|scope| {
        let register = |n: usize| {
            let api = &proxies[n % 2].1;
            scope.spawn(move || {
                brief(&ask(api, "POST /subjects/s/versions", &state(&[&format!("S{}", n / 2)])))
            })
        };
        Vec::from_iter((0..16).map(register)).into_iter().map(|it| it.join().unwrap()).collect()
    });
    assert!(answers.iter().map(|it| it.0).eq(1..=8), "{answers:?}");
    killed.kill();
    let _broker = broker();
    let (_proxy, api) = proxy();
    becomes(answers, || {
        BTreeSet::from_iter(
            ask(&api, "GET /schemas", &Value::Null).as_array().into_iter().flatten().map(brief),
        )
    });
}
