//! The cluster level, which decides the stored forms and requests that servers may use.
//!
//! Each release supports the levels up to [`Level::NEWEST`]. A cluster keeps its level through an upgrade, so the
//! previous release can still share it and open its stores. An operator then raises the level, which is final.
//!
//! A new form needs a [`Feature`] if the previous release would misread it or fail on it. An addition that the previous
//! release skips without harm needs none.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::frame::Command;
use crate::header::Empty;
use crate::json::{self, Dialect};

/// The command that raises the level.
pub const RAISE_COMMAND: &str = "ferromq cluster level raise";

/// The header in which the HTTP API names the highest level that its proxy supports.
pub const SUPPORTED_HEADER: &str = "ferromq-level";

/// The level of a cluster or a store, or the highest one that a program supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Level(pub u32);

/// A stored form or request that not every level has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// A side of a mirror has `insecure` or `serverName`.
    MirrorVerification,
    /// A slave whose disk is full asks its master for the purges that it cannot store.
    PurgesAtFullSlave,
    /// A rule delivers a redriven event that its filter does not match.
    UnmatchedRedrives,
    /// A broker reads the messages of a damaged kept file at another replica.
    RepairOfKeptFiles,
    /// A broker saves a setting of release 0.6.0 that was changed at run time.
    NewSavedSettings,
    /// A broker group stores the settings that were changed at run time in its log.
    GroupSettings,
    /// The proxy counts the waiting events that a change of a rule would drop, and asks for a confirmation.
    CountedWaitingEvents,
    /// Users, roles and quotas have versions, and the masters of a cluster reconcile them.
    ClusterRecords,
    /// A user has two valid secrets.
    SecondSecret,
    /// A proxy seals the secrets inside targets, seals with the cluster credentials, and names the key of each secret.
    SealedDefinitions,
    /// Brokers know the topics with an enforced schema, and refuse the messages that no proxy has checked.
    EnforcedTopics,
    /// Brokers store the batches of Kafka's producers whole, and keep the state of these producers.
    WholeBatches,
    /// Brokers store the states of Kafka's producers and transactions in a binary form.
    PackedStates,
    /// Proxies and brokers report the groups of their Kafka consumers to all masters.
    KafkaConsumerReports,
    /// An ordered pop passes the messages of blocked message groups.
    OrderByMessageGroup,
    /// Each instance of a group has its own pop ledgers.
    Broadcasting,
    /// A group has lanes.
    Lanes,
    /// A topic stores a repeated send once.
    Deduplication,
    /// A topic records its deliveries.
    RecordedDeliveries,
    /// A Kafka group has members of both protocols.
    MixedGroups,
    /// The record of a Kafka topic has leader epochs.
    LeaderEpochs,
    /// The ACLs of the user `*` apply to all users.
    AclsForAllUsers,
    /// The secret of a user consists of SCRAM credentials.
    ScramCredentials,
}

impl Feature {
    fn level(self) -> Level {
        match self {
            Self::PurgesAtFullSlave
            | Self::MirrorVerification
            | Self::UnmatchedRedrives
            | Self::ClusterRecords
            | Self::SecondSecret
            | Self::EnforcedTopics
            | Self::WholeBatches
            | Self::KafkaConsumerReports
            | Self::OrderByMessageGroup
            | Self::Broadcasting
            | Self::Lanes
            | Self::Deduplication
            | Self::RecordedDeliveries
            | Self::PackedStates
            | Self::MixedGroups
            | Self::LeaderEpochs
            | Self::AclsForAllUsers
            | Self::ScramCredentials
            | Self::RepairOfKeptFiles
            | Self::NewSavedSettings
            | Self::SealedDefinitions
            | Self::GroupSettings
            | Self::CountedWaitingEvents => Level(2),
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::MirrorVerification => "a mirror with `insecure` or `serverName`",
            Self::PurgesAtFullSlave => "applying the master's purges on a full disk",
            Self::ClusterRecords => "storing a record for the whole cluster",
            Self::EnforcedTopics => "refusing unchecked messages at brokers",
            Self::WholeBatches => "storing a Kafka batch whole",
            Self::PackedStates => "the binary form of Kafka transactions",
            Self::KafkaConsumerReports => "reporting the groups of Kafka consumers",
            Self::OrderByMessageGroup => "passing the messages of a blocked message group",
            Self::Broadcasting => "the message model of a group",
            Self::Lanes => "a group with lanes",
            Self::MixedGroups => "a group with both of Kafka's protocols",
            Self::LeaderEpochs => "the leader epoch of a Kafka topic",
            Self::AclsForAllUsers => "an ACL for all users",
            Self::ScramCredentials => "storing a SCRAM credential",
            Self::Deduplication => "a deduplication window",
            Self::RecordedDeliveries => "recording the deliveries of a topic",
            Self::SecondSecret => "keeping the old password of a user",
            Self::RepairOfKeptFiles => "the repair of a kept file from another replica",
            Self::SealedDefinitions => "sealing the secrets of definitions",
            Self::NewSavedSettings => "changing this setting at run time",
            Self::GroupSettings => "passing a changed setting on to absent replicas",
            Self::CountedWaitingEvents => "counting the events that a change of a rule drops",
            Self::UnmatchedRedrives => {
                "the redrive of an event that the rule's filter does not match"
            }
        }
    }
}

impl Level {
    /// The level of a store, message or program that names none.
    pub const FIRST: Self = Self(1);
    /// The highest level that this program supports, and the level of a new cluster.
    pub const NEWEST: Self = Self(2);

    /// Decides whether a cluster with this level may use a feature.
    pub fn require(self, feature: Feature) -> Result<(), LevelTooLow> {
        if self >= feature.level() { Ok(()) } else { Err(LevelTooLow { feature, level: self }) }
    }

    pub fn allows(self, feature: Feature) -> bool {
        self.require(feature).is_ok()
    }

    /// Decides whether data of this level may go to a program that supports the levels up to `supported`.
    pub fn admit(self, supported: Self) -> Result<(), UnsupportedLevel> {
        if supported >= self { Ok(()) } else { Err(UnsupportedLevel { level: self, supported }) }
    }

    pub fn is_first(&self) -> bool {
        *self <= Self::FIRST
    }
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl FromStr for Level {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} needs cluster level {}, but the cluster has level {level}; upgrade all servers, and then run `{RAISE_COMMAND}`",
    feature.description(),
    feature.level()
)]
pub struct LevelTooLow {
    feature: Feature,
    level: Level,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data has cluster level {level}, but the program supports only level {supported}; use a newer release of FerroMQ"
)]
pub struct UnsupportedLevel {
    level: Level,
    supported: Level,
}

/// The reply to `GetLevel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LevelReport {
    pub supported: Level,
    /// The level of a broker's store. Other servers have none.
    pub stored: Option<Level>,
    /// The time until a master that has just started has heard from every running proxy.
    pub proxies_known_in_ms: u64,
    /// Whether a broker passes changes of users, roles and quotas on to the other broker groups.
    pub shares_records: bool,
}

impl LevelReport {
    /// The reply of a nameserver or a controller.
    pub fn stateless_reply() -> Command<'static> {
        let report = Self { supported: Level::NEWEST, ..Self::default() };
        Command::reply(&Empty {}).with_body(json::write(&report, Dialect::Standard))
    }
}

/// The body of `RaiseLevel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    pub level: Level,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_needs_a_higher_level_names_the_command() {
        let refusal = Level::FIRST.require(Feature::PurgesAtFullSlave).unwrap_err().to_string();
        assert!(
            refusal.contains("needs cluster level 2, but the cluster has level 1"),
            "{refusal}"
        );
        assert!(refusal.ends_with("`ferromq cluster level raise`"), "{refusal}");
        assert!(Level::NEWEST.allows(Feature::PurgesAtFullSlave));
    }

    #[test]
    fn data_goes_only_to_a_program_that_supports_its_level() {
        let admitted = [1, 2, 3].map(|supported| Level(2).admit(Level(supported)).is_ok());
        assert_eq!(admitted, [false, true, true]);
    }
}
