//! The group append: stores messages for any queues of this broker, either all of them or none.

mod encode;
mod requests;
mod statistics;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use auth::Principal;
use auth::quota::Sender;
use broker_state::compaction;
use broker_state::compaction::keys::Expected;
use broker_state::error::{illegal, not_durable, refused};
use broker_state::metrics::traffic::MessageType;
use broker_state::topics::Topic;
use futures_util::future::BoxFuture;
use protocol::append::{self, Condition, GroupEntry, Placement};
use protocol::copies::CopyEntry;
use protocol::frame::Command;
use protocol::internal;
use protocol::kafka::PRODUCERS_PREFIX;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::outbox::shown;
use remoting::workers::give_way_in_bulk;
use store::{AppendError, Batch};

use super::checks;
use super::read_key::queue_of_key;
use crate::access::quotas::sends::{Account, Load};
use crate::answer::{Context, committed};
use crate::broker::Broker;
use crate::traces::{self, Steps};
use crate::{commit, producers};
use encode::{Encoded, Encoder, Pushed};
pub(super) use requests::is_ready_inside;
pub(crate) use requests::with_exact_code;
pub use requests::{append, append_inside, load_keys};

/// Limit (Sending): Size of a group append as stored. It must also fit into one log file.
///
/// The records are larger than the request, because each has a header and the properties that the
/// broker adds.
pub(super) const STORED_BYTES_MAX: usize = 32 << 20;
/// An estimate of the bytes that a stored record needs in addition to its message in the request.
pub(super) const RECORD_OVERHEAD: usize = 192;
/// The address of a proxy in this process, as its connections have it.
pub(super) const INSIDE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Resolves when a group is flushed and replicated, or with the code of the step that is late.
pub type Commit = BoxFuture<'static, Result<ReplyCode, Refusal>>;

/// A group that is in the log.
pub struct Stored {
    /// The new offset of the condition's key.
    pub key_offset: Option<i64>,
    pub placements: Vec<Placement>,
    /// `None` if there is nothing to wait for.
    pub commit: Option<Commit>,
}

impl std::fmt::Debug for Stored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stored").field("placements", &self.placements).finish_non_exhaustive()
    }
}

/// The reason why a group is not stored.
#[derive(Debug)]
pub struct Refused {
    /// The index of the message that is the cause, if there is one.
    index: Option<usize>,
    refusal: Refusal,
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self { index: None, refusal }
    }
}

impl Refused {
    pub fn into_reply(self) -> Command<'static> {
        let refusal = Refusal::new(self.refusal.code, shown(&self.refusal.remark).to_owned());
        match self.index {
            Some(index) => append::refusal(index, refusal),
            None => Command::refusal(refusal),
        }
    }
}

/// A group that is to be stored.
#[derive(Clone, Copy)]
struct Group<'a> {
    broker: &'a Broker,
    /// The request, or `None` for the call of a proxy in this process.
    context: Option<&'a Context<'a>>,
    condition: Option<Condition<'a>>,
    born_ms: i64,
    messages: &'a [GroupEntry<'a>],
    /// If the messages are copies, the same messages with their origins. Otherwise it is empty.
    copies: &'a [CopyEntry<'a>],
    is_of_mirror: bool,
    /// The client for whom a proxy in this process calls.
    sender: Option<&'a Sender>,
}

impl Group<'_> {
    fn remote(&self) -> SocketAddr {
        self.context.map_or(INSIDE, |context| context.peer.remote)
    }

    fn principal(&self) -> Option<&Principal> {
        self.context?.principal
    }

    fn account(&self) -> Option<Account> {
        let account = match self.context {
            Some(it) => Account::of(self.broker, it.peer, it.principal, it.request),
            None => Account::inside(self.broker, self.sender),
        }?;
        let is_of_kafka = !self.copies.is_empty() && !self.is_of_mirror;
        Some(if is_of_kafka { account.of_kafka() } else { account })
    }

    fn store(&self) -> Result<Stored, Refused> {
        let Self { broker, messages, copies, .. } = *self;
        let config = broker.config.load();
        checks::accepts_sends(&config)?;
        let condition = self.condition.map(|condition| locate(broker, condition)).transpose()?;
        let account = self.account().map(|account| (account, Load::of_group(messages)));
        if let Some((account, loads)) = &account {
            account.check(broker, loads).map_err(Refusal::from)?;
        }

        let encoder = Encoder::new(self, &config);
        let guarded =
            copies.first().map_or(Ok(None), |first| encoder.check_guard(&first.message))?;
        let Encoded { mut batch, pushed, runs } = encoder.encode()?;

        let replicas =
            self.demanded_replicas(runs.iter().map(|(topic, _)| topic).chain(&guarded))?;
        let key_index = pushed.iter().rposition(|message| message.has_key);
        if condition.is_some() && key_index.is_none() {
            let remark = "the group must contain a message for the topic and key of its condition";
            return Err(illegal(remark.to_owned()).into());
        }

        give_way_in_bulk(batch.bytes());
        let now_ms = clock::now_ms();
        let begun = traces::begin();
        let appended = match &condition {
            Some(condition) => {
                let compaction = &broker.state.compaction;
                let mut append = || compaction.append(&broker.store, &mut batch, condition, now_ms);
                match self.condition.filter(|it| it.topic.starts_with(PRODUCERS_PREFIX)) {
                    Some(Condition { key, .. }) => producers::with_stored(broker, key, append)??,
                    None => append()?,
                }
            }
            None => broker.store.append(&mut batch, now_ms),
        };
        let appended = appended.map_err(|error| self.not_appended(error, &batch))?;

        broker.arrived(&batch);
        if pushed.iter().any(|message| message.kind == MessageType::Delay) {
            broker.timers.arrived();
        }

        give_way_in_bulk(batch.bytes());
        // A change of the event bridge's configuration waits for the disk in either mode.
        let flushes = runs.iter().any(|(topic, _)| internal::is_configuration(&topic.name));
        statistics::discover(self, &pushed, now_ms);
        if let Some((account, loads)) = &account {
            account.charge(broker, loads);
        }
        broker.stats.flow.put(batch.len(), batch.bytes());
        broker.stats.flow.sent.add(batch.len() as u64);
        statistics::count_traffic(runs, &pushed, &batch);

        let placements = placements(&pushed, &batch);
        let traced = traces::sent(begun, &batch);
        Ok(Stored {
            key_offset: key_index.map(|index| placements[index].queue_offset),
            placements,
            commit: until_committed(broker, appended.end, flushes, replicas, traced),
        })
    }

    /// The highest number of replicas that one of the topics demands. Fails if fewer are in sync.
    fn demanded_replicas<'t>(
        &self,
        topics: impl Iterator<Item = &'t Arc<Topic>>,
    ) -> Result<usize, Refusal> {
        let limited = topics.filter(|topic| topic.send_limits.is_some());
        let Some(strictest) = limited.max_by_key(|topic| topic.copies()) else { return Ok(1) };
        commit::has_copies(self.broker, strictest)
            .map_err(|refusal| self.refusal_with(ReplyCode::NotEnoughReplicas, refusal))?;
        Ok(strictest.copies())
    }

    fn not_appended(&self, error: AppendError, batch: &Batch) -> Refusal {
        self.broker.stats.flow.put_failed(&error, batch.len());
        match error {
            AppendError::DiskFull { .. } => self.refusal_with(ReplyCode::DiskFull, refused(error)),
            error => refused(error),
        }
    }

    /// Only copies get the exact code; see [`with_exact_code`].
    fn refusal_with(&self, code: ReplyCode, refusal: Refusal) -> Refusal {
        if self.copies.is_empty() { refusal } else { Refusal { code, ..refusal } }
    }
}

fn locate(broker: &Broker, condition: Condition<'_>) -> Result<compaction::Condition, Refusal> {
    Ok(compaction::Condition {
        queue: queue_of_key(broker, condition.topic, condition.key)?,
        key: condition.key.into(),
        expected: condition.expected.map_or(Expected::Nothing, Expected::Offset),
    })
}

fn placements(pushed: &[Pushed<'_>], batch: &Batch) -> Vec<Placement> {
    let all = pushed.iter().zip(batch.entries()).map(|(message, stored)| Placement {
        queue_id: message.queue_id,
        queue_offset: if message.kind == MessageType::Delay { -1 } else { stored.queue_offset },
        position: stored.position.cast_signed(),
    });
    all.collect()
}

pub(super) fn until_committed(
    broker: &Broker,
    end: u64,
    flushes: bool,
    replicas: usize,
    traced: Option<Steps>,
) -> Option<Commit> {
    let mut committed = committed(broker, end, flushes);
    if replicas > 1 {
        committed = Some(commit::with_copies(broker, committed, end, replicas));
    }

    let Some(mut committed) = committed else {
        if let Some(traced) = traced {
            traced.finish();
        }
        return None;
    };
    Some(Box::pin(async move {
        let code = match tokio::time::timeout(committed.timeout(), &mut committed).await {
            Ok(done) => done.map(|()| committed.when_done()).map_err(not_durable)?,
            Err(_) => committed.is_late(),
        };
        if let Some(traced) = traced {
            traced.finish();
        }
        Ok(code)
    }))
}
