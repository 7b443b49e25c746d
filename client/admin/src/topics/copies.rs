//! Finds the mirrors of this cluster whose copies a topic holds.

use protocol::body::ClusterInfo;
use protocol::kafka::kafka_name;
use protocol::mirrors::state_topic;
use protocol::naming::{Name, stored_part};
use protocol::wildcard;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::hazard::Hazard;
use crate::scaling::group::Group;
use crate::stored::{Definitions, Stored};

/// The hazard for mirrors into this cluster of removing all messages of these topics.
pub(super) async fn emptying(
    cluster: &Cluster,
    info: &ClusterInfo,
    stored: &Definitions,
    topics: &[&str],
) -> Result<Option<Hazard>, Error> {
    let mut places = Vec::new();
    for Stored::<Value> { name, record, .. } in &stored.of_kind("mirror")? {
        let to = &record["definition"]["to"];
        let has_ended = matches!(record["phase"].as_str(), Some("promoted" | "failedOver"));
        if has_ended || !to["nameserver"].is_null() || !to["proxy"].is_null() {
            continue;
        }
        let prefix = to["namespace"].as_str().map(|it| format!("{it}%")).unwrap_or_default();
        for topic in topics {
            let short = topic.replacen(&prefix, "", 1);
            if topic.contains(&prefix) && is_copied(cluster, info, record, &short).await {
                places.push(format!("in {topic}, those of the mirror {name}"));
            }
        }
    }
    Ok(Hazard::if_any(places, |places| Hazard::RemovedCopies { places }))
}

/// Whether the mirror has a queue map for a name without a namespace. If that cannot be read, the patterns decide.
async fn is_copied(cluster: &Cluster, info: &ClusterInfo, record: &Value, name: &str) -> bool {
    let [id, home] = ["id", "home"].map(|it| record["identity"][it].as_str().unwrap_or_default());
    let table = state_topic(id, home);
    let key = format!("map/{name}");
    let has_map = match Group::of(cluster, info, home) {
        Ok(group) => group.get(&table, &key).await.ok().map(|it| it.is_some()),
        Err(_) => None,
    };
    let matches = |field: &str| {
        let patterns = record["definition"][field].as_array().into_iter().flatten();
        patterns.filter_map(Value::as_str).any(|entry| selects(entry, name))
    };
    !matches("excludeTopics") && has_map.unwrap_or_else(|| matches("topics"))
}

/// Whether an entry of a mirror's lists, in either spelling, selects a stored name.
fn selects(entry: &str, name: &str) -> bool {
    let stored = Name::topic(entry).map_or_else(|_| stored_part(entry), Name::into_stored);
    wildcard::matches(&stored, name) || wildcard::matches(entry, &kafka_name(name))
}
