//! Mistakes in rules and configuration files are reported, metrics do not mislead, and a signal ends no server.

use std::path::Path;

use integration_tests::cluster::{self, Standalone, wait_until};
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape};
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::header::send::Send;
use protocol::header::topic::CreateTopic;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use crate::runbooks::doctor::{SETTINGS, certificate};
use crate::runbooks::limits::http;

/// Whether a command succeeded, and all that it printed.
fn run(words: &[&str]) -> (bool, String) {
    let output = cluster::ferromq().args(words).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn a_rule_with_a_likely_mistake_is_saved_with_a_warning() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    for kind in ["NORMAL", "DELAY", "FIFO", "TRANSACTION"] {
        let attributes = Some(format!("+message.type={kind}"));
        wire.ask(&CreateTopic { attributes, ..ask::topic(kind, 1) }).unwrap();
    }
    let send = |request: &str, body: &Value| {
        let (status, answer) = http(server.proxy, request, body.to_string().as_bytes());
        assert_eq!(status, 200, "{body}: {answer}");
        answer
    };
    let to = |config: Value| json!([{"name": "t", "type": "rocketmq", "config": config}]);
    let url = json!({"url": "https://crm.example/"});
    let web = json!([{"name": "t", "type": "http", "connection": "crm", "config": url}]);
    let bus = json!([{"name": "t", "type": "bus", "config": {"bus": "next"}}]);
    for (rule, expected) in [
        (json!({}), Some("has no target")),
        (
            json!({"pattern": null, "targets": to(json!({"topic": "NORMAL"}))}),
            Some("empty `pattern`"),
        ),
        (json!({"targets": web}), Some("the connection `crm`")),
        (
            json!({"targets": [{"name": "t", "type": "http", "destination": "d"}]}),
            Some("destination `d`"),
        ),
        (json!({"targets": bus}), Some("the bus `next`")),
        (json!({"targets": to(json!({"topic": "DELAY"}))}), Some("DELAY topic")),
        (json!({"targets": to(json!({"topic": "TRANSACTION"}))}), Some("TRANSACTION topic")),
        (json!({"targets": to(json!({"topic": "FIFO"}))}), Some("FIFO topic")),
        (json!({"targets": to(json!({"topic": "FIFO", "group": "g"}))}), None),
    ] {
        let saved = send("PUT /v1/buses/default/rules/r", &rule);
        let warnings = saved["warnings"].as_array().map_or(&[][..], Vec::as_slice);
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{rule}: {saved}");
        assert!(saved["warnings"].to_string().contains(expected.unwrap_or("null")), "{saved}");
        send("PUT /v1/buses/default/rules/r", &saved);
    }
    let manifest = json!({"buses": [{"name": "next"}], "rules": [{"name": "s", "targets": bus}]});
    assert_eq!(send("POST /v1/apply", &manifest)["warnings"], Value::Null);
    let source = json!({"type": "rocketmq", "config": {"topic": "NORMAL"}});
    let flow = json!({"name": "f", "source": source, "targets": to(json!({"topic": "DELAY"}))});
    assert!(send("PUT /v1/flows/f", &flow).to_string().contains("DELAY topic"));

    let proxy = server.proxy.to_string();
    let file = data.path().join("rules.yaml");
    std::fs::write(&file, "rules:\n- name: y\n  pattern:\n").unwrap();
    for (words, expected) in [
        (["rule", "create", "x"], "the rule `x` has no target"),
        (["apply", "-f", file.to_str().unwrap()], "the rule `y` has an empty `pattern`"),
    ] {
        let (is_done, printed) = run(&[&words[..], &["--proxy", &proxy]].concat());
        assert!(is_done && printed.contains(&format!("warning: {expected}")), "{printed}");
    }
}

#[test]
fn config_check_loads_the_files_that_a_configuration_names() {
    let data = tempfile::tempdir().unwrap();
    let [good, key] = certificate(data.path(), "good", 100);
    let [old, old_key] = certificate(data.path(), "old", -1);
    // The expired certificate is noticed only if the byte-order mark before it does not hide it.
    let read = |path: &str| std::fs::read_to_string(Path::new(path)).unwrap();
    let joined = data.path().join("joined.pem").display().to_string();
    std::fs::write(&joined, format!("\u{feff}{}\u{feff}{}", read(&good), read(&old))).unwrap();
    let pair = |cert: &str, key: &str| {
        format!("tls.server.certPath = '{cert}'\ntls.server.keyPath = '{key}'")
    };
    let trust = "tls.client.trustCertPath = '/absent.pem'";
    let verifying = format!("{trust}\ntls.enable = true\ntls.client.authServer = true");
    let of_proxy = format!("tlsCertPath = '{good}'\ntlsKeyPath = '/absent.key'");
    let file = data.path().join("ferromq.toml");
    for (role, settings, passes, expected) in [
        ("broker", pair(&good, &key), true, ""),
        (
            "broker",
            pair("/absent.pem", &key),
            false,
            "`tls.server.certPath`: cannot use /absent.pem",
        ),
        ("nameserver", pair(&good, &old_key), false, "is not the key"),
        ("nameserver", pair(&joined, &key), true, "`CN=old`"),
        ("broker", verifying, false, "/absent.pem"),
        ("broker", trust.to_owned(), true, "do not use it"),
        ("proxy", of_proxy, false, "`tlsKeyPath`"),
        ("proxy", "eventKeyFile = '/absent.key'".to_owned(), false, "`eventKeyFile`"),
    ] {
        std::fs::write(&file, format!("[{role}]\n{settings}\n")).unwrap();
        let (is_done, printed) = run(&["server", "config", "check", "-f", file.to_str().unwrap()]);
        let confirmation = format!("{}: the configuration is valid\n", file.display());
        assert_eq!(printed.contains(&confirmation), passes, "{settings}: {printed}");

        let printed = printed.replace(&confirmation, "");
        assert_eq!(
            (is_done, printed.is_empty()),
            (passes, expected.is_empty()),
            "{settings}: {printed}"
        );
        assert!(printed.contains(expected), "{settings}: {printed}");
    }
}

#[test]
fn a_hangup_ends_no_server_that_has_no_configuration_file() {
    let data = tempfile::tempdir().unwrap();
    let (names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let broker = cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &SETTINGS);
    let (proxy, _) = cluster::proxy(nameserver, &SETTINGS[..1]).unwrap();
    let alone = Standalone::start(&data.path().join("alone"), &SETTINGS).unwrap();
    for mut process in [alone.process, proxy, broker.unwrap().0, names] {
        process.hang_up().unwrap();
        process.line(|line| line.find("ignoring SIGHUP")).unwrap();
        process.terminate().unwrap();
        assert!(process.ended().unwrap().success());
    }
}

#[test]
fn the_lag_metrics_count_only_the_messages_with_the_tags_of_a_group() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    let port = scrape::port(&server.process);
    wire.ask(&ask::topic("orders", 1)).unwrap();
    for number in 1..=200 {
        let properties =
            Some(if number % 20 == 0 { "TAGS\x01paid\x02" } else { "TAGS\x01seen\x02" });
        let send = Send { properties, ..Send::plain("tests", "orders", 0) };
        wire.call(ask::send(RequestCode::SendMessageV2, &send, b"x".to_vec())).unwrap();
    }
    for (group, tags) in [("pulls", "paid"), ("all", "*"), ("none", "other")] {
        let pull = PullMessage::everything(group, "orders", 0, 0, 2);
        wire.call(ask::request(&PullMessage { subscription: Some(tags.into()), ..pull })).unwrap();
        wire.ask(&ask::update_offset(&(group.into(), "orders".into(), 0), 0)).unwrap();
    }
    let plain = PopMessage::plain("pops", "orders");
    let exp = Some("paid".into());
    let pop = PopMessage { exp, max_msg_nums: 2, invisible_time: 600_000, init_mode: 0, ..plain };
    wire.ask(&pop).unwrap();
    let port = port.unwrap();
    for (group, metric, expected) in [
        ("pulls", "lag", 10.0),
        ("all", "lag", 200.0),
        ("none", "lag", 0.0),
        ("pops", "lag", 10.0),
        ("pops", "inflight", 2.0),
        ("pops", "ready", 8.0),
    ] {
        let parts = [&format!("rocketmq_consumer_{metric}_messages{{"), &format!("\"{group}\"")];
        wait_until(&format!("the {metric} of {group} is {expected}"), || {
            let metrics = scrape::get(port, "/metrics").unwrap();
            scrape::value(&metrics, &[parts[0], parts[1], "is_retry=\"false\""]) == Some(expected)
        });
    }
}

#[test]
fn exported_totals_have_the_names_of_rocketmq_and_of_earlier_releases() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let nameserver = server.nameserver.to_string();
    let folder = data.path().to_str().unwrap();
    let words = [
        "tools",
        "admin",
        "exportMetrics",
        "-c",
        "DefaultCluster",
        "-f",
        folder,
        "-n",
        &nameserver,
    ];
    let (is_done, printed) = run(&words);
    assert!(is_done, "{printed}");
    let saved = std::fs::read(data.path().join("metrics.json")).unwrap();
    let totals = &serde_json::from_slice::<Value>(&saved).unwrap()["totalData"]["totalOneDayNum"];
    let stock =
        ["normalOneDayInNum", "normalOneDayOutNum", "scheduleOneDayInNum", "transOneDayInNum"];
    assert_eq!(totals.as_object().unwrap().len(), stock.len(), "{totals}");
    assert!(stock.iter().all(|name| totals[name].is_i64()), "{totals}");
}
