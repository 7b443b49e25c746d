//! The connected clients, for the operator's list of them and for the quotas of their groups.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use admin::clients::KAFKA_KIND;
use parking_lot::Mutex;
use protocol::body::history::GrpcClient;
use tokio::sync::Notify;

use crate::profile::Profile;
use crate::session::Session;

/// Only this many leading characters of a client id are compared.
const CLIENT_ID_CHARS_MAX: usize = 256;

/// The open connections of a proxy. The key is the address of the session in memory, because a
/// client's address can be used on several listeners.
#[derive(Debug, Default)]
pub struct Clients {
    open: Mutex<HashMap<usize, (SocketAddr, Arc<Session>)>>,
    /// The connections that consume for a group, by host and session.
    members: Mutex<HashMap<IpAddr, HashMap<usize, Member>>>,
    /// Is notified when the result of [`Self::groups`] may have changed.
    pub changed: Notify,
}

#[derive(Debug)]
struct Member {
    /// The result of [`identity`].
    client: String,
    group: String,
}

/// A text that is the same for all connections of a client, at every node.
pub(crate) fn identity(host: IpAddr, user: &str, client_id: &str) -> String {
    format!("{} {user:?} {client_id:.CLIENT_ID_CHARS_MAX$}", host.to_canonical())
}

impl Clients {
    pub(crate) fn insert(&self, remote: SocketAddr, session: &Arc<Session>) {
        self.open.lock().insert(Arc::as_ptr(session).addr(), (remote, session.clone()));
    }

    pub(crate) fn remove(&self, session: &Arc<Session>) {
        let key = Arc::as_ptr(session).addr();
        let Some((remote, _)) = self.open.lock().remove(&key) else { return };

        let mut members = self.members.lock();
        let Some(of_host) = members.get_mut(&remote.ip()) else { return };
        if of_host.remove(&key).is_some() {
            self.changed.notify_one();
        }
        if of_host.is_empty() {
            members.remove(&remote.ip());
        }
    }

    /// Records the [`identity`] and the group of a connection.
    pub(crate) fn join(&self, host: IpAddr, session: &Arc<Session>, client: String, group: &str) {
        let key = Arc::as_ptr(session).addr();
        let open = self.open.lock();
        if !open.contains_key(&key) {
            return;
        }

        let mut members = self.members.lock();
        let of_host = members.entry(host).or_default();
        if of_host.get(&key).is_none_or(|known| known.client != client || known.group != group) {
            of_host.insert(key, Member { client, group: group.to_owned() });
            self.changed.notify_one();
        }
    }

    /// The group of a client that fetches. A Fetch does not name it, and a client uses another
    /// connection for its group. The result is empty unless the client has exactly one group.
    pub(crate) fn group_of(&self, host: IpAddr, client: &str) -> String {
        let members = self.members.lock();
        let of_host = members.get(&host).into_iter().flat_map(HashMap::values);
        let mut same = of_host.filter(|member| member.client == client);

        let first = same.next().filter(|first| same.all(|it| it.group == first.group));
        first.map(|member| member.group.clone()).unwrap_or_default()
    }

    /// The groups of the consumers, by the identity of each client.
    pub fn groups(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut all = BTreeMap::<String, BTreeSet<String>>::new();
        for Member { client, group } in self.members.lock().values().flat_map(HashMap::values) {
            all.entry(client.clone()).or_default().insert(group.clone());
        }
        all
    }

    /// At most `max` of the connections whose clients are known, sorted by address.
    pub fn list(&self, max: usize) -> Vec<GrpcClient> {
        let mut sessions = Vec::from_iter(self.open.lock().values().cloned());
        sessions.sort_unstable_by_key(|(remote, _)| *remote);

        let profiles =
            sessions.iter().map(|(remote, session)| (*remote, session.profile.lock().clone()));
        profiles.filter(|(_, profile)| profile.id.is_some()).take(max).map(describe).collect()
    }
}

/// A `client.id` need not be unique, so the host is part of the id.
fn describe((remote, profile): (SocketAddr, Profile)) -> GrpcClient {
    let language = match profile.software.as_str() {
        "" => "unknown",
        "apache-kafka-java" => "java",
        software => software,
    };
    GrpcClient {
        id: format!("{}@{}", profile.id.unwrap_or_default(), remote.ip().to_canonical()),
        address: remote.to_string(),
        user: profile.user,
        language: language.to_owned(),
        version: profile.version,
        kind: KAFKA_KIND.to_owned(),
        group: profile.group,
        topics: profile.topics.into_iter().collect(),
        subscriptions: BTreeMap::new(),
    }
}
