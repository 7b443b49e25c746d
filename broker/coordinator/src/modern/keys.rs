//! The keys under which the parts of a modern group are stored.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Member(String),
    Subscription(u32),
    Topic(String),
}

impl Key {
    pub(super) fn text(&self) -> String {
        match self {
            // A client may choose any id.
            Self::Member(id) => format!("member/{}", URL_SAFE_NO_PAD.encode(id)),
            Self::Subscription(id) => format!("subscription/{id}"),
            Self::Topic(name) => format!("topic/{name}"),
        }
    }
}
