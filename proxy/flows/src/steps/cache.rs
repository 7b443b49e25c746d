//! The responses that a `call` step has received in one task.

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;

use super::enrichment::Fetched;
use crate::services::Request;

/// Limit (Flow steps): Cache of a `call` in each task. The oldest response is evicted first.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// An allowance for the tables and the allocations of one entry.
const ENTRY_OVERHEAD_BYTES: usize = 384;

/// All entries of a step live equally long, so the oldest is both the first to expire and the first to be evicted.
#[derive(Debug, Default)]
pub(super) struct Cache {
    values: HashMap<Rc<Request>, Fetched>,
    oldest_first: VecDeque<Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    request: Rc<Request>,
    expires_ms: i64,
    bytes: usize,
}

impl Cache {
    pub(super) fn get(&mut self, request: &Request, now_ms: i64) -> Option<Fetched> {
        while self.oldest_first.front().is_some_and(|entry| entry.expires_ms <= now_ms) {
            self.evict_oldest();
        }
        self.values.get(request).cloned()
    }

    /// Adds the result of a request for which [`Self::get`] found nothing.
    pub(super) fn put(&mut self, request: Request, fetched: &Fetched, expires_ms: i64) {
        let (fetched, value_bytes) = match fetched {
            // A copy, because the body may be a small part of a large read buffer.
            Fetched::Value(body) => (Fetched::Value(Bytes::copy_from_slice(body)), body.len()),
            Fetched::Missing(reason) => (fetched.clone(), reason.len()),
        };
        let bytes = ENTRY_OVERHEAD_BYTES
            + value_bytes
            + request.url.len()
            + request.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            + request.body.as_ref().map_or(0, Bytes::len);
        let request = Rc::new(request);
        self.values.insert(Rc::clone(&request), fetched);
        self.oldest_first.push_back(Entry { request, expires_ms, bytes });
        self.bytes += bytes;
        while self.bytes > CACHE_BYTES_MAX {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(entry) = self.oldest_first.pop_front() {
            self.values.remove(&entry.request);
            self.bytes -= entry.bytes;
        }
    }
}
