//! Replays the pop journal into ledgers at a start.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::{light, name};
use store::{QueueRef, Store};
use tracing::{error, info, warn};

use super::entry::{CONTROL, DECLARED_FOR_INSTANCE, FORGOTTEN};
use super::event::{Event, get, get_signed};
use super::instances::Instance;
use super::journal::Part;
use super::ledger::Ledger;
use super::queue::{Kind, PopQueue};
use crate::State;
use crate::journal::JournalError;
use crate::topics::Topic;

/// A ledger while it is being read back.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) group: String,
    topic: String,
    kind: Kind,
    queue_id: i32,
    nonce: i32,
    instance: Option<Instance>,
    pub(super) ledger: Ledger,
    /// Some of its events may be lost. It keeps its earlier state, so later deliveries are
    /// repeated.
    frozen: bool,
}

/// Ledgers by number, replayed from the journal.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pub(super) known: HashMap<u64, Known>,
    last_id: u64,
    pub(super) damaged: usize,
}

impl Replay {
    pub(super) fn part(&mut self, part: Option<&Part>) {
        let mut rest = part.map_or(&[][..], |part| &part.events);
        let mut readable = part.is_some();
        while readable && !rest.is_empty() {
            readable = self.entry(&mut rest, part.map_or(0, |part| part.base_ms)).is_some();
        }
        if !readable {
            // An event is encoded relative to the state of its ledger, so later events cannot be
            // applied until the whole ledger is written again.
            self.damaged += 1;
            for known in self.known.values_mut() {
                known.frozen = true;
            }
        }
    }

    fn entry(&mut self, input: &mut &[u8], base_ms: i64) -> Option<()> {
        let id = get(input)?;
        if id != CONTROL {
            // The events of a ledger that is not yet declared are decoded only to skip them.
            let blank = Ledger::default();
            let known = self.known.get_mut(&id).filter(|known| !known.frozen);
            let event =
                Event::read(input, known.as_ref().map_or(&blank, |known| &known.ledger), base_ms)?;
            if let Some(known) = known {
                known.ledger.apply(&event);
            }
            return Some(());
        }

        let (kind, rest) = input.split_first()?;
        *input = rest;
        let id = get(input)?;
        if *kind == FORGOTTEN {
            self.known.remove(&id);
            return Some(());
        }

        let (retry, rest) = input.split_first()?;
        *input = rest;
        let queue_id = i32::try_from(get(input)?).ok()?;
        let nonce = i32::try_from(get(input)?).ok()?;
        let mut text = || {
            let length = usize::try_from(get(input)?).ok()?;
            let (text, rest) = input.split_at_checked(length)?;
            *input = rest;
            String::from_utf8(text.to_vec()).ok()
        };
        let group = text()?;
        let topic = text()?;
        let instance = match *kind {
            DECLARED_FOR_INSTANCE => Some(Instance::new(&text()?, get_signed(input)?, 0)),
            _ => None,
        };

        let kind = if *retry == 1 { Kind::Retry } else { Kind::Topic };
        let ledger = Ledger::default();
        let known = Known { group, topic, kind, queue_id, nonce, instance, ledger, frozen: false };
        self.known.insert(id, known);
        self.last_id = self.last_id.max(id);
        Some(())
    }
}

/// Restores the ledgers. Topics, groups and offsets must be loaded first.
pub fn load(
    state: &State,
    store: &Store,
    replaced_offsets: bool,
    now_ms: i64,
) -> Result<(), JournalError> {
    let mut replay = Replay::default();
    state.pops.journal.load(store, now_ms, |part| replay.part(part))?;
    if replay.damaged > 0 {
        error!(
            records = replay.damaged,
            "part of the pop state is damaged; messages popped after the damaged record are \
             redelivered"
        );
    }

    let pops = &state.pops;
    pops.last_id.store(u32::try_from(replay.last_id).unwrap_or(u32::MAX), Ordering::Relaxed);
    let mut count = 0;
    // The ledgers of a group come before those of its instances, because they have its nonce.
    let mut all = Vec::from_iter(replay.known);
    all.sort_by_key(|(_, known)| known.instance.is_some());
    for (id, known) in all {
        let Known { group, topic, kind, queue_id, nonce, instance, mut ledger, frozen } = known;
        let retries = name::retry_topic(&group);
        let queue_topic = if kind == Kind::Retry { &retries } else { &topic };
        let queue = state.topics.get(queue_topic).and_then(|topic| find(store, &topic, queue_id));
        let is_wanted = instance.is_none() || state.groups.broadcasts_since_ms(&group).is_some();
        let Some(queue) = queue.filter(|_| is_wanted && state.topics.get(&topic).is_some()) else {
            // A new topic with the same name must not inherit this ledger.
            pops.forget_ledger(id, now_ms);
            continue;
        };

        let end = store.max_offset(queue);
        let mut changed = frozen;
        if frozen && kind == Kind::Topic {
            // The committed offset may be ahead of the frozen ledger.
            let known = state.offsets.committed(&group, &topic, queue_id).unwrap_or(0).min(end);
            ledger.apply(&Event::Advanced { to: known });
        }

        if ledger.next() > end {
            // The log has lost messages, and new ones will get their offsets.
            warn!(
                group,
                topic,
                queue_id,
                next = ledger.next(),
                end,
                "a group's pop offset was beyond the end of the queue; resetting the pop state of \
                 the queue"
            );
            ledger = Ledger::new(ledger.committed().min(end), ledger.floor_ms());
            changed = true;
        }

        if kind == Kind::Topic && instance.is_none() {
            let known = state.offsets.committed(&group, &topic, queue_id);
            match known.filter(|known| replaced_offsets && *known != ledger.committed()) {
                // A stock broker has run on this store meanwhile, so its offset is newer.
                Some(known) => {
                    ledger = Ledger::new(known, now_ms + 1);
                    changed = true;
                }
                None => state.offsets.popped(&group, &topic, queue_id, ledger.committed()),
            }
        }

        ledger.not_after(now_ms);
        let subscription = match instance {
            None => pops.index.insert(&group, &topic, nonce),
            Some(instance) => {
                let added = pops.subscription(&group, &topic).add_instance(instance, Some(nonce));
                added.map_err(|refusal| std::io::Error::other(refusal.to_string()))?
            }
        };
        let parent = light::lite_topic(&topic).map_or(&*topic, |(parent, _)| parent);
        let is_recorded = state.topics.made(parent).is_some_and(|topic| topic.records_deliveries);
        subscription.is_recorded.store(is_recorded, Ordering::Relaxed);
        let id = u32::try_from(id).unwrap_or(u32::MAX);
        let pop_queue = PopQueue::new(id, (kind, queue_id), queue, ledger);
        if changed {
            pops.declare(&subscription, &pop_queue, &pop_queue.ledger.lock(), now_ms)
                .map_err(|refusal| std::io::Error::other(refusal.to_string()))?;
        }
        subscription.pop_queues.write().insert((kind, queue_id), Arc::new(pop_queue));
        count += 1;
    }

    pops.ledgers.store(count, Ordering::Relaxed);
    if count > 0 {
        info!(ledgers = count, "pop state recovered");
    }
    Ok(())
}

/// The queue of a ledger. A queue that was removed from an ordinary topic keeps its ledger, because
/// it may have messages in flight, and an operator can restore it.
fn find(store: &Store, topic: &Topic, queue_id: i32) -> Option<QueueRef> {
    let removed = || store.find_queue(&topic.name, queue_id).filter(|_| topic.mapping.is_none());
    topic.queue(store, queue_id).ok().or_else(removed)
}
