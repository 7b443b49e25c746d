//! The consumer groups of the shop.

use std::time::Duration;

use anyhow::Result;
use ferromq_client::{Filter, Options, SimpleConsumer};
use futures_util::StreamExt as _;
use remoting::clock;
use serde_json::Value;
use tokio::task::JoinSet;

const INVISIBLE: Duration = Duration::from_secs(15);
/// The time after which a message that has failed is delivered again.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// A full mailbox accepts mail again after this time, so the redrive of a dead letter succeeds.
const MAILBOX_FULL_MS: i64 = 15_000;

/// A consumer group and the behaviour of its members.
#[derive(Debug, Clone, Copy)]
pub(super) struct Group {
    pub name: &'static str,
    pub topic: &'static str,
    pub retries: i32,
    members: usize,
    /// The time that a member spends on one message.
    work: Duration,
    /// Whether a member fails on a message with this body.
    fails: fn(&Value) -> bool,
}

const fn group(name: &'static str, topic: &'static str, members: usize) -> Group {
    Group { name, topic, retries: 16, members, work: Duration::ZERO, fails: |_| false }
}

pub(super) const GROUPS: [Group; 8] = [
    group("billing", "orders", 2),
    Group { retries: 10_000, fails: lacks_postcode, ..group("shipping", "orders", 2) },
    group("fraud-check", "payments", 1),
    Group { retries: 1, fails: is_mailbox_full, ..group("mailer", "notifications", 1) },
    group("reminder-sender", "reminders", 1),
    group("analytics", "page-views", 3),
    group("sales-report", "sales-by-country", 1),
    Group { work: Duration::from_millis(60), ..group("search-index", "catalog-changes", 1) },
];

fn lacks_postcode(order: &Value) -> bool {
    order["address"].is_object() && order["address"]["postcode"].is_null()
}

fn is_mailbox_full(mail: &Value) -> bool {
    mail["to"].as_str().is_some_and(|to| to.starts_with("full-mailbox@"))
        && mail["queuedMs"].as_i64().is_some_and(|ms| clock::now_ms() - ms < MAILBOX_FULL_MS)
}

pub(super) async fn start(options: &Options, tasks: &mut JoinSet<()>) -> Result<()> {
    for group in GROUPS {
        for _ in 0..group.members {
            let builder = SimpleConsumer::builder(options.clone(), group.name);
            tasks.spawn(consume(builder.subscribe(group.topic, Filter::All).start().await?, group));
        }
    }
    Ok(())
}

/// Errors are ignored, because the user may pause the group or stop a broker. The message is then delivered again.
async fn consume(consumer: SimpleConsumer, group: Group) {
    // With a batch, the orders behind a failed one would overtake it.
    let batch = if group.topic == "orders" { 1 } else { 16 };
    let Ok(mut messages) = consumer.stream(batch, INVISIBLE) else { return };
    while let Some(message) = messages.next().await {
        let Ok(mut message) = message else { continue };
        if !group.work.is_zero() {
            tokio::time::sleep(group.work).await;
        }
        let _ = if (group.fails)(&serde_json::from_slice(&message.body).unwrap_or_default()) {
            message.change_invisible_duration(RETRY_AFTER).await
        } else {
            message.ack().await
        };
    }
}
