//! A compacted topic on one broker, in which tasks store their checkpoints together with their
//! output.

use backend::append::{AppendError, Appended, Condition, CopyEntry, GroupEntry, Placement};
use backend::{Backend, Failed};
use bytes::Bytes;
use protocol::header::topic::CreateTopic;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;

use crate::topics;

/// Keys with values. An empty value deletes its key.
#[derive(Debug)]
pub struct CheckpointTable {
    pub broker: String,
    pub topic: String,
    /// Appends to one queue of a compacted topic are serialized, so a busy table needs several.
    pub queues: i32,
}

/// The newest value of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The offset that the next commit of the key expects.
    pub offset: i64,
    pub value: Bytes,
}

/// A new value of a key, and everything that is stored atomically with it.
#[derive(Debug, Clone, Copy)]
pub struct Commit<'a> {
    pub key: &'a str,
    /// The offset that the key must have, or `None` if it must be absent.
    pub expected: Option<i64>,
    pub value: &'a [u8],
    /// Other keys of the table, with their values.
    pub others: &'a [(&'a str, &'a [u8])],
    pub output: Output<'a>,
}

/// Messages for other topics of the table's broker.
#[derive(Debug, Clone, Copy)]
pub enum Output<'a> {
    Messages(&'a [GroupEntry<'a>]),
    /// Only the table of a mirror accepts copies.
    Copies(&'a [CopyEntry<'a>]),
}

/// A commit that is as durable as the broker's configuration demands.
#[derive(Debug, PartialEq, Eq)]
pub struct Committed {
    /// The new offset of the key.
    pub offset: i64,
    /// The places of the output, then of the other keys, then of the key.
    pub places: Vec<Placement>,
}

/// The failure of a write. Decide by `outcome` whether it may have been stored.
#[derive(Debug, thiserror::Error)]
#[error("{sentence}")]
pub struct CommitError {
    pub outcome: Outcome,
    pub cause: AppendError,
    sentence: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The key has another offset, so this request has stored nothing.
    Conflict,
    /// The broker has refused the request, and has stored nothing.
    NotStored,
    /// The write may have been stored, may still be stored, or may be lost in a failover. Repeat
    /// the same commit, which the condition lets through only once, or start again from the stored
    /// key.
    Unknown,
}

impl CheckpointTable {
    /// Creates the topic unless it exists. A write does not create it.
    pub async fn create(&self, backend: &Backend) -> Result<(), Failed> {
        let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
        let request = CreateTopic { attributes, ..CreateTopic::plain(&self.topic, self.queues) };
        Box::pin(topics::create_on(backend, &self.broker, &request)).await
    }

    /// Never returns a write that a failover can remove. A missing topic has no keys.
    pub async fn read(&self, backend: &Backend, key: &str) -> Result<Option<Row>, AppendError> {
        match backend.read_key(&self.broker, &self.topic, key).await {
            Ok(found) => Ok(found.map(|found| Row { offset: found.offset, value: found.body })),
            Err(AppendError::Failed(failed)) if failed.has_code(ReplyCode::TopicNotExist) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Stores all parts of a commit, or none.
    pub async fn commit(
        &self,
        backend: &Backend,
        commit: Commit<'_>,
    ) -> Result<Committed, CommitError> {
        let Commit { key, expected, value, others, output } = commit;
        let condition = Condition { topic: &self.topic, key, expected };
        let values = [others, &[(key, value)]].concat();
        committed(self.append(backend, Some(condition), &values, output).await)
    }

    /// Stores values without a condition.
    pub async fn put(
        &self,
        backend: &Backend,
        values: &[(&str, &[u8])],
    ) -> Result<(), CommitError> {
        confirmed(self.append(backend, None, values, Output::Messages(&[])).await).map(drop)
    }

    async fn append(
        &self,
        backend: &Backend,
        condition: Option<Condition<'_>>,
        values: &[(&str, &[u8])],
        output: Output<'_>,
    ) -> Result<Appended, AppendError> {
        let keys: Vec<_> =
            values.iter().map(|(key, _)| properties::encode([(name::KEYS, *key)])).collect();
        let rows: Vec<_> = (values.iter().zip(&keys))
            .map(|((_, value), key)| GroupEntry::plain(&self.topic, -1, value, key))
            .collect();

        // The broker recognizes the commit of a flow by its last message, so the keys follow the
        // output.
        match output {
            Output::Messages(messages) => {
                backend.append_group(&self.broker, condition, &[messages, &rows].concat()).await
            }
            Output::Copies(copies) => {
                let rows: Vec<_> = rows.into_iter().map(CopyEntry::from).collect();
                backend.append_copies(&self.broker, condition, &[copies, &rows].concat()).await
            }
        }
    }
}

impl<'a> Commit<'a> {
    /// A commit of only one key.
    pub fn new(key: &'a str, expected: Option<i64>, value: &'a [u8]) -> Self {
        Self { key, expected, value, others: &[], output: Output::Messages(&[]) }
    }
}

impl CommitError {
    /// The broker's refusal, if it has this code and nothing was stored.
    pub fn refusal(&self, code: ReplyCode) -> Option<&Failed> {
        match &self.cause {
            AppendError::Failed(refusal) | AppendError::Invalid { refusal, .. } => Some(refusal)
                .filter(|refusal| self.outcome == Outcome::NotStored && refusal.has_code(code)),
            _ => None,
        }
    }
}

impl From<AppendError> for CommitError {
    fn from(cause: AppendError) -> Self {
        use ReplyCode::{BrokerNotExist, ServiceNotAvailable, SystemBusy};
        let outcome = match &cause {
            AppendError::Conflict(_) => Outcome::Conflict,
            AppendError::Unsupported | AppendError::Invalid { .. } => Outcome::NotStored,
            AppendError::Failed(failed @ Failed::Refused { .. })
                if ![SystemBusy, ServiceNotAvailable, BrokerNotExist]
                    .into_iter()
                    .any(|code| failed.has_code(code)) =>
            {
                Outcome::NotStored
            }
            // A temporary failure counts as unknown, which is always safe. A task can then repeat
            // its commit, and need not load its state again.
            AppendError::Failed(_) | AppendError::Unknown(_) => Outcome::Unknown,
        };
        Self { outcome, sentence: cause.to_string(), cause }
    }
}

fn confirmed(answer: Result<Appended, AppendError>) -> Result<Appended, CommitError> {
    let appended = answer?;
    if appended.code == 0 {
        return Ok(appended);
    }

    let sentence = "the flush or the replication was not confirmed".to_owned();
    let cause =
        AppendError::Unknown(Failed::Refused { code: appended.code, remark: sentence.clone() });
    Err(CommitError { outcome: Outcome::Unknown, cause, sentence })
}

fn committed(answer: Result<Appended, AppendError>) -> Result<Committed, CommitError> {
    let Appended { key_offset, messages, .. } = confirmed(answer)?;
    let missing = || AppendError::Unknown(Failed::Unreadable("it lacks the key's offset".into()));
    Ok(Committed { offset: key_offset.ok_or_else(missing)?, places: messages })
}

#[cfg(test)]
mod tests {
    use backend::refused;

    use super::*;

    #[test]
    fn only_a_confirmed_answer_with_an_offset_is_a_commit() {
        let of = |code, key_offset| {
            let answer = Ok(Appended { code, key_offset, messages: Vec::new() });
            committed(answer).map(|it| it.offset).map_err(|it| it.outcome)
        };
        assert_eq!(of(0, Some(7)), Ok(7));
        for (code, offset) in [(0, None), (10, Some(7)), (11, Some(7)), (12, Some(7))] {
            assert_eq!(of(code, offset), Err(Outcome::Unknown), "{code}");
        }
    }

    #[test]
    fn each_failure_says_whether_the_commit_may_have_been_stored() {
        use AppendError::{Failed as Refused, Invalid, Unknown};
        use ReplyCode::*;
        let with = |code| refused(code, "why");
        let garbled = || Failed::Unreadable("why".into());
        let invalid = Invalid { index: 0, reason: "why".into(), refusal: with(MessageIllegal) };
        for (cause, outcome, refusal) in [
            (AppendError::Conflict("why".into()), Outcome::Conflict, None),
            (AppendError::Unsupported, Outcome::NotStored, None),
            (invalid, Outcome::NotStored, Some(MessageIllegal)),
            (Refused(with(MessageIllegal)), Outcome::NotStored, Some(MessageIllegal)),
            (Refused(with(TopicNotExist)), Outcome::NotStored, Some(TopicNotExist)),
            (Refused(with(NoPermission)), Outcome::NotStored, Some(NoPermission)),
            (Refused(with(SystemBusy)), Outcome::Unknown, None),
            (Refused(with(ServiceNotAvailable)), Outcome::Unknown, None),
            (Refused(with(BrokerNotExist)), Outcome::Unknown, None),
            (Refused(garbled()), Outcome::Unknown, None),
            (Unknown(with(SystemError)), Outcome::Unknown, None),
            (Unknown(with(ServiceNotAvailable)), Outcome::Unknown, None),
            (Unknown(garbled()), Outcome::Unknown, None),
        ] {
            let error = committed(Err(cause.clone())).unwrap_err();
            let codes = [MessageIllegal, TopicNotExist, NoPermission, SystemBusy, SystemError];
            let found = codes.into_iter().find(|code| error.refusal(*code).is_some());
            assert_eq!((error.outcome, found), (outcome, refusal), "{cause:?}");
            assert_eq!(error.to_string(), cause.to_string());
        }
    }
}
