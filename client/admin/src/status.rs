//! A summary of a cluster, from the figures and the checks that the console's overview uses.

use std::cmp::Reverse;

use futures_util::future::join5;
use serde::Serialize;

use crate::doctor::{Finding, Severity};
use crate::error::Error;
use crate::figures::GroupState;
use crate::handle::Admin;
use crate::servers::BrokerStatus;

/// The number of consumer groups in a summary.
const GROUPS_MAX: usize = 5;

/// The totals leave out system topics and groups. They are absent if a broker runs RocketMQ, or if they cannot be read.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub nameservers: usize,
    pub nameservers_up: usize,
    pub proxies: usize,
    pub topics: usize,
    pub groups: usize,
    pub in_per_second: Option<f64>,
    pub out_per_second: Option<f64>,
    pub lag: Option<i64>,
    pub delayed: Option<u64>,
    pub dead_letters: u64,
    pub brokers: Vec<BrokerStatus>,
    /// The groups whose messages have waited the longest.
    pub lagging: Vec<LaggingGroup>,
    /// The warnings and problems of `doctor`.
    pub findings: Vec<Finding>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LaggingGroup {
    pub group: String,
    pub state: GroupState,
    pub members: Option<i32>,
    pub lag: Option<i64>,
    pub wait_seconds: Option<i64>,
}

impl Admin {
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        Box::pin(self.for_check().summary()).await
    }

    async fn summary(&self) -> Result<ClusterStatus, Error> {
        let checkup = Box::pin(self.checkup());
        let brokers = Box::pin(self.brokers());
        let all = join5(self.figures(), checkup, brokers, self.nameservers(), self.proxy_reports());
        let (figures, checkup, brokers, nameservers, proxies) = Box::pin(all).await;
        let is_complete = figures.as_ref().is_ok_and(|it| it.limited.is_empty());
        // A cluster without a master has no figures, and its findings say so.
        let brokers = brokers?;
        let figures = figures.unwrap_or_default();
        let topics = || figures.topics.iter().filter(|it| !it.system);
        let groups = || figures.groups.iter().filter(|it| !it.system);
        let total = |rates: Vec<f64>| {
            is_complete
                .then(|| (rates.iter().fold(0.0, |sum, it| sum + it) * 100.0).round() / 100.0)
        };
        let mut lagging: Vec<_> = groups().filter(|it| it.lag.lag > Some(0)).collect();
        lagging.sort_by_key(|it| Reverse((it.lag.wait_ms, it.lag.lag)));
        let lagging = lagging.into_iter().take(GROUPS_MAX).map(|it| LaggingGroup {
            group: it.name.clone(),
            state: it.lag.state,
            members: it.members,
            lag: it.lag.lag,
            wait_seconds: it.lag.wait_ms.map(|ms| ms / 1000),
        });
        let dead_letters =
            checkup.group_dead_letters.values().chain(checkup.bus_dead_letters.values()).sum();
        // A master that has just been elected has not yet heard from the proxy through which this request came.
        let relaying = usize::from(self.cluster.relaying_proxy().is_some());
        Ok(ClusterStatus {
            nameservers: nameservers.len(),
            nameservers_up: nameservers.iter().filter(|it| it.error.is_none()).count(),
            proxies: proxies.map_or(0, |it| it.len()).max(relaying),
            topics: topics().count(),
            groups: groups().count(),
            in_per_second: total(topics().filter_map(|it| it.rate).collect()),
            out_per_second: total(groups().filter_map(|it| it.lag.rate_out).collect()),
            lag: is_complete.then(|| groups().filter_map(|it| it.lag.lag).sum()),
            delayed: checkup.delayed,
            dead_letters,
            brokers,
            lagging: lagging.collect(),
            findings: checkup
                .findings
                .into_iter()
                .filter(|it| it.severity != Severity::Ok)
                .collect(),
        })
    }
}
