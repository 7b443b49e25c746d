//! Gives a new broker group the topics, consumer groups and users of its cluster.

use std::collections::BTreeSet;

use protocol::body::ClusterInfo;
use protocol::ordering::is_fifo;
use serde::Serialize;

use super::Progress;
use super::group::{Group, TIMEOUT};
use super::owner::Owners;
use super::report::of_users;
use super::spread::Spread;
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::order_keys::{is_declared_ordered, moved_keys};

#[derive(Debug, Clone, Copy)]
pub struct AddOptions {
    /// Leaves the topics with ordered messages on their current groups.
    pub skip_ordered: bool,
    pub owners: Owners,
}

/// The names of everything that a group receives, and of the topics that it does not.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[must_use = "a plan changes nothing until it is applied"]
pub struct AddPlan {
    pub broker: String,
    /// Without the topics of retries, dead letters, rules and flows, which are created too.
    pub topics: Vec<String>,
    pub groups: Vec<String>,
    pub users: Vec<String>,
    /// The topics whose order keys move to other queues. With `skip_ordered`, they are not created.
    pub ordered_topics: Vec<String>,
    /// They stay on their groups, because their keys must not move.
    pub fifo_topics: Vec<String>,
    pub compacted_topics: Vec<String>,
    /// They have a deduplication window.
    pub deduplicated_topics: Vec<String>,
    pub static_topics: Vec<String>,
    pub warnings: Vec<String>,
    pub hazards: Vec<Hazard>,
    #[serde(skip)]
    parts: (ClusterInfo, Vec<Group>, Group, Spread),
    #[serde(skip)]
    owners: Owners,
}

impl Admin {
    /// Plans to give a broker group all topics, groups and users that the other groups of its cluster have.
    pub async fn plan_add_broker(
        &self,
        broker: &str,
        options: AddOptions,
    ) -> Result<AddPlan, Error> {
        let cluster = Group::client(&self.cluster, broker).await?.with_timeout(TIMEOUT);
        let info = cluster.info().await?;
        let peers = Group::peers(&info, broker)?;
        let from: Vec<Group> =
            peers.iter().map(|it| Group::of(&cluster, &info, it)).collect::<Result<_, _>>()?;
        let to = Group::of(&cluster, &info, broker)?;
        let status = to.status().await?;
        if status.as_ref().is_some_and(|it| it.retirement.is_some()) {
            return Err(Error::Invalid(format!(
                "{broker} is being retired; cancel its retirement first"
            )));
        }
        let mut spread = Spread::plan(&info, &from, &to).await?;
        let with_window =
            spread.topics.extract_if(.., |_, it| protocol::dedup::has_window(&it.attributes));
        let deduplicated_topics = Vec::from_iter(with_window.map(|(topic, _)| topic));
        let fifo = spread.topics.iter().filter(|(_, it)| is_fifo(&it.attributes));
        let fifo_topics = Vec::from_iter(fifo.map(|(topic, _)| topic.clone()));
        spread.topics.retain(|_, it| !is_fifo(&it.attributes));
        let ordered = self.ordered_topics(&from, &spread).await?;
        if options.skip_ordered {
            spread.topics.retain(|topic, _| !ordered.contains(topic));
        }
        let mut warnings = spread.warnings.clone();
        match status {
            None => warnings.push(format!(
                "{broker} runs RocketMQ, so consumer groups get no first offsets there; a consumer \
                 that starts at the last offset can miss its first messages"
            )),
            Some(it) if it.drained_ms > 0 => {
                warnings.push(format!("{broker} is drained; resume it afterwards"))
            }
            Some(_) => {}
        }
        let topics = of_users(spread.topics.keys());
        let (moved, others) = topics.iter().cloned().partition(|it| ordered.contains(it));
        Ok(AddPlan {
            hazards: moved_keys(moved, others),
            broker: broker.to_owned(),
            topics,
            groups: of_users(spread.groups.keys()),
            users: spread.users.keys().cloned().collect(),
            ordered_topics: ordered.into_iter().collect(),
            fifo_topics,
            deduplicated_topics,
            compacted_topics: of_users(spread.compacted.keys()),
            static_topics: spread.static_topics.iter().cloned().collect(),
            warnings,
            parts: (info, from, to, spread),
            owners: options.owners,
        })
    }

    /// The new topics that are declared as ordered, or that a group consumes in order.
    async fn ordered_topics(
        &self,
        from: &[Group],
        spread: &Spread,
    ) -> Result<BTreeSet<String>, Error> {
        let declared = spread.topics.values().filter(|it| is_declared_ordered(it));
        let mut topics: Vec<String> = declared.map(|it| it.topic_name.clone()).collect();
        if !from.is_empty() {
            let consumed = self.consumed_in_order().await?;
            topics.extend(consumed.into_iter().filter(|it| spread.topics.contains_key(it)));
        }
        Ok(of_users(topics.iter()).into_iter().collect())
    }
}

impl AddPlan {
    /// After an error, a new plan continues with the rest.
    pub async fn apply(&self, progress: Progress<'_>) -> Result<(), Error> {
        let (info, from, to, spread) = &self.parts;
        for owner in self.owners {
            owner.readmit(to, info).await?;
        }
        spread.apply(from, to, progress).await
    }
}
