//! The connected clients, for the operator's list of them and for the quotas of their groups.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::profile::Profile;
use crate::session::Session;

/// The open connections of a proxy. The key is the address of the session in memory, because a
/// client's address can be used on several listeners.
#[derive(Debug, Default)]
pub struct Clients {
    open: Mutex<HashMap<usize, (SocketAddr, Arc<Session>)>>,
    /// The connections that consume for a group, by host and session.
    members: Mutex<HashMap<IpAddr, HashMap<usize, Member>>>,
}

#[derive(Debug)]
struct Member {
    client_id: String,
    user: String,
    group: String,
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
        of_host.remove(&key);
        if of_host.is_empty() {
            members.remove(&remote.ip());
        }
    }

    /// Records the client id, the user and the group of a connection.
    pub(crate) fn join(&self, host: IpAddr, session: &Arc<Session>, names: [&str; 3]) {
        let key = Arc::as_ptr(session).addr();
        let [client_id, user, group] = names.map(str::to_owned);
        let open = self.open.lock();
        if open.contains_key(&key) {
            let member = Member { client_id, user, group };
            self.members.lock().entry(host).or_default().insert(key, member);
        }
    }

    /// The group of a client that fetches. A Fetch does not name it, and a client uses another
    /// connection for its group. The result is empty unless the client has exactly one group.
    pub(crate) fn group_of(&self, host: IpAddr, client_id: &str, user: &str) -> String {
        let members = self.members.lock();
        let of_host = members.get(&host).into_iter().flat_map(HashMap::values);
        let mut same = of_host.filter(|it| it.client_id == client_id && it.user == user);

        let first = same.next().filter(|first| same.all(|it| it.group == first.group));
        first.map(|member| member.group.clone()).unwrap_or_default()
    }

    /// At most `max` of the connections whose clients are known, sorted by address.
    pub fn list(&self, max: usize) -> Vec<(SocketAddr, Profile)> {
        let mut sessions = Vec::from_iter(self.open.lock().values().cloned());
        sessions.sort_unstable_by_key(|(remote, _)| *remote);

        let profiles =
            sessions.iter().map(|(remote, session)| (*remote, session.profile.lock().clone()));
        profiles.filter(|(_, profile)| profile.id.is_some()).take(max).collect()
    }
}
