//! Tells a step thread whether a target topic is compacted. The requests run on the proxy's runtime.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Failed;
use connector::SinkError;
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

    pub(crate) async fn contains(&self, topic: &str) -> Result<bool, SinkError> {
        let known = self.answers.borrow().get(topic).copied();
        if let Some((is_compacted, _)) = known.filter(|(_, at)| at.elapsed() < ANSWER_PERIOD) {
            return Ok(is_compacted);
        }
        let asking = self.runtime.spawn(ask(self.brokers.clone(), topic.to_owned()));
        let is_compacted = asking.await.map_err(SinkError::retryable)??;
        let mut answers = self.answers.borrow_mut();
        if answers.len() >= TOPICS_MAX {
            answers.clear();
        }
        answers.insert(topic.to_owned(), (is_compacted, clock::instant()));
        Ok(is_compacted)
    }
}

/// A missing topic may yet be created as a compacted one, unless the flow creates it.
async fn ask(brokers: Arc<Brokers>, topic: String) -> Result<bool, SinkError> {
    let unavailable = |failed: Failed| SinkError::retryable(failed.to_string());
    match brokers.backend.topic(&topic).await.map_err(unavailable)? {
        Some(config) => Ok(config.is_compacted()),
        None if brokers.creates_topics().await.map_err(unavailable)? => Ok(false),
        None => Err(SinkError::retryable(format!("the topic `{topic}` does not exist; create it"))),
    }
}
