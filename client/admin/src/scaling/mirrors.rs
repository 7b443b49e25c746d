//! Finds the mirrors that depend on a broker group. Their checkpoints and queue maps name the group, and cannot move.

use protocol::body::ClusterInfo;
use protocol::mirrors::mirror_id;
use serde_json::Value;

use super::flows::Configuration;
use super::group::Group;
use crate::error::Error;

/// Refuses to begin the retirement of a group that a mirror uses, because the drain alone would stop the mirror.
pub(super) async fn refuse_users(group: &Group, info: &ClusterInfo) -> Result<(), Error> {
    let users = users_of(group, &Configuration::read(&group.cluster, info).await?).await?;
    let Some((name, advice)) = users.first() else { return Ok(()) };
    Err(Error::Invalid(format!(
        "{} cannot be retired while a mirror uses it, because the checkpoints of a mirror cannot move; `{name}`: {advice}",
        group.name
    )))
}

/// The name of each mirror that uses `group`, with the advice for the operator. A mirror that another cluster stores is
/// named by its topic.
pub(super) async fn users_of(
    group: &Group,
    stored: &Configuration,
) -> Result<Vec<(String, &'static str)>, Error> {
    let mut topics: Vec<String> = group.topics().await?.topic_config_table.into_keys().collect();
    topics.retain(|topic| has_state(topic));
    topics.sort();
    let mut users = Vec::new();
    for (name, record) in &stored.mirrors {
        let (identity, count) = (&record["identity"], topics.len());
        let id = identity["id"].as_str().unwrap_or_default();
        topics.retain(|topic| mirror_id(topic) != Some(id));
        let is_home = identity["home"] == *group.name && identity["homeCluster"] == "local";
        if is_home || topics.len() < count || reads_this_cluster(record) {
            users.push((name.clone(), "promote the mirror if you need its copy, and delete it"));
        }
    }
    let advice = "a mirror of another cluster keeps its state in this topic; delete that mirror, or the topic if the \
                  mirror no longer exists";
    users.extend(topics.into_iter().map(|topic| (topic, advice)));
    Ok(users)
}

/// Whether a topic holds the state of one mirror on one broker group, as `MIRROR_KIND_ID_BROKER`.
pub(super) fn has_state(topic: &str) -> bool {
    mirror_id(topic).is_some() && topic.split('_').count() > 3
}

/// A retirement moves messages to other queues, from which such a mirror would copy them again.
fn reads_this_cluster(record: &Value) -> bool {
    let from = &record["definition"]["from"];
    let has_ended = matches!(record["phase"].as_str(), Some("promoted" | "failedOver"));
    !has_ended && from["nameserver"].is_null() && from["proxy"].is_null()
}
