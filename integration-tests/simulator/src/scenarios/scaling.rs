//! Adds queues to the source topic at the first site, and retires a broker group there.

use anyhow::Context as _;
use worker::topics;

use crate::cluster::{FIRST_GROUP, SECOND_GROUP};
use crate::operator::{command, until_ok};
use crate::traffic::SOURCE;
use crate::world::World;

#[derive(Debug)]
pub(super) struct Scaling {
    is_retired: bool,
}

impl Scaling {
    const QUEUES_MAX: i32 = 5;

    pub(super) async fn create_source(world: &World) -> Self {
        let queues = rand::random_range(1..=2);
        command(world.east(), &format!("topic create {SOURCE} --queues {queues}")).await;
        Self { is_retired: false }
    }

    pub(super) async fn change(&mut self, world: &World) {
        let site = world.east();
        if !self.is_retired && rand::random_ratio(1, 3) {
            let line = format!("cluster broker retire {SECOND_GROUP} --wait --timeout 5m --yes");
            command(site, &line).await;
            world.cluster.switch_off(SECOND_GROUP);
            self.is_retired = true;
            return;
        }

        // A retirement adds queues too, so only the broker knows their number.
        let queues = until_ok("the number of queues", async || {
            let config = topics::config(&site.backend, FIRST_GROUP, SOURCE).await?;
            Ok(config.context("the topic does not exist")?.read_queue_nums)
        });
        let queues = queues.await + 1;
        if queues <= Self::QUEUES_MAX {
            command(site, &format!("topic update {SOURCE} --queues {queues} --yes")).await;
        }
    }
}
