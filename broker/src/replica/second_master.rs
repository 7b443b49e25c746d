//! Finds a second master of a group with fixed roles, and stops the one that was replaced.
//!
//! A master can start only while no other one responds, so the master that began later is the replacement. Masters
//! register with their epoch as the state version, which keeps the older one out of the routes. The older one asks the
//! nameservers regularly, and its former slaves if no nameserver routes to it. After its process has hung, it holds back
//! writes until it has asked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_core::broker::Broker;
use broker_state::config::Config;
use futures_util::future::join_all;
use protocol::body::{ClusterInfo, KVTable};
use protocol::header::route::OUTDATED_MASTERS;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{java_properties, json};
use remoting::clock;
use remoting::pool::{Failed, Pool};
use replication::leader::Leader;
use tokio::time::{sleep, timeout};
use tracing::error;

use super::epochs;

const PERIOD: Duration = Duration::from_secs(2);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The limit for all requests to one broker. Writes may be waiting for them.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A replacement waits [`ASK_TIMEOUT`] for the old master before it starts, so a shorter pause is harmless.
const PAUSE_MAX: Duration = ASK_TIMEOUT;
const TICK: Duration = Duration::from_millis(200);

/// The error of a master that finds another one.
pub(super) fn refusal(config: &Config, other: &str) -> String {
    format!(
        "broker group {} already has a running master at {other}; stop that broker, give this one another \
         brokerName, or start it with brokerRole=SLAVE and its own brokerId",
        config.name
    )
}

/// Whether a master of this group responds at a registered address. Another broker may have that address now.
pub(super) async fn responds(pool: &Pool, config: &Config, other: &str) -> bool {
    let asked = pool.ask_plain(other, RequestCode::GetBrokerConfig, Vec::new(), ASK_TIMEOUT);
    let Ok(reply) = asked.await else { return false };

    let settings = java_properties::read(&String::from_utf8_lossy(&reply.body));
    let is = |key: &str, value: &str| settings.get(key).is_some_and(|it| it == value);
    let is_slave = is("brokerRole", "SLAVE") && !is("enableControllerMode", "true");
    is("brokerName", &config.name) && !is_slave
}

/// Makes up for the check at the start, if no nameserver answered then. The new epoch of such a master does not show that
/// it replaces another one. Returns only if the master may register, or with the nameserver's failure.
pub(crate) async fn check_late(broker: &Broker, nameserver: &str) -> Result<(), Failed> {
    let Some(leader) = broker.leader.get().filter(|it| !it.is_of_an_epoch()) else { return Ok(()) };

    if let Some(other) = listing(broker, nameserver).await?.master
        && compare(broker, leader, &other).await.is_some()
    {
        stop(broker, leader, &other);
        return std::future::pending().await;
    }
    Ok(())
}

/// Watches a master with fixed roles until it ends, and ends it if it was replaced.
pub(crate) async fn run(broker: Arc<Broker>) {
    let Some(leader) = broker.leader.get().filter(|it| !it.is_of_an_epoch()) else { return };

    let watching = Box::pin(until_replaced(&broker, leader));
    if let Some(other) = broker.shutdown.run_until_cancelled(watching).await {
        stop(&broker, leader, &other);
    }
    leader.stay_awake(None);
}

fn stop(broker: &Broker, leader: &Leader, other: &str) {
    let reason = refusal(&broker.config.load(), other);
    error!(
        master = other,
        "another broker has replaced this master; rejecting all writes and stopping"
    );
    let _ = leader.replaced.set(reason);
    broker.shutdown.cancel();
}

/// Returns the address of the newer master.
async fn until_replaced(broker: &Broker, leader: &Leader) -> String {
    loop {
        let watching = async {
            loop {
                sleep(PERIOD).await;
                if let Some(newer) = look(broker, leader).await {
                    return newer;
                }
            }
        };
        tokio::select! {
            newer = watching => return newer,
            () = until_hung(leader) => {}
        }

        // Answers from before the pause prove nothing.
        if let Some(newer) = look(broker, leader).await {
            return newer;
        }
    }
}

async fn until_hung(leader: &Leader) {
    loop {
        // Without a slave to promote, a send need not read the clock.
        leader.stay_awake(leader.last_epoch().map(|_| PAUSE_MAX));
        sleep(TICK).await;
        if leader.has_hung() {
            return;
        }
    }
}

/// Returns the address of a newer master, and notes an older one.
async fn look(broker: &Broker, leader: &Leader) -> Option<String> {
    let config = broker.config.load_full();
    let own = config.address();
    let addresses = broker.pool.names.current(&config.nameservers);
    let listings = join_all(Vec::from_iter(addresses.iter().map(|it| listing(broker, it)))).await;

    if !listings.iter().flatten().any(|listing| listing.is_routed)
        && let Some(promoted) = promoted_slave(broker, leader).await
    {
        return Some(promoted);
    }

    let mut routed = BTreeSet::new();
    let mut outdated = None;
    for listing in listings.into_iter().flatten() {
        match listing.outdated {
            // The other master may be out of reach. A master without epochs loses even to one that hangs, so it waits.
            Some(address) if address == own => {
                if listing.master.is_some() && leader.last_epoch().is_some() {
                    return listing.master;
                }
            }
            address => outdated = outdated.or(address),
        }
        routed.extend(listing.master);
    }

    let mut suspects = routed.clone();
    suspects.extend(outdated.clone());
    suspects.extend(leader.second_master.lock().clone());
    let ages =
        join_all(Vec::from_iter(suspects.iter().map(|it| compare(broker, leader, it)))).await;

    let mut older = outdated;
    for (address, age) in suspects.into_iter().zip(ages) {
        match age {
            Some(Age::Newer) => return Some(address),
            Some(Age::Older) => older = Some(address),
            None => {}
        }
    }
    report(broker, leader, older, &routed);
    None
}

/// A former slave that now continues this master's log as a master. Any other broker at its address may belong to
/// another cluster.
async fn promoted_slave(broker: &Broker, leader: &Leader) -> Option<String> {
    let own = leader.last_epoch()?;
    let name = &broker.config.load_full().name;
    let mut slaves = Vec::from_iter(leader.expected_slaves().into_values());
    slaves.retain(|address| !address.is_empty());

    let asked = slaves.iter().map(|it| timeout(PROBE_TIMEOUT, epochs::ask(&broker.pool, it)));
    let logs = join_all(Vec::from_iter(asked)).await;
    slaves.into_iter().zip(logs).find_map(|(address, log)| {
        let log = log.ok()?.ok()??;
        let continues = log.epoch_list.iter().rev().skip(1).any(|entry| entry.epoch == own);
        (log.broker_id == 0 && log.broker_name == *name && continues).then_some(address)
    })
}

fn report(broker: &Broker, leader: &Leader, older: Option<String>, routed: &BTreeSet<String>) {
    let before = std::mem::replace(&mut *leader.second_master.lock(), older.clone());
    let Some(older) = older else { return };
    if before.as_ref() != Some(&older) {
        error!(
            other = older,
            "this broker group has two masters; stop the other one, which is older"
        );
    }

    // Without epochs, the last registration wins. This one takes the route back, and shows itself to the other master.
    if routed.contains(&older) {
        broker.state.topics.permission_changed(clock::now_ms());
        broker.state.topic_changes.send_replace(());
    }
}

/// What one nameserver knows of this group.
struct Listing {
    /// Whether this broker is the master in the routes.
    is_routed: bool,
    /// The master in the routes, unless it is this broker.
    master: Option<String>,
    /// The master that is kept out of the routes.
    outdated: Option<String>,
}

async fn listing(broker: &Broker, nameserver: &str) -> Result<Listing, Failed> {
    let config = broker.config.load_full();
    let code = RequestCode::GetBrokerClusterInfo;
    let reply = broker.pool.ask_plain(nameserver, code, Vec::new(), ASK_TIMEOUT).await?;

    let mut info: ClusterInfo =
        json::read(&reply.body).map_err(|error| Failed::Unreadable(error.to_string()))?;
    let master =
        info.broker_addr_table.remove(&config.name).and_then(|mut it| it.broker_addrs.remove(&0));
    let outdated = reply
        .fields
        .bytes(OUTDATED_MASTERS)
        .and_then(|text| json::read::<BTreeMap<String, String>>(text).ok()?.remove(&config.name));
    let is_routed = master == Some(config.address());
    Ok(Listing { is_routed, master: master.filter(|_| !is_routed), outdated })
}

/// When another master began, compared with this one.
#[derive(Clone, Copy, Debug)]
enum Age {
    Older,
    Newer,
}

/// Nothing unless another master of this group responds at the address.
async fn compare(broker: &Broker, leader: &Leader, other: &str) -> Option<Age> {
    let theirs = timeout(PROBE_TIMEOUT, Box::pin(beginning(broker, other))).await.ok()??;
    let own = (leader.last_epoch(), broker.started_ms);

    // With the same beginning, it is this broker under another address.
    (theirs != own).then_some(if theirs > own { Age::Newer } else { Age::Older })
}

/// The last epoch and the start time of the master of this group at an address.
async fn beginning(broker: &Broker, address: &str) -> Option<(Option<i32>, i64)> {
    let (pool, config) = (&broker.pool, broker.config.load_full());
    let log = match epochs::ask(pool, address).await {
        Err(error) if error.has_code(ReplyCode::RequestCodeNotSupported) => None,
        log => log.ok()?,
    };
    let is_master = match &log {
        Some(log) => log.broker_id == 0 && log.broker_name == config.name,
        None => responds(pool, &config, address).await,
    };
    if !is_master {
        return None;
    }

    let asked = pool.ask_plain(address, RequestCode::GetBrokerRuntimeInfo, Vec::new(), ASK_TIMEOUT);
    let runtime: KVTable = json::read(&asked.await.ok()?.body).ok()?;
    let epoch = log.and_then(|log| log.epoch_list.last().map(|entry| entry.epoch));
    Some((epoch, runtime.table.get("bootTimestamp")?.parse().ok()?))
}
