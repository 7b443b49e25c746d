//! Keeps a stock broker's `config/*.json` on a slave until a FerroMQ master has replaced them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use broker_core::broker::Broker;
use broker_state::files;
use remoting::blocking::spawn_blocking;
use tracing::{info, warn};

const PERIOD: Duration = Duration::from_millis(200);
/// Where the replaced files are kept, below the root.
const REPLACED: &str = "config/replaced";

/// Moves the files aside whenever new state has come with the log. They would override it after a promotion.
pub(crate) fn retire_when_replaced(broker: Arc<Broker>) -> impl Future<Output = ()> + use<> {
    // Before the slave connects to its master.
    let mut seen = broker.state.journal_end();
    async move {
        let mut is_last = false;
        while !is_last {
            is_last =
                broker.shutdown.run_until_cancelled(tokio::time::sleep(PERIOD)).await.is_none();
            let end = broker.state.journal_end();
            if end == seen {
                continue;
            }
            let broker = broker.clone();
            let step = spawn_blocking(move || {
                if !files::are_foreign(broker.store.root()) {
                    return Ok(true);
                }
                broker.state.read_on()?;
                if !broker.state.has_read_beyond(seen) {
                    return Ok(false);
                }
                broker.store.flush()?;
                retire(broker.store.root())?;
                anyhow::Ok(true)
            });
            match step.await.map_err(anyhow::Error::from).flatten() {
                Ok(true) => seen = end,
                Ok(false) => {}
                Err(error) => {
                    warn!(%error, "cannot move the config/*.json files of the previous RocketMQ broker aside")
                }
            }
        }
    }
}

fn retire(root: &Path) -> io::Result<()> {
    let folder = root.join("config");
    let aside = root.join(REPLACED);
    std::fs::create_dir_all(&aside)?;
    // The checksums go first: without them, files that a crash leaves do not override the log.
    for name in [files::OURS.to_owned()].into_iter().chain(files::with_backups()) {
        match std::fs::rename(folder.join(&name), aside.join(&name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    std::fs::File::open(&folder)?.sync_all()?;
    info!(path = %aside.display(), "this broker now uses the metadata in the master's log; the config/*.json files of the previous RocketMQ broker were moved to this path");
    Ok(())
}
