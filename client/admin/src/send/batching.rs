//! Joins neighbouring messages into requests, for `pub` and for imports.
//!
//! A batch has one queue and no delays. Where it would end after a few messages, a group append takes those for one
//! broker. Both are atomic, so after an error the stored messages are the first ones.

use std::collections::BTreeMap;

use protocol::append::{self, GroupEntry};
use protocol::kafka::records::send_flags;
use protocol::message::{BATCH_ENTRY_OVERHEAD, BatchEntry};
use protocol::properties::name as property;
use protocol::reply::ReplyCode;
use protocol::{dedup, name};
use remoting::clock;
use remoting::peer::CallError;

use super::{Draft, Marks, Sent};
use crate::cluster::{BrokerQueue, Cluster};
use crate::error::Error;

/// The most messages in one request.
pub const MESSAGES_MAX: usize = 1024;

/// A message that is ready to be sent. `Q` names the queue that it must go to, and its default stands for any queue.
#[derive(Debug)]
pub struct Outgoing<Q> {
    pub id: String,
    pub body: Vec<u8>,
    pub properties: Vec<u8>,
    pub queue: Q,
    /// A broker reads the properties that delay or place a message, and its flags, only from a single send.
    is_single: bool,
    /// A group append stores it as a single send would.
    can_be_appended: bool,
}

impl<Q> Outgoing<Q> {
    /// `properties` are those of the draft in their stored form, with its id and its delay.
    pub fn new(draft: Draft, id: String, properties: Vec<u8>, queue: Q) -> Self {
        let Draft { body, properties: given, delay_ms, .. } = draft;
        let can_be_appended = !given.contains_key(property::LITE_TOPIC)
            && !given.contains_key(property::PRIORITY)
            && send_flags(&properties, &body) == 0;
        let is_delayed = delay_ms.is_some() || given.contains_key(property::TIMER_DELAY_MS);
        Self {
            id,
            body,
            properties,
            queue,
            is_single: !can_be_appended || is_delayed,
            can_be_appended,
        }
    }

    /// Makes the message a request of its own.
    pub fn isolate(&mut self) {
        self.is_single = true;
        self.can_be_appended = false;
    }

    fn bytes(&self) -> usize {
        self.body.len() + self.properties.len() + BATCH_ENTRY_OVERHEAD
    }
}

/// The limits of the requests for one topic.
#[derive(Debug)]
pub struct Batching {
    /// The most messages in a batch.
    pub messages_max: usize,
    bytes_max: usize,
    /// By address, whether a broker may get group appends.
    takes_appends: BTreeMap<String, bool>,
}

/// The result of [`Batching::append`].
#[derive(Debug)]
pub enum Appended {
    /// All entries are stored, with this [`Sent::status`].
    Stored(&'static str),
    NotTried,
    /// All entries may be stored, see [`is_in_doubt`].
    InDoubt(Error),
    /// Nothing is stored. Ordinary sends find the message that the broker refuses.
    Failed,
}

impl Appended {
    fn of_error(error: Error) -> Self {
        if is_in_doubt(&error) { Self::InDoubt(error) } else { Self::Failed }
    }
}

impl Batching {
    pub fn new(topic: &str, bytes_max: usize) -> Self {
        let messages_max = if topic.starts_with(name::RETRY_PREFIX) { 1 } else { MESSAGES_MAX };
        Self { messages_max, bytes_max, takes_appends: BTreeMap::new() }
    }

    /// Makes the next group append for each broker check the topic again.
    pub fn forget_brokers(&mut self) {
        self.takes_appends.clear();
    }

    /// The number of the first messages that one send takes. It is at least 1.
    pub fn batch_length<Q: PartialEq>(&self, messages: &[Outgoing<Q>]) -> usize {
        let mut bytes = 0;
        let fits = |it: &&Outgoing<Q>| {
            bytes += it.bytes();
            !it.is_single && it.queue == messages[0].queue && bytes <= self.bytes_max
        };
        messages.iter().take(self.messages_max).take_while(fits).count().max(1)
    }

    /// The first messages that one group append can take to the broker of `to`. Those for any queue go in turn to that
    /// broker's queues among `available`, beginning at `turn`. `locate` finds the queue of the others.
    pub fn entries<'m, Q: Default + PartialEq>(
        &self,
        to: &'m BrokerQueue,
        (available, turn): (&[BrokerQueue], usize),
        messages: &'m [Outgoing<Q>],
        locate: impl Fn(&Outgoing<Q>) -> Option<BrokerQueue>,
    ) -> Vec<GroupEntry<'m>> {
        if self.takes_appends.get(&to.address) == Some(&false) {
            return Vec::new();
        }

        let own = Vec::from_iter(available.iter().filter(|it| it.address == to.address));
        let any = Q::default();
        let mut located: Vec<(&Q, i32)> = Vec::new();
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (index, message) in messages.iter().take(MESSAGES_MAX).enumerate() {
            bytes += message.bytes();
            if !message.can_be_appended || bytes > self.bytes_max {
                break;
            }

            let known =
                located.iter().find(|(queue, _)| **queue == message.queue).map(|(_, id)| *id);
            let queue_id = if message.queue == any {
                (turn + index).checked_rem(own.len()).map(|at| own[at].queue.queue_id)
            } else if known.is_some() {
                known
            } else {
                let found = locate(message).filter(|it| it.address == to.address);
                let queue_id = found.map(|it| it.queue.queue_id);
                located.extend(queue_id.map(|id| (&message.queue, id)));
                queue_id
            };
            let Some(queue_id) = queue_id else { break };
            entries.push(GroupEntry::plain(
                &to.queue.topic,
                queue_id,
                &message.body,
                &message.properties,
            ));
        }
        entries
    }

    /// Stores the result of [`Self::entries`], if it has more messages than the `batch` that one send would store. For
    /// `is_checked`, see [`Marks`].
    pub async fn append(
        &mut self,
        cluster: &Cluster,
        to: &BrokerQueue,
        entries: &[GroupEntry<'_>],
        batch: usize,
        is_checked: bool,
    ) -> Appended {
        if entries.len() <= batch || !Box::pin(self.may_append(cluster, to)).await {
            return Appended::NotTried;
        }
        let Ok(mut request) =
            append::request(&to.queue.broker_name, None, entries, clock::now_ms())
        else {
            return Appended::Failed;
        };
        if is_checked {
            protocol::enforcement::mark(&mut request);
        }

        match cluster.store(&to.address, request).await {
            Ok((status, _)) => Appended::Stored(status),
            Err(error) => {
                if error.is(ReplyCode::RequestCodeNotSupported) {
                    self.takes_appends.insert(to.address.clone(), false);
                }
                Appended::of_error(error)
            }
        }
    }

    /// A group append creates no topic, takes no retries, and does not pass through a deduplication window.
    async fn may_append(&mut self, cluster: &Cluster, to: &BrokerQueue) -> bool {
        if let Some(known) = self.takes_appends.get(&to.address) {
            return *known;
        }

        let topic = &to.queue.topic;
        let config = cluster.topic_config(&to.address, topic).await.ok().flatten();
        let may = !topic.starts_with(name::RETRY_PREFIX)
            && config.is_some_and(|config| !dedup::has_window(&config.attributes));
        self.takes_appends.insert(to.address.clone(), may);
        may
    }
}

/// Sends one message, or as many as [`Batching::batch_length`] allows.
pub async fn send<Q>(
    cluster: &Cluster,
    to: &BrokerQueue,
    messages: &[Outgoing<Q>],
    now_ms: i64,
    marks: Marks,
) -> Result<Sent, Error> {
    if let [Outgoing { body, properties, .. }] = messages {
        let properties = String::from_utf8_lossy(properties);
        return cluster.send_marked(to, &properties, body.clone(), false, now_ms, marks).await;
    }

    let mut batch = Vec::with_capacity(messages.iter().map(Outgoing::bytes).sum());
    for Outgoing { body, properties, .. } in messages {
        let encoded = BatchEntry { flag: 0, body, properties }.encode_into(&mut batch);
        encoded.map_err(|error| Error::Invalid(error.to_string()))?;
    }
    cluster.send_marked(to, "", batch, true, now_ms, marks).await
}

/// Whether a broker may have stored the messages of a failed request. It also answers `SERVICE_NOT_AVAILABLE` if it has
/// written them, but cannot make them durable.
pub fn is_in_doubt(error: &Error) -> bool {
    let is_unanswered = matches!(
        error,
        Error::ClosedWithoutTls(_) | Error::Call(CallError::Closed(_) | CallError::Timeout { .. })
    );
    is_unanswered || error.is(ReplyCode::ServiceNotAvailable)
}

#[cfg(test)]
mod tests {
    use protocol::body::MessageQueue;

    use super::*;

    /// The queues 0 and 1 are on one broker, and 2 is on another.
    fn queue(id: i32) -> BrokerQueue {
        let broker = if id < 2 { "a" } else { "b" };
        BrokerQueue { queue: MessageQueue::new("t", broker, id), address: format!("{broker}:1") }
    }

    fn message(queue: Option<i32>, delay_ms: Option<i64>) -> Outgoing<Option<i32>> {
        let draft = Draft { body: vec![0; 100], delay_ms, ..Draft::default() };
        Outgoing::new(draft, String::new(), Vec::new(), queue)
    }

    #[test]
    fn an_append_that_may_be_in_the_log_does_not_count_as_failed() {
        let refused = |code| Appended::of_error(Error::refusal(code, "why"));
        assert!(matches!(refused(ReplyCode::ServiceNotAvailable), Appended::InDoubt(_)));
        assert!(matches!(refused(ReplyCode::MessageIllegal), Appended::Failed));
    }

    #[test]
    fn a_request_ends_at_the_first_message_that_it_cannot_take() {
        let available = [0, 1, 2].map(queue);
        let check = |messages: &[Outgoing<Option<i32>>], batch: usize, appended: &[i32]| {
            let batching = Batching::new("t", 4 * messages[0].bytes());
            let entries = batching
                .entries(&available[0], (&available[..], 1), messages, |it| it.queue.map(queue));
            assert_eq!(batching.batch_length(messages), batch);
            assert_eq!(Vec::from_iter(entries.iter().map(|it| it.queue_id)), appended);
        };

        check(&[0, 0, 1, 2, 0].map(|id| message(Some(id), None)), 2, &[0, 0, 1]);
        check(&[0; 5].map(|id| message(Some(id), None)), 4, &[0; 4]);
        check(&[5; 3].map(|delay_ms| message(None, Some(delay_ms))), 1, &[1, 0, 1]);

        let mut messages = [0; 3].map(|id| message(Some(id), None));
        messages[1].isolate();
        check(&messages, 1, &[0]);
    }
}
