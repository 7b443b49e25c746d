//! Delayed messages and open transactions.

use ferromq_client::{Message, Producer, Resolution};
use integration_tests::cluster::wait_until;
use remoting::clock;
use serde_json::{Value, json};

use super::site::{Http, Site, column};

/// The first key of each item on all pages of a list.
fn keys(http: &Http, path: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut after = String::new();
    loop {
        let page = http.get(&format!("{path}&after={after}"));
        all.extend(
            page["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["keys"][0].as_str().unwrap().to_owned()),
        );
        match page["next"].as_str() {
            Some(next) => next.clone_into(&mut after),
            None => return all,
        }
    }
}

#[test]
fn delayed_messages_of_all_brokers_are_paged_by_due_time_and_can_be_cancelled() {
    let site = Site::start(&["a", "b"], &[]);
    let http = &site.http;
    let due_ms = clock::now_ms() + 3_600_000;
    site.create_topic("later", "delay");
    site.create_topic("other", "delay");
    for index in (0..7).rev() {
        http.publish(
            "later",
            &format!("key=k{index}&key=all&deliverAtMs={}", due_ms + index * 1000),
            b"x",
        );
    }
    // Pages begin within the millisecond of these messages, after the record that cancels one of them.
    for index in 0..8 {
        http.publish("other", &format!("key=same{index}&deliverAtMs={}", due_ms - 1000), b"x");
    }
    let expected = ["k0", "k1", "k2", "k3", "k4", "k5", "k6"];
    wait_until("all timers", || keys(http, "timers?limit=50").len() == 15);
    assert_eq!(keys(http, "timers?topic=later&limit=2"), expected);
    assert_eq!(keys(http, "timers?q=all&limit=3"), expected);
    assert_eq!(
        keys(http, &format!("timers?fromMs={due_ms}&untilMs={}", due_ms + 2000)),
        ["k0", "k1"]
    );
    assert_eq!(http.get("timers?limit=1")["total"], 15);

    let id = column(&http.get("timers?q=same7"), "id")[0].as_str().unwrap().to_owned();
    assert_eq!(
        http.post(&format!("timers/cancel?topic=other&key={id}"), Value::Null)["cancelled"],
        1
    );
    wait_until("the cancellation", || keys(http, "timers?topic=other&limit=1").len() == 7);
    http.refused(
        "POST",
        "timers/cancel?topic=other&key=same7",
        Value::Null,
        404,
        "no delayed message",
    );
    http.refused(
        "POST",
        "timers/cancel?topic=other&key=all",
        Value::Null,
        404,
        "no delayed message",
    );
    for query in ["&dryRun=true", ""] {
        assert_eq!(
            http.post(&format!("timers/cancel?topic=later&key=all{query}"), Value::Null)["cancelled"],
            7
        );
    }
    wait_until("the cancellations", || keys(http, "timers?topic=later").is_empty());
    http.refused("GET", "timers?after=nonsense", Value::Null, 400, "previous page");
}

#[test]
fn a_trace_names_the_client_and_shows_no_due_time_of_a_cancelled_message() {
    let site = Site::start(&["a"], &[]);
    site.create_topic("later", "delay");
    let http = &site.http;
    let message = json!([{"body": "x", "keys": ["k"], "delayMs": 3_600_000}]);
    http.post("topics/later/messages", message);
    let id = wait_until("the delayed message", || {
        http.get("timers?topic=later")["items"][0]["id"].as_str().map(str::to_owned)
    });
    http.post("timers/cancel?topic=later&key=k", Value::Null);

    let trace = http.get(&format!("topics/later/messages/{id}/trace"));
    assert_eq!(trace["message"]["heldState"], "cancelled");
    let steps = trace["timeline"].as_array().unwrap();
    assert_eq!((steps.len(), &steps[0]["detail"]), (1, &json!("127.0.0.1:0")), "{trace}");
}

#[test]
fn an_open_transaction_is_listed_and_its_producer_is_asked_on_request() {
    let settings = [("transactionTimeOut", "600000"), ("transactionCheckMax", "1")];
    let site = Site::start(&["a"], &settings);
    site.create_topic("payments", "transaction");
    let http = &site.http;
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let checker = |it: ferromq_client::Delivery| async move {
        if it.keys == ["paid"] { Resolution::Commit } else { Resolution::Unknown }
    };
    let producer = Producer::builder(site.options()).topic("payments").checker(checker);
    let producer = runtime.block_on(producer.start()).unwrap();
    for key in ["unsure", "paid"] {
        let message = Message::builder("payments", key).key(key).build().unwrap();
        drop(runtime.block_on(producer.send_in_transaction(&message)).unwrap());
    }
    wait_until("both transactions", || keys(http, "transactions?limit=1") == ["unsure", "paid"]);
    wait_until("the producer", || {
        column(&http.get("transactions?q=paid"), "producers") == json!([1])
    });
    let offsets = column(&http.get("transactions?topic=payments"), "offset");
    let check = |topic: &str, at: usize| {
        format!("transactions/check?topic={topic}&broker=a&offset={}", offsets[at])
    };
    http.refused("POST", &check("other", 1), Value::Null, 404, "already ended");
    // These checks do not count, or the broker would discard the first transaction.
    for _ in 0..3 {
        assert_eq!(http.post(&check("payments", 0), Value::Null)["checks"], 0);
    }
    assert_eq!(site.cli_column("message transaction list --limit 1", "keys"), json!([["unsure"]]));
    assert!(
        site.cli(&["message", "transaction", "check", "--topic", "payments", "paid"])
            .contains("1 of 1")
    );
    let received = wait_until("the committed message", || {
        let answer = http.post("groups/g/receive?topic=payments&waitMs=500", Value::Null);
        answer["messages"][0]["body"].as_str().map(str::to_owned)
    });
    assert_eq!(
        (received.as_str(), keys(http, "transactions?limit=9")),
        ("paid", vec!["unsure".to_owned()])
    );
    http.refused("POST", &check("payments", 1), Value::Null, 404, "already ended");
    runtime.block_on(producer.shutdown());
    wait_until("the producer to leave", || {
        column(&http.get("transactions"), "producers") == json!([0])
    });
    http.refused("POST", &check("payments", 0), Value::Null, 409, "no producer");
}

#[test]
fn the_command_line_cancels_all_messages_with_a_key() {
    let site = Site::start(&["a"], &[]);
    let http = &site.http;
    let due_ms = clock::now_ms() + 3_600_000;
    site.create_topic("later", "delay");
    for _ in 0..150 {
        http.publish("later", &format!("key=all&deliverAtMs={due_ms}"), b"x");
    }
    wait_until("all timers", || keys(http, "timers?limit=50").len() == 150);
    assert_eq!(
        site.cli(&["message", "timer", "cancel", "--topic", "later", "all"]),
        "150 cancelled\n"
    );
    wait_until("the cancellations", || keys(http, "timers?topic=later").is_empty());
}
