//! Keeps the partitions whose offsets cannot be read out of a member's assignment.
//!
//! A consumer asks for the offsets of all its partitions together, and reads none until it has them
//! all. No error of OffsetFetch makes it start with the others, and "no offset" would make it skip
//! or repeat records.
//!
//! In the classic protocol, the coordinator stores the whole assignment, and a digest of the
//! withheld partitions. Each heartbeat compares that digest with the partitions that are
//! unreachable now, and a difference makes the member join again.
//!
//! In the consumer protocol, the coordinator offers free partitions with each heartbeat, and
//! assigns those that the proxy has found reachable.

use std::collections::BTreeSet;
use std::time::Duration;

use auth::Action;
use coordinator::heartbeats::Partitions;
use coordinator::{Description, Reply, Request, Sender, consumer, encode};
use kafka_core::error::Refusal;
use kafka_protocol::ResponseError;
use protocol::body::OffsetAction;
use protocol::flows::hash;
use protocol::kafka::stored_group;
use remoting::clock;
use tracing::info;

use super::client::ask;
use super::queues::{self, OffsetOwner, Slot, Topics};
use crate::context::Context;

/// The limit of a request's elements does not cover the bytes of an assignment. A larger one is
/// left whole.
const ASSIGNMENT_BYTES_MAX: usize = 400_000;
/// A failure that ends within this time, such as an outdated route after a move, is not worth a
/// second rebalance.
const FAILURE_GRACE: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// The assignment that the member receives.
pub(super) async fn reduce(
    context: &Context,
    group: &Description,
    sender: Sender,
    assignment: Vec<u8>,
) -> Vec<u8> {
    if !applies(group, &assignment) {
        return assignment;
    }

    let started = clock::instant();
    let withheld = loop {
        let partitions = unreachable(context, &group.name, &assignment).await;
        if partitions.is_empty() {
            return assignment;
        }
        if started.elapsed() >= FAILURE_GRACE {
            break partitions;
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    };

    let member = sender.member.clone();
    let request = Request::Withhold { sender, digest: digest(&withheld) };
    // Without the record, the member would not get the partitions back.
    if ask(context, &group.name, request).await.is_err() {
        return assignment;
    }

    info!(
        group = group.name,
        member,
        partitions = withheld.len(),
        "a Kafka consumer starts without the partitions whose offsets are unreachable"
    );
    let keep = |name: &str, partition| !withheld.contains(&(name.to_owned(), partition));
    consumer::retain(&assignment, keep).unwrap_or(assignment)
}

/// Whether a member whose heartbeat was refused only lacks partitions, and exactly these are still
/// unreachable.
pub(super) async fn continues(context: &Context, group: &str, sender: Sender) -> bool {
    match ask(context, group, Request::Withheld(sender)).await {
        Ok(Reply::Withheld { assignment, digest: recorded }) => {
            digest(&unreachable(context, group, &assignment.0).await) == recorded
        }
        _ => false,
    }
}

/// Makes a member continue without partitions whose commits keep failing. Returns the error for
/// these commits, or `None` if the member cannot do without the partitions.
pub(super) async fn give_up(
    context: &Context,
    name: &str,
    sender: &Sender,
    partitions: Partitions,
) -> Option<Refusal> {
    let Ok(Reply::Described(group)) = ask(context, name, Request::Describe).await else {
        return None;
    };

    let member = group.members.iter().find(|known| known.id == sender.member)?;
    let code = match &member.modern {
        Some(state) if !state.is_classic => {
            ask(context, name, Request::Revoke { sender: sender.clone(), partitions })
                .await
                .ok()?;
            // After this error, Java's consumer neither repeats the commit nor leaves the group.
            ResponseError::UnknownMemberId
        }
        Some(_) => ResponseError::RebalanceInProgress,
        None => {
            applies(&group, &member.assignment.0).then_some(ResponseError::RebalanceInProgress)?
        }
    };
    Some(Refusal::new(code, "the partition's broker group is down; continue without it"))
}

/// The offered partitions whose offsets can be read.
pub(super) async fn reachable(context: &Context, group: &str, offered: &Partitions) -> Partitions {
    let slots = |numbers: &BTreeSet<i32>| numbers.iter().copied().map(Slot::new).collect();
    let topics = offered.iter().map(|(name, numbers)| (name.clone(), slots(numbers))).collect();
    let mut topics = probe(context, group, topics).await;

    let mut reachable = Partitions::new();
    for (name, slot) in queues::named_slots(&mut topics) {
        if !slot.is_unreachable() {
            reachable.entry(name.clone()).or_default().insert(slot.partition);
        }
    }
    reachable
}

fn applies(group: &Description, assignment: &[u8]) -> bool {
    assignment.len() <= ASSIGNMENT_BYTES_MAX
        && consumer::is_divisible(&group.protocol_type, &group.protocol, assignment)
}

/// The partitions of an assignment for which OffsetFetch would fail temporarily.
async fn unreachable(context: &Context, group: &str, assignment: &[u8]) -> BTreeSet<(String, i32)> {
    let mut topics = Topics::new();
    for (name, partitions) in consumer::partitions(assignment).unwrap_or_default() {
        topics.push((name.to_owned(), partitions.into_iter().map(Slot::new).collect()));
    }

    let mut topics = probe(context, group, topics).await;
    let slots = queues::named_slots(&mut topics).filter(|(_, slot)| slot.is_unreachable());
    slots.map(|(name, slot)| (name.clone(), slot.partition)).collect()
}

/// Reads the offsets as OffsetFetch does.
async fn probe(context: &Context, group: &str, mut topics: Topics) -> Topics {
    queues::locate(context, &mut topics, &[Action::Sub]).await;
    let stored = stored_group(group);
    queues::apply(&context.server, OffsetOwner::consumer(&stored), OffsetAction::Read, &mut topics)
        .await;
    topics
}

fn digest(partitions: &BTreeSet<(String, i32)>) -> u64 {
    hash(&[&encode(partitions)])
}
