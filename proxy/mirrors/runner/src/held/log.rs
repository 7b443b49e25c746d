//! The compacted topic on the home broker that stores the held messages and their [`State`].

use std::sync::Arc;
use std::time::Duration;

use backend::append::{AppendError, Condition, GroupEntry};
use backend::{Failed, PullResult};
use mirror::held::{Assembler, Key, STATE_KEY, State, Write};
use mirror::names;
use protocol::header::pull::PullMessage;
use protocol::header::topic::CreateTopic;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;
use worker::topics;

use crate::context::Context;
use crate::site::Site;

const PULL_MESSAGES: i32 = 1024;

#[derive(Debug)]
pub(super) struct Log {
    site: Arc<Site>,
    broker: String,
    topic: String,
}

/// The result of an append.
#[derive(Debug)]
pub(super) struct Appended {
    pub(super) state_offset: i64,
    /// The offset of the first message of each write.
    pub(super) offsets: Vec<i64>,
}

/// A reader of the entries in a range of offsets.
#[derive(Debug)]
pub(super) struct Scan<'a> {
    log: &'a Log,
    next: i64,
    end: i64,
    assembler: Assembler,
}

impl Log {
    pub(super) fn new(context: &Context) -> Self {
        let (site, broker) = (context.home.site.clone(), context.home.broker.clone());
        Self { site, topic: names::held_topic(context.id(), &broker), broker }
    }

    /// Returns the state, and its offset if it is stored.
    pub(super) async fn state(&self) -> Result<(State, Option<i64>), String> {
        match self.site.backend()?.read_key(&self.broker, &self.topic, STATE_KEY).await {
            Ok(Some(found)) => serde_json::from_slice(&found.body)
                .map(|state| (state, Some(found.offset)))
                .map_err(|it| self.describe("read", it)),
            Ok(None) => Ok((State::default(), None)),
            Err(AppendError::Failed(failed)) if is_missing(&failed) => Ok((State::default(), None)),
            Err(error) => Err(self.describe("read", error)),
        }
    }

    /// Stores changes and a new state, if the state is still at `expected`. Returns `None` if it is not.
    pub(super) async fn append(
        &self,
        expected: Option<i64>,
        writes: &[Write],
        state: &State,
    ) -> Result<Option<Appended>, String> {
        let state = serde_json::to_vec(state).map_err(|it| self.describe("write", it))?;
        let (mut messages, mut firsts) = (Vec::new(), Vec::new());
        for write in writes {
            firsts.push(messages.len());
            messages.extend(write.messages());
        }
        messages.push((STATE_KEY.to_owned(), &state));
        let keys: Vec<Vec<u8>> = messages
            .iter()
            .map(|(key, _)| properties::encode([(name::KEYS, key.as_str())]))
            .collect();
        let entries: Vec<_> = (messages.iter().zip(&keys))
            .map(|((_, body), key)| GroupEntry::plain(&self.topic, 0, body, key).into())
            .collect();
        let backend = self.site.backend()?;
        let condition = Some(Condition { topic: &self.topic, key: STATE_KEY, expected });
        let mut outcome = backend.append_copies(&self.broker, condition, &entries).await;
        if matches!(&outcome, Err(AppendError::Failed(failed)) if is_missing(failed)) {
            let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
            let request = CreateTopic { attributes, ..CreateTopic::plain(&self.topic, 1) };
            let created = backend.ask(&self.broker, &request, Vec::new()).await;
            created.map_err(|it| self.describe("write", it))?;
            outcome = backend.append_copies(&self.broker, condition, &entries).await;
        }
        match outcome {
            Ok(appended) if appended.code == 0 => {
                let offset = |at: usize| appended.messages[at].queue_offset;
                let offsets = firsts.into_iter().map(offset).collect();
                Ok(Some(Appended { state_offset: offset(entries.len() - 1), offsets }))
            }
            Ok(_) => Err(self.describe("write", "the flush or the replication was not confirmed")),
            Err(AppendError::Conflict(_)) => Ok(None),
            Err(error) => Err(self.describe("write", error)),
        }
    }

    pub(super) fn scan(&self, from: i64, end: i64) -> Scan<'_> {
        Scan { log: self, next: from, end, assembler: Assembler::default() }
    }

    fn describe(&self, verb: &str, reason: impl std::fmt::Display) -> String {
        format!("cannot {verb} the held delayed messages on the broker `{}`: {reason}", self.broker)
    }
}

impl Scan<'_> {
    /// Returns the key, the offset and the value of the next entries, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<(Key, i64, Vec<u8>)>>, String> {
        if self.next >= self.end {
            return Ok(None);
        }
        let log = self.log;
        let request =
            PullMessage::everything(names::GROUP, &log.topic, 0, self.next, PULL_MESSAGES);
        let backend = log.site.backend()?;
        let pulled = topics::pull(&backend, &log.broker, request, Duration::ZERO).await;
        let (records, next) = match pulled.map_err(|it| log.describe("read", it))? {
            PullResult::Found { records, next_offset } => (records, next_offset),
            PullResult::Nothing { next_offset } | PullResult::Moved { next_offset } => {
                (bytes::Bytes::new(), next_offset)
            }
        };
        if next <= self.next {
            return Err(log.describe("read", format!("the offset {} is not readable", self.next)));
        }
        self.next = next;
        let end = self.end;
        let entries =
            topics::decode(&records).filter(|it| it.queue_offset < end).filter_map(|record| {
                let key = properties::get_str(record.properties, name::KEYS)?;
                self.assembler.push(key, record.queue_offset, record.body)
            });
        Ok(Some(entries.collect()))
    }
}

pub(super) fn is_missing(failed: &Failed) -> bool {
    failed.has_code(ReplyCode::TopicNotExist)
}
