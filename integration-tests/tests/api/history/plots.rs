//! The history and the changes: their values, their survival, and who sees them.

use std::time::Duration;

use integration_tests::cluster::{self, Standalone, wait_until};
use integration_tests::wire::Wire;
use integration_tests::{ask, queues};
use protocol::body::history::SAMPLE_MS;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::site::{SETTINGS, Site};
use crate::client::Api;

fn totals(history: &Value) -> Vec<f64> {
    history["series"].as_array().unwrap().iter().filter_map(|it| it["total"].as_f64()).collect()
}

fn known(series: &Value) -> Vec<f64> {
    series["values"].as_array().unwrap().iter().filter_map(Value::as_f64).collect()
}

#[test]
fn plots_show_what_was_sent_also_after_every_process_is_killed() {
    let data = tempfile::tempdir().unwrap();
    let mut server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let site = Site::of(&server);
    site.backlog("orders", 1500);
    let (_, records) =
        site.wire().ask(&ask::pull(&("orders".into(), "orders".into(), 0), 1400)).unwrap();
    assert_eq!(integration_tests::wire::bodies(&records).len(), 100);
    site.commit("orders", 100);
    site.rule("rocketmq", &json!({"topic": "orders"}));
    site.put_events(7);
    site.backlog("clicks", 30);
    site.flow("clicks", &json!([]));
    let expected: [(&str, &[f64]); 5] = [
        ("topic=orders,clicks&metrics=messagesIn", &[1507.0, 30.0]),
        ("group=orders&topic=orders&metrics=messagesOut", &[100.0]),
        ("bus=default&rule=r", &[7.0, 0.0, 0.0]),
        ("flow=f", &[30.0, 30.0, 0.0]),
        ("metrics=messagesOut,eventsDelivered&period=24h", &[100.0, 7.0]),
    ];
    for (query, sums) in expected {
        site.wait_for(&format!("history?{query}"), |it| totals(it) == sums);
    }
    let topics = site.get("topics")["items"].as_array().unwrap().clone();
    let names: Vec<_> = topics.iter().map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["clicks", "copies", "default", "orders"]);
    let overview = site.get("overview?period=15m");
    assert_eq!(
        (&overview["counts"]["rules"], &overview["counts"]["flows"]),
        (&json!(1), &json!(1))
    );
    assert_eq!(
        (&overview["groups"][0]["group"], &overview["brokers"][0]["state"]),
        (&json!("orders"), &json!("serving"))
    );
    assert_eq!(overview["groups"][0]["lags"].as_array().unwrap().len(), 90);
    assert!(overview["messagesIn"].as_f64() > Some(0.0), "{overview}");

    server.process.kill();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let site = Site::of(&server);
    for (query, sums) in expected {
        site.wait_for(&format!("history?{query}"), |it| totals(it) == sums);
    }
    let history = site.get("history?topic=orders&metrics=messagesIn,lag");
    let sent = known(&history["series"][0]).iter().sum::<f64>()
        * history["stepMs"].as_f64().unwrap()
        / 1000.0;
    assert!((sent - 1507.0).abs() < 1.0, "{history}");
    assert_eq!(
        history["series"][0]["values"][0],
        Value::Null,
        "the broker did not run an hour ago"
    );
    let saved = site.get("changes?q=rules/r");
    assert_eq!(saved["items"][0]["operation"], "PUT /v1/buses/default/rules/r", "{saved}");
    assert_eq!(site.get("changes?q=MasterStarted")["total"], 2);
    let run = |line: &str| {
        let mut command = cluster::ferromq();
        command.args(line.split(' ')).args(["-n", &server.nameserver.to_string()]);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    let proxy = server.proxy;
    for line in ["topic list --all", "tools admin topicList", &format!("export --proxy {proxy}")] {
        let topics = run(line);
        assert!(topics.contains("orders") && !topics.contains("history"), "{line}: {topics}");
    }
    site.wire().ask_plain(RequestCode::CleanUnusedTopic, Vec::new()).unwrap();
    assert_eq!(totals(&site.get("history?topic=clicks&metrics=messagesIn")), [30.0]);
}

#[test]
fn changes_are_paged_and_invalid_queries_name_their_parameter() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let site = Site::of(&server);
    let mut listed = Vec::new();
    let mut after = Some(String::new());
    let mut wire = site.wire();
    for number in 0..7 {
        wire.ask(&ask::topic(&format!("paged-{number}"), 1)).unwrap();
    }
    site.wait_for("changes?q=PAGED", |it| it["total"] == 7);
    while let Some(cursor) = after {
        let page = site.get(&format!("changes?q=paged&sort=time&limit=3{cursor}"));
        listed.extend(
            page["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["object"].as_str().unwrap().to_owned()),
        );
        after = page["next"].as_str().map(|next| format!("&after={next}"));
    }
    assert_eq!(listed, (0..7).map(|it| format!("topic=paged-{it}")).collect::<Vec<_>>());
    for (path, status, part) in [
        ("history?period=soon", 400, "`period`"),
        ("history?points=1001", 400, "`points`"),
        ("history?group=g&metrics=messagesIn", 400, "messagesOut"),
        ("history?topic=a,,b", 400, "`topic`"),
        ("history?rule=r", 400, "`bus`"),
        ("history?broker=elsewhere", 404, "elsewhere"),
        ("overview?from=1", 400, "366 days"),
        ("changes?after=x", 400, "`after`"),
    ] {
        let (found, answer) = site.try_get(path);
        assert!(
            found == status && answer["error"].as_str().unwrap().contains(part),
            "{path}: {answer}"
        );
    }
    assert_eq!(site.get("history/rates")["targets"], json!([]));
    site.set("enableHistory=false");
    site.wait_for("history?points=7", |it| it["notRecording"].as_array().unwrap().len() == 1);
}

#[test]
fn a_user_of_one_prefix_sees_only_its_own_figures() {
    let data = tempfile::tempdir().unwrap();
    let access = [
        ("auth.enabled", "true"),
        ("initAuthenticationUser", r#"{"username":"ann","password":"sesame"}"#),
    ];
    let server = Standalone::start(data.path(), &[&SETTINGS[..], &access].concat()).unwrap();
    let run = |line: &str| {
        let mut command = cluster::ferromq();
        command.args(line.split(' ')).args(["-n", &server.nameserver.to_string()]);
        command.envs([("FERROMQ_ACCESS_KEY", "ann"), ("FERROMQ_SECRET_KEY", "sesame")]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    };
    run(&format!("tools admin createUser -b {} -u bob -p open-up", server.broker));
    run("user allow bob Topic:shop-* --actions Get");
    run("user allow bob Group:shop-* --actions Get");
    let site = |user, password| Site {
        api: Api::new(server.proxy).as_user(user, password),
        broker: server.broker,
    };
    let ann = site("ann", "sesame");
    let bob = site("bob", "open-up");
    let mut wire = ann.wire().signing_as(Some(auth::Credentials::new("ann", "sesame")));
    for (name, messages) in [("shop-orders", 3), ("secret", 40)] {
        wire.ask(&ask::topic(name, 1)).unwrap();
        ask::make_group(&mut wire, name).unwrap();
        queues::send(&mut wire, name, 0, &vec!["x".to_owned(); messages]).unwrap();
        wire.ask(&ask::update_offset(&(name.into(), name.into(), 0), 0)).unwrap();
    }
    let last_lag = |history: &Value| known(&history["series"][1]).last().copied();
    let path = "history?metrics=messagesIn,lag";
    ann.wait_for(path, |it| totals(it) == [43.0] && last_lag(it) == Some(43.0));
    bob.wait_for(path, |it| totals(it) == [3.0] && last_lag(it) == Some(3.0));
    ann.finding("groupWithoutMembers", "secret");
    for path in ["overview", "findings"] {
        let answer = bob.get(path).to_string();
        assert!(answer.contains("shop-orders") && !answer.contains("secret"), "{answer}");
    }
    for path in [
        "history?topic=shop-orders,secret",
        "history?group=secret",
        "history?metrics=diskPercent",
        "changes",
    ] {
        assert_eq!(bob.try_get(path).0, 403, "{path}");
    }
    assert_eq!(ann.get("changes?q=topic=secret")["items"][0]["user"], "ann");
    run("user allow bob Cluster:DefaultCluster --actions Get");
    let changes = bob.wait_for("changes", |_| true).to_string();
    assert!(changes.contains("topic=shop-orders") && !changes.contains("secret"), "{changes}");
    check_topic_of_visible_group_is_hidden(&ann, &bob, &mut wire);
}

/// Moves the group `shop-orders` to the topic `secret`, on which `bob` has no permission.
fn check_topic_of_visible_group_is_hidden(ann: &Site, bob: &Site, wire: &mut Wire) {
    for (topic, offset) in [("shop-orders", 3), ("secret", 0)] {
        wire.ask(&ask::update_offset(&("shop-orders".into(), topic.into(), 0), offset)).unwrap();
    }
    wire.ask_plain(RequestCode::UpdateBrokerConfig, b"fileReservedTime=0".to_vec()).unwrap();
    let is_of_secret = |it: &Value| it["group"] == "shop-orders" && it["topic"] == "secret";
    ann.wait_for("overview", |it| {
        let mut findings = it["findings"]["items"].as_array().unwrap().iter();
        it["groups"].as_array().unwrap().iter().any(is_of_secret)
            && findings.any(|finding| is_of_secret(&finding["values"]))
    });
    for path in ["overview", "findings"] {
        let answer = bob.get(path).to_string();
        assert!(!answer.contains("secret"), "{answer}");
    }
    assert_eq!(bob.try_get("history?group=shop-orders&topic=secret").0, 403);
    assert_eq!(bob.try_get("history?group=shop-orders&topic=shop-orders").0, 200);
}

#[test]
#[ignore = "needs two minutes"]
fn an_idle_broker_writes_nothing_and_a_full_disk_leaves_a_gap() {
    let data = tempfile::tempdir().unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let (_broker, broker) =
        cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &SETTINGS).unwrap();
    // Unlike those of a proxy in the broker's process, this proxy's requests can be recorded as changes.
    let (_proxy, proxy) = cluster::proxy(nameserver, &SETTINGS[..1]).unwrap();
    let site = Site { api: Api::new(proxy), broker };
    site.healthy();
    site.wire().ask(&ask::topic("events", 1)).unwrap();
    site.backlog("orders", 5);
    site.flow("orders", &json!([]));
    site.rule("rocketmq", &json!({"topic": "events"}));
    site.put_events(1);
    let path = "history?group=orders&metrics=lag,waitMs&period=5m";
    // The first sample after the last activity is followed by none.
    site.wait_for("history?topic=copies&metrics=messagesIn", |it| totals(it) == [5.0]);
    site.wait_for(path, |it| known(&it["series"][0]).ends_with(&[5.0; 3]));
    let log_end = || ask::status(&mut site.wire(), "commitLogMaxOffset").unwrap();
    let before = log_end();
    let history = site.wait_for(path, |it| {
        // An open console changes nothing either.
        for view in
            ["overview", "topics/orders", "topics/orders/messages", "groups/orders", "search?q=x"]
        {
            site.get(view);
        }
        known(&it["series"][0]).ends_with(&[5.0; 7])
    });
    assert_eq!(log_end(), before, "{}", site.get("changes?limit=5"));
    let waits = known(&history["series"][1]);
    assert_eq!(waits[waits.len() - 1] - waits[waits.len() - 2], SAMPLE_MS as f64);

    site.set("diskSpaceWarningLevelRatio=1");
    wait_until("a refused send", || {
        std::thread::sleep(Duration::from_millis(200));
        ask::send_one(&mut site.wire(), "orders", 1).is_err()
    });
    site.wait_for(path, |it| it["series"][0]["values"][29].is_null());
    site.set("diskSpaceWarningLevelRatio=100");
    site.wait_for(path, |it| it["series"][0]["values"][29].as_f64() >= Some(5.0));
}
