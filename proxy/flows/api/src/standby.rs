//! Does the part of a mirror's work that concerns flows: it decides which flows of the target follow, copies the work of
//! their namesakes, and moves that work in a switch.

mod pair;
mod switch;
mod tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use mirror_runner::Standby;
use remoting::clock;
use worker::Result;

use crate::service::Flows;
use pair::Sites;
use tracker::Tracker;

/// The pause between two rounds, and between two looks at a mirror without flows.
const PERIOD: Duration = Duration::from_millis(400);
const IDLE_PERIOD: Duration = Duration::from_secs(1);
const FLOWS_AT_ONCE: usize = 8;

impl mirror_runner::Flows for Flows {
    fn follow(&self, standby: Standby) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut trackers = BTreeMap::new();
            loop {
                let started = clock::instant();
                // The mirror itself reports a site that does not answer.
                if let Ok(warnings) = Box::pin(round(self, &standby, &mut trackers)).await {
                    standby.warn(&warnings);
                }
                let period = if trackers.is_empty() { IDLE_PERIOD } else { PERIOD };
                tokio::time::sleep(started.elapsed().clamp(period, 10 * period)).await;
            }
        })
    }

    fn blockers(&self, standby: Standby, is_forced: bool) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(switch::blockers(self, standby, is_forced))
    }

    fn stop(&self, standby: Standby) -> BoxFuture<'_, Result<()>> {
        Box::pin(switch::stop(self, standby))
    }

    fn take_over(&self, standby: Standby, is_failover: bool) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(switch::take_over(self, standby, is_failover))
    }

    fn release(&self, standby: Standby) -> BoxFuture<'_, Result<()>> {
        Box::pin(switch::release(self, standby))
    }
}

/// Advances the tracker of each flow that both sites have, and returns their warnings.
async fn round(
    flows: &Flows,
    standby: &Standby,
    trackers: &mut BTreeMap<String, Tracker>,
) -> Result<BTreeSet<String>> {
    let sites = match flows.catalog.entries().is_empty() && trackers.is_empty() {
        true => None,
        false => Sites::read(flows, standby.clone()).await?,
    };
    let Some(sites) = sites else { return Ok(BTreeSet::new()) };
    let pairs = sites.pairs().await?;
    let mut before = std::mem::take(trackers);
    let mut rounds = Vec::new();
    for pair in pairs {
        let sites = &sites;
        let mut tracker = before.remove(&pair.name).unwrap_or_default();
        rounds.push(async move {
            Box::pin(tracker.round(sites, &pair)).await;
            (pair.name, tracker)
        });
    }
    *trackers = stream::iter(rounds).buffer_unordered(FLOWS_AT_ONCE).collect().await;
    for name in before.keys() {
        standby.publish(name, None).await?;
    }
    Ok(trackers.values().flat_map(Tracker::warnings).collect())
}
