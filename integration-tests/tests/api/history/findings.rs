//! Each finding about groups, disks, rules and flows is provoked, appears, and goes when its cause ends.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use integration_tests::cluster::{self, Standalone};
use integration_tests::{ask, queues};
use protocol::header::pull::PullMessage;
use protocol::header::send::Send;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::{Value, json};

use super::site::{SETTINGS, Site};
use crate::client::Api;

#[test]
fn findings_about_groups_come_and_go() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let site = Site::of(&server);
    let mut wire = Site::of(&server).wire();
    site.healthy();
    let started = clock::instant();
    for (name, messages) in
        [("stuck", 9), ("slow", 3000), ("absent", 4), ("mixed", 0), ("failing", 0)]
    {
        site.backlog(name, messages);
    }
    let _members = ["stuck", "slow", "mixed"].map(|name| site.member(name, "first", "*"));
    let other = site.member("mixed", "second", "paid");
    let exhausted = Send {
        reconsume_times: Some(99),
        properties: Some("RETRY_TOPIC\x01failing\x02"),
        ..Send::plain("failing", "%RETRY%failing", 0)
    };
    assert_eq!(
        wire.call(ask::send(RequestCode::SendMessageV2, &exhausted, b"x".to_vec())).unwrap().code,
        0
    );
    let mut offset = 0;
    site.wait_for("findings", |findings| {
        queues::send(&mut wire, "slow", 0, &vec!["order".to_owned(); 5]).unwrap();
        wire.ask(&PullMessage::everything("slow", "slow", 0, offset, 1)).unwrap();
        offset += 1;
        site.commit("slow", offset);
        findings["items"].as_array().unwrap().iter().any(|it| it["code"] == "groupFallingBehind")
    });
    let stuck = site.finding("groupStuck", "stuck");
    println!("the findings appeared after {:?}", started.elapsed());
    let values =
        ["stuckQueues", "queues", "queue", "offset", "lag"].map(|key| stuck["values"][key].clone());
    assert_eq!(values, [1, 2, 0, 0, 9].map(Value::from), "{stuck}");
    assert_eq!(
        stuck["action"],
        json!({"open": "group", "name": "stuck", "command": "ferromq group lag stuck"})
    );
    assert_eq!(site.finding("groupWithoutMembers", "absent")["values"]["lag"], 4);
    assert_eq!(site.finding("subscriptionsDiffer", "mixed")["severity"], "problem");
    assert_eq!(site.finding("groupDeadLetters", "failing")["values"]["count"], 1);
    let doctor =
        cluster::ferromq().args(["doctor", "-n", &server.nameserver.to_string()]).output().unwrap();
    let printed = String::from_utf8(doctor.stdout).unwrap();
    assert!(
        printed.contains("has stopped in 1 of 2 queues") && doctor.status.code() == Some(1),
        "{printed}"
    );

    drop(other);
    for (name, offset) in [("stuck", 9), ("slow", 3000 + 5 * offset), ("absent", 4)] {
        site.commit(name, offset);
    }
    site.send("POST", "groups/failing/purge-dead-letters", &json!({}));
    site.healthy();
}

#[test]
fn findings_about_retention_and_the_disk_come_and_go() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let site = Site::of(&server);
    site.backlog("late", 2);
    site.set("fileReservedTime=0\ndiskSpaceCleanForciblyRatio=1");
    assert_eq!(site.finding("groupLosingMessages", "late")["values"]["lag"], 2);
    assert_eq!(site.finding("diskFilling", "disk")["severity"], "warning");
    site.set("fileReservedTime=72\ndiskSpaceCleanForciblyRatio=100");
    site.wait_for("findings", |it| {
        it["items"].as_array().unwrap().iter().all(|it| it["code"] == "groupWithoutMembers")
    });
}

/// An HTTP server that answers each request with the current value of the returned status.
fn target(status: u16) -> (String, Arc<AtomicU16>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let status = Arc::new(AtomicU16::new(status));
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let current = status.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // The bodies are small, so they arrive with the head and are read into the same buffer.
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let status = current.load(Ordering::Relaxed);
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
            );
        }
    });
    (url, status)
}

#[test]
fn findings_about_rules_and_flows_come_and_go() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let site = Site::of(&server);
    let (url, status) = target(401);
    site.rule("http", &json!({"url": url}));
    site.put_events(4);
    site.wire().ask(&ask::topic("clicks", 1)).unwrap();
    queues::send(&mut site.wire(), "clicks", 0, &["{}".to_owned()]).unwrap();
    site.flow("clicks", &json!([{"js": "export default () => { throw new Error('no'); };"}]));
    let failing = site.finding("targetFailing", "default/r/t");
    assert!(failing["values"]["error"].as_str().unwrap().contains("401"), "{failing}");
    assert_eq!(
        site.finding("ruleDeadLetters", "default")["action"]["command"],
        "ferromq dead list --bus default"
    );
    site.finding("flowDeadLetters", "f");
    site.wait_for("overview", |it| it["counts"]["deadLetters"] == 5);

    status.store(200, Ordering::Relaxed);
    site.send("POST", "dead-letters/buses/default/redrive", &Value::Null);
    site.flow("clicks", &json!([{"js": "export default (event) => event;"}]));
    site.send("POST", "dead-letters/flows/f/redrive", &Value::Null);
    site.send("POST", "flows/f/pause", &Value::Null);
    site.finding("flowPaused", "f");
    site.send("POST", "flows/f/resume", &Value::Null);
    site.healthy();
}

#[test]
fn a_flow_without_a_proxy_or_with_a_failing_target_is_a_finding() {
    let data = tempfile::tempdir().unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let (_broker, broker) =
        cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &SETTINGS).unwrap();
    let (_proxy, proxy) =
        cluster::proxy(nameserver, &[SETTINGS[0], ("enableFlows", "false")]).unwrap();
    let site = Site { api: Api::new(proxy), broker };
    let (url, status) = target(503);
    site.healthy();
    site.wire().ask(&ask::topic("clicks", 1)).unwrap();
    queues::send(&mut site.wire(), "clicks", 0, &["{}".to_owned()]).unwrap();
    site.flow_to(
        "clicks",
        &json!([]),
        &json!({"name": "out", "type": "http", "config": {"url": url}}),
    );
    site.finding("flowUnassigned", "f");
    let _runner = cluster::proxy(nameserver, &SETTINGS[..1]).unwrap();
    let blocked = site.finding("flowBlocked", "f");
    assert!(blocked["values"]["error"].as_str().unwrap().contains("503"), "{blocked}");
    status.store(200, Ordering::Relaxed);
    site.healthy();
}

#[test]
#[ignore = "needs two minutes"]
fn findings_about_mirrors_come_and_go() {
    let data = tempfile::tempdir().unwrap();
    let mut source = Standalone::start(&data.path().join("a"), &SETTINGS).unwrap();
    let settings = [&SETTINGS[..], &[("enableMirrors", "false")]].concat();
    let target = Standalone::start(&data.path().join("b"), &settings).unwrap();
    let site = Site::of(&target);
    let mut wire = Site::of(&source).wire();
    let from = json!({"site": "a", "nameserver": source.nameserver.to_string()});
    let save = |topics: &[&str], bandwidth: &str| {
        let mirror = json!({"name": "m", "from": from, "to": {"site": "b"}, "topics": topics, "bandwidth": bandwidth});
        site.send("PUT", "mirrors/m", &mirror);
    };
    wire.ask(&ask::topic("orders", 1)).unwrap();
    save(&["order*"], "1KiB");
    site.finding("mirrorUnassigned", "m");
    let _runner = cluster::proxy(target.nameserver, &SETTINGS[..1]).unwrap();
    site.healthy();
    site.send("POST", "mirrors/m/pause", &Value::Null);
    site.finding("mirrorPaused", "m");
    for _ in 0..40 {
        queues::send(&mut wire, "orders", 0, &vec!["x".repeat(1000); 100]).unwrap();
    }
    site.send("POST", "mirrors/m/resume", &Value::Null);
    site.finding("mirrorBehind", "m");
    save(&["order*", "invoices"], "100MiB");
    site.finding("mirrorWarning", "m");
    wire.ask(&ask::topic("invoices", 1)).unwrap();
    site.healthy();
    source.process.kill();
    site.finding("mirrorBlocked", "m");
}
