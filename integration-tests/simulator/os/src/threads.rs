//! Which threads wait for what, and which one runs next. This file makes no system calls.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::Ipv4Addr;
use std::os::fd::RawFd;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

/// A group of threads that share an address and a clock, and that stop together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessId(pub(crate) usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ThreadId(pub(crate) usize);

/// The event for which a thread waits, beside its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// A wake-up of the futex at this address.
    Futex(usize),
    /// Readiness of this epoll descriptor.
    Readiness(RawFd),
    End(ThreadId),
    Never,
}

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) name: &'static str,
    pub(crate) host: Ipv4Addr,
    pub(crate) clock_ahead_ms: i64,
    /// While the process is paused, the threads that could run.
    held: Option<Vec<ThreadId>>,
}

#[derive(Debug)]
struct Thread {
    process: ProcessId,
    wait: Option<Wait>,
    has_timed_out: bool,
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    event: Event,
    deadline: Option<Duration>,
    /// Orders the threads that wait for one event.
    number: u64,
}

#[derive(Debug)]
pub(crate) struct Threads {
    pub(crate) now: Duration,
    pub(crate) fingerprint: u64,
    pub(crate) processes: Vec<Process>,
    threads: Vec<Thread>,
    runnable: Vec<ThreadId>,
    waiters: BTreeMap<(Event, u64), ThreadId>,
    deadlines: BTreeSet<(Duration, ThreadId)>,
    waits: u64,
    random: Xoshiro256PlusPlus,
}

impl Threads {
    pub(crate) fn new(random: Xoshiro256PlusPlus) -> Self {
        Self {
            now: Duration::ZERO,
            fingerprint: 0,
            processes: Vec::new(),
            threads: Vec::new(),
            runnable: Vec::new(),
            waiters: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            waits: 0,
            random,
        }
    }

    pub(crate) fn add_process(&mut self, name: &'static str, host: Ipv4Addr) -> ProcessId {
        self.processes.push(Process { name, host, clock_ahead_ms: 0, held: None });
        ProcessId(self.processes.len() - 1)
    }

    /// Adds a thread, which neither waits nor is runnable yet.
    pub(crate) fn add(&mut self, process: ProcessId) -> ThreadId {
        self.threads.push(Thread { process, wait: None, has_timed_out: false });
        ThreadId(self.threads.len() - 1)
    }

    pub(crate) fn make_runnable(&mut self, thread: ThreadId) {
        let process = &mut self.processes[self.threads[thread.0].process.0];
        process.held.as_mut().unwrap_or(&mut self.runnable).push(thread);
    }

    pub(crate) fn wait(&mut self, thread: ThreadId, event: Event, deadline: Option<Duration>) {
        self.waits += 1;
        self.threads[thread.0].wait = Some(Wait { event, deadline, number: self.waits });
        self.waiters.insert((event, self.waits), thread);
        self.deadlines.extend(deadline.map(|deadline| (deadline, thread)));
    }

    /// Wakes the threads that have waited longest for `event`, and returns their number.
    pub(crate) fn wake(&mut self, event: Event, count_max: usize) -> usize {
        for count in 0..count_max {
            let first = self.waiters.range((event, 0)..(event, u64::MAX)).next();
            let Some((_, &thread)) = first else { return count };
            self.end_wait(thread, false);
            self.make_runnable(thread);
        }
        count_max
    }

    fn end_wait(&mut self, thread: ThreadId, has_timed_out: bool) {
        self.threads[thread.0].has_timed_out = has_timed_out;
        let Some(Wait { event, deadline, number }) = self.threads[thread.0].wait.take() else {
            return;
        };
        self.waiters.remove(&(event, number));
        if let Some(deadline) = deadline {
            self.deadlines.remove(&(deadline, thread));
        }
    }

    /// Whether the last wait of the thread has ended at its deadline.
    pub(crate) fn has_timed_out(&self, thread: ThreadId) -> bool {
        self.threads[thread.0].has_timed_out
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Moves the clock, and wakes the threads whose deadlines have passed.
    pub(crate) fn advance_to(&mut self, time: Duration) {
        self.now = self.now.max(time);
        while let Some(&(deadline, thread)) = self.deadlines.first()
            && deadline <= self.now
        {
            self.end_wait(thread, true);
            self.make_runnable(thread);
        }
    }

    /// Takes one of the runnable threads, as the seed decides.
    pub(crate) fn choose(&mut self) -> Option<ThreadId> {
        if self.runnable.is_empty() {
            return None;
        }
        let thread = self.runnable.swap_remove(self.random.random_range(0..self.runnable.len()));

        let mut hasher = DefaultHasher::new();
        (self.fingerprint, self.now, thread).hash(&mut hasher);
        self.fingerprint = hasher.finish();
        Some(thread)
    }

    pub(crate) fn pause(&mut self, process: ProcessId) {
        let own = self.runnable.extract_if(.., |thread| self.threads[thread.0].process == process);
        self.processes[process.0].held.get_or_insert_default().extend(own);
    }

    pub(crate) fn resume(&mut self, process: ProcessId) {
        self.runnable.extend(self.processes[process.0].held.take().into_iter().flatten());
    }

    pub(crate) fn kill(&mut self, process: ProcessId) {
        self.runnable.retain(|thread| self.threads[thread.0].process != process);
        self.processes[process.0].held = None;
        for index in 0..self.threads.len() {
            if self.threads[index].process == process {
                self.end_wait(ThreadId(index), false);
            }
        }
    }
}
