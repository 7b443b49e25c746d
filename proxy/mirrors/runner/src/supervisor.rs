//! Starts and stops this proxy's share of the tasks of one mirror, as queues and proxies come and go.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use futures_util::future::BoxFuture;
use mirror::report::{Phase, ProblemKind};
use tokio::task::{AbortHandle, JoinSet};
use tracing::{debug, error};
use worker::{Members, Seat};

use crate::bulletin::Publisher;
use crate::context::{Context, Link};
use crate::copy::Copier;
use crate::gauge::Gauge;
use crate::meter::copy_task;
use crate::record::{HomeCluster, Host};
use crate::{coordinator, discovery, gaps, roster};

/// How often the queue maps are read, and the problems are published.
const PERIOD: Duration = Duration::from_secs(1);
/// The name of the coordinator's task. Owners depend on it, so it must not change.
const COORDINATOR: &str = "coordinator";
const MAPS: &str = "maps";

/// The resources that the mirrors of one proxy share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) local: Arc<Backend>,
    pub(crate) members: Arc<Members>,
    pub(crate) host: Arc<dyn Host>,
}

struct Supervisor {
    context: Arc<Context>,
    gauge: Arc<Gauge>,
    host: Arc<dyn Host>,
    seat: Arc<Seat>,
    copier: Arc<Copier>,
    /// The tasks by name. The coordinator has no link.
    running: HashMap<String, (Option<Link>, AbortHandle)>,
    /// Dropping the set aborts the tasks. Conditional appends make that safe at any moment.
    tasks: JoinSet<()>,
}

/// Runs until it is dropped.
pub(crate) async fn run(shared: Arc<Shared>, context: Arc<Context>, gauge: Arc<Gauge>) {
    let seat = loop {
        match roster::broker(&shared.local, &context.mirror.identity).await {
            Some(broker) => break shared.members.seat(&broker),
            None => tokio::time::sleep(PERIOD).await,
        }
    };
    // The tasks must know the stopped topics when they begin. `follow_maps` reports a failure.
    let _ = Box::pin(gaps::load(&context)).await;
    let mut supervisor = Supervisor {
        copier: Copier::new(context.clone()),
        context: context.clone(),
        gauge,
        host: shared.host.clone(),
        seat: seat.clone(),
        running: HashMap::new(),
        tasks: JoinSet::new(),
    };
    tokio::join!(
        supervisor.supervise(&shared.members),
        Box::pin(follow_maps(&context)),
        Box::pin(publish(&context, &seat))
    );
}

impl Supervisor {
    async fn supervise(&mut self, members: &Members) {
        let (mut members, mut topics) =
            (members.changed.subscribe(), self.context.topics.subscribe());
        loop {
            self.assign();
            tokio::select! {
                _ = members.changed() => {}
                _ = topics.changed() => {}
                () = self.next_failure() => tokio::time::sleep(PERIOD).await,
            }
        }
    }

    /// Resolves when a task has panicked.
    async fn next_failure(&mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            if let Some(panicked) = ended.err().filter(|error| error.is_panic()) {
                let mirror = &self.context.definition().name;
                error!(mirror, "a mirror's task panicked and will be restarted");
                return self.running.retain(|_, (_, handle)| handle.id() != panicked.id());
            }
        }
        std::future::pending().await
    }

    fn assign(&mut self) {
        let (context, topics) = (self.context.clone(), self.context.topics());
        let copies = matches!(context.mirror.phase, Phase::Running | Phase::Promoting);
        let links = topics.values().filter(|_| copies).flat_map(|topic| &topic.links);
        let all = links.map(|link| (copy_task(&link.source), Some(link)));
        let all = all.chain([(COORDINATOR.to_owned(), None)]);
        let owned: HashMap<String, Option<&Link>> =
            all.filter(|(name, _)| self.seat.owns(&format!("{}/{name}", context.id()))).collect();
        self.running.retain(|name, (link, handle)| {
            let stays = owned.get(name) == Some(&link.as_ref());
            if !stays {
                handle.abort();
                let parts = if link.is_some() { &[name.as_str()][..] } else { &coordinator::PARTS };
                parts.iter().for_each(|part| context.problems.clear_task(part));
            }
            stays
        });
        context.bandwidth.set_proxies(self.seat.ids().1.len());
        context.counters.queues.set(owned.values().flatten().count() as u64);
        let is_target_home = context.definition().to.is_local()
            && context.mirror.identity.home_cluster == HomeCluster::Local;
        let is_settled = self.seat.is_settled();
        for (name, link) in owned {
            // No condition fences sends to RocketMQ or the offsets of groups, so their previous owner must stop first.
            let is_fenced = link.is_some() && is_target_home;
            if (is_settled || is_fenced) && !self.running.contains_key(&name) {
                let task = self.task(link);
                self.running.insert(name, (link.cloned(), self.tasks.spawn(task)));
            }
        }
    }

    fn task(&self, link: Option<&Link>) -> BoxFuture<'static, ()> {
        match link {
            Some(link) => Box::pin(self.copier.clone().run(link.clone())),
            None => {
                let (context, gauge) = (self.context.clone(), self.gauge.clone());
                Box::pin(coordinator::run(context, gauge, self.seat.clone(), self.host.clone()))
            }
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.context.counters.queues.set(0);
    }
}

/// Reads the queue maps that the coordinator stores, and the stopped topics.
async fn follow_maps(context: &Arc<Context>) {
    loop {
        match tokio::try_join!(gaps::load(context), discovery::load(context)) {
            Ok(_) => context.problems.clear(MAPS),
            Err(reason) => context.problems.set(MAPS, ProblemKind::Target, None, reason),
        }
        tokio::time::sleep(PERIOD).await;
    }
}

async fn publish(context: &Context, seat: &Seat) {
    let mut publisher = Publisher::default();
    loop {
        tokio::time::sleep(PERIOD).await;
        let member = seat.ids().0;
        if !member.is_empty()
            && let Err(reason) = publisher.publish(context, &member).await
        {
            debug!(
                mirror = context.definition().name,
                reason, "cannot store the problems of a mirror"
            );
        }
    }
}
