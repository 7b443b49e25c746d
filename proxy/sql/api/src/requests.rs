//! Runs requests to the cluster on a background thread, for a query thread that waits for them.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use admin::cluster::Cluster;
use backend::Backend;
use parking_lot::Mutex;
use remoting::process::{DropGuard, Shutdown};
use sql::{Error, ErrorKind, Meter};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::AbortHandle;

/// The requests of one query that run at the same time.
const IN_FLIGHT_MAX: usize = 16;
/// A read from an object store can take much longer than other requests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
/// How often a waiting query checks whether it has been stopped.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The thread and the connections for the requests of all queries. On a worker, their large replies would delay sends.
/// Nothing else uses these connections, so no other request waits for this thread.
#[derive(Debug)]
pub(crate) struct Background {
    cluster: Cluster,
    runtime: Handle,
    _stop: DropGuard,
}

impl Background {
    pub(crate) async fn start(cluster: &Cluster) -> std::io::Result<Self> {
        let stop = Shutdown::new();
        let (sender, started) = oneshot::channel();
        let stopped = stop.clone();
        // The thread builds the runtime, because the caller must not drop one if the thread cannot start.
        std::thread::Builder::new().name("sql-requests".to_owned()).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = sender.send(Ok(runtime.handle().clone()));
                    machine::run_in_background();
                    runtime.block_on(stopped.cancelled());
                }
                Err(error) => drop(sender.send(Err(error))),
            }
        })?;
        let runtime = started.await.map_err(std::io::Error::other)??;
        let cluster = cluster.with_own_connections().with_timeout(TIMEOUT);
        Ok(Self { cluster, runtime, _stop: stop.drop_guard() })
    }
}

#[derive(Debug)]
pub(crate) struct Requests {
    pub(crate) meter: Arc<Meter>,
    pub(crate) cluster: Cluster,
    pub(crate) backend: Arc<Backend>,
    /// They are never read directly, because the broker could then open its connections to other brokers on this thread.
    pub(crate) static_topics: Mutex<BTreeSet<String>>,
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
    pub(crate) fn new(background: &Background, backend: Arc<Backend>, meter: Arc<Meter>) -> Self {
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
        Self {
            meter,
            cluster: background.cluster.clone(),
            backend,
            static_topics: Mutex::default(),
            runtime: background.runtime.clone(),
            in_flight,
        }
    }

    pub(crate) fn start<T, F>(&self, request: impl FnOnce(Cluster) -> F) -> Pending<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (sender, result) = sync_channel(1);
        let request = Box::pin(request(self.cluster.clone()));
        let in_flight = self.in_flight.clone();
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
