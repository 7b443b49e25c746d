//! The likely mistakes in the filter of a rule, an archive or a replay, and in the values of a
//! rule's targets.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use events::filter::Language;
use events::review::{Review, Sample};
use protocol::record::Record;
use serde::Serialize;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use worker::topics::Queue;

use crate::bus::Buses;
use crate::bus::past::{Selection, TimeRange};
use crate::bus::stored::read_event;

/// The time that one request may spend on reading events, and the number of the newest events that
/// it reads of a bus.
const SAMPLING_TIME: Duration = Duration::from_secs(2);
const SAMPLED_EVENTS: usize = 100;

/// The fields of Amazon's event format, which the paths of a rule in its dialect read.
const AWS_FIELDS: [&str; 6] =
    ["detail", "detail-type", "version", "account", "region", "replay-name"];

/// Reviews the definitions of one request. It reads the events of each bus at most once.
pub(crate) struct Reviewer<'a> {
    buses: &'a Buses,
    samples: HashMap<String, Sample>,
    deadline: Instant,
}

impl<'a> Reviewer<'a> {
    pub(crate) fn new(buses: &'a Buses) -> Self {
        let deadline = Instant::from_std(remoting::clock::instant() + SAMPLING_TIME);
        Self { buses, samples: HashMap::new(), deadline }
    }

    /// The warnings about a definition on a bus. Each begins with its kind and its name.
    pub(crate) async fn warnings(
        &mut self,
        kind: &str,
        definition: &(impl Serialize + Sync),
    ) -> Vec<String> {
        let definition = serde_json::to_value(definition).unwrap_or_default();
        let [bus, name] = ["bus", "name"].map(|key| definition[key].as_str().unwrap_or_default());

        let warnings = self.of_review(bus, of_json(&definition)).await;
        warnings.iter().map(|warning| format!("{kind} `{name}`: {warning}")).collect()
    }

    pub(crate) async fn of_review(&mut self, bus: &str, review: Review) -> Vec<String> {
        if review.needs_sample() && !self.samples.contains_key(bus) {
            let sample = timeout_at(self.deadline, Box::pin(sample(self.buses, bus))).await;
            self.samples.insert(bus.to_owned(), sample.ok().flatten().unwrap_or_default());
        }

        let empty = Sample::default();
        review.warnings(self.samples.get(bus).unwrap_or(&empty))
    }
}

async fn sample(buses: &Buses, bus: &str) -> Option<Sample> {
    let range = TimeRange { from_ms: 0, until_ms: i64::MAX };
    let selection = Selection { range, limit: SAMPLED_EVENTS, newest_first: true };
    let without_data = |queue: &Queue, record: &Record<'_>, records: &Bytes| {
        let mut event = read_event(&queue.topic, record, records).ok()?;
        event.data = None;
        Some(event)
    };

    let queues = buses.queues(bus).await.ok()?;
    let events = buses.select(&queues, selection, without_data).await.ok()?;
    Some(Sample::from_iter(&events))
}

/// Reviews a rule, an archive, a replay or a test, which write their filters in the same way.
pub(crate) fn of(definition: &impl Serialize) -> Review {
    of_json(&serde_json::to_value(definition).unwrap_or_default())
}

fn of_json(definition: &Value) -> Review {
    let mut review = Review::default();
    let is_aws = definition["dialect"] == "aws";
    if let Some(text) = definition["expr"].as_str() {
        review.condition("expr", text);
    }

    for (key, language) in [
        ("pattern", if is_aws { Language::Aws } else { Language::Pattern }),
        ("cesql", Language::Cesql),
        ("sql", Language::Sql),
        ("tags", Language::Tag),
    ] {
        match &definition[key] {
            Value::Null => {}
            Value::String(text) => review.filter(key, text, language),
            pattern => review.filter(key, &pattern.to_string(), language),
        }
    }

    if is_aws {
        for name in AWS_FIELDS {
            review.provide(name);
        }
    }
    for (index, target) in definition["targets"].as_array().into_iter().flatten().enumerate() {
        of_target(&mut review, &format!("targets[{index}]"), target);
    }
    review
}

fn of_target(review: &mut Review, field: &str, target: &Value) {
    for (index, edit) in target["edits"].as_array().into_iter().flatten().enumerate() {
        let path = edit["path"].as_str().unwrap_or_default();
        of_value(review, &format!("{field}.edits[{index}].value"), &edit["value"]);
        if edit["op"] == "insert" {
            review.provide(path.trim_start_matches("$."));
        }
        review.path(&format!("{field}.edits[{index}].path"), path);
        if let Some(name) = edit["to"].as_str().filter(|_| !path.starts_with("$.data")) {
            review.provide(name);
        }
    }

    for (key, parameter) in target["config"].as_object().into_iter().flatten() {
        let field = format!("{field}.config.{key}");
        if let Some(written) = parameter["written"].as_str() {
            of_value(review, &field, &serde_json::from_str(written).unwrap_or_default());
            continue;
        }

        match (parameter["form"].as_str(), parameter["value"].as_str()) {
            (Some("JSONPATH"), Some(path)) => review.path(&field, path),
            (Some("TEMPLATE"), Some(variables)) => {
                let paths: BTreeMap<String, String> =
                    serde_json::from_str(variables).unwrap_or_default();
                for path in paths.values() {
                    review.path(&field, path);
                }
            }
            (Some(_), _) => {}
            (None, _) => of_value(review, &field, parameter),
        }
    }
}

fn of_value(review: &mut Review, field: &str, value: &Value) {
    match value {
        Value::String(text) => review.value(field, text),
        Value::Array(items) => {
            for item in items {
                of_value(review, field, item);
            }
        }
        Value::Object(members) if value["form"] != "CONSTANT" => {
            for (key, member) in members {
                of_value(review, &format!("{field}.{key}"), member);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_filter_the_edits_and_the_parameters_are_reviewed() {
        let rule = json!({
            "sql": "total > 100",
            "targets": [{
                "edits": [
                    {"op": "mask", "path": "$.card"},
                    {"op": "insert", "path": "$.shard", "value": "1"},
                    {"op": "delete", "path": "$..email"},
                ],
                "config": {
                    "body": "Order {{ data.id }}",
                    "keys": {"form": "JSONPATH", "value": "$.shard"},
                    "tags": {"form": "JSONPATH", "value": "$.status"},
                },
            }],
        });

        let warnings = of(&rule).warnings(&Sample::default());
        let fields: Vec<_> = warnings.iter().filter_map(|text| text.split('`').nth(1)).collect();
        assert_eq!(
            fields,
            ["targets[0].config.body", "sql", "targets[0].edits[0].path", "targets[0].config.tags"]
        );
    }
}
