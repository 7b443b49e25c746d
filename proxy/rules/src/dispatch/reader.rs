//! Turns the records of one queue into deliveries: new events of a bus or a replay, or stored
//! retries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connector::CompiledTarget;
use events::event::Event;
use events::rule::Start;
use events::standby::rule_path;
use mirror::mark::Mark;
use protocol::properties;
use protocol::record::Record;
use remoting::process::Shutdown;
use tracing::{debug, warn};
use worker::{Queue, QueueReader, ReaderOptions, offsets};

use super::replays;
use super::takeovers::{Share, Takeovers};
use crate::bus::Buses;
use crate::bus::decoder::Decoder;
use crate::bus::stored::{bytes, read_event, salvage_event};
use crate::delivery::Deliveries;
use crate::delivery::job::{InFlight, Job};
use crate::delivery::queue::DeliveryQueue;
use crate::delivery::stored::{SCHEMA_VIOLATED, StoredDelivery};
use crate::names::{GROUP, Reader};
use crate::plan::Plan;
use crate::plan::validator::CHECKED;

/// How far a broker's clock may lag behind the clock of the proxy that created a rule.
const CLOCK_SKEW_MS: i64 = 60_000;
const COMMIT_PAUSE: Duration = Duration::from_millis(500);

/// Reads a queue until `stop` is cancelled, the plan no longer has the reader, or a replay reaches
/// its end.
pub(super) async fn run(
    buses: &Arc<Buses>,
    deliveries: &Arc<Deliveries>,
    reader: Reader,
    queue: Queue,
    stop: Shutdown,
) {
    let configuration = &buses.configuration;
    let until_ms = match &reader {
        Reader::Replay { bus, replay } => {
            let ending = stop.run_until_cancelled(replays::until_ms(buses, bus, replay, &queue));
            let Some(found) = ending.await else { return };
            let Some(until_ms) = found else {
                // The queue may be on a group that has left, and no other queue may be in the
                // cached route.
                stop.run_until_cancelled(Box::pin(replays::finish_if_complete(buses, bus, replay)))
                    .await;
                return;
            };
            Some(until_ms)
        }
        _ => None,
    };
    if reader == Reader::Retries {
        stop.run_until_cancelled(Box::pin(keep_retries(buses, &queue))).await;
    }

    let options = ReaderOptions { group: reader.group(), probe_group: GROUP, until_ms };
    // Saving a rule commits its start offsets. An offset is missing only if the queue is newer or
    // its broker was down.
    let start_ms = || oldest_ms(&configuration.plan(), &reader);
    let opening =
        QueueReader::open(buses.backend.clone(), queue.clone(), options, start_ms, stop.clone());
    let Some(mut source) = opening.await else { return };

    let progress = source.progress().clone();
    let in_flight = Arc::new(InFlight { reader, progress, is_takeover: false });
    let mut router =
        Router { buses, deliveries, in_flight: &in_flight, only_queue: None, share: None };
    let mut takeovers = Takeovers::new(buses, &in_flight.reader, &queue);
    let mut switches = configuration.sources.subscribe();

    loop {
        while let Some(share) = takeovers.next().filter(|_| !stop.is_cancelled()) {
            Box::pin(router.take_over(&mut takeovers, share, &stop)).await;
        }

        let batch = tokio::select! {
            biased;
            batch = source.next_after(caught_up(router.only_queue.take())) => batch,
            _ = switches.changed() => continue,
        };
        let Some(batch) = batch else { break };

        // The events must be matched against every rule that was saved before they were published.
        let catching_up = configuration.definitions.catch_up_unless_down();
        let Some(()) = stop.run_until_cancelled(catching_up).await else { break };
        let Some(decoder) = router.decoder(batch.records(), &stop).await else { break };
        let is_wanted = {
            let plan = configuration.plan();
            plan.is_wanted(&in_flight.reader) && !plan.standby.stops(&in_flight.reader)
        };

        if !is_wanted {
            in_flight.stop.cancel();
            break;
        }

        if takeovers.next().is_some() {
            continue;
        }

        let count = batch.for_each(|record, records| router.route(&decoder, record, records));
        if let Reader::Bus(bus) = &in_flight.reader {
            buses.count_compared(bus, count);
        }
    }

    let (has_ended, ()) = tokio::join!(source.close(), takeovers.close());
    if has_ended && let Reader::Replay { bus, replay } = &in_flight.reader {
        replays::finish_if_complete(buses, bus, replay).await;
    }
}

/// Commits the first offset in a queue of retries, because a broker keeps them only for a reader
/// that it knows.
async fn keep_retries(buses: &Buses, queue: &Queue) {
    let backend = &buses.backend;
    let commit = async || {
        let first = offsets::min(backend, queue).await?;
        offsets::commit_first(backend, &Reader::Retries.group(), queue, first).await
    };

    while let Err(failed) = commit().await {
        debug!(queue = queue.text(), %failed, "cannot commit the first offset of the retries");
        tokio::time::sleep(COMMIT_PAUSE).await;
    }
}

/// Waits until a reader's only target has started its queued deliveries. The backlog of a slow
/// target stays on the bus, because in memory it would only evict the current deliveries from the
/// CPU caches.
async fn caught_up(only_queue: Option<Arc<DeliveryQueue>>) {
    if let Some(queue) = only_queue {
        queue.target_state().caught_up().await;
    }
}

/// Returns the store time of the oldest event that a reader needs, or `None` if it needs all
/// events.
fn oldest_ms(plan: &Plan, reader: &Reader) -> Option<i64> {
    match reader {
        Reader::Bus(bus) => {
            let created_ms =
                plan.rules(bus).iter().map(|compiled| compiled.rule.created_ms).min()?;
            start_ms(Start::Latest, created_ms)
        }
        Reader::Rule { bus, rule } | Reader::Target { bus, rule, .. } => {
            let compiled = plan.rule(bus, rule)?;
            start_ms(compiled.rule.start, compiled.rule.created_ms)
        }
        Reader::Replay { bus, replay } => {
            plan.replay(bus, replay).map(|replay| replay.stored_ms().start)
        }
        Reader::Archive { .. } | Reader::Retries | Reader::Schedules => None,
    }
}

fn start_ms(start: Start, created_ms: i64) -> Option<i64> {
    let earliest_ms = created_ms.saturating_sub(CLOCK_SKEW_MS);
    match start {
        Start::Latest => Some(earliest_ms),
        Start::Timestamp(at_ms) => Some(at_ms.min(earliest_ms)),
        Start::Earliest => None,
    }
}

/// Passes the records of one reader to the delivery queues of their targets. Records without a
/// target are skipped.
struct Router<'a> {
    buses: &'a Buses,
    deliveries: &'a Arc<Deliveries>,
    in_flight: &'a Arc<InFlight>,
    /// The delivery queue of the last matching event, if this reader serves only one target.
    only_queue: Option<Arc<DeliveryQueue>>,
    /// The takeover whose copies are routed, in place of the events that this cluster processes
    /// itself.
    share: Option<&'a Share>,
}

impl Router<'_> {
    /// Submits the copies of a takeover, unless `stop` is cancelled first.
    async fn take_over(&self, takeovers: &mut Takeovers<'_>, share: Share, stop: &Shutdown) {
        let Some((mut source, end)) = takeovers.open(&share, stop).await else { return };
        let reader = self.in_flight.reader.clone();
        let progress = source.progress().clone();
        let in_flight = &Arc::new(InFlight { reader, progress, is_takeover: true });
        let mut router = Router { in_flight, only_queue: None, share: Some(&share), ..*self };

        source.end_at(end);
        while let Some(batch) = source.next_after(caught_up(router.only_queue.take())).await {
            let Some(decoder) = self.decoder(batch.records(), stop).await else { return };
            batch.for_each(|record, records| router.route(&decoder, record, records));
        }

        takeovers.finish(share, source);
    }

    /// The schemas for some records, unless `stop` is cancelled first.
    async fn decoder(&self, records: &Bytes, stop: &Shutdown) -> Option<Decoder> {
        let bus = self.in_flight.reader.bus().unwrap_or_default();
        stop.run_until_cancelled(Decoder::for_records(&self.buses.configuration, bus, records))
            .await
    }

    fn route(&mut self, decoder: &Decoder, record: &Record<'_>, records: &Bytes) {
        match self.in_flight.reader {
            _ if self.share.is_some_and(|share| !share.includes(record)) => {}
            Reader::Retries => self.route_retry(record, records),
            _ => self.route_event(decoder, record, records),
        }
    }

    /// Whether this cluster delivers an event of a bus to a target now.
    fn is_ours(&self, plan: &Plan, target: &CompiledTarget, record: &Record<'_>) -> bool {
        let standby = &plan.standby;
        let rule = || plan.rule_of(target);
        match (self.share, &self.in_flight.reader) {
            (Some(share), _) => share.targets.contains(&target.path),
            (None, Reader::Replay { .. }) => true,
            _ => {
                !rule().is_some_and(|rule| standby.skips_event(rule, &self.in_flight.queue, record))
            }
        }
    }

    /// Creates a delivery for each target that the event in `record` matches.
    fn route_event(&mut self, decoder: &Decoder, record: &Record<'_>, records: &Bytes) {
        let in_flight = self.in_flight;
        let offset = record.queue_offset;
        let Some(bus) = in_flight.reader.bus() else { return };
        let (event, fault) = self.checked_event(bus, record, records);
        let event = decoder.attach(event);
        if let Some(error) = event.decode_error()
            && self.buses.count_undecodable(bus).is_power_of_two()
        {
            warn!(bus, id = event.id, error, "patterns cannot read the data of an event");
        }

        // Keep the plan locked until this function returns, or a new delivery queue could start
        // with an outdated target.
        let plan = self.buses.configuration.plan();
        let mut targets = plan.matching(&in_flight.reader, &event);
        if let Some(fault) = fault.as_ref().filter(|_| targets.is_empty()) {
            return self.dead_letter_unselected(record, event, fault);
        }
        targets.retain(|target| self.is_ours(&plan, target, record));
        if targets.is_empty() || !replays::includes(&plan, in_flight, record, &event) {
            return;
        }

        in_flight.hold(offset, targets.len(), bytes(record, &event));
        let event = Arc::new(event);
        let origin = in_flight.origin(record);
        let has_own_reader = match in_flight.reader {
            Reader::Bus(_) => false,
            Reader::Rule { .. } => targets.len() == 1,
            _ => true,
        };

        for target in targets {
            let job = Job::new(
                &target,
                plan.added_ms_of(&target),
                event.clone(),
                in_flight.clone(),
                offset,
                &origin,
                has_own_reader,
            );
            let queue = self.deliveries.queues.get_or_create(&target);
            self.only_queue = (has_own_reader && job.replay.is_none()).then(|| queue.clone());
            if let Some(fault) = &fault {
                queue.refuse(self.deliveries, job, fault.clone());
                continue;
            }
            match plan.failure(&in_flight.reader, &target, &event, job.replay.as_deref()) {
                Some(failure) => queue.reject(self.deliveries, job, &failure),
                None => queue.submit_new(self.deliveries, job),
            }
        }
    }

    /// Decodes the event in a record, and says why it must become a dead letter, if it must. An
    /// event that a client wrote directly to the topic has not been validated yet, so it is
    /// validated against the bus's schemas here.
    fn checked_event(
        &self,
        bus: &str,
        record: &Record<'_>,
        records: &Bytes,
    ) -> (Event, Option<String>) {
        let queue = &self.in_flight.queue;
        let (event, fault) = match read_event(&queue.topic, record, records) {
            Ok(event) if properties::contains(record.properties, CHECKED) => return (event, None),
            Ok(mut event) => {
                let validator = self.buses.configuration.validator(bus);
                match validator.map(|validator| validator.validate(&mut event)) {
                    Some(Err(violation)) => (event, [SCHEMA_VIOLATED, &violation.message].concat()),
                    _ => return (event, None),
                }
            }
            Err(error) => (
                salvage_event(&queue.topic, record, records),
                format!("the message is not a valid event: {error}"),
            ),
        };

        // Log only the 1st, 2nd, 4th, ... occurrence, so that a faulty producer cannot flood the
        // log.
        if self.buses.count_invalid(bus).is_power_of_two() {
            let offset = record.queue_offset;
            warn!(
                bus,
                queue = queue.text(),
                offset,
                fault,
                "an invalid event becomes a dead letter"
            );
        }
        (event, Some(fault))
    }

    /// Only the reader that the rules share stores this dead letter, and not for a mirror's copy,
    /// which has one at its source.
    fn dead_letter_unselected(&self, record: &Record<'_>, event: Event, fault: &str) {
        let in_flight = self.in_flight;
        let Reader::Bus(bus) = &in_flight.reader else { return };
        if Mark::of(record).is_some() {
            return;
        }

        let offset = record.queue_offset;
        let queue = in_flight.queue.text();
        in_flight.hold(offset, 1, bytes(record, &event));
        let job = Job {
            event: Arc::new(event),
            id: format!("{bus}/{queue}/{offset}"),
            queue,
            failures: 0,
            first_ms: record.store_timestamp,
            added_ms: 0,
            replay: None,
            version: None,
            has_own_reader: false,
            in_flight: in_flight.clone(),
            offset,
        };
        self.deliveries.dead_letter_unselected(bus, job, fault.to_owned());
    }

    /// Resumes the delivery in a record of the retry topic. The broker delays such a record until
    /// the retry is due. The filter has accepted the event before, so it is not applied again.
    fn route_retry(&self, record: &Record<'_>, records: &Bytes) {
        let in_flight = self.in_flight;
        let offset = record.queue_offset;
        let retry = StoredDelivery::read(record.properties);
        let event = read_event(&in_flight.queue.topic, record, records);
        let (Some(retry), Ok(event)) = (retry, event) else {
            warn!(
                queue = in_flight.queue.text(),
                offset, "skipping an unreadable message in the retry topic"
            );
            return;
        };

        let event = Decoder::new(&self.buses.configuration, &retry.bus).attach(event);
        let plan = self.buses.configuration.plan();
        let compiled = plan.rule(&retry.bus, &retry.rule);
        let rule = compiled.as_ref().map(|compiled| &compiled.rule);
        let path = rule_path(&retry.bus, &retry.rule);
        let is_ours = match self.share {
            Some(share) => share.targets.contains(&format!("{path}/{}", retry.target)),
            None => !plan.standby.skips_retry(&path, rule, record),
        };
        if !is_ours {
            return;
        }

        let added_ms = rule.map_or(0, |rule| plan.added_ms(rule, &retry.target));
        in_flight.hold(offset, 1, bytes(record, &event));
        let job = Job {
            event: Arc::new(event),
            id: retry.id.clone(),
            queue: retry.queue.clone(),
            failures: retry.failures,
            first_ms: retry.first_ms,
            added_ms,
            replay: retry.replay.clone(),
            version: retry.version,
            has_own_reader: false,
            in_flight: in_flight.clone(),
            offset,
        };

        let target = compiled.as_ref().and_then(|compiled| compiled.target(&retry.target));
        let target = target.filter(|_| !retry.is_of_predecessor(record, added_ms));
        match target.zip(rule) {
            Some((target, rule)) => self.deliveries.resume(target, rule.state, job),
            None => self.deliveries.dead_letter_orphan(retry, job),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_without_an_offset_reads_only_the_past_that_it_asked_for() {
        assert_eq!(start_ms(Start::Latest, 100_000), Some(40_000));
        assert_eq!(start_ms(Start::Timestamp(7), 100_000), Some(7));
        assert_eq!(start_ms(Start::Earliest, 100_000), None);
    }
}
