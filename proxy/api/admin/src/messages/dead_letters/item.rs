//! The parts that the dead letters of rules and flows have in common.

use std::collections::BTreeMap;

use api_types::dead_letters::{DeadLetterReason, DeadLetterSource};
use events::event::Event;

use crate::messages::types::dead_letters::DeadLetterItem;
use crate::messages::view;

/// The number of reasons that a source lists.
const REASONS_MAX: usize = 5;

/// The sources of one kind, and warnings about those that could not be read.
pub(super) type Sources = (Vec<DeadLetterSource>, Vec<String>);

pub(super) fn of_event(
    position: String,
    died_ms: i64,
    event: &Event,
    bytes_max: usize,
) -> DeadLetterItem {
    let data: &[u8] = event.data.as_ref().map_or(&[], |data| data);
    let (body, body_base64) = view::body(data, bytes_max);
    let decoded = event.decoded_json().map(str::as_bytes);
    let attributes = event.attributes().map(|(name, value)| (name.to_owned(), value.to_owned()));
    DeadLetterItem {
        position,
        id: event.id.clone(),
        topic: None,
        died_ms,
        attempts: None,
        reason: None,
        stage: None,
        cause: None,
        rule: None,
        delivery: None,
        status: None,
        tag: Some(event.kind.clone()),
        keys: view::keys(event.attribute("keys")),
        size: data.len(),
        truncated: data.len().max(decoded.map_or(0, <[u8]>::len)) > bytes_max,
        body,
        body_base64,
        decoded: decoded.and_then(|json| view::body(json, bytes_max).0),
        attributes: (bytes_max == usize::MAX).then(|| attributes.collect()),
        origin: None,
        line: None,
        tombstone: None,
        record: None,
    }
}

pub(super) fn most_frequent(counts: BTreeMap<String, i64>) -> Vec<DeadLetterReason> {
    let mut reasons: Vec<_> =
        counts.into_iter().map(|(reason, count)| DeadLetterReason { reason, count }).collect();
    reasons.sort_by_key(|it| -it.count);
    reasons.truncate(REASONS_MAX);
    reasons
}

/// The error that ends an incomplete export.
pub(super) fn partly_searched(count: usize) -> api::Error {
    api::Error::unavailable(format!("only the oldest {count} dead letters were searched"))
}

pub(super) fn invalid_cursor() -> api::Error {
    api::Error::invalid_parameter(
        "after",
        "the parameter `after` must be the value of `next` in the previous page",
    )
}

pub(super) fn bridge_is_off() -> api::Error {
    api::Error::unsupported(
        "this proxy runs no rules or flows, because its event bridge is switched off",
    )
}
