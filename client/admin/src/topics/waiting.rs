//! Counts the messages of a topic that its queues do not show: delayed messages, open transactions, and popped messages
//! that await an acknowledgement or a retry.
//!
//! RocketMQ cannot count them, and a user who may delete a topic need not have the permission to. The counts then are 0.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{InFlightRequest, TimerList};
use protocol::header::timer::ListTimers;
use serde::Serialize;

use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::hazard::Hazard;
use crate::hidden::unfinished;
use crate::text::counted;

/// The limits of the list of delayed messages that is read from one master.
const PAGE_MESSAGES: i32 = 1000;
const PAGES_MAX: usize = 100;

/// The messages that wait for some topics. A deletion cancels them.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Waiting {
    pub delayed: i64,
    pub transactions: i64,
    /// A master has more delayed messages than were read, so `delayed` is a lower bound.
    pub is_partial: bool,
    #[serde(skip)]
    retries: i64,
    #[serde(skip)]
    topics: BTreeSet<String>,
}

impl Waiting {
    pub(crate) async fn count(cluster: &Cluster, masters: &[Master], topics: &[&str]) -> Self {
        let mut waiting = Self::default();
        let wanted = BTreeSet::from_iter(topics.iter().copied());
        for Master { address, .. } in masters {
            if waiting.add_delayed(cluster, address, &wanted).await.is_err() {
                continue;
            }
            for topic in topics {
                let open = unfinished(cluster, address, topic).await.unwrap_or_default();
                waiting.transactions += open.transactions;
                waiting.retries += open.retries;
                waiting
                    .topics
                    .extend((open.transactions + open.retries > 0).then(|| (*topic).to_owned()));
            }
        }
        if waiting.is_partial {
            waiting.topics.extend(topics.iter().map(|it| (*it).to_owned()));
        }
        waiting
    }

    async fn add_delayed(
        &mut self,
        cluster: &Cluster,
        address: &str,
        topics: &BTreeSet<&str>,
    ) -> Result<(), Error> {
        let topic = topics.first().filter(|_| topics.len() == 1).map(|it| (*it).to_owned());
        let key = None;
        let from_ms = None;
        let until_ms = None;
        let max_num = PAGE_MESSAGES;
        let mut request = ListTimers { topic, key, from_ms, until_ms, max_num, after: None };
        for _ in 0..PAGES_MAX {
            let (header, reply) = cluster.ask(address, &request).await?;
            for timer in body::<TimerList>(&reply)?.timers {
                if topics.contains(timer.topic.as_str()) {
                    self.delayed += 1;
                    self.topics.insert(timer.topic);
                }
            }
            request.after = header.after;
            if request.after.is_none() {
                return Ok(());
            }
        }
        self.is_partial = true;
        Ok(())
    }

    /// The counts in words, such as `3 delayed messages and 1 open transaction`; `None` if nothing waits.
    pub fn describe(&self) -> Option<String> {
        let bound = if self.is_partial { "at least " } else { "" };
        let delayed = (self.delayed > 0 || self.is_partial)
            .then(|| format!("{bound}{}", counted(self.delayed, "delayed message")));
        let open = (self.transactions > 0).then(|| counted(self.transactions, "open transaction"));
        let retries = (self.retries > 0).then(|| {
            let noun = if self.retries == 1 { "retry" } else { "retries" };
            format!("{} pending {noun}", self.retries)
        });
        [delayed, retries, open]
            .into_iter()
            .flatten()
            .reduce(|all, more| format!("{all} and {more}"))
    }

    /// The hazard of deleting the topics.
    pub(crate) fn hazard(&self) -> Option<Hazard> {
        let topics = self.topics.iter().cloned().collect();
        self.describe().map(|messages| Hazard::OrphanedMessages { messages, topics })
    }
}

/// For each of these groups, the number of popped messages of a topic that it has not acknowledged, unless it is 0.
pub(crate) async fn unacknowledged(
    cluster: &Cluster,
    masters: &[Master],
    topic: &str,
    groups: Vec<String>,
) -> BTreeMap<String, i64> {
    let mut counts = BTreeMap::new();
    for group in groups {
        let request =
            InFlightRequest { group, topic: Some(topic.to_owned()), ..Default::default() };
        let mut count = 0;
        for Master { address, .. } in masters {
            let list = cluster.in_flight_at(address, &request).await;
            count += list.ok().flatten().map_or(0, |it| it.total);
        }
        counts.extend((count > 0).then_some((request.group, count)));
    }
    counts
}
