//! The lite topic subscriptions of each client. Does no I/O and reads no clock.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use remoting::peer::Peer;

use super::inbox::{Inbox, QueueName};

/// Limit (Consuming): Clients that consume lite topics on one broker.
pub const CLIENTS_MAX: usize = 1_000_000;

/// What a client is known by: who may speak for one group shall not do so for the clients of others.
pub fn key(group: &str, client_id: &str) -> String {
    format!("{group}@{client_id}")
}

/// The id of a client that is known by this key. Groups have no `@` in their names.
pub fn client_id(key: &str) -> &str {
    key.split_once('@').map_or(key, |(_, id)| id)
}

/// Everyone who subscribes, by their keys.
#[derive(Debug, Default)]
pub struct Subscriptions {
    clients: HashMap<Arc<str>, Client>,
    by_queue: HashMap<QueueName, Vec<Subscriber>>,
    /// Groups that want every lite topic of a parent.
    of_all: HashMap<Arc<str>, HashMap<Arc<str>, Everything>>,
    count: usize,
}

/// What is known of one client.
#[derive(Debug)]
pub struct Client {
    pub group: Arc<str>,
    pub parent: Arc<str>,
    pub queues: BTreeSet<QueueName>,
    /// It gets whatever comes to the parent.
    pub wants_all: bool,
    pub inbox: Arc<Inbox>,
    /// Where it is told that it lost a subscription; a proxy for many of them.
    peer: Option<Arc<Peer>>,
    /// When it last said what it subscribes to.
    heard_ms: i64,
}

/// A client that subscribes to a queue.
#[derive(Clone, Debug)]
pub struct Subscriber {
    pub client: Arc<str>,
    pub group: Arc<str>,
    pub inbox: Arc<Inbox>,
}

/// A group whose clients share one inbox.
#[derive(Debug, Default)]
struct Everything {
    inbox: Arc<Inbox>,
    clients: BTreeSet<Arc<str>>,
}

/// A client that lost a subscription to another one.
#[derive(Debug)]
pub struct Evicted {
    pub client: Arc<str>,
    pub peer: Option<Arc<Peer>>,
}

impl Subscriptions {
    /// Subscriptions of all clients together.
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn clients(&self) -> usize {
        self.clients.len()
    }

    pub fn client(&self, id: &str) -> Option<&Client> {
        self.clients.get(id)
    }

    pub fn inboxes(&self) -> impl Iterator<Item = &Arc<Inbox>> {
        self.clients.values().map(|client| &client.inbox)
    }

    /// Clients of a group.
    pub fn of_group<'a>(
        &'a self,
        group: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Client)> {
        self.clients.iter().filter(move |(_, client)| *client.group == *group)
    }

    /// The client of this key, which is made known if there is room; one that comes with another topic is another one.
    pub fn enter(
        &mut self,
        id: &str,
        group: &str,
        parent: &str,
        now_ms: i64,
    ) -> Option<&mut Client> {
        if self.clients.get(id).is_some_and(|known| *known.parent != *parent) {
            self.leave(id);
        }
        if !self.clients.contains_key(id) {
            if self.clients.len() >= CLIENTS_MAX {
                return None;
            }
            let client = Client {
                group: group.into(),
                parent: parent.into(),
                queues: BTreeSet::new(),
                wants_all: false,
                inbox: Arc::default(),
                peer: None,
                heard_ms: now_ms,
            };
            client.inbox.list.lock().accessed_ms = now_ms;
            self.clients.insert(id.into(), client);
        }
        self.clients.get_mut(id)
    }

    /// A client said something of its subscriptions, from there.
    pub fn heard(&mut self, id: &str, peer: &Arc<Peer>, now_ms: i64) {
        if let Some(client) = self.clients.get_mut(id) {
            client.peer = Some(peer.clone());
            client.heard_ms = now_ms;
        }
    }

    /// A known client subscribes to a queue; whether it did not before.
    pub fn add(&mut self, id: &str, queue: &str) -> bool {
        let Some((id, _)) = self.clients.get_key_value(id) else { return false };
        let id = id.clone();
        let queue = self.name(queue);
        let client = self.clients.get_mut(&id).expect("just found");
        if !client.queues.insert(queue.clone()) {
            return false;
        }
        let group = client.group.clone();
        let inbox = client.inbox.clone();
        self.by_queue.entry(queue).or_default().push(Subscriber { client: id, group, inbox });
        self.count += 1;
        true
    }

    /// The name of a queue as other tables have it.
    pub fn name(&self, queue: &str) -> QueueName {
        self.by_queue.get_key_value(queue).map_or_else(|| queue.into(), |(name, _)| name.clone())
    }

    /// A client does not subscribe any more; whether it did.
    pub fn remove(&mut self, id: &str, queue: &str) -> bool {
        let Some(client) = self.clients.get_mut(id) else { return false };
        let Some(name) = client.queues.take(queue) else { return false };
        client.inbox.list.lock().forget(&name);
        self.drop_subscriber(id, &name);
        true
    }

    fn drop_subscriber(&mut self, id: &str, queue: &QueueName) {
        self.count -= 1;
        if let Some(subscribers) = self.by_queue.get_mut(queue) {
            subscribers.retain(|subscriber| *subscriber.client != *id);
            if subscribers.is_empty() {
                self.by_queue.remove(queue);
            }
        }
    }

    /// A known client gets whatever comes to its parent, like the others of its group; whether it did not before.
    pub fn add_all(&mut self, id: &str) -> bool {
        let Some((id, client)) = self.clients.get_key_value(id) else { return false };
        if client.wants_all {
            return false;
        }
        let id = id.clone();
        let group = client.group.clone();
        let parent = client.parent.clone();
        let everything = self.of_all.entry(parent).or_default().entry(group).or_default();
        everything.clients.insert(id.clone());
        let client = self.clients.get_mut(&id).expect("just found");
        client.wants_all = true;
        let before = std::mem::replace(&mut client.inbox, everything.inbox.clone());
        // Who waits there looks for the new one.
        before.arrived.notify_waiters();
        self.count += 1;
        true
    }

    /// A client goes, with everything it subscribes to.
    pub fn leave(&mut self, id: &str) {
        let Some(client) = self.clients.remove(id) else { return };
        for queue in &client.queues {
            self.drop_subscriber(id, queue);
        }
        if client.wants_all {
            self.count -= 1;
            if let Some(groups) = self.of_all.get_mut(&client.parent) {
                if let Some(everything) = groups.get_mut(&client.group) {
                    everything.clients.remove(id);
                }
                groups.retain(|_, everything| !everything.clients.is_empty());
                if groups.is_empty() {
                    self.of_all.remove(&client.parent);
                }
            }
        }
    }

    /// Other clients of the group lose a queue to this one.
    pub fn evict_others(&mut self, id: &str, group: &str, queue: &str) -> Vec<Evicted> {
        let subscribers = self.by_queue.get(queue).into_iter().flatten();
        let others = subscribers.filter(|it| *it.group == *group && *it.client != *id);
        let others: Vec<Arc<str>> = others.map(|it| it.client.clone()).collect();
        let evicted = others.into_iter().map(|client| {
            self.remove(&client, queue);
            let peer = self.clients.get(&client).and_then(|it| it.peer.clone());
            Evicted { client, peer }
        });
        evicted.collect()
    }

    /// Who subscribes to a queue, one by one.
    pub fn subscribers(&self, queue: &str) -> &[Subscriber] {
        self.by_queue.get(queue).map_or(&[], Vec::as_slice)
    }

    /// Groups that want every lite topic of this parent, with the inbox of each.
    pub fn of_all(&self, parent: &str) -> impl Iterator<Item = (&Arc<str>, &Arc<Inbox>)> {
        let groups = self.of_all.get(parent).into_iter().flatten();
        groups.map(|(group, everything)| (group, &everything.inbox))
    }

    /// Forgets what clients subscribe to that have not said so for long, and the clients if nothing was heard of them.
    pub fn expire(&mut self, now_ms: i64, timeout_ms: i64) -> usize {
        let is_old = |heard_ms: i64| now_ms - heard_ms > timeout_ms;
        let silent = self.clients.iter().filter(|(_, client)| {
            is_old(client.heard_ms) && is_old(client.inbox.list.lock().accessed_ms)
        });
        let gone: Vec<Arc<str>> = silent.map(|(id, _)| id.clone()).collect();
        gone.iter().for_each(|id| self.leave(id));
        let unsaid = self.clients.iter().filter(|(_, client)| is_old(client.heard_ms));
        let unsaid: Vec<_> =
            unsaid.map(|(id, client)| (id.clone(), client.queues.clone())).collect();
        for (id, queues) in &unsaid {
            for queue in queues {
                self.remove(id, queue);
            }
        }
        gone.len() + unsaid.iter().filter(|(_, queues)| !queues.is_empty()).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_subscribe_to_queues_lose_them_and_leave() {
        let mut all = Subscriptions::default();
        for id in ["a", "b"] {
            all.enter(id, "g", "p", 0).unwrap();
            assert!(all.add(id, "q1") && all.add(id, "q2") && !all.add(id, "q1"));
        }
        all.enter("c", "h", "p", 0).unwrap();
        all.add("c", "q1");
        assert_eq!((all.count(), all.subscribers("q1").len()), (5, 3));
        let evicted = all.evict_others("a", "g", "q1");
        assert_eq!(evicted.iter().map(|it| &*it.client).collect::<Vec<_>>(), ["b"]);
        let clients = |queue, all: &Subscriptions| {
            let ids = all.subscribers(queue).iter().map(|it| it.client.to_string());
            ids.collect::<Vec<_>>().join(" ")
        };
        assert_eq!((clients("q1", &all), clients("q2", &all)), ("a c".into(), "a b".into()));
        all.leave("a");
        assert_eq!((clients("q1", &all), all.count()), ("c".into(), 2));
        // It comes with another topic.
        all.enter("c", "h", "other", 0).unwrap();
        assert_eq!((clients("q1", &all), all.count()), (String::new(), 1));
    }

    #[test]
    fn clients_of_a_group_that_wants_everything_share_an_inbox_as_long_as_there_are_some() {
        let mut all = Subscriptions::default();
        for id in ["a", "b"] {
            all.enter(id, "g", "p", 0).unwrap();
            assert!(all.add_all(id) && !all.add_all(id));
        }
        let inbox = |id| all.client(id).unwrap().inbox.clone();
        assert!(Arc::ptr_eq(&inbox("a"), &inbox("b")));
        assert_eq!(all.of_all("p").count(), 1);
        ["a", "b"].into_iter().for_each(|id| all.leave(id));
        assert_eq!((all.of_all("p").count(), all.count()), (0, 0));
    }

    #[test]
    fn who_says_nothing_for_long_is_forgotten_and_who_still_asks_only_unsubscribed() {
        let mut all = Subscriptions::default();
        for id in ["silent", "asks"] {
            all.enter(id, "g", "p", 0).unwrap();
            all.add(id, "q");
        }
        assert_eq!(all.expire(100, 100), 0);
        all.client("asks").unwrap().inbox.list.lock().begin(0, 50);
        assert_eq!(all.expire(101, 100), 2);
        assert_eq!((all.clients(), all.count(), all.client("asks").is_some()), (1, 0, true));
    }
}
