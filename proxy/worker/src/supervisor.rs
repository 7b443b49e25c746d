//! Keeps a changing set of named tasks running, and restarts a task that has ended or panicked.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use remoting::process::Shutdown;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinSet};
use tracing::error;

use crate::members::{Members, Seat};

const PANIC_PAUSE: Duration = Duration::from_secs(1);

/// Runs at most one task for each name. `S` describes a task, which starts again if its description
/// changes.
///
/// Call [`Self::assign`] or [`Self::set`], then [`Self::start`] and [`Self::wait`], in a loop.
/// Dropping the supervisor aborts its tasks.
#[derive(Debug)]
pub struct Supervisor<S> {
    /// The owner of the tasks in the log, such as "the flow `orders`".
    subject: String,
    stop: Stop,
    seats: HashMap<String, Arc<Seat>>,
    members_changed: Option<watch::Receiver<()>>,
    /// The tasks of this proxy.
    wanted: BTreeMap<String, WantedTask<S>>,
    running: HashMap<String, RunningTask<S>>,
    names: HashMap<Id, String>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct WantedTask<S> {
    spec: S,
    /// False while the task waits for its previous owner to stop.
    may_start: bool,
}

#[derive(Debug)]
struct RunningTask<S> {
    spec: S,
    token: Shutdown,
    handle: AbortHandle,
}

/// The way in which a supervisor stops a task. Its successor starts only after it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The task's token is cancelled, and the task ends by itself.
    Cancel,
    /// The task's future is dropped.
    Abort,
}

/// A task that one proxy of the cluster runs.
#[derive(Debug)]
pub struct SharedTask<'a, S> {
    /// Its hash selects the owner, so the name must be the same in all releases.
    pub name: String,
    /// The broker on which the candidates register.
    pub home: &'a str,
    /// Whether a conditional append keeps the previous owner from doing harm. Otherwise the task
    /// waits for the handover.
    pub is_fenced: bool,
    pub spec: S,
}

impl<S: Clone + PartialEq> Supervisor<S> {
    pub fn new(subject: String, stop: Stop) -> Self {
        let (seats, members_changed, wanted, running, names, tasks) = Default::default();
        Self { subject, stop, seats, members_changed, wanted, running, names, tasks }
    }

    /// Selects the tasks that this proxy owns, and stops its other tasks. Returns those that it has
    /// stopped.
    pub fn assign<'a>(
        &mut self,
        members: &Arc<Members>,
        tasks: impl Iterator<Item = SharedTask<'a, S>>,
    ) -> Vec<S> {
        self.members_changed.get_or_insert_with(|| members.changed.subscribe());

        self.wanted.clear();
        for SharedTask { name, home, is_fenced, spec } in tasks {
            let seat = self.seats.entry(home.to_owned()).or_insert_with(|| members.seat(home));
            if let Some(may_start) = seat.claim(&name, is_fenced) {
                self.wanted.insert(name, WantedTask { spec, may_start });
            }
        }
        self.stop_unwanted()
    }

    /// Like [`Self::assign`], for tasks that run in every proxy.
    pub fn set(&mut self, tasks: impl IntoIterator<Item = (String, S)>) {
        self.wanted = tasks
            .into_iter()
            .map(|(name, spec)| (name, WantedTask { spec, may_start: true }))
            .collect();
        self.stop_unwanted();
    }

    /// The tasks of this proxy, including those that wait for the handover.
    pub fn owned(&self) -> impl Iterator<Item = &S> {
        self.wanted.values().map(|task| &task.spec)
    }

    /// Starts the tasks that may start and do not run.
    pub fn start(&mut self, run: impl Fn(&S, Shutdown) -> BoxFuture<'static, ()>) {
        for (name, WantedTask { spec, may_start }) in &self.wanted {
            if *may_start && !self.running.contains_key(name) {
                let token = Shutdown::new();
                let handle = self.tasks.spawn(run(spec, token.clone()));
                self.names.insert(handle.id(), name.clone());
                self.running
                    .insert(name.clone(), RunningTask { spec: spec.clone(), token, handle });
            }
        }
    }

    /// Waits until the proxies change, a task must start again, or `event` happens.
    pub async fn wait(&mut self, event: impl Future) {
        let mut event = std::pin::pin!(event);
        let mut is_needed = false;
        let mut has_panicked = false;
        while !is_needed {
            let members =
                OptionFuture::from(self.members_changed.as_mut().map(|changes| changes.changed()));
            let mut next = tokio::select! {
                _ = &mut event => break,
                Some(Ok(())) = members => break,
                Some(ended) = self.tasks.join_next_with_id() => Some(ended),
            };

            while let Some(ended) = next {
                let id = ended.as_ref().map_or_else(|error| error.id(), |(id, ())| *id);
                let name = self.names.remove(&id).expect("each task has a name");
                self.running.remove(&name);
                is_needed |= self.wanted.contains_key(&name);

                if ended.is_err_and(|error| error.is_panic()) {
                    error!(
                        task = name,
                        "a task of {} panicked and will be restarted", self.subject
                    );
                    has_panicked = true;
                }
                next = self.tasks.try_join_next_with_id();
            }
        }

        if has_panicked {
            tokio::time::sleep(PANIC_PAUSE).await;
        }
    }

    /// Stops all tasks, and waits until they have ended.
    pub async fn finish(mut self) {
        self.set([]);
        while self.tasks.join_next().await.is_some() {}
    }

    fn stop_unwanted(&self) -> Vec<S> {
        let mut stopped = Vec::new();
        for (name, RunningTask { spec, token, handle }) in &self.running {
            if !token.is_cancelled()
                && self.wanted.get(name).is_none_or(|wanted| wanted.spec != *spec)
            {
                token.cancel();
                if self.stop == Stop::Abort {
                    handle.abort();
                }
                stopped.push(spec.clone());
            }
        }
        stopped
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[tokio::test]
    async fn a_changed_task_starts_after_its_predecessor_has_ended() {
        for (stop, expected) in [
            (Stop::Cancel, &[("start", 1), ("end", 1), ("start", 2), ("end", 2)][..]),
            (Stop::Abort, &[("start", 1), ("start", 2)]),
        ] {
            let (sender, mut receiver) = unbounded_channel();
            let run = |revision: &u32, token: Shutdown| -> BoxFuture<'static, ()> {
                let sender = sender.clone();
                let revision = *revision;
                sender.send(("start", revision)).unwrap();
                Box::pin(async move {
                    token.cancelled().await;
                    sender.send(("end", revision)).unwrap();
                })
            };
            let mut supervisor = Supervisor::new("a test".to_owned(), stop);
            for revision in [1, 1, 2] {
                supervisor.set([("task".to_owned(), revision)]);
                supervisor.start(run);
            }
            supervisor.wait(pending::<()>()).await;
            supervisor.start(run);
            supervisor.finish().await;
            let events: Vec<_> = std::iter::from_fn(|| receiver.try_recv().ok()).collect();
            assert_eq!(events, expected, "{stop:?}");
        }
    }

    #[tokio::test]
    async fn only_the_task_that_has_panicked_starts_again() {
        let starts = parking_lot::Mutex::new(Vec::new());
        let run = |panics: &bool, _| -> BoxFuture<'static, ()> {
            starts.lock().push(*panics);
            if *panics { Box::pin(async { panic!("on purpose") }) } else { Box::pin(pending()) }
        };
        let mut supervisor = Supervisor::new("a test".to_owned(), Stop::Abort);
        supervisor.set([("a".to_owned(), false), ("b".to_owned(), true)]);
        supervisor.start(run);
        supervisor.wait(pending::<()>()).await;
        supervisor.start(run);
        assert_eq!(*starts.lock(), [false, true, true]);
    }
}
