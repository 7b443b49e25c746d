//! Every kind of step agrees with the plain evaluator, whatever the interleaving of its inputs and its restarts.

use std::collections::{BTreeSet, VecDeque};

use flow_state::Function::{
    Avg, Collect, Count, CountDistinct, Distinct, First, Last, Max, Min, Sum,
};
use flow_state::payload::{self, Sample};
use flow_state::{
    Dedupe, Error, Grid, Join, Output, Progress, Session, Shape, Side, Stamp, State, Task,
    Watermarks, Within,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::common::{self, Debounce, END, origin};
use crate::plain::{self, Input, Kind};

const SEEDS: u64 = 200;
const LATENESS_MS: i64 = 12;

fn random_kind(random: &mut StdRng) -> Kind {
    let emit_ms = random.random_bool(0.3).then(|| random.random_range(1..25));
    let size_ms = random.random_range(1..40);
    match random.random_range(0..12) {
        0 => Kind::Aligned { size_ms, every_ms: size_ms, emit_ms },
        1 | 2 => Kind::Aligned { size_ms, every_ms: random.random_range(1..=size_ms), emit_ms },
        3 => Kind::Dedupe { ttl_ms: size_ms },
        4 => Kind::Debounce { delay_ms: size_ms },
        5 | 6 => {
            Kind::Join(Some(Within { before_ms: random.random_range(0..20), after_ms: size_ms }))
        }
        7 => Kind::Join(None),
        _ => {
            let gap_ms = random.random_bool(0.6).then(|| random.random_range(1..20));
            let has_count = gap_ms.is_none() || random.random_bool(0.3);
            let count = has_count.then(|| random.random_range(1..7));
            let limits =
                Session { gap_ms, size_ms: random.random_bool(0.4).then_some(size_ms), count };
            Kind::Session { limits, until: gap_ms.is_some() && random.random_bool(0.5), emit_ms }
        }
    }
}

/// Queues with many equal times, times before 1970, and more disorder than the lateness allows.
fn random_queues(random: &mut StdRng) -> Vec<VecDeque<Input>> {
    let queue = |queue| {
        let mut progress = Progress::default();
        let mut clock_ms = -50;
        let input = |offset| {
            clock_ms += if random.random_bool(0.05) { 60 } else { random.random_range(0..4) };
            let time_ms = clock_ms - random.random_range(0..LATENESS_MS + 8);
            let stamp = Stamp { time_ms, watermark_ms: progress.watermark_ms, queue, offset };
            progress.observe(time_ms, 0, LATENESS_MS);
            let number = random.random_bool(0.9).then(|| random.random_range(-8..8) * 35);
            let value = random.random_bool(0.9).then_some(number);
            Input { key: random.random_range(0..3), stamp, value, closes: random.random_bool(0.15) }
        };
        (0..30).map(input).collect()
    };
    (0..3).map(queue).collect()
}

fn start(kind: Kind) -> Task {
    let functions = [Count, Sum, Avg, Min, Max, First, Last, Collect, Distinct, CountDistinct];
    let (shape, emit_ms) = match kind {
        Kind::Aligned { size_ms, every_ms, emit_ms } => {
            (Shape::Aligned(Grid::new(size_ms, every_ms, None)), emit_ms)
        }
        Kind::Session { limits, emit_ms, .. } => (Shape::Session(limits), emit_ms),
        Kind::Dedupe { ttl_ms } => return Task::dedupe(origin(), Dedupe { ttl_ms, ordered: true }),
        Kind::Join(within) => return Task::join(origin(), Join { within }),
        Kind::Debounce { delay_ms } => {
            let state = State { ttl_ms: Some(delay_ms), ordered: true };
            return Task::state(origin(), state, Box::new(Debounce { delay_ms }));
        }
    };
    Task::window(origin(), common::rule(shape, emit_ms, common::fields(&functions)), None)
}

fn encode(kind: Kind, input: &Input) -> Vec<u8> {
    let id = input.id();
    let json = input.json();
    let closes = match kind {
        Kind::Aligned { .. } => false,
        Kind::Session { until, .. } => until && input.closes,
        Kind::Join(within) => {
            let right = if input.closes && within.is_none() { Side::Deletion } else { Side::Right };
            let side = if input.is_left() { Side::Left } else { right };
            return side.encode(&common::event(&id, &format!("{id:?}")), &input.stamp, false);
        }
        _ => return payload::encode_event(&common::event(&id, &format!("{id:?}")), &input.stamp),
    };
    Sample { id: &id, closes, values: vec![json.as_deref()], ..Sample::default() }
        .encode(&input.stamp)
}

/// The records that a runner keeps for a task.
#[derive(Default)]
struct Log {
    records: Vec<Vec<u8>>,
    /// The cursor of an unfinished snapshot, and the index of its first part.
    snapshot: Option<(Vec<u8>, usize)>,
}

impl Log {
    /// Saves the changes and sometimes a part of a snapshot. A finished snapshot replaces the earlier records.
    fn commit(&mut self, task: &mut Task, random: &mut StdRng) {
        let estimate = task.changes_bytes();
        let changes = task.take_changes();
        assert!(changes.len() <= estimate);
        self.records.push(changes);
        if self.snapshot.is_none() && random.random_bool(0.1) {
            self.snapshot = Some((Vec::new(), self.records.len()));
        }
        if let Some((mut cursor, first)) = self.snapshot.take() {
            let (part, has_more) = task.snapshot_part(&mut cursor, random.random_range(0..1500));
            self.records.push(part);
            if has_more {
                self.snapshot = Some((cursor, first));
            } else {
                self.records.drain(..first);
            }
        }
    }

    fn restore(&mut self, kind: Kind) -> Task {
        self.snapshot = None;
        let mut task = start(kind);
        self.records.iter().for_each(|record| task.restore(record).unwrap());
        task
    }
}

/// Without `random`, the queues are a backlog that is read one after the other. With it, they are interleaved, the
/// watermark advances between events, and the task is restarted from its log.
fn run(
    kind: Kind,
    mut queues: Vec<VecDeque<Input>>,
    mut random: Option<&mut StdRng>,
) -> Vec<Output> {
    let mut task = start(kind);
    let mut log = Log::default();
    let mut outputs = Vec::new();
    let mut watermarks = Watermarks::new(5000, &vec![Progress::default(); queues.len()], i64::MIN);
    let mut promised_ms = i64::MIN;
    while !queues.is_empty() {
        let index = random.as_mut().map_or(0, |random| random.random_range(0..queues.len()));
        let input = queues[index].pop_front().unwrap();
        queues.retain(|queue| !queue.is_empty());
        task.process(input.key.to_string().as_bytes(), &encode(kind, &input), &mut outputs);
        let Some(random) = random.as_deref_mut() else { continue };
        let mut progress = watermarks.inputs()[input.stamp.queue as usize];
        progress.observe(input.stamp.time_ms, 0, LATENESS_MS);
        watermarks.update(input.stamp.queue as usize, progress);
        if random.random_bool(0.6) {
            let due = common::advance(&mut task, watermarks.advance());
            let is_early = |output: &Output| matches!(output, Output::Event { stamp, .. } | Output::Joined { stamp, .. } if stamp.time_ms < promised_ms);
            assert!(!due.iter().any(is_early), "a result would be late for the next stage");
            promised_ms = watermarks.advance();
            outputs.extend(due);
        }
        if random.random_bool(0.4) {
            log.commit(&mut task, random);
            if random.random_bool(0.15) {
                let before = (task.state_bytes(), task.next_deadline(), task.keys("", 9));
                task = log.restore(kind);
                assert_eq!((task.state_bytes(), task.next_deadline(), task.keys("", 9)), before);
            }
        }
    }
    outputs.extend(common::advance(&mut task, END));
    let stays_open = matches!(kind, Kind::Session { limits, .. } if limits.gap_ms.or(limits.size_ms).is_none())
        || matches!(kind, Kind::Join(None));
    assert!(stays_open || task.state_bytes() == 0, "state is left: {:?}", task.keys("", 9));
    outputs
}

fn describe(output: &Output) -> String {
    match output {
        Output::Event { event, .. } => common::text(event).to_owned(),
        Output::Joined { event, partner, .. } => {
            format!(
                "{} {}",
                common::text(event),
                String::from_utf8_lossy(partner.as_deref().unwrap_or(b"none"))
            )
        }
        Output::Rejected {
            payload, error: Error::Late { .. } | Error::PartlyLate { .. }, ..
        } => {
            let stamp = payload::stamp(payload).unwrap();
            format!("late {}-{}", stamp.queue, stamp.offset)
        }
        other => panic!("unexpected {other:?}"),
    }
}

#[test]
fn a_backlog_and_live_input_both_agree_with_the_plain_evaluator() {
    let first: u64 = std::env::var("FERROMQ_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + SEEDS {
        let random = &mut StdRng::seed_from_u64(seed);
        let kind = random_kind(random);
        let queues = random_queues(random);
        println!("seed {seed}: {kind:?}");
        let mut expected = plain::evaluate(kind, &Vec::from_iter(queues.iter().flatten().cloned()));
        // A late event can repeat the early result of a later sliding window.
        let is_repeated = |one: &mut String, other: &mut String| {
            matches!(kind, Kind::Aligned { .. }) && one == other && one.contains(r#""final":false"#)
        };
        expected.dedup_by(is_repeated);
        let [backlog, live] = [None, Some(random)].map(|random| {
            let outputs = run(kind, queues.clone(), random);
            let mut results: Vec<String> = outputs.iter().map(describe).collect();
            results.sort();
            results.dedup_by(is_repeated);
            assert_eq!(results, expected, "seed {seed}: {kind:?}");
            let event =
                |output| if let Output::Event { event, .. } = output { Some(event) } else { None };
            outputs.into_iter().filter_map(event).collect::<Vec<_>>()
        });
        assert_eq!(backlog, live, "seed {seed}: the ids or the order differ");
        let ids: BTreeSet<&str> = live.iter().map(|event| event.id.as_str()).collect();
        assert_eq!(ids.len(), live.len(), "seed {seed}: two results have the same id");
    }
}
