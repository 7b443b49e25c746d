//! The messages on a retiring group whose rules and flows have no offsets that tell whether they still need them.

use protocol::body::ClusterInfo;
use protocol::body::scaling::{Dependents, Unread};
use protocol::header::offset::UpdateConsumerOffset;
use protocol::internal::EVENT_RETRY_TOPIC;
use protocol::name::GROUP_BYTES_MAX;
use protocol::{flows, properties};

use super::flows::{Configuration, Flow};
use super::group::{Group, records};
use crate::error::Error;

/// The property of each copy of a mirror.
const MARK: &str = "MIRROR_FROM";

/// Adds the messages that rules are about to read.
pub(super) fn add_unread(stored: &Configuration, broker: &str, all: &mut Dependents) {
    let unread = |reader: &str, topic: &str, messages| Unread {
        group: format!("EVENTBRIDGE%%{reader}"),
        topic: topic.to_owned(),
        messages,
        active: false,
    };
    // The reader of retries has no offset before its first commit. A move would deliver these retries on both groups.
    let has_rules = stored.is_unreadable || stored.counts.contains_key("rule");
    for range in all.unconsumed.extract_if(.., |it| has_rules && it.topic == EVENT_RETRY_TOPIC) {
        all.unread.push(unread("RETRY", &range.topic, range.end - range.start));
    }
    // The readers of the bus have passed the copies that a switch gives to their rules.
    let has_rule = |target: &str| {
        let rule = target.rsplit_once('/').map_or("", |it| it.0);
        !stored.is_abandoned(&format!("EVENTBRIDGE%{}", rule.replace('.', "|").replace('/', "%")))
    };
    for record in stored.takeovers.values() {
        let queue = record["queue"].as_str().and_then(|it| it.rsplit_once('/'));
        let mut targets = record["targets"].as_array().into_iter().flatten();
        if queue.is_some_and(|it| it.0 == broker)
            && targets.any(|it| it.as_str().is_some_and(has_rule))
        {
            let span = &record["span"];
            let [start, end] = ["start", "end"].map(|it| span["offsets"][it].as_i64().unwrap_or(0));
            let topic = span["topic"].as_str().unwrap_or_default();
            all.unread.push(unread("TAKEOVER", topic, end - start));
        }
    }
}

/// Keeps the messages whose rules and flows have offsets only on other groups. They are about to find the queues, and would
/// process a moved message on both groups.
pub(super) async fn add_late_readers(
    info: &ClusterInfo,
    source: &Group,
    stored: &Configuration,
    all: &mut Dependents,
) -> Result<(), Error> {
    let is_reader = |group: &&String| {
        let is_of_rule = group.starts_with("EVENTBRIDGE%") && !group.contains("%%");
        is_of_rule && !stored.is_abandoned(group)
            || shown_flow(stored, group).is_some_and(|it| !follows(it))
    };
    for peer in Group::peers(info, &source.name)? {
        if all.unconsumed.is_empty() {
            break;
        }
        for (topic, groups) in Group::of(&source.cluster, info, &peer)?.offsets().await? {
            let Some(group) = groups.keys().find(is_reader).cloned() else { continue };
            let ranges = all.unconsumed.extract_if(.., |it| it.topic == topic);
            let messages: i64 = ranges.map(|it| it.end - it.start).sum();
            all.unread.extend((messages > 0).then_some(Unread {
                group,
                topic,
                messages,
                active: false,
            }));
        }
    }
    Ok(())
}

/// Whether a consumer group shows the positions of a flow that follows the source of a mirror.
pub(super) fn is_following(stored: &Configuration, group: &str) -> bool {
    shown_flow(stored, group).is_some_and(follows)
}

fn shown_flow<'a>(stored: &'a Configuration, group: &str) -> Option<&'a Flow> {
    let name = |flow: &Flow| flows::fit(format!("FLOW_GROUP_{}", flow.name), GROUP_BYTES_MAX);
    stored.flows.iter().find(|it| name(it) == group)
}

fn follows(flow: &Flow) -> bool {
    flow.record["roles"].as_object().is_some_and(|roles| roles.values().any(|it| it == "follows"))
}

/// Moves the groups of following flows past the copies, which the source must have processed. Other messages stay unread.
pub(super) async fn pass_copies(source: &Group, info: &ClusterInfo) -> Result<(), Error> {
    let stored = Configuration::read(&source.cluster, info).await?;
    if !stored.flows.iter().any(follows) {
        return Ok(());
    }
    for (topic, mut groups) in source.offsets().await? {
        groups.retain(|group, _| is_following(&stored, group));
        for (group, queues) in groups {
            for (queue_id, old) in queues {
                let commit_offset = first_own(source, (&topic, queue_id), old).await?;
                let consumer_group = group.clone();
                let topic = topic.clone();
                let request =
                    UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset };
                if commit_offset > old {
                    source.cluster.ask(&source.address, &request).await?;
                }
            }
        }
    }
    Ok(())
}

/// The first offset from `offset` on that has no copy.
async fn first_own(source: &Group, queue: (&str, i32), mut offset: i64) -> Result<i64, Error> {
    while let Some(bytes) = source.read(queue, "*", &mut offset).await? {
        let all = records(&bytes)?;
        if let Some((own, _)) = all.iter().find(|it| !properties::contains(it.0.properties, MARK)) {
            return Ok(own.queue_offset);
        }
    }
    Ok(offset)
}
