//! The command line and the HTTP API show and write records with all their parts, and with the registry.

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use protocol::kafka::batch::Record;
use serde_json::{Value, json};

use crate::client::{Client, plain, retry};
use crate::setup::Site;

const TIME_MS: i64 = 1_700_000_000_000;

fn new_record(key: &[u8], value: Option<&[u8]>) -> Record {
    let key = Some(Bytes::copy_from_slice(key));
    let value = value.map(Bytes::copy_from_slice);
    Record { offset: 0, time_ms: TIME_MS, key, value, headers: Vec::new() }
}

fn numbered(records: impl IntoIterator<Item = Record>) -> Vec<Record> {
    records.into_iter().zip(0..).map(|(record, offset)| Record { offset, ..record }).collect()
}

fn awkward() -> Vec<Record> {
    let header = |name: &'static str, value: Option<&'static [u8]>| {
        (Bytes::from(name), value.map(Bytes::from))
    };
    let headers = vec![
        header("z", Some(b"1")),
        header("twice", Some(b"a")),
        header("a", Some(b"2")),
        header("twice", None),
        header("bytes", Some(b"\0\xff")),
        header("TRANSACTION_NAME", Some(b"t")),
        header("DELAY", Some(b"3")),
    ];
    let long_key = "k".repeat(9000);
    numbered([
        Record { headers: headers.clone(), ..new_record(b"New  York", Some(b"text")) },
        new_record(b"gone", None),
        new_record(b"empty", Some(b"")),
        Record { time_ms: -1, ..new_record(&7_i32.to_be_bytes(), Some(b"\x1b[2J")) },
        new_record(long_key.as_bytes(), Some(b"long")),
        Record { headers, ..new_record(long_key.as_bytes(), None) },
        Record { key: None, ..new_record(b"", Some(b"no key")) },
        new_record(b"", Some(b"empty key")),
    ])
}

/// A server whose topics have one partition. The first has the awkward records.
fn start(topics: &[&str]) -> (Site, Client) {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    for topic in topics {
        retry(|| client.create(topic, 1, &[]));
    }
    retry(|| client.produce(topics[0], 0, plain(&awkward())));
    (site, client)
}

fn ask(site: &Site, path: &str, body: Option<String>) -> (u16, String) {
    let mut curl = std::process::Command::new("curl");
    curl.args(["-sg", "--noproxy", "*", "-w", "\n%{http_code}"]);
    if let Some(body) = body {
        let file = site.data.path().join("request.json");
        std::fs::write(&file, body).unwrap();
        curl.args(["-H", "content-type: application/json", "--data-binary"]);
        curl.arg(format!("@{}", file.display()));
    }
    let output = curl.arg(format!("http://{}/v1/{path}", site.shell.proxy)).output().unwrap();

    let text = String::from_utf8(output.stdout).unwrap();
    let (answer, status) = text.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), answer.to_owned())
}

#[track_caller]
pub(crate) fn call(site: &Site, path: &str, body: Option<String>) -> Value {
    let (status, answer) = ask(site, path, body);
    assert_eq!(status, 200, "{path}: {answer}");
    serde_json::from_str(&answer).unwrap()
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[track_caller]
fn check_awkward(messages: &[Value]) {
    let headers = json!([
        {"name": "z", "value": "1"}, {"name": "twice", "value": "a"}, {"name": "a", "value": "2"},
        {"name": "twice", "value": null}, {"name": "bytes", "value": {"base64": "AP8="}},
        {"name": "TRANSACTION_NAME", "value": "t"}, {"name": "DELAY", "value": "3"},
    ]);
    let record = |index: usize, field: &str| messages[index]["record"][field].clone();
    assert_eq!((record(0, "key"), record(0, "headers")), (json!("New  York"), headers));
    assert_eq!((record(0, "timestampMs"), record(3, "timestampMs")), (json!(TIME_MS), json!(-1)));
    assert_eq!(record(3, "key"), json!({"base64": "AAAABw=="}));
    assert_eq!(record(4, "value"), "long");
    assert_eq!(
        [record(4, "key"), record(5, "key")],
        [json!("k".repeat(9000)), json!("k".repeat(9000))]
    );
    assert_eq!((record(6, "key"), record(7, "key")), (Value::Null, json!("")));

    let tombstones = (0..messages.len()).filter(|index| messages[*index]["tombstone"] == true);
    assert_eq!(Vec::from_iter(tombstones), [1, 5]);
    assert_eq!([&messages[1]["body"], &messages[2]["body"], &messages[5]["body"]], [""; 3]);
}

#[test]
fn every_reader_shows_the_four_parts_and_every_import_keeps_them() {
    let (site, mut client) = start(&["source", "by-pub", "by-http"]);
    let of_sub = site.shell.ok("sub source --since start --no-follow -o json", "");
    let exported = ask(&site, "topics/source/export", None).1;
    check_awkward(&lines(&of_sub));
    check_awkward(&lines(&exported));
    check_awkward(call(&site, "groups/web/receive?topic=source&max=32&waitMs=10000", Some("{}".to_owned()))["messages"].as_array().unwrap());
    assert_eq!(lines(&of_sub)[0]["record"]["partition"], 0);
    assert_eq!(lines(&exported)[0]["record"]["partition"], 0);

    // A list has the start of a long key, with or without a value.
    let listed = call(&site, "topics/source/messages?order=oldest", None)["items"].take();
    assert!(listed[4]["record"]["key"].as_str().unwrap().starts_with("kkk"));
    assert_eq!(listed[5]["record"]["key"], listed[4]["record"]["key"]);
    assert_eq!((&listed[5]["tombstone"], &listed[5]["body"]), (&json!(true), &json!("")));

    site.shell.ok("pub by-pub --input json", &exported);
    call(&site, "topics/by-http/messages", Some(of_sub));
    for topic in ["by-pub", "by-http"] {
        assert_eq!(client.read(topic, 0, 0).unwrap(), awkward(), "{topic}");
    }
}

#[test]
fn a_person_sees_a_record_and_a_pipe_gets_the_stored_bytes() {
    let (site, _) = start(&["source"]);
    let sub =
        |flags: &str| site.shell.ok(&format!("sub source --since start --no-follow {flags}"), "");
    assert_eq!(sub("--limit 3"), "text\n\n\n");
    assert_eq!(sub("--limit 3 --decode"), "text\nnull\n\n");

    let wide = sub("-o wide");
    let table = site.shell.ok("message find source --offset 0 -o wide", "");
    for (text, parts) in [
        (
            &wide,
            [
                r#"key="New  York" header=z=1 header=twice=a header=a=2 header=twice header=bytes=\x00\xff"#,
                "key=gone (tombstone)",
                "key=empty (empty)",
                "k long\n",
                r"\x1b[2J",
                "partition=0",
            ],
        ),
        (
            &table,
            [
                r"z=1, twice=a, a=2, twice, bytes=\x00\xff",
                "(tombstone)",
                "(empty)",
                "New  York",
                r"\x00\x00\x00\x07",
                "PARTITION",
            ],
        ),
    ] {
        for part in parts {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(
            !text.contains("KAFKA") && !text.contains("sha256") && !text.contains('\x1b'),
            "{text}"
        );
    }
    assert!(sub("-o wide --key-format int32").contains(" key=7 "));
}

#[test]
fn a_kafka_consumer_gets_exactly_the_written_parts() {
    let (site, mut client) = start(&["source", "by-pub", "by-http"]);
    let flags = format!("--timestamp {TIME_MS} --header b=1 --header a --header b=");
    site.shell.ok(&format!("pub by-pub {flags} --key-separator :"), "New York:x\nempty:\n");
    site.shell.ok(&format!("pub by-pub {flags} -k 7 --key-format int64 --tombstone"), "");

    let headers = json!([{"name": "b", "value": "1"}, {"name": "a"}, {"name": "b", "value": ""}]);
    let record = |key: Value| json!({"key": key, "headers": headers, "timestampMs": TIME_MS});
    let messages = json!([
        {"body": "x", "record": record(json!("New York"))},
        {"body": "", "record": record(json!("empty"))},
        {"tombstone": true, "record": record(json!({"base64": "AAAAAAAAAAc="}))},
    ]);
    call(&site, "topics/by-http/messages", Some(messages.to_string()));

    let headers =
        vec![("b".into(), Some("1".into())), ("a".into(), None), ("b".into(), Some("".into()))];
    let expected = [
        new_record(b"New York", Some(b"x")),
        new_record(b"empty", Some(b"")),
        new_record(&7_i64.to_be_bytes(), None),
    ];
    let expected = numbered(expected.map(|record| Record { headers: headers.clone(), ..record }));
    for topic in ["by-pub", "by-http"] {
        assert_eq!(client.read(topic, 0, 0).unwrap(), expected, "{topic}");
    }
    site.shell.fails(
        "pub by-pub -k x --key-format int32 body",
        "",
        &["the key `x` must be an integer"],
    );
}

/// Registers Avro subjects for the keys and the values of `shop.orders`, and returns their prefixes.
fn register(site: &Site) -> [Vec<u8>; 2] {
    let schema = |name: &str, field: &str, kind: &str| json!({"type": "record", "name": name, "fields": [{"name": field, "type": kind}]});
    [("key", schema("Key", "id", "int")), ("value", schema("Order", "item", "string"))].map(
        |(part, schema)| {
            let path = format!("schema-registry/subjects/shop.orders-{part}/versions");
            let body = json!({"schema": schema.to_string()}).to_string();
            let answer = wait_until("the registry", || {
                Some(ask(site, &path, Some(body.clone()))).filter(|answer| answer.0 == 200)
            });
            let id = serde_json::from_str::<Value>(&answer.1).unwrap()["id"].as_u64().unwrap();
            [&[0][..], &u32::try_from(id).unwrap().to_be_bytes()].concat()
        },
    )
}

#[test]
fn json_is_encoded_and_decoded_with_the_subjects() {
    let (site, mut client) = start(&["source", "shop.orders"]);
    let [key_prefix, value_prefix] = register(&site);
    let proxy = site.shell.proxy;
    let publish = format!(
        r#"pub shop%orders --proxy {proxy} --subject shop.orders-value --key-subject shop.orders-key --timestamp {TIME_MS} -k {{"id":7}}"#
    );
    let path = "topics/shop%25orders/messages?subject=shop.orders-value&keySubject=shop.orders-key";
    let message = |body: &str| {
        Some(
            json!([{"body": body, "record": {"key": r#"{"id": 7}"#, "timestampMs": TIME_MS}}])
                .to_string(),
        )
    };

    site.shell.ok(&format!(r#"{publish} {{"item":"hat"}}"#), "");
    call(&site, path, message(r#"{"item": "hat"}"#));
    let expected = new_record(
        &[&key_prefix[..], b"\x0e"].concat(),
        Some(&[&value_prefix[..], b"\x06hat"].concat()),
    );
    assert_eq!(client.read("shop.orders", 0, 0).unwrap(), numbered([expected.clone(), expected]));

    site.shell.fails(&format!(r#"{publish} {{"item":5}}"#), "", &["shop.orders-value", "item"]);
    site.shell.fails(
        &format!("pub source --proxy {proxy} --subject none 1"),
        "",
        &["`none` does not exist"],
    );
    let (status, answer) = ask(&site, path, message(r#"{"item": 5}"#));
    assert!(status == 400 && answer.contains("message 1") && answer.contains("item"), "{answer}");

    let damaged = [&value_prefix[..], b"\x10h"].concat();
    let bad = [new_record(b"a", Some(&damaged)), new_record(b"b", Some(b"\0\0\0\0\x05\x02a"))];
    client.produce("shop.orders", 0, plain(&numbered(bad))).unwrap();
    let sub = |flags: &str| {
        site.shell.run(&format!("sub shop%orders --since start --no-follow {flags}"), "")
    };
    let of_http = call(&site, "topics/shop%25orders/messages?order=oldest", None)["items"].take();
    for messages in [json!(lines(&printed(&sub("-o json")))), of_http] {
        assert_eq!(messages[0]["decoded"]["json"], r#"{"item":"hat"}"#);
        assert_eq!(messages[0]["decodedKey"]["json"], r#"{"id":7}"#);
        for (index, reason) in [(2, "ends in the middle"), (3, "no schema with the id 5")] {
            assert!(
                messages[index]["decoded"]["error"].as_str().unwrap().contains(reason),
                "{messages}"
            );
        }
    }
    assert_eq!(sub("--limit 1").stdout, [&value_prefix[..], b"\x06hat\n"].concat());
    assert_eq!(printed(&sub("--limit 1 --decode")), "{\"item\":\"hat\"}\n");
    assert!(printed(&sub("-o wide")).contains(r"\x10h (cannot decode the body: the body ends"));
    assert!(!printed(&sub("-o wide --decode=false")).contains("item"));
}

#[test]
fn a_key_is_found_as_text_or_json() {
    let (site, mut client) = start(&["source", "shop.orders"]);
    let [prefix, _] = register(&site);
    retry(|| client.create("table", 1, &[("cleanup.policy", "compact")]));
    let avro = new_record(&[&prefix[..], b"\x0e"].concat(), Some(b"avro"));
    client.produce("shop.orders", 0, plain(&[avro])).unwrap();
    let numbers = numbered([
        new_record(&8_i64.to_be_bytes(), Some(b"number")),
        new_record(b"8", Some(b"digit")),
    ]);
    client.produce("shop.orders", 0, plain(&numbers)).unwrap();
    retry(|| client.produce("table", 0, plain(&numbers[..1])));

    let bodies = |messages: &Value| {
        let mut bodies = Vec::from_iter(
            messages.as_array().unwrap().iter().map(|message| message["body"].to_string()),
        );
        bodies.sort();
        bodies.join(" ").replace('"', "")
    };
    for (topic, key, expected) in [
        ("shop%orders", r#"{"id":7}"#, "avro"),
        ("shop%orders", "8", "digit number"),
        ("source", "7", r"\u001b[2J"),
    ] {
        assert_eq!(
            bodies(&site.shell.json(&format!("message find {topic} --key {key}"))),
            expected
        );
        let path = format!(
            "topics/{}/messages?q=key:{}",
            topic.replace('%', "%25"),
            key.replace('"', "%22")
        );
        assert_eq!(bodies(&call(&site, &path, None)["items"]), expected);
    }
    assert_eq!(
        bodies(&call(&site, "topics/source/messages?q=key:%22New%20%20York%22", None)["items"]),
        "text"
    );
    assert_eq!(bodies(&site.shell.json("message value table 8")), "number");
    assert_eq!(call(&site, "topics/table/keys/8", None)["body"], "number");
    site.shell.fails("message find source --key York", "", &["no message with the key `York`"]);
}

#[test]
fn a_redriven_or_resent_record_keeps_its_parts() {
    let (site, _) = start(&["source"]);
    let count = awkward().len();
    let consume = || {
        let mut messages =
            lines(&site.shell.ok(&format!("sub source --group g --limit {count} -o json"), ""));
        let position = |message: &Value| {
            let key = &message["record"]["key"];
            let keys =
                [json!("New  York"), json!("gone"), json!("empty"), json!({"base64": "AAAABw=="})];
            let last = if key.is_null() {
                6
            } else if *key == "" {
                7
            } else {
                4 + usize::from(message["tombstone"] == true)
            };
            keys.iter().position(|known| known == key).unwrap_or(last)
        };
        messages.sort_by_key(position);
        check_awkward(&messages);
        messages
    };

    site.shell.ok("group create g --retries 0", "");
    site.shell.ok(&format!("sub source --group g --limit {count} --exec false"), "");
    wait_until("the dead letters", || {
        let (_, answer) = ask(&site, "groups/g/dead-letters", None);
        answer.matches("\"record\"").count() == count
    });
    call(&site, "groups/g/redrive", Some("{}".to_owned()));

    for message in consume() {
        site.shell.ok(
            &format!("message resend source {} --group g", message["id"].as_str().unwrap()),
            "",
        );
    }
    consume();
}
