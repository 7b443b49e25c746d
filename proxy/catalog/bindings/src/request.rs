//! The input of the generator.

use serde_json::Value;

use crate::language::Language;

/// The event types of one bus for which code is generated.
#[derive(Debug, Clone)]
pub struct Request {
    pub language: Language,
    pub package: String,
    pub bus: String,
    pub topic: String,
    /// The examples use the first type. Otherwise, the order has no effect.
    pub events: Vec<Event>,
}

/// An event type with one version of its schema.
#[derive(Debug, Clone, Default)]
pub struct Event {
    pub kind: String,
    /// The tag of the messages that carry the events.
    pub tag: String,
    pub description: String,
    pub version: u32,
    /// The hash of the schema.
    pub id: String,
    pub schema: Value,
}
