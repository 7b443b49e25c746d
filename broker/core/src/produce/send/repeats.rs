//! The part of a [`SendBatch`] that applies the [deduplication windows](crate::dedup) of its topics.

use std::sync::Arc;

use broker_state::error::illegal;
use broker_state::topics::Topic;
use parking_lot::Mutex;
use protocol::dedup::{ID_SEPARATOR, Rule};
use protocol::record::{Record, body_crc};
use protocol::reply::Refusal;
use store::{Batch, QueueRef, Stored};

use crate::broker::Broker;
use crate::dedup::receipt::{self, Receipt};
use crate::dedup::windows::Open;
use crate::dedup::{self, Attempt, Prepared, Verdict};
use crate::placement::Check;
use crate::produce::properties::SendProperties;

/// The claims of a connection's pending messages, and its pending repetitions.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// By their place in the batch.
    claims: Vec<Claim>,
    topics: Vec<(Arc<Topic>, Arc<Open>)>,
    epoch: Option<Arc<()>>,
    /// The pending requests that repeat a message, in their order.
    requests: Vec<Repeating>,
    /// The request that has to wait, and what its wait has found.
    waiting: Option<(Arc<Topic>, Vec<Attempt>)>,
    prepared: Option<(Arc<Topic>, Arc<Mutex<Prepared>>)>,
}

#[derive(Debug)]
struct Claim {
    hash: u64,
    /// The index of the message in the batch, and of its topic in `topics`.
    entry: usize,
    topic: usize,
}

/// The origins of the messages of a request, of which at least one is not new.
#[derive(Debug)]
pub(super) struct Repeating {
    queue: QueueRef,
    origins: Vec<Origin>,
    /// The value of [`protocol::dedup::FIRST_IDS_FIELD`].
    first_ids: String,
}

#[derive(Clone, Debug)]
pub(super) enum Origin {
    /// The message is to be stored as this entry of the batch.
    New(usize),
    /// It repeats this earlier message of the same request.
    Sibling(usize),
    Earlier(Receipt),
}

/// One message of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent<'a> {
    pub(super) props: &'a SendProperties<'a>,
    pub(super) body: &'a [u8],
}

/// The result of [`Repeats::judge`].
#[derive(Debug)]
pub(super) enum Judged {
    /// All messages are new, and have claims.
    New,
    Repeated(Vec<Origin>),
    /// The request has to wait for [`Repeats::wait`].
    Unknown,
}

impl Sent<'_> {
    #[inline]
    fn hash(&self, rule: &Rule) -> Option<u64> {
        rule.hash(self.props.all, self.props.unique_key)
    }

    fn digest(&self) -> u32 {
        receipt::digest(body_crc(self.body), self.props.all)
    }

    pub(super) fn id(&self) -> &str {
        std::str::from_utf8(self.props.unique_key.unwrap_or_default()).unwrap_or_default()
    }
}

impl Repeats {
    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.epoch.is_some()
    }

    /// Judges the messages of one request. The new ones must become the entries from `entry` on.
    pub(super) fn judge(
        &mut self,
        broker: &Broker,
        topic: &Arc<Topic>,
        rule: &Rule,
        messages: &[Sent<'_>],
        entry: usize,
    ) -> Result<Judged, Refusal> {
        // The request that has waited may have been refused before it came here again.
        self.prepared.take_if(|(of, _)| !Arc::ptr_eq(of, topic));
        let judged = match self.enter(broker, topic) {
            Some(at) => self.judge_each(broker, at, rule, messages, entry),
            None => Ok(Judged::Unknown),
        };
        self.prepared = None;
        if matches!(judged, Ok(Judged::Unknown) | Err(_)) {
            self.release_from(entry);
        }
        if let Ok(Judged::Unknown) = judged {
            let attempt =
                |it: &Sent<'_>| Some(Attempt { hash: it.hash(rule)?, id: it.id().to_owned() });
            self.waiting = Some((topic.clone(), messages.iter().filter_map(attempt).collect()));
        }
        judged
    }

    /// The index of a topic in `topics`, or `None` if its window is not loaded.
    #[inline]
    fn enter(&mut self, broker: &Broker, topic: &Arc<Topic>) -> Option<usize> {
        if !self.topics.last().is_some_and(|(last, _)| Arc::ptr_eq(last, topic)) {
            let open = broker.windows.find(topic)?;
            self.epoch.get_or_insert_with(|| broker.windows.epoch());
            self.topics.push((topic.clone(), open));
        }
        Some(self.topics.len() - 1)
    }

    #[inline]
    fn judge_each(
        &mut self,
        broker: &Broker,
        topic: usize,
        rule: &Rule,
        messages: &[Sent<'_>],
        first_entry: usize,
    ) -> Result<Judged, Refusal> {
        // It stays empty until the first repetition.
        let mut origins = Vec::new();
        let mut entry = first_entry;
        for (index, message) in messages.iter().enumerate() {
            let mut origin = Origin::New(entry);
            if let Some(hash) = message.hash(rule) {
                let prepared =
                    self.prepared.as_ref().and_then(|(_, all)| all.lock().get(&hash).cloned());
                let judge = || dedup::judge(broker, &self.topics[topic].1, rule, hash);
                match prepared.map_or_else(judge, |receipt| Ok(Verdict::Repeated(receipt)))? {
                    Verdict::New => {
                        self.claims.push(Claim { hash, entry, topic });
                        broker.windows.check_room()?;
                    }
                    Verdict::Repeated(receipt) => {
                        check_body(rule, message, receipt.digest, receipt.id_or(message.id()))?;
                        origin = Origin::Earlier(receipt);
                    }
                    Verdict::Unknown => {
                        let is_same = |other: &Sent<'_>| other.hash(rule) == Some(hash);
                        let Some(at) = messages[..index].iter().position(is_same) else {
                            return Ok(Judged::Unknown);
                        };
                        check_body(rule, message, messages[at].digest(), messages[at].id())?;
                        origin = Origin::Sibling(at);
                    }
                }
            }

            if let Origin::New(_) = origin {
                entry += 1;
                if origins.is_empty() {
                    continue;
                }
            } else if origins.is_empty() {
                origins.extend((first_entry..entry).map(Origin::New));
            }
            origins.push(origin);
        }
        Ok(if origins.is_empty() { Judged::New } else { Judged::Repeated(origins) })
    }

    /// The work for which the last request has to wait, if it has to.
    #[inline]
    pub(super) fn wait(&mut self, broker: &Arc<Broker>) -> Option<Check> {
        let (topic, attempts) = self.waiting.take()?;
        let prepared = self.prepared.insert((topic.clone(), Arc::default())).1.clone();
        let preparing = dedup::prepare(broker.clone(), topic, attempts);
        Some(Box::pin(async move {
            let found = preparing.await?;
            *prepared.lock() = found;
            Ok(())
        }))
    }

    #[inline]
    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Keeps the origins of a pending request for its answer.
    pub(super) fn push(&mut self, queue: QueueRef, messages: &[Sent<'_>], origins: Vec<Origin>) {
        let mut first_ids = String::new();
        for (message, origin) in messages.iter().zip(&origins) {
            first_ids.push_str(match origin {
                Origin::New(_) => "",
                Origin::Sibling(at) => messages[*at].id(),
                Origin::Earlier(receipt) => receipt.id_or(message.id()),
            });
            first_ids.push(ID_SEPARATOR);
        }
        first_ids.pop();
        self.requests.push(Repeating { queue, origins, first_ids });
    }

    /// Takes the pending requests that repeat a message.
    pub(super) fn take_requests(&mut self) -> std::vec::IntoIter<Repeating> {
        std::mem::take(&mut self.requests).into_iter()
    }

    /// Gives the claims the receipts of their messages, which have been appended.
    pub(super) fn note(&mut self, broker: &Broker, batch: &Batch, now_ms: i64) {
        broker.windows.add_ids(self.claims.len());
        let mut claims = self.claims.drain(..).peekable();
        for (entry, (stored, bytes)) in batch.entries().zip(batch.records()).enumerate() {
            let Some(Claim { hash, topic, .. }) = claims.next_if(|claim| claim.entry == entry)
            else {
                continue;
            };
            let (topic, open) = &self.topics[topic];
            let (record, _) = Record::decode(bytes).expect("this broker has encoded it");
            let rule = topic.dedup.as_ref().expect("only a topic with a window has claims");
            let Stored { position, queue_offset, .. } = stored;
            let receipt =
                Receipt { stored_ms: now_ms, position, queue_offset, ..Receipt::of(&record, rule) };
            open.window.lock().note(hash, &receipt);
        }
        debug_assert!(claims.next().is_none(), "each claim has a message in the batch");
    }

    /// Releases the claims of the messages from this entry on, which are not stored.
    pub(super) fn release_from(&mut self, entry: usize) {
        while let Some(Claim { hash, topic, .. }) = self.claims.pop_if(|claim| claim.entry >= entry)
        {
            self.topics[topic].1.window.lock().release(hash);
        }
        if self.claims.is_empty() && self.requests.is_empty() {
            self.topics.clear();
            self.epoch = None;
        }
    }

    pub(super) fn clear(&mut self) {
        self.requests.clear();
        self.release_from(0);
    }
}

impl Drop for Repeats {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Repeating {
    /// The location of each message, and the ids of the first sends.
    pub(super) fn locate(self, batch: &Batch) -> (Vec<Stored>, String) {
        let first_new = self.origins.iter().find_map(|origin| match origin {
            Origin::New(entry) => Some(*entry),
            _ => None,
        });
        let mut new = batch.entries().skip(first_new.unwrap_or(0));
        let mut all = Vec::<Stored>::with_capacity(self.origins.len());
        for origin in self.origins {
            let stored = match origin {
                Origin::New(_) => new.next(),
                Origin::Sibling(at) => all.get(at).copied(),
                Origin::Earlier(Receipt { position, queue_offset, .. }) => {
                    Some(Stored { queue: self.queue, queue_offset, position, size: 0 })
                }
            };
            all.extend(stored);
        }
        (all, self.first_ids)
    }
}

/// Refuses a message that has the id or the key of another one.
fn check_body(
    rule: &Rule,
    message: &Sent<'_>,
    first_digest: u32,
    first_id: &str,
) -> Result<(), Refusal> {
    if message.digest() == first_digest {
        return Ok(());
    }
    let key =
        rule.key.as_deref().filter(|name| protocol::properties::contains(message.props.all, name));
    let what = key.map_or_else(|| "id".to_owned(), |name| format!("value of {name}"));
    Err(illegal(format!(
        "the message {first_id} in the topic's deduplication window has the same {what}, but \
         another body, tag or message group; give this message a new {what}"
    )))
}
