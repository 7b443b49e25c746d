//! Tells a step thread whether a target topic is compacted. The requests run on the proxy's runtime.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Failed;
use connector::{SinkError, TopicMessage};
use protocol::naming::Name;
use remoting::clock;
use tokio::runtime::Handle;

use crate::brokers::Brokers;

/// How long an answer is used, and the number of topics whose answers are kept.
const ANSWER_PERIOD: Duration = Duration::from_secs(1);
const TOPICS_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct CompactedTopics {
    brokers: Arc<Brokers>,
    runtime: Handle,
    answers: RefCell<HashMap<String, (bool, Instant)>>,
}

impl CompactedTopics {
    pub(crate) fn new(brokers: Arc<Brokers>, runtime: Handle) -> Self {
        Self { brokers, runtime, answers: RefCell::default() }
    }

    pub(crate) async fn contains(&self, message: &TopicMessage) -> Result<bool, SinkError> {
        let TopicMessage { topic, name, .. } = message;
        self.is_compacted(topic, name).await?.ok_or_else(|| missing(name))
    }

    /// Returns `None` for a missing topic that the flow may not create. While the brokers do not answer, their last
    /// answer holds, because an existing topic keeps its cleanup policy.
    pub(crate) async fn is_compacted(
        &self,
        topic: &str,
        name: &Name,
    ) -> Result<Option<bool>, SinkError> {
        let known = self.answers.borrow().get(topic).copied();
        if let Some((is_compacted, _)) = known.filter(|(_, at)| at.elapsed() < ANSWER_PERIOD) {
            return Ok(Some(is_compacted));
        }

        let asking = self.runtime.spawn(ask(self.brokers.clone(), topic.to_owned()));
        let is_compacted = match (asking.await.map_err(SinkError::retryable)?, known) {
            (Ok(Some(is_compacted)), _) | (Err(_), Some((is_compacted, _))) => is_compacted,
            (Ok(None), _) => return Ok(None),
            (Err(failed), None) => {
                let reason =
                    format!("cannot read the settings of the target topic `{name}`: {failed}");
                return Err(SinkError::retryable(reason));
            }
        };

        let mut answers = self.answers.borrow_mut();
        if answers.len() >= TOPICS_MAX {
            answers.clear();
        }
        answers.insert(topic.to_owned(), (is_compacted, clock::instant()));
        Ok(Some(is_compacted))
    }
}

/// Returns `None` for a missing topic that the flow may not create. It may yet be created as a compacted one.
async fn ask(brokers: Arc<Brokers>, topic: String) -> Result<Option<bool>, Failed> {
    match brokers.backend.topic(&topic).await? {
        Some(config) => Ok(Some(config.is_compacted())),
        None => Ok(brokers.creates_topics().await?.then_some(false)),
    }
}

fn missing(name: &Name) -> SinkError {
    SinkError::retryable(format!("the target topic `{name}` does not exist; create it"))
}
