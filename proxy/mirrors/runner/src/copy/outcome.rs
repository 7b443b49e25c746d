//! Decides what a task does after a write to the target, and how large its next batch is. It does
//! no I/O.

use backend::Failed;
use backend::append::AppendError;
use protocol::reply::ReplyCode;

/// The result of writing one batch.
#[derive(Debug)]
pub(super) struct Written {
    /// The number of copies that the target is known to have stored.
    pub(super) stored: usize,
    /// The request that failed after these copies.
    pub(super) failure: Option<Failure>,
}

/// A request that has failed.
#[derive(Debug)]
pub(super) struct Failure {
    /// The number of copies in the request.
    pub(super) messages: usize,
    pub(super) error: AppendError,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The checkpoint in the slot has advanced.
    Stored,
    /// Nothing was stored, and a smaller batch may succeed.
    Split,
    /// The target refuses the first copy, for this reason.
    Refused(String),
    /// Another writer has changed the checkpoint.
    Conflict,
}

/// The most messages in the next batch. Each refusal halves it, until the target accepts the copies
/// or refuses a single one.
#[derive(Debug)]
pub(super) struct BatchLimit {
    pub(super) messages_max: usize,
    /// The value up to which each success doubles the limit again.
    ceiling: usize,
}

impl BatchLimit {
    pub(super) fn new(ceiling: usize) -> Self {
        Self { messages_max: ceiling, ceiling }
    }

    /// Adjusts the limit, and returns how the session continues.
    ///
    /// An error ends the session. This includes a lost response: the next session reads the
    /// checkpoint, which shows whether the write was stored.
    pub(super) fn judge(&mut self, written: Written) -> Result<Outcome, AppendError> {
        let Some(Failure { messages, error }) = written.failure else {
            self.messages_max = (self.messages_max * 2).min(self.ceiling);
            return Ok(Outcome::Stored);
        };
        match error {
            AppendError::Conflict(_) => return Ok(Outcome::Conflict),
            // A later message that is refused becomes the first of the next batch.
            AppendError::Failed(_) if written.stored > 0 => return Ok(Outcome::Stored),
            _ => {}
        }

        self.messages_max = (messages / 2).max(1);
        match error {
            AppendError::Failed(Failed::Refused { code, remark })
            | AppendError::Invalid { refusal: Failed::Refused { code, remark }, .. }
                if code == ReplyCode::MessageIllegal.to_wire() =>
            {
                Ok(if messages == 1 { Outcome::Refused(remark) } else { Outcome::Split })
            }
            error => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use backend::refused;

    use super::*;

    #[test]
    fn only_a_single_illegal_message_blocks_a_queue_and_a_lost_response_ends_the_session() {
        use Outcome::{Conflict, Split, Stored};

        let too_large = || refused(ReplyCode::MessageIllegal, "too large");
        let illegal = || AppendError::Failed(too_large());
        let invalid =
            || AppendError::Invalid { index: 0, reason: String::new(), refusal: too_large() };
        let busy = || AppendError::Failed(refused(ReplyCode::SystemBusy, "busy"));
        let lost = || AppendError::Unknown(Failed::Unreadable("truncated".to_owned()));
        let conflict = || AppendError::Conflict("changed".to_owned());

        let failed = |messages, error| Some(Failure { messages, error });
        let blocked = || Ok(Outcome::Refused("too large".to_owned()));

        // The limit is 64 before each case.
        for (case, stored, failure, expected, next_limit) in [
            ("all copies are stored", 8, None, Ok(Stored), 128),
            ("another proxy was faster", 0, failed(8, conflict()), Ok(Conflict), 64),
            ("it was faster than the sends", 8, failed(0, conflict()), Ok(Conflict), 64),
            ("a batch has an illegal message", 0, failed(8, illegal()), Ok(Split), 4),
            ("a batch has an invalid message", 0, failed(3, invalid()), Ok(Split), 1),
            ("the first message is illegal", 0, failed(1, illegal()), blocked(), 1),
            ("the first message is invalid", 0, failed(1, invalid()), blocked(), 1),
            ("a later send is refused", 3, failed(1, illegal()), Ok(Stored), 64),
            ("the target is busy", 0, failed(8, busy()), Err(busy()), 4),
            ("the response is lost", 0, failed(8, lost()), Err(lost()), 4),
            ("that of a later send is lost", 3, failed(1, lost()), Err(lost()), 1),
        ] {
            let mut limit = BatchLimit { messages_max: 64, ceiling: 1024 };
            assert_eq!(limit.judge(Written { stored, failure }), expected, "{case}");
            assert_eq!(limit.messages_max, next_limit, "{case}");
        }
    }
}
