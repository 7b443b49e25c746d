//! Dedicated connections for long polls to brokers. More connections are opened when many polls
//! wait.
//!
//! A broker stops reading from a connection that has too many waiting requests. If
//! acknowledgements, sends and renewals shared that connection, they would be blocked behind the
//! polls.

use std::pin::pin;
use std::time::Duration;

use protocol::frame::Command;
use remoting::peer::CallError;
use remoting::pool::Pool;

use crate::cancellation::Cancellation;

/// The limit of waiting requests per connection. It is well below the number at which a broker
/// stops reading.
pub const WAITING_MAX: usize = 8192;
/// The limit of connections per broker. Together they hold more polls than a FerroMQ broker allows
/// to wait.
const CONNECTIONS_MAX: usize = 16;

/// Connection pools that carry only long polls.
#[derive(Debug)]
pub(crate) struct LongPollPools {
    /// The pools are filled in order, so that a small number of long polls shares one connection.
    pools: [Pool; CONNECTIONS_MAX],
}

impl LongPollPools {
    pub(crate) fn new(pool: impl Fn() -> Pool) -> Self {
        Self { pools: std::array::from_fn(|_| pool()) }
    }

    /// Sends a request and waits for its response. Returns `None` if all connections are full.
    pub(crate) async fn call(
        &self,
        address: &str,
        request: Command<'static>,
        timeout: Duration,
        cancellation: Option<&Cancellation<'_>>,
    ) -> Result<Option<Command<'static>>, CallError> {
        for pool in &self.pools {
            let peer = pool.peer(address).await?;
            if peer.outstanding() < WAITING_MAX {
                let response = pin!(peer.call(pool.signed(request), timeout));
                let Some(cancellation) = cancellation else { return response.await.map(Some) };
                let send = |cancel| peer.tell(pool.signed(cancel), timeout);
                return cancellation.during(response, send).await.map(Some);
            }
        }
        Ok(None)
    }
}
