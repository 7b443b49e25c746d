//! The receive calls that are waiting for messages, so that their clients can end them.
//!
//! A client that cancels a call loses the response that may be in flight. A call that is ended
//! responds as usual.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use remoting::process::Shutdown;

/// Identifies a call. The order keeps the calls of a client, and those with one id, together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    client: String,
    /// The id that the client gave the call.
    id: String,
    serial: u64,
}

/// The waiting calls of all clients.
#[derive(Debug, Default)]
pub struct Receives {
    waiting: Mutex<BTreeMap<Key, Shutdown>>,
    serials: AtomicU64,
}

/// One call, which is listed until this value is dropped.
#[derive(Debug)]
pub struct Receive<'r> {
    all: &'r Receives,
    key: Key,
    /// Cancelled when the call has to respond.
    pub ended: Shutdown,
}

impl Receives {
    pub fn begin(&self, client: &str, id: &str) -> Receive<'_> {
        let serial = self.serials.fetch_add(1, Ordering::Relaxed);
        let key = Key { client: client.to_owned(), id: id.to_owned(), serial };

        let ended = Shutdown::new();
        self.waiting.lock().insert(key.clone(), ended.clone());
        Receive { all: self, key, ended }
    }

    /// Ends the calls of a client that have this id, or else all of its calls.
    pub fn end(&self, client: &str, id: Option<&str>) {
        let first =
            Key { client: client.to_owned(), id: id.unwrap_or_default().to_owned(), serial: 0 };
        let waiting = self.waiting.lock();
        let is_meant = |key: &Key| key.client == client && id.is_none_or(|id| key.id == id);
        for (_, ended) in waiting.range(first..).take_while(|(key, _)| is_meant(key)) {
            ended.cancel();
        }
    }
}

impl Drop for Receive<'_> {
    fn drop(&mut self) {
        self.all.waiting.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_ends_only_its_own_calls() {
        let all = Receives::default();
        let calls = [("a", "1"), ("b", ""), ("b", "1"), ("b", "2"), ("c", "1")];
        let calls = calls.map(|(client, id)| all.begin(client, id));
        let ended = || calls.each_ref().map(|call| call.ended.is_cancelled());
        all.end("b", Some("1"));
        assert_eq!(ended(), [false, false, true, false, false]);
        all.end("b", None);
        assert_eq!(ended(), [false, true, true, true, false]);
        drop(calls);
        assert!(all.waiting.lock().is_empty());
    }
}
