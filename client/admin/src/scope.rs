//! Selects one of the clusters that share nameservers. A nameserver reports the brokers and routes of all of them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use protocol::body::{ClusterInfo, TopicRouteData};

/// The cluster of a broker or a proxy whose configuration names none.
const DEFAULT_CLUSTER: &str = "DefaultCluster";

/// The clusters that a client works on.
#[derive(Debug, Clone, Default)]
pub enum Scope {
    /// All clusters, as if they were one.
    #[default]
    All,
    /// Queries cover all clusters, and a change that would reach several of them is refused.
    Unnamed,
    Named(String),
    /// `DefaultCluster`. If that cluster has never existed and the nameservers know only one other, the other one.
    Default(Arc<Substitute>),
}

/// The cluster that stands in for `DefaultCluster`.
#[derive(Debug, Default)]
pub struct Substitute {
    name: OnceLock<String>,
    is_ruled_out: AtomicBool,
}

impl Scope {
    /// The scope of a proxy with this `rocketMQClusterName`, which may have been left at its default.
    pub fn of_proxy(name: &str) -> Self {
        match name {
            DEFAULT_CLUSTER => Self::Default(Arc::default()),
            name => Self::Named(name.to_owned()),
        }
    }

    /// The selected cluster; `None` if there may be several.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::All | Self::Unnamed => None,
            Self::Named(name) => Some(name),
            Self::Default(it) => {
                let name = it.name.get().filter(|_| !it.is_ruled_out.load(Ordering::Relaxed));
                Some(name.map_or(DEFAULT_CLUSTER, String::as_str))
            }
        }
    }

    pub(crate) fn includes(&self, cluster: &str) -> bool {
        self.name().is_none_or(|name| name == cluster)
    }

    /// Whether it is not known yet which cluster is meant.
    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self, Self::Default(it) if it.name.get().is_none() && !it.is_ruled_out.load(Ordering::Relaxed))
    }

    /// Notes the clusters of some broker groups. After `DefaultCluster` was among them, no other cluster replaces it.
    pub(crate) fn observe<'a>(&self, mut clusters: impl Iterator<Item = &'a str>) {
        if let Self::Default(it) = self
            && clusters.any(|name| name == DEFAULT_CLUSTER)
        {
            it.is_ruled_out.store(true, Ordering::Relaxed);
        }
    }

    /// Lets `cluster` stand in for `DefaultCluster`, unless that is decided already.
    pub(crate) fn substitute(&self, cluster: &str) {
        if let Self::Default(it) = self {
            it.name.get_or_init(|| cluster.to_owned());
        }
    }

    /// Removes the broker groups of other clusters.
    pub(crate) fn narrow_info(&self, info: &mut ClusterInfo) {
        info.broker_addr_table.retain(|_, group| self.includes(&group.cluster));
        info.cluster_addr_table.retain(|name, _| self.includes(name));
    }

    /// Removes the queues of other clusters. Returns false if only they have the topic.
    pub(crate) fn narrow_route(&self, route: &mut TopicRouteData) -> bool {
        let TopicRouteData { broker_datas: groups, queue_datas: queues, .. } = route;
        if groups.iter().all(|it| self.includes(&it.cluster)) {
            return true;
        }
        groups.retain(|it| self.includes(&it.cluster));
        queues.retain(|queue| groups.iter().any(|it| it.broker_name == queue.broker_name));
        !groups.is_empty()
    }
}
