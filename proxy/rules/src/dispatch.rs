//! Runs this proxy's share of the readers and schedules. They select the targets of events and
//! create the deliveries.
//!
//! # The path of an event
//!
//! 1. `api::put` parses the request, and `bus::Buses::publish` validates the events against the
//!    schemas of the bus. `worker::topics::store` writes them to the bus's topic, where events with
//!    the same partition key share a queue. The response does not wait for any rule. A producer can
//!    also send to that topic directly; the reader then validates the event.
//! 2. `plan::Plan` holds the compiled rules and derives the readers, each with its own consumer
//!    group. The rules of a bus share one reader. A rule that was paused or starts in the past has
//!    its own, and so does a target that is ordered or has a long batch window.
//!    `worker::Assignment` divides the queues of each reader among the proxies, and runs
//!    `dispatch::reader::run` for each queue.
//! 3. After each pull of its `worker::QueueReader`, the reader calls `Definitions::catch_up`, so
//!    that it knows the rules that were saved before these events were published.
//!    `Router::route_event` decodes each event, and `Plan::matching` selects its targets. For the
//!    shared reader, `events::matcher` finds all matching rules through one index.
//! 4. Each target gets a `delivery::job::Job`, whose delivery id is the same in every attempt.
//!    `DeliveryQueue::submit` starts the job, adds it to a batch, or queues it behind the jobs with
//!    the same ordering key.
//! 5. `DeliveryQueue::deliver` waits for the concurrency limit, the rate limit and the circuit
//!    breaker, and then calls `connector::Sink::write`. The sink applies the target's edits and
//!    transforms through `connector::CompiledTarget`, so each attempt starts from the original
//!    event.
//! 6. After a retryable failure, `events::delivery::Retry::next` chooses the time of the next
//!    attempt. An ordered job, or one that waits for less than a second, is retried in place.
//!    `delivery::store` writes any other job to `EVENTBRIDGE_RETRY` as a delayed message, and
//!    `Router::route_retry` submits it again when it is due, without matching it; if its target is
//!    gone, it becomes a dead letter. Jobs of a busy target and the events of schedules use this
//!    topic too. After a permanent error or the last retry, the job goes to the dead-letter topic
//!    of the bus, unless the target disables dead letters. `delivery::history` records each
//!    attempt.
//! 7. `Job::ack` reports to `worker::Progress` that the job is finished or stored. The reader
//!    commits the offset below which all jobs are acknowledged. After a crash, the next owner of
//!    the queue reads again from that offset, so delivery is at least once.

pub(crate) mod declaration;
mod reader;
mod replays;
mod schedules;
mod takeovers;

use std::collections::BTreeMap;
use std::sync::Arc;

use remoting::process::Shutdown;
use worker::{Queue, Task, Workload};

use crate::archives;
use crate::bus::Buses;
use crate::delivery::Deliveries;
use crate::names::{QUEUES, Reader};

/// Turns the readers of the current plan into tasks for a [`worker::Assignment`].
#[derive(Debug)]
pub(crate) struct Dispatcher {
    buses: Arc<Buses>,
    deliveries: Arc<Deliveries>,
    /// The generation of the plan from which `tasks` was built.
    generation: u64,
    tasks: Arc<BTreeMap<(Reader, String), Task>>,
}

impl Dispatcher {
    pub(crate) fn new(buses: Arc<Buses>, deliveries: Arc<Deliveries>) -> Self {
        Self { buses, deliveries, generation: 0, tasks: Arc::default() }
    }
}

impl Workload for Dispatcher {
    /// A reader with its topic. The replay of an archive can read several.
    type Key = (Reader, String);

    fn tasks(&mut self) -> Arc<BTreeMap<Self::Key, Task>> {
        let plan = self.buses.configuration.plan();
        if plan.generation != self.generation {
            let readers = plan.readers().into_iter().chain(plan.readers_of_parts());
            let tasks = readers.map(|(reader, topic)| {
                let create_queues = (reader == Reader::Retries).then_some(QUEUES);
                let task = Task { name: reader.group(), topic, create_queues };
                ((reader, task.topic.clone()), task)
            });
            self.generation = plan.generation;
            self.tasks = Arc::new(tasks.collect());
        }
        self.tasks.clone()
    }

    async fn changed(&self) {
        self.buses.configuration.changed.notified().await;
    }

    fn run(
        &self,
        (reader, _): Self::Key,
        queue: Queue,
        stop: Shutdown,
    ) -> impl Future<Output = ()> + Send + 'static {
        let buses = self.buses.clone();
        let deliveries = self.deliveries.clone();
        async move {
            match reader {
                Reader::Schedules => schedules::run(&buses, &stop).await,
                Reader::Archive { .. } => {
                    archives::copier::run(&buses, &reader, &queue, &stop).await
                }
                _ => reader::run(&buses, &deliveries, reader, queue, stop).await,
            }
        }
    }
}
