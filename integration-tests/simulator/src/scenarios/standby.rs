//! Two sites with flows, a rule and consumer groups. A mirror copies to the passive site, and the operator switches between them.

use std::rc::Rc;

use anyhow::Result;

use super::applications::Applications;
use super::flows::{self, CHAINS, COPIES};
use super::mirrors;
use super::rules::Rule;
use super::scaling::Scaling;
use crate::ledger::Guarantee;
use crate::traffic::SOURCE;
use crate::world::{Activity, World, create_output};

const HOOK: &str = "hook";

pub(super) async fn start(world: Rc<World>) -> Result<Activity> {
    let [east, west] = [0, 1].map(|site| &world.cluster.sites[site]);
    let mut scaling = Scaling::create_source(&world).await;
    let applications = Applications::start(&world).await;
    for name in [COPIES, CHAINS] {
        create_output(east, name).await;
        flows::save(east, name, 0).await;
    }
    Rule::with_server(&world, HOOK, Guarantee::AT_LEAST_ONCE).await?.create(&world).await;
    mirrors::start(east, west).await;

    world.expect_in_topic(west, SOURCE, Guarantee::ONCE);
    world.expect_in_topic(west, COPIES, Guarantee::ONCE_IN_ORDER);
    flows::check_chains(&world, west);

    Ok(Box::pin(async move {
        let operations = async {
            while world.next_operation().await {
                let index = applications.site().await;
                match rand::random_range(0..4) {
                    0 => mirrors::pause(&world.cluster.sites[1 - index]).await,
                    // At a standby, a retirement would wait for a consumer of the group.
                    1 if index == 0 => scaling.change(&world).await,
                    _ => applications.switch(&world).await,
                }
            }
        };
        tokio::join!(applications.produce(&world), operations);
        Ok(())
    }))
}
