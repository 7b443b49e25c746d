//! Gives a broker group the topics, consumer groups and users that other groups have. It changes nothing that exists.

use std::collections::{BTreeMap, BTreeSet};

use auth::role::{Replacement, Role};
use protocol::body::mirrors::Registration;
use protocol::body::scaling::{FirstOffsets, ScalingChange};
use protocol::body::{
    ClusterInfo, MessageRequestModeFile, SetMessageRequestModeRequestBody, SubscriptionGroupConfig,
    TopicConfig,
};
use protocol::header::group::UpdateGroupForbidden;
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use protocol::{flows, name};

use super::Progress;
use super::group::Group;
use crate::access::{Acl, User};
use crate::batch::Writer;
use crate::cluster::{Master, body};
use crate::error::Error;
use crate::mirrors::{self, NO_TOPIC};
use crate::query::is_internal;
use crate::setup::{self, Kind, Setup};
use crate::text::counted;

/// The most offsets in one request.
const OFFSETS_MAX: usize = 20_000;

/// The configuration that the target lacks.
#[derive(Debug, Default)]
pub(super) struct Spread {
    pub(super) topics: BTreeMap<String, TopicConfig>,
    pub(super) groups: BTreeMap<String, SubscriptionGroupConfig>,
    pub(super) users: BTreeMap<String, User>,
    acls: BTreeMap<String, Acl>,
    pub(super) roles: BTreeMap<String, Role>,
    /// The topics that each of `groups` may not read.
    forbidden: Vec<(String, String)>,
    /// The topics that cannot be on several groups in the ordinary way.
    pub(super) compacted: BTreeMap<String, TopicConfig>,
    pub(super) static_topics: BTreeSet<String>,
    pub(super) warnings: Vec<String>,
}

impl Spread {
    /// If the sources differ, the first one decides.
    pub(super) async fn plan(
        info: &ClusterInfo,
        from: &[Group],
        to: &Group,
    ) -> Result<Self, Error> {
        let cluster = &to.cluster;
        let mut it = Self::default();
        let has_topics = to.topics().await?.topic_config_table;
        let has_groups = cluster.group_configs(&to.address).await?.subscription_group_table;
        for source in from {
            let all = source.topics().await?;
            it.static_topics.extend(all.topic_queue_mapping_detail_map.into_keys());
            for (topic, config) in all.topic_config_table {
                // Mirrors and archives create their own topics on the brokers that need them.
                if mirrors::has_state(&topic) || protocol::archives::is_of_archives(&topic) {
                    continue;
                }
                // Proxies read the rules from one broker, even if that broker could not compact their topic.
                if config.is_compacted() || topic == name::EVENT_RULES_TOPIC {
                    // The state of Kafka producers belongs to the queues of its own group.
                    if !flows::is_of_flows(&topic)
                        && !topic.starts_with(protocol::kafka::PRODUCERS_PREFIX)
                        && !topic.starts_with(protocol::kafka::STAGED_PREFIX)
                    {
                        it.compacted.insert(topic, config);
                    }
                } else if !has_topics.contains_key(&topic)
                    && (is_of_group(&topic) || !is_internal(info, &topic))
                    && !it.static_topics.contains(&topic)
                {
                    it.topics.entry(topic).or_insert(config);
                }
            }
            let mut groups = cluster.user_groups(&source.address).await?;
            for (group, config) in groups.subscription_group_table {
                if !has_groups.contains_key(&group) && !it.groups.contains_key(&group) {
                    let topics = groups.forbidden_table.remove(&group).unwrap_or_default();
                    let topics = topics.into_iter().filter(|(_, bits)| *bits != 0);
                    it.forbidden.extend(topics.map(|(topic, _)| (group.clone(), topic)));
                    it.groups.insert(group, config);
                }
            }
        }
        if let Err(error) = it.plan_users(from, to).await {
            let settings = cluster.settings(&to.address, RequestCode::GetBrokerConfig).await?;
            if settings.get("authenticationEnabled").is_some_and(|it| it == "true") {
                return Err(error);
            }
            if !it.users.is_empty() {
                it.warnings.push(format!("users are not copied: {error}"));
            }
            (it.users, it.acls) = Default::default();
        }
        Ok(it)
    }

    async fn plan_users(&mut self, from: &[Group], to: &Group) -> Result<(), Error> {
        let cluster = &to.cluster;
        let master = |it: &Group| Master { name: it.name.clone(), address: it.address.clone() };
        let masters = Vec::from_iter(from.iter().chain([to]).map(master));
        if Box::pin(cluster.shares_records(&masters)).await {
            return Ok(());
        }

        let users = cluster.users(&to.address, None).await?;
        let users: BTreeSet<_> = users.into_iter().map(|it| it.username).collect();
        let acls = cluster.acls(&to.address, None, None).await?;
        let subjects: BTreeSet<_> = acls.into_iter().map(|it| it.subject).collect();
        let roles = cluster.roles(&to.address).await?;
        for source in from {
            for (name, role) in cluster.roles(&source.address).await? {
                if !roles.contains_key(&name) {
                    self.roles.entry(name).or_insert(role);
                }
            }
            for user in cluster.users(&source.address, None).await? {
                if !users.contains(&user.username) {
                    self.users.entry(user.username.clone()).or_insert(user);
                }
            }
            for acl in cluster.acls(&source.address, None, None).await? {
                if !subjects.contains(&acl.subject) && !acl.policies.is_empty() {
                    self.acls.entry(acl.subject.clone()).or_insert(acl);
                }
            }
        }
        let Some(user) = self.users.values().find(|it| it.password.is_none()) else {
            return Ok(());
        };
        Err(Error::Invalid(format!(
            "{} lacks the user `{}`, and brokers give passwords only to the cluster credentials; sign this command \
             with the key and secret of innerClientAuthenticationCredentials",
            to.name, user.username
        )))
    }

    /// The topics come last, because clients use the target as soon as it has them.
    pub(super) async fn apply(
        &self,
        from: &[Group],
        to: &Group,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let cluster = &to.cluster;
        let address = &to.address;
        progress("copying users and consumer groups");
        copy_registrations(from, to).await?;
        for (name, role) in self.roles.clone() {
            cluster
                .replace_role(address, &Replacement { name, before: None, after: Some(role) })
                .await?;
        }
        for user in self.users.values() {
            cluster.put_user(address, user, true).await?;
        }
        for acl in self.acls.values() {
            cluster.put_acl(address, acl, true).await?;
        }
        let setup = Setup {
            topics: self.topics.iter().map(|(name, it)| (name.clone(), it.into())).collect(),
            groups: self
                .groups
                .iter()
                .map(|(name, it)| (name.clone(), setup::Group::from(it)))
                .collect(),
            ..Setup::default()
        };
        if !self.groups.is_empty() {
            let names: Vec<&str> = self.groups.keys().map(String::as_str).collect();
            Writer::new(cluster, address, Kind::Group, &setup, &|_| ())
                .await?
                .put_groups(&names)
                .await?;
        }
        for (group, topic) in self.forbidden.iter().cloned() {
            cluster
                .ask(address, &UpdateGroupForbidden { group, topic, readable: Some(false) })
                .await?;
        }
        if !self.topics.is_empty() {
            progress("setting the first offsets of consumer groups");
            self.set_first_offsets(from, to).await?;
            progress(&format!("creating {} on {}", counted(self.topics.len(), "topic"), to.name));
            let names: Vec<&str> = self.topics.keys().map(String::as_str).collect();
            let writer = Writer::new(cluster, address, Kind::Topic, &setup, &|_| ()).await?;
            let edits = |name: &str| crate::update::additions(&self.topics[name].attributes);
            writer.put_topics(&names, &Setup::default(), &edits, true).await?;
        }
        copy_request_modes(from, to).await
    }

    /// A consumer without an offset may start at the end of a new queue, and miss the messages that arrived before it.
    async fn set_first_offsets(&self, from: &[Group], to: &Group) -> Result<(), Error> {
        if to.status().await?.is_none() {
            return Ok(());
        }
        let mut all = BTreeMap::new();
        for source in from {
            for (topic, groups) in source.offsets().await? {
                let Some(config) = self.topics.get(&topic) else { continue };
                let queues = usize::try_from(config.read_queue_nums).unwrap_or(0);
                // Rules and flows find their own start in a new queue.
                let is_own = |it: &String| it.starts_with("EVENTBRIDGE%") || flows::is_of_flows(it);
                let groups = groups.into_keys().filter(|it| !is_own(it));
                all.extend(groups.map(|group| ((topic.clone(), group), queues)));
            }
        }
        let mut first_offsets = Vec::new();
        let mut size = 0;
        let mut rest = all.len();
        for ((topic, group), queues) in all {
            first_offsets.push(FirstOffsets { group, topic, offsets: vec![0; queues] });
            (size, rest) = (size + queues, rest - 1);
            if size >= OFFSETS_MAX || rest == 0 {
                let first_offsets = std::mem::take(&mut first_offsets);
                to.change(ScalingChange { first_offsets, ..ScalingChange::default() }).await?;
                size = 0;
            }
        }
        Ok(())
    }
}

fn is_of_group(topic: &str) -> bool {
    topic.starts_with(name::RETRY_PREFIX) || topic.starts_with(name::DEAD_LETTER_PREFIX)
}

/// Registers the mirrors that read other groups, because a mirror whose site is down cannot do that itself.
async fn copy_registrations(from: &[Group], to: &Group) -> Result<(), Error> {
    let Some(known) = mirrors::registered(&to.cluster, &to.address, Some(NO_TOPIC)).await? else {
        return Ok(());
    };
    let mut known: BTreeSet<String> = known.into_iter().map(|it| it.id).collect();
    for source in from {
        let found = mirrors::registered(&to.cluster, &source.address, Some(NO_TOPIC)).await?;
        for Registration { id, reader, .. } in found.unwrap_or_default() {
            if known.insert(id.clone()) {
                let change = Registration { id, reader, ..Registration::default() };
                mirrors::register(&to.cluster, &to.address, &change).await?;
            }
        }
    }
    Ok(())
}

/// Copies the settings that make a group pop a topic instead of pulling it.
async fn copy_request_modes(from: &[Group], to: &Group) -> Result<(), Error> {
    let mut known = request_modes(to).await?;
    for source in from {
        for (key, mode) in request_modes(source).await? {
            let request = json::write(&mode, Dialect::Fastjson);
            if known.insert(key, mode).is_none() {
                to.cluster.plain(&to.address, RequestCode::SetMessageRequestMode, request).await?;
            }
        }
    }
    Ok(())
}

async fn request_modes(
    of: &Group,
) -> Result<BTreeMap<(String, String), SetMessageRequestModeRequestBody>, Error> {
    let reply =
        of.cluster.plain(&of.address, RequestCode::GetAllMessageRequestMode, Vec::new()).await;
    let file: MessageRequestModeFile = match reply {
        Err(error) if error.is(protocol::reply::ReplyCode::RequestCodeNotSupported) => {
            Default::default()
        }
        reply => body(&reply?)?,
    };
    let modes = file.message_request_mode_map.into_values().flat_map(BTreeMap::into_values);
    Ok(modes.map(|it| ((it.topic.clone(), it.consumer_group.clone()), it)).collect())
}
