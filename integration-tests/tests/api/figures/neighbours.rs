//! Routes and commands keep to their cluster when two clusters share a nameserver.

use std::net::SocketAddr;
use std::path::Path;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::wire::Wire;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::hazards::run;
use super::shop::{Shop, assert_has, send};
use crate::client::Api;

const ORDERS: &str = r#""orders""#;

/// Starts the broker `0-other` of the cluster `Other`. Its name comes before that of any other broker.
fn other_broker(folder: &Path, nameserver: SocketAddr) -> (Process, SocketAddr) {
    named_broker("0-other", folder, nameserver)
}

fn named_broker(name: &str, folder: &Path, nameserver: SocketAddr) -> (Process, SocketAddr) {
    let settings = [
        ("brokerName", name),
        ("brokerClusterName", "Other"),
        ("httpPort", "off"),
        ("mappedFileSizeCommitLog", "8388608"),
    ];
    cluster::broker(folder, &nameserver.to_string(), &settings).unwrap()
}

/// Adds the cluster `Other`, which has one message in its own topic `orders` and the topic `theirs`.
fn add_neighbour(shop: &Shop, folder: &Path) -> (Process, Wire) {
    let (process, address) = other_broker(folder, shop.nameserver);
    let mut wire = Wire::connect(address).unwrap();
    for topic in ["orders", "theirs"] {
        wire.ask(&ask::topic(topic, 1)).unwrap();
    }
    send(&mut wire, "orders", 0, "paid", "theirs");
    wait_until("the route", || run(shop, "topic show theirs").status.success());
    (process, wire)
}

/// The topics and groups of a broker, as text.
fn objects(wire: &mut Wire) -> String {
    let codes = [RequestCode::GetAllTopicConfig, RequestCode::GetAllSubscriptionGroupConfig];
    let text =
        |code| String::from_utf8_lossy(&wire.ask_plain(code, Vec::new()).unwrap()).into_owned();
    codes.map(text).concat()
}

fn rows(shop: &Shop, line: &str) -> Value {
    let output = run(shop, line);
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn the_api_shows_and_changes_only_the_cluster_of_its_proxy() {
    let shop = Shop::start(&["a"], &[]);
    let data = tempfile::tempdir().unwrap();
    let (mut other, mut theirs) = add_neighbour(&shop, data.path());
    assert_has(&shop.get("brokers"), json!({"items": [{"name": "a"}]}));
    assert_has(&shop.get("topics/orders"), json!({"messages": 0, "queues": 2}));
    shop.refused("GET", "topics/theirs", Value::Null, 404, "theirs");
    shop.refused("DELETE", "topics/theirs", Value::Null, 404, "theirs");
    shop.refused("POST", "brokers/0-other/drain", Value::Null, 404, "0-other");
    for path in ["topics/ours", "groups/ours"] {
        shop.change("PUT", path, json!({}));
    }
    shop.api.send("PUT", "/v1/buses/shop", &json!({"topic": "ours-too"})).ok();
    assert_has(&shop.change("DELETE", "topics/orders", Value::Null), json!({"brokers": ["a"]}));
    let left = objects(&mut theirs);
    assert!(left.contains(ORDERS) && !left.contains(r#""ours"#), "{left}");
    assert_has(&rows(&shop, "topic show orders"), json!([{"broker": "0-other", "messages": 1}]));
    assert_has(&shop.change("PUT", "topics/theirs", json!({})), json!({"created": true}));

    // A stopped neighbour is not a missing group of this cluster.
    other.kill();
    wait_until("the neighbour to leave", || rows(&shop, "cluster list")[1].is_null());
    assert_has(&shop.change("PUT", "topics/later", json!({})), json!({"brokers": ["a"]}));
    assert_has(&shop.get("brokers"), json!({"items": [{"name": "a"}]}));
}

#[test]
fn a_command_changes_several_clusters_only_on_request() {
    let shop = Shop::start(&["a"], &[]);
    let data = tempfile::tempdir().unwrap();
    let (_other, mut theirs) = add_neighbour(&shop, data.path());
    rows(&shop, "group create both --cluster *");
    for line in [
        "topic create new",
        "topic update orders --queues 4",
        "topic purge orders",
        "topic delete orders",
        "group create new",
        "group update both --retries 1",
        "group reset both -t orders --to end",
        "dead purge --group both",
        "group delete both",
        "user delete ann",
    ] {
        let output = run(&shop, &format!("{line} --yes"));
        let said = String::from_utf8_lossy(&output.stderr);
        let names_them = said.contains("DefaultCluster, Other") && said.contains("--cluster");
        assert!(!output.status.success() && names_them, "{line}: {said}");
    }
    for line in
        ["topic delete theirs", "cluster broker drain 0-other", "cluster broker retire 0-other"]
    {
        let output = run(&shop, &format!("{line} --yes --cluster DefaultCluster"));
        assert!(!output.status.success(), "{line}");
    }
    assert_has(&rows(&shop, "cluster broker list --cluster Other"), json!([{"name": "0-other"}]));
    for line in ["topic create new", "topic delete orders", "group delete both"] {
        rows(&shop, &format!("{line} --yes --cluster DefaultCluster"));
    }
    // Only one cluster has this topic.
    rows(&shop, "topic delete theirs --yes");
    let left = objects(&mut theirs);
    let found = [ORDERS, r#""both""#, r#""new""#, r#""theirs""#].map(|it| left.contains(it));
    assert_eq!(found, [true, true, false, false]);

    let mut stock = cluster::ferromq();
    stock.args(["tools", "admin", "updateTopic", "-c", "Other", "-t", "stock", "-n"]);
    stock.arg(shop.nameserver.to_string()).env("FERROMQ_CLUSTER", "DefaultCluster");
    assert!(stock.output().unwrap().status.success());
    assert!(objects(&mut theirs).contains(r#""stock""#));
}

#[test]
fn a_proxy_without_a_name_manages_the_only_cluster_unless_its_own_is_stopped() {
    let data = tempfile::tempdir().unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let (_other, other) = other_broker(&data.path().join("other"), nameserver);
    let proxy = |name| {
        let settings = [("httpPort", "off"), ("rocketMQClusterName", name)];
        let (process, address) = cluster::proxy(nameserver, &settings).unwrap();
        (process, Api::new(address))
    };
    let first = |api: &Api| api.get("/v1/brokers").ok()["items"][0]["name"].clone();
    let (_unnamed, unnamed) = proxy("DefaultCluster");
    let (_misnamed, misnamed) = proxy("Typo");
    wait_until("the only cluster", || first(&unnamed) == "0-other");
    assert_eq!(first(&misnamed), Value::Null);
    let finding = json!({"code": "noBrokers", "values": {"cluster": "Typo", "others": "Other"}});
    assert_has(&misnamed.get("/v1/findings").ok()["items"][0], finding);

    let settings = [("brokerName", "own"), ("httpPort", "off")];
    let (mut own, _) =
        cluster::broker(&data.path().join("own"), &nameserver.to_string(), &settings).unwrap();
    wait_until("the own cluster", || first(&unnamed) == "own");
    wait_until("the list of groups", || {
        let list = Wire::connect(other).unwrap().ask_plain(RequestCode::GetKnownGroups, Vec::new());
        String::from_utf8_lossy(&list.unwrap()).contains(r#""own""#)
    });
    own.kill();
    let (_later, later) = proxy("DefaultCluster");
    assert_ne!(first(&unnamed), "0-other");
    assert_ne!(first(&later), "0-other");
}

#[test]
fn definitions_belong_to_the_cluster_that_created_them() {
    let shop = Shop::start(&["a"], &[]);
    let data = tempfile::tempdir().unwrap();
    let (mut other, _) = add_neighbour(&shop, data.path());
    let proxy = |name| {
        let settings = [("httpPort", "off"), ("rocketMQClusterName", name)];
        let (process, address) = cluster::proxy(shop.nameserver, &settings).unwrap();
        let api = Api::new(address);
        wait_until("the event bridge", || api.get("/v1/buses").status == 200);
        (process, api)
    };
    let (_ours, ours) = proxy("DefaultCluster");
    let (_theirs, theirs) = proxy("Other");
    ours.send("PUT", "/v1/buses/shop", &json!({})).ok();
    let targets = json!([{"name": "out", "type": "rocketmq", "config": {"topic": "theirs"}}]);
    let rule = json!({"pattern": {"type": ["paid"]}, "targets": targets});
    let flow = json!({"name": "copy", "targets": targets, "source": {"type": "bus", "config": {"bus": "mall"}}});
    let archive = json!({"bus": "mall", "retentionDays": 1});
    let definitions = [
        ("buses", "mall", &json!({})),
        ("buses/default/rules", "paid", &rule),
        ("flows", "copy", &flow),
        ("archives", "past", &archive),
    ];
    for (list, name, body) in definitions {
        let path = format!("/v1/{list}/{name}");
        let list = format!("/v1/{list}");
        theirs.send("PUT", &path, body).ok();
        ours.send("DELETE", &path, &Value::Null).error(409, "otherCluster");
        ours.send("PUT", &path, body).error(409, "otherCluster");
        ours.get(&path).error(409, "otherCluster");
        let is_listed = |api: &Api| api.get(&list).text().contains(&format!("\"{name}\""));
        assert_eq!((is_listed(&ours), is_listed(&theirs)), (false, true), "{list}");
    }
    // A change by the owner keeps the cluster.
    theirs.send("POST", "/v1/flows/copy/pause", &Value::Null).ok();
    ours.send("POST", "/v1/flows/copy/resume", &Value::Null).error(409, "otherCluster");
    for manifest in [json!({"flows": [flow]}), json!({"buses": [{"name": "mall"}]})] {
        ours.send("POST", "/v1/apply?dryRun=true", &manifest).error(409, "otherCluster");
    }
    let named = json!({"eventBusName": "default", "eventRuleName": "paid"});
    let disable = |api: &Api| {
        api.open("POST", "/rule/disableEventRule", "application/json", named.to_string().into())
            .status()
            .as_u16()
    };
    assert_eq!((disable(&ours), disable(&theirs)), (409, 200));
    theirs.send("DELETE", "/v1/buses/shop", &Value::Null).error(409, "otherCluster");

    // A retirement rewrites the record of the flow.
    let folder = tempfile::tempdir().unwrap();
    let (mut heir, _) = named_broker("1-other", folder.path(), shop.nameserver);
    wait_until("the new group", || {
        !rows(&shop, "cluster broker list --cluster Other")[1].is_null()
    });
    theirs.send("POST", "/v1/flows/copy/resume", &Value::Null).ok();
    theirs.send("DELETE", "/v1/buses/default/rules/paid", &Value::Null).ok();
    rows(
        &shop,
        "cluster broker retire 0-other --cluster Other --grace 0s --wait --timeout 1m --yes",
    );
    ours.get("/v1/flows/copy").error(409, "otherCluster");

    // Only a proxy that has never seen the other cluster takes over its definitions.
    other.kill();
    heir.kill();
    wait_until("the neighbour to leave", || rows(&shop, "cluster list")[1].is_null());
    ours.get("/v1/buses/mall").error(409, "otherCluster");
    let (_later, later) = proxy("DefaultCluster");
    wait_until("the bus", || later.get("/v1/buses/mall").status == 200);
}
