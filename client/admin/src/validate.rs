//! The checks that a broker makes on topics, groups and permissions. A plan makes them too, so that a dry run fails
//! where the change would, and so that an import does not stop halfway.

use std::collections::BTreeMap;

use protocol::attributes::is_compacted;
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{attributes, name, perm};

use crate::access::PolicyEntry;
use crate::cluster::Cluster;
use crate::error::Error;

/// The queues that a broker allows for one topic.
const QUEUES_MAX: i32 = 65_535;

type Attributes = BTreeMap<String, String>;

/// Checks the request `new`, whose attributes are signed edits of `current`.
pub(crate) fn topic(new: &TopicConfig, current: Option<&Attributes>) -> Result<(), String> {
    name::check_topic(&new.topic_name).map_err(|error| error.to_string())?;
    queues("readQueues", new.read_queue_nums)?;
    queues("writeQueues", new.write_queue_nums)?;
    if new.perm & !(perm::READ_WRITE | perm::INHERIT) != 0 {
        return Err(format!(
            "invalid perm {}; it must be a sum of 4 (read), 2 (write) and 1 (inherit)",
            new.perm
        ));
    }
    let after = attributes::alter(&attributes::TOPIC, current, &new.attributes)?;
    protocol::retention::check(&after)?;
    attributes::check_window(&after)?;
    protocol::attributes::check_partitioner(current, &after)?;
    if is_compacted(&after) && after.get(attributes::QUEUE_TYPE).is_some_and(|it| it == "BatchCQ") {
        return Err("a compacted topic cannot have queue.type=BatchCQ".to_owned());
    }
    Ok(())
}

/// Checks the request `new`, whose attributes are signed edits of `current`.
pub(crate) fn group(
    new: &SubscriptionGroupConfig,
    current: Option<&Attributes>,
) -> Result<(), String> {
    name::check_group(&new.group_name).map_err(|error| error.to_string())?;
    queues("retryQueues", new.retry_queue_nums)?;
    if new.retry_max_times < 0 {
        let retries = new.retry_max_times;
        return Err(format!("retries is {retries}; it must be 0 or more, and is 16 if omitted"));
    }
    attributes::check_group(&attributes::alter(&attributes::GROUP, current, &new.attributes)?)
}

pub(crate) fn permission(entry: &PolicyEntry) -> Result<(), String> {
    stored(entry)?.check().map_err(|error| error.to_string())
}

/// An entry as a broker stores it.
pub(crate) fn stored(entry: &PolicyEntry) -> Result<auth::Entry, String> {
    serde_json::from_value(serde_json::json!(entry)).map_err(|error| error.to_string())
}

/// Checks the parts of a topic's change that depend on the settings and messages of one broker.
pub(crate) async fn topic_on_broker(
    cluster: &Cluster,
    address: &str,
    old: Option<&TopicConfig>,
    new: &TopicConfig,
) -> Result<(), Error> {
    let topic = &new.topic_name;
    not_reserved(cluster, address, topic).await?;
    let Some(old) = old.filter(|old| is_compacted(&old.attributes)) else { return Ok(()) };
    let queues = old.write_queue_nums;
    if new.write_queue_nums == queues && new.read_queue_nums >= old.read_queue_nums.min(queues) {
        return Ok(());
    }
    let stats = cluster.topic_stats_at(address, topic).await?.offset_table;
    if stats.values().all(|it| it.max_offset == 0) {
        return Ok(());
    }
    Err(refusal(format!(
        "topic {topic} is compacted and contains messages, so it must keep its {queues} queues; to change their \
         number, copy the messages to a new topic"
    )))
}

/// Fails if the broker refuses to create, change or delete the topic.
pub(crate) async fn not_reserved(
    cluster: &Cluster,
    address: &str,
    topic: &str,
) -> Result<(), Error> {
    let is_protected = name::is_system_topic(topic)
        && !is_off(cluster, address, "validateSystemTopicWhenUpdateTopic").await;
    if is_protected || topic.starts_with(name::OWN_PREFIX) {
        return Err(refusal(format!(
            "{topic} is a system topic, which brokers do not let you change"
        )));
    }
    Ok(())
}

/// Fails if one of these topics has the type MIXED, and the broker does not allow that type.
pub(crate) async fn mixed_type(
    cluster: &Cluster,
    address: &str,
    topics: &[TopicConfig],
) -> Result<(), Error> {
    let is_mixed =
        |it: &&TopicConfig| it.attributes.get("+message.type").is_some_and(|it| it == "MIXED");
    match topics.iter().find(is_mixed) {
        Some(topic) if is_off(cluster, address, "enableMixedMessageType").await => {
            Err(refusal(format!(
                "topic `{}`: the type MIXED requires enableMixedMessageType=true on {address}",
                topic.topic_name
            )))
        }
        _ => Ok(()),
    }
}

/// Whether a broker shows a setting as false. A user may lack the permission to read the settings.
async fn is_off(cluster: &Cluster, address: &str, key: &str) -> bool {
    let settings = cluster.settings(address, RequestCode::GetBrokerConfig).await;
    settings.is_ok_and(|it| it.get(key).is_some_and(|value| value == "false"))
}

/// The error that the change itself would get, so that both have the same exit status.
pub(crate) fn refusal(remark: String) -> Error {
    Error::refusal(ReplyCode::InvalidParameter, remark)
}

fn queues(field: &str, count: i32) -> Result<(), String> {
    match (0..=QUEUES_MAX).contains(&count) {
        true => Ok(()),
        false => Err(format!("{field} must be between 0 and {QUEUES_MAX}, not {count}")),
    }
}
