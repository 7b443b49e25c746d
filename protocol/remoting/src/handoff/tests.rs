//! Tests which thread runs a task, and that no wake-up is lost between threads.

use std::collections::HashSet;
use std::sync::mpsc as sync;
use std::thread::{self, ThreadId};

use tokio::sync::oneshot;

use super::*;
use crate::process::{DropGuard, Shutdown};

const PATIENCE: Duration = Duration::from_secs(30);

struct Worker {
    runtime: Handle,
    thread: ThreadId,
    _stop: DropGuard,
}

impl Worker {
    fn start(team: &Team) -> Self {
        let runtime = watch_sleep(&mut Builder::new_current_thread()).enable_all().build().unwrap();
        let handle = runtime.handle().clone();
        let team = team.clone();
        let stop = Shutdown::new();
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            runtime.spawn(join(team));
            runtime.block_on(stopped.cancelled());
        });
        Self { runtime: handle, thread: thread.thread().id(), _stop: stop.drop_guard() }
    }

    /// Returns when `act` and the tasks that it has woken on this thread have run.
    fn run(&self, act: impl FnOnce(&Here) + Send + 'static) {
        let (done, is_done) = sync::channel();
        self.runtime.spawn(async move {
            with_here(act).unwrap();
            tokio::task::yield_now().await;
            done.send(())
        });
        is_done.recv_timeout(PATIENCE).unwrap();
    }

    /// Starts a task that waits to be woken and then calls `act`.
    fn waiting(&self, act: impl FnOnce() + Send + 'static) -> oneshot::Sender<()> {
        let (wake, woken) = oneshot::channel();
        let task = async move {
            woken.await.unwrap();
            act();
        };
        self.run(|_| spawn(Box::pin(task)));
        wake
    }

    /// Like `waiting`, but the task reports the thread on which it runs.
    fn telling(&self, tell: &sync::Sender<ThreadId>) -> oneshot::Sender<()> {
        let tell = tell.clone();
        self.waiting(move || tell.send(thread::current().id()).unwrap())
    }

    /// Blocks the thread, marked as asleep or awake, until the returned sender is dropped.
    fn hold(&self, asleep: bool) -> sync::Sender<()> {
        let (held, is_held) = sync::channel();
        let (go_on, goes_on) = sync::channel();
        self.runtime.spawn(async move {
            with_here(|here| here.home.asleep.store(asleep, Ordering::Relaxed));
            held.send(()).unwrap();
            goes_on.recv()
        });
        is_held.recv_timeout(PATIENCE).unwrap();
        go_on
    }

    /// Wakes all `tasks` in one poll, after a simulated sleep of `slept`.
    fn wake(&self, slept: Duration, tasks: Vec<oneshot::Sender<()>>) {
        self.run(move |here| {
            let now = clock::instant();
            here.fall_asleep(now);
            here.wake_up(now + slept);
            tasks.into_iter().for_each(|task| task.send(()).unwrap());
        });
    }
}

#[test]
fn only_a_quiet_worker_runs_tasks_of_others_and_only_a_few_of_a_sleeping_one_of_its_team() {
    const TASKS: usize = TURNS_MAX as usize + 3;
    for (slept, is_asleep, same_team, taken_over) in [
        (SLEPT_MIN, true, true, TURNS_MAX as usize),
        (SLEPT_MIN / 2, true, true, 0),
        (SLEPT_MIN, false, true, 0),
        (SLEPT_MIN, true, false, 0),
    ] {
        let team = Team::default();
        let (tell, told) = sync::channel();
        let home = Worker::start(&team);
        let waking = Worker::start(&if same_team { team } else { Team::default() });
        let tasks = (0..TASKS).map(|_| home.telling(&tell)).collect();
        let held = home.hold(is_asleep);
        waking.wake(slept, tasks);
        drop(held);
        let ran: Vec<_> = (0..TASKS).map(|_| told.recv_timeout(PATIENCE).unwrap()).collect();
        let on = |worker: &Worker| ran.iter().filter(|thread| **thread == worker.thread).count();
        let case = (slept, is_asleep, same_team);
        assert_eq!((on(&waking), on(&home)), (taken_over, TASKS - taken_over), "{case:?}");
    }
}

#[test]
fn a_defect_in_a_guest_ends_no_other_task_and_leaves_nothing_behind() {
    let team = Team::default();
    let (tell, told) = sync::channel();
    let [home, quiet] = [(); 2].map(|()| Worker::start(&team));
    let tasks = vec![home.waiting(|| panic!("a planted defect")), home.telling(&tell)];
    let held = home.hold(true);
    quiet.wake(SLEPT_MIN, tasks);
    assert_eq!(told.recv_timeout(PATIENCE), Ok(quiet.thread));
    drop(held);
    home.run(|here| here.wake_up(clock::instant()));
    // Two tasks remain: the one that runs guests, and the one that makes this assertion.
    home.run(|_| assert_eq!(Handle::current().metrics().num_alive_tasks(), 2));
}

#[test]
fn a_task_that_waits_ends_with_its_worker() {
    let worker = Worker::start(&Team::default());
    let (held, is_held) = sync::channel::<()>();
    let _never_woken = worker.waiting(move || drop(held));
    drop(worker);
    assert_eq!(is_held.recv_timeout(PATIENCE), Err(sync::RecvTimeoutError::Disconnected));
}

#[test]
fn no_wake_up_is_lost_while_threads_compete_for_a_task() {
    const ROUNDS: usize = 2000;
    let team = Team::default();
    let [home, others @ ..] = [(); 3].map(|()| Worker::start(&team));
    let (ask, mut asked) = mpsc::unbounded_channel::<sync::Sender<ThreadId>>();
    let answering = async move {
        while let Some(answer) = asked.recv().await {
            yield_to_ready().await;
            answer.send(thread::current().id()).unwrap();
        }
    };
    spawn_on(&home.runtime, Box::pin(answering));
    let (answer, answered) = sync::channel();
    let mut threads = HashSet::new();
    for round in 0..ROUNDS {
        for worker in others.iter().chain([&home]).take(1 + round % 3) {
            let ask = ask.clone();
            let answer = answer.clone();
            worker.runtime.spawn(async move { ask.send(answer) });
        }
        threads.extend((0..1 + round % 3).map(|_| answered.recv_timeout(PATIENCE).unwrap()));
        // Vary the idle time, so that workers sleep both shorter and longer than `SLEPT_MIN`.
        if round % 4 > 0 {
            thread::sleep(SLEPT_MIN);
        }
    }
    assert!(threads.len() > 1, "the task never left its thread");
}
