//! Watermarks: how far event time has advanced in one queue, and in all inputs of a task.
//!
//! A watermark `w` promises that no later event has a time before `w`. The value `i64::MIN` promises nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

/// The most bytes that a source queue may send ahead of the slowest queue before it waits.
pub const LEAD_BYTES_MAX: u64 = 2 << 20;
const LEAD_BYTES_MIN: u64 = 16 << 10;
/// Small records take about four times their size as state, and a queue can exceed its lead by one commit.
const STATE_PER_LEAD_BYTE: u64 = 8;
/// The history of watermarks has this many points for each period of `idle`.
const POINTS_PER_IDLE: i64 = 16;
const POINTS_MAX: usize = 1024;

/// The progress of one input. It is part of the input's checkpoint, and it is sent to the tasks of the next stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The newest event time minus the lateness.
    pub watermark_ms: i64,
    /// The store time of the last event.
    pub stored_ms: i64,
    /// The last time of the clock at which the queue had no unread message.
    pub drained_ms: i64,
}

impl Default for Progress {
    fn default() -> Self {
        Self::of_stage(i64::MIN)
    }
}

impl Progress {
    /// The progress of a task of a stateful stage. Such an input is never idle.
    pub fn of_stage(watermark_ms: i64) -> Self {
        Self { watermark_ms, stored_ms: i64::MIN, drained_ms: i64::MIN }
    }

    /// Records an event of a source queue. Do not call it for an event whose time is missing or in the future.
    pub fn observe(&mut self, time_ms: i64, stored_ms: i64, lateness_ms: i64) {
        self.watermark_ms = self.watermark_ms.max(time_ms.saturating_sub(lateness_ms));
        self.stored_ms = self.stored_ms.max(stored_ms);
    }

    /// Records that the queue was read to its end. `now_ms` is the time at which that read began.
    pub fn drained(&mut self, now_ms: i64) {
        self.drained_ms = self.drained_ms.max(now_ms);
    }

    /// Whether the queue is read to its end and has been silent for `idle_ms`.
    pub fn is_idle(&self, idle_ms: i64) -> bool {
        self.drained_ms != i64::MIN && self.drained_ms.saturating_sub(self.stored_ms) >= idle_ms
    }
}

/// The watermark of a task: the lowest watermark of its inputs.
///
/// An idle input follows the other inputs at a distance of `idle` in store time. If it were ignored instead, the first
/// queue to report after a pause would make the events of all other queues late. When all inputs are idle, the watermark
/// advances as fast as their `drained_ms`. An input that stops reporting therefore holds the watermark back.
#[derive(Debug, Clone)]
pub struct Watermarks {
    idle_ms: i64,
    inputs: Vec<Progress>,
    ended: BTreeSet<usize>,
    /// The highest watermark of any input, by store time. Keys and values both ascend.
    history: BTreeMap<i64, i64>,
    watermark_ms: i64,
}

impl Watermarks {
    /// Starts from a checkpoint, or from `Progress::default()` for each input and `i64::MIN`.
    pub fn new(idle_ms: i64, inputs: &[Progress], watermark_ms: i64) -> Self {
        let (ended, history) = Default::default();
        let mut new = Self { idle_ms, inputs: Vec::new(), ended, history, watermark_ms };
        for (input, progress) in inputs.iter().enumerate() {
            new.update(input, *progress);
        }
        new
    }

    /// The last progress of each input.
    pub fn inputs(&self) -> &[Progress] {
        &self.inputs
    }

    /// Records the progress of an input, after all events that the input sent before it. A new index adds an input.
    pub fn update(&mut self, input: usize, progress: Progress) {
        if input >= self.inputs.len() {
            self.inputs.resize(input + 1, Progress::default());
        }
        self.inputs[input] = progress;
        let step = (self.idle_ms / POINTS_PER_IDLE).max(1);
        let stored_ms =
            progress.stored_ms.saturating_add(step - progress.stored_ms.rem_euclid(step));
        if progress.watermark_ms <= self.reached_at(stored_ms) {
            return;
        }
        self.history.retain(|at, reached| *at < stored_ms || *reached > progress.watermark_ms);
        self.history.insert(stored_ms, progress.watermark_ms);
        if self.history.len() > POINTS_MAX {
            self.history.pop_first();
        }
    }

    /// Records that an input has sent its last event. At least one other input must remain.
    pub fn end(&mut self, input: usize) {
        self.ended.insert(input);
    }

    /// Computes the watermark, which never decreases. The cost is proportional to the number of inputs.
    pub fn advance(&mut self) -> i64 {
        self.watermark_ms = self.watermark_ms.max(self.of_inputs().min().unwrap_or(i64::MIN));
        self.watermark_ms
    }

    /// The watermark that each input allows.
    pub fn of_inputs(&self) -> impl Iterator<Item = i64> {
        let stored_ms = self.inputs.iter().map(|input| input.stored_ms).max().unwrap_or(i64::MIN);
        let highest = self.inputs.iter().map(|input| input.watermark_ms).max().unwrap_or(i64::MIN);
        let of_input = move |input: &Progress| {
            if !input.is_idle(self.idle_ms) || highest == i64::MIN {
                return input.watermark_ms;
            }
            let silent_until = input.drained_ms.saturating_sub(self.idle_ms);
            if silent_until >= stored_ms {
                return highest.saturating_add(silent_until.saturating_sub(stored_ms));
            }
            input.watermark_ms.max(self.reached_at(silent_until))
        };
        let inputs = self.inputs.iter().enumerate();
        inputs.map(
            move |(index, it)| if self.ended.contains(&index) { i64::MAX } else { of_input(it) },
        )
    }

    fn reached_at(&self, stored_ms: i64) -> i64 {
        self.history.range(..=stored_ms).next_back().map_or(i64::MIN, |(_, reached)| *reached)
    }
}

/// Makes a source queue wait when it is far ahead of the others, because its events stay in the state until they catch up.
///
/// The distance is measured in bytes, so a sparse backlog that spans years is read at full speed.
#[derive(Debug, Clone)]
pub struct Lead {
    /// The queue's watermark after each commit, and the bytes of that commit.
    commits: VecDeque<(i64, u64)>,
    bytes: u64,
    pub bytes_max: u64,
}

impl Lead {
    /// The lead of one of `queues`, which together must fit into `state_bytes_max`.
    pub fn new(state_bytes_max: u64, queues: usize) -> Self {
        let share = state_bytes_max / STATE_PER_LEAD_BYTE / queues.max(1) as u64;
        let bytes_max = share.clamp(LEAD_BYTES_MIN, LEAD_BYTES_MAX);
        Self { commits: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Records a commit that sent `bytes` to the shuffle and left the queue at `watermark_ms`.
    pub fn sent(&mut self, watermark_ms: i64, bytes: u64) {
        self.bytes += bytes;
        let is_full = self.commits.len() >= POINTS_MAX;
        match self.commits.back_mut() {
            Some(last) if is_full || last.0 == watermark_ms => {
                *last = (watermark_ms, last.1 + bytes)
            }
            _ => self.commits.push_back((watermark_ms, bytes)),
        }
    }

    /// Whether the queue must wait, given the lowest watermark of the queues that are not idle. The slowest queue never waits.
    pub fn must_wait(&mut self, slowest_ms: i64) -> bool {
        while let Some(&(_, bytes)) = self.commits.front().filter(|commit| commit.0 <= slowest_ms) {
            self.commits.pop_front();
            self.bytes -= bytes;
        }
        self.bytes > self.bytes_max
    }
}

#[cfg(test)]
mod tests;
