//! Counts the instructions that a process executes outside the kernel. Unlike CPU time, the count hardly depends on
//! other load on the machine.

use std::{fs, io};

use perf_event::events::{Event, Hardware};
use perf_event::{Builder, Counter};

/// One counter for each thread of a process. Each also counts the threads that its thread starts.
pub(super) struct Counters(Vec<Counter>);

impl Counters {
    /// Fails if the processor has no such counter, as in many virtual machines, or if the user may not use it.
    pub(super) fn start(pid: u32) -> io::Result<Self> {
        Self::of_event(pid, &Hardware::INSTRUCTIONS.into())
    }

    fn of_event(pid: u32, event: &Event) -> io::Result<Self> {
        let mut counters = Vec::new();
        for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
            let thread = entry?.file_name().to_string_lossy().parse().map_err(io::Error::other)?;
            let mut builder = Builder::new().kind(event.clone()).observe_pid(thread);
            builder.inherit(true).enabled(true);
            match builder.build() {
                Ok(counter) => counters.push(counter),
                // The thread has ended since the listing.
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self(counters))
    }

    /// The count since the start. If the kernel has shared a hardware counter with others, its part is extrapolated.
    pub(super) fn total(&mut self) -> io::Result<f64> {
        let scaled = |counter: &mut Counter| {
            let read = counter.read_count_and_time()?;
            Ok(read.count as f64 * read.time_enabled as f64 / read.time_running.max(1) as f64)
        };
        self.0.iter_mut().map(scaled).sum()
    }
}

#[cfg(test)]
mod tests {
    use perf_event::events::Software;
    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    /// The kernel's own counter of CPU time exists in virtual machines, too.
    #[test]
    #[ignore = "needs the permission to use perf_event_open"]
    fn the_count_includes_a_thread_that_starts_and_ends_later() {
        let event = Software::TASK_CLOCK.into();
        let mut counters = Counters::of_event(std::process::id(), &event).unwrap();
        let work = || while clock_gettime(ClockId::ThreadCPUTime).tv_nsec < 100_000_000 {};
        std::thread::spawn(work).join().unwrap();
        assert!(counters.total().unwrap() > 50e6);
    }
}
