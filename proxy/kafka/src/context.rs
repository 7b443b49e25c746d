//! The context of the handlers in this crate: the whole server, the client's nodes, and audit
//! entries.

use std::ops::Deref;
use std::sync::Arc;

use auth::{Action, Operation};
use kafka_core::error::Refusal;
use kafka_core::roster::Node;
use kafka_core::topics::Topic;
use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::reply::{self, ReplyCode};
use remoting::{audit, clock};

use crate::groups::commits::Commits;
use crate::nodes::Nodes;
use crate::server::Server;
use crate::share_sessions::Sessions;

/// Any of these permissions shows a topic.
pub(crate) const DESCRIBE: &[Action] = &[Action::Pub, Action::Sub, Action::Get];
/// These requests name their operation, because one of RocketMQ's actions stands for several.
pub(crate) const CREATE: &[Action] = &[Action::Create, Action::Kafka(Operation::Create)];
pub(crate) const ALTER: &[Action] = &[Action::Update, Action::Kafka(Operation::Alter)];
pub(crate) const ALTER_CONFIGS: &[Action] =
    &[Action::Update, Action::Kafka(Operation::AlterConfigs)];
pub(crate) const DESCRIBE_PRODUCERS: &[Action] =
    &[Action::Pub, Action::Sub, Action::Get, Action::Kafka(Operation::Read)];
/// The permission on a topic in which a group's offsets are deleted.
pub(crate) const DELETE_OFFSETS: &[Action] =
    &[Action::Sub, Action::Get, Action::View, Action::Kafka(Operation::Read)];
pub(crate) const DESCRIBE_TOPIC_CONFIGS: &[Action] =
    &[Action::Pub, Action::Sub, Action::Get, Action::Kafka(Operation::DescribeConfigs)];
pub(crate) const DESCRIBE_BROKER_CONFIGS: &[Action] =
    &[Action::Get, Action::Kafka(Operation::DescribeConfigs)];

/// The place where a client has connected.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) listener: String,
    pub(crate) node: Node,
}

impl Endpoint {
    pub(crate) fn nodes(&self, server: &Server) -> Nodes {
        let Self { listener, node: own } = self;
        if !server.config.is_in_broker {
            return server.proxies.nodes(listener, own);
        }

        server.survey.read(|roster| {
            let live = roster.live().cloned().collect();
            let listed = roster.listed(clock::instant()).cloned().collect();
            let masters = roster.masters().map(|(group, node)| (group.to_owned(), node.clone()));
            Nodes::new(own, live, listed, masters.collect())
        })
    }
}

/// Extends the context of `kafka-core`, which has the caller and its permissions.
pub(crate) struct Context {
    pub(crate) core: Arc<kafka_core::context::Context>,
    pub(crate) server: Arc<Server>,
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) commits: Arc<Mutex<Commits>>,
    pub(crate) share_sessions: Arc<Mutex<Sessions>>,
}

impl Deref for Context {
    type Target = kafka_core::context::Context;

    fn deref(&self) -> &Self::Target {
        &self.core
    }
}

impl Context {
    /// Like `topic`, but also sees the latest changes through other proxies.
    pub(crate) async fn current_topic(
        &self,
        name: &str,
        any: &[Action],
    ) -> Result<Arc<Topic>, Refusal> {
        self.server.topic_cache.doubt(name);
        self.topic(name, any).await
    }

    pub(crate) fn nodes(&self) -> Nodes {
        self.endpoint.nodes(&self.server)
    }

    pub(crate) fn coordinator(&self, group: &str) -> Node {
        self.nodes().coordinator(group).clone()
    }

    /// Clients join the listings of all nodes, so a node lists only its own groups.
    pub(crate) fn coordinates(&self, group: &str) -> bool {
        self.coordinator(group).id == self.endpoint.node.id
    }

    /// Adds a change to the audit log and to the history of the cluster.
    pub(crate) fn audit<T>(&self, request: &str, object: &str, result: &Result<T, Refusal>) {
        use ResponseError as E;
        let refusal = |refusal: &Refusal| {
            let code = match refusal.code {
                E::TopicAuthorizationFailed
                | E::GroupAuthorizationFailed
                | E::ClusterAuthorizationFailed => ReplyCode::NoPermission,
                E::UnknownTopicOrPartition => ReplyCode::TopicNotExist,
                code if code.is_retriable() => ReplyCode::ServiceNotAvailable,
                _ => ReplyCode::InvalidParameter,
            };
            reply::Refusal::new(code, "")
        };

        let user = self.caller.as_ref().map_or("", |(_, principal)| principal.name());
        audit::Entry::new(user, self.remote.ip(), &format!("Kafka{request}"), object)
            .copied_to(&self.server.config.changes)
            .ended(&result.as_ref().map(|_| Command::reply(&Empty {})).map_err(refusal));
    }
}
