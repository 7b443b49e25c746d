//! Lists, purges and redrives dead letters. A redrive means that their delivery is tried again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use admin::text::counted;
use api::{Caller, Error, Kind, Result, UPDATE};
use bytes::Bytes;
use events::event::Event;
use events::rule::State;
use protocol::header::pull::PullMessage;
use protocol::level::Level;
use protocol::offsets::Offsets;
use protocol::properties::{self, name};
use protocol::record::Record;
use remoting::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use worker::offsets;
use worker::topics::{self, Queue};

use super::settled;
use crate::bus::Buses;
use crate::bus::decoder::Decoder;
use crate::bus::past::{Selection, queues_of};
use crate::bus::shown::CloudEvent;
use crate::bus::stored::read_event;
use crate::delivery::stored::{STATUS, StoredDelivery, WHY};
use crate::migration;
use crate::names::{GROUP, QUEUES, RETRY_TOPIC, dead_letter_topic};
use crate::plan::replayed;
use backend::{Entry, PullResult};

/// The number of dead letters that one step of a redrive reads.
const BATCH: i32 = 32;

/// An event that could not be delivered to a target.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventDeadLetter {
    rule: String,
    target: String,
    /// The id of the delivery.
    delivery: String,
    attempts: u32,
    /// The error of the last attempt.
    error: Option<String>,
    /// The reason why the delivery was abandoned.
    why: Option<String>,
    /// The HTTP status of the last attempt.
    status: Option<u16>,
    died_ms: i64,
    event: CloudEvent,
    /// The same event with JSON in place of its data, if a schema has decoded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<CloudEvent>,
}

/// The dead letters of a bus, each with the reason why its delivery failed.
pub(crate) async fn list(
    buses: &Buses,
    bus: &str,
    selection: Selection,
) -> Result<Vec<EventDeadLetter>> {
    buses.definitions.bus(bus)?;
    let decoder = Decoder::new(&buses.configuration, bus);
    let pick = |_: &Queue, record: &Record<'_>, records: &Bytes| {
        let delivery = StoredDelivery::read(record.properties)?;
        let text = |name| properties::get_str(record.properties, name);
        let event = decoder.read(record, records).ok()?;
        Some(EventDeadLetter {
            rule: delivery.rule,
            target: delivery.target,
            delivery: delivery.id,
            attempts: delivery.failures,
            error: delivery.error,
            why: text(WHY).map(str::to_owned),
            status: text(STATUS).and_then(|status| status.parse().ok()),
            died_ms: record.store_timestamp,
            event: (&event).into(),
            decoded: CloudEvent::decoded(&event),
        })
    };
    buses.select(&queues_of(&buses.backend, &dead_letter_topic(bus)).await?, selection, pick).await
}

/// A redrive or a purge of the pending dead letters of a bus.
#[derive(Debug, Default)]
pub struct Settlement<'a> {
    pub rule: Option<&'a str>,
    pub target: Option<&'a str>,
    /// The offsets of the selected dead letters. `None` selects all.
    pub only: Option<BTreeMap<Queue, Offsets>>,
    pub to: Redirection,
    pub purges: bool,
    pub dry_run: bool,
}

/// The rule and the target that get redriven events in place of those that failed.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Redirection {
    /// Delivers the events through this rule of the same bus, whatever its filter is. It needs Update on that rule.
    pub to_rule: Option<String>,
    /// Delivers the events to this target. The default is the target with the same name, or else the only target of
    /// `toRule`.
    pub to_target: Option<String>,
}

impl Redirection {
    /// The events bypass the filter of another rule, so only a user who may change that rule can choose it.
    pub fn authorize(&self, caller: &Caller, bus: &str) -> Result<()> {
        let Some(rule) = &self.to_rule else { return Ok(()) };
        caller.require(Kind::Rule, &format!("{bus}/{rule}"), UPDATE)
    }
}

/// The result of a redrive or a purge.
#[derive(Debug, Default)]
pub struct Settled {
    /// The number of redriven or purged dead letters.
    pub count: usize,
    /// The numbers of selected dead letters that stay, by their `RULE/TARGET` and the reason.
    kept: BTreeMap<(String, Obstacle), usize>,
}

/// The reason why a dead letter is not redriven.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoRule(String),
    NoTarget {
        rule: String,
        target: String,
    },
    Disabled(String),
    FilterFails,
    Invalid,
    Unmatched,
    Unreadable,
    /// The text explains the cluster level that the redrive needs.
    Level(String),
}

impl Settled {
    pub fn kept(&self) -> usize {
        self.kept.values().sum()
    }

    /// Explains the dead letters that stay.
    pub fn warnings(&self) -> Vec<String> {
        let explain = |((path, obstacle), count): (&(String, Obstacle), &usize)| {
            let reason = match obstacle {
                Obstacle::NoRule(rule) => format!(
                    "the rule `{rule}` does not exist; choose another with --to-rule (over HTTP: `toRule`)"
                ),
                Obstacle::NoTarget { rule, target } => format!(
                    "the rule `{rule}` has no target `{target}`; choose another with --to-target (over HTTP: `toTarget`)"
                ),
                Obstacle::Disabled(rule) => format!("the rule `{rule}` is disabled; enable it"),
                Obstacle::FilterFails => "the filter still fails; correct it".to_owned(),
                Obstacle::Invalid => "the event still violates its schema; change the schema, or purge".to_owned(),
                Obstacle::Unmatched => {
                    "the filter that had failed does not match now; purge, or name the target with --to-target (over \
                     HTTP: `toTarget`)"
                        .to_owned()
                }
                Obstacle::Unreadable => "the event cannot be read".to_owned(),
                Obstacle::Level(reason) => reason.clone(),
            };
            format!("kept {} of {path}, because {reason}", counted(count, "dead letter"))
        };
        self.kept.iter().map(explain).collect()
    }
}

/// Redrives or purges dead letters. A dry run only counts them.
pub(crate) async fn settle(buses: &Buses, bus: &str, request: &Settlement<'_>) -> Result<Settled> {
    buses.definitions.catch_up().await;
    buses.definitions.bus(bus)?;
    check_redirection(buses, bus, request)?;
    // Read all end offsets first, so that an event that fails again is not redriven twice by this request.
    let mut queues = Vec::new();
    match &request.only {
        Some(only) => queues.extend(only.iter().map(|(queue, it)| (queue.clone(), it.clone()))),
        None => {
            for queue in queues_of(&buses.backend, &dead_letter_topic(bus)).await? {
                let end = offsets::max(&buses.backend, &queue).await?;
                queues.push((queue, std::iter::once(0..end).collect::<Offsets>()));
            }
        }
    }
    let level = buses.backend.level().await?;
    let _turn = if request.dry_run { None } else { buses.redrives.acquire().await.ok() };
    let mut result = Settled::default();
    for (queue, selected) in queues {
        if request.only.is_some() {
            // A copy must not be sent if the broker cannot record it.
            settled::add(&buses.backend, &queue, &selected, true).await?;
        }
        let before = settled::read(&buses.backend, &queue).await?;
        let selected = selected.ranges().flat_map(|it| before.gaps(it)).collect();
        let done = BTreeMap::new();
        let redrive =
            Redrive { buses, request, level, queue, selected, done, held: BTreeSet::new() };
        redrive.run(&mut result).await?;
    }
    Ok(result)
}

/// Refuses a chosen rule or target that does not exist.
fn check_redirection(buses: &Buses, bus: &str, request: &Settlement<'_>) -> Result<()> {
    let Redirection { to_rule, to_target } = &request.to;
    let rule = to_rule.as_deref().or_else(|| request.rule.filter(|_| to_target.is_some()));
    let Some(rule) = rule else { return Ok(()) };
    let compiled = buses.configuration.rule(bus, rule)?;
    match to_target {
        Some(target) if compiled.target(target).is_none() => {
            Err(Error::not_found(format!("the rule `{rule}` has no target `{target}`")))
        }
        _ => Ok(()),
    }
}

/// The part of a request that concerns one queue.
struct Redrive<'a> {
    buses: &'a Buses,
    request: &'a Settlement<'a>,
    level: Level,
    queue: Queue,
    selected: Offsets,
    /// The offset that earlier redrives reached, by the consumer group of each target.
    done: BTreeMap<String, i64>,
    /// The groups whose offset must not advance, because one of their dead letters stays.
    held: BTreeSet<String>,
}

impl Redrive<'_> {
    async fn run(mut self, result: &mut Settled) -> Result<()> {
        let backend = &self.buses.backend;
        let mut next = offsets::min(backend, &self.queue).await?;
        while let Some(first) = self.selected.first_from(next) {
            let Queue { topic, broker, id } = &self.queue;
            let request = PullMessage::everything(GROUP, topic, *id, first, BATCH);
            next = match topics::pull(backend, broker, request, Duration::ZERO).await? {
                PullResult::Found { records, next_offset } => {
                    self.send(&records, result).await?;
                    next_offset
                }
                PullResult::Nothing { next_offset } | PullResult::Moved { next_offset }
                    if next_offset > first =>
                {
                    next_offset
                }
                PullResult::Nothing { .. } | PullResult::Moved { .. } => break,
            };
        }
        Ok(())
    }

    /// Copies the selected records to the retry topic and commits the progress, so that an interrupted request can be
    /// repeated.
    async fn send(&mut self, records: &Bytes, result: &mut Settled) -> Result<()> {
        let backend = &self.buses.backend;
        let mut rest = &records[..];
        let mut messages = Vec::new();
        let mut reached = BTreeMap::new();
        let mut singles = Offsets::default();
        while let Ok((record, bytes)) = Record::decode(rest) {
            rest = &rest[bytes..];
            let Some(delivery) =
                StoredDelivery::read(record.properties).filter(|it| self.selects(it))
            else {
                continue;
            };
            let group = redriven(&delivery);
            if !self.done.contains_key(&group) {
                let done = offsets::committed(backend, &group, &self.queue).await?;
                self.done.insert(group.clone(), done.unwrap_or(0));
            }
            let offset = record.queue_offset;
            if offset < self.done[&group] || !self.selected.contains(offset) {
                continue;
            }

            if !self.request.purges {
                let event = read_event(&self.queue.topic, &record, records);
                let event = event.map_err(|_| Obstacle::Unreadable);
                match event.and_then(|event| self.retry(&delivery, &event)) {
                    Ok(entry) => messages.push((None, entry)),
                    Err(obstacle) => {
                        let path = format!("{}/{}", delivery.rule, delivery.target);
                        *result.kept.entry((path, obstacle)).or_default() += 1;
                        self.held.insert(group);
                        continue;
                    }
                }
            }

            result.count += 1;
            // A consumer offset would also cover the earlier dead letters that stay.
            if self.request.only.is_some() || self.held.contains(&group) {
                singles.insert(offset..offset + 1);
            } else {
                reached.insert(group, offset + 1);
            }
        }
        if self.request.dry_run {
            return Ok(());
        }

        let has_singles = singles.first_from(0).is_some();
        if has_singles && self.request.only.is_none() {
            // A copy must not be sent if the broker cannot record it.
            settled::add(backend, &self.queue, &singles, true).await?;
        }
        if !messages.is_empty() {
            let route = topics::ensure(backend, RETRY_TOPIC, QUEUES).await?;
            for outcome in topics::store(backend, RETRY_TOPIC, &route, messages).await {
                outcome?;
            }
        }
        if has_singles {
            settled::add(backend, &self.queue, &singles, false).await?;
        }
        for (group, position) in reached {
            offsets::commit(backend, &group, &self.queue, position).await?;
        }
        Ok(())
    }

    /// The retry that hands a dead letter back to its target. If the target is removed afterwards, the retry becomes
    /// a dead letter again.
    fn retry(&self, letter: &StoredDelivery, event: &Event) -> Result<Entry, Obstacle> {
        let configuration = &self.buses.configuration;
        let Redirection { to_rule, to_target } = &self.request.to;
        let rule = to_rule.as_ref().unwrap_or(&letter.rule).clone();
        let compiled = configuration.plan().rule(&letter.bus, &rule);
        let Some(compiled) = compiled else { return Err(Obstacle::NoRule(rule)) };

        let target = match (to_target, &compiled.rule.targets[..]) {
            (Some(target), _) => target.clone(),
            (None, [only]) if to_rule.is_some() => only.name.clone(),
            (None, _) => letter.target.clone(),
        };
        if compiled.target(&target).is_none() {
            return Err(Obstacle::NoTarget { rule, target });
        }
        if compiled.rule.state == State::Disabled {
            return Err(Obstacle::Disabled(rule));
        }

        if letter.is_invalid()
            && let Some(validator) = configuration.validator(&letter.bus)
        {
            validator.validate(&mut event.clone()).map_err(|_| Obstacle::Invalid)?;
        }

        let decoded = || {
            let decoded = Decoder::new(configuration, &letter.bus).attach(event.clone());
            match &letter.replay {
                Some(replay) => replayed(&decoded, replay),
                None => decoded,
            }
        };
        // The reader of the retries applies no filter, and this event has not passed one.
        if letter.is_undecided() && to_rule.is_none() && to_target.is_none() {
            let seen = decoded();
            if compiled.filter.failure(&seen).is_some() {
                return Err(Obstacle::FilterFails);
            }
            if !compiled.matches(&seen) {
                return Err(Obstacle::Unmatched);
            }
        }
        migration::check_redrive(self.level, &compiled, decoded)
            .map_err(|refusal| Obstacle::Level(refusal.to_string()))?;

        let first_ms = clock::now_ms();
        let plan = configuration.plan();
        let added_ms = Some(plan.added_ms(&compiled.rule, &target));
        let fresh = StoredDelivery {
            rule,
            target,
            failures: 0,
            first_ms,
            added_ms,
            error: None,
            ..letter.clone()
        };
        let (mut stored, body) = fresh.message(event);
        properties::append(&mut stored, name::UNIQ_KEY, self.buses.message_id().as_bytes());
        plan.standby.stamp_retry(plan.bus(&letter.bus).as_ref(), &mut stored);
        Ok(Entry { body, properties: stored, reconsume_times: 0 })
    }

    fn selects(&self, delivery: &StoredDelivery) -> bool {
        self.request.rule.is_none_or(|rule| delivery.rule == rule)
            && self.request.target.is_none_or(|target| delivery.target == target)
    }
}

/// The consumer group whose offset records which dead letters of a target have been redriven.
pub(crate) fn redriven(delivery: &StoredDelivery) -> String {
    let StoredDelivery { bus, rule, target, .. } = delivery;
    protocol::deliveries::redriven_group(bus, rule, target)
}
