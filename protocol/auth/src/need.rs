//! The permission that a request needs, in the terms of RocketMQ's ACL 2.0.

use serde::{Deserialize, Serialize};

/// What is done to a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Action {
    All,
    Pub,
    Sub,
    Create,
    Update,
    Delete,
    Get,
    List,
    /// Like `Get` and `List`, but without the contents of messages. RocketMQ does not have this action.
    View,
    /// An operation of Kafka's ACLs. RocketMQ does not have these actions.
    Kafka(Operation),
}

/// The operations of Kafka's ACLs that govern a request here, with their numbers in its protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
}

impl Operation {
    pub const EACH: [Self; 10] = [
        Self::All,
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
        Self::DescribeConfigs,
        Self::AlterConfigs,
        Self::IdempotentWrite,
    ];
}

impl Action {
    /// Reads a name in any case, as tools send it.
    pub fn named(name: &str) -> Option<Self> {
        use Action::{All, Create, Delete, Get, List, Pub, Sub, Update, View};
        let all = [All, Pub, Sub, Create, Update, Delete, Get, List, View];
        let mut all = all.into_iter().chain(Operation::EACH.map(Self::Kafka));
        all.find(|action| action.name().eq_ignore_ascii_case(name.trim()))
    }

    pub fn is_of_kafka(self) -> bool {
        matches!(self, Self::Kafka(_))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::All => "All",
            Self::Pub => "Pub",
            Self::Sub => "Sub",
            Self::Create => "Create",
            Self::Update => "Update",
            Self::Delete => "Delete",
            Self::Get => "Get",
            Self::List => "List",
            Self::View => "View",
            Self::Kafka(Operation::All) => "KafkaAll",
            Self::Kafka(Operation::Read) => "KafkaRead",
            Self::Kafka(Operation::Write) => "KafkaWrite",
            Self::Kafka(Operation::Create) => "KafkaCreate",
            Self::Kafka(Operation::Delete) => "KafkaDelete",
            Self::Kafka(Operation::Alter) => "KafkaAlter",
            Self::Kafka(Operation::Describe) => "KafkaDescribe",
            Self::Kafka(Operation::DescribeConfigs) => "KafkaDescribeConfigs",
            Self::Kafka(Operation::AlterConfigs) => "KafkaAlterConfigs",
            Self::Kafka(Operation::IdempotentWrite) => "KafkaIdempotentWrite",
        }
    }

    /// Whether an entry with this action applies to a request that needs one of `any`.
    pub fn covers(self, any: &[Self]) -> bool {
        let has = |action| any.contains(&action);
        has(self)
            || match self {
                Self::All => true,
                Self::Get => has(Self::View),
                // A request that consumers may send and producers may not can return messages.
                Self::View => {
                    (has(Self::Get) || has(Self::List)) && (has(Self::Pub) || !has(Self::Sub))
                }
                _ => false,
            }
    }
}

/// The kinds of things that are protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    Cluster,
    Topic,
    Group,
    /// A group, and a topic that it consumes.
    GroupAndTopic,
    /// An event bus.
    Bus,
    /// A rule, as `BUS/RULE`, with its targets.
    Rule,
    /// Credentials that targets of events use.
    Connection,
    /// An API destination: a URL with a connection.
    Destination,
    /// A flow, with its state and dead letters.
    Flow,
    /// The JavaScript and SQL of the flow with this name.
    Function,
    /// A mirror between two clusters.
    Mirror,
    /// The `transactional.id` of a Kafka producer.
    TransactionalId,
}

/// The permission that a kind of request needs: one of these actions on what it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    pub kind: Kind,
    pub any: &'static [Action],
}

/// One thing that a request names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Named<'a> {
    pub kind: Kind,
    pub name: &'a str,
}

impl std::fmt::Display for Named<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = match self.kind {
            Kind::Cluster => "Cluster",
            Kind::Topic => "Topic",
            Kind::Group | Kind::GroupAndTopic => "Group",
            Kind::Bus => "Bus",
            Kind::Rule => "Rule",
            Kind::Connection => "Connection",
            Kind::Destination => "Destination",
            Kind::Flow => "Flow",
            Kind::Function => "Function",
            Kind::Mirror => "Mirror",
            Kind::TransactionalId => "TransactionalId",
        };
        write!(f, "{kind}:{}", self.name)
    }
}
