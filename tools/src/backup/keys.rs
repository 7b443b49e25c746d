//! The keys that `ferromq backup restore` gets from its flags and from the configuration.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use backup::{GivenKeys, Manifest, RestorePlan};
use broker::config::Config;
use cli::failure::Failure;
use cli::notice;
use machine::atomic_file::write_secret;

use super::terminal::with_status;
use crate::restored::RestoredBroker;

/// The key file in the data directory of a standalone server.
const STANDALONE_FILE: &str = "events.key";

#[derive(Debug, clap::Args)]
#[group(id = "keys")]
pub(super) struct Flags {
    /// Your copy of a key file that the backup needs: the proxies' events.key, or the broker's config/auth.key; repeat the flag for both
    #[arg(long = "key-file", value_name = "FILE")]
    key_files: Vec<PathBuf>,
    /// Restore although a key is missing; the secrets that it seals are lost, and must be set again
    #[arg(long)]
    without_secrets: bool,
}

/// The keys of a restore, and the file among them that the proxies need.
pub(super) struct Found {
    pub(super) keys: GivenKeys,
    pub(super) of_proxies: Option<PathBuf>,
}

impl Flags {
    pub(super) fn find(&self, broker: &RestoredBroker, config: &Config) -> Result<Found> {
        let mut keys = GivenKeys::default();
        let of_proxy = |key| broker.of_proxy(key);
        let credentials = of_proxy("innerClientAuthenticationCredentials");
        let credentials = credentials.and_then(|text| auth::Credentials::read(&text));
        config.members.iter().chain(&credentials).for_each(|it| keys.add_credentials(it));

        // The machine of a broker need not have the file that the configuration names for the proxies.
        let in_place = broker.data().map(|data| data.join(STANDALONE_FILE));
        let configured = of_proxy("eventKeyFile").map(PathBuf::from);
        for path in in_place.iter().chain(&configured).filter(|path| path.exists()) {
            if let Err(error) = keys.add_file(path) {
                notice(&format!("warning: {error}"));
            }
        }

        let mut of_proxies = None;
        for path in &self.key_files {
            if keys.add_file(path).map_err(with_status)? {
                of_proxies = Some(path.clone());
            }
        }
        Ok(Found { keys, of_proxies })
    }

    /// Refuses a restore that would lose secrets, unless the operator has accepted that.
    pub(super) fn check(&self, plan: &RestorePlan<'_>) -> Result<()> {
        let missing = Vec::from_iter(plan.missing_keys().into_iter().map(|key| key.describe()));
        if missing.is_empty() {
            return Ok(());
        }
        if self.without_secrets {
            for text in &missing {
                notice(&format!("warning: {text}; without that key, you must set them again"));
            }
            return Ok(());
        }

        let ids = plan.given_keys().ids();
        let given =
            if ids.is_empty() { "no key".to_owned() } else { format!("only {}", ids.join(", ")) };
        let message = format!(
            "{}. The command has {given}; nothing was changed. Name your copy of each file with --key-file, and set \
             earlier cluster credentials as secretKey or secondSecretKey. To lose these secrets instead, add \
             --without-secrets",
            missing.join("; ")
        );
        Err(Failure::Wrong(message).into())
    }
}

/// Gives a standalone server the key file of its proxy. Keys that its own file already has stay in front.
pub(super) fn install(source: &Path, data: &Path) -> Result<()> {
    let target = data.join(STANDALONE_FILE);
    let read = |path: &Path| -> Result<String> {
        let bytes =
            std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(protocol::text::decode(&bytes)?.into_owned())
    };
    let own = if target.exists() { read(&target)? } else { String::new() };
    let given = read(source)?;

    let mut lines = Vec::new();
    for line in own.lines().chain(given.lines()).map(str::trim).filter(|line| !line.is_empty()) {
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    write_secret(&target, (lines.join("\n") + "\n").as_bytes())
        .with_context(|| format!("cannot write {}", target.display()))
}

/// Says which keys a restore of this backup needs.
pub(super) fn announce(backup: &Manifest) {
    for group in &backup.groups {
        for key in &group.keys {
            notice(&format!(
                "note: for a restore of {}, {}; the backup does not contain that key, so keep a copy in another place",
                group.broker,
                key.describe()
            ));
        }
    }
}
