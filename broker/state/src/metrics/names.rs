//! Every metric of a broker: `rocketmq_` as RocketMQ 5 names and measures it, `ferromq_` where it has none.

use telemetry::{Metric, Unit};

/// Names of labels.
pub mod labels {
    pub const CLUSTER: &str = "cluster";
    pub const NODE_TYPE: &str = "node_type";
    pub const NODE_ID: &str = "node_id";
    pub const TOPIC: &str = "topic";
    pub const GROUP: &str = "consumer_group";
    pub const MESSAGE_TYPE: &str = "message_type";
    pub const IS_RETRY: &str = "is_retry";
    pub const IS_SYSTEM: &str = "is_system";
    pub const LANGUAGE: &str = "language";
    pub const VERSION: &str = "version";
    pub const CONSUME_MODE: &str = "consume_mode";
    pub const PROTOCOL: &str = "protocol_type";
    pub const STORAGE_TYPE: &str = "storage_type";
    pub const STORAGE_MEDIUM: &str = "storage_medium";
}

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
/// Bounds of message sizes.
pub const SIZES: &[u64] = &[KIB, 4 * KIB, 512 * KIB, MIB, 2 * MIB, 4 * MIB];
/// Bounds of what the disk takes.
pub const DURATIONS_US: &[u64] =
    &[10, 50, 100, 500, 1000, 5000, 10_000, 50_000, 100_000, 500_000, 1_000_000];
/// Bounds of the time between a half message and its end: 5 s, 1 min, 10 min, 1 h, 12 h, 24 h.
pub const FINISH_MS: &[u64] = &[5000, 60_000, 600_000, 3_600_000, 43_200_000, 86_400_000];

/// Bounds of what the object store takes.
const TIER_MS: &[u64] = &[1, 3, 5, 7, 10, 100, 200, 400, 600, 800, 1000, 1500, 3000];
/// Bounds of what it is given and gives at once.
const TIER_BYTES: &[u64] =
    &[KIB, 10 * KIB, 100 * KIB, MIB, 10 * MIB, 32 * MIB, 50 * MIB, 100 * MIB];
/// Bounds of how long messages are to wait: 1 min, 10 min, 1 h, 12 h, 1 day, 3 days.
const DELAYS_S: &[u64] = &[60, 600, 3600, 43_200, 86_400, 259_200];

pub const PERMISSION: Metric =
    Metric::gauge("rocketmq_broker_permission", "Permission bits: 4 read, 2 write");
pub const TOPICS: Metric = Metric::gauge("rocketmq_topic_number", "Topics");
pub const GROUPS: Metric = Metric::gauge("rocketmq_consumer_group_number", "Consumer groups");
pub const MESSAGES_IN: Metric =
    Metric::counter("rocketmq_messages_in_total", "Messages written to a topic");
pub const THROUGHPUT_IN: Metric =
    Metric::counter("rocketmq_throughput_in_total", "Bytes written to a topic");
pub const MESSAGE_SIZE: Metric =
    Metric::histogram("rocketmq_message_size", SIZES, "Size of messages written to a topic");
pub const MESSAGES_OUT: Metric =
    Metric::counter("rocketmq_messages_out_total", "Messages delivered to consumers");
pub const THROUGHPUT_OUT: Metric =
    Metric::counter("rocketmq_throughput_out_total", "Bytes delivered to consumers");
pub const DEAD_LETTERS: Metric = Metric::counter(
    "rocketmq_send_to_dlq_messages_total",
    "Messages moved to a group's dead-letter queue",
);
pub const PRODUCERS: Metric = Metric::gauge("rocketmq_producer_connections", "Connected producers");
pub const CONSUMERS: Metric = Metric::gauge("rocketmq_consumer_connections", "Connected consumers");
pub const LAG: Metric = Metric::gauge(
    "rocketmq_consumer_lag_messages",
    "Messages that a group has not consumed, including those in flight",
);
pub const LAG_TIME: Metric = Metric::gauge(
    "rocketmq_consumer_lag_latency",
    "Age of the oldest message that a group has not consumed",
)
.in_unit(Unit::Milliseconds);
pub const IN_FLIGHT: Metric = Metric::gauge(
    "rocketmq_consumer_inflight_messages",
    "Messages delivered to a group and not yet acknowledged",
);
pub const QUEUEING_TIME: Metric = Metric::gauge(
    "rocketmq_consumer_queueing_latency",
    "Age of the oldest message not yet delivered to a group",
)
.in_unit(Unit::Milliseconds);
pub const READY: Metric =
    Metric::gauge("rocketmq_consumer_ready_messages", "Messages ready for delivery to a group");
pub const DELETED_UNREAD: Metric = Metric::counter(
    "ferromq_consumer_deleted_unread_messages_total",
    "Messages that retention deleted before a group had consumed them",
);
pub const ABANDONED_IN: Metric = Metric::gauge(
    "ferromq_consumer_abandoned_in",
    "Time until an idle reader is abandoned and its unread messages can expire; 0 if it is abandoned",
)
.in_unit(Unit::Milliseconds);
pub const COMMITTED: Metric =
    Metric::counter("rocketmq_commit_messages_total", "Transactions that were committed");
pub const ROLLED_BACK: Metric =
    Metric::counter("rocketmq_rollback_messages_total", "Transactions that were rolled back");
pub const FINISH_TIME: Metric = Metric::histogram(
    "rocketmq_finish_message_latency",
    FINISH_MS,
    "Time from storing a half message to the end of its transaction",
)
.in_unit(Unit::Milliseconds);
pub const HALF: Metric =
    Metric::gauge("rocketmq_half_messages", "Half messages whose transaction has not ended");
pub const DISCARDED_TRANSACTIONS: Metric = Metric::gauge(
    "ferromq_discarded_transactions",
    "Transactions without an outcome whose checks have ended, and that are neither restarted nor purged",
);
pub const KAFKA_REBALANCES: Metric =
    Metric::counter("ferromq_kafka_rebalances_total", "Completed rebalances of Kafka groups");
pub const KAFKA_TRANSACTIONS: Metric =
    Metric::gauge("ferromq_kafka_open_transactions", "Kafka transactions that are not complete");
pub const KAFKA_TRANSACTION_AGE: Metric =
    Metric::gauge("ferromq_kafka_transaction_age", "Age of the oldest open Kafka transaction")
        .in_unit(Unit::Milliseconds);
pub const KAFKA_LOSSES: Metric = Metric::counter(
    "ferromq_kafka_incomplete_commits_total",
    "Losses of confirmed writes that were found in Kafka transactions",
);
pub const KAFKA_PROBLEMS: Metric = Metric::gauge(
    "ferromq_kafka_transaction_problems",
    "Kafka transactions that cannot complete, or that have lost writes within a day",
);
pub const STORAGE_SIZE: Metric =
    Metric::gauge("rocketmq_storage_size", "Size of the log, the kept files and the queues")
        .in_unit(Unit::Bytes);
pub const FLUSH_BEHIND: Metric = Metric::gauge(
    "rocketmq_storage_flush_behind_bytes",
    "Bytes of the log not yet flushed to disk",
)
.in_unit(Unit::Bytes);
pub const RESERVE_TIME: Metric =
    Metric::gauge("rocketmq_storage_message_reserve_time", "Age of the oldest message in the log")
        .in_unit(Unit::Milliseconds);

pub const DISK_SIZE: Metric =
    Metric::gauge("ferromq_disk_size", "Size of the disk that holds the log").in_unit(Unit::Bytes);
pub const DISK_AVAILABLE: Metric =
    Metric::gauge("ferromq_disk_available", "Free space on the disk that holds the log")
        .in_unit(Unit::Bytes);
pub const DISK_FULL: Metric =
    Metric::gauge("ferromq_disk_full", "1 while the disk is too full to accept messages");
pub const KEPT_FILES: Metric =
    Metric::gauge("ferromq_kept_files", "Files with messages that have outlived their log files");
pub const KEPT_SIZE: Metric =
    Metric::gauge("ferromq_kept_size", "Size of the kept files").in_unit(Unit::Bytes);
pub const DAMAGE: Metric = Metric::gauge(
    "ferromq_damage",
    "Damaged records and files that are neither repaired nor skipped",
);
pub const DAMAGE_FOUND: Metric =
    Metric::counter("ferromq_damage_found_total", "Damaged records and files that were found");
pub const PROMISED_SIZE: Metric = Metric::gauge(
    "ferromq_promised_size",
    "Size of the messages on the disk whose topics have their own retention, or that are kept for a reader",
)
.in_unit(Unit::Bytes);
pub const PROMISED_LIMIT: Metric = Metric::gauge(
    "ferromq_promised_limit",
    "Size of such messages at which the broker refuses sends",
)
.in_unit(Unit::Bytes);
pub const QUEUES: Metric = Metric::gauge("ferromq_queues", "Queues in the store");
pub const APPEND_TIME: Metric = Metric::histogram(
    "ferromq_append_time",
    DURATIONS_US,
    "Time to append a batch of messages to the log, including the wait for its lock",
)
.in_unit(Unit::Microseconds);
pub const FLUSH_TIME: Metric =
    Metric::histogram("ferromq_flush_time", DURATIONS_US, "Duration of log flushes")
        .in_unit(Unit::Microseconds);
pub const APPENDED: Metric = Metric::counter(
    "ferromq_appended_messages_total",
    "Messages appended to the log; a delayed or retried message counts once per append",
);
pub const APPEND_FAILED: Metric = Metric::counter(
    "ferromq_append_failures_total",
    "Messages that could not be appended to the log",
);
pub const PULLS: Metric = Metric::counter(
    "ferromq_pulls_total",
    "Requests for messages, by whether any message was found",
);
pub const TIMING: Metric =
    Metric::gauge("rocketmq_timing_messages", "Delayed messages waiting for their delivery time");
pub const TIMER_LATENCY: Metric = Metric::gauge(
    "rocketmq_timer_dequeue_latency",
    "Time by which the next delayed message is overdue",
)
.in_unit(Unit::Milliseconds);
pub const TIMES_MISSING: Metric = Metric::gauge(
    "ferromq_lag_times_outdated",
    "Queues whose lag time was not refreshed in this scrape, to limit disk reads",
);

pub const TIMER_LAG: Metric = Metric::gauge(
    "rocketmq_timer_dequeue_lag",
    "Delayed messages that are due but not yet delivered",
);
pub const TIMER_NEW: Metric = Metric::gauge(
    "rocketmq_timer_enqueue_lag",
    "Delayed messages stored but not yet added to the timer index",
);
pub const TIMER_NEW_TIME: Metric = Metric::gauge(
    "rocketmq_timer_enqueue_latency",
    "Age of the oldest delayed message not yet added to the timer index",
)
.in_unit(Unit::Milliseconds);
pub const TIMER_SNAPSHOT: Metric = Metric::gauge(
    "rocketmq_timer_message_snapshot",
    "Delayed messages, by the interval in which they become due",
);
pub const TIMER_CAME: Metric =
    Metric::counter("rocketmq_timer_enqueue_total", "Delayed messages added to the timer index");
pub const TIMER_DELIVERED: Metric =
    Metric::counter("rocketmq_timer_dequeue_total", "Delayed messages delivered");
pub const DELAY: Metric = Metric::histogram(
    "rocketmq_delay_message_latency",
    DELAYS_S,
    "Requested delay of messages, measured from the time of sending",
)
.in_unit(Unit::Seconds);

pub const ROLE: Metric = Metric::gauge(
    "ferromq_replica_role",
    "2 for a master, 1 for a slave, 0 while no role is assigned",
);
pub const EPOCH: Metric = Metric::gauge("ferromq_replica_epoch", "Epoch of the current master");
pub const FOLLOWS: Metric =
    Metric::gauge("ferromq_replica_follows", "1 while this slave is replicating from its master");
pub const REPLICA_LAG: Metric =
    Metric::gauge("ferromq_replica_lag_bytes", "Bytes of the log not yet replicated to a slave")
        .in_unit(Unit::Bytes);
pub const REPLICA_LAG_TIME: Metric = Metric::gauge(
    "ferromq_replica_lag_seconds",
    "Time for which a slave has been behind the master",
)
.in_unit(Unit::Seconds);
pub const REPLICA_CONNECTED: Metric =
    Metric::gauge("ferromq_replica_connected", "1 while a slave is connected to this master");
pub const IN_SYNC: Metric =
    Metric::gauge("ferromq_replica_in_sync", "1 for members of the in-sync set, 0 for others");
pub const REPLICAS_REFUSED: Metric = Metric::counter(
    "ferromq_replica_refused_total",
    "Connections to the replication port that this master has rejected",
);
pub const UNCONFIRMED: Metric = Metric::gauge(
    "ferromq_replica_unconfirmed",
    "Bytes of the log not yet confirmed by all required replicas",
)
.in_unit(Unit::Bytes);

pub const TIER_CALL_TIME: Metric = Metric::histogram(
    "rocketmq_tiered_store_api_latency",
    TIER_MS,
    "Duration of reads and searches in tiered storage",
)
.in_unit(Unit::Milliseconds);
pub const TIER_REQUEST_TIME: Metric = Metric::histogram(
    "rocketmq_tiered_store_provider_rpc_latency",
    TIER_MS,
    "Duration of requests to the object store",
)
.in_unit(Unit::Milliseconds);
pub const TIER_UPLOADED: Metric = Metric::histogram(
    "rocketmq_tiered_store_provider_upload_bytes",
    TIER_BYTES,
    "Size of uploads to the object store",
)
.in_unit(Unit::Bytes);
pub const TIER_DOWNLOADED: Metric = Metric::histogram(
    "rocketmq_tiered_store_provider_download_bytes",
    TIER_BYTES,
    "Size of downloads from the object store",
)
.in_unit(Unit::Bytes);
pub const TIER_BEHIND: Metric = Metric::gauge(
    "rocketmq_tiered_store_dispatch_behind",
    "Messages of a queue that are not in the object store yet",
);
pub const TIER_LATENCY: Metric = Metric::gauge(
    "rocketmq_tiered_store_dispatch_latency",
    "Age of the oldest message that is not in the object store yet",
)
.in_unit(Unit::Seconds);
pub const TIER_MOVED: Metric = Metric::counter(
    "rocketmq_tiered_store_messages_dispatch_total",
    "Messages that were moved to the object store",
);
pub const TIER_OUT: Metric = Metric::counter(
    "rocketmq_tiered_store_messages_out_total",
    "Messages delivered to consumers from the object store",
);
pub const TIER_CACHE_MESSAGES: Metric = Metric::gauge(
    "rocketmq_tiered_store_read_ahead_cache_count",
    "Messages from the object store that are cached in memory",
);
pub const TIER_CACHE_BYTES: Metric = Metric::gauge(
    "rocketmq_tiered_store_read_ahead_cache_bytes",
    "Memory used to cache messages from the object store",
)
.in_unit(Unit::Bytes);
pub const TIER_CACHE_READS: Metric = Metric::counter(
    "rocketmq_tiered_store_read_ahead_cache_access_total",
    "Reads of messages that are in the object store",
);
pub const TIER_CACHE_HITS: Metric = Metric::counter(
    "rocketmq_tiered_store_read_ahead_cache_hit_total",
    "Reads of messages in the object store that were served from the cache",
);
pub const TIER_WAITING_FILES: Metric = Metric::gauge(
    "ferromq_tiered_store_waiting_files",
    "Closed log files that are not in the object store yet",
);
pub const TIER_WAITING_BYTES: Metric = Metric::gauge(
    "ferromq_tiered_store_waiting",
    "Bytes of closed log files that are not in the object store yet",
)
.in_unit(Unit::Bytes);
pub const TIER_FAILING: Metric = Metric::gauge(
    "ferromq_tiered_store_failing",
    "1 while requests to the object store are failing",
);

/// All of them.
pub const METRICS: &[Metric] = &[
    PERMISSION,
    TOPICS,
    GROUPS,
    MESSAGES_IN,
    THROUGHPUT_IN,
    MESSAGE_SIZE,
    MESSAGES_OUT,
    THROUGHPUT_OUT,
    DEAD_LETTERS,
    PRODUCERS,
    CONSUMERS,
    LAG,
    LAG_TIME,
    IN_FLIGHT,
    QUEUEING_TIME,
    READY,
    DELETED_UNREAD,
    ABANDONED_IN,
    COMMITTED,
    ROLLED_BACK,
    FINISH_TIME,
    HALF,
    DISCARDED_TRANSACTIONS,
    KAFKA_REBALANCES,
    KAFKA_TRANSACTIONS,
    KAFKA_TRANSACTION_AGE,
    KAFKA_PROBLEMS,
    KAFKA_LOSSES,
    STORAGE_SIZE,
    FLUSH_BEHIND,
    RESERVE_TIME,
    DISK_SIZE,
    DISK_AVAILABLE,
    DISK_FULL,
    KEPT_FILES,
    KEPT_SIZE,
    DAMAGE,
    DAMAGE_FOUND,
    PROMISED_SIZE,
    PROMISED_LIMIT,
    QUEUES,
    APPEND_TIME,
    FLUSH_TIME,
    APPENDED,
    APPEND_FAILED,
    PULLS,
    TIMING,
    TIMER_LATENCY,
    TIMER_LAG,
    TIMER_NEW,
    TIMER_NEW_TIME,
    TIMER_SNAPSHOT,
    TIMER_CAME,
    TIMER_DELIVERED,
    DELAY,
    TIMES_MISSING,
    ROLE,
    EPOCH,
    FOLLOWS,
    REPLICA_LAG,
    REPLICA_LAG_TIME,
    REPLICA_CONNECTED,
    IN_SYNC,
    REPLICAS_REFUSED,
    UNCONFIRMED,
    TIER_CALL_TIME,
    TIER_REQUEST_TIME,
    TIER_UPLOADED,
    TIER_DOWNLOADED,
    TIER_BEHIND,
    TIER_LATENCY,
    TIER_MOVED,
    TIER_OUT,
    TIER_CACHE_MESSAGES,
    TIER_CACHE_BYTES,
    TIER_CACHE_READS,
    TIER_CACHE_HITS,
    TIER_WAITING_FILES,
    TIER_WAITING_BYTES,
    TIER_FAILING,
];
