//! Handles PULL: the messages a consumer may read, from which offset, and the response when there
//! are none.

mod check;
mod selection;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use auth::CopyCheck;
use broker_state::compaction::SnapshotLost;
use broker_state::filters::Selection;
use broker_state::metrics::tiered;
use broker_state::pops::pulled::PullFrom;
use broker_state::segments;
use broker_state::topics::Topic;
use bytes::Bytes;
use protocol::body::Passage;
use protocol::fields::Header;
use protocol::frame::Head;
use protocol::header::pull::{PullMessage, PullMessageReply, WANTS_BATCHES, WANTS_REPLACED};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use store::{Access, Limits, QueueRef, Read, Status};
use tracing::debug;

use self::check::{Refused, check};
use crate::access::quotas::{self, deliveries};
use crate::access::waiting::Waiter;
use crate::answer::Context;
use crate::broker::Broker;
use crate::consume::cold::{self, meters::Turn};
use crate::consume::conversion::{ForReader, Reader};
use crate::consume::filter::{MessageFilter, Tags};
use crate::consume::long_polling::{Ticket, WAITING_MAX};
use crate::consume::readable::{self, Readable};
use crate::consume::subscribed;
use crate::deleted_unread::met_by_pull;
use crate::moved::progress::Progress;
use crate::moved::reads;
use crate::threads::{READ_BYTES, Threads};
use crate::{delivery_log, traces};

/// The most queue entries that are scanned for one pull with a filter.
const SCAN_MAX: usize = 4096;
/// The longest wait of a pull, even if it asks for more.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Bits of `sysFlag`.
mod flag {
    pub(super) const COMMIT: i32 = 1;
    pub(super) const SUSPEND: i32 = 2;
    pub(super) const SUBSCRIPTION: i32 = 4;
}

/// A pull request that has passed its checks.
#[derive(Debug)]
struct Pull {
    broker: Arc<Broker>,
    request: PullMessage,
    to: ReplyTo,
    queue: QueueRef,
    topic: Arc<Topic>,
    filter: MessageFilter,
    /// The client's subscription is newer than its heartbeat. It gets all messages, and applies its
    /// tags itself.
    is_ahead: bool,
    /// The connection, which identifies the member.
    peer_id: u64,
    passage: Passage,
    reader: Option<Reader>,
    copies: CopyCheck,
    suggest_broker_id: i64,
    threads: Arc<Threads>,
    /// Set if the pull reads cold messages, which count against a threshold.
    cold_turn: Option<Turn>,
    /// In a static topic, the end of the segment that is read; otherwise `i64::MAX`.
    segment_end: i64,
    /// Set if the pull reads a snapshot of a compacted topic.
    snapshot_end: Option<i64>,
    /// Empty until the pull begins to wait.
    waiter: Waiter,
}

/// Codes 11 and 361.
pub fn pull(context: &Context<'_>, out: &mut Outbox) {
    let to = context.to;
    let mut pull = match check(context) {
        Ok(pull) => pull,
        Err(Refused { refusal, forbidden_type: None }) => return out.now.refuse(to, &refusal),
        Err(Refused { refusal, forbidden_type }) => {
            let mut head = Head::reply(refusal.code, to.opaque, to.encoding);
            head.remark = Some(&refusal.remark);
            let header = PullMessageReply { forbidden_type, ..empty_reply() };
            return out.now.frame(to, &head, |sink| Header::write(&header, sink), &[]);
        }
    };

    pull.commit();
    if pull.follow_reset(&mut out.now) || pull.follow_pops(&mut out.now) {
        return;
    }

    match pull.enter_segment() {
        Ok(None) => {}
        Ok(Some(earlier)) => {
            pull.waiter = Waiter::of(context);
            return out.later(pull.read_from(earlier));
        }
        Err(refusal) => return out.now.refuse(to, &refusal),
    }

    let PullMessage { consumer_group: group, topic, .. } = &pull.request;
    if deliveries::spent(&pull.broker, group, topic).is_some() || pull.is_limited() {
        pull.to = to.polling();
        pull.waiter = Waiter::of(context);
        return out.later(pull.wait_for_turn());
    }

    match pull.read(pull.request.queue_offset, Access::Cached) {
        Ok(read) if read.status == Status::Cold => out.later(pull.read_cold()),
        Ok(read) if pull.should_wait(&read) => match pull.broker.waiting_pulls.enter(pull.queue) {
            Some(ticket) => {
                pull.to = to.polling();
                pull.waiter = Waiter::of(context);
                out.later(pull.wait(ticket));
            }
            // Clients try again at once after any answer without messages, but wait after a
            // refusal.
            None => out.now.refuse(to, &too_many_wait()),
        },
        Ok(read) => pull.answer(&mut out.now, &read),
        Err(refusal) => out.now.refuse(to, &refusal),
    }
}

fn too_many_wait() -> Refusal {
    let remark =
        format!("the broker has reached its limit of {} waiting pull requests", *WAITING_MAX);
    Refusal::new(ReplyCode::SystemBusy, remark)
}

fn empty_reply() -> PullMessageReply {
    PullMessageReply {
        suggest_which_broker_id: 0,
        next_begin_offset: 0,
        min_offset: 0,
        max_offset: 0,
        offset_delta: None,
        topic_sys_flag: None,
        group_sys_flag: None,
        forbidden_type: None,
    }
}

impl Pull {
    /// Records the position of the pull, and the commit that it carries.
    fn commit(&self) {
        let PullMessage { consumer_group, topic, queue_id, commit_offset, .. } = &self.request;
        let offsets = &self.broker.state.offsets;
        offsets.set_pulled(consumer_group, topic, *queue_id, self.request.queue_offset);
        if self.request.sys_flag & flag::COMMIT != 0 && *commit_offset >= 0 {
            subscribed::record_start(&self.broker, consumer_group, topic);
            offsets.commit_with_pull(consumer_group, topic, *queue_id, *commit_offset);
            let pops = &self.broker.state.pops;
            pops.pulled(consumer_group, topic, *queue_id, *commit_offset, clock::now_ms());
            if self.topic.has_moved(*queue_id) {
                self.commit_earlier_segments();
            }
        }
    }

    /// A pull reads all segments of a moved queue, so its commit also counts for the members that
    /// pop other segments.
    fn commit_earlier_segments(&self) {
        let PullMessage { consumer_group: group, topic, queue_id, commit_offset, .. } =
            &self.request;
        let broker = &*self.broker;
        let progress = Progress { broker, topic: &self.topic, queue_id: *queue_id, group };
        if !broker.follows
            && !broker.state.offsets.reset_pending(group, topic, *queue_id)
            && let Err(error) = progress.set_floor(*commit_offset)
        {
            debug!(
                group, topic, queue_id, %error,
                "cannot record a commit for the earlier segments of a queue"
            );
        }
    }

    /// Skips the messages that other members of the group have popped, or sends the consumer back
    /// to those that they left unacknowledged. Returns true if it has answered the pull.
    fn follow_pops(&mut self, chunk: &mut Chunk) -> bool {
        let PullMessage { consumer_group: group, topic, queue_id, queue_offset, .. } =
            &self.request;
        // The ledger on this broker says nothing about the segments of other brokers.
        let segment = segments::find(self.topic.segments(*queue_id), *queue_offset);
        if segment.is_some_and(|segment| !self.topic.is_own(&segment)) {
            return false;
        }

        let pops = &self.broker.state.pops;
        let end = segment.map_or(i64::MAX, |segment| segment.end);
        match pops.pull_from(group, topic, *queue_id, *queue_offset, clock::now_ms()) {
            PullFrom::Here => {}
            PullFrom::At(offset) => self.request.queue_offset = offset.min(end),
            PullFrom::Back(offset) => {
                let reply = PullMessageReply { next_begin_offset: offset, ..self.positions() };
                chunk.reply_with_code(self.to, ReplyCode::PullOffsetMoved, &reply, &[]);
                return true;
            }
        }
        false
    }

    /// In a static topic, moves the pull to the segment with its next message. Returns the broker
    /// group of that segment, if it is another one.
    fn enter_segment(&mut self) -> Result<Option<String>, Refusal> {
        let PullMessage { queue_id, queue_offset, .. } = self.request;
        let Some(segment) = segments::find(self.topic.segments(queue_id), queue_offset) else {
            return Ok(None);
        };

        if segment.start > 0 {
            self.request.queue_offset = queue_offset.max(segment.start);
        }
        self.segment_end = segment.end;
        if !self.topic.is_own(&segment) {
            // Only the leader forwards, so that two brokers with different mappings cannot forward
            // in a circle.
            return self.topic.check_leads(queue_id).map(|()| Some(segment.broker.to_owned()));
        }

        if self.broker.store.max_offset(self.queue) < segment.start {
            let remark = "the queue has just moved to this broker group; try again";
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }
        Ok(None)
    }

    /// Answers with messages of an earlier segment, which the broker group `earlier` stores.
    async fn read_from(self, earlier: String) -> Chunk {
        let PullMessage { consumer_group: group, topic, .. } = &self.request;
        let shared = self.selection();
        let pulling = async {
            let _permit = self.threads.permit().await;
            deliveries::turn_within(&self.broker, group, topic, quotas::WAIT_MAX).await?;
            self.waiter.check(&self.broker, group, topic)?;
            let mut request = self.request.clone();
            if shared.is_some() || self.is_ahead {
                request.expression_type = None;
                request.subscription = None;
            } else if request.sys_flag & flag::SUBSCRIPTION == 0
                && let Some((_, Some(own), _)) =
                    self.broker.clients.subscription_for_pull(group, topic, self.peer_id)
            {
                request.expression_type = Some(own.expression_type);
                request.subscription = Some(own.sub_string);
            }
            let portion = deliveries::portion(&self.broker, group, topic).messages;
            request.max_msg_nums = request.max_msg_nums.min(portion.try_into().unwrap_or(i32::MAX));
            reads::pull(&self.broker, &earlier, self.segment_end, request).await
        };
        let mut pulled = match pulling.await {
            Ok(pulled) => pulled,
            Err(refusal) => return Chunk::refusal(self.to, &refusal),
        };

        if let Some(shared) = &shared {
            selection::stop_forwarded(shared, &mut pulled);
            if pulled.next_offset <= self.request.queue_offset {
                return Chunk::refusal(self.to, &selection::waits_for_others());
            }
        }

        let mut messages = 0;
        let mut rest = pulled.records.as_slice();
        while let Ok((_, size)) = Record::decode(rest) {
            messages += 1;
            rest = &rest[size..];
        }

        let bytes = pulled.records.len();
        let next = pulled.next_offset;
        let records = vec![pulled.records.into()];
        let records = match Reader::converted(self.reader, records, &self.threads).await {
            Ok(records) => records,
            Err(refusal) => return Chunk::refusal(self.to, &refusal),
        };

        self.broker.stats.flow.pulled(messages);
        self.record(next, (messages > 0).then(clock::now_ms));
        if messages > 0 {
            self.broker.stats.given(group, topic, messages, bytes);
            deliveries::given(&self.broker, group, topic, messages, bytes);
        }

        let reply = PullMessageReply {
            next_begin_offset: pulled.next_offset,
            min_offset: pulled.min_offset,
            ..self.positions()
        };
        let code = if messages > 0 { ReplyCode::Success } else { ReplyCode::PullRetryImmediately };
        let mut chunk = Chunk::default();
        chunk.reply_with_code(self.to, code, &reply, &records);
        chunk
    }

    /// Records that the pull has read up to `next`. `given_ms` is the time of the answer, if that
    /// has messages.
    fn record(&self, next: i64, given_ms: Option<i64>) {
        let PullMessage { consumer_group: group, topic, queue_id, queue_offset, .. } =
            &self.request;
        let offsets = &self.broker.state.offsets;
        let is_own = self.selection().is_none();
        let passage = if is_own { &self.passage } else { &Passage::OtherSubscription };
        offsets.record_pull(group, topic, *queue_id, *queue_offset..next, passage, given_ms);
    }

    /// It is looked up for each read, because a member can join while a pull waits.
    fn selection(&self) -> Option<Selection> {
        if matches!(self.filter, MessageFilter::Tags(Tags::All)) {
            return None;
        }
        selection::of(&self.broker, &self.request, self.peer_id)
    }

    fn readable(&self) -> Readable<'_> {
        let readable = Readable::of(&self.broker, &self.topic, self.queue);
        if let Some(end) = self.snapshot_end {
            return readable.of_snapshot(&self.topic, end);
        }
        if self.request.sys_flag & WANTS_REPLACED == 0 {
            return readable;
        }
        readable.with_replaced(&self.topic)
    }

    fn read(&self, offset: i64, access: Access) -> Result<Read, Refusal> {
        let config = self.broker.config.load();
        let asked = usize::try_from(self.request.max_msg_nums).unwrap_or(0);
        let bytes = self.request.max_msg_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        let of_turn = self.cold_turn.map_or(usize::MAX, |turn| turn.bytes_max);
        let portion =
            deliveries::portion(&self.broker, &self.request.consumer_group, &self.request.topic);
        let bytes = bytes.unwrap_or(usize::MAX).min(of_turn).min(portion.bytes);
        let in_segment = usize::try_from(self.segment_end.saturating_sub(offset)).unwrap_or(0);
        let limits = Limits {
            messages: asked.min(config.pull_messages_max).min(portion.messages).max(1),
            bytes: bytes.clamp(100, config.pull_bytes_max.max(100)),
            scan: in_segment.clamp(1, SCAN_MAX),
        };

        let begun = tiered::begin(access == Access::Blocking);
        let shared = self.selection();
        let read = match &shared {
            _ if self.request.sys_flag & WANTS_BATCHES != 0 => {
                self.readable().read(offset, limits, access, store::AsStored)
            }
            _ if self.is_ahead => {
                self.readable().read(offset, limits, access, ForReader(self.reader, store::All))
            }
            Some(shared) => {
                self.readable().read(offset, limits, access, ForReader(self.reader, shared))
            }
            None => {
                self.readable().read(offset, limits, access, ForReader(self.reader, &self.filter))
            }
        };
        if let Ok(Read { is_remote: true, entries, status: Status::Found, .. }) = &read {
            let PullMessage { consumer_group, topic, .. } = &self.request;
            let took = begun.map_or(Duration::ZERO, |begun| begun.elapsed());
            self.broker.stats.tiered.add(topic, consumer_group, entries.len(), took);
        }

        let mut read = read.map_err(|error| {
            let remark = format!("cannot read queue {}: {error}", self.request.queue_id);
            let is_lost = error.get_ref().is_some_and(|cause| cause.is::<SnapshotLost>());
            let code = if is_lost { ReplyCode::PreconditionFailed } else { ReplyCode::SystemError };
            Refusal::new(code, remark)
        })?;
        readable::cut(&mut read, self.segment_end);
        if let Some(shared) = &shared {
            let PullMessage { consumer_group: group, topic, queue_id, .. } = &self.request;
            let popped_to = self.broker.state.pops.next(group, topic, *queue_id).unwrap_or(0);
            selection::stop(shared, popped_to, &mut read, offset);
        }
        self.copies.records(&read.slices)?;

        if access == Access::Cached && !self.threads.fits(read.slices.iter().map(Bytes::len).sum())
        {
            // A read on a thread waits until other clients have read their responses.
            read.status = Status::Cold;
        }

        if let Some(reader) = self.reader.filter(|reader| reader.needs_conversion(&read.slices)) {
            match access {
                // The conversion may take as long as a disk read, so it runs on the same threads.
                Access::Cached => read.status = Status::Cold,
                Access::Blocking => read.slices = vec![reader.convert(&read.slices)?].into(),
            }
        }
        Ok(read)
    }

    /// A pull waits only if it asks to, and has reached the end of the queue.
    fn should_wait(&self, read: &Read) -> bool {
        self.request.sys_flag & flag::SUSPEND != 0
            && self.request.suspend_timeout_millis > 0
            && code(read, self.request.queue_offset) == ReplyCode::PullNotFound
    }

    /// Repeats the read on a thread that may block, and answers.
    async fn read_cold(self) -> Chunk {
        let to = self.to;
        let threads = self.threads.clone();
        let read = move || {
            let mut chunk = Chunk::default();
            self.answer(&mut chunk, &self.read(self.request.queue_offset, Access::Blocking)?);
            Ok(chunk)
        };
        let chunk = threads.run(READ_BYTES, read, Chunk::len).await;
        chunk.unwrap_or_else(|refusal| Chunk::refusal(to, &refusal))
    }

    /// Whether the pull reads cold messages, which count against the threshold of its group.
    fn is_limited(&self) -> bool {
        let PullMessage { consumer_group, queue_offset, .. } = &self.request;
        cold::is_limited(&self.broker, consumer_group, self.queue, *queue_offset)
    }

    /// Waits until the group is within its quota and its threshold for cold messages, and then
    /// reads.
    async fn wait_for_turn(mut self) -> Chunk {
        let mut chunk = Chunk::default();
        let read = match self.take_turn().await {
            Ok(()) if self.follow_reset(&mut chunk) => return chunk,
            Ok(()) => self.read(self.request.queue_offset, Access::Cached),
            Err(refusal) => Err(refusal),
        };

        match read {
            Ok(read) if read.status == Status::Cold => return Box::pin(self.read_cold()).await,
            Ok(read) => self.answer(&mut chunk, &read),
            Err(refusal) => chunk.refuse(self.to, &refusal),
        }
        chunk
    }

    async fn take_turn(&mut self) -> Result<(), Refusal> {
        let broker = &self.broker;
        let group = &self.request.consumer_group;
        let asked = Duration::from_millis(self.request.suspend_timeout_millis.unsigned_abs());
        let wait_max = asked.clamp(quotas::WAIT_MAX, WAIT_MAX);
        let started = broker.running();
        deliveries::turn_within(broker, group, &self.request.topic, wait_max).await?;

        if self.is_limited() {
            // Java clients send a suspend time even if they do not wait that long. A turn after
            // their timeout would be wasted.
            let suspends = self.request.sys_flag & flag::SUSPEND != 0;
            let wait_max = if suspends { wait_max } else { quotas::WAIT_MAX };
            let left = (started + wait_max).saturating_sub(broker.running());
            self.cold_turn = Some(cold::turn(broker, group, left).await?);
        }
        self.may_continue()
    }

    /// Answers when a matching message arrives, or when the time is up.
    async fn wait(self, ticket: Ticket) -> Chunk {
        let config = self.broker.config.load();
        let asked = Duration::from_millis(self.request.suspend_timeout_millis.unsigned_abs());
        let timeout = if config.long_polling { asked.min(WAIT_MAX) } else { config.short_polling };
        drop(config);

        let mut time_up = std::pin::pin!(tokio::time::sleep(timeout));
        let mut offset = self.request.queue_offset;
        let shutdown = self.broker.shutdown.clone();
        let mut chunk = Chunk::default();
        loop {
            // The group may have used up its quota while this pull waited.
            let PullMessage { consumer_group: group, topic, .. } = &self.request;
            tokio::select! {
                biased;
                () = deliveries::turn(&self.broker, group, topic) => {}
                () = &mut time_up => {
                    let reply = PullMessageReply { next_begin_offset: offset, ..self.positions() };
                    chunk.reply_with_code(self.to, ReplyCode::PullRetryImmediately, &reply, &[]);
                    return chunk;
                }
            }

            let arrived = ticket.arrived.notified();
            let mut arrived = std::pin::pin!(arrived);
            // Register before the read, so that no arrival is missed.
            arrived.as_mut().enable();

            if self.follow_reset(&mut chunk) {
                return chunk;
            }
            if let Err(refusal) = self.may_continue() {
                chunk.refuse(self.to, &refusal);
                return chunk;
            }

            let read = match self.read(offset, Access::Cached) {
                Ok(read) => read,
                Err(refusal) => {
                    chunk.refuse(self.to, &refusal);
                    return chunk;
                }
            };
            match read.status {
                Status::NoMatch => {
                    offset = read.next_offset;
                    if offset < read.max_offset {
                        continue;
                    }
                    // The statistics apply tags themselves, but only a pull shows that SQL92
                    // excludes these messages.
                    if matches!(self.filter, MessageFilter::Sql(_)) {
                        self.record(offset, None);
                    }
                }
                Status::Empty if offset == 0 => {}
                Status::AtEnd => {}
                Status::Cold => return Box::pin(self.read_cold()).await,
                _ => {
                    self.answer(&mut chunk, &read);
                    return chunk;
                }
            }

            let reads_again = tokio::select! {
                () = arrived => true,
                () = &mut time_up => false,
                () = shutdown.cancelled() => false,
            };
            if !reads_again {
                let moved = offset != self.request.queue_offset;
                if moved {
                    self.record(offset, None);
                }
                let code =
                    if moved { ReplyCode::PullRetryImmediately } else { code(&read, offset) };
                let reply = PullMessageReply { next_begin_offset: offset, ..self.positions() };
                chunk.reply_with_code(self.to, code, &reply, &[]);
                self.broker.stats.flow.pulled(0);
                return chunk;
            }
        }
    }

    /// Fails if the group or the user may no longer consume, if the topic was recreated, which
    /// makes the offset meaningless, or if the queue of a static topic has moved.
    fn may_continue(&self) -> Result<(), Refusal> {
        self.waiter.check(&self.broker, &self.request.consumer_group, &self.request.topic)?;

        let now = self.broker.topic(&self.topic.name)?;
        if !Arc::ptr_eq(&now.life, &self.topic.life) {
            return Err(broker_state::error::topic_missing(&self.topic.name));
        }
        let queue_id = self.request.queue_id;
        if self.topic.leads(queue_id) { now.check_leads(queue_id) } else { Ok(()) }
    }

    /// Answers with the new offset if the group's offset was reset, also during the wait. Returns
    /// true if it has answered.
    fn follow_reset(&self, chunk: &mut Chunk) -> bool {
        let PullMessage { consumer_group, topic, queue_id, .. } = &self.request;
        let Broker { state, clients, .. } = &*self.broker;
        let of_member = || clients.take_reset(consumer_group, topic, *queue_id, self.peer_id);
        let reset = state.offsets.take_reset(consumer_group, topic, *queue_id).or_else(of_member);
        if let Some(offset) = reset {
            let reply = PullMessageReply { next_begin_offset: offset, ..self.positions() };
            chunk.reply_with_code(self.to, ReplyCode::PullOffsetMoved, &reply, &[]);
        }
        reset.is_some()
    }

    /// Writes the response to a read, and records the delivery.
    fn answer(&self, chunk: &mut Chunk, read: &Read) {
        if self.request.queue_offset < read.min_offset {
            met_by_pull(&self.broker, &self.request.consumer_group, self.queue);
        }

        let reply = PullMessageReply {
            suggest_which_broker_id: self.suggest_broker_id,
            next_begin_offset: read.next_offset.min(self.segment_end),
            min_offset: read.min_offset,
            max_offset: read.max_offset,
            ..empty_reply()
        };
        let code = code(read, self.request.queue_offset);
        let body: &[Bytes] = if code == ReplyCode::Success { &read.slices } else { &[] };
        chunk.reply_with_code(self.to, code, &reply, body);

        if code == ReplyCode::Success {
            let PullMessage { consumer_group: group, topic, queue_id, .. } = &self.request;
            let state = &self.broker.state;
            let now_ms = clock::now_ms();
            self.record(read.next_offset, Some(now_ms));
            state.pops.given(group, topic, *queue_id, read.next_offset, now_ms);
        } else if read.status == Status::NoMatch {
            self.record(reply.next_begin_offset, None);
        }

        if let Some(turn) = self.cold_turn {
            cold::pulled(&self.broker, &self.request.consumer_group, read, turn);
        }
        let found = if code == ReplyCode::Success { read.entries.len() } else { 0 };
        self.broker.stats.flow.pulled(found);
        if code == ReplyCode::Success {
            let PullMessage { consumer_group: group, topic, .. } = &self.request;
            self.broker.stats.given(group, topic, read.entries.len(), read.bytes);
            traces::received(group, &read.slices);
            if self.topic.records_deliveries {
                delivery_log::of_pull(&self.broker, &self.request, self.peer_id, read);
            }
            deliveries::given(&self.broker, group, topic, read.entries.len(), read.bytes);
        }
    }

    fn positions(&self) -> PullMessageReply {
        let store = &self.broker.store;
        PullMessageReply {
            min_offset: self.readable().min_offset(),
            max_offset: store.max_offset(self.queue),
            ..empty_reply()
        }
    }
}

/// The response code for a read at the offset `asked`.
fn code(read: &Read, asked: i64) -> ReplyCode {
    match read.status {
        Status::Found => ReplyCode::Success,
        Status::NoMatch => ReplyCode::PullRetryImmediately,
        Status::AtEnd => ReplyCode::PullNotFound,
        Status::Empty if asked == 0 => ReplyCode::PullNotFound,
        Status::Empty | Status::BelowMin | Status::BeyondEnd => ReplyCode::PullOffsetMoved,
        Status::Cold => ReplyCode::SystemBusy,
    }
}

/// The tags that a subscription expression lists.
pub fn tags_of(subscription: &str) -> BTreeSet<String> {
    subscription
        .split("||")
        .map(str::trim)
        .filter(|tag| !tag.is_empty() && *tag != "*")
        .map(str::to_owned)
        .collect()
}
