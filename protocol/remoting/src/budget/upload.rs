//! Ends the upload of a request that stalls while other requests wait for its memory.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Sleep;

use super::share::Reservation;

/// Limit (Memory): Time in which an upload must advance by 64 KiB while other requests wait for
/// memory. Its connection or its HTTP/2 stream is then closed.
const PERIOD: Duration = Duration::from_secs(3);
const PROGRESS_BYTES_MIN: usize = 64 << 10;

#[derive(Debug, thiserror::Error)]
#[error(
    "less than {PROGRESS_BYTES_MIN} bytes of the request arrived in {PERIOD:?} while other \
     requests waited for the server's memory; send it again"
)]
pub struct Stalled;

/// The reservation of a request that has not arrived completely.
#[derive(Debug)]
pub struct Upload {
    reservation: Reservation,
    /// The end of the current period, and the bytes that had arrived at its start.
    period: Option<(Pin<Box<Sleep>>, usize)>,
}

impl Upload {
    pub fn new(reservation: Reservation) -> Self {
        Self { reservation, period: None }
    }

    /// Call this whenever a read finds no data. `arrived` is the number of bytes so far.
    pub fn poll_stalled(&mut self, cx: &mut Context<'_>, arrived: usize) -> Poll<Stalled> {
        let Some(share) = self.reservation.share() else { return Poll::Pending };
        loop {
            let begin = || (Box::pin(tokio::time::sleep(PERIOD)), arrived);
            let (end, before) = self.period.get_or_insert_with(begin);
            ready!(end.as_mut().poll(cx));

            if arrived < *before + PROGRESS_BYTES_MIN && share.has_waiters() {
                share.count_stalled();
                return Poll::Ready(Stalled);
            }
            self.period = None;
        }
    }

    /// The reservation, for the time in which the request is served.
    pub fn finish(self) -> Reservation {
        self.reservation
    }
}
