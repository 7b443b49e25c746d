//! The history of a stored message in the rules of its buses, for the message browser.

mod dead_letters;

use bytes::Bytes;
use events::event::Event;
use protocol::record::Record;
use worker::{Queue, offsets};

pub use self::dead_letters::{DeadLetterIndex, RuleDeadLetter, TargetDeadLetters};
use crate::bridge::Bridge;
use crate::bus::decoder::Decoder;
use crate::delivery::history::{self, HistoryEntry, Outcome};
use crate::names::Reader;
use crate::plan::compiled::CompiledRule;
use crate::plan::validator::CHECKED;

/// The history of a message in one target of a rule, or in a rule that does not match it.
#[derive(Debug, Clone)]
pub struct RuleTrace {
    pub bus: String,
    pub rule: String,
    pub target: Option<String>,
    /// The reason why the rule skips the message.
    pub mismatch: Option<String>,
    /// Whether the target's reader has passed the message. It is looked up only if there are no attempts.
    pub is_read: bool,
    /// The recorded attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

/// One attempt to deliver an event to a target.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub at_ms: i64,
    pub took_ms: i64,
    pub number: u32,
    pub outcome: AttemptOutcome,
    pub status: Option<u16>,
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptOutcome {
    Delivered,
    Failed,
    Postponed,
    Dead,
}

impl From<&HistoryEntry> for Attempt {
    fn from(entry: &HistoryEntry) -> Self {
        Self {
            at_ms: entry.at_ms,
            took_ms: entry.took_ms,
            number: entry.attempt,
            outcome: match entry.outcome {
                Outcome::Delivered => AttemptOutcome::Delivered,
                Outcome::Failed => AttemptOutcome::Failed,
                Outcome::Postponed => AttemptOutcome::Postponed,
                Outcome::Dead => AttemptOutcome::Dead,
            },
            status: entry.status,
            error: Some(entry.error.clone()).filter(|error| !error.is_empty()),
        }
    }
}

impl Bridge {
    /// Traces a message through the rules of `bus`. `record` is stored on `broker` in the bus's topic, and borrows from `body`.
    pub async fn trace_rules(
        &self,
        bus: &str,
        broker: &str,
        record: &Record<'_>,
        body: &Bytes,
    ) -> Result<Vec<RuleTrace>, String> {
        let mut rules = self.configuration.plan().rules(bus);
        rules.retain(|compiled| compiled.rule.sees_events());
        if rules.is_empty() {
            return Ok(Vec::new());
        }
        let backend = &self.buses.backend;
        let event = self.valid_event(bus, record, body);
        let history = match &event {
            Ok(event) => history::of(backend, bus, event).await.map_err(|it| it.to_string())?,
            Err(_) => Vec::new(),
        };
        let topic = record.topic.to_owned();
        let broker = broker.to_owned();
        let queue = Queue { topic, broker, id: record.queue_id };
        let mut traces = Vec::new();
        let mut positions = std::collections::BTreeMap::new();
        for compiled in rules {
            let attempts = history.iter().filter(|it| it.rule == compiled.rule.name);
            // A rule that has delivered the event matched it at that time, even if it was changed later.
            let mismatch = mismatch(&compiled, &event).filter(|_| attempts.clone().count() == 0);
            let bus = bus.to_owned();
            let rule = compiled.rule.name.clone();
            let trace = RuleTrace {
                bus,
                rule,
                target: None,
                mismatch,
                is_read: false,
                attempts: Vec::new(),
            };
            if trace.mismatch.is_some() {
                traces.push(trace);
                continue;
            }
            for target in &compiled.rule.targets {
                let attempts = attempts.clone().filter(|it| it.target == target.name);
                let attempts: Vec<Attempt> = attempts.map(Attempt::from).collect();
                let group = reader(&compiled, &target.name).group();
                if attempts.is_empty() && !positions.contains_key(&group) {
                    let committed = offsets::committed(backend, &group, &queue).await;
                    positions.insert(group.clone(), committed.map_err(|it| it.to_string())?);
                }
                let is_read = positions.get(&group).copied().flatten() > Some(record.queue_offset);
                traces.push(RuleTrace {
                    target: Some(target.name.clone()),
                    is_read,
                    attempts,
                    ..trace.clone()
                });
            }
        }
        Ok(traces)
    }

    /// The event in a message, or the reason why it is invalid.
    fn valid_event(&self, bus: &str, record: &Record<'_>, body: &Bytes) -> Result<Event, String> {
        let event = Decoder::new(&self.configuration, bus).read(record, body)?;
        let is_checked = protocol::properties::contains(record.properties, CHECKED);
        if let Some(validator) = self.configuration.validator(bus).filter(|_| !is_checked) {
            validator.validate(&mut event.clone()).map_err(|error| error.to_string())?;
        }
        Ok(event)
    }
}

fn mismatch(rule: &CompiledRule, event: &Result<Event, String>) -> Option<String> {
    match event {
        // The dead letter of a failed expression belongs to the history.
        Ok(event) if rule.filter.failure(event).is_some() => None,
        Ok(event) => Some(rule.explain(event)).filter(|why| !why.matched).map(|why| why.reason),
        Err(reason) => Some(format!("This event is invalid, and becomes a dead letter: {reason}.")),
    }
}

/// The reader that delivers to a target.
fn reader(rule: &CompiledRule, name: &str) -> Reader {
    let readers = rule.readers();
    let own =
        readers.iter().find(|it| matches!(it, Reader::Target { target, .. } if target == name));
    own.or_else(|| readers.first()).cloned().unwrap_or_else(|| Reader::Bus(rule.rule.bus.clone()))
}
