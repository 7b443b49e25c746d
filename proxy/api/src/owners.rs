//! Keeps a request away from the definitions of other clusters.
//!
//! The clusters of the same nameservers store their buses, rules, flows and mirrors in one topic, and any of their
//! proxies can run them. A definition belongs to the cluster through whose API it was created.

use std::fmt::Debug;
use std::sync::Arc;

use auth::Kind;
use futures_util::future::BoxFuture;

use crate::error::{Error, Result};

/// The kinds of records that belong to a cluster.
pub const KINDS: [&str; 8] =
    ["archive", "bus", "connection", "destination", "flow", "mirror", "rule", "webhook"];

tokio::task_local! {
    static REQUEST: ();
}

/// Knows the cluster and the revision of each definition.
pub trait Owners: Debug + Send + Sync {
    /// Whether other clusters use the proxy's nameservers.
    fn has_neighbours(&self) -> bool;

    /// Reads the changes that other proxies have made.
    fn catch_up(&self) -> BoxFuture<'_, ()>;

    /// The other cluster to which the record `KIND/NAME` belongs. The call must not wait for other processes.
    fn other_cluster(&self, key: &str) -> Option<String>;

    /// The revision of the record `KIND/NAME`. It is negative for a definition that exists without a record.
    fn revision(&self, key: &str) -> Option<i64>;
}

/// The definitions of other clusters; empty if the proxy's cluster is the only one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Neighbours(pub(crate) Option<Arc<dyn Owners>>);

impl Neighbours {
    /// Fails if the definition belongs to another cluster.
    pub(crate) fn check(&self, kind: &str, name: &str) -> Result<()> {
        let other = self.0.as_ref().and_then(|it| it.other_cluster(&format!("{kind}/{name}")));
        other.map_or(Ok(()), |cluster| Err(refusal(kind, name, &cluster)))
    }

    pub(crate) fn check_resource(&self, kind: Kind, name: &str) -> Result<()> {
        let kind = match kind {
            Kind::Bus => "bus",
            Kind::Rule => "rule",
            Kind::Connection => "connection",
            Kind::Destination => "destination",
            Kind::Flow | Kind::Function => "flow",
            Kind::Mirror => "mirror",
            Kind::Cluster | Kind::Topic | Kind::Group | Kind::GroupAndTopic => return Ok(()),
            Kind::TransactionalId => return Ok(()),
        };
        self.check(kind, name)
    }
}

/// The error for a request that names a definition of another cluster.
pub fn refusal(kind: &str, name: &str, cluster: &str) -> Error {
    let message = format!(
        "the {kind} `{name}` belongs to the cluster `{cluster}`, which uses the same nameservers; \
         use a proxy of that cluster, or choose another name"
    );
    Error::conflict(message).code("otherCluster").with("cluster", cluster)
}

/// Runs the handler of a request.
pub(crate) fn as_request<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    REQUEST.scope((), handler)
}

/// Whether the current task serves a request. Background work may change the records of any cluster.
pub fn is_request() -> bool {
    REQUEST.try_with(|()| ()).is_ok()
}
