//! Serves ShareFetch and ShareAcknowledge: settles the acknowledged records, and acquires new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use auth::{Action, CopyCheck, Kind};
use kafka_core::error::Refusal;
use kafka_core::fetch::{INLINE_BYTES_MAX, check_copies};
use kafka_core::share::conversion::{Converted, Converter, Popped};
use kafka_core::share::locks::{Decided, Lock, Origin, PartitionId};
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use protocol::pop_queues::{Decision, Outcome, PopQueues};
use protocol::reply::ReplyCode;
use remoting::budget::{self, Purpose};
use remoting::clock;

use super::brokers::{Brokers, Call, Taken, by_broker};
use super::plan::Plan;
use super::requests::{Batch, Fetch, Request, ShareAcknowledge, ShareFetch, decisions};
use super::responses::Response;
use super::settings::{self, Settings, Start};
use crate::context::Context;
use crate::groups::client::permit;
use crate::share_sessions::{CLOSE, Member, OPEN, Session, Watch};

/// Limit (Kafka): Records that one share session holds. Further fetches return no records.
const HELD_MAX: usize = 65_536;
/// Clients repeat a failed request at once.
const FAILURE_PAUSE: Duration = Duration::from_millis(100);
/// The wait of a fetch while its session has a last delivery. The client sends the acknowledgement
/// only after this fetch.
const LAST_DELIVERY_WAIT: Duration = Duration::from_millis(50);

pub(crate) async fn fetch(context: &Context, request: ShareFetch) -> Response {
    Box::pin(serve(context, request.0)).await
}

pub(crate) async fn acknowledge(context: &Context, request: ShareAcknowledge) -> Response {
    Box::pin(serve(context, request.0)).await
}

async fn serve(context: &Context, request: Request) -> Response {
    let started = clock::instant();
    let is_fetch = request.fetch.is_some();
    let response = answer(context, request).await.unwrap_or_else(|refusal| Response {
        error: Some(refusal.for_partition()),
        ..Response::default()
    });

    for refusal in response.errors() {
        context.code::<()>(&Err(refusal.clone()));
    }
    // After these errors, a client sends something else.
    let is_repeated = |refusal: &Refusal| {
        use ResponseError as E;
        !matches!(
            refusal.code,
            E::InvalidRecordState | E::ShareSessionNotFound | E::InvalidShareSessionEpoch
        )
    };
    if !response.has_records() && response.errors().any(is_repeated) {
        tokio::time::sleep_until((started + FAILURE_PAUSE).into()).await;
    }
    Response { is_fetch, ..response }
}

async fn answer(context: &Context, request: Request) -> Result<Response, Refusal> {
    let group = permit(context, &request.group, &[Action::Sub]).await?;
    request.check()?;
    if request.epoch == OPEN {
        settings::ensure_group(context, &request.group).await?;
    }

    let member = Member { group: group.clone(), id: request.member };
    let session = context.share_sessions.lock().advance(&member, request.epoch)?;
    let fetch = request.fetch.filter(|_| request.epoch != CLOSE);
    if let Some(fetch) = &fetch {
        let added = Vec::from_iter(request.partitions.keys().copied());
        session.lock().update(&added, &fetch.forgotten)?;
    }

    let settings = settings::of(context, &group).await?;
    let mut exchange = Exchange {
        context,
        brokers: Brokers {
            server: context.server.clone(),
            group,
            client: context.client_id.clone(),
            user: context
                .caller
                .as_ref()
                .map(|(_, user)| user.name().to_owned())
                .unwrap_or_default(),
        },
        session,
        settings,
        plan: Plan::default(),
        taken: Vec::new(),
        response: Response { lock_ms: settings.lock_ms as i32, ..Response::default() },
    };

    let decided = exchange.decide(request.partitions, request.is_renewal).await;
    match fetch.filter(|fetch| fetch.records_max > 0) {
        Some(fetch) => exchange.settle_and_acquire(decided, &fetch).await,
        None => exchange.settle(decided).await,
    }

    if request.epoch == CLOSE {
        context.share_sessions.lock().remove(&member);
        exchange.brokers.release_all(&exchange.session).await;
    }
    Ok(exchange.response)
}

/// One request of a session, while it is served.
struct Exchange<'a> {
    context: &'a Context,
    brokers: Brokers,
    session: Arc<Mutex<Session>>,
    settings: Settings,
    plan: Plan,
    taken: Vec<Taken>,
    response: Response,
}

/// The records that one partition gets in the response.
struct Delivered {
    id: PartitionId,
    topic: Arc<Topic>,
    popped: Vec<Popped>,
}

impl Exchange<'_> {
    /// Takes the acknowledged records out of the session.
    async fn decide(
        &mut self,
        partitions: BTreeMap<PartitionId, Vec<Batch>>,
        is_renewal: bool,
    ) -> Vec<Decided> {
        self.session.lock().locks.expire(clock::instant());

        let mut all = Vec::new();
        for (id, batches) in partitions {
            let decided = self.decide_partition(id, &batches, is_renewal).await;
            let answer = self.response.partition(id);
            match decided {
                Ok(decided) => all.extend(decided),
                Err(refusal) => answer.acknowledge_error = Some(refusal.for_partition()),
            }
        }
        all
    }

    async fn decide_partition(
        &self,
        id: PartitionId,
        batches: &[Batch],
        is_renewal: bool,
    ) -> Result<Vec<Decided>, Refusal> {
        let ranges = decisions(batches, is_renewal)?;
        let renews = ranges.iter().any(|range| range.decision == Decision::Renew);
        if renews && !self.settings.allows_renewal {
            let message = "the group's setting `share.renew.acknowledge.enable` is false";
            return Err(Refusal::new(ResponseError::InvalidRecordState, message));
        }

        let decided = self.session.lock().locks.acknowledge(id, &ranges)?;
        if let Some(Decided { lock, .. }) = decided.first() {
            let topic = &lock.origin.delivery.topic;
            if let Err(denial) = self.context.authorize(Kind::Topic, topic, &[Action::Sub]).await {
                self.restore(decided);
                return Err(denial);
            }
        }
        Ok(decided)
    }

    /// Returns records to the session after a failure, so that the client can try again.
    fn restore(&self, decided: Vec<Decided>) {
        let mut session = self.session.lock();
        for Decided { lock, .. } in decided {
            session.locks.insert(lock);
        }
    }

    fn lock_duration(&self) -> Duration {
        Duration::from_millis(self.settings.lock_ms.unsigned_abs())
    }

    /// A request that only settles.
    fn empty_request(&self) -> PopQueues {
        let start_age_ms = match self.settings.start {
            Start::Latest => 0,
            Start::Earliest => i64::MAX,
            Start::ByDuration(age) => i64::try_from(age.as_millis()).unwrap_or(i64::MAX),
        };
        PopQueues { invisible_ms: self.settings.lock_ms, start_age_ms, ..PopQueues::default() }
    }

    /// A request that pops as many records as the fetch has room for. `None` if it has no room.
    fn pop_request(&self, broker: &str, fetch: &Fetch) -> Option<PopQueues> {
        let parts = || self.taken.iter().flat_map(|taken| &taken.parts);
        // A client that fetches ahead would fail two last deliveries with one crash.
        if parts().any(|part| part.delivery.is_last) || self.holds_last_delivery() {
            return None;
        }

        let records: u32 = parts().map(|part| part.count).sum();
        let bytes: u32 = parts().map(|part| part.bytes).sum();
        let room = HELD_MAX.saturating_sub(self.session.lock().locks.records()) as u32;

        let records_max = fetch.records_max.min(room).saturating_sub(records);
        let bytes_max = fetch.bytes_max.max(1).saturating_sub(bytes);
        (records_max > 0 && bytes_max > 0).then(|| PopQueues {
            records_max,
            earlier_records: records,
            bytes_max,
            topics: self.plan.queues(broker),
            ..self.empty_request()
        })
    }

    fn holds_last_delivery(&self) -> bool {
        self.session.lock().locks.has_last_delivery()
    }

    fn start_settling(&self, decided: BTreeMap<String, Vec<Decided>>) -> Vec<Call> {
        let start = |(broker, decided): (String, _)| {
            self.brokers.start(&broker, decided, self.empty_request())
        };
        decided.into_iter().map(start).collect()
    }

    async fn settle(&mut self, decided: Vec<Decided>) {
        for call in self.start_settling(by_broker(decided)) {
            self.finish(call).await;
        }
    }

    async fn settle_and_acquire(&mut self, decided: Vec<Decided>, fetch: &Fetch) {
        let wait_max = if self.holds_last_delivery() { LAST_DELIVERY_WAIT } else { fetch.wait };
        let deadline = clock::instant() + fetch.wait.min(wait_max);
        if !Purpose::ProxyWork.has_room(INLINE_BYTES_MAX) {
            // The fetch only waits for its turn, because a long poll must hold no memory.
            drop(Purpose::ProxyWork.reserve_response(INLINE_BYTES_MAX).await);
        }

        self.plan = Plan::new(self.context, &self.session).await;
        let mut brokers = self.plan.brokers();
        let turn = self.next_turn().checked_rem(brokers.len());
        brokers.rotate_left(turn.unwrap_or(0));

        // The first broker group gets its decisions and the pop in one request. If it is the only
        // one, that request also waits.
        let mut decided = by_broker(decided);
        let mut first_call = None;
        if let Some(first) = brokers.first()
            && let Some(request) = self.pop_request(first, fetch)
        {
            let wait_ms = if brokers.len() == 1 { left_ms(deadline) } else { 0 };
            let own = decided.remove(first).unwrap_or_default();
            first_call = Some(self.brokers.start(first, own, PopQueues { wait_ms, ..request }));
        }

        let can_watch = first_call.is_some() && brokers.len() > 1;
        for call in self.start_settling(decided).into_iter().chain(first_call) {
            self.finish(call).await;
        }
        for broker in brokers.iter().skip(1) {
            self.take(broker, fetch).await;
        }

        if can_watch {
            while self.taken.is_empty()
                && let Some(broker) = self.next_available(fetch, deadline).await
            {
                let errors = self.plan.errors.len();
                self.take(&broker, fetch).await;
                if self.plan.errors.len() > errors {
                    break;
                }
            }
        } else if self.taken.is_empty() && self.plan.errors.is_empty() {
            tokio::time::sleep_until(deadline.into()).await;
        }
        self.deliver().await;
    }

    fn next_turn(&self) -> usize {
        let mut session = self.session.lock();
        session.turn = session.turn.wrapping_add(1);
        session.turn
    }

    /// Pops the messages that a broker group has now, if the fetch has room.
    async fn take(&mut self, broker: &str, fetch: &Fetch) {
        if let Some(request) = self.pop_request(broker, fetch).filter(|pop| !pop.topics.is_empty())
        {
            let call = self.brokers.start(broker, Vec::new(), request);
            self.finish(call).await;
        }
    }

    /// Waits until one of several broker groups has a message. Waiting pops would take messages
    /// that this fetch has no room for.
    async fn next_available(&mut self, fetch: &Fetch, deadline: Instant) -> Option<String> {
        while left_ms(deadline) > 0 && !self.plan.brokers().is_empty() {
            self.start_watches(fetch);
            let ended = std::future::poll_fn(|task| {
                let mut session = self.session.lock();
                let ended = session.watches.iter_mut().find_map(|(broker, watch)| {
                    let Poll::Ready(end) = Pin::new(&mut watch.task).poll(task) else {
                        return None;
                    };
                    Some((broker.clone(), end))
                });
                let Some((broker, end)) = ended else { return Poll::Pending };
                session.watches.remove(&broker);
                Poll::Ready((broker, end))
            });

            let (broker, end) = tokio::time::timeout_at(deadline.into(), ended).await.ok()?;
            match end.unwrap_or_else(|defect| Err(Refusal::unavailable(defect))) {
                Ok(true) => return Some(broker),
                Ok(false) => {}
                Err(refusal) => self.plan.fail_broker(&broker, &refusal),
            }
        }
        None
    }

    /// Watches every broker group. The watches of earlier fetches continue, because otherwise each
    /// fetch would leave one more at an idle group.
    fn start_watches(&self, fetch: &Fetch) {
        let mut session = self.session.lock();
        session.watches.retain(|broker, watch| watch.topics == self.plan.queues(broker));

        for broker in self.plan.brokers() {
            session.watches.entry(broker).or_insert_with_key(|broker| {
                let topics = self.plan.queues(broker);
                let wait_ms = fetch.wait.as_millis() as u32;
                let request = PopQueues { wait_ms, topics: topics.clone(), ..self.empty_request() };
                Watch { topics, task: self.brokers.watch(broker, request) }
            });
        }
    }

    /// Waits for the reply of a broker, and records its outcomes.
    async fn finish(&mut self, Call { broker, decided, task }: Call) {
        let renewed_until = clock::instant() + self.lock_duration();
        let reply = match task.await.unwrap_or_else(|defect| Err(Refusal::unavailable(defect))) {
            Ok(reply) => reply,
            Err(refusal) => {
                self.plan.fail_broker(&broker, &refusal);
                for decided in decided {
                    self.fail_settlement(decided, &refusal.message);
                }
                return;
            }
        };

        for (decided, Outcome { code, remark }) in decided.into_iter().zip(reply.settled) {
            if code == ReplyCode::NoMessage.to_wire() {
                let answer = self.response.partition(decided[0].lock.origin.partition);
                answer.acknowledge_error =
                    Some(Refusal::new(ResponseError::InvalidRecordState, remark));
            } else if code != ReplyCode::Success.to_wire() {
                self.fail_settlement(decided, &remark);
            } else {
                let mut session = self.session.lock();
                for Decided { lock, decision } in decided {
                    if decision == Decision::Renew {
                        session.locks.insert(Lock { until: renewed_until, ..lock });
                    }
                }
            }
        }

        for failed in reply.failed_queues {
            self.plan.fail_queue(&broker, failed);
        }
        if !reply.taken.parts.is_empty() {
            self.taken.push(reply.taken);
        }
    }

    /// Clients repeat an acknowledgement after this error, and the next master accepts it. After an
    /// error about the leader, they would give it up.
    fn fail_settlement(&mut self, decided: Vec<Decided>, reason: &str) {
        let answer = self.response.partition(decided[0].lock.origin.partition);
        answer.acknowledge_error = Some(Refusal::new(ResponseError::KafkaStorageError, reason));
        self.restore(decided);
    }

    /// Puts the taken messages into the response, and their locks into the session.
    async fn deliver(&mut self) {
        let delivered = self.sort_by_partition().await;
        let parts = self.taken.iter().flat_map(|taken| &taken.parts);
        let bytes: usize = parts.map(|part| part.bytes as usize).sum();

        let mut converter = Converter::new(clock::instant() + self.lock_duration());
        let convert = move |one: Delivered| (one.id, converter.partition(&one.topic, &one.popped));
        let work = move || Vec::from_iter(delivered.into_iter().map(convert));
        let results = if bytes < INLINE_BYTES_MAX {
            work()
        } else {
            // The records are locked, so they cannot be dropped and read again. Further fetches
            // wait instead.
            let mut charge = Purpose::ProxyWork.charge();
            charge.set(budget::with_copy(bytes));
            budget::decompress(work).await.unwrap_or_default()
        };

        let mut claimed = BTreeSet::new();
        for (id, result) in results {
            match result {
                Ok(converted) => {
                    self.claim(id, converted);
                    claimed.insert(id);
                }
                Err(refusal) => {
                    self.plan.errors.insert(id, refusal);
                }
            }
        }

        // The parts that remain return to their brokers at the end of the request.
        for Taken { broker, parts, .. } in &mut self.taken {
            parts.retain(|part| {
                let partition = self.plan.partition(broker, &part.delivery);
                partition.is_none_or(|id| !claimed.contains(&id))
            });
        }

        for (id, refusal) in std::mem::take(&mut self.plan.errors) {
            if let Some(topic) = self.plan.topics.get(&id.topic) {
                self.context.server.topic_cache.doubt(&topic.kafka_name);
            }
            // Clients ignore the records of a partition with an error.
            let answer = self.response.partition(id);
            if answer.acquired.is_empty() {
                answer.fetch_error = Some(refusal.for_partition());
            }
        }
    }

    /// The taken messages that the caller may read, by partition.
    async fn sort_by_partition(&mut self) -> Vec<Delivered> {
        let mut partitions = BTreeMap::<PartitionId, Vec<Popped>>::new();
        for Taken { broker, parts, .. } in &self.taken {
            for part in parts {
                let Some(id) = self.plan.partition(broker, &part.delivery) else { continue };
                let origin = Arc::new(Origin::new(id, broker.clone(), part.delivery.clone()));
                let popped = Popped { origin, records: part.records.clone() };
                partitions.entry(id).or_default().push(popped);
            }
        }

        let mut delivered = Vec::new();
        for (id, popped) in partitions {
            let topic = self.plan.topics[&id.topic].clone();
            if CopyCheck::applies_to(&topic.name) {
                let records = Vec::from_iter(popped.iter().flat_map(|one| one.records.clone()));
                if let Err(denial) = check_copies(self.context, &topic, &records).await {
                    self.plan.errors.insert(id, denial);
                    continue;
                }
            }
            delivered.push(Delivered { id, topic, popped });
        }
        delivered
    }

    /// Makes the session responsible for the messages of one partition.
    fn claim(&mut self, id: PartitionId, Converted { batches, acquired, omitted }: Converted) {
        self.brokers.start_all(omitted);

        let mut session = self.session.lock();
        for range in &acquired {
            session.locks.insert(range.lock.clone());
        }
        let answer = self.response.partition(id);
        answer.batches = batches;
        answer.acquired = acquired;
    }
}

fn left_ms(deadline: Instant) -> u32 {
    deadline.saturating_duration_since(clock::instant()).as_millis() as u32
}
