//! The stored configuration of proxies, and the lists of retiring and retired groups in the record of each flow.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::ClusterInfo;
use protocol::internal::RULES_MARKER_TOPIC;
use protocol::name::{EVENT_RULES_TOPIC, GROUP_BYTES_MAX};
use protocol::perm;
use serde::Deserialize;
use serde_json::{Value, json};

use super::group::Group;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::scope::Scope;

#[derive(Debug, Default)]
pub(crate) struct Configuration {
    pub(crate) flows: Vec<Flow>,
    /// The record of each mirror, bus and archive.
    pub(crate) mirrors: BTreeMap<String, Value>,
    pub(crate) buses: BTreeMap<String, Value>,
    pub(crate) archives: BTreeMap<String, Value>,
    /// The record of each replay, by `BUS/NAME`.
    pub(super) replays: BTreeMap<String, Value>,
    /// The records of the copies that a switch has given to rules.
    pub(super) takeovers: BTreeMap<String, Value>,
    /// The group that stores the records, if they were read.
    pub(super) holder: Option<Group>,
    /// There are records, but their topic is being moved.
    pub(super) is_unreadable: bool,
    /// The number of records of each kind, such as `rule`.
    pub(super) counts: BTreeMap<String, usize>,
    /// `BUS` and `BUS%RULE` for each rule, as in the names of consumer groups. `None` if the records were not read.
    readers: Option<BTreeSet<String>>,
}

/// The record of one flow.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) name: String,
    pub(crate) identity: Identity,
    pub(crate) record: Value,
    holder: Group,
    offset: i64,
}

/// The fields of the runner's `Identity` that a retirement needs.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Identity {
    pub(crate) id: String,
    pub(crate) state_resets: u32,
    pub(super) homes: Vec<String>,
    pub(super) state_homes: Vec<String>,
    pub(super) retiring: Vec<String>,
    pub(super) retired: Vec<String>,
}

impl Configuration {
    /// The clusters of the same nameservers share one configuration, so it may be outside the scope.
    pub(crate) async fn read(cluster: &Cluster, info: &ClusterInfo) -> Result<Self, Error> {
        if cluster.scope.name().is_none() {
            return Self::read_at(cluster, info).await;
        }
        let all = cluster.with_scope(Scope::All);
        Box::pin(Self::read_at(&all, &all.info().await?)).await
    }

    async fn read_at(cluster: &Cluster, info: &ClusterInfo) -> Result<Self, Error> {
        let Some(route) = cluster.route_if_any(EVENT_RULES_TOPIC).await? else {
            if cluster.route_if_any(RULES_MARKER_TOPIC).await?.is_none() {
                return Ok(Self::default());
            }
            let broker = "that stores the rules".to_owned();
            let reason = "it is not registered".to_owned();
            return Err(Error::BrokerUnavailable { broker, reason });
        };
        let mut all = Self::default();
        let Some(queues) = route.queue_datas.iter().find(|it| perm::may_read(it.perm)) else {
            // An interrupted move has left the topic unreadable. The next step of the retirement completes it.
            return Ok(Self { is_unreadable: true, ..all });
        };
        let holder = Group::of(cluster, info, &queues.broker_name)?;
        let mut readers = BTreeSet::new();
        for (key, (offset, body)) in holder.values((EVENT_RULES_TOPIC, 0)).await? {
            let (kind, name) = key.split_once('/').unwrap_or((&key, ""));
            *all.counts.entry(kind.to_owned()).or_default() += 1;
            if let ("rule", Some((bus, rule))) = (kind, name.replace('.', "|").split_once('/')) {
                readers.extend([bus.to_owned(), format!("{bus}%{rule}")]);
            }
            if !matches!(kind, "flow" | "mirror" | "bus" | "archive" | "replay" | "takeover") {
                continue;
            }
            let malformed = |error| Error::unreadable(&holder.address, format!("{key}: {error}"));
            let record = serde_json::from_slice::<Value>(&body).map_err(malformed)?["value"].take();
            let records = match kind {
                _ if record.is_null() => continue,
                "mirror" => &mut all.mirrors,
                "bus" => &mut all.buses,
                "archive" => &mut all.archives,
                "replay" => &mut all.replays,
                "takeover" => &mut all.takeovers,
                _ => {
                    let identity = Identity::deserialize(&record["identity"]).map_err(malformed)?;
                    let name = name.to_owned();
                    let holder = holder.clone();
                    all.flows.push(Flow { name, identity, record, holder, offset });
                    continue;
                }
            };
            records.insert(name.to_owned(), record);
        }
        Ok(Self { readers: Some(readers), holder: Some(holder), ..all })
    }

    /// Whether a consumer group holds the offsets of rules that have been deleted.
    pub(super) fn is_abandoned(&self, group: &str) -> bool {
        // The longest names end with a hash, and `%%` marks retries and replays.
        let name = group.strip_prefix("EVENTBRIDGE%");
        let name = name.filter(|_| group.len() < GROUP_BYTES_MAX && !group.contains("%%"));
        let (Some(name), Some(readers)) = (name, &self.readers) else { return false };
        let without_target = name.match_indices('%').nth(1).map_or(name, |(at, _)| &name[..at]);
        !readers.contains(without_target)
    }

    /// Makes all flows use a broker group again. The new revision also releases the tasks that were stopped.
    pub(super) async fn forget(self, broker: &str) -> Result<(), Error> {
        for mut flow in self.flows.into_iter().filter(|it| it.is_leaving(broker)) {
            flow.identity.retiring.retain(|it| it != broker);
            flow.identity.retired.retain(|it| it != broker);
            flow.save().await?;
        }
        Ok(())
    }
}

impl Flow {
    pub(super) fn is_leaving(&self, broker: &str) -> bool {
        self.identity.retiring.iter().any(|it| it == broker)
    }

    pub(super) fn has_left(&self, broker: &str) -> bool {
        self.identity.retired.iter().any(|it| it == broker)
    }

    pub(super) fn revision(&self) -> i64 {
        self.record["revision"].as_i64().unwrap_or(0)
    }

    fn key(&self) -> String {
        format!("flow/{}", self.name)
    }

    /// Whether the stored record is still this one.
    pub(super) async fn is_current(&self) -> Result<bool, Error> {
        Ok(self
            .holder
            .get(EVENT_RULES_TOPIC, &self.key())
            .await?
            .is_some_and(|it| it.0 == self.offset))
    }

    /// Stores the identity with the next revision, which restarts the flow's tasks. Fails if the flow has changed.
    pub(super) async fn save(&mut self) -> Result<(), Error> {
        let Identity { homes, state_homes, retiring, retired, .. } = &self.identity;
        let lists = [
            ("homes", homes),
            ("stateHomes", state_homes),
            ("retiring", retiring),
            ("retired", retired),
        ];
        for (field, list) in lists {
            self.record["identity"][field] = json!(list);
        }
        self.record["revision"] = json!(self.revision() + 1);
        let key = self.key();
        let change = json!({"after": self.offset, "value": self.record}).to_string();
        let stored = self
            .holder
            .put(EVENT_RULES_TOPIC, Some(self.offset), &[(&key, change.as_bytes())])
            .await?;
        self.offset = stored.unwrap_or(self.offset);
        Ok(())
    }
}
