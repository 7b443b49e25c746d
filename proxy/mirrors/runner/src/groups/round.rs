//! The values that all groups share in one round.

use std::collections::HashMap;
use std::sync::Arc;

use backend::Failed;
use futures_util::{StreamExt as _, stream};
use mirror::checkpoint::Checkpoint;
use mirror::translate::Progress;
use parking_lot::Mutex;
use remoting::clock;
use tokio::sync::OnceCell;
use worker::Queue;

use super::catalog::Catalog;
use crate::checkpoints::Slot;
use crate::context::{Context, Link, Topics};
use crate::held;

/// The number of groups, and of the queues of one group, that are handled at the same time.
const CONCURRENCY: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Running,
    /// The last pass, with the source.
    Promotion,
    /// The last pass, without the source.
    Failover,
}

/// A round begins after the offsets at the source were read.
pub(super) struct Round<'a> {
    pub(super) context: &'a Context,
    pub(super) mode: Mode,
    pub(super) topics: &'a Topics,
    pub(super) catalog: &'a Catalog,
    pub(super) now_ms: i64,
    delay_ends: OnceCell<Result<Arc<held::Ends>, Failed>>,
    checkpoints: Mutex<HashMap<Queue, Checkpoint>>,
}

impl<'a> Round<'a> {
    pub(super) fn new(
        context: &'a Context,
        mode: Mode,
        topics: &'a Topics,
        catalog: &'a Catalog,
    ) -> Self {
        Self {
            context,
            mode,
            topics,
            catalog,
            now_ms: clock::now_ms(),
            delay_ends: OnceCell::new(),
            checkpoints: Mutex::default(),
        }
    }

    /// The ends of the source's delay queues, which contain the retries that still wait.
    pub(super) async fn delay_ends(&self) -> worker::Result<Arc<held::Ends>> {
        let read = || async { Box::pin(held::ends(self.context)).await.map(Arc::new) };
        self.delay_ends
            .get_or_init(read)
            .await
            .clone()
            .map_err(|failed| self.context.source.describe(&failed))
    }

    /// The checkpoint of a queue, which is read once in a round.
    pub(super) async fn checkpoint(&self, link: &Link) -> worker::Result<Checkpoint> {
        let known = self.checkpoints.lock().get(&link.source).cloned();
        let checkpoint = match known {
            Some(checkpoint) => checkpoint,
            None => Slot::read(self.context, link).await?.checkpoint.unwrap_or_default(),
        };
        self.checkpoints.lock().insert(link.source.clone(), checkpoint.clone());
        Ok(checkpoint)
    }

    /// Combines a group's offset with the checkpoint of its queue.
    pub(super) async fn progress(&self, link: &Link, committed: i64) -> worker::Result<Progress> {
        let Checkpoint { next, first, generation, filtered_before: skipped_before, .. } =
            self.checkpoint(link).await?;
        Ok(Progress {
            committed,
            copied: next,
            generation,
            generation_start: first,
            skipped_before,
            last_read: None,
        })
    }
}

/// Runs a limited number of the futures at a time, and returns their results in order.
pub(super) async fn concurrently<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    stream::iter(futures).buffered(CONCURRENCY).collect().await
}
