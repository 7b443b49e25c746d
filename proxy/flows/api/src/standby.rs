//! Does the part of a mirror's work that concerns flows: it decides which flows of the target follow, copies the work of
//! the source's flows, and moves that work in a switch.

mod listing;
mod pair;
mod positions;
mod switch;
mod tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use events::standby::Source;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use json::Exact;
use mirror::report::FollowerStatus;
use mirror_runner::{Follower, Kind, Standby, Step, Switchover, TakeoverReport};
use remoting::clock;
use worker::{ConfigStore, Result};

use crate::service::Flows;
use pair::Sites;
use tracker::Tracker;

/// The period of the rounds, and of the looks at a mirror without flows.
const PERIOD: Duration = Duration::from_millis(500);
const IDLE_PERIOD: Duration = Duration::from_secs(1);
const FLOWS_AT_ONCE: usize = 8;
/// The time limit for moving the flows that follow past the copies, when their mirror is deleted.
const RELEASE_TIME: Duration = Duration::from_secs(15);

impl Follower for Flows {
    fn kind(&self) -> &'static Kind {
        &listing::KIND
    }

    fn remove_denied<'a>(
        &'a self,
        standby: Standby<'a>,
        target: &'a ConfigStore,
        listed: &'a mut Arc<Source>,
    ) -> Step<'a> {
        Box::pin(listing::remove_denied(standby, target, listed))
    }

    fn adopt<'a>(&'a self, key: &'a str, record: Option<Exact>) -> Step<'a> {
        Box::pin(async move {
            Box::pin(listing::adopt(self, key, record)).await.map_err(|error| error.message.into())
        })
    }

    fn follow<'a>(&'a self, standby: Standby<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut trackers = BTreeMap::new();
            loop {
                let started = clock::instant();
                // The mirror itself reports a site that does not answer.
                if let Ok(warnings) = Box::pin(round(self, standby, &mut trackers)).await {
                    standby.warn("flows", &warnings);
                }
                let period = if trackers.is_empty() { IDLE_PERIOD } else { PERIOD };
                let pause = clock::until_tick(clock::instant(), period);
                tokio::time::sleep(started.elapsed().clamp(pause, 10 * period)).await;
            }
        })
    }

    fn status<'a>(&'a self, standby: Standby<'a>) -> Step<'a, Vec<FollowerStatus>> {
        Box::pin(async move {
            if standby.phase().has_ended() {
                return Ok(Vec::new());
            }
            positions::status(standby).await
        })
    }

    fn unprocessed_on<'a>(&'a self, standby: Standby<'a>, broker: &'a str) -> Step<'a, i64> {
        Box::pin(positions::unprocessed_on(standby, broker))
    }

    fn blockers<'a>(&'a self, standby: Standby<'a>, is_forced: bool) -> Step<'a, Vec<String>> {
        Box::pin(switch::blockers(self, standby, is_forced))
    }

    fn stop<'a>(&'a self, standby: Standby<'a>) -> Step<'a> {
        Box::pin(switch::stop(self, standby))
    }

    fn take_over<'a>(
        &'a self,
        standby: Standby<'a>,
        switch: Switchover<'a>,
    ) -> Step<'a, TakeoverReport> {
        Box::pin(async move {
            let sites = Sites::new(self, standby, switch.target.clone(), switch.listed.clone());
            let warnings = Box::pin(switch::take_over(sites, switch.is_failover)).await?;
            Ok(TakeoverReport { statuses: positions::status(standby).await?, warnings })
        })
    }

    fn release<'a>(&'a self, standby: Standby<'a>) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let releasing = Box::pin(switch::release(self, standby));
            let outcome = tokio::time::timeout(RELEASE_TIME, releasing).await;
            let reason = outcome.unwrap_or_else(|_| Err("no answer in time".into())).err()?;
            Some(format!(
                "flows at the target that followed the source may process its copies again ({reason}); pause or reset them"
            ))
        })
    }
}

/// Advances the tracker of each flow that both sites have, and returns their warnings.
async fn round(
    flows: &Flows,
    standby: Standby<'_>,
    trackers: &mut BTreeMap<String, Tracker>,
) -> Result<BTreeSet<String>> {
    let sites = match flows.catalog.entries().is_empty() && trackers.is_empty() {
        true => None,
        false => Sites::read(flows, standby).await?,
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
        positions::publish(standby, name, None).await?;
    }
    Ok(trackers.values().flat_map(Tracker::warnings).collect())
}
