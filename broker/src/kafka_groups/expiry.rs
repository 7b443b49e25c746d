//! Deletes the groups that only Kafka clients have used, when they have had no members and no
//! commits for `kafkaGroupRetentionMs`.
//!
//! # States
//!
//! Each master has one of these states for each of its groups (`broker_state::expiring_groups`).
//!
//! | state | it begins with | next state |
//! | --- | --- | --- |
//! | expiring | the creation of the group for a Kafka client | kept, deleted |
//! | kept | any other creation or change, or a use by another protocol | none |
//!
//! The coordinator counts the idle time of its expiring groups, and records it in [`STEPS`] steps.
//! When it reaches the retention, the coordinator first asks every broker group whether it agrees,
//! and then tells each to delete the group. After an objection or a failure, it asks again one
//! step later.
//!
//! # Invariant
//!
//! The recorded idle time never exceeds the true one. Only the running time of a coordinator
//! counts, so no system clock matters, and a use sets the record to zero before it is answered.
//! A master checks its conditions again in the same step as the deletion.
//!
//! # After a crash
//!
//! The next coordinator continues at the recorded time, and waits at least one step. A restored
//! store has lost the latest uses, so its counts begin anew. The coordinator deletes its own copy
//! of a group last, so it repeats an interrupted deletion.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use broker_core::access::permit::takes_super;
use broker_core::answer::{Context, Outcome, body, later};
use broker_core::broker::Broker;
use broker_core::group_usage::restart_idle_time;
use broker_core::moved::peers;
use broker_core::readers;
use broker_state::error::{defect, failed, invalid};
use broker_state::events::Event;
use protocol::attributes::MIRROR_READ_ONLY;
use protocol::body::scaling::Phase;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::kafka::stored_group;
use protocol::name;
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::outbox::Outbox;
use remoting::pool::successful;
use serde::{Deserialize, Serialize};
use store::UNFINISHED_RESTORE;
use tracing::{info, warn};

use crate::admin::topics::delete_with_retries;

/// The field that marks a [`Proposal`] in request 300162.
pub(super) const FIELD: &str = "expiry";
/// With the default retention, a step has six hours. A restart loses at most one.
const STEPS: u32 = 28;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The number of groups in one request or record.
const GROUPS_AT_ONCE: usize = 100;

/// The coordinator's request to a master. The reply lists the groups to which the master agrees.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Proposal {
    groups: Vec<String>,
    retention_ms: u64,
    /// The master also deletes the groups to which it agrees.
    deletes: bool,
}

/// The coordinator's count. Its times are those of [`Broker::running`].
#[derive(Debug, Default)]
struct Counter {
    /// No earlier time counts. It is `None` while nothing is counted.
    started: Option<Duration>,
    /// The end of the last step of each group.
    counted: HashMap<String, Duration>,
    /// The groups that were in use in the previous round, and so at some time since then.
    were_busy: BTreeSet<String>,
}

/// Does the coordinator's part. It never returns.
pub(super) async fn run(broker: &Arc<Broker>) {
    let mut counter = Counter::default();
    loop {
        // Without a retention, no step ever ends.
        let retention = broker.config.load().kafka_group_retention.unwrap_or(Duration::MAX);
        let shared = broker.clone();
        let round = spawn_blocking(move || {
            let due = counter.round(&shared, retention);
            (counter, due)
        });
        let due;
        (counter, due) = round.await.unwrap_or_else(|_| (Counter::default(), Err(defect())));

        let outcome = match due {
            Ok(groups) => expire(broker, &groups, retention).await,
            Err(refusal) => Err(refusal),
        };
        if let Err(error) = &outcome {
            warn!(%error, "cannot delete idle Kafka groups yet");
        }

        let is_loading = counter.started.is_none() && outcome.is_ok();
        let pause = if is_loading { PAUSE_MIN } else { retention / STEPS };
        tokio::time::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

impl Counter {
    /// Records the steps that have ended. Returns the groups that have reached the retention with
    /// such a step. It blocks.
    fn round(&mut self, broker: &Broker, retention: Duration) -> Result<Vec<String>, Refusal> {
        let Some(busy) = busy_groups(broker) else {
            *self = Self::default();
            return Ok(Vec::new());
        };
        let groups = &broker.state.expiring_groups;
        let names = Vec::from_iter(groups.all().into_iter().map(|(name, _)| name));

        // A restore from a backup leaves this file, and one from an object store tells the store.
        let marker = broker.store.root().join(UNFINISHED_RESTORE).with_extension("finished");
        let has_marker = self.started.is_none() && marker.exists();
        let is_restored = has_marker || self.started.is_none() && broker.store.was_restored();

        let is_used = |name: &&String| busy.contains(*name) || self.were_busy.contains(*name);
        for name in names.iter().filter(|name| is_restored || is_used(name)) {
            let _serial = broker.kafka_offsets.lock();
            restart_idle_time(broker, name)?;
        }
        if has_marker {
            broker.store.flush().map_err(failed)?;
            std::fs::remove_file(marker).map_err(failed)?;
        }
        self.were_busy = busy;
        self.counted.retain(|name, _| groups.get(name).is_some());

        let mut due = Vec::new();
        for some in names.chunks(GROUPS_AT_ONCE) {
            due.extend(self.count(broker, some, retention)?);
        }
        self.started.get_or_insert_with(|| broker.running());
        Ok(due)
    }

    fn count(
        &mut self,
        broker: &Broker,
        names: &[String],
        retention: Duration,
    ) -> Result<Vec<String>, Refusal> {
        let _serial = broker.kafka_offsets.lock();
        let now = broker.running();
        let retention_ms = i64::try_from(retention.as_millis()).unwrap_or(i64::MAX);

        let mut events = Vec::new();
        let mut due = Vec::new();
        for name in names {
            let Some(usage) = broker.state.expiring_groups.get(name) else { continue };
            let since = self.counted.get(name).copied().max(usage.used).max(self.started);
            let elapsed = now.saturating_sub(self.started.and(since).unwrap_or(now));
            if elapsed < retention / STEPS {
                continue;
            }

            // A group that cannot be deleted causes no further records.
            let idle_ms = usage.idle_ms + elapsed.as_millis() as i64;
            if usage.idle_ms < retention_ms {
                events.push(Event::GroupIdle { group: name.clone(), idle_ms });
            }
            if idle_ms >= retention_ms {
                due.push(name.clone());
            }
            self.counted.insert(name.clone(), now);
        }

        if !events.is_empty() {
            broker.record(&events)?;
        }
        Ok(due)
    }
}

/// The groups with members, or with offsets in an open transaction. `None` while they are loading.
fn busy_groups(broker: &Broker) -> Option<BTreeSet<String>> {
    let table = broker.kafka_groups.lock();
    let table = table.as_ref()?;

    let with_members = table.groups.iter().filter(|(_, entry)| !entry.group.is_empty());
    let committing = table.transactions.pending().flat_map(|pending| pending.offsets.keys());
    let names = with_members.map(|(name, _)| name.clone());
    Some(names.chain(committing.map(|name| stored_group(name))).collect())
}

/// Deletes those of the groups to which every broker group agrees.
async fn expire(broker: &Arc<Broker>, due: &[String], retention: Duration) -> Result<(), Refusal> {
    let config = broker.config.load_full();
    let mut others = broker.state.scaling.known_groups().groups;
    others.retain(|name, group| {
        *name != config.name && group.cluster == config.cluster && !group.has_left()
    });

    let retention_ms = retention.as_millis() as u64;
    for some in due.chunks(GROUPS_AT_ONCE) {
        let mut proposal = Proposal { groups: some.to_vec(), retention_ms, deletes: false };
        for deletes in [false, true] {
            proposal.deletes = deletes;
            for other in others.keys() {
                proposal.groups = ask(broker, other, &proposal).await?;
            }
            proposal.groups = decide(broker.clone(), proposal.clone()).await?;
        }
    }
    Ok(())
}

async fn ask(broker: &Broker, other: &str, proposal: &Proposal) -> Result<Vec<String>, Refusal> {
    let mut request = Command::request(RequestCode::Coordinate.to_wire(), &Empty {})
        .with_body(coordinator::encode(proposal));
    request.fields = request.fields.with(FIELD, "true");

    let no_answer = || failed(format!("the broker group {other} has no master, or runs RocketMQ"));
    let reply = peers::call(broker, other, request).await.map_err(|_| no_answer())?;
    let reply = successful(reply).map_err(|_| no_answer())?;
    serde_json::from_slice(&reply.body).map_err(|_| no_answer())
}

/// Code 300162 with [`FIELD`].
pub(super) fn serve(context: &Context<'_>, out: &mut Outbox) {
    let allowed = takes_super(context, "only a super user can act for a Kafka group");
    let proposal = allowed.and_then(|()| context.body());

    let broker = context.broker.clone();
    later(context, out, async move { answer(broker, proposal?).await });
}

async fn answer(broker: Arc<Broker>, proposal: Proposal) -> Outcome {
    if proposal.groups.len() > GROUPS_AT_ONCE {
        return Err(invalid(format_args!("the request has more than {GROUPS_AT_ONCE} groups")));
    }
    body(&decide(broker, proposal).await?)
}

/// Returns the groups to which this master agrees.
async fn decide(broker: Arc<Broker>, proposal: Proposal) -> Result<Vec<String>, Refusal> {
    let Proposal { groups, retention_ms, deletes } = proposal;
    let work = move || {
        let mut agreed = Vec::new();
        for group in groups {
            let _serial = broker.kafka_offsets.lock();
            let _deciding = broker.deciding.lock();
            if !may_delete(&broker, &group, Duration::from_millis(retention_ms)) {
                continue;
            }

            if deletes && broker.state.groups.get(&group).is_some() {
                delete(&broker, &group)?;
                info!(
                    group,
                    retention_ms,
                    "deleted a Kafka group and its offsets, because it had no members and no \
                     commits for kafkaGroupRetentionMs"
                );
            }
            agreed.push(group);
        }
        Ok::<_, Refusal>(agreed)
    };
    spawn_blocking(work).await.map_err(|_| defect())?
}

fn may_delete(broker: &Broker, group: &str, retention: Duration) -> bool {
    let Broker { state, store, .. } = broker;
    // A retirement is copying the groups.
    if broker.follows || state.scaling.phase() >= Phase::Closed {
        return false;
    }
    if store.is_expiry_suspended() {
        return false;
    }

    let has_messages = |topic: &String| {
        let mut queues = store.queues_of(topic).into_iter();
        queues.any(|(_, queue)| store.min_offset(queue) < store.max_offset(queue))
    };
    if [name::dead_letter_topic(group), name::retry_topic(group)].iter().any(has_messages) {
        return false;
    }

    let Some(usage) = state.expiring_groups.get(group) else {
        return state.groups.get(group).is_none();
    };
    let is_standby = |topic: &String| {
        let known = state.topics.made(topic);
        known.is_some_and(|known| known.config.attributes.contains_key(MIRROR_READ_ONLY))
    };
    // A failover of the coordinator may have lost the record of a use that this master has seen.
    usage.used.is_none_or(|used| broker.running().saturating_sub(used) >= retention)
        && broker.grpc_consumers.of_group(group).is_empty()
        && !state.offsets.topics_of(group).iter().any(is_standby)
        && !has_unread_messages(broker, group)
}

/// Whether the broker keeps messages for a group. The group then stays until it is abandoned and has lost them, so that
/// the loss is announced and counted.
fn has_unread_messages(broker: &Broker, group: &str) -> bool {
    let Broker { state, store, .. } = broker;
    if broker.config.load().is_written("kafkaGroupRetentionMs") {
        return false;
    }

    let mut topics = state.offsets.of_group(group).into_iter();
    topics.any(|(topic, queues)| {
        let is_kept = !readers::is_abandoned(broker, group, &topic, true);
        let has_unread = queues.iter().any(|standing| {
            store.find_queue(&topic, standing.queue_id).is_some_and(|queue| {
                let min = store.min_offset(queue);
                let first = if is_kept { min.max(standing.committed) } else { standing.committed };
                (min..store.max_offset(queue)).contains(&first)
            })
        });
        has_unread && readers::keeps_unread(broker, &topic)
    })
}

/// Also deletes the empty retry topic that was created with the group.
fn delete(broker: &Broker, group: &str) -> Result<(), Refusal> {
    let retry_topic = name::retry_topic(group);
    if broker.state.topics.made(&retry_topic).is_some() {
        delete_with_retries(broker, &retry_topic)?;
    }

    let offsets = Event::OffsetsRemoved { group: group.to_owned(), topic: None };
    broker.record(&[Event::GroupDeleted(group.to_owned()), offsets]).map(drop)
}
