//! Counts the stored messages that a change of a topic's retention deletes.

use std::collections::BTreeMap;
use std::ops::Range;

use protocol::body::{GroupList, MessageQueue, SearchOffsetsRequest, TopicConfig};
use protocol::header::topic::QueryTopicConsumeByWho;
use protocol::retention::{Retention, Time};
use remoting::clock;

use super::{TopicRetention, after, default_ms};
use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::figures::volume::search_offsets;
use crate::hazard::{Hazard, listed};
use crate::query::message_count;

/// A change of a topic's retention on one master.
#[derive(Debug)]
pub(crate) struct Change {
    master: Master,
    topic: String,
    old: Retention,
    new: Retention,
}

/// The effect of a change on one topic.
#[derive(Debug, Default)]
struct Loss {
    /// The new retention in words.
    retention: String,
    is_shorter: bool,
    /// The broker groups on which nothing expires since a restore.
    suspended: Vec<String>,
    stored: i64,
    deleted: i64,
    /// The part of `deleted` that each group has not consumed.
    unread: BTreeMap<String, i64>,
    /// The reason why the numbers are incomplete.
    error: Option<Error>,
}

impl Change {
    /// The attributes of `new` are edits. Invalid edits change nothing, because the broker refuses them.
    pub(crate) fn of(
        master: &Master,
        old: &TopicConfig,
        new: &TopicConfig,
        is_copy: bool,
    ) -> Option<Self> {
        let changed = after(&old.attributes, &new.attributes, is_copy).ok()?;
        let change = Self {
            master: master.clone(),
            topic: old.topic_name.clone(),
            old: Retention::of(&old.attributes),
            new: Retention::of(&changed),
        };
        (change.old != change.new).then_some(change)
    }

    async fn add_to(&self, loss: &mut Loss, cluster: &Cluster) -> Result<(), Error> {
        let Some(default_ms) = default_ms(cluster, &self.master.address).await? else {
            // Such a broker deletes only whole log files, and keeps a topic beyond them only if it is unlimited.
            if self.old.time == Time::Unlimited && self.new.time != Time::Unlimited {
                let stats = cluster.topic_stats_at(&self.master.address, &self.topic).await?;
                loss.stored += stats.offset_table.values().map(message_count).sum::<i64>();
                loss.is_shorter = true;
                "the time of the broker".clone_into(&mut loss.retention);
            }
            return Ok(());
        };

        let is_shorter = is_shorter(self.old, self.new, default_ms);
        // A topic's first limit also removes the expired messages that still wait for the deletion of their log file.
        if !is_shorter && (self.old.is_until_purged() || !self.new.is_until_purged()) {
            return Ok(());
        }

        let retention = TopicRetention::of(self.new, default_ms);
        loss.retention = retention.to_string();
        loss.is_shorter |= is_shorter;
        let expired = self.count_expired(loss, cluster, retention).await?;
        if expired.is_empty() {
            return Ok(());
        }

        // A user who may not read the statistics still gets the numbers.
        let runtime = cluster.runtime(&self.master.address).await.unwrap_or_default();
        if runtime.contains_key("expirySuspended") {
            loss.suspended.push(self.master.name.clone());
        }
        self.count_unread(loss, cluster, &expired).await
    }

    /// Returns the offsets that expire at once, for each queue that has some.
    async fn count_expired(
        &self,
        loss: &mut Loss,
        cluster: &Cluster,
        retention: TopicRetention,
    ) -> Result<BTreeMap<MessageQueue, Range<i64>>, Error> {
        let Master { name, address } = &self.master;
        let expired_ms = retention.time_ms.map(|time_ms| clock::now_ms().saturating_sub(time_ms));
        let request = SearchOffsetsRequest {
            topic: self.topic.clone(),
            times_ms: expired_ms.into_iter().filter(|time_ms| *time_ms > 0).collect(),
            newest_bytes: retention.bytes,
            from_queue: 0,
        };
        let stats = cluster.topic_stats_at(address, &self.topic).await?.offset_table;

        let mut expired = BTreeMap::new();
        for found in search_offsets(cluster, address, request).await? {
            let queue = MessageQueue::new(self.topic.as_str(), name.as_str(), found.queue_id);
            let gaps = stats.get(&queue).and_then(|offsets| offsets.gap_offsets);
            let kept_from = found.offsets.iter().copied().chain(found.newest_from).max();
            let range = found.start..kept_from.unwrap_or(found.start);

            loss.stored += found.end - found.start - gaps.unwrap_or(0);
            loss.deleted += match gaps {
                Some(_) => cluster.count_messages(address, &queue, range.clone()).await?,
                None => range.end - range.start,
            };
            expired.extend((!range.is_empty()).then_some((queue, range)));
        }
        Ok(expired)
    }

    async fn count_unread(
        &self,
        loss: &mut Loss,
        cluster: &Cluster,
        expired: &BTreeMap<MessageQueue, Range<i64>>,
    ) -> Result<(), Error> {
        let address = &self.master.address;
        let request = QueryTopicConsumeByWho { topic: self.topic.clone() };
        let groups = body::<GroupList>(&cluster.ask(address, &request).await?.1)?.group_list;

        for group in groups {
            let progress = cluster.consume_stats_at(address, &group, Some(&self.topic)).await?;
            let of_queues = progress.offset_table.iter().filter_map(|(queue, offsets)| {
                let range = expired.get(queue)?;
                Some((range.end - offsets.consumer_offset.max(range.start)).max(0))
            });
            let unread: i64 = of_queues.sum();
            if unread > 0 {
                *loss.unread.entry(group).or_default() += unread;
            }
        }
        Ok(())
    }
}

/// Whether `new` keeps less than `old` on a broker whose own time is `default_ms`.
fn is_shorter(old: Retention, new: Retention, default_ms: i64) -> bool {
    let time_ms = |retention: Retention| retention.time_ms(default_ms).unwrap_or(i64::MAX);
    let bytes = |retention: Retention| retention.bytes.unwrap_or(u64::MAX);
    time_ms(new) < time_ms(old) || bytes(new) < bytes(old)
}

/// The hazard of these changes. An empty topic has nothing to lose.
pub(crate) async fn hazard(cluster: &Cluster, changes: &[Change]) -> Option<Hazard> {
    let mut losses = BTreeMap::<&str, Loss>::new();
    for change in changes {
        let loss = losses.entry(&change.topic).or_default();
        // A user who may change a topic need not have the permission to count its messages, or to read the broker's time.
        if let Err(error) = change.add_to(loss, cluster).await
            && [0, i64::MAX].iter().any(|ms| is_shorter(change.old, change.new, *ms))
        {
            loss.error = Some(error);
        }
    }

    let describe = |with_groups| {
        losses.iter().filter_map(move |(topic, loss)| loss.describe(topic, with_groups))
    };
    let without_groups = describe(false).collect();
    Hazard::if_any(describe(true), |losses| Hazard::ShortenedRetention { losses, without_groups })
}

impl Loss {
    fn describe(&self, topic: &str, with_groups: bool) -> Option<String> {
        let Self { retention, stored, deleted, .. } = self;
        if let Some(error) = &self.error {
            return Some(format!(
                "change the retention of {topic}, and delete the stored messages beyond it, which cannot be counted ({error})"
            ));
        }
        if *deleted == 0 && !(self.is_shorter && *stored > 0) {
            return None;
        }

        let when = if self.suspended.is_empty() {
            "now".to_owned()
        } else {
            format!(
                "(on {} only after `expirySuspended false`, because of a restore)",
                listed(&self.suspended, ", ")
            )
        };
        let mut text = format!(
            "limit the retention of {topic} to {retention}, and delete {deleted} of its {stored} stored messages {when}"
        );
        let unread = self.unread.iter().map(|(group, count)| format!("{count} by {group}"));
        let unread: Vec<_> = unread.collect();
        if with_groups && !unread.is_empty() {
            text += &format!(" (not yet consumed: {})", listed(&unread, ", "));
        }
        if deleted < stored {
            text += if *deleted == 0 { " and all of them" } else { " and the others" };
            text += " when they reach the limit";
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_shorter_if_either_limit_keeps_less() {
        let time = |time| Retention { time, bytes: None };
        let bytes = |time, bytes| Retention { time, bytes: Some(bytes) };
        for (old, new, expected) in [
            (time(Time::Default), time(Time::Limited(71)), true),
            (time(Time::Default), time(Time::Limited(72)), false),
            (time(Time::AtLeast(1)), time(Time::Limited(1)), true),
            (time(Time::AtLeast(1)), time(Time::Default), false),
            (time(Time::AtLeast(100)), time(Time::Default), true),
            (time(Time::Limited(1)), time(Time::Default), false),
            (time(Time::Unlimited), time(Time::Default), true),
            (time(Time::Default), bytes(Time::Unlimited, 5), true),
            (bytes(Time::Default, 5), bytes(Time::Default, 6), false),
            (bytes(Time::Default, 5), time(Time::Default), false),
        ] {
            assert_eq!(is_shorter(old, new, 72), expected, "{old:?} {new:?}");
        }
    }
}
