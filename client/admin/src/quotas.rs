//! Reads and changes the quotas of the cluster, and checks planned topics against them.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::quota::{Change, Part, Quota, Report, Rules, Usage};
use protocol::json::{self, Dialect};
use protocol::level::{Feature, Level};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Master, Outcome, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::{MissingBroker, QUERY_TIMEOUT};
use crate::retention::ByteSize;

/// The limits of a quota. Rates are per second, and for the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct QuotaLimits {
    /// The messages that a user sends, that a topic or a team's topics get, or that are delivered to a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// The size of these messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<ByteSize>,
    /// The remoting connections of a user to each broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<u64>,
    /// The messages that are delivered to the groups of a team.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered_messages: Option<u64>,
    /// The size of these messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered_bytes: Option<ByteSize>,
    /// The size of a team's topics, with their retries, dead letters and delayed messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<ByteSize>,
    /// The queues of a team's topics on all broker groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<u64>,
}

/// The current values for the limits of a quota. They are 0 for a prefix of users, topics or groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuotaUsage {
    pub messages: u64,
    pub bytes: u64,
    pub delivered_messages: u64,
    pub delivered_bytes: u64,
    pub storage: u64,
    pub queues: u64,
}

/// A quota, with its use on the broker groups that answered.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuotaSummary {
    /// `Team:ROLE`, `User:NAME`, `Topic:NAME` or `Group:NAME`. A name that ends with `*` is a prefix.
    pub name: String,
    /// The quota comes from the key `quotas` of a broker.
    pub is_setting: bool,
    /// The names and prefixes of a team.
    pub names: Vec<String>,
    pub limits: QuotaLimits,
    pub usage: QuotaUsage,
}

/// A change of one quota.
#[derive(Debug, Clone)]
pub enum QuotaChange {
    Create(QuotaLimits),
    /// Creates the quota, or replaces all its limits.
    Save(QuotaLimits),
    /// Keeps the limits that are omitted, and removes those that are 0.
    Update(QuotaLimits),
    Delete,
}

/// A planned change of a quota.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct QuotaPlan {
    pub before: Option<QuotaLimits>,
    pub after: Option<QuotaLimits>,
    name: String,
    masters: Vec<Master>,
    cluster: Arc<Cluster>,
}

/// A topic with the number of queues that it is to have on a master.
pub(crate) type PlannedQueues<'a> = (&'a Master, &'a str, i32);

impl From<&Quota> for QuotaLimits {
    fn from(quota: &Quota) -> Self {
        Self {
            messages: quota.messages,
            bytes: quota.bytes.map(ByteSize),
            connections: quota.connections,
            delivered_messages: quota.delivered_messages,
            delivered_bytes: quota.delivered_bytes.map(ByteSize),
            storage: quota.storage.map(ByteSize),
            queues: quota.queues,
        }
    }
}

impl QuotaLimits {
    /// The quota in the brokers' form.
    pub fn named(&self, name: &str) -> Quota {
        Quota {
            name: name.to_owned(),
            messages: self.messages,
            bytes: self.bytes.map(|size| size.0),
            connections: self.connections,
            delivered_messages: self.delivered_messages,
            delivered_bytes: self.delivered_bytes.map(|size| size.0),
            storage: self.storage.map(|size| size.0),
            queues: self.queues,
        }
    }

    fn applied_to(&self, old: &Self) -> Self {
        let number = |new: Option<u64>, old: Option<u64>| new.or(old).filter(|it| *it > 0);
        let size = |new: Option<ByteSize>, old: Option<ByteSize>| new.or(old).filter(|it| it.0 > 0);
        Self {
            messages: number(self.messages, old.messages),
            bytes: size(self.bytes, old.bytes),
            connections: number(self.connections, old.connections),
            delivered_messages: number(self.delivered_messages, old.delivered_messages),
            delivered_bytes: size(self.delivered_bytes, old.delivered_bytes),
            storage: size(self.storage, old.storage),
            queues: number(self.queues, old.queues),
        }
    }

    /// The reason why this quota cannot be saved. `names_of` returns the names of a role.
    pub(crate) fn check(
        &self,
        name: &str,
        names_of: impl Fn(&str) -> Vec<String>,
    ) -> Result<(), String> {
        let quota = self.named(name);
        quota.check().map_err(|error| error.to_string())?;
        match quota.role().filter(|role| names_of(role).is_empty()) {
            Some(role) => Err(format!(
                "there is no role `{role}` with `names`; create it, or give the quota a prefix, as in Team:{role}*"
            )),
            None => Ok(()),
        }
    }
}

/// Adds up the reports of the masters, sorted by name.
pub(crate) fn summaries(reports: impl IntoIterator<Item = Vec<Usage>>) -> Vec<QuotaSummary> {
    let mut all = BTreeMap::new();
    for part in reports.into_iter().flatten() {
        let summary = all.entry(part.quota.name.clone()).or_insert_with(|| QuotaSummary {
            name: part.quota.name.clone(),
            is_setting: part.is_setting,
            names: part.names.clone(),
            limits: QuotaLimits::from(&part.quota),
            usage: QuotaUsage::default(),
        });

        let usage = &mut summary.usage;
        usage.messages += part.messages;
        usage.bytes += part.bytes;
        usage.delivered_messages += part.delivered_messages;
        usage.delivered_bytes += part.delivered_bytes;
        usage.storage += part.storage;
        usage.queues += part.queues;
    }
    all.into_values().collect()
}

impl Cluster {
    /// The quotas that the caller may see on a master. A broker of RocketMQ has none.
    pub(crate) async fn quotas(&self, address: &str) -> Result<Vec<Usage>, Error> {
        match self.plain(address, RequestCode::GetQuotas, Vec::new()).await {
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => Ok(Vec::new()),
            reply => Ok(body::<Report>(&reply?)?.quotas),
        }
    }

    /// Fails if a master cannot store quotas. One that does not answer decides when it gets the change.
    pub(crate) async fn require_quotas(&self, masters: &[Master], name: &str) -> Result<(), Error> {
        for master in masters {
            let Ok(report) = self.level_report(&master.address).await else { continue };
            let level = report.and_then(|report| report.stored).unwrap_or(Level::FIRST);
            level.require(Feature::ClusterRecords).map_err(|error| {
                Error::Invalid(format!("quota `{name}`: {error}; nothing was changed"))
            })?;
        }
        Ok(())
    }

    /// Saves a quota, or deletes it.
    pub(crate) async fn set_quota(
        &self,
        address: &str,
        name: &str,
        limits: Option<&QuotaLimits>,
    ) -> Result<(), Error> {
        let change = Change { name: name.to_owned(), quota: limits.map(|it| it.named(name)) };
        let text = json::write(&change, Dialect::Standard);
        self.plain(address, RequestCode::SetQuota, text).await.map(drop)
    }

    /// Like [`Self::check_queues`], with the stored quotas. If they cannot be read, the brokers decide alone.
    pub(crate) async fn check_stored_queues(
        &self,
        planned: &[PlannedQueues<'_>],
    ) -> Result<(), Error> {
        let Some((master, ..)) = planned.first() else { return Ok(()) };
        let cluster = self.with_timeout(QUERY_TIMEOUT);
        let stored = cluster.quotas(&master.address).await.unwrap_or_default();

        let names_of = |role: &str| {
            let team = stored.iter().find(|usage| usage.quota.role() == Some(role));
            team.map(|usage| usage.names.clone()).unwrap_or_default()
        };
        let rules = Rules::new(stored.iter().map(|usage| usage.quota.clone()), names_of);
        self.check_queues(&rules, planned).await
    }

    /// Refuses topics that exceed the queues of a team. Brokers would do so too, but only after some of them have
    /// made the change.
    pub(crate) async fn check_queues(
        &self,
        rules: &Rules,
        planned: &[PlannedQueues<'_>],
    ) -> Result<(), Error> {
        let mut teams = Vec::from_iter(rules.teams());
        teams.retain(|team| {
            team.quota.queues.is_some() && planned.iter().any(|it| team.part(it.1).is_some())
        });
        if teams.is_empty() {
            return Ok(());
        }

        let mut before = BTreeMap::new();
        for master in self.masters().await? {
            let Ok(configs) = self.topic_configs(&master.address).await else { return Ok(()) };
            for (topic, config) in configs.topic_config_table {
                let queues = config.read_queue_nums.max(config.write_queue_nums);
                before.insert((master.name.clone(), topic), queues);
            }
        }
        let mut after = before.clone();
        for (master, topic, queues) in planned {
            after.insert((master.name.clone(), (*topic).to_owned()), *queues);
        }

        for team in teams {
            let [used, wanted] = [&before, &after].map(|table| {
                let own = table.iter().filter(|(key, _)| team.part(&key.1) == Some(Part::Named));
                own.map(|(_, queues)| u64::from(queues.unsigned_abs())).sum::<u64>()
            });
            if wanted > used {
                team.check_queues(used, wanted - used)
                    .map_err(|error| Error::refusal(ReplyCode::QuotaExceeded, error.to_string()))?;
            }
        }
        Ok(())
    }
}

impl Admin {
    /// Lists the quotas with their usage. It fails only if no master answers.
    pub async fn quotas(&self) -> Result<(Vec<QuotaSummary>, Vec<MissingBroker>), Error> {
        let copies = self.read_masters(read_quotas).await?;
        copies.require_one(&self.cluster)?;
        Ok((summaries(copies.found.into_iter().map(|(_, quotas)| quotas)), copies.missing))
    }

    pub async fn plan_quota_change(
        &self,
        name: &str,
        change: QuotaChange,
    ) -> Result<QuotaPlan, Error> {
        self.cluster.require_one_cluster(None).await?;
        let copies = self.read_masters(read_quotas).await?;
        copies.require_one(&self.cluster)?;
        let (masters, reports): (Vec<Master>, Vec<Vec<Usage>>) = copies.found.into_iter().unzip();

        let known = Vec::from_iter(reports.iter().flatten().filter(|it| it.quota.name == name));
        let stored = known.iter().find(|usage| !usage.is_setting);
        let before = stored.map(|usage| QuotaLimits::from(&usage.quota));
        let after = match (change, &before) {
            (QuotaChange::Create(_), Some(_)) => {
                return Err(Error::AlreadyExists { kind: "quota", name: name.to_owned() });
            }
            (QuotaChange::Create(limits) | QuotaChange::Save(limits), _) => Some(limits),
            (QuotaChange::Update(limits), Some(old)) => Some(limits.applied_to(old)),
            (QuotaChange::Delete, Some(_)) => None,
            (_, None) if known.is_empty() => return Err(Error::no_such("quota", name)),
            (_, None) => {
                return Err(Error::Invalid(format!(
                    "the quota `{name}` comes from the broker key `quotas`; change that key, or create a quota with this name, which replaces it"
                )));
            }
        };

        self.cluster.require_quotas(&masters, name).await?;
        if let (Some(limits), Some(first)) = (&after, masters.first()) {
            let roles = self.cluster.roles(&first.address).await?;
            let names_of =
                |role: &str| roles.get(role).map_or_else(Vec::new, |it| it.names.clone());
            limits.check(name, names_of).map_err(Error::Invalid)?;
        }
        Ok(QuotaPlan {
            before,
            after,
            name: name.to_owned(),
            masters,
            cluster: self.cluster.clone(),
        })
    }
}

async fn read_quotas(cluster: Cluster, master: Master) -> Result<Vec<Usage>, Error> {
    cluster.quotas(&master.address).await
}

impl QuotaPlan {
    /// Changes every master that answered. The others get the change from them when they return.
    pub async fn apply(&self) -> Outcome {
        let mut outcome = Outcome::default();
        for Master { address, .. } in &self.masters {
            let result = self.cluster.set_quota(address, &self.name, self.after.as_ref()).await;
            outcome.record(address, result);
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(text: &str) -> QuotaLimits {
        toml::from_str(text).unwrap()
    }

    #[test]
    fn an_update_keeps_omitted_limits_and_removes_those_that_are_zero() {
        let old = limits("messages = 5\nstorage = '1GiB'\nqueues = 8");
        let update = limits("storage = 0\nbytes = 2048");
        assert_eq!(update.applied_to(&old), limits("messages = 5\nbytes = '2KiB'\nqueues = 8"));
    }

    #[test]
    fn the_quota_of_a_role_needs_its_names() {
        let names_of = |role: &str| Vec::from_iter((role == "ads").then(|| "ads-*".to_owned()));
        let check = |name| limits("queues = 1").check(name, names_of);
        assert_eq!([check("Team:ads"), check("Team:shop-*")], [Ok(()), Ok(())]);
        assert!(check("Team:shop").unwrap_err().contains("no role `shop` with `names`"));
    }
}
