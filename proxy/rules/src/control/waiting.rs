//! Counts the undelivered events of each target of a rule, and those that a change of the rule would drop.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use admin::hazard::Hazard;
use api::{Error, Result, guard};
use events::rule::{State, Target};
use protocol::body::TimerList;
use protocol::header::timer::ListTimers;
use protocol::properties::{self, name as property};
use protocol::reply::ReplyCode;
use protocol::{json, name};
use remoting::clock;
use schemars::JsonSchema;
use serde::Serialize;
use worker::offsets;
use worker::topics::Queue;

use crate::bus::Buses;
use crate::bus::decoder::Decoder;
use crate::bus::past::TimeRange;
use crate::delivery::stored::StoredDelivery;
use crate::names::{RETRY_TOPIC, Reader};
use crate::plan::compiled::CompiledRule;
use backend::Failed;

/// Counting stops at this many events for each reader.
const COUNTED_MAX: u64 = 10_000;
/// Page size for listing the pending retries of a broker.
const LISTED_MAX: i32 = 1000;
/// Time limit for counting in one request.
const TIME_MAX: Duration = Duration::from_secs(20);
/// An enabled rule gets up to `SETTLE_MAX` to finish its deliveries in flight before its count is reported. The count
/// is repeated every `SETTLE_STEP`.
const SETTLE_MAX: Duration = Duration::from_secs(5);
const SETTLE_STEP: Duration = Duration::from_millis(250);

/// The undelivered events of a rule.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "WaitingEvents")]
pub(crate) struct Waiting {
    /// The number of events, by target name.
    targets: BTreeMap<String, u64>,
    /// False if counting stopped at a limit, so that the real numbers may be higher.
    complete: bool,
}

/// The effect of a change that would drop waiting events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfWaiting {
    /// The user has confirmed the change.
    Drop,
    /// The request fails with a conflict that asks for `force`.
    Ask,
    /// For an API without a confirmation. The request fails if events wait on the bus. Retries are never lost, so
    /// they are no obstacle.
    Refuse,
}

impl IfWaiting {
    /// Fails unless a rule may change from `before` to `after`. `None` stands for its deletion.
    pub(crate) async fn check(
        self,
        buses: &Buses,
        before: &CompiledRule,
        after: Option<&CompiledRule>,
    ) -> Result<()> {
        if self == Self::Drop {
            return Ok(());
        }
        let losses = Box::pin(find_dropped(buses, before, after, self == Self::Ask)).await.losses;
        match hazard(losses) {
            Some(hazard) if self == Self::Ask => guard::check(&[hazard], false),
            Some(hazard) => Err(Error::invalid(format!(
                "the change would {}; repeat it when the rule has delivered them, or confirm it with `ferromq rule` \
                 or in the console",
                hazard.summary().effect
            ))),
            None => Ok(()),
        }
    }
}

pub(crate) fn hazard(losses: Vec<String>) -> Option<Hazard> {
    Hazard::if_any(losses, |losses| Hazard::DroppedEvents { losses })
}

/// The waiting events that a change of a rule drops.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "DroppedEvents")]
pub(crate) struct Dropped {
    #[serde(flatten)]
    waiting: Waiting,
    /// The same in words. The change needs `force` unless the list is empty.
    pub(crate) losses: Vec<String>,
}

impl Waiting {
    /// Only these targets are counted.
    fn of<'a>(targets: impl IntoIterator<Item = &'a Target>) -> Self {
        let targets = targets.into_iter().map(|target| (target.name.clone(), 0)).collect();
        Self { targets, complete: true }
    }

    /// A phrase for each target for which events wait, or may wait. `note` continues it.
    fn describe(&self, rule: &str, note: impl Fn(&str) -> String) -> Vec<String> {
        let counts = self.targets.iter().filter(|(_, count)| **count > 0 || !self.complete);
        let phrase = |(target, count): (&String, &u64)| {
            let events = match (*count, self.complete) {
                (1, true) => "event that waits",
                (_, true) => "events that wait",
                (_, false) => "or more events that wait",
            };
            format!("{count} {events} for {rule}/{target}{}", note(target))
        };
        counts.map(phrase).collect()
    }
}

pub(crate) async fn count(buses: &Buses, compiled: &CompiledRule) -> Result<Waiting> {
    let mut waiting = Waiting::of(&compiled.rule.targets);
    let counting = async {
        count_on_bus(buses, compiled, None, &mut waiting).await?;
        count_retries(buses, compiled, &mut waiting).await
    };
    match tokio::time::timeout(TIME_MAX, counting).await {
        Ok(counted) => counted?,
        Err(_) => waiting.complete = false,
    }
    Ok(waiting)
}

/// The events that are not delivered if a rule changes from `before` to `after`. `None` stands for its deletion.
pub(crate) async fn dropped(
    buses: &Buses,
    before: &CompiledRule,
    after: Option<&CompiledRule>,
) -> Dropped {
    Box::pin(find_dropped(buses, before, after, true)).await
}

/// A count that fails is incomplete, so that the user can still confirm the change while a broker is down.
async fn find_dropped(
    buses: &Buses,
    before: &CompiledRule,
    after: Option<&CompiledRule>,
    with_retries: bool,
) -> Dropped {
    let is_disabled = |compiled: &CompiledRule| compiled.rule.state == State::Disabled;
    let stays = |name: &str| after.is_some_and(|after| after.target(name).is_some());
    let is_disabling = after.is_some_and(is_disabled) && !is_disabled(before);
    let (ending, remaining): (Vec<_>, Vec<_>) =
        before.rule.targets.iter().partition(|target| is_disabling || !stays(&target.name));
    let refiltered = after.filter(|after| !after.has_filter_of(before));

    let mut ended = Waiting::of(ending.iter().copied());
    let mut retries = Waiting::of(ending.into_iter().filter(|_| with_retries));
    let mut unmatched = Waiting::of(remaining.into_iter().filter(|_| refiltered.is_some()));
    let counting = async {
        count_on_bus(buses, before, None, &mut ended).await?;
        count_on_bus(buses, before, refiltered, &mut unmatched).await?;
        count_retries(buses, before, &mut retries).await
    };
    let outcome = tokio::time::timeout(TIME_MAX, counting).await;
    let failure = match &outcome {
        Ok(Err(error)) => format!(" (they cannot be counted: {error})"),
        _ => String::new(),
    };
    let is_finished = matches!(outcome, Ok(Ok(())));
    ended.complete &= is_finished && retries.complete;
    unmatched.complete &= is_finished;
    for (target, count) in &mut ended.targets {
        *count += retries.targets.get(target).unwrap_or(&0);
    }

    let rule = &before.rule.name;
    let mut losses = ended.describe(rule, |target| match retries.targets.get(target) {
        Some(count @ 1..) if stays(target) => {
            format!(" (retries, which are kept until the rule is enabled: {count})")
        }
        Some(count @ 1..) => format!(" (retries, which become dead letters: {count})"),
        _ => failure.clone(),
    });
    losses.extend(unmatched.describe(rule, |_| format!(" outside its new filter{failure}")));

    ended.complete &= unmatched.complete;
    ended.targets.append(&mut unmatched.targets);
    Dropped { waiting: ended, losses }
}

/// Sets the number of matching events after the committed offsets of the rule's readers. Events that `successor`
/// matches too are left out.
async fn count_on_bus(
    buses: &Buses,
    compiled: &CompiledRule,
    successor: Option<&CompiledRule>,
    waiting: &mut Waiting,
) -> Result<()> {
    if waiting.targets.is_empty() || compiled.rule.state == State::Disabled {
        return Ok(());
    }

    let backend = &buses.backend;
    let started = clock::instant();
    let queues = buses.queues(&compiled.rule.bus).await?;
    // Read the end offsets now, so that events published later are not counted.
    let mut ends = BTreeMap::new();
    for queue in &queues {
        ends.insert(queue.clone(), offsets::max(backend, queue).await?);
    }
    for reader in compiled.readers() {
        let mut served = Vec::from_iter(&compiled.rule.targets);
        served.retain(|it| match &reader {
            _ if !waiting.targets.contains_key(&it.name) => false,
            Reader::Target { target, .. } => it.name == *target,
            _ => !it.has_own_reader(),
        });
        if served.is_empty() {
            continue;
        }

        let (count, is_complete) = loop {
            let counted = count_unread(buses, compiled, successor, &reader, &ends).await?;
            let may_settle =
                compiled.rule.state == State::Enabled && started.elapsed() < SETTLE_MAX;
            if counted.0 == 0 || !may_settle {
                break counted;
            }
            tokio::time::sleep(SETTLE_STEP).await;
        };
        waiting.complete &= is_complete;
        for target in served {
            waiting.targets.insert(target.name.clone(), count);
        }
    }
    Ok(())
}

/// Counts the matching events between a reader's committed offsets and `ends`. The flag is false if a limit was
/// reached.
async fn count_unread(
    buses: &Buses,
    compiled: &CompiledRule,
    successor: Option<&CompiledRule>,
    reader: &Reader,
    ends: &BTreeMap<Queue, i64>,
) -> Result<(u64, bool)> {
    let mut count = 0;
    let mut is_complete = true;
    let decoder = Decoder::new(&buses.configuration, &compiled.rule.bus);
    for (queue, end) in ends {
        let from = offsets::committed(&buses.backend, &reader.group(), queue).await?;
        let from = from.unwrap_or(0);
        if from >= *end {
            continue;
        }
        let queues = std::slice::from_ref(queue);
        let offsets = [(queue.clone(), from)].into();
        let range = TimeRange { from_ms: 0, until_ms: i64::MAX };
        let scan = buses.scan_from(queues, &offsets, range, |_, record, records| {
            if record.queue_offset >= *end || count >= COUNTED_MAX {
                return Break(());
            }
            let event = decoder.read(record, records);
            count += u64::from(event.is_ok_and(|event| {
                compiled.matches(&event) && !successor.is_some_and(|new| new.matches(&event))
            }));
            Continue(())
        });
        is_complete &= scan.await?;
    }
    Ok((count, is_complete && count < COUNTED_MAX))
}

/// Adds the pending retries, which the brokers store as delayed messages.
async fn count_retries(
    buses: &Buses,
    compiled: &CompiledRule,
    waiting: &mut Waiting,
) -> Result<()> {
    if waiting.targets.is_empty() {
        return Ok(());
    }
    let Some(route) = buses.backend.route(RETRY_TOPIC).await? else { return Ok(()) };
    for holder in &route.brokers {
        let now_ms = clock::now_ms();
        let Some(from_ms) = oldest_retry_ms(buses, &holder.broker).await? else { continue };
        let queue =
            Queue { topic: name::TIMER_TOPIC.to_owned(), broker: holder.broker.clone(), id: 0 };
        let range = TimeRange { from_ms, until_ms: now_ms + 1 };
        let offsets = BTreeMap::new();
        let scan =
            buses.scan_from(std::slice::from_ref(&queue), &offsets, range, |_, record, _| {
                let due_ms = properties::get_number(record.properties, property::TIMER_OUT_MS);
                if due_ms.is_some_and(|due_ms: i64| due_ms >= now_ms)
                    && let Some(delivery) = StoredDelivery::read(record.properties)
                    && (&delivery.bus, &delivery.rule) == (&compiled.rule.bus, &compiled.rule.name)
                    && let Some(count) = waiting.targets.get_mut(&delivery.target)
                {
                    let added_ms =
                        buses.configuration.plan().added_ms(&compiled.rule, &delivery.target);
                    *count += u64::from(!delivery.is_of_predecessor(record, added_ms));
                }
                Continue(())
            });
        let is_complete = scan.await?;
        waiting.complete &= is_complete;
    }
    Ok(())
}

/// A lower bound for the store time of a broker's oldest pending retry. `None` if the broker has no pending retries, or
/// is a stock RocketMQ broker, which cannot list them.
async fn oldest_retry_ms(buses: &Buses, broker: &str) -> Result<Option<i64>, Failed> {
    /// The clock of the proxy that stored a retry may be ahead of the broker's.
    const SKEW_MS: i64 = 60_000;
    let topic = Some(RETRY_TOPIC.to_owned());
    let mut request = ListTimers {
        topic,
        from_ms: None,
        until_ms: None,
        max_num: LISTED_MAX,
        after: None,
        key: None,
    };
    let mut oldest_ms = None;
    loop {
        let (head, reply) = match buses.backend.ask(broker, &request, Vec::new()).await {
            Err(Failed::Refused { code, .. })
                if code == ReplyCode::RequestCodeNotSupported.to_wire() =>
            {
                return Ok(None);
            }
            answer => answer?,
        };
        let list: TimerList =
            json::read(&reply.body).map_err(|it| Failed::Unreadable(it.to_string()))?;
        let born = list.timers.iter().map(|timer| timer.born_timestamp.saturating_sub(SKEW_MS));
        oldest_ms = born.chain(oldest_ms).min();
        request.after = head.after;
        if request.after.is_none() {
            return Ok(oldest_ms);
        }
    }
}
