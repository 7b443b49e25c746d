//! What producers have sent and what each path has delivered. Every arrival is checked at once.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::verdict;

const KEYS: usize = 5;

/// The body of a message.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Order {
    /// No two sends have the same number, so a repeated number is the cluster's doing.
    pub(crate) number: usize,
    pub(crate) key: usize,
    pub(crate) at: i64,
}

/// What the manual promises for a path.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Guarantee {
    pub(crate) is_once: bool,
    /// Whether the messages of a source queue first arrive in their order.
    pub(crate) is_ordered: bool,
}

impl Guarantee {
    pub(crate) const ONCE_IN_ORDER: Self = Self { is_once: true, is_ordered: true };
    pub(crate) const ONCE: Self = Self { is_once: true, is_ordered: false };
    pub(crate) const AT_LEAST_ONCE_IN_ORDER: Self = Self { is_once: false, is_ordered: true };
    pub(crate) const AT_LEAST_ONCE: Self = Self { is_once: false, is_ordered: false };
}

#[derive(Debug, Default)]
pub(crate) struct Ledger(RefCell<State>);

#[derive(Debug, Default)]
struct State {
    sends: Vec<Send>,
    /// The last acknowledged number of each source queue.
    last_acknowledged: BTreeMap<String, usize>,
    paths: BTreeMap<&'static str, Path>,
}

#[derive(Debug)]
struct Send {
    queue: String,
    /// A message that its queue had acknowledged before this send began. A failed send can be stored at any later time.
    after: Option<usize>,
    is_acknowledged: bool,
}

#[derive(Debug)]
struct Path {
    guarantee: Guarantee,
    /// The number of the first order that must arrive.
    first: usize,
    arrived: BTreeSet<usize>,
}

impl Ledger {
    /// Orders may arrive on this path. None is required before [`Self::require`].
    pub(crate) fn allow(&self, path: &'static str, guarantee: Guarantee) {
        let new = Path { guarantee, first: usize::MAX, arrived: BTreeSet::new() };
        self.0.borrow_mut().paths.insert(path, new);
    }

    /// Every order that is sent from now on, and acknowledged, must arrive on this path.
    pub(crate) fn require(&self, path: &str) {
        let State { sends, paths, .. } = &mut *self.0.borrow_mut();
        paths.get_mut(path).expect("the path is allowed").first = sends.len() + 1;
    }

    pub(crate) fn expect(&self, path: &'static str, guarantee: Guarantee) {
        self.allow(path, guarantee);
        self.require(path);
    }

    pub(crate) fn begin_send(&self, queue: String) -> Order {
        self.begin(queue, rand::random_range(0..KEYS))
    }

    /// Like [`Self::begin_send`], but the order follows only those with the same key.
    pub(crate) fn begin_send_by_key(&self, queue: &str) -> Order {
        let key = rand::random_range(0..KEYS);
        self.begin(format!("{queue}, key {key}"), key)
    }

    fn begin(&self, queue: String, key: usize) -> Order {
        let mut state = self.0.borrow_mut();
        let after = state.last_acknowledged.get(&queue).copied();
        state.sends.push(Send { queue, after, is_acknowledged: false });
        Order { number: state.sends.len(), key, at: remoting::clock::now_ms() }
    }

    pub(crate) fn acknowledge(&self, number: usize) {
        let State { sends, last_acknowledged, .. } = &mut *self.0.borrow_mut();
        sends[number - 1].is_acknowledged = true;
        last_acknowledged.insert(sends[number - 1].queue.clone(), number);
    }

    /// Ends the run if the arrival breaks the guarantee of its path.
    pub(crate) fn arrive(&self, name: &str, number: usize) {
        let State { sends, paths, .. } = &mut *self.0.borrow_mut();
        let Path { guarantee, arrived, .. } = paths.get_mut(name).expect("the path is allowed");
        let Some(Send { queue, after, .. }) = sends.get(number.wrapping_sub(1)) else {
            verdict::fail(format!("`{name}` has delivered {number}, which was never sent"));
        };

        tracing::debug!("`{name}` delivers {number} of {queue}");
        if !arrived.insert(number) && guarantee.is_once {
            verdict::fail(format!("`{name}` has delivered {number} of {queue} twice"));
        }
        if let Some(earlier) =
            after.filter(|earlier| guarantee.is_ordered && !arrived.contains(earlier))
        {
            verdict::fail(format!("`{name}` has delivered {number} of {queue} before {earlier}"));
        }
    }

    /// Describes the acknowledged messages that one of the paths lacks.
    pub(crate) fn missing(&self) -> Option<String> {
        let state = self.0.borrow();
        state.paths.iter().find_map(|(name, path)| {
            let sends = (1..).zip(&state.sends).skip(path.first - 1);
            let mut missing = sends
                .filter(|(number, send)| send.is_acknowledged && !path.arrived.contains(number));
            let (first, Send { queue, .. }) = missing.next()?;
            Some(format!("`{name}` lacks {first} of {queue}, and {} more", missing.count()))
        })
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.0.borrow().sends.iter().filter(|send| send.is_acknowledged).count()
    }
}
