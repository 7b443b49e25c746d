//! Task handoff: a lightly loaded worker runs the task that it wakes, instead of waking the thread
//! of that task.
//!
//! On an idle machine, waking a thread costs more than answering a long poll.
//! Under load no worker sleeps for long, and every task stays on its own thread.

use std::cell::{Cell, OnceCell};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::mpsc;

use crate::clock;

/// A worker that has slept for this long is idle enough to run the tasks of other workers.
const SLEPT_MIN: Duration = Duration::from_micros(50);
/// The number of times that a worker polls the tasks of other workers between two sleeps.
/// One gRPC response needs two or three polls.
const TURNS_MAX: u32 = 6;

thread_local! {
    /// Unset on a thread that is not a worker.
    static HERE: OnceCell<Here> = const { OnceCell::new() };
}

/// The future of a task.
pub type Job = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A group of workers that stop together. Handoff is limited to a team, because a task may hold a
/// timer of any worker that has run it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Team(Arc<()>);

/// The state of a worker that other threads can access.
struct Home {
    team: Team,
    asleep: AtomicBool,
    /// The wakers of this worker's tasks that ended on other threads. These tasks hold no
    /// resources, so their cleanup waits until the worker wakes for another reason.
    ended: Mutex<Vec<Waker>>,
}

/// The thread-local state of a worker.
struct Here {
    home: Arc<Home>,
    asleep_since: Cell<Instant>,
    /// The polls of other workers' tasks that this worker may still make before it sleeps again.
    turns: Cell<u32>,
    /// The queue of the tasks that this worker has taken over.
    guests: mpsc::UnboundedSender<Arc<Task>>,
    /// The tasks of other workers that wait for this thread, or run on it.
    guest_count: Cell<usize>,
    woken: Cell<u64>,
}

struct Task {
    /// Locked during a poll. `None` after the task has ended.
    future: Mutex<Option<Job>>,
    home: Arc<Home>,
    /// The waker that schedules the task on its own thread.
    at_home: OnceLock<Waker>,
    /// Whether the task is queued on another thread.
    is_guest: AtomicBool,
}

/// Installs the hooks that record when a worker's thread parks and unparks.
pub(crate) fn watch_sleep(builder: &mut Builder) -> &mut Builder {
    builder
        .on_thread_park(|| with_here(|here| here.fall_asleep(clock::instant())).unwrap_or_default())
        .on_thread_unpark(|| with_here(|here| here.wake_up(clock::instant())).unwrap_or_default())
}

/// Makes this thread a worker of `team`. The returned future runs the tasks that the worker takes
/// over.
pub(crate) fn join(team: Team) -> impl Future<Output = ()> {
    let (guests, mut arriving) = mpsc::unbounded_channel::<Arc<Task>>();
    let here = Here {
        home: Arc::new(Home { team, asleep: AtomicBool::new(false), ended: Mutex::default() }),
        asleep_since: Cell::new(clock::instant()),
        turns: Cell::new(0),
        guests,
        guest_count: Cell::new(0),
        woken: Cell::new(0),
    };
    assert!(HERE.with(|cell| cell.set(here).is_ok()), "a thread becomes a worker once");

    async move {
        while let Some(task) = arriving.recv().await {
            task.run_as_guest();
            with_here(|here| here.guest_count.update(|count| count - 1));
        }
    }
}

/// Spawns a task on this thread. If the thread is a worker, other workers of its team may run the
/// task while the thread sleeps.
pub fn spawn(future: Job) {
    let Some(home) = with_here(|here| here.home.clone()) else {
        tokio::spawn(future);
        return;
    };

    let future = Mutex::new(Some(future));
    let at_home = OnceLock::new();
    let task = Arc::new(Task { future, home, at_home, is_guest: AtomicBool::new(false) });
    tokio::spawn(AtHome { waker: task.clone().into(), task });
}

/// Calls [`spawn`] on the thread of `runtime`.
pub(crate) fn spawn_on(runtime: &Handle, future: Job) {
    runtime.spawn(async move { spawn(future) });
}

/// How many tasks this thread has woken that it will run itself.
pub(crate) fn woken() -> u64 {
    with_here(|here| here.woken.get()).unwrap_or(0)
}

pub(crate) fn is_worker() -> bool {
    with_here(|_| ()).is_some()
}

/// Whether a task of another worker runs on this thread, or waits for it.
pub(crate) fn has_guests() -> bool {
    with_here(|here| here.guest_count.get() > 0).unwrap_or(false)
}

/// Yields to the ready tasks of this thread. Unlike `yield_now`, it does not poll the kernel for
/// I/O events.
pub(crate) async fn yield_to_ready() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn with_here<T>(act: impl FnOnce(&Here) -> T) -> Option<T> {
    HERE.try_with(|here| here.get().map(act)).ok().flatten()
}

impl Here {
    fn fall_asleep(&self, now: Instant) {
        self.turns.set(0);
        self.asleep_since.set(now);
        self.home.asleep.store(true, Ordering::Relaxed);
    }

    fn wake_up(&self, now: Instant) {
        self.home.asleep.store(false, Ordering::Relaxed);
        if now.saturating_duration_since(self.asleep_since.get()) >= SLEPT_MIN {
            self.turns.set(TURNS_MAX);
        }
        for waker in self.home.ended.lock().drain(..) {
            waker.wake();
        }
    }

    /// Tries to queue a woken task on this thread. Returns false if the task must be woken on its
    /// own thread.
    fn take_over(&self, task: &Arc<Task>) -> bool {
        if Arc::ptr_eq(&self.home, &task.home) {
            self.woken.set(self.woken.get() + 1);
            return false;
        }

        let is_same_team = Arc::ptr_eq(&self.home.team.0, &task.home.team.0);
        if self.turns.get() == 0 || !is_same_team || !task.home.asleep.load(Ordering::Relaxed) {
            return false;
        }

        // The task may already be queued. This swap pairs with the one in `run_as_guest`, so the
        // queued poll sees the cause of this wake-up.
        if task.is_guest.swap(true, Ordering::AcqRel) {
            return true;
        }

        self.turns.set(self.turns.get() - 1);
        self.woken.set(self.woken.get() + 1);
        self.guest_count.update(|count| count + 1);
        self.guests.send(task.clone()).is_ok()
    }
}

impl Task {
    fn run_as_guest(self: Arc<Self>) {
        self.is_guest.swap(false, Ordering::AcqRel);
        let Some(mut future) = self.future.try_lock() else { return self.wake_at_home() };

        let waker = Waker::from(self.clone());
        // A panic ends only that task, as it would on the task's own thread.
        let turn = catch_unwind(AssertUnwindSafe(|| take_turn(&mut future, &waker)));
        if !matches!(turn, Ok(Poll::Pending)) {
            self.home.ended.lock().extend(self.at_home.get().cloned());
        }
    }

    fn wake_at_home(&self) {
        if let Some(waker) = self.at_home.get() {
            waker.wake_by_ref();
        }
    }
}

/// Polls the future once. A future that completes or panics is dropped, so that no other thread
/// polls it again.
fn take_turn(future: &mut Option<Job>, waker: &Waker) -> Poll<()> {
    let Some(mut running) = future.take() else { return Poll::Ready(()) };
    let turn = running.as_mut().poll(&mut Context::from_waker(waker));
    if turn.is_pending() {
        *future = Some(running);
    }
    turn
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if with_here(|here| here.take_over(self)) != Some(true) {
            self.wake_at_home();
        }
    }
}

/// The future that represents a task in the runtime of its own thread.
struct AtHome {
    task: Arc<Task>,
    waker: Waker,
}

impl Future for AtHome {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // The waker of a spawned task never changes, so it is stored once.
        self.task.at_home.get_or_init(|| cx.waker().clone());
        // This blocks for at most one poll by another thread.
        // It cannot deadlock: other threads only use `try_lock`, and no other lock is held here.
        take_turn(&mut self.task.future.lock(), &self.waker)
    }
}

impl Drop for AtHome {
    fn drop(&mut self) {
        // Break the reference cycle: the resources that the future waits for hold its waker, which
        // owns the future.
        let future = self.task.future.lock().take();
        drop(future);
    }
}

#[cfg(test)]
mod tests;
