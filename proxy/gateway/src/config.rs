//! The settings of a gateway. The crate `proxy` reads them from the proxy's keys.

use std::sync::Arc;
use std::time::Duration;

use auth::quota::Rules;

use crate::grpc::namespaces::Ignored;

/// The limits and times that apply to clients.
#[derive(Debug, Clone)]
pub struct Config {
    pub cluster: String,
    pub name: String,
    pub body_bytes_max: usize,
    pub refuse_empty_bodies: bool,
    pub user_properties_max: usize,
    pub user_properties_bytes_max: usize,
    /// A message group has fewer bytes than this.
    pub message_group_bytes_max: usize,
    pub lite_topic_bytes_max: usize,
    /// Messages of lite topics that one client may hold.
    pub lite_receipts_max: usize,
    pub lite_subscriptions_per_second: u32,
    pub delay_max_ms: i64,
    pub transaction_recovery_seconds_max: i64,
    pub check_message_type: bool,
    pub ignored_namespaces: Ignored,
    /// How long messages are hidden whose receipts we renew.
    pub invisible_default_ms: i64,
    pub invisible_on_receive_min_ms: i64,
    pub invisible_max_ms: i64,
    pub auto_renew: bool,
    /// A receipt is not renewed once it has been held for this long.
    pub renew_max_ms: i64,
    /// A client that has said nothing for so long has left.
    pub client_silent_max: Duration,
    /// How often receipts and silent clients are looked at.
    pub renew_period: Duration,
    pub polling_max: Duration,
    /// Kept back from a client's time for the way to it.
    pub polling_reserve: Duration,
    pub receive_batch: i32,
    pub producer_attempts: i32,
    pub producer_backoff_ms: (i64, i64),
    pub producer_backoff_multiplier: i32,
    pub request_bytes_max: usize,
    /// How long a stopping proxy waits for answers that are still to come.
    pub drain_max: Duration,
    /// The rates of users from the key `quotas`, which the proxy passes on with each send.
    pub quotas: Arc<Rules>,
    /// Pauses of the delay levels, when delays are to be rounded up to one of them.
    pub delay_levels_ms: Option<Vec<i64>>,
    /// How often brokers are told that producers are here.
    pub heartbeat_period: Duration,
    /// Where gRPC clients export their metrics.
    pub collector: Collector,
}

/// The receiver of the metrics of gRPC clients (`metricCollectorMode`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Collector {
    #[default]
    Off,
    /// This proxy, which serves them with its own metrics.
    Proxy,
    External {
        host: String,
        port: u16,
    },
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster: "DefaultCluster".to_owned(),
            name: remoting::process::host_name(),
            body_bytes_max: 4 * 1024 * 1024,
            refuse_empty_bodies: true,
            user_properties_max: 128,
            user_properties_bytes_max: 16 * 1024,
            message_group_bytes_max: 64,
            lite_topic_bytes_max: 64,
            lite_receipts_max: 100,
            lite_subscriptions_per_second: 5000,
            delay_max_ms: 366 * 86_400_000,
            transaction_recovery_seconds_max: 3600,
            check_message_type: true,
            ignored_namespaces: Ignored::default(),
            invisible_default_ms: 60_000,
            invisible_on_receive_min_ms: 10_000,
            invisible_max_ms: 43_200_000,
            auto_renew: true,
            renew_max_ms: 10_800_000,
            client_silent_max: Duration::from_secs(120),
            renew_period: Duration::from_secs(5),
            polling_max: Duration::from_secs(20),
            polling_reserve: Duration::from_millis(100),
            receive_batch: 32,
            producer_attempts: 3,
            producer_backoff_ms: (10, 1000),
            producer_backoff_multiplier: 2,
            request_bytes_max: 136_314_880,
            drain_max: Duration::from_secs(30),
            quotas: Arc::default(),
            delay_levels_ms: None,
            heartbeat_period: Duration::from_secs(20),
            collector: Collector::Off,
        }
    }
}
