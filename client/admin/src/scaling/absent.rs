//! Finds the consumer groups that have read a topic on other broker groups, but not yet on the retiring one.
//!
//! The retiring broker has no offsets of such a group, so it does not count their messages as unread.

use protocol::body::ClusterInfo;
use protocol::body::scaling::{Dependents, Unread};

use super::group::Group;
use crate::error::Error;
use crate::figures::is_system_topic;
use crate::query::message_count;

pub(super) async fn add_unread(
    info: &ClusterInfo,
    source: &Group,
    all: &mut Dependents,
) -> Result<(), Error> {
    // The messages of a topic that no group has read here are moved, or left behind on request.
    let mut known = source.offsets().await?;
    known.retain(|topic, _| !is_system_topic(info, topic));
    for it in &all.unread {
        known.entry(it.topic.clone()).or_default().entry(it.group.clone()).or_default();
    }
    for peer in Group::peers(info, &source.name)? {
        for (topic, groups) in Group::of(&source.cluster, info, &peer)?.offsets().await? {
            let Some(here) = known.get_mut(&topic) else { continue };
            let is_absent =
                |group: &String| !protocol::internal::is_group(group) && !here.contains_key(group);
            let absent: Vec<_> = groups.into_keys().filter(is_absent).collect();
            if absent.is_empty() {
                continue;
            }
            let stats = source.cluster.topic_stats_at(&source.address, &topic).await?;
            let messages: i64 = stats.offset_table.values().map(message_count).sum();
            for group in absent {
                here.entry(group.clone()).or_default();
                if messages > 0 {
                    all.unread.push(Unread {
                        group,
                        topic: topic.clone(),
                        messages,
                        active: false,
                    });
                }
            }
        }
    }
    Ok(())
}
