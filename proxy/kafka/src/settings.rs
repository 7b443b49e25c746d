//! Kafka's settings of a topic: their valid values, their defaults, and the attributes that give them effect.

use admin::archives::retention::{self, BrokerRetention};
use admin::topics::kafka_settings::{self, HOUR_MS, LAG, RETENTION, is_unlimited, retention_ms};
pub(crate) use admin::topics::kafka_settings::{POLICY, Settings, has_policy, items};
use kafka_core::error::Refusal;
use kafka_core::topics::Topic;
use kafka_protocol::error::ResponseError;
use protocol::attributes::{
    COMPACTION_LAG_MS, COMPACTION_RETENTION_MS, RESERVE_TIME, RETENTION_UNLIMITED,
};
use protocol::request::RequestCode;

use crate::server::Server;

const VALUE_BYTES_MAX: usize = 1024;
const NEVER: &str = "9223372036854775807";

#[derive(Debug, Clone, Copy)]
pub(crate) enum Values {
    Flag,
    /// An integer with this minimum.
    From(i64),
    Ratio,
    OneOf(&'static [&'static str]),
    List,
}

/// All settings of a topic, with their defaults. [`Defaults::of`] supplies those that depend on the cluster.
pub(crate) const KEYS: &[(&str, Values, &str)] = {
    use Values::{Flag, From, List, OneOf, Ratio};
    const CODECS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];
    &[
        (POLICY, List, "delete"),
        ("compression.gzip.level", From(-1), "-1"),
        ("compression.lz4.level", From(1), "9"),
        ("compression.type", OneOf(CODECS), "uncompressed"),
        ("compression.zstd.level", From(-131_072), "3"),
        ("delete.retention.ms", From(0), ""),
        ("errors.deadletterqueue.group.enable", Flag, "false"),
        ("file.delete.delay.ms", From(0), "60000"),
        ("flush.messages", From(1), NEVER),
        ("flush.ms", From(0), NEVER),
        ("follower.replication.throttled.replicas", List, ""),
        ("index.interval.bytes", From(0), "4096"),
        ("leader.replication.throttled.replicas", List, ""),
        ("local.retention.bytes", From(-2), "-2"),
        ("local.retention.ms", From(-2), "-2"),
        ("max.compaction.lag.ms", From(1), NEVER),
        ("max.decompressed.message.bytes", From(1), "2147483639"),
        ("max.message.bytes", From(0), ""),
        ("message.downconversion.enable", Flag, "false"),
        ("message.timestamp.after.max.ms", From(0), NEVER),
        ("message.timestamp.before.max.ms", From(0), NEVER),
        ("message.timestamp.difference.max.ms", From(0), NEVER),
        ("message.timestamp.type", OneOf(&["CreateTime", "LogAppendTime"]), "CreateTime"),
        ("min.cleanable.dirty.ratio", Ratio, "0.5"),
        (LAG, From(0), "3600000"),
        ("min.insync.replicas", From(1), "1"),
        ("preallocate", Flag, "false"),
        ("remote.copy.lag.bytes", From(-1), "-1"),
        ("remote.copy.lag.ms", From(-1), "0"),
        ("remote.log.copy.disable", Flag, "false"),
        ("remote.log.delete.on.disable", Flag, "false"),
        ("remote.storage.enable", Flag, "false"),
        ("retention.bytes", From(-1), "-1"),
        (RETENTION, From(-1), ""),
        ("segment.bytes", From(14), "1073741824"),
        ("segment.index.bytes", From(4), "10485760"),
        ("segment.jitter.ms", From(0), "0"),
        ("segment.ms", From(1), "604800000"),
        ("unclean.leader.election.enable", Flag, "false"),
    ]
};

impl Values {
    pub(crate) fn of(key: &str) -> Result<Self, Refusal> {
        let known = KEYS.iter().find(|it| it.0 == key);
        known.map(|it| it.1).ok_or_else(|| invalid(format!("unknown topic setting `{key:.100}`")))
    }

    /// The number of the type in DescribeConfigs.
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Flag => 1,
            Self::OneOf(_) => 2,
            Self::From(_) => 5,
            Self::Ratio => 6,
            Self::List => 7,
        }
    }
}

pub(crate) fn check(key: &str, value: &str) -> Result<(), Refusal> {
    let expected = match Values::of(key)? {
        _ if value.len() > VALUE_BYTES_MAX => format!("at most {VALUE_BYTES_MAX} bytes long"),
        Values::Flag if value.to_lowercase().parse::<bool>().is_err() => "true or false".to_owned(),
        Values::From(min) if !value.parse().is_ok_and(|it: i64| it >= min) => {
            format!("an integer of at least {min}")
        }
        Values::Ratio if !value.parse().is_ok_and(|it: f64| (0.0..=1.0).contains(&it)) => {
            "a number from 0 to 1".to_owned()
        }
        Values::OneOf(all) if !all.contains(&value) => format!("one of {}", all.join(", ")),
        _ if key == POLICY && !items(value).all(|it| matches!(it, "compact" | "delete")) => {
            "compact, delete or both".to_owned()
        }
        _ => return Ok(()),
    };
    Err(invalid(format!("`{key}` must be {expected}")))
}

pub(crate) fn given(topic: &Topic) -> Settings {
    kafka_settings::given(&topic.settings, &topic.config)
}

pub(crate) fn invalid(message: impl ToString) -> Refusal {
    Refusal::new(ResponseError::InvalidConfig, message)
}

/// The settings of the brokers and the proxy that apply to all topics.
#[derive(Debug, Clone)]
pub(crate) struct Defaults {
    pub(crate) creates_topics: bool,
    message_bytes_max: usize,
    retentions: Vec<(String, BrokerRetention)>,
}

impl Defaults {
    pub(crate) async fn read(server: &Server) -> Result<Self, Refusal> {
        let (cluster, message_bytes_max) = (server.admin.cluster(), server.config.body_bytes_max);
        let mut all = Self { creates_topics: false, message_bytes_max, retentions: Vec::new() };
        let mut masters = Box::pin(cluster.masters()).await?;
        masters.sort_by_cached_key(|it| server.outages.check(&it.name).is_err());
        let mut outage = Ok(());
        for master in masters {
            let asking = cluster.settings(&master.address, RequestCode::GetBrokerConfig);
            let settings = match server.outages.ask(&master.name, asking).await {
                // A master that hangs is left out like one that is down.
                Err(refusal) if server.outages.check(&master.name).is_err() => {
                    outage = Err(refusal);
                    continue;
                }
                settings => settings?,
            };
            all.creates_topics |=
                settings.get("autoCreateTopicEnable").is_some_and(|it| it == "true");
            all.retentions.push((master.name, BrokerRetention::of(&settings)));
        }
        if all.retentions.is_empty() {
            outage?;
        }
        Ok(all)
    }

    /// The default of a setting, for a topic with these attributes.
    pub(crate) fn of(&self, key: &str, attributes: &Settings) -> String {
        let (own, brokers) = (retention::attribute(attributes), self.retentions.iter());
        let shortest = |hours: Option<i64>| hours.unwrap_or(0).saturating_mul(HOUR_MS).to_string();
        match key {
            RETENTION => shortest(brokers.map(|it| it.1.effective(own)).min()),
            "delete.retention.ms" => shortest(brokers.map(|it| it.1.local).min()),
            "max.message.bytes" => self.message_bytes_max.to_string(),
            _ => KEYS.iter().find(|it| it.0 == key).map_or("", |it| it.2).to_owned(),
        }
    }

    /// Checks settings, and returns the attributes that a topic with the `current` ones needs for them.
    pub(crate) fn attributes(
        &self,
        settings: &Settings,
        current: &Settings,
    ) -> Result<Settings, Refusal> {
        settings.iter().try_for_each(|(key, value)| check(key, value))?;
        let managed = [COMPACTION_LAG_MS, COMPACTION_RETENTION_MS, RETENTION_UNLIMITED];
        let mut all = current.clone();
        all.retain(|key, _| !managed.contains(&key.as_str()));
        if has_policy(settings, "compact") {
            all.extend(settings.get(LAG).map(|it| (COMPACTION_LAG_MS.to_owned(), it.clone())));
            if has_policy(settings, "delete") && !is_unlimited(settings) {
                let time =
                    settings.get(RETENTION).cloned().unwrap_or_else(|| self.of(RETENTION, current));
                all.insert(COMPACTION_RETENTION_MS.to_owned(), time);
            }
        } else if is_unlimited(settings) {
            all.insert(RETENTION_UNLIMITED.to_owned(), "true".to_owned());
        } else if let Some(hours) = retention_ms(settings).map(|it| (it + HOUR_MS - 1) / HOUR_MS) {
            for (broker, retention) in &self.retentions {
                retention.check(broker, hours).map_err(|_| {
                    invalid(format!(
                        "`retention.ms` asks for {hours} hours, and {broker} deletes messages after {}; raise its \
                         fileReservedTime, enable tiered storage, or use -1",
                        retention.local
                    ))
                })?;
                // The attribute is never lowered, because an archive may depend on it.
                if hours > retention.effective(retention::attribute(current)) {
                    all.insert(RESERVE_TIME.to_owned(), hours.to_string());
                }
            }
        }
        Ok(all)
    }
}
