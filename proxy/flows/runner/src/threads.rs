//! The threads that run steps, and their watchdog.
//!
//! Step threads have a low priority and open no connections, so a thread that is stuck can be
//! abandoned without harm to other work.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use flow_js::Probe;
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use remoting::process::Shutdown;
use tokio::sync::{mpsc, oneshot};
use tokio::task::LocalSet;
use tokio_util::sync::DropGuard;
use tracing::error;

/// Limit (Flow functions): One call of a function that ignores its time limit. The event then
/// becomes a dead letter.
///
/// The margin is large because a busy machine gives step threads little time.
pub(crate) const STUCK_SECONDS: u32 = 15;
const STACK_BYTES: usize = 8 << 20;

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

#[derive(Debug)]
pub(crate) struct Threads {
    threads_max: usize,
    threads: Mutex<Vec<Arc<Thread>>>,
}

#[derive(Debug)]
struct Thread {
    jobs: mpsc::UnboundedSender<Job>,
    /// Cancelled when the thread ends, and when the watchdog abandons the thread.
    ended: Shutdown,
}

/// A future on a step thread. Dropping this value cancels the future.
#[derive(Debug)]
pub(crate) struct Lease {
    thread: Arc<Thread>,
    is_running: Arc<AtomicBool>,
    _cancel: DropGuard,
}

/// The reason why a future on a step thread has not answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lost {
    /// A function of this future cannot be interrupted.
    Stuck,
    /// The future has panicked, or its thread was abandoned because of another future.
    Ended,
}

impl Threads {
    pub(crate) fn new(threads_max: usize) -> Self {
        Self { threads_max: threads_max.max(1), threads: Mutex::default() }
    }

    /// Runs the future that `start` returns on the thread with the fewest futures.
    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        start: impl FnOnce() -> F + Send + 'static,
    ) -> worker::Result<Lease> {
        let thread = self.choose().map_err(|error| format!("cannot start a thread: {error}"))?;
        let cancel = Shutdown::new();
        let is_running = Arc::<AtomicBool>::default();

        let cancelled = cancel.clone();
        let flag = is_running.clone();
        let job = move || -> LocalBoxFuture<'static, ()> {
            Box::pin(async move {
                let mut future = pin!(start());
                let observed = std::future::poll_fn(|context| {
                    flag.store(true, Ordering::Relaxed);
                    let poll = future.as_mut().poll(context);
                    flag.store(false, Ordering::Relaxed);
                    poll
                });
                cancelled.run_until_cancelled(observed).await;
            })
        };

        // If the thread has ended, the caller finds that out when it waits for an answer.
        let _ = thread.jobs.send(Box::new(job));
        Ok(Lease { thread, is_running, _cancel: cancel.drop_guard() })
    }

    fn choose(&self) -> std::io::Result<Arc<Thread>> {
        let mut threads = self.threads.lock();
        threads.retain(|thread| !thread.ended.is_cancelled());

        // Each lease holds one reference to its thread.
        let least = threads.iter().min_by_key(|thread| Arc::strong_count(thread));
        let is_full = threads.len() >= self.threads_max;
        if let Some(thread) = least.filter(|thread| is_full || Arc::strong_count(thread) == 1) {
            return Ok(thread.clone());
        }

        let thread = Arc::new(Thread::start()?);
        threads.push(thread.clone());
        Ok(thread)
    }
}

impl Thread {
    /// Starts a thread that ends when the returned value is dropped.
    fn start() -> std::io::Result<Self> {
        let ended = Shutdown::new();
        let (jobs, mut queue) = mpsc::unbounded_channel::<Job>();
        let (probe_sender, probe) = oneshot::channel();

        let stop = ended.clone();
        let serve = move || {
            let _ends = stop.clone().drop_guard();
            machine::run_in_background();
            let _ = probe_sender.send(Probe::of_this_thread());

            let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_time().build()
            else {
                return;
            };
            let accepting = async {
                while let Some(job) = queue.recv().await {
                    tokio::task::spawn_local(job());
                }
            };
            LocalSet::new().block_on(&runtime, stop.run_until_cancelled(accepting));
        };

        std::thread::Builder::new()
            .name("flow-steps".into())
            .stack_size(STACK_BYTES)
            .spawn(serve)?;
        tokio::spawn(ended.clone().run_until_cancelled_owned(watch(probe, ended.clone())));
        Ok(Self { jobs, ended })
    }
}

/// Abandons a thread that is stuck. It counts its own wake-ups, so a process that was frozen causes
/// no false alarm.
async fn watch(probe: oneshot::Receiver<Probe>, ended: Shutdown) {
    let Ok(probe) = probe.await else { return };

    let mut last = None;
    let mut seconds = 0;
    while seconds < STUCK_SECONDS {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let call = probe.running_call();
        seconds = if call.is_some() && call == last { seconds + 1 } else { 0 };
        last = call;
    }

    error!(
        "a flow's function cannot be interrupted; its thread is abandoned and runs until the \
         function returns"
    );
    ended.cancel();
}

impl Lease {
    /// Waits for an answer from the future.
    pub(crate) async fn answer<T>(&self, answer: oneshot::Receiver<T>) -> Result<T, Lost> {
        match self.thread.ended.run_until_cancelled(answer).await {
            Some(answer) => answer.map_err(|_| Lost::Ended),
            None if self.is_running.load(Ordering::Relaxed) => Err(Lost::Stuck),
            None => Err(Lost::Ended),
        }
    }
}
