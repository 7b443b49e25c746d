//! Code 300160: reads many queues without a group, and waits for the first arrival in any of them.

use std::collections::{BTreeSet, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use auth::CopyCheck;
use broker_state::error::{defect, invalid, unreadable};
use broker_state::segments::{self, Segment};
use broker_state::topics::Topic;
use bytes::Bytes;
use futures_util::future::{BoxFuture, select_all};
use protocol::body::scaling::Phase;
use protocol::header::Empty;
use protocol::header::pull::{PullMessage, WANTS_BATCHES};
use protocol::read_queues::{
    BATCHES_FIELD, BYTES_MAX, CLIENT_FIELD, CONSUMER_FIELD, EPOCH_FIELD, QueueRead, QueueResult,
    ReadQueues, WAIT_MAX_MS,
};
use protocol::reply::{Refusal, ReplyCode};
use protocol::whole_batch;
use protocol::{internal, perm};
use remoting::outbox::{Chunk, Outbox};
use store::{Access, Limits, QueueRef, Read, Status};

use super::readable::{self, Readable};
use crate::access::permit::copy_check;
use crate::access::quotas;
use crate::access::quotas::deliveries::{self, Portion};
use crate::access::waiting::Waiter;
use crate::answer::Context;
use crate::broker::Broker;
use crate::moved::reads::{self, WholeQueue};
use crate::threads::{READ_BYTES, Threads};

/// The number of records that are examined in one queue. A batch that stays whole counts once.
const SCAN_MAX: usize = 16_384;
/// A request with more queues is read on a thread that may block, and its refusals have no remarks.
const INLINE_QUEUES_MAX: usize = 1024;
/// The wait of a request that exceeds the limit of waiting pulls.
const SHORT_WAIT: Duration = Duration::from_millis(100);

pub fn read(context: &Context<'_>, out: &mut Outbox) {
    let Some(mut request) = ReadQueues::decode(&context.request.body) else {
        return out.now.refuse(context.to, &invalid(ReadQueues::MALFORMED));
    };
    if quotas::may_name_client(context.broker, context.peer, context.principal) {
        request.consumer = context.request.fields.get(CONSUMER_FIELD).map(str::to_owned);
        request.client = context.request.fields.get(CLIENT_FIELD).map(str::to_owned);
    } else {
        request.consumer = Some(String::new());
    }
    request.takes_batches = context.request.fields.get(BATCHES_FIELD).is_some();
    request.master_epoch = context.request.fields.get(EPOCH_FIELD).and_then(|it| it.parse().ok());
    if context.broker.follows && deliveries::has_limits(context.broker) {
        let refusal = crate::forward::for_master("only the master applies the quotas of consumers");
        return out.now.refuse(context.to, &refusal);
    }

    let to = if request.wait_ms > 0 { context.to.polling() } else { context.to };
    let broker = context.broker.clone();
    let threads = context.threads.clone();
    let mut copies = HashMap::new();
    for QueueRead { topic, .. } in &request.queues {
        if CopyCheck::applies_to(topic) && broker.topic(topic).is_ok() {
            copies.entry(topic.clone()).or_insert_with(|| copy_check(context, topic));
        }
    }

    let waiter = Waiter::of(context);
    let reader = Reader { broker, threads, request, waiter, copies: Some(copies) };
    out.later(async move {
        let mut chunk = Chunk::default();
        match reader.serve().await {
            Ok(results) => chunk.reply(to, &Empty {}, &QueueResult::encode_all(results)),
            Err(refusal) => chunk.refuse(to, &refusal),
        }
        chunk
    });
}

/// Reads for a proxy in this process, which has checked the permissions of its client.
pub fn read_inside(
    broker: Arc<Broker>,
    threads: Arc<Threads>,
    mut request: ReadQueues,
) -> BoxFuture<'static, Result<Vec<QueueResult>, Refusal>> {
    request.wait_ms = request.wait_ms.min(WAIT_MAX_MS);
    request.bytes_max = request.bytes_max.min(BYTES_MAX);
    Box::pin(Reader { broker, threads, request, waiter: Waiter::default(), copies: None }.serve())
}

struct Reader {
    broker: Arc<Broker>,
    threads: Arc<Threads>,
    request: ReadQueues,
    waiter: Waiter,
    /// The checks for the existing topics that can have copies of denied topics, unless the caller
    /// makes them.
    copies: Option<HashMap<String, Result<CopyCheck, Refusal>>>,
}

/// The outcome of reading each queue once.
#[derive(Default)]
struct Round {
    results: Vec<QueueResult>,
    bytes: usize,
    messages: usize,
    /// The messages that the consumer's quota allows.
    messages_max: usize,
    /// The index of each queue with records, and their messages and bytes.
    given: Vec<(usize, usize, usize)>,
    /// The queues that were read at their end.
    idle: Vec<QueueRef>,
    /// The groups with earlier segments that have failed, so that the round waits for each only
    /// once.
    failures: HashMap<String, Refusal>,
}

/// The result for one queue, with the number of its messages.
struct Part {
    result: QueueResult,
    messages: usize,
    /// The topic whose traffic counts the messages, unless another broker group has sent them.
    topic: Option<Arc<Topic>>,
}

impl Reader {
    async fn serve(mut self) -> Result<Vec<QueueResult>, Refusal> {
        if let (Some(named), Some(client)) = (self.limited_consumer(), &self.request.client) {
            let now = self.broker.running();
            let group = self.broker.quotas.kafka_consumers.lock().group_of(client, named, now);
            self.request.consumer = Some(group);
        }

        let reader = Arc::new(self);
        let round = reader.read_or_wait().await?;
        let topics = reader.request.queues.iter().map(|read| read.topic.as_str());
        reader.waiter.check_user(&reader.broker, None, topics)?;

        reader.broker.stats.flow.pulled(round.messages);
        if let Some(group) = reader.limited_consumer() {
            for &(index, messages, bytes) in &round.given {
                let topic = &reader.request.queues[index].topic;
                deliveries::given(&reader.broker, group, topic, messages, bytes);
            }
        }
        Ok(round.results)
    }

    async fn read_or_wait(self: &Arc<Self>) -> Result<Round, Refusal> {
        let is_idle = |round: &Round| round.idle.len() == self.request.queues.len().max(1);
        let wait = Duration::from_millis(self.request.wait_ms.into());
        let mut time_up = pin!(tokio::time::sleep(wait));
        let round = self.round(self.turn(&mut time_up).await).await?;
        if wait.is_zero() || !is_idle(&round) {
            return Ok(round);
        }

        let tickets: Option<Vec<_>> =
            round.idle.iter().map(|queue| self.broker.waiting_pulls.enter(*queue)).collect();
        let Some(tickets) = tickets else {
            tokio::time::sleep(wait.min(SHORT_WAIT)).await;
            return self.round(self.turn(&mut time_up).await).await;
        };

        loop {
            let portion = self.turn(&mut time_up).await;
            // These futures notice every arrival after their creation.
            let arrived =
                select_all(tickets.iter().map(|ticket| Box::pin(ticket.arrived.notified())));
            let round = self.round(portion).await?;
            if !is_idle(&round) {
                return Ok(round);
            }
            tokio::select! {
                _ = arrived => {}
                () = &mut time_up => return Ok(round),
                () = self.broker.shutdown.cancelled() => return Ok(round),
            }
        }
    }

    /// The group of the consumer, if a quota can apply to it.
    fn limited_consumer(&self) -> Option<&str> {
        self.request.consumer.as_deref().filter(|_| quotas::rules(&self.broker).is_some())
    }

    /// Waits until the consumer's quota allows more records, and returns how many. It allows none
    /// if the time is up first.
    async fn turn(&self, time_up: impl Future<Output = ()>) -> Portion {
        let Some(group) = self.limited_consumer() else { return Portion::UNLIMITED };
        let topics = BTreeSet::from_iter(self.request.queues.iter().map(|it| it.topic.as_str()));
        let waiting = async {
            let mut portion = Portion::UNLIMITED;
            for topic in topics {
                deliveries::turn(&self.broker, group, topic).await;
                portion = portion.within(deliveries::portion(&self.broker, group, topic));
            }
            portion
        };

        tokio::select! {
            biased;
            portion = waiting => portion,
            () = time_up => Portion { messages: 0, bytes: 0 },
        }
    }

    async fn round(self: &Arc<Self>, portion: Portion) -> Result<Round, Refusal> {
        if self.request.queues.len() <= INLINE_QUEUES_MAX
            && let Some(round) = self.read_all(Access::Cached, portion)
        {
            return Ok(round);
        }

        let this = self.clone();
        let read = move || this.read_all(Access::Blocking, portion).ok_or_else(defect);
        self.threads.run(self.expected_bytes(), read, |round| round.bytes).await
    }

    /// A request for offsets alone reads no records.
    fn expected_bytes(&self) -> usize {
        let asked = self.request.queues.iter().map(|read| read.bytes_max as usize).sum::<usize>();
        if asked == 0 { 0 } else { asked.min(self.request.bytes_max as usize).max(READ_BYTES) }
    }

    /// Returns `None` if a queue needs a thread that may block.
    fn read_all(&self, access: Access, portion: Portion) -> Option<Round> {
        let mut round = Round { messages_max: portion.messages, ..Round::default() };
        let bytes_max = portion.bytes.min(self.request.bytes_max as usize);
        for (index, wanted) in self.request.queues.iter().enumerate() {
            let room = bytes_max.saturating_sub(round.bytes);
            let room = room.min(wanted.bytes_max as usize);
            let outcome = self.read_one(wanted, room, access, &mut round);
            let Part { mut result, messages, topic } = match outcome {
                Ok(part) => part?,
                Err(Refusal { code, remark }) => {
                    let is_short = self.request.queues.len() <= INLINE_QUEUES_MAX;
                    round.results.push(QueueResult {
                        code,
                        min_offset: -1,
                        max_offset: -1,
                        next_offset: -1,
                        records: Vec::from_iter(is_short.then(|| Bytes::from(remark.into_owned()))),
                    });
                    continue;
                }
            };

            let bytes: usize = result.records.iter().map(Bytes::len).sum();
            if bytes > room && round.bytes > 0 {
                result.next_offset = wanted.offset;
                result.records = Vec::new();
            } else {
                round.bytes += bytes;
                round.messages += messages;
                if bytes > 0 {
                    round.given.push((index, messages, bytes));
                }
                if let Some(topic) = topic {
                    topic.traffic.fetched.add(messages, bytes);
                }
            }
            round.results.push(result);
        }
        Some(round)
    }

    fn read_one(
        &self,
        wanted: &QueueRead,
        room: usize,
        access: Access,
        round: &mut Round,
    ) -> Result<Option<Part>, Refusal> {
        let broker = &*self.broker;
        let QueueRead { queue_id, offset, .. } = wanted;
        let (topic, queue) = find(broker, wanted)?;
        let readable = Readable::of(broker, &topic, queue).with_replaced(&topic);

        let items = topic.segments(*queue_id);
        let whole = WholeQueue::of(broker, &topic, *queue_id);
        let min_offset = match whole {
            Some(_) if wanted.bytes_max > 0 => {
                items[0].logic_offset.max(broker.store.purged(queue))
            }
            Some(_) if access == Access::Cached => return Ok(None),
            Some(whole) => whole.min_offset()?,
            // Compaction leaves gaps, and invalidates no offset. The limits of a user's topic do.
            None if topic.is_compacted && internal::contents(&topic.name).is_some() => 0,
            None if topic.is_compacted => broker.store.purged(queue),
            None => readable.min_offset(),
        };

        let code = ReplyCode::Success;
        let max_offset = broker.store.max_offset(queue);
        let result =
            QueueResult { code, min_offset, max_offset, next_offset: *offset, records: Vec::new() };
        let mut part = Part { result, messages: 0, topic: None };

        let segment = segments::find(items, *offset);
        let former_epoch = self.former_epoch();
        if wanted.bytes_max == 0 {
            let leader = broker.leader.get();
            let end = former_epoch.and_then(|epoch| leader?.end_of_epoch(epoch));
            part.result.next_offset = match end {
                Some(_) if access == Access::Cached => return Ok(None),
                Some(position) => broker.store.offset_at(queue, position).map_err(unreadable)?,
                None => max_offset,
            };
        } else if former_epoch.is_some() {
            return Err(Refusal::new(ReplyCode::NotLeaderForQueue, "the group has a new master"));
        } else if *offset < min_offset
            || *offset > max_offset
                && !broker.store.will_skip(queue, *offset)
                && *offset > broker.store.next_offset(queue)
        {
            part.result.code = ReplyCode::PullOffsetMoved;
        } else if *offset >= max_offset {
            // After a failover, a reader can be ahead of the messages that the replicas have
            // confirmed to this master. After a restore, it can have the offset of a lost message.
            round.idle.push(queue);
        } else if room == 0 && round.bytes > 0 || round.messages >= round.messages_max {
            return Ok(Some(part));
        } else if let Some(segment) = segment.filter(|segment| !topic.is_own(segment)) {
            if access == Access::Cached {
                return Ok(None);
            }
            self.read_earlier(wanted, room, segment, &mut part, round)?;
        } else {
            let (from, end) = segment
                .map_or((*offset, i64::MAX), |segment| (segment.start.max(*offset), segment.end));
            let allowed = round.messages_max - round.messages;
            let limits =
                Limits { messages: SCAN_MAX.min(allowed), bytes: room.max(1), scan: SCAN_MAX };
            let read = if self.takes_batches(wanted) && !topic.is_compacted {
                readable.read(from, limits, access, store::KafkaBatches)
            } else {
                readable.read(from, limits, access, store::All)
            };
            let mut read = read.map_err(unreadable)?;
            readable::cut(&mut read, end);
            part.messages = keep_allowed(&mut read, allowed);

            match read.status {
                Status::Cold => return Ok(None),
                Status::Found | Status::NoMatch | Status::AtEnd => {}
                _ => part.result.code = ReplyCode::PullOffsetMoved,
            }
            part.result.next_offset = read.next_offset.min(end);
            part.result.max_offset = read.max_offset;
            part.result.records = read.slices.into_vec();
            part.topic = Some(topic);
        }

        if let Some(copies) = &self.copies
            && CopyCheck::applies_to(&wanted.topic)
        {
            let new = || Refusal::new(ReplyCode::SystemBusy, "the topic is new; try again");
            let check = copies.get(&wanted.topic).ok_or_else(new)?;
            check.as_ref().map_err(Clone::clone)?.records(&part.result.records)?;
        }
        Ok(Some(part))
    }

    /// The epoch that the reader knows, if this master has another.
    fn former_epoch(&self) -> Option<i32> {
        let known = self.request.master_epoch?;
        (self.broker.leader.get()?.last_epoch()? != known).then_some(known)
    }

    /// The check of copies needs each message.
    fn takes_batches(&self, wanted: &QueueRead) -> bool {
        self.request.takes_batches && !CopyCheck::applies_to(&wanted.topic)
    }

    /// Reads from the broker group that has an earlier segment of a moved queue. It blocks.
    fn read_earlier(
        &self,
        wanted: &QueueRead,
        room: usize,
        segment: Segment<'_>,
        part: &mut Part,
        round: &mut Round,
    ) -> Result<(), Refusal> {
        if let Some(refusal) = round.failures.get(segment.broker) {
            return Err(refusal.clone());
        }

        let from = wanted.offset.max(segment.start);
        let messages = SCAN_MAX.min(round.messages_max - round.messages) as i32;
        let pull = PullMessage::everything("", &wanted.topic, wanted.queue_id, from, messages);
        let sys_flag = pull.sys_flag | if self.takes_batches(wanted) { WANTS_BATCHES } else { 0 };
        let pull = PullMessage { max_msg_bytes: Some(room as i32), sys_flag, ..pull };
        let pulling = reads::pull(&self.broker, segment.broker, segment.end, pull);
        let pulled =
            tokio::runtime::Handle::current().block_on(pulling).inspect_err(|refusal| {
                round.failures.insert(segment.broker.to_owned(), refusal.clone());
            })?;

        if from < pulled.min_offset {
            part.result.code = ReplyCode::PullOffsetMoved;
        }
        part.result.next_offset = pulled.next_offset;
        part.result.records = vec![pulled.records.into()];
        Ok(())
    }
}

/// Removes the records behind the one with which a read has the `allowed` number of messages. Returns
/// the number that remains.
fn keep_allowed(read: &mut Read, allowed: usize) -> usize {
    let mut messages = 0;
    let excess = read.records().find(|(_, record)| {
        let is_excess = messages >= allowed;
        if !is_excess {
            messages += whole_batch::count(record);
        }
        is_excess
    });

    if let Some((offset, _)) = excess {
        readable::cut(read, offset);
    }
    messages
}

/// Finds a queue that this broker leads, and that may be read.
fn find(broker: &Broker, wanted: &QueueRead) -> Result<(Arc<Topic>, QueueRef), Refusal> {
    let QueueRead { topic: name, queue_id, .. } = wanted;
    let topic = broker.topic(name)?;
    if !perm::may_read(topic.config.perm & broker.config.load().permission) {
        let remark = format!("topic {name} is not readable on this broker");
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }

    topic.check_leads(*queue_id)?;
    if *queue_id >= topic.readable_count() {
        return Err(invalid(format_args!("topic {name} has no readable queue {queue_id}")));
    }

    let queue = topic.queue(&broker.store, *queue_id)?;
    let last_segment = topic.segments(*queue_id).last();
    if last_segment.is_some_and(|last| broker.store.max_offset(queue) < last.logic_offset) {
        let remark = "the queue has just moved to this broker group; try again";
        return Err(Refusal::new(ReplyCode::SystemBusy, remark));
    }

    // A proxy with an old partition table would report that the offset is out of range.
    let scaling = &broker.state.scaling;
    if scaling.is_closed(name)
        && (wanted.offset >= broker.store.max_offset(queue) || scaling.phase() == Phase::Retired)
    {
        return Err(Refusal::new(
            ReplyCode::NotLeaderForQueue,
            "the queue continues on another broker group",
        ));
    }
    Ok((topic, queue))
}
