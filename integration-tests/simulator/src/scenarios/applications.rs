//! A producer, a group that pulls and a group that pops, which move between two sites together.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::RwLock;
use tokio::task::spawn_local;
use tokio::time::sleep;
use tracing::{debug, info};
use worker::offsets;

use super::mirrors;
use crate::ledger::{Guarantee, Order};
use crate::operator::command;
use crate::pops::PopGroup;
use crate::traffic::{self, SOURCE, Sequence};
use crate::world::World;

const GROUP: &str = "billing";
const CONSUMER_PAUSE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Applications {
    /// The index of the site that they use. A switch stops them by taking the lock.
    active: RwLock<usize>,
    popping: PopGroup,
    /// The way back from a failover repeats the messages behind those that were not copied.
    has_failed_over: Cell<bool>,
}

impl Applications {
    /// Creates the groups at the first site, and starts their consumers.
    pub(super) async fn start(world: &Rc<World>) -> Rc<Self> {
        command(world.east(), &format!("group create {GROUP}")).await;
        world.ledger.expect(GROUP, Guarantee::AT_LEAST_ONCE);
        let popping = PopGroup::create(world, "mailing", Guarantee::AT_LEAST_ONCE).await;

        let applications =
            Rc::new(Self { active: RwLock::new(0), popping, has_failed_over: Cell::new(false) });
        spawn_local(pull(world.clone(), applications.clone()));
        spawn_local(pop(world.clone(), applications.clone()));
        applications
    }

    /// The index of the site that they use.
    pub(super) async fn site(&self) -> usize {
        *self.active.read().await
    }

    /// Sends orders until the run is ending.
    pub(super) async fn produce(&self, world: &World) {
        let sends = async {
            loop {
                traffic::think().await;
                let index = self.active.read().await;
                traffic::send(&world.cluster.sites[*index], &world.ledger, Sequence::Queue).await;
            }
        };
        world.ending.run_until_cancelled(sends).await;
    }

    /// Follows the runbook for a planned switch, and for the mirror of the way back.
    pub(super) async fn switch(&self, world: &World) {
        let mut index = self.active.write().await;
        let [from, to] = [*index, 1 - *index].map(|site| &world.cluster.sites[site]);
        info!("operation: switch to {}", to.name);
        mirrors::promote(to).await;
        if self.has_failed_over.take() {
            self.popping.allow_repeats();
        }

        *index = 1 - *index;
        drop(index);
        mirrors::start(to, from).await;
    }

    /// Follows the runbook for a failover, and for the mirror of the way back.
    pub(super) async fn fail_over(&self, world: &World) {
        let mut index = self.active.write().await;
        let [from, to] = [*index, 1 - *index].map(|site| &world.cluster.sites[site]);
        info!("operation: failover to {}", to.name);
        mirrors::fail_over(to).await;
        self.popping.allow_repeats();
        self.has_failed_over.set(true);

        *index = 1 - *index;
        drop(index);
        mirrors::start(to, from).await;
    }
}

async fn pop(world: Rc<World>, applications: Rc<Applications>) {
    loop {
        let index = applications.active.read().await;
        applications.popping.consume(&world, &world.cluster.sites[*index]).await;
    }
}

/// The consumer keeps no position of its own, so it skips whatever the mirror has skipped.
async fn pull(world: Rc<World>, applications: Rc<Applications>) {
    loop {
        sleep(CONSUMER_PAUSE).await;
        let index = applications.active.read().await;
        let site = &world.cluster.sites[*index];

        for queue in traffic::queues(site, SOURCE).await {
            let round = async {
                let first = offsets::committed(&site.backend, GROUP, &queue).await?.unwrap_or(0);
                let mut next = first;
                for order in
                    traffic::pull::<Order>(site, GROUP, &queue, &mut next, Duration::ZERO).await?
                {
                    world.ledger.arrive(GROUP, order.number);
                }
                if next > first {
                    offsets::commit(&site.backend, GROUP, &queue, next).await?;
                }
                anyhow::Ok(())
            };
            if let Err(error) = round.await {
                debug!("cannot consume {}: {error:#}", queue.text());
            }
        }
    }
}
