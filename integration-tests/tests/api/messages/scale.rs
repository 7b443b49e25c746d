//! The search among many messages, and the tail of a busy topic. The tests print the times that they measure.
#![allow(clippy::print_stdout, reason = "the tests report their measurements")]

use std::time::Duration;

use integration_tests::queues;
use integration_tests::wire::Wire;
use remoting::clock;
use serde_json::{Value, json};

use super::{run, send, start};
use crate::client::Api;

const QUEUES: usize = 8;
const BATCH: usize = 500;

/// Sends the orders of batch `number`, which have about 200 bytes each.
fn send_batch(wire: &mut Wire, number: usize) {
    let order = |n: usize| format!(r#"{{"n":{n},"sum":19.90,"note":"{:-<170}"}}"#, "an order");
    let bodies: Vec<String> = (number * BATCH..).take(BATCH).map(order).collect();
    queues::send(wire, "orders", (number % QUEUES) as i32, &bodies).unwrap();
}

/// Continues a search to its end. Returns the ids that it found, and its last page.
fn search(api: &Api, query: &str) -> (Vec<Value>, Value) {
    let started = clock::instant();
    let mut ids = Vec::new();
    let mut after = String::new();
    let mut requests = 0;
    loop {
        let page = api.get(&format!("/v1/topics/orders/messages?q={query}&after={after}")).ok();
        requests += 1;
        assert_eq!(page["missing"], json!([]));
        ids.extend(page["items"].as_array().unwrap().iter().map(|it| it["id"].clone()));
        let Some(next) = page["next"].as_str() else {
            println!("`{query}`: {:.2?} in {requests} requests", started.elapsed());
            return (ids, page);
        };
        after = next.to_owned();
    }
}

fn find_the_oldest_among(count: usize) {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, &format!("topic create orders --queues {QUEUES}"), "");
    let body = r#"{"n":9007199254740993,"note":"Needle"}"#;
    let wanted =
        json!({"body": body, "tag": "rare", "keys": ["k-1"], "properties": {"region": "north"}});
    let id = send(&api, "orders", [wanted]).remove(0);
    let mut wire = Wire::connect(server.broker).unwrap();
    (0..count / BATCH).for_each(|number| send_batch(&mut wire, number));
    for query in ["needle", "tag:rare", "region=north", "$.n = 9007199254740993", "key:k-1", &id] {
        let (ids, last) = search(&api, query);
        assert_eq!(ids, [json!(id)], "{query}");
        assert_eq!([&last["scanned"], &last["total"]], [count + 1; 2], "{query}");
    }
}

#[test]
fn a_search_finds_one_message_among_many() {
    find_the_oldest_among(10_000);
}

#[test]
#[ignore = "needs an optimized binary"]
fn a_search_finds_one_message_among_a_million() {
    find_the_oldest_among(1_000_000);
}

/// Sends `rate` messages a second, and checks that a tail shows or counts each of them.
fn follow(rate: usize, seconds: usize) {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, &format!("topic create orders --queues {QUEUES}"), "");
    let mut lines = api.lines("/v1/topics/orders/tail");
    let started = clock::instant();
    let count = rate * seconds;
    let mut wire = Wire::connect(server.broker).unwrap();
    let sender = std::thread::spawn(move || {
        for number in 0..count / BATCH {
            let due = Duration::from_secs_f64((number * BATCH) as f64 / rate as f64);
            std::thread::sleep(due.saturating_sub(started.elapsed()));
            send_batch(&mut wire, number);
        }
        started.elapsed()
    });
    let mut ages_ms = Vec::new();
    let mut skipped = 0;
    let mut last = Value::Null;
    while ages_ms.len() + skipped < count {
        let line = lines.next().unwrap();
        skipped += line["skipped"].as_u64().unwrap_or(0) as usize;
        if let Some(stored_ms) = line["message"]["storedMs"].as_i64() {
            ages_ms.push(clock::now_ms() - stored_ms);
            last = serde_json::from_str(line["message"]["body"].as_str().unwrap()).unwrap();
        }
    }
    let elapsed = started.elapsed();
    let sending = sender.join().unwrap();
    let shown = ages_ms.len();
    assert_eq!((shown + skipped, &last["n"]), (count, &json!(count - 1)));
    assert!(shown <= 200 * (elapsed.as_secs() as usize + 1), "{shown} messages in {elapsed:?}");
    ages_ms.sort_unstable();
    println!(
        "{count} messages in {sending:.2?}: {shown} shown, {} ms old (median) and at most {} ms",
        ages_ms[shown / 2],
        ages_ms[shown - 1]
    );
}

#[test]
fn a_tail_keeps_up_with_a_busy_topic() {
    follow(5_000, 2);
}

#[test]
#[ignore = "needs an optimized binary"]
fn a_tail_keeps_up_with_50_000_messages_a_second() {
    follow(50_000, 20);
}
