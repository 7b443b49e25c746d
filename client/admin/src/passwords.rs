//! Gives the users of a [`Setup`] their passwords, which a setup itself never contains.

use std::collections::BTreeMap;

use auth::{SECRET_BYTES, Secret};

use crate::access::User;
use crate::batch::Writer;
use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::handle::Admin;
use crate::setup::{Kind, Setup};

/// The users to create and the passwords to set, on each master.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct PasswordPlan {
    edits: Vec<Edit>,
    admin: Admin,
}

#[derive(Debug)]
struct Edit {
    user: String,
    password: Secret,
    address: String,
    stored: Stored,
}

/// What a master has in place of the wanted password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stored {
    NoUser,
    OtherPassword,
    /// A FerroMQ broker shows a password only to a caller with the cluster's credentials.
    HiddenPassword,
}

impl Admin {
    /// Compares the `passwords`, by the name of their user, with those of all masters.
    pub async fn plan_passwords(
        &self,
        passwords: &BTreeMap<String, Secret>,
    ) -> Result<PasswordPlan, Error> {
        let masters = self.cluster.masters().await?;
        let mut edits = Vec::new();
        for (user, password) in passwords {
            check_length(user, password)?;
            for Master { address, .. } in &masters {
                let stored = compare(&self.cluster, address, user, password).await?;
                edits.extend(stored.map(|stored| Edit {
                    user: user.clone(),
                    password: password.clone(),
                    address: address.clone(),
                    stored,
                }));
            }
        }
        Ok(PasswordPlan { edits, admin: self.clone() })
    }
}

impl PasswordPlan {
    /// Whether some master is known to lack the user, or to have another password for it.
    pub fn changes(&self, user: &str) -> bool {
        self.edits.iter().any(|edit| edit.user == user && edit.stored != Stored::HiddenPassword)
    }

    /// Creates the missing users as `desired` describes them, and sets the passwords of the others.
    /// The caller's own password is left to [`Self::apply_own`].
    pub async fn apply(&self, desired: &Setup) -> Result<(), Error> {
        Box::pin(self.save_all(false, desired)).await
    }

    /// Sets the caller's own password. Its later requests fail if the password has changed.
    pub async fn apply_own(&self, desired: &Setup) -> Result<(), Error> {
        Box::pin(self.save_all(true, desired)).await
    }

    async fn save_all(&self, are_own: bool, desired: &Setup) -> Result<(), Error> {
        let edits = Vec::from_iter(self.edits.iter().filter(|edit| self.is_own(edit) == are_own));
        if edits.is_empty() {
            return Ok(());
        }
        let is_shared = self.admin.cluster.require_reach().await?;
        let mut saved = None;
        for edit in edits {
            let result = self.save(edit, desired).await;
            if !is_shared || saved.replace(&edit.user) != Some(&edit.user) {
                result?;
            }
        }
        Ok(())
    }

    fn is_own(&self, edit: &Edit) -> bool {
        let caller = self.admin.cluster.credentials();
        edit.stored != Stored::NoUser && caller.is_some_and(|caller| caller.access_key == edit.user)
    }

    async fn save(&self, edit: &Edit, desired: &Setup) -> Result<(), Error> {
        let cluster = self.admin.cluster();
        let password = Some(edit.password.reveal().to_owned());
        let mut user = User { username: edit.user.clone(), password, ..User::default() };
        if edit.stored != Stored::NoUser {
            return cluster.put_user(&edit.address, &user, false).await;
        }

        let account = desired.users.get(&edit.user);
        let account = account.ok_or_else(|| Error::no_such("user", &edit.user))?;
        user.user_type = Some(if account.admin { "Super" } else { "Normal" }.to_owned());
        user.user_status = Some(if account.enabled { "enable" } else { "disable" }.to_owned());
        cluster.put_user(&edit.address, &user, true).await?;

        let no_progress = |_: usize| ();
        let writer = Writer::new(cluster, &edit.address, Kind::User, desired, &no_progress).await?;
        writer.change_users(&[edit.user.as_str()]).await
    }
}

/// Makes a broker's check, so that a dry run fails too.
fn check_length(user: &str, password: &Secret) -> Result<(), Error> {
    if SECRET_BYTES.contains(&password.reveal().len()) {
        return Ok(());
    }
    let (min, max) = SECRET_BYTES.into_inner();
    Err(Error::Invalid(format!("user `{user}`: a password must be {min} to {max} bytes long")))
}

/// Returns `None` if the master at `address` has this password.
async fn compare(
    cluster: &Cluster,
    address: &str,
    user: &str,
    password: &Secret,
) -> Result<Option<Stored>, Error> {
    let Some(stored) = cluster.user(address, user).await? else { return Ok(Some(Stored::NoUser)) };

    let sealed = stored.password.zip(cluster.credentials());
    Ok(match sealed.and_then(|(text, credentials)| credentials.open(user, &text).ok()) {
        Some(stored) => (!stored.is_same(password)).then_some(Stored::OtherPassword),
        None => Some(Stored::HiddenPassword),
    })
}
