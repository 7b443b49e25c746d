//! Random queries give the same rows with pushdown, without it, and in plain SQLite.

use admin::message::decode_all;
use integration_tests::ask;
use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use protocol::header::pull::PullMessage;
use protocol::request::RequestCode;
use rand::prelude::*;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, params};
use serde_json::{Value, json};

use super::support::{Draft, QUEUES, TwoBrokers, send_batch, send_compressed, with_orders};

/// `Aa` and `BB` have the same hash, and the last three cannot be written in a broker's filter.
const TAGS: [&str; 9] = ["paid", "PAID", "Aa", "BB", "7", "", "a||b", "*", " paid"];
/// The key `hot` needs several pages of the index.
const KEYS: [&str; 8] = ["", "hot", "hot", "hot k1", "k1 k2 k1", "Aa", "BB", "7"];

fn draft(random: &mut StdRng) -> Draft {
    let city = ["Oslo", "Lima", "北京"].choose(random).unwrap();
    let total = random.random_range(0..100);
    let note = "x".repeat(if random.random_ratio(1, 50) { 30_000 } else { 300 });
    let body = match random.random_range(0..10) {
        0 => b"plain".to_vec(),
        1 => vec![0xff, 0],
        _ => json!({ "city": city, "total": total, "note": note }).to_string().into(),
    };
    let id = if random.random_ratio(1, 5) {
        String::new()
    } else {
        format!("{:032X}", random.random::<u128>())
    };
    let tag = TAGS.choose(random).unwrap();
    let keys = KEYS.choose(random).unwrap();
    Draft { id, tag: (*tag).to_owned(), keys: (*keys).to_owned(), body }
}

/// Copies the messages into the table `plain`, and one row for each key into `keyed`. Ordinary pulls read them.
fn reference(wires: &mut [Wire; 2]) -> Connection {
    let database = Connection::open_in_memory().unwrap();
    let create = "CREATE TABLE keyed (broker TEXT, queue INT, offset INT, stored_ms INT, id TEXT, tag TEXT, body TEXT, \
                  key TEXT); CREATE VIEW plain AS SELECT DISTINCT broker, queue, offset, stored_ms, id, tag, body FROM keyed";
    database.execute_batch(create).unwrap();
    for (broker, wire) in ["a", "b"].into_iter().zip(wires) {
        for queue in 0..QUEUES {
            let mut next = 0;
            while let Ok((reply, records)) =
                wire.ask(&PullMessage::everything("TOOLS_CONSUMER", "orders", queue, next, 1024))
            {
                next = reply.next_begin_offset;
                for it in decode_all(&records).unwrap() {
                    let body =
                        std::str::from_utf8(&it.body).ok().filter(|text| text.starts_with('{'));
                    let keys = it.keys().unwrap_or_default().split(' ');
                    for key in keys.collect::<std::collections::BTreeSet<_>>() {
                        let key = Some(key).filter(|key| !key.is_empty());
                        let offset = it.queue_offset;
                        let stored_ms = it.store_timestamp;
                        let id = it.id();
                        let row =
                            params![broker, queue, offset, stored_ms, id, it.tags(), body, key];
                        database
                            .execute("INSERT INTO keyed VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
                            .unwrap();
                    }
                }
            }
        }
    }
    let materialize = "CREATE TABLE copy AS SELECT * FROM plain; DROP VIEW plain; ALTER TABLE copy RENAME TO plain";
    database.execute_batch(materialize).unwrap();
    database
}

fn select(database: &Connection, sql: &str) -> Vec<Value> {
    let mut statement = database.prepare(sql).unwrap();
    let width = statement.column_count();
    let value = |value: ValueRef<'_>| match value {
        ValueRef::Integer(integer) => json!(integer),
        ValueRef::Text(text) => json!(String::from_utf8_lossy(text)),
        _ => Value::Null,
    };
    let mut rows = statement.raw_query();
    let mut all = Vec::new();
    while let Some(row) = rows.next().unwrap() {
        all.push((0..width).map(|index| value(row.get_ref(index).unwrap())).collect());
    }
    all
}

/// `samples` are the times and ids of stored messages.
fn condition(random: &mut StdRng, samples: &[Value]) -> String {
    let one = samples.choose(random).unwrap();
    let other = samples.choose(random).unwrap();
    let operator = ["=", "<", "<=", ">", ">=", ">=", "!="].choose(random).unwrap();
    let [tag, tag2] = [(); 2].map(|()| TAGS.choose(random).unwrap());
    let key = ["hot", "k1", "k2", "Aa", "none", "hot k1", ""].choose(random).unwrap();
    let number = random.random_range(0..200);
    let id = |it: &Value| it[1].as_str().unwrap().to_owned();
    match random.random_range(0..16) {
        0 | 1 => format!("stored_ms {operator} {}", one[0]),
        2 => format!("stored_ms BETWEEN {}.5 AND {} + {number}", one[0], one[0]),
        3 => format!("offset {operator} {number}"),
        4 => format!("queue IN ({}, '{}')", number % 5, number % 3),
        5 => format!("queue = {} AND broker = '{}'", number % 4, ["a", "b"][number % 2]),
        6 => format!("tag = '{tag}'"),
        7 => format!("tag IN ('{tag}', '{tag2}', 7, NULL)"),
        8 => format!("tag = '{tag}' COLLATE NOCASE"),
        9 | 10 => format!("key = '{key}'"),
        11 => format!("key IN ('{key}', 'k2', 7)"),
        12 => format!("id IN ('{}', '{}')", id(one), id(other)),
        13 => format!("body ->> '$.total' {operator} {}", number / 2),
        14 => format!("(id = '{}' OR key = '{key}')", id(one)),
        _ => format!("({} OR {})", condition(random, samples), condition(random, samples)),
    }
}

/// A query over the table `TABLE`, whose rows have a defined order.
fn query(random: &mut StdRng, samples: &[Value]) -> String {
    let conditions: Vec<_> =
        (0..random.random_range(1..=2)).map(|_| condition(random, samples)).collect();
    let from = format!("FROM TABLE WHERE {}", conditions.join(" AND "));
    let direction = ["ASC", "DESC"].choose(random).unwrap();
    let limit = [1, 20, 5000].choose(random).unwrap();
    match random.random_range(0..4) {
        0 => format!("SELECT broker, queue, offset, id, tag, length(body) {from} ORDER BY 1, 2, 3"),
        1 => format!(
            "SELECT body ->> 'city', count(*), sum(body ->> '$.total') {from} GROUP BY 1 ORDER BY 1"
        ),
        2 => format!("SELECT stored_ms {from} ORDER BY stored_ms {direction} LIMIT {limit}"),
        _ => format!(
            "SELECT count(*), sum(offset), count(DISTINCT id) FROM (SELECT offset, id {from} ORDER BY stored_ms \
             {direction} LIMIT 5000)"
        ),
    }
}

fn compare(queries: usize, is_tiered: bool) {
    let seed =
        std::env::var("FERROMQ_SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let cluster = TwoBrokers::start(is_tiered);
    let mut wires = [0, 1].map(|index| Wire::connect(cluster.brokers[index].1).unwrap());
    let mut sent = 0;
    for round in 0..400 {
        let wire = &mut wires[round % 2];
        let queue = random.random_range(0..QUEUES);
        let drafts: Vec<_> = (0..random.random_range(1..6)).map(|_| draft(&mut random)).collect();
        send_compressed(wire, "orders", queue, &draft(&mut random));
        send_batch(wire, "orders", queue, &drafts);
        sent += drafts.len() + 1;
    }
    let database = reference(&mut wires);
    let samples = select(&database, "SELECT stored_ms, id FROM plain");
    assert_eq!(samples.len(), sent);
    if is_tiered {
        wait_until("the deletion of a local log file", || {
            wires[1].ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
            ask::status(&mut wires[1], "commitLogMinOffset").unwrap() > 0
        });
    }
    for _ in 0..queries {
        let query = query(&mut random, &samples);
        let table = if query.contains("key ") { "keyed" } else { "plain" };
        let expected = json!(select(&database, &query.replace("TABLE", table)));
        for pushdown in [true, false] {
            let sql = query.replace("TABLE", "topic('orders')");
            let rows = cluster.sql.send(&json!({ "sql": sql, "pushdown": pushdown })).ok();
            assert!(
                rows == expected,
                "FERROMQ_SEED={seed}, pushdown {pushdown}: {sql}\n{rows}\n{expected}"
            );
        }
    }
}

#[test]
fn random_queries_agree_with_plain_sqlite() {
    compare(40, false);
}

#[test]
#[ignore = "needs a minute"]
fn random_queries_agree_with_plain_sqlite_on_tiered_storage() {
    compare(200, true);
}

#[test]
fn a_broker_in_the_same_process_gives_each_message_once() {
    let (server, sql) = with_orders(1);
    let mut wire = Wire::connect(server.0.broker).unwrap();
    let mut random = StdRng::seed_from_u64(1);
    let totals =
        "SELECT count(*), count(DISTINCT offset), sum(size) FROM topic('orders') WHERE queue = 1";
    let before = sql.query(totals).ok()[0].clone();

    // Reads are sized by the records before them, so they find too few or too many when the size changes.
    let mut count = before[0].as_u64().unwrap();
    let mut bytes = before[2].as_u64().unwrap_or(0);
    for (messages, length) in [(30, 20_000), (1500, 1), (2, 400_000), (300, 100)] {
        let sized = |_| Draft { body: vec![b'x'; length], ..draft(&mut random) };
        let drafts = Vec::from_iter((0..messages).map(sized));
        for batch in drafts.chunks(100) {
            send_batch(&mut wire, "orders", 1, batch);
        }
        count += messages;
        bytes += messages * length as u64;
    }

    let answer = sql.query(totals);
    assert_eq!(answer.read_messages(), count);
    assert_eq!(answer.ok(), json!([[count, count, bytes]]));
    let newest = "SELECT offset FROM topic('orders') WHERE queue = 1 ORDER BY stored_ms DESC";
    assert_eq!(sql.query(newest).rows.len() as u64, count);
}

#[test]
fn conditions_reduce_what_is_read() {
    let (_server, sql) = with_orders(4000);
    let time =
        &sql.query("SELECT stored_ms FROM topic('orders') WHERE key = 'order-2000'").ok()[0][0];
    let at_time =
        sql.query(&format!("SELECT count(*) FROM topic('orders') WHERE +stored_ms = {time}"));
    assert_eq!(at_time.read_messages(), 4000);
    let at_time = at_time.ok()[0][0].as_u64().unwrap();
    for (rest, rows, read_max) in [
        ("WHERE key = 'order-7'".to_owned(), 1, 1),
        ("WHERE id IN ('ID7', 'ID8', 'none')".to_owned(), 2, 2),
        ("WHERE tag = 'paid'".to_owned(), 400, 400),
        ("WHERE queue = 1 AND offset BETWEEN 10 AND 19".to_owned(), 10, 10),
        (format!("WHERE stored_ms BETWEEN {time} AND {time}"), at_time, at_time),
        ("ORDER BY stored_ms DESC LIMIT 5".to_owned(), 5, 32),
        ("LIMIT 5".to_owned(), 5, 8),
        (
            "a JOIN topic('orders') b ON b.key = 'order-' || a.offset WHERE a.offset < 30"
                .to_owned(),
            120,
            240,
        ),
    ] {
        let answer = sql.query(&format!("SELECT 1 FROM topic('orders') {rest}"));
        assert_eq!(answer.rows.len() as u64, rows, "{rest}: {}", answer.last);
        assert!(answer.read_messages() <= read_max, "{rest}: {}", answer.last);
    }
    for (limit, is_truncated) in [(3999, true), (4000, false)] {
        let answer = sql.send(&json!({ "sql": "SELECT 1 FROM topic('orders')", "limit": limit }));
        assert_eq!(
            (answer.rows.len(), &answer.last["done"]["truncated"]),
            (limit, &json!(is_truncated))
        );
    }
}
