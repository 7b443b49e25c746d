//! Discovery of the official Java clients.

use std::process::Command;
use std::time::Duration;

use integration_tests::cluster::{wait_until, workspace};
use integration_tests::shell::printed;
use remoting::clock;
use serde_json::json;

use super::Site;
use crate::catalog::support::{Api, becomes, lines};

/// Runs a client that sends each of its tags once in each round, until its consumers have got a message. Returns the
/// number of rounds.
fn exchange(arguments: &str) -> u32 {
    let mut command = Command::new("timeout");
    command.arg("10m").arg(workspace().join("integration-tests/clients/run"));
    let output = command.args(arguments.split(' ')).args(["--topic", "orders"]).output().unwrap();
    let text = printed(&output);
    let rounds = text.lines().find_map(|line| line.strip_prefix("rounds ")?.parse().ok());
    rounds.filter(|_| output.status.success()).unwrap_or_else(|| panic!("{arguments}: {text}"))
}

/// The channels, the types with their producers and consumers, and the filters of the consumers of one type.
fn catalogue(api: &Api) -> Vec<String> {
    let channels = lines(&api.get("/v1/catalog/channels")["items"], &["channel", "consumerCount"]);
    let filters = lines(&api.show("topic:orders", "paid")["consumers"], &["name", "filter"]);
    [channels, api.summary(), filters].concat()
}

#[test]
#[ignore = "needs Java and Maven"]
fn official_clients_and_nothing_else_are_discovered_within_thirty_seconds() {
    let data = tempfile::tempdir().unwrap();
    let site = Site::start(data.path());
    let api = &site.apis[0];
    wait_until("the bus", || api.shell.run("event bus create shop", "").status.success());
    api.shell.ok("topic create orders", "");
    let nameserver = api.shell.nameserver;
    let proxy = api.shell.proxy;

    // The clients end before anything asks for the catalogue.
    let direct = exchange(&format!(
        "java-exchange 5.5.0 {nameserver} --producer checkout --send paid,created --push billing --pull stock --tags paid"
    ));
    let relayed = exchange(&format!(
        "java-exchange 5.5.0 {proxy} --producer till --send counted --push books --pull tax --tags counted||paid"
    ));
    let grpc = exchange(&format!(
        "java5-exchange 5.2.0 --endpoints {proxy} --send shipped --push shipping --simple returns --tags shipped||created"
    ));
    assert_eq!(api.call("POST", "/v1/topics/orders/publish?tag=refunded", &json!({})).0, 200);
    api.put_event("shop", "/till", "order.paid", &json!({}));
    api.receive("audit", "orders", "refunded");
    api.receive("mail", "shop", "order.paid");

    let sent = clock::instant();
    let expected = vec![
        "bus:default 0".to_owned(),
        "bus:shop 1".to_owned(),
        "topic:orders 7".to_owned(),
        "bus:shop/order.paid 1 from source /till to group mail".to_owned(),
        format!("topic:orders/counted {relayed} from group till to group books, group tax"),
        format!(
            "topic:orders/created {direct} from group checkout to group returns, group shipping"
        ),
        format!(
            "topic:orders/paid {direct} from group checkout to group billing, group books, group stock, group tax"
        ),
        "topic:orders/refunded 1 from address 127.0.0.1 to group audit".to_owned(),
        format!(
            "topic:orders/shipped {grpc} from address 127.0.0.1 to group returns, group shipping"
        ),
        "billing paid".to_owned(),
        "books counted||paid".to_owned(),
        "stock paid".to_owned(),
        "tax counted||paid".to_owned(),
    ];
    site.apis.iter().for_each(|api| becomes(expected.clone(), || catalogue(api)));
    println!("both proxies had the whole catalogue after {:?}", sent.elapsed());
    assert!(sent.elapsed() < Duration::from_secs(30));

    site.stop();
    let site = Site::start(data.path());
    site.apis.iter().for_each(|api| becomes(expected.clone(), || catalogue(api)));
}
