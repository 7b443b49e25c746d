//! Flows and schemas as release cb8b51b0 left them after a kill. The expected values are those of that release.

use std::process::Command;

use integration_tests::cluster::Standalone;
use integration_tests::shell::Shell;
use serde_json::{Value, json};

use crate::events::target::ask;

#[test]
fn flows_keep_their_state_and_schemas_keep_their_ids() {
    let data = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/flows-and-schemas.tar.gz");
    let tar = Command::new("tar").args(["-xzf", archive]).current_dir(data.path()).status();
    assert!(tar.unwrap().success());
    let settings = [
        ("httpPort", "0"),
        ("mappedFileSizeCommitLog", "1048576"),
        ("maxMessageSize", "262144"),
        // The recorded messages must never expire.
        ("fileReservedTime", "1000000"),
    ];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };

    // The flows have read the sales 1 to 3, with totals of 0.1 to 0.3, in the first half of the minute.
    let sales = [(2, 0.4, "00:40"), (4, 0.5, "00:50"), (5, 1.0, "10:00")].map(|(id, total, at)| {
        json!({"id": id, "shop": "a", "total": total, "at": format!("2026-01-31T08:{at}Z")})
    });
    shell.publish("sales", sales);
    let results = |flow: &str, count: usize| -> Vec<Value> {
        let bodies = shell.wait_for(&format!("{flow}-out"), count);
        assert_eq!(bodies.len(), count, "{flow}: {bodies:?}");
        bodies.iter().map(|it| serde_json::from_str(it).unwrap()).collect()
    };
    for (flow, count) in [("tumbling", 1), ("sliding", 2), ("session", 1)] {
        for it in results(flow, count) {
            assert_eq!(json!([it["n"], it["sum"], it["ids"]]), json!([5, 1.5, 4]), "{flow}");
        }
    }
    assert_eq!(results("select", 1)[0]["sum"], 12);
    assert_eq!(results("timers", 1), [json!([1, 2, 3, 2, 4])]);
    for (flow, expected) in [("plain", vec![1, 2, 2, 3, 4, 5]), ("dedupe", vec![1, 2, 3, 4, 5])] {
        let results = results(flow, expected.len());
        let mut ids: Vec<_> = results.iter().map(|it| it["id"].as_i64().unwrap()).collect();
        ids.sort_unstable();
        assert_eq!(ids, expected, "{flow}");
    }

    for base in ["/v1/registry/default", "/v1/schema-registry"] {
        let get =
            |path: &str| ask(shell.proxy, "GET", &format!("{base}/subjects/{path}"), &Value::Null);
        assert_eq!(get("order.created/versions"), json!([2, 3]));
        assert_eq!(get("order.created/versions/2")["id"], 173_185_211);
        assert_eq!(get("order.created/versions/3")["id"], 1_426_881_207);
        assert_eq!(get("clicks-value/versions/1")["id"], 1_055_024_065);
    }
    let command = format!("sql - -o csv --proxy {}", shell.proxy);
    let decoded = shell.ok(&command, "SELECT body ->> 'n' AS n FROM topic('orders')");
    assert!(decoded.lines().any(|line| line == "7"), "{decoded}");
}
