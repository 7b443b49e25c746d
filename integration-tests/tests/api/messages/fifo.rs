//! Dead letters and redrives of groups that consume in order.

use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use ferromq_client::{Filter, Options, Outcome, PushConsumer, SimpleConsumer};
use integration_tests::cluster::{PATIENCE, Standalone, wait_until};
use serde_json::json;
use tokio::runtime::Runtime;

use super::{Consumer, run, send, start};
use crate::client::Api;

fn steps(api: &Api, bodies: &[&str]) {
    send(api, "steps", bodies.iter().map(|body| json!({"body": body, "orderBy": "order-7"})));
}

/// Redrives the one dead letter that the group has or will have.
fn redrive(api: &Api) {
    wait_until("the dead letter", || {
        api.send("POST", "/v1/groups/shipping/redrive", &json!({})).ok()["count"] == 1
    });
}

/// Starts a gRPC push consumer that fails on the body `failing`, and reports each delivery as `BODY/ATTEMPT`.
fn consume(
    runtime: &Runtime,
    server: &Standalone,
    failing: &'static str,
) -> (PushConsumer, Receiver<String>) {
    let (sender, deliveries) = channel();
    let options = Options::new(&server.proxy.to_string()).unwrap().plaintext();
    let consumer = PushConsumer::builder(options, "shipping")
        .subscribe("steps", Filter::All)
        .start(move |delivery| {
            let body = String::from_utf8_lossy(&delivery.body).into_owned();
            let group = if body.starts_with("other") { "order-8" } else { "order-7" };
            let place = (delivery.topic.to_string(), delivery.message_group.as_deref());
            assert_eq!(place, ("steps".to_owned(), Some(group)));
            sender.send(format!("{body}/{}", delivery.attempt)).unwrap();
            std::future::ready(if body == failing { Outcome::Failure } else { Outcome::Success })
        });
    (runtime.block_on(consumer).unwrap(), deliveries)
}

fn next(deliveries: &Receiver<String>, count: usize) -> String {
    Vec::from_iter((0..count).map(|_| deliveries.recv_timeout(PATIENCE).unwrap())).join(" ")
}

#[test]
fn a_redriven_dead_letter_reaches_a_fifo_push_consumer_even_after_a_crash() {
    let data = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let (mut server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create steps --kind fifo --queues 2", "");
    run(server.nameserver, "group create shipping --ordered true --retries 0", "");
    steps(&api, &["1", "2", "3"]);
    let (consumer, deliveries) = consume(&runtime, &server, "2");
    assert_eq!(next(&deliveries, 3), "1/1 2/1 3/1");
    redrive(&api);
    assert_eq!(next(&deliveries, 1), "2/1");
    steps(&api, &["4", "5"]);
    assert_eq!(next(&deliveries, 2), "4/1 5/1");
    runtime.block_on(consumer.shutdown());

    // The message has failed again. This time, the broker dies before it delivers the copy.
    redrive(&api);
    server.process.kill();
    let (server, api) = start(data.path(), &[]);
    let (consumer, deliveries) = consume(&runtime, &server, "");
    assert_eq!(next(&deliveries, 1), "2/1");
    steps(&api, &["6"]);
    assert_eq!(next(&deliveries, 1), "6/1");
    wait_until("the acknowledgement of both copies", || {
        let copy = api.get("/v1/topics/%25RETRY%25shipping/messages").ok()["items"][0].clone();
        let path = format!("/v1/topics/steps/messages/{}/trace", copy["id"].as_str().unwrap());
        api.get(&path).ok()["consumers"][0]["state"] == "consumed"
    });
    assert_eq!(api.get("/v1/groups/shipping/dead-letters").ok()["total"], 0);
    runtime.block_on(consumer.shutdown());
}

#[test]
fn ordered_pops_ignore_the_retry_topic_until_a_redrive() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create steps", "");
    steps(&api, &["retried", "dead", "purged"]);
    let mut shipping = Consumer::new(server.broker, "shipping", "steps");
    shipping.request.order = Some(true);
    for (popped, delay_level) in shipping.pop().iter().zip([1, -1, -1]) {
        shipping.fail(popped, delay_level);
    }
    wait_until("the retry", || {
        api.get("/v1/topics/%25RETRY%25shipping/messages").json()["total"] == 1
    });
    let letters = wait_until("the dead letters", || {
        Some(api.get("/v1/groups/shipping/dead-letters").ok()).filter(|it| it["total"] == 2)
    });
    api.send(
        "POST",
        "/v1/groups/shipping/purge-dead-letters",
        &json!({"ids": [letters["items"][1]["id"]]}),
    )
    .ok();
    assert_eq!(shipping.drain(true), [""; 0]);

    // An unacknowledged message blocks its own queue only, and so does an unacknowledged copy.
    steps(&api, &["first"]);
    let first = shipping.pop().remove(0);
    steps(&api, &["second"]);
    redrive(&api);
    let copies = shipping.pop();
    assert_eq!(Vec::from_iter(copies.iter().map(|it| &*it.body)), ["retried", "dead"]);
    assert!(shipping.pop().is_empty());
    shipping.wire.ask(&first.ack).unwrap();
    assert_eq!(shipping.drain(true), ["second"]);
}

#[test]
fn a_failing_message_holds_only_its_message_group_until_it_is_rejected() {
    let data = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create steps --kind fifo --queues 1", "");
    run(server.nameserver, "group create shipping --ordered true --retries 1000", "");
    let messages = [("bad", 7), ("behind", 7), ("other 1", 8), ("other 2", 8)]
        .map(|(body, order)| json!({"body": body, "orderBy": format!("order-{order}")}));
    let ids = send(&api, "steps", messages);

    let (_consumer, deliveries) = consume(&runtime, &server, "bad");
    let next_good = || loop {
        let delivery = next(&deliveries, 1);
        if !delivery.starts_with("bad") {
            break delivery;
        }
    };
    assert_eq!([next_good(), next_good()], ["other 1/1", "other 2/1"]);

    let reject = |query: &str, id: &str| {
        let body = json!({"topic": "steps", "id": id});
        api.send("POST", &format!("/v1/groups/shipping/reject{query}"), &body)
    };
    assert_eq!(reject("?dryRun=true", &ids[0]).ok()["id"], ids[0]);
    assert_eq!(api.get("/v1/dead-letters").ok()["total"], 0);

    run(server.nameserver, &format!("message reject steps {} --group shipping", ids[0]), "");
    assert_eq!(next_good(), "behind/1");
    wait_until("the offset", || api.get("/v1/groups/shipping").ok()["lag"] == 0);
    assert!(reject("", &ids[0]).error(400, "invalid").to_string().contains("not in flight"));
    redrive(&api);
}

#[test]
fn a_rejected_message_becomes_one_dead_letter() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create steps --kind fifo --queues 1", "");
    run(server.nameserver, "group create shipping --ordered true", "");
    let messages = ["first", "second"].map(|body| json!({"body": body, "orderBy": "order-7"}));
    let ids = send(&api, "steps", messages);
    let reject = |id: &str| {
        api.send("POST", "/v1/groups/shipping/reject", &json!({"topic": "steps", "id": id}))
    };
    let dead_letters = || api.get("/v1/groups/shipping/dead-letters").ok()["total"].clone();

    let runtime = Runtime::new().unwrap();
    let options = Options::new(&server.proxy.to_string()).unwrap().plaintext();
    let consumer = SimpleConsumer::builder(options, "shipping").subscribe("steps", Filter::All);
    let consumer =
        runtime.block_on(consumer.await_duration(Duration::from_secs(1)).start()).unwrap();
    let receive = || runtime.block_on(consumer.receive(1, Duration::from_secs(600))).unwrap();
    let next = || (0..60).find_map(|_| receive().pop()).unwrap();

    let first = next();
    assert!(receive().is_empty());
    reject(&ids[1]).error(400, "invalid");

    let accepted = std::thread::scope(|scope| {
        let requests = Vec::from_iter((0..8).map(|_| scope.spawn(|| reject(&ids[0]).status)));
        requests.into_iter().map(|it| it.join().unwrap()).filter(|it| *it == 200).count()
    });
    assert_eq!(accepted, 1);
    assert_eq!(dead_letters(), 1);

    let second = next();
    runtime.block_on(consumer.ack(&second)).unwrap();
    redrive(&api);
    assert_eq!(next().body, first.body);
    reject(&ids[0]).ok();
    assert_eq!(dead_letters(), 1);
}
