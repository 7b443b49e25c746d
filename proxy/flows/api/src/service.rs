//! Assembles and runs the flows of one proxy.

use std::sync::Arc;

use definitions::{Definitions, Records};
use flow_runner::Runner;
use futures_util::future::BoxFuture;
use remoting::process::Shutdown;
use rules::Bridge;

use crate::catalog::Catalog;
use crate::compiler::Compiler;
use crate::control::Control;
use crate::record::{KIND, Store};
use crate::settings::Settings;

/// The flows of one proxy.
#[derive(Debug)]
pub struct Flows {
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) bridge: Arc<Bridge>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) control: Control,
    pub(crate) runner: Arc<Runner>,
    pub(crate) runs_tasks: bool,
    shutdown: Shutdown,
}

impl Flows {
    /// `body_bytes_max` is the size limit of a message body.
    pub fn new(
        definitions: Arc<Definitions>,
        bridge: Arc<Bridge>,
        proxy_id: &str,
        shutdown: Shutdown,
        settings: &Settings,
        body_bytes_max: usize,
    ) -> Arc<Self> {
        let Settings { runs_tasks, allows_functions, state_bytes_max, threads } = *settings;
        let threads = match threads {
            0 => std::thread::available_parallelism().map_or(1, usize::from),
            threads => threads,
        };
        let proxy_id = proxy_id.to_owned();
        let of_runner =
            flow_runner::Settings { proxy_id, threads, state_bytes_max, body_bytes_max };
        let store = Store {
            records: Records::new(&definitions, KIND),
            definitions: definitions.clone(),
            bridge: bridge.clone(),
        };
        let host = Arc::new(store.clone());
        let runner = Runner::new(bridge.sink_context(), host, of_runner, shutdown.clone());
        let compiler = Compiler::new(bridge.connectors(), bridge.sources(), allows_functions);
        let records = store.records.clone();
        let sources = bridge.mirror_sources();
        let catalog = Arc::new(Catalog::new(compiler, runner.clone(), records, sources));
        let control = Control { store, catalog: catalog.clone(), runner: runner.clone() };
        Arc::new(Self { definitions, bridge, catalog, control, runner, runs_tasks, shutdown })
    }

    /// Runs this proxy's share of the flows until shutdown. While no flow exists, it only waits.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let following = self.shutdown.run_until_cancelled(self.catalog.follow());
            let watching = self.runner.clone().watch_logs();
            if self.runs_tasks {
                tokio::join!(following, watching, self.runner.clone().run());
            } else {
                tokio::join!(following, watching);
            }
        })
    }

    /// Loads every change that any proxy has acknowledged, because the last change may have gone to another proxy.
    pub async fn catch_up(&self) {
        self.definitions.catch_up().await;
        self.catalog.refresh().await;
    }

    /// See [`Definitions::prepare`].
    pub(crate) async fn prepare(&self, is_change: bool) -> api::Result<()> {
        self.definitions.prepare(is_change).await?;
        self.catalog.refresh().await;
        Ok(())
    }
}
