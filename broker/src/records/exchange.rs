//! Request 300200, by which a broker and a master bring their records to the same versions.
//!
//! The caller first compares the digests of all buckets. For a bucket that differs, it sends its fingerprints, merges
//! the records in the answer, and sends those that the master wants.
//!
//! With cluster credentials, each message is sealed with them for this cluster's name, so that an answer cannot be
//! forged either. Without any, an answer carries no users, because anybody may ask; each master sends them instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use auth::{FIRST_USER, Secret, is_sealed};
use broker_core::answer::{Context, Outcome, done};
use broker_core::broker::Broker;
use broker_state::config::Config;
use broker_state::error::{failed, invalid};
use broker_state::records::{Key, Kind, Parts, Version};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::pool::Failed;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::content::{self, Content, SECRET};
use super::first_user;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The records in one message; the last one may exceed it.
const BYTES_MAX: usize = 1 << 20;
/// The messages for one bucket in one round.
const STEPS_MAX: usize = 100;
/// A name from a `plain_acl.yml` can be longer than one that a request creates.
const NAME_BYTES_MAX: usize = 4096;

/// A request or its answer.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Message {
    cluster: String,
    group: String,
    is_catching_up: bool,
    /// A request asks for the master's digests by sending its own.
    digests: Vec<u64>,
    bucket: Option<usize>,
    fingerprints: Vec<(Key, u64)>,
    records: Vec<Record>,
    /// Whether records were left out for their size.
    has_more: bool,
    /// The records of the bucket that the master lacks or has in another version.
    wanted: Vec<Key>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    key: Key,
    version: Version,
    parts: Parts,
}

impl Message {
    /// The first message of each side.
    fn greeting(broker: &Broker) -> Self {
        let records = &broker.state.records;
        Self {
            is_catching_up: records.progress.is_catching_up(),
            digests: records.digests(),
            ..Self::default()
        }
    }

    /// A message with as many of these records as fit.
    fn with_records<'k>(broker: &Broker, keys: impl IntoIterator<Item = &'k Key>) -> Self {
        let mut message = Self::default();
        let mut bytes = 0;
        let _deciding = broker.deciding.lock();
        for key in keys {
            if bytes > BYTES_MAX {
                message.has_more = true;
                break;
            }
            let version = broker.state.records.version(key);
            let parts = Content::read(&broker.state, key).map(|it| it.parts()).unwrap_or_default();
            if version.is_deleted() || !parts.is_empty() {
                let record = Record { key: key.clone(), version, parts };
                bytes += serde_json::to_vec(&record).map_or(0, |text| text.len());
                message.records.push(record);
            }
        }
        message
    }

    fn write(mut self, config: &Config) -> Result<Vec<u8>, Refusal> {
        self.cluster.clone_from(&config.cluster);
        self.group.clone_from(&config.name);
        let text = serde_json::to_string(&self).map_err(failed)?;
        let Some(members) = &config.members else { return Ok(text.into_bytes()) };
        members.seal(&purpose(config), &Secret::new(text)).map(String::into_bytes).map_err(failed)
    }

    fn read(config: &Config, body: &[u8]) -> Result<Self, Refusal> {
        let text = std::str::from_utf8(body).map_err(invalid)?;
        let message = match (&config.members, is_sealed(text)) {
            (Some(members), true) => {
                let opened = members.open(&purpose(config), text).ok();
                opened.map(|text| serde_json::from_str::<Self>(text.reveal()))
            }
            (None, false) if !config.authenticates => Some(serde_json::from_str(text)),
            _ => None,
        };
        let message = message.transpose().map_err(invalid)?;
        message.filter(|message| message.cluster == config.cluster).ok_or_else(|| {
            let remark = "broker groups share their users only if they have the same brokerClusterName and innerClientAuthenticationCredentials";
            Refusal::new(ReplyCode::NoPermission, remark)
        })
    }
}

fn purpose(config: &Config) -> String {
    format!("the records of the cluster {}", config.cluster)
}

/// Code 300200.
pub(crate) fn serve(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let config = broker.config.load_full();
    let mut request = Message::read(&config, &context.request.body)?;
    broker.state.records.progress.outsiders.lock().remove(&request.group);
    take(broker, &mut request)?;

    let answer = match request.bucket {
        Some(bucket) => {
            let own = BTreeMap::from_iter(broker.state.records.fingerprints(bucket));
            let theirs = BTreeMap::from_iter(request.fingerprints);
            let may_send = |key: &Key| key.kind != Kind::User || config.members.is_some();
            let offered = differing(&own, &theirs).filter(|key| may_send(key));
            let wanted = differing(&theirs, &own).cloned().collect();
            Message { wanted, ..Message::with_records(broker, offered) }
        }
        None if request.digests.is_empty() => Message::default(),
        None => Message::greeting(broker),
    };
    Ok(done().with_body(answer.write(&config)?))
}

/// The records of `one` that `other` lacks or has in another version.
fn differing<'m>(
    one: &'m BTreeMap<Key, u64>,
    other: &'m BTreeMap<Key, u64>,
) -> impl Iterator<Item = &'m Key> {
    one.iter().filter(move |(key, own)| other.get(*key) != Some(*own)).map(|(key, _)| key)
}

/// Merges the records of a message. A slave changes only its tables, since its log is a copy.
fn take(broker: &Broker, message: &mut Message) -> Result<(), Refusal> {
    let state = &broker.state;
    let records = std::mem::take(&mut message.records).into_iter();
    let records = BTreeMap::from_iter(records.map(|record| (record.key.clone(), record)));
    if records.is_empty() {
        return Ok(());
    }
    let _deciding = broker.deciding.lock();
    let mut events = Vec::new();
    let mut count = 0usize;
    for (key, record) in records {
        if let Some((version, content)) = merge(broker, record) {
            if broker.follows {
                state.records.unlogged.lock().insert(key.clone());
            }
            events.extend(content::events(state, key, content, Some(version)).map_err(failed)?);
            count += 1;
        }
    }
    if events.is_empty() {
        return Ok(());
    }

    if broker.follows {
        events.iter().for_each(|event| state.apply(event, clock::now_ms()));
        return Ok(());
    }
    broker.record(&events)?;
    info!(
        count,
        group = message.group,
        "took changes of users, roles or quotas from another broker group"
    );
    Ok(())
}

/// The new version and contents of a record, if the other copy has anything new.
fn merge(broker: &Broker, other: Record) -> Option<(Version, Option<Content>)> {
    let Record { key, version: theirs, parts } = other;
    let records = &broker.state.records;
    let own = records.version(&key);
    let own_parts = Content::read(&broker.state, &key).map(|it| it.parts()).unwrap_or_default();
    // Two full tables would displace each other's deletions without end.
    if theirs.is_deleted() && own == Version::default() && records.is_full_of_deletions() {
        return None;
    }

    let (mut version, mut merged) = own.merged(&own_parts, &theirs, &parts)?;
    if own.exists() && own_parts.is_empty() {
        // This broker cannot decrypt its own copy.
        (version, merged) = (theirs, parts);
    }
    let content = Content::of_parts(&key, &merged).filter(|_| version.exists());
    let is_word = !key.name.is_empty() && !key.name.contains(char::is_whitespace);
    let has_valid_name = key.name.len() <= NAME_BYTES_MAX && (is_word || key.kind != Kind::Role);
    if !has_valid_name || content.is_none() && version.exists() {
        warn!(kind = ?key.kind, "another broker group has sent a malformed record");
        return None;
    }

    let secret = |parts: &Parts| parts.iter().find(|it| it.0 == SECRET).cloned();
    if own.is_seeded()
        && version.is_seeded()
        && key.name == FIRST_USER
        && secret(&merged) != secret(&own_parts)
    {
        first_user::remove_key_file(broker);
    }
    Some((version, content))
}

/// Why an exchange has not finished.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unfinished {
    /// The other group is RocketMQ's, or has other credentials.
    #[error("{0}")]
    Outsider(String),
    #[error("{0}")]
    Failed(String),
}

impl From<Refusal> for Unfinished {
    fn from(refusal: Refusal) -> Self {
        Self::Failed(refusal.remark.to_string())
    }
}

impl From<Failed> for Unfinished {
    fn from(error: Failed) -> Self {
        let lasts = [ReplyCode::RequestCodeNotSupported, ReplyCode::NoPermission];
        if lasts.into_iter().any(|code| error.has_code(code)) {
            return Self::Outsider(error.to_string());
        }
        Self::Failed(error.to_string())
    }
}

/// Reconciles all records with the master at `address`. Returns whether that master has caught up itself.
pub(super) async fn reconcile(broker: &Arc<Broker>, address: &str) -> Result<bool, Unfinished> {
    let theirs = ask(broker, address, Message::greeting).await?;
    let own = broker.state.records.digests();
    for (bucket, digest) in own.into_iter().enumerate() {
        if theirs.digests.get(bucket) != Some(&digest) {
            reconcile_bucket(broker, address, bucket).await?;
        }
    }
    Ok(!theirs.is_catching_up)
}

async fn reconcile_bucket(
    broker: &Arc<Broker>,
    address: &str,
    bucket: usize,
) -> Result<(), Unfinished> {
    for _ in 0..STEPS_MAX {
        let compare = move |broker: &Broker| Message {
            bucket: Some(bucket),
            fingerprints: broker.state.records.fingerprints(bucket),
            ..Message::default()
        };
        let Message { wanted, has_more, .. } = ask(broker, address, compare).await?;
        // The tables of a slave can be in the middle of a change. The rest of a large bucket follows in the next round.
        if !wanted.is_empty() && !broker.follows {
            let wanted = BTreeSet::from_iter(wanted);
            ask(broker, address, move |broker| Message::with_records(broker, &wanted)).await?;
        }
        if !has_more {
            break;
        }
    }
    Ok(())
}

/// Sends a message, and merges the records of its answer. Both steps run on a thread that may block.
async fn ask(
    broker: &Arc<Broker>,
    address: &str,
    message: impl FnOnce(&Broker) -> Message + Send + 'static,
) -> Result<Message, Unfinished> {
    let own = broker.clone();
    let body = spawn_blocking(move || message(&own).write(&own.config.load()));
    let body = body.await.map_err(failed)??;
    let reply = broker.pool.ask_plain(address, RequestCode::ExchangeRecords, body, TIMEOUT);
    let reply = Box::pin(reply).await?;

    let own = broker.clone();
    let answer = spawn_blocking(move || {
        let mut answer = Message::read(&own.config.load(), &reply.body)?;
        take(&own, &mut answer).map(|()| answer)
    });
    Ok(answer.await.map_err(failed)??)
}
