//! Translates the outcome of an append to the answer for a producer. It does no I/O.

use backend::append::AppendError;
use kafka_protocol::error::ResponseError;
use protocol::reply::ReplyCode;

use crate::batches::invalid;
use crate::error::Refusal;
use crate::producers::Verdict;

/// The first offset of a batch, or the reason why it has none.
pub(super) fn offset_of(verdict: Verdict) -> Result<i64, Refusal> {
    use ResponseError::{DuplicateSequenceNumber, InvalidProducerEpoch, OutOfOrderSequenceNumber};
    let (code, message) = match verdict {
        Verdict::Stored(offset @ 0..) => return Ok(offset),
        Verdict::Stored(_) => (DuplicateSequenceNumber, "the batch was stored before"),
        Verdict::Refused(refusal) => return Err(refusal),
        Verdict::OldEpoch => (InvalidProducerEpoch, "the producer has a newer epoch"),
        Verdict::OutOfOrder => {
            (OutOfOrderSequenceNumber, "the batch does not follow the producer's last batch")
        }
    };
    Err(Refusal::new(code, message))
}

/// The error for a batch that has been throttled for too long.
pub(super) fn timed_out() -> Refusal {
    let message = "the broker is busy, or the quota of the user, topic or team is used up";
    Refusal::new(ResponseError::RequestTimedOut, message)
}

/// The error for a batch whose append has failed.
pub(super) fn of_append(error: AppendError) -> Refusal {
    match error {
        // Clients take the codes about leaders as proof that nothing was stored.
        AppendError::Unknown(_) => Refusal { code: ResponseError::RequestTimedOut, ..error.into() },
        AppendError::Invalid { reason, .. } => invalid(reason),
        AppendError::Failed(failed) if failed.has_code(ReplyCode::MessageIllegal) => {
            invalid(Refusal::from(failed).message)
        }
        AppendError::Failed(failed) if failed.has_code(ReplyCode::NotEnoughReplicas) => {
            Refusal { code: ResponseError::NotEnoughReplicas, ..failed.into() }
        }
        AppendError::Failed(failed) if failed.has_code(ReplyCode::DiskFull) => {
            Refusal { code: ResponseError::KafkaStorageError, ..failed.into() }
        }
        AppendError::Failed(failed)
            if failed.has_code(ReplyCode::QuotaExceeded)
                || failed.has_code(ReplyCode::NeedsProxy) =>
        {
            Refusal { code: ResponseError::PolicyViolation, ..failed.into() }
        }
        _ => error.into(),
    }
}

/// Whether a result of [`of_append`] can mean that the partition has moved.
pub(super) fn suggests_stale_route(refusal: &Refusal) -> bool {
    refusal.code == ResponseError::LeaderNotAvailable
}

#[cfg(test)]
mod tests {
    use backend::Failed;
    use kafka_protocol::error::ResponseError as Code;

    use super::*;

    #[test]
    fn only_an_append_that_stored_nothing_gets_a_code_about_leaders() {
        let refused =
            |code: ReplyCode| Failed::Refused { code: code.to_wire(), remark: "no".into() };
        let failed = |code| AppendError::Failed(refused(code));
        let refusal = refused(ReplyCode::SystemError);
        let invalid = AppendError::Invalid { index: 0, reason: "no".into(), refusal };

        for (error, code, is_stale) in [
            (AppendError::Unknown(refused(ReplyCode::SystemError)), Code::RequestTimedOut, false),
            (AppendError::Unknown(refused(ReplyCode::DiskFull)), Code::RequestTimedOut, false),
            (invalid, Code::InvalidRecord, false),
            (failed(ReplyCode::MessageIllegal), Code::InvalidRecord, false),
            (failed(ReplyCode::NotEnoughReplicas), Code::NotEnoughReplicas, false),
            (failed(ReplyCode::DiskFull), Code::KafkaStorageError, false),
            (failed(ReplyCode::QuotaExceeded), Code::PolicyViolation, false),
            (failed(ReplyCode::NotLeaderForQueue), Code::NotLeaderOrFollower, true),
            (failed(ReplyCode::TopicNotExist), Code::NotLeaderOrFollower, true),
            (AppendError::Conflict("no".into()), Code::NotLeaderOrFollower, true),
            (AppendError::Unsupported, Code::NotLeaderOrFollower, true),
        ] {
            let case = format!("{error:?}");
            let refusal = of_append(error);
            assert_eq!(suggests_stale_route(&refusal), is_stale, "{case}");
            assert_eq!(refusal.for_partition().code, code, "{case}");
        }
    }

    #[test]
    fn a_duplicate_gets_its_first_offset_while_that_is_known() {
        for (verdict, expected) in [
            (Verdict::Stored(0), Ok(0)),
            (Verdict::Stored(-1), Err(Code::DuplicateSequenceNumber)),
            (Verdict::OldEpoch, Err(Code::InvalidProducerEpoch)),
            (Verdict::OutOfOrder, Err(Code::OutOfOrderSequenceNumber)),
            (Verdict::Refused(Refusal::new(Code::InvalidTxnState, "")), Err(Code::InvalidTxnState)),
        ] {
            let case = format!("{verdict:?}");
            assert_eq!(offset_of(verdict).map_err(|refusal| refusal.code), expected, "{case}");
        }
    }
}
