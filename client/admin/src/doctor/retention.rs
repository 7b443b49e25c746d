//! Checks that the disks can hold what topics promise to keep, and lists the stored limits that are not in effect.

use std::collections::BTreeMap;

use protocol::attributes::{KAFKA_ID, RESERVE_TIME, RETENTION_BYTES, RETENTION_MS};
use protocol::body::{ClusterInfo, TopicConfig};
use protocol::duration;
use protocol::kafka::TopicRecord;
use protocol::naming::Name;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::Cluster;
use crate::error::{Error, ErrorKind};
use crate::figures::Figures;
use crate::handle::Admin;
use crate::masters::ask_each;
use crate::migration::kafka_limits;
use crate::retention::size_text;
use crate::scaling::kafka_tables;
use crate::topics::kafka_settings::HOUR_MS;

/// The share of their space at which promised messages are reported, even if they do not grow.
const USED_PERCENT_MAX: u64 = 60;

/// The finding for a broker whose statistics show that the promised messages fill its disk, or will do so.
pub(super) fn of_disk(
    broker: &str,
    address: &str,
    runtime: &BTreeMap<String, String>,
) -> Option<Finding> {
    let number = |key: &str| runtime.get(key)?.parse::<u64>().ok();
    let bytes = number("promisedBytes")?;
    let expected = number("promisedBytesExpected")?;
    let limit = number("promisedBytesMax")?;
    if bytes < limit / 100 * USED_PERCENT_MAX && expected <= limit {
        return None;
    }

    let topics = runtime.get("promisedTopics")?;
    let growth = match expected > bytes {
        true => format!(", and will take {} at their current rates", rounded(expected)),
        false => String::new(),
    };
    let message = format!(
        "topics with their own retention or old unread messages take {}{growth}; the broker refuses sends at {}; the largest will be {topics}",
        rounded(bytes),
        rounded(limit),
    );
    let advice = "limit these topics with `ferromq topic update TOPIC --retention DURATION` or `--retention-bytes SIZE`, enlarge the disk, add a broker group, or enable tiered storage";

    let values =
        json!({"bytes": bytes, "expectedBytes": expected, "limitBytes": limit, "topics": topics});
    let finding = Finding::warning(format!("retention on {broker} ({address})"), message, advice);
    Some(finding.coded(Code::RetentionExceedsDisk, values))
}

fn rounded(bytes: u64) -> String {
    match bytes >> 30 {
        0 => format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20)),
        _ => format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30)),
    }
}

/// A warning for each limit that is stored, but not in effect.
pub(super) async fn unapplied(
    admin: &Admin,
    cluster: &Cluster,
    info: &ClusterInfo,
) -> Vec<Finding> {
    // The check of groups reports that the figures cannot be read.
    let Ok(figures) = admin.figures().await else { return Vec::new() };
    let mut findings = of_reserve_times(&figures);

    // RocketMQ cannot apply Kafka's limits, and an absent one has its own finding.
    if figures.missing.is_empty() && figures.topics.iter().any(|topic| topic.retention.is_some()) {
        match Box::pin(of_kafka_topics(cluster, info)).await {
            Ok(of_kafka) => findings.extend(of_kafka),
            // A user who may inspect the cluster need not have the permission to read Kafka's tables.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            Err(error) => findings.push(Finding::unchecked("settings of Kafka topics", &error)),
        }
    }
    findings
}

fn of_reserve_times(figures: &Figures) -> Vec<Finding> {
    let findings = figures.topics.iter().filter_map(|topic| {
        let time_ms = topic.retention?.unapplied_ms?;
        let setting = format!("{RESERVE_TIME}={}", time_ms / HOUR_MS);
        let name = topic.kafka_name.as_deref().unwrap_or(&topic.name);
        Some(not_applied(name, &setting, &flag(RETENTION_MS, &time_ms.to_string())))
    });
    findings.collect()
}

async fn of_kafka_topics(cluster: &Cluster, info: &ClusterInfo) -> Result<Vec<Finding>, Error> {
    let mut records: BTreeMap<String, TopicRecord> = kafka_tables::topic_records(cluster).await?;
    let without_attributes = TopicConfig::default();
    records.retain(|_, record| {
        !kafka_limits::unapplied(&record.settings, &without_attributes).is_empty()
    });
    if records.is_empty() {
        return Ok(Vec::new());
    }

    let tables =
        ask_each(info, |master| async move { cluster.topic_configs(&master.address).await });
    let mut findings = BTreeMap::new();
    for (_, table) in tables.await.found {
        for (topic, record) in &records {
            let config = table.topic_config_table.get(topic);
            let config =
                config.filter(|config| config.attributes.get(KAFKA_ID) == Some(&record.id));
            let Some(config) = config else { continue };

            let name = Name::of_topic(topic, &config.attributes).to_string();
            for (key, value) in kafka_limits::unapplied(&record.settings, config) {
                let finding = not_applied(&name, &format!("{key}={value}"), &flag(&key, &value));
                findings.insert((topic, key), finding);
            }
        }
    }
    Ok(findings.into_values().collect())
}

/// The flag of `ferromq topic update` that sets an attribute.
fn flag(key: &str, value: &str) -> String {
    match (key, value.parse::<i64>()) {
        (RETENTION_MS, Ok(time_ms @ 1..)) => format!("--retention {}", duration::text(time_ms)),
        (RETENTION_BYTES, Ok(bytes @ 1..)) => {
            format!("--retention-bytes {}", size_text(bytes.unsigned_abs()))
        }
        _ => format!("--attribute {key}={value}"),
    }
}

fn not_applied(topic: &str, setting: &str, flag: &str) -> Finding {
    // A shell would take the bar in a stored name for a pipe.
    let quote = if topic.contains('|') { "'" } else { "" };
    let command = format!("ferromq topic update {quote}{topic}{quote} {flag}");

    let message =
        format!("{setting} was stored by a broker that did not enforce it, and is not in effect");
    let advice = format!("to put it into effect, run `{command}`; or set another value");
    Finding::warning(format!("topic {topic}"), message, &advice).coded(
        Code::RetentionNotApplied,
        json!({"topic": topic, "setting": setting, "command": command}),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn promised_messages_are_reported_long_before_the_disk_is_full() {
        for (bytes, expected, is_reported) in
            [(10, 10, false), (590, 1000, false), (600, 600, true), (10, 1001, true)]
        {
            let runtime = [
                ("promisedBytes", bytes.to_string()),
                ("promisedBytesExpected", expected.to_string()),
                ("promisedBytesMax", "1000".to_owned()),
                ("promisedTopics", "orders (1 KiB)".to_owned()),
            ];
            let finding =
                of_disk("a", "a:1", &runtime.map(|(key, value)| (key.to_owned(), value)).into());

            let names_topic = finding.map(|finding| finding.message.contains("orders"));
            assert_eq!(names_topic, is_reported.then_some(true), "{bytes} {expected}");
        }
    }

    #[test]
    fn each_stored_limit_has_a_flag_that_applies_it() {
        for (key, value, expected) in [
            ("retention.ms", "5400000", "--retention 1h30m"),
            ("retention.ms", "0", "--attribute retention.ms=0"),
            ("retention.bytes", "1048576", "--retention-bytes 1MiB"),
            ("min.insync.replicas", "2", "--attribute min.insync.replicas=2"),
        ] {
            assert_eq!(flag(key, value), expected);
        }
    }
}
