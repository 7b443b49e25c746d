//! The types of messages that a topic accepts, by its attribute `message.type`.

use std::time::Duration;

use protocol::body::TopicConfig;
use protocol::grpc::MessageType::{Delay, Fifo, Lite, Normal, Priority, Transaction};

use crate::Backend;
pub use crate::calls::MessageTypes;

/// The types that a topic of the type `MIXED` accepts.
pub const MIXED: MessageTypes = &[Normal, Fifo, Delay, Transaction];

/// How long brokers may take to return a topic's configuration. A message can also be sent without
/// it.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(1500);

impl Backend {
    /// Returns `None` if the topic or its type is unknown, or if no broker responds in time.
    pub async fn message_types(&self, topic: &str) -> Option<MessageTypes> {
        match self {
            Self::Cluster(cluster) => {
                let lookup = std::pin::pin!(cluster.topic(topic));
                let answer = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?;
                let config = answer.ok().flatten()?;
                of(&config)
            }
            Self::Local(local) => local.broker.message_types(topic),
        }
    }
}

/// Returns `None` if the attribute has an unknown value.
pub fn of(TopicConfig { attributes, .. }: &TopicConfig) -> Option<MessageTypes> {
    let named = attributes.get("message.type").or_else(|| attributes.get("+message.type"));
    Some(match named.map(String::as_str) {
        None | Some("NORMAL") => &[Normal],
        Some("FIFO") => &[Fifo],
        Some("DELAY") => &[Delay],
        Some("TRANSACTION") => &[Transaction],
        Some("LITE") => &[Lite],
        Some("PRIORITY") => &[Priority],
        Some("MIXED") => MIXED,
        Some(_) => return None,
    })
}
