//! The code that turns the messages of a task into batches. Each kind of task has its own.

use connector::Guarantee;
use events::rule;
use tokio::sync::{mpsc, oneshot};

use crate::batch::{Cursor, Job, Outcome};
use crate::checkpoint::Work;
use crate::delivery::Deliverer;
use crate::input::Pulled;
use crate::outbox::{Forwarder, TargetReader};
use crate::services::Services;
use crate::shared::is_built_in;
use crate::steps::{Current, Setup, Steps};
use crate::store::Task;
use crate::stream::StreamReader;
use crate::tables::TableReader;
use crate::threads::{Lease, Lost, STUCK_SECONDS};
use crate::topology::Kind;

/// Limit (Flow functions): Events of a flow that become dead letters in one proxy because a
/// function is stuck. The next such event pauses the flow.
///
/// Each costs a thread.
const STUCK_EVENTS_MAX: usize = 4;

/// The job is boxed because a channel allocates room for 32 requests, and each idle task keeps its
/// channel.
type Request = (Box<Job>, oneshot::Sender<worker::Result<Outcome>>);

#[derive(Debug)]
pub(crate) enum Processor {
    /// Steps on a step thread.
    Steps(Lease, mpsc::UnboundedSender<Request>, Current),
    Forward(Box<Forwarder>),
    Deliver(Box<TargetReader>),
    Stream(Box<StreamReader>),
    Tables(Box<TableReader>),
}

impl Processor {
    pub(crate) fn start(task: &Task, work: Work, state: Vec<u8>) -> worker::Result<Self> {
        let instance = task.instance.clone();
        let spec = task.spec.clone();
        let meter = task.meter.clone();
        let tag = spec.outbox_tag(&instance.flow).unwrap_or_default();

        match spec.kind {
            Kind::Forward => {
                Ok(Self::Forward(Box::new(Forwarder { cursor: Cursor::new(work), tag })))
            }
            Kind::Deliver { target } => Self::delivering(task, target, work, &state, tag),
            Kind::Source { .. } | Kind::Keyed { .. } | Kind::Redrive { .. } => {
                let services = Services::new(instance.shared.clone(), meter.clone());
                let current = Current::default();
                let setup = Box::new(Setup {
                    instance,
                    spec,
                    meter,
                    services,
                    work,
                    state,
                    current: current.clone(),
                });

                let (requests, receiver) = mpsc::unbounded_channel();
                let lease = task.instance.shared.threads.spawn(move || serve(setup, receiver))?;
                Ok(Self::Steps(lease, requests, current))
            }
        }
    }

    fn delivering(
        task: &Task,
        index: usize,
        work: Work,
        state: &[u8],
        tag: String,
    ) -> worker::Result<Self> {
        let instance = &task.instance;
        let home = &task.spec.home;
        let identity = &instance.flow.identity;
        let target = &instance.flow.plan.targets()[index].target;

        let mut deliverer = Deliverer::new(instance.clone(), task.meter.clone(), index);
        deliverer.spec = Some(task.spec.clone());
        let mut batch = target.batch;
        // The other types have no defaults, and a missing API destination matters only when there
        // is an event.
        if !is_built_in(target) {
            let compiled = instance.compile_target(index)?;
            batch = compiled.target.batch;
            deliverer.guarantee = compiled.connector.guarantee;
        }

        // A retirement waits until the outbox is empty.
        if let Some(batch) = batch.as_mut().filter(|_| identity.retiring.contains(home)) {
            batch.window_ms = 0;
        }

        let stream = crate::names::stream(&identity.id, &target.name, home);
        if let Some(limits) = batch.filter(|_| instance.tracks_tables(index)) {
            // The other copies ignore a repeated change, so they need no ranges.
            deliverer.stream = (deliverer.guarantee == Guarantee::Positions).then_some(stream);
            let reader = TableReader::new(task, work, tag, deliverer, limits)?;
            return Ok(Self::Tables(Box::new(reader)));
        }
        if deliverer.guarantee == Guarantee::AtLeastOnce {
            return Ok(Self::Deliver(Box::new(TargetReader::new(work, tag, deliverer, batch))));
        }

        deliverer.stream = Some(stream);
        let limits = batch.unwrap_or(rule::Batch { count: 1, bytes: usize::MAX, window_ms: 0 });
        Ok(Self::Stream(Box::new(StreamReader::new(work, state, tag, deliverer, limits))))
    }

    /// Runs a job. After an error, the task must start again from its last commit.
    pub(crate) async fn run(&mut self, task: &Task, job: Job) -> worker::Result<Outcome> {
        let (lease, requests, current) = match self {
            Self::Forward(forwarder) => return forwarder.run(job),
            Self::Deliver(reader) => return Box::pin(reader.run(job)).await,
            Self::Stream(reader) => return Box::pin(reader.run(job)).await,
            Self::Tables(reader) => return Box::pin(reader.run(task, job)).await,
            Self::Steps(lease, requests, current) => (lease, requests, current),
        };

        // A mirror announces its source's flows before it copies, but this proxy may read the
        // copies first.
        let flow = &task.instance.flow;
        let host = &task.instance.shared.host;
        if matches!(task.spec.kind, Kind::Source { .. })
            && job.pulls.iter().any(Pulled::may_have_copies)
            && host.follows(flow).await
        {
            return Err("the flow begins to follow another site".into());
        }

        let (sender, answer) = oneshot::channel();
        // If the future has ended, the answer says so.
        let _ = requests.send((Box::new(job), sender));
        match lease.answer(answer).await {
            Ok(outcome) => outcome,
            Err(Lost::Ended) => {
                Err("the steps have stopped unexpectedly and will start again".into())
            }
            // A redrive is not repeated automatically, so the flow can continue.
            Err(Lost::Stuck) if matches!(task.spec.kind, Kind::Redrive { .. }) => {
                Err("a function cannot be interrupted and must be corrected first".into())
            }
            Err(Lost::Stuck) => {
                if mark_stuck(task, current) {
                    Err("a function cannot be interrupted; its event becomes a dead letter".into())
                } else {
                    Box::pin(pause_flow(task)).await
                }
            }
        }
    }
}

async fn serve(setup: Box<Setup>, mut requests: mpsc::UnboundedReceiver<Request>) {
    let mut steps = Steps::new(*setup).map(Box::new);
    while let Some((job, answer)) = requests.recv().await {
        let outcome = match &mut steps {
            // Boxed so that an idle task does not keep the memory of this future.
            Ok(steps) => Box::pin(steps.run(*job)).await,
            Err(reason) => Err(reason.clone()),
        };
        let _ = answer.send(outcome);
    }
}

/// Makes the task's next attempt store the current event as a dead letter. Returns false if the
/// function was not called for an event, or if too many threads have been lost.
fn mark_stuck(task: &Task, current: &Current) -> bool {
    let place = *current.lock();
    let mut stuck = task.instance.stuck.lock();
    let Some(place) = place.filter(|_| stuck.len() < STUCK_EVENTS_MAX) else { return false };
    stuck.push((task.spec.name.clone(), place));
    true
}

/// Pauses a flow whose function cannot be interrupted, and never returns. Every further attempt
/// would cost another thread.
async fn pause_flow(task: &Task) -> worker::Result<Outcome> {
    let reason = format!(
        "a function has run for {STUCK_SECONDS} seconds in the task `{}` and cannot be \
         interrupted; correct the function, then resume the flow",
        task.spec.name
    );

    let instance = &task.instance;
    let mut retry = task.meter.retry(crate::meter::PAUSE_MAX);
    drop(retry.failed(reason.clone()));
    while instance.shared.host.pause(&instance.flow, &reason).await.is_err() {
        retry.failed(reason.clone()).await;
    }
    std::future::pending().await
}
