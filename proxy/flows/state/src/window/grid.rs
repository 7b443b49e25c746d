//! The boundaries of tumbling and sliding windows.
//!
//! Time is divided into panes, whose length divides both `size` and `every`. An event is added to one pane, and a window
//! is merged from its panes when it closes.

use std::ops::Range;

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::time;

const HOUR_MS: i64 = 3_600_000;
/// Short panes use the offset that their zone had on 2026-01-01. Other offsets of a zone differ from it by whole hours.
const REFERENCE_MS: i64 = 1_767_225_600_000;

#[derive(Debug, Clone)]
pub struct Grid {
    pane_ms: i64,
    /// The panes in a window.
    size: i64,
    /// The panes from the start of a window to the start of the next.
    every: i64,
    zone: Option<TimeZone>,
    fixed_offset_ms: i64,
}

impl Grid {
    /// `every_ms` must be from 1 to `size_ms`.
    pub fn new(size_ms: i64, every_ms: i64, zone: Option<TimeZone>) -> Self {
        assert!((1..=size_ms).contains(&every_ms), "windows must not have gaps between them");
        let (mut pane_ms, mut rest) = (size_ms, every_ms);
        while rest > 0 {
            (pane_ms, rest) = (rest, pane_ms % rest);
        }
        let fixed_offset_ms = zone.as_ref().map_or(0, |zone| offset_ms(zone, REFERENCE_MS));
        Self { pane_ms, size: size_ms / pane_ms, every: every_ms / pane_ms, zone, fixed_offset_ms }
    }

    pub(crate) fn zone(&self) -> Option<&TimeZone> {
        self.zone.as_ref()
    }

    pub(crate) fn pane_of(&self, time_ms: i64) -> i64 {
        let time_ms = time_ms.clamp(time::MIN_MS, time::MAX_MS);
        let Some(zone) = self.wall_clock() else {
            return (time_ms + self.fixed_offset_ms).div_euclid(self.pane_ms);
        };
        // Near a change of the offset, the wall clock can show a time of the neighboring pane.
        let mut pane = (time_ms + offset_ms(zone, time_ms)).div_euclid(self.pane_ms);
        while self.start_ms(pane) > time_ms {
            pane -= 1;
        }
        while self.start_ms(pane + 1) <= time_ms {
            pane += 1;
        }
        pane
    }

    pub(crate) fn start_ms(&self, pane: i64) -> i64 {
        let local_ms = pane.saturating_mul(self.pane_ms);
        let on_wall_clock = self.wall_clock().and_then(|zone| {
            let local = Offset::UTC.to_datetime(Timestamp::from_millisecond(local_ms).ok()?);
            Some(zone.to_timestamp(local).ok()?.as_millisecond())
        });
        on_wall_clock.unwrap_or_else(|| local_ms.saturating_sub(self.fixed_offset_ms))
    }

    /// The number of the earliest window that contains a pane.
    pub(crate) fn first_window(&self, pane: i64) -> i64 {
        (pane - self.size).div_euclid(self.every) + 1
    }

    pub(crate) fn panes(&self, window: i64) -> Range<i64> {
        window * self.every..window * self.every + self.size
    }

    pub(crate) fn end_ms(&self, window: i64) -> i64 {
        self.start_ms(self.panes(window).end)
    }

    /// The zone whose wall clock the panes follow. Panes of up to an hour keep their length when the offset changes.
    fn wall_clock(&self) -> Option<&TimeZone> {
        self.zone.as_ref().filter(|_| self.pane_ms > HOUR_MS)
    }
}

fn offset_ms(zone: &TimeZone, time_ms: i64) -> i64 {
    let time = Timestamp::from_millisecond(time_ms);
    time.map_or(0, |time| i64::from(zone.to_offset(time).seconds()) * 1000)
}
