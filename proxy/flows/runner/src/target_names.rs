//! Finds and creates the target topics that have Kafka names, for a step thread. The requests run on the proxy's runtime.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Failed;
use connector::SinkError;
use protocol::naming::Name;
use remoting::clock;
use tokio::runtime::Handle;
use worker::topics;

use crate::brokers::{Brokers, NEW_TOPIC_QUEUES};

/// How long an answer is used, and the number of topics whose answers are kept.
const ANSWER_PERIOD: Duration = Duration::from_secs(5);
const TOPICS_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct TargetNames {
    brokers: Arc<Brokers>,
    runtime: Handle,
    /// The stored names of existing topics, by their Kafka names.
    existing: RefCell<HashMap<String, (String, Instant)>>,
}

impl TargetNames {
    pub(crate) fn new(brokers: Arc<Brokers>, runtime: Handle) -> Self {
        Self { brokers, runtime, existing: RefCell::default() }
    }

    /// The stored name of a topic, which need not exist.
    pub(crate) async fn resolve(&self, name: &Name) -> Result<String, SinkError> {
        let known = self.existing.borrow().get(name.written()).cloned();
        if let Some((stored, _)) = known.filter(|(_, at)| at.elapsed() < ANSWER_PERIOD) {
            return Ok(stored);
        }

        let asking = self.runtime.spawn(find(self.brokers.clone(), name.clone()));
        let found = asking.await.map_err(SinkError::retryable)?.map_err(unavailable(name))?;

        let mut existing = self.existing.borrow_mut();
        let Some(stored) = found else {
            existing.remove(name.written());
            return Ok(name.stored().to_owned());
        };
        if existing.len() >= TOPICS_MAX {
            existing.clear();
        }
        existing.insert(name.written().to_owned(), (stored.clone(), clock::instant()));
        Ok(stored)
    }

    /// Creates a topic that [`Self::resolve`] has not found. The router cannot, because it has only the stored name.
    pub(crate) async fn ensure(&self, name: &Name) -> Result<(), SinkError> {
        if self.existing.borrow().contains_key(name.written()) {
            return Ok(());
        }
        let creating = self.runtime.spawn(create(self.brokers.clone(), name.clone()));
        creating.await.map_err(SinkError::retryable)?
    }
}

async fn find(brokers: Arc<Brokers>, name: Name) -> Result<Option<String>, Failed> {
    let stored = topics::resolve(&brokers.backend, &name).await?;
    Ok(brokers.backend.route(&stored).await?.map(|_| stored))
}

async fn create(brokers: Arc<Brokers>, name: Name) -> Result<(), SinkError> {
    if !brokers.creates_topics().await.map_err(unavailable(&name))? {
        return Err(SinkError::retryable(format!("the topic `{name}` does not exist; create it")));
    }
    let creating = topics::ensure_named(&brokers.backend, &name, NEW_TOPIC_QUEUES);
    Box::pin(creating).await.map_err(unavailable(&name))
}

fn unavailable(name: &Name) -> impl Fn(Failed) -> SinkError {
    move |failed| SinkError::retryable(format!("cannot find the topic `{name}`: {failed}"))
}
