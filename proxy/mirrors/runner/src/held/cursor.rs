//! Decides whether a switch counts a held message as scheduled, gives it up, or sends it again. It
//! does no I/O.

use backend::Failed;
use mirror::held::Scheduled;
use protocol::reply::ReplyCode;
use serde::{Deserialize, Serialize};

/// After these refusals, repeating a send cannot help. A missing permission is not final, because
/// an operator can grant it.
pub(super) const FINAL: [ReplyCode; 2] = [ReplyCode::MessageIllegal, ReplyCode::TopicNotExist];

/// The progress of one target broker. Clusters store its JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The offset of the first held message that is not handled.
    pub(super) next: i64,
    pub(super) result: Scheduled,
}

impl Cursor {
    /// Passes the held message at `offset`, which the target has accepted.
    pub(super) fn accept(&mut self, offset: i64) {
        self.next = offset + 1;
        self.result.scheduled += 1;
    }

    /// Passes a message that the target can never store. The report gives the first such refusal.
    pub(super) fn give_up(&mut self, offset: i64, topic: &str, refusal: &Failed) {
        self.next = offset + 1;
        self.result.left += 1;

        let reason = || format!("the target refuses a message for the topic `{topic}`: {refusal}");
        self.result.reason.get_or_insert_with(reason);
    }

    /// Records the outcome of one send. After an error, the message must be sent again.
    pub(super) fn record(
        &mut self,
        offset: i64,
        topic: &str,
        outcome: Result<(), Failed>,
    ) -> Result<(), Failed> {
        match outcome {
            Ok(()) => self.accept(offset),
            Err(failed) if FINAL.into_iter().any(|code| failed.has_code(code)) => {
                self.give_up(offset, topic, &failed);
            }
            Err(failed) => return Err(failed),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use backend::refused;

    use super::*;

    #[test]
    fn a_held_message_is_given_up_only_if_sending_it_again_cannot_help() {
        let refusal = |code| Err(refused(code, "no"));
        let lost = Err(Failed::Unreadable("truncated".to_owned()));

        for (case, outcome, is_passed, scheduled, left) in [
            ("accepted", Ok(()), true, 1, 0),
            ("illegal", refusal(ReplyCode::MessageIllegal), true, 0, 1),
            ("no topic", refusal(ReplyCode::TopicNotExist), true, 0, 1),
            ("no permission", refusal(ReplyCode::NoPermission), false, 0, 0),
            ("busy", refusal(ReplyCode::SystemBusy), false, 0, 0),
            ("a lost response", lost, false, 0, 0),
        ] {
            let mut cursor = Cursor { next: 5, ..Cursor::default() };
            assert_eq!(cursor.record(7, "orders", outcome).is_ok(), is_passed, "{case}");

            assert_eq!(cursor.next, if is_passed { 8 } else { 5 }, "{case}");
            assert_eq!((cursor.result.scheduled, cursor.result.left), (scheduled, left), "{case}");
            assert_eq!(cursor.result.reason.is_some(), left > 0, "{case}");
        }
    }
}
