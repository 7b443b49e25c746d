//! A seeded simulation of the watermark. Producers send punctual events while queues are added, tasks stall, another flow
//! mixes the source, and clocks are wrong. The windows must count every event.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use events::event::Event;
use flow::{Definition, Input, Output, Plan, Request, Response, Services, Stage};
use flow_state::Progress;
use futures_util::FutureExt as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::Keyed;
use crate::batch::{Outcome, QueueEnd, SourceCheck};
use crate::checkpoint::{Newest, Sender, Work};
use crate::host::Flow;
use crate::senders::Senders;
use crate::topology::Kind;
use crate::writers::{Observation, WriterProgress, limit_of};

const START_MS: i64 = 1_800_000_000_000;
const TRAFFIC_MS: i64 = 40_000;
const LATENESS_MS: i64 = 500;
const WINDOW_MS: i64 = 2000;

/// The event time and the store time of each message.
type Queue = Vec<(i64, i64)>;

/// A task that reads one queue.
#[derive(Default)]
struct Reader {
    offset: usize,
    stalled_until_ms: i64,
    work: Work,
}

struct World {
    random: StdRng,
    now_ms: i64,
    /// How far the clock of the broker is ahead.
    skew_ms: i64,
    reader: Flow,
    /// The flow that copies `raw` to `source`, with its tasks. Without it, producers send to `source`.
    writer: Option<(Flow, Vec<Reader>)>,
    raw: Vec<Queue>,
    source: Vec<Queue>,
    /// The tasks of the queues that the flow has found.
    sources: Vec<(Reader, Stage)>,
    shuffle: VecDeque<(Vec<Output>, Sender)>,
    keyed: Keyed,
    stage: Stage,
    /// The start of the source check in progress, and from then on the ends of the writer's queues.
    source_check: Option<(i64, Option<Vec<usize>>)>,
    /// The stage number passed to `Keyed::new`. Only stage 1 requests a source check.
    stage_number: usize,
    /// The events of each window that were sent and not counted.
    missing: BTreeMap<i64, i64>,
}

struct NoServices;

impl Services for NoServices {
    fn now_ms(&self) -> i64 {
        START_MS
    }

    async fn lookup(
        &self,
        _: &protocol::naming::Name,
        _: &str,
        _: Option<registry::KeyFormat>,
    ) -> Result<Option<Bytes>, String> {
        Ok(None)
    }

    async fn call(&self, _: &Request) -> Result<Response, String> {
        Err(String::new())
    }
}

fn flow(id: &str, mut definition: Value) -> Flow {
    definition["name"] = id.into();
    definition["source"] = json!({"type": "rocketmq", "config": {"topic": "t"}});
    definition["targets"] = json!([{"name": "out", "type": "stdout"}]);
    let plan = Plan::compile(&Definition::from_json(&definition.to_string()).unwrap()).unwrap();
    let identity = json!({"id": id, "startedMs": 0, "homes": [], "positionResets": 0, "stateResets": 0, "stateHomes": []});
    let identity = serde_json::from_value(identity).unwrap();
    Flow {
        plan,
        revision: 1,
        paused: false,
        identity,
        follows: None,
        snapshots: Vec::new(),
        skips: Vec::new(),
    }
}

fn name(queue: usize) -> String {
    format!("t/a/{queue}")
}

fn senders(queues: usize, stored: &[Sender], watermark_ms: i64, now_ms: i64) -> Senders {
    Senders::new(
        (0..queues).map(name).collect(),
        vec!["t".into()],
        stored,
        3000,
        watermark_ms,
        now_ms,
    )
}

impl Reader {
    /// The messages that the task processes in this step.
    fn take(&mut self, queue: &Queue, now_ms: i64, random: &mut StdRng) -> Queue {
        if now_ms < START_MS + TRAFFIC_MS && random.random_ratio(1, 300) {
            self.stalled_until_ms = now_ms + random.random_range(0..12_000);
        }
        let count = if now_ms < self.stalled_until_ms { 0 } else { random.random_range(0..30) };
        let taken: Queue = queue[self.offset..].iter().take(count).copied().collect();
        self.offset += taken.len();
        taken
    }
}

impl World {
    fn new(seed: u64, stage_number: usize) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let time =
            json!({"path": "$.data.at", "lateness": format!("{LATENESS_MS}ms"), "idle": "3s"});
        let window = json!({"size": format!("{WINDOW_MS}ms"), "fields": {"events": "count"}});
        let reader = flow("reader", json!({"time": time, "steps": [{"window": window}]}));
        Self {
            now_ms: START_MS,
            skew_ms: [0, 0, -600_000, 600_000][random.random_range(0..4)],
            writer: random.random_bool(0.5).then(|| (flow("writer", json!({})), Vec::new())),
            raw: vec![Vec::new(); 2],
            source: vec![Vec::new(); 2],
            sources: Vec::new(),
            shuffle: VecDeque::new(),
            keyed: Keyed::new(senders(0, &[], i64::MIN, START_MS), i64::MIN, stage_number),
            stage: reader.plan.stage(1).unwrap(),
            source_check: None,
            missing: BTreeMap::new(),
            stage_number,
            reader,
            random,
        }
    }

    fn produce(&mut self) {
        for queues in [&mut self.raw, &mut self.source] {
            if self.random.random_ratio(1, 200) {
                queues.push(Vec::new());
            }
        }
        let is_pause = (self.now_ms - START_MS) / 7000 == 2 && self.skew_ms <= 0;
        for _ in (0..self.random.random_range(0..3)).filter(|_| !is_pause) {
            let is_fast = self.skew_ms <= 0 && self.random.random_ratio(1, 200);
            let error_ms =
                if is_fast { 300_000 } else { -self.random.random_range(0..LATENESS_MS) };
            let queues = if self.writer.is_some() { &mut self.raw } else { &mut self.source };
            let time_ms = self.now_ms + error_ms;
            let queue = self.random.random_range(0..queues.len());
            queues[queue].push((time_ms, self.now_ms + self.skew_ms));
            *self.missing.entry(time_ms / WINDOW_MS).or_default() += 1;
        }
    }

    /// Both flows find new queues every few seconds.
    fn discover(&mut self) {
        if let Some((_, tasks)) = self.writer.as_mut().filter(|_| self.random.random_ratio(1, 60)) {
            tasks.resize_with(self.raw.len(), Reader::default);
        }
        if self.sources.len() < self.source.len() && self.random.random_ratio(1, 60) {
            let start = || (Reader::default(), self.reader.plan.stage(0).unwrap());
            self.sources.resize_with(self.source.len(), start);
            let stored = self.keyed.senders.to_store();
            let watermark_ms = self.keyed.target_ms;
            let senders = senders(self.source.len(), &stored, watermark_ms, self.now_ms);
            (self.keyed, self.source_check) =
                (Keyed::new(senders, watermark_ms, self.stage_number), None);
        }
    }

    fn run_writer(&mut self) {
        for (task, queue) in self.writer.iter_mut().flat_map(|it| &mut it.1).zip(&self.raw) {
            for (time_ms, _) in task.take(queue, self.now_ms, &mut self.random) {
                let queue = self.random.random_range(0..self.source.len());
                self.source[queue].push((time_ms, self.now_ms + self.skew_ms));
                let before_ms = task.work.written.get("reader").map_or(i64::MIN, |it| it.time_ms);
                let time_ms = time_ms.min(self.now_ms).max(before_ms);
                let at_ms = self.now_ms;
                task.work.written.insert("reader".into(), Newest { time_ms, at_ms });
            }
        }
    }

    fn run_sources(&mut self) {
        for (queue, (task, stage)) in self.sources.iter_mut().enumerate() {
            let mut outputs = Vec::new();
            let is_new = task.work.progress.is_none();
            let mut progress: Progress = task.work.progress.unwrap_or_default();
            let taken = task.take(&self.source[queue], self.now_ms, &mut self.random);
            for &(time_ms, stored_ms) in &taken {
                let data = Some(json!({"at": time_ms}).to_string().into());
                let event = Event { data, ..Event::new("1", "/t", "t") };
                let late_before_ms =
                    if self.writer.is_some() { i64::MIN } else { progress.watermark_ms };
                let input = Input::Event {
                    event,
                    stored_ms,
                    first_step: 0,
                    late_before_ms,
                    queue: 0,
                    offset: 0,
                };
                let reached = stage.process(input, &NoServices, &mut outputs).now_or_never();
                progress.observe(reached.flatten().unwrap(), stored_ms, LATENESS_MS);
                progress.drained(stored_ms);
            }
            task.work.progress = Some(progress);
            if is_new || !taken.is_empty() {
                let sender = Sender { name: name(queue), offset: task.offset as i64, progress };
                self.shuffle.push_back((outputs, sender));
            }
        }
    }

    fn run_source_check(&mut self) {
        let Some((started_ms, ends)) = self.source_check.as_mut().filter(|it| it.0 <= self.now_ms)
        else {
            return;
        };
        let mut source_check = SourceCheck { limit_ms: i64::MAX, ..SourceCheck::default() };
        if let Some((writer, tasks)) = &self.writer {
            let ends = ends.get_or_insert_with(|| self.raw.iter().map(Vec::len).collect());
            let observe = |(queue, end): (usize, &usize)| Observation {
                kind: Kind::Source { peers: Arc::default() },
                work: tasks.get(queue).map(|it| it.work.clone()).unwrap_or_default(),
                is_done: tasks.get(queue).map_or(0, |it| it.offset) >= *end,
            };
            let observed: Vec<_> = ends.iter().enumerate().map(observe).collect();
            if observed.iter().any(|it| !it.is_done) && self.now_ms < *started_ms + 2000 {
                return;
            }
            let progress = WriterProgress { tasks: observed, is_upstream_done: None };
            source_check.limit_ms = limit_of(&self.reader, writer, &progress, self.now_ms);
            source_check.ends = self.source.iter().map(|queue| queue.len() as i64).collect();
        }
        source_check.queues = (0..self.source.len()).map(name).collect();
        self.keyed.counted(Arc::new(source_check));
        self.source_check = None;
    }

    /// Returns the number of dead letters.
    fn run_keyed(&mut self) -> usize {
        let mut outputs = Vec::new();
        let count = self.random.random_range(0..12).min(self.shuffle.len());
        for (records, sender) in self.shuffle.drain(..count) {
            for record in records {
                let Output::Shuffle { key, time_ms, payload } = &record else {
                    outputs.push(record);
                    continue;
                };
                let input = Input::Shuffle { key, time_ms: *time_ms, payload };
                self.stage.process(input, &NoServices, &mut outputs).now_or_never().unwrap();
            }
            self.keyed.senders.report(sender, Some(0), self.now_ms);
        }
        self.keyed.update_target();
        while self
            .stage
            .advance(self.keyed.target_ms, &NoServices, &mut outputs)
            .now_or_never()
            .unwrap()
        {}
        let deadline_ms = self.stage.state().unwrap().next_deadline();
        let mut outcome = Outcome::default();
        self.keyed.request(deadline_ms, true, self.now_ms, &mut outcome);
        if outcome.source_check.is_some() {
            self.source_check = Some((self.now_ms + 200, None));
        }
        if outcome.probe.is_some() {
            let at_ms = self.now_ms + self.skew_ms;
            let end = |(queue, messages): (usize, &Queue)| QueueEnd {
                queue: name(queue),
                offset: messages.len() as i64,
                at_ms,
            };
            self.keyed.probed(&self.source.iter().enumerate().map(end).collect::<Vec<_>>());
        }
        outputs.retain(|output| {
            let Output::Target { event, .. } = output else { return true };
            let result: Value = serde_json::from_slice(event.data.as_deref().unwrap()).unwrap();
            let window = flow::parse_time(result["start"].as_str().unwrap()).unwrap() / WINDOW_MS;
            *self.missing.entry(window).or_default() -= result["events"].as_i64().unwrap();
            false
        });
        outputs.len()
    }
}

/// Returns the numbers of dead letters, and of windows with a wrong result or none.
fn simulate(seed: u64, stage_number: usize) -> (usize, usize) {
    let mut world = World::new(seed, stage_number);
    let mut dead = 0;
    while world.now_ms < START_MS + 1_200_000 {
        world.now_ms += if world.now_ms < START_MS + 2 * TRAFFIC_MS { 50 } else { 1000 };
        if world.now_ms < START_MS + TRAFFIC_MS {
            world.produce();
        }
        world.discover();
        world.run_writer();
        world.run_sources();
        world.run_source_check();
        dead += world.run_keyed();
    }
    (dead, world.missing.values().filter(|count| **count != 0).count())
}

#[test]
fn no_punctual_event_is_late_and_every_window_closes() {
    let first: u64 = std::env::var("FERROMQ_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + 40 {
        assert_eq!(simulate(seed, 1), (0, 0), "FERROMQ_SEED={seed}");
    }
}

#[test]
fn without_the_source_check_events_are_late() {
    assert!((0..10).any(|seed| simulate(seed, 2).0 > 0));
}
