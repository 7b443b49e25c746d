//! The requests that create or change a topic or a group on one broker, or delete a route.

use std::collections::BTreeMap;

use protocol::attributes::{KAFKA_NAME, KEY_PARTITIONER};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::frame::Command;
use protocol::header::route::DeleteTopicFromNamesrv;
use protocol::header::topic::CreateTopic;
use protocol::json::{self, Dialect};
use protocol::name;
use protocol::request::RequestCode;

use crate::cluster::{Cluster, Outcome};
use crate::error::Error;

/// The default number of queues of a topic on each broker.
pub(crate) const DEFAULT_QUEUES: i32 = 8;

/// Creates or changes a topic on one broker. Returns the broker's warning, if it has one.
pub async fn put_topic(
    cluster: &Cluster,
    address: &str,
    config: &TopicConfig,
) -> Result<Option<String>, Error> {
    let result = send_topic(cluster, address, config).await;
    let Some(attributes) = without_refused_name(&result, &config.attributes) else { return result };

    Box::pin(send_topic(cluster, address, &TopicConfig { attributes, ..config.clone() })).await?;
    let topic = &config.topic_name;
    Ok(Some(format!(
        "{address} cannot store Kafka names, so lists show the stored name of {topic}"
    )))
}

/// The other attributes, if a broker has refused `kafka.name`. RocketMQ and earlier releases do not know it.
fn without_refused_name<T>(
    result: &Result<T, Error>,
    attributes: &BTreeMap<String, String>,
) -> Option<BTreeMap<String, String>> {
    let Err(Error::Refused { remark, .. }) = result else { return None };
    if !remark.contains(&format!("unsupported key: {KAFKA_NAME}")) {
        return None;
    }

    let mut others = attributes.clone();
    // Such a broker does not know this companion of the name either.
    others.remove(&format!("+{KEY_PARTITIONER}"));
    others.remove(&format!("+{KAFKA_NAME}")).map(|_| others)
}

async fn send_topic(
    cluster: &Cluster,
    address: &str,
    config: &TopicConfig,
) -> Result<Option<String>, Error> {
    let attributes = config.attributes.iter();
    let attributes: Vec<_> = attributes
        .map(|(key, value)| if value.is_empty() { key.clone() } else { format!("{key}={value}") })
        .collect();
    let request = CreateTopic { attributes: Some(attributes.join(",")), ..header_of(config) };
    Ok(warning_of(&cluster.ask(address, &request).await?.1))
}

/// The warning in a successful reply. A broker sends one if a change of topics hides unread messages.
pub fn warning_of(reply: &Command<'_>) -> Option<String> {
    /// A RocketMQ broker leaves this default remark in a successful reply, so it is not a warning.
    const STOCK_DEFAULT: &str = "not set any response code";
    reply.remark.as_deref().filter(|it| !matches!(*it, "" | STOCK_DEFAULT)).map(str::to_owned)
}

/// The request header for a topic with this configuration, without its attributes.
pub fn header_of(config: &TopicConfig) -> CreateTopic {
    CreateTopic {
        topic: config.topic_name.clone(),
        default_topic: name::DEFAULT_TOPIC.to_owned(),
        read_queue_nums: config.read_queue_nums,
        write_queue_nums: config.write_queue_nums,
        perm: config.perm,
        topic_filter_type: config.topic_filter_type.name().to_owned(),
        topic_sys_flag: Some(config.topic_sys_flag),
        order: config.order,
        attributes: None,
        force: None,
    }
}

/// Removes a topic's route from every nameserver, for the named cluster or else for those in the scope.
pub async fn delete_route(cluster: &Cluster, topic: &str, cluster_name: Option<&str>) -> Outcome {
    let cluster_name = cluster_name.or_else(|| cluster.scope.name());
    let (topic, cluster_name) = (topic.to_owned(), cluster_name.map(str::to_owned));
    cluster.broadcast(&DeleteTopicFromNamesrv { topic, cluster_name }).await.0
}

/// Creates or changes a group on one broker.
pub async fn put_group(
    cluster: &Cluster,
    address: &str,
    config: &SubscriptionGroupConfig,
) -> Result<(), Error> {
    let result = send_group(cluster, address, config).await;
    let Some(attributes) = without_refused_name(&result, &config.attributes) else { return result };

    let unnamed = SubscriptionGroupConfig { attributes, ..config.clone() };
    Box::pin(send_group(cluster, address, &unnamed)).await
}

async fn send_group(
    cluster: &Cluster,
    address: &str,
    config: &SubscriptionGroupConfig,
) -> Result<(), Error> {
    let body = json::write(config, Dialect::Fastjson);
    cluster.plain(address, RequestCode::UpdateSubscriptionGroup, body).await.map(drop)
}

/// Encodes attributes as brokers expect them: `+name` sets one, and `-name` removes one whose value is empty.
pub(crate) fn attribute_edits(attributes: &[(String, String)]) -> BTreeMap<String, String> {
    let sign = |value: &str| if value.is_empty() { '-' } else { '+' };
    attributes
        .iter()
        .map(|(name, value)| (format!("{}{name}", sign(value)), value.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refused_kafka_name_is_left_out() {
        let edits = attribute_edits(&[KAFKA_NAME, "a"].map(|name| (name.into(), "1".into())));
        let after = |remark: &str| {
            let refusal = crate::validate::refusal(remark.to_owned());
            without_refused_name::<()>(&Err(refusal), &edits).map(|rest| rest.into_keys().collect())
        };

        assert_eq!(after("unsupported key: kafka.name"), Some(vec!["+a".to_owned()]));
        assert_eq!(after("unsupported key: a; the supported keys are kafka.name"), None);
    }

    #[test]
    fn an_empty_value_removes_an_attribute() {
        let pairs = [("a", "1"), ("b", "")].map(|(name, value)| (name.into(), value.into()));
        assert_eq!(attribute_edits(&pairs).keys().collect::<Vec<_>>(), ["+a", "-b"]);
    }
}
