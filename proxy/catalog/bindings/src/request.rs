//! The input of the generator.

use serde_json::Value;

use crate::language::Language;

/// The event types of one bus, or the tags of one topic, for which code is generated.
#[derive(Debug, Clone)]
pub struct Request {
    pub language: Language,
    pub package: String,
    /// Empty for a plain topic.
    pub bus: String,
    pub topic: String,
    /// The examples use the first type. Otherwise, the order has no effect.
    pub events: Vec<Event>,
}

/// An event type with one version of its schema.
#[derive(Debug, Clone, Default)]
pub struct Event {
    pub kind: String,
    /// The tag of the messages that carry the events; empty for all messages of a topic.
    pub tag: String,
    pub description: String,
    pub version: u32,
    /// The hash of the schema.
    pub id: String,
    pub schema: Value,
    /// For a plain topic, the query with which messages are published.
    pub query: Option<String>,
}
