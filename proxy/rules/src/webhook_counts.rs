//! Counts the requests to each webhook source.

use std::collections::BTreeMap;

use events::webhook::Source;
use parking_lot::Mutex;

/// The result of one request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome {
    Stored,
    Handshake,
    /// The sender could not be verified.
    Rejected,
    /// The request was malformed, or the event could not be stored.
    Failed,
}

/// The metric labels, in the order of [`Outcome`].
const LABELS: [&str; 4] = ["stored", "handshake", "rejected", "failed"];

/// The counters by the path of the source. Only existing sources are counted, so senders cannot make this map grow.
#[derive(Debug, Default)]
pub(crate) struct WebhookCounts(Mutex<BTreeMap<String, [u64; LABELS.len()]>>);

impl WebhookCounts {
    pub(crate) fn add(&self, path: &str, outcome: Outcome) {
        self.0.lock().entry(path.to_owned()).or_default()[outcome as usize] += 1;
    }

    /// Every counter of the sources. Zeros are included, so that an alert can see the first rejection.
    pub(crate) fn snapshot<'s>(
        &self,
        sources: &'s [Source],
    ) -> Vec<(&'s Source, &'static str, u64)> {
        let counts = self.0.lock();
        let of_source = |source: &'s Source| {
            let counts = counts.get(&source.path).copied().unwrap_or_default();
            LABELS.into_iter().zip(counts).map(move |(label, count)| (source, label, count))
        };
        sources.iter().flat_map(of_source).collect()
    }
}
