//! Calls every route of the OpenAPI document as callers who may do little or nothing.

use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::group::GetSubscriptionGroupConfig;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::{FIRST_USER, ROOT, run, start};
use crate::client::Api;
use crate::document::{self, operations};

/// The name of the objects that the user of the prefix `shop` may not see.
const HIDDEN: &str = "payroll";

/// A request for one operation, about the hidden objects.
struct Probe {
    method: String,
    path: String,
    query: String,
    body: Value,
    operation: &'static Value,
}

fn flow() -> Value {
    json!({"name": HIDDEN, "source": {"type": "rocketmq", "config": {"topic": HIDDEN}},
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "payroll-out"}}]})
}

/// The operations that require a user.
fn probes() -> Vec<Probe> {
    let guarded = operations().into_iter().filter(|(.., it)| it["x-permission"] != "none");
    let probe = |(method, pattern, operation): (String, &str, &'static Value)| {
        let segments =
            pattern.split('/').map(|part| if part.starts_with('{') { HIDDEN } else { part });
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let searches = parameters.into_iter().any(|it| it["name"] == "q");
        let body = match pattern {
            _ if operation["requestBody"].is_null() => Value::Null,
            "/v1/apply" => json!({"buses": [{"name": HIDDEN, "description": "Changed"}]}),
            "/v1/flows" => json!({"flows": [flow()]}),
            _ if pattern.starts_with("/v1/flows/") => flow(),
            _ => json!({}),
        };
        let path = segments.collect::<Vec<_>>().join("/");
        let query = if searches { "?q=pay" } else { "" };
        Probe { method, path, query: query.to_owned(), body, operation }
    };
    guarded.map(probe).collect()
}

impl Probe {
    /// The status, and the body unless it is a stream.
    fn send(&self, api: &Api) -> (u16, String) {
        let body = if self.body.is_null() { String::new() } else { self.body.to_string() };
        let path = format!("{}{}", self.path, self.query);
        let response = api.open(&self.method, &path, "application/json", body.into());
        let status = response.status().as_u16();
        if response.headers().get("content-type").is_none_or(|it| it != "application/json") {
            return (status, String::new());
        }
        let body = response.text().unwrap();
        document::check(&self.method, &path, status, "application/json", body.as_bytes());
        (status, body)
    }

    #[track_caller]
    fn assert_refused(&self, api: &Api, expected: u16) {
        let (status, body) = self.send(api);
        assert_eq!(status, expected, "{} {}: {body}", self.method, self.path);
    }
}

#[test]
fn no_route_changes_or_shows_more_than_the_policies_allow() {
    let (server, anonymous, _data) = start(&[("auth.enabled", "true"), FIRST_USER]);
    for (command, input) in [
        ("topic create payroll", ""),
        ("topic create payroll-out", ""),
        ("group create payroll", ""),
        ("pub payroll payroll", ""),
        ("user create payroll", "secret"),
        ("user create viewer", "secret"),
        ("user allow viewer * --actions Get,List", ""),
        ("user create shop", "secret"),
    ] {
        run(server.nameserver, command, input);
    }
    for kind in ["Topic", "Group", "Bus", "Rule", "Flow", "Mirror", "Connection", "Destination"] {
        run(server.nameserver, &format!("user allow shop {kind}:shop* --actions All"), "");
    }
    let [root, viewer, shop] = [ROOT, ("viewer", "secret"), ("shop", "secret")]
        .map(|(name, secret)| anonymous.as_user(name, secret));
    let manifest = json!({"buses": [{"name": HIDDEN}, {"name": "shop"}], "flows": [flow()],
        "rules": [{"bus": HIDDEN, "name": HIDDEN}, {"bus": "shop", "name": "paid"}],
        "connections": [{"name": HIDDEN, "auth": {"type": "none"}}],
        "destinations": [{"name": HIDDEN, "url": format!("http://{}/", server.proxy)}]});
    root.send("POST", "/v1/apply", &manifest).ok();
    let is_audited = |line: &str| {
        ["user=\"root\"", "POST /v1/apply", "outcome=\"done\""]
            .iter()
            .all(|part| line.contains(part))
    };
    server.process.line(|line| is_audited(line).then_some(())).unwrap();

    let probes = probes();
    let foreign = root.with_header("origin", "http://other.test");
    for probe in &probes {
        let name = format!("{} {}", probe.method, probe.path);
        probe.assert_refused(&anonymous, 401);
        probe.assert_refused(&anonymous.as_user("shop", "wrong"), 401);
        probe.assert_refused(&foreign, 403);
        let (status, body) = probe.send(&viewer);
        assert!(status == 403 || probe.operation["x-effect"] == "read", "{name}: {status} {body}");
        assert!(status != 500, "{name}: {body}");
        let (status, body) = probe.send(&shop);
        let names_hidden = probe.path.contains(HIDDEN) || probe.operation["x-effect"] != "read";
        assert!(
            status == 403 || !names_hidden && !body.contains(HIDDEN),
            "{name}: {status} {body}"
        );
    }
    // A parameter that a list ignores must not stand in for the permission on all objects.
    for path in ["/v1/buses?bus=shop", "/v1/connections?connection=shop", "/v1/flows?flow=shop"] {
        shop.get(path).error(403, "forbidden");
    }
    for list in ["buses", "connections", "destinations", "flows", "mirrors"] {
        let count = usize::from(list == "buses");
        shop.get(&format!("/v1/{list}")).error(403, "forbidden");
        let visible = shop.get(&format!("/v1/{list}?visible=true")).ok();
        assert_eq!(visible[list].as_array().unwrap().len(), count, "{visible}");
    }
    assert_eq!(shop.get("/v1/rules").ok()["items"][0]["name"], "paid");
    assert_eq!(viewer.get("/v1/rules").ok()["total"], 2);
    viewer.get("/v1/flows/payroll").ok();

    // A plain JSON parser rejects this number, but patterns accept it.
    let rule = format!(r#"{{"pattern": {{"n": [1e400, 1]}}, "targets": {}}}"#, flow()["targets"]);
    let saved = shop.send_bytes("PUT", "/v1/buses/shop/rules/huge", "application/json", rule);
    assert_eq!(saved.status, 403, "{}", saved.text());
    run(server.nameserver, "user allow viewer Flow:payroll --actions Sub", "");
    let preview = |body: Value| viewer.send("POST", "/v1/flows/payroll/preview", &body);
    wait_until("the policy", || preview(Value::Null).status == 200);
    let refusal = preview(json!({"sample": [{}]})).error(403, "forbidden");
    assert_eq!(refusal["values"]["actions"], json!(["Update"]));
}

/// The removals that count as changes, which the page on roles allows to an operator.
const OPERATOR_REMOVES: [&str; 13] = [
    "/v1/buses/payroll/replays/payroll",
    "/v1/buses/payroll/rules/payroll/targets/payroll",
    "/v1/buses/payroll/schemas/payroll",
    "/v1/buses/payroll/schemas/payroll/versions/payroll",
    "/v1/buses/payroll/webhooks/payroll",
    "/v1/dead-letters/buses/payroll/purge",
    "/v1/dead-letters/flows/payroll/purge",
    "/v1/dead-letters/rules/payroll/payroll/purge",
    "/v1/groups/payroll/purge-dead-letters",
    "/v1/subjects/payroll",
    "/v1/catalog/channels",
    "/v1/catalog/formats",
    "/v1/catalog/types",
];

/// Creates the topic `payroll`, and returns a user for each of `viewer`, `reader` and `operator`.
fn members(nameserver: SocketAddr, anonymous: &Api) -> [Api; 3] {
    run(nameserver, "topic create payroll", "");
    ["viewer", "reader", "operator"].map(|role| {
        run(nameserver, &format!("user create {role}"), "secret");
        run(nameserver, &format!("user role grant {role} --user {role}"), "");
        let member = anonymous.as_user(role, "secret");
        wait_until("the role", || member.get("/v1/topics/payroll").status == 200);
        member
    })
}

#[test]
fn only_an_admin_may_call_the_routes_that_destroy_data() {
    let (server, anonymous, _data) = start(&[("auth.enabled", "true"), FIRST_USER]);
    let [viewer, reader, operator] = members(server.nameserver, &anonymous);

    for mut probe in probes().into_iter().filter(|it| it.operation["x-effect"] == "change") {
        if probe.path.starts_with("/v1/catalog/") && probe.method == "DELETE" {
            probe.query = "?channel=topic:payroll".to_owned();
        }
        probe.assert_refused(&viewer, 403);
        probe.assert_refused(&reader, 403);

        let removes = probe.method == "DELETE" || probe.path.contains("/purge");
        // This route publishes an event, whatever its method is.
        if removes && !probe.path.starts_with("/v1/webhooks/") {
            let (status, body) = probe.send(&operator);
            let is_allowed = OPERATOR_REMOVES.contains(&probe.path.as_str());
            assert_eq!(status != 403, is_allowed, "{} {}: {body}", probe.method, probe.path);
        }
    }
}

#[test]
fn an_operator_cannot_make_the_id_of_a_schema_unreadable() {
    let (server, anonymous, _data) = start(&[("auth.enabled", "true"), FIRST_USER]);
    let [.., operator] = members(server.nameserver, &anonymous);
    let root = anonymous.as_user(ROOT.0, ROOT.1);
    // Confluent's API is not in the OpenAPI document.
    let call = |api: &Api, method: &str, path: &str, body: &str| {
        let response = api.open(method, path, "application/json", body.to_owned().into());
        (response.status().as_u16(), response.text().unwrap())
    };

    for (subject, query) in [
        ("schema-registry/subjects/payroll-value", ""),
        ("schema-registry/subjects/payroll-value", "/versions/1"),
        ("registry/default/subjects/paid", ""),
        ("subjects/payroll-value", ""),
    ] {
        let name = subject.rsplit('/').next().unwrap();
        let versions = format!("/v1/schema-registry/subjects/{name}/versions");
        assert_eq!(call(&operator, "POST", &versions, r#"{"schema": "\"int\""}"#).0, 200);

        let permanent = format!("/v1/{subject}{query}?permanent=true");
        let (status, body) = call(&operator, "DELETE", &permanent, "");
        assert!(status == 403 && body.contains("needs the action Delete"), "{subject}: {body}");
        assert_eq!(call(&operator, "GET", &versions, "").1, "[1]");

        assert!(call(&operator, "DELETE", &format!("/v1/{subject}"), "").0 < 300);
        assert_eq!(call(&operator, "DELETE", &permanent, "").0, 403);
        assert!(call(&root, "DELETE", &permanent, "").0 < 300);
    }
}

#[test]
fn a_consumer_creates_its_group_by_asking_for_it_and_a_viewer_does_not() {
    let (server, anonymous, _data) = start(&[("auth.enabled", "true"), FIRST_USER]);
    let [viewer, ..] = members(server.nameserver, &anonymous);
    run(server.nameserver, "user create shop", "secret");
    run(server.nameserver, "user allow shop Topic:payroll Group:billing", "");

    let header = GetSubscriptionGroupConfig { group: "billing".to_owned() };
    for (user, code, status) in
        [("viewer", ReplyCode::SubscriptionGroupNotExist, 404), ("shop", ReplyCode::Success, 200)]
    {
        let credentials = Some(auth::Credentials::new(user, "secret"));
        let mut wire = Wire::connect(server.broker).unwrap().signing_as(credentials);
        let request = Command::request(RequestCode::GetSubscriptionGroupConfig.to_wire(), &header);
        assert_eq!(wire.call(request).unwrap().code, code.to_wire(), "{user}");
        wait_until("the group", || viewer.get("/v1/groups/billing").status == status);
    }
}

#[test]
fn users_and_the_mode_need_credentials_in_permissive_mode() {
    let (_server, api, _data) =
        start(&[("auth.enabled", "true"), ("auth.mode", "permissive"), FIRST_USER]);
    api.get("/v1/topics").ok();
    for probe in probes().iter().filter(|probe| probe.path.starts_with("/v1/users")) {
        probe.assert_refused(&api, 401);
    }
    let mode = json!({"value": "permissive"});
    api.send("PUT", "/v1/brokers/broker-a/settings/auth.mode", &mode).error(401, "signInRequired");
    api.as_user(ROOT.0, ROOT.1).get("/v1/users").ok();
}

#[test]
fn without_access_control_foreign_hosts_are_refused_and_changes_are_audited() {
    let (server, api, _data) = start(&[]);
    let rebound = api.with_header("host", "other.test").with_header("origin", "http://other.test");
    for probe in probes() {
        probe.assert_refused(&rebound, 403);
        if probe.operation["x-effect"] == "change" {
            let (status, body) = probe.send(&api);
            let request = format!("request=\"{} {}\"", probe.method, probe.path);
            assert!(status != 500, "{request}: {body}");
            server.process.line(|line| line.contains(&request).then_some(())).expect(&request);
        }
    }
}
