use bytes::Bytes;

use super::http::{self, Received};
use super::*;

fn order() -> Event {
    let mut event = Event::new("A-1", "/shop/7", "order.paid");
    for (name, value) in [
        ("subject", "o-42"),
        ("time", "2026-01-31T08:15:00.25+01:00"),
        ("datacontenttype", "application/json"),
        ("partitionkey", "o-42"),
        ("comexample", "ä \"b\" 100%"),
    ] {
        event.set(name, value).unwrap();
    }
    event.data = Some(Bytes::from_static(b" {\"sum\": 1.50}").into());
    event
}

#[test]
fn an_event_is_the_same_after_each_way() {
    let event = order();
    let headers = event.to_headers();
    let headers = headers.iter().map(|(name, value)| (&**name, value.as_bytes()));
    let body = event.data.clone().unwrap().bytes().clone();
    assert_eq!(http::read(headers, body), Ok(Received::One(event.clone())));

    let (properties, body) = event.to_message();
    assert_eq!(Event::from_message("t", &properties, body), Ok(event.clone()));

    let document = Bytes::from(event.to_json());
    let mut read = Event::from_json(&document).unwrap();
    assert_eq!(read.data.as_deref(), Some(&b"{\"sum\": 1.50}"[..]));
    read.data.clone_from(&event.data);
    assert_eq!(read, event);

    let batch = Bytes::from(batch_to_json([&event, &event]));
    let headers = [("Content-Type", &b"application/cloudevents-batch+json; charset=UTF-8"[..])];
    let Ok(Received::Batch(read)) = http::read(headers, batch) else { panic!("no batch") };
    assert_eq!(read.len(), 2);
    assert!(read.iter().all(Result::is_ok));
}

#[test]
fn data_of_every_kind_survives_json() {
    for (content_type, data) in [
        (None, &b"{\"a\":[1,2.0]}"[..]),
        (None, b"\"text\""),
        (Some("text/plain"), b"say \"no\"\n"),
        (Some("text/plain"), b"12"),
        (Some("application/json"), b"null"),
        (Some("application/json"), b"{broken"),
        (Some("image/png"), b"\x89PNG\r\n\xff\x00"),
    ] {
        let mut event = Event::new("1", "s", "t");
        event.datacontenttype = content_type.map(Into::into);
        event.data = Some(Bytes::from_static(data).into());
        let document = event.to_json();
        assert_eq!(Event::from_json(&document.clone().into()), Ok(event), "{document}");
    }
}

#[test]
fn what_other_writers_send_is_read() {
    let read = |headers: &[(&str, &str)], body: String| {
        let headers = headers.iter().map(|(name, value)| (*name, value.as_bytes()));
        match http::read(headers, body.into())? {
            Received::One(event) => Ok::<_, EventError>(event),
            Received::Batch(_) => panic!("a batch"),
        }
    };
    for (mark, data) in [
        ("", r#""data":1,"data_base64":null"#),
        ("", r#""data_base64":null,"data":1"#),
        ("", r#""data":null,"data_base64":"MQ==""#),
        ("", r#""data_base64":"MQ==","data":null"#),
        ("\u{feff}", r#""data":1"#),
    ] {
        let body =
            format!(r#"{mark}{{"specversion":"1.0","id":"1","source":"s","type":"t",{data}}}"#);
        let event = read(&[("content-type", http::STRUCTURED)], body).unwrap();
        assert_eq!(event.data.as_deref(), Some(&b"1"[..]), "{data}");
    }
    for source in ["/a%20b", "/a%2520b"] {
        let headers =
            [("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-type", "t"), ("ce-source", source)];
        assert_eq!(read(&headers, String::new()).unwrap().source, "/a%20b");
    }
    let plain = read(&[("content-type", "application/json")], order().to_json());
    assert_eq!(plain, Err(EventError::NoMode));
}

#[test]
fn an_event_of_version_0_3_is_converted() {
    let document = |version: &str, rest: &str| {
        format!(r#"{{"specversion":"{version}","id":"1","source":"s","type":"t",{rest}}}"#)
    };
    let parse = |text: String| Event::from_json(&text.into()).map(|event| event.to_json());
    for (old, new) in [
        (r#""schemaurl":"/a","data":{"n":1}"#, r#""dataschema":"/a","data":{"n":1}"#),
        (r#""datacontentencoding":"Base64","data":"eyJu\r\nIjoxfQ==""#, r#""data":{"n":1}"#),
        (r#""data":"/w==","datacontentencoding":"base64""#, r#""data_base64":"/w==""#),
        (r#""map":{"a": 1},"data":"MQ==""#, r#""map":"{\"a\":1}","data":"MQ==""#),
    ] {
        assert_eq!(parse(document("0.3", old)).unwrap(), document("1.0", new));
    }
    assert!(parse(document("0.3", r#""datacontentencoding":"base64","data":"?""#)).is_err());
    let extensions =
        document("1.0", r#""schemaurl":"/a","datacontentencoding":"base64","data":"MQ==""#);
    assert_eq!(parse(extensions.clone()).unwrap(), extensions);

    let attributes = [
        ("specversion", "0.3"),
        ("id", "1"),
        ("source", "s"),
        ("type", "t"),
        ("schemaurl", "/a"),
        ("datacontentencoding", "base64"),
    ];
    let headers = attributes.map(|(name, value)| (format!("ce-{name}"), value));
    let properties = attributes.map(|(name, value)| format!("CE_{name}\u{1}{value}\u{2}")).concat();
    for body in ["eyJuIjoxfQ==", r#"{"n":1}"#] {
        let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        for event in [
            Event::from_headers(headers, body.into()),
            Event::from_message("bus", properties.as_bytes(), body.into()),
        ] {
            assert_eq!(
                event.unwrap().to_json(),
                document("1.0", r#""dataschema":"/a","data":{"n":1}"#)
            );
        }
    }
}

#[test]
fn errors_name_the_attribute() {
    for (document, expected) in [
        (r#"{"id":"1","source":"s","type":"t"}"#, "the event has no `specversion`"),
        (r#"{"specversion":"1.0","source":"s","type":"t"}"#, "the event has no `id`"),
        (r#"{"specversion":"1.0","id":"","source":"s","type":"t"}"#, "`id` is empty"),
        (r#"{"specversion":"0.2","id":"1","source":"s","type":"t"}"#, "must be 1.0 or 0.3"),
        (r#"{"specversion":"1.0","id":1,"source":"s","type":"t"}"#, "`id` must be a string"),
        (
            r#"{"specversion":"1.0","id":"1","source":"s","type":"t","x":[]}"#,
            "`x` must be a string",
        ),
        (
            r#"{"specversion":"1.0","id":"1","source":"s","type":"t","my_x":"1"}"#,
            "`my_x` has an invalid name",
        ),
        (r#"{"specversion":"1.0","id":"1","id":"2"}"#, "`id` appears twice"),
        (
            r#"{"specversion":"1.0","id":"1","source":"s","type":"t","time":"2026-02-29T00:00:00Z"}"#,
            "`time`",
        ),
        (
            r#"{"specversion":"1.0","id":"1","source":"s","type":"t","data_base64":"#,
            "not valid JSON at byte",
        ),
        ("[]", "must be an object, not an array"),
    ] {
        let error = Event::from_json(&Bytes::from_static(document.as_bytes())).unwrap_err();
        assert!(error.to_string().contains(expected), "{document}: {error}");
    }
}

#[test]
fn a_wrong_event_leaves_the_others_of_its_batch() {
    let good = Event::new("1", "s", "t").to_json();
    let batch = Bytes::from(format!("[{good},{{}},{good}]"));
    let read = Event::from_json_batch(&batch).unwrap();
    assert_eq!(read.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
}

#[test]
fn a_message_of_any_client_is_an_event() {
    let properties = protocol::properties::encode([
        ("UNIQ_KEY", "7F0001"),
        ("TAGS", "paid"),
        ("region", "north"),
        ("My-Name", "x"),
        ("__SHARDINGKEY", "k"),
        ("EXPECTED_KEY_OFFSET", "7"),
    ]);
    let event = Event::from_message("orders", &properties, Bytes::from_static(b"hello")).unwrap();
    assert_eq!(event.id, "7F0001");
    assert_eq!(event.source, "/topics/orders");
    assert_eq!(event.kind, "rocketmq.message");
    assert_eq!(event.attribute("tags"), Some("paid"));
    assert_eq!(event.attribute("region"), Some("north"));
    assert_eq!(event.data_form(), DataForm::Text("hello"));

    // On its way it stays what it was, for plain consumers too.
    let (properties, body) = event.to_message();
    let get = |name| protocol::properties::get_str(&properties, name);
    let kept = ["TAGS", "region", "My-Name"].map(get);
    assert_eq!(kept, [Some("paid"), Some("north"), Some("x")]);
    assert_eq!((get("__SHARDINGKEY"), get("EXPECTED_KEY_OFFSET")), (Some("k"), None));
    assert_eq!(Event::from_message("elsewhere", &properties, body).unwrap(), event);
}

#[test]
fn plain_consumers_find_events_by_tag_and_key() {
    let (properties, _) = order().to_message();
    let get = |name| protocol::properties::get_str(&properties, name);
    assert_eq!(get("KEYS"), Some("A-1 o-42"));
    assert_eq!(get("TAGS"), Some("order.paid"));
    assert_eq!(get("__SHARDINGKEY"), Some("o-42"));
    assert_eq!(get("CE_contenttype"), Some("application/json"));

    let (properties, body) = Event::new("1", "s", "a || b").to_message();
    let tag = protocol::properties::get_str(&properties, "TAGS").unwrap();
    assert_eq!(tag.len(), 16, "{tag}");
    assert_eq!(*body, [0]);
    assert_eq!(Event::from_message("t", &properties, body).unwrap().data, None);
}

#[test]
fn a_header_from_another_system_never_becomes_a_system_property() {
    let mut event = Event::new("1", "/s", "t");
    let headers = [("DELAY", "3"), ("CE_id", "2"), ("__X", "1"), ("a-b", "c\u{2}DELAY\u{1}4")];
    event.others = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let (stored, _) = event.to_message();
    for (name, value) in [
        ("DELAY", None),
        ("CE_id", Some("1")),
        ("ORIGINAL_DELAY", Some("3")),
        ("ORIGINAL_CE_id", Some("2")),
        ("ORIGINAL___X", Some("1")),
        ("a-b", Some("c%02DELAY%014")),
    ] {
        assert_eq!(protocol::properties::get_str(&stored, name), value, "{name}");
    }
}

#[test]
fn a_repeated_header_loses_no_value() {
    let read = |more: [(&'static str, &'static str); 2]| {
        let core =
            [("ce-specversion", "1.0"), ("ce-id", "1"), ("ce-source", "/s"), ("ce-type", "t")];
        let headers = core.into_iter().chain(more).map(|(name, value)| (name, value.as_bytes()));
        Event::from_headers(headers, Bytes::new())
    };
    assert_eq!(read([("ce-tag", "a"), ("CE-Tag", "b")]).unwrap().attribute("tag"), Some("a, b"));
    assert_eq!(read([("ce-id", "1"), ("ce-type", "t")]), Ok(Event::new("1", "/s", "t")));
    let refused = read([("ce-subject", "a"), ("ce-subject", "b")]).unwrap_err();
    assert!(refused.to_string().contains("`subject` appears twice"), "{refused}");
}

#[test]
fn a_long_list_of_resources_is_stored_whole() {
    for (count, is_in_body) in [(150, false), (9000, true)] {
        let mut event = Event { data: Some(r#"{"sum": 1.50}"#.into()), ..order() };
        event.set(RESOURCES, &serde_json::json!(vec!["r".repeat(100); count]).to_string()).unwrap();
        let (properties, body) = event.to_message();
        assert!(properties.len() < 20_000);
        assert_eq!(body.len() > 1000, is_in_body);
        assert_eq!(protocol::properties::get_str(&properties, "TAGS"), Some("order.paid"));
        assert_eq!(Event::from_message("t", &properties, body), Ok(event.clone()));

        event.set_value("[]".into());
        let (properties, body) = event.to_message();
        assert!(properties.len() < 20_000);
        let other = Event::from_message("t", &properties, body);
        assert_eq!(other.unwrap().data, Some("[]".into()));
    }
}
