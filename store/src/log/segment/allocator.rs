//! Creates the next log file in advance, so that switching files does not wait for the file system.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::warn;

use super::Segment;

#[derive(Debug)]
pub(crate) struct Allocator {
    dir: PathBuf,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// The position and the size of the file to create.
    wanted: Option<(u64, u64)>,
    is_creating: bool,
    ready: Option<Arc<Segment>>,
    /// The newest file, ready or already in use, until its blocks are allocated.
    sparse: Option<Arc<Segment>>,
    /// Whether the last allocation of blocks failed.
    has_failed: bool,
    stopped: bool,
}

impl Allocator {
    pub(crate) fn new(dir: PathBuf) -> Allocator {
        Allocator { dir, state: Mutex::default(), changed: Condvar::new() }
    }

    /// Requests that the log file that starts at `base` be created in the background.
    pub(crate) fn prepare(&self, base: u64, bytes: u64) {
        let mut state = self.state.lock();
        if state.ready.as_ref().is_none_or(|ready| ready.base != base) {
            state.wanted = Some((base, bytes));
            self.changed.notify_all();
        }
    }

    /// Waits until the requested file is allocated, or has turned out not to fit.
    pub(crate) fn wait(&self) {
        let mut state = self.state.lock();
        while !state.stopped
            && (state.wanted.is_some() || state.is_creating || state.sparse.is_some())
        {
            self.changed.wait(&mut state);
        }
    }

    /// Whether the disk space for the log file that starts at `base` is allocated, or is being allocated.
    pub(crate) fn has_space(&self, base: u64) -> bool {
        let state = self.state.lock();
        state.is_creating || state.ready.as_ref().is_some_and(|ready| ready.base == base)
    }

    /// Whether the log file that starts at `base` is requested, and the thread has not begun with it.
    pub(crate) fn is_requested(&self, base: u64) -> bool {
        self.state.lock().wanted.is_some_and(|(wanted, _)| wanted == base)
    }

    /// Returns the prepared log file that starts at `base`, or creates it now. If the disk `has_room`, missing blocks are
    /// allocated in the background. Otherwise the caller waits for them, to learn whether the file fits.
    pub(crate) fn take(&self, base: u64, bytes: u64, has_room: bool) -> io::Result<Arc<Segment>> {
        let mut state = self.state.lock();
        let must_wait = |state: &State| !has_room || state.has_failed;
        while state.is_creating || state.sparse.is_some() && must_wait(&state) && !state.stopped {
            self.changed.wait(&mut state);
        }
        if state.wanted.take().is_some() {
            self.changed.notify_all();
        }
        match state.ready.take() {
            Some(ready) if (ready.base, ready.bytes) == (base, bytes) => return Ok(ready),
            other => discard(other),
        }
        let made = Arc::new(Segment::create_sparse(&self.dir, base, bytes)?);
        if must_wait(&state) {
            made.reserve().inspect_err(|_| discard(Some(made.clone())))?;
            state.has_failed = false;
        } else {
            state.sparse = Some(made.clone());
            self.changed.notify_all();
        }
        Ok(made)
    }

    /// The main loop of the allocator thread. Returns after `stop`.
    pub(crate) fn run(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(segment) = state.sparse.clone() {
                Self::reserve(&mut state, &segment);
            } else if state.stopped {
                return discard(state.ready.take());
            } else if let Some((base, bytes)) = state.wanted.take() {
                self.create(&mut state, base, bytes);
            } else {
                self.changed.wait(&mut state);
                continue;
            }
            self.changed.notify_all();
        }
    }

    fn create(&self, state: &mut MutexGuard<'_, State>, base: u64, bytes: u64) {
        state.is_creating = true;
        let unused = state.ready.take();
        let made = MutexGuard::unlocked(state, || {
            discard(unused);
            Segment::create_sparse(&self.dir, base, bytes)
        });
        state.is_creating = false;
        let made =
            made.inspect_err(|error| warn!(base, %error, "cannot prepare the next log file"));
        state.ready = made.ok().map(Arc::new);
        state.sparse = state.ready.clone();
    }

    fn reserve(state: &mut MutexGuard<'_, State>, segment: &Arc<Segment>) {
        let reserved = MutexGuard::unlocked(state, || segment.reserve());
        state.sparse.take_if(|sparse| Arc::ptr_eq(sparse, segment));
        state.has_failed = reserved.is_err();
        if let Err(error) = reserved {
            warn!(base = segment.base, %error, "cannot allocate disk space for a log file");
            // A file that is already in use stays sparse, and a write that finds no space is refused.
            discard(state.ready.take_if(|ready| Arc::ptr_eq(ready, segment)));
        }
    }

    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_all();
    }
}

/// Deletes a prepared file that was never used, so that the next start does not find it.
fn discard(segment: Option<Arc<Segment>>) {
    if let Some(segment) = segment
        && let Err(error) = std::fs::remove_file(&segment.path)
    {
        warn!(path = %segment.path.display(), %error, "cannot remove an unused log file");
    }
}
