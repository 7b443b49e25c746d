//! Reads the cluster level with the levels that the servers support, and raises it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::level::{Level, LevelReport, RaiseLevel};
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::error::{Error, ErrorKind};
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::masters::{MissingBroker, QUERY_TIMEOUT};
use crate::{migration, settings};

/// How long the slaves may take to store a new level.
const SLAVES_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ServerKind {
    Nameserver,
    Controller,
    Broker,
    Proxy,
}

/// The levels of one server. A server of RocketMQ has none, and one that does not answer has an `error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ServerLevel {
    pub kind: ServerKind,
    /// The name of a proxy, or of a broker's group.
    pub name: String,
    pub address: String,
    /// The highest level that the server's program supports.
    #[schemars(with = "Option<u32>")]
    pub supported: Option<Level>,
    /// The level of a broker's store.
    #[schemars(with = "Option<u32>")]
    pub level: Option<Level>,
    pub error: Option<String>,
    #[serde(skip)]
    is_master: bool,
    #[serde(skip)]
    proxies_known_in: Duration,
}

/// The level of a cluster, and its servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ClusterLevel {
    /// The lowest level of any broker. It is absent if no broker of FerroMQ answers.
    #[schemars(with = "Option<u32>")]
    pub level: Option<Level>,
    /// The level to which the cluster can be raised once all servers support it.
    #[schemars(with = "u32")]
    pub newest: Level,
    pub servers: Vec<ServerLevel>,
}

impl ServerLevel {
    fn new(kind: ServerKind, name: &str, address: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            address: address.to_owned(),
            supported: None,
            level: None,
            error: None,
            is_master: false,
            proxies_known_in: Duration::ZERO,
        }
    }

    /// The server as a sentence names it.
    fn described(&self) -> String {
        let Self { name, address, .. } = self;
        match self.kind {
            ServerKind::Nameserver => format!("the nameserver {address}"),
            ServerKind::Controller => format!("the controller {address}"),
            ServerKind::Broker if address.is_empty() => format!("the broker group {name}"),
            ServerKind::Broker => format!("the broker {address} of {name}"),
            ServerKind::Proxy => format!("the proxy {name} ({address})"),
        }
    }

    async fn asked(self, cluster: &Cluster) -> Self {
        let report = match cluster.level_report(&self.address).await {
            Ok(None) => migration::level_report(cluster, self.kind, &self.address).await,
            report => report,
        };
        match report {
            Ok(None) => self,
            Ok(Some(LevelReport { supported, stored, proxies_known_in_ms, .. })) => Self {
                supported: Some(supported),
                level: stored,
                proxies_known_in: Duration::from_millis(proxies_known_in_ms),
                ..self
            },
            Err(error) => Self { error: Some(error.to_string()), ..self },
        }
    }
}

impl Cluster {
    /// The levels of a server, or `None` if it does not report them.
    pub async fn level_report(&self, address: &str) -> Result<Option<LevelReport>, Error> {
        self.optional_request(address, RequestCode::GetLevel, Vec::new()).await
    }
}

impl ClusterLevel {
    /// Fails unless every server of FerroMQ is known to support the newest level.
    fn check_servers(&self) -> Result<(), Error> {
        let newest = self.newest;
        let lacks_support = |server: &&ServerLevel| server.supported.is_some_and(|it| it < newest);
        let lacking =
            Vec::from_iter(self.servers.iter().filter(lacks_support).map(ServerLevel::described));
        if !lacking.is_empty() {
            return Err(Error::Invalid(format!(
                "cannot raise the cluster level to {newest}, because these servers do not support it: {}. Upgrade them \
                 first",
                lacking.join(", ")
            )));
        }

        let unknown = Vec::from_iter(self.servers.iter().filter_map(|server| {
            Some(format!("{} ({})", server.described(), server.error.as_ref()?))
        }));
        if !unknown.is_empty() {
            return Err(Error::Unavailable(format!(
                "cannot raise the cluster level, because these servers cannot be checked: {}. Start them, or remove them \
                 from the cluster",
                unknown.join(", ")
            )));
        }
        Ok(())
    }
}

impl Admin {
    /// The highest level of the brokers that answer. Unlike [`Self::cluster_level`], it also works if servers are down.
    pub async fn highest_level(&self) -> Result<Option<Level>, Error> {
        let cluster = &self.cluster.with_timeout(QUERY_TIMEOUT);
        let info = match cluster.info().await {
            Err(error) if error.kind() == ErrorKind::Unreachable => return Ok(None),
            info => info?,
        };

        let mut calls = Vec::new();
        for group in info.broker_addr_table.values() {
            for address in group.broker_addrs.values() {
                calls.push(cluster.level_report(address));
            }
        }
        let reports = join_all(calls).await.into_iter();
        Ok(reports.filter_map(|report| report.ok()??.stored).max())
    }

    /// Asks every server for its levels.
    pub async fn cluster_level(&self) -> Result<ClusterLevel, Error> {
        let (groups, controllers, proxies) = tokio::join!(
            Box::pin(self.broker_groups()),
            Box::pin(self.controllers()),
            Box::pin(self.proxies())
        );
        let (cluster, info) = &self.for_query().await?;

        // The brokers may register with more nameservers than the caller knows.
        let (brokers, _) = settings::read(cluster, info.broker_addr_table.values().collect()).await;
        let mut nameservers = BTreeSet::new();
        for broker in &brokers {
            nameservers.extend(settings::addresses(&broker.values, "namesrvAddr"));
        }
        nameservers.extend(cluster.all_nameservers().await);

        let mut servers = Vec::new();
        for address in nameservers {
            servers.push(ServerLevel::new(ServerKind::Nameserver, "", &address));
        }
        for controller in controllers?.0 {
            servers.push(ServerLevel::new(ServerKind::Controller, "", &controller.address));
        }
        for group in groups? {
            for replica in group.replicas {
                let broker = ServerLevel::new(ServerKind::Broker, &group.name, &replica.address);
                servers.push(ServerLevel { is_master: replica.master, ..broker });
            }
        }
        let asked = servers.into_iter().map(|server| server.asked(cluster));
        let mut servers = join_all(Vec::from_iter(asked)).await;

        // Only masters know the proxies, and only a master can raise its group.
        let (proxies, missing) = proxies?;
        for MissingBroker { broker, error, .. } in missing {
            if !servers.iter().any(|it| it.name == broker && it.is_master && it.error.is_some()) {
                let group = ServerLevel::new(ServerKind::Broker, &broker, "");
                servers.push(ServerLevel { error: Some(error), ..group });
            }
        }
        for report in proxies {
            let address = report.urls.iter().chain(&report.addresses).next();
            let address = address.map_or("", |it| it.rsplit('/').next().unwrap_or_default());
            let proxy = ServerLevel::new(ServerKind::Proxy, &report.name, address);
            servers
                .push(ServerLevel { supported: Some(migration::level_of_proxy(&report)), ..proxy });
        }

        let level = servers.iter().filter_map(|server| server.level).min();
        Ok(ClusterLevel { level, newest: Level::NEWEST, servers })
    }

    /// Plans to raise the cluster to the newest level. Waits some seconds if a master has only just started.
    pub async fn plan_level_raise(&self) -> Result<LevelPlan, Error> {
        self.cluster.require_one_cluster(None).await?;
        let mut found = Box::pin(self.cluster_level()).await?;
        if found.level.is_none_or(|level| level < found.newest) {
            found.check_servers()?;
            let masters = found.servers.iter().filter(|it| it.is_master && it.level.is_some());
            let wait = masters.map(|it| it.proxies_known_in).min().unwrap_or_default();
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
                found = Box::pin(self.cluster_level()).await?;
            }
        }
        // A broker that does not answer may have a lower level than the others.
        found.check_servers()?;

        let no_broker = || Error::Invalid("the cluster has no broker of FerroMQ".to_owned());
        let from = found.level.ok_or_else(no_broker)?;
        let to = found.newest.max(from);
        let hazards = Vec::from_iter((from < to).then_some(Hazard::EndedRollback));
        let mut brokers = found.servers;
        brokers.retain(|server| server.level.is_some());
        Ok(LevelPlan { from, to, hazards, brokers, admin: self.clone() })
    }
}

/// A planned raise of the cluster level. It changes nothing if both levels are equal.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct LevelPlan {
    pub from: Level,
    pub to: Level,
    pub hazards: Vec<Hazard>,
    brokers: Vec<ServerLevel>,
    admin: Admin,
}

impl LevelPlan {
    /// Raises each master, and waits for the slaves. After a failure, a new plan completes the raise.
    pub async fn apply(self) -> Result<(), Error> {
        let cluster = &*self.admin.cluster;
        let request = serde_json::to_vec(&RaiseLevel { level: self.to }).unwrap_or_default();
        let is_below = |level: Option<Level>| level.is_some_and(|level| level < self.to);
        for master in self.brokers.iter().filter(|it| it.is_master && is_below(it.level)) {
            cluster.plain(&master.address, RequestCode::RaiseLevel, request.clone()).await?;
        }

        let began = remoting::clock::instant();
        for slave in self.brokers.iter().filter(|it| !it.is_master) {
            while is_below(cluster.level_report(&slave.address).await?.and_then(|it| it.stored)) {
                if began.elapsed() > SLAVES_WAIT_MAX {
                    return Err(Error::Unavailable(format!(
                        "the masters have cluster level {}, but {} does not; it gets the level when it replicates from \
                         a master of FerroMQ",
                        self.to,
                        slave.described()
                    )));
                }
                tokio::time::sleep(POLL_PERIOD).await;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raise_needs_the_support_of_every_server_except_those_of_rocketmq() {
        let check = |supported: Option<u32>, error: Option<&str>| {
            let server = ServerLevel {
                supported: supported.map(Level),
                error: error.map(str::to_owned),
                ..ServerLevel::new(ServerKind::Proxy, "edge", "h:8080")
            };
            let found =
                ClusterLevel { level: Some(Level(1)), newest: Level(2), servers: vec![server] };
            found.check_servers().map_err(|error| error.to_string())
        };
        assert_eq!(
            [check(Some(2), None), check(Some(3), None), check(None, None)],
            [const { Ok(()) }; 3]
        );
        assert!(check(Some(1), None).unwrap_err().contains("support it: the proxy edge (h:8080)"));
        assert!(check(None, Some("no answer")).unwrap_err().contains("edge (h:8080) (no answer)"));
    }
}
