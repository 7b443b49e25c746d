//! The behaviour that programs written for apache/rocketmq-eventbridge rely on.

use std::net::SocketAddr;

use integration_tests::cluster::Standalone;
use serde_json::{Value, json};

use super::deliveries::start;
use super::target::{TAKES, Target, ask, ask_as, ask_with, race, try_ask};
use super::webhooks::post;

/// Calls an operation on the bus `b`, and checks the code and the status of the response.
fn expect(proxy: SocketAddr, path: &str, mut input: Value, code: &str) -> Value {
    input["eventBusName"] = "b".into();
    let (status, answer) = try_ask(proxy, "POST", path, &input).unwrap();
    let wanted = if code == "Success" { 200 } else { 409 };
    assert_eq!((status, answer["code"].as_str()), (wanted, Some(code)), "{path}: {answer}");
    answer
}

#[test]
fn each_resource_is_created_once_and_errors_have_apaches_codes() {
    let (_server, proxy, target) = start(TAKES);
    let rule = json!({"eventRuleName": "r"});
    let source = json!({"eventSourceName": "s"});
    let connection = json!({"connectionName": "c"});
    let destination = json!({"apiDestinationName": "d", "connectionName": "c",
        "httpApiParameters": {"endpoint": target.url(), "method": "POST"}});
    let targets = json!({"eventRuleName": "r", "eventTargetNames": ["t"], "eventTargets": [
        {"eventTargetName": "t", "className": "acs.api.destination", "config": {"name": "d"}}]});
    for (read, create, input, kind) in [
        ("/bus/getEventBus", "/bus/createEventBus", &json!({}), "EventBus"),
        ("/source/getEventSource", "/source/createEventSource", &source, "EventSource"),
        ("/rule/getEventRule", "/rule/createEventRule", &rule, "EventRule"),
        ("/connection/getConnection", "/connection/createConnection", &connection, "Connection"),
        (
            "/api-destination/getApiDestination",
            "/api-destination/createApiDestination",
            &destination,
            "ApiDestination",
        ),
        ("/target/updateEventTargets", "/target/createEventTargets", &targets, "EventTarget"),
    ] {
        expect(proxy, read, input.clone(), &format!("{kind}NotExist"));
        let mut body = input.clone();
        body["eventBusName"] = "b".into();
        let code = || {
            try_ask(proxy, "POST", create, &body).unwrap().1["code"].as_str().unwrap().to_owned()
        };
        let [refused @ .., created] = race(code);
        assert_eq!(created, "Success", "{create}");
        assert!(refused.iter().all(|it| *it == format!("{kind}AlreadyExist")), "{refused:?}");
        expect(proxy, create, input.clone(), &format!("{kind}AlreadyExist"));
        expect(proxy, read, input.clone(), "Success");
    }
    let update = json!({"apiDestinationName": "d", "description": "orders"});
    expect(proxy, "/api-destination/updateApiDestination", update, "Success");
    // The destination has kept its URL and its connection, which has no credentials.
    ask(proxy, "POST", "/webhook/putEvents?token=b", &json!({}));
    assert!(!target.wait_for(1)[0].headers.contains_key("authorization"));
    for (path, input, code) in [
        ("/connection/deleteConnection", connection, "ConnectionBoundApiDestination"),
        ("/rule/createEventRule", json!({"eventRuleName": "a b"}), "EventRuleNameInvalid"),
        (
            "/target/createEventTargets",
            json!({"eventRuleName": "r", "eventTargets": [{"eventTargetName": "f", "className": "file"}]}),
            "EventTargetMissingAttribute",
        ),
        ("/bus/deleteEventBus", json!({}), "EventBusRuleNotEmptyForDelete"),
        ("/target/deleteEventTargets", targets.clone(), "Success"),
        ("/target/deleteEventTargets", targets, "EventTargetNotExist"),
        ("/rule/deleteEventRule", rule, "Success"),
        ("/bus/deleteEventBus", json!({}), "EventBusSourceNotEmptyForDelete"),
        ("/source/deleteEventSource", source, "Success"),
        ("/bus/deleteEventBus", json!({}), "Success"),
    ] {
        expect(proxy, path, input, code);
    }
}

#[test]
fn a_request_that_stores_no_event_fails() {
    let (_server, proxy, _) = start(TAKES);
    let large = json!({"text": "x".repeat(5_000_000)});
    expect(proxy, "/webhook/putEvents?token=default", large, "RequestParameterInvalid");
    expect(proxy, "/webhook/putEvents?token=none", json!({}), "EventBusNotExist");
    for (bus, status, code) in [("default", 200, "Success"), ("none", 409, "EventBusNotExist")] {
        let headers = format!(
            "ce-specversion: 1.0\r\nce-id: 1\r\nce-source: s\r\nce-type: t\r\nce-eventbusname: {bus}\r\n"
        );
        let (found, answer) = ask_with(&headers, proxy, "POST", "/putEvents", &json!({})).unwrap();
        assert_eq!((found, &answer["entryList"][0]["errorCode"]), (status, &json!(code)));
    }
}

#[test]
fn an_http_source_accepts_only_the_requests_that_its_settings_allow() {
    const REFUSED: &str = "PutEventsRequestSecurityCheckFailed";
    let (_server, proxy, target) = start(TAKES);
    expect(proxy, "/bus/createEventBus", json!({}), "Success");
    ask(proxy, "PUT", "/v1/buses/b/rules/r", &json!({"targets": [target.with(json!({}))]}));
    let source = |method: &str, security: &str, ip: Value, referer: Value| {
        json!({"eventSourceName": "hook", "className": "HttpEvent", "config": {"Type": "HTTP",
            "Method": [method], "SecurityConfig": security, "Ip": ip, "Referer": referer}})
    };
    let open = source("POST", "none", json!([]), json!([]));
    for (input, code) in [
        (source("", "none", json!([]), json!([])), "HttpSourceParametersEmpty"),
        (source("POST", "ip", json!([]), json!([])), "HttpSourceParametersInvalid"),
        (source("POST", "ip", json!(["host"]), json!([])), "HttpSourceParametersInvalid"),
        (open.clone(), "Success"),
    ] {
        expect(proxy, "/source/createEventSource", input, code);
    }
    let config = &expect(proxy, "/source/getEventSource", open.clone(), "Success")["config"];
    let url = config["PublicWebHookUrl"][0].as_str().unwrap();
    let path = url.strip_prefix("http://localhost").unwrap();
    expect(proxy, &format!("{path}&a=1"), json!({"n": 1}), "Success");
    let got = target.wait_for(1).remove(0);
    let attributes = [&got.headers["ce-source"], &got.headers["ce-type"]];
    assert_eq!(attributes, ["hook", "eventbridge:Events:HTTPEvent"]);
    let data: Value = serde_json::from_str(&got.body).unwrap();
    assert_eq!((&data["Body"]["n"], &data["QueryString"]), (&json!(1), &json!({"a": "1"})));
    for (input, code) in [
        (source("PUT", "none", json!([]), json!([])), REFUSED),
        (source("POST", "ip", json!(["192.0.2.1"]), json!([])), REFUSED),
        (source("POST", "ip", json!(["127.0.0.0/8"]), json!([])), "Success"),
        (source("POST", "referer", json!([]), json!(["shop.test"])), REFUSED),
    ] {
        expect(proxy, "/source/updateEventSource", input, "Success");
        expect(proxy, path, json!({}), code);
    }
    assert_eq!(ask_with("referer: shop.test\r\n", proxy, "POST", path, &json!({})).unwrap().0, 200);
    expect(proxy, "/source/deleteEventSource", open, "Success");
    expect(proxy, path, json!({}), REFUSED);
}

#[test]
fn the_token_of_an_http_source_is_enough_but_a_claimed_address_is_not() {
    let data = tempfile::tempdir().unwrap();
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let settings = [("auth.enabled", "true"), ("initAuthenticationUser", first)];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let proxy = server.proxy;
    let target = Target::start(TAKES);
    let boss = |method, path, body: &Value| {
        let (status, answer) = ask_as("boss:open-sesame", proxy, method, path, body).unwrap();
        assert_eq!(status, 200, "{answer}");
        answer
    };
    boss("PUT", "/v1/buses/default/rules/r", &json!({"targets": [target.with(json!({}))]}));
    let source = json!({"eventBusName": "default", "eventSourceName": "s", "className": "HttpEvent",
        "config": {"Type": "HTTP", "Method": ["POST"], "SecurityConfig": "ip", "Ip": ["127.0.0.1"]}});
    boss("POST", "/source/createEventSource", &source);
    let shown = boss("POST", "/source/getEventSource", &source);
    let token = shown["config"]["Token"].as_str().unwrap();
    let path = |token: &str| format!("/webhook/putEvents?token={token}");
    let headers = format!("origin: https://shop.test\r\nx-original-uri: {}\r\n", path(token));
    assert_eq!(post(proxy, "", &path(token), &headers, "{}"), 200);
    assert!(!target.wait_for(1)[0].body.contains(token));
    // The header of an unlisted peer is ignored.
    let claim = "PROXY TCP4 192.0.2.7 127.0.0.1 4711 8081\r\n";
    assert_eq!(post(proxy, claim, &path(token), "", "{}"), 200);
    assert_eq!(post(proxy, "", &path(&"0".repeat(token.len())), "", "{}"), 409);
    assert_eq!(post(proxy, "", &path("default"), "", "{}"), 401);
    assert_eq!(post(proxy, "", &format!("/putEvents?token={token}"), "", "{}"), 401);
}
