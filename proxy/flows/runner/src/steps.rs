//! Runs a stage of a flow on the messages of one task. This code runs on a step thread.

mod chunks;
mod redrive;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connector::Chunk;
use events::event::Event;
use events::standby::Copies;
use flow::api::Failure;
use flow::{Input, Output, Stage};
use flow_state::Progress;
use mirror::mark::{self, Mark};
use parking_lot::Mutex;
use protocol::offsets::Offsets;
use registry::name::Owner;
use remoting::clock;
use worker::Queue;

use crate::batch::{BATCH_BYTES, Batch, Cursor, Job, Outcome};
use crate::checkpoint::{Sender, Work};
use crate::collection::Collection;
use crate::emitter::Emitter;
use crate::journal::{self, StateWrite};
use crate::keyed::Keyed;
use crate::meter::TaskMeter;
use crate::senders::Senders;
use crate::services::Services;
use crate::shared::{Instance, Place};
use crate::shuffle::{self, Item};
use crate::threads::STUCK_SECONDS;
use crate::topology::{Kind, Spec};
use crate::{draft, input, names, wire};

/// After this time, a task lets the other tasks of its thread run.
const TURN: Duration = Duration::from_millis(2);
/// Reading the clock is a noticeable part of a quick event. So if two readings are this close, the
/// task leaves out the readings after the next few events.
const QUICK: Duration = Duration::from_micros(30);
const UNTIMED_EVENTS: u32 = 3;
/// After this time, a job ends so that its output can be committed.
const JOB_TIME: Duration = Duration::from_millis(100);
/// A task tells all partitions of the next stage its progress at most once in this period, unless
/// its batch is full.
const REPORT_PERIOD_MS: i64 = 200;
/// Loading a state record costs one request, so a smaller record counts as this many bytes.
const RECORD_COST_MIN: u64 = 8 << 10;
/// No snapshot is written while the state records cost less than this.
const SNAPSHOT_COST_MIN: u64 = 1 << 20;

/// The event that a stage is processing. The task reads it after it has abandoned the thread.
pub(crate) type Current = Arc<Mutex<Option<Place>>>;

/// The parts of a [`Steps`] that can be sent to its thread.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) instance: Arc<Instance>,
    pub(crate) spec: Spec,
    pub(crate) meter: Arc<TaskMeter>,
    pub(crate) services: Services,
    pub(crate) work: Work,
    pub(crate) state: Vec<u8>,
    pub(crate) current: Current,
}

pub(crate) struct Steps {
    instance: Arc<Instance>,
    meter: Arc<TaskMeter>,
    services: Services,
    role: Role,
    /// The name in the flow's source that a source task reads.
    source_name: Option<String>,
    /// The topic of a source task, until it is known whether the topic is compacted. It is `None` if that does not matter.
    unchecked_topic: Option<String>,
    /// The number of the stage.
    number: usize,
    stage: Stage,
    cursor: Cursor,
    emitter: Emitter,
    outputs: Vec<Output>,
    /// The reports to the next stage, if there is one.
    reporter: Option<Reporter>,
    /// The reason for which the next job fails, after the work before it has been committed.
    failure: Option<worker::Error>,
    turn_started: Instant,
    /// The last reading of the clock, and the number of the events that need no new one.
    timed: Instant,
    untimed_events: u32,
    current: Current,
    /// The events that become dead letters without entering the steps.
    stuck: Vec<Place>,
    /// The unprocessed chunks of an outside source, and the number of the processed ones.
    chunks: VecDeque<Chunk>,
    chunks_done: u64,
    /// The size of the output at which a job ends.
    batch_bytes: usize,
    /// Whether other flows write the source, so that the order within a queue does not show which
    /// events are late.
    is_mixed: bool,
    /// Whether the data of source messages is decoded. A flow that only copies them saves that
    /// work.
    decodes: bool,
    collection: Collection,
}

enum Role {
    /// The number of the source queue.
    Source(u32),
    Keyed(Box<Keyed>),
    Redrive {
        selected: Offsets,
        purges: bool,
        /// The offset of the first dead letter that stays pending. The committed position does not
        /// pass it.
        kept: Option<i64>,
    },
}

struct Reporter {
    name: String,
    /// The last report that all partitions have received.
    last: Option<Sender>,
    sent_ms: i64,
}

impl Steps {
    pub(crate) fn new(setup: Setup) -> worker::Result<Self> {
        let Setup { instance, spec, meter, services, work, state, current } = setup;
        let plan = &instance.flow.plan;
        let queue = &spec.inputs[0];

        let (role, number, name) = match &spec.kind {
            Kind::Keyed { stage, partition, senders } => {
                let source_names = plan.source().names.iter();
                let topics = source_names.filter_map(|name| instance.source.topic(name)).collect();
                let target_ms = work.progress.unwrap_or_default().watermark_ms;
                let idle_ms = plan.options().idle_ms;
                let now_ms = clock::now_ms();
                let mut senders = Senders::new(
                    senders.clone(),
                    topics,
                    &work.senders,
                    idle_ms,
                    target_ms,
                    now_ms,
                );
                senders.retire(instance.retired_sources());
                let keyed = Keyed::new(senders, target_ms, *stage);
                (Role::Keyed(Box::new(keyed)), *stage, Some(partition.to_string()))
            }
            Kind::Source { .. } => {
                (Role::Source(names::queue_number(queue)), 0, Some(names::queue_name(queue)))
            }
            _ => {
                let request = instance.settlement.get_or_init(Default::default);
                let selected = request.on(&spec.home);
                let purges = request.purges;
                (Role::Redrive { selected, purges, kept: None }, 0, None)
            }
        };

        let mut stage = restore(&instance, number, &state)?;
        meter.set_state_bytes(stage.state().map_or(0, |state| state.state_bytes() as u64));

        let reporter = name.filter(|_| number + 1 < plan.stages());
        let stuck = instance.stuck.lock().clone();
        let stuck = stuck
            .into_iter()
            .filter(|(task, _)| *task == spec.name)
            .map(|(_, place)| place)
            .collect();

        let reads_topic = matches!(role, Role::Source(_)) && plan.source().outside.is_none();
        Ok(Self {
            unchecked_topic: (reads_topic && plan.may_drop_values()).then(|| queue.topic.clone()),
            source_name: instance.source.name_of(&queue.topic).map(str::to_owned),
            current,
            stuck,
            chunks: VecDeque::new(),
            chunks_done: 0,
            batch_bytes: BATCH_BYTES.min(spec.lead(instance.state_bytes_max()).bytes_max as usize),
            is_mixed: false,
            decodes: false,
            collection: Collection::default(),
            emitter: Emitter::new(
                instance.clone(),
                queue.id.unsigned_abs(),
                spec.has_checkpoint,
                work.tally.clone(),
                services.runtime.clone(),
            )?,
            reporter: reporter.map(|name| Reporter { name, last: None, sent_ms: 0 }),
            instance,
            meter,
            services,
            role,
            number,
            stage,
            cursor: Cursor::new(work),
            outputs: Vec::new(),
            failure: None,
            turn_started: clock::instant(),
            timed: clock::instant(),
            untimed_events: 0,
        })
    }

    /// Processes input until it ends or a commit is due. After an error, this value must be
    /// dropped.
    pub(crate) async fn run(&mut self, job: Job) -> worker::Result<Outcome> {
        if let Some(reason) = self.failure.take() {
            return Err(reason);
        }

        if !job.pulls.is_empty() || !job.chunks.is_empty() {
            self.prepare_for_input();
            if self.unchecked_topic.is_some() || self.stage.compacted_targets.is_some() {
                Box::pin(self.find_compacted_targets()).await?;
            }
        }
        if let (Role::Source(_), Some(_), Some(pulled)) =
            (&self.role, &self.reporter, job.pulls.last())
        {
            let now_ms = clock::now_ms();
            let lag_ms = pulled.stored_ms().map_or(0, |stored_ms| now_ms.saturating_sub(stored_ms));
            self.collection.pulled(pulled.bytes(), lag_ms, now_ms);
        }

        self.cursor.backlog.extend(job.pulls);
        self.chunks.extend(job.chunks);
        if let Role::Keyed(keyed) = &mut self.role {
            if let Some(ends) = job.ends {
                keyed.probed(&ends);
            }
            if let Some(source_check) = job.source_check {
                keyed.counted(source_check);
            }
        }

        let started = clock::instant();
        self.turn_started = started;
        self.timed = started;
        self.untimed_events = 0;
        while self.failure.is_none() && !self.is_full() && self.step().await? {
            // A chunk that fails discards its whole job. After a failure, the chunks before it get
            // their own commits.
            let commits_each_chunk = !self.chunks.is_empty() && self.meter.waiting().is_some();
            if self.take_turns().await.duration_since(started) >= JOB_TIME || commits_each_chunk {
                break;
            }
        }

        if let Role::Keyed(keyed) = &mut self.role
            && !keyed.is_advancing
        {
            keyed.update_target();
            if keyed.is_advancing {
                self.step().await?;
            }
        }

        Ok(self.finish(job.is_last))
    }

    /// Prepares for new input, which may depend on anything that has happened before it was read.
    fn prepare_for_input(&mut self) {
        self.services.require_current_tables();
        self.emitter.formats = self.services.schemas.renew();
        if let Role::Source(_) = self.role {
            let flow = &self.instance.flow;
            let links = self.instance.shared.links.lock().clone();
            self.is_mixed = flow.has_event_time() && !links.writers(flow).is_empty();
            self.emitter.readers = links.readers(flow).to_vec();
            // Decoding also finds a new schema before the output is checked against it.
            self.decodes = flow.reads_own_cluster()
                && (flow.plan.reads_data()
                    || !self.emitter.readers.is_empty()
                    || self.emitter.formats.registry().enforces(Owner::Cluster));
        }
    }

    /// Tells the stage where the values of a compacted source that it drops must be deleted. A target topic can be
    /// created at any time, whereas the source topic exists and keeps its cleanup policy.
    async fn find_compacted_targets(&mut self) -> worker::Result<()> {
        if let Some(topic) = self.unchecked_topic.clone() {
            let cluster = self.instance.source.cluster.clone();
            let asking =
                self.services.runtime.spawn(async move { cluster.is_compacted(&topic).await });
            let is_compacted = asking.await.map_err(|stopped| stopped.to_string())??;
            self.unchecked_topic.take_if(|_| is_compacted.is_some());
            if is_compacted != Some(true) {
                return Ok(());
            }
        }

        let targets = self.emitter.compacted_targets().await.map_err(|error| error.message)?;
        self.stage.compacted_targets = Some(targets);
        Ok(())
    }

    /// Does one piece of work. Returns false if there is none.
    async fn step(&mut self) -> worker::Result<bool> {
        if let (Role::Keyed(keyed), Some(state)) = (&mut self.role, self.stage.state())
            && let Some(deadline_ms) = state.next_deadline()
        {
            keyed.is_advancing |= deadline_ms <= keyed.target_ms;
            self.meter.set_state_bytes(state.state_bytes() as u64);
            if self.instance.meter.state_bytes() > self.instance.catch_up_bytes_max() / 8 * 7 {
                keyed.make_room(deadline_ms, self.instance.flow.plan.options().on_error);
            }
        }

        if let Role::Keyed(keyed) = &mut self.role
            && keyed.is_advancing
        {
            self.untimed_events = 0;
            keyed.is_advancing =
                self.stage.advance(keyed.target_ms, &self.services, &mut self.outputs).await;
            if !keyed.is_advancing {
                keyed.reached_ms = keyed.target_ms;
            }
            self.emitter.emit(self.number, &mut self.outputs, None).await?;
            return Ok(true);
        }

        if let Role::Source(queue) = self.role
            && let Some(chunk) = self.chunks.pop_front()
        {
            return Box::pin(self.chunk(queue, chunk)).await.map(|()| true);
        }

        let position = &self.cursor.work.positions[0];
        let offset_before = position.offset;
        let last_before = position.last;
        let Some(bytes) = self.cursor.next() else { return Ok(false) };
        let outcome = match self.role {
            Role::Keyed(_) => return self.shuffled(&bytes).await.map(|()| true),
            Role::Source(queue) => self.source(queue, &bytes).await,
            Role::Redrive { .. } => Box::pin(self.settle(&bytes)).await,
        };

        // A message that fails is read again, so it does not count yet.
        let entered = self.stage.take_entered();
        let entered = entered.map(|count| if outcome.is_ok() { count } else { 0 });
        self.emitter.tally.add_entered(entered);

        // These roles have no state, so the messages before the failed one can still be committed.
        if let Err(reason) = outcome {
            let position = &mut self.cursor.work.positions[0];
            position.offset = offset_before.max(input::record(&bytes).queue_offset);
            position.last = last_before;
            self.failure = Some(reason);
        }
        Ok(true)
    }

    async fn source(&mut self, queue: u32, bytes: &Bytes) -> worker::Result<()> {
        let record = input::record(bytes);
        let offset = record.queue_offset;
        let mut progress = self.cursor.work.progress.unwrap_or_default();
        let place = (record.physical_offset, offset, 0);

        let may_be_copy =
            self.cursor.backlog.may_have_copies() && self.instance.flow.reads_own_cluster();
        let mark = if may_be_copy { Mark::of(&record) } else { None };
        self.emitter.birthplace = mark.map(|Mark { origin, .. }| {
            let topic = record.topic.to_owned();
            let broker = origin.broker.to_owned();
            (names::queue_number(&Queue { topic, broker, id: origin.queue }), origin.offset)
        });

        let inherited = self.cursor.work.inherited.as_ref();
        // The copies that a switch has left to this flow belong to the windows that they would have
        // had at the source.
        let is_left =
            mark.is_some() && inherited.is_some_and(|inherited| inherited.precedes_switch(&record));
        let stored_ms = is_left.then(|| mark::stored_ms(&record)).flatten();
        let stored_ms = stored_ms.unwrap_or(record.store_timestamp);
        let is_skipped = inherited
            .is_some_and(|inherited| inherited.includes(&record, mark.as_ref()))
            || mark.is_some() && self.instance.flow.plan.options().copies == Copies::Ignore;

        let event = if is_skipped { Ok(None) } else { self.instance.source.event(&record, bytes) };
        match event {
            Ok(None) => {}
            Ok(Some(mut event)) => {
                if self.decodes {
                    self.services.schemas.attach(record.topic, &mut event).await;
                }
                self.enter(event, stored_ms, (queue, offset), place, &mut progress).await?;
            }
            Err(reason) => {
                let event =
                    draft::raw_event(record.topic, record.properties, bytes.slice_ref(record.body));
                let failure = Failure::of("source", reason);
                self.emitter.dead_letter(&event, failure, Some((queue, offset)))?;
                self.emitter.counts.read += 1;
            }
        }

        if self.reporter.is_some() {
            progress.drained(stored_ms);
            self.cursor.work.progress = Some(progress);
        }
        Ok(())
    }

    /// Runs the first stage on a source event.
    async fn enter(
        &mut self,
        mut event: Event,
        stored_ms: i64,
        origin: draft::Origin,
        place: Place,
        progress: &mut Progress,
    ) -> worker::Result<()> {
        let (queue, offset) = origin;
        if self.stuck.contains(&place) {
            self.emitter.dead_letter(&event, stuck_failure(), Some(origin))?;
        } else {
            let plan = &self.instance.flow.plan;
            let lateness_ms = plan.lateness_ms(self.source_name.as_deref());
            if let Some(name) = &self.source_name {
                plan.mark_topic(&mut event, name);
            }

            let late_before_ms = if self.is_mixed { i64::MIN } else { progress.watermark_ms };
            let input =
                Input::Event { event, stored_ms, first_step: 0, late_before_ms, queue, offset };
            if let Some(time_ms) = self.process(input, place).await {
                progress.observe(time_ms, stored_ms, lateness_ms);
            }
            self.emitter.emit(0, &mut self.outputs, Some(origin)).await?;
        }

        self.emitter.counts.read += 1;
        Ok(())
    }

    async fn shuffled(&mut self, bytes: &Bytes) -> worker::Result<()> {
        let record = input::record(bytes);
        let mut body = record.body;
        while !body.is_empty() {
            match shuffle::take(&mut body).ok_or_else(journal::damaged)? {
                Item::Record { key, time_ms, payload } => {
                    let place = (record.physical_offset, record.queue_offset, body.len());
                    if self.stuck.contains(&place) {
                        let event =
                            draft::raw_event("shuffle", &[], Bytes::copy_from_slice(payload));
                        let failure = Failure { truncated: true, ..stuck_failure() };
                        self.emitter.dead_letter(&event, failure, None)?;
                        continue;
                    }

                    self.process(Input::Shuffle { key, time_ms, payload }, place).await;
                    self.emitter.emit(self.number, &mut self.outputs, None).await?;
                    self.take_turns().await;
                }
                Item::Report(sender) => {
                    let now_ms = clock::now_ms();
                    let partitions = self.instance.flow.plan.options().partitions as usize;
                    let lag_ms = match sender.progress.stored_ms {
                        // The sender is a stateful task, or it has had no event.
                        i64::MIN => 0,
                        stored_ms => record.store_timestamp.saturating_sub(stored_ms),
                    };
                    self.collection.shuffled(record.body.len() * partitions, lag_ms, now_ms);

                    if let Role::Keyed(keyed) = &mut self.role {
                        keyed.senders.report(sender, self.cursor.backlog.input(), now_ms);
                    }
                }
            }
        }
        Ok(())
    }

    /// Gives an event to the stage, and shows its place meanwhile.
    async fn process(&mut self, input: Input<'_>, place: Place) -> Option<i64> {
        *self.current.lock() = Some(place);
        let time_ms = self.stage.process(input, &self.services, &mut self.outputs).await;
        *self.current.lock() = None;
        time_ms
    }

    /// Lets the other tasks of the thread run if this one has had its turn. Returns the last
    /// reading of the clock.
    async fn take_turns(&mut self) -> Instant {
        if self.untimed_events > 0 {
            self.untimed_events -= 1;
            return self.timed;
        }

        // A single event should not wait for the core.
        if !self.cursor.backlog.is_empty() {
            machine::give_way();
        }
        let now = clock::instant();
        if now.duration_since(std::mem::replace(&mut self.timed, now)) < QUICK {
            self.untimed_events = UNTIMED_EVENTS;
        }
        if now.duration_since(self.turn_started) >= TURN {
            tokio::task::yield_now().await;
            self.turn_started = clock::instant();
        }
        now
    }

    fn is_full(&mut self) -> bool {
        self.emitter.bytes + self.changes_bytes() >= self.batch_bytes
    }

    fn changes_bytes(&mut self) -> usize {
        self.stage.state().map_or(0, |state| state.changes_bytes())
    }

    /// Ends a job: builds the batch if a commit is due, and adds the processor's requests.
    fn finish(&mut self, is_last: bool) -> Outcome {
        let now_ms = clock::now_ms();

        let is_full = self.is_full();
        // Without a deadline, no entry of the state would expire during a collection.
        let is_lasting = self.stage.state().is_some_and(|state| state.next_deadline().is_none());
        let is_urgent = is_full || is_last || is_lasting || self.failure.is_some();
        let mut outcome = match self.collection.until_ms(is_urgent, now_ms) {
            wake_ms @ Some(_) => Outcome { wake_ms, ..self.cursor.outcome(None) },
            None => self.commit_if_due(is_last, is_full, now_ms),
        };

        let mut request_ms = None;
        if let (Role::Keyed(keyed), Some(state)) = (&mut self.role, self.stage.state()) {
            self.meter.set_state_bytes(state.state_bytes() as u64);
            outcome.has_more |= keyed.is_advancing;
            let deadline_ms = state.next_deadline();
            let highest_ms = keyed.senders.highest_ms();
            self.meter.set_catching_up(deadline_ms.is_some_and(|at_ms| at_ms <= highest_ms));
            let is_last_stage = self.reporter.is_none();
            request_ms = keyed.request(deadline_ms, is_last_stage, now_ms, &mut outcome);

            let is_half_full =
                self.instance.meter.state_bytes() > self.instance.state_bytes_max() / 2;
            if is_half_full && deadline_ms.is_some() {
                outcome.ahead = keyed.senders.inputs_ahead();
            }
        }

        outcome.wake_ms = outcome.wake_ms.into_iter().chain(request_ms).min();
        outcome
    }

    /// The outcome of a job that does not collect its output.
    fn commit_if_due(&mut self, is_last: bool, is_full: bool, now_ms: i64) -> Outcome {
        let report_ms = self.report(now_ms, is_full);
        let drafts = self.emitter.finish();
        self.cursor.is_dirty |= self.changes_bytes() > 0;
        // An outside source may send nothing more until the events that it has sent are committed.
        let is_awaited = self.chunks_done > 0 && self.emitter.counts.read > 0;
        let must_commit = is_last || is_awaited || self.failure.is_some();
        let is_due = is_full || !drafts.is_empty() || self.cursor.is_due(must_commit);
        let batch = is_due.then(|| self.flush(drafts));

        let mut outcome = self.cursor.outcome(batch);
        outcome.has_more |= self.failure.is_some() || !self.chunks.is_empty();
        outcome.chunks = (!self.cursor.is_dirty).then_some(self.chunks_done);
        outcome.wake_ms = outcome.wake_ms.into_iter().chain(report_ms).min();
        outcome
    }

    /// Adds this task's progress to the shuffle messages. Returns the time at which the other
    /// partitions should get it.
    fn report(&mut self, now_ms: i64, is_full: bool) -> Option<i64> {
        let reporter = self.reporter.as_mut()?;
        let work = &mut self.cursor.work;
        let records = std::mem::take(&mut self.emitter.shuffle.records);

        let (offset, progress) = match &self.role {
            Role::Keyed(keyed) if keyed.reached_ms == i64::MIN && records == 0 => return None,
            Role::Keyed(keyed) => {
                work.shuffled += records;
                (work.shuffled, Progress::of_stage(keyed.reached_ms))
            }
            _ => (work.positions[0].offset, work.progress.unwrap_or_default()),
        };

        let sender = Sender { name: reporter.name.clone(), offset, progress };
        let is_new = reporter.last.as_ref() != Some(&sender);
        let to_all = is_new && (is_full || (now_ms - reporter.sent_ms).abs() >= REPORT_PERIOD_MS);
        self.emitter.shuffle.report(self.number + 1, &sender, to_all);
        if to_all {
            reporter.last = Some(sender);
            reporter.sent_ms = now_ms;
        }
        (is_new && !to_all).then_some(reporter.sent_ms + REPORT_PERIOD_MS)
    }

    fn flush(&mut self, drafts: Vec<draft::Draft>) -> Batch {
        let work = &mut self.cursor.work;
        work.counts += std::mem::take(&mut self.emitter.counts);
        self.emitter.tally.add_entered(self.stage.take_entered());
        work.tally.clone_from(&self.emitter.tally);
        self.emitter.record_written(&mut work.written);

        let (Role::Keyed(keyed), Some(state)) = (&self.role, self.stage.state()) else {
            let mut batch = self.cursor.flush(StateWrite::Changes(Bytes::new()), drafts);
            if let Role::Redrive { kept, .. } = self.role {
                let position = &mut batch.work.positions[0];
                if let Some(offset) = kept {
                    position.offset = offset;
                    position.last = None;
                }
                batch.work.settled.remove_before(position.offset);
            }
            return batch;
        };

        work.progress = Some(Progress::of_stage(keyed.target_ms));
        work.senders = keyed.senders.to_store();
        work.state_bytes = state.state_bytes() as u64;
        work.deadline_ms = state.next_deadline();

        let changes = state.take_changes();
        let mut bytes = Vec::new();
        if !changes.is_empty() {
            wire::put(&mut bytes, &changes);
            work.state_cost += (bytes.len() as u64).max(RECORD_COST_MIN);
        }
        if bytes.is_empty() || work.state_cost <= (2 * work.state_bytes).max(SNAPSHOT_COST_MIN) {
            return self.cursor.flush(StateWrite::Changes(bytes.into()), drafts);
        }

        // Loading the changes would cost more than twice the state, so a snapshot replaces them.
        bytes.clear();
        for part in state.snapshot(BATCH_BYTES) {
            wire::put(&mut bytes, &part);
        }
        work.state_cost = (bytes.len() as u64).min(work.state_bytes);
        self.cursor.flush(StateWrite::Snapshot(bytes.into()), drafts)
    }
}

fn stuck_failure() -> Failure {
    let reason =
        format!("a function has run for {STUCK_SECONDS} seconds and cannot be interrupted");
    Failure::of("function", reason)
}

/// Creates a stage with the stored state of one task.
pub(crate) fn restore(
    instance: &Instance,
    number: usize,
    mut stored: &[u8],
) -> worker::Result<Stage> {
    let stage = instance.flow.plan.stage(number);
    let mut stage =
        stage.map_err(|failure| format!("the steps cannot start: {}", failure.reason))?;

    while let Some(state) = stage.state().filter(|_| !stored.is_empty()) {
        let record = wire::take(&mut stored).ok_or_else(journal::damaged)?;
        state
            .restore(record)
            .map_err(|failure| format!("{}: {}", journal::damaged(), failure.reason))?;
    }
    Ok(stage)
}
