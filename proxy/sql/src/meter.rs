//! Counts what a query reads, and stops the query at a limit or on request.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use parking_lot::Mutex;
use sqlite::engine;

use crate::error::{Error, ErrorKind};
use crate::source::Scan;

/// Limit (SQL): Data that one query reads, after decompression. `values.limit` is `bytes`.
pub const READ_BYTES_MAX: u64 = 10 << 30;
/// Limit (SQL): Scans of the same messages. The scan with this number fails, and `values.limit` is
/// `scans`.
const REPEATED_SCANS_MAX: u32 = 100;
/// The number of different scans whose repetitions are counted.
const KNOWN_SCANS_MAX: usize = 10_000;

/// The state of one query that other threads may read and change.
#[derive(Debug, Default)]
pub struct Meter {
    stopped: OnceLock<Error>,
    totals: Mutex<Totals>,
    scans: Mutex<HashMap<ScanKey, u32>>,
}

/// The name, the times and the offsets of a scan.
type ScanKey = (String, RangeInclusive<i64>, RangeInclusive<i64>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// The messages that brokers have returned, and their size after decompression.
    pub messages: u64,
    pub bytes: u64,
    /// The offsets that the scans so far have covered, and those that they cover if they are read to their ends.
    pub scanned: u64,
    pub total: u64,
    /// The rows whose body the query used although it is not JSON.
    pub not_json: u64,
    pub unreadable: u64,
}

impl Meter {
    /// Makes the query fail with this error, unless it has already been stopped. Returns the first error.
    pub fn stop(&self, error: Error) -> Error {
        self.stopped.get_or_init(|| error).clone()
    }

    /// Fails if the query has been stopped.
    pub fn check(&self) -> Result<(), Error> {
        self.stopped.get().cloned().map_or(Ok(()), Err)
    }

    pub fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    /// Changes the totals. The query is stopped if it has read too much.
    pub fn count(&self, change: impl FnOnce(&mut Totals)) {
        let mut totals = self.totals.lock();
        change(&mut totals);
        if totals.bytes > READ_BYTES_MAX {
            let message = format!(
                "the query read more than the limit of {} GiB; narrow it with a condition on stored_ms, tag, key or \
                 queue, such as stored_ms > ago('1h')",
                READ_BYTES_MAX >> 30
            );
            self.stop(Error::new(ErrorKind::Limit("bytes"), message));
        }
    }

    /// Records a scan that reads queues instead of the key index. Fails if it has been repeated too often.
    pub fn count_scan(&self, scan: &Scan) -> Result<(), Error> {
        let mut scans = self.scans.lock();
        if scans.len() >= KNOWN_SCANS_MAX {
            scans.clear();
        }
        let key = (scan.name.clone(), scan.stored_ms.clone(), scan.offsets.clone());
        let count = scans.entry(key).or_default();
        *count += 1;
        if *count < REPEATED_SCANS_MAX {
            return Ok(());
        }
        let message = format!(
            "the query would scan `{}` {REPEATED_SCANS_MAX} times or more, once for each row of a join or subquery; \
             join on `key` or `id`, or select the fields first: WITH t AS MATERIALIZED (SELECT body ->> '$.id' AS id \
             FROM topic('…')) SELECT …",
            scan.name
        );
        Err(Error::new(ErrorKind::Limit("scans"), message))
    }
}

/// Memory outside SQLite that counts against the limit of queries. It must stay on the thread of its query.
#[derive(Debug, Default)]
pub struct Reservation(usize);

impl Reservation {
    pub fn new(bytes: usize) -> Result<Self, Error> {
        let refused = || Error::new(ErrorKind::Limit("memory"), "out of memory");
        engine::grant(bytes).then(|| Self(bytes)).ok_or_else(refused)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        engine::release(self.0);
    }
}
