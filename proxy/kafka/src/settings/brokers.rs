//! The capabilities of each broker group, and the topic settings that it can honour.

use std::collections::HashMap;
use std::time::Duration;

use admin::archives::retention::BrokerRetention;
use admin::cluster::Cluster;
use admin::topics::kafka_settings::{HOUR_MS, LAG, RETENTION, is_unlimited};
use futures_util::future::select_ok;
use kafka_core::batches::BATCH_BYTES_MAX;
use kafka_core::error::Refusal;
use kafka_protocol::error::ResponseError;
use protocol::attributes::{MIN_INSYNC_REPLICAS, RETENTION_BYTES, number};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::stats::{CONFIRMING_REPLICAS, REPLICAS, WITH_REPLICAS};
use protocol::java_properties;
use protocol::request::RequestCode;
use protocol::retention::Time;
use remoting::pool::successful;

use super::{Settings, has_policy, invalid};
use crate::server::Server;

/// How long a request waits for the setting of the controllers.
const CONTROLLER_WAIT: Duration = Duration::from_secs(1);

/// The broker groups of the cluster whose masters respond.
#[derive(Debug, Clone)]
pub(crate) struct Brokers {
    pub(crate) groups: Vec<Group>,
    pub(crate) creates_topics: bool,
    /// The cluster is one broker. It accepts definitions that were written for more, and reports one replica.
    pub(crate) is_single: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// `None` for RocketMQ and for releases that lack the attributes for retention, replicas and message size.
    pub(crate) replicas: Option<i64>,
    /// The number of replicas that have each confirmed message.
    pub(super) confirming_replicas: i64,
    /// The retention of a topic without a setting.
    pub(super) retention_ms: i64,
    /// The retention of log files, which have the replaced values and the tombstones of compacted topics.
    pub(super) log_ms: i64,
    pub(super) is_tiered: bool,
    /// The longest time for which a confirmed message is not on disk.
    pub(super) flush_ms: i64,
    pub(super) message_bytes_max: i64,
    pub(super) elects_unclean: bool,
}

impl Brokers {
    pub(crate) async fn read(server: &Server) -> Result<Self, Refusal> {
        let cluster = server.admin.cluster();
        let mut masters = Box::pin(cluster.masters()).await?;
        masters.sort_by_cached_key(|master| server.outages.check(&master.name).is_err());

        let mut all = Self { groups: Vec::new(), creates_topics: false, is_single: false };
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
            let mut group = Group::new(master.name, &config, &reply, server.config.body_bytes_max);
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

impl Group {
    fn new(name: String, config: &Settings, reply: &Command<'_>, body_bytes_max: usize) -> Self {
        let field = |name: &str| reply.fields.get(name)?.parse().ok();
        let retention = BrokerRetention::of_reply(reply);
        let is_synchronous = config.get("flushDiskType").is_some_and(|mode| mode == "SYNC_FLUSH");
        let interval_ms = number(config, "flushIntervalCommitLog").unwrap_or(i64::MAX);
        let message_bytes_max = number(config, "maxMessageSize").unwrap_or(i64::MAX);
        Self {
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

    pub(crate) fn check_replicas(&self, wanted: i64) -> Result<(), Refusal> {
        let Some(replicas) = self.replicas.filter(|replicas| *replicas < wanted) else {
            return Ok(());
        };
        let message = format!(
            "the replication factor is {wanted}, and that of the broker group {} is {replicas}; add slaves to the \
             group, or ask for at most {replicas} or for -1",
            self.name
        );
        Err(Refusal::new(ResponseError::InvalidReplicationFactor, message))
    }

    /// Refuses the value that `settings` have for `key`, if this group would break its promise.
    pub(super) fn check(&self, key: &str, settings: &Settings) -> Result<(), Refusal> {
        let Some(value) = settings.get(key) else { return Ok(()) };
        let obstacle = match value.parse() {
            Ok(limit) => self.obstacle_to_limit(key, limit, settings),
            Err(_) => self.obstacle_to_flag(key, value.eq_ignore_ascii_case("true")),
        };
        obstacle.map_or(Ok(()), |reason| {
            Err(invalid(format!("`{key}={value}` is not possible: {reason}")))
        })
    }

    fn obstacle_to_limit(&self, key: &str, limit: i64, settings: &Settings) -> Option<String> {
        let Self { name, replicas, log_ms, flush_ms, .. } = self;
        let is_compacted = has_policy(settings, "compact");
        let needs_attribute = match key {
            RETENTION => !is_compacted && !is_unlimited(settings),
            RETENTION_BYTES => !is_compacted && limit >= 0,
            MIN_INSYNC_REPLICAS => limit > 1,
            _ => false,
        };
        let lag_ms = number(settings, LAG).unwrap_or(0).max(HOUR_MS);

        Some(match key {
            _ if needs_attribute && replicas.is_none() => {
                format!("the broker group {name} cannot enforce it; upgrade the group to this release")
            }
            MIN_INSYNC_REPLICAS if limit > replicas.unwrap_or(1) => format!(
                "the replication factor of the broker group {name} is {}; add slaves to the group, or ask for less",
                replicas.unwrap_or(1)
            ),
            "flush.messages" if limit < i64::MAX && *flush_ms > 0 => format!(
                "the broker group {name} flushes by time; set its flushDiskType=SYNC_FLUSH, or use flush.ms"
            ),
            "flush.ms" if limit < *flush_ms => format!(
                "the broker group {name} flushes every {flush_ms} ms; lower its flushIntervalCommitLog, or set its \
                 flushDiskType=SYNC_FLUSH"
            ),
            "delete.retention.ms" | LAG if is_compacted && limit > *log_ms => format!(
                "the broker group {name} keeps tombstones and replaced values for {log_ms} ms; raise its fileReservedTime"
            ),
            "max.compaction.lag.ms" if is_compacted && limit < lag_ms => format!(
                "replaced values can be read for {lag_ms} ms (min.compaction.lag.ms, and at least an hour); ask for that or more"
            ),
            LAG if is_compacted && number(settings, "max.compaction.lag.ms").is_some_and(|max| max < limit) => {
                "it exceeds max.compaction.lag.ms; raise that too".to_owned()
            }
            "max.decompressed.message.bytes" if limit < BATCH_BYTES_MAX as i64 => {
                format!("the limit after decompression is always {BATCH_BYTES_MAX} bytes; use max.message.bytes")
            }
            _ if key.starts_with("message.timestamp.") && limit < i64::MAX => {
                "timestamps are not checked, and retention counts from the store time; remove the setting".to_owned()
            }
            _ => return None,
        })
    }

    fn obstacle_to_flag(&self, key: &str, is_on: bool) -> Option<String> {
        let name = &self.name;
        match key {
            "remote.storage.enable" if is_on && !self.is_tiered => Some(format!(
                "the broker group {name} has no tiered storage; enable that, or remove the setting"
            )),
            "unclean.leader.election.enable" if !is_on && self.elects_unclean => Some(format!(
                "the controllers of the broker group {name} elect any replica; set their enableElectUncleanMaster=false"
            )),
            _ => None,
        }
    }
}

/// Whether these controllers elect a replica that lacks messages. Controllers that do not respond elect none.
async fn elects_unclean(cluster: &Cluster, addresses: &str) -> bool {
    let ask = |address| Box::pin(cluster.settings(address, RequestCode::GetControllerConfig));
    let asking = Vec::from_iter(addresses.split([';', ',']).map(str::trim).map(ask));
    let answer = tokio::time::timeout(CONTROLLER_WAIT, select_ok(asking)).await;
    matches!(answer, Ok(Ok((config, _))) if is_set(&config, "enableElectUncleanMaster"))
}

fn is_set(config: &Settings, key: &str) -> bool {
    config.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}
