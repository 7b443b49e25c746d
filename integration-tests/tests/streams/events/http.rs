//! Details of the HTTP requests that publish events, and of the requests to HTTP targets.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::deliveries::start;
use super::target::{PAUSES, STATUS_FROM_ID, TAKES, ask, dead_letters, event, put, rule};

const EVENTS: &str = "/v1/buses/default/events";

/// Posts a body with lines of further headers, and returns the status.
fn post(proxy: SocketAddr, path: &str, headers: &str, body: &[u8]) -> u16 {
    let mut stream = TcpStream::connect(proxy).unwrap();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split(' ').nth(1).unwrap().parse().unwrap()
}

/// The headers of an event in binary mode, followed by one more header.
fn binary(id: usize, header: &str) -> String {
    format!("ce-specversion: 1.0\r\nce-id: {id}\r\nce-source: /s\r\nce-type: order\r\n{header}\r\n")
}

#[test]
fn a_value_in_a_url_template_cannot_select_another_path() {
    let (_server, proxy, target) = start(TAKES);
    let url = json!({"form": "TEMPLATE", "value": r#"{"n": "$.data.n"}"#,
        "template": target.url() + "/${n}/paid?n=${n}#top"});
    rule(proxy, "r", &target.with(json!({"config": {"url": url, "query.k": "v"}})));
    for (id, value) in ["7/cancel?a&b", "..", ""].into_iter().enumerate() {
        let mut event = event(id, 0);
        event["data"]["n"] = value.into();
        ask(proxy, "POST", EVENTS, &event);
    }
    dead_letters(proxy, 2);
    let got = wait_until("the valid event", || target.got().pop());
    assert_eq!(got.path, "/hook/7%2Fcancel%3Fa%26b/paid?n=7%2Fcancel%3Fa%26b&k=v");
    assert_eq!(target.count(), 1);
}

#[test]
fn a_value_stays_one_form_field_wherever_the_content_type_is_set() {
    const FORM: &str = "Application/X-WWW-Form-URLEncoded; charset=UTF-8";
    let (_server, proxy, target) = start(TAKES);
    let headers = json!([{"name": "CONTENT-TYPE", "value": FORM}]);
    let connection = json!({"auth": {"type": "none"}, "invocation": {"headers": headers}});
    ask(proxy, "PUT", "/v1/connections/form", &connection);
    let template =
        |text| json!({"form": "TEMPLATE", "value": r#"{"n": "$.data.n"}"#, "template": text});
    let settings = [
        json!({"config": {"contentType": FORM}}),
        json!({"config": {"contentType": "text/plain", "header.Content-type": FORM}}),
        json!({"config": {"header.content-type": "text/xml"}, "connection": "form"}),
    ];
    for (name, mut options) in settings.into_iter().enumerate() {
        options["config"]["url"] = target.url().into();
        options["config"]["body"] = template("a=5&n=${n}");
        options["config"]["header.Cookie"] = template("n=${n}");
        rule(proxy, &name.to_string(), &target.with(options));
    }
    let mut event = event(0, 0);
    event["data"]["n"] = "t&a=6;b".into();
    ask(proxy, "POST", EVENTS, &event);
    for got in wait_until("three requests", || Some(target.got()).filter(|it| it.len() >= 3)) {
        assert_eq!(got.body, "a=5&n=t%26a%3D6%3Bb");
        assert_eq!([&got.headers["content-type"], &got.headers["cookie"]], [FORM, "n=t&a=6%3Bb"]);
    }
}

#[test]
fn a_compressed_request_is_decompressed_or_rejected() {
    /// The text `hi`.
    const GZIP: &[u8] =
        &[31, 139, 8, 0, 0, 0, 0, 0, 2, 3, 203, 200, 4, 0, 172, 42, 147, 216, 2, 0, 0, 0];
    let (_server, proxy, target) = start(TAKES);
    ask(proxy, "PUT", "/v1/buses/default/rules/r", &json!({"targets": [target.with(json!({}))]}));
    for (header, body, status) in [
        ("content-encoding: br", GZIP, 415),
        ("content-encoding: gzip, gzip", GZIP, 415),
        ("content-encoding: gzip", &b"hi"[..], 400),
        ("content-encoding: GZIP", GZIP, 202),
    ] {
        assert_eq!(post(proxy, EVENTS, &binary(1, header), body), status, "{header}");
    }
    assert_eq!(target.wait_for(1)[0].body, "hi");
    assert_eq!(post(proxy, "/v1/webhooks/default", "content-encoding: gzip\r\n", GZIP), 202);
    let webhook = target.wait_for(2).remove(1).body;
    assert!(webhook.contains(r#""Body":"hi""#) && !webhook.contains("gzip"), "{webhook}");
    let amazon = "x-amz-target: AWSEvents.PutEvents\r\ncontent-encoding: gzip\r\n";
    assert_eq!(post(proxy, "/", amazon, GZIP), 415);
}

#[test]
fn a_target_retries_the_statuses_that_it_lists() {
    let (_server, proxy, target) = start(STATUS_FROM_ID);
    rule(proxy, "r", &target.with(json!({"retry": {"statuses": [401, 404]}})));
    for status in [401, 404, 409, 503] {
        put(proxy, status..status + 1, 1);
    }
    assert_eq!(dead_letters(proxy, 1)[0]["status"], 409);
    let mut ids: Vec<_> =
        target.wait_for(3).iter().map(|got| got.headers["ce-id"].clone()).collect();
    ids.sort();
    assert_eq!(ids, ["401", "404", "503"]);
}

#[test]
fn an_api_destination_of_amazon_retries_the_statuses_that_amazon_retries() {
    let (_server, proxy, target) = start(STATUS_FROM_ID);
    ask(proxy, "PUT", "/v1/destinations/crm", &json!({"url": target.url()}));
    let targets = json!([{"name": "t", "type": "http", "destination": "crm"}]);
    let rule = json!({"dialect": "aws", "pattern": {"source": ["/test"]}, "targets": targets});
    ask(proxy, "PUT", "/v1/buses/default/rules/r", &rule);
    for status in [401, 404, 409] {
        put(proxy, status..status + 1, 1);
    }
    assert_eq!(dead_letters(proxy, 1)[0]["status"], 404);
    assert!(target.wait_for(2).iter().all(|got| got.headers["eb-attempt"] == "2"));
}

#[test]
fn retry_after_pauses_all_events_of_a_target() {
    let (_server, proxy, target) = start(PAUSES);
    let retry = json!({"attempts": 2, "ageSeconds": 2});
    rule(proxy, "any", &target.with(json!({"retry": retry})));
    rule(proxy, "ordered", &target.with(json!({"retry": retry, "order": "key"})));
    let both_have = |field: &str, value: Value| {
        let counters = ask(proxy, "GET", "/v1/event-counters", &Value::Null);
        (0..2).all(|at| counters["targets"][at][field] == value)
    };
    put(proxy, 0..1, 5);
    wait_until("the pause", || both_have("reachable", false.into()).then_some(()));
    put(proxy, 1..5, 5);
    assert!(dead_letters(proxy, 10).iter().all(|dead| dead["cause"] == "AGE"));
    assert!(both_have("attempts", 1.into()));
    assert_eq!(target.count(), 0);
}

#[test]
fn a_webhook_sender_may_name_its_origin_but_a_browser_page_may_not_publish() {
    let (_server, proxy, _target) = start(TAKES);
    for (origin, status) in [("sender.test", 202), ("https://page.test", 403), ("null", 403)] {
        let headers = binary(1, &format!("origin: {origin}"));
        for path in [EVENTS, "/v1/webhooks/default"] {
            assert_eq!(post(proxy, path, &headers, b"{}"), status, "{origin} {path}");
        }
    }
    assert_eq!(
        post(proxy, "/v1/dead-letters/buses/default/redrive", "origin: sender.test\r\n", b""),
        403
    );
}

#[test]
fn a_trace_continues_from_the_publisher_to_the_target() {
    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let (_server, proxy, target) = start(TAKES);
    rule(proxy, "r", &target.with(json!({})));
    let own = PARENT.replace("4bf9", "0000");
    let cases = [
        (
            format!("traceparent: {PARENT}\r\ntracestate: a=1\r\ntracestate: b=2"),
            [Some(PARENT), Some("a=1,b=2")],
        ),
        (
            format!("ce-traceparent: {own}\r\ntraceparent: {PARENT}\r\ntracestate: a=1"),
            [Some(own.as_str()), None],
        ),
        ("traceparent: invalid\r\ntracestate: a=1".to_owned(), [None, None]),
        ("ce-traceparent: invalid".to_owned(), [None, None]),
    ];
    for (id, (headers, expected)) in cases.iter().enumerate() {
        assert_eq!(post(proxy, EVENTS, &binary(id, headers), b"{}"), 202);
        let got = target.wait_for(id + 1).remove(id);
        let sent =
            ["traceparent", "tracestate"].map(|name| got.headers.get(name).map(String::as_str));
        assert_eq!(sent, *expected, "{headers}");
    }
    let headers = format!("x-amz-target: AWSEvents.PutEvents\r\ntraceparent: {PARENT}\r\n");
    let entries = json!({"Entries": [{"Source": "/s", "DetailType": "order", "Detail": "{}"}]});
    assert_eq!(post(proxy, "/", &headers, entries.to_string().as_bytes()), 200);
    assert_eq!(target.wait_for(cases.len() + 1)[cases.len()].headers["traceparent"], PARENT);
}
