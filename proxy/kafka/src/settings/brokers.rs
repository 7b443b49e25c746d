//! Reads the capabilities of each broker group.

use std::collections::HashMap;
use std::time::Duration;

use admin::archives::retention::BrokerRetention;
use admin::cluster::Cluster;
use admin::topics::kafka_settings::HOUR_MS;
use futures_util::future::select_ok;
use kafka_core::error::Refusal;
use kafka_core::topics::capabilities::Group;
use protocol::attributes::number;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::stats::{CONFIRMING_REPLICAS, REPLICAS, WITH_REPLICAS};
use protocol::java_properties;
use protocol::request::RequestCode;
use protocol::retention::Time;
use remoting::pool::successful;

use super::Settings;
use crate::server::Server;

/// How long a request waits for the setting of the controllers.
const CONTROLLER_WAIT: Duration = Duration::from_secs(1);

/// The broker groups of the cluster whose masters respond.
#[derive(Debug, Clone)]
pub(crate) struct Brokers {
    pub(crate) groups: Vec<Group>,
    pub(crate) creates_topics: bool,
    /// The shortest `kafkaGroupRetentionMs`, unless groups never expire.
    pub(crate) group_retention_ms: Option<i64>,
    /// The cluster is one broker. It accepts definitions that were written for more, and reports
    /// one replica.
    pub(crate) is_single: bool,
}

impl Brokers {
    pub(crate) async fn read(server: &Server) -> Result<Self, Refusal> {
        let cluster = server.admin.cluster();
        let mut masters = Box::pin(cluster.masters()).await?;
        masters.sort_by_cached_key(|master| server.outages.check(&master.name).is_err());

        let mut all = Self {
            groups: Vec::new(),
            creates_topics: false,
            group_retention_ms: None,
            is_single: false,
        };
        let mut outage = Ok(());
        let mut elections = HashMap::new();
        for master in masters {
            let mut request = Command::request(RequestCode::GetBrokerConfig.to_wire(), &Empty {});
            request.fields = request.fields.with(WITH_REPLICAS, "true");
            let asking = cluster.call(&master.address, request);
            let reply = match server.outages.ask(&master.name, asking).await {
                // A master that hangs is left out like one that is down.
                Err(refusal) if server.outages.check(&master.name).is_err() => {
                    outage = Err(refusal);
                    continue;
                }
                reply => successful(reply?)?,
            };

            let config = java_properties::read(&String::from_utf8_lossy(&reply.body));
            let mut group = group_of(master.name, &config, &reply, server.config.body_bytes_max);
            if let Some(addresses) = config.get("controllerAddr")
                && is_set(&config, "enableControllerMode")
            {
                group.elects_unclean = match elections.get(addresses) {
                    Some(known) => *known,
                    None => Box::pin(elects_unclean(cluster, addresses)).await,
                };
                elections.insert(addresses.clone(), group.elects_unclean);
            }
            all.creates_topics |= is_set(&config, "autoCreateTopicEnable");
            let retention_ms = number(&config, "kafkaGroupRetentionMs").filter(|ms| *ms >= 0);
            all.group_retention_ms = retention_ms.into_iter().chain(all.group_retention_ms).min();
            all.groups.push(group);
        }

        if all.groups.is_empty() {
            outage?;
        }
        if let [Group { replicas: Some(1), .. }] = all.groups[..] {
            all.is_single = server.topics.loader.groups().await?.len() == 1;
        }
        Ok(all)
    }

    /// The groups for whose names `has_topic` holds, or all groups if none of those responds.
    pub(crate) fn of_topic(&self, has_topic: impl Fn(&str) -> bool) -> Vec<Group> {
        let mut groups = self.groups.clone();
        if groups.iter().any(|group| has_topic(&group.name)) {
            groups.retain(|group| has_topic(&group.name));
        }
        groups
    }
}

/// The capabilities that a master reports in its reply to `GetBrokerConfig`.
fn group_of(name: String, config: &Settings, reply: &Command<'_>, body_bytes_max: usize) -> Group {
    let field = |name: &str| reply.fields.get(name)?.parse().ok();
    let retention = BrokerRetention::of_reply(reply);
    let is_synchronous = config.get("flushDiskType").is_some_and(|mode| mode == "SYNC_FLUSH");
    let interval_ms = number(config, "flushIntervalCommitLog").unwrap_or(i64::MAX);
    let message_bytes_max = number(config, "maxMessageSize").unwrap_or(i64::MAX);

    Group {
        name,
        replicas: field(REPLICAS),
        confirming_replicas: field(CONFIRMING_REPLICAS).unwrap_or(1),
        retention_ms: retention.time_ms(Time::Default),
        log_ms: retention.local.saturating_mul(HOUR_MS),
        is_tiered: retention.tiered.is_some(),
        flush_ms: if is_synchronous { 0 } else { interval_ms },
        message_bytes_max: message_bytes_max.min(body_bytes_max as i64),
        elects_unclean: false,
    }
}

/// Whether these controllers elect a replica that lacks messages. Controllers that do not respond
/// elect none.
async fn elects_unclean(cluster: &Cluster, addresses: &str) -> bool {
    let ask = |address| Box::pin(cluster.settings(address, RequestCode::GetControllerConfig));
    let asking = Vec::from_iter(addresses.split([';', ',']).map(str::trim).map(ask));
    let answer = tokio::time::timeout(CONTROLLER_WAIT, select_ok(asking)).await;
    matches!(answer, Ok(Ok((config, _))) if is_set(&config, "enableElectUncleanMaster"))
}

fn is_set(config: &Settings, key: &str) -> bool {
    config.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}
