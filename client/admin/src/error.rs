//! The errors of administrative operations.

use std::ops::RangeInclusive;

use protocol::body::BrokerData;
use protocol::reply::ReplyCode;
use remoting::peer::CallError;
use remoting::pool::Failed;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

pub(crate) const NO_BROKER: &str = "no broker is registered with the nameservers";

/// Why an operation failed. It is serialized as its message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A server rejected the request whose code is `request`. For a local rejection, `address` is empty and `request` is
    /// 0.
    #[error("{}{}", refusal_prefix(address, *code), summary(remark))]
    Refused { address: String, request: i32, code: i32, remark: String },
    #[error(transparent)]
    Call(#[from] CallError),
    /// A server closed an unencrypted connection without a reply, so it may require TLS.
    #[error("{0}")]
    ClosedWithoutTls(CallError),
    #[error("cannot decode the reply from {address}: {reason}")]
    Unreadable { address: String, reason: String },
    #[error("no nameserver address is given")]
    NoNameserver,
    #[error("{0}")]
    Invalid(String),
    #[error("the change would reach several clusters that share the nameservers: {}", .0.join(", "))]
    SeveralClusters(Vec<String>),
    /// `kind` is `topic` or `group`.
    #[error("the {kind} `{name}` already exists")]
    AlreadyExists { kind: &'static str, name: String },
    #[error("the {kind} `{name}` does not exist")]
    NoSuch { kind: String, name: String },
    #[error("{0}")]
    NotFound(String),
    /// The topic may exist on brokers that are not available.
    #[error("cannot look up the topic `{topic}`: {reason}")]
    NoRoute { topic: String, reason: String },
    /// The servers that an operation needs are not running or do not answer.
    #[error("{0}")]
    Unavailable(String),
    #[error("the topic `{0}` does not exist, and no broker creates topics automatically")]
    NoAutoCreation(String),
    #[error("no master broker has the address {0}")]
    NotAMaster(String),
    #[error("the broker group {broker} is not available: {reason}")]
    BrokerUnavailable { broker: String, reason: String },
}

/// The category of an [`Error`], from which a caller derives an exit status or an HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    Invalid,
    AlreadyExists,
    NotFound,
    PermissionDenied,
    Unreachable,
    Other,
}

impl Error {
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused { code, .. } => match ReplyCode::from_wire(*code) {
                Some(
                    ReplyCode::TopicNotExist
                    | ReplyCode::SubscriptionGroupNotExist
                    | ReplyCode::QueryNotFound
                    | ReplyCode::NoMessage
                    | ReplyCode::ConsumerNotOnline
                    | ReplyCode::BrokerNotExist
                    | ReplyCode::UserNotExist
                    | ReplyCode::PolicyNotExist,
                ) => ErrorKind::NotFound,
                Some(ReplyCode::NoPermission) => ErrorKind::PermissionDenied,
                // The server is shutting down, and has not looked at the request.
                Some(ReplyCode::GoAway) => ErrorKind::Unreachable,
                _ => ErrorKind::Other,
            },
            Self::Call(_)
            | Self::ClosedWithoutTls(_)
            | Self::NoRoute { .. }
            | Self::Unavailable(_)
            | Self::BrokerUnavailable { .. } => ErrorKind::Unreachable,
            Self::NoNameserver | Self::Invalid(_) | Self::SeveralClusters(_) => ErrorKind::Invalid,
            Self::AlreadyExists { .. } => ErrorKind::AlreadyExists,
            Self::NotFound(_)
            | Self::NoSuch { .. }
            | Self::NoAutoCreation(_)
            | Self::NotAMaster(_) => ErrorKind::NotFound,
            Self::Unreadable { .. } => ErrorKind::Other,
        }
    }

    /// Whether the error may end by itself, as it does after a restart or a failover.
    pub fn is_temporary(&self) -> bool {
        let codes =
            [ReplyCode::SystemBusy, ReplyCode::ServiceNotAvailable, ReplyCode::NotLeaderForQueue];
        self.kind() == ErrorKind::Unreachable || codes.into_iter().any(|code| self.is(code))
    }

    /// Whether a failed pull may concern only the message at its offset, as for a damaged record.
    /// Brokers report damage with their general error code.
    pub fn may_be_damage(&self) -> bool {
        self.is(ReplyCode::SystemError)
    }

    /// Whether a request was rejected with this reply code.
    pub fn is(&self, expected: ReplyCode) -> bool {
        matches!(self, Self::Refused { code, .. } if *code == expected.to_wire())
    }

    /// Adds the server's address and the request code to a failed call.
    pub fn of(address: &str, request: i32, failed: Failed) -> Self {
        let address = address.to_owned();
        match failed {
            Failed::Call(error) => Self::Call(error),
            Failed::Refused { code, remark } => Self::Refused { address, request, code, remark },
            Failed::Unreadable(reason) => Self::Unreadable { address, reason },
        }
    }

    /// Builds a rejection locally, with the reply code that RocketMQ's client uses for the same case.
    pub fn refusal(code: ReplyCode, remark: impl Into<String>) -> Self {
        let code = code.to_wire();
        let remark = remark.into();
        Self::Refused { address: String::new(), request: 0, code, remark }
    }

    /// The error that no topic, group or user (`kind`) has this name.
    pub fn no_such(kind: &str, name: &str) -> Self {
        Self::NoSuch { kind: kind.to_owned(), name: name.to_owned() }
    }

    /// Fails if the `field` has a value outside `range`.
    pub(crate) fn check_range(
        field: &str,
        value: Option<i32>,
        range: RangeInclusive<i64>,
    ) -> Result<(), Self> {
        let Some(value) = value.filter(|it| !range.contains(&i64::from(*it))) else {
            return Ok(());
        };
        let (min, max) = range.into_inner();
        Err(Self::Invalid(format!("{field} must be between {min} and {max}, not {value}")))
    }

    /// Replaces a nameserver's "no topic route info" with a message that the topic does not exist.
    pub fn without_route_remark(self) -> Self {
        if let Self::Refused { remark, .. } = &self
            && self.is(ReplyCode::TopicNotExist)
            && let Some((_, topic)) = remark.split_once("in name server for the topic: ")
        {
            return Self::no_such("topic", topic.lines().next().unwrap_or_default().trim());
        }
        self
    }

    /// Explains that a broker must run FerroMQ, if it does not know the request that would `action`.
    pub(crate) fn with_upgrade_advice(mut self, action: &str) -> Self {
        if self.is(ReplyCode::RequestCodeNotSupported)
            && let Self::Refused { remark, .. } = &mut self
        {
            *remark = format!("only a FerroMQ broker can {action}");
        }
        self
    }

    /// The reply from `address` could not be decoded.
    pub fn unreadable(address: &str, reason: impl std::fmt::Display) -> Self {
        Self::Unreadable { address: address.to_owned(), reason: format!("{reason:#}") }
    }
}

impl Serialize for Error {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

fn refusal_prefix(address: &str, code: i32) -> String {
    if address.is_empty() {
        return String::new();
    }
    format!("{address} refused with code {code}: ")
}

/// A server's remark on one line, without its link to the RocketMQ documentation.
fn summary(remark: &str) -> String {
    remark.split("\nSee https://").next().unwrap_or_default().trim().replace(char::is_control, " ")
}

/// A broker group that did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MissingBroker {
    pub broker: String,
    pub error: String,
}

impl MissingBroker {
    pub(crate) fn new(broker: &str, error: &impl ToString) -> Self {
        Self { broker: broker.to_owned(), error: error.to_string() }
    }

    /// A group that has only replicas, or no registered broker at all.
    pub(crate) fn without_master(group: &BrokerData) -> Self {
        let name = &group.broker_name;
        if !group.broker_addrs.is_empty() {
            return Self::new(name, &"it has no master");
        }
        let reason = format!(
            "it has left the nameservers (if it will not return, run `ferromq cluster broker forget {name}`)"
        );
        Self::new(name, &reason)
    }
}

impl From<MissingBroker> for Error {
    fn from(missing: MissingBroker) -> Self {
        Self::BrokerUnavailable { broker: missing.broker, reason: missing.error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_without_a_route_is_one_that_does_not_exist() {
        let message = |remark| {
            Error::refusal(ReplyCode::TopicNotExist, remark).without_route_remark().to_string()
        };
        let no_route =
            "No topic route info in name server for the topic: order\nSee https://x for it.";
        assert_eq!(message(no_route), "the topic `order` does not exist");
        assert_eq!(message("topic[order] not exist"), "topic[order] not exist");
    }
}
