//! Readers that stop at a fixed end get every key of a compacted topic while it is being written.

use integration_tests::cluster::wait_until;
use serde_json::json;

use super::{all_pages, run, send, start};

const KEYS: usize = 1000;

#[test]
fn a_topic_that_is_being_written_has_each_key_once() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    let nameserver = server.nameserver;
    let cli = |args: &str, input: &str| run(nameserver, args, input);
    cli("topic create prices --queues 4 --attribute cleanup.policy=COMPACTION", "");
    let lines = String::from_iter((0..KEYS).map(|key| format!("k{key}:price-{key}\n")));
    cli("pub prices --key-separator :", &lines);

    let count = json!({"sql": "SELECT count(*), count(DISTINCT key) FROM topic('prices')"});
    let read = || {
        for _ in 0..2 {
            let counted = api.send("POST", "/v1/sql", &count);
            assert!(counted.text().contains(&format!("[[{KEYS},{KEYS}]]")), "{}", counted.text());
            assert_eq!(api.get("/v1/topics/prices/export").text().lines().count(), KEYS);
            let pages = all_pages(&api, "/v1/topics/prices/messages?limit=200");
            assert_eq!(pages.as_array().unwrap().len(), KEYS);
            assert_eq!(cli("sub prices --no-follow", "").lines().count(), KEYS);
        }
    };
    std::thread::scope(|scope| {
        let reader = scope.spawn(read);
        for first in (0..KEYS).step_by(20).cycle().take_while(|_| !reader.is_finished()) {
            let message = |key| json!({"keys": [format!("k{key}")], "body": "new"});
            send(&api, "prices", (first..first + 20).map(message));
        }
    });
}

#[test]
fn the_search_of_all_topics_finds_a_key_with_a_space() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create cities", "");
    send(&api, "cities", [json!({"body": "1", "record": {"key": "New York"}})]);

    for text in ["New%20York", "key:%22New%20York%22"] {
        wait_until("the key is found", || {
            api.get(&format!("/v1/search?q={text}")).ok()["messages"][0]["keys"] == "New York"
        });
    }
}
