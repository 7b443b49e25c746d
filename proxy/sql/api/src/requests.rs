//! Runs requests to the cluster on the proxy's runtime, for a query thread that waits for them.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use admin::cluster::Cluster;
use sql::{Error, ErrorKind, Meter};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

/// The requests of one query that run at the same time.
pub(crate) const IN_FLIGHT_MAX: usize = 16;
/// A read from an object store can take much longer than other requests.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How often a waiting query checks whether it has been stopped.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) meter: Arc<Meter>,
    pub(crate) cluster: Cluster,
    runtime: Handle,
    in_flight: Arc<Semaphore>,
}

/// A request that is cancelled when this value is dropped.
#[derive(Debug)]
pub(crate) struct Pending<T> {
    result: Receiver<Result<T, Error>>,
    task: AbortHandle,
}

impl Requests {
    /// It must be called on the runtime.
    pub(crate) fn new(cluster: &Cluster, meter: Arc<Meter>) -> Self {
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        Self {
            meter,
            cluster: cluster.with_timeout(TIMEOUT),
            runtime: Handle::current(),
            in_flight,
        }
    }

    pub(crate) fn start<T, F>(&self, request: impl FnOnce(Cluster) -> F) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (sender, result) = sync_channel(1);
        let (request, in_flight) =
            (Box::pin(request(self.cluster.clone())), self.in_flight.clone());
        let task = self.runtime.spawn(async move {
            let _permit = in_flight.acquire().await;
            // The query may no longer need the result.
            let _ = sender.try_send(request.await);
        });
        Pending { result, task: task.abort_handle() }
    }

    pub(crate) fn wait<T>(&self, pending: &Pending<T>) -> Result<T, Error> {
        loop {
            self.meter.check()?;
            match pending.result.recv_timeout(CHECK_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(Error::cancelled()),
            }
        }
    }

    pub(crate) fn wait_all<T>(
        &self,
        pending: impl Iterator<Item = Pending<T>>,
    ) -> Result<Vec<T>, Error> {
        // All requests start before the first is awaited.
        let pending = Vec::from_iter(pending);
        pending.iter().map(|it| self.wait(it)).collect()
    }
}

impl<T> Drop for Pending<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The error of a query that needs the messages of a broker group and cannot get them.
pub(crate) fn unavailable(broker: &str, reason: impl Display) -> Error {
    let message = format!(
        "the result would be incomplete, because the broker `{broker}` cannot be read: {reason}; try again later, or \
         leave this broker out with --without-broker (`withoutBrokers` in the API)"
    );
    Error::new(ErrorKind::Unavailable, message)
}
