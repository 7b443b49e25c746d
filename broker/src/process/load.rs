//! Loads the state at the start: tables, open transactions, timers and pop ledgers.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use auth::{Access, Secret, User, UserType};
use broker_core::broker::Broker;
use broker_core::transaction;
use broker_state::config::Config;
use broker_state::events::Event;
use broker_state::follower_tables::FollowerTables;
use broker_state::journal::JournalError;
use broker_state::{files, pops};
use machine::atomic_file::write_secret;
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use store::Store;
use tracing::{info, warn};

use crate::migration;
use crate::migration::plain_acl;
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
    let old_access = broker.config.load().old_access.clone();
    old_access.map_or(Ok(()), |conf| plain_acl::take_over(&broker, &conf))?;
    first_user(&broker, &root)?;
    if broker.config.load().authenticates {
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

/// Whether somebody may make users, or has the name of whom we would make.
fn is_managed(access: &Access) -> bool {
    access.users().any(|user| user.kind == UserType::Super || user.name == FIRST)
}

const FIRST: &str = "admin";

/// Creates the first user of a store whose requests have to be signed: the one in the configuration, unless it exists or
/// was deleted. Otherwise a store without a super user gets one with a random secret, which is written to a file.
fn first_user(broker: &Broker, root: &Path) -> Result<(), JournalError> {
    let config = broker.config.load();
    let users = &broker.state.users;
    if !config.authenticates {
        return Ok(());
    }
    #[derive(serde::Deserialize)]
    struct Named {
        username: String,
        password: String,
    }
    let given = Some(config.values["initAuthenticationUser"].as_str());
    let named = given.filter(|text| !matches!(*text, "" | "null"));
    let named = named.map(|text| protocol::json::read::<Named>(text.as_bytes())).transpose();
    let mut named = named.map_err(|_| {
        std::io::Error::other(
            "initAuthenticationUser must have the form {\"username\":\"…\",\"password\":\"…\"}",
        )
    })?;
    if let Some(Named { username, .. }) = named.take_if(|it| users.is_deleted(&it.username)) {
        info!(
            user = username,
            "not creating the user in initAuthenticationUser, because that user was deleted"
        );
    }
    let (name, secret) = match named {
        Some(named) if users.access().user(&named.username).is_some() => return Ok(()),
        Some(named) => (named.username, Secret::new(named.password)),
        // Whoever is there can make others.
        None if is_managed(&users.access()) => return Ok(()),
        None => {
            let secret = Secret::random().ok_or_else(|| {
                std::io::Error::other("the operating system's random number generator failed")
            })?;
            let path = root.join("config/first-user.txt");
            let text = format!("accessKey: {FIRST}\nsecretKey: {}\n", secret.reveal());
            write_secret(&path, text.as_bytes())?;
            info!(path = %path.display(), "created the first user, admin; the secret key is in this file");
            (FIRST.to_owned(), secret)
        }
    };
    let user = User::new(name, secret, UserType::Super);
    let stored = users.stored(&user).map_err(std::io::Error::other)?;
    broker.state.record(&[Event::User(stored)])?;
    Ok(())
}
