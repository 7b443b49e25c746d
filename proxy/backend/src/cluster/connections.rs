//! The connections to the servers of a cluster, and the credentials with which they are used.

use std::collections::HashMap;
use std::sync::Arc;

use auth::Credentials;
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::offset::GetMaxOffset;
use protocol::language::version;
use protocol::name;
use protocol::request::Request as _;
use remoting::pool::{Finds, Pool};
use remoting::process::Shutdown;
use remoting::thread_key::ThreadKey;
use remoting::tls::Connector;

use crate::calls::ANSWER_TIMEOUT;
use crate::waiting::LongPollPools;

#[derive(Debug)]
pub(super) struct Connections {
    /// The connections for infrequent requests, and for the requests that brokers send to the
    /// proxy.
    pub(super) shared: Pool,
    /// The connections for sends, polls and acknowledgements. Waking another thread would cost more
    /// than the request.
    by_thread: Mutex<HashMap<ThreadKey, Arc<ThreadConnections>>>,
    tls: Option<Connector>,
    other_cluster: Option<OtherCluster>,
    /// The credentials of this proxy.
    own: Option<Credentials>,
    /// The version of each broker, by address, taken from its responses.
    versions: Mutex<HashMap<String, i32>>,
    shutdown: Shutdown,
}

/// The connection settings for a cluster that this proxy is not part of.
#[derive(Clone)]
pub struct OtherCluster {
    pub signer: Option<Credentials>,
    /// Resolves and checks every address before a connection is made, including those that
    /// nameservers return.
    pub finds: Arc<Finds>,
}

impl std::fmt::Debug for OtherCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OtherCluster").field("signer", &self.signer).finish_non_exhaustive()
    }
}

/// The broker connections that one thread owns.
#[derive(Debug)]
pub(super) struct ThreadConnections {
    pub(super) pool: Pool,
    pub(super) waiting: LongPollPools,
}

impl Connections {
    pub(super) fn new(shared: Pool, shutdown: Shutdown) -> Self {
        Self {
            shared,
            by_thread: Mutex::default(),
            tls: None,
            other_cluster: None,
            own: None,
            versions: Mutex::default(),
            shutdown,
        }
    }

    pub(super) fn with_tls(self, tls: Option<Connector>) -> Self {
        Self { shared: self.shared.with_tls(tls.clone()), tls, ..self }
    }

    pub(super) fn of_other_cluster(self, other_cluster: OtherCluster) -> Self {
        let shared = self.shared.signing_as(other_cluster.signer.clone());
        let shared = shared.with_finds(Some(other_cluster.finds.clone()));
        Self { shared, other_cluster: Some(other_cluster), ..self }
    }

    pub(super) fn signing_as(self, own: Option<Credentials>) -> Self {
        Self { shared: self.shared.signing_as(own.clone()), own, ..self }
    }

    pub(super) fn other_cluster(&self) -> Option<&OtherCluster> {
        self.other_cluster.as_ref()
    }

    /// Creates a pool that has the TLS settings, but no credentials.
    pub(super) fn unsigned_pool(&self) -> Pool {
        Pool::new(self.shutdown.clone()).with_tls(self.tls.clone())
    }

    /// Returns the current thread's connections.
    pub(super) fn of_thread(&self) -> Arc<ThreadConnections> {
        let pool = || match &self.other_cluster {
            Some(OtherCluster { signer, finds }) => {
                self.unsigned_pool().signing_as(signer.clone()).with_finds(Some(finds.clone()))
            }
            None => self.unsigned_pool().signing_as(self.own.clone()),
        };
        let open =
            || Arc::new(ThreadConnections { pool: pool(), waiting: LongPollPools::new(pool) });

        self.by_thread.lock().entry(ThreadKey::current()).or_insert_with(open).clone()
    }

    pub(super) async fn version(&self, address: &str) -> i32 {
        if let Some(version) = self.versions.lock().get(address) {
            return *version;
        }

        // A failure is not cached, so the next call asks again.
        let Ok(reply) = self.shared.call(address, probe_request(), ANSWER_TIMEOUT).await else {
            return version::OURS;
        };
        self.versions.lock().insert(address.to_owned(), reply.version);
        reply.version
    }
}

/// A cheap request that every broker answers immediately.
pub(super) fn probe_request() -> Command<'static> {
    let any = GetMaxOffset { topic: name::DEFAULT_TOPIC.to_owned(), queue_id: 0, committed: true };
    Command::request(GetMaxOffset::CODE.to_wire(), &any)
}
