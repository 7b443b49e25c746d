//! Bad events, unavailable targets, deleted input, and functions and queries that do not end.

use integration_tests::cluster::wait_until;
use integration_tests::scrape;
use integration_tests::wire::Wire;
use protocol::request::RequestCode;
use serde_json::json;

use super::shell::{flow_file, printed, start};
use crate::events::target::{FAILS, REFUSES, TAKES, Target};

#[test]
fn a_bad_event_becomes_a_dead_letter_and_is_redriven_once() {
    let (_server, shell) = start(&[]);
    let file = |access: &str| {
        flow_file(
            "d",
            &format!(
                "\n      - js: |\n          export default ({{data}}) =>\n            ({{data: {{n: data.a{access}b ?? 0}}}});"
            ),
        )
    };
    shell.apply(&file("."));
    shell.publish("d-in", [r#"{"id":1790000000000000001}"#, r#"{"a":{"b":2}}"#]);
    assert_eq!(shell.wait_for("d-out", 1), [r#"{"n":2}"#]);
    let dead = wait_until("a dead letter", || shell.json("dead list --flow d").get(0).cloned());
    assert_eq!(dead["failedAt"], "step 1 (js), line 2", "{dead}");
    assert_eq!(dead["body"], r#"{"id":1790000000000000001}"#);
    let origin = dead["origin"].as_str().unwrap();
    assert!(origin.starts_with("d-in/") && origin.ends_with("/0"), "{origin}");
    assert!(shell.ok("dead list --flow d", "").contains("step 1 (js), line 2"));
    assert!(printed(&shell.run("doctor", "")).contains("has 1 dead letter"));
    shell.fails("flow delete d", "", &["1 dead letters", "--yes"]);

    shell.apply(&file("?."));
    assert_eq!(shell.json("dead redrive --flow d")["redriven"], 1);
    assert!(shell.wait_for("d-out", 2).contains(&r#"{"n":0}"#.to_owned()));
    assert_eq!(shell.json("dead redrive --flow d")["redriven"], 0);
    assert_eq!((shell.json("dead list --flow d"), shell.read("d-out").len()), (json!([]), 2));
}

#[test]
fn an_unavailable_target_is_waited_for_and_does_not_delay_the_others() {
    let ((server, _data), shell) = start(&[]);
    let target = Target::start(FAILS);
    let alone = flow_file("u", "[]");
    let hook =
        format!("targets: [{{name: hook, type: http, config: {{url: \"{}\"}}}}, ", target.url());
    shell.apply(&alone.replace("targets: [", &hook));
    shell.publish("u-in", 0..20);
    shell.wait_for("u-out", 20);
    let status = shell.wait_for_status("u", |status| status["state"] == "waiting");
    assert!(status["waiting"][0].as_str().unwrap().contains("503"), "{status}");
    shell.fails("doctor", "", &["flow u", "503"]);
    shell.fails("apply -f -", &alone, &["20 events that wait for the target `hook`", "--yes"]);
    let port = scrape::port(&server.process).unwrap();
    let metric = |name: &str| {
        scrape::value(&scrape::get(port, "/metrics").unwrap(), &[name, r#"flow="u""#]).unwrap()
    };
    wait_until("lag", || {
        metric("ferromq_flow_lag_seconds") > 0.0 && metric("ferromq_flow_waiting_tasks") > 0.0
    });

    target.set(TAKES);
    let bodies: Vec<String> = target.wait_for(20).into_iter().map(|got| got.body).collect();
    assert_eq!(bodies, (0..20).map(|n| n.to_string()).collect::<Vec<_>>());
    wait_until("no lag", || {
        metric("ferromq_flow_lag_seconds") == 0.0 && metric("ferromq_flow_written_total") == 40.0
    });
    assert_eq!(metric("ferromq_flow_dead_total"), 0.0);

    target.set(REFUSES);
    shell.publish("u-in", [20]);
    let dead = wait_until("a dead letter", || shell.json("dead list --flow u").get(0).cloned());
    assert_eq!(dead["failedAt"], "hook");
    target.set(TAKES);
    shell.ok("dead redrive --flow u", "");
    target.wait_for(21);
    assert_eq!(
        shell.read("u-out").len(),
        21,
        "only the target that refused the event gets it again"
    );
}

#[test]
fn a_function_that_does_not_end_makes_a_dead_letter_and_the_flow_continues() {
    let (_server, shell) = start(&[]);
    let function = "[{js: 'const deep = n => deep(n) + 1; export default e => { const all = []; \
        while (e.data === 1); while (e.data === 2) all.push(new Array(1e6).fill(0)); if (e.data === 3) deep(0); return e; }'}]";
    shell.apply(&flow_file("j", function));
    shell.publish("j-in", 1..=4);
    assert_eq!(shell.wait_for("j-out", 1), ["4"]);
    shell.wait_for_status("j", |status| status["dead"] == 3);
}

#[test]
fn a_query_that_does_not_end_makes_a_dead_letter_and_the_flow_continues() {
    let (_server, shell) = start(&[]);
    let select = "WITH RECURSIVE c(n) AS (SELECT n FROM events UNION ALL SELECT n FROM c WHERE n = 1) \
        SELECT n FROM c";
    let window = format!(
        "[{{window: {{key: $.data, count: 1, columns: {{n: $.data}}, select: '{select}'}}}}]"
    );
    shell.apply(&flow_file("q", &window));
    shell.publish("q-in", 1..=2);
    assert!(shell.wait_for("q-out", 1)[0].ends_with(r#""n":2}"#));
    let dead = wait_until("a dead letter", || shell.json("dead list --flow q").get(0).cloned());
    assert_eq!(dead["type"], "ferromq.window.failed", "{dead}");
}

#[test]
#[ignore = "needs 15 s of a core"]
fn a_function_that_cannot_be_interrupted_makes_a_dead_letter_and_other_flows_continue() {
    let (_server, shell) = start(&[("FERROMQ_FLOW_THREADS", "1")]);
    // The time limit is checked once in thousands of iterations, and each of these iterations is slow.
    let comparisons = "n += a < b; ".repeat(500);
    let function = format!(
        "[{{js: 'export default e => {{ const a = \"x\".repeat(4e6), b = \"x\".repeat(4e6); let n = 0; \
         while (e.data === 1) {{ {comparisons} }} return e; }}'}}]"
    );
    shell.apply(&flow_file("s", &function));
    shell.apply(&flow_file("other", "[]"));
    shell.publish("s-in", 1..=2);
    shell.publish("other-in", [3]);
    assert_eq!(
        (shell.wait_for("s-out", 1), shell.wait_for("other-out", 1)),
        (vec!["2".into()], vec!["3".into()])
    );
    let dead = shell.json("dead list --flow s");
    assert!(dead[0]["reason"].as_str().unwrap().contains("cannot be interrupted"), "{dead}");
}

#[test]
fn a_flow_waits_when_retention_has_deleted_its_input_and_skips_it_on_request() {
    let settings = [
        ("mappedFileSizeCommitLog", "1048576"),
        ("maxMessageSize", "262144"),
        ("fileReservedTime", "0"),
    ];
    let ((server, _data), shell) = start(&settings);
    let file = flow_file("g", "[]");
    shell.apply(&file);
    shell.publish("g-in", [0]);
    shell.wait_for("g-out", 1);
    shell.ok("flow pause g", "");
    let port = scrape::port(&server.process).unwrap();
    wait_until("the end of the tasks", || {
        scrape::value(&scrape::get(port, "/metrics").unwrap(), &["ferromq_flow_tasks"]) == Some(0.0)
    });
    shell.publish("g-in", [1, 2]);
    let mut wire = Wire::connect(server.broker).unwrap();
    wait_until("the deletion of the input", || {
        shell.publish("filler", vec!["x".repeat(100_000); 12]);
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        shell.read("g-in").is_empty()
    });
    shell.publish("g-in", [3]);
    shell.ok("flow resume g", "");
    shell.wait_for_status("g", |status| {
        status["waiting"].to_string().contains("from offset 1 to 2")
    });
    assert!(shell.read("g-out").is_empty());

    shell.apply(&format!("{file}    onGap: skip\n"));
    assert_eq!(shell.wait_for("g-out", 1), ["3"]);
    shell.wait_for_status("g", |status| status["skipped"] == 2);
}
