//! Lets the rules at the target of a mirror follow those of the same name at its source.
//!
//! The mirror stores how far the source's rules have come (`positions`). A promotion stops them
//! (`handover`), and every switch gives the rest of their work to the target (`takeover`). Until
//! then, the copies for that work must not expire (`retention`).
//!
//! This code runs in the cluster that stores the mirror, which can be either site. Except for
//! `adoption`, it therefore uses only the mirror's connections, and no part of the bridge.

mod adoption;
mod handover;
mod listing;
mod positions;
mod retention;
mod spans;
mod takeover;

use std::sync::Arc;
use std::time::Duration;

use events::standby::{Source, Takeover};
use futures_util::future::BoxFuture;
use json::Exact;
use mirror::report::FollowerStatus;
use mirror_runner::{Follower, Kind, Standby, Step, Stopper, Switchover, TakeoverReport};
use remoting::clock;
use worker::ConfigStore;

use crate::bridge::Bridge;
use takeover::Work;

const POSITIONS_PERIOD: Duration = Duration::from_millis(500);
const RETENTION_PERIOD: Duration = Duration::from_secs(5);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(2);
/// The number of rules that a status or a report lists.
const LISTED_MAX: usize = 2000;

impl Follower for Bridge {
    fn kind(&self) -> &'static Kind {
        &listing::KIND
    }

    fn remove_denied<'a>(
        &'a self,
        standby: Standby<'a>,
        _: &'a ConfigStore,
        listed: &'a mut Arc<Source>,
    ) -> Step<'a> {
        Box::pin(listing::remove_denied(standby, listed))
    }

    fn adopt<'a>(&'a self, key: &'a str, record: Option<Exact>) -> Step<'a> {
        Box::pin(async move {
            Box::pin(adoption::adopt(self, key, record)).await.map_err(|error| error.message.into())
        })
    }

    fn follow<'a>(&'a self, standby: Standby<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            tokio::join!(track(standby), keep(standby));
        })
    }

    fn status<'a>(&'a self, standby: Standby<'a>) -> Step<'a, Vec<FollowerStatus>> {
        Box::pin(async move {
            let mut statuses = current_work(standby).await?.statuses;
            statuses.truncate(LISTED_MAX);
            Ok(statuses)
        })
    }

    fn unprocessed_on<'a>(&'a self, standby: Standby<'a>, broker: &'a str) -> Step<'a, i64> {
        Box::pin(async move {
            let all = current_work(standby).await?.takeovers;
            Ok(all.iter().filter(|takeover| takeover.is_on(broker)).map(Takeover::messages).sum())
        })
    }

    fn stopper(&self) -> Option<Box<dyn Stopper>> {
        Some(Box::new(handover::RuleStopper::default()))
    }

    fn resume<'a>(&'a self, standby: Standby<'a>) -> Step<'a> {
        Box::pin(handover::release(standby))
    }

    fn take_over<'a>(
        &'a self,
        standby: Standby<'a>,
        switch: Switchover<'a>,
    ) -> Step<'a, TakeoverReport> {
        Box::pin(take_over(standby, switch))
    }
}

/// Keeps the stored positions up to date.
async fn track(standby: Standby<'_>) {
    let mut tracker = positions::Tracker::default();
    loop {
        let started = clock::instant();
        let outcome = Box::pin(tracker.round(standby)).await;
        standby.report("rules/positions", outcome);
        // Thousands of readers must not take the whole link.
        let pause = clock::until_tick(clock::instant(), POSITIONS_PERIOD);
        tokio::time::sleep(pause.max(2 * started.elapsed())).await;
    }
}

/// Keeps the unprocessed copies from expiring.
async fn keep(standby: Standby<'_>) {
    let mut keeper = retention::Keeper::default();
    loop {
        let started = clock::instant();
        let outcome = Box::pin(keeper.round(standby)).await;
        let has_failed = standby.report("rules/retention", outcome);
        let pause =
            if has_failed { PAUSE } else { clock::until_tick(clock::instant(), RETENTION_PERIOD) };
        tokio::time::sleep(pause.max(2 * started.elapsed())).await;
    }
}

/// The work that a switch would pass to the target now. There is none unless the target follows.
async fn current_work(standby: Standby<'_>) -> worker::Result<Work> {
    let announced = standby.target_records().await?;
    let Some((target, source)) = announced.filter(|(_, source)| source.is_following) else {
        return Ok(Work::default());
    };
    Work::plan(standby, &target, &source).await
}

async fn take_over(standby: Standby<'_>, switch: Switchover<'_>) -> worker::Result<TakeoverReport> {
    let Switchover { target, listed, is_failover, has_retries } = switch;
    let work = Work::plan(standby, target, listed).await?;

    let mut warnings = work.warnings(is_failover);
    if !is_failover {
        warnings.extend(Box::pin(handover::complete(standby, &work, has_retries)).await?);
    }

    if listed.switches < standby.switch() {
        Box::pin(work.store(standby, target)).await?;
        handover::welcome_back(target, &listed.site).await?;
    }

    let mut statuses = work.statuses;
    statuses.truncate(LISTED_MAX);
    Ok(TakeoverReport { statuses, warnings })
}
