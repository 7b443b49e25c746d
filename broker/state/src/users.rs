//! Users and policies. Secrets are stored in the log and in files only encrypted, with a key of this store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use auth::role::Role;
use auth::sessions::EndedSessions;
use auth::{Access, Acl, Credentials, Seal, Secret, User, UserStatus, UserType};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use machine::atomic_file::write_secret;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use serde::{Deserialize, Serialize};
use tracing::{error, warn};

use super::events::Event;

/// A user as an event of the log has them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredUser {
    pub username: String,
    pub sealed: String,
    /// The old secret during a rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_sealed: Option<String>,
    pub user_type: String,
    pub user_status: String,
}

/// The key of the users' secrets, in forms that do not reveal it.
#[derive(Debug)]
pub struct BackupKey {
    pub id: auth::KeyId,
    pub file: PathBuf,
    /// The key, sealed with the cluster credentials.
    pub sealed: Option<String>,
}

/// All users of this broker.
#[derive(Debug)]
pub struct Users {
    path: PathBuf,
    key: RwLock<Key>,
    /// What the other processes of the cluster have, too: by this a slave reads its master's key.
    members: Option<Credentials>,
    /// Whether the log says the key to those who have them.
    is_shared: AtomicBool,
    /// Whether it does so with the second secret of a rotation, which is about to be dropped.
    needs_resealing: AtomicBool,
    access: RwLock<Access>,
    /// Users whose secrets another key has sealed.
    sealed: Mutex<BTreeMap<String, StoredUser>>,
    /// That key as the log has it, for those who have credentials, where this broker has none yet.
    unread_key: Mutex<Option<String>>,
}

/// What the key is sealed for, where users have a name.
const FOR_KEY: &str = "the key of a store";

#[derive(Clone, PartialEq, Eq)]
struct Key([u8; Seal::KEY_BYTES]);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Key(…)")
    }
}

impl Key {
    fn seal(&self) -> Seal {
        Seal::new(&self.0)
    }
}

impl Users {
    /// Opens the key of this store, which is made with the store's first start.
    pub fn open(root: &Path, members: Option<Credentials>) -> std::io::Result<Self> {
        let path = root.join("config/auth.key");
        let key = match std::fs::read(&path) {
            Ok(key) => key,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let key = Seal::random_key();
                let key = key.ok_or_else(|| {
                    std::io::Error::other("the operating system's random number generator failed")
                })?;
                write_secret(&path, &key)?;
                key.to_vec()
            }
            Err(error) => return Err(error),
        };
        let wrong = || {
            let remark = format!(
                "the key file {} must be exactly {} bytes long",
                path.display(),
                Seal::KEY_BYTES
            );
            std::io::Error::new(std::io::ErrorKind::InvalidData, remark)
        };
        let key = Key(*key.first_chunk().ok_or_else(wrong)?).into();
        let access = Access::new(members.clone()).with_clock(remoting::clock::now_ms).into();
        let is_shared = AtomicBool::new(false);
        let needs_resealing = AtomicBool::new(false);
        let sealed = Mutex::default();
        let unread_key = Mutex::default();
        Ok(Self { path, key, members, is_shared, needs_resealing, access, sealed, unread_key })
    }

    pub fn access(&self) -> RwLockReadGuard<'_, Access> {
        self.access.read()
    }

    /// The type of a user, also of one whose secret this broker cannot read.
    pub fn kind(&self, name: &str) -> Option<UserType> {
        let known = self.access().user(name).map(|user| user.kind);
        let of_sealed = |user: &StoredUser| UserType::named(&user.user_type).unwrap_or_default();
        known.or_else(|| self.sealed.lock().get(name).map(of_sealed))
    }

    pub fn stored(&self, user: &User) -> Result<StoredUser, auth::SealError> {
        let seal = self.key.read().seal();
        let close = |secret: &Secret| seal.close(&user.name, secret);
        Ok(StoredUser {
            username: user.name.clone(),
            sealed: close(&user.secret)?,
            old_sealed: user.old_secret.as_ref().map(close).transpose()?,
            user_type: user.kind.name().to_owned(),
            user_status: user.status.name().to_owned(),
        })
    }

    pub fn put(&self, stored: &StoredUser) {
        let name = stored.username.clone();
        let seal = self.key.read().seal();
        let Ok(secret) = seal.open(&name, &stored.sealed) else {
            // A slave may read its master's key later in the log.
            self.access.write().lock_out(&name);
            self.sealed.lock().insert(name, stored.clone());
            return;
        };
        self.sealed.lock().remove(&name);
        self.access.write().put_user(User {
            old_secret: stored.old_sealed.as_ref().and_then(|old| seal.open(&name, old).ok()),
            name,
            secret,
            kind: UserType::named(&stored.user_type).unwrap_or_default(),
            status: UserStatus::named(&stored.user_status).unwrap_or_default(),
        });
    }

    /// Names the users whose secrets nobody here can check.
    pub fn warn_of_sealed(&self) {
        let sealed: Vec<String> = self.sealed.lock().keys().cloned().collect();
        if !sealed.is_empty() {
            error!(
                users = sealed.join(" "),
                key = %self.path.display(),
                "the secrets of these users cannot be decrypted, so they cannot sign in; set new secrets, or \
                 restore the key file. Brokers with the same innerClientAuthenticationCredentials share this key \
                 automatically"
            );
        }
    }

    /// The contents of the key file, if a user's secret is encrypted with it.
    pub fn key_in_use(&self) -> Option<Vec<u8>> {
        let has_users = self.access().users().len() > 0;
        has_users.then(|| self.key.read().0.to_vec())
    }

    /// What a backup records about the key, if a user's secret is encrypted with it.
    pub fn key_for_backup(&self) -> Option<BackupKey> {
        let key = Key(self.key_in_use()?.try_into().ok()?);
        let members = self.members.as_ref().filter(|own| own.is_lasting());
        let sealed =
            members.and_then(|own| auth::Key::of_cluster(&own.secret).seal_key(&key.0).ok());
        Some(BackupKey { id: auth::Key::of_file(&key.0).id, file: self.path.clone(), sealed })
    }

    /// The event by which others of the cluster get the key of this store, unless the log has it.
    pub fn key_to_share(&self) -> Option<Event> {
        if self.is_shared.load(Ordering::Relaxed) && !self.needs_resealing.load(Ordering::Relaxed) {
            return None;
        }
        self.key_for_members()
    }

    fn key_for_members(&self) -> Option<Event> {
        let text = Secret::new(STANDARD.encode(self.key.read().0));
        let sealed = self.members.as_ref()?.seal(FOR_KEY, &text).ok()?;
        Some(Event::UsersKey(sealed))
    }

    /// Takes over the key with which a master of this log has sealed its users.
    pub fn take_key(&self, sealed: &str) {
        let opened = self.members.as_ref().and_then(|own| own.open(FOR_KEY, sealed).ok());
        let bytes = opened.and_then(|text| STANDARD.decode(text.reveal()).ok());
        let Some(key) = bytes.and_then(|bytes| bytes.try_into().ok()).map(Key) else {
            *self.unread_key.lock() = Some(sealed.to_owned());
            return;
        };
        self.unread_key.lock().take();
        self.is_shared.store(true, Ordering::Relaxed);
        let is_current = self.members.as_ref().is_some_and(|own| own.has_sealed(FOR_KEY, sealed));
        self.needs_resealing.store(!is_current, Ordering::Relaxed);
        if *self.key.read() == key {
            return;
        }
        if let Err(error) = write_secret(&self.path, &key.0) {
            warn!(path = %self.path.display(), %error, "cannot save the master's encryption key for user secrets to a file; the key will be read from the log again");
        }
        *self.key.write() = key;
        let waiting = std::mem::take(&mut *self.sealed.lock());
        waiting.values().for_each(|stored| self.put(stored));
    }

    /// All of them, for a snapshot.
    pub fn events(&self) -> Vec<Event> {
        let unread = self.unread_key.lock().clone().map(Event::UsersKey);
        let key = self.is_shared.load(Ordering::Relaxed).then(|| self.key_for_members()).flatten();
        let sealed: Vec<Event> = self.sealed.lock().values().cloned().map(Event::User).collect();
        let access = self.access();
        let users = access.users().filter_map(|user| self.stored(user).ok()).map(Event::User);
        let acls = access.acls().map(|(_, acl)| Event::Acl(acl.clone()));
        let acls = acls.chain(access.roles().map(|role| Event::Role(role.clone().into())));
        unread.or(key).into_iter().chain(sealed).chain(users).chain(acls).collect()
    }

    pub fn remove(&self, name: &str) {
        self.sealed.lock().remove(name);
        self.access.write().remove_user(name);
    }

    pub fn put_role(&self, role: &Role) {
        self.access.write().put_role(role.clone());
    }

    pub fn remove_role(&self, name: &str) {
        self.access.write().remove_role(name);
    }

    pub fn end_sessions(&self, ended: &EndedSessions, now_ms: i64) {
        self.access.write().ended_sessions.merge(ended, now_ms);
    }

    /// The table of ended sessions, for a snapshot.
    pub fn ended_sessions(&self) -> Option<Event> {
        let mut ended = self.access().ended_sessions.clone();
        ended.forget_expired(remoting::clock::now_ms());
        (!ended.is_empty()).then_some(Event::SessionsEnded(ended))
    }

    pub fn put_acl(&self, user: &str, acl: Acl) {
        self.access.write().put_acl(user, acl);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> User {
        User::new(name, Secret::new("hunter2"), UserType::Super)
    }

    #[test]
    fn a_slave_knows_the_users_of_its_master_if_they_share_credentials() {
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let [master, slave, stranger] =
            [(0, "one"), (1, "one"), (2, "two")].map(|(folder, secret)| {
                let members = Credentials::new("cluster", secret);
                Users::open(folders[folder].path(), Some(members)).unwrap()
            });
        // The key comes behind the first users, where credentials were given later.
        let before = Event::User(master.stored(&user("ann")).unwrap());
        let key = master.key_to_share().unwrap();
        let after = Event::User(master.stored(&user("bob")).unwrap());
        let logs_in = |users: &Users, name: &str| {
            users.access().log_in(name, &Secret::new("hunter2")).is_ok()
        };
        for users in [&slave, &stranger] {
            for event in [&before, &key, &after] {
                match event {
                    Event::User(user) => users.put(user),
                    Event::UsersKey(sealed) => users.take_key(sealed),
                    _ => unreachable!(),
                }
            }
            let is_one = std::ptr::eq(users, &slave);
            assert_eq!(["ann", "bob"].map(|name| logs_in(users, name)), [is_one; 2]);
        }
        assert_eq!(slave.key_to_share(), None);
        // And after the next start, without the log.
        let again = Users::open(folders[1].path(), None).unwrap();
        again.put(&master.stored(&user("eve")).unwrap());
        assert!(logs_in(&again, "eve"));
        // A snapshot keeps also those who wait for their key, and the key for who can read it.
        let snapshot = stranger.events();
        assert!(snapshot.len() == 3 && snapshot[0] == key, "{snapshot:?}");
    }

    #[test]
    fn a_master_seals_its_key_again_when_the_cluster_signs_with_a_new_secret() {
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let open = |folder: usize, secrets: &str| {
            let members = Credentials::read(&format!(r#"{{"accessKey":"cluster",{secrets}}}"#));
            Users::open(folders[folder].path(), members).unwrap()
        };
        let shared = |users: &Users| match users.key_to_share() {
            Some(Event::UsersKey(sealed)) => sealed,
            other => panic!("{other:?}"),
        };
        let first = open(0, r#""secretKey":"old""#);
        let old = shared(&first);

        let rotating = open(1, r#""secretKey":"new","secondSecretKey":"old""#);
        rotating.take_key(&old);
        let new = shared(&rotating);
        rotating.take_key(&new);
        assert_eq!(rotating.key_to_share(), None);

        let last = open(2, r#""secretKey":"new""#);
        last.take_key(&old);
        last.take_key(&new);
        assert_eq!(*last.key.read(), *first.key.read());
    }
}
