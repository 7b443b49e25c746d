//! Queue locks of clients that consume in order.
//!
//! A lock is in the log as well while the broker has replicas, so that it outlasts the master. Renewals are not: whoever
//! becomes master gives every lock its whole time anew.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::body::{LockBatchRequestBody, MessageQueue};

use super::events::Event;

/// How long a lock holds that is not renewed.
pub const HOLD_MS: i64 = 60_000;
/// Groups that may hold locks; others get none.
pub const GROUPS_MAX: usize = 100_000;
/// Locks a group may hold; more are not granted.
pub const LOCKS_PER_GROUP_MAX: usize = 1_000_000;
/// Queues named in one event.
const QUEUES_PER_EVENT: usize = 1000;

/// All locks, by group and queue. Locks outlive the connection of their holder.
#[derive(Debug, Default)]
pub struct Locks {
    groups: Mutex<HashMap<String, HashMap<MessageQueue, Lock>>>,
}

#[derive(Debug)]
struct Lock {
    client_id: Arc<str>,
    renewed_ms: i64,
    /// The log says so, too, and has to be told when it ends.
    logged: bool,
}

impl Locks {
    /// Locks or renews what is free or expired or the client's own; returns what it now has.
    pub fn lock(
        &self,
        group: &str,
        client_id: &str,
        wanted: BTreeSet<MessageQueue>,
        now_ms: i64,
    ) -> BTreeSet<MessageQueue> {
        let mut groups = self.groups.lock();
        if wanted.is_empty() || groups.len() >= GROUPS_MAX && !groups.contains_key(group) {
            return BTreeSet::new();
        }
        let locks = groups.entry(group.to_owned()).or_default();
        let client: Arc<str> = client_id.into();
        let mut granted = BTreeSet::new();
        for queue in wanted {
            let free = match locks.get(&queue) {
                None => locks.len() < LOCKS_PER_GROUP_MAX,
                Some(lock) => *lock.client_id == *client_id || now_ms - lock.renewed_ms > HOLD_MS,
            };
            if free {
                let known = locks.get(&queue).filter(|lock| *lock.client_id == *client_id);
                let logged = known.is_some_and(|lock| lock.logged);
                let lock = Lock { client_id: client.clone(), renewed_ms: now_ms, logged };
                locks.insert(queue.clone(), lock);
                granted.insert(queue);
            }
        }
        granted
    }

    /// Whether any queue of the group is locked: then it consumes in order.
    pub fn any_held(&self, group: &str, now_ms: i64) -> bool {
        let groups = self.groups.lock();
        let held = |lock: &Lock| now_ms - lock.renewed_ms <= HOLD_MS;
        groups.get(group).is_some_and(|locks| locks.values().any(held))
    }

    /// The client that holds the lock of a queue.
    pub fn holder(&self, group: &str, queue: &MessageQueue, now_ms: i64) -> Option<String> {
        let groups = self.groups.lock();
        let lock = groups.get(group)?.get(queue)?;
        (now_ms - lock.renewed_ms <= HOLD_MS).then(|| lock.client_id.to_string())
    }

    /// The locks that are held on one queue of a topic, under any broker name.
    pub fn of_queue(&self, topic: &str, queue_id: i32, now_ms: i64) -> Vec<LockBatchRequestBody> {
        let groups = self.groups.lock();
        let of_group = |(group, locks): (&String, &HashMap<MessageQueue, Lock>)| {
            let held = locks.iter().filter(|(queue, lock)| {
                queue.queue_id == queue_id
                    && queue.topic == topic
                    && now_ms - lock.renewed_ms <= HOLD_MS
            });
            by_client(group, held.map(|(queue, lock)| (queue.clone(), lock.client_id.clone())))
        };
        groups.iter().flat_map(of_group).collect()
    }

    /// Forgets what was not renewed; returns what the log has to be told of it.
    pub fn expire(&self, now_ms: i64) -> Vec<Event> {
        let mut ended = Vec::new();
        self.groups.lock().retain(|group, locks| {
            let gone = locks.extract_if(|_, lock| now_ms - lock.renewed_ms > HOLD_MS);
            let logged = gone.filter(|(_, lock)| lock.logged);
            ended.extend(by_client(group, logged.map(|(queue, lock)| (queue, lock.client_id))));
            !locks.is_empty()
        });
        ended.into_iter().map(Event::Unlocked).collect()
    }

    /// Gives back what the client holds of these; returns what the log has to be told of it.
    pub fn unlock(
        &self,
        group: &str,
        client_id: &str,
        queues: &BTreeSet<MessageQueue>,
    ) -> Vec<Event> {
        let mut groups = self.groups.lock();
        let Some(locks) = groups.get_mut(group) else { return Vec::new() };
        let mut ended = Vec::new();
        for queue in queues {
            if locks.get(queue).is_some_and(|lock| *lock.client_id == *client_id)
                && let Some((queue, lock)) = locks.remove_entry(queue)
                && lock.logged
            {
                ended.push((queue, lock.client_id));
            }
        }
        if locks.is_empty() {
            groups.remove(group);
        }
        by_client(group, ended.into_iter()).into_iter().map(Event::Unlocked).collect()
    }

    /// What the client holds of these, as far as the log does not know it yet.
    pub fn unlogged(
        &self,
        group: &str,
        client_id: &str,
        queues: &BTreeSet<MessageQueue>,
    ) -> Vec<Event> {
        let groups = self.groups.lock();
        let Some(locks) = groups.get(group) else { return Vec::new() };
        let held = queues.iter().filter_map(|queue| {
            let lock = locks.get(queue)?;
            (*lock.client_id == *client_id && !lock.logged)
                .then(|| (queue.clone(), lock.client_id.clone()))
        });
        by_client(group, held).into_iter().map(Event::Locked).collect()
    }

    /// All that the log knows, for a snapshot.
    pub fn events(&self) -> Vec<Event> {
        let groups = self.groups.lock();
        let of_group = |(group, locks): (&String, &HashMap<MessageQueue, Lock>)| {
            let logged = locks.iter().filter(|(_, lock)| lock.logged);
            by_client(group, logged.map(|(queue, lock)| (queue.clone(), lock.client_id.clone())))
        };
        groups.iter().flat_map(of_group).map(Event::Locked).collect()
    }

    /// The log says that a client has these.
    pub fn put(&self, held: &LockBatchRequestBody, now_ms: i64) {
        let client_id: Arc<str> = held.client_id.as_str().into();
        let mut groups = self.groups.lock();
        let locks = groups.entry(held.consumer_group.clone()).or_default();
        locks.extend(held.mq_set.iter().map(|queue| {
            let client_id = client_id.clone();
            (queue.clone(), Lock { client_id, renewed_ms: now_ms, logged: true })
        }));
    }

    /// Gives every lock its whole time: who holds it could not renew it while there was no master.
    pub fn renew_all(&self, now_ms: i64) {
        let mut groups = self.groups.lock();
        groups.values_mut().flat_map(HashMap::values_mut).for_each(|it| it.renewed_ms = now_ms);
    }
}

/// Queues of a group, as few events as it takes.
fn by_client(
    group: &str,
    queues: impl Iterator<Item = (MessageQueue, Arc<str>)>,
) -> Vec<LockBatchRequestBody> {
    let mut clients = HashMap::<Arc<str>, Vec<LockBatchRequestBody>>::new();
    for (queue, client) in queues {
        let parts = clients.entry(client.clone()).or_default();
        if parts.last().is_none_or(|part| part.mq_set.len() >= QUEUES_PER_EVENT) {
            parts.push(LockBatchRequestBody {
                client_id: client.to_string(),
                consumer_group: group.to_owned(),
                ..Default::default()
            });
        }
        parts.last_mut().expect("there is one").mq_set.insert(queue);
    }
    clients.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(ids: &[i32]) -> BTreeSet<MessageQueue> {
        let queue =
            |id: &i32| MessageQueue { topic: "t".into(), broker_name: "b".into(), queue_id: *id };
        ids.iter().map(queue).collect()
    }

    #[test]
    fn a_queue_belongs_to_one_client_until_given_back_or_not_renewed() {
        let locks = Locks::default();
        assert_eq!(locks.lock("g", "a", queues(&[0, 1]), 0), queues(&[0, 1]));
        assert_eq!(locks.lock("g", "b", queues(&[1, 2]), 1), queues(&[2]));
        assert_eq!(locks.lock("other", "b", queues(&[1]), 1), queues(&[1]));
        locks.unlock("g", "b", &queues(&[1]));
        assert_eq!(locks.lock("g", "b", queues(&[1]), 2), queues(&[]));
        locks.unlock("g", "a", &queues(&[1]));
        assert_eq!(locks.lock("g", "b", queues(&[1]), 2), queues(&[1]));
        assert!(locks.any_held("g", HOLD_MS) && !locks.any_held("nobody", 0));
        assert_eq!(locks.lock("g", "b", queues(&[0]), HOLD_MS), queues(&[]));
        assert_eq!(locks.lock("g", "b", queues(&[0]), HOLD_MS + 1), queues(&[0]));
        locks.expire(2 * HOLD_MS);
        assert!(locks.any_held("g", 2 * HOLD_MS), "what holds is kept");
        assert!(locks.expire(2 * HOLD_MS + 2).is_empty(), "the log knows of none");
        assert!(locks.groups.lock().is_empty());
    }

    #[test]
    fn the_log_is_told_of_each_lock_once_and_of_its_end() {
        let locks = Locks::default();
        let held = |client: &str, ids: &[i32]| LockBatchRequestBody {
            client_id: client.to_owned(),
            consumer_group: "g".to_owned(),
            mq_set: queues(ids),
            only_this_broker: false,
        };
        locks.lock("g", "a", queues(&[0, 1]), 0);
        let news = locks.unlogged("g", "a", &queues(&[0, 1, 2]));
        assert_eq!(news, [Event::Locked(held("a", &[0, 1]))]);
        locks.put(&held("a", &[0, 1]), 0);
        locks.lock("g", "a", queues(&[0, 1]), 5);
        assert!(locks.unlogged("g", "a", &queues(&[0, 1])).is_empty(), "a renewal is no news");
        assert_eq!(locks.events(), [Event::Locked(held("a", &[0, 1]))]);
        assert_eq!(locks.unlock("g", "a", &queues(&[1])), [Event::Unlocked(held("a", &[1]))]);
        assert!(locks.unlock("g", "a", &queues(&[1])).is_empty());
        locks.renew_all(HOLD_MS);
        assert!(locks.expire(HOLD_MS + 5).is_empty());
        assert_eq!(locks.expire(2 * HOLD_MS + 1), [Event::Unlocked(held("a", &[0]))]);
        locks.put(&held("b", &[0]), 0);
        locks.lock("g", "c", queues(&[0]), HOLD_MS + 1);
        let taken = locks.unlogged("g", "c", &queues(&[0]));
        assert_eq!(taken, [Event::Locked(held("c", &[0]))], "it belongs to another one now");
    }
}
