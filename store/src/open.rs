//! Opens a store: creates its components, makes them consistent with the log, and starts its threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing::{info, warn};

use crate::close::TIER_THREAD;
use crate::config::Config;
use crate::error::{OpenError, is_full};
use crate::index::keys::Keys;
use crate::kept::load::drop_truncated;
use crate::kept::state::{FOLDER as KEPT_FOLDER, Kept};
use crate::level::StoredLevel;
use crate::log::append::Origin;
use crate::log::confirmed::Confirmed;
use crate::log::durable::Durable;
use crate::log::end::Log;
use crate::log::file_size;
use crate::log::repairs::Repairs;
use crate::log::segment::allocator::Allocator;
use crate::log::segment::{Segment, Segments};
use crate::log::truncation;
use crate::log::wakers::AppendWakers;
use crate::queue::files::Files;
use crate::read::cache::OpenedBatches;
use crate::recovery::abort::Abort;
use crate::recovery::state::StateFile;
use crate::restored::Restored;
use crate::retention::disk_monitor::DiskMonitor;
use crate::retention::hold::Holds;
use crate::retention::replaced;
use crate::retention::sleep::Sleep;
use crate::shared::{Core, Store};
use crate::stats::histogram::Histogram;
use crate::tier::restore::RESTORING;
use crate::tier::state::Tier;
use crate::{migration, queue, recovery, stock};

impl Store {
    /// Locks the directory for this process, recovers the store, and starts its threads.
    pub fn open(mut config: Config) -> Result<Arc<Store>, OpenError> {
        if !machine::file::may_map(&config.commit_log) {
            // Disable memory mapping. A read system call returns an error where a mapping would crash the process.
            config.hot_bytes_max = 0;
        }
        let core = Arc::new(Core::open(config)?);
        // Create the store first: if a thread fails to start, dropping it stops the others and unlocks the directory.
        let store = Arc::new(Store { core: core.clone(), threads: Mutex::default() });
        let spawn = |name: &str, run: fn(&Core)| {
            let core = core.clone();
            let thread = std::thread::Builder::new().name(name.into()).spawn(move || run(&core));
            thread
                .map(|thread| store.threads.lock().push(thread))
                .map_err(OpenError::io("start a thread for", ""))
        };
        spawn("store-flusher", Core::run_flusher)?;
        spawn("store-allocator", |core| core.allocator.run())?;
        if core.config.maintenance {
            spawn("store-keeper", Core::run_maintenance)?;
            spawn("store-cleaner", Core::run_cleaner)?;
        }
        if core.tier.is_some() {
            spawn(TIER_THREAD, Core::run_tier)?;
        }
        Ok(store)
    }
}

impl Core {
    fn open(mut config: Config) -> Result<Core, OpenError> {
        let level = StoredLevel::open(&config.root)?;
        for dir in [&config.root, &config.commit_log] {
            std::fs::create_dir_all(dir).map_err(OpenError::io("create", dir))?;
        }
        let lock = stock::Lock::take(&config.root)?;
        if config.root.join(RESTORING).exists() {
            let why = "`ferromq server store restore` has not finished; run it again";
            return Err(OpenError::io("open", &config.root)(std::io::Error::other(why)));
        }
        let abort = Abort::read(&config.root);
        let mut list = recovery::segments(&config.commit_log, abort.flushed_before)?;
        config.segment_bytes = file_size::at_open(&config, list.back().map(|last| last.bytes));
        if list.is_empty() {
            let create = || Segment::create_first(&config.commit_log, config.segment_bytes);
            let made = create().or_else(|error| {
                let kept = config.root.join(KEPT_FOLDER);
                let has_room = is_full(&error) && replaced::delete_outdated(&config, &kept);
                if has_room { create() } else { Err(error) }
            });
            let made = made.map_err(OpenError::io("create a log file in", &config.commit_log))?;
            list.push_back(Arc::new(made));
        }
        let ours = config.root.join("ferromq");
        let files = Files::open(ours.join("queues")).map_err(OpenError::io("open", &ours))?;
        let keys = Keys::open(ours.join("keys")).map_err(OpenError::io("open", &ours))?;
        let state = StateFile::find(ours.clone()).map_err(OpenError::io("open", &ours))?;
        let log = Log {
            segment: list[0].clone(),
            position: list[0].base,
            store_timestamp: 0,
            next_prepared: false,
            closed: false,
            messages: 0,
            zeroed: list[0].base,
            is_replica: false,
        };
        let tier =
            config.tier.clone().map(|settings| Tier::open(settings, &ours, config.clock.clone()));
        let tier = tier.transpose().map_err(OpenError::io("open", &ours))?;
        let segment_room = usize::try_from(config.segment_bytes).unwrap_or(usize::MAX);
        let mut core = Core {
            level,
            group_bytes_max: config.group_bytes_max.min(segment_room - 8),
            queues: queue::Table::new(config.queues_max),
            files,
            keys,
            tails: queue::Tails::default(),
            covered: AtomicU64::new(0),
            state: Mutex::new(state),
            snapshot_due: AtomicBool::new(false),
            retention: Mutex::new(config.retention.clone()),
            holds: Holds::default(),
            cleaning: Mutex::default(),
            repairs: Repairs::default(),
            opened: OpenedBatches::new(config.opened_bytes_max),
            sleep: Sleep::default(),
            append_ns: Histogram::default(),
            allocator: Allocator::new(config.commit_log.clone()),
            file_bytes: AtomicU64::new(config.segment_bytes),
            segments: Segments::new(config.commit_log.clone(), list),
            log: Mutex::new(log),
            dirty: Mutex::default(),
            durable: Durable::new(config.flush, 0),
            confirmed: Confirmed::default(),
            append_wakers: AppendWakers::default(),
            disk_monitor: DiskMonitor::new(&config),
            abort,
            opened_at: 0,
            has_objects: AtomicBool::new(tier.is_some()),
            tier,
            kept: Kept::new(&config),
            expiries: AtomicU64::new(0),
            fences: AtomicU64::new(0),
            was_restored: false,
            restored: Restored::default(),
            _lock: lock,
            config,
        };
        core.prepare()?;
        Ok(core)
    }

    /// Recovers the log, and makes the store ready for appends.
    fn prepare(&mut self) -> Result<(), OpenError> {
        let request = self.config.root.join(recovery::REBUILD);
        let rebuilds = request.exists();
        self.recover(rebuilds)?;
        self.was_restored = self.state.get_mut().is_restored;
        if rebuilds {
            let done = self.checkpoint().and_then(|()| std::fs::remove_file(&request));
            done.map_err(OpenError::io("write", &self.config.root))?;
        }
        if let Err(error) = self.abort.record(self.durable.position()) {
            warn!(%error, "cannot write the `abort` file, which marks a running broker; each flush tries again");
        }
        if let Err(error) = migration::bar_first_level(&self.config.root, self.level.get()) {
            warn!(%error, "cannot mark the store with its cluster level; the next start tries again");
        }
        self.take_over_stock_queues()?;
        self.open_tier().map_err(OpenError::io("read", &self.config.root))?;
        self.open_kept().map_err(OpenError::io("read", &self.kept.folder))?;
        self.observe();
        self.check_reserve();
        Ok(())
    }

    /// Completes the reserve of the first log file if the disk has room, and warns if the disk is too small.
    fn check_reserve(&self) {
        let log = self.log.lock();
        if let Some(remark) = self.small_disk_remark(&log) {
            warn!("{remark}");
        }
        // The store also opens on a full disk, which the disk monitor reports.
        let _ = self.allocate(&log, log.position, Origin::Own);
    }

    fn recover(&mut self, rebuilds: bool) -> Result<(), OpenError> {
        let min = self.segments.min_position();
        let cut = truncation::wanted(&self.config.root)?;
        if let Some(cut) = cut {
            drop_truncated(&self.kept, cut).map_err(OpenError::io("write", &self.kept.folder))?;
        }
        let covered = {
            let mut state = self.state.lock();
            let covered = self.load(&mut state).map_err(OpenError::io("read", state.path()))?;
            let known_end = self.segments.end();
            if let Some(covered) = covered.filter(|covered| covered.position > known_end) {
                let end = known_end;
                let durable = covered.position;
                return Err(OpenError::LogTooShort { end, durable, state: state.path() });
            }
            match cut {
                _ if rebuilds => self
                    .forget(&mut state)
                    .map(|()| None)
                    .map_err(OpenError::io("write", state.path()))?,
                Some(cut) => self.shorten(&mut state, covered, cut)?,
                None => covered,
            }
        };
        let from = covered.map_or(min, |covered| covered.position);
        self.covered.store(covered.map_or(0, |covered| covered.position), Ordering::Release);
        // Retention may have deleted log files after the last checkpoint.
        let ours = self.config.root.join("ferromq");
        self.forget_before(min).map_err(OpenError::io("read", &ours))?;
        let progress = self.replay(from, cut.unwrap_or(u64::MAX), covered.is_none())?;
        let lost_ends = std::mem::take(&mut self.state.lock().lost_ends);
        for (queue, end) in lost_ends {
            self.skip_to_at_least(queue, end).map_err(OpenError::io("write", &ours))?;
        }
        if cut.is_some() {
            self.checkpoint_truncation(&progress)?;
        }
        let last = self.cut(progress.end)?;
        if cut.is_some() {
            self.finish_truncation(progress.end)?;
        }
        let before = covered.map_or(0, |covered| covered.store_timestamp);
        let log = self.log.get_mut();
        log.segment = last;
        log.position = progress.end;
        log.zeroed = progress.end;
        log.store_timestamp = progress.store_timestamp.max(before);
        // Make the recovered data durable before anything is appended after it.
        for segment in self.segments.overlapping(from, progress.end.max(from + 1)) {
            segment.file.sync_data().map_err(OpenError::io("sync", &segment.path))?;
        }
        self.durable = Durable::new(self.config.flush, progress.end);
        self.opened_at = progress.end;
        info!(from, end = progress.end, messages = progress.messages, "opened the log");
        Ok(())
    }
}
