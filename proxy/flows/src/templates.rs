//! Complete flows for common jobs, which `ferromq flow new` prints.

/// A file with one flow and its tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Template {
    pub name: &'static str,
    pub summary: &'static str,
    pub text: &'static str,
}

macro_rules! templates {
    ($($name:literal: $summary:literal,)*) => {
        &[$(Template {
            name: $name,
            summary: $summary,
            text: concat!("# ", $summary, "\n", include_str!(concat!("../templates/", $name, ".yaml"))),
        }),*]
    };
}

pub const TEMPLATES: &[Template] = templates! {
    "filter": "Keeps only the messages that match a condition.",
    "map": "Selects and renames fields.",
    "compute": "Filters and computes fields with SQL expressions.",
    "mask": "Masks, hashes and removes personal data.",
    "convert": "Converts CSV to JSON.",
    "logs": "Parses log lines with a regular expression.",
    "split": "Creates a message for each element of an array.",
    "route": "Sends each message to a topic that depends on its content.",
    "enrich": "Adds a record from a compacted topic.",
    "call": "Adds the response of an HTTP service.",
    "function": "Transforms messages with JavaScript.",
    "dedupe": "Drops messages whose key has already been seen.",
    "window": "Computes a count and a sum for each key and minute.",
    "totals": "Keeps a running count and sum for each key.",
    "join": "Adds the payment to each order, and finds unpaid orders.",
    "import": "Copies a topic from another RocketMQ cluster.",
    "cdc": "Publishes the new and changed rows of a database table.",
};
