//! The latest report of each proxy. Reports are not stored in the log, because proxies repeat them.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::body::history::ProxyReport;
use remoting::peer::Peer;

/// The total size of the reports that a broker keeps.
pub const REPORT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A proxy that has missed three reports is no longer listed.
pub const EXPIRY: Duration = Duration::from_secs(35);

/// The proxies whose reports have expired are remembered up to this number, so that `doctor` can name one that hangs.
const SILENT_MAX: usize = 32;

#[derive(Debug, Default)]
pub struct Proxies(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    entries: BTreeMap<(String, Vec<String>), Entry>,
    /// The oldest comes first. Each has only its id, name and URLs.
    silent: VecDeque<ProxyReport>,
}

impl Table {
    fn expire(&mut self, now: Instant) {
        let Self { entries, silent } = self;
        entries.retain(|_, entry| {
            if now.duration_since(entry.received) >= EXPIRY {
                let ProxyReport { id, name, urls, .. } = &*entry.report;
                let urls = urls.clone();
                let rest = ProxyReport::default();
                silent.push_back(ProxyReport { id: id.clone(), name: name.clone(), urls, ..rest });
            }
            entry.is_current(now)
        });
        silent.drain(..silent.len().saturating_sub(SILENT_MAX));
    }
}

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
        let mut table = self.0.lock();
        table.expire(now);
        table.silent.retain(|silent| silent.urls != report.urls);

        let entries = &mut table.entries;
        entries.remove(&key);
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
        let mut table = self.0.lock();
        table.expire(now);
        table.entries.values().map(|entry| (entry.report.clone(), entry.bytes)).collect()
    }

    /// The reports that came from this address.
    pub fn reported_from(&self, address: IpAddr, now: Instant) -> Vec<Arc<ProxyReport>> {
        let mut table = self.0.lock();
        table.expire(now);

        let is_from =
            |entry: &&Entry| entry.peer.upgrade().is_some_and(|peer| peer.remote.ip() == address);
        table.entries.values().filter(is_from).map(|entry| entry.report.clone()).collect()
    }

    /// The proxies that [`Self::all`] has dropped because they stopped reporting.
    pub fn silent(&self) -> Vec<ProxyReport> {
        self.0.lock().silent.iter().cloned().collect()
    }
}
