//! Imports the users of a RocketMQ 4.x broker from its files at startup.

use std::io;
use std::path::{Path, PathBuf};

use auth::plain_acl::{self, FILE_BYTES_MAX, Imported};
use broker_core::broker::Broker;
use broker_state::journal::JournalError;
use tracing::{info, warn};

use crate::records::{self, Content};

/// Files in `conf/acl` and the folders in it.
const FILES_MAX: usize = 1000;

/// Creates the users of `plain_acl.yml` and of the files in `acl/`, each once. An account does not overwrite an existing
/// user and does not restore a deleted one.
pub fn take_over(broker: &Broker, conf: &Path) -> Result<(), JournalError> {
    let mut paths = Vec::new();
    find(&conf.join("acl"), &mut paths);
    paths.sort();
    paths.insert(0, conf.join("plain_acl.yml"));
    let mut found = false;
    for path in paths {
        let shown = path.display();
        match read(&path) {
            Ok(imported) => {
                found = true;
                for left in &imported.left {
                    warn!(file = %shown, left, "an entry of the ACL file was not imported as written");
                }
                let users = make(broker, imported)?;
                info!(file = %shown, users, "imported users from a RocketMQ 4.x ACL file");
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                found = true;
                warn!(file = %shown, %error, "cannot import the users of this ACL file");
            }
        }
    }
    if !found {
        let folder = conf.display();
        warn!(%folder, "migrateAuthFromV1Enabled=true, but this folder contains neither plain_acl.yml nor acl/*.yml; set rocketmqHome");
    }
    Ok(())
}

fn read(path: &Path) -> io::Result<Imported> {
    if std::fs::metadata(path)?.len() > FILE_BYTES_MAX as u64 {
        return Err(io::Error::other(plain_acl::Unreadable::TooLong));
    }
    plain_acl::read(&protocol::text::decode_properties(&std::fs::read(path)?)?)
        .map_err(io::Error::other)
}

fn make(broker: &Broker, imported: Imported) -> Result<usize, JournalError> {
    let users = &broker.state.users;
    let mut made = 0;
    for (user, acl) in imported.users {
        if broker.state.records.is_deleted_user(&user.name) {
            info!(user = user.name, "this account is not imported, because its user was deleted");
            continue;
        }
        if users.kind(&user.name).is_some() {
            continue;
        }
        let name = user.name.clone();
        records::seed(broker, &name, Content::User(Box::new(user), acl.policies))?;
        made += 1;
    }
    Ok(made)
}

fn find(folder: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for path in entries.flatten().map(|entry| entry.path()) {
        if found.len() >= FILES_MAX {
            return;
        }
        if path.is_dir() && !path.is_symlink() {
            find(&path, found);
        } else if path.extension().is_some_and(|it| it == "yml" || it == "yaml") {
            found.push(path);
        }
    }
}
