//! The lite topics that have messages for one client.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The name of a light queue, which all tables share.
pub type QueueName = Arc<str>;

/// Of one client, or of all clients of a group that wants every lite topic.
#[derive(Debug, Default)]
pub struct Inbox {
    pub list: Mutex<List>,
    /// There is something new to look at.
    pub arrived: Notify,
    /// Requests that wait for that.
    pub waiting: AtomicUsize,
}

/// Queues to look at, now or later. There are never more than are subscribed to.
#[derive(Debug, Default)]
pub struct List {
    ready: VecDeque<QueueName>,
    /// The same, to find them.
    known: HashSet<QueueName>,
    /// When something that was taken comes again, if nobody acknowledges it.
    due: BTreeSet<(i64, QueueName)>,
    due_of: HashMap<QueueName, i64>,
    /// What the last attempt has taken from, in case its answer was lost.
    attempt: u32,
    taken: Vec<QueueName>,
    pub accessed_ms: i64,
    pub consumed_ms: i64,
}

impl Inbox {
    /// Somebody shall look at this queue.
    pub fn offer(&self, queue: &QueueName) {
        self.list.lock().offer(queue);
        self.arrived.notify_one();
    }
}

impl List {
    fn offer(&mut self, queue: &QueueName) {
        if self.known.insert(queue.clone()) {
            self.ready.push_back(queue.clone());
        }
    }

    /// A request begins; returns how many queues it may look at.
    pub fn begin(&mut self, attempt: u32, now_ms: i64) -> usize {
        if attempt == 0 || attempt != self.attempt {
            self.attempt = attempt;
            self.taken.clear();
        }
        for queue in std::mem::take(&mut self.taken) {
            self.offer(&queue);
        }
        self.look(now_ms)
    }

    /// Like [`List::begin`], for a request that takes nothing.
    pub fn look(&mut self, now_ms: i64) -> usize {
        self.accessed_ms = now_ms;
        while self.due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            let Some((_, queue)) = self.due.pop_first() else { break };
            self.due_of.remove(&queue);
            self.offer(&queue);
        }
        self.ready.len()
    }

    /// The queue that has waited longest.
    pub fn take_first(&mut self) -> Option<QueueName> {
        let queue = self.ready.pop_front()?;
        self.known.remove(&queue);
        Some(queue)
    }

    /// It could not be looked at, and is the next one again.
    pub fn put_back(&mut self, queue: QueueName) {
        if self.known.insert(queue.clone()) {
            self.ready.push_front(queue);
        }
    }

    /// The current attempt has taken something from this queue.
    pub fn took(&mut self, queue: &QueueName, now_ms: i64) {
        self.consumed_ms = now_ms;
        if self.attempt != 0 {
            self.taken.push(queue.clone());
        }
    }

    /// When to look at a queue that has nothing at the moment, if ever.
    pub fn recheck_at(&mut self, queue: &QueueName, due_ms: Option<i64>) {
        if let Some(before) = self.due_of.remove(queue) {
            self.due.remove(&(before, queue.clone()));
        }
        if let Some(due_ms) = due_ms {
            self.due_of.insert(queue.clone(), due_ms);
            self.due.insert((due_ms, queue.clone()));
        }
    }

    /// When there is something to look at that was taken before.
    pub fn due_ms(&self) -> Option<i64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    pub fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    /// Nobody wants to know of this queue any more.
    pub fn forget(&mut self, queue: &QueueName) {
        if self.known.remove(queue) {
            self.ready.retain(|ready| ready != queue);
        }
        self.taken.retain(|taken| taken != queue);
        self.recheck_at(queue, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &mut List) -> String {
        let mut names = Vec::new();
        while let Some(queue) = list.take_first() {
            names.push(queue.to_string());
        }
        names.join(" ")
    }

    #[test]
    fn each_queue_is_looked_at_once_in_the_order_in_which_something_came() {
        let [a, b, c] = ["a", "b", "c"].map(QueueName::from);
        let mut list = List::default();
        for queue in [&b, &a, &b] {
            list.offer(queue);
        }
        assert_eq!(list.begin(0, 1), 2);
        let first = list.take_first().unwrap();
        list.put_back(first);
        assert_eq!(names(&mut list), "b a");
        list.recheck_at(&c, Some(5));
        list.recheck_at(&a, Some(9));
        list.recheck_at(&a, Some(4));
        assert_eq!(list.due_ms(), Some(4));
        assert_eq!(list.begin(0, 3), 0);
        assert_eq!(list.begin(0, 5), 2);
        assert_eq!((names(&mut list), list.due_ms()), ("a c".to_owned(), None));
        list.offer(&a);
        list.recheck_at(&a, Some(9));
        list.forget(&a);
        assert_eq!((list.begin(0, 10), list.due_ms()), (0, None));
    }

    #[test]
    fn an_attempt_that_asks_again_is_sent_to_what_it_took() {
        let a = QueueName::from("a");
        let mut list = List::default();
        list.offer(&a);
        for (attempt, found) in [(7, 1), (7, 1), (8, 0), (0, 0)] {
            assert_eq!(list.begin(attempt, 1), found, "{attempt}");
            if let Some(queue) = list.take_first() {
                list.took(&queue, 1);
            }
        }
    }
}
