//! Tests of envelopes, patterns and plans.

use connector::Settings;
use serde_json::json;

use super::*;

fn writer(envelope: Envelope) -> Writer {
    let column = |name: &str, type_name: &str, sql_type| Column {
        name: name.into(),
        type_name: type_name.into(),
        sql_type,
    };
    let table = Table {
        kind: "postgres",
        connector: "postgresql",
        flow: "f".into(),
        source: "postgres://db:5432/shop".into(),
        database: "shop".into(),
        schema: Some("public".into()),
        name: "t".into(),
        key: vec![0],
        columns: vec![
            column("id", "bigint", sql_type::BIGINT),
            column("b", "bytea", sql_type::BLOB),
            column("c", "text", sql_type::VARCHAR),
        ],
    };
    Writer::new(table, envelope)
}

#[test]
fn only_debeziums_key_becomes_the_key_of_the_message() {
    for (has_object_keys, key, tombstone_key) in
        [(true, Some(r#"{"id":7}"#), r#"{"id":7}"#), (false, None, "public.t:7")]
    {
        let format = Format { has_object_keys, has_tombstones: true, ..Envelope::Debezium.into() };
        let mut writer = Writer::new(writer(Envelope::Debezium).table().clone(), format);
        let header = |op| Header { id: "1".into(), op, changed_ms: 5, now_ms: 6, log: "" };
        let mut row = Row::new(Envelope::Debezium);
        row.integer(7);
        row.absent();
        row.absent();

        let delete = writer.event(header(Op::Delete), Some(&row), None);
        assert_eq!(delete.key().as_deref(), key.map(str::as_bytes));
        assert_eq!(writer.event(header(Op::Truncate), None, None).key(), None);

        let tombstone = writer.tombstone(&delete).unwrap();
        assert!(tombstone.is_deletion());
        assert_eq!(tombstone.key().as_deref(), Some(tombstone_key.as_bytes()));
    }
}

#[test]
fn the_hash_of_a_long_key_never_changes() {
    let mut row = Row::new(Envelope::Debezium);
    row.bytes(&[0; 600]);
    row.absent();
    row.absent();

    let header = Header { id: "1".into(), op: Op::Delete, changed_ms: 5, now_ms: 6, log: "" };
    let event = writer(Envelope::Debezium).event(header, Some(&row), None);
    assert_eq!(event.attribute("partitionkey"), Some("public.t:#a982d9326c11a53c4a01c2db704374ad"));
}

#[test]
fn an_update_has_the_documented_form_and_is_read_back() {
    for (envelope, key, expected) in [
        (
            Envelope::Debezium,
            "public.t:1790000000000000001",
            r#"{"before":{"id":1790000000000000001,"b":"AQ=="},"after":{"id":1790000000000000001,"b":"/w=="},"source":{"version":"ferromq","connector":"postgresql","name":"f","db":"shop","schema":"public","table":"t","ts_ms":5,"snapshot":"false","lsn":7},"op":"u","ts_ms":6,"transaction":null,"unchanged":["c"]}"#,
        ),
        (
            Envelope::Canal,
            r#"public.t:"1790000000000000001""#,
            r#"{"data":[{"id":"1790000000000000001","b":"ÿ"}],"old":[{"b":"\u0001"}],"database":"shop","schema":"public","table":"t","pkNames":["id"],"mysqlType":{"id":"bigint","b":"bytea","c":"text"},"sqlType":{"id":-5,"b":2004,"c":12},"id":0,"sql":"","isDdl":false,"type":"UPDATE","es":5,"ts":6,"unchanged":["c"]}"#,
        ),
    ] {
        let [before, after] = [1, 255].map(|byte| {
            let mut row = Row::new(envelope);
            row.integer(1_790_000_000_000_000_001_i64);
            row.bytes(&[byte]);
            row.absent();
            row
        });
        let header =
            Header { op: Op::Update, id: "1".into(), changed_ms: 5, now_ms: 6, log: ",\"lsn\":7" };
        let event = writer(envelope).event(header, Some(&before), Some(&after));
        assert_eq!((event.check(), event.attribute("partitionkey")), (Ok(()), Some(key)));
        assert_eq!(std::str::from_utf8(event.data.as_ref().unwrap()), Ok(expected));
        let change = &Change::parse(expected.as_bytes()).unwrap()[0];
        assert_eq!(
            (change.op, change.is_partial, change.table.as_deref()),
            (Op::Update, true, Some("t"))
        );
        assert_eq!(change.row()[0].value.text(), Some("1790000000000000001"));
        assert_eq!(change.row()[1].bytes(), Ok(vec![255]));
        assert_eq!(change.before.as_ref().unwrap()[1].bytes(), Ok(vec![1]));
    }
}

#[test]
fn any_key_gives_a_valid_attribute() {
    for text in ["a\u{7f}".to_owned(), "x".repeat(9000)] {
        let mut row = Row::new(Envelope::Debezium);
        row.text(&text);
        let header = Header { op: Op::Delete, id: "1".into(), changed_ms: 5, now_ms: 6, log: "" };
        assert_eq!(writer(Envelope::Debezium).event(header, Some(&row), None).check(), Ok(()));
    }
}

#[test]
fn encoded_values_of_a_message_with_a_schema_become_text() {
    let fields = json!([
        {"field": "d", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
        {"field": "day", "name": "io.debezium.time.Date"},
        {"field": "at", "name": "io.debezium.time.MicroTimestamp"},
        {"field": "bits", "name": "io.debezium.data.Bits", "parameters": {"length": "10"}},
    ]);
    let after = json!({
        "at": -1, "bits": "AwE=", "d": "z8c=", "day": 20_000,
        "large": "__debezium_unavailable_value", "tags": ["__debezium_unavailable_value"],
    });
    let message = json!({"schema": {"fields": [{"field": "after", "fields": fields}]}, "payload": {"op": "c", "after": after}}).to_string();
    let change = &Change::parse(message.as_bytes()).unwrap()[0];
    assert_eq!(
        row_to_json(change.row()),
        r#"{"at":"1969-12-31T23:59:59.999999","bits":"0100000011","d":"-123.45","day":"2024-10-04"}"#
    );
    assert!(change.is_partial);
}

#[test]
fn our_own_events_have_no_placeholders() {
    let event = br#"{"op":"c","after":{"a":"__debezium_unavailable_value"},"source":{"version":"ferromq"}}"#;
    assert_eq!(Change::parse(event).unwrap()[0].row().len(), 1);
}

#[test]
fn messages_without_rows_are_empty_and_other_data_is_an_error() {
    for data in [
        "",
        "null",
        r#"{"data":null,"isDdl":true,"type":"ALTER"}"#,
        r#"{"op":"m"}"#,
        r#"{"source":{},"databaseName":"shop","ddl":"DROP TABLE t"}"#,
    ] {
        assert_eq!(Change::parse(data.as_bytes()), Ok(Vec::new()), "{data}");
    }
    for data in ["[]", "{", r#"{"id":1}"#, r#"{"op":"d"}"#, r#"{"type":"INSERT","data":[1]}"#] {
        assert!(Change::parse(data.as_bytes()).is_err(), "{data}");
    }
}

#[test]
fn patterns_match_whole_names() {
    const PARAMETERS: &[connector::Parameter] = &[TABLES, TABLES_EXCLUDED];
    let settings =
        Settings::of(PARAMETERS, json!({"tables": ["shop.*", "a*b*b"], "exclude": "*.tmp_*"}))
            .unwrap();
    let patterns = TablePatterns::new(&settings, Some("public")).unwrap();
    assert!(patterns.matches("shop", "orders") && patterns.matches("public", "abb"));
    for (schema, table) in
        [("public", "ab"), ("shops", "a"), ("shop", "tmp_1"), ("shop", "ferromq_positions")]
    {
        assert!(!patterns.matches(schema, table), "{schema}.{table}");
    }
    assert_eq!(patterns.unmatched(&[("shop", "orders")]), ["public.a*b*b"]);
    assert!(TablePatterns::new(&settings, None).is_err());
}

#[test]
fn changes_are_merged_only_if_the_order_of_rows_does_not_matter() {
    let events = [
        r#"{"op":"c","after":{"id":10,"a":1,"b":1}}"#,
        r#"{"op":"c","after":{"id":9,"a":1,"b":1}}"#,
        r#"{"op":"u","after":{"id":10,"a":2}}"#,
        r#"{"op":"u","before":{"id":3},"after":{"id":4,"a":3,"b":3}}"#,
    ];
    let planned = |is_independent| {
        let table = Destination {
            name: "t".into(),
            key: vec!["id".into()],
            is_independent,
            ..Destination::default()
        };
        let mut plan = Plan::default();
        for event in events {
            plan.add(Mode::Cdc, &table, event.as_bytes()).unwrap();
        }
        assert!(plan.add(Mode::Upsert, &table, br#"{"id":null}"#).unwrap_err().is_refusal);
        let text = |it: &Statement<'_>| {
            format!(
                "{:?}{}",
                it.action,
                it.rows.iter().map(|row| row_to_json(row)).collect::<String>()
            )
        };
        plan.statements().iter().map(text).collect::<Vec<_>>().join(" ").replace('"', "")
    };
    assert_eq!(planned(true), "Delete{id:3} Upsert{id:4,a:3,b:3}{id:9,a:1,b:1}{id:10,a:2,b:1}");
    assert_eq!(
        planned(false),
        "Upsert{id:10,a:1,b:1}{id:9,a:1,b:1} Upsert{id:10,a:2} Delete{id:3} Upsert{id:4,a:3,b:3}"
    );
}

#[test]
fn a_small_message_cannot_claim_much_memory_or_time() {
    let bits = |name: &str, length: &str| json!({"field": name, "name": "io.debezium.data.Bits", "parameters": {"length": length}});
    let debezium = |columns: Vec<serde_json::Value>, after: serde_json::Value| {
        let schema = json!({"fields": [{"field": "after", "fields": columns}]});
        json!({"schema": schema, "payload": {"op": "c", "after": after}})
    };
    // Digits are valid Base64, so each further conversion would make the value six times as long.
    let repeated = debezium(vec![bits("b", "2147483647"); 5], json!({"b": "BQ=="})).to_string();
    let changes = Change::parse(repeated.as_bytes()).unwrap();
    assert_eq!(changes[0].row()[0].value.text(), Some("00000101"));

    let names: Vec<String> = (0..5000).map(|number| format!("c{number}")).collect();
    let row: serde_json::Map<_, _> = names.iter().map(|name| (name.clone(), json!(""))).collect();
    let wide = serde_json::Value::Object(row);
    let rows = vec![json!({}); 5000];
    let long = debezium(names.iter().map(|name| bits(name, "65536")).collect(), wide.clone());
    for (message, reason) in [
        (long, "the decoded values exceed"),
        (json!({"type": "INSERT", "pkNames": names, "data": rows}), "send fewer rows"),
        (json!({"type": "UPDATE", "data": [{}], "old": [wide]}), "more than 4096 fields"),
    ] {
        let error = Change::parse(message.to_string().as_bytes()).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
