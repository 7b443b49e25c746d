//! Archiving while proxies and brokers are killed, and on a broker group that is added later.

use std::net::SocketAddr;
use std::path::Path;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, a_moment, wait_until};
use integration_tests::shell::Shell;
use integration_tests::wire::Wire;
use remoting::clock;
use serde_json::{Value, json};

use super::support::{PAID, Site, expire_log_files, paid, send_orders};

const ROUNDS: u64 = 6;

pub(super) struct Servers<'a> {
    pub(super) data: &'a Path,
    pub(super) nameserver: SocketAddr,
    pub(super) file_bytes: usize,
}

impl Servers<'_> {
    pub(super) fn broker(&self, name: &str, port: u16) -> (Process, SocketAddr) {
        let objects = self.data.join("objects").display().to_string();
        let port = port.to_string();
        let settings = [
            ("brokerName", name),
            ("listenPort", &port),
            ("httpPort", "off"),
            ("mappedFileSizeCommitLog", &self.file_bytes.to_string()),
            ("fileReservedTime", "0"),
            ("tieredStoreFilePath", &objects),
        ];
        cluster::broker(&self.data.join(name), &self.nameserver.to_string(), &settings).unwrap()
    }

    pub(super) fn proxy(&self) -> (Process, Site) {
        let (process, proxy) = cluster::proxy(self.nameserver, &[("httpPort", "off")]).unwrap();
        (process, Site::new(Shell { nameserver: self.nameserver, proxy, user: None }))
    }
}

/// Waits for as long as a number changes from time to time, until it is `None`.
fn while_progressing(what: &str, mut remaining: impl FnMut() -> Option<i64>) {
    let mut last = Some(-1);
    while last.is_some() {
        last = wait_until(what, || {
            (0..20).for_each(|_| a_moment());
            Some(remaining()).filter(|now| *now != last)
        });
    }
}

#[test]
#[ignore = "takes half a minute; FERROMQ_ARCHIVE_EVENTS sets the number of events"]
fn each_event_is_archived_once_although_proxies_and_brokers_are_killed() {
    let events: u64 =
        std::env::var("FERROMQ_ARCHIVE_EVENTS").map_or(24_000, |it| it.parse().unwrap());
    let data = tempfile::tempdir().unwrap();
    let share = events / (2 * ROUNDS);
    let started = clock::instant();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let file_bytes = if events > 100_000 { 4 << 20 } else { 256 << 10 };
    let servers = Servers { data: data.path(), nameserver, file_bytes };
    let names = ["a", "b", "c"];
    let mut proxies = [servers.proxy(), servers.proxy()];
    let mut brokers = vec![servers.broker("a", 0), servers.broker("b", 0)];
    let site = proxies[0].1.clone();
    wait_until("both brokers", || site.shell.ok("cluster broker list", "").lines().count() == 3);
    site.shell.ok("topic create shop --queues 4", "");
    site.shell.ok("event bus create shop", "");
    site.shell
        .ok(&format!("event archive create audit --bus shop --days 400 --pattern {PAID}"), "");
    let status = |site: &Site| site.get("/v1/archives/audit/status");
    for round in 0..ROUNDS as usize {
        if round == 2 {
            brokers.push(servers.broker("c", 0));
            Wire::connect(brokers[2].1).unwrap().ask(&ask::topic("shop", 4)).unwrap();
        }
        let victim = round % 2;
        let first = 2 * share * round as u64;
        let survivor = proxies[1 - round % 2].1.clone();
        let archived = || status(&survivor)["events"].as_i64();
        let before = wait_until("the status", archived);
        let addresses = [brokers[victim].1, brokers[if round < 2 { 1 - victim } else { 2 }].1];
        std::thread::scope(|scope| {
            for (address, first) in addresses.into_iter().zip([first, first + share]) {
                scope.spawn(move || send_orders(address, first..first + share));
            }
            wait_until("new copies", || archived() > Some(before));
            proxies[victim].0.kill();
        });
        // The queues of the killed proxy have a backlog, which the other proxy is now taking over.
        println!(
            "round {round}: {} events are waiting at the kill of a broker",
            status(&survivor)["waiting"]
        );
        brokers[victim].0.kill();
        brokers[victim] = servers.broker(names[victim], brokers[victim].1.port());
        proxies[victim] = servers.proxy();
    }
    let site = proxies[0].1.clone();
    let expected = paid(0..2 * share * ROUNDS);
    while_progressing("the archive to catch up", || {
        let status = status(&site);
        let is_whole =
            status["waiting"] == 0 && status["queues"].as_array().is_some_and(|it| it.len() == 12);
        (!is_whole).then(|| status["waiting"].as_i64().unwrap_or(0))
    });
    println!("archived {} events after {:.1?}", status(&site)["events"], started.elapsed());
    for (name, (_, address)) in names.iter().zip(&brokers) {
        expire_log_files(*address, &data.path().join(name), file_bytes);
    }
    site.shell.ok("topic purge shop --yes", "");
    assert_eq!(site.sql("SELECT count(*) FROM bus('shop')"), json!([[0]]));
    assert_eq!(
        (site.totals("archive('audit')"), &status(&site)["missed"]),
        (expected.clone(), &json!(0))
    );
    println!("queried them in the object store after {:.1?}", started.elapsed());

    // Deliveries are at least once, so one proxy must do the whole replay, with routes that have all brokers.
    drop(proxies);
    let (_proxy, site) = servers.proxy();
    replay_and_delete(&site, &expected);
    println!("replayed them after {:.1?}", started.elapsed());
}

fn replay_and_delete(site: &Site, expected: &Value) {
    site.start_replay("again", "audit", 200_000_000_000..clock::now_ms());
    while_progressing("the replay", || {
        let delivered =
            || site.get("/v1/event-counters")["targets"][0]["delivered"].as_i64().unwrap_or(0);
        (!site.has_replayed("again")).then(delivered)
    });
    assert_eq!(site.replayed("again"), *expected);
    let plan = site.shell.ok("cluster broker retire c --dry-run", "");
    assert!(plan.contains("audit") && plan.contains("its events move"), "{plan}");
    site.shell.ok("event archive delete audit --yes", "");
    wait_until("the deletion of the topics", || {
        !site.shell.ok("topic list --all", "").contains("EVENTBRIDGE_ARCHIVE")
    });
}
