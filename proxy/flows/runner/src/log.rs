//! A task's home broker, as the journal uses it.

use std::collections::BTreeSet;
use std::sync::Arc;

use backend::Failed;
use backend::append::{AppendError, Condition, GroupEntry};
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;

use crate::brokers::COMPACTED;
use crate::checkpoint::Checkpoint;
use crate::draft;
use crate::journal::{self, Log, Message, NotAppended};
use crate::meter::Retry;
use crate::names;
use crate::report::Failure;
use crate::shared::Instance;
use crate::topology::{Kind, Spec, needs_append};

/// A dead letter that the broker refuses is cut to this size.
const REFUSED_LETTER_BYTES: usize = 1024;

#[derive(Debug)]
pub(crate) struct BrokerLog {
    instance: Arc<Instance>,
    broker: String,
    /// The compacted topic with the task's keys.
    topic: String,
    /// Shows the reason while an append is repeated. A log that is only read has none.
    retry: Mutex<Option<Retry>>,
}

impl BrokerLog {
    pub(crate) fn new(instance: &Arc<Instance>, spec: &Spec, retry: Option<Retry>) -> Self {
        let topic = match spec.kind {
            Kind::Keyed { .. } => names::state_topic(&instance.flow.identity, &spec.home),
            _ => names::checkpoint_topic(&spec.home),
        };
        Self {
            instance: instance.clone(),
            broker: spec.home.clone(),
            topic,
            retry: Mutex::new(retry),
        }
    }

    /// Reads a task's checkpoint without taking the task over.
    pub(crate) async fn checkpoint(
        instance: &Arc<Instance>,
        spec: &Spec,
    ) -> Result<Option<Checkpoint>, String> {
        let (log, key) = (Self::new(instance, spec, None), spec.key(&instance.flow));
        Ok(journal::read_checkpoint(&log, &key).await?.map(|(_, checkpoint)| checkpoint))
    }

    /// Deletes keys, whatever their values are.
    pub(crate) async fn delete(&self, keys: Vec<String>) -> Result<(), String> {
        let values: Vec<(String, Bytes)> =
            keys.into_iter().map(|key| (key, Bytes::new())).collect();
        self.send(None, &values, &[]).await.map(drop).map_err(|error| error.to_string())
    }

    /// Creates the internal topics that an append needs.
    async fn create_topics(&self, messages: &[Message]) -> Result<(), Failed> {
        let brokers = &self.instance.shared.brokers;
        brokers.ensure(&self.broker, &self.topic, names::KEY_QUEUES, Some(COMPACTED)).await?;
        let topics = messages.iter().map(|message| message.topic.as_str());
        let topics: BTreeSet<&str> =
            topics.filter(|topic| topic.starts_with(names::PREFIX)).collect();
        for topic in topics {
            let is_shuffle = topic.starts_with(names::SHUFFLE_PREFIX);
            let queues = if is_shuffle { self.instance.flow.plan.options().partitions } else { 1 };
            brokers.ensure(&self.broker, topic, queues, None).await?;
        }
        Ok(())
    }

    async fn send(
        &self,
        condition: Option<Condition<'_>>,
        values: &[(String, Bytes)],
        messages: &[Message],
    ) -> Result<backend::append::Appended, AppendError> {
        let keys: Vec<Vec<u8>> = values
            .iter()
            .map(|(key, _)| properties::encode([(name::KEYS, key.as_str())]))
            .collect();
        let entry = |topic, queue_id, properties, body| GroupEntry {
            topic,
            queue_id,
            flag: 0,
            sys_flag: 0,
            body,
            properties,
        };
        let mut entries = Vec::with_capacity(messages.len() + values.len());
        entries.extend(
            messages
                .iter()
                .map(|it| entry(&it.topic[..], it.queue, &it.properties[..], &it.body[..])),
        );
        entries.extend(
            values
                .iter()
                .zip(&keys)
                .map(|((_, value), key)| entry(&self.topic[..], -1, &key[..], &value[..])),
        );
        self.instance.shared.brokers.backend.append_group(&self.broker, condition, &entries).await
    }

    fn classify(&self, error: AppendError, messages: usize) -> NotAppended {
        let reason = format!("cannot commit on the broker `{}`: {error}", self.broker);
        let failed = match error {
            AppendError::Conflict(_) => return NotAppended::Conflict,
            AppendError::Unsupported => return NotAppended::Refused(needs_append(&self.broker)),
            AppendError::Unknown(_) => return NotAppended::Unknown(reason),
            AppendError::Failed(failed) => failed,
        };
        if failed.has_code(ReplyCode::TopicNotExist) {
            self.instance.shared.brokers.forget(&self.broker);
        }
        let passing =
            [ReplyCode::SystemBusy, ReplyCode::ServiceNotAvailable, ReplyCode::BrokerNotExist];
        let Failed::Refused { remark, .. } = &failed else { return NotAppended::Unknown(reason) };
        match invalid_index(remark).filter(|index| *index < messages) {
            Some(index) if failed.has_code(ReplyCode::MessageIllegal) => {
                let detail = remark.split_once(": ").map_or(remark.as_str(), |(_, detail)| detail);
                NotAppended::Invalid(index, detail.to_owned())
            }
            // Repeating the same append spares the task from loading its state again.
            _ if passing.into_iter().any(|code| failed.has_code(code)) => {
                NotAppended::Unknown(reason)
            }
            _ => NotAppended::Refused(reason),
        }
    }
}

impl Log for BrokerLog {
    async fn append(
        &self,
        expected: Option<i64>,
        values: &[(String, Bytes)],
        messages: &[Message],
    ) -> Result<i64, NotAppended> {
        let condition = Condition { topic: &self.topic, key: &values[0].0, expected };
        let outcome = match self.create_topics(messages).await {
            Ok(()) => self.send(Some(condition), values, messages).await,
            Err(failed) => Err(AppendError::Failed(failed)),
        };
        let outcome = match outcome {
            Ok(appended) => appended.key_offset.filter(|_| appended.code == 0).ok_or_else(|| {
                let broker = &self.broker;
                NotAppended::Unknown(format!("the broker `{broker}` has not confirmed the flush or the replication of a commit"))
            }),
            Err(error) => Err(self.classify(error, messages.len())),
        };
        if !matches!(outcome, Err(NotAppended::Unknown(_))) {
            self.retry.lock().iter_mut().for_each(Retry::succeeded);
        }
        outcome
    }

    async fn read(&self, key: &str) -> Result<Option<(i64, Bytes)>, String> {
        match self.instance.shared.brokers.backend.read_key(&self.broker, &self.topic, key).await {
            Ok(value) => {
                self.retry.lock().iter_mut().for_each(Retry::succeeded);
                Ok(value.map(|value| (value.offset, value.body)))
            }
            Err(AppendError::Failed(failed)) if failed.has_code(ReplyCode::TopicNotExist) => {
                Ok(None)
            }
            Err(AppendError::Unsupported) => Err(needs_append(&self.broker)),
            Err(error) => {
                Err(format!("cannot read a checkpoint on the broker `{}`: {error}", self.broker))
            }
        }
    }

    fn reject(&self, message: &Message, reason: &str) -> Result<Message, String> {
        let refused = || {
            format!(
                "the broker `{}` refuses a message for `{}`: {reason}",
                self.broker, message.topic
            )
        };
        let mut topic = message.topic.clone();
        let mut entry = draft::entry(message.properties.clone(), message.body.clone());
        if topic.starts_with(names::OUTBOX_PREFIX) || topic.starts_with(names::SHUFFLE_PREFIX) {
            return Err(refused());
        }
        let event = draft::event_or_raw(&topic, &entry);
        if topic.starts_with(names::DEAD_PREFIX) {
            let failure = draft::failure_of(&entry.properties)
                .filter(|_| entry.body.len() > REFUSED_LETTER_BYTES);
            entry = draft::dead_letter(&event, failure.ok_or_else(refused)?, REFUSED_LETTER_BYTES);
        } else {
            let failure = Failure::of_topic(&topic, reason);
            entry = self.instance.dead_letter(&event, failure, message.origin)?.entry;
            topic = names::dead_letter_topic(self.instance.flow.plan.name());
        }
        Ok(Message {
            topic,
            queue: 0,
            properties: entry.properties,
            body: entry.body,
            origin: message.origin,
        })
    }

    async fn pause(&self, reason: String) {
        let pause = self.retry.lock().as_mut().map(|retry| retry.failed(reason));
        pause.expect("only a journal pauses, and its log has a retry").await;
    }
}

/// Finds the index in a broker's remark, which begins with `message N of the group`.
fn invalid_index(remark: &str) -> Option<usize> {
    remark.strip_prefix("message ")?.split(' ').next()?.parse().ok()
}
