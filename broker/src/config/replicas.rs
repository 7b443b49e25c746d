//! The settings for replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use super::error::ConfigError;
use super::reader::{Reader, addresses};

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
}

impl Replicas {
    pub(super) fn read(values: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let read = Reader { values };
        let role = match &*values["brokerRole"] {
            "ASYNC_MASTER" => BrokerRole::AsyncMaster,
            "SYNC_MASTER" => BrokerRole::SyncMaster,
            "SLAVE" => BrokerRole::Slave,
            _ => return Err(read.bad("brokerRole", "ASYNC_MASTER, SYNC_MASTER or SLAVE")),
        };
        let by_controller = read.flag("enableControllerMode")?;
        let id = read.number("brokerId", -1, i64::MAX)?;
        if !by_controller && role == BrokerRole::Slave && id <= 0 {
            return Err(read.bad("brokerId", "a slave has a number of its own, from 1"));
        }
        let controllers = addresses(&values["controllerAddr"]);
        if by_controller && controllers.is_empty() {
            return Err(read.bad("controllerAddr", "the addresses of the controller's nodes"));
        }
        let count = |key| read.number(key, 0, 64).map(|count| count as usize);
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
            slave_timeout: read.millis("slaveTimeout")?,
            behind_max_ms: read.number("haMaxTimeSlaveNotCatchup", 1, i64::MAX)? as u64,
            master: addresses(&values["haMasterAddress"]).into_iter().next(),
            reads_from_slaves: read.flag("slaveReadEnable")?,
            acting_master: read.flag("enableSlaveActingMaster")?,
        })
    }

    /// Whether a slave answers pulls.
    pub fn may_be_read(&self) -> bool {
        self.reads_from_slaves || self.acting_master
    }
}
