//! The settings for replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use replication::replica_set::Rule;

use super::error::ConfigError;
use super::reader::{Reader, addresses};

/// The key that limits how long a master with fixed roles waits for its slaves at the start.
pub const RECOVERY_TIMEOUT: &str = "replicaRecoveryTimeoutMillis";
const SKIPPED_DAMAGE: &str = "skipDamagedData";

fn positions(text: &str) -> Option<BTreeSet<u64>> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(|part| part.parse().ok()).collect()
}

/// `brokerRole`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerRole {
    /// Answers when the master has a message.
    AsyncMaster,
    /// Answers when `inSyncReplicas` have it, the master among them.
    SyncMaster,
    /// Follows a master.
    Slave,
}

#[derive(Debug, Clone)]
pub struct Replicas {
    pub role: BrokerRole,
    /// A controller says who is master (`enableControllerMode`), and these are its nodes.
    pub by_controller: bool,
    pub controllers: Vec<String>,
    /// How long this broker may be silent before controllers replace it.
    pub heartbeat_timeout: Duration,
    /// The lower wins an election among equals.
    pub election_priority: i32,
    pub in_sync_replicas: usize,
    /// With a controller, senders wait for the whole in-sync set, and not for `in_sync_replicas`.
    pub all_acknowledge: bool,
    /// Nothing where the number of members decides.
    pub min_in_sync_replicas: Option<usize>,
    /// With fixed roles, senders wait only for slaves that are connected and at most `gap_max` bytes behind.
    pub auto_in_sync: bool,
    pub gap_max: u64,
    /// How long a master with fixed roles waits at its start for the reports of its slaves.
    /// `None` means no limit.
    pub recovery_timeout: Option<Duration>,
    /// How long a master with fixed roles reports an absent slave.
    pub absent_max_ms: u64,
    /// How long a sender waits for replicas.
    pub slave_timeout: Duration,
    /// When a follower that has not all there is leaves the in-sync set.
    pub behind_max_ms: u64,
    /// Where the master replicates, if nameservers are not to say it.
    pub master: Option<String>,
    /// Consumers may read from a slave, also while there is a master.
    pub reads_from_slaves: bool,
    /// Without a master, nameservers show the slave with the lowest id in its place, to be read.
    pub acting_master: bool,
    /// The log positions of the damage that readers skip, because no replica can repair it.
    pub skipped_damage: BTreeSet<u64>,
}

impl Replicas {
    pub(super) fn read(values: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let read = Reader { values };
        let role = match &*values["brokerRole"] {
            "ASYNC_MASTER" => BrokerRole::AsyncMaster,
            "SYNC_MASTER" => BrokerRole::SyncMaster,
            "SLAVE" => BrokerRole::Slave,
            _ => return Err(read.bad("brokerRole", "expected ASYNC_MASTER, SYNC_MASTER or SLAVE")),
        };
        let by_controller = read.flag("enableControllerMode")?;
        let id = read.number("brokerId", -1, i64::MAX)?;
        if !by_controller && role == BrokerRole::Slave && id <= 0 {
            return Err(read.bad("brokerId", "a slave needs a unique id of 1 or higher"));
        }
        let controllers = addresses(&values["controllerAddr"]);
        if by_controller && controllers.is_empty() {
            return Err(read.bad(
                "controllerAddr",
                "enableControllerMode=true requires the addresses of the controllers",
            ));
        }
        let count = |key| read.number(key, 0, 64).map(|count| count as usize);
        let recovery_timeout = match (&*values[RECOVERY_TIMEOUT], role) {
            // The end of the wait can discard acknowledged messages, so the operator decides on it.
            ("null" | "", BrokerRole::SyncMaster) => None,
            // Other masters have flushed what they acknowledge, or promise no copies.
            ("null" | "", _) => Some(Duration::ZERO),
            (text, _) => Some(text.parse().map(Duration::from_millis).map_err(|_| {
                read.bad(RECOVERY_TIMEOUT, "expected a number of milliseconds, 0 or more")
            })?),
        };
        Ok(Self {
            role,
            by_controller,
            controllers,
            heartbeat_timeout: read.millis("controllerHeartBeatTimeoutMills")?,
            election_priority: read.number("brokerElectionPriority", 0, i64::from(i32::MAX))?
                as i32,
            in_sync_replicas: count("inSyncReplicas")?.max(1),
            // A typo gives up no safety.
            all_acknowledge: read.flag("allAckInSyncStateSet").unwrap_or(true),
            min_in_sync_replicas: Some(count("minInSyncReplicas")?).filter(|count| *count > 0),
            // As in RocketMQ, an unreadable value of these two leaves the default.
            auto_in_sync: read.flag("enableAutoInSyncReplicas").unwrap_or(false),
            gap_max: read.number("haMaxGapNotInSync", 0, i64::MAX).unwrap_or(256 << 20) as u64,
            recovery_timeout,
            absent_max_ms: read.number("slaveAbsenceTimeoutMillis", 0, i64::MAX)? as u64,
            slave_timeout: read.millis("slaveTimeout")?,
            behind_max_ms: read.number("haMaxTimeSlaveNotCatchup", 1, i64::MAX)? as u64,
            master: addresses(&values["haMasterAddress"]).into_iter().next(),
            reads_from_slaves: read.flag("slaveReadEnable")?,
            acting_master: read.flag("enableSlaveActingMaster")?,
            skipped_damage: positions(&values[SKIPPED_DAMAGE]).ok_or_else(|| {
                read.bad(
                    SKIPPED_DAMAGE,
                    "expected the log positions that `ferromq doctor` names, separated by commas",
                )
            })?,
        })
    }

    /// The replicas for which this broker waits as a master.
    pub(super) fn rule(&self) -> Rule {
        let Self { in_sync_replicas: copies, auto_in_sync, gap_max, .. } = *self;
        let min = self.min_in_sync_replicas.unwrap_or(1);
        match (self.by_controller, self.role) {
            (true, _) => Rule::InSync { min: self.min_in_sync_replicas },
            (false, BrokerRole::SyncMaster) if auto_in_sync && copies.max(min) > 1 => {
                Rule::Available { copies, min, gap_max }
            }
            (false, BrokerRole::SyncMaster) if copies > 1 => Rule::Copies(copies),
            _ => Rule::Own,
        }
    }

    /// Whether a slave answers pulls.
    pub fn may_be_read(&self) -> bool {
        self.reads_from_slaves || self.acting_master
    }
}
