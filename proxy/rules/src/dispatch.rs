//! Runs this proxy's share of the readers and schedules. They select the targets of events and
//! create the deliveries.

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
