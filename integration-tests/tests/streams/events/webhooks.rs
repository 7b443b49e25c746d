//! Webhook sources: their URLs, their secrets and their commands.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use integration_tests::cluster::{self, Standalone, ferromq, wait_until};
use integration_tests::scrape;
use serde_json::{Value, json};

use super::deliveries::start;
use super::secrets::holds;
use super::target::{TAKES, Target, ask, ask_as, ask_with, try_ask};

const SOURCE: &str = "/v1/buses/default/webhooks/w";
const URL: &str = "/v1/hooks/default/w";
/// The example in GitHub's documentation.
const GITHUB_SECRET: &str = "It's a Secret to Everybody";
const GITHUB_HEADERS: &str = "x-github-event: push\r\nx-github-delivery: d1\r\nx-hub-signature-256: \
    sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17\r\n";

/// Sends `preface` and then a request with exactly this body. Returns the status.
pub(super) fn post(proxy: SocketAddr, preface: &str, path: &str, headers: &str, body: &str) -> u16 {
    let mut stream = TcpStream::connect(proxy).unwrap();
    let request = format!(
        "{preface}POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

#[test]
fn a_verified_request_needs_no_user_and_its_secret_is_encrypted() {
    let data = tempfile::tempdir().unwrap();
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let settings = [("auth.enabled", "true"), ("initAuthenticationUser", first), ("httpPort", "0")];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let proxy = server.proxy;
    let target = Target::start(TAKES);
    let boss =
        |method, path, body: &Value| ask_as("boss:open-sesame", proxy, method, path, body).unwrap();
    let rule = json!({"pattern": {"type": ["github.push"]}, "targets": [target.with(json!({}))]});
    assert_eq!(boss("PUT", "/v1/buses/default/rules/r", &rule).0, 200);
    let source = json!({"verify": {"type": "github", "secret": GITHUB_SECRET}, "status": 202});
    assert_eq!(try_ask(proxy, "PUT", SOURCE, &source).unwrap().0, 401);
    let (_, shown) = boss("PUT", SOURCE, &source);
    assert_eq!([&shown["path"], &shown["verify"]["secret"]], [URL, "********"]);
    assert!(holds(data.path(), URL) && !holds(data.path(), GITHUB_SECRET));

    assert_eq!(post(proxy, "", URL, GITHUB_HEADERS, "Hello, World?"), 401);
    assert_eq!(post(proxy, "", "/v1/webhooks/default", GITHUB_HEADERS, "Hello, World!"), 401);
    assert_eq!(post(proxy, "", "/v1/hooks/default/other", GITHUB_HEADERS, "Hello, World!"), 404);
    for _ in 0..2 {
        assert_eq!(post(proxy, "", URL, GITHUB_HEADERS, "Hello, World!"), 202);
    }
    let got = wait_until("both deliveries", || Some(target.got()).filter(|got| got.len() == 2));
    assert!(got.iter().all(|got| got.headers["ce-id"] == "d1"));
    assert_eq!(got[0].headers["ce-source"], "/webhooks/default/w");
    let metrics = scrape::get(scrape::port(&server.process).unwrap(), "/metrics").unwrap();
    let count = |result| scrape::value(&metrics, &["ferromq_webhook_requests_total", result]);
    assert_eq!([count(r#""stored""#), count(r#""rejected""#)], [Some(2.0), Some(1.0)]);

    assert_eq!(boss("DELETE", SOURCE, &Value::Null).0, 204);
    assert_eq!(post(proxy, "", URL, GITHUB_HEADERS, "Hello, World!"), 404);
}

#[test]
fn the_commands_create_rotate_export_and_apply_a_source() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let proxy = server.proxy;
    let nameserver = server.nameserver;
    let run = |line: &str| {
        let mut command = ferromq();
        command.current_dir(data.path()).args(line.split(' '));
        let output = command.args(["--proxy", &proxy.to_string()]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && !text.contains("-sesame"), "{line}: {text}");
        text
    };
    let manifest = "buses: [{name: b}]\nwebhooks: [{name: w, bus: b, verify: {type: token, secret: old-sesame}}]";
    std::fs::write(data.path().join("all.yaml"), manifest).unwrap();
    std::fs::write(data.path().join("new"), "\u{feff}new-sesame\r\n").unwrap();
    let statuses = || {
        ["old-sesame", "new-sesame"]
            .map(|token| post(proxy, "", &format!("/v1/hooks/b/w?token={token}"), "", "{}"))
    };
    assert!(run("apply -f all.yaml").contains("1 webhook source"));
    assert_eq!(statuses(), [200, 401]);
    assert_eq!(try_ask(proxy, "DELETE", "/v1/buses/b", &Value::Null).unwrap().0, 409);
    run("event webhook rotate w --bus b --secret-file new");
    run("event webhook create w --bus b --status 204");
    assert_eq!(statuses(), [204, 204]);
    run("event webhook rotate w --bus b --finish");
    assert_eq!(statuses(), [401, 204]);
    assert!(run("event webhook list --bus b").contains("/v1/hooks/b/w"));

    run(&format!("export --out exported.yaml -n {nameserver}"));
    assert!(
        !std::fs::read_to_string(data.path().join("exported.yaml")).unwrap().contains("-sesame")
    );
    run("event webhook delete w --bus b --yes");
    let apply = format!("apply -f exported.yaml -n {nameserver}");
    let advice = "event webhook create w --bus b --verify token --secret-file";
    assert!(run(&apply).contains(advice));
    run(&format!("{advice} new"));
    run(&apply);
    assert_eq!(statuses(), [401, 204]);

    // A proxy without the key can list the source, and asks senders to try again.
    let (_process, other) = cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap();
    wait_until("the source at another proxy", || {
        try_ask(other, "GET", "/v1/buses/b/webhooks/w", &Value::Null).ok().filter(|it| it.0 == 200)
    });
    assert_eq!(post(other, "", "/v1/hooks/b/w?token=new-sesame", "", "{}"), 503);
}

#[test]
fn only_a_listed_load_balancer_can_name_the_sender() {
    let preface = "PROXY TCP4 192.0.2.7 127.0.0.1 4711 8081\r\n";
    let forwarded = "x-forwarded-for: 192.0.2.7\r\n";
    for (settings, expected) in [(&[][..], 403), (&[("listener.trustedProxies", "127.0.0.1")], 200)]
    {
        let data = tempfile::tempdir().unwrap();
        let server = Standalone::start(data.path(), settings).unwrap();
        let mut source = json!({"verify": {"type": "address"}, "addresses": ["192.0.2.0/24"]});
        ask(server.proxy, "PUT", SOURCE, &source);
        assert_eq!(post(server.proxy, preface, URL, "", "{}"), expected);
        assert_eq!(post(server.proxy, "", URL, forwarded, "{}"), 403);
        source["trustedProxies"] = json!(["127.0.0.1"]);
        ask(server.proxy, "PUT", SOURCE, &source);
        assert_eq!(post(server.proxy, "", URL, forwarded, "{}"), 200);
        let from_page = format!("{forwarded}origin: https://other.example\r\n");
        assert_eq!(post(server.proxy, "", URL, &from_page, "{}"), 403);
    }
}

#[test]
fn the_route_without_a_source_keeps_bytes_and_ids_and_answers_a_challenge() {
    const BODY: &str = "{\n  \"link\": \"\\/a\\u0026b\"\n}\n";
    let (_server, proxy, target) = start(TAKES);
    let config = json!({"url": target.url(), "body": {"form": "JSONPATH", "value": "$.data.Body"}});
    let rule = json!({"targets": [target.with(json!({ "config": config }))]});
    ask(proxy, "PUT", "/v1/buses/default/rules/r", &rule);
    let headers = "x-gitlab-token: open-sesame\r\nidempotency-key: k1\r\n";
    assert_eq!(post(proxy, "", "/v1/webhooks/default", headers, BODY), 202);
    let got = wait_until("the delivery", || target.got().pop());
    assert_eq!(got.body, BODY);
    let stored = ask(proxy, "GET", "/v1/buses/default/events/k1", &Value::Null).to_string();
    assert!(stored.contains("idempotency-key") && !stored.contains("open-sesame"), "{stored}");
    let handshake = json!({"type": "url_verification", "challenge": "c-1"});
    let (status, answer) = ask_with("", proxy, "POST", "/v1/webhooks/default", &handshake).unwrap();
    assert_eq!((status, &answer["challenge"]), (200, &json!("c-1")));
}

#[test]
fn a_schema_describes_the_senders_body_or_the_whole_request() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let put = |path: &str, body: Value| {
        let (status, answer) = try_ask(server.proxy, "PUT", path, &body).unwrap();
        assert_eq!(status, 200, "{answer}");
        answer.to_string()
    };
    put(SOURCE, json!({"verify": {"type": "token", "secret": "open-sesame"}, "eventType": "paid"}));
    let target = Target::start(TAKES);
    let pattern =
        json!({"type": ["paid"], "data": {"Body": {"total": [5]}, "HttpMethod": ["POST"]}});
    put(
        "/v1/buses/default/rules/r",
        json!({"pattern": pattern, "targets": [target.with(json!({}))]}),
    );
    let save = |schema: &Value| {
        let saving = json!({"schema": schema, "enforce": "reject", "compatibility": "none"});
        put("/v1/buses/default/schemas/paid", saving)
    };
    let broken = save(&json!({"properties": {"sum": {}}}));
    assert!(broken.contains("data.Body.total") && !broken.contains("data.HttpMethod"), "{broken}");
    let body = json!({"type": "object", "required": ["total"], "properties": {"total": {"type": "number"}}});
    for schema in [
        body.clone(),
        json!({"allOf": [{"$ref": "#/$defs/a"}, {"properties": {"Path": {}}}], "$defs": {"a": body}}),
        json!({"required": ["Headers"], "properties": {"Body": body}}),
    ] {
        assert!(!save(&schema).contains("data.Body.total"), "{schema}");
        let statuses = [r#"{"total":5}"#, r#"{"total":"5"}"#, "{}", "text"]
            .map(|body| post(server.proxy, "", &format!("{URL}?token=open-sesame"), "", body));
        assert_eq!(statuses, [200, 400, 400, 400], "{schema}");
    }
    wait_until("the deliveries", || (target.got().len() == 3).then_some(()));
}
