//! Delivers the copies that the source of a mirror had not processed at a switch.
//!
//! While this cluster follows a rule of the source, the rule's reader skips the mirror's copies. A
//! switch stores a [`Takeover`] in the configuration for the copies that the source has left in a
//! queue. It names their offsets at the source, and the targets that need them.
//!
//! Each reader of that queue takes the [`Share`] of its own targets. It reads the copies again with
//! a temporary consumer group, which stores the progress.
//!
//! # States
//!
//! | state of a share | stored | next step |
//! | --- | --- | --- |
//! | announced | the takeover, whose switch is not complete | nothing until the switch is |
//! | due | the takeover of a completed switch | [`Takeovers::open`] |
//! | reading | also the group's offset | submit the copies; [`Takeovers::finish`] |
//! | submitted | the same | read newer events; wait for the deliveries |
//! | done | the takeover without the share's targets | delete the group |
//!
//! The takeover is deleted together with its last target.
//!
//! # Invariant
//!
//! A target stays in the takeover until each of its copies is acknowledged: delivered, stored for a
//! retry, or given up. The group's offset never passes an unacknowledged copy.
//!
//! While a share is due, its reader submits no other event, so ordered targets keep their order. A
//! copy gets the delivery id that it had at the source.
//!
//! # After a crash
//!
//! Only memory records that a share is submitted, so the queue's next owner finds the share due
//! again. It continues from the group's offset, and repeats the deliveries after that offset with
//! the same ids. A crash between the last two steps leaves an unused consumer group behind.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use admin::scan::Direction;
use backend::{Backend, Failed};
use events::rule::{State, reader_group};
use events::standby::Takeover;
use mirror::mark::Mark;
use protocol::deliveries::delivery_id;
use protocol::header::group::DeleteSubscriptionGroup;
use protocol::record::Record;
use remoting::process::Shutdown;
use tokio::task::JoinSet;
use tracing::{debug, warn};
use worker::{Queue, QueueReader, ReaderOptions, offsets};

use crate::bus::{Buses, search};
use crate::names::{GROUP, Reader};
use crate::plan::Plan;

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The takeovers of one reader in one queue.
pub(super) struct Takeovers<'a> {
    buses: &'a Arc<Buses>,
    reader: &'a Reader,
    queue: &'a Queue,
    /// The keys of the records whose copies are submitted.
    submitted: HashSet<String>,
    /// The tasks that wait for the deliveries of these copies.
    finishing: JoinSet<()>,
}

/// The part of a takeover that belongs to one reader.
#[derive(Debug)]
pub(super) struct Share {
    key: String,
    takeover: Arc<Takeover>,
    site: String,
    /// The paths of the reader's targets.
    pub(super) targets: BTreeSet<String>,
    /// The consumer group that stores the progress.
    group: String,
}

impl<'a> Takeovers<'a> {
    pub(super) fn new(buses: &'a Arc<Buses>, reader: &'a Reader, queue: &'a Queue) -> Self {
        Self { buses, reader, queue, submitted: HashSet::new(), finishing: JoinSet::new() }
    }

    /// The next takeover that must be submitted before the reader continues.
    pub(super) fn next(&self) -> Option<Share> {
        let plan = self.buses.configuration.plan();
        let mut all = plan.standby.takeovers(self.queue);
        all.find_map(|(key, takeover, site)| {
            if self.submitted.contains(key) {
                return None;
            }

            let targets = targets_of(&plan, self.reader, takeover);
            let id = delivery_id(key, &self.reader.group(), 0, "", "");
            (!targets.is_empty()).then(|| Share {
                key: key.clone(),
                takeover: takeover.clone(),
                site: site.to_owned(),
                targets,
                group: reader_group(&["", "TAKEOVER", &id]),
            })
        })
    }

    /// Opens a reader before the first undelivered copy, and returns it with the end of the queue.
    pub(super) async fn open(&self, share: &Share, stop: &Shutdown) -> Option<(QueueReader, i64)> {
        let backend = &self.buses.backend;
        let end = loop {
            match stop.run_until_cancelled(Box::pin(share.prepare(backend, self.queue))).await? {
                Ok(end) => break end,
                Err(failed) => debug!(key = share.key, %failed, "cannot begin a takeover"),
            }
            stop.run_until_cancelled(tokio::time::sleep(RETRY_DELAY)).await?;
        };

        let options =
            ReaderOptions { group: share.group.clone(), probe_group: GROUP, until_ms: None };
        let opening =
            QueueReader::open(backend.clone(), self.queue.clone(), options, || None, stop.clone());
        Some((opening.await?, end))
    }

    /// Waits in the background for the deliveries of a share, and then removes its targets from the
    /// record.
    pub(super) fn finish(&mut self, share: Share, mut source: QueueReader) {
        self.submitted.insert(share.key.clone());
        let buses = self.buses.clone();
        let reader = self.reader.clone();
        let queue = self.queue.clone();
        self.finishing.spawn(async move {
            let stop = source.progress().stop.clone();
            let is_delivered = source.wait_for_acknowledgements().await;
            source.close().await;

            while is_delivered && let Err(error) = share.remove(&buses, &reader, &queue).await {
                warn!(key = share.key, error = error.message, "cannot finish a takeover");
                if stop.run_until_cancelled(tokio::time::sleep(RETRY_DELAY)).await.is_none() {
                    return;
                }
            }
        });
    }

    /// Waits until the stopped tasks have committed their progress.
    pub(super) async fn close(mut self) {
        while self.finishing.join_next().await.is_some() {}
    }
}

impl Share {
    /// Whether a record is one of the copies to deliver.
    pub(super) fn includes(&self, record: &Record<'_>) -> bool {
        self.source_offset(record)
            .is_some_and(|offset| self.takeover.span.offsets.contains(&offset))
    }

    /// The offset of a copy at the source, if it comes from the takeover's queue.
    fn source_offset(&self, record: &Record<'_>) -> Option<i64> {
        let from = Mark::of(record)?.from;
        let is_of_queue = from.site == self.site
            && from.generation >= self.takeover.generation
            && format!("{}/{}", from.broker, from.queue) == self.takeover.span.queue;
        is_of_queue.then_some(from.offset)
    }

    /// Gives the consumer group an offset before the first copy, unless it has one. Returns the end
    /// of the queue.
    async fn prepare(&self, backend: &Arc<Backend>, queue: &Queue) -> Result<i64, Failed> {
        let end = offsets::max(backend, queue).await?;
        if offsets::committed(backend, &self.group, queue).await?.is_some() {
            return Ok(end);
        }

        let mut start = offsets::min(backend, queue).await?;
        let mut reader = search::reader(backend, queue, start..end, Direction::Backward);
        let is_at_or_before_start = |record: &Record<'_>| {
            self.source_offset(record)
                .is_some_and(|offset| offset <= self.takeover.span.offsets.start)
        };
        while let Some(chunk) = reader.next_chunk().await.map_err(search::failed)? {
            let found =
                chunk.records.iter().filter(|stored| is_at_or_before_start(&stored.record()));
            if let Some(offset) = found.map(|stored| stored.offset).max() {
                start = offset;
                break;
            }
        }

        offsets::commit(backend, &self.group, queue, start).await.map(|()| end)
    }

    /// Removes the delivered targets from the takeover, and deletes the consumer group.
    async fn remove(&self, buses: &Buses, reader: &Reader, queue: &Queue) -> api::Result<()> {
        let configuration = &buses.configuration;
        // A rule that was paused meanwhile has missed some copies, and gets them through its own
        // reader.
        let mut done = targets_of(&configuration.plan(), reader, &self.takeover);
        done.retain(|path| self.targets.contains(path));

        let remove = |stored: Option<Takeover>| {
            let mut stored = stored.unwrap_or_default();
            stored.targets.retain(|path| !done.contains(path));
            Ok(Some(stored).filter(|takeover| !takeover.targets.is_empty()))
        };
        configuration.definitions.update(&self.key, remove).await?;

        let request =
            DeleteSubscriptionGroup { group_name: self.group.clone(), clean_offset: true };
        Ok(buses.backend.ask(&queue.broker, &request, Vec::new()).await.map(drop)?)
    }
}

/// The targets of a takeover to which this reader delivers.
fn targets_of(plan: &Plan, reader: &Reader, takeover: &Takeover) -> BTreeSet<String> {
    let group = reader.group();
    let is_served = |path: &&String| {
        let mut names = path.splitn(3, '/');
        let bus = names.next()?;
        let rule = names.next()?;
        let target = names.next()?;

        let rule = &plan.rule(bus, rule)?.rule;
        let target = rule.targets.iter().find(|known| known.name == target)?;
        Some(rule.state == State::Enabled && rule.group(target) == group)
    };

    let all = takeover.targets.iter();
    all.filter(|path| *reader == Reader::Retries || is_served(path) == Some(true))
        .cloned()
        .collect()
}
