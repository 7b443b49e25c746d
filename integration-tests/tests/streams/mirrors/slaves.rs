//! A source whose broker group has lost its master, so that a slave answers the mirror.

use integration_tests::cluster::until_ok;
use integration_tests::demo::master_address_of;
use protocol::body::ClusterInfo;
use protocol::header::offset::GetMaxOffset;
use protocol::header::topic::GetTopicConfig;
use protocol::name::SCHEDULE_TOPIC;
use protocol::request::RequestCode;
use serde_json::json;

use crate::mirrors::harness::{Outgoing, Site};

const NO_MASTER: &str = "no master of the broker `broker-a`";
/// The delay level of two hours.
const LEVEL: i32 = 18;

/// The ids of the members of `broker-a` that the nameserver lists.
fn members(site: &Site) -> Vec<i64> {
    let mut nameserver = site.wire(site.nameserver).unwrap();
    let body = nameserver.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new()).unwrap();
    let info: ClusterInfo = protocol::json::read(&body).unwrap();
    info.broker_addr_table["broker-a"].broker_addrs.keys().copied().collect()
}

#[test]
#[ignore = "needs Java"]
fn a_slave_does_not_stand_in_for_its_dead_master() {
    let mut a = Site::stock_5_5("a", &[]);
    let b = Site::ours("b");
    let as_slave = [("brokerId", "1"), ("brokerRole", "SLAVE")];
    let slave = a.add_stock_broker("broker-a", &as_slave);
    let healthy = a.add_stock_broker("broker-b", &[]);
    until_ok("the second group", || master_address_of(a.nameserver, "broker-b")).unwrap();
    a.create_topic("orders", 1);
    a.create_group("shop");
    a.send("orders", 0, "dead");
    a.send_all("orders", 1, ["first", "second"]);
    a.commit("shop", "orders", 0, 1);
    a.commit("shop", "orders", 1, 1);
    // The slave reports the end of this delay queue, and refuses to serve it.
    a.send_message("orders", 0, &Outgoing::new("later").with("DELAY", LEVEL));
    let end = GetMaxOffset { topic: SCHEDULE_TOPIC.into(), queue_id: LEVEL - 1, committed: true };
    a.wait("the slave", || a.wire(slave).ok()?.ask(&end).ok().filter(|it| it.0.offset == 1));
    let config = GetTopicConfig { topic: "orders".to_owned() };
    a.wait("the topic on the slave", || a.wire(slave).ok()?.ask(&config).ok());
    a.kill_broker(0);
    a.wait("the loss of the master", || (members(&a) == [1]).then_some(()));

    // The healthy group keeps its place in the order of queues, and its offsets are translated.
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for("orders", 2);
    assert_eq!(b.texts("orders"), [vec![], vec!["first", "second"]]);
    b.wait_for_offset("shop", "orders", 1, 1);
    b.wait_for_status("m", |it| it["problems"].to_string().contains(NO_MASTER));
    b.fails("mirror promote m --yes --ignore-clients --timeout 3s", "", &[NO_MASTER]);
    assert_eq!(b.status("m")["phase"], "running");

    // The discovery of the promotion must not take the skipped queues back.
    b.fails("mirror skip-gap m", "", &["no longer has the broker `broker-a`", "--yes"]);
    b.ok("mirror skip-gap m --yes", "");
    let report = b.ok("mirror promote m --yes --ignore-clients", "");
    assert!(report.contains("`broker-a` was skipped"), "{report}");

    // Without any master, the topics that brokers create for themselves still do not match.
    let index = a.brokers.iter().position(|it| it.1 == healthy).unwrap();
    a.kill_broker(index);
    let c = Site::ours("c");
    a.wait("no master", || master_address_of(a.nameserver, "broker-b").err());
    c.mirror("m", a.remote(), c.local(), json!({"topics": ["*"]}));
    let topics = c.wait("the topics", || {
        let shown = c.json("mirror show m --all")["status"]["topics"].take();
        let names = shown.as_array()?.iter().filter_map(|it| it["topic"].as_str());
        let names: Vec<String> = names.filter(|it| !it.starts_with('%')).map(Into::into).collect();
        names.contains(&"orders".to_owned()).then_some(names)
    });
    assert_eq!(topics, ["orders"]);
}
