//! The broker groups that do not respond. A connection answers in order, so their partitions must fail at once.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use backend::{Backend, Failed};
use parking_lot::RwLock;
use protocol::frame::Command;
use protocol::header::offset::GetMaxOffset;
use protocol::name::DEFAULT_TOPIC;
use protocol::request::Request as _;

use crate::error::Refusal;

const PROBE_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Outages {
    backend: Arc<Backend>,
    silent: RwLock<HashSet<String>>,
}

impl Outages {
    pub(crate) fn new(backend: Arc<Backend>) -> Arc<Self> {
        Arc::new(Self { backend, silent: RwLock::default() })
    }

    pub(crate) fn check(&self, broker: &str) -> Result<(), Refusal> {
        if self.silent.read().contains(broker) {
            return Err(Refusal::unavailable(format!(
                "the broker group {broker} does not respond"
            )));
        }
        Ok(())
    }

    /// Checks the group that has a compacted topic.
    pub(crate) async fn check_holder(&self, topic: &str) -> Result<(), Refusal> {
        let route = self.backend.route(topic).await?.unwrap_or_default();
        route.readable_first().next().map_or(Ok(()), |it| self.check(&it.broker))
    }

    /// After a failure without a response, avoids the group until it responds or leaves the nameservers.
    pub(crate) fn report(self: &Arc<Self>, broker: &str, failed: &Failed) {
        if !matches!(failed, Failed::Call(_)) || !self.silent.write().insert(broker.to_owned()) {
            return;
        }
        let (outages, broker) = (self.clone(), broker.to_owned());
        let header = GetMaxOffset { topic: DEFAULT_TOPIC.to_owned(), queue_id: 0, committed: true };
        let probe = Command::request(GetMaxOffset::CODE.to_wire(), &header);
        tokio::spawn(async move {
            while let Err(Failed::Call(_)) = outages.backend.command(&broker, probe.clone()).await {
                tokio::time::sleep(PROBE_PAUSE).await;
            }
            outages.silent.write().remove(&broker);
        });
    }
}
