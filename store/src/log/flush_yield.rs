//! Decides whether the flusher yields its core to the workers before it flushes again.
//!
//! Without yielding, the flusher thread preempts the workers after every flush, so each flush covers the appends of only
//! a few producers. If a core is idle, yielding costs nothing.

use std::ops::Range;

/// The flusher yields only with this many appends in flight. With fewer, the delay costs more than it saves.
const APPENDS_MIN: u64 = 24;
/// If appends arrived less often than this while the flusher yielded, its CPU core went to another program.
const APPEND_NS_MAX: u64 = 100_000;
/// After a yield that only benefited another program, the flusher does not yield for this many times as long.
const REST_FACTOR: u64 = 20;

#[derive(Debug, Default)]
pub(crate) struct FlushYield {
    /// The sequence numbers of the appends that the last flush covered.
    flushed: Range<u64>,
    rests_until_ns: u64,
}

/// The total number of appends at a point in time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Count {
    pub(crate) appends: u64,
    pub(crate) ticks_ns: u64,
}

impl FlushYield {
    /// Called before each flush. Calls `yield_core` if yielding is likely to increase throughput.
    pub(crate) fn before_flush(&mut self, count: impl Fn() -> Count, yield_core: impl FnOnce()) {
        let mut now = count();
        // Count the waiting appends and those of the last flush, whose producers will send again.
        if now.appends - self.flushed.start >= APPENDS_MIN && now.ticks_ns >= self.rests_until_ns {
            yield_core();
            let before = std::mem::replace(&mut now, count());
            let took_ns = now.ticks_ns.saturating_sub(before.ticks_ns);
            if took_ns > (now.appends - before.appends + 1) * APPEND_NS_MAX {
                self.rests_until_ns = now.ticks_ns + took_ns * REST_FACTOR;
            }
        }
        self.flushed = self.flushed.end..now.appends;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Simulates 1,000 flushes of 200 µs with `appends` appends each, and counts the yields. Each yield takes `took_ns` and
    /// lets `gained` more appends arrive.
    fn times(appends: u64, (took_ns, gained): (u64, u64)) -> usize {
        let mut flush_yield = FlushYield::default();
        let mut times = 0;
        let count = Cell::new(Count { appends: 0, ticks_ns: 0 });
        let pass = |ns, more| {
            count.update(|it| Count { appends: it.appends + more, ticks_ns: it.ticks_ns + ns });
        };
        for _ in 0..1000 {
            pass(200_000, appends);
            let yield_core = || {
                pass(took_ns, gained);
                times += 1;
            };
            flush_yield.before_flush(|| count.get(), yield_core);
        }
        times
    }

    #[test]
    fn the_flusher_gives_way_to_many_producers_but_not_to_few_or_to_other_programs() {
        assert_eq!(times(30, (500_000, 40)), 1000);
        assert_eq!(times(30, (1000, 0)), 1000, "a core is free");
        assert_eq!(times(8, (500_000, 40)), 0);
        assert_eq!(times(30, (3_000_000, 4)), 4);
    }
}
