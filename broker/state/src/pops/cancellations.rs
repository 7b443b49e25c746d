//! The waiting pops that their sender can cancel.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The id of a connection, and the id that its peer gave to a pop.
type Key = (u64, i64);

/// One entry for each such pop. Dropping the sender cancels the pop.
#[derive(Debug, Default, Clone)]
pub struct Cancellations(Arc<Mutex<HashMap<Key, Option<oneshot::Sender<()>>>>>);

impl Cancellations {
    /// Returns a future that resolves when the pop is cancelled. It never resolves if the pop has no id, or an id
    /// that is in use: a former master forwards the pops of several proxies over one connection.
    pub fn register(&self, peer: u64, poll: Option<i64>) -> impl Future<Output = ()> + use<> {
        let registration = poll.and_then(|poll| {
            let key = (peer, poll);
            let mut all = self.0.lock();
            (!all.contains_key(&key)).then(|| {
                let (sender, cancelled) = oneshot::channel();
                all.insert(key, Some(sender));
                Registration { all: self.clone(), key, cancelled }
            })
        });
        async move {
            let Some(mut registration) = registration else { return std::future::pending().await };
            let _ = (&mut registration.cancelled).await;
        }
    }

    /// Does nothing if the pop has been answered.
    pub fn cancel(&self, peer: u64, poll: i64) {
        self.0.lock().entry((peer, poll)).and_modify(|sender| *sender = None);
    }
}

/// Removes the entry when the pop ends.
struct Registration {
    all: Cancellations,
    key: Key,
    cancelled: oneshot::Receiver<()>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn only_the_named_pop_of_the_connection_is_cancelled_and_no_entry_remains() {
        let all = Cancellations::default();
        let pops = [(1, Some(7)), (1, Some(7)), (1, Some(8)), (2, Some(7)), (1, None)];
        let pops = pops.map(|(peer, poll)| all.register(peer, poll));
        all.cancel(1, 7);
        all.cancel(1, 9);
        let ended =
            pops.map(|it| pin!(it).poll(&mut Context::from_waker(Waker::noop())).is_ready());
        assert_eq!(ended, [true, false, false, false, false]);
        drop(all.register(3, Some(1)));
        assert!(all.0.lock().is_empty());
    }
}
