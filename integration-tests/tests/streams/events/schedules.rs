//! Rules that fire by time, while proxies are killed.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::process::Command;

use integration_tests::cluster::{self, a_moment, ferromq, wait_until};
use remoting::clock;
use serde_json::{Value, json};

use super::target::{TAKES, Target, ask, try_ask};

/// Makes a rule that fires in a moment, and gives that time.
fn soon(proxy: SocketAddr, name: &str, target: &Target) -> i64 {
    wait_until("rule that fires soon", || {
        let at_ms = (clock::now_ms() / 1000 + 3) * 1000;
        let time = clock::rfc3339(at_ms);
        let config = json!({"url": target.url()});
        let rule = json!({"schedule": format!("at({})", time.trim_end_matches('Z')),
            "targets": [{"name": "t", "type": "http", "config": config}]});
        let path = format!("/v1/buses/default/rules/{name}");
        // On a busy machine the time may have passed by now.
        let (status, _) = try_ask(proxy, "PUT", &path, &rule).ok()?;
        (status == 200).then_some(at_ms)
    })
}

#[test]
fn each_time_fires_once_whichever_proxy_is_killed() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let (_broker, _) =
        cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &[]).unwrap();
    let start = || cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap();
    let target = Target::start(TAKES);
    // One of these two looks after the schedules.
    let (mut first, at_first) = start();
    let (mut second, at_second) = start();
    let at_ms = soon(at_first, "one", &target);
    let got = target.wait_for(1).remove(0);
    let header = |name: &str| got.headers[name].as_str();
    assert_eq!((header("ce-type"), got.body.as_str()), ("schedule", "{}"));
    assert_eq!(header("ce-source"), "/buses/default/rules/one");
    assert_eq!(header("ce-time"), clock::rfc3339(at_ms));
    wait_until("what became of it", || {
        let path = format!("/v1/buses/default/events/{}", header("ce-id"));
        let (_, fate) = try_ask(at_second, "GET", &path, &Value::Null).ok()?;
        (fate["rules"][0]["targets"]["t"] == "delivered").then_some(())
    });

    first.kill();
    soon(at_second, "two", &target);
    target.wait_for(2);
    let (mut third, at_third) = start();
    second.kill();
    soon(at_third, "three", &target);
    target.wait_for(3);
    // A time at which nobody is there.
    let at_ms = soon(at_third, "four", &target);
    third.kill();
    while clock::now_ms() <= at_ms {
        a_moment();
    }
    let (_fourth, at_fourth) = start();
    let got = target.wait_for(4);
    // What a proxy had delivered when it was killed may come again, as the same delivery.
    let ids = got.iter().map(|got| &got.headers["eb-delivery-id"]);
    assert_eq!(ids.collect::<HashSet<_>>().len(), 4);

    let times = ask(at_fourth, "GET", "/v1/buses/default/rules/four/times", &Value::Null);
    assert_eq!(times["next"], json!([]), "{times}");
    assert!(times["last"].as_str().is_some(), "{times}");
    let mut command = Command::new(ferromq().get_program());
    command.args(["rule", "test", "--schedule", "cron(0 12 * * ? *)", "--time-zone", "Asia/Tokyo"]);
    let ran = command.args(["--proxy", &at_fourth.to_string()]).output().unwrap();
    let said = String::from_utf8(ran.stdout).unwrap();
    assert!(said.lines().count() == 5 && said.contains("T12:00:00+09:00"), "{said}");
}
