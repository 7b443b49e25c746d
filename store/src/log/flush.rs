//! The flusher thread, and the future that waits until the log is durable.

use std::future::Future;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use protocol::record::{BLANK_BYTES, MAGIC_BLANK, Record};
use tracing::{debug, error, info, warn};

use crate::error::FlushError;
use crate::log::flush_yield::{Count, FlushYield};
use crate::log::segment::Segment;
use crate::shared::{Core, Store};

/// The pause between two flush attempts while the file system is full.
const DISK_FULL_PAUSE: Duration = Duration::from_secs(1);
/// The log is evicted from the page cache in steps of at least this many bytes.
const EVICTION_BYTES: u64 = 16 << 20;
/// The kernel needs about one turn of [`machine::give_way`] to start writing this many bytes.
const WRITE_BACK_BYTES: u64 = 256 << 10;
/// On a busy core or a slow disk, the steps of a write-back end after this time, and the flush
/// writes the rest.
const WRITE_BACK_NS_MAX: u64 = 50_000_000;

impl Store {
    /// Resolves when the log is durable up to `position`, or with an error if it cannot become
    /// durable.
    pub fn durable(&self, position: u64) -> WaitDurable {
        WaitDurable::new(self.core.clone(), position)
    }

    /// Flushes all appended bytes on the calling thread.
    pub fn flush(&self) -> Result<(), FlushError> {
        let end = self.core.durable.appended();
        if self.core.flush_once() {
            return Ok(());
        }
        Err(self.core.durable.error().unwrap_or(FlushError::Closed(end)))
    }
}

impl Core {
    /// The flusher thread.
    pub(crate) fn run_flusher(&self) {
        let mut flush_yield = FlushYield::default();
        let count = || Count {
            appends: self.durable.appends.load(Ordering::Relaxed),
            ticks_ns: self.config.clock.ticks_ns(),
        };

        if !self.durable.is_sync() {
            machine::time_slice::lengthen();
        }

        loop {
            let is_open = self.durable.wait_for_work();
            if self.durable.is_sync() {
                flush_yield.before_flush(count, std::thread::yield_now);
            } else {
                self.write_back_in_steps();
            }

            let flushed = self.flush_once();
            let lacks_room = self.durable.lacks_room.load(Ordering::Relaxed);
            let has_failed = !flushed && !lacks_room;
            if has_failed || !is_open {
                return;
            }
            if lacks_room {
                std::thread::sleep(DISK_FULL_PAUSE);
            }
        }
    }

    /// Starts writing the unflushed bytes, and lets workers take the core in between. The flush
    /// alone would keep the core in one system call for milliseconds.
    fn write_back_in_steps(&self) {
        let clock = &self.config.clock;
        let started = clock.ticks_ns();
        let first = self.durable.position() / WRITE_BACK_BYTES;
        // The step with the end of the log is left to the flush, because appends still change it.
        let last = self.durable.appended() / WRITE_BACK_BYTES;

        for from in (first..last).map(|step| step * WRITE_BACK_BYTES) {
            if clock.ticks_ns().saturating_sub(started) > WRITE_BACK_NS_MAX {
                return;
            }
            if let Some(segment) = self.segments.find(from) {
                let start = from - segment.base;
                machine::file::start_write_back(&segment.file, start..start + WRITE_BACK_BYTES);
            }
            machine::give_way();
        }
    }

    /// Flushes all appended bytes. Returns false if the flush failed.
    pub(crate) fn flush_once(&self) -> bool {
        let _flushing = self.durable.flushing.lock();
        let flushed = self.flush();
        self.evict_old_pages(self.durable.position());
        flushed
    }

    /// Flushes on the calling thread if the disk is fast and idle. Returns false if the flusher
    /// thread has to flush instead.
    pub(crate) fn flush_quickly(&self) -> bool {
        if !self.durable.is_quick() || self.eviction_is_due(self.durable.position()) {
            return false;
        }
        self.durable.flushing.try_lock().is_some_and(|_flushing| self.flush())
    }

    /// The caller holds the `flushing` lock. Returns false if the flush failed.
    fn flush(&self) -> bool {
        if self.durable.error().is_some() {
            return false;
        }
        let from = self.durable.position();
        let to = self.durable.appended();
        if from >= to {
            return true;
        }

        let started = self.config.clock.ticks_ns();
        let was_full = self.durable.lacks_room.load(Ordering::Relaxed);
        // A log that ends at the start of a file needs that file too.
        let segments = self.segments.overlapping(from, to + 1);
        for segment in &segments {
            // After a failed flush the kernel marks the pages as clean, so they must be written
            // again.
            let rewritten = if was_full { write_again(segment, from, to) } else { Ok(()) };
            match rewritten.and_then(|()| segment.sync()) {
                Ok(()) => {}
                Err(error) if is_full(&error) => {
                    if !self.durable.lacks_room.swap(true, Ordering::Relaxed) {
                        warn!(
                            path = %segment.path.display(), %error,
                            "cannot flush the log because the disk is full; retrying"
                        );
                    }
                    self.disk_monitor.mark_full();
                    return false;
                }
                Err(error) => {
                    error!(
                        path = %segment.path.display(), %error,
                        "cannot flush the log; the store accepts no more writes"
                    );
                    self.durable.lacks_room.store(false, Ordering::Relaxed);
                    self.durable.fail(error);
                    return false;
                }
            }
        }

        if was_full {
            self.durable.lacks_room.store(false, Ordering::Relaxed);
            info!("the disk has free space again; the log is flushed");
        }
        if (segments.len() > 1 || !self.abort.is_durable())
            && let Err(error) = self.abort.record(to)
        {
            debug!(%error, "cannot write the `abort` file");
        }

        self.durable.took(self.config.clock.ticks_ns().saturating_sub(started));
        // Readers come first, so that a sender that is told of success can read its message.
        self.confirm_flushed(to);
        self.durable.advance_to(to);
        true
    }

    /// Evicts old parts of the log from the page cache, so that their memory is reused for new
    /// messages. Otherwise a busy log spreads over all memory, and on a virtual machine the first
    /// access to a page costs several writes.
    fn evict_old_pages(&self, durable: u64) {
        if !self.eviction_is_due(durable) {
            return;
        }

        let from = self.durable.evicted_to.load(Ordering::Relaxed);
        let to = durable.saturating_sub(self.config.cached_bytes_max);
        for segment in self.segments.overlapping(from, to) {
            segment.evict(from, to);
        }
        self.durable.evicted_to.store(to, Ordering::Relaxed);
    }

    fn eviction_is_due(&self, durable: u64) -> bool {
        let from = self.durable.evicted_to.load(Ordering::Relaxed);
        durable.saturating_sub(self.config.cached_bytes_max) >= from + EVICTION_BYTES
    }
}

fn is_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Rewrites a range of the log from the page cache. Fails if one of its messages is no longer
/// intact there.
fn write_again(segment: &Segment, from: u64, to: u64) -> std::io::Result<()> {
    let mut position = from.max(segment.base);
    let end = to.min(segment.end());
    while position < end {
        let mut head = [0; BLANK_BYTES];
        segment.read(position, &mut head)?;
        let (size, magic) = head.split_at(4);
        let is_blank = magic == MAGIC_BLANK.to_be_bytes();
        let size = size.iter().fold(0, |size, &byte| size << 8 | u64::from(byte));
        let size = size.min(end - position);

        let bytes = if is_blank { BLANK_BYTES as u64 } else { size };
        let mut record = vec![0; usize::try_from(bytes).unwrap_or(usize::MAX)];
        segment.read(position, &mut record)?;
        let is_whole = is_blank
            || Record::decode(&record).is_ok_and(|(record, _)| record.check_body().is_ok());
        if !is_whole || size == 0 {
            let remark = format!("the unflushed data at position {position} is lost");
            return Err(std::io::Error::new(ErrorKind::InvalidData, remark));
        }

        segment.file.write_all_at(&record, position - segment.base)?;
        position += size;
    }
    Ok(())
}

/// Resolves when the log is durable up to a position, or with an error if it cannot become durable.
#[derive(Debug)]
pub struct WaitDurable {
    core: Arc<Core>,
    position: u64,
    id: Option<u64>,
}

impl WaitDurable {
    /// The current durable position of the log.
    pub fn durable_position(&self) -> u64 {
        self.core.durable.position()
    }

    pub fn position(&self) -> u64 {
        self.position
    }

    fn new(core: Arc<Core>, position: u64) -> WaitDurable {
        WaitDurable { core, position, id: None }
    }

    /// The result of the flush, if it is already known. Does not wait.
    pub fn outcome(&self) -> Option<Result<(), FlushError>> {
        self.core.durable.outcome(self.position)
    }
}

impl Future for WaitDurable {
    type Output = Result<(), FlushError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let WaitDurable { core, position, id } = &mut *self;
        core.durable.poll(*position, id, context)
    }
}

impl Drop for WaitDurable {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.core.durable.forget_waiter(self.position, id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::{AppendError, Batch, Clock, Config, Store};

    #[test]
    fn after_a_failed_sync_nothing_is_written_and_those_who_wait_are_told() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            segment_bytes: 1 << 16,
            maintenance: false,
            ..Config::new(dir.path(), Clock::new(|| 0, || 0))
        };
        let store = Store::open(config).unwrap();
        let mut waiting = std::pin::pin!(store.durable(1));
        let mut context = Context::from_waker(Waker::noop());
        assert!(waiting.as_mut().poll(&mut context).is_pending());
        store.core.durable.fail(std::io::Error::other("the disk is gone"));
        let outcome = waiting.as_mut().poll(&mut context);
        assert!(matches!(outcome, Poll::Ready(Err(FlushError::Disk(_)))), "{outcome:?}");
        let refused = store.append(&mut Batch::new(), 0);
        assert!(matches!(refused, Err(AppendError::Flush(_))), "{refused:?}");
        assert!(store.close().is_err(), "closing cannot promise anything either");
    }

    #[test]
    fn what_found_no_room_is_written_again_unless_it_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            segment_bytes: 1 << 16,
            maintenance: false,
            ..Config::new(dir.path(), Clock::new(|| 0, || 0))
        };
        let store = Store::open(config).unwrap();
        let queue = store.queue("t", 0).unwrap();
        let host = ([127, 0, 0, 1], 1).into();
        let message = crate::NewMessage::plain(host, 0, b"hello");
        let mut batch = Batch::new();
        store.push(&mut batch, queue, &message).unwrap();
        let end = store.append(&mut batch, 0).unwrap().end;
        let segment = store.core.segments.find(0).unwrap();
        write_again(&segment, 0, end).unwrap();
        segment.file.write_all_at(b"x", end - 8).unwrap();
        assert_eq!(write_again(&segment, 0, end).unwrap_err().kind(), ErrorKind::InvalidData);
    }
}
