//! The seeds for PostgreSQL, the binlog of MySQL and MariaDB, and the change events of Debezium and Canal.

use std::io::Write as _;

use serde_json::json;

use crate::targets::SEPARATOR;
use crate::{hex, join};

/// MariaDB 10.11 wrote these events for a table with UUID, INET6, INET4, YEAR, BIT, POINT, ENUM, INT UNSIGNED, a
/// VARCHAR in GBK, and a TEXT with a unique key.
const MARIADB_MAP: &str = "1200000000000100016400017400\
    0d03fefefefe0d10fffe030ffc0810fe10fe10fe10fe04030004f701060002fe1f01017002053f051c060807010104280269\
    64017501760169016a0179016201670165016e01730274780d44425f524f575f484153485f310a010806050201610162080100";
const MARIADB_ROWS: &str = "12000000000001000dff1f00e0010000000e123e4567e89b12d3a45642665544\
    10123e4567e89b42d3a4564266554400010f00000000000000000000ffff010203020102650519000000\
    000000000101000000000000000000f03f000000000000004002070000000161010078b902000000000000";
/// `{"a": -5, "b": 18446744073709551615}` in binary JSON, behind its type.
const OBJECT: &str = "0200 1c00 1200 0100 1300 0100 05 fbff 0a 1400 6162 ffffffffffffffff";
/// -1234567890.1234 as a `DECIMAL(14, 4)`.
const DECIMAL: &str = "7ef204c72dfb2d";

pub(crate) fn postgres_messages() -> Vec<Vec<u8>> {
    let message =
        |tag: u8, body: &[u8]| join(&[&[tag], &(body.len() as u32 + 4).to_be_bytes(), body]);
    let row = message(b'D', b"\0\x03\0\0\0\x0242\xff\xff\xff\xff\0\0\0\0");
    let error = message(b'E', b"SERROR\0C42P01\0Mno such table\0Ddetail\0Hhint\0P15\0\0");
    let stream: Vec<u8> = pgoutput().iter().flat_map(|body| message(b'd', body)).collect();
    vec![[row, message(b'C', b"SELECT 1\0"), error, message(b'Z', b"I")].concat(), stream]
}

pub(crate) fn pgoutput() -> Vec<Vec<u8>> {
    let lsn = 0x0100_0000_u64.to_be_bytes();
    let time = 823_000_000_000_000_u64.to_be_bytes();
    let data = |message: &[u8]| join(&[b"w", &lsn, &lsn, &time, message]);
    vec![
        join(&[b"k", &lsn, &time, b"\0"]),
        data(&join(&[b"B", &lsn, &time, b"\0\0\x03\0"])),
        data(b"R\0\0\x40\0public\0t\0d\0\x02\x01id\0\0\0\0\x17\xff\xff\xff\xff\0v\0\0\0\0\x19\xff\xff\xff\xff"),
        data(b"I\0\0\x40\0N\0\x02t\0\0\0\x011t\0\0\0\x03abc"),
        data(b"U\0\0\x40\0K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u"),
        data(b"D\0\0\x40\0O\0\x02t\0\0\0\x012n"),
        data(b"T\0\0\0\x02\0\0\0\x40\0\0\0\x40\x01"),
        data(&join(&[b"C\0", &lsn, &lsn, &time])),
    ]
}

pub(crate) fn postgres_values() -> Vec<Vec<u8>> {
    let values: [(u16, u8, &str); 11] = [
        (16, 1, "{t,f,NULL}"),
        (17, 0, r"\x00ff"),
        (17, 1, r#"{"\\x00ff"}"#),
        (23, 1, "{{1,NULL},{3,4}}"),
        (23, 1, "[0:1]={1,2}"),
        (25, 1, r#"{"NULL","a\"\\}",名,""}"#),
        (701, 0, "-1.5e+100"),
        (790, 0, "-$1,234.50"),
        (1114, 1, r#"{"2026-01-31 08:15:00.5",infinity}"#),
        (1184, 0, "2026-01-31 08:15:00.5+00"),
        (3802, 0, r#"{"a": [1, 2]}"#),
    ];
    let seed = |(oid, arrays, text): (u16, u8, &str)| {
        join(&[&oid.to_be_bytes(), &[arrays], text.as_bytes()])
    };
    values.into_iter().map(seed).collect()
}

pub(crate) fn binlog_rows() -> Vec<Vec<u8>> {
    // The columns are TINYINT, BIGINT UNSIGNED, FLOAT, DOUBLE, DECIMAL, DATE, TIMESTAMP(1), DATETIME(6), TIME(2), JSON,
    // SET and a compressed VARCHAR. The fields behind the null bits have signs, collations, names, labels and the key.
    let map = hex("120000000000 0100 016400 017400
        0c 01 08 04 05 f6 0a 11 12 13 f5 fe 8d
        0c 04 08 0e04 01 06 02 04 f801 2000
        ff0f 0101 40 0201 2d 0a01 04
        0418 0161 0162 0163 0164 0165 0166 0167 0168 0169 016a 016b 016c
        0505 02 0161 0162 0801 00");
    let fixed = hex(&format!(
        "0000 fb ffffffffffffffff 0000c03f 000000000000f83f {DECIMAL} 3fd40f 6a00000032 99b8fe83c001e240 7ffffef6
         1d000000 00 {OBJECT} 03"
    ));
    let text = compressed("some text".as_bytes());
    let image = join(&[&fixed, &[text.len() as u8], &text]);
    let seed = |start: [u8; 2], rows: &[u8]| join(&[&start, &map, SEPARATOR, &[0; 8], rows]);
    vec![
        join(&[&[1, 23], &hex(MARIADB_MAP), SEPARATOR, &hex(MARIADB_ROWS)]),
        seed([0, 30], &join(&[&hex("0200 0c ff0f"), &image])),
        seed([0, 31], &join(&[&hex("0200 0c ff0f ff0f"), &image, &image])),
        seed([1, 166], &join(&[&hex("0c ff0f"), &compressed(&image)])),
    ]
}

pub(crate) fn binlog_json() -> Vec<Vec<u8>> {
    vec![
        hex(&format!("00 {OBJECT}")),
        // An array of a literal, a double and an object, and an array with offsets of four bytes.
        hex(&format!("02 0300 3100 04 0100 0b 0d00 00 1500 000000000000f83f {OBJECT}")),
        hex("03 02000000 16000000 07 fbffffff 0c 12000000 03 612262"),
        // A decimal, a date with a time, a time and a BLOB.
        hex(&format!("0f f6 09 0e04 {DECIMAL}")),
        hex("0f 0c 08 40e201c083feb819"),
        hex("0f 0b 08 40e201c083000000"),
        hex("0f fc 02 00ff"),
    ]
}

pub(crate) fn binlog_statements() -> Vec<Vec<u8>> {
    let statements = [
        "/* x */ truncate -- y\n `a``b`",
        "SET STATEMENT a=1 FOR TRUNCATE TABLE \"e\" . 表",
        "INSERT /*!50000 IGNORE */ INTO mysql.beat SELECT * FROM t # z",
        "LOAD DATA INFILE 'a\\' TABLE' INTO TABLE `t`",
        "UPDATE a JOIN e.b ON 1 SET x = (SELECT 1 FROM u)",
        "DELETE FROM e.t WHERE a = 1",
        "CREATE TABLE IF NOT EXISTS t AS SELECT 1",
        "ROLLBACK TO `One`",
        "XA COMMIT X'61',X'',1",
    ];
    // The fixed fields, the status variables, and the database.
    let start = hex("0700000000000000 04 0000 0500 0000000000 73686f70 00");
    let mut seeds = Vec::from_iter(statements.map(|sql| join(&[&[0], &start, sql.as_bytes()])));
    seeds.push(join(&[&[1], &start, &compressed(statements[2].as_bytes())]));
    seeds
}

pub(crate) fn gtids() -> Vec<Vec<u8>> {
    let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    vec![format!("{uuid}:1-3:5:9:blue:1-2,\n{uuid}:4").into_bytes(), b"a:1-2:7-90,b:3".to_vec()]
}

pub(crate) fn change_events() -> Vec<Vec<u8>> {
    let columns = json!([
        {"field": "price", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
        {"field": "ratio", "name": "io.debezium.data.VariableScaleDecimal"},
        {"field": "flags", "name": "io.debezium.data.Bits", "parameters": {"length": "4"}},
        {"field": "day", "name": "io.debezium.time.Date"},
        {"field": "at", "name": "io.debezium.time.MicroTimestamp"},
        {"field": "wait", "name": "io.debezium.time.Time"},
    ]);
    let row = json!({
        "id": 7, "price": "/zg=", "ratio": {"scale": 1, "value": "Dw=="}, "flags": "BQ==", "day": 20484,
        "at": 1_769_847_300_250_000_i64, "wait": -1500,
    });
    let events = [
        json!({
            "schema": {"fields": [{"field": "after", "fields": columns}]},
            "payload": {"op": "u", "before": {"id": 7}, "after": row, "source": {"db": "shop", "table": "t"}},
        }),
        json!({"op": "c", "after": {"id": 7, "tags": ["__debezium_unavailable_value"], "note": "a\"b"}}),
        json!({
            "type": "UPDATE", "isDdl": false, "database": "shop", "table": "t", "pkNames": ["id"],
            "data": [{"id": "7", "n": "2"}, {"id": "8", "n": null}], "old": [{"n": "1"}, {"n": "3"}],
        }),
    ];
    events.iter().map(|event| event.to_string().into_bytes()).collect()
}

/// Fewer than 256 bytes as MariaDB compresses them.
fn compressed(bytes: &[u8]) -> Vec<u8> {
    let header = vec![0x81, u8::try_from(bytes.len()).unwrap()];
    let mut zlib = flate2::write::ZlibEncoder::new(header, flate2::Compression::fast());
    zlib.write_all(bytes).unwrap();
    zlib.finish().unwrap()
}
