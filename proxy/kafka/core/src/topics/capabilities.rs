//! The capabilities of a broker group, and the topic settings that it can honour. It does no I/O.

use admin::topics::kafka_settings::{HOUR_MS, LAG, RETENTION, Settings, has_policy};
use kafka_protocol::error::ResponseError;
use protocol::attributes::{MIN_INSYNC_REPLICAS, RETENTION_BYTES, number};

use crate::batches::BATCH_BYTES_MAX;
use crate::error::Refusal;

#[derive(Debug, Clone)]
pub struct Group {
    pub name: String,
    /// `None` for RocketMQ, which lacks the attributes for retention, replicas and message size.
    pub replicas: Option<i64>,
    /// The number of replicas that have each confirmed message.
    pub confirming_replicas: i64,
    /// The retention of a topic without a setting.
    pub retention_ms: i64,
    /// The retention of log files, which have the replaced values and the tombstones of compacted
    /// topics.
    pub log_ms: i64,
    pub is_tiered: bool,
    /// The longest time for which a confirmed message is not on disk.
    pub flush_ms: i64,
    pub message_bytes_max: i64,
    pub elects_unclean: bool,
}

impl Group {
    pub fn check_replicas(&self, wanted: i64) -> Result<(), Refusal> {
        let Some(replicas) = self.replicas.filter(|replicas| *replicas < wanted) else {
            return Ok(());
        };
        let message = format!(
            "the replication factor is {wanted}, and that of the broker group {} is {replicas}; \
             add slaves to the group, or ask for at most {replicas} or for -1",
            self.name
        );
        Err(Refusal::new(ResponseError::InvalidReplicationFactor, message))
    }

    /// Refuses the value that `settings` have for `key`, if this group would break its promise.
    pub fn check(&self, key: &str, settings: &Settings) -> Result<(), Refusal> {
        let Some(value) = settings.get(key) else { return Ok(()) };
        let obstacle = match value.parse() {
            Ok(limit) => self.obstacle_to_limit(key, limit, settings),
            Err(_) => self.obstacle_to_flag(key, value.eq_ignore_ascii_case("true")),
        };
        obstacle.map_or(Ok(()), |reason| {
            let message = format!("`{key}={value}` is not possible: {reason}");
            Err(Refusal::new(ResponseError::InvalidConfig, message))
        })
    }

    fn obstacle_to_limit(&self, key: &str, limit: i64, settings: &Settings) -> Option<String> {
        let Self { name, replicas, log_ms, flush_ms, .. } = self;
        let is_compacted = has_policy(settings, "compact");
        let needs_attribute = match key {
            RETENTION => !is_compacted,
            RETENTION_BYTES => has_policy(settings, "delete") && limit >= 0,
            MIN_INSYNC_REPLICAS => limit > 1,
            _ => false,
        };
        let lag_ms = number(settings, LAG).unwrap_or(0).max(HOUR_MS);
        let lag_max_ms = number(settings, "max.compaction.lag.ms");

        Some(match key {
            _ if needs_attribute && replicas.is_none() => {
                format!("the broker group {name} runs RocketMQ, which cannot enforce it")
            }
            MIN_INSYNC_REPLICAS if limit > replicas.unwrap_or(1) => format!(
                "the replication factor of the broker group {name} is {}; add slaves to the group, \
                 or ask for less",
                replicas.unwrap_or(1)
            ),
            "flush.messages" if limit < i64::MAX && *flush_ms > 0 => format!(
                "the broker group {name} flushes by time; set its flushDiskType=SYNC_FLUSH, or use \
                 flush.ms"
            ),
            "flush.ms" if limit < *flush_ms => format!(
                "the broker group {name} flushes every {flush_ms} ms; lower its \
                 flushIntervalCommitLog, or set its flushDiskType=SYNC_FLUSH"
            ),
            "delete.retention.ms" | LAG if is_compacted && limit > *log_ms => format!(
                "the broker group {name} keeps tombstones and replaced values for {log_ms} ms; \
                 raise its fileReservedTime, and set its readerIdleTimeoutMs too, or unread \
                 messages expire after that time"
            ),
            "max.compaction.lag.ms" if is_compacted && limit < lag_ms => format!(
                "replaced values can be read for {lag_ms} ms (min.compaction.lag.ms, and at least \
                 an hour); ask for that or more"
            ),
            LAG if is_compacted && lag_max_ms.is_some_and(|max| max < limit) => {
                "it exceeds max.compaction.lag.ms; raise that too".to_owned()
            }
            "max.decompressed.message.bytes" if limit < BATCH_BYTES_MAX as i64 => format!(
                "the limit after decompression is always {BATCH_BYTES_MAX} bytes; use \
                 max.message.bytes"
            ),
            _ if key.starts_with("message.timestamp.") && limit < i64::MAX => {
                "timestamps are not checked, and retention counts from the store time; remove the \
                 setting"
                    .to_owned()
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
                "the controllers of the broker group {name} elect any replica; set their \
                 enableElectUncleanMaster=false"
            )),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_refused_if_the_group_would_break_its_promise() {
        let usual = Group {
            name: "broker-a".to_owned(),
            replicas: Some(2),
            confirming_replicas: 1,
            retention_ms: 2 * HOUR_MS,
            log_ms: 2 * HOUR_MS,
            is_tiered: false,
            flush_ms: 500,
            message_bytes_max: 4 << 20,
            elects_unclean: false,
        };
        let stock = Group { replicas: None, ..usual.clone() };
        let other = Group { flush_ms: 0, is_tiered: true, elects_unclean: true, ..usual.clone() };

        // The first setting of each case is checked.
        for (group, text, is_honoured) in [
            (&usual, "retention.ms=1000", true),
            (&stock, "retention.ms=1000", false),
            (&stock, "retention.ms=-1", false),
            (&stock, "retention.ms=1000 cleanup.policy=compact,delete", true),
            (&stock, "retention.bytes=0", false),
            (&stock, "retention.bytes=-1", true),
            (&usual, "min.insync.replicas=2", true),
            (&usual, "min.insync.replicas=3", false),
            (&stock, "min.insync.replicas=1", true),
            (&stock, "min.insync.replicas=2", false),
            (&usual, "flush.messages=1", false),
            (&other, "flush.messages=1", true),
            (&usual, "flush.ms=499", false),
            (&usual, "flush.ms=500", true),
            (&usual, "delete.retention.ms=7200000 cleanup.policy=compact", true),
            (&usual, "delete.retention.ms=7200001 cleanup.policy=compact", false),
            (&usual, "delete.retention.ms=7200001", true),
            (&usual, "max.compaction.lag.ms=3599999 cleanup.policy=compact", false),
            (&usual, "max.compaction.lag.ms=3600000 cleanup.policy=compact", true),
            (
                &usual,
                "min.compaction.lag.ms=2 max.compaction.lag.ms=1 cleanup.policy=compact",
                false,
            ),
            (&usual, "max.decompressed.message.bytes=1024", false),
            (&usual, "message.timestamp.after.max.ms=1000", false),
            (&usual, "message.timestamp.after.max.ms=9223372036854775807", true),
            (&usual, "message.timestamp.type=LogAppendTime", true),
            (&usual, "remote.storage.enable=true", false),
            (&other, "remote.storage.enable=true", true),
            (&usual, "unclean.leader.election.enable=false", true),
            (&other, "unclean.leader.election.enable=false", false),
            (&usual, "segment.bytes=14", true),
        ] {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            let settings =
                Settings::from_iter(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
            let (key, _) = text.split_once('=').unwrap();

            let expected = if is_honoured { Ok(()) } else { Err(ResponseError::InvalidConfig) };
            let checked = group.check(key, &settings).map_err(|refusal| refusal.code);
            assert_eq!(checked, expected, "{text} on {group:?}");
        }
    }
}
