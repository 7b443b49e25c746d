//! The state of the history that is not in the log.

pub mod presence;
pub mod proxies;
pub mod recorder;
pub mod sample;

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::body::history::{ChangeRecord, SeriesKey};
use remoting::audit::PendingChanges;

use crate::history::presence::Presence;
use crate::history::proxies::Proxies;
use crate::history::recorder::Recorder;
use crate::history::sample::{Figures, Rows};

/// The series that proxies can report between two samples. Further ones count only in the totals.
const PROXY_SERIES_MAX: usize = 100_000;

#[derive(Debug)]
pub struct History {
    /// Its lock is held while a sample is appended, so that readers see each interval either here or in the log.
    pub recorder: Mutex<Recorder>,
    pub changes: Arc<PendingChanges>,
    /// The start of this master, until it is written.
    pub start: Mutex<Option<ChangeRecord>>,
    pub proxies: Proxies,
    pub presence: Presence,
    proxy_counts: Mutex<Rows>,
}

impl History {
    pub fn new(now_ms: i64) -> Self {
        Self {
            recorder: Mutex::new(Recorder::new(now_ms)),
            changes: Arc::default(),
            start: Mutex::default(),
            proxies: Proxies::default(),
            presence: Presence::default(),
            proxy_counts: Mutex::default(),
        }
    }

    /// Adds the counts of rules and flows to the next sample.
    pub fn add_proxy_counts(&self, counts: Vec<(SeriesKey, [u64; 3])>) {
        let mut rows = self.proxy_counts.lock();
        for (key, counts) in counts.into_iter().filter(|(key, _)| sample::is_storable(key)) {
            let figures = Figures { counts, ..Figures::default() };
            rows.entry(sample::total(key.kind)).or_default().add(&figures);
            if rows.len() < PROXY_SERIES_MAX {
                rows.entry(key).or_default().add(&figures);
            }
        }
    }

    pub fn take_proxy_counts(&self, rows: &mut Rows) {
        rows.append(&mut self.proxy_counts.lock());
    }
}
