//! Files for `ferromq apply` and `ferromq event put`.

use integration_tests::cluster::{Standalone, ferromq, workspace};
use integration_tests::wire::Wire;
use protocol::header::topic::GetTopicConfig;
use serde_json::{Value, json};

use super::deliveries::{said, start};
use super::target::{TAKES, ask, try_ask};

#[test]
fn a_file_is_read_as_windows_saves_it_or_refused_with_the_cause() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let file = data.path().join("all.json");
    let proxy = server.proxy.to_string();
    let text = "\u{feff}{\"buses\": [{\"name\": \"a\"}]}\r\n";
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, expected) in [
        (text.as_bytes(), "1 bus"),
        (&wide[..], "1 bus"),
        (&b"\"\xe9\""[..], "save it as UTF-8"),
        (&b"buses: []"[..], "all.json is not valid JSON"),
    ] {
        std::fs::write(&file, bytes).unwrap();
        let ran = ferromq().args(["apply", "--proxy", &proxy, "-f"]).arg(&file).output().unwrap();
        let said = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn nothing_of_a_wrong_file_is_applied() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    for mut wanted in [
        json!({"connections": [{"name": "a b", "auth": {"type": "bearer", "token": "t"}}]}),
        json!({"rules": [{"name": "twice"}, {"name": "twice"}]}),
    ] {
        wanted["buses"] = json!([{"name": "new"}]);
        assert_eq!(try_ask(server.proxy, "POST", "/v1/apply", &wanted).unwrap().0, 400);
        assert_eq!(try_ask(server.proxy, "GET", "/v1/buses/new", &Value::Null).unwrap().0, 404);
    }
}

#[test]
fn the_first_changes_of_a_cluster_may_come_at_the_same_time() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let proxy = server.proxy;
    let together = &std::sync::Barrier::new(8);
    std::thread::scope(|scope| {
        for n in 0..8 {
            scope.spawn(move || {
                together.wait();
                ask(proxy, "PUT", &format!("/v1/destinations/d{n}"), &json!({"url": "http://a"}));
            });
        }
    });
    let rules = GetTopicConfig { topic: "EVENTBRIDGE_RULES".to_owned() };
    let (_, config) = Wire::connect(server.broker).unwrap().ask(&rules).unwrap();
    let shown = String::from_utf8(config).unwrap();
    assert!(shown.contains("COMPACTION"), "{shown}");
}

#[test]
fn the_yaml_of_the_manual_is_applied_and_a_wrong_entry_is_named() {
    let ((_server, data), proxy, _) = start(TAKES);
    let manual = std::fs::read_to_string(workspace().join("docs/process/rules.md")).unwrap();
    let yaml = manual.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap();
    let file = data.path().join("all.yaml");
    let apply = |text: &str| {
        std::fs::write(&file, text).unwrap();
        said(proxy, &["apply", "-f", file.to_str().unwrap()])
    };
    let wrong = apply(&yaml.replace("order: key", "ordre: key"));
    assert!(wrong.contains("rules[0] `big`") && wrong.contains("`ordre`"), "{wrong}");
    assert!(!wrong.contains("line 1"), "{wrong}");
    let right = apply(yaml);
    assert!(right.contains("1 bus, 1 connection, 1 rule"), "{right}");
}

#[test]
fn the_data_of_an_event_is_read_from_a_file_as_windows_saves_it() {
    let ((_server, data), proxy, target) = start(TAKES);
    let file = data.path().join("order.json");
    let put = |text: &str| {
        let text = format!("\u{feff}{text}");
        let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&file, wide).unwrap();
        said(proxy, &["event", "put", "--type", "order", "-f", file.to_str().unwrap()])
    };
    said(proxy, &["rule", "create", "r", "--http", &target.url()]);
    assert!(put("{\"n\": 1,}").contains("order.json is not valid JSON"));
    assert!(put("// exported\n{}").contains("order.json is not valid JSON"));
    assert!(put("").contains("order.json is empty"));
    put("{\"é\": 1.10}\r\n");
    assert_eq!(target.wait_for(1)[0].body, r#"{"é": 1.10}"#);
}
