//! Waits for any of many sockets, to the microsecond: a runtime's timers count milliseconds.

use std::io;
use std::net::TcpStream;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};

/// Sockets served per wake-up.
const EVENTS_MAX: usize = 256;
/// `epoll_wait` rounds up to milliseconds; times below this are waited for with `ppoll`, which does not.
const SHORT_MAX: Duration = Duration::from_millis(20);

pub(super) struct Poll {
    epoll: OwnedFd,
    events: Vec<epoll::Event>,
}

impl Poll {
    pub(super) fn new() -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        Ok(Self { epoll, events: Vec::with_capacity(EVENTS_MAX) })
    }

    /// Watches `stream` for bytes to read; `token` names it.
    pub(super) fn add(&self, stream: &TcpStream, token: usize) -> io::Result<()> {
        stream.set_nonblocking(true)?;
        let data = epoll::EventData::new_u64(token as u64);
        Ok(epoll::add(&self.epoll, stream, data, epoll::EventFlags::IN)?)
    }

    /// Also watches for room to write, or no longer.
    pub(super) fn want_write(&self, stream: &TcpStream, token: usize, on: bool) -> io::Result<()> {
        let data = epoll::EventData::new_u64(token as u64);
        let write = if on { epoll::EventFlags::OUT } else { epoll::EventFlags::empty() };
        Ok(epoll::modify(&self.epoll, stream, data, epoll::EventFlags::IN | write)?)
    }

    /// Fills `ready` with the tokens of sockets that can go on.
    pub(super) fn wait(&mut self, timeout: Duration, ready: &mut Vec<usize>) -> io::Result<()> {
        ready.clear();
        self.events.clear();
        let is_short = !timeout.is_zero() && timeout < SHORT_MAX;
        let mut timeout = Timespec {
            tv_sec: i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: timeout.subsec_nanos().into(),
        };
        if is_short {
            match poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], Some(&timeout)) {
                Ok(0) | Err(rustix::io::Errno::INTR) => return Ok(()),
                Ok(_) => timeout = Timespec::default(),
                Err(error) => return Err(error.into()),
            }
        }
        match epoll::wait(&self.epoll, spare_capacity(&mut self.events), Some(&timeout)) {
            Ok(_) => {}
            Err(rustix::io::Errno::INTR) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        ready.extend(self.events.iter().map(|event| event.data.u64() as usize));
        Ok(())
    }
}

/// Lets this thread (and those it starts) wake when asked, not up to 50 µs later.
pub(super) fn wake_punctually() -> io::Result<()> {
    Ok(rustix::thread::set_current_timer_slack(NonZeroU64::new(1))?)
}
