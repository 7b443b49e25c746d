//! Queues that lose their end, and grow again before the proxy reads on.

use std::net::SocketAddr;
use std::process::Command;

use integration_tests::ask::send;
use integration_tests::cluster::{self, wait_until};
use integration_tests::image::freeze;
use integration_tests::wire::Wire;
use protocol::header::send::Send;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::target::{TAKES, Target, rule, try_ask};

#[test]
fn what_is_stored_at_the_offsets_of_lost_messages_is_read() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let start = |store: &str, port: &str| {
        let settings = [("listenPort", port), ("mappedFileSizeCommitLog", "8388608")];
        cluster::broker(&data.path().join(store), &nameserver.to_string(), &settings).unwrap()
    };
    let (mut first, broker) = start("store", "0");
    let (reader, proxy) = cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap();
    let target = Target::start(TAKES);
    wait_until("broker", || {
        try_ask(proxy, "PUT", "/v1/buses/default/rules/r", &json!({})).ok().filter(|it| it.0 == 200)
    });
    rule(proxy, "r", &target.with(json!({})));
    let put = |id: usize| {
        let event = "CE_specversion\x011.0\x02CE_source\x01/test\x02CE_type\x01order\x02";
        store(broker, "default", &format!("{event}CE_id\x01{id}\x02"), "{}");
    };
    let make_bus = |name: &str| {
        let record = json!({"value": {"name": name}}).to_string();
        store(broker, "EVENTBRIDGE_RULES", &format!("KEYS\x01bus/{name}\x02"), &record);
    };
    let has_bus = |name: &str| {
        try_ask(proxy, "GET", &format!("/v1/buses/{name}"), &Value::Null).unwrap().0 == 200
    };
    put(0);
    target.wait_for(1);
    freeze(&[&first]).unwrap();
    let copied = Command::new("cp").current_dir(data.path()).args(["-R", "store", "old"]).status();
    assert!(copied.unwrap().success());
    first.resume().unwrap();
    (1..3).for_each(put);
    target.wait_for(3);
    make_bus("lost");
    wait_until("bus", || has_bus("lost").then_some(()));

    freeze(&[&reader]).unwrap();
    first.kill();
    let _second = start("old", &broker.port().to_string());
    (3..6).for_each(put);
    make_bus("new");
    make_bus("newer");
    reader.resume().unwrap();
    target.wait_for(6);
    wait_until("buses as the broker has them", || {
        (has_bus("new") && !has_bus("lost")).then_some(())
    });
}

pub(crate) fn store(broker: SocketAddr, topic: &str, properties: &str, body: &str) {
    let header = Send { properties: Some(properties), ..Send::plain("tests", topic, 0) };
    let request = send(RequestCode::SendMessageV2, &header, body.as_bytes().to_vec());
    assert_eq!(Wire::connect(broker).unwrap().call(request).unwrap().code, 0);
}
