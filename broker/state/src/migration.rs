//! Reads the lines of the state that only earlier releases wrote.

/// The kind under which a line is read. Up to release 0.5.0, a `static-topic` line omitted the queues that had moved,
/// and a `moved-topic` line followed with the whole mapping.
pub(crate) fn current_kind(kind: &str) -> &str {
    if kind == "moved-topic" { "static-topic" } else { kind }
}
