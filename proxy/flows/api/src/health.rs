//! The figures of flows for the history and the findings of the cluster.

use flow::api::Counts;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};

use crate::routes::reports::{STATUSES_IN_FLIGHT, status};
use crate::service::Flows;

impl Flows {
    /// The read, written and dead events of each flow in this proxy.
    pub fn counts(&self) -> Vec<(String, [u64; 3])> {
        let counts = |Counts { read, written, dead, .. }| [read, written, dead];
        self.runner.metrics().into_iter().map(|it| (it.flow, counts(it.counts))).collect()
    }

    /// An object with `name` and `status` for each flow.
    pub async fn statuses(&self) -> Vec<Value> {
        let entries = self.catalog.entries();
        let mut reads = Vec::new();
        for (name, entry) in entries.iter() {
            reads.push(
                async move { json!({"name": name, "status": status(self, entry, false).await}) },
            );
        }
        stream::iter(reads).buffered(STATUSES_IN_FLIGHT).collect().await
    }
}
