//! The broker groups of this cluster: which of them have the conditional group append, and their internal topics.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::append::AppendError;
use backend::route::Route;
use backend::{Backend, Failed};
use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::attributes::{RETENTION_BYTES, RETENTION_MS, RETENTION_UNLIMITED};
use protocol::body::scaling::{GroupStatus, Phase};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::topic::CreateTopic;
use protocol::internal::work_group;
use protocol::request::RequestCode;
use remoting::clock;
use tokio::sync::OnceCell;
use worker::{CheckpointTable, Queue, offsets, topics};

use crate::names;

/// How long the list of brokers is reused.
const SURVEY_PERIOD: Duration = Duration::from_secs(1);
/// How long a broker's answer is trusted. An upgrade or a replacement changes it.
const SUPPORT_PERIOD: Duration = Duration::from_secs(60);
/// How long the creation of a flow waits for the status of a broker.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of queues on each broker in a target topic that a flow creates.
pub(crate) const NEW_TOPIC_QUEUES: i32 = 4;

/// A broker and a topic.
type TopicKey = (String, String);

#[derive(Debug)]
pub(crate) struct Brokers {
    pub(crate) backend: Arc<Backend>,
    /// Many flows ask at the same time, and they share one round of requests.
    known: tokio::sync::Mutex<Known>,
    topics: Mutex<HashMap<TopicKey, Arc<OnceCell<()>>>>,
}

/// The broker groups that have a master.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    /// The groups that have the conditional group append. Those that have never answered count as well, unless only
    /// groups without it have answered.
    pub(crate) capable: BTreeSet<String>,
    pub(crate) stock: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Known {
    survey: Option<(Arc<Survey>, Instant)>,
    support: HashMap<String, (bool, Instant)>,
}

impl Brokers {
    pub(crate) fn new(backend: Arc<Backend>) -> Self {
        Self { backend, known: tokio::sync::Mutex::default(), topics: Mutex::default() }
    }

    pub(crate) async fn survey(&self) -> Result<Arc<Survey>, Failed> {
        let mut known = self.known.lock().await;
        if let Some((survey, _)) = known.survey.as_ref().filter(|it| it.1.elapsed() < SURVEY_PERIOD)
        {
            return Ok(survey.clone());
        }
        let brokers = self.backend.brokers().await?;
        let is_fresh = |broker: &String| {
            known.support.get(broker).is_some_and(|(_, at)| at.elapsed() < SUPPORT_PERIOD)
        };
        let asked: Vec<&String> = brokers.iter().filter(|broker| !is_fresh(broker)).collect();
        let answers = join_all(asked.iter().map(|broker| self.supports_append(broker))).await;
        for (broker, answer) in asked.into_iter().zip(answers) {
            if let Some(answer) = answer.or_else(|| known.support.get(broker).map(|it| it.0)) {
                known.support.insert(broker.clone(), (answer, clock::instant()));
            }
        }
        let only_stock = !known.support.is_empty() && known.support.values().all(|it| !it.0);
        let (capable, stock) = brokers
            .into_iter()
            .partition(|broker| known.support.get(broker).map_or(!only_stock, |it| it.0));
        let survey = Arc::new(Survey { capable, stock });
        known.survey = Some((survey.clone(), clock::instant()));
        Ok(survey)
    }

    /// Asks the brokers whether they are being retired. Returns those that are, and those of them that have finished.
    pub(crate) async fn retirements(&self) -> Result<(Vec<String>, Vec<String>), Failed> {
        let survey = self.survey().await?;
        let ask = async |broker: &String| {
            let request = Command::request(RequestCode::GetGroupStatus.to_wire(), &Empty {});
            let asking =
                tokio::time::timeout(STATUS_TIMEOUT, self.backend.command(broker, request));
            protocol::json::read::<GroupStatus>(&asking.await.ok()?.ok()?.body).ok()
        };
        let statuses = join_all(survey.capable.iter().map(ask).collect::<Vec<_>>()).await;
        let from = |phase| {
            let is_in = |it: &GroupStatus| it.retirement.is_some() && it.phase >= phase;
            let all = survey.capable.iter().zip(&statuses);
            all.filter(|(_, it)| it.as_ref().is_some_and(is_in)).map(|it| it.0.clone()).collect()
        };
        Ok((from(Phase::Drained), from(Phase::Retired)))
    }

    async fn supports_append(&self, broker: &str) -> Option<bool> {
        let topic = names::checkpoint_topic(broker);
        let reading = self.backend.read_key(broker, &topic, "probe");
        match tokio::time::timeout(backend::ANSWER_TIMEOUT, reading).await.ok()? {
            Ok(_) | Err(AppendError::Failed(Failed::Refused { .. })) => Some(true),
            Err(AppendError::Unsupported) => Some(false),
            Err(_) => None,
        }
    }

    /// Creates a topic on a broker unless it exists. The broker then keeps the work in an outbox or a shuffle.
    pub(crate) async fn ensure(
        &self,
        broker: &str,
        topic: &str,
        queues: u32,
    ) -> Result<(), Failed> {
        let create = || async {
            let request = CreateTopic::plain(topic, queues.cast_signed());
            if topic.starts_with(names::DEAD_PREFIX) {
                return Box::pin(self.create_like_others(broker, request)).await;
            }

            Box::pin(topics::create_on(&self.backend, broker, &request)).await?;
            match work_group(topic) {
                Some(_) => Box::pin(self.keep_work(broker, topic)).await,
                None => Ok(()),
            }
        };
        self.creation(broker, topic).get_or_try_init(create).await.copied()
    }

    /// Creates a topic with the retention that an operator has given it on other brokers.
    async fn create_like_others(&self, broker: &str, plain: CreateTopic) -> Result<(), Failed> {
        let other = self.backend.topic(&plain.topic).await.unwrap_or_default();
        let attributes = other.iter().flat_map(|config| &config.attributes);
        let limits = attributes.filter(|(key, _)| {
            [RETENTION_MS, RETENTION_BYTES, RETENTION_UNLIMITED].contains(&key.as_str())
        });
        let changes: Vec<String> = limits.map(|(key, value)| format!("+{key}={value}")).collect();

        if !changes.is_empty() {
            let request = CreateTopic { attributes: Some(changes.join(",")), ..plain.clone() };
            match topics::create_on(&self.backend, broker, &request).await {
                // RocketMQ refuses these attributes.
                Err(Failed::Refused { .. }) => {}
                outcome => return outcome,
            }
        }
        topics::create_on(&self.backend, broker, &plain).await
    }

    /// Gives an outbox or a shuffle its first mark, from which on the broker keeps its unfinished messages.
    pub(crate) async fn keep_work(&self, broker: &str, topic: &str) -> Result<(), Failed> {
        let queue = Queue { topic: topic.to_owned(), broker: broker.to_owned(), id: 0 };
        offsets::commit_first(&self.backend, names::GROUP, &queue, 0).await
    }

    /// The offset before which the messages of an outbox or a shuffle are finished.
    pub(crate) async fn mark(&self, queue: &Queue) -> Result<i64, Failed> {
        Ok(offsets::committed(&self.backend, names::GROUP, queue).await?.unwrap_or(0))
    }

    pub(crate) async fn ensure_table(&self, table: &CheckpointTable) -> Result<(), Failed> {
        let creation = self.creation(&table.broker, &table.topic);
        creation.get_or_try_init(|| table.create(&self.backend)).await.copied()
    }

    /// Makes the next [`Self::ensure`] of each topic on this broker ask again.
    pub(crate) fn forget(&self, broker: &str) {
        self.topics.lock().retain(|(known, _), _| known != broker);
    }

    fn creation(&self, broker: &str, topic: &str) -> Arc<OnceCell<()>> {
        self.topics.lock().entry((broker.to_owned(), topic.to_owned())).or_default().clone()
    }

    /// Returns the route of a target topic. A missing topic is created if it belongs to a bus or to flows, or if the
    /// brokers create topics for producers.
    pub(crate) async fn target_route(
        &self,
        topic: &str,
        is_own: bool,
    ) -> worker::Result<Arc<Route>> {
        let unavailable = |failed| format!("cannot find the target topic `{topic}`: {failed}");
        if let Some(route) = self.backend.route(topic).await.map_err(unavailable)? {
            return Ok(route);
        }
        if !is_own && !self.creates_topics().await.map_err(unavailable)? {
            return Err(format!("the target topic `{topic}` does not exist; create it").into());
        }
        let queues = if topic.starts_with(names::DEAD_PREFIX) { 1 } else { NEW_TOPIC_QUEUES };
        Ok(Box::pin(topics::ensure(&self.backend, topic, queues)).await.map_err(unavailable)?)
    }

    pub(crate) async fn creates_topics(&self) -> Result<bool, Failed> {
        Ok(self.backend.route(protocol::name::DEFAULT_TOPIC).await?.is_some())
    }

    /// Deletes a topic from these brokers and from the nameservers.
    pub(crate) async fn delete(&self, brokers: &[&String], topic: &str) -> Result<(), Failed> {
        let topic = topic.to_owned();
        self.topics.lock().retain(|(_, known), _| *known != topic);
        topics::delete(&self.backend, brokers, &topic).await
    }
}
