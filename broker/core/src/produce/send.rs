//! Handles SEND: collects the sends of one socket read, commits them as a group, and answers them.
//!
//! `encode` checks and encodes each request, outside of any lock.

mod encode;
mod repeats;

use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::Principal;
use broker_state::compaction::Condition;
use broker_state::config::Config;
use broker_state::config::FlushMode;
use broker_state::error::{not_durable, refused};
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::outbox::{Chunk, Outbox};
use remoting::peer::Peer;
use store::{AppendError, Batch, Stored};

use super::checks;
use super::counters::CurrentTopic;
use super::destination::{create_topic, template_topic};
use super::message::Suffix;
use super::response::{Answer, Pending};
use super::rounds::{Member, Rounds};
use crate::access::quotas::may_name_client;
use crate::answer::caught_up;
use crate::broker::Broker;
use crate::commit;
use crate::commit::flush_waiters::FlushWaiters;
use crate::discovery::tally::{self, Producer, Tally};
use crate::placement::Check;
use crate::traces::{self, Steps};
use repeats::Repeats;

/// How long a request that writes waits for a disk that is behind.
pub(crate) const BEHIND_MAX: Duration = Duration::from_secs(1);
/// Limit (Sending): Size of a batch as stored. The limit is three times `maxMessageSize` if that is
/// more. The batch must also fit into one log file.
///
/// The records are larger than the request, because each has a header and the properties that the
/// broker adds.
const STORED_BYTES_MAX: usize = 12 << 20;

/// The sends of one connection that enter the log together.
#[derive(Debug)]
pub struct SendBatch {
    batch: Batch,
    /// Set while the batch waits in a round for the batches of other connections.
    member: Option<Member>,
    rounds: Arc<Rounds>,
    pending: Vec<Pending>,
    /// The time at which the batch began to wait for the disk.
    behind_since: Option<Instant>,
    has_delayed: bool,
    /// The connection has pulled or popped, so its thread never flushes the log.
    pub(crate) has_consumer: bool,
    /// A topic was created for one of the pending messages.
    made_topic: bool,
    /// One of the pending messages changes the configuration of the event bridge, so the answers
    /// wait for the disk.
    flushes: bool,
    /// The number of replicas that the topics of the pending messages demand. It is the same for
    /// all of them.
    copies: usize,
    /// The unique keys and recall handles of the pending messages, one after another.
    keys: Vec<u8>,
    current: Option<CurrentTopic>,
    waiters: Arc<FlushWaiters>,
    /// The condition under which the only pending message is stored.
    condition: Option<Condition>,
    repeats: Repeats,
    suffix: Arc<Suffix>,
    /// The types and producers of the pending messages.
    types: tally::Pending,
    tally: Arc<Mutex<Tally>>,
}

/// Whether a request was added to a [`SendBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    Yes,
    /// The send would create its topic, which may be a compacted topic of another broker.
    NewTopic,
    /// The send may repeat an earlier one. Add it again after [`SendBatch::wait_for_window`].
    Undecided,
}

fn new_batch(config: &Config) -> Batch {
    Batch::with_limit(STORED_BYTES_MAX.max(config.message_bytes_max.saturating_mul(3)))
}

impl SendBatch {
    pub fn new(broker: &Broker, peer: &Peer) -> Self {
        let config = broker.config.load();
        Self {
            batch: new_batch(&config),
            member: None,
            rounds: broker.rounds.here(),
            pending: Vec::new(),
            behind_since: None,
            has_delayed: false,
            has_consumer: false,
            made_topic: false,
            flushes: false,
            copies: 1,
            keys: Vec::new(),
            current: None,
            waiters: broker.flush_waiters.here(),
            condition: None,
            repeats: Repeats::default(),
            types: tally::Pending::new(peer.remote.ip()),
            tally: broker.discovery.tallies.here(),
            suffix: Arc::new(Suffix::new(&config)),
        }
    }

    /// Checks and encodes one request, which [`SendBatch::commit`] then answers. The topic is
    /// created only if `may_create`.
    pub fn add(
        &mut self,
        broker: &Broker,
        peer: &Peer,
        request: &Command<'_>,
        user: Option<&Principal>,
        may_create: bool,
        out: &mut Outbox,
    ) -> Result<Added, Refusal> {
        let send: Send<'_> = request.fields.read()?;
        checks::is_checked(broker, send.topic, request)?;
        let config = broker.config.load();
        if self.batch.is_empty() {
            broker.store.begin(&mut self.batch);
        }

        // The topic is moved out of `self` while the message is added, and put back even after an
        // error.
        let Some(mut current) = self.topic(broker, &config, &send, may_create, out)? else {
            return Ok(Added::NewTopic);
        };

        let producer =
            (config.discovery && current.is_of_users).then(|| Producer::of(request, &send, user));
        let client = remoting::sender::address_of(request);
        let host = client.filter(|_| may_name_client(broker, peer, user)).unwrap_or(peer.remote);
        let added = self.add_to(&mut current, &config, broker, host, request, &send, producer, out);
        self.current = Some(current);
        if added.is_err() {
            self.repeats.release_from(self.batch.len());
        }
        added.map(|()| if self.repeats.is_waiting() { Added::Undecided } else { Added::Yes })
    }

    /// The work that precedes the next attempt to add an [`Added::Undecided`] request.
    pub fn wait_for_window(&mut self, broker: &Arc<Broker>) -> Option<Check> {
        self.repeats.wait(broker)
    }

    /// Finds the topic of a send, or creates it. Returns `None` if it would be created and
    /// `may_create` is false.
    fn topic(
        &mut self,
        broker: &Broker,
        config: &Config,
        send: &Send<'_>,
        may_create: bool,
        out: &mut Outbox,
    ) -> Result<Option<CurrentTopic>, Refusal> {
        let generation = broker.state.topics.generation();
        if let Some(current) = self.current.take()
            && current.generation == generation
            && *current.topic.name == *send.topic
        {
            return Ok(Some(current));
        }

        checks::accepts_sends(config)?;
        checks::is_open_for(broker, send.topic)?;

        let known = broker.state.topics.made(send.topic);
        let is_new = known.is_none();
        let topic = match known {
            Some(topic) => topic,
            None if !may_create && template_topic(broker, send, 0).is_some() => return Ok(None),
            None => create_topic(broker, send)?,
        };

        checks::may_send_to(broker, config, &topic)?;
        checks::is_not_standby(&topic)?;
        checks::has_window_here(broker, &topic)?;

        if topic.copies() != self.copies {
            // The messages of other topics must not wait for the replicas of this one.
            self.commit_all(broker, out)?;
            self.copies = topic.copies();
        }

        self.made_topic |= is_new;
        self.types.change_topic();
        // The generation is from before the look-up, so the next message sees a change in between.
        Ok(Some(CurrentTopic::new(topic, generation)))
    }

    /// Appends the collected messages and answers their requests, at once or when they are
    /// committed.
    pub fn commit(&mut self, broker: &Broker, out: &mut Outbox) {
        if let Some(current) = &mut self.current {
            current.count();
        }
        if self.pending.is_empty() {
            return;
        }

        let now_ms = clock::now_ms();
        let begun = traces::begin();
        let member = self.member.take();
        let joined =
            member.and_then(|member| member.append(&broker.store, &mut self.batch, now_ms));
        let appended = match joined {
            Some(end) => Ok(Some(end)),
            None => self.append(broker, now_ms, out),
        };
        let end = match appended {
            Ok(Some(end)) => end,
            Ok(None) => return,
            Err(refusal) => return self.abandon(&refusal, out),
        };

        if self.repeats.is_used() {
            self.repeats.note(broker, &self.batch, now_ms);
        }
        broker.arrived(&self.batch);
        broker.discovery.stored(&self.tally, &self.types, now_ms);
        if std::mem::take(&mut self.has_delayed) {
            broker.timers.arrived();
        }
        broker.stats.flow.put(self.batch.len(), self.batch.bytes());
        broker.stats.flow.sent.add(self.batch.len() as u64);

        let traced = traces::sent(begun, &self.batch);
        self.answer(broker, end, traced, out);
        self.clear();

        let suffix = &self.suffix;
        let config = broker.config.load();
        if suffix.region != config.region || suffix.trace_on != config.trace_on {
            self.suffix = Arc::new(Suffix::new(&config));
        }
    }

    /// Commits the pending messages, so that the next one begins a batch.
    fn commit_all(&mut self, broker: &Broker, out: &mut Outbox) -> Result<(), Refusal> {
        self.commit(broker, out);
        if self.pending.is_empty() {
            return Ok(());
        }
        let remark = "the broker is busy writing earlier messages to disk; try again";
        Err(Refusal::new(ReplyCode::SystemBusy, remark))
    }

    /// Tries to join a round with the sends of other connections, and returns whether it did.
    /// [`SendBatch::commit`] follows when these connections have run.
    pub fn join_others(&mut self, broker: &Broker) -> bool {
        if !self.batch.is_empty() && self.condition.is_none() && commit::may_begin(broker).is_ok() {
            self.member = self.rounds.join(&broker.store, &self.batch);
        }
        self.member.is_some()
    }

    /// Appends the batch by itself. Returns its end in the log, or `None` if the connection is
    /// paused for the disk.
    fn append(
        &mut self,
        broker: &Broker,
        now_ms: i64,
        out: &mut Outbox,
    ) -> Result<Option<u64>, Refusal> {
        commit::may_begin(broker)?;
        if self.batch.is_empty() {
            // The requests repeat earlier messages, which may not be committed yet.
            return Ok(Some(broker.store.appended_position()));
        }

        let appended = if let Some(condition) = &self.condition {
            broker.state.compaction.append(&broker.store, &mut self.batch, condition, now_ms)?
        } else if out.alone
            && !self.has_consumer
            && broker.config.load().flush == FlushMode::Sync
            && let Some(_claim) = remoting::workers::claim_thread()
        {
            broker.store.append_alone(&mut self.batch, now_ms)
        } else {
            broker.store.append(&mut self.batch, now_ms)
        };

        match appended {
            Ok(appended) => Ok(Some(appended.end)),
            Err(AppendError::Unsynced { wait_for, .. }) if self.may_wait() => {
                // The connection is not read until the disk has caught up.
                let durable = broker.store.durable(wait_for);
                out.pause(async move {
                    // A failed disk is reported by the append that follows.
                    let _ = tokio::time::timeout(BEHIND_MAX, durable).await;
                });
                Ok(None)
            }
            Err(error) => {
                broker.stats.flow.put_failed(&error, self.batch.len());
                Err(refused(error))
            }
        }
    }

    /// Whether the batch may still wait for the disk. Clients time out after three seconds and then
    /// send again, which duplicates a stored message. A client that is refused in time sends it
    /// once, to another broker.
    fn may_wait(&mut self) -> bool {
        let now = clock::instant();
        now.duration_since(*self.behind_since.get_or_insert(now)) < BEHIND_MAX
    }

    /// Answers the pending requests, whose messages end at `end` in the log.
    fn answer(&mut self, broker: &Broker, end: u64, traced: Option<Steps>, out: &mut Outbox) {
        let host = broker.store_host;
        let mut committed = commit::wait(broker, &self.waiters, end, self.flushes);
        if self.copies > 1 {
            committed = Some(commit::with_copies(broker, committed, end, self.copies));
            // A producer cannot waive what the topic demands.
            for pending in &mut self.pending {
                pending.wait = true;
            }
        }

        // A client that learns that the first message of a topic is stored may ask for its route at
        // once.
        let announced = std::mem::take(&mut self.made_topic).then(|| caught_up(broker));

        let mut waiting = Vec::with_capacity(committed.as_ref().map_or(0, |_| self.pending.len()));
        let mut entries = self.batch.entries();
        let mut repeating = self.repeats.take_requests();
        for pending in &self.pending {
            let mut stored_entries = entries.by_ref().take(pending.messages);
            let (first, more, first_ids) = if pending.repeats {
                stored_entries.for_each(drop);
                let Some((mut all, ids)) = repeating.next().map(|it| it.locate(&self.batch)) else {
                    break;
                };
                (all.remove(0), all, Some(ids.into()))
            } else {
                let Some(first) = stored_entries.next() else { break };
                (first, Vec::<Stored>::from_iter(stored_entries), None)
            };
            if pending.to.oneway {
                out.now.unanswered(pending.to, ReplyCode::Success);
                continue;
            }
            let answer = Answer { pending: *pending, first, more, first_ids };
            if (committed.is_some() && pending.wait) || announced.is_some() {
                waiting.push(answer);
            } else {
                answer.write(&mut out.now, ReplyCode::Success, host, &self.keys, &self.suffix);
            }
        }
        drop(entries);

        if waiting.is_empty() {
            if let Some(traced) = traced {
                traced.finish();
            }
            return;
        }

        let keys = std::mem::take(&mut self.keys);
        let suffix = self.suffix.clone();
        out.later(async move {
            let mut chunk = Chunk::default();
            if let Some(announced) = announced {
                announced.await;
            }

            let outcome = match committed {
                Some(mut committed) => {
                    let waited = tokio::time::timeout(committed.timeout(), &mut committed).await;
                    match waited {
                        Ok(done) => done.map(|()| committed.when_done()),
                        // The messages are stored, but not yet flushed or replicated. Clients have
                        // a status for this.
                        Err(_) => Ok(committed.is_late()),
                    }
                }
                None => Ok(ReplyCode::Success),
            };

            let code = match outcome {
                Ok(code) => code,
                Err(error) => {
                    let refusal = not_durable(error);
                    for answer in &waiting {
                        chunk.refuse(answer.pending.to, &refusal);
                    }
                    return chunk;
                }
            };

            for answer in &waiting {
                answer.write(&mut chunk, code, host, &keys, &suffix);
            }
            if let Some(traced) = traced {
                traced.finish();
            }
            chunk
        });
    }

    /// Refuses the pending requests. It is also safe after a panic that left the batch half built.
    pub fn abandon(&mut self, refusal: &Refusal, out: &mut Outbox) {
        for pending in &self.pending {
            out.now.refuse(pending.to, refusal);
        }
        self.clear();
    }

    /// Frees the buffer of the batch, unless it has messages.
    pub fn shrink(&mut self, broker: &Broker) {
        if self.pending.is_empty() {
            self.batch = new_batch(&broker.config.load());
        }
    }

    fn clear(&mut self) {
        self.batch.clear();
        self.behind_since = None;
        self.made_topic = false;
        self.flushes = false;
        self.pending.clear();
        self.types.clear();
        self.keys.clear();
        self.condition = None;
        if self.repeats.is_used() {
            self.repeats.clear();
        }
    }
}
