//! The instances of a broadcasting group.

use std::collections::BTreeMap;

use protocol::broadcast::InstanceProgress;
use protocol::header::pop::ListInstances;
use schemars::JsonSchema;
use serde::Serialize;

use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::{Answers, MissingBroker};

/// The progress of one instance of a broadcasting group in one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupInstance {
    /// The client id, or the name that an HTTP consumer has given.
    pub instance: String,
    pub topic: String,
    /// The messages that it has not acknowledged, including those that its filter will skip.
    pub lag: i64,
    pub in_flight: i64,
    /// The time since it was last connected or has last asked for messages.
    pub absent_ms: i64,
}

impl Admin {
    /// The instances of a group that have a position, and the broker groups that did not answer.
    pub async fn group_instances(
        &self,
        group: &str,
    ) -> Result<(Vec<GroupInstance>, Vec<MissingBroker>), Error> {
        let ask = |cluster: Cluster, master: Master| async move {
            let Some(config) = cluster.group_if_any(&master.address, group).await? else {
                return Ok(None);
            };
            if !protocol::broadcast::is_on(&config.attributes) {
                return Ok(Some(Vec::new()));
            }
            let request = ListInstances { consumer_group: group.to_owned(), client_id: None };
            body::<Vec<InstanceProgress>>(&cluster.ask(&master.address, &request).await?.1)
                .map(Some)
        };
        let Answers { found, missing } = self.ask_masters(ask).await?.existing("group", group)?;

        let mut all = BTreeMap::new();
        for InstanceProgress { instance, topic, lag, in_flight, absent_ms, .. } in
            found.into_iter().flat_map(|(_, part)| part)
        {
            let key = (instance.clone(), topic.clone());
            let sum = all.entry(key).or_insert_with(|| GroupInstance {
                instance,
                topic,
                absent_ms,
                ..GroupInstance::default()
            });
            sum.lag += lag;
            sum.in_flight += in_flight;
            sum.absent_ms = sum.absent_ms.min(absent_ms);
        }
        Ok((all.into_values().collect(), missing))
    }
}
