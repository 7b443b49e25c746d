//! The cluster level of this broker group: its first value, and the requests that read and raise it.
//!
//! A master raises its store first, and then records the level in its state, so that every copy of the log has it.
//! Replication gives a slave the level before the part of the log that follows.

use std::io;
use std::time::Duration;

use broker_core::answer::{Context, Outcome, body, done};
use broker_core::broker::Broker;
use broker_state::config::Config;
use broker_state::error::{failed, invalid};
use broker_state::events::Event;
use broker_state::journal::{self, JournalError};
use futures_util::future::join_all;
use protocol::body::ClusterInfo;
use protocol::body::history::BrokerHealth;
use protocol::level::{Level, LevelReport, RaiseLevel};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::blocking::in_place;
use remoting::pool::Pool;
use store::Store;
use tracing::warn;

use crate::known_groups::{ask, registered};

/// A proxy repeats its report every 10 seconds, and needs some more to find a new master.
pub(crate) const PROXIES_KNOWN_AFTER: Duration = Duration::from_secs(13);

/// The level of a broker's store. A slave has none until it has copied the state of a master of FerroMQ.
pub(crate) fn stored(broker: &Broker) -> Option<Level> {
    (!broker.follows || broker.state.journal_end() > 0).then(|| broker.store.level())
}

/// Code 300190.
pub(crate) fn get(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let wait = PROXIES_KNOWN_AFTER.saturating_sub(broker.running());
    body(&LevelReport {
        supported: Level::NEWEST,
        stored: stored(broker),
        proxies_known_in_ms: wait.as_millis() as u64,
        shares_records: crate::records::are_shared(broker),
    })
}

/// Code 300191. The caller has checked that all servers support the level.
pub(crate) fn raise(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let RaiseLevel { level } = context.body()?;
    level.admit(Level::NEWEST).map_err(invalid)?;

    let raised = broker.store.raise_level(level);
    raised.map_err(|error| failed(format!("cannot save the cluster level: {error}")))?;
    broker.record(&[Event::Level(broker.store.level())])?;
    Ok(done())
}

/// Gives a store that has never had a master the level of the cluster that it joins, or else the newest one.
pub(crate) async fn choose(config: &Config, pool: &Pool, store: &Store) -> io::Result<()> {
    if journal::end(store) > 0 {
        return Ok(());
    }
    let ClusterInfo { broker_addr_table, .. } = registered(pool, &config.nameservers).await;
    let others = broker_addr_table
        .values()
        .filter(|group| group.cluster == config.cluster && group.broker_name != config.name);
    // The master has the lowest id, and a slave answers for a group that has none.
    let masters = others.filter_map(|group| group.broker_addrs.values().next());

    let levels = join_all(Vec::from_iter(masters.map(|master| level_of(pool, master)))).await;
    let level = levels.into_iter().flatten().min().unwrap_or(Level::NEWEST);
    in_place(|| store.raise_level(level))
}

/// The level of another group; `None` if it is RocketMQ's. One that does not answer counts as the first level, because a
/// level can be raised later but never lowered.
async fn level_of(pool: &Pool, master: &str) -> Option<Level> {
    match ask::<BrokerHealth>(pool, master, RequestCode::GetHealth, Vec::new()).await {
        Ok(health) => Some(health.level),
        Err(error) if error.has_code(ReplyCode::RequestCodeNotSupported) => None,
        Err(_) => Some(Level::FIRST),
    }
}

/// Runs when a broker becomes the master. Its store may be new, or a crash may have interrupted a raise.
pub(crate) fn take_over(broker: &Broker) -> Result<(), JournalError> {
    let level = broker.store.level();
    level.admit(Level::NEWEST).map_err(io::Error::other)?;
    if *broker.state.recorded_level.lock() >= level {
        return Ok(());
    }
    match broker.state.record(&[Event::Level(level)]) {
        Err(error) if error.is_passing() => {
            warn!(%error, "cannot record the cluster level; the next snapshot of the state has it");
            Ok(())
        }
        recorded => recorded.map(drop),
    }
}
