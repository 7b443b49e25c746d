//! Fires scheduled rules. One proxy fires all of them, and another takes over if it fails.
//!
//! The proxy first claims a fire time with a compare-and-set in the configuration store. It then
//! writes the deliveries to the retry topic, from which any proxy can deliver them, and finally
//! marks the claim as done.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api::{Error, Result};
use backend::Entry;
use definitions::keys::{CLAIM, key};
use events::schedule::{self, Claim, Turn};
use futures_util::{StreamExt as _, stream};
use protocol::deliveries::delivery_id;
use protocol::properties::{self, name};
use remoting::clock;
use remoting::process::Shutdown;
use tracing::debug;
use worker::topics;

use crate::bus::Buses;
use crate::delivery::history;
use crate::delivery::stored::StoredDelivery;
use crate::names::{QUEUES, RETRY_TOPIC};
use crate::plan::compiled::CompiledRule;

/// The longest sleep. It limits the time until a changed rule or a clock jump is noticed.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// The number of rules that fire concurrently.
const CONCURRENCY_MAX: usize = 32;
/// How long this proxy waits before it fires a scheduled rule that another proxy has just claimed.
const CONFLICT_DELAY_MS: i64 = 5000;
/// The delay before a rule is tried again after an error.
const RETRY_DELAY_MS: i64 = 1000;
/// The queue name recorded in the deliveries of scheduled rules, whose events do not come from a
/// queue of the bus.
const QUEUE: &str = "schedule";

struct ScheduledRule {
    compiled: Arc<CompiledRule>,
    /// The time of the next check whether the rule is due.
    check_ms: i64,
}

/// Fires due rules until `stop` is cancelled.
pub(super) async fn run(buses: &Buses, stop: &Shutdown) {
    let mut generation = 0;
    let mut rules: Vec<ScheduledRule> = Vec::new();
    while !stop.is_cancelled() {
        {
            let plan = buses.configuration.plan();
            if plan.generation != generation {
                generation = plan.generation;
                rules = plan
                    .scheduled()
                    .map(|compiled| ScheduledRule { compiled: compiled.clone(), check_ms: 0 })
                    .collect();
            }
        }

        let now_ms = clock::now_ms();
        let due = rules.iter_mut().filter(|rule| rule.check_ms <= now_ms);
        let firing = stream::iter(due).for_each_concurrent(CONCURRENCY_MAX, |rule| async move {
            if !stop.is_cancelled() {
                rule.check_ms = fire_due(buses, &rule.compiled).await;
            }
        });
        firing.await;

        let next_ms = rules.iter().map(|rule| rule.check_ms).min().unwrap_or(i64::MAX);

        let pause_ms = u64::try_from(next_ms.saturating_sub(clock::now_ms())).unwrap_or(0);
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(pause_ms).min(CHECK_PERIOD)) => {}
            () = stop.cancelled() => {}
        }
    }
}

/// Fires a rule if it is due, and returns the time of its next check.
async fn fire_due(buses: &Buses, compiled: &CompiledRule) -> i64 {
    let done = claim_and_fire(buses, compiled).await;
    done.unwrap_or_else(|Error { message, .. }| {
        debug!(
            bus = compiled.rule.bus,
            rule = compiled.rule.name,
            message,
            "cannot fire a scheduled rule; retrying"
        );
        clock::now_ms() + RETRY_DELAY_MS
    })
}

async fn claim_and_fire(buses: &Buses, compiled: &CompiledRule) -> Result<i64> {
    let Some(schedule) = &compiled.schedule else { return Ok(i64::MAX) };
    let record = key(CLAIM, &[&compiled.rule.bus, &compiled.rule.name]);
    let mut own = None;
    loop {
        let (claimed, revision) = buses.definitions.get::<Claim>(&record)?;
        let claim = match schedule.turn(claimed, clock::now_ms()) {
            Turn::Wait(next_ms) => return Ok(next_ms.unwrap_or(i64::MAX)),
            Turn::Claim(claim) => {
                own = Some(claim);
                claim
            }
            Turn::Finish(claim) => {
                store_deliveries(buses, compiled, claim.at_ms, own == Some(claim)).await?;
                Claim { done: true, ..claim }
            }
        };

        if !buses.definitions.replace(&record, Some(claim), revision).await? {
            return Ok(clock::now_ms() + CONFLICT_DELAY_MS);
        }
    }
}

/// Stores the deliveries for one fire time. Unless the claim `is_new`, an earlier attempt may have
/// stored some of them, and those are skipped.
async fn store_deliveries(
    buses: &Buses,
    compiled: &CompiledRule,
    at_ms: i64,
    is_new: bool,
) -> Result<()> {
    let backend = &buses.backend;
    let event = schedule::event(&compiled.rule, at_ms);

    let mut stored_ids = HashSet::new();
    if !is_new {
        history::find(backend, RETRY_TOPIC, &event.id, |record| {
            stored_ids.extend(StoredDelivery::read(record.properties).map(|delivery| delivery.id));
        })
        .await?;
    }

    let mut messages = Vec::new();
    for target in &compiled.targets {
        let bus = target.bus.clone();
        let rule = target.rule.clone();
        let target = target.target.name.clone();
        let id = delivery_id(&bus, QUEUE, at_ms, &rule, &target);
        if stored_ids.contains(&id) {
            continue;
        }

        let queue = QUEUE.to_owned();
        let first_ms = clock::now_ms();
        let plan = buses.configuration.plan();
        let added_ms = Some(plan.added_ms(&compiled.rule, &target));
        let delivery = StoredDelivery {
            bus,
            rule,
            target,
            id,
            queue,
            first_ms,
            added_ms,
            ..StoredDelivery::default()
        };
        let (mut stored, body) = delivery.message(&event);
        properties::append(&mut stored, name::UNIQ_KEY, buses.message_id().as_bytes());
        plan.standby.stamp_retry(plan.bus(&delivery.bus).as_ref(), &mut stored);
        messages.push((None, Entry { body, properties: stored, reconsume_times: 0 }));
    }

    if messages.is_empty() {
        return Ok(());
    }

    let route = topics::ensure(backend, RETRY_TOPIC, QUEUES).await?;
    for outcome in topics::store(backend, RETRY_TOPIC, &route, messages).await {
        outcome?;
    }
    Ok(())
}
