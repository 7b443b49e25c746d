//! Types, producers and consumers appear without any declaration.

mod failover;
mod official;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use ferromq_client::{Filter, Message, Options, Producer, SimpleConsumer};
use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::shell::{self, Shell, printed};
use integration_tests::wire::Wire;
use protocol::header::pull::PullMessage;
use remoting::clock;
use serde_json::{Value, json};

use super::support::{Api, becomes, lines, send};

const SECRET: &str = "a-value-of-a-body";

/// A nameserver, two brokers and two proxies.
struct Site {
    brokers: [(Process, SocketAddr); 2],
    apis: [Api; 2],
    started: Instant,
    _others: [Process; 3],
}

impl Site {
    fn start(data: &Path) -> Self {
        let (names, nameserver) = cluster::nameserver(&data.join("names")).unwrap();
        let brokers = ["a", "b"].map(|name| {
            let settings =
                [("brokerName", name), ("mappedFileSizeCommitLog", "1048576"), ("httpPort", "off")];
            cluster::broker(&data.join(name), &nameserver.to_string(), &settings).unwrap()
        });
        let [one, other] =
            [(); 2].map(|()| cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap());
        let apis = [one.1, other.1].map(|proxy| Api::new(Shell { nameserver, proxy, user: None }));
        Self { brokers, apis, started: clock::instant(), _others: [names, one.0, other.0] }
    }

    fn stop(mut self) {
        // A broker writes no observations in its first ten seconds.
        wait_until("ten seconds", || self.started.elapsed() > Duration::from_secs(11));
        for (broker, _) in &mut self.brokers {
            broker.terminate().unwrap();
            broker.ended().unwrap();
        }
    }
}

fn use_grpc(proxy: SocketAddr, until: impl FnOnce()) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let options = Options::new(&proxy.to_string()).unwrap().plaintext();
    let producer = runtime
        .block_on(Box::pin(Producer::builder(options.clone()).topic("orders").start()))
        .unwrap();
    let message = Message::builder("orders", "{}").tag("sent").build().unwrap();
    runtime.block_on(Box::pin(producer.send(&message))).unwrap();
    let consumer = SimpleConsumer::builder(options, "shipping")
        .subscribe("orders", Filter::Tag("sent".into()));
    let consumer = runtime.block_on(Box::pin(consumer.start())).unwrap();
    until();
    runtime.block_on(Box::pin(consumer.shutdown()));
    runtime.block_on(Box::pin(producer.shutdown()));
}

#[test]
fn all_protocols_are_discovered_and_every_proxy_shows_the_same_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let site = Site::start(data.path());
    let api = site.apis[0].clone();
    for (_, broker) in &site.brokers {
        Wire::connect(*broker).unwrap().ask(&ask::topic("orders", 2)).unwrap();
        send(
            *broker,
            "checkout",
            "orders",
            ["paid", "created", "paid", ""].map(|tag| (tag, json!({"card": SECRET}))),
        );
    }
    let mut wire = Wire::connect(site.brokers[0].1).unwrap();
    ask::make_group(&mut wire, "billing").unwrap();
    let pull = ask::pull(&("billing".to_owned(), "orders".to_owned(), 0), 0);
    wire.ask(&PullMessage { subscription: Some("paid".to_owned()), ..pull }).unwrap();
    wait_until("the bus", || api.shell.run("event bus create shop", "").status.success());
    api.shell.ok("topic create copies", "");
    api.shell.apply("rules: [{name: copy, bus: shop, pattern: {type: [order.paid]}, targets: [{name: t, type: rocketmq, config: {topic: copies}}]}]");
    api.put_event("shop", "/till", "order.paid", &json!({"card": SECRET}));
    api.put_event("shop", "/till", "order.lost", &json!({}));
    becomes(200, || api.call("POST", "/v1/topics/orders/publish?tag=created", &json!({})).0);
    api.receive("audit", "orders", "created||paid");
    let expected = [
        "bus:shop/order.lost 1 from source /till to ",
        "bus:shop/order.paid 1 from source /till to rule copy",
        "topic:copies/order.paid 1 from source /till to ",
        "topic:orders/ 2 from group checkout to ",
        "topic:orders/created 3 from group checkout, address 127.0.0.1 to group audit",
        "topic:orders/paid 4 from group checkout to group audit, group billing",
        "topic:orders/sent 1 from address 127.0.0.1 to group shipping",
    ];
    use_grpc(api.shell.proxy, || becomes(expected, || api.summary()));
    becomes(expected, || site.apis[1].summary());
    assert_eq!(api.show("topic:copies", "order.paid")["producers"][0]["isForwarded"], true);

    assert_eq!(
        lines(&api.shell.json("event catalog list shop"), &["type"]),
        ["order.lost", "order.paid"]
    );
    let shown = api.shell.ok("event catalog show orders paid", "");
    assert!(
        ["not declared", "checkout", "billing", "created||paid"]
            .iter()
            .all(|it| shown.contains(it)),
        "{shown}"
    );
    let hits = lines(&api.shell.json("event catalog search PAID"), &["channel", "name"]);
    assert_eq!(hits, ["topic:orders paid", "bus:shop order.paid", "topic:copies order.paid"]);
    assert_eq!(api.shell.run("event catalog show orders absent", "").status.code(), Some(3));

    site.stop();
    let observations = stored_observations(&data.path().join("a"));
    assert!(observations.contains("checkout") && !observations.contains(SECRET), "{observations}");
    let site = Site::start(data.path());
    site.apis.iter().for_each(|api| becomes(expected, || api.summary()));
}

/// The text of the observations in the first log file of a broker.
fn stored_observations(store: &Path) -> String {
    let log = std::fs::read(store.join("commitlog/00000000000000000000")).unwrap();
    let mut rest = &log[..];
    let mut observations = String::new();
    while let Ok((record, length)) = protocol::record::Record::decode(rest) {
        if record.topic == "rmq_sys_ferromq_catalog" {
            observations += std::str::from_utf8(record.body).unwrap();
        }
        rest = &rest[length..];
    }
    observations
}

#[test]
fn a_deleted_topic_leaves_the_catalogue_and_a_broker_without_discovery_is_named() {
    let (server, api) = super::support::start();
    send(server.0.broker, "checkout", "orders", [("paid", "{}")]);
    becomes(["topic:orders/paid 1 from group checkout to "], || api.summary());
    api.shell.ok("topic delete orders --yes", "");
    becomes(json!([]), || api.get("/v1/catalog/types")["items"].take());
    assert_eq!(api.call("GET", "/v1/catalog/types?channel=orders", &Value::Null).0, 400);

    let (_server, shell) = shell::start(&[("enableDiscovery", "false")]);
    wait_until("the warning", || {
        printed(&shell.run("event catalog list", "")).contains("it has enableDiscovery=false")
    });
}
