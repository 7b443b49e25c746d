//! Decides when and with whom this broker reconciles its records, and when it has caught up after its start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use broker_core::broker::Broker;
use futures_util::future::join_all;
use remoting::clock;
use tracing::{debug, warn};

use super::change::have_versions;
use super::exchange::{Unfinished, reconcile};
use crate::known_groups::registered;

const PERIOD: Duration = Duration::from_secs(2);
/// A broker of RocketMQ logs each request that it does not know.
const OUTSIDER_PERIOD: Duration = Duration::from_secs(30);
const CATCH_UP_PERIOD: Duration = Duration::from_millis(100);
/// Limit (Sign-in): Wait of a starting broker for the users of the other broker groups.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// With access control, the other groups accept only a broker with the cluster credentials.
fn takes_part(broker: &Broker) -> bool {
    let config = broker.config.load();
    have_versions(broker) && (config.members.is_some() || !config.authenticates)
}

/// Whether a change at this broker reaches the other groups, also those that are absent now.
pub(crate) fn are_shared(broker: &Broker) -> bool {
    let outsiders = broker.state.records.progress.outsiders.lock().clone();
    takes_part(broker) && other_groups(broker).iter().all(|group| !outsiders.contains_key(group))
}

/// The groups of this cluster that have not left it, whether or not they run.
fn other_groups(broker: &Broker) -> BTreeSet<String> {
    let config = broker.config.load();
    let mut groups = broker.state.scaling.known_groups().groups;
    groups
        .retain(|name, it| *name != config.name && it.cluster == config.cluster && !it.has_left());
    groups.into_keys().collect()
}

/// Holds back the requests of users until [`run`] has caught up. It comes before the first request.
pub(crate) fn begin(broker: &Broker) {
    let waits = takes_part(broker) && broker.config.load().authenticates;
    broker.state.records.progress.set_catching_up(waits);
}

/// Reconciles the records until this broker's role ends.
pub(crate) async fn run(broker: Arc<Broker>) {
    let progress = &broker.state.records.progress;
    let rounds = async {
        if progress.is_catching_up() {
            let caught_up = tokio::time::timeout(CATCH_UP_MAX, Box::pin(catch_up(&broker))).await;
            if caught_up.is_err() {
                warn!(
                    "no other broker group has answered, so this broker serves the users that it has stored until one \
                     does; if a group is gone for good, run `ferromq cluster broker forget`"
                );
            }
            progress.set_catching_up(false);
        }
        loop {
            if takes_part(&broker) {
                Box::pin(round(&broker)).await;
            }
            let pause = clock::until_tick(clock::instant(), PERIOD);
            let _ = tokio::time::timeout(pause, progress.urge.notified()).await;
        }
    };
    broker.shutdown.run_until_cancelled(Box::pin(rounds)).await;
    progress.set_spread(u64::MAX);
}

/// Ends when a master that has caught up has answered, or all other groups have.
async fn catch_up(broker: &Arc<Broker>) {
    let mut awaited = other_groups(broker);
    let mut met = BTreeSet::new();
    loop {
        for (group, outcome) in Box::pin(round(broker)).await {
            match outcome {
                Ok(true) => return,
                Ok(false) | Err(Unfinished::Outsider(_)) => met.insert(group),
                Err(Unfinished::Failed(_)) => awaited.insert(group),
            };
        }
        if awaited.is_subset(&met) {
            return;
        }
        tokio::time::sleep(CATCH_UP_PERIOD).await;
    }
}

/// Reconciles with all masters of this cluster at once, and returns the outcome for each group.
async fn round(broker: &Arc<Broker>) -> Vec<(String, Result<bool, Unfinished>)> {
    let config = broker.config.load_full();
    let records = &broker.state.records;
    let generation = records.generation();

    let mut masters = Vec::new();
    for (name, mut group) in registered(&broker.pool, &config.nameservers).await.broker_addr_table {
        let refused = records.progress.outsiders.lock().get(&name).copied();
        let is_due = refused.is_none_or(|at| at.elapsed() >= OUTSIDER_PERIOD);
        if is_due && group.cluster == config.cluster && (name != config.name || broker.follows) {
            masters.extend(group.broker_addrs.remove(&0).map(|address| (name, address)));
        }
    }
    let exchanges = masters.iter().map(|(_, address)| Box::pin(reconcile(broker, address)));
    let outcomes = join_all(Vec::from_iter(exchanges)).await;
    records.progress.set_spread(generation);

    let outcomes = Vec::from_iter(masters.into_iter().map(|(group, _)| group).zip(outcomes));
    let mut outsiders = records.progress.outsiders.lock();
    for (group, outcome) in &outcomes {
        match outcome {
            Ok(_) => {
                outsiders.remove(group);
            }
            Err(Unfinished::Failed(reason)) => debug!(group, reason, "cannot reconcile records"),
            Err(Unfinished::Outsider(reason)) => {
                if outsiders.insert(group.clone(), clock::instant()).is_none() {
                    warn!(
                        group,
                        reason, "this broker group does not share users, roles and quotas"
                    );
                }
            }
        }
    }
    drop(outsiders);
    outcomes
}
