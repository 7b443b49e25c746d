//! Tests settings, names and formats. No test here sends a request.

use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use connector::{CompiledTarget, Delivery, Dialer, Place, SinkError};
use events::address::Policy;
use events::event::Event;
use events::transform::Segment;
use parquet_writer::Value as Cell;
use serde_json::{Value, json};

use super::*;
use crate::bucket::Bucket;
use crate::columns::Columns;
use crate::directory::Directory;
use crate::files::{Encoded, Encoder, FILES_MAX, File, Files};
use crate::location::Service;

/// 2026-01-31T20:15:00Z.
const STORED_MS: i64 = 1_769_890_500_000;

fn target(config: &Value) -> Target {
    let is_folder = config["url"].as_str().is_some_and(|url| url.starts_with("file"));
    let connection = (!is_folder).then_some("c");
    let target = json!({"name": "t", "type": "s3", "connection": connection, "config": config});
    serde_json::from_value(target).expect("the target is valid")
}

fn settings(config: Value) -> Settings {
    Settings::of(PARAMETERS, config).expect("the settings are valid")
}

/// Encodes events with this data, from the offset 3 of a stream or else as a rule does.
fn encode(mut config: Value, data: &[&str], is_placed: bool) -> Result<Encoded, SinkError> {
    config["url"] = "file://lake".into();
    let rule = json!({"bus": "b", "name": "r", "pattern": {}, "targets": []});
    let rule = serde_json::from_value(rule).expect("the rule is valid");
    let target = CompiledTarget::new(&[TARGET], &rule, target(&config)).expect("it is valid");
    let encoder = Encoder::new(Arc::new(target), &settings(config)).expect("it is valid");
    let event = |data: &&str| Event {
        data: Some(bytes::Bytes::from((*data).to_owned()).into()),
        ..Event::new("1", "/s", "t")
    };
    let events: Vec<Event> = data.iter().map(event).collect();
    let deliveries = events.iter().zip(3..).map(|(event, offset)| Delivery {
        place: is_placed.then_some(Place { stream: "f.0", offset }),
        version: Some(Delivery::version_of(STORED_MS, offset)),
        ..Delivery::new(event, "d")
    });
    let encoder = Arc::new(encoder);
    let batch = Vec::from_iter(deliveries);
    let batch = batch.as_slice();
    let part = |start| encoder.own(&batch, start..batch.len().min(start + 2));
    let mut parts = (0..batch.len()).step_by(2).map(part);
    parts.try_fold(Files::new(encoder.clone(), &batch), Files::with)?.finish()
}

#[test]
fn the_files_of_a_range_have_fixed_names_and_leave_out_refused_events() {
    let time = json!({"form": "JSONPATH", "value": "$.data.at"});
    let config = json!({"partition": "hour", "timeZone": "Asia/Shanghai", "time": time});
    let data = ["{\"at\":\r\n0}\n", r#"{"at":"2026-01-31T16:00:00Z"}"#, r#"{"at":"soon"}"#];
    let Encoded { files, failures } = encode(config, &data, true).unwrap();
    let file = |folder, contents: &'static str| File {
        path: format!("{folder}/0000000000000000003-0000000000000000005-f.0.jsonl"),
        contents: contents.into(),
    };
    let second = file("date=2026-02-01/hour=00", "{\"at\":\"2026-01-31T16:00:00Z\"}\n");
    assert_eq!(files, [file("date=1970-01-01/hour=08", "{\"at\":0}\n"), second]);
    assert!(matches!(&failures[..], [(2, error)] if error.is_refusal), "{failures:?}");
    assert_eq!(encode(json!({}), &["no JSON"], true).unwrap().files, []);
}

#[test]
fn a_repeated_batch_has_the_same_files_and_another_batch_has_other_names() {
    for format in ["jsonl", "jsonl.gz", "parquet"] {
        let of = |data| encode(json!({"format": format}), &[data], false).unwrap().files.remove(0);
        assert_eq!(of("1"), of("1"));
        assert_ne!(of("1").path, of("2").path);
        assert!(of("1").path.starts_with("date=2026-01-31/1769890500000-"));
    }
    let config = json!({"format": "jsonl.gz", "content": "event"});
    let file = encode(config, &["a\nb"], true).unwrap().files.remove(0);
    let mut text = String::new();
    flate2::read::GzDecoder::new(&*file.contents).read_to_string(&mut text).unwrap();
    assert!(text.ends_with("\"data\":\"a\\nb\"}\n"), "{text}");
}

#[test]
fn a_batch_with_too_many_folders_is_refused_whole() {
    let data: Vec<String> = (0..=FILES_MAX).map(|n| format!(r#"{{"n":"a/{n}"}}"#)).collect();
    let data: Vec<&str> = data.iter().map(String::as_str).collect();
    let config = json!({"prefix": {"form": "JSONPATH", "value": "$.data.n"}});
    assert!(encode(config.clone(), &data, true).unwrap_err().is_refusal);
    let files = encode(config, &data[1..], true).unwrap().files;
    assert_eq!(files.len(), FILES_MAX);
    assert!(files[0].path.starts_with("a%2F1/date="), "{}", files[0].path);
}

#[test]
fn values_of_an_event_stay_within_one_visible_folder() {
    let prefix = |literal: &str, value: &str| {
        layout::prefix(&[Segment::Literal(literal.into()), Segment::Value(value.into())]).ok()
    };
    for (literal, value, expected) in [
        ("a/", "../b", Some("a/%2E.%2Fb/")),
        ("a/", "..", Some("a/%2E%2E/")),
        ("a/", "_b_1.2", Some("a/%5Fb_1.2/")),
        ("k=", "北京 =%\\\0", Some("k=北京%20%3D%25%5C%00/")),
        ("k=", "", Some("k=/")),
        ("a/", "", None),
        ("a/..", "", None),
        ("k=", &"x".repeat(254), None),
    ] {
        assert_eq!(prefix(literal, value).as_deref(), expected, "{value}");
    }
}

#[test]
fn fields_are_converted_exactly_or_refused() {
    for (kind, field, expected) in [
        ("integer", "\"-9223372036854775808\"", Some(Cell::Integer(i64::MIN))),
        ("integer", "1.0e2", Some(Cell::Integer(100))),
        ("integer", "9223372036854775808", None),
        ("integer", "1.5", None),
        ("decimal(5, 2)", "1.5", Some(Cell::Decimal(150))),
        ("decimal(5,2)", "1.005", None),
        ("double", "\"-Infinity\"", Some(Cell::Double(f64::NEG_INFINITY))),
        ("double", "1e999", None),
        ("boolean", "1", None),
        ("text", "1.10", Some(Cell::Text("1.10"))),
        ("json", "\"\\u0061\"", Some(Cell::Json("\"\\u0061\""))),
        ("bytes", "\"AP8=\"", Some(Cell::Bytes(&[0, 255]))),
        ("bytes", "\"?\"", None),
        ("timestamp", "1.5", Some(Cell::Timestamp(1500))),
        ("timestamp", "\"1970-01-01 08:00:01\"", Some(Cell::Timestamp(1_000_000))),
        ("timestamp", "1e18", None),
        ("timestamp", "253402214400000", Some(Cell::Timestamp(253_402_214_400_000_000))),
        ("timestamp", "\"9999-12-31T00:00:00Z\"", Some(Cell::Timestamp(253_402_214_400_000_000))),
        ("timestamp", "\"9999-12-31 08:00:00\"", Some(Cell::Timestamp(253_402_214_400_000_000))),
        ("timestamp", "\"10000-01-01T00:00:00Z\"", Some(Cell::Timestamp(253_402_300_800_000_000))),
        ("timestamp", "\"0001-01-01T00:00:00Z\"", Some(Cell::Timestamp(-62_135_596_800_000_000))),
        ("timestamp", "\"0001-12-31 00:00+00 BC\"", Some(Cell::Timestamp(-62_135_683_200_000_000))),
        ("timestamp", "\"infinity\"", Some(Cell::Timestamp(i64::MAX))),
        ("timestamp", "\"-infinity\"", Some(Cell::Timestamp(-i64::MAX))),
        ("date", "\"9999-12-31\"", Some(Cell::Date(2_932_896))),
        ("date", "\"0001-12-31 BC\"", Some(Cell::Date(-719_163))),
        ("date", "\"-infinity\"", Some(Cell::Date(-i32::MAX))),
        ("date", "\"1969-12-31\"", Some(Cell::Date(-1))),
        ("date", "20484", Some(Cell::Date(20484))),
        ("date", "1769890500", None),
        ("date", "\"2026-01-31T23:00:00\"", None),
        ("text", "null, \"a b\": 2", None),
        ("text", "null, \"other\": 2", None),
    ] {
        let config = json!({"columns": [format!("a b {kind}")], "timeZone": "Asia/Shanghai"});
        let columns = Columns::new(&settings(config)).unwrap().unwrap();
        let record = format!("{{\"a b\": {field} }}");
        let row = columns.row(record.as_bytes(), false);
        assert_eq!(row.as_ref().ok().map(|row| row[0].value()), expected, "{kind} {field}");
    }
}

#[test]
fn the_columns_of_a_subject_fit_all_its_versions_and_never_round() {
    let decimal = |scale: u8| json!({"type": "number", "format": "decimal", "x-precision": 9, "x-scale": scale});
    let time = json!({"type": "string", "format": "date-time"});
    let old = json!({"required": ["n"], "properties": {"d": decimal(2), "gone": {"enum": ["a"]}, "n": {"type": "integer"}}});
    let new = json!({"$ref": "#/$defs/a", "$defs": {"t": time, "a": {"type": "object", "properties": {
        "at": {"anyOf": [{"type": "null"}, {"$ref": "#/$defs/t"}]}, "cut": time, "d": decimal(4),
        "n": {"type": ["number", "null"]}, "next": {"$ref": "#"}, "wide": decimal(200),
    }}}});
    let config = json!({"subject": "s", "columns": ["cut timestamp"]});
    let mut columns = Columns::new(&settings(config)).unwrap().unwrap();
    columns
        .extend(subject::columns([old, new].into_iter().map(|it| Ok(it.into()))).unwrap())
        .unwrap();
    assert_eq!(
        Vec::from_iter(columns.list.iter().map(|it| format!("{} {}", it.name, it.kind))).join(", "),
        "cut timestamp, n double, d decimal(11,4), gone text, at timestamp, next json, wide text"
    );
    for (record, fits) in [
        (r#"{"n":0.10000000000000001,"at":"2026-01-01T00:00:00.000001000Z"}"#, true),
        (r#"{"n":9007199254740993}"#, false),
        (r#"{"at":"2026-01-01T00:00:00.0000001Z"}"#, false),
        (r#"{"cut":"2026-01-01T00:00:00.0000001Z"}"#, true),
    ] {
        assert_eq!(columns.row(record.as_bytes(), false).is_ok(), fits, "{record}");
    }
}

#[test]
fn a_target_with_a_subject_needs_permission_for_its_topic() {
    let needs = permissions(&target(&json!({"url": "s3://b", "subject": "orders-value"}))).unwrap();
    assert!(matches!(&needs[..], [(_, name, _)] if name == "orders"), "{needs:?}");
}

#[test]
fn a_mistake_in_a_target_names_its_field() {
    for (url, key, value) in [
        ("https://b", "url", json!("https://b")),
        ("file:///etc", "url", json!("file:///etc")),
        ("file://..", "url", json!("file://..")),
        ("file://a/../..", "url", json!("file://a/../..")),
        ("s3://key:secret@b", "url", json!("s3://key:secret@b")),
        ("s3://b", "endpoint", json!("https://key:secret@host")),
        ("s3://b", "region", json!("a/b")),
        ("az://b", "region", json!("eu")),
        ("file://b", "endpoint", json!("https://host")),
        ("s3://b", "prefix", json!("/a")),
        ("s3://b", "timeZone", json!("Mars/Olympus")),
        ("s3://b", "subject", json!("orders-value")),
        ("s3://b", "columns", json!(["a text"])),
        ("s3://b", "columns", json!("a text, b text")),
        ("s3://b", "columns", json!(["a decimal(39,0)"])),
    ] {
        let mut config = json!({"url": url});
        config[key] = value;
        let error = check(&target(&config)).unwrap_err().to_string();
        assert!(error.contains(&format!("config.{key}")) && !error.contains("secret"), "{error}");
    }
    assert!(check(&Target { connection: None, ..target(&json!({"url": "gs://b"})) }).is_err());
}

#[test]
fn only_super_users_may_write_to_a_folder_or_use_the_role() {
    let needs = |url| permissions(&target(&json!({"url": url})));
    assert_eq!(needs(json!("s3://b")), Some(Vec::new()));
    assert_eq!(needs(json!("file://b")), None);
    assert_eq!(needs(json!({"form": "CONSTANT", "value": "file://b"})), None);
    let needs = |it| permissions(&target(&json!({"url": "s3://b", "credentials": it})));
    assert_eq!(needs(json!("connection")), Some(Vec::new()));
    assert_eq!(needs(json!("instance")), None);
    assert_eq!(needs(json!({"form": "CONSTANT", "value": "instance"})), None);
}

#[test]
fn the_server_follows_from_the_url_the_region_and_the_endpoint() {
    for (config, expected) in [
        (json!({"url": "s3://b/f"}), "https://b.s3.us-east-1.amazonaws.com"),
        (
            json!({"url": "s3://b.c", "region": "cn-north-1"}),
            "https://s3.cn-north-1.amazonaws.com.cn",
        ),
        (json!({"url": "s3://b", "endpoint": "HTTP://[::1]:9000/"}), "http://[::1]:9000"),
        (json!({"url": "s3://b", "endpoint": "https://h", "addressing": "virtual"}), "https://b.h"),
        (json!({"url": "az://b"}), "https://ours.blob.core.windows.net"),
        (json!({"url": "gs://b"}), "https://storage.googleapis.com"),
    ] {
        assert_eq!(Location::new(&settings(config)).unwrap().server("ours"), expected);
    }
}

#[test]
fn no_client_is_built_without_the_credentials_of_a_connection() {
    let location =
        Location::new(&settings(json!({"url": "s3://b", "endpoint": "http://127.0.0.1:1"})));
    for service in [Service::S3, Service::Azure, Service::Google] {
        let dialer = Dialer::new(Policy { near: true, ..Policy::default() }, None);
        let built =
            Bucket::new(service, location.as_ref().unwrap(), dialer, Duration::from_secs(1));
        assert_eq!(built.err(), Some(SinkError::retryable(service.connection_needed())));
    }
}

#[test]
fn a_folder_gets_whole_files_and_loses_only_old_unfinished_ones() {
    let base = tempfile::tempdir().unwrap();
    let directory = Directory { base: base.path().to_owned(), root: base.path().join("lake/") };
    let file = |path: &str| [File { path: path.into(), contents: "1\n".into() }];
    let now_ms = remoting::clock::now_ms();
    let staging = directory.root.join(".ferromq-staging");
    assert_eq!(directory.check(), None);
    directory.write(&file("a/b"), now_ms).unwrap();
    std::fs::write(staging.join("crashed.tmp"), "1").unwrap();
    assert!(directory.write(&file("a/b/c"), now_ms).is_err());
    assert_eq!(staging.read_dir().unwrap().count(), 1);
    directory.write(&file("a/b"), now_ms + 25 * 3_600_000).unwrap();
    assert_eq!(staging.read_dir().unwrap().count(), 0);
    assert_eq!(std::fs::read(directory.root.join("a/b")).unwrap(), b"1\n");
    assert!(Directory { root: directory.root.join("a/b/c"), ..directory }.check().is_some());
}
