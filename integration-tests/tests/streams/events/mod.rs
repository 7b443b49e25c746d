//! The event bridge with real processes: what the README says, and what happens to events when targets, proxies and brokers
//! fail.

mod amazon;
mod apache;
mod apply;
mod broker_groups;
mod clusters;
mod command_line;
mod completion;
mod conventions;
mod deliveries;
mod dependents;
mod edits;
mod expressions;
mod faults;
mod http;
mod ids;
mod manifests;
mod schedules;
mod schemas;
mod secrets;
mod sinks;
pub(crate) mod target;
mod truncation;
mod unknown_fields;
mod webhooks;

use std::process::Command;

use integration_tests::cluster::{Standalone, ferromq, wait_until, workspace};
use remoting::clock;
use serde_json::{Value, json};

use target::{FAILS, Got, HANGS, REFUSES, TAKES, Target, ask, dead_letters, event, rule};

#[test]
fn the_lines_of_the_readme_work() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let target = Target::start(TAKES);
    let readme = std::fs::read_to_string(workspace().join("README.md")).unwrap();
    let lines = readme.split_once("## Events\n").expect("the README has a section on events").1;
    let lines = lines.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
    let binary = ferromq().get_program().to_str().unwrap().to_owned();
    for line in lines.replace("\\\n", " ").lines().filter(|line| !line.trim().is_empty()) {
        let line = line
            .replace("http://127.0.0.1:9000/", &format!("http://{}/", target.address))
            .replace("127.0.0.1:8081", &server.proxy.to_string());
        let line = match line.strip_prefix("ferromq ") {
            Some(rest) => format!("{binary} {rest} --proxy {}", server.proxy),
            None => line,
        };
        // What became of an event is known a moment later.
        wait_until(&line, || {
            let ran = Command::new("sh").args(["-ec", &line]).output().unwrap();
            let said = String::from_utf8_lossy(&ran.stdout).into_owned();
            assert!(ran.status.success(), "{line}: {said}{}", String::from_utf8_lossy(&ran.stderr));
            (!line.contains("event show") || said.contains("delivered")).then_some(said)
        });
    }
    let got = target.wait_for(1).pop().unwrap();
    assert_eq!(got.headers["ce-type"], "order.created");
    assert_eq!(got.body, r#"{"total": 42}"#, "the data is untouched");
}

#[test]
fn a_target_that_hangs_or_fails_leaves_the_others_alone() {
    const EVENTS: usize = 300;
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let good = Target::start(TAKES);
    let hangs = Target::start(HANGS);
    let fails = Target::start(FAILS);
    let refuses = Target::start(REFUSES);
    for (name, target) in
        [("good", &good), ("hangs", &hangs), ("fails", &fails), ("refuses", &refuses)]
    {
        let target = json!({"name": "t", "type": "http", "config": {"url": target.url()},
            "timeoutMs": 2000});
        rule(server.proxy, name, &target);
    }
    let started = clock::instant();
    for id in 0..EVENTS {
        ask(server.proxy, "POST", "/v1/buses/default/events", &event(id, id % 7));
    }
    let got = good.wait_for(EVENTS);
    println!("{EVENTS} events past three bad targets after {:?}", started.elapsed());
    assert_eq!(got.len(), EVENTS, "nothing came twice");
    // What is refused is dead at once, with the reason.
    let dead = dead_letters(server.proxy, EVENTS);
    assert!(
        dead.iter().all(|dead| dead["rule"] == "refuses" && dead["status"] == 422),
        "{:?}",
        dead[0]
    );
    // What failed comes when the target has recovered; dead letters when they are sent once more.
    fails.set(TAKES);
    refuses.set(TAKES);
    fails.wait_for(EVENTS);
    let redriven =
        ask(server.proxy, "POST", "/v1/dead-letters/buses/default/redrive", &Value::Null);
    assert_eq!(redriven["count"], EVENTS);
    refuses.wait_for(EVENTS);
    let again = ask(server.proxy, "POST", "/v1/dead-letters/buses/default/redrive", &Value::Null);
    assert_eq!(again["count"], 0);
}

#[test]
fn what_waits_for_a_paused_rule_and_what_is_past_can_be_had() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let put = |from: usize, to: usize| {
        for id in from..to {
            ask(server.proxy, "POST", "/v1/buses/default/events", &event(id, 0));
        }
    };
    put(0, 10);
    let first = Target::start(TAKES);
    let late = Target::start(TAKES);
    let to =
        |target: &Target| json!({"name": "t", "type": "http", "config": {"url": target.url()}});
    rule(server.proxy, "first", &to(&first));
    put(10, 20);
    first.wait_for(10);
    ask(server.proxy, "POST", "/v1/buses/default/rules/first/pause", &Value::Null);
    put(20, 30);
    let earliest = json!({"start": "earliest", "targets": [to(&late)]});
    ask(server.proxy, "PUT", "/v1/buses/default/rules/late", &earliest);
    late.wait_for(30);
    let before: Vec<Got> = first.got();
    assert!(before.iter().all(|got| got.headers["ce-id"].parse::<usize>().unwrap() < 20));
    ask(server.proxy, "POST", "/v1/buses/default/rules/first/resume", &Value::Null);
    first.wait_for(20);
    // A replay is seen by the receiver.
    let replay = json!({"rules": ["late"], "fromMs": 0, "untilMs": clock::now_ms()});
    ask(server.proxy, "PUT", "/v1/buses/default/replays/again", &replay);
    wait_until("replayed events", || {
        let got = late.got();
        let marked =
            got.iter().filter(|got| got.headers.get("eb-replay").is_some_and(|it| it == "again"));
        (marked.count() >= 30).then_some(())
    });
    wait_until("end of the replay", || {
        let replay = ask(server.proxy, "GET", "/v1/buses/default/replays/again", &Value::Null);
        (replay["state"] == "finished").then_some(())
    });
}

/// Runs a client of others against a server; gives what it said.
fn client(name: &str, server: &Standalone, more: &[&str]) -> String {
    let run = workspace().join("integration-tests/clients/run");
    let proxy = server.proxy.to_string();
    let mut run = Command::new(run);
    run.env("FERROMQ_ACCESS_KEY", "boss").env("FERROMQ_SECRET_KEY", "open-sesame");
    let ran = run.args(["events", name, &proxy]).args(more).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout).trim().to_owned();
    assert!(ran.status.success(), "{said}\n{}", String::from_utf8_lossy(&ran.stderr));
    said
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn the_clients_of_others_put_and_manage_events() {
    let data = tempfile::tempdir().unwrap();
    let target = Target::start(TAKES);
    let signed = tempfile::tempdir().unwrap();
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let settings = [("auth.enabled", "true"), ("initAuthenticationUser", first)];
    let server = Standalone::start(signed.path(), &settings).unwrap();
    let id = client("amazon", &server, &[&target.url()]);
    let server = Standalone::start(data.path(), &[]).unwrap();
    let bodies = wait_until("all targets of Amazon's client", || {
        let got = target.got();
        (got.len() >= 3).then_some(got)
    });
    let api = bodies.iter().find(|got| got.path == "/hook/a%20b").unwrap();
    assert_eq!(api.headers["x-key"], "secret");
    let bodies = bodies.iter().map(|got| got.body.clone());
    let bodies: Vec<Value> = bodies.map(|body| serde_json::from_str(&body).unwrap()).collect();
    assert!(bodies.contains(&json!({"sum": 42, "who": "a \"quoted\" name"})), "{bodies:?}");
    let whole = bodies.iter().find(|body| body["id"] == id.as_str()).unwrap();
    assert_eq!((&whole["detail"]["total"], &whole["detail-type"]), (&json!(42), &json!("order")));
    for sdk in ["go", "java", "node", "python"] {
        let started = clock::instant();
        assert_eq!(client(sdk, &server, &[]), "received");
        println!("the CloudEvents SDK for {sdk} after {:?}", started.elapsed());
    }
    client("schema", &server, &[]);
}
