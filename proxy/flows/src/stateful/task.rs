//! Presents a task of the crate `flow-state` as the operator of a stage.

use std::sync::Arc;

use events::event::{Event, SourceRecord};
use flow_state::payload::{self, Sample};
use flow_state::{Error, Output, Stamp};
use protocol::kafka::BINARY_KEY_PREFIX;
use protocol::kafka::records::key_bytes;

use super::inputs::Inputs;
use crate::error::Failure;
use crate::operator::{Emitted, Operator};
use crate::output::Cause;
use crate::steps::enrichment::{Enrichment, Fetched};
use crate::time;

/// The attributes of a dead letter whose original attributes did not travel through the shuffle.
const PARTIAL_SOURCE: &str = "/flows";
const PARTIAL_TYPE: &str = "ferromq.partial";

#[derive(Debug)]
pub(super) struct Task {
    task: flow_state::Task,
    /// The values in the payloads of a window. The payloads of other steps are whole events.
    inputs: Option<Inputs>,
    /// The place of the partner in the results of a join.
    enrichment: Option<Enrichment>,
    /// Whether the step joins two streams, so that a result can have the position of its right event.
    has_pairs: bool,
    /// Empty between two events. It keeps its room, because an output is large.
    outputs: Vec<Output>,
}

impl Task {
    pub(super) fn new(task: flow_state::Task, inputs: Option<Inputs>) -> Self {
        Self { task, inputs, enrichment: None, has_pairs: false, outputs: Vec::new() }
    }

    pub(super) fn of_join(task: flow_state::Task, enrichment: Enrichment, has_pairs: bool) -> Self {
        Self { task, inputs: None, enrichment: Some(enrichment), has_pairs, outputs: Vec::new() }
    }

    fn convert(&self, output: Output) -> Option<Emitted> {
        let (event, stamp, error) = match output {
            Output::Event { mut event, stamp } => {
                if self.inputs.is_some() {
                    restore_binary_key(&mut event);
                }
                return Some(Emitted::Event { event, stamp });
            }
            Output::Joined { event, partner, stamp } => {
                let is_pair = self.has_pairs && partner.is_some();
                let missing = || Fetched::Missing("the event has no partner".to_owned());
                let partner = partner.map_or_else(missing, |data| Fetched::Value(data.into()));
                match self.enrichment.as_ref()?.apply(&event, partner) {
                    Ok(result) => return result.map(|event| Emitted::Event { event, stamp }),
                    Err(failure) => {
                        // A redrive takes the topic from the position, and must not turn the left event into a right one.
                        let queue = if is_pair { Stamp::NO_QUEUE } else { stamp.queue };
                        (event, Stamp { queue, ..stamp }, Error::Invalid(failure.reason))
                    }
                }
            }
            Output::Failed { event, stamp, error } => (event, stamp, error),
            Output::Rejected { key, payload, error } => match self.event_of(&key, &payload) {
                Ok((event, stamp)) => (event, stamp, error),
                Err(_) => (unreadable(payload), Stamp::UNKNOWN, error),
            },
        };
        let cause = match error {
            Error::Late { .. } => Cause::Late,
            Error::PartlyLate { .. } => Cause::PartlyLate,
            Error::UnknownRow => Cause::UnknownRow,
            _ => Cause::Error,
        };
        let line = if let Error::Code { line, .. } = error { line } else { None };
        let failure = Failure { reason: error.to_string(), line };
        Some(Emitted::Failed { event, failure, stamp, cause })
    }

    fn event_of(&self, key: &str, payload: &[u8]) -> Result<(Event, Stamp), Error> {
        let stamp = payload::stamp(payload)?;
        let Some(inputs) = &self.inputs else {
            return Ok((payload::decode_event(payload)?, stamp));
        };
        let sample = Sample::decode(payload)?;
        if let Some(original) = sample.original {
            return Ok((payload::decode_event(original)?, stamp));
        }
        let mut event = Event::new(sample.id, PARTIAL_SOURCE, PARTIAL_TYPE);
        event.time = Some(time::format(stamp.time_ms));
        inputs.restore(key, &sample, &mut event);
        Ok((event, stamp))
    }
}

/// A window sees a binary message key as the text in `$.keys`. The message of its result gets the bytes again.
fn restore_binary_key(result: &mut Event) {
    let text = result.key().filter(|key| key.starts_with(BINARY_KEY_PREFIX.as_bytes()));
    if let Some(bytes) = text.map(|text| key_bytes(&text).into_owned()) {
        result.record = Some(Arc::new(SourceRecord::with_key(Some(bytes.into()))));
    }
}

/// An event that keeps the bytes of a payload that cannot be decoded.
fn unreadable(payload: Vec<u8>) -> Event {
    let id = format!("{:032x}", flow_state::hash(&[&payload]));
    let mut event = Event::new(id, PARTIAL_SOURCE, PARTIAL_TYPE);
    event.datacontenttype = Some("application/octet-stream".to_owned());
    event.data = Some(payload.into());
    event
}

impl Operator for Task {
    fn process(&mut self, key: &[u8], _: i64, payload: &[u8], emitted: &mut Vec<Emitted>) {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.task.process(key, payload, &mut outputs);
        emitted.reserve_exact(outputs.len());
        emitted.extend(outputs.drain(..).filter_map(|output| self.convert(output)));
        self.outputs = outputs;
    }

    fn advance(&mut self, watermark_ms: i64, emitted: &mut Vec<Emitted>) -> bool {
        let mut outputs = Vec::new();
        let has_more = self.task.advance(watermark_ms, &mut outputs);
        emitted.extend(outputs.into_iter().filter_map(|output| self.convert(output)));
        has_more
    }

    fn next_deadline(&self) -> Option<i64> {
        self.task.next_deadline()
    }

    fn changes_bytes(&self) -> usize {
        self.task.changes_bytes()
    }

    fn take_changes(&mut self) -> Vec<u8> {
        self.task.take_changes()
    }

    fn snapshot(&mut self, part_bytes: usize) -> Vec<Vec<u8>> {
        let mut cursor = Vec::new();
        let mut parts = Vec::new();
        loop {
            let (part, has_more) = self.task.snapshot_part(&mut cursor, part_bytes);
            parts.push(part);
            if !has_more {
                return parts;
            }
        }
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), Failure> {
        self.task.restore(record).map_err(Failure::new)
    }

    fn state_bytes(&self) -> usize {
        self.task.state_bytes()
    }

    fn keys(&self, prefix: &str, count: usize) -> Vec<String> {
        self.task.keys(prefix, count)
    }
}
