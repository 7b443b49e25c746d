//! The state that the routes share, with the cached view of the catalogue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::{Context, Error, Missing, Result};
use catalog::cache::Step;
use catalog::{Catalog, Inputs};
use parking_lot::Mutex;
use registry_api::Subjects;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use rules::Bridge;
use tokio::sync::Semaphore;

use crate::inputs::{self, ByBroker};
use crate::store::Store;

/// The samples that are read at the same time.
const READERS_MAX: usize = 2;

/// The catalogue of one proxy.
#[derive(Debug)]
pub struct Catalogs {
    pub(crate) context: Context,
    /// Without the event bridge, the catalogue has only observations.
    pub(crate) store: Option<Store>,
    pub(crate) readers: Semaphore,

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
    /// A view of a newer configuration is assembled from the same observations.
    observed: Arc<ByBroker>,
    /// When the first view of these observations was ready.
    observed_at: Instant,
    /// The value of `Catalogs::changes` before the observations were read.
    changes: u64,
    /// The version of the configuration.
    version: u64,
    assembly: Duration,
}

/// Runs work that can take longer than a request may block its thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = spawn_blocking(work).await;
    done.map_err(|error| Error::unavailable(format!("cannot read the catalogue: {error}")))?
}

impl Catalogs {
    pub fn new(context: &Context, events: Option<(&Arc<Subjects>, &Arc<Bridge>)>) -> Self {
        let (view, building, changes) = Default::default();
        Self {
            context: context.clone(),
            store: events.map(|(subjects, bridge)| Store::new(subjects, bridge)),
            readers: Semaphore::new(READERS_MAX),

            view,
            building,
            changes,
        }
    }

    /// The declared Protobuf and Avro formats.
    pub(crate) fn formats(&self) -> Arc<registry::Formats> {
        self.store.as_ref().map(|it| it.definitions.formats()).unwrap_or_default()
    }

    /// The store, with all changes that any proxy has acknowledged.
    pub(crate) async fn current_store(&self) -> Result<&Store> {
        let off =
            || Error::unsupported("declarations need the event bridge, which is off in this proxy");
        let store = self.store.as_ref().ok_or_else(off)?;
        store.definitions.require_current().await?;
        Ok(store)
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
        if let Some(store) = &self.store {
            store.definitions.catch_up().await;
        }
        let version = self.version();
        let changes = self.changes.load(Ordering::Relaxed);
        let cached = || {
            let view = self.view.lock().clone().filter(|it| it.changes >= changes)?;
            Some((
                Step::of(view.observed_at.elapsed(), view.assembly, view.version >= version),
                view,
            ))
        };
        if let Some((step @ (Step::Serve | Step::ServeAndRenew), view)) = cached() {
            if step == Step::ServeAndRenew
                && let Ok(guard) = self.building.clone().try_lock_owned()
            {
                // If this fails, the request that finds the view expired reports the error.
                tokio::spawn(self.clone().build(guard, None));
            }
            return Ok(view);
        }
        let guard = self.building.clone().lock_owned().await;
        match cached() {
            Some((Step::Serve | Step::ServeAndRenew, view)) => Ok(view),
            Some((Step::Assemble, view)) => self.clone().build(guard, Some(view)).await,
            Some((Step::AskBrokers, _)) | None => self.clone().build(guard, None).await,
        }
    }

    fn version(&self) -> u64 {
        self.store.as_ref().map_or(0, |it| it.definitions.change_count())
    }

    /// Uses the observations of `old`, or else asks the brokers.
    async fn build(
        self: Arc<Self>,
        guard: tokio::sync::OwnedMutexGuard<()>,
        old: Option<Arc<View>>,
    ) -> Result<Arc<View>> {
        let (changes, observed, missing) = match &old {
            Some(old) => (old.changes, old.observed.clone(), old.missing.clone()),
            None => {
                let changes = self.changes.load(Ordering::Relaxed);
                let (observed, missing) =
                    Box::pin(inputs::observations(self.context.admin()?)).await?;
                (changes, Arc::new(observed), missing)
            }
        };
        blocking(move || {
            let started = clock::instant();
            let version = self.version();
            let configured = self.store.as_ref().map(inputs::configured).unwrap_or_default();
            let inputs =
                Inputs { now_ms: clock::now_ms(), observed: observed.to_vec(), ..configured };
            let view = Arc::new(View {
                catalog: crate::schemas::assemble(&self.formats(), inputs),
                missing,
                observed,
                observed_at: old.map_or_else(clock::instant, |it| it.observed_at),
                changes,
                version,
                assembly: started.elapsed(),
            });
            let _old = self.view.lock().replace(view.clone());
            drop(guard);
            Ok(view)
        })
        .await
    }
}
