//! The single handle on a broker's role in its group: the configuration or a controller sets the role, and reads the status
//! that other members need.
//!
//! ```text
//! controller task                     Replica                     broker
//!   got an id            -> set_id(id)
//!   register, heartbeat  <- status()
//!   elected              -> lead(epoch, set, ..)  -> serves once every member of the set has its log
//!   another is elected   -> follow(address, epoch)-> cuts its log if it must, copies, serves reads
//!   election begins      -> seal()                -> follows nobody, and says what it has
//!   set to be changed    <- wanted_in_sync()
//!   set was changed      -> agreed(set) | refused()
//! ```

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use store::{Epochs, Store};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tracing::warn;

use crate::leader::Leader;
use crate::replica_set::InSync;
use crate::{history, incomplete, intact};

/// What a broker is to its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Nobody has said it yet, or an election is under way: it serves nobody and follows nobody.
    #[default]
    Waiting,
    /// The master. `epoch` is nothing where roles are fixed.
    Master { epoch: Option<i32> },
    /// A follower of the master at this address. `connected` while it takes its log.
    Follower { master: String, epoch: Option<i32>, connected: bool },
}

/// What a replica has of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub role: Role,
    /// The last epoch of the log, or 0 if the log has no epochs. Within one history, the replica with the highest
    /// `(epoch, end)` has everything that was ever acknowledged.
    pub epoch: i32,
    /// Where the log ends.
    pub end: u64,
    /// Everything before this position is kept by the whole in-sync set.
    pub confirmed: u64,
    /// The process has led, or has caught up with a master. Until then the log may have lost its end, by a power cut or
    /// by a restore from a snapshot.
    pub is_verified: bool,
    /// The log is not verified, but the store shows that it is [`intact`].
    pub is_intact: bool,
    /// The epoch and the end are current, and nothing is appended to the log.
    pub is_idle: bool,
    /// The master's kept files are not copied yet, so the log is neither verified nor intact.
    pub lacks_kept: bool,
}

/// What the broker is told to become.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    Lead {
        epoch: Option<i32>,
        in_sync: InSync,
    },
    /// `master` is the master's address for clients, by which the others know it.
    Follow {
        master: String,
        epoch: Option<i32>,
    },
    Wait,
}

/// An order did not become true.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    #[error("epoch {given} is outdated; the current epoch is {known}")]
    Old { given: i32, known: i32 },
    #[error("the role change was superseded by a newer one")]
    Overtaken,
    #[error("the broker is shutting down")]
    Ended,
    #[error("{0}")]
    Failed(String),
}

/// An order on its way to the broker, which answers it when it is true.
#[derive(Debug)]
pub struct Ordered {
    pub order: Order,
    pub done: oneshot::Sender<Result<(), OrderError>>,
}

/// The handle. It may be cloned and kept by anybody.
#[derive(Clone, Debug)]
pub struct Replica {
    orders: mpsc::UnboundedSender<Ordered>,
    now: Arc<Mutex<Now>>,
    role: Arc<watch::Sender<Role>>,
    /// Wakes the task that talks to the controllers.
    pub(crate) news: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Now {
    /// The broker's id in its group, where the controller gave it.
    id: Option<i64>,
    /// The newest epoch that an order named. What comes with an earlier one is refused.
    epoch: i32,
    store: Weak<Store>,
    leader: Option<Arc<Leader>>,
    /// The controllers count this replica among those that have everything acknowledged.
    in_sync: bool,
    /// The master it was told to follow, unless it was told to lead since.
    elected: Option<String>,
    /// Why the group has no master, as an explanation for operators.
    waits_for: Option<String>,
    /// The epoch of a master that no nameserver lists.
    unlisted_master: Option<i32>,
    /// What it was when the store was open last.
    last: Status,
    /// The last read of the epochs has failed.
    lacks_epochs: bool,
}

impl Replica {
    /// The handle, and where the broker takes its orders from.
    pub fn new() -> (Self, mpsc::UnboundedReceiver<Ordered>) {
        let (orders, taken) = mpsc::unbounded_channel();
        (Self { orders, now: Arc::default(), role: Arc::default(), news: Arc::default() }, taken)
    }

    /// The id that the controller gave this broker, by which in-sync sets name it; said before any role.
    pub fn set_id(&self, id: i64) {
        self.now.lock().id = Some(id);
    }

    /// Accepts orders of any epoch again, because the broker registers anew.
    pub(crate) fn forget_epoch(&self) {
        self.now.lock().epoch = 0;
    }

    pub fn id(&self) -> Option<i64> {
        self.now.lock().id
    }

    /// Makes this broker the master of `epoch`, whose in-sync set is `in_sync`, itself among them. Resolves when it
    /// serves: when every member has what it has, so that nothing a reader sees can be taken back. Members that do not come
    /// are found by [`Replica::wanted_in_sync`]. An earlier epoch than one it knows is refused.
    pub async fn lead(&self, epoch: i32, in_sync: InSync) -> Result<(), OrderError> {
        self.order(epoch, Order::Lead { epoch: Some(epoch), in_sync }).await
    }

    /// Makes this broker follow the master of `epoch`, whose address for clients is `master`. Resolves when it has
    /// begun to; connecting again, cutting its log and copying anew are its own business.
    pub async fn follow(&self, master: &str, epoch: i32) -> Result<(), OrderError> {
        let master = master.to_owned();
        self.order(epoch, Order::Follow { master, epoch: Some(epoch) }).await
    }

    /// Ends `epoch` here, before a master of the next one is chosen: a follower takes nothing more of it, so that its
    /// master gets nothing acknowledged, and a master serves no longer. Returns what this replica has then.
    pub async fn seal(&self, epoch: i32) -> Result<Status, OrderError> {
        self.order(epoch, Order::Wait).await?;
        Ok(self.status())
    }

    async fn order(&self, epoch: i32, order: Order) -> Result<(), OrderError> {
        {
            let mut now = self.now.lock();
            if epoch < now.epoch {
                return Err(OrderError::Old { given: epoch, known: now.epoch });
            }
            now.epoch = epoch;
            match &order {
                Order::Lead { .. } => now.elected = None,
                Order::Follow { master, .. } => now.elected = Some(master.clone()),
                Order::Wait => {}
            }
        }
        let (done, answer) = oneshot::channel();
        self.orders.send(Ordered { order, done }).map_err(|_| OrderError::Ended)?;
        answer.await.map_err(|_| OrderError::Ended)?
    }

    /// Where another broker serves clients that this one was told to follow, though it may not have begun to.
    pub fn elected(&self) -> Option<String> {
        self.now.lock().elected.clone()
    }

    /// What this replica is and has, for registrations and heartbeats. Costs little.
    pub fn status(&self) -> Status {
        let mut now = self.now.lock();
        let store = now.store.upgrade();
        let mut is_current = false;
        if let Some(store) = store {
            let end = store.appended_position();
            let mut has_run_alone = false;
            // After a failed read, the last position that was read remains, and no election takes it as final.
            match Epochs::read(store.root()) {
                Ok(epochs) => {
                    is_current = true;
                    let earlier = history::before_fixed_roles(&epochs).filter(|_| now.in_sync);
                    has_run_alone = earlier.is_some();
                    (now.last.epoch, now.last.end) =
                        earlier.unwrap_or_else(|| (epochs.last().map_or(0, |it| it.number), end));
                }
                Err(error) if !now.lacks_epochs => {
                    warn!(%error, "cannot read the epochs of the log; elections after restarts wait for this broker");
                }
                Err(_) => {}
            }
            now.lacks_epochs = !is_current;
            let lacks_kept = incomplete::lacks_kept(store.root());
            now.last.lacks_kept = lacks_kept;
            now.last.is_verified &= !lacks_kept;
            now.last.is_intact = !now.last.is_verified
                && !lacks_kept
                && !has_run_alone
                && intact::holds(store.root(), end);
            now.last.confirmed = match &now.leader {
                Some(leader) => leader.safe_position(),
                None => store.confirmed_position(),
            };
        }
        now.last.role = self.role.borrow().clone();
        now.last.is_idle = is_current
            && matches!(now.last.role, Role::Waiting | Role::Follower { connected: false, .. });
        now.last.clone()
    }

    /// Records whether the log is known to have everything that the group has acknowledged.
    pub fn set_verified(&self, is_verified: bool) {
        if std::mem::replace(&mut self.now.lock().last.is_verified, is_verified) != is_verified {
            self.news.notify_one();
        }
    }

    /// Why the group has no master, while this broker waits for one.
    pub fn waits_for(&self) -> Option<String> {
        self.now.lock().waits_for.clone()
    }

    pub fn set_waits_for(&self, explanation: Option<String>) {
        self.now.lock().waits_for = explanation;
    }

    /// Reports that clients cannot find the master of this epoch. This replica then asks to replace it.
    pub fn report_unlisted_master(&self, epoch: i32) {
        self.now.lock().unlisted_master = Some(epoch);
    }

    pub(crate) fn take_unlisted_master(&self) -> Option<i32> {
        self.now.lock().unlisted_master.take()
    }

    /// Changes with the role.
    pub fn roles(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    /// The in-sync set this master wants its controller to agree to, if that is another one than it has; to be asked
    /// again and again. Until [`Replica::agreed`] or [`Replica::refused`] the members of both sets are waited for, since
    /// an answer that was lost may have been a yes.
    pub fn wanted_in_sync(&self) -> Option<BTreeSet<i64>> {
        self.leader()?.change(|set, now_ms| set.ask(now_ms))
    }

    /// The controller has this set now, whoever asked for it.
    pub fn agreed(&self, in_sync: InSync) {
        if let Some(leader) = self.leader() {
            leader.change(|set, now_ms| set.agreed(in_sync, now_ms));
        }
    }

    /// The controller has said no, so that the set is what it was. An answer that did not come is no such word.
    pub fn refused(&self) {
        if let Some(leader) = self.leader() {
            leader.change(|set, _| set.refused());
        }
    }

    /// Whether the log is verified, and the controllers counted this replica as in sync when it last asked.
    pub fn is_complete(&self) -> bool {
        let now = self.now.lock();
        now.in_sync && now.last.is_verified
    }

    /// What the controllers say of this replica.
    pub(crate) fn set_in_sync(&self, in_sync: bool) {
        self.now.lock().in_sync = in_sync;
    }

    /// Whether the next replica of the group may be stopped as far as this one goes; if not, a sentence that says why.
    pub fn ready(&self) -> Result<(), String> {
        let role = self.role.borrow().clone();
        if let Some(explanation) = self.waits_for() {
            return Err(explanation);
        }
        let is_complete = self.is_complete();
        let store = self.now.lock().store.upgrade();
        let lacks_kept = store.is_some_and(|store| incomplete::lacks_kept(store.root()));
        let why = match role {
            Role::Waiting => "the controller has not yet named a master for this broker group",
            Role::Follower { connected: false, .. } => {
                "this slave is not yet connected to its master"
            }
            Role::Follower { .. } if lacks_kept => incomplete::COPYING_KEPT,
            Role::Follower { epoch: Some(_), .. } if !is_complete => {
                "this slave has not yet caught up with its master"
            }
            Role::Master { .. } | Role::Follower { .. } => return Ok(()),
        };
        Err(why.to_owned())
    }

    /// The master's side of replication, while this broker is one.
    pub fn leader(&self) -> Option<Arc<Leader>> {
        self.now.lock().leader.clone()
    }

    /// For the broker: what it is now, and with which store.
    pub fn is_now(&self, role: Role, store: &Arc<Store>, leader: Option<Arc<Leader>>) {
        {
            let mut now = self.now.lock();
            (now.store, now.leader) = (Arc::downgrade(store), leader);
            now.last.is_verified |= matches!(role, Role::Master { .. });
        }
        let is_waiting = role == Role::Waiting;
        self.role.send_replace(role);
        if is_waiting {
            // An election may wait for the position of this log.
            self.news.notify_one();
        }
    }

    /// The same while only the connection to the master changes.
    pub fn is_connected(&self, is_connected: bool) {
        self.role.send_if_modified(|role| match role {
            Role::Follower { connected, .. } if *connected != is_connected => {
                *connected = is_connected;
                true
            }
            _ => false,
        });
    }
}
