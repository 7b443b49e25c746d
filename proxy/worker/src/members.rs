//! The proxies of a group, and the owner of each named task.
//!
//! Proxies register with the home broker of a task, and all of them compute the same owner from
//! that broker's list. The list is only a hint: if two proxies disagree, a conditional append must
//! let only one of them commit.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use parking_lot::Mutex;
use protocol::flows::hash;
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::watch;

use crate::assignment::{Membership, WorkerGroup};

/// This proxy's memberships in one group.
#[derive(Debug)]
pub struct Members {
    backend: Arc<Backend>,
    group: WorkerGroup,
    proxy_id: String,
    seats: Mutex<HashMap<String, Arc<Seat>>>,
    /// Notified when the view of any seat changes.
    pub(crate) changed: watch::Sender<()>,
    shutdown: Shutdown,
}

/// This proxy's membership on one broker. The proxy stays registered as long as a caller holds this
/// value.
#[derive(Debug, Default)]
pub struct Seat(Mutex<View>);

#[derive(Debug, Default, PartialEq)]
struct View {
    own_id: String,
    ids: Vec<String>,
    /// Whether the previous owners have had time to stop since the last proxy joined.
    is_settled: bool,
}

impl Members {
    /// How often the list of proxies is fetched from a broker.
    pub const REFRESH_PERIOD: Duration = Duration::from_secs(1);

    pub fn new(
        backend: Arc<Backend>,
        group: WorkerGroup,
        proxy_id: String,
        shutdown: Shutdown,
    ) -> Arc<Self> {
        Arc::new(Self {
            backend,
            group,
            proxy_id,
            seats: Mutex::default(),
            changed: watch::Sender::default(),
            shutdown,
        })
    }

    pub fn seat(self: &Arc<Self>, broker: &str) -> Arc<Seat> {
        let mut seats = self.seats.lock();
        if let Some(seat) = seats.get(broker) {
            return seat.clone();
        }

        let seat = Arc::<Seat>::default();
        seats.insert(broker.to_owned(), seat.clone());
        tokio::spawn(self.clone().keep_registered(broker.to_owned(), seat.clone()));
        seat
    }

    /// Refreshes the view of a seat until no caller holds the seat, and then leaves the group.
    async fn keep_registered(self: Arc<Self>, broker: String, seat: Arc<Seat>) {
        let backend = self.backend.clone();
        let shutdown = self.shutdown.clone();
        let mut membership = Membership::new(backend, self.group, &self.proxy_id, shutdown);

        while !self.release_if_unused(&broker, &seat) {
            // While the broker does not answer, the last view stays valid. Its tasks cannot commit
            // anyway.
            if membership.join_group(&broker).await {
                let view = View {
                    own_id: membership.id().to_owned(),
                    ids: membership.members(&broker).to_vec(),
                    is_settled: membership.may_take_over(&broker),
                };
                let mut current = seat.0.lock();
                if *current != view {
                    *current = view;
                    self.changed.send_replace(());
                }
            }

            tokio::select! {
                () = membership.changed() => {}
                () = clock::tick(Self::REFRESH_PERIOD) => {}
                () = self.shutdown.cancelled() => break,
            }
        }
        membership.leave().await;
    }

    fn release_if_unused(&self, broker: &str, seat: &Arc<Seat>) -> bool {
        let mut seats = self.seats.lock();
        // The map and the caller hold one reference each.
        Arc::strong_count(seat) == 2 && seats.remove(broker).is_some()
    }
}

impl Seat {
    /// Returns `None` if another proxy owns the task, and otherwise whether the task may start.
    pub(crate) fn claim(&self, task: &str, is_fenced: bool) -> Option<bool> {
        let view = self.0.lock();
        (owner(&view.ids, task) == Some(&view.own_id)).then_some(is_fenced || view.is_settled)
    }

    /// The id of this proxy, and the ids of all live proxies. Both are empty until the broker has
    /// answered.
    pub fn ids(&self) -> (String, Vec<String>) {
        let view = self.0.lock();
        (view.own_id.clone(), view.ids.clone())
    }
}

/// Rendezvous hashing: a member that joins takes only its own share of the tasks, and no other task
/// moves.
///
/// Do not change this algorithm: proxies of different releases share tasks during an upgrade.
fn owner<'m>(members: &'m [String], task: &str) -> Option<&'m String> {
    members.iter().max_by_key(|member| hash(&[member.as_bytes(), task.as_bytes()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values follow from the algorithm of release cb8b51b0. Never edit them.
    #[test]
    fn hashes_and_owners_never_change() {
        let members =
            ["proxy-1@0000000a", "proxy-2@0000000b", "proxy-3@0000000c"].map(str::to_owned);
        for (task, first_hash, index) in [
            ("0123456789abcdef/source/orders/broker-a/0", 0xd3b7_b55c_bd13_c2ba, 0),
            ("0123456789abcdef/state/1/7", 0xc3a3_9847_069a_9e3e, 1),
            ("0123456789abcdef/target/out/broker-a", 0xe26d_42fb_f889_dacc, 0),
            ("0123456789abcdef/copy/orders/broker-a/0", 0x22f9_0917_0656_f6de, 2),
            ("0123456789abcdef/copy/orders/broker-b/3", 0x19d6_7b27_1739_4276, 2),
            ("0123456789abcdef/coordinator", 0xb3d9_c737_0df9_3b52, 0),
        ] {
            assert_eq!(hash(&[members[0].as_bytes(), task.as_bytes()]), first_hash, "{task}");
            assert_eq!(owner(&members, task), Some(&members[index]), "{task}");
        }
    }

    #[test]
    fn only_a_fenced_task_starts_before_the_handover() {
        let claims = |own_id: &str, is_settled| {
            let view = View { own_id: own_id.to_owned(), ids: vec!["a".to_owned()], is_settled };
            let seat = Seat(Mutex::new(view));
            [true, false].map(|is_fenced| seat.claim("task", is_fenced))
        };
        assert_eq!(claims("a", false), [Some(true), Some(false)]);
        assert_eq!(claims("a", true), [Some(true), Some(true)]);
        assert_eq!(claims("b", true), [None, None]);
    }

    #[test]
    fn a_third_proxy_takes_a_third_of_the_tasks_and_no_others_move() {
        let members = ["proxy-1", "proxy-2", "proxy-3"].map(str::to_owned);
        let tasks = (0..3000).map(|number| format!("flow/state/1/{number}"));
        let moved: Vec<String> =
            tasks.filter(|task| owner(&members[..2], task) != owner(&members, task)).collect();
        assert!((900..1100).contains(&moved.len()), "{} tasks moved", moved.len());
        assert!(moved.iter().all(|task| owner(&members, task) == Some(&members[2])));
    }
}
