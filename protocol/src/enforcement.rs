//! Lets brokers refuse the messages that no proxy has checked against the enforced schema of their topic.
//!
//! Brokers do not read bodies. Proxies list the topics with an enforced schema in an attribute of [`MARKER_TOPIC`], and
//! mark the requests whose messages they have checked.

use crate::frame::Command;
use crate::reply::{Refusal, ReplyCode};

/// An empty topic on all brokers, while some topic has an enforced schema.
pub const MARKER_TOPIC: &str = "EVENTBRIDGE_RULES_ENFORCED";
/// The attribute of [`MARKER_TOPIC`] with the names of these topics, which [`SEPARATOR`] separates.
pub const TOPICS_ATTRIBUTE: &str = "enforced.topics";
pub const SEPARATOR: &str = ";";
/// Limit (Registry): Topics with an enforced subject.
pub const TOPICS_MAX: usize = 2000;
/// The end of a checked request's remark. Signatures do not cover the remark, so a proxy can set it in the request of a
/// client.
pub const CHECKED: &str = "checked";

/// Says that a proxy has checked the messages of a request.
#[inline]
pub fn mark(request: &mut Command<'_>) {
    request.remark = Some(CHECKED.into());
}

pub fn is_checked(request: &Command<'_>) -> bool {
    request.remark.as_deref().is_some_and(|remark| remark.ends_with(CHECKED))
}

/// The refusal of a message that no proxy has checked.
#[cold]
pub fn unchecked(topic: &str) -> Refusal {
    let remark = format!(
        "the topic `{topic}` has an enforced schema, which only a proxy with the event bridge can check; give the \
         client the address of such a proxy as its nameserver"
    );
    Refusal::new(ReplyCode::NeedsProxy, remark)
}
