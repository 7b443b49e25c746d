//! Merges the history of a message in groups, rules and flows into one timeline.

use std::sync::Arc;

use admin::locate::{Located, PATIENCE};
use admin::trace::{self as groups, GroupTrace};
use api::{Call, Caller, GET, Json, Kind, READ, Result, SUBSCRIBE};
use api_types::dead_letters::{ConsumerKind, ConsumerName};
use bytes::Bytes;
use flow_api::{FlowTrace, Flows};
use futures_util::future::join_all;
use protocol::body::{HeldState, RecordedDelivery};
use protocol::properties::name::RETRY_TOPIC;
use protocol::record::Record;
use rules::{AttemptOutcome, RuleTrace};
use tokio::time::timeout;

use crate::messages::state::State;
use crate::messages::types::trace::{
    MessageTrace, StepKind, TraceConsumer, TraceDelivery, TraceState, TraceStep,
};
use crate::messages::view::View;

const TOO_SLOW: &str = "the brokers did not answer in time";

pub(crate) async fn trace(state: Arc<State>, call: Call) -> Result<Json<MessageTrace>> {
    let admin = state.context.admin()?;
    let caller = &call.caller;
    let requested = state.message(&call).await?;
    let mut trace = MessageTrace {
        message: View::PREVIEW.of_located(&requested),
        consumers: Vec::new(),
        timeline: Vec::new(),
        warnings: Vec::new(),
    };
    let located = original(admin, caller, &requested).await.unwrap_or(requested);
    let is_held = trace.message.held.is_some();
    trace.add_own_steps(&located, is_held);
    if is_held {
        return Ok(Json(trace));
    }
    let flows = state.flows.as_ref().map(|flows| flows.names()).unwrap_or_default();
    // Rules and flows read through groups of their own, which would show them a second time.
    let is_wanted = |group: &str| {
        let is_internal =
            protocol::internal::is_group(group) || flows.iter().any(|(_, own)| own == group);
        !is_internal && caller.may(Kind::Group, group, READ)
    };
    let properties = located.message.encoded_properties();
    let body = Bytes::from(located.message.body.clone());
    let record = Record { body: &body, ..located.message.record(&properties) };
    let stored = Stored { broker: &located.broker.name, record: &record, body: &body, caller };
    let (of_groups, of_rules, of_flows) = tokio::join!(
        Box::pin(admin.trace_groups(&located, &is_wanted)),
        stored.in_rules(&state),
        stored.in_flows(state.flows.as_deref(), &flows),
    );
    match of_groups {
        Ok(found) => {
            trace.warnings.extend(found.warnings);
            found.value.into_iter().for_each(|group| trace.add_group(group));
        }
        Err(error) => trace.warnings.push(format!("cannot read the consumer groups: {error}")),
    }
    for (bus, rules) in of_rules {
        let rules = rules
            .map_err(|why| trace.warnings.push(format!("cannot read the rules of `{bus}`: {why}")));
        let is_visible =
            |it: &RuleTrace| caller.may(Kind::Rule, &format!("{bus}/{}", it.rule), GET);
        rules.into_iter().flatten().filter(is_visible).for_each(|rule| trace.add_rule(rule));
    }
    for (name, found) in of_flows {
        match found {
            Ok(found) => found.into_iter().for_each(|it| trace.add_flow(name, it, caller)),
            Err(why) => trace.warnings.push(format!("cannot read the flow `{name}`: {why}")),
        }
    }
    // The first step keeps its place, because the producer's clock may be ahead.
    trace.timeline[1..].sort_by_key(|step| step.at_ms);
    Ok(Json(trace))
}

/// The message that a retry or a dead letter was copied from, if it still exists and the caller may read it.
async fn original(admin: &admin::Admin, caller: &Caller, copy: &Located) -> Option<Located> {
    let topic = groups::owner(&copy.message.topic).and_then(|_| copy.message.property(RETRY_TOPIC));
    let topic = topic.filter(|topic| caller.may(Kind::Topic, topic, READ))?;
    let found = admin.locate_message(topic, copy.message.unique_id()?).await.ok();
    found.filter(|it| it.message.topic == topic)
}

/// A message as rules and flows read it.
struct Stored<'a> {
    broker: &'a str,
    record: &'a Record<'a>,
    body: &'a Bytes,
    caller: &'a Caller,
}

impl Stored<'_> {
    async fn in_rules(&self, state: &State) -> Vec<(String, Result<Vec<RuleTrace>, String>)> {
        let (Some(definitions), Some((bridge, _))) = (state.definitions(), &state.bridge) else {
            return Vec::new();
        };
        let mut traces = Vec::new();
        for bus in definitions.buses() {
            if bus.topic() == self.record.topic && self.caller.may(Kind::Bus, &bus.name, READ) {
                let bus = bus.name;
                let rules = Box::pin(bridge.trace_rules(&bus, self.broker, self.record, self.body));
                let rules =
                    timeout(PATIENCE, rules).await.unwrap_or_else(|_| Err(TOO_SLOW.to_owned()));
                traces.push((bus, rules));
            }
        }
        traces
    }

    async fn in_flows<'n>(
        &self,
        flows: Option<&Flows>,
        names: &'n [(String, String)],
    ) -> Vec<(&'n str, Result<Option<FlowTrace>, String>)> {
        let (Some(flows), mut traces) = (flows, Vec::new()) else { return Vec::new() };
        for (name, _) in names {
            if self.caller.may(Kind::Flow, name, READ) {
                traces.push(Box::pin(async move {
                    let found =
                        timeout(PATIENCE, flows.trace(name, self.broker, self.record, self.body))
                            .await;
                    let found = found.map_err(|_| TOO_SLOW.to_owned());
                    (name.as_str(), found.and_then(|it| it.map_err(|error| error.to_string())))
                }));
            }
        }
        join_all(traces).await
    }
}

fn step(at_ms: i64, kind: StepKind, consumer: Option<&ConsumerName>) -> TraceStep {
    let consumer = consumer.cloned();
    TraceStep {
        at_ms,
        kind,
        consumer,
        attempt: None,
        took_ms: None,
        status: None,
        detail: None,
        delivery: None,
    }
}

fn entry(consumer: ConsumerName, state: TraceState) -> TraceConsumer {
    TraceConsumer {
        consumer,
        state,
        attempts: None,
        ahead: None,
        next_attempt_ms: None,
        detail: None,
    }
}

impl MessageTrace {
    fn add_own_steps(&mut self, Located { broker, message }: &Located, is_held: bool) {
        let detail = Some(message.born_host.to_string());
        self.timeline
            .push(TraceStep { detail, ..step(message.born_timestamp, StepKind::Sent, None) });
        if groups::owner(&message.topic).is_some() {
            return;
        }
        let is_cancelled = message.held.as_ref().is_some_and(|it| it.state == HeldState::Cancelled);
        let due_ms = groups::due_ms(message).filter(|_| !is_cancelled);
        self.timeline.extend(due_ms.map(|at_ms| step(at_ms, StepKind::Due, None)));
        if !is_held {
            let detail = Some(admin::locate::Position::of(&broker.name, message).to_string());
            self.timeline.push(TraceStep {
                detail,
                ..step(message.store_timestamp, StepKind::Stored, None)
            });
        }
    }

    fn add_group(
        &mut self,
        GroupTrace { group, state, detail, ahead, next_attempt_ms, mut steps, deliveries }: GroupTrace,
    ) {
        let name = ConsumerName::new(ConsumerKind::Group, group);
        let mut attempts = None;
        steps.retain(|step| step.kind != groups::StepKind::Received || deliveries.is_empty());
        for RecordedDelivery { client, user, at_ms, attempt, outcome, outcome_ms, .. } in deliveries
        {
            attempts = attempts.max(Some(attempt.into()));
            self.timeline.push(TraceStep {
                attempt: Some(attempt.into()),
                took_ms: outcome_ms.map(|outcome_ms| outcome_ms - at_ms),
                delivery: Some(TraceDelivery { client, user, outcome: outcome.into() }),
                ..step(at_ms, StepKind::Received, Some(&name))
            });
        }
        for groups::Step { at_ms, kind, attempt } in steps {
            let attempt = attempt.map(i64::from);
            let kind = match kind {
                groups::StepKind::Received => StepKind::Received,
                groups::StepKind::Failed => StepKind::Failed,
                groups::StepKind::Retried => StepKind::Retried,
                groups::StepKind::Dead => StepKind::Dead,
                groups::StepKind::Redriven => StepKind::Redriven,
            };
            attempts = attempt.or(attempts);
            self.timeline.push(TraceStep { attempt, ..step(at_ms, kind, Some(&name)) });
        }
        let state = match state {
            groups::State::Waiting => TraceState::Waiting,
            groups::State::InFlight => TraceState::InFlight,
            groups::State::Consumed => TraceState::Consumed,
            groups::State::Passed => TraceState::Passed,
            groups::State::Filtered => TraceState::Filtered,
            groups::State::Retrying => TraceState::Retrying,
            groups::State::Dead => TraceState::Dead,
            groups::State::Purged => TraceState::Purged,
            groups::State::Broadcast => TraceState::Broadcast,
            groups::State::Unknown => TraceState::Unknown,
        };
        self.consumers.push(TraceConsumer {
            attempts,
            ahead,
            next_attempt_ms,
            detail,
            ..entry(name, state)
        });
    }

    fn add_rule(
        &mut self,
        RuleTrace { bus, rule, target, mismatch, is_read, attempts }: RuleTrace,
    ) {
        let name =
            ConsumerName { bus: Some(bus), target, ..ConsumerName::new(ConsumerKind::Rule, rule) };
        let state = match (&mismatch, is_read) {
            (Some(_), _) => TraceState::Filtered,
            (None, true) => TraceState::Passed,
            (None, false) => TraceState::Waiting,
        };
        let mut entry = TraceConsumer { detail: mismatch, ..entry(name, state) };
        for attempt in attempts {
            let kind;
            (kind, entry.state) = match attempt.outcome {
                AttemptOutcome::Delivered => (StepKind::Delivered, TraceState::Consumed),
                AttemptOutcome::Failed => (StepKind::Failed, TraceState::Retrying),
                AttemptOutcome::Postponed => (StepKind::Postponed, TraceState::Retrying),
                AttemptOutcome::Dead => (StepKind::Dead, TraceState::Dead),
            };
            (entry.attempts, entry.detail) = (Some(attempt.number.into()), attempt.error.clone());
            self.timeline.push(TraceStep {
                attempt: entry.attempts,
                took_ms: Some(attempt.took_ms),
                status: attempt.status,
                detail: attempt.error,
                ..step(attempt.at_ms, kind, Some(&entry.consumer))
            });
        }
        self.consumers.push(entry);
    }

    fn add_flow(&mut self, flow: &str, found: FlowTrace, caller: &Caller) {
        let name = ConsumerName::new(ConsumerKind::Flow, flow.to_owned());
        let entry = match found {
            FlowTrace::Filtered => entry(name, TraceState::Filtered),
            FlowTrace::Waiting(ahead) => {
                TraceConsumer { ahead, ..entry(name, TraceState::Waiting) }
            }
            FlowTrace::Processed => entry(name, TraceState::Consumed),
            FlowTrace::Read => entry(name, TraceState::Passed),
            FlowTrace::Dead(letter) => {
                // An error can quote the data of the flow, which only this permission covers.
                let detail =
                    caller.may(Kind::Flow, flow, SUBSCRIBE).then_some(letter.failure.reason);
                let dead = step(letter.stored_ms, StepKind::Dead, Some(&name));
                self.timeline.push(TraceStep { detail: detail.clone(), ..dead });
                TraceConsumer { detail, ..entry(name, TraceState::Dead) }
            }
        };
        self.consumers.push(entry);
    }
}
