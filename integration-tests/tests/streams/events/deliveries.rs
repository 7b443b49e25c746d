//! What targets get, and what becomes of events that they do not take.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};

use integration_tests::ask::send;
use integration_tests::cluster::{Process, Standalone, ferromq, wait_until};
use integration_tests::wire::Wire;
use protocol::header::send::Send;
use protocol::record::sys_flag::{COMPRESSED, COMPRESSION_ZSTD};
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::target::{
    BUSY, FAILS, FAILS_ONE_KEY, REFUSES, TAKES, Target, ask, dead_letters, event, put, rule,
    try_ask,
};

const EVENTS: &str = "/v1/buses/default/events";
const RULE: &str = "/v1/buses/default/rules/r";

/// A server, the address of its proxy, and a target.
pub(crate) fn start(mode: u8) -> ((Standalone, TempDir), SocketAddr, Target) {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let proxy = server.proxy;
    ((server, data), proxy, Target::start(mode))
}

#[test]
fn fields_are_changed_before_parameters_are_made() {
    let (_server, proxy, target) = start(TAKES);
    let mut to = target.with(json!({"edits": [
        {"op": "mask", "path": "$.data.n", "keep": 2},
        {"op": "insert", "path": "$.data.vat", "value": 19},
        {"op": "delete", "path": "$.partitionkey"}]}));
    to["config"]["header.n"] = json!({"form": "JSONPATH", "value": "$.data.n"});
    to["config"]["header.constant"] = json!({"a": 1});
    rule(proxy, "r", &to);
    put(proxy, 1234..1235, 1);
    let got = target.wait_for(1).remove(0);
    assert_eq!(got.body, r#"{"n":"**34","vat":19}"#);
    assert_eq!([&got.headers["n"], &got.headers["constant"]], ["**34", r#"{"a":1}"#]);
    assert!(!got.headers.contains_key("ce-partitionkey"));
    let mut text = event(2, 0);
    (text["datacontenttype"], text["data"]) = ("text/plain".into(), "n=1234".into());
    ask(proxy, "POST", EVENTS, &text);
    assert!(dead_letters(proxy, 1)[0]["reason"].as_str().unwrap().contains("not JSON"));
}

#[test]
fn a_target_that_cannot_work_is_refused_with_the_place() {
    let (_server, proxy, target) = start(TAKES);
    for (options, field) in [
        (json!({"edits": [{"op": "delete", "path": "$.id"}]}), "edits"),
        (json!({"config": {"url": "127.0.0.1/hook"}}), "config.url"),
        (json!({"config": {"url": target.url(), "format": "xml"}}), "config.format"),
        (json!({"config": {"url": target.url(), "method": "POST /"}}), "config.method"),
        (json!({"type": "rocketmq", "config": {"topic": "no topic"}}), "config.topic"),
        (json!({"type": "file", "config": {"path": "../out"}}), "config.path"),
        (json!({"config": {"url": target.url(), "body": {"form": "PATH"}}}), "config.body"),
    ] {
        let (status, answer) =
            try_ask(proxy, "PUT", RULE, &json!({"targets": [target.with(options)]})).unwrap();
        assert!(
            status == 400 && answer.to_string().contains(&format!("targets[0].{field}")),
            "{answer}"
        );
    }
}

#[test]
fn messages_are_events_however_they_are_compressed() {
    const GZIP: &[u8] =
        &[31, 139, 8, 0, 0, 0, 0, 0, 2, 3, 203, 200, 4, 0, 172, 42, 147, 216, 2, 0, 0, 0];
    let (server, proxy, target) = start(TAKES);
    ask(proxy, "PUT", RULE, &json!({"targets": [target.with(json!({"order": "queue"}))]}));
    let mut wire = Wire::connect(server.0.broker).unwrap();
    for (sys_flag, body) in
        [(0, &b"plain"[..]), (COMPRESSED, GZIP), (COMPRESSED | COMPRESSION_ZSTD, b"as sent")]
    {
        let header = Send { sys_flag, ..Send::plain("tests", "default", 0) };
        assert_eq!(
            wire.call(send(RequestCode::SendMessageV2, &header, body.to_vec())).unwrap().code,
            0
        );
    }
    let got = target.wait_for(3);
    assert_eq!([&got[0].body, &got[1].body, &got[2].body], ["plain", "hi", "as sent"]);
    assert_eq!(got[2].headers["ce-contentencoding"], "zstd");
}

#[test]
fn all_events_of_a_dead_target_become_dead_letters_in_their_time() {
    let (_server, proxy, target) = start(FAILS);
    rule(proxy, "attempts", &target.with(json!({"retry": {"attempts": 3}})));
    rule(proxy, "age", &target.with(json!({"retry": {"ageSeconds": 2}})));
    put(proxy, 0..100, 7);
    for dead in dead_letters(proxy, 200) {
        assert_eq!(dead["cause"], dead["rule"].as_str().unwrap().to_uppercase());
    }
    let counters = ask(proxy, "GET", "/v1/event-counters", &Value::Null);
    assert_eq!(counters["targets"][0]["matched"], 100, "what comes back is not matched again");
}

#[test]
fn an_event_at_the_limits_comes_back_from_the_dead_letters_unchanged() {
    let (_server, proxy, target) = start(REFUSES);
    rule(proxy, &"r".repeat(64), &target.with(json!({"name": "t".repeat(64)})));
    let long = "x".repeat(8080);
    let event = json!({"specversion": "1.0", "id": "1", "source": "/t", "type": "order",
        "a": long, "b": long, "c": long, "d": long, "data_base64": "AA=="});
    ask(proxy, "POST", EVENTS, &event);
    dead_letters(proxy, 1);
    target.set(TAKES);
    ask(proxy, "POST", "/v1/dead-letters/buses/default/redrive", &Value::Null);
    let got = target.wait_for(1).remove(0);
    assert_eq!((&got.headers["ce-d"], got.body.as_str()), (&long, "\0"));
}

#[test]
fn a_failing_key_holds_up_no_other_and_its_backlog_outlives_the_order() {
    let (_server, proxy, target) = start(FAILS_ONE_KEY);
    rule(proxy, "r", &target.with(json!({"order": "key"})));
    put(proxy, 0..100, 10);
    assert!(target.wait_for(90).iter().all(|got| got.headers["ce-partitionkey"] != "k0"));
    rule(proxy, "r", &target.with(json!({})));
    target.set(TAKES);
    target.wait_for(100);
}

#[test]
fn a_backlog_goes_to_a_target_as_it_is_now() {
    let (_server, proxy, old) = start(TAKES);
    rule(proxy, "r", &old.with(json!({"ownPosition": true, "ratePerSecond": 1})));
    put(proxy, 0..300, 7);
    old.wait_for(1);
    let new = Target::start(TAKES);
    rule(proxy, "r", &new.with(json!({})));
    wait_until("whole backlog", || (old.got().len() + new.got().len() >= 300).then_some(()));
}

#[test]
fn targets_that_are_saved_at_the_same_time_all_stay() {
    let (_server, proxy, target) = start(TAKES);
    ask(proxy, "PUT", RULE, &json!({}));
    std::thread::scope(|scope| {
        for n in 0..20 {
            let to = target.with(json!({"name": format!("t{n}")}));
            scope.spawn(move || ask(proxy, "PUT", &format!("{RULE}/targets/t{n}"), &to));
        }
    });
    assert_eq!(ask(proxy, "GET", RULE, &Value::Null)["targets"].as_array().unwrap().len(), 20);
}

#[test]
fn a_rule_begins_in_the_past_with_its_first_target_and_only_once() {
    let ((server, data), proxy, target) = start(TAKES);
    put(proxy, 0..1, 1);
    ask(proxy, "PUT", RULE, &json!({"start": "earliest"}));
    ask(proxy, "PUT", &format!("{RULE}/targets/t"), &target.with(json!({"order": "key"})));
    target.wait_for(1);
    ask(proxy, "POST", &format!("{RULE}/disable"), &Value::Null);
    put(proxy, 1..2, 1);
    drop(server);
    let server = Standalone::start(data.path(), &[]).unwrap();
    let proxy = server.proxy;
    ask(proxy, "POST", &format!("{RULE}/enable"), &Value::Null);
    put(proxy, 2..3, 1);
    assert!(target.wait_for(2).iter().all(|got| got.headers["ce-id"] != "1"));
}

#[test]
fn a_circle_through_a_topic_ends() {
    let (_server, proxy, _) = start(TAKES);
    rule(proxy, "r", &json!({"name": "t", "type": "rocketmq", "config": {"topic": "default"}}));
    ask(proxy, "POST", EVENTS, &event(1, 1));
    assert!(dead_letters(proxy, 1)[0]["reason"].as_str().unwrap().contains("circle"));
}

#[test]
fn data_that_could_be_misread_arrives_as_it_was_put() {
    const EXACT: &str = r#"{"z": 12345678901234567890123, "a": 1.50}"#;
    let (_server, proxy, target) = start(TAKES);
    rule(proxy, "r", &target.with(json!({})));
    let mut empty = event(1, 0);
    let mut nested = event(2, 0);
    (empty["datacontenttype"], empty["data"]) = ("text/plain".into(), "".into());
    nested["datacontenttype"] = "application/cloudevents+json".into();
    ask(proxy, "POST", EVENTS, &json!([empty, nested]));
    let put = ["event", "put", "--type", "order", EXACT, "--proxy", &proxy.to_string()];
    assert!(ferromq().args(put).output().unwrap().status.success());
    let mut bodies: Vec<String> = target.wait_for(3).into_iter().map(|got| got.body).collect();
    bodies.sort();
    assert_eq!(bodies, ["", r#"{"n":2}"#, EXACT]);
}

#[test]
fn a_webhook_of_any_method_and_body_is_an_event() {
    let (_server, proxy, target) = start(TAKES);
    ask(proxy, "PUT", RULE, &json!({"targets": [target.with(json!({}))]}));
    let request =
        b"PROPFIND /v1/webhooks/default/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n\xff\0";
    let mut stream = TcpStream::connect(proxy).unwrap();
    stream.write_all(request).unwrap();
    let data: Value = serde_json::from_str(&target.wait_for(1)[0].body).unwrap();
    assert_eq!([&data["HttpMethod"], &data["BodyBase64"]], ["PROPFIND", "/wA="]);
}

#[test]
fn the_json_of_a_webhook_stays_as_it_was_written() {
    const BODY: &str = r#"{"z": 1.10, "id": 123456789012345678901234567890}"#;
    let (_server, proxy, target) = start(TAKES);
    ask(proxy, "PUT", RULE, &json!({"targets": [target.with(json!({}))]}));
    let head = "POST /v1/webhooks/default/ HTTP/1.1\r\nhost: localhost\r\ncontent-length";
    let mut stream = TcpStream::connect(proxy).unwrap();
    write!(stream, "{head}: {}\r\n\r\n{BODY}", BODY.len()).unwrap();
    let data = target.wait_for(1).remove(0).body;
    assert!(data.starts_with(&format!(r#"{{"Body":{BODY},"Headers":"#)), "{data}");
}

#[test]
fn an_event_that_no_replica_confirms_is_not_accepted() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    put(server.proxy, 0..1, 1);
    drop(server);
    let settings =
        [("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2"), ("slaveTimeout", "100")];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let (status, answer) = try_ask(server.proxy, "POST", EVENTS, &event(1, 1)).unwrap();
    assert_eq!(status, 503, "{answer}");
    assert_eq!(try_ask(server.proxy, "POST", "/webhook/putEvents", &json!({})).unwrap().0, 503);
}

#[test]
fn other_keys_pass_a_backlog_that_no_reader_could_hold_and_it_follows_in_order() {
    const BACKLOG: usize = 5000;
    let (_server, proxy, target) = start(FAILS_ONE_KEY);
    rule(proxy, "r", &target.with(json!({"order": "key"})));
    (0..BACKLOG).step_by(1000).for_each(|from| put(proxy, from..from + 1000, 1));
    // So many keys that some share the queue of the one that fails.
    put(proxy, BACKLOG + 1..BACKLOG + 100, 100);
    target.wait_for(99);
    target.set(TAKES);
    // A changed target is tried at once.
    rule(proxy, "r", &target.with(json!({"order": "key", "concurrency": 8})));
    // Each takes a pull and a request, one after the other: a busy machine only has to make progress.
    for count in (500..=BACKLOG).step_by(500) {
        wait_until("backlog", || (target.count() >= count + 99).then_some(()));
    }
    let ids =
        target.got().into_iter().skip(99).map(|got| got.headers["ce-id"].parse::<usize>().unwrap());
    assert!(ids.eq(0..BACKLOG));
}

#[test]
fn a_watched_list_shows_what_is_new_and_a_watched_change_is_made_once() {
    let (_server, proxy, _) = start(TAKES);
    let watched = |words: &[&str]| {
        let mut command = ferromq();
        command.args(words).args(["--watch", "1s", "--proxy", &proxy.to_string()]);
        Process::start(command).unwrap()
    };
    let list = watched(&["event", "bus", "list"]);
    list.line(|line| line.find("default")).unwrap();
    assert!(watched(&["event", "bus", "create", "orders"]).ended().unwrap().success());
    list.line(|line| line.find("orders")).unwrap();
}

#[test]
fn events_age_while_they_wait_behind_a_failing_one() {
    let (_server, proxy, target) = start(FAILS);
    rule(proxy, "r", &target.with(json!({"order": "key", "retry": {"ageSeconds": 2}})));
    put(proxy, 0..100, 1);
    dead_letters(proxy, 100);
}

#[test]
fn the_events_of_a_batch_go_to_their_own_addresses() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let target = Target::start(TAKES);
    let key = json!({"form": "JSONPATH", "value": "$.partitionkey"});
    let config = json!({"url": format!("{}/*", target.url()), "path.1": key, "body": key});
    rule(server.proxy, "r", &target.with(json!({"config": config, "batch": {"count": 10}})));
    put(server.proxy, 0..20, 5);
    wait_until("all events", || {
        let mut count = 0;
        for got in target.got() {
            let keys: Vec<String> = serde_json::from_str(&got.body).unwrap();
            assert!(keys.iter().all(|key| got.path.ends_with(key.as_str())), "{keys:?}");
            count += keys.len();
        }
        (count >= 20).then_some(())
    });
}

#[test]
fn a_batch_that_waits_is_split_when_its_target_is_changed() {
    let (_server, proxy, target) = start(TAKES);
    let id = json!({"form": "JSONPATH", "value": "$.id"});
    let mut to =
        target.with(json!({"batch": {"count": 2}, "ownPosition": true, "ratePerSecond": 1}));
    to["config"]["body"] = id.clone();
    rule(proxy, "r", &to);
    put(proxy, 0..200, 1);
    wait_until("first batch", || target.got().pop());
    to["config"]["header.id"] = id;
    rule(proxy, "r", &to);
    let got = wait_until("new header", || {
        target.got().into_iter().find(|got| got.headers.contains_key("id"))
    });
    assert_eq!(got.body, json!([got.headers["id"]]).to_string());
}

#[test]
fn a_bus_that_is_made_again_has_no_old_replays() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    for _ in 0..2 {
        ask(server.proxy, "PUT", "/v1/buses/b", &json!({}));
        ask(server.proxy, "PUT", "/v1/buses/b/replays/r", &json!({"fromMs": 0, "untilMs": 1}));
        ask(server.proxy, "DELETE", "/v1/buses/b", &Value::Null);
    }
}

#[test]
fn an_event_goes_over_another_bus_into_a_file_and_a_dry_run_finds_it() {
    let (server, proxy, _target) = start(TAKES);
    ask(proxy, "POST", "/bus/createEventBus", &json!({"eventBusName": "other"}));
    let to_file = json!({"targets": [{"name": "t", "type": "file", "config": {"path": "out"}}]});
    ask(proxy, "PUT", "/v1/buses/other/rules/r", &to_file);
    rule(proxy, "r", &json!({"name": "t", "type": "bus", "config": {"bus": "other"}}));
    put(proxy, 0..2, 1);
    let lines = wait_until("both events in the file", || {
        let lines = std::fs::read_to_string(server.1.path().join("events/out")).ok()?;
        (lines.matches('\n').count() == 2).then_some(lines)
    });
    assert!(lines.lines().all(|line| line.contains(r#""ebhops":"1""#)), "{lines}");
    let wanted = json!({"pattern": {"data": {"n": [1]}}});
    let found = ask(proxy, "POST", "/v1/buses/default/dry-run?fromMs=0", &wanted);
    assert_eq!(found["matched"], 1);
    assert_eq!(found["samples"][0]["event"]["id"], "1");
}

#[test]
fn the_next_attempt_waits_as_long_as_retry_after_says() {
    let (_server, proxy, target) = start(BUSY);
    rule(proxy, "r", &target.with(json!({})));
    let begun_ms = clock::now_ms();
    put(proxy, 0..1, 1);
    assert_eq!(target.wait_for(1)[0].headers["eb-attempt"], "2");
    let waited_ms = clock::now_ms() - begun_ms;
    assert!(waited_ms >= 2000, "{waited_ms} ms");
}

/// What a command says, on either stream.
pub(crate) fn said(proxy: SocketAddr, words: &[&str]) -> String {
    let ran = ferromq().args(words).args(["--proxy", &proxy.to_string()]).output().unwrap();
    String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap()
}

#[test]
fn a_rule_keeps_all_digits_of_its_pattern() {
    const DATA: &str = r#"{"n":123456789012345678901}"#;
    let (_server, proxy, target) = start(TAKES);
    let create = |pattern| {
        said(proxy, &["rule", "create", "r", "--pattern", pattern, "--http", &target.url()])
    };
    assert!(create(r#"{"id": ["1"], "id": ["2"]}"#).contains("`id` appears twice"));
    create(r#"{"data": {"n": [123456789012345678901]}}"#);
    said(proxy, &["event", "put", "--type", "order", DATA]);
    assert_eq!(target.wait_for(1)[0].body, DATA);
}

#[test]
fn an_event_with_indented_data_is_one_line_of_a_file() {
    let ((_server, data), proxy, _) = start(TAKES);
    said(proxy, &["rule", "create", "r", "--to-file", "all"]);
    said(proxy, &["event", "put", "--type", "order", "{\r\n  \"a\": \"b\\n\"\r\n}"]);
    let read = || std::fs::read_to_string(data.path().join("events/all")).ok();
    let text = wait_until("a line", || read().filter(|text| text.ends_with('\n')));
    let event: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    assert_eq!(event["data"], json!({"a": "b\n"}));
}

#[test]
fn a_full_list_has_the_oldest_dead_letters_of_all_queues_and_says_so() {
    let (_server, proxy, target) = start(REFUSES);
    rule(proxy, "r", &target.with(json!({"order": "key"})));
    put(proxy, 0..40, 1);
    let all = dead_letters(proxy, 40);
    assert!(all.is_sorted_by_key(|dead| dead["diedMs"].as_i64()));
    let first = ask(proxy, "GET", "/v1/dead-letters/buses/default?limit=5", &Value::Null);
    assert_eq!(first["items"], json!(all[..5]));
    let listed = said(proxy, &["dead", "list", "--bus", "default", "--limit", "20"]);
    assert!(listed.contains("20 of 40 dead letters are shown"), "{listed}");
}

#[test]
fn a_wrong_name_is_explained_and_stands_for_no_other() {
    let (_server, proxy, _) = start(TAKES);
    assert!(said(proxy, &["rule", "create", "my rule"]).contains("a name must consist of letters"));
    said(proxy, &["rule", "create", "r"]);
    assert!(said(proxy, &["rule", "delete", "r#2", "--yes"]).contains("has no rule `r#2`"));
}

#[test]
fn of_events_with_the_same_id_the_newest_is_shown_and_explained() {
    let (_server, proxy, _) = start(TAKES);
    ask(proxy, "PUT", RULE, &json!({"pattern": {"data": {"n": [1]}}}));
    let mut again = event(1, 0);
    ask(proxy, "POST", EVENTS, &again);
    let put_ms = clock::now_ms();
    wait_until("a later time", || (clock::now_ms() > put_ms).then_some(()));
    again["data"]["n"] = 2.into();
    ask(proxy, "POST", EVENTS, &again);
    let fate = wait_until("both events", || {
        let (_, fate) = try_ask(proxy, "GET", &format!("{EVENTS}/1"), &Value::Null).ok()?;
        (fate["copies"] == 2).then_some(fate)
    });
    assert_eq!((&fate["event"], &fate["rules"][0]["matches"]), (&again, &json!(false)));
}
