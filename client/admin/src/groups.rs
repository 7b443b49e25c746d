//! Lists, shows, creates, changes and deletes consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use protocol::attributes::{self, KAFKA_NAME};
use protocol::body::SubscriptionGroupConfig;
use protocol::broadcast;
use protocol::header::group::DeleteSubscriptionGroup;
use protocol::kafka::group_settings::CONSUMER_HEARTBEAT_MS;
use protocol::lanes::{self, Lanes};
use protocol::name;
use protocol::naming::Name;
use protocol::reply::ReplyCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::absent::Object;
use crate::cluster::{Master, Outcome};
use crate::delivery::{GroupDelivery, Lane, Model, Span};
use crate::error::Error;
use crate::figures::GroupState;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::kafka_transactions::Change;
use crate::query::{backlog, known_time, last_consumed};
use crate::update::{attribute_edits, put_group};
use crate::{names, validate};

/// The allowed number of retries of a group.
pub const RETRIES: RangeInclusive<i64> = 0..=10_000;

/// A group in the list of all groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupSummary {
    pub name: String,
    /// The Kafka name, if it differs from the stored name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_name: Option<String>,
    /// The number of messages that the group has yet to consume, including retries.
    pub lag: i64,
    pub last_consumed_ms: Option<i64>,
    /// The topics that the group consumes, without retry topics.
    pub topics: BTreeSet<String>,
}

/// The settings of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupSettings {
    pub name: String,
    pub enabled: bool,
    pub ordered: bool,
    pub retries: i32,
    pub model: Model,
    /// The time for which an absent instance of a broadcasting group keeps its position.
    pub instance_expiry: Span,
    pub lanes: Vec<Lane>,
    /// Whether remoting clients may broadcast by themselves, with offsets in their own files.
    pub allow_remoting_broadcast: bool,
    pub retry_queues: i32,
    pub timeout_minutes: i32,
    pub attributes: BTreeMap<String, String>,
}

impl From<SubscriptionGroupConfig> for GroupSettings {
    fn from(mut config: SubscriptionGroupConfig) -> Self {
        let GroupDelivery { model, instance_expiry, lanes } = GroupDelivery::of(&config.attributes);
        config.attributes.retain(|name, _| !GroupDelivery::KEYS.contains(&name.as_str()));
        Self {
            name: config.group_name,
            enabled: config.consume_enable,
            ordered: config.consume_message_orderly,
            retries: config.retry_max_times,
            model: model.unwrap_or(Model::Clustering),
            instance_expiry: instance_expiry.unwrap_or(Span(broadcast::EXPIRY_MS_DEFAULT)),
            lanes: lanes.unwrap_or_default(),
            allow_remoting_broadcast: config.consume_broadcast_enable,
            retry_queues: config.retry_queue_nums,
            timeout_minutes: config.consume_timeout_minute,
            attributes: config.attributes,
        }
    }
}

/// A consumer that is connected to a broker or proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Member {
    pub client: String,
    pub address: String,
    pub language: String,
    pub version: String,
    pub user: Option<String>,
    /// The member's lane, if the group has lanes.
    pub lane: Option<String>,
    /// The member's own subscriptions, each as `topic:expression`.
    pub subscriptions: Vec<String>,
    /// The assignment of a Kafka member, each partition as `topic:number`.
    pub partitions: Vec<String>,
}

/// The settings of a group to create or change. `None` keeps the current value, or selects the default for a new group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupSpec {
    /// The stored name or the Kafka name. A group that is created under its Kafka name is shown under that name.
    pub name: String,
    pub retries: Option<i32>,
    pub ordered: Option<bool>,
    pub enabled: Option<bool>,
    pub delivery: GroupDelivery,
    /// The attributes to set. An empty value removes the attribute.
    pub attributes: Vec<(String, String)>,
}

impl Admin {
    /// Lists the consumer groups, except system groups, sorted by name.
    pub async fn groups(&self) -> Result<Vec<GroupSummary>, Error> {
        let mut groups = self.all_groups().await?;
        groups.retain(|it| !name::is_system_group(&it.name));
        Ok(groups)
    }

    /// Like [`Self::groups`], but includes system groups.
    pub async fn all_groups(&self) -> Result<Vec<GroupSummary>, Error> {
        let mut groups = BTreeMap::<String, GroupSummary>::new();
        for Master { address, .. } in self.cluster.masters().await? {
            for name in
                self.cluster.group_configs(&address).await?.subscription_group_table.into_keys()
            {
                groups.entry(name).or_default();
            }
            let all = self.cluster.all_consume_stats(&address, false).await?;
            for (name, stats) in all.consume_stats_list.into_iter().flatten() {
                let group = groups.entry(name).or_default();
                for (queue, offsets) in stats.into_iter().flat_map(|it| it.offset_table) {
                    group.lag += backlog(&offsets);
                    group.last_consumed_ms =
                        group.last_consumed_ms.max(known_time(last_consumed(&offsets)));
                    if !queue.topic.starts_with(name::RETRY_PREFIX) {
                        group.topics.insert(queue.topic);
                    }
                }
            }
        }

        let mut kafka_names = BTreeMap::new();
        if groups.keys().any(|name| names::candidates(name).next().is_some()) {
            kafka_names = self.cluster.kafka_group_names().await;
        }
        let named =
            |(name, group)| GroupSummary { kafka_name: kafka_names.remove(&name), name, ..group };
        Ok(groups.into_iter().map(named).collect())
    }

    /// The settings of a group, from the first master that has it.
    pub async fn group(&self, group: &str) -> Result<GroupSettings, Error> {
        self.existing_group(group).await.map(GroupSettings::from)
    }

    /// The connected members of a group, including the gRPC consumers that proxies have reported to the broker.
    pub async fn group_members(&self, group: &str) -> Result<Vec<Member>, Error> {
        let connection = match self.cluster.consumer_connection(group, None).await {
            // A group may have no retry topic until its first member connects.
            Err(error)
                if error.is(ReplyCode::ConsumerNotOnline) || error.is(ReplyCode::TopicNotExist) =>
            {
                return self.existing_group(group).await.map(|_| Vec::new());
            }
            result => result?,
        };
        let config = self.find_group(group).await.ok().flatten();
        let lanes = config.and_then(|config| Lanes::of(&config.attributes));
        let members = connection.connection_set.iter().map(|it| {
            let own = connection.subscriptions_of(it).into_iter();
            let subscriptions = own.map(|it| format!("{}:{}", it.topic, it.expression)).collect();
            let (language, version) = it.software();
            let assigned = it.kafka_partitions.iter().flatten();
            let partitions = assigned
                .flat_map(|(topic, all)| all.iter().map(move |it| format!("{topic}:{it}")))
                .collect();
            Member {
                client: it.client_id.clone(),
                address: it.client_addr.clone(),
                language,
                version,
                user: it.user.clone(),
                lane: lane_of(lanes.as_ref(), it),
                subscriptions,
                partitions,
            }
        });
        Ok(members.collect())
    }

    /// Plans the creation of a consumer group on all masters.
    pub async fn plan_create_group(&self, spec: &GroupSpec) -> Result<GroupPlan, Error> {
        let name = check(spec)?;
        let hazards = self.group_hazards(name.stored()).await?;
        if self.find_group(name.stored()).await?.is_some() {
            return Err(Error::AlreadyExists { kind: "group", name: name.to_string() });
        }

        let mut spec = spec.clone();
        spec.attributes.extend(names::group_attribute(&name).map(|text| (KAFKA_NAME.into(), text)));
        let config =
            SubscriptionGroupConfig { group_name: name.into_stored(), ..Default::default() };
        self.plan_group(&spec, config, hazards).await
    }

    /// Plans a change of a group on all masters.
    pub async fn plan_update_group(&self, spec: &GroupSpec) -> Result<GroupPlan, Error> {
        let name = check(spec)?;
        let hazards = self.group_hazards(name.stored()).await?;
        self.plan_group(spec, self.existing_group(name.stored()).await?, hazards).await
    }

    /// Plans the deletion of a group with its offsets. A share group must have no members, because
    /// their open sessions would create it again with RocketMQ's number of retries.
    pub async fn plan_delete_group(&self, group: &str) -> Result<GroupDeletion, Error> {
        let mut hazards = self.group_hazards(group).await?;
        self.existing_group(group).await?;
        let connected = self.cluster.consumer_connection(group, None).await.unwrap_or_default();
        if connected.has_kafka_members() && !connected.has_partition_owners() {
            let remark = format!("the share group {group} has members; stop them first");
            return Err(Error::refusal(ReplyCode::IllegalOperation, remark));
        }

        let members = connected.connection_set.len();
        let progress = self.cluster.progress(group, None).await.unwrap_or_default();
        let lag = progress.offset_table.values().map(backlog).sum();
        let info = self.cluster.known_info().await?;
        hazards.extend(Object::Group(group).revival(&self.cluster, &info).await);
        hazards.extend(Change::Offsets(&[group], None).hazard(&self.cluster).await);
        Ok(GroupDeletion { group: group.to_owned(), members, lag, hazards, admin: self.clone() })
    }

    pub(crate) async fn group_hazards(&self, group: &str) -> Result<Vec<Hazard>, Error> {
        self.cluster.require_one_cluster(None).await?;
        let info = self.cluster.known_info().await?;
        let absent = Object::Group(group).absent_masters(&self.cluster, &info, None).await?;
        Ok(Hazard::of_group(group).into_iter().chain(absent).collect())
    }

    async fn plan_group(
        &self,
        spec: &GroupSpec,
        mut config: SubscriptionGroupConfig,
        mut hazards: Vec<Hazard>,
    ) -> Result<GroupPlan, Error> {
        let mut notice_time = Duration::ZERO;
        if config.consume_enable && spec.enabled == Some(false) {
            let members = self.cluster.consumer_connection(&config.group_name, None).await;
            if members.is_ok_and(|members| members.has_partition_owners()) {
                notice_time = time_to_notice_pause(&config);
            }
        }

        let old = std::mem::take(&mut config.attributes);
        config.attributes = spec.delivery.edits(&old);
        config.attributes.extend(attribute_edits(&spec.attributes));
        let mut delivery =
            attributes::alter(&attributes::GROUP, Some(&old), &config.attributes).ok();
        if let Some(new) = &mut delivery {
            hazards.extend(Box::pin(self.delivery_hazards(&config.group_name, &old, new)).await);
            new.retain(|name, _| GroupDelivery::KEYS.contains(&name.as_str()));
        }
        config.retry_max_times = spec.retries.unwrap_or(config.retry_max_times);
        config.consume_message_orderly = spec.ordered.unwrap_or(config.consume_message_orderly);
        config.consume_enable = spec.enabled.unwrap_or(config.consume_enable);
        let masters = self.cluster.masters().await?;
        Ok(GroupPlan { config, masters, hazards, delivery, notice_time, admin: self.clone() })
    }

    /// The hazards of changing the attributes of a group from `old` to `new`.
    pub(crate) async fn delivery_hazards(
        &self,
        group: &str,
        old: &BTreeMap<String, String>,
        new: &BTreeMap<String, String>,
    ) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        if broadcast::is_on(new) && !broadcast::is_on(old) {
            let progress = self.cluster.progress(group, None).await.unwrap_or_default();
            let count = progress.offset_table.values().map(backlog).sum();
            hazards.extend(
                (count > 0).then(|| Hazard::SkippedBacklog { group: group.to_owned(), count }),
            );
        }
        if attributes::directs_messages(new)
            && !attributes::directs_messages(old)
            && let Ok(detail) = Box::pin(self.group_detail(group)).await
            && detail.row.lag.state != GroupState::Broadcasting
        {
            let refused = detail
                .member_list
                .into_iter()
                .filter(|it| it.queues.is_some() || it.language == "KAFKA");
            let clients = refused.map(|member| member.client);
            hazards.extend(Hazard::if_any(clients, |clients| Hazard::RefusedConsumers { clients }));
        }
        hazards
    }

    /// Plans to add or replace the lane with this name, or to delete it if `lane` is `None`.
    pub async fn plan_change_lane(
        &self,
        group: &str,
        name: &str,
        lane: Option<Lane>,
    ) -> Result<GroupPlan, Error> {
        let mut all = self.group(group).await?.lanes;
        match (all.iter().position(|other| other.name == name), lane) {
            (Some(at), Some(lane)) => all[at] = lane,
            (None, Some(lane)) => all.push(lane),
            (Some(at), None) => drop(all.remove(at)),
            (None, None) => {
                return Err(Error::NotFound(format!("the group `{group}` has no lane `{name}`")));
            }
        }
        let delivery = GroupDelivery { lanes: Some(all), ..GroupDelivery::default() };
        self.plan_update_group(&GroupSpec {
            name: group.to_owned(),
            delivery,
            ..GroupSpec::default()
        })
        .await
    }

    async fn existing_group(&self, group: &str) -> Result<SubscriptionGroupConfig, Error> {
        if let Some(config) = self.find_group(group).await? {
            return Ok(config);
        }
        Err(match self.cluster.outage().await? {
            Some(reason) => {
                Error::Unavailable(format!("cannot look up the group `{group}`: {reason}"))
            }
            None => Error::no_such("group", group),
        })
    }

    async fn find_group(&self, group: &str) -> Result<Option<SubscriptionGroupConfig>, Error> {
        for master in self.cluster.masters().await? {
            if let Some(config) = self.cluster.group_if_any(&master.address, group).await? {
                return Ok(Some(config));
            }
        }
        Ok(None)
    }
}

/// Kafka's Fetch names no group, so a member stops only when its next heartbeat takes its partitions.
fn time_to_notice_pause(config: &SubscriptionGroupConfig) -> Duration {
    const INTERVAL_MS_DEFAULT: u64 = 5000;
    const INTERVAL_MS_MAX: u64 = 15_000;
    const MARGIN_MS: u64 = 1000;
    let interval_ms = config.attributes.get(CONSUMER_HEARTBEAT_MS).and_then(|ms| ms.parse().ok());
    let interval_ms: u64 = interval_ms.unwrap_or(0);
    Duration::from_millis(interval_ms.clamp(INTERVAL_MS_DEFAULT, INTERVAL_MS_MAX) + MARGIN_MS)
}

fn check(spec: &GroupSpec) -> Result<Name, Error> {
    let name = Name::group(&spec.name)?;
    Error::check_range("retries", spec.retries, RETRIES)?;
    let all = spec.delivery.lanes.iter().flatten().cloned().map(lanes::Lane::from);
    Lanes::new(all.collect()).map_err(Error::Invalid)?;
    Ok(name)
}

pub(crate) fn lane_of(
    lanes: Option<&Lanes>,
    member: &protocol::body::Connection,
) -> Option<String> {
    let user = member.user.as_deref().unwrap_or_default();
    lanes.map(|lanes| lanes.name(lanes.of_consumer(&member.client_id, user)).to_owned())
}

/// A planned creation or change of a group.
#[derive(Debug, Serialize)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct GroupPlan {
    pub config: SubscriptionGroupConfig,
    pub masters: Vec<Master>,
    pub hazards: Vec<Hazard>,
    /// The delivery settings that each master is to have. It is `None` if the edits are invalid.
    #[serde(skip)]
    delivery: Option<BTreeMap<String, String>>,
    /// The time until the Kafka members of a group that is paused have stopped fetching.
    #[serde(skip)]
    notice_time: Duration,
    #[serde(skip)]
    admin: Admin,
}

impl GroupPlan {
    /// The request for one master, which may lack the group or have other delivery settings.
    fn request(&self, old: Option<&SubscriptionGroupConfig>) -> SubscriptionGroupConfig {
        let mut config = self.config.clone();
        if let Some(wanted) = &self.delivery {
            let mut stored = old.map(|old| old.attributes.clone()).unwrap_or_default();
            stored.retain(|name, _| GroupDelivery::KEYS.contains(&name.as_str()));
            config.attributes.retain(|edit, _| !GroupDelivery::KEYS.contains(&&edit[1..]));
            config.attributes.extend(crate::retention::difference(&stored, wanted));
        }
        config
    }

    /// Fails where a master would refuse the change. A dry run calls this instead of [`Self::apply`].
    pub async fn validate(&self) -> Result<(), Error> {
        for Master { address, .. } in &self.masters {
            let old = self.admin.cluster.group_if_any(address, &self.config.group_name).await?;
            validate::group(&self.request(old.as_ref()), old.as_ref().map(|it| &it.attributes))
                .map_err(validate::refusal)?;
        }
        Ok(())
    }

    /// Sends the change to each master, and stops at the first error.
    pub async fn apply(self) -> Outcome {
        let mut outcome = Outcome::default();
        for Master { address, .. } in &self.masters {
            let result =
                match self.admin.cluster.group_if_any(address, &self.config.group_name).await {
                    Ok(old) => {
                        put_group(&self.admin.cluster, address, &self.request(old.as_ref())).await
                    }
                    Err(error) => Err(error),
                };
            let Some(()) = outcome.record(address, result) else { return outcome };
        }
        if !self.notice_time.is_zero() {
            tokio::time::sleep(self.notice_time).await;
        }
        outcome
    }
}

/// A planned deletion of a group.
#[derive(Debug, Serialize)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct GroupDeletion {
    pub group: String,
    /// The number of connected members.
    pub members: usize,
    /// The number of messages that the group has not consumed.
    pub lag: i64,
    pub hazards: Vec<Hazard>,
    #[serde(skip)]
    admin: Admin,
}

impl GroupDeletion {
    /// Deletes the group on each master, and stops at the first error.
    pub async fn apply(self) -> Outcome {
        let cluster = &self.admin.cluster;
        let mut outcome = Outcome::default();
        let request = DeleteSubscriptionGroup { group_name: self.group, clean_offset: true };
        let masters = cluster.masters().await.map_err(|error| outcome.errors.push(error));
        for Master { address, .. } in &masters.unwrap_or_default() {
            let Some(_) = outcome.record(address, cluster.ask(address, &request).await) else {
                break;
            };
        }
        outcome
    }
}
