//! Notices the proxies whose reports have ended without notice.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;
use protocol::body::history::{ChangeRecord, ProxyReport};

use super::proxies::EXPIRY;

const PROXIES_MAX: usize = 10_000;

/// The time of each proxy's last report, and the record of its loss. A restarted proxy can have the same id, so the key
/// includes its start time.
#[derive(Debug, Default)]
pub struct Presence(Mutex<BTreeMap<(String, i64), (Instant, ChangeRecord)>>);

impl Presence {
    pub fn note(&self, report: &ProxyReport, is_last: bool, now: Instant, now_ms: i64) {
        let loss = ChangeRecord::of_proxy(ChangeRecord::PROXY_LOSS, report, now_ms);
        let key = (loss.object.clone(), report.started_ms);
        let mut proxies = self.0.lock();
        proxies.remove(&key);
        if !is_last && proxies.len() < PROXIES_MAX {
            proxies.insert(key, (now, loss));
        }
    }

    /// Returns each loss once.
    pub fn take_losses(&self, now: Instant) -> Vec<ChangeRecord> {
        let mut losses = Vec::new();
        self.0.lock().retain(|_, (reported, loss)| {
            let is_lost = now.duration_since(*reported) >= EXPIRY;
            losses.extend(is_lost.then(|| loss.clone()));
            !is_lost
        });
        losses
    }
}
