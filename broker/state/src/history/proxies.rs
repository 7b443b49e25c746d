//! The latest report of each proxy. Reports are not stored in the log, because proxies repeat them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::body::history::ProxyReport;
use remoting::peer::Peer;

/// The total size of the reports that a broker keeps.
pub const REPORT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A proxy that has missed three reports is no longer listed.
pub const EXPIRY: Duration = Duration::from_secs(35);

#[derive(Debug, Default)]
pub struct Proxies(Mutex<BTreeMap<(String, Vec<String>), Entry>>);

#[derive(Debug)]
struct Entry {
    report: Arc<ProxyReport>,
    bytes: usize,
    received: Instant,
    peer: Weak<Peer>,
}

impl Entry {
    fn is_current(&self, now: Instant) -> bool {
        now.duration_since(self.received) < EXPIRY
            && self.peer.upgrade().is_some_and(|peer| !peer.is_closed())
    }
}

impl Proxies {
    /// Returns false if the report would exceed [`REPORT_BYTES_MAX`].
    pub fn replace(
        &self,
        report: ProxyReport,
        bytes: usize,
        peer: &Arc<Peer>,
        now: Instant,
    ) -> bool {
        let key = (report.id.clone(), report.addresses.clone());
        let mut entries = self.0.lock();
        entries.retain(|known, entry| *known != key && entry.is_current(now));
        let fits = entries.values().map(|it| it.bytes).sum::<usize>() + bytes <= REPORT_BYTES_MAX;
        if fits {
            let report = Arc::new(report);
            let peer = Arc::downgrade(peer);
            entries.insert(key, Entry { report, bytes, received: now, peer });
        }
        fits
    }

    /// The reports with the sizes of their requests.
    pub fn all(&self, now: Instant) -> Vec<(Arc<ProxyReport>, usize)> {
        let mut entries = self.0.lock();
        entries.retain(|_, entry| entry.is_current(now));
        entries.values().map(|entry| (entry.report.clone(), entry.bytes)).collect()
    }
}
