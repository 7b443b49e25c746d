//! Latency metrics of gRPC requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use protocol::grpc::Code;
use telemetry::{Histogram, Metric, Page, Unit};

pub const REQUEST_TIME: Metric = Metric::histogram(
    "ferromq_grpc_request_time",
    &[100, 250, 500, 1000, 2500, 5000, 10_000, 50_000, 100_000, 500_000, 1_000_000, 3_000_000],
    "Time from a gRPC request to its response",
)
.in_unit(Unit::Microseconds);

/// How long requests took, by the name and the code of the answer. There are as many as there are of those.
#[derive(Debug, Default)]
pub struct RequestTimes(RwLock<BTreeMap<(&'static str, &'static str), Arc<Histogram>>>);

impl RequestTimes {
    pub fn answered(&self, answer: &'static str, code: Code, took: Duration) {
        let key = (answer, code.as_str_name());
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(times) = self.0.read().get(&key) {
            return times.observe(micros);
        }
        let new = || Arc::new(Histogram::of(&REQUEST_TIME));
        self.0.write().entry(key).or_insert_with(new).observe(micros);
    }

    pub fn write(&self, page: &mut Page) {
        let mut series = page.metric(&REQUEST_TIME);
        for ((answer, code), times) in &*self.0.read() {
            // `SendMessageResponse` answers `SendMessage`.
            let rpc = answer.strip_suffix("Response").unwrap_or(answer);
            series.add_histogram(&[("rpc", rpc), ("code", code)], times);
        }
    }
}
