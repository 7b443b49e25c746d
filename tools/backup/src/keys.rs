//! The keys that a restore needs. A backup records their ids and where they are, and never a key that opens secrets.

use std::collections::BTreeMap;
use std::path::Path;

use admin::cluster::{Cluster, queues};
use auth::{Credentials, Key, KeyId, Seal};
use protocol::body::backup::BackupSession;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::properties::{self, name::KEYS};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config_records::each_record;
use crate::error::Error;

/// The number of definitions that are listed for a key.
const NAMES_MAX: usize = 5;
/// The size limit of a key file. It is far above that of a valid one.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The key of a broker's users, as `config/auth.key` has it.
pub(crate) type UsersKey = [u8; Seal::KEY_BYTES];

/// A key without which some secrets of a broker group cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NeededKey {
    /// `None` for secrets of cluster level 1, which do not name their key.
    pub id: Option<KeyId>,
    /// The file in which a server had the key; empty if that is unknown.
    file: String,
    /// The first definitions that it seals, and their number. Without any, it is the key of the users.
    definitions: Vec<String>,
    count: usize,
    /// The key of the users, sealed with the cluster credentials; or a secret of the first definition, if `id` is unknown.
    sealed: Option<String>,
}

/// The keys that the operator has for a restore.
#[derive(Debug, Default)]
pub struct GivenKeys {
    keys: Vec<Key>,
    of_users: Vec<UsersKey>,
}

impl NeededKey {
    /// The key of a master's users, if it has any. `key` is what a broker has sent that does not report the id.
    pub(crate) fn of_users(session: &BackupSession, key: &[u8]) -> Option<Self> {
        let reported = (!session.users_key_id.is_empty())
            .then(|| KeyId::reported(session.users_key_id.clone()));
        let id = reported.or_else(|| Some(Key::of_file(key.first_chunk()?).id))?;
        Some(Self {
            id: Some(id),
            file: session.users_key_file.clone(),
            sealed: Some(&session.sealed_users_key).filter(|it| !it.is_empty()).cloned(),
            ..Self::default()
        })
    }

    pub(crate) fn is_of_users(&self) -> bool {
        self.definitions.is_empty()
    }

    /// Says which secrets need which key, and where it is.
    pub fn describe(&self) -> String {
        let of_cluster = |id: &KeyId| {
            format!("the innerClientAuthenticationCredentials that the cluster had ({id})")
        };
        let of_file = |usual: &str| {
            let id = self.id.as_ref().map(|id| format!(" ({id})")).unwrap_or_default();
            format!("the key file {}{id}", if self.file.is_empty() { usual } else { &self.file })
        };

        if self.is_of_users() {
            let file = of_file("config/auth.key of the broker's store");
            return match self.sealed.as_deref().and_then(KeyId::of_sealed) {
                Some(id) => format!("the secrets of users need {}, or {file}", of_cluster(&id)),
                None => format!("the secrets of users need {file}"),
            };
        }

        let key = match self.id.as_ref().filter(|id| id.is_of_cluster()) {
            Some(id) => of_cluster(id),
            None => of_file("of the proxies, events.key or eventKeyFile"),
        };
        let more = self.count.saturating_sub(self.definitions.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("the secrets of {}{more} need {key}", self.definitions.join(", "))
    }
}

impl GivenKeys {
    pub fn add_credentials(&mut self, credentials: &Credentials) {
        self.keys.extend(credentials.secrets().map(Key::of_cluster));
    }

    /// Adds a copy of `config/auth.key`, or of the proxies' key file. Returns true for the latter.
    pub fn add_file(&mut self, path: &Path) -> Result<bool, Error> {
        let wrong = |reason: &dyn std::fmt::Display| {
            Error::Invalid(format!("cannot use the key file {}: {reason}", path.display()))
        };
        if std::fs::metadata(path).map_err(|error| wrong(&error))?.len() > FILE_BYTES_MAX {
            return Err(wrong(&format!("it has more than {FILE_BYTES_MAX} bytes")));
        }
        let bytes = std::fs::read(path).map_err(|error| wrong(&error))?;
        if let Ok(key) = UsersKey::try_from(&bytes[..]) {
            self.of_users.push(key);
            return Ok(false);
        }

        let text = protocol::text::decode(&bytes).map_err(|error| wrong(&error))?;
        self.keys.extend(Key::read_lines(&text).map_err(|error| wrong(&error))?);
        Ok(true)
    }

    /// The ids of these keys.
    pub fn ids(&self) -> Vec<String> {
        let of_users = self.of_users.iter().map(|key| Key::of_file(key).id.to_string());
        self.keys.iter().map(|key| key.id.to_string()).chain(of_users).collect()
    }

    pub(crate) fn has(&self, needed: &NeededKey) -> bool {
        if needed.is_of_users() {
            return self.users_key(Some(needed)).is_some();
        }
        self.keys.iter().any(|key| match (&needed.id, &needed.sealed) {
            (Some(id), _) => *id == key.id,
            (None, Some(sealed)) => key.open(&needed.definitions[0], sealed).is_ok(),
            (None, None) => false,
        })
    }

    /// The key for the restored store. If the backup does not say which one it needs, the operator's is taken.
    pub(crate) fn users_key(&self, needed: Option<&NeededKey>) -> Option<UsersKey> {
        let Some(needed) = needed else { return self.of_users.first().copied() };
        let opened = self.keys.iter().filter_map(|key| key.open_key(needed.sealed.as_ref()?).ok());
        let mut all = self.of_users.iter().copied().chain(opened);
        all.find(|key| needed.id == Some(Key::of_file(key).id))
    }
}

/// The secrets in the definitions of a running cluster.
#[derive(Debug, Default)]
pub(crate) struct StoredSecrets {
    /// The group that stores the definitions.
    pub(crate) broker: String,
    pub(crate) keys: Vec<NeededKey>,
    /// The definitions that have a secret in plain text, as far as a running proxy knows.
    pub(crate) unsealed: Vec<String>,
}

/// Returns `None` if none of the `copied` groups stores the definitions.
pub(crate) async fn stored_secrets(
    cluster: &Cluster,
    copied: &[&str],
) -> Result<Option<StoredSecrets>, Error> {
    let route = cluster.route_if_any(EVENT_RULES_TOPIC).await?;
    let queue = route.and_then(|it| queues(EVENT_RULES_TOPIC, &it, protocol::perm::READ).pop());
    let Some(queue) = queue.filter(|it| copied.contains(&it.queue.broker_name.as_str())) else {
        return Ok(None);
    };
    let broker = queue.queue.broker_name.clone();
    let failed = |source| Error::Broker { broker: broker.clone(), source };

    let mut records = BTreeMap::new();
    let reading = each_record(cluster, &queue, |record| {
        let key = properties::get_str(record.properties, KEYS).unwrap_or_default();
        records.insert(key.to_owned(), keys_of_record(record.body));
    });
    reading.await.map_err(failed)?;
    let health = cluster.health_at(&queue.address).await.map_err(failed)?;
    let reports = Vec::from_iter(health.into_iter().flat_map(|it| it.proxies).map(|it| it.secrets));

    let mut keys = needed_by(records);
    for needed in &mut keys {
        let id = needed.id.as_ref().map(KeyId::to_string);
        let user =
            reports.iter().find(|it| !it.key_file.is_empty() && (id.is_none() || it.key == id));
        needed.file = user.map(|it| it.key_file.clone()).unwrap_or_default();
    }
    let unsealed = reports.into_iter().map(|it| it.unsealed).max_by_key(Vec::len);
    Ok(Some(StoredSecrets { broker, keys, unsealed: unsealed.unwrap_or_default() }))
}

/// A key that a record uses.
#[derive(Debug)]
pub(crate) enum UsedKey {
    Named(KeyId),
    /// The secret that does not name its key.
    Unnamed(String),
}

pub(crate) fn keys_of_record(body: &[u8]) -> Vec<UsedKey> {
    let mut ids = KeyId::all_in(&String::from_utf8_lossy(body));
    ids.sort();
    ids.dedup();
    if !ids.is_empty() {
        return ids.into_iter().map(UsedKey::Named).collect();
    }

    let record = serde_json::from_slice::<Value>(body).unwrap_or_default();
    Vec::from_iter(record["value"]["sealed"].as_str().map(|it| UsedKey::Unnamed(it.to_owned())))
}

fn needed_by(records: BTreeMap<String, Vec<UsedKey>>) -> Vec<NeededKey> {
    let mut all = BTreeMap::<Option<KeyId>, NeededKey>::new();
    for (name, keys) in records {
        for key in keys {
            let (id, sealed) = match key {
                UsedKey::Named(id) => (Some(id), None),
                UsedKey::Unnamed(sealed) => (None, Some(sealed)),
            };
            let entry = all.entry(id.clone());
            let needed = entry.or_insert_with(|| NeededKey { id, sealed, ..NeededKey::default() });
            needed.count += 1;
            if needed.definitions.len() < NAMES_MAX {
                needed.definitions.push(name.clone());
            }
        }
    }
    all.into_values().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn given(keys: Vec<Key>, of_users: Vec<UsersKey>) -> GivenKeys {
        GivenKeys { keys, of_users }
    }

    #[test]
    fn the_key_of_the_users_comes_from_its_file_or_from_the_cluster_credentials() {
        let cluster = |secret: &str| Key::of_cluster(&auth::Secret::new(secret));
        let session = BackupSession {
            users_key_id: Key::of_file(&[1; 32]).id.to_string(),
            sealed_users_key: cluster("one").seal_key(&[1; 32]).unwrap(),
            ..BackupSession::default()
        };
        let needed = NeededKey::of_users(&session, &[]).unwrap();
        let found = |keys: GivenKeys| keys.users_key(Some(&needed));

        assert_eq!(found(given(vec![cluster("one")], Vec::new())), Some([1; 32]));
        assert_eq!(found(given(Vec::new(), vec![[2; 32], [1; 32]])), Some([1; 32]));
        assert_eq!(found(given(vec![cluster("two")], vec![[2; 32]])), None);
        assert_eq!(NeededKey::of_users(&BackupSession::default(), &[]), None);
    }

    #[test]
    fn each_key_of_the_definitions_is_needed_whether_or_not_it_is_named() {
        let [one, two] = [1, 2].map(|byte| Key::of_file(&[byte; 32]));
        let url = format!("http://a:{}@b/", one.seal("anywhere", "x").unwrap());
        let unnamed = two.seal_unnamed("connection/c", "x").unwrap();
        let records = [
            ("bus/b", json!({"name": "b"})),
            ("connection/c", json!({"sealed": unnamed})),
            ("destination/d", json!({"url": url})),
        ];
        let used = |(name, value): (&str, Value)| {
            (name.to_owned(), keys_of_record(json!({"value": value}).to_string().as_bytes()))
        };
        let needed = needed_by(records.into_iter().map(used).collect());

        let has = |key: Key| {
            let keys = given(vec![key], Vec::new());
            Vec::from_iter(needed.iter().map(|needed| keys.has(needed)))
        };
        assert!(needed[1].describe().contains(&one.id.to_string()));
        assert_eq!(has(one), [false, true]);
        assert_eq!(has(two), [true, false]);
    }
}
