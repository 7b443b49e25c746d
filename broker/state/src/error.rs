//! Converts log errors and invalid requests into error responses for clients.

use protocol::reply::{Refusal, ReplyCode};
use store::PushError;

/// Why the log takes nothing, as a client sees it.
pub fn refused(error: store::AppendError) -> Refusal {
    let code = match error {
        store::AppendError::Unsynced { .. } | store::AppendError::Sealed => ReplyCode::SystemBusy,
        _ => ReplyCode::ServiceNotAvailable,
    };
    Refusal::new(code, error.to_string())
}

/// What a client is told whose request met a defect of ours.
pub fn defect() -> Refusal {
    Refusal::new(ReplyCode::SystemError, "internal error in the broker; see the broker's log")
}

pub fn invalid(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(ReplyCode::InvalidParameter, error.to_string())
}

pub fn topic_missing(topic: &str) -> Refusal {
    Refusal::new(ReplyCode::TopicNotExist, format!("topic[{topic}] not exist, apply first please!"))
}

/// A message that may not be stored, whatever the state of the broker.
pub fn illegal(remark: String) -> Refusal {
    Refusal::new(ReplyCode::MessageIllegal, remark)
}

/// Why a message could not be encoded.
pub fn not_pushed(error: PushError) -> Refusal {
    match error {
        // Only for light queues new ones are made here.
        PushError::Queues(_) => Refusal::new(ReplyCode::LmqQuotaExceeded, error.to_string()),
        error => illegal(error.to_string()),
    }
}

/// A failure of the broker for which RocketMQ has no code of its own.
pub fn failed(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(ReplyCode::SystemError, error.to_string())
}

/// A change of the state, of pops or of the store's topics cannot be written.
pub fn unwritten(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(ReplyCode::ServiceNotAvailable, error.to_string())
}

/// Why nobody knows whether something is on disk.
pub fn not_durable(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(ReplyCode::ServiceNotAvailable, error.to_string())
}

/// The disk does not give back what it holds.
pub fn unreadable(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(ReplyCode::SystemError, format!("cannot read the store: {error}"))
}
