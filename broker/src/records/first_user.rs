//! Creates the first user of a broker whose requests have to be signed.

use std::io;
use std::path::PathBuf;

use auth::role::ADMIN;
use auth::{Access, FIRST_USER, Secret, User, UserType};
use broker_core::broker::Broker;
use broker_state::config::Config;
use broker_state::journal::JournalError;
use broker_state::records::Kind;
use machine::atomic_file::write_secret;
use remoting::blocking::in_place;
use serde::Deserialize;
use tracing::info;

use super::change::{Change, record, seed};
use super::content::Content;

#[derive(Deserialize)]
struct Configured {
    username: String,
    password: String,
}

fn configured(config: &Config) -> io::Result<Option<Configured>> {
    let given = Some(config.values["initAuthenticationUser"].as_str());
    let given = given.filter(|text| !matches!(*text, "" | "null"));
    given.map(|text| protocol::json::read(text.as_bytes())).transpose().map_err(|_| {
        io::Error::other(
            "initAuthenticationUser must have the form {\"username\":\"…\",\"password\":\"…\"}",
        )
    })
}

/// The name of the user in the configuration, or else the default.
pub(crate) fn name(config: &Config) -> String {
    configured(config).ok().flatten().map_or_else(|| FIRST_USER.to_owned(), |user| user.username)
}

fn key_file(config: &Config) -> PathBuf {
    config.store_root.join("config/first-user.txt")
}

/// Creates the user in the configuration, unless it exists or was deleted.
pub(crate) fn create_configured(broker: &Broker) -> Result<(), JournalError> {
    let state = &broker.state;
    let Some(Configured { username, password }) = configured(&broker.config.load())? else {
        return Ok(());
    };
    if state.records.is_deleted_user(&username) {
        info!(
            user = username,
            "not creating the user in initAuthenticationUser, because that user was deleted"
        );
        return Ok(());
    }
    if state.users.access().user(&username).is_some() {
        return Ok(());
    }

    let user = User::new(username.as_str(), Secret::new(password), UserType::Super);
    seed(broker, &username, Content::of_user(state, user))
}

/// Whether somebody may create users, or has the name of the first one.
fn is_managed(broker: &Broker) -> bool {
    let first = name(&broker.config.load());
    let is_managed = |access: &Access| {
        let is_taken = |user: &User| user.name == FIRST_USER || user.name == first;
        access.users().any(|user| user.kind == UserType::Super || is_taken(user))
            || access.administrators(access.role(ADMIN)) > 0
    };
    is_managed(&broker.state.users.access())
}

/// Gives a cluster without an administrator one with a random secret, which is written to a file. The other groups are
/// asked first, so that a new group adds none.
pub(crate) async fn create_if_unmanaged(broker: &Broker) -> anyhow::Result<()> {
    if broker.config.load().authenticates && !is_managed(broker) {
        let caught_up = broker.state.records.progress.until_caught_up();
        if broker.shutdown.run_until_cancelled(caught_up).await.is_some() {
            in_place(|| create_with_random_secret(broker))?;
        }
    }
    Ok(())
}

fn create_with_random_secret(broker: &Broker) -> anyhow::Result<()> {
    if is_managed(broker) {
        return Ok(());
    }
    let secret = Secret::random()
        .ok_or_else(|| io::Error::other("the operating system's random number generator failed"))?;
    let path = key_file(&broker.config.load());
    let text = format!("accessKey: {FIRST_USER}\nsecretKey: {}\n", secret.reveal());
    write_secret(&path, text.as_bytes())?;

    let _deciding = broker.deciding.lock();
    if is_managed(broker) {
        remove_key_file(broker);
        return Ok(());
    }
    let user = Content::of_user(&broker.state, User::new(FIRST_USER, secret, UserType::Super));
    if broker.state.records.is_deleted_user(FIRST_USER) {
        let change = Change::new(Kind::User, FIRST_USER, Some(user));
        record(broker, vec![change]).map_err(|refusal| anyhow::anyhow!("{}", refusal.remark))?;
    } else {
        seed(broker, FIRST_USER, user)?;
    }
    info!(path = %path.display(), "created the first user, admin; the secret key is in this file");
    Ok(())
}

/// Runs when the first user of another group replaces the one that this broker has created.
pub(super) fn remove_key_file(broker: &Broker) {
    let path = key_file(&broker.config.load());
    if std::fs::remove_file(&path).is_ok() {
        info!(path = %path.display(), "removed this file, because another broker group has created the first user");
    }
}
