//! Mirrors under load from the official Java client, while proxies and masters of both sides are killed and the link
//! between them fails.

use std::thread::sleep;
use std::time::Duration;

use integration_tests::cluster::status_bytes;
use integration_tests::link::Link;
use integration_tests::load::{Consumer, Producer, assert_in_order, numbers};
use remoting::clock;
use serde_json::{Value, json};

use crate::mirrors::clients::{ROUND_TRIP, assert_same_queues, first_copies, stored_numbers};
use crate::mirrors::harness::Site;

const CUT: Duration = Duration::from_secs(60);
/// A proxy's memory may grow by this much during a cut.
const GROWTH_BYTES_MAX: u64 = 64 << 20;
const KEYS: u64 = 8;

#[test]
#[ignore = "needs Java and Maven, and takes minutes; see docs/internals/testing.md"]
fn rocketmq_5_5_is_copied_exactly_once_despite_kills_and_a_cut_link() {
    from_stock(Site::stock_5_5_with_acl("old", &[]), "");
}

#[test]
#[ignore = "needs Java and Maven, and takes minutes; see docs/internals/testing.md"]
fn rocketmq_4_9_is_copied_exactly_once_despite_kills_and_a_cut_link() {
    from_stock(Site::stock_4_9("old", &[]), "CLIENT=4.9.8");
}

#[test]
#[ignore = "needs Java and Maven, and takes minutes; see docs/internals/testing.md"]
fn a_cluster_is_copied_exactly_once_through_its_proxies_while_they_and_its_masters_are_killed() {
    let mut run = Run::start(Site::replicated("a", 2), Site::separate("b", 1, 2, &[]), "");
    let through_proxies = |run: &mut Run| {
        let addresses: Vec<String> = run.source.proxies.iter().map(|it| it.1.to_string()).collect();
        run.save_at_target(json!({"site": "a", "proxy": addresses.join(";")}));
    };
    run.step("the start", through_proxies);
    run.step("a killed master at the source", |run| run.source.kill_master("broker-a"));
    run.step("a killed proxy at the source", |run| run.source.replace_proxy(0));
    run.step("new addresses", through_proxies);
    run.step("the other proxy at the source", |run| run.source.replace_proxy(0));
    run.step("a killed proxy at the target", |run| run.target.replace_proxy(0));
    run.step("a killed broker at the target", |run| run.target.restart_broker(0));
    run.step("the other master at the source", |run| run.source.kill_master("broker-b"));
    run.promote(Guarantee::ExactlyOnce);
}

#[test]
#[ignore = "needs Java and Maven, and takes minutes; see docs/internals/testing.md"]
fn rocketmq_5_5_gets_each_message_in_order_despite_kills() {
    into_stock(Site::stock_5_5_with_acl("old", &[]), "");
}

#[test]
#[ignore = "needs Java and Maven, and takes minutes; see docs/internals/testing.md"]
fn rocketmq_4_9_gets_each_message_in_order_despite_kills() {
    into_stock(Site::stock_4_9("old", &[]), "CLIENT=4.9.8");
}

fn from_stock(source: Site, client: &str) {
    let link = source.link(ROUND_TRIP);
    let mut run = Run::start(source, Site::replicated("new", 2), client);
    run.target.connect_to(&run.source);
    run.step("the start", |run| {
        run.save_at_target(run.source.remote_at("nameserver", link.address))
    });
    run.step("a killed proxy", |run| run.target.replace_proxy(0));
    run.step("a killed master at the target", |run| run.target.kill_master("broker-a"));
    run.step("a killed master at the source", |run| run.source.restart_broker(0));
    run.step("reset connections", |_| link.reset());
    run.step("the other master and a proxy", |run| {
        run.target.replace_proxy(0);
        run.target.kill_master("broker-b");
    });
    run.step("a cut link", |run| cut(&run.target, &link));
    run.promote(Guarantee::ExactlyOnce);
}

fn into_stock(target: Site, client: &str) {
    let link = target.link(ROUND_TRIP);
    let mut run = Run::start(Site::separate("new", 1, 2, &[]), target, client);
    run.source.connect_to(&run.target);
    run.step("the start", |run| {
        let to = run.target.remote_at("nameserver", link.address);
        run.source.mirror("m", run.source.local(), to, json!({"topics": ["orders"]}));
    });
    run.step("a killed proxy", |run| run.source.replace_proxy(0));
    run.step("a killed master at the target", |run| run.target.restart_broker(0));
    run.step("a killed master at the source", |run| run.source.restart_broker(0));
    run.step("reset connections", |_| link.reset());
    run.step("the other proxy", |run| run.source.replace_proxy(0));
    run.promote(Guarantee::AtLeastOnce);
}

/// Cuts the link for a minute. The connections of that time never work again, and are never closed.
fn cut(target: &Site, link: &Link) {
    let memory = || -> Vec<u64> {
        target.proxies.iter().map(|(it, _)| status_bytes(it.id(), "RssAnon:").unwrap()).collect()
    };
    let before = memory();
    let started = clock::instant();
    link.cut();
    target.wait_for_status("m", |status| {
        status["isLagCurrent"] == false && status["state"] == "waiting"
    });
    println!("the status showed the cut after {:.1?}", started.elapsed());
    sleep(CUT.saturating_sub(started.elapsed()));
    for (before, after) in before.into_iter().zip(memory()) {
        assert!(after < before + GROWTH_BYTES_MAX, "a proxy grew from {before} to {after} bytes");
    }
    link.heal_for_new_connections();
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Guarantee {
    /// The mirror runs at the target.
    ExactlyOnce,
    /// The mirror runs at the source, and the target is RocketMQ.
    AtLeastOnce,
}

/// A producer and an orderly consumer at the source of the mirror `m`.
struct Run {
    producer: Producer,
    consumer: Consumer,
    client: String,
    /// The group's offsets at the target after the last fault.
    offsets: Vec<i64>,
    source: Site,
    target: Site,
}

impl Run {
    fn start(source: Site, target: Site, client: &str) -> Self {
        source.create_consumed_topic("orders", 4 / source.masters().len() as i32, &["billing"]);
        let consumer = source.consumer("orders", "billing", &format!("{client} --orderly"));
        let producer = source.producer("orders", &format!("{client} --rate 20 --keys {KEYS}"));
        Self { producer, consumer, client: client.to_owned(), offsets: vec![0; 4], source, target }
    }

    fn save_at_target(&self, from: Value) {
        self.target.mirror("m", from, self.target.local(), json!({"topics": ["orders"]}));
    }

    /// Causes a fault, and waits until later messages and offsets have reached the target.
    fn step(&mut self, name: &str, fault: impl FnOnce(&mut Self)) {
        fault(self);
        let started = clock::instant();
        self.producer.wait_for_more(20);
        self.target.wait_for_copies(&self.source, "orders");
        let copied = started.elapsed();
        let later: Vec<i64> = self.offsets.iter().map(|offset| offset + 1).collect();
        self.offsets = self.target.wait_for_offsets("billing", "orders", &later);
        println!("{name}: copies after {copied:.1?}, offsets after {:.1?}", started.elapsed());
    }

    /// Leaves some messages unconsumed, switches, and checks the queues and the consumer at the target.
    fn promote(self, guarantee: Guarantee) {
        let Self { producer, consumer, client, source, target, .. } = self;
        let before = consumer.stop();
        producer.wait_for_more(20);
        let sent = producer.stop();
        let home = if guarantee == Guarantee::ExactlyOnce { &target } else { &source };
        home.ok("mirror promote m --yes --timeout 2m", "");

        let originals = source.read("orders");
        let copies = target.read("orders");
        assert!(
            stored_numbers(&originals).is_superset(&numbers(&sent)),
            "the source lost a message"
        );
        if guarantee == Guarantee::ExactlyOnce {
            assert_same_queues(&originals, &copies);
            assert_eq!(target.offsets("billing", "orders"), source.offsets("billing", "orders"));
        } else {
            assert_same_queues(&originals, &first_copies(copies));
        }
        let consumer = target.consumer("orders", "billing", &format!("{client} --orderly"));
        let consumed = numbers(&before);
        let rest: Vec<_> = sent.into_iter().filter(|it| !consumed.contains(&it.number)).collect();
        consumer.wait_for_all(&rest);
        assert_in_order(&[before, consumer.stop()].concat(), KEYS);
    }
}
