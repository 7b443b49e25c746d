//! Every column type, through the snapshot, the binlog and the target.

use super::case::Case;
use super::server::{Flavor, members};

/// A type, and for each of two rows a literal and its JSON.
type Type = (&'static str, [(&'static str, &'static str); 2]);

const NULL: (&str, &str) = ("NULL", "null");
const fn number(text: &'static str) -> (&'static str, &'static str) {
    (text, text)
}

#[rustfmt::skip]
const COMMON: &[Type] = &[
    ("tinyint", [number("-128"), number("127")]),
    ("year", [number("2155"), number("0")]),
    ("bit(1)", [("1", "true"), ("0", "false")]),
    ("tinyint unsigned", [number("255"), NULL]),
    ("smallint", [number("-32768"), NULL]),
    ("mediumint", [number("-5"), number("8388607")]),
    ("mediumint unsigned", [number("16777215"), NULL]),
    ("int(8) zerofill", [number("42"), number("4294967295")]),
    ("bigint", [number("-9223372036854775808"), number("1790000000000000001")]),
    ("bigint unsigned", [number("18446744073709551615"), NULL]),
    ("bit(13)", [number("4097"), number("0")]),
    ("bit(64)", [number("18446744073709551615"), NULL]),
    ("decimal(65,30)", [("-12345678901234567890.123", r#""-12345678901234567890.123000000000000000000000000000""#), NULL]),
    ("decimal(6,2) zerofill", [("0.5", r#""0.50""#), ("9999.99", r#""9999.99""#)]),
    ("decimal(9,9)", [("-0.000000001", r#""-0.000000001""#), ("0", r#""0.000000000""#)]),
    ("float", [number("1.2345678"), ("-3.402823466e38", "-3.4028235e38")]),
    ("float(7,2)", [number("1.1"), NULL]),
    ("double", [number("0.30000000000000004"), number("1.7976931348623157e308")]),
    ("date", [("'9999-12-31'", r#""9999-12-31""#), ("'0000-00-00'", r#""0000-00-00""#)]),
    ("time", [("'-838:59:59'", r#""-838:59:59""#), ("'00:00:00'", r#""00:00:00""#)]),
    ("time(2)", [("'-00:00:01.10'", r#""-00:00:01.10""#), ("'-00:00:00.01'", r#""-00:00:00.01""#)]),
    ("time(3)", [("'-12:00:00.001'", r#""-12:00:00.001""#), NULL]),
    ("time(6)", [("'-100:02:03.000004'", r#""-100:02:03.000004""#), ("'1:2:3.5'", r#""01:02:03.500000""#)]),
    ("datetime(3)", [("'1000-01-01 00:00:00.12'", r#""1000-01-01T00:00:00.120""#), ("0", r#""0000-00-00T00:00:00.000""#)]),
    ("timestamp(6) NULL", [("'2026-03-04 05:06:07.000008'", r#""2026-03-04T05:06:07.000008Z""#), NULL]),
    ("timestamp NULL", [("'1970-01-01 00:00:01'", r#""1970-01-01T00:00:01Z""#), ("0", r#""0000-00-00T00:00:00Z""#)]),
    ("geometry", [("ST_GeomFromText('POINT(0 0)', 3857)", r#"{"wkb":"AQEAAAAAAAAAAAAAAAAAAAAAAAAA","srid":3857}"#), NULL]),
    ("char(100)", [("' 😀 '", r#"" 😀""#), ("''", r#""""#)]),
    ("varchar(300)", [(r#"'a"\\\n '"#, r#""a\"\\\n ""#), NULL]),
    ("varchar(9) charset latin1", [("'é€'", r#""é€""#), NULL]),
    ("enum('a','中') charset gbk", [("'中'", r#""中""#), ("'a'", r#""a""#)]),
    ("text charset gbk", [("'订单'", r#""订单""#), NULL]),
    ("char(4) charset utf16", [("'😀 '", r#""😀""#), NULL]),
    ("tinytext charset utf32", [("'😀a'", r#""😀a""#), NULL]),
    ("mediumtext charset sjis", [("'日本'", r#""日本""#), NULL]),
    ("varchar(9) charset cp850", [("'Çø?'", r#""Çø?""#), NULL]),
    ("varchar(9) charset swe7", [("'aÅü'", r#""aÅü""#), NULL]),
    ("varchar(9) charset hp8", [("'éÿ'", r#""éÿ""#), NULL]),
    ("set('a','b','é') charset latin1", [("'é,a'", r#""a,é""#), ("''", r#""""#)]),
    ("binary(4)", [("X'ff'", r#""/wAAAA==""#), ("X'20202020'", r#""ICAgIA==""#)]),
    ("varbinary(9)", [("X'00ff00'", r#""AP8A""#), ("''", r#""""#)]),
    ("longblob", [("X'80'", r#""gA==""#), NULL]),
    ("int INVISIBLE", [number("7"), NULL]),
];

#[rustfmt::skip]
const MARIADB: &[Type] = &[
    ("uuid", [("'123e4567-e89b-12d3-a456-426655440000'", r#""123e4567-e89b-12d3-a456-426655440000""#), NULL]),
    ("inet6", [("'2001:db8::'", r#""2001:db8::""#), ("'::ffff:1.2.3.0'", r#""::ffff:1.2.3.0""#)]),
    ("varchar(255) COMPRESSED charset latin1", [("repeat('é', 20)", r#""éééééééééééééééééééé""#), ("'x'", r#""x""#)]),
    ("text COMPRESSED", [("repeat('订单', 8)", r#""订单订单订单订单订单订单订单订单""#), ("''", r#""""#)]),
    ("inet4", [("'10.0.0.0'", r#""10.0.0.0""#), NULL]),
    ("json", [("'[12345678901234567890.123]'", r#""[12345678901234567890.123]""#), NULL]),
    ("text collate utf8mb4_uca1400_ai_ci UNIQUE", [NULL, NULL]),
];

#[rustfmt::skip]
const MYSQL: &[Type] = &[
    ("json", [
        (r#"'{"b":[1e15,2.0,-70000,true,null,"\\n订"],"a":{"x":1790000000000000001}}'"#,
         r#""{\"a\": {\"x\": 1790000000000000001}, \"b\": [1e15, 2.0, -70000, true, null, \"\\n订\"]}""#),
        ("JSON_ARRAY(1.25, TIME'-03:04:05.1', DATE'2020-01-02', TIMESTAMP'2020-01-02 03:04:05', X'05')",
         r#""[1.25, \"-03:04:05.100000\", \"2020-01-02\", \"2020-01-02 03:04:05.000000\", \"base64:type15:BQ==\"]""#),
    ]),
    ("json", [("'null'", r#""null""#), ("'\"a\"'", r#""\"a\"""#)]),
];

/// Fills a table before the flow exists and again after its snapshot. Returns the types and the four events.
fn pass(case: &Case<'_>, flow: &serde_json::Value) -> (Vec<Type>, Vec<Vec<u8>>) {
    let mut types = [COMMON, if case.database.is_mariadb() { MARIADB } else { MYSQL }].concat();
    if matches!(case.database.flavor, Flavor::MySql57 | Flavor::MySql80) {
        // MySQL 5.7 prints the number 2.0 in JSON as 2.
        types.retain(|it| !it.0.contains("INVISIBLE") && !it.1[0].0.contains("2.0"));
    }
    let list = |item: &dyn Fn(usize, &Type) -> String| {
        types.iter().enumerate().map(|(index, it)| item(index, it)).collect::<Vec<_>>().join(", ")
    };
    let columns = list(&|index, it| format!("c{index} {}", it.0));
    case.create("t", &format!("id int PRIMARY KEY, twice int AS (id * 2) VIRTUAL, {columns}"));
    // With a trigger, the target compares each value after writing it.
    case.sql(&format!(
        "USE {}_copy; CREATE TRIGGER idle BEFORE INSERT ON t FOR EACH ROW SET @a = 1",
        case.name
    ));
    let insert = |id: usize| {
        let names = list(&|index, _| format!("c{index}"));
        let values = list(&|_, it| it.1[id % 2].0.into());
        case.sql(&format!("SET sql_mode = 'STRICT_ALL_TABLES'; INSERT INTO t (id, {names}) VALUES ({id}, {values})"));
    };
    (0..2).for_each(insert);
    case.save(flow);
    case.events(2);
    (2..4).for_each(insert);
    let events = case.events(4);
    let exact = |index, it: &Type| match it.0 {
        "float" => format!("c{index} * 1e0"),
        _ => format!("HEX(CAST(c{index} AS BINARY))"),
    };
    case.expect_copy(&format!("SELECT id, twice, {} FROM t ORDER BY id", list(&exact)));
    (types, events)
}

pub(super) fn values_are_the_same_in_snapshot_binlog_and_copy(case: &Case<'_>) {
    let (types, events) = pass(case, &case.flow());
    case.expect("r0 r1 c2 c3");
    let mut wrong = Vec::new();
    for (id, event) in events.iter().enumerate() {
        let row = members(members(event)["after"].as_bytes());
        assert_eq!((row.len(), &row["twice"]), (types.len() + 2, &(2 * id).to_string()));
        for (index, (name, values)) in types.iter().enumerate() {
            let value = &row[&format!("c{index}")];
            let expected = values[id % 2].1;
            wrong.extend(
                (value != expected).then(|| format!("{name} in row {id}: {value}, not {expected}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

pub(super) fn values_pass_canals_envelope(case: &Case<'_>) {
    let mut flow = case.flow();
    flow["source"]["config"]["envelope"] = "canal".into();
    flow["targets"][0]["config"]["table"] = "$.data.table".into();
    let (_, events) = pass(case, &flow);
    let snapshot = members(&events[0]);
    let binlog = members(&events[2]);
    for member in ["mysqlType", "sqlType", "pkNames"] {
        assert_eq!(snapshot[member], binlog[member]);
    }
}
