//! Traces one event: when it was stored, which rules match it, and each attempt to deliver it.

use std::collections::BTreeMap;

use api::{Error, Result};
use bytes::Bytes;
use protocol::properties;
use protocol::record::Record;
use schemars::JsonSchema;
use serde::Serialize;

use crate::bus::Buses;
use crate::bus::decoder::Decoder;
use crate::bus::shown::CloudEvent;
use crate::bus::stored::read_event;
use crate::delivery::history::{self, HistoryEntry, Outcome};
use crate::delivery::stored::StoredDelivery;
use crate::names::RETRY_TOPIC;
use crate::plan::validator::CHECKED;

/// An event with the rules of its bus and its delivery attempts.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventTrace {
    bus: String,
    /// The newest stored event with this id.
    event: CloudEvent,
    /// The same event with JSON in place of its data, if a schema has decoded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<CloudEvent>,
    stored_ms: i64,
    /// The number of stored events with this id.
    copies: usize,
    rules: Vec<RuleVerdict>,
    attempts: Vec<HistoryEntry>,
}

/// The result of matching an event against a rule.
#[derive(Debug, Serialize, JsonSchema)]
struct RuleVerdict {
    rule: String,
    matches: bool,
    reason: String,
    /// The latest state of the delivery, by target name.
    targets: BTreeMap<String, &'static str>,
}

/// Looks up an event by id, with the result of matching it against each rule and all delivery attempts.
pub(crate) async fn event(buses: &Buses, bus: &str, id: &str) -> Result<EventTrace> {
    let topic = buses.configuration.bus(bus)?.topic().to_owned();
    let backend = &buses.backend;
    let (mut stored_ms, mut copies, mut event, mut is_checked) = (i64::MIN, 0, None, false);
    // An event that a schedule generated is not on the bus; it is stored only in the retry topic.
    for topic in [topic.as_str(), RETRY_TOPIC] {
        history::find(backend, topic, id, |record| {
            let delivery = || StoredDelivery::read(record.properties);
            if topic == RETRY_TOPIC
                && (event.is_some() || delivery().is_none_or(|delivery| delivery.bus != bus))
            {
                return;
            }
            let records = Bytes::copy_from_slice(record.body);
            let whole = Record { body: &records, ..record.clone() };
            if let Ok(one) = read_event(topic, &whole, &records)
                && one.id == id
            {
                copies += 1;
                if stored_ms > record.store_timestamp {
                    return;
                }
                stored_ms = record.store_timestamp;
                is_checked =
                    delivery().is_some() || properties::get(record.properties, CHECKED).is_some();
                event = Some(one);
            }
        })
        .await?;
        if event.is_some() {
            break;
        }
    }
    let event = event.ok_or_else(|| {
        Error::not_found(format!("the bus `{bus}` has no event `{id}`; it may have expired"))
    })?;
    let event = Decoder::new(&buses.configuration, bus).attach(event);
    let validator = buses.configuration.validator(bus).filter(|_| !is_checked);
    let refused = validator.and_then(|validator| validator.validate(&mut event.clone()).err());
    let mut attempts = history::of(backend, id).await?;
    attempts.retain(|line| line.bus == bus);
    let rules = buses.configuration.plan().rules(bus);
    let rules: Vec<RuleVerdict> = rules
        .iter()
        .map(|compiled| {
            let (rule, why) = (&compiled.rule.name, compiled.explain(&event));
            let (matches, reason) = match &refused {
                Some(refused) => (false, format!("All rules skip this event: {refused}.")),
                None => (why.matched, why.reason),
            };
            RuleVerdict { rule: rule.clone(), matches, reason, targets: targets(&attempts, rule) }
        })
        .collect();
    Ok(EventTrace {
        bus: bus.to_owned(),
        event: (&event).into(),
        decoded: CloudEvent::decoded(&event),
        stored_ms,
        copies,
        rules,
        attempts,
    })
}

/// The latest delivery state of an event for each target of a rule.
fn targets(attempts: &[HistoryEntry], rule: &str) -> BTreeMap<String, &'static str> {
    let mut last = BTreeMap::new();
    for line in attempts.iter().filter(|line| line.rule == rule) {
        let what = match line.outcome {
            Outcome::Delivered => "delivered",
            Outcome::Failed | Outcome::Postponed => "waits to be tried again",
            Outcome::Dead => "dead",
        };
        last.insert(line.target.clone(), what);
    }
    last
}
