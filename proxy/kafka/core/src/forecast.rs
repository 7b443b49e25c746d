//! The fetch that a client sends next if it continues behind the last response. It does no I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::error::Refusal;
use crate::reads::Slice;
use crate::topics::Topic;

/// A forecast ends after this time. A slower client would gain nothing from a prepared response.
pub(crate) const VALID_FOR: Duration = Duration::from_millis(250);

/// What a fetch asks of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) bytes_max: u32,
    /// The epoch that the client knows, or -1.
    pub(crate) leader_epoch: i32,
}

/// A partition of a fetch, with the result of reading it.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) at: Position,
    pub(crate) read: Result<(Arc<Topic>, Slice), Refusal>,
}

#[derive(Debug)]
pub(crate) struct Forecast {
    pub(crate) made: Instant,
    pub(crate) version: i16,
    pub(crate) bytes_max: u32,
    /// Each partition with the name of its topic.
    pub(crate) places: Vec<(String, Position)>,
    pub(crate) preparation: Option<Preparation>,
}

/// The task that prepares the response.
#[derive(Debug)]
pub(crate) struct Preparation {
    /// Tells the task that its result is wanted.
    pub(crate) claim: oneshot::Sender<()>,
    /// Returns the partitions, and whether their conversion was costly.
    pub(crate) task: JoinHandle<Option<(Vec<Part>, bool)>>,
}

impl Forecast {
    pub(crate) fn places(&self) -> impl Iterator<Item = (&str, Position)> {
        self.places.iter().map(|(name, at)| (name.as_str(), *at))
    }

    /// Whether these are the expected partitions and offsets, in any order.
    pub(crate) fn has_places<'a>(&'a self, all: impl Iterator<Item = (&'a str, Position)>) -> bool {
        BTreeSet::from_iter(self.places()) == BTreeSet::from_iter(all)
    }
}
