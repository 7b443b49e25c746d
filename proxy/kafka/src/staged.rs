//! Writes the states of transactional producers, and reads their staged batches.

use backend::append::{AppendError, CopyEntry};
use backend::{Backend, Failed};
use kafka_core::producers::{self, Row, StateSlot};
use protocol::header::topic::CreateTopic;
use protocol::kafka::staging::{self, Action, Batch, Change, Changed, Read};
use protocol::kafka::{Guard, staged_topic};
use protocol::reply::ReplyCode;
use worker::topics::create_on;

const QUEUES: i32 = 8;

/// The conditional writes of one producer's state. Each fails if the state has changed since its
/// row was read, and otherwise updates the row.
#[derive(Clone, Copy)]
pub(crate) struct Writer<'a> {
    pub(crate) backend: &'a Backend,
    pub(crate) slot: &'a StateSlot,
    pub(crate) guard: Option<&'a Guard>,
}

impl Writer<'_> {
    /// Stores only the state.
    pub(crate) async fn save(self, row: &mut Row) -> Result<(), AppendError> {
        if row.state.staged.is_some() {
            self.change(row, Action::Save, &[]).await
        } else {
            self.append(row, &[]).await
        }
    }

    pub(crate) async fn change(
        self,
        row: &mut Row,
        action: Action,
        batches: &[Batch<'_>],
    ) -> Result<(), AppendError> {
        let change = Change {
            key: self.slot.key.clone(),
            expected: row.offset,
            state: std::mem::take(&mut row.state),
            guard: self.guard.cloned(),
            action,
        };
        let write = || Box::pin(self.backend.change_staging(&self.slot.group, &change, batches));
        let mut outcome = write().await;
        if self.has_created_topic(outcome.as_ref().err()).await? {
            outcome = write().await;
        }

        let Changed { offset, state } = outcome?;
        *row = Row { offset, state };
        Ok(())
    }

    /// Appends messages with the state.
    pub(crate) async fn append(
        self,
        row: &mut Row,
        copies: &[CopyEntry<'_>],
    ) -> Result<(), AppendError> {
        let StateSlot { group, key } = self.slot;
        let read = &*row;
        let write =
            || Box::pin(producers::write(self.backend, group, key, self.guard, read, copies));
        let mut outcome = write().await;
        if self.has_created_topic(outcome.as_ref().err()).await? {
            outcome = write().await;
        }

        row.offset = outcome?.key_offset;
        Ok(())
    }

    /// Creates the topic for staged batches, if a write has failed for lack of a topic.
    async fn has_created_topic(self, error: Option<&AppendError>) -> Result<bool, AppendError> {
        let Some(AppendError::Failed(failed)) = error else { return Ok(false) };
        if !failed.has_code(ReplyCode::TopicNotExist) {
            return Ok(false);
        }

        let group = &self.slot.group;
        let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
        let request =
            CreateTopic { attributes, ..CreateTopic::plain(&staged_topic(group), QUEUES) };
        Box::pin(create_on(self.backend, group, &request)).await?;
        Ok(true)
    }
}

/// The body of a response with staged batches.
#[derive(Debug)]
pub(crate) struct Response(Vec<u8>);

impl Response {
    pub(crate) async fn read(backend: &Backend, group: &str, read: &Read) -> Result<Self, Failed> {
        Ok(Self(backend.command(group, read.command()).await?.body.into_owned()))
    }

    pub(crate) fn batches(&self) -> Result<Vec<Batch<'_>>, Failed> {
        let batches = staging::decode(&self.0).map(|((), batches)| batches);
        batches.ok_or_else(|| Failed::Unreadable("its staged batches are malformed".to_owned()))
    }
}

/// Adds the batches to a stored state that were staged without it.
pub(crate) async fn count_unsaved(
    backend: &Backend,
    group: &str,
    key: &str,
    row: &mut Row,
) -> Result<(), Failed> {
    let Some(staged) = row.state.open_pieces() else { return Ok(()) };
    let pieces = staged.end..u32::MAX;
    let read = Read { key: key.to_owned(), number: staged.number, pieces, takes_bodies: false };

    let response = Response::read(backend, group, &read).await?;
    for batch in response.batches()? {
        row.state.count_unsaved(batch.records);
    }
    Ok(())
}
