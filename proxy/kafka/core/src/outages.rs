//! The broker groups that do not respond. A connection answers in order, so their partitions must
//! fail at once.

use std::collections::HashMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use backend::{Backend, Failed};
use parking_lot::RwLock;
use protocol::frame::Command;
use protocol::header::offset::GetMaxOffset;
use protocol::name::DEFAULT_TOPIC;
use protocol::request::Request as _;
use tokio::time::timeout;
use worker::topics::unavailable;

use crate::error::Refusal;

/// A call that takes longer starts a probe, which tells a slow disk or replica from a master that
/// hangs.
const OVERDUE: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const PROBE_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct Outages {
    backend: Arc<Backend>,
    /// The groups that are being probed, each with whether it counts as silent.
    silent: RwLock<HashMap<String, bool>>,
}

impl Outages {
    pub fn new(backend: Arc<Backend>) -> Arc<Self> {
        Arc::new(Self { backend, silent: RwLock::default() })
    }

    pub fn check(&self, broker: &str) -> Result<(), Refusal> {
        if self.silent.read().get(broker) == Some(&true) {
            return Err(Refusal::unavailable(format!(
                "the broker group {broker} does not respond"
            )));
        }
        Ok(())
    }

    /// The group that has a compacted topic.
    pub async fn holder(&self, topic: &str) -> Result<Option<String>, Refusal> {
        let route = self.backend.route(topic).await?.unwrap_or_default();
        Ok(route.readable_first().next().map(|holder| holder.broker.clone()))
    }

    /// Waits for a call to a group, unless the group is or becomes silent. The call may then still
    /// take effect.
    pub async fn watch<F: Future>(
        self: &Arc<Self>,
        broker: &str,
        mut call: Pin<&mut F>,
    ) -> Result<F::Output, Failed> {
        loop {
            self.check(broker).map_err(|refusal| unavailable(&refusal.message))?;
            // A broker in this process does not fall silent, and a short timer costs a system call.
            if self.backend.is_direct(broker) {
                return Ok(call.await);
            }
            match timeout(OVERDUE, call.as_mut()).await {
                Ok(output) => return Ok(output),
                Err(_) => self.probe(broker, false),
            }
        }
    }

    /// Like [`Self::watch`], for a request of the admin client.
    pub async fn ask<T>(
        self: &Arc<Self>,
        broker: &str,
        call: impl Future<Output = Result<T, admin::Error>>,
    ) -> Result<T, Refusal> {
        let answer = self.watch(broker, Box::pin(call).as_mut()).await?;
        if let Err(admin::Error::Call(_)) = &answer {
            self.probe(broker, true);
        }
        Ok(answer?)
    }

    /// After a failure without a response, avoids the group until it responds or leaves the
    /// nameservers.
    pub fn report(self: &Arc<Self>, broker: &str, failed: &Failed) {
        if matches!(failed, Failed::Call(_)) {
            self.probe(broker, true);
        }
    }

    fn probe(self: &Arc<Self>, broker: &str, is_silent: bool) {
        let mut silent = self.silent.write();
        if let Some(known) = silent.get_mut(broker) {
            *known |= is_silent;
            return;
        }

        silent.insert(broker.to_owned(), is_silent);
        let outages = self.clone();
        let broker = broker.to_owned();
        tokio::spawn(async move {
            let mut probing = pin!(until_response(&outages.backend, &broker));
            if timeout(PROBE_TIMEOUT, probing.as_mut()).await.is_err() {
                // If there is no other group, waiting calls delay nothing that could succeed.
                let others = outages.backend.own_brokers().await;
                if others.is_ok_and(|groups| groups.iter().any(|group| *group != broker)) {
                    outages.silent.write().insert(broker.clone(), true);
                }
                probing.await;
            }
            outages.silent.write().remove(&broker);
        });
    }
}

async fn until_response(backend: &Backend, broker: &str) {
    let header = GetMaxOffset { topic: DEFAULT_TOPIC.to_owned(), queue_id: 0, committed: true };
    let probe = Command::request(GetMaxOffset::CODE.to_wire(), &header);
    while let Err(Failed::Call(_)) = backend.command(broker, probe.clone()).await {
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}
