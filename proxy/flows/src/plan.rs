//! A validated flow, with its steps compiled and divided into stages.

use std::ops::Range;
use std::sync::Arc;

use events::event::Event;
use events::review::Review;
use protocol::naming::Name;

use crate::computed_keys::ComputedKeys;
use crate::definition::{DEFINITION_BYTES_MAX, Definition};
use crate::error::DefinitionError;
use crate::field::{Checked, Field};
use crate::operator::{Facts, Retention};
use crate::options::Options;
use crate::outline::Outline;
use crate::path::View;
use crate::services::Encoding;
use crate::sides::{Clock, Sides, TOPIC_SOURCE};
use crate::source::Source;
use crate::steps::{Action, Step};
use crate::target::{self, Target};
use crate::test_case::TestCase;
use crate::time::EventTime;
use crate::topic_mark;
use crate::{review, spelling, warnings};

/// Limit (Flow definitions): Steps in one flow.
pub const STEPS_MAX: usize = 64;
/// Limit (Flow definitions): Stateful steps in one flow.
///
/// Each stateful step needs a shuffle topic and tasks of its own.
const STATEFUL_STEPS_MAX: usize = 8;
const FIELDS: [&str; 14] = [
    "name",
    "description",
    "source",
    "time",
    "steps",
    "targets",
    "partitions",
    "onError",
    "onGap",
    "independentTables",
    "copies",
    "stateBytesMax",
    "backlogBytesMax",
    "tests",
];

/// A compiled flow. Clones share the compiled steps.
#[derive(Debug, Clone)]
pub struct Plan(Arc<Compiled>);

#[derive(Debug)]
struct Compiled {
    name: String,
    source: Source,
    time: Option<EventTime>,
    steps: Vec<Step>,
    outline: Outline,
    /// The indexes of the stateful steps. Each begins a stage.
    stateful: Vec<usize>,
    /// The index of the join whose sides can depend on the source topic of an event.
    topic_join: Option<usize>,
    targets: Vec<Target>,
    options: Options,
    tests: Vec<TestCase>,
    warnings: Vec<String>,
    review: Review,
    computed_keys: ComputedKeys,
}

/// The address that a `call` step uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call<'a> {
    /// The URL as it is written, with its `${…}`.
    pub url: &'a str,
    pub connection: Option<&'a str>,
}

impl Plan {
    /// Checks everything except the types and parameters of targets and outside sources, which belong to the connectors.
    pub fn compile(definition: &Definition) -> Result<Self, DefinitionError> {
        let compiled = compile(definition).map_err(|error| error.in_flow(&definition.name))?;
        Ok(Self(Arc::new(compiled)))
    }

    pub fn name(&self) -> &str {
        &self.0.name
    }

    pub fn source(&self) -> &Source {
        &self.0.source
    }

    pub fn targets(&self) -> &[Target] {
        &self.0.targets
    }

    pub fn options(&self) -> &Options {
        &self.0.options
    }

    /// The number of stages, which is one more than the number of stateful steps.
    pub fn stages(&self) -> usize {
        self.0.stateful.len() + 1
    }

    /// The stage that accepts an event for the step with this index. For a stateful step, that is the stage before it.
    pub fn stage_of(&self, first_step: usize) -> usize {
        self.0.stateful.partition_point(|index| *index < first_step)
    }

    /// A hash for each stateful step. If one changes, the stored state no longer fits the flow.
    pub fn fingerprints(&self) -> Vec<u64> {
        self.steps().iter().filter_map(Step::stateful).map(|step| step.fingerprint()).collect()
    }

    /// Whether the flow can continue with the state of a flow that had these fingerprints.
    pub fn continues(&self, fingerprints: &[u64]) -> bool {
        let mut steps = self.steps().iter().filter_map(Step::stateful).zip(fingerprints);
        fingerprints.len() == self.0.stateful.len() && steps.all(|(step, it)| step.continues(*it))
    }

    /// The settings that are valid, but probably give other results than the user expects.
    pub fn warnings(&self) -> &[String] {
        &self.0.warnings
    }

    /// Tells which attributes the flow reads although its events lack them. [`Self::warnings`] has the other findings.
    pub fn review(&self) -> &Review {
        &self.0.review
    }

    /// The steps whose state grows with the rate of events, each with its number.
    pub fn retentions(&self) -> Vec<(usize, Retention)> {
        self.facts().filter_map(|(step, facts)| Some((step, facts.retention?))).collect()
    }

    /// How far the times in the flow's results can be before its watermark.
    pub fn reach_ms(&self) -> i64 {
        self.facts().map(|(_, facts)| facts.reach_ms).sum()
    }

    /// The time that an event has at `time.path`. `topic` is the name in the source from which it is read.
    pub fn event_time(&self, event: &Event, topic: Option<&str>) -> Option<i64> {
        let view = View::new(event);
        self.time(self.clock(&view, topic))?.read(&view).ok()?
    }

    /// How far the watermark of a queue of this topic stays behind its newest event time.
    pub fn lateness_ms(&self, topic: Option<&str>) -> i64 {
        let sides = self.sides().into_iter().flat_map(Sides::both);
        let own =
            sides.filter(|side| side.topic.as_deref() == topic).filter_map(|side| side.lateness_ms);
        own.max().unwrap_or_else(|| self.options().lateness_ms)
    }

    /// The highest [`Self::lateness_ms`] of any topic.
    pub fn lateness_ms_max(&self) -> i64 {
        let of_topics = self.source().names.iter().map(|name| self.lateness_ms(Some(name)));
        of_topics.max().unwrap_or_else(|| self.options().lateness_ms)
    }

    /// Tells the steps from which of the source's names an input was read. Call it last before an event enters a stage
    /// or an evaluation.
    pub fn mark_topic(&self, event: &mut Event, name: &str) {
        if self.0.topic_join.is_some() {
            topic_mark::add(event, name);
        }
    }

    /// Marks the input of a test or a sample with the topic that its attribute `topic` or its `source` names.
    pub(crate) fn mark_sample(&self, event: &mut Event) {
        if topic_mark::get(event).is_some() {
            return;
        }

        let source = self.source();
        let given = event.attribute("topic").filter(|_| self.has_side_topics()).map(str::to_owned);
        let name = match (&given, &source.names[..]) {
            (Some(written), _) => source.find(written),
            (None, [only]) => Some(only.as_str()),
            (None, _) => event.source.strip_prefix(TOPIC_SOURCE).and_then(|name| source.find(name)),
        };
        let Some(name) = name else { return };

        if given.is_some() {
            event.unset("topic");
        }
        self.mark_topic(event, name);
    }

    /// Whether a join compares message keys as they are stored, so that both sides must serialize them alike.
    pub fn compares_stored_keys(&self) -> bool {
        self.sides().is_some_and(Sides::compares_stored_keys)
    }

    /// The number of the first step whose results are wrong if the source lacks a replaced value.
    pub fn step_that_needs_history(&self) -> Option<usize> {
        let index = self.0.stateful.iter().find(|index| self.steps()[**index].kind != "dedupe");
        index.map(|index| index + 1)
    }

    pub(crate) fn computed_keys(&self) -> &ComputedKeys {
        &self.0.computed_keys
    }

    /// Whether the flow can drop a value of its source, so that a copy or the table of a join keeps a replaced one.
    pub fn may_drop_values(&self) -> bool {
        match self.0.stateful.first() {
            Some(index) => {
                self.steps()[*index].stateful().is_some_and(|step| step.facts().has_table)
            }
            None => !self.steps().is_empty() || self.targets().iter().any(|it| it.conditional),
        }
    }

    /// The number and the kind of the first step that needs the whole rows of a database's changes.
    pub fn step_with_changes(&self) -> Option<(usize, &'static str)> {
        let (number, _) = self.facts().find(|(_, facts)| facts.has_changes)?;
        Some((number, self.steps()[number - 1].kind))
    }

    pub(crate) fn has_side_topics(&self) -> bool {
        self.sides().is_some_and(Sides::has_topics)
    }

    /// Whether the stateful step at this index must pass the topic of each event on to a later join.
    pub(crate) fn carries_topic(&self, index: usize) -> bool {
        self.0.topic_join.is_some_and(|join| index < join) && self.has_side_topics()
    }

    fn sides(&self) -> Option<&Sides> {
        self.steps()[self.0.topic_join?].stateful()?.sides()
    }

    pub(crate) fn has_table(&self) -> bool {
        self.facts().any(|(_, facts)| facts.has_table)
    }

    fn facts(&self) -> impl Iterator<Item = (usize, Facts)> {
        (1..).zip(self.steps()).filter_map(|(number, it)| Some((number, it.stateful()?.facts())))
    }

    /// The kind of each step, such as `filter`.
    pub fn step_kinds(&self) -> Vec<&'static str> {
        self.steps().iter().map(|step| step.kind).collect()
    }

    pub fn outline(&self) -> &Outline {
        &self.0.outline
    }

    /// Whether any step runs JavaScript.
    pub fn uses_functions(&self) -> bool {
        self.steps().iter().any(|step| match &step.action {
            Action::Js(_) => true,
            Action::Stateful(step) => step.facts().uses_functions,
            _ => false,
        })
    }

    pub fn lookup_topics(&self) -> Vec<&Name> {
        let topics = self.steps().iter().filter_map(|step| match &step.action {
            Action::Lookup(lookup) => Some(&lookup.topic),
            _ => None,
        });
        topics.collect()
    }

    /// The topics of this cluster that the source, the lookups and the targets name.
    pub fn local_topics(&self) -> Vec<Name> {
        let source = self.source();
        let read = source.spellings.iter().filter(|_| spelling::is_local(source));
        let read = read.filter_map(|written| Name::topic(written).ok());

        let targets = self.targets().iter().map(|target| &target.target);
        let local = targets.filter(|target| !target.config.contains_key("nameserver"));
        let written = local.filter_map(events::rule::Target::topic);
        read.chain(self.lookup_topics().into_iter().cloned()).chain(written).collect()
    }

    pub fn encodings(&self) -> impl Iterator<Item = &Encoding> {
        self.steps().iter().filter_map(|step| match &step.action {
            Action::Encode(encoding) => Some(encoding),
            _ => None,
        })
    }

    /// Whether any step or target can read the fields of the data.
    pub fn reads_data(&self) -> bool {
        !self.steps().is_empty()
            || self
                .targets()
                .iter()
                .any(|it| it.conditional || it.edits.is_some() || it.reads_data())
    }

    pub fn calls(&self) -> Vec<Call<'_>> {
        let calls = self.steps().iter().filter_map(|step| match &step.action {
            Action::Call(call) => {
                Some(Call { url: &call.url, connection: call.connection.as_deref() })
            }
            _ => None,
        });
        calls.collect()
    }

    pub(crate) fn steps(&self) -> &[Step] {
        &self.0.steps
    }

    pub(crate) fn clock(&self, view: &View<'_>, topic: Option<&str>) -> Clock {
        self.sides().map_or(Clock::Flow, |sides| sides.clock(view, topic))
    }

    /// Returns `None` for the store time.
    pub(crate) fn time(&self, clock: Clock) -> Option<&EventTime> {
        match clock {
            Clock::Flow => self.0.time.as_ref(),
            Clock::Left => self.sides()?.left.time.as_ref(),
            Clock::Right => self.sides()?.right.time.as_ref(),
        }
    }

    pub(crate) fn tests(&self) -> &[TestCase] {
        &self.0.tests
    }

    /// The indexes of the stateless steps of a stage.
    pub(crate) fn stateless_steps(&self, stage: usize) -> Option<Range<usize>> {
        let start = match stage.checked_sub(1) {
            Some(previous) => self.0.stateful.get(previous)? + 1,
            None => 0,
        };
        Some(start..self.0.stateful.get(stage).copied().unwrap_or(self.0.steps.len()))
    }
}

fn compile(definition: &Definition) -> Checked<Compiled> {
    let flow = Field::root(definition.node());
    let json = definition.to_json();
    let bytes = json.len();
    if bytes > DEFINITION_BYTES_MAX {
        let reason = format!("the flow has {bytes} bytes, and the limit is {DEFINITION_BYTES_MAX}");
        return Err(flow.error(reason));
    }
    flow.only(&FIELDS)?;
    flow.optional("description", Field::text)?;
    let mut source = Source::compile(&flow.required("source")?)?;
    spelling::apply_to_source(&mut source, &definition.bus_topics);
    let time = flow.optional("time", EventTime::compile)?.flatten();
    let mut steps = Vec::<Step>::new();
    let mut stateful = Vec::new();
    let mut outline = Outline::default();
    let fields = flow.optional("steps", |steps| steps.items_up_to(STEPS_MAX))?.unwrap_or_default();
    for field in &fields {
        let added = definition.added.iter().filter(|(step, _)| *step == stateful.len());
        let mut step =
            Step::compile(field, &added.map(|(_, name)| &**name).collect::<Vec<_>>(), &source)?;
        spelling::apply_to_step(&mut step, &definition.bus_topics);
        if let (Action::Stateful(step), true) = (&mut step.action, definition.has_literal_keys) {
            step.use_literal_keys();
        }
        let is_total = |step: &Step| step.stateful().is_some_and(|it| it.facts().is_total);
        if step.kind == "window" && steps.iter().any(is_total) {
            return Err(field.error(
                "a window cannot follow a running total, because each result of the total replaces the one before; \
                 aggregate the original events in a second flow",
            ));
        }
        if let Some(sides) = step.stateful().and_then(|step| step.sides()) {
            let earlier: Vec<_> = steps
                .iter()
                .filter(|step| step.stateful().is_some())
                .map(|step| step.kind)
                .collect();
            sides.check_after(&field.required("join")?, &earlier)?;
        }
        if step.stateful().is_some() {
            stateful.push(steps.len());
        }
        if stateful.len() > STATEFUL_STEPS_MAX {
            return Err(
                field.error(format!("a flow can have at most {STATEFUL_STEPS_MAX} stateful steps"))
            );
        }
        outline.push(step.kind, field.node);
        steps.push(step);
    }
    let targets = target::compile_all(&flow.required("targets")?, &source, &definition.bus_topics)?;
    let tests = flow.optional("tests", |tests| TestCase::compile_all(tests, &targets))?;
    let tests = tests.unwrap_or_default();

    let review = review::of(&flow, &tests);
    let mut warnings = warnings::of(&source, &steps, &fields);
    warnings.extend(spelling::warnings(&source, &json));
    warnings.extend_from_slice(review.mistakes());

    // Only `dedupe` passes the events of the source on as they are.
    let first = steps.iter().position(|step| step.stateful().is_some() && step.kind != "dedupe");
    let sides = first.and_then(|index| steps[index].stateful()?.sides());
    let options = Options::compile(&flow, sides.is_some_and(Sides::has_times))?;
    Ok(Compiled {
        topic_join: first.filter(|_| sides.is_some()),
        name: definition.name.clone(),
        warnings,
        review,
        computed_keys: ComputedKeys::of(&flow),
        source,
        time,
        steps,
        outline,
        stateful,
        targets,
        options,
        tests,
    })
}
