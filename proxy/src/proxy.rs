//! The `Proxy` struct: the parts that its routes, listeners and reports share.

use std::sync::Arc;

use proxy_gateway::Gateway;
use registry_api::Subjects;
use remoting::audit::PendingChanges;
use remoting::http::Health;
use rules::Bridge;

use crate::client_metrics::ClientMetrics;
use crate::config::Config;

#[derive(Debug)]
pub(crate) struct Proxy {
    pub config: Config,
    pub gateway: Arc<Gateway>,
    /// The readiness that the client ports report.
    pub health: Arc<Health>,
    /// `None` if the event bridge is off.
    pub bridge: Option<Arc<Bridge>>,
    /// The schema registry, with all other definitions. It is also `None` if the event bridge is off.
    pub subjects: Option<Arc<Subjects>>,
    /// The metrics that gRPC clients export to this proxy.
    pub client_metrics: ClientMetrics,
    /// The changes that were made through this proxy and are not yet reported to a master.
    pub changes: Arc<PendingChanges>,
}
