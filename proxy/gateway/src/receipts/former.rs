//! Receipts that are no longer renewed, kept for consumers that repeat a request after a failure or
//! a lost response.

use std::collections::{HashMap, VecDeque};

/// Limit (gRPC): Time for which a renewed or dead-lettered receipt handle is kept for repeated
/// requests.
const KEPT_MS: i64 = 10 * 60 * 1000;
/// Limit (gRPC): Renewed or dead-lettered receipt handles that a proxy keeps. The oldest are
/// forgotten first.
const KEPT_MAX: usize = 100_000;
/// No broker issues a longer handle.
const HANDLE_BYTES_MAX: usize = 1024;

/// The group, and the handle that the consumer has.
type Key = (String, String);

#[derive(Debug, Default)]
pub struct FormerReceipts {
    by_key: HashMap<Key, Former>,
    by_age: VecDeque<(i64, Key)>,
}

#[derive(Debug)]
pub struct Former {
    /// The handle that the broker knows.
    pub newest: String,
    /// Whether the message has been copied to the dead-letter queue.
    pub is_dead_letter: bool,
}

impl FormerReceipts {
    pub fn keep(&mut self, group: &str, handle: &str, former: Former, now_ms: i64) {
        if handle.len() > HANDLE_BYTES_MAX {
            return;
        }

        let key = (group.to_owned(), handle.to_owned());
        if self.by_key.insert(key.clone(), former).is_none() {
            self.by_age.push_back((now_ms, key));
        }
        self.expire(now_ms);
    }

    pub fn get(&self, group: &str, handle: &str) -> Option<&Former> {
        if self.by_key.is_empty() {
            return None;
        }
        self.by_key.get(&(group.to_owned(), handle.to_owned()))
    }

    pub(super) fn expire(&mut self, now_ms: i64) {
        while let Some((kept_ms, key)) = self.by_age.front()
            && (now_ms - kept_ms >= KEPT_MS || self.by_age.len() > KEPT_MAX)
        {
            self.by_key.remove(key);
            self.by_age.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_are_limited_by_number_and_by_age() {
        let mut all = FormerReceipts::default();
        for number in 0..=KEPT_MAX {
            let former = Former { newest: String::new(), is_dead_letter: false };
            all.keep("g", &number.to_string(), former, 0);
        }
        all.expire(KEPT_MS - 1);
        assert!(all.get("g", "0").is_none() && all.get("g", "1").is_some());
        all.expire(KEPT_MS);
        assert!(all.by_key.is_empty() && all.by_age.is_empty());
    }
}
