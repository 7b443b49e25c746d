//! Runs a flow in memory, as if each stage were one task. Its input is one queue, or one for each topic if a join selects by `topic`.

use events::event::Event;

use crate::budget::size_of_event;
use crate::error::Failure;
use crate::output::{Dead, Input, Output, Outputs};
use crate::plan::Plan;
use crate::services::Services;
use crate::stage::Stage;
use crate::topic_mark;
use crate::trace::Trace;

/// The watermark after the last input, which closes all windows and fires all timers.
const END_OF_TIME_MS: i64 = i64::MAX / 2;
/// The size of the events for targets and the dead letters that an evaluation keeps.
const RESULT_BYTES_MAX: usize = 16 << 20;
/// The number of times that stages may ask to be advanced again. A timer that sets itself again never ends.
const ROUNDS_MAX: usize = 200;

/// The result of running a flow on some events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evaluation {
    /// The output of each step.
    pub steps: Vec<StepOutput>,
    /// The events for each target, in the order of [`Plan::targets`].
    pub targets: Vec<Vec<Event>>,
    pub dead: Vec<Dead>,
    /// Whether events are missing, because the evaluation reached a limit on its size or on repeating timers.
    pub truncated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepOutput {
    pub kind: &'static str,
    pub events: Vec<Event>,
}

/// Runs a flow on events with their store times. At the end, all windows close and all timers fire.
pub async fn evaluate(
    plan: &Plan,
    inputs: Vec<(Event, i64)>,
    services: &impl Services,
) -> Result<Evaluation, Failure> {
    let mut evaluator = Evaluator::new(plan)?;
    let names = if plan.has_side_topics() { &plan.source().names[..] } else { &[] };
    let mut watermarks = vec![i64::MIN; names.len().max(1)];
    for (offset, (mut event, stored_ms)) in (0..).zip(inputs) {
        plan.mark_sample(&mut event);
        let topic = topic_mark::get(&event);
        let queue = names.iter().position(|name| Some(name.as_str()) == topic).unwrap_or(0);
        let lateness_ms = plan.lateness_ms(topic);

        let input = Input::Event {
            event,
            stored_ms,
            first_step: 0,
            late_before_ms: watermarks[queue],
            queue: queue as u32,
            offset,
        };
        let mut outputs = Outputs::new();
        if let Some(time_ms) = evaluator.stages[0].process(input, services, &mut outputs).await {
            watermarks[queue] = watermarks[queue].max(time_ms.saturating_sub(lateness_ms));
        }

        let watermark_ms = watermarks.iter().copied().min().unwrap_or(i64::MIN);
        evaluator.propagate(outputs, watermark_ms, services).await;
        if evaluator.bytes > RESULT_BYTES_MAX {
            return Ok(evaluator.finish());
        }
    }
    evaluator.propagate(Outputs::new(), END_OF_TIME_MS, services).await;
    Ok(evaluator.finish())
}

struct Evaluator {
    stages: Vec<Stage>,
    result: Evaluation,
    /// The size of all outputs so far.
    bytes: usize,
    rounds: usize,
}

impl Evaluator {
    fn new(plan: &Plan) -> Result<Self, Failure> {
        let mut stages = Vec::new();
        for number in 0..plan.stages() {
            let mut stage = plan.stage(number)?;
            stage.trace = Some(Trace::default());
            stages.push(stage);
        }
        let steps =
            plan.step_kinds().into_iter().map(|kind| StepOutput { kind, events: Vec::new() });
        let targets = vec![Vec::new(); plan.targets().len()];
        let result =
            Evaluation { steps: steps.collect(), targets, dead: Vec::new(), truncated: false };
        Ok(Self { stages, result, bytes: 0, rounds: 0 })
    }

    /// Passes the outputs of stage 0, and then the watermark, through each later stage.
    async fn propagate(&mut self, outputs: Outputs, watermark_ms: i64, services: &impl Services) {
        let mut records = Vec::new();
        self.collect(outputs, &mut records);
        for number in 1..self.stages.len() {
            for (key, time_ms, payload) in std::mem::take(&mut records) {
                let input = Input::Shuffle { key: &key, time_ms, payload: &payload };
                let mut outputs = Outputs::new();
                self.stages[number].process(input, services, &mut outputs).await;
                self.collect(outputs, &mut records);
            }
            loop {
                let mut outputs = Outputs::new();
                let has_more =
                    self.stages[number].advance(watermark_ms, services, &mut outputs).await;
                self.collect(outputs, &mut records);
                if !has_more {
                    break;
                }
                self.rounds += 1;
                if self.rounds > ROUNDS_MAX || self.bytes > RESULT_BYTES_MAX {
                    self.result.truncated = true;
                    break;
                }
            }
        }
    }

    fn collect(&mut self, outputs: Outputs, records: &mut Vec<(Vec<u8>, i64, Vec<u8>)>) {
        for output in outputs {
            self.bytes += match &output {
                Output::Target { event, .. } | Output::Deletion { event, .. } => {
                    size_of_event(event)
                }
                Output::Shuffle { key, payload, .. } => key.len() + payload.len(),
                Output::Dead(dead) => size_of_event(&dead.event),
            };
            match output {
                _ if self.bytes > RESULT_BYTES_MAX => self.result.truncated = true,
                Output::Target { index, event } | Output::Deletion { index, event } => {
                    self.result.targets[index].push(event)
                }
                Output::Shuffle { key, time_ms, payload } => records.push((key, time_ms, payload)),
                Output::Dead(dead) => self.result.dead.push(*dead),
            }
        }
    }

    fn finish(mut self) -> Evaluation {
        for trace in self.stages.into_iter().filter_map(|stage| stage.trace) {
            self.result.truncated |= trace.is_truncated();
            for (index, event) in trace.arrivals.into_iter().filter(|(index, _)| *index > 0) {
                self.result.steps[index - 1].events.push(event);
            }
        }
        self.result
    }
}
