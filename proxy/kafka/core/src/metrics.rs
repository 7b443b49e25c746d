//! The metrics of connections and requests. Brokers count the records, as they do for other
//! protocols.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use telemetry::{Gauge, Histogram, Metric, Page, Unit};

const CONNECTIONS: Metric =
    Metric::gauge("ferromq_kafka_connections", "Open connections of Kafka clients");
const REQUEST_TIME: Metric = Metric::histogram(
    "ferromq_kafka_request_time",
    &[100, 250, 500, 1000, 2500, 5000, 10_000, 50_000, 100_000, 500_000, 1_000_000, 3_000_000],
    "Time from a Kafka request to its response, by API and by the last error in the response",
)
.in_unit(Unit::Microseconds);

pub const METRICS: &[Metric] = &[CONNECTIONS, REQUEST_TIME];

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) connections: Gauge,
    requests: Mutex<BTreeMap<(&'static str, i16), Histogram>>,
}

impl Metrics {
    pub(crate) fn observe(&self, api: &'static str, code: i16, time: Duration) {
        let mut requests = self.requests.lock();
        let times = requests.entry((api, code)).or_insert_with(|| Histogram::of(&REQUEST_TIME));
        times.observe(time.as_micros() as u64);
    }

    pub(crate) fn write(&self, page: &mut Page) {
        page.one(&CONNECTIONS, self.connections.get());
        let mut series = page.metric(&REQUEST_TIME);
        for ((api, code), times) in &*self.requests.lock() {
            let error = ResponseError::try_from_code(*code).map(|error| format!("{error:?}"));
            let labels = [("api", *api), ("error", error.as_deref().unwrap_or("None"))];
            series.add_histogram(&labels, times);
        }
    }
}
