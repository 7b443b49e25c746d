//! The outcome of a relayed request.

use backend::Failed;
use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};

/// The response to a request, or the error to send instead.
pub(super) type Outcome = Result<Command<'static>, Refusal>;

pub(super) fn failed(failure: Failed) -> Refusal {
    match failure {
        Failed::Refused { code, remark } => {
            let code = ReplyCode::from_wire(code).unwrap_or(ReplyCode::SystemError);
            Refusal::new(code, remark)
        }
        other => Refusal::new(ReplyCode::ServiceNotAvailable, other.to_string()),
    }
}
