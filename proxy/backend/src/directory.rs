//! The brokers that the nameservers list, or have listed recently.

use std::collections::BTreeMap;
use std::time::Instant;

use protocol::body::BrokerData;
use remoting::cache::DENIED_MAX;

/// Brokers by name, with the addresses of their members.
pub(crate) type Brokers = BTreeMap<String, BrokerData>;

/// The known brokers. An unlisted broker is kept for [`DENIED_MAX`], because a restarted nameserver
/// lists a broker only after it has registered again.
#[derive(Debug, Default)]
pub(crate) struct BrokerDirectory(BTreeMap<String, KnownBroker>);

#[derive(Debug)]
struct KnownBroker {
    data: BrokerData,
    unlisted_since: Option<Instant>,
}

impl BrokerDirectory {
    /// Merges a nameserver's broker table, and returns all known brokers, or `None` if there are
    /// none.
    pub(crate) fn merge(&mut self, table: Brokers, now: Instant) -> Option<Brokers> {
        self.0.retain(|name, known| {
            table.contains_key(name)
                || now.duration_since(*known.unlisted_since.get_or_insert(now)) < DENIED_MAX
        });
        for (name, data) in table {
            self.0.insert(name, KnownBroker { data, unlisted_since: None });
        }

        let all: Brokers =
            self.0.iter().map(|(name, known)| (name.clone(), known.data.clone())).collect();
        (!all.is_empty()).then_some(all)
    }

    /// The known brokers that a nameserver's table lacks.
    pub(crate) fn unlisted(&self, table: &Brokers) -> Vec<String> {
        self.0.keys().filter(|name| !table.contains_key(*name)).cloned().collect()
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use remoting::clock;

    use super::*;

    #[test]
    fn a_broker_that_nameservers_no_longer_list_is_kept_for_a_minute() {
        let table = |names: &[&str]| -> Brokers {
            names.iter().map(|name| ((*name).to_owned(), BrokerData::default())).collect()
        };
        let mut known = BrokerDirectory::default();
        let start = clock::instant();
        assert_eq!(known.merge(table(&[]), start), None);
        let later = start + Duration::from_secs(3600);
        for (now, said, expected) in [
            (start, ["a", "b"].as_slice(), ["a", "b"].as_slice()),
            (later, &[], &["a", "b"]),
            (later + DENIED_MAX / 2, &["a"], &["a", "b"]),
            (later + DENIED_MAX, &[], &["a"]),
        ] {
            assert_eq!(known.merge(table(said), now), Some(table(expected)));
        }
        assert_eq!(known.merge(table(&[]), later + 2 * DENIED_MAX), None);
    }
}
