//! Counts the undelivered events of each target of a rule, so that tools can warn before removing a target.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use api::Result;
use events::rule::State;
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

pub(crate) async fn count(buses: &Buses, compiled: &CompiledRule) -> Result<Waiting> {
    let targets = compiled.rule.targets.iter().map(|target| (target.name.clone(), 0)).collect();
    let mut waiting = Waiting { targets, complete: true };
    if compiled.rule.state == State::Disabled {
        return Ok(waiting);
    }
    let counting = async {
        count_on_bus(buses, compiled, &mut waiting).await?;
        count_retries(buses, compiled, &mut waiting).await
    };
    match tokio::time::timeout(TIME_MAX, counting).await {
        Ok(counted) => counted?,
        Err(_) => waiting.complete = false,
    }
    Ok(waiting)
}

/// Adds the matching events after the committed offsets of the rule's readers.
async fn count_on_bus(buses: &Buses, compiled: &CompiledRule, waiting: &mut Waiting) -> Result<()> {
    let backend = &buses.backend;
    let started = clock::instant();
    let queues = buses.queues(&compiled.rule.bus).await?;
    // Read the end offsets now, so that events published later are not counted.
    let mut ends = BTreeMap::new();
    for queue in &queues {
        ends.insert(queue.clone(), offsets::max(backend, queue).await?);
    }
    for reader in compiled.readers() {
        let (count, is_complete) = loop {
            let counted = count_unread(buses, compiled, &reader, &ends).await?;
            let may_settle =
                compiled.rule.state == State::Enabled && started.elapsed() < SETTLE_MAX;
            if counted.0 == 0 || !may_settle {
                break counted;
            }
            tokio::time::sleep(SETTLE_STEP).await;
        };
        waiting.complete &= is_complete;
        let served = compiled.rule.targets.iter().filter(|it| match &reader {
            Reader::Target { target, .. } => it.name == *target,
            _ => !it.has_own_reader(),
        });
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
            count += u64::from(event.is_ok_and(|event| compiled.matches(&event)));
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
                    *count += 1;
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
