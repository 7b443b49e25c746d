//! A broker group that has left the nameservers makes no result silently partial, until it is retired or forgotten.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::shell::{Shell, printed};
use integration_tests::wire::Wire;
use protocol::body::known_groups::KnownGroups;
use protocol::request::RequestCode;
use serde_json::json;
use tempfile::TempDir;

use super::support::{PAID, Site, paid, send_orders};

const COUNT: &str = "SELECT count(*) FROM topic('orders')";
const NO_HTTP: (&str, &str) = ("httpPort", "off");

struct Stage {
    site: Site,
    brokers: BTreeMap<&'static str, (Process, SocketAddr)>,
    _servers: [Process; 2],
    data: TempDir,
}

impl Stage {
    /// Starts a nameserver, a proxy and these groups on the stores in `data`.
    fn start(data: TempDir, groups: &[&'static str]) -> Self {
        let names = tempfile::tempdir_in(data.path()).unwrap().keep();
        let (names, nameserver) = cluster::nameserver(&names).unwrap();
        let (process, proxy) = cluster::proxy(nameserver, &[NO_HTTP]).unwrap();
        let site = Site::new(Shell { nameserver, proxy, user: None });
        let mut stage = Self { site, brokers: BTreeMap::new(), _servers: [names, process], data };
        groups.iter().for_each(|group| stage.add(group));
        stage
    }

    /// Starts the groups, each with one message in `orders`.
    fn with_orders(groups: &[&'static str]) -> Self {
        let stage = Self::start(tempfile::tempdir().unwrap(), groups);
        for (_, address) in stage.brokers.values() {
            let mut wire = Wire::connect(*address).unwrap();
            wire.ask(&ask::topic("orders", 1)).unwrap();
            ask::send_one(&mut wire, "orders", 0).unwrap();
        }
        stage
    }

    /// Starts a group, and waits until it and the others know each other.
    fn add(&mut self, group: &'static str) {
        let settings = [("brokerName", group), ("mappedFileSizeCommitLog", "1048576"), NO_HTTP];
        let store = self.data.path().join(group);
        let nameserver = self.site.shell.nameserver;
        let broker = cluster::broker(&store, &nameserver.to_string(), &settings).unwrap();
        self.brokers.insert(group, broker);
        wait_until("the registration", || self.state(group).is_some_and(|it| it != "missing"));
        for (_, address) in self.brokers.values() {
            wait_until("the list of groups", || {
                let list =
                    Wire::connect(*address).ok()?.ask_plain(RequestCode::GetKnownGroups, vec![]);
                let known: KnownGroups = serde_json::from_slice(&list.ok()?).ok()?;
                let serves = |name: &&str| known.groups.get(*name).is_some_and(|it| !it.has_left());
                self.brokers.keys().all(serves).then_some(())
            });
        }
    }

    fn kill(&mut self, group: &str) {
        self.brokers.remove(group).unwrap().0.kill();
        wait_until("the nameserver to drop the group", || {
            self.state(group).is_none_or(|it| it == "missing")
        });
    }

    /// Kills all processes, and starts a new nameserver, a new proxy and these groups.
    fn restart(self, groups: &[&'static str]) -> Self {
        let Self { data, brokers, _servers: servers, .. } = self;
        drop((brokers, servers));
        Self::start(data, groups)
    }

    fn state(&self, group: &str) -> Option<String> {
        let rows = self.site.shell.json("cluster broker list");
        let row = rows.as_array()?.iter().find(|it| it["name"] == group)?;
        row["state"].as_str().map(str::to_owned)
    }

    fn path(&self, name: &str) -> String {
        self.data.path().join(name).display().to_string()
    }
}

#[test]
fn a_lost_group_is_missed_after_all_restarts_until_it_is_forgotten() {
    let mut stage = Stage::with_orders(&["a", "b"]);
    stage.kill("b");
    let mut stage = stage.restart(&["a"]);
    // This group has never seen `b`.
    stage.add("c");
    let shell = stage.site.shell;
    let backup = format!("backup create {}", stage.path("backups"));
    let advice = "ferromq cluster broker forget b";
    assert!(stage.site.try_sql(COUNT).unwrap_err().contains(advice));
    assert_eq!(stage.state("b").unwrap(), "missing");
    for line in ["doctor", &backup, "topic purge orders --yes"] {
        shell.fails(line, "", &[advice]);
    }
    for line in ["export", "topic list", "topic show orders", "topic show x"] {
        let said = printed(&shell.run(line, ""));
        assert!(said.contains(advice), "{line}: {said}");
    }
    assert!(printed(&shell.run("status", "")).contains("group b: the broker group is missing"));
    shell.fails("topic delete orders", "", &["so that it comes back"]);
    assert_eq!(stage.site.get("/v1/topics/orders/messages")["missing"][0]["broker"], "b");
    shell.ok(&format!("{backup} --without-broker b"), "");

    shell.fails("cluster broker forget a --yes", "", &["is registered"]);
    shell.fails("cluster broker forget x --yes", "", &["missing groups: b"]);
    shell.fails("cluster broker forget b", "", &["give up all messages"]);
    shell.ok("cluster broker forget b --yes", "");
    assert_eq!(stage.site.sql(COUNT), json!([[1]]));
    shell.ok(&backup, "");
    let mut stage = stage.restart(&["a", "c"]);
    assert_eq!(stage.state("b"), None);

    stage.add("b");
    assert_eq!(stage.site.sql(COUNT), json!([[2]]));
    stage.kill("b");
    assert!(stage.site.try_sql(COUNT).unwrap_err().contains(advice));
}

#[test]
fn a_retired_group_is_not_missed_unless_its_retirement_is_cancelled() {
    let mut stage = Stage::with_orders(&["a", "b", "c"]);
    let shell = stage.site.shell;
    let backup = format!("backup create {}", stage.path("backups"));
    shell.ok(&backup, "");
    for group in ["b", "c"] {
        shell.ok(
            &format!("cluster broker retire {group} --to-broker a --grace 1s --wait --yes"),
            "",
        );
    }
    stage.kill("b");
    shell.ok("cluster broker retire c --cancel --yes", "");
    assert_eq!(stage.site.sql(COUNT), json!([[3]]));
    shell.ok(&backup, "");
    stage.kill("c");
    assert_eq!([stage.state("b"), stage.state("c")], [None, Some("missing".to_owned())]);
}

#[test]
#[ignore = "takes more than a minute"]
fn a_replay_and_an_export_of_an_archive_need_every_group() {
    let mut stage = Stage::start(tempfile::tempdir().unwrap(), &["a"]);
    let site = stage.site.clone();
    let shell = stage.site.shell;
    // The rules are stored on the group that keeps running.
    wait_until("the bus", || shell.run("event bus create shop", "").status.success());
    stage.add("b");
    shell.ok("cluster broker add b --yes", "");
    shell.ok("event archive create whole --bus shop --days 1", "");
    send_orders(stage.brokers["a"].1, 0..10);
    send_orders(stage.brokers["b"].1, 10..20);
    stage.kill("b");
    let export = format!("event archive export whole --out {}", stage.path("export"));
    assert!(printed(&shell.run("event archive show whole", "")).contains("on b are not counted"));
    wait_until("the name of the missing group", || {
        let output = shell.run(&export, "");
        assert!(!output.status.success(), "{}", printed(&output));
        printed(&output).contains("broker forget b")
    });
    site.start_replay("again", "whole", 0..remoting::clock::now_ms() + 1000);
    shell.wait_for("again", 10);
    assert!(!site.has_replayed("again"));
    stage.add("b");
    assert_eq!(site.replayed("again"), json!([[20, 20, 190]]));
    shell.ok(&export, "");
}

#[test]
#[ignore = "takes half a minute"]
fn a_replay_ends_with_a_warning_if_moved_events_are_on_a_forgotten_group() {
    let mut stage = Stage::start(tempfile::tempdir().unwrap(), &["a"]);
    let site = stage.site.clone();
    let shell = stage.site.shell;
    wait_until("the bus", || shell.run("event bus create shop", "").status.success());
    for group in ["b", "c"] {
        stage.add(group);
        shell.ok(&format!("cluster broker add {group} --yes"), "");
    }
    shell.ok(&format!("event archive create audit --bus shop --days 1 --pattern {PAID}"), "");
    send_orders(stage.brokers["a"].1, 0..10);
    send_orders(stage.brokers["b"].1, 10..20);
    shell.ok("cluster broker retire b --to-broker c --grace 0s --wait --timeout 3m --yes", "");
    stage.kill("b");
    site.start_replay("all", "audit", 0..remoting::clock::now_ms() + 1000);
    assert_eq!(site.replayed("all"), paid(0..20));
    assert!(site.get("/v1/buses/shop/replays/all")["warning"].is_null());

    stage.kill("c");
    shell.ok("cluster broker forget c --yes", "");
    site.start_replay("rest", "audit", 0..remoting::clock::now_ms() + 1000);
    assert_eq!(site.replayed("rest"), paid(0..10));
    assert!(site.get("/v1/buses/shop/replays/rest")["warning"].to_string().contains("from b to c"));
}
