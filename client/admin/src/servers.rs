//! Lists clusters, nameservers and brokers; changes the settings of a broker; drains and resumes it.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use protocol::body::scaling::{GroupStatus, Phase};
use protocol::fields::Fields;
use protocol::header::route::{AddWritePermOfBroker, WipeWritePermOfBroker};
use protocol::header::stats::IN_GROUP_LOG;
use protocol::java_properties;
use protocol::request::RequestCode;
use serde::Serialize;

use crate::cluster::{Outcome, address_of};
use crate::error::{Error, ErrorKind, MissingBroker};
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::query::broker_at;
use crate::replicas::{BrokerGroupState, Replica};
use crate::scaling::group::Group;
use crate::scope::Scope;
use crate::settings::{Key, SettingEffect};

/// A cluster with its numbers of broker groups, brokers and masters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterSummary {
    pub name: String,
    pub groups: usize,
    pub brokers: usize,
    pub masters: usize,
}

/// A nameserver with the numbers of brokers and topics that it knows. A number is `None` if its request failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NameserverStatus {
    pub address: String,
    pub brokers: Option<usize>,
    pub topics: Option<usize>,
    pub error: Option<Error>,
}

/// A broker with its load. If it does not answer, `error` is set and the statistics are `None`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    pub name: String,
    /// `master` or `replica`.
    pub role: &'static str,
    pub address: String,
    /// `dead` if the broker does not answer. Otherwise its group is `ok`, `degraded`, `noMaster`, `drained`, `retiring` or `retired`.
    /// A group of which no broker is known has one row, which is `missing` and has no role or address.
    pub state: &'static str,
    /// Whether the broker is in the controller's in-sync set. It is absent without a controller.
    pub in_sync: Option<bool>,
    /// The bytes of the master's log that a replica lacks.
    pub behind_bytes: Option<i64>,
    /// What a master waits for before it confirms a send.
    pub sends_wait_for: Option<String>,
    pub version: Option<String>,
    pub in_per_second: Option<f64>,
    pub out_per_second: Option<f64>,
    /// The used share of the commit log's disk, from 0 to 1.
    pub disk_used: Option<f64>,
    pub cluster: String,
    /// -1 for a broker that is not registered with the nameserver.
    pub id: i64,
    pub error: Option<String>,
}

/// A `broker` argument is the name of a broker group or the address of one broker.
impl Admin {
    /// Lists the clusters that are registered with the nameservers.
    pub async fn clusters(&self) -> Result<Vec<ClusterSummary>, Error> {
        let info = self.cluster.info().await?;
        let clusters = info.cluster_addr_table.iter().map(|(name, names)| {
            let groups = names.iter().filter_map(|group| info.broker_addr_table.get(group));
            ClusterSummary {
                name: name.clone(),
                groups: names.len(),
                brokers: groups.clone().map(|it| it.broker_addrs.len()).sum(),
                masters: groups.filter(|it| it.broker_addrs.contains_key(&0)).count(),
            }
        });
        Ok(clusters.collect())
    }

    /// Queries each nameserver separately.
    pub async fn nameservers(&self) -> Vec<NameserverStatus> {
        let status = |address: String| async move {
            let one = self.cluster.only(&address);
            let (info, topics) = join(one.info(), one.topic_names()).await;
            let groups = info.as_ref().ok().map(|info| info.broker_addr_table.values());
            NameserverStatus {
                address,
                brokers: groups.map(|groups| groups.map(|it| it.broker_addrs.len()).sum()),
                topics: topics.as_ref().ok().map(|it| it.len()),
                error: info.and(topics).err(),
            }
        };
        join_all(self.cluster.all_nameservers().await.into_iter().map(status)).await
    }

    /// Lists all brokers, including replicas, and the members that only a controller or their master still knows.
    pub async fn brokers(&self) -> Result<Vec<BrokerStatus>, Error> {
        let groups = self.broker_groups().await?;
        let (cluster, info) = self.for_query().await?;
        let status =
            async |name: &str| Group::of(&cluster, &info, name).ok()?.status().await.ok()?;
        let statuses = join_all(Vec::from_iter(groups.iter().map(|it| status(&it.name)))).await;
        let mut all = Vec::new();
        for (group, status) in groups.into_iter().zip(statuses) {
            let state = match status.unwrap_or_default() {
                GroupStatus { phase: Phase::Retired, .. } => "retired",
                GroupStatus { retirement: Some(_), .. } => "retiring",
                _ if group.drained => "drained",
                _ if group.state == BrokerGroupState::NoMaster => "noMaster",
                _ if group.state == BrokerGroupState::Degraded => "degraded",
                _ => "ok",
            };
            let ids =
                info.broker_addr_table.get(&group.name).into_iter().flat_map(|it| &it.broker_addrs);
            let round = |number: Option<f64>| number.map(|it| (it * 100.0).round() / 100.0);
            let missing =
                info.broker_addr_table.get(&group.name).filter(|_| group.replicas.is_empty());
            all.extend(missing.map(|it| BrokerStatus {
                name: group.name.clone(),
                state: "missing",
                cluster: group.cluster.clone(),
                id: -1,
                error: Some(MissingBroker::without_master(it).error),
                ..BrokerStatus::default()
            }));
            all.extend(group.replicas.into_iter().map(|it| BrokerStatus {
                name: group.name.clone(),
                role: if it.master { "master" } else { "replica" },
                id: ids.clone().find(|(_, address)| **address == it.address).map_or(-1, |it| *it.0),
                address: it.address,
                state: if it.error.is_some() && !it.waiting { "dead" } else { state },
                in_sync: it.in_sync,
                behind_bytes: it.behind_bytes,
                sends_wait_for: it.sends_wait_for,
                version: it.version,
                in_per_second: round(it.in_per_second),
                out_per_second: round(it.out_per_second),
                disk_used: round(it.disk_used),
                cluster: group.cluster.clone(),
                error: it.error,
            }));
        }
        Ok(all)
    }

    /// The runtime statistics of a broker.
    pub async fn broker_stats(&self, broker: &str) -> Result<BTreeMap<String, String>, Error> {
        self.cluster.runtime(&self.broker_address(broker).await?).await
    }

    /// The settings of a broker.
    pub async fn broker_settings(&self, broker: &str) -> Result<BTreeMap<String, String>, Error> {
        self.cluster
            .settings(&self.broker_address(broker).await?, RequestCode::GetBrokerConfig)
            .await
    }

    /// Plans a change of one setting. The name of a broker group selects its replicas too, because each may become the
    /// master.
    pub async fn plan_broker_setting(
        &self,
        broker: &str,
        key: &str,
        value: &str,
    ) -> Result<SettingPlan, Error> {
        let address = self.broker_address(broker).await?;
        let group = self.cluster.info().await?.broker_addr_table.remove(broker);
        let mut hazards = Vec::new();
        // A user who may change the settings need not have the permission to read them.
        if Key::named(key).is_some_and(|it| it.effect == SettingEffect::None)
            && let Ok(all) = self.cluster.settings(&address, RequestCode::GetBrokerConfig).await
            && Key::of(&all, key).is_some()
        {
            hazards.push(Hazard::IgnoredSetting { key: key.to_owned() });
        }
        let name = group.as_ref().map(|it| it.broker_name.clone());
        let addresses =
            group.map_or_else(|| vec![address], |it| it.broker_addrs.into_values().collect());
        if key == "brokerPermission" {
            hazards.extend(self.rerouted_keys(broker, true).await);
        }
        Ok(SettingPlan {
            hazards,
            key: key.to_owned(),
            value: value.to_owned(),
            addresses,
            group: name,
            admin: self.clone(),
        })
    }

    /// Plans to drain a broker group (`writable` is false), so that producers stop sending to it, or to resume it.
    pub async fn plan_broker_writable(
        &self,
        broker: &str,
        writable: bool,
    ) -> Result<WritablePlan, Error> {
        // Nameservers identify the broker group by its name.
        let broker = if self.broker_address(broker).await? == broker {
            let master = self.cluster.masters().await?.into_iter().find(|it| it.address == broker);
            master.ok_or_else(|| Error::NotAMaster(broker.to_owned()))?.name
        } else {
            broker.to_owned()
        };
        let master = Group::of(&self.cluster, &self.cluster.info().await?, &broker)?;
        let status = master.status().await?;
        if writable && status.as_ref().is_some_and(|it| it.retirement.is_some()) {
            let reason = format!("{broker} is being retired; cancel the retirement to resume it");
            return Err(Error::Invalid(reason));
        }
        // A broker of RocketMQ has no status, and its FIFO topics are drained too.
        let drains_fifo = status.is_none();
        let mut hazards = Vec::from_iter(self.rerouted_keys(&broker, drains_fifo).await);
        if !writable {
            let topics = self.topics().await.unwrap_or_default().into_iter();
            let topics = topics.filter(|it| drains_fifo || it.kind != "fifo");
            let topics = topics.filter(|it| !protocol::internal::is_of_proxies(&it.name));
            let only_here = topics.filter(|it| it.brokers == [broker.as_str()]).map(|it| it.name);
            let stopped = |topics| Hazard::StoppedSends { broker: broker.clone(), topics };
            hazards.extend(Hazard::if_any(only_here, stopped));
        }
        Ok(WritablePlan { broker, writable, hazards, master, status })
    }

    async fn broker_address(&self, broker: &str) -> Result<String, Error> {
        if broker.contains(':') {
            // A broker that no nameserver lists can still be reached by its address.
            if let Some(name) = self.cluster.scope.name()
                && let Ok(all) = self.cluster.with_scope(Scope::All).info().await
                && let Some(group) = broker_at(&all, broker).filter(|it| it.cluster != name)
            {
                let other = &group.cluster;
                let text =
                    format!("the broker {broker} is in the cluster `{other}`, not in `{name}`");
                return Err(Error::NotFound(text));
            }
            return Ok(broker.to_owned());
        }
        let groups = self.cluster.info().await?.broker_addr_table;
        groups.get(broker).and_then(address_of).map(str::to_owned).ok_or_else(|| {
            let known = groups.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            Error::NotFound(format!("the broker `{broker}` does not exist; known brokers: {known}"))
        })
    }
}

/// A planned change of one broker setting.
#[derive(Debug, Serialize)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct SettingPlan {
    pub key: String,
    pub value: String,
    /// The master comes first.
    pub addresses: Vec<String>,
    pub hazards: Vec<Hazard>,
    /// The name of the broker group, unless the plan is for one address.
    #[serde(skip)]
    group: Option<String>,
    #[serde(skip)]
    admin: Admin,
}

impl SettingPlan {
    /// Lets each broker validate the change without making it. A RocketMQ broker accepts any change here.
    pub async fn validate(&self) -> Result<(), Error> {
        for address in &self.addresses {
            self.admin
                .cluster
                .set(address, RequestCode::GetBrokerConfig, &self.key, &self.value)
                .await?;
        }
        Ok(())
    }

    /// Sends the change to each broker. A replica that misses it is an error, unless the group's log has the change.
    pub async fn apply(self) -> Outcome {
        let text = java_properties::write([(self.key.as_str(), self.value.as_str())]);
        let mut outcome = Outcome::default();
        let mut is_in_log = false;
        for address in &self.addresses {
            let code = RequestCode::UpdateBrokerConfig;
            // A replica then applies the change at once, without asking its master again.
            let mut fields = Fields::default();
            if is_in_log {
                fields = fields.with(IN_GROUP_LOG, "true");
            }
            let body = text.clone().into_bytes();
            let reply = self.admin.cluster.with_fields(address, code, fields, body).await;
            if is_in_log && reply.as_ref().is_err_and(|it| it.kind() == ErrorKind::Unreachable) {
                continue;
            }
            let Some(reply) = outcome.record(address, reply) else { return outcome };
            is_in_log |= reply.fields.get(IN_GROUP_LOG).is_some();
        }

        // This key is how an operator removes an absent slave.
        let may_be_missed = is_in_log || self.key == "slaveAbsenceTimeoutMillis";
        if let Some(group) = self.group.as_ref().filter(|_| !may_be_missed) {
            // A user who may change the settings need not have the permission to list the replicas.
            let groups = Box::pin(self.admin.broker_groups()).await.unwrap_or_default();
            let replicas =
                groups.into_iter().filter(|it| it.name == *group).flat_map(|it| it.replicas);
            for Replica { address, .. } in replicas.filter(|it| it.error.is_some()) {
                outcome.errors.push(Error::Unavailable(format!(
                    "the replica {address} of {group} is absent and keeps its old `{}`; repeat the change when it is back",
                    self.key
                )));
            }
        }
        outcome
    }
}

/// A plan to drain or resume a broker group.
#[derive(Debug, Serialize)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct WritablePlan {
    /// The name of the broker group.
    pub broker: String,
    pub writable: bool,
    pub hazards: Vec<Hazard>,
    #[serde(skip)]
    master: Group,
    /// `None` if the master cannot store a drain.
    #[serde(skip)]
    status: Option<GroupStatus>,
}

impl WritablePlan {
    /// Changes the routes on every nameserver, even if some fail, and stores the change in the group's log. Also returns
    /// the number of affected topics.
    pub async fn apply(self) -> (Outcome, i32) {
        let master = &self.master;
        let broker_name = self.broker.clone();
        let (mut outcome, topics) = if self.writable {
            let (outcome, reply) =
                master.cluster.broadcast(&AddWritePermOfBroker { broker_name }).await;
            (outcome, reply.map_or(0, |it| it.add_topic_count))
        } else {
            let (outcome, reply) =
                master.cluster.broadcast(&WipeWritePermOfBroker { broker_name }).await;
            (outcome, reply.map_or(0, |it| it.wipe_topic_count))
        };
        match self.status {
            // The master then registers the real permissions, which corrects those of read-only topics.
            Some(status) => {
                let phase =
                    if self.writable { Phase::Open } else { status.phase.max(Phase::Drained) };
                outcome.record(
                    &master.address,
                    master.set_status(GroupStatus { phase, ..status }).await,
                );
            }
            None if self.writable => {}
            None => outcome.warnings.push(format!(
                "{} runs RocketMQ, so a failover or a restart ends the drain; set its \
                 brokerPermission to 4 to keep it",
                self.broker
            )),
        }
        (outcome, topics)
    }
}
