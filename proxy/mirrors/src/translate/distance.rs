//! Measures how far an offset at the target is from the group's position at the source, in either direction.

use super::pages::{Interrupt, PAGE, Reader, Side};
use super::{Progress, Scans, Stop, Translator};

/// A search goes back until it finds this many passed messages in a row. One is not enough, because two sites store the
/// messages of different origins in different orders.
const PASSED_IN_A_ROW: i64 = 8 * PAGE;

impl<R: Reader> Translator<R> {
    /// Moves the target offset `from` back before the messages that the group has not passed at the source. Returns `from`
    /// if the target is not ahead, and `None` if `reads_max` reads for one step did not suffice; the call can then be
    /// repeated with the same `scans`.
    pub async fn retreat(
        &mut self,
        from: i64,
        progress: Progress,
        scans: &mut Scans,
        reads_max: usize,
    ) -> Result<Option<i64>, R::Error> {
        // The source cannot deliver the messages that it has replaced, so they all count as passed.
        let progress = Progress { generation_start: -1, ..progress };
        let mut distance = 1_i64;
        loop {
            let start = from.saturating_sub(distance).max(0);
            let (to, stop) = self.advance(start, progress, scans, reads_max).await?;
            if to >= from || to - start >= PASSED_IN_A_ROW {
                return Ok(Some(to.min(from)));
            }
            if stop == Stop::Limit || start == 0 {
                return Ok((stop != Stop::Limit).then_some(to));
            }
            distance = distance.saturating_mul(4).max(2 * PASSED_IN_A_ROW);
        }
    }

    /// Returns the source offset of the first copy at or after a target offset. If `reads_max` reads do not suffice, it
    /// returns 0, which is a lower bound.
    pub async fn next_copy(
        &mut self,
        mut offset: i64,
        reads_max: usize,
    ) -> Result<Option<i64>, R::Error> {
        self.pages.allow(reads_max);
        loop {
            match self.pages.at(Side::Target, offset, PAGE).await {
                Ok(Ok(message)) => match message.hop {
                    Some(hop) => return Ok(Some(hop.offset)),
                    None => offset = message.offset + 1,
                },
                Ok(Err(_)) => return Ok(None),
                Err(Interrupt::Limit) => return Ok(Some(0)),
                Err(Interrupt::Failed(error)) => return Err(error),
            }
        }
    }
}
