//! The hook through which a program lets a broker serve Kafka's clients. That server belongs to the proxy's crates,
//! which a broker does not use.

use std::sync::Arc;

use broker_core::broker::Broker;
use futures_util::future::BoxFuture;

/// Serves the Kafka clients of a broker's port, through all roles of the broker.
pub trait KafkaListener: remoting::kafka::Service {
    /// Is called before the broker of a new role accepts connections. The future ends soon after the broker's
    /// `shutdown`, and the role waits for it. From then on, the listener must not call that broker.
    fn begin_role(self: Arc<Self>, broker: Arc<Broker>) -> BoxFuture<'static, ()>;

    /// Closes the connections, because the process ends.
    fn stop(&self);
}
