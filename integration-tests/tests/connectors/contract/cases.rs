//! The cases of the contract. [`Case`] describes each of them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::pipe::{End, Pipe};
use super::records::{self, numbered};
use super::{Case, PASSWORD, Promise, WRONG_PASSWORD};
use crate::support::{Cluster, Relay, certificates, is_whole, printed};

/// Fails for the record with the note `poison`, whatever the type of the event's data.
const FAILING_FUNCTION: &str = "export default event => {
  const text = event.data instanceof Uint8Array ? String.fromCharCode(...event.data)
    : JSON.stringify(event.data, (_, value) => typeof value === 'bigint' ? String(value) : value);
  if (text.includes('poison')) throw new Error('a bad record');
  return event;
}";

/// Runs a case for all of these ends. Only the cases with faults get more than one.
pub(super) fn run(cluster: &Cluster, ends: &[End<'_>], case: Case) {
    let end = ends[0];
    let tls = certificates();
    match case {
        Case::RoundTrip | Case::QuotedName => round_trip(cluster, end, case, &records::exact()),
        Case::Binary => round_trip(cluster, end, case, &records::binary()),
        Case::Rule => rule(cluster, end),
        Case::BadEvent => bad_event(cluster, end),
        Case::WrongPassword => {
            recovery(&Pipe::new(cluster, end, case), WRONG_PASSWORD, &json!({}), "")
        }
        Case::Tls => {
            let untrusting = json!({"authority": tls.other_authority});
            recovery(&Pipe::new(cluster, end, case), PASSWORD, &untrusting, "certificate");
        }
        Case::ClientCertificate => {
            recovery(&Pipe::new(cluster, end, case), PASSWORD, &tls.trusting(), "")
        }
        Case::ForbiddenAddress => forbidden_address(end),
        Case::Example => end.server().example(cluster),
        Case::ServerRestart => server_restart(cluster, ends),
        Case::KilledProxy => killed_proxy(cluster, ends),
    }
}

#[track_caller]
pub(super) fn assert_no_secret(text: &str) {
    let key = certificates().client_key.lines().nth(1).unwrap();
    let line = text
        .lines()
        .find(|line| [PASSWORD, WRONG_PASSWORD, key].iter().any(|it| line.contains(it)));
    assert_eq!(line, None, "a secret is shown");
}

fn round_trip(cluster: &Cluster, end: End<'_>, case: Case, records: &[Vec<u8>]) {
    let pipe = Pipe::open(cluster, end, case);
    pipe.pass(records);
    assert_no_secret(&cluster.ok(&format!("flow test --connections {}", pipe.name), ""));
    // Some sources cannot be previewed, and say so.
    assert_no_secret(&printed(
        &cluster.run(&format!("flow test --stored {} -o json", pipe.name), ""),
    ));
    pipe.expect(records);
    pipe.close();
}

fn rule(cluster: &Cluster, end: End<'_>) {
    let pipe = Pipe::new(cluster, end, Case::Rule);
    let name = &pipe.name;
    let records = records::exact();
    let rule = json!({"bus": "default", "name": name, "pattern": {"type": [name]}, "targets": [pipe.definition()]});
    cluster.apply(&json!({"rules": [rule]}).to_string());
    let event = |(id, record): (usize, &Vec<u8>)| {
        let data = String::from_utf8_lossy(record);
        format!(
            r#"{{"specversion":"1.0","id":"{id}","source":"/test","type":"{name}","data":{data}}}"#
        )
    };
    let batch =
        format!("[{}]", records.iter().enumerate().map(event).collect::<Vec<_>>().join(","));
    let (status, body) = cluster.http(
        "POST",
        "/v1/buses/default/events",
        "application/cloudevents-batch+json",
        &batch,
    );
    assert!(status < 300, "{status}: {body}");
    pipe.expect(&records);
    assert_eq!(cluster.get("/v1/dead-letters/buses/default")["items"], json!([]));
}

fn bad_event(cluster: &Cluster, end: End<'_>) {
    let pipe = Pipe::new(cluster, end, Case::BadEvent);
    let good = numbered(1..10);
    let with = |bad: Vec<u8>| [&good[..4], &[bad], &good[4..]].concat();
    match end {
        End::Source(_) => {
            pipe.save_flow(&json!([{"js": FAILING_FUNCTION}]));
            pipe.wait_until_reading();
            pipe.write(&with(br#"{"id":999,"note":"poison"}"#.to_vec()));
        }
        End::Target(target) => {
            // The records wait in the topic, so that the flow reads them as one batch.
            pipe.write(&with(target.bad_record()));
            pipe.save_flow(&json!([]));
        }
    }
    pipe.expect(&good);
    let dead = cluster.wait(&pipe.name, "a dead letter", || {
        Some(pipe.dead_letters()).filter(|it| !it.is_empty())
    });
    assert_eq!(dead.len(), 1, "{dead:#?}");
    assert_no_secret(&dead[0].to_string());
    pipe.delete();
}

/// The flow waits with a faulty connection for a reason that contains `reason`, and continues with a correct one.
fn recovery(pipe: &Pipe<'_>, password: &'static str, tls: &Value, reason: &str) {
    let records = numbered(1..6);
    pipe.connect(password, tls);
    expect_waiting(pipe, &records, reason);
    pipe.connect_correctly();
    if let End::Source(_) = pipe.end {
        pipe.wait_until_reading();
        pipe.write(&records);
    }
    pipe.expect(&records);
    pipe.close();
}

/// Saves the flow, and checks that it waits and explains why. A target gets `records`.
fn expect_waiting(pipe: &Pipe<'_>, records: &[Vec<u8>], reason: &str) {
    let cluster = pipe.cluster;
    let name = &pipe.name;
    if let End::Target(_) = pipe.end {
        pipe.write(records);
    }
    pipe.save_flow(&json!([]));
    cluster.wait_for_reason(name, reason);
    let check = cluster.run(&format!("flow test --connections {name}"), "");
    let findings = printed(&check);
    assert!(!check.status.success(), "`flow test --connections` passes: {findings}");
    assert!(
        findings.to_lowercase().contains(&reason.to_lowercase()),
        "no `{reason}` in: {findings}"
    );
    assert_no_secret(&findings);
    assert_no_secret(&cluster.get(&format!("/v1/flows/{name}")).to_string());
    assert_no_secret(&cluster.get("/v1/connections").to_string());
    assert_eq!((pipe.read().len(), pipe.dead_letters()), (0, Vec::new()));
}

fn forbidden_address(end: End<'_>) {
    let cluster = Cluster::forbidding_loopback();
    let mut pipe = Pipe::new(&cluster, end, Case::ForbiddenAddress);
    let relay = Relay::to(pipe.access.port);
    pipe.access.port = relay.port;
    pipe.connect_correctly();
    expect_waiting(&pipe, &numbered(1..3), "eventTargetNetworks");
    cluster.run(&format!("flow test --stored {}", pipe.name), "");
    assert_eq!(relay.connections(), 0);
}

fn server_restart(cluster: &Cluster, ends: &[End<'_>]) {
    let pipes: Vec<_> =
        ends.iter().map(|end| Pipe::open(cluster, *end, Case::ServerRestart)).collect();
    pipes.iter().for_each(|pipe| pipe.pass(&numbered(1..11)));
    ends[0].server().restart();
    for pipe in &pipes {
        if pipe.end.promise() == Promise::AtMostOnce {
            pipe.wait_until_reading();
        }
        pipe.write(&numbered(11..21));
    }
    for pipe in &pipes {
        pipe.expect(&numbered(1..21));
        pipe.close();
    }
}

/// Each round kills the proxy while records are on their way, and writes more records before a new proxy starts.
fn killed_proxy(cluster: &Cluster, ends: &[End<'_>]) {
    let pipes: Vec<_> =
        ends.iter().map(|end| Pipe::open(cluster, *end, Case::KilledProxy)).collect();
    let burst = ends[0].server().burst();
    let rounds = if is_whole() { 5 } else { 1 };
    let write = |number: u64| {
        pipes.iter().for_each(|pipe| pipe.write(&numbered(number * burst..(number + 1) * burst)));
    };
    for round in 0..rounds {
        write(4 * round);
        pipes.iter().for_each(|pipe| expect_burst(pipe, 4 * round, burst));
        std::thread::scope(|scope| {
            write(4 * round + 1);
            scope.spawn(|| write(4 * round + 2));
            cluster.kill_proxy();
        });
        cluster.start_proxy();
        let lossy = pipes.iter().filter(|pipe| pipe.end.promise() == Promise::AtMostOnce);
        lossy.for_each(Pipe::wait_until_reading);
        write(4 * round + 3);
    }
    for pipe in &pipes {
        expect_burst(pipe, 4 * rounds - 1, burst);
        pipe.close();
    }
}

/// Waits for a burst, and for all earlier ones unless the connector may lose records.
fn expect_burst(pipe: &Pipe<'_>, number: u64, burst: u64) {
    if pipe.end.promise() != Promise::AtMostOnce {
        return pipe.expect(&numbered(0..(number + 1) * burst));
    }
    pipe.cluster.wait(&pipe.name, "the last records", || {
        let ids: BTreeSet<u64> =
            pipe.read().iter().filter_map(|record| records::id(record)).collect();
        (number * burst..(number + 1) * burst).all(|id| ids.contains(&id))
    });
}
