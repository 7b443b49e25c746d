//! Topic deletion. It is recorded in the log, so that it survives a crash and old messages do not reappear.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;

use protocol::light;
use protocol::record::Record;

use crate::error::AppendError;
use crate::log::append::{Appended, Origin};
use crate::log::batch::{Batch, NewMessage};
use crate::shared::{Core, Store};

/// The internal topic in which the store records topic deletions.
pub const SYSTEM_TOPIC: &str = "rmq_sys_ferromq_store";
const DELETE: &str = "delete-topic ";

/// If the record is a topic deletion, returns the name of the deleted topic.
pub fn deleted_topic<'a>(record: &Record<'a>) -> Option<&'a str> {
    if record.topic != SYSTEM_TOPIC {
        return None;
    }
    std::str::from_utf8(record.body).ok()?.strip_prefix(DELETE)
}

#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    #[error("{SYSTEM_TOPIC} is an internal topic of the store and cannot be deleted")]
    SystemTopic,
    #[error(transparent)]
    Queues(#[from] crate::error::TooManyQueues),
    #[error(transparent)]
    Push(#[from] crate::error::PushError),
    #[error(transparent)]
    Append(#[from] AppendError),
}

impl Store {
    /// Deletes all messages of a topic. Its queues restart at offset 0.
    ///
    /// The deletion survives a crash once the end of the returned range is durable.
    pub fn delete_topic(&self, topic: &str, now_ms: i64) -> Result<Appended, DeleteError> {
        if topic == SYSTEM_TOPIC {
            return Err(DeleteError::SystemTopic);
        }
        let appended = self.core.delete_topic(topic, now_ms)?;
        self.core.durable.notify_appended(appended.end);
        self.core.append_wakers.wake();
        Ok(appended)
    }
}

impl Store {
    /// Counts a record of another topic as expired, because a deletion has cancelled it. Its log file can then go early.
    pub fn count_cancelled(&self, position: u64, bytes: u32) {
        if let Some(file) = self.core.segments.find(position) {
            self.core.kept.add_cancelled(file.base, bytes.into());
        }
    }

    /// Deletes a light queue if its next offset is still `end`. Returns whether it was deleted.
    pub fn delete_light_queue(
        &self,
        name: &str,
        end: i64,
        now_ms: i64,
    ) -> Result<bool, DeleteError> {
        let Some(queue) = self.find_queue(name, light::QUEUE_ID) else { return Ok(false) };
        let is_there = || self.core.queues.queue(queue).next.load(Ordering::Relaxed) == end;
        let deleted = self.core.delete_if(name, now_ms, is_there)?;
        if let Some(appended) = deleted {
            self.core.durable.notify_appended(appended.end);
            self.core.append_wakers.wake();
        }
        Ok(deleted.is_some())
    }
}

impl Core {
    fn delete_topic(&self, topic: &str, now_ms: i64) -> Result<Appended, DeleteError> {
        let deleted = self.delete_if(topic, now_ms, || true)?;
        Ok(deleted.expect("the deletion is unconditional"))
    }

    /// Deletes a topic if `is_wanted` returns true. The check runs under the log lock, so no append can intervene.
    fn delete_if(
        &self,
        topic: &str,
        now_ms: i64,
        is_wanted: impl FnOnce() -> bool,
    ) -> Result<Option<Appended>, DeleteError> {
        let no_host = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let body = format!("{DELETE}{topic}");
        let message = NewMessage::plain(no_host, now_ms, body.as_bytes());
        let mut batch = Batch::new();
        batch.encode(self, self.queues.intern(SYSTEM_TOPIC, 0)?, &message, None)?;
        let mut log = self.log.lock();
        if !is_wanted() {
            return Ok(None);
        }
        let appended = self.append(&mut log, &mut batch, now_ms, Origin::Own)?;
        // Reset the queues under the log lock, so that every later message belongs to the recreated topic.
        self.reset_topic(topic, appended.start);
        Ok(Some(appended))
    }
}
