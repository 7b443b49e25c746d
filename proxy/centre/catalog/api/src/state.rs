//! The state that the routes share, with the cached view of the catalogue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::{Context, Error, Missing, Result};
use catalog::{Catalog, Inputs};
use parking_lot::Mutex;
use remoting::clock;
use runtime::Bridge;
use tokio::sync::Semaphore;

use crate::inputs;

/// A view of this age is used without asking the brokers.
const FRESH: Duration = Duration::from_secs(1);
/// A view that took longer to assemble is renewed in the background, while requests use the old one.
const SLOW_ASSEMBLY: Duration = Duration::from_millis(100);
/// The observations in an answer are never older than this.
const AGE_MAX: Duration = Duration::from_secs(20);
/// The samples that are read at the same time.
const READERS_MAX: usize = 2;

/// The catalogue of one proxy.
#[derive(Debug)]
pub struct Catalogs {
    pub(crate) context: Context,
    /// Without the event bridge, the catalogue has only observations.
    pub(crate) bridge: Option<Arc<Bridge>>,
    pub(crate) readers: Semaphore,
    pub(crate) formats: crate::decoding::Index,
    view: Mutex<Option<Arc<View>>>,
    /// One view is built at a time.
    building: Arc<tokio::sync::Mutex<()>>,
    /// Counts the changes that this proxy has made to observations.
    changes: AtomicU64,
}

/// The catalogue at one moment.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) catalog: Catalog,
    pub(crate) missing: Vec<Missing>,
    version: u64,
    built: Instant,
    assembly: Duration,
}

/// Runs work that can take longer than a request may block its thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Error::unavailable(format!("cannot read the catalogue: {error}")))?
}

impl Catalogs {
    pub(crate) fn new(context: &Context, bridge: Option<Arc<Bridge>>) -> Self {
        let (view, building, changes) = Default::default();
        Self {
            context: context.clone(),
            bridge,
            readers: Semaphore::new(READERS_MAX),
            formats: Default::default(),
            view,
            building,
            changes,
        }
    }

    /// The event bridge, with all changes that any proxy has acknowledged.
    pub(crate) async fn current_bridge(&self) -> Result<&Bridge> {
        let off =
            || Error::unsupported("declarations need the event bridge, which is off in this proxy");
        let bridge = self.bridge.as_deref().ok_or_else(off)?;
        bridge.catch_up().await;
        Ok(bridge)
    }

    /// Makes the next request read the observations again.
    pub(crate) fn invalidate(&self) {
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Frees the memory of the view.
    pub(crate) fn release(&self) {
        let _old = self.view.lock().take();
    }

    /// A view that has all changes of the configuration that any proxy has acknowledged.
    pub(crate) async fn view(self: &Arc<Self>) -> Result<Arc<View>> {
        if let Some(bridge) = &self.bridge {
            bridge.catch_up().await;
        }
        let version = self.version();
        let cached = || {
            self.view
                .lock()
                .clone()
                .filter(|it| it.version >= version && it.built.elapsed() < AGE_MAX)
        };
        if let Some(view) = cached().filter(|it| it.assembly > SLOW_ASSEMBLY) {
            if view.built.elapsed() > FRESH.max(view.assembly * 4)
                && let Ok(guard) = self.building.clone().try_lock_owned()
            {
                // If this fails, the request that finds the view expired reports the error.
                tokio::spawn(self.clone().build(guard));
            }
            return Ok(view);
        }
        let guard = self.building.clone().lock_owned().await;
        match cached().filter(|it| it.built.elapsed() < FRESH) {
            Some(view) => Ok(view),
            None => self.clone().build(guard).await,
        }
    }

    fn version(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
            + self.bridge.as_ref().map_or(0, |it| it.configuration_changes())
    }

    async fn build(self: Arc<Self>, guard: tokio::sync::OwnedMutexGuard<()>) -> Result<Arc<View>> {
        let version = self.version();
        let (observed, missing) = Box::pin(inputs::observations(self.context.admin()?)).await?;
        blocking(move || {
            let started = clock::instant();
            let configured = self.bridge.as_deref().map(inputs::configured).unwrap_or_default();
            let catalog =
                Catalog::assemble(Inputs { now_ms: clock::now_ms(), observed, ..configured });
            let view = Arc::new(View {
                catalog,
                missing,
                version,
                built: clock::instant(),
                assembly: started.elapsed(),
            });
            let _old = self.view.lock().replace(view.clone());
            drop(guard);
            Ok(view)
        })
        .await
    }
}
