//! Runs the `tests` of a flow without a server, and describes each difference from the expected result.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use events::event::{DataForm, Event};
use json::node::{Node, Value};
use json::number::LongDecimal;
use protocol::kafka::kafka_name;
use protocol::naming::Name;
use registry::KeyFormat;

use crate::evaluator::{Evaluation, evaluate};
use crate::output::Dead;
use crate::path::View;
use crate::plan::Plan;
use crate::services::{Request, Response, Services};
use crate::test_case::{Expected, ExpectedDead, TestCase, body};
use crate::{time, topic_mark};

/// The store time of the first input, unless it has the attribute `time`: 2026-01-01T00:00:00Z.
const START_MS: i64 = 1_767_225_600_000;
/// The number of characters of a value that a failure quotes.
const QUOTED_CHARS_MAX: usize = 2000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestResult {
    pub name: String,
    pub line: Option<u32>,
    /// The differences from the expected result. The test has passed if there are none.
    pub failures: Vec<String>,
}

pub fn run_tests(plan: &Plan) -> Vec<TestResult> {
    let result = |case: &TestCase| TestResult {
        name: case.name.clone(),
        line: (case.line > 0).then_some(case.line),
        failures: run(plan, case),
    };
    plan.tests().iter().map(result).collect()
}

fn run(plan: &Plan, case: &TestCase) -> Vec<String> {
    let mut events = case.inputs.clone();
    events.iter_mut().for_each(|event| plan.mark_sample(event));

    let first_ms = events.iter().find_map(|event| plan.event_time(event, topic_mark::get(event)));
    let mut stored_ms = first_ms.unwrap_or(START_MS);
    let has_table = plan.has_table();
    let inputs = events.iter().map(|event| {
        let topic = topic_mark::get(event);
        let time_ms = plan.event_time(event, topic);
        stored_ms = event.time.as_deref().and_then(time::parse).or(time_ms).unwrap_or(stored_ms);
        // The store time is unknown, so no event time counts as too far ahead of it. Only a row of a table needs one.
        let has_path = plan.time(plan.clock(&View::new(event), topic)).is_some();
        let is_needed = !has_path || has_table && time_ms.is_none();
        (event.clone(), if is_needed { stored_ms } else { i64::MAX / 2 })
    });
    let mut evaluation = pin!(evaluate(plan, inputs.collect(), case));
    // The services of a test never wait, so the future is pending only when a stage yields.
    loop {
        match evaluation.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(evaluation)) => return compare(plan, case, &evaluation),
            Poll::Ready(Err(failure)) => return vec![failure.to_string()],
            Poll::Pending => {}
        }
    }
}

impl Services for TestCase {
    fn now_ms(&self) -> i64 {
        START_MS
    }

    async fn lookup(
        &self,
        topic: &Name,
        key: &str,
        _: Option<KeyFormat>,
    ) -> Result<Option<Bytes>, String> {
        Ok(self.lookups.get(&(kafka_name(topic.stored()), key.to_owned())).cloned())
    }

    async fn call(&self, request: &Request) -> Result<Response, String> {
        match self.calls.get(&request.url) {
            Some(Some(body)) => Ok(Response { status: 200, body: body.clone() }),
            Some(None) => Ok(Response { status: 404, body: Bytes::new() }),
            None => Err(format!("the test has no response for {} under `call`", request.url)),
        }
    }
}

fn compare(plan: &Plan, case: &TestCase, evaluation: &Evaluation) -> Vec<String> {
    let mut failures = Vec::new();
    if evaluation.truncated {
        failures
            .push("the output is too large for a test, or a timer repeats without end".to_owned());
    }
    match &case.expected {
        Expected::Output(expected) => {
            let output = evaluation.steps.last().map_or(&case.inputs, |step| &step.events);
            compare_events("out", expected, output, &mut failures);
        }
        Expected::Targets(lists) => {
            for ((target, expected), actual) in
                plan.targets().iter().zip(lists).zip(&evaluation.targets)
            {
                compare_events(
                    &format!("out.{}", target.target.name),
                    expected,
                    actual,
                    &mut failures,
                );
            }
        }
    }
    compare_dead(&case.dead, &evaluation.dead, &mut failures);
    failures
}

fn compare_events(list: &str, expected: &[Node], actual: &[Event], failures: &mut Vec<String>) {
    for (index, (expected, event)) in expected.iter().zip(actual).enumerate() {
        let Value::Map(entries) = &expected.value else { continue };
        for (name, wanted) in entries {
            let found = value_of(event, name);
            let is_equal = match &found {
                Some(found) if name == "data" => is_same(wanted, found),
                Some(found) => body(wanted) == body(found),
                None => wanted.value == Value::Null,
            };
            if !is_equal {
                let found =
                    found.map_or_else(|| "nothing".to_owned(), |found| quote(&found.to_json()));
                let wanted = quote(&wanted.to_json());
                failures
                    .push(format!("{list}[{index}].{name}: expected {wanted}, but got {found}"));
            }
        }
    }
    if expected.len() != actual.len() {
        let extra = actual.get(expected.len());
        let extra =
            extra.map(|event| format!("; the first extra event is {}", quote(&event.to_json())));
        let wanted = expected.len();
        let found = actual.len();
        let extra = extra.unwrap_or_default();
        failures.push(format!(
            "{list}: the number of events should be {wanted}, but is {found}{extra}"
        ));
    }
}

fn compare_dead(expected: &[ExpectedDead], actual: &[Dead], failures: &mut Vec<String>) {
    for (index, dead) in actual.iter().enumerate() {
        let is_expected = expected.get(index).is_some_and(|wanted| {
            wanted.step.is_none_or(|step| dead.step == Some(step))
                && dead.reason.contains(&wanted.reason)
        });
        if !is_expected {
            let step = dead.step.map(|step| format!("step {step}, ")).unwrap_or_default();
            let line = dead.line.map(|line| format!(", line {line}")).unwrap_or_default();
            let id = &dead.event.id;
            let kind = dead.kind;
            let reason = &dead.reason;
            failures.push(format!(
                "unexpected dead letter for event {id} ({step}`{kind}`{line}): {reason}"
            ));
        }
    }
    if actual.len() < expected.len() {
        let wanted = expected.len();
        let found = actual.len();
        failures
            .push(format!("dead: the number of dead letters should be {wanted}, but is {found}"));
    }
}

fn value_of(event: &Event, name: &str) -> Option<Node> {
    let text = |text: &str| Node::from(Value::Text(text.to_owned()));
    match (name, event.data_form()) {
        ("data", DataForm::Json(json)) => {
            Some(Node::from_json(json).unwrap_or_else(|_| text(json)))
        }
        ("data", DataForm::Text(data)) => Some(text(data)),
        ("data_base64", _) => Some(text(&BASE64.encode(event.data.as_deref()?))),
        _ => {
            let property = || event.others.iter().find(|(key, _)| key == name).map(|(_, it)| &**it);
            event.attribute(name).or_else(property).map(text)
        }
    }
}

/// Numbers are compared by their exact value, and the order of keys does not matter.
fn is_same(left: &Node, right: &Node) -> bool {
    match (&left.value, &right.value) {
        (Value::Number(a), Value::Number(b)) => {
            a == b || LongDecimal::parse(a).is_some_and(|a| Some(a) == LongDecimal::parse(b))
        }
        (Value::List(a), Value::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        (Value::Map(a), Value::Map(b)) => {
            a.len() == b.len()
                && a.iter().all(|(key, a)| right.get(key).is_some_and(|b| is_same(a, b)))
        }
        (a, b) => a == b,
    }
}

fn quote(json: &str) -> String {
    match json.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &json[..end]),
        None => json.to_owned(),
    }
}
