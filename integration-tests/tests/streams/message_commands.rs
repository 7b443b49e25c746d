//! `ferromq dead`, `message find --text`, `sub --since` and `topic show`.

use std::io::BufRead as _;

use integration_tests::cluster::{self, wait_until};
use integration_tests::shell::{Shell, printed, start};
use serde_json::{Value, json};

use crate::events::target::{REFUSES, TAKES, Target, put, rule};

/// One field of all rows that a command prints.
#[track_caller]
fn column(shell: &Shell, line: &str, name: &str) -> Value {
    shell.json(line).as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

/// Gives the group `g` a dead letter for each body. The group consumes the topic `t`.
fn fail_in_group(shell: &Shell, bodies: &[&str]) {
    shell.ok("group create g --retries 0", "");
    shell.publish("t", bodies);
    wait_until("the dead letters of the group", || {
        shell.run("sub t --group g --no-follow --exec false", "");
        shell.json("dead list -g g").as_array().unwrap().len() == bodies.len()
    });
}

/// Runs a command that works on a proxy, which it would otherwise have to discover.
fn on_proxy(shell: &Shell, line: &str) -> String {
    format!("{line} --proxy {}", shell.proxy)
}

#[test]
fn the_dead_letters_of_a_group_need_no_proxy() {
    let data = tempfile::tempdir().unwrap();
    let (_nameserver, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let _broker = cluster::broker(&data.path().join("a"), &nameserver.to_string(), &[]).unwrap();
    let shell = Shell { nameserver, proxy: nameserver, user: None };
    wait_until("the broker", || shell.run("topic create t", "").status.success());
    fail_in_group(&shell, &["lamp", "desk", "sofa"]);

    let overview = &shell.json("dead list")[0];
    assert_eq!([&overview["kind"], &overview["name"]], ["group", "g"]);
    assert_eq!(overview["count"], 3);
    assert!(printed(&shell.run("dead list", "")).contains("buses and flows are not listed"));

    assert_eq!(shell.json("dead list -g g --limit 1").as_array().unwrap().len(), 1);
    for verb in ["redrive", "purge"] {
        let plan = shell.ok(&format!("dead {verb} -g g --dry-run"), "");
        assert!(plan.contains(&format!("{verb} 3 of the 3")), "{plan}");
    }

    shell.fails("dead purge", "", &["--group, --bus or --flow"]);
    shell.fails("dead list -g g --flow f", "", &["cannot be used with"]);
    shell.fails("dead purge -g g --text= --yes", "", &["the text is empty"]);
    shell.fails("dead purge -g g", "", &["--yes"]);
    shell.fails("dead list --since 1h", "", &["add --group, --bus or --flow"]);
    assert_eq!(column(&shell, "dead redrive -g g --text nope", "changed"), json!([false]));
    shell.ok("dead purge -g g --text DESK --yes", "");
    shell.ok("dead redrive -g g --text sofa", "");
    assert_eq!(column(&shell, "dead list -g g", "body"), json!(["lamp"]));
}

#[test]
fn the_dead_letters_of_a_bus_are_selected_across_its_rules() {
    let ((server, _data), shell) = start(&[]);
    let target = Target::start(REFUSES);
    for name in ["a", "b"] {
        rule(server.proxy, name, &target.with(json!({})));
    }
    put(server.proxy, 0..3, 1);
    let dead = |line: &str| on_proxy(&shell, &format!("dead {line}"));
    wait_until("the dead letters", || column(&shell, &dead("list"), "count") == json!([3, 3]));
    assert_eq!(column(&shell, &dead("list"), "rule"), json!(["a", "b"]));
    assert!(shell.ok(&dead("redrive --rule a --dry-run"), "").contains("would redrive 3"));
    for line in ["redrive --rule nope", "redrive --target nope", "list --rule a --target nope"] {
        assert_eq!(shell.run(&dead(line), "").status.code(), Some(3), "{line}");
    }
    let unknown = printed(&shell.run(&dead("redrive --rule a --id nope"), ""));
    assert!(unknown.contains("warning: no dead letter of the rule a"), "{unknown}");

    let listed = shell.run(&dead("list -b default --limit 4"), "");
    assert!(printed(&listed).contains("4 of 6 dead letters are shown"), "{}", printed(&listed));
    shell.fails(&dead("list -b nope"), "", &["nope"]);
    shell.fails(&dead("purge --rule nope --yes"), "", &["nope"]);
    shell.fails(&dead("purge -b default --id 1 --id 2 --yes"), "", &["one event id"]);
    shell.fails(&dead("purge -b default"), "", &["purge 6 dead letters", "--yes"]);

    assert!(shell.ok(&dead("purge -b default --id 1 --yes"), "").contains("purged 2 dead letters"));
    let letter = &shell.json(&dead("list --rule b --id 2"))[0];
    assert_eq!([&letter["body"], &letter["attributes"]["source"]], [r#"{"n":2}"#, "/test"]);

    target.set(TAKES);
    target.forget();
    let one = format!("redrive -b default --id {}", letter["position"].as_str().unwrap());
    assert_eq!(shell.json(&dead(&one)), json!({"redriven": 1}));
    target.wait_for(1);
    assert_eq!(column(&shell, &dead("list"), "count"), json!([2, 1]));
    assert_eq!(shell.json(&dead("redrive -b default --until now")), json!({"redriven": 3}));
    assert_eq!(shell.json(&dead("list")), json!([]));
}

#[test]
fn the_dead_letters_of_a_flow_are_listed_whole_and_selected_by_text() {
    let (_server, shell) = start(&[]);
    let file = |access: &str| {
        format!(
            "flows:
  - name: f
    source: {{type: rocketmq, config: {{topic: in, start: earliest}}}}
    targets: [{{name: out, type: rocketmq, config: {{topic: out}}}}]
    steps:
      - js: 'export default ({{data}}) => ({{data: {{name: data.name, b: data.a{access}b}}}});'
"
        )
    };
    let long = format!(r#"{{"name":"lamp","id":1790000000000000001,"pad":"{}"}}"#, "x".repeat(900));
    shell.publish("in", [long.as_str(), r#"{"name":"desk"}"#, r#"{"name":"sofa"}"#]);
    shell.apply(&file("."));
    shell.wait_for_status("f", |status| status["dead"] == 3);
    fail_in_group(&shell, &["x"]);

    let dead = |line: &str| on_proxy(&shell, &format!("dead {line}"));
    assert_eq!(column(&shell, &dead("list"), "kind"), json!(["group", "flow"]));
    let oldest = &shell.json(&dead("list --flow f"))[0];
    assert_eq!([&oldest["body"], &oldest["failedAt"]], [long.as_str(), "step 1 (js), line 1"]);
    assert!(shell.ok(&dead("redrive --flow f --dry-run"), "").contains("would redrive 3"));

    shell.apply(&file("?."));
    shell.ok(&dead("purge --flow f --text LAMP --yes"), "");
    assert_eq!(shell.ok(&dead("redrive --flow f --text sofa"), ""), "redrove 1 dead letter\n");
    assert_eq!(shell.wait_for("out", 1), [r#"{"name":"sofa"}"#]);
    assert_eq!(column(&shell, &dead("list --flow f"), "body"), json!([r#"{"name":"desk"}"#]));
}

#[test]
fn a_search_finds_text_as_it_is_shown_and_says_when_it_stops_early() {
    let (_server, shell) = start(&[]);
    let filler = (0..3000).map(|number| format!("filler {number}"));
    shell.publish(
        "t",
        [r#"{"city":"K\u00f6ln"}"#.to_owned(), "Lamp 1".to_owned()].into_iter().chain(filler),
    );
    shell.publish("t --tag lamps", ["tagged"]);
    let bodies = |flags: &str| column(&shell, &format!("message find t {flags}"), "body");
    let text = |flags: &str| printed(&shell.run(&format!("message find t {flags}"), ""));

    assert_eq!(bodies("--text KÖLN"), json!([r#"{"city":"K\u00f6ln"}"#]));
    assert_eq!(bodies("--text lamp --since 1h"), json!(["tagged", "Lamp 1"]));
    assert_eq!(bodies("--text filler --limit 2"), json!(["filler 2999", "filler 2998"]));
    assert!(text("--text filler --limit 2").contains("stopped at --limit 2"));
    assert!(!text("--text lamp").contains("stopped"));

    assert_eq!(shell.run("message find t --text lamp --until 1h", "").status.code(), Some(3));
    shell.fails("message find t --text lamp --limit 0", "", &["between 1 and 10000"]);
    shell.fails("message find t --key k --since 1h", "", &["cannot be used with"]);
}

#[test]
fn stored_messages_are_printed_in_the_order_of_time_across_queues_and_brokers() {
    let ((server, _data), shell) = start(&[]);
    let data = tempfile::tempdir().unwrap();
    let nameserver = server.nameserver.to_string();
    let _broker = cluster::broker(data.path(), &nameserver, &[("brokerName", "broker-b")]).unwrap();
    wait_until("the second broker", || {
        printed(&shell.run("cluster broker list", "")).contains("broker-b")
    });
    shell.ok("topic create t --queues 2", "");
    wait_until("the route", || shell.run("topic show t -o csv", "").stdout.lines().count() == 5);

    let mut sent = String::new();
    for round in 0..12 {
        let lines: String = (0..20).map(|number| format!("{round}-{number}\n")).collect();
        shell.ok(&format!("pub t --order-by {}", round * 7), &lines);
        sent += &lines;
    }
    let counts = column(&shell, "topic show t", "messages");
    assert!(counts.as_array().unwrap().iter().all(|count| count != 0), "{counts}");

    assert_eq!(shell.ok("sub t --since start --no-follow", ""), sent);
    assert_eq!(shell.ok("sub t --since 1h --limit 240", ""), sent);

    // The queues are followed from the end of their stored messages.
    std::thread::scope(|scope| {
        let following = scope.spawn(|| shell.ok("sub t --since start --limit 241", ""));
        shell.ok("pub t last", "");
        assert_eq!(following.join().unwrap(), format!("{sent}last\n"));
    });
}

#[test]
fn keyed_and_delayed_lines_are_stored_once_and_a_refusal_leaves_the_first_ones() {
    let (_server, shell) = start(&[("maxMessageSize", "1000")]);
    let lines = |numbers: std::ops::Range<u32>| -> String {
        numbers.map(|number| format!("k{}:{number}\n", number % 7)).collect()
    };
    let numbers = |printed: Vec<String>| -> Vec<u32> {
        printed.iter().map(|body| body.parse().unwrap()).collect()
    };
    let by_key = |mut numbers: Vec<u32>| {
        numbers.sort_by_key(|number| number % 7);
        numbers
    };

    // The first message creates the topic.
    let input = format!("{}k0:{}\n{}", lines(0..3000), "9".repeat(2000), lines(3000..3010));
    shell.fails("pub keyed --key-separator : --order-by-key", &input, &["after 3000 messages"]);
    let expected = by_key(Vec::from_iter(0..3000));
    assert_eq!(by_key(numbers(shell.read("keyed"))), expected);

    for (group, flags) in [("plain", ""), ("ordered", " --ordered true")] {
        shell.ok(&format!("group create {group}{flags}"), "");
        let consume = format!("sub keyed --group {group} --no-follow");
        let printed = shell.ok(&format!("{consume} --limit 45"), "") + &shell.ok(&consume, "");
        let mut consumed = numbers(printed.lines().map(str::to_owned).collect());
        if group == "plain" {
            consumed.sort_unstable();
        }
        assert_eq!(by_key(consumed), expected, "{group}");
        let lags = column(&shell, &format!("group lag {group}"), "lag");
        assert!(lags.as_array().unwrap().iter().all(|lag| lag == 0), "{lags}");
    }

    shell.ok("pub later --delay 1h", &lines(0..500));
    shell.ok("pub later --key-separator : --delay 1s", &lines(500..1000));
    let mut due = numbers(shell.wait_for("later", 500));
    due.sort_unstable();
    assert_eq!(due, Vec::from_iter(500..1000));

    shell.ok("topic create once --dedup-window 10m", "");
    let stored = shell.ok("sub keyed --since start --no-follow -o json", "");
    for _ in 0..2 {
        shell.ok("pub once --input json --keep-ids", &stored);
    }
    assert_eq!(shell.read("once").len(), 3000);
}

#[test]
fn people_see_the_queues_and_the_settings_of_a_topic_in_one_answer() {
    let (_server, shell) = start(&[]);
    wait_until("the broker", || shell.run("topic create t --kind fifo", "").status.success());
    let shown = wait_until("the route", || {
        Some(printed(&shell.run("topic show t", ""))).filter(|text| text.starts_with("BROKER"))
    });
    let (_queues, settings) = shown.split_once("\n\n").unwrap();
    assert!(settings.contains("KIND") && settings.contains("fifo"), "{shown}");
    assert_eq!(shell.json("topic show t")[0]["kind"], "fifo");

    let csv = shell.ok("topic show t -o csv", "");
    assert!(csv.starts_with("broker,queue,start,end,messages,lastStored,retention,"), "{csv}");
    assert!(!csv.contains("\n\n"), "{csv}");
}
