//! The link between two sites breaks, and the operator fails over to the second one. The applications then take the way back.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::sleep;
use tracing::info;

use super::applications::Applications;
use super::mirrors;
use super::scaling::Scaling;
use crate::ledger::{Guarantee, Order};
use crate::operator::until_ok;
use crate::traffic::{self, SOURCE};
use crate::world::{Activity, World};

const EAST_COPY: &str = "orders at east";

pub(super) async fn start(world: Rc<World>) -> Result<Activity> {
    let [east, west] = [0, 1].map(|site| &world.cluster.sites[site]);
    let mut scaling = Scaling::create_source(&world).await;
    let applications = Applications::start(&world).await;
    mirrors::start(east, west).await;

    world.expect_in_topic(west, SOURCE, Guarantee::ONCE);
    world.ledger.expect(EAST_COPY, Guarantee::ONCE);
    let own = world.clone();
    traffic::follow(east, SOURCE, move |order: Order| own.ledger.arrive(EAST_COPY, order.number));
    until_ok("the first copy", async || {
        ensure!(!traffic::queues(west, SOURCE).await.is_empty(), "the topic is not mirrored yet");
        Ok(())
    })
    .await;

    Ok(Box::pin(async move {
        let operations = async {
            while world.next_operation().await {
                if rand::random_ratio(1, 4) {
                    scaling.change(&world).await;
                    continue;
                }

                // The applications stay for a while, so the first site has messages that the second one lacks.
                let outage = Duration::from_secs(rand::random_range(10..90));
                info!("the sites are separated for {outage:?}");
                world.cluster.separate_sites(outage);
                sleep(outage.mul_f64(rand::random_range(0.0..0.5))).await;
                applications.fail_over(&world).await;

                // Only the way back delivers the messages that were not copied, so it also follows the last fault.
                world.next_operation().await;
                applications.switch(&world).await;
            }
        };
        tokio::join!(applications.produce(&world), operations);
        Ok(())
    }))
}
