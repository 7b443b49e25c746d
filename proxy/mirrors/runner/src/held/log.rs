//! The compacted topic on the home broker that stores the held messages and their [`State`].

use std::sync::Arc;
use std::time::Duration;

use backend::PullResult;
use mirror::held::{Assembler, Key, STATE_KEY, State, Write};
use mirror::names;
use protocol::header::pull::PullMessage;
use protocol::properties::{self, name};
use worker::{CheckpointTable, Commit, Outcome, Output, topics};

use crate::context::Context;
use crate::site::Site;
use crate::table::creating;

const PULL_MESSAGES: i32 = 1024;

#[derive(Debug)]
pub(super) struct Log {
    site: Arc<Site>,
    table: CheckpointTable,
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
        let site = context.home.site.clone();
        let broker = context.home.stored.broker.clone();
        let topic = names::held_topic(context.id(), &broker);
        Self { site, table: CheckpointTable { broker, topic, queues: 1 } }
    }

    /// Returns the state, and its offset if it is stored.
    pub(super) async fn state(&self) -> worker::Result<(State, Option<i64>)> {
        let row = self.table.read(&*self.site.backend()?, STATE_KEY).await;
        let Some(row) = row.map_err(|it| self.describe("read", it))? else {
            return Ok((State::default(), None));
        };
        let state = serde_json::from_slice(&row.value).map_err(|it| self.describe("read", it))?;
        Ok((state, Some(row.offset)))
    }

    /// Stores changes and a new state, if the state is still at `expected`. Returns `None` if it is not.
    pub(super) async fn append(
        &self,
        expected: Option<i64>,
        writes: &[Write],
        state: &State,
    ) -> worker::Result<Option<Appended>> {
        let state = serde_json::to_vec(state).map_err(|it| self.describe("write", it))?;
        let mut messages = Vec::new();
        let mut firsts = Vec::new();
        for write in writes {
            firsts.push(messages.len());
            messages.extend(write.messages());
        }
        let others: Vec<_> = messages.iter().map(|(key, value)| (key.as_str(), *value)).collect();
        let backend = self.site.backend()?;
        let output = Output::Copies(&[]);
        let commit = Commit { key: STATE_KEY, expected, value: &state, others: &others, output };
        match creating(&self.table, &backend, || self.table.commit(&backend, commit)).await {
            Ok(done) => {
                let offsets = firsts.into_iter().map(|at| done.places[at].queue_offset).collect();
                Ok(Some(Appended { state_offset: done.offset, offsets }))
            }
            Err(error) if error.outcome == Outcome::Conflict => Ok(None),
            Err(error) => Err(self.describe("write", error)),
        }
    }

    pub(super) fn scan(&self, from: i64, end: i64) -> Scan<'_> {
        Scan { log: self, next: from, end, assembler: Assembler::default() }
    }

    fn describe(&self, verb: &str, reason: impl std::fmt::Display) -> worker::Error {
        format!(
            "cannot {verb} the held delayed messages on the broker `{}`: {reason}",
            self.table.broker
        )
        .into()
    }
}

impl Scan<'_> {
    /// Returns the key, the offset and the value of the next entries, or `None` at the end.
    pub(super) async fn next(&mut self) -> worker::Result<Option<Vec<(Key, i64, Vec<u8>)>>> {
        if self.next >= self.end {
            return Ok(None);
        }
        let log = self.log;
        let request =
            PullMessage::everything(names::GROUP, &log.table.topic, 0, self.next, PULL_MESSAGES);
        let backend = log.site.backend()?;
        let pulled = topics::pull(&backend, &log.table.broker, request, Duration::ZERO).await;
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
