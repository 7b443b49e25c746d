//! The windows that a master has loaded, and the state of its background work.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use broker_state::topics::{Topic, Topics};
use parking_lot::{Mutex, RwLock};
use protocol::reply::{Refusal, ReplyCode};
use store::Hold;

use super::window::Window;

/// Limit (Sending): Memory for one id in a deduplication window. The ids of all windows can have a
/// quarter of a broker's memory; further sends to these topics are refused.
pub(super) const ID_BYTES: usize = 40;

static IDS_MAX: LazyLock<usize> =
    LazyLock::new(|| (machine::memory_bytes() / 4) as usize / ID_BYTES);

#[derive(Debug, Default)]
pub struct Windows {
    pub(super) open: RwLock<HashMap<Arc<str>, Arc<Open>>>,
    /// A connection has a clone from its first claim until it has noted or released them all.
    pub(super) epoch: Mutex<Arc<()>>,
    /// The number of ids in all windows.
    pub(super) ids: AtomicUsize,
    /// The generation of the topic table at the last step, and whether that step left nothing to do.
    pub(super) generation: AtomicU64,
    pub(super) is_idle: AtomicBool,
    /// Held while windows are loaded or saved.
    pub(super) work: Mutex<Work>,
}

/// A loaded window.
#[derive(Debug)]
pub(crate) struct Open {
    /// See [`Topic::life`].
    pub(super) life: Arc<()>,
    pub(crate) window: Mutex<Window>,
}

#[derive(Debug, Default)]
pub(super) struct Work {
    /// The receipts of the previous master's last sends have been derived.
    pub(super) is_caught_up: bool,
    pub(super) checkpoint: Option<u64>,
    /// The earlier epochs that connections still have.
    pub(super) epochs: Vec<Arc<()>>,
    /// An object store takes no receipts, so with tiered storage they must stay in the local log.
    pub(super) hold: Option<Hold>,
}

impl Windows {
    #[inline]
    pub(crate) fn find(&self, topic: &Topic) -> Option<Arc<Open>> {
        self.open
            .read()
            .get(&topic.name)
            .filter(|open| Arc::ptr_eq(&open.life, &topic.life))
            .cloned()
    }

    pub(crate) fn epoch(&self) -> Arc<()> {
        self.epoch.lock().clone()
    }

    pub(crate) fn add_ids(&self, count: usize) {
        self.ids.fetch_add(count, Ordering::Relaxed);
    }

    pub fn ids(&self) -> usize {
        self.ids.load(Ordering::Relaxed)
    }

    /// Refuses a new message while the windows are full.
    #[inline]
    pub(crate) fn check_room(&self) -> Result<(), Refusal> {
        if self.ids() < *IDS_MAX {
            return Ok(());
        }
        let remark = format!(
            "the deduplication windows of this broker have reached their limit of {} ids; shorten \
             them, or give the broker more memory",
            *IDS_MAX
        );
        Err(Refusal::new(ReplyCode::SystemBusy, remark))
    }

    pub(super) fn has_work(&self, topics: &Topics) -> bool {
        !self.is_idle.load(Ordering::Relaxed)
            || self.generation.load(Ordering::Relaxed) != topics.generation()
    }
}
