//! Brokers, the other servers, and their clients.

use ferromq_client::{Filter, SimpleConsumer};
use integration_tests::cluster::{ferromq, wait_until};
use integration_tests::demo::{Demo, GROUP, master_address};
use integration_tests::image::freeze;
use integration_tests::wire::Wire;
use protocol::body::{ConsumerData, HeartbeatData};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::site::{Http, Site, column};

#[test]
fn a_setting_and_a_drain_show_in_the_list_and_dry_runs_change_nothing() {
    let site = Site::start(&["a", "b"], &[]);
    let http = &site.http;
    let key = "brokers/a/settings/transactionCheckMax";
    let of_groups = |field| column(&http.get("brokers"), field);
    assert_eq!(
        http.put(&format!("{key}?dryRun=true"), json!({"value": 7}))["before"][0]["value"],
        "15"
    );
    assert_eq!(
        http.post("brokers/a/drain?dryRun=true", Value::Null)["otherWritableBrokers"],
        json!(["b"])
    );
    assert_eq!(
        (of_groups("state"), of_groups("differences")),
        (json!(["ok", "ok"]), json!([[], []]))
    );

    http.put(key, json!({"value": 7}));
    http.post("brokers/a/drain", Value::Null);
    assert_eq!(of_groups("state"), json!(["drained", "ok"]));
    assert_eq!(of_groups("differences"), json!([["transactionCheckMax"], ["transactionCheckMax"]]));
    let differing = http.get("brokers/a/settings?differing=true");
    assert_eq!(column(&differing, "value"), json!(["7"]));
    assert_eq!(differing["items"][0]["others"][0]["value"], "15");
    assert_eq!(
        http.post("brokers/b/drain?dryRun=true", Value::Null)["otherWritableBrokers"],
        json!([])
    );
    http.post("brokers/a/resume", Value::Null);
    let group = http.get("brokers/a");
    assert!(group["state"] == "ok" && group["replicas"][0]["diskFreeBytes"].is_u64(), "{group}");

    let address = site.brokers[0].1;
    for (method, path, body, status, part) in [
        ("PUT", key, json!({"value": "many"}), 400, "transactionCheckMax"),
        ("PUT", key, json!({"value": null}), 400, "must be a string"),
        (
            "PUT",
            "brokers/a/settings/transactionCheckMaks",
            json!({"value": 1}),
            400,
            "transactionCheckMax",
        ),
        ("PUT", "brokers/a/settings/configBlackList", json!({"value": ""}), 400, "black list"),
        ("POST", "brokers/a/elect", json!({"address": address}), 400, "enableControllerMode"),
        ("POST", "brokers/c/drain", Value::Null, 404, "does not exist"),
        // The library also accepts an address here, but a caller must not choose where the proxy connects.
        ("GET", &format!("brokers/{address}/settings"), Value::Null, 404, "does not exist"),
        (
            "PUT",
            &format!("brokers/{address}/settings/traceOn"),
            json!({"value": true}),
            404,
            "does not exist",
        ),
    ] {
        http.refused(method, path, body, status, part);
    }
}

#[test]
fn every_list_names_a_frozen_broker_and_shows_the_others() {
    let site = Site::start(&["a", "b"], &[]);
    freeze(&[&site.brokers[1].0]).unwrap();
    std::thread::scope(|scope| {
        for path in [
            "brokers",
            "brokers/a/settings",
            "controllers",
            "clients",
            "users",
            "timers",
            "transactions",
        ] {
            let http = &site.http;
            scope.spawn(move || assert_eq!(http.get(path)["missing"][0]["broker"], "b", "{path}"));
        }
        assert_eq!(column(&site.http.get("brokers"), "state"), json!(["ok", "noMaster"]));
    });
}

#[test]
fn an_in_sync_replica_can_be_elected() {
    let demo = Demo::start(&[]).unwrap();
    let http = Http::when_ready(demo.proxy);
    let path = format!("brokers/{GROUP}");
    let group = wait_until("two replicas to be in sync", || {
        let group = http.try_get(&path)?;
        let electable = group["replicas"].as_array()?.iter().filter(|it| it["electable"] == true);
        (electable.count() == 2).then_some(group)
    });
    let master = &group["replicas"][0]["address"];
    let replica = &group["replicas"][1]["address"];
    let elect = format!("{path}/elect");
    http.refused("POST", &elect, json!({"address": master}), 400, "already the master");
    http.refused("POST", &elect, json!({"address": "elsewhere"}), 400, replica.as_str().unwrap());
    let plan = http.post(&format!("{elect}?dryRun=true"), json!({"address": replica}));
    assert_eq!((&plan["previousMaster"], &plan["epoch"]), (master, &group["epoch"]));
    assert!(
        http.post(&elect, json!({"address": replica}))["epoch"].as_i64() > group["epoch"].as_i64()
    );
    wait_until("the new master", || {
        master_address(demo.nameserver).is_ok_and(|it| json!(it) == *replica)
    });

    let cli = |command: &str| {
        let mut ferromq = ferromq();
        ferromq.args(command.split(' ')).args(["-o", "json", "-n", &demo.nameserver.to_string()]);
        serde_json::from_slice::<Vec<Value>>(&ferromq.output().unwrap().stdout).unwrap_or_default()
    };
    wait_until("the old master to follow", || {
        cli("cluster broker replicas")
            .iter()
            .any(|it| it["address"] == *master && it["role"] == "replica" && it["inSync"] == true)
    });
    assert_eq!(
        cli(&format!("cluster broker elect {GROUP} {} --yes", master.as_str().unwrap()))[0]["changed"],
        true
    );
    wait_until("the first master", || {
        master_address(demo.nameserver).is_ok_and(|it| json!(it) == *master)
    });

    assert_eq!(http.get("nameservers")["total"], 3);
    wait_until("one leader", || {
        let leads = column(&http.get("controllers"), "leader");
        let leads = leads.as_array().unwrap();
        leads.len() == 3 && leads.iter().filter(|it| **it == true).count() == 1
    });
    wait_until("both proxies", || http.get("proxies")["total"] == 2);
    assert_eq!((cli("cluster controllers").len(), cli("cluster proxies").len()), (3, 2));
}

#[test]
fn clients_of_both_protocols_are_listed_once_with_their_versions() {
    let site = Site::start(&["a", "b"], &[]);
    site.create_topic("jobs", "normal");
    let consumer = ConsumerData { group_name: "old-group".into(), ..Default::default() };
    let heartbeat = HeartbeatData {
        client_id: "old@1".into(),
        consumer_data_set: vec![consumer],
        ..Default::default()
    };
    let connect = |address| {
        let mut wire = Wire::connect(address).unwrap();
        wire.ask_plain(RequestCode::Heartbeat, json::write(&heartbeat, Dialect::Standard)).unwrap();
        wire
    };
    let _wires: Vec<_> = site.brokers.iter().map(|it| connect(it.1)).collect();
    // The consumer is connected to another proxy than the one that is asked.
    let (_process, other) = site.second_proxy();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let consumer =
        SimpleConsumer::builder(site.options(), "new-group").subscribe("jobs", Filter::All);
    let _consumer = runtime.block_on(consumer.start()).unwrap();

    let grpc = wait_until("the gRPC client", || {
        Some(other.get("clients?q=NEW-GR")).filter(|it| it["total"] == 1)
    });
    assert_eq!(
        (column(&grpc, "language"), column(&grpc, "topics")),
        (json!(["RUST"]), json!([["jobs"]]))
    );
    let remoting = other.get("clients?protocol=remoting&sort=version");
    assert_eq!(
        (column(&remoting, "id"), column(&remoting, "servers")),
        (json!(["old@1"]), json!([["a", "b"]]))
    );
    assert!(site.cli_column("cluster clients", "id").as_array().unwrap().contains(&json!("old@1")));
    let has_version =
        |it: &Value| it["protocol"] == "grpc" && it["version"] == grpc["items"][0]["version"];
    assert!(remoting["versions"].as_array().unwrap().iter().any(has_version), "{remoting}");
}
