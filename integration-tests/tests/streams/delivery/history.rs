//! The search for a key in all topics, and recorded deliveries.

use ferromq_client::{Message, Options, Producer, Resolution};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{RETIRE, drain, post};
use crate::events::target::try_ask;
use crate::mirrors::harness::Site;

/// Some fields of each row of the search, joined by spaces.
fn rows(site: &Site, fields: &[&str]) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let row = |row: &Value| Vec::from_iter(fields.iter().map(|field| text(&row[field]))).join(" ");
    site.json("message find -k order-4711").as_array().unwrap().iter().map(row).collect()
}

#[test]
fn one_search_tells_stored_waiting_recalled_and_rolled_back_messages_apart() {
    let site = Site::ours("a");
    let runtime = Runtime::new().unwrap();
    for (topic, kind) in [("orders", "normal"), ("reminders", "delay"), ("payments", "transaction")]
    {
        site.ok(&format!("topic create {topic} --kind {kind}"), "");
    }
    site.fails("message find -k order-4711", "", &["no topic has a message"]);
    site.ok("pub orders -k order-4711 paid", "");
    site.ok("pub orders -k order-4712 paid", "");
    site.ok("pub reminders -k order-4711 --delay 1h review", "");

    runtime.block_on(async {
        let options = Options::new(&site.proxy().to_string()).unwrap().plaintext();
        let builder =
            Producer::builder(options).topic("payments").checker(|_| async { Resolution::Unknown });
        let producer = builder.start().await.unwrap();
        let message = |topic| Message::builder(topic, "x").key("order-4711");
        let delayed =
            message("reminders").deliver_after(std::time::Duration::from_hours(2)).build().unwrap();
        let receipt = producer.send(&delayed).await.unwrap();
        producer
            .recall(&"reminders".parse().unwrap(), &receipt.recall_handle.unwrap())
            .await
            .unwrap();
        producer
            .send_in_transaction(&message("payments").build().unwrap())
            .await
            .unwrap()
            .rollback()
            .await
            .unwrap();
        let _open =
            producer.send_in_transaction(&message("payments").build().unwrap()).await.unwrap();
    });

    let expected = [
        "orders stored",
        "reminders delayed",
        "reminders recalled",
        "payments rolled-back",
        "payments uncommitted",
    ];
    integration_tests::cluster::wait_until("the end of the transaction", || {
        rows(&site, &["state"]).contains(&"rolled-back".to_owned())
    });
    let mut found = rows(&site, &["topic", "state"]);
    found.sort_by_key(|row| expected.iter().position(|other| other == row));
    assert_eq!(found, expected);
    assert!(rows(&site, &["sender"]).iter().all(|sender| sender.starts_with("127.0.0.1:")));

    let (_, results) =
        try_ask(site.proxy(), "GET", "/v1/search?q=key:order-4711", &Value::Null).unwrap();
    assert_eq!(["messages", "held"].map(|list| results[list].as_array().unwrap().len()), [1, 4]);
}

#[test]
fn the_deliveries_of_a_message_survive_a_crash_and_move_with_it() {
    let mut site = Site::separate("a", 1, 1, &[]);
    site.ok("topic create t --record-deliveries --retention 7d", "");
    site.ok("pub t -k order-4711 paid", "");

    let answer = post(
        site.proxy(),
        "/v1/groups/billing/receive?topic=t&instance=first&waitMs=10000",
        &Value::Null,
    );
    let returned = json!({"receipts": [answer["messages"][0]["receipt"]], "invisibleMs": 0});
    post(site.proxy(), "/v1/groups/billing/change-invisible", &returned);
    drain(site.proxy(), "billing", "topic=t&instance=second", 1);

    let fields = ["group", "attempt", "client", "outcome"];
    let expected = ["billing 1 first returned", "billing 2 second acknowledged"];
    assert_eq!(rows(&site, &fields), expected);
    site.restart_broker(0);
    assert_eq!(rows(&site, &fields), expected);

    site.add_broker();
    site.ok(RETIRE, "");
    site.kill_broker(0);
    assert_eq!(rows(&site, &fields), expected);
}

#[test]
fn a_retirement_continues_behind_the_queues_that_its_target_has_lost() {
    let mut site = Site::separate("a", 2, 1, &[]);
    site.ok("topic create t --queues 2 --retention 7d", "");
    (0..4).for_each(|queue| site.send("t", queue, queue.to_string()));
    site.ok("topic update t --queues 1 --yes", "");

    site.ok(RETIRE, "");
    site.kill_broker(0);
    integration_tests::cluster::wait_until("the route", || site.queues("t").len() == 3);
    assert_eq!(site.texts("t").concat(), ["2", "3", "0"]);
}
