//! Two sites with flows, a rule and a consumer group. A mirror copies to the passive site, and the operator switches between them.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::sync::RwLock;
use tokio::time::sleep;
use tracing::{debug, info};
use worker::offsets;

use super::flows::{self, CHAINS, COPIES};
use super::rules::Rule;
use super::scaling::Scaling;
use crate::cluster::Site;
use crate::http;
use crate::ledger::{Guarantee, Order};
use crate::operator::{command, request, until_ok};
use crate::traffic::{self, SOURCE};
use crate::world::{Activity, World, create_output};

const GROUP: &str = "billing";
const HOOK: &str = "hook";
const CONSUMER_PAUSE: Duration = Duration::from_secs(3);

/// The index of the site that the applications use. A switch stops them by taking the lock.
type ActiveSite = RwLock<usize>;

pub(super) async fn start(world: Rc<World>) -> Result<Activity> {
    let [east, west] = [0, 1].map(|site| &world.cluster.sites[site]);
    let mut scaling = Scaling::create_source(&world).await;
    command(east, &format!("group create {GROUP}")).await;
    for name in [COPIES, CHAINS] {
        create_output(east, name).await;
        flows::save(east, name, 0).await;
    }
    Rule::with_server(&world, HOOK, Guarantee::AT_LEAST_ONCE).await?.create(&world).await;
    start_mirror(east, west).await;

    world.expect_in_topic(west, SOURCE, Guarantee::ONCE);
    world.expect_in_topic(west, COPIES, Guarantee::ONCE_IN_ORDER);
    flows::check_chains(&world, west);
    world.ledger.expect(GROUP, Guarantee::AT_LEAST_ONCE);

    let active = Rc::new(ActiveSite::new(0));
    tokio::task::spawn_local(consume(world.clone(), active.clone()));

    Ok(Box::pin(async move {
        let operations = async {
            while world.next_operation().await {
                let index = *active.read().await;
                match rand::random_range(0..4) {
                    0 => pause_mirror(&world.cluster.sites[1 - index]).await,
                    // At a standby, a retirement would wait for a consumer of the group.
                    1 if index == 0 => scaling.change(&world).await,
                    _ => switch(&world, &active).await,
                }
            }
        };
        tokio::join!(world.ending.run_until_cancelled(produce(&world, &active)), operations);
        Ok(())
    }))
}

async fn produce(world: &World, active: &ActiveSite) {
    loop {
        traffic::think().await;
        let site = active.read().await;
        traffic::send(&world.cluster.sites[*site], &world.ledger).await;
    }
}

/// The consumer keeps no position of its own, so it skips whatever the mirror has skipped.
async fn consume(world: Rc<World>, active: Rc<ActiveSite>) {
    loop {
        sleep(CONSUMER_PAUSE).await;
        let index = active.read().await;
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

/// A mirror runs at its target.
fn mirror_path(to: &Site) -> String {
    format!("/v1/mirrors/to-{}", to.name)
}

/// Creates the mirror, or restarts it after a switch.
async fn start_mirror(from: &Site, to: &Site) {
    let mirrors = request(to, "GET /v1/mirrors", &Value::Null).await;
    if !mirrors["mirrors"][0].is_null() {
        request(to, &format!("POST {}/restart", mirror_path(to)), &json!({})).await;
        return;
    }

    let mirror = json!({
        "from": {"site": from.name, "nameserver": from.nameserver},
        "to": {"site": to.name},
        "topics": ["*"],
        "rules": ["*"],
        "flows": ["*"],
    });
    request(to, &format!("PUT {}", mirror_path(to)), &mirror).await;
}

async fn pause_mirror(to: &Site) {
    request(to, &format!("POST {}/pause", mirror_path(to)), &json!({})).await;
    sleep(Duration::from_secs(rand::random_range(0..60))).await;
    request(to, &format!("POST {}/resume", mirror_path(to)), &json!({})).await;
}

/// Follows the runbook for a planned switch, and for the mirror of the way back.
async fn switch(world: &World, active: &ActiveSite) {
    let mut index = active.write().await;
    let [from, to] = [*index, 1 - *index].map(|site| &world.cluster.sites[site]);
    info!("operation: switch to {}", to.name);

    let path = mirror_path(to);
    let report = until_ok("the promotion", async || {
        let mirror = http::call(to.proxy(), &format!("GET {path}"), &Value::Null).await?;
        let report = &mirror["status"]["switch"];
        // A promotion that has timed out leaves the mirror running.
        if mirror["phase"] == "running" {
            http::call(to.proxy(), &format!("POST {path}/promote"), &json!({})).await?;
        }
        ensure!(mirror["phase"] == "promoted", "it waits for {}", report["blockers"]);
        Ok(report.clone())
    });
    info!("the report of the switch: {}", report.await);

    *index = 1 - *index;
    drop(index);
    start_mirror(to, from).await;
}
