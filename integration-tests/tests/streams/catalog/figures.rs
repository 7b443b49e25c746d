//! The memory and the instructions that discovery costs, and the speed of a large catalogue.

use std::process::Command;
use std::time::Duration;

use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Process, status_bytes};
use integration_tests::shell;
use integration_tests::wire::Wire;
use remoting::clock;
use serde_json::{Value, json};

use super::support::{Api, becomes, send, start};

#[test]
#[ignore = "needs an optimized binary"]
fn a_million_different_tags_add_at_most_ten_mebibytes() {
    let [without, with] = ["false", "true"].map(|setting| {
        let (server, _) = shell::start(&[("enableDiscovery", setting)]);
        Wire::connect(server.0.broker).unwrap().ask(&ask::topic("orders", 2)).unwrap();
        send(
            server.0.broker,
            "checkout",
            "orders",
            (0..1_000_000).map(|n| (format!("order-{n}"), "{}")),
        );
        status_bytes(server.0.process.id(), "RssAnon:").unwrap()
    });
    println!(
        "anonymous memory without and with discovery: {} and {} KiB",
        without / 1024,
        with / 1024
    );
    assert!(with < without + (10 << 20));
}

/// The instructions that a broker executes outside the kernel, from its start to its end.
fn instructions(discovery: &str, messages: usize, body: &str) -> f64 {
    let data = tempfile::tempdir().unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let profile = data.path().join("profile");
    let mut command = Command::new("valgrind");
    command.arg("--tool=callgrind").arg(format!("--callgrind-out-file={}", profile.display()));
    command.arg(cluster::ferromq().get_program()).env("NO_COLOR", "1");
    command.args(["server", "broker", "--namesrv", &nameserver.to_string()]);
    for setting in [
        format!("storePathRootDir={}", data.path().join("store").display()),
        format!("enableDiscovery={discovery}"),
        "mappedFileSizeCommitLog=268435456".to_owned(),
        "listenPort=0".to_owned(),
        "httpPort=off".to_owned(),
    ] {
        command.args(["--set", &setting]);
    }
    let mut broker = Process::start(command).unwrap();
    let address = broker
        .line_within(5 * PATIENCE, |line| cluster::logged_address(line, "broker ready"))
        .unwrap();
    Wire::connect(address).unwrap().ask(&ask::topic("orders", 2)).unwrap();
    let tags = ["created", "paid", "order.shipped", "order.delivery.confirmed"];
    send(
        address,
        "checkout",
        "orders",
        tags.into_iter().cycle().take(messages).map(|it| (it, body)),
    );
    broker.terminate().unwrap();
    broker.ended().unwrap();
    let profile = std::fs::read_to_string(profile).unwrap();
    profile.lines().find_map(|line| line.strip_prefix("summary: ")?.parse().ok()).unwrap()
}

#[test]
#[ignore = "needs an optimized binary and Valgrind"]
fn discovery_adds_at_most_two_percent_to_the_instructions_of_a_pipelined_send() {
    let messages: usize =
        std::env::var("FERROMQ_MESSAGES").map_or(200_000, |it| it.parse().unwrap());
    let shares = [128, 1024].map(|bytes| {
        let body = "x".repeat(bytes);
        // The difference between two runs leaves out the start and the end of the process.
        let [without, with] = ["false", "true"].map(|setting| {
            let [short, long] = [0, messages].map(|more| instructions(setting, messages / 20 + more, &body));
            (long - short) / messages as f64
        });
        let percent = (with / without - 1.0) * 100.0;
        println!("instructions for a send of {bytes} bytes without and with discovery: {without:.0} and {with:.0} ({percent:+.2} %)");
        percent
    });
    assert!(shares.iter().all(|percent| *percent <= 2.0), "{shares:?}");
}

fn p95(api: &Api, path: &str) -> Duration {
    let once = |_| {
        let started = clock::instant();
        assert_eq!(api.call("GET", path, &Value::Null).0, 200, "{path}");
        started.elapsed()
    };
    let mut times: Vec<_> = (0..100).map(once).collect();
    times.sort();
    println!("{path}: median {:?}, p95 {:?}, slowest {:?}", times[50], times[94], times[99]);
    times[94]
}

#[test]
#[ignore = "needs an optimized binary"]
fn search_and_graph_are_quick_with_ten_thousand_types_and_a_hundred_thousand_rules() {
    let (server, api) = start();
    for bus in (0..20).map(|n| format!("bus-{n}")) {
        api.shell.ok(&format!("event bus create {bus}"), "");
        send(server.0.broker, "checkout", &bus, (0..500).map(|n| (format!("type-{n}"), "{}")));
        let target = json!({"name": "t", "type": "rocketmq", "config": {"topic": "orders"}});
        let rule = |n: u32| json!({"bus": bus, "name": format!("r{n}"), "pattern": {"type": [format!("type-{}", n % 500)]}, "targets": [target]});
        for first in (0..5000).step_by(1000) {
            let (status, answer) = api.call(
                "POST",
                "/v1/apply",
                &json!({"rules": Vec::from_iter((first..first + 1000).map(rule))}),
            );
            assert_eq!(status, 200, "{answer}");
        }
    }
    becomes(json!(10_000), || api.get("/v1/catalog/types")["total"].take());
    let paths = ["catalog/search?q=type", "graph?focus=bus:bus-7", "graph?focus=topic:orders"];
    let [search, narrow, wide] = paths.map(|path| p95(&api, &format!("/v1/{path}")));
    assert!(search < Duration::from_millis(200) && narrow.max(wide) < Duration::from_millis(500));
}
