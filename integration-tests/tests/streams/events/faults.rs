//! Proxies and brokers that die, freeze and start again while targets misbehave.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::cluster::{self, Process, Standalone, wait_until};
use remoting::clock;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::target::{
    FAILS, FLAPS, Got, HANGS, SLOW, TAKES, Target, ask, event, put, rule, try_ask,
};

const KEYS: usize = 23;

/// A nameserver, a broker and two proxies.
struct Stage {
    nameserver: (Process, SocketAddr),
    broker: (Process, SocketAddr),
    proxies: [(Process, SocketAddr); 2],
    events: usize,
    /// Events that were put more than once, so that the bus may have them twice.
    repeated: HashSet<String>,
    data: TempDir,
}

fn proxy(nameserver: SocketAddr) -> (Process, SocketAddr) {
    cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap()
}

impl Stage {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let nameserver = cluster::nameserver(&data.path().join("nameserver")).unwrap();
        let broker =
            cluster::broker(&data.path().join("broker"), &nameserver.1.to_string(), &[]).unwrap();
        let proxies = [proxy(nameserver.1), proxy(nameserver.1)];
        Self { nameserver, broker, proxies, events: 0, repeated: HashSet::new(), data }
    }

    fn put(&mut self, count: usize) {
        for id in self.events..self.events + count {
            wait_until("proxy that takes an event", || {
                let put = try_ask(
                    self.proxies[0].1,
                    "POST",
                    "/v1/buses/default/events",
                    &event(id, id % KEYS),
                );
                let is_taken = put.is_ok_and(|(status, _)| status == 202);
                self.repeated.extend((!is_taken).then(|| id.to_string()));
                is_taken.then_some(())
            });
        }
        self.events += count;
    }

    fn put_until_both_work(&mut self) {
        wait_until("work for both proxies", || {
            self.put(1);
            std::thread::sleep(Duration::from_millis(30));
            let works = |proxy| {
                ask(proxy, "GET", "/v1/event-counters", &Value::Null)["targets"] != json!([])
            };
            self.proxies.iter().all(|(_, proxy)| works(*proxy)).then_some(())
        });
    }

    /// How long it takes from now until a target has had events of every queue.
    fn gap(&mut self, target: &Target) -> Duration {
        let begun = clock::instant();
        self.put(KEYS);
        target.wait_for(self.events);
        begun.elapsed()
    }

    fn restart_broker(&mut self) {
        self.broker.0.kill();
        let port = self.broker.1.port().to_string();
        let nameserver = self.nameserver.1.to_string();
        let store = self.data.path().join("broker");
        self.broker = cluster::broker(&store, &nameserver, &[("listenPort", &port)]).unwrap();
    }

    /// Everything comes, and what comes twice has the same delivery id.
    fn check(&self, target: &Target) -> Vec<Got> {
        let got = target.wait_for(self.events);
        let mut ids = HashMap::new();
        for one in got.iter().filter(|one| !self.repeated.contains(&one.headers["ce-id"])) {
            let id = &one.headers["eb-delivery-id"];
            assert_eq!(*ids.entry(&one.headers["ce-id"]).or_insert(id), id);
        }
        got
    }
}

#[test]
fn when_a_proxy_and_a_broker_are_killed_no_event_is_lost_and_keys_stay_in_order() {
    let number = |name, usual: usize| std::env::var(name).map_or(usual, |it| it.parse().unwrap());
    let rounds = number("ROUNDS", 1);
    let events = number("EVENTS", 150);
    let mut stage = Stage::start();
    let mut targets = Vec::new();
    for mode in [TAKES, FAILS, HANGS, SLOW, FLAPS] {
        for order in ["none", "key"] {
            let target = Target::start(TAKES);
            let to = target.with(json!({"order": order, "timeoutMs": 2000}));
            rule(stage.proxies[0].1, &format!("{order}-{mode}"), &to);
            targets.push((target, mode, order));
        }
    }
    for round in 0..rounds {
        if round > 0 {
            stage.proxies[1] = proxy(stage.nameserver.1);
            stage.proxies.swap(0, 1);
        }
        stage.put_until_both_work();
        targets.iter().for_each(|(target, mode, _)| target.set(*mode));
        stage.put(events / 3);
        stage.proxies[1].0.kill();
        let gap = stage.gap(&targets[0].0);
        stage.put(events / 3);
        stage.restart_broker();
        targets.iter().for_each(|(target, ..)| target.set(TAKES));
        stage.put(events / 3);
        for (target, _, order) in &targets {
            let got = stage.check(target);
            if *order == "key" {
                check_order(&got);
            }
        }
        println!("{} events at each target; another proxy went on after {gap:?}", stage.events);
    }
}

#[test]
fn a_proxy_that_freezes_is_replaced() {
    let mut stage = Stage::start();
    let target = Target::start(TAKES);
    rule(stage.proxies[0].1, "ordered", &target.with(json!({"order": "key"})));
    stage.put_until_both_work();
    let frozen = Pid::from_raw(stage.proxies[1].0.id().cast_signed()).unwrap();
    kill_process(frozen, Signal::STOP).unwrap();
    println!("a frozen proxy was replaced after {:?}", stage.gap(&target));
    kill_process(frozen, Signal::CONT).unwrap();
    stage.put(KEYS);
    check_order(&stage.check(&target));
}

#[test]
fn what_one_proxy_has_saved_holds_at_the_other_at_once() {
    let mut stage = Stage::start();
    let first = stage.proxies[0].1;
    let second = stage.proxies[1].1;
    let target = Target::start(TAKES);
    rule(first, "all", &target.with(json!({})));
    ask(second, "GET", "/v1/buses/default/rules/all", &Value::Null);
    stage.put_until_both_work();
    let picky = Target::start(TAKES);
    for id in 100_000..100_050 {
        let rule = json!({"pattern": {"id": [id.to_string()]}, "targets": [picky.with(json!({}))]});
        ask(first, "PUT", &format!("/v1/buses/default/rules/r{id}"), &rule);
        put(second, id..id + 1, KEYS);
    }
    picky.wait_for(50);
}

#[test]
fn a_proxy_that_starts_knows_all_rules_before_it_reads_events() {
    let data = tempfile::tempdir().unwrap();
    let mut server = Standalone::start(data.path(), &[]).unwrap();
    let target = Target::start(HANGS);
    let to = target.with(json!({"timeoutMs": 300_000}));
    let other =
        |n| json!({"name": format!("r{n}"), "pattern": {"type": ["other"]}, "targets": [to]});
    ask(
        server.proxy,
        "POST",
        "/v1/apply",
        &json!({"rules": (0..1000).map(other).collect::<Value>()}),
    );
    rule(server.proxy, "last", &to);
    put(server.proxy, 0..20, KEYS);
    server.process.kill();
    target.set(TAKES);
    let _server = Standalone::start(data.path(), &[]).unwrap();
    target.wait_for(20);
}

/// The first time that each event came, those of its key before it had come.
fn check_order(got: &[Got]) {
    let mut seen = HashSet::new();
    let mut last: HashMap<&str, usize> = HashMap::new();
    for one in got {
        let id: usize = one.headers["ce-id"].parse().unwrap();
        if seen.insert(id) {
            let before = last.insert(&one.headers["ce-partitionkey"], id);
            assert!(before.is_none_or(|before| before < id), "{id} came after {before:?}");
        }
    }
}

#[test]
fn a_new_proxy_starts_no_second_set_of_rules_while_their_broker_is_down() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let address = nameserver.to_string();
    let routed = |topic: &str| {
        let arguments = ["tools", "admin", "topicRoute", "-n", address.as_str(), "-t", topic];
        let ran = cluster::ferromq().args(arguments).output().unwrap();
        String::from_utf8_lossy(&ran.stdout).contains("brokerDatas")
    };
    let [mut holder, _other] = ["a", "b"].map(|name| {
        let started = cluster::broker(&data.path().join(name), &address, &[("brokerName", name)]);
        wait_until("route of the broker", || routed(name).then_some(()));
        started.unwrap().0
    });
    let path = "/v1/buses/default/rules/r";
    let old = proxy(nameserver);
    ask(old.1, "PUT", path, &json!({}));
    wait_until("marker", || routed("EVENTBRIDGE_RULES_ELSEWHERE").then_some(()));
    holder.kill();
    wait_until("end of the route", || (!routed("EVENTBRIDGE_RULES")).then_some(()));
    let new = proxy(nameserver);
    let (_, answer) = try_ask(new.1, "PUT", path, &json!({})).unwrap();
    assert!(answer.to_string().contains("stores the configuration is down"), "{answer}");
}

#[test]
fn senders_are_told_to_try_again_while_the_broker_is_down() {
    let mut stage = Stage::start();
    stage.put(1);
    stage.broker.0.kill();
    let post = |path: &str, body: &Value| try_ask(stage.proxies[0].1, "POST", path, body).unwrap();
    let events: Value = (0..KEYS).map(|id| event(id, id)).collect();
    let (status, answer) = post("/v1/buses/default/events", &events);
    assert_eq!(status, 503, "{answer}");
    for entry in answer["events"].as_array().unwrap() {
        assert!(entry.to_string().contains("with this key must go to the broker"), "{answer}");
    }
}
