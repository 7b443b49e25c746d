//! Lite topics: many small topics under a parent topic, created by their first message and deleted when idle.
//!
//! Each is a light queue of the parent's name and its own. What a group has taken of it is in a ledger like that of any
//! queue that is popped in order; here is who subscribes to which, and how long lite topics last.

pub mod bound;
pub mod expiry;
pub mod inbox;
pub mod light_queues;
pub mod requests;
pub mod subscriptions;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering, fence};

use broker_state::error::invalid;
use parking_lot::RwLock;
use protocol::body::SubscriptionGroupConfig;
use protocol::light;
use protocol::reply::Refusal;
use store::{QueueRef, Store};

use inbox::Inbox;
use subscriptions::Subscriptions;

/// Clients that consume lite topics.
#[derive(Debug, Default)]
pub struct Lite {
    pub table: RwLock<Subscriptions>,
    /// How many there are, so that sends take no lock where nobody is.
    clients: AtomicUsize,
}

impl Lite {
    /// Messages have entered these queues.
    pub fn arrived(&self, store: &Store, queues: impl Iterator<Item = QueueRef>) {
        // With the fence of those who come: one of the two sees what the other has done.
        fence(Ordering::SeqCst);
        if self.clients.load(Ordering::SeqCst) == 0 {
            return;
        }
        for queue in queues {
            let (name, _) = store.queue_name(queue);
            if light::is_light(name) {
                self.offer(name, None);
            }
        }
    }

    /// Those who subscribe to a lite topic shall look at its queue, or only those of one group.
    pub fn offer(&self, queue: &str, group: Option<&str>) {
        let Some((parent, _)) = light::lite_topic(queue) else { return };
        if self.clients.load(Ordering::SeqCst) == 0 {
            return;
        }
        let table = self.table.read();
        let is_meant = |of: &str| group.is_none_or(|group| group == of);
        let name = table.name(queue);
        for subscriber in table.subscribers(queue).iter().filter(|it| is_meant(&it.group)) {
            subscriber.inbox.offer(&name);
        }
        for (_, inbox) in table.of_all(parent).filter(|(group, _)| is_meant(group)) {
            inbox.offer(&name);
        }
    }

    /// Where a client finds what comes for it, also before it has said what it subscribes to.
    pub fn inbox(
        &self,
        client: &str,
        group: &str,
        parent: &str,
        now_ms: i64,
    ) -> Option<Arc<Inbox>> {
        let key = subscriptions::key(group, client);
        if let Some(known) = self.table.read().client(&key)
            && *known.parent == *parent
        {
            return Some(known.inbox.clone());
        }
        self.change(|table| Some(table.enter(&key, group, parent, now_ms)?.inbox.clone()))
    }

    fn change<T>(&self, change: impl FnOnce(&mut Subscriptions) -> T) -> T {
        let mut table = self.table.write();
        let changed = change(&mut table);
        self.clients.store(table.clients(), Ordering::SeqCst);
        drop(table);
        fence(Ordering::SeqCst);
        changed
    }

    /// For the end of the process.
    pub fn wake_all(&self) {
        self.table.read().inboxes().for_each(|inbox| inbox.arrived.notify_waiters());
    }
}

/// What the attributes of a group say of lite topics.
#[derive(Clone, Copy, Debug)]
pub struct Rules<'g>(pub &'g SubscriptionGroupConfig);

impl<'g> Rules<'g> {
    /// The parent of the lite topics that the group consumes, if it does.
    pub fn parent(self) -> Option<&'g str> {
        self.0.attributes.get("lite.bind.topic").map(String::as_str)
    }

    /// Each lite topic has one subscriber, the last that came.
    fn is_exclusive(self) -> bool {
        self.0.attributes.get("lite.sub.model").is_some_and(|model| model == "Exclusive")
    }

    /// Its clients get every lite topic of the parent, whatever the attribute says.
    pub fn wants_all(self) -> bool {
        self.0.attributes.contains_key("lite.sub.wildcard")
    }

    fn is_set(self, attribute: &str) -> bool {
        self.0.attributes.get(attribute).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Refuses a topic that the group is not bound to.
    pub fn check_parent(self, topic: &str) -> Result<(), Refusal> {
        if self.parent() == Some(topic) {
            return Ok(());
        }
        let group = &self.0.group_name;
        let is = self.parent().unwrap_or("nothing");
        Err(invalid(format_args!(
            "subscription bind topic not match, {group}: its lite.bind.topic is {is}, not {topic}"
        )))
    }
}
