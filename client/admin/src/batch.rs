//! Sends the changes of an import to brokers. Requests are batched and pipelined, because a broker flushes its log
//! before it answers each of them.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::attributes::{CLEANUP_POLICY, Changes, KEY_PARTITIONER, QUEUE_TYPE};
use protocol::body::{
    CreateTopicListRequestBody, SubscriptionGroupConfig, SubscriptionGroupList, TopicConfig,
};
use protocol::fields::Fields;
use protocol::header::auth::DeleteAcl;
use protocol::header::group::DeleteSubscriptionGroup;
use protocol::header::topic::{DeleteTopic, IS_COPY};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use serde::Serialize;

use crate::access::{Acl, Policy, PolicyEntry, User};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::setup::{Account, Group, Kind, Setup, Topic};
use crate::update::{TopicRequest, delete_route, put_group};

/// The maximum number of topics or groups in one request.
const BATCH_ENTRIES: usize = 1000;
const BATCHES_IN_FLIGHT: usize = 4;
const REQUESTS_IN_FLIGHT: usize = 256;
/// A RocketMQ broker rewrites a file for each change, so more concurrent requests would only queue up and time out.
const STOCK_REQUESTS_IN_FLIGHT: usize = 4;

/// Writes changes of one kind to one master.
pub(crate) struct Writer<'a> {
    cluster: &'a Cluster,
    address: &'a str,
    kind: Kind,
    desired: &'a Setup,
    /// Whether the broker is known to apply a list of changes atomically.
    takes_batches: bool,
    /// Receives the number of changes after each request.
    count: &'a (dyn Fn(usize) + Sync),
}

impl<'a> Writer<'a> {
    pub(crate) async fn new(
        cluster: &'a Cluster,
        address: &'a str,
        kind: Kind,
        desired: &'a Setup,
        count: &'a (dyn Fn(usize) + Sync),
    ) -> Result<Self, Error> {
        Ok(Self {
            cluster,
            address,
            kind,
            desired,
            count,
            takes_batches: cluster.pages_by_name(address).await?,
        })
    }

    /// Returns the broker's warnings. For `is_copy`, see [`crate::update::copy_topic`].
    pub(crate) async fn put_topics(
        &self,
        names: &[&str],
        current: &Setup,
        retention_edits: &(dyn Fn(&str) -> Changes + Sync),
        is_copy: bool,
    ) -> Result<Vec<String>, Error> {
        let config = |name: &str| {
            let mut config =
                topic_config(name, &self.desired.topics[name], current.topics.get(name));
            config.attributes.extend(retention_edits(name));
            config
        };
        let list = |topic_config_list| CreateTopicListRequestBody { topic_config_list };
        let one = |config: TopicConfig| async move {
            let request = TopicRequest { config: &config, is_copy, mapping: None };
            request.put(self.cluster, self.address).await
        };
        let fields = Fields::default();
        let fields = if is_copy { fields.with(IS_COPY, "true") } else { fields };
        self.put(names, config, (RequestCode::UpdateTopicList, &fields, list), one).await
    }

    pub(crate) async fn put_groups(&self, names: &[&str]) -> Result<(), Error> {
        let current = self.cluster.group_configs(self.address).await?.subscription_group_table;
        let config = |name: &str| group_config(name, &self.desired.groups[name], current.get(name));
        let list = |group_config_list| SubscriptionGroupList { group_config_list };
        let one = |config| async move {
            put_group(self.cluster, self.address, &config).await.map(|()| None)
        };
        let fields = Fields::default();
        self.put(names, config, (RequestCode::UpdateSubscriptionGroupList, &fields, list), one)
            .await
            .map(drop)
    }

    pub(crate) async fn change_users(&self, names: &[&str]) -> Result<(), Error> {
        self.each(names, |at| self.change_user(names[at], &self.desired.users[names[at]]))
            .await
            .map(drop)
    }

    /// Saves the roles, and deletes those that the desired setup lacks.
    pub(crate) async fn replace_roles(&self, names: &[&str]) -> Result<(), Error> {
        let mut stored = self.cluster.roles(self.address).await?;
        for &name in names {
            let after = self.desired.roles.get(name).map(|it| it.stored(name)).transpose()?;
            let change = auth::role::Replacement {
                name: name.to_owned(),
                before: stored.remove(name),
                after,
            };
            self.cluster.replace_role(self.address, &change).await?;
            (self.count)(1);
        }
        Ok(())
    }

    /// Saves the quotas, and deletes those that the desired setup lacks.
    pub(crate) async fn set_quotas(&self, names: &[&str]) -> Result<(), Error> {
        for &name in names {
            self.cluster.set_quota(self.address, name, self.desired.quotas.get(name)).await?;
            (self.count)(1);
        }
        Ok(())
    }

    pub(crate) async fn delete(&self, names: &[&str]) -> Result<(), Error> {
        self.each(names, |at| self.delete_one(names[at])).await.map(drop)
    }

    async fn delete_one(&self, name: &str) -> Result<(), Error> {
        let cluster = self.cluster;
        let address = self.address;
        match self.kind {
            Kind::Topic => {
                cluster.ask(address, &DeleteTopic { topic: name.to_owned() }).await.map(drop)
            }
            Kind::Group => {
                let request =
                    DeleteSubscriptionGroup { group_name: name.to_owned(), clean_offset: true };
                cluster.ask(address, &request).await.map(drop)
            }
            _ => cluster.delete_user(address, name).await,
        }
    }

    /// Sends the configuration of each name, in lists if the broker supports that. Returns the warnings of single requests.
    async fn put<C, L: Serialize, F: Future<Output = Result<Option<String>, Error>>>(
        &self,
        names: &[&str],
        config: impl Fn(&str) -> C,
        (code, fields, list): (RequestCode, &Fields<'static>, impl Fn(Vec<C>) -> L),
        one: impl Fn(C) -> F,
    ) -> Result<Vec<String>, Error> {
        let config = &config;
        let one = &one;
        if !self.takes_batches {
            let warnings = self.each(names, |at| one(config(names[at]))).await?;
            return Ok(warnings.into_iter().flatten().collect());
        }
        let batches: Vec<_> = names.chunks(BATCH_ENTRIES).collect();
        let send = |at: usize| {
            let names = batches[at];
            let body =
                json::write(&list(names.iter().map(|it| config(it)).collect()), Dialect::Fastjson);
            async move {
                match self.cluster.with_fields(self.address, code, fields.clone(), body).await {
                    // The broker refused the list. Send its entries one by one to find out which entry is refused.
                    Err(Error::Refused { .. }) => {
                        self.each(names, |at| one(config(names[at]))).await
                    }
                    result => result.inspect(|_| (self.count)(names.len())).map(|_| Vec::new()),
                }
            }
        };
        let warnings = concurrently(batches.len(), BATCHES_IN_FLIGHT, send).await?;
        Ok(warnings.into_iter().flatten().flatten().collect())
    }

    /// Calls `change` with the index of each name. If the broker refuses a change, the error includes its name.
    async fn each<T, F: Future<Output = Result<T, Error>>>(
        &self,
        names: &[&str],
        change: impl Fn(usize) -> F,
    ) -> Result<Vec<T>, Error> {
        let limit = if self.takes_batches { REQUESTS_IN_FLIGHT } else { STOCK_REQUESTS_IN_FLIGHT };
        let named = |at: usize| {
            let pending = change(at);
            async move {
                let mut result = pending.await;
                (self.count)(1);
                if let Err(Error::Refused { remark, .. }) = &mut result {
                    *remark = format!("{} `{}`: {remark}", self.kind.name(), names[at]);
                }
                result
            }
        };
        concurrently(names.len(), limit, named).await
    }

    async fn change_user(&self, name: &str, it: &Account) -> Result<(), Error> {
        let cluster = self.cluster;
        let address = self.address;
        let user = User {
            username: name.to_owned(),
            user_type: Some(if it.admin { "Super" } else { "Normal" }.to_owned()),
            user_status: Some(if it.enabled { "enable" } else { "disable" }.to_owned()),
            ..User::default()
        };
        cluster.put_user(address, &user, false).await?;
        let subject = format!("User:{name}");
        let old = cluster.acl(address, &subject).await?;
        if !it.permissions.is_empty() {
            let policies = vec![Policy { policy_type: None, entries: it.permissions.clone() }];
            cluster
                .put_acl(address, &Acl { subject: subject.clone(), policies }, old.is_none())
                .await?;
        }
        // An ACL update keeps the entries of other resources, so delete the entries that the imported setup omits.
        for policy in old.unwrap_or_default().policies {
            for PolicyEntry { resource, .. } in policy.entries {
                if it.permissions.iter().all(|kept| !auth::same_resource(&kept.resource, &resource))
                {
                    let subject = Some(subject.clone());
                    let policy_type = policy.policy_type.clone();
                    let request = DeleteAcl { subject, policy_type, resource: Some(resource) };
                    match cluster.ask(address, &request).await {
                        // The last entry has gone with another spelling of its resource.
                        Err(error) if error.is(ReplyCode::PolicyNotExist) => {}
                        outcome => drop(outcome?),
                    }
                }
            }
        }
        Ok(())
    }
}

/// Removes deleted topics from the nameservers.
pub(crate) async fn delete_routes(cluster: &Cluster, names: &[&str]) -> Result<(), Error> {
    let delete =
        |at: usize| async move { delete_route(cluster, names[at], None).await.into_result() };
    concurrently(names.len(), REQUESTS_IN_FLIGHT, delete).await.map(drop)
}

/// Calls `action` with each index below `count`, at most `limit` at a time, and stops at the first error.
///
/// `action` takes an index: with a reference argument, the compiler could not prove that the future is `Send`.
async fn concurrently<T, F: Future<Output = Result<T, Error>>>(
    count: usize,
    limit: usize,
    action: impl Fn(usize) -> F,
) -> Result<Vec<T>, Error> {
    stream::iter(0..count).map(action).buffer_unordered(limit).try_collect().await
}

pub(crate) fn topic_config(name: &str, it: &Topic, old: Option<&Topic>) -> TopicConfig {
    // The edits of the retention differ between brokers, so the caller adds them.
    let mut attributes =
        attribute_changes(old.map(Topic::other_attributes).as_ref(), &it.other_attributes());
    // A broker refuses a request that sets these attributes of an existing topic, even to their current values.
    for key in [CLEANUP_POLICY, KEY_PARTITIONER, QUEUE_TYPE] {
        if old.is_some_and(|old| old.attributes.get(key) == it.attributes.get(key)) {
            attributes.remove(&format!("+{key}"));
        }
    }
    TopicConfig {
        topic_name: name.to_owned(),
        read_queue_nums: it.read_queues,
        write_queue_nums: it.write_queues,
        perm: it.perm,
        order: it.ordered,
        attributes,
        ..TopicConfig::default()
    }
}

pub(crate) fn group_config(
    name: &str,
    it: &Group,
    old: Option<&SubscriptionGroupConfig>,
) -> SubscriptionGroupConfig {
    let old = old.cloned().unwrap_or_default();
    SubscriptionGroupConfig {
        group_name: name.to_owned(),
        consume_enable: it.enabled,
        retry_max_times: it.retries,
        consume_message_orderly: it.ordered,
        consume_broadcast_enable: it.allow_remoting_broadcast,
        consume_timeout_minute: it.timeout_minutes,
        retry_queue_nums: it.retry_queues.unwrap_or(old.retry_queue_nums),
        group_retry_policy: it.retry_policy.clone().unwrap_or_default(),
        attributes: attribute_changes(Some(&old.attributes), &it.attributes),
        ..old
    }
}

/// The attribute edits that turn `old` into `new`: `+name` sets an attribute, and `-name` removes it.
fn attribute_changes(
    old: Option<&BTreeMap<String, String>>,
    new: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let added = new.iter().map(|(key, value)| (format!("+{key}"), value.clone()));
    let removed = old.into_iter().flat_map(|old| old.keys()).filter(|key| !new.contains_key(*key));
    added.chain(removed.map(|key| (format!("-{key}"), String::new()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_that_are_gone_are_taken_away() {
        let of = |text: &str| {
            text.split(',').map(|it| (it.to_owned(), "1".to_owned())).collect::<BTreeMap<_, _>>()
        };
        let changes = attribute_changes(Some(&of("a,b")), &of("b,c"));
        assert_eq!(changes.keys().collect::<Vec<_>>(), ["+b", "+c", "-a"]);
    }
}
