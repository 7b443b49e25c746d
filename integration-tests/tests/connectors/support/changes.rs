//! Sends change events with their attributes to a target, through a bus.

use serde_json::{Value, json};

use super::Cluster;

/// The events of the table `shop.users`: its definition, the rows 1 to 3, and the delete of row 2 with its tombstone.
/// Row 1 has one form of `partitionkey`, and the others have Debezium's.
pub(crate) fn send_changes(cluster: &Cluster, mut target: Value) {
    let change =
        |op, side: &str, id| json!({"op": op, side: {"id": id}, "source": {"table": "users"}});
    let events = [
        (
            "schema",
            "shop.users",
            json!({"ddl": null, "source": {"table": "users"}, "tableChanges": []}),
        ),
        ("insert", "shop.users:1", change("c", "after", 1)),
        ("insert", r#"{"id":2}"#, change("c", "after", 2)),
        ("delete", r#"{"id":2}"#, change("d", "before", 2)),
        ("tombstone", r#"{"id":2}"#, Value::Null),
        ("insert", r#"{"id":3}"#, change("c", "after", 3)),
    ];
    target["name"] = "out".into();
    let source = json!({"type": "bus", "config": {"bus": "changes", "start": "earliest"}});
    let flow = json!({"name": "changes", "source": source, "targets": [target], "onError": "stop"});
    cluster.apply(&json!({"buses": [{"name": "changes"}], "flows": [flow]}).to_string());
    for (id, (kind, key, data)) in events.into_iter().enumerate() {
        let mut event = json!({
            "specversion": "1.0", "id": id.to_string(), "source": "/shop", "type": format!("mysql.{kind}"),
            "partitionkey": key,
        });
        if !data.is_null() {
            event["data"] = data;
        }
        let content_type = "application/cloudevents+json";
        let (status, body) =
            cluster.http("POST", "/v1/buses/changes/events", content_type, &event.to_string());
        assert!(status < 300, "{body}");
    }
    cluster
        .wait("changes", "all events", || cluster.status("changes")["targets"][0]["written"] == 6);
}
