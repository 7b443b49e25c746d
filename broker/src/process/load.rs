//! Loads the state at the start: tables, open transactions, timers and pop ledgers.

use std::net::SocketAddr;
use std::sync::Arc;

use broker_core::broker::Broker;
use broker_core::transaction;
use broker_state::config::Config;
use broker_state::follower_tables::FollowerTables;
use broker_state::journal::JournalError;
use broker_state::{files, pops};
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use store::Store;
use tracing::warn;

use crate::migration;
use crate::migration::plain_acl;
use crate::records::first_user;
use crate::replica::commits;

/// Puts a broker together over an open store. It serves nobody yet.
pub fn load(
    config: Config,
    store: Arc<Store>,
    pool: Pool,
    store_host: SocketAddr,
    shutdown: Shutdown,
    follower_tables: Option<FollowerTables>,
) -> Result<Arc<Broker>, JournalError> {
    let root = config.store_root.clone();
    let mut follower_tables = follower_tables;
    if !config.follows && files::are_foreign(&root) {
        // No master has replaced a stock broker's files, so the tables of the time as a follower are incomplete.
        follower_tables = None;
        migration::takeover::import(&store, store_host).map_err(std::io::Error::other)?;
    }
    let (broker, replaced) =
        Broker::new(config, store, pool, store_host, shutdown, follower_tables)?;
    if broker.follows {
        commits::load(&broker);
        return Ok(Arc::new(broker));
    }
    crate::level::take_over(&broker)?;
    crate::restore::take_over(&broker, clock::now_ms())?;
    for topic in broker.state.topics.special() {
        broker_core::moved::handover::apply_to_store(&broker, &topic)
            .map_err(std::io::Error::other)?;
    }
    crate::scaling::apply_to_store(&broker).map_err(std::io::Error::other)?;
    transaction::check::load(&broker).map_err(std::io::Error::from)?;
    crate::migration::timers::take_over(&broker).map_err(std::io::Error::other)?;
    pops::replay::load(&broker.state, &broker.store, replaced.offsets, clock::now_ms())?;
    commits::load(&broker);
    if let Err(error) = crate::records::record_unlogged(&broker) {
        warn!(%error, "cannot record the users that this broker has learned as a slave; the next snapshot of the state has them");
    }
    let old_access = broker.config.load().old_access.clone();
    old_access.map_or(Ok(()), |conf| plain_acl::take_over(&broker, &conf))?;
    if broker.config.load().authenticates {
        first_user::create_configured(&broker)?;
        if let Some(key) = broker.state.users.key_to_share() {
            broker.state.record(&[key])?;
        }
        broker.state.users.warn_of_sealed();
    }
    if replaced.any
        && let Err(error) = broker.state.adopt_files(&root)
    {
        warn!(%error, "cannot mark the config/*.json files as imported; if the broker restarts before it rewrites them, it will import them again");
    }
    Ok(Arc::new(broker))
}
