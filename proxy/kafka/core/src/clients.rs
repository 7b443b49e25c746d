//! The connected clients, for the operator's list of them.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::profile::Profile;
use crate::session::Session;

/// The open connections of a proxy. The key is the address of the session in memory, because a
/// client's address can be used on several listeners.
#[derive(Debug, Default)]
pub struct Clients(Mutex<HashMap<usize, (SocketAddr, Arc<Session>)>>);

impl Clients {
    pub(crate) fn insert(&self, remote: SocketAddr, session: &Arc<Session>) {
        self.0.lock().insert(Arc::as_ptr(session).addr(), (remote, session.clone()));
    }

    pub(crate) fn remove(&self, session: &Arc<Session>) {
        self.0.lock().remove(&Arc::as_ptr(session).addr());
    }

    /// At most `max` of the connections whose clients are known, sorted by address.
    pub fn list(&self, max: usize) -> Vec<(SocketAddr, Profile)> {
        let mut sessions = Vec::from_iter(self.0.lock().values().cloned());
        sessions.sort_unstable_by_key(|(remote, _)| *remote);

        let profiles =
            sessions.iter().map(|(remote, session)| (*remote, session.profile.lock().clone()));
        profiles.filter(|(_, profile)| profile.id.is_some()).take(max).collect()
    }
}
