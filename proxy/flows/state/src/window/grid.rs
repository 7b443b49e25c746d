//! The boundaries of tumbling and sliding windows.
//!
//! Time is divided into panes, whose length divides both `size` and `every`. An event is added to one pane, and a window
//! is merged from its panes when it closes.

use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};

use crate::time;

const HOUR_MS: i64 = 3_600_000;
/// The average length of a month.
const MONTH_MS: i64 = 2_629_746_000;
/// Short panes are numbered by the offset that their zone had on 2026-01-01.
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
    /// Whether each pane is a month of the calendar.
    has_months: bool,
    /// The distance of all boundaries from midnight on 1 January 1970.
    shift_ms: i64,
}

impl Grid {
    /// `every_ms` must be from 1 to `size_ms`.
    pub fn new(size_ms: i64, every_ms: i64, zone: Option<TimeZone>) -> Self {
        assert!((1..=size_ms).contains(&every_ms), "windows must not have gaps between them");
        let mut pane_ms = size_ms;
        let mut rest = every_ms;
        while rest > 0 {
            (pane_ms, rest) = (rest, pane_ms % rest);
        }
        let fixed_offset_ms = zone.as_ref().map_or(0, |zone| offset_ms(zone, REFERENCE_MS));
        let size = size_ms / pane_ms;
        let every = every_ms / pane_ms;
        Self { pane_ms, size, every, zone, fixed_offset_ms, has_months: false, shift_ms: 0 }
    }

    /// Like [`Self::new`], with numbers of months.
    pub fn of_months(size: i64, every: i64, zone: Option<TimeZone>) -> Self {
        Self { pane_ms: MONTH_MS, size, every, has_months: true, ..Self::new(size, every, zone) }
    }

    /// Moves all boundaries to a later time of the wall clock.
    pub fn shifted(self, shift_ms: i64) -> Self {
        Self { shift_ms, ..self }
    }

    pub(crate) fn zone(&self) -> Option<&TimeZone> {
        self.zone.as_ref()
    }

    pub(crate) fn pane_of(&self, time_ms: i64) -> i64 {
        let time_ms = time_ms.clamp(time::MIN_MS, time::MAX_MS);
        let mut pane = (time_ms + self.fixed_offset_ms - self.shift_ms).div_euclid(self.pane_ms);
        if self.zone.is_none() && !self.has_months {
            return pane;
        }
        // Months differ in length, and the offset of a zone changes, so the time can be in a neighboring pane.
        while self.start_ms(pane) > time_ms {
            pane -= 1;
        }
        while self.start_ms(pane + 1) <= time_ms {
            pane += 1;
        }
        pane
    }

    pub(crate) fn start_ms(&self, pane: i64) -> i64 {
        let month_ms = self.has_months.then(|| first_of_month_ms(pane)).flatten();
        let local_ms = month_ms.unwrap_or_else(|| pane.saturating_mul(self.pane_ms));
        let local_ms = local_ms.saturating_add(self.shift_ms);
        let on_wall_clock = self.wall_clock().and_then(|zone| {
            let local = Offset::UTC.to_datetime(Timestamp::from_millisecond(local_ms).ok()?);
            Some(zone.to_timestamp(local).ok()?.as_millisecond())
        });
        on_wall_clock.unwrap_or_else(|| {
            let start_ms = local_ms.saturating_sub(self.fixed_offset_ms);
            // Some clocks change by a part of an hour, and hours must still begin at the full hour.
            let change_ms = |zone| self.fixed_offset_ms - offset_ms(zone, start_ms);
            let part_ms = self.zone.as_ref().map_or(0, change_ms).rem_euclid(HOUR_MS);
            start_ms.saturating_add(part_ms % self.pane_ms)
        })
    }

    /// The number of the earliest window that contains a pane.
    pub(crate) fn first_window(&self, pane: i64) -> i64 {
        (pane - self.size).div_euclid(self.every) + 1
    }

    pub(crate) fn last_window(&self, pane: i64) -> i64 {
        pane.div_euclid(self.every)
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

/// The start of a month in UTC. Months are counted from January 1970.
fn first_of_month_ms(month: i64) -> Option<i64> {
    let year = i16::try_from(1970 + month.div_euclid(12)).ok()?;
    let date = Date::new(year, month.rem_euclid(12) as i8 + 1, 1).ok()?;
    Some(Offset::UTC.to_timestamp(date.at(0, 0, 0, 0)).ok()?.as_millisecond())
}

fn offset_ms(zone: &TimeZone, time_ms: i64) -> i64 {
    let time = Timestamp::from_millisecond(time_ms);
    time.map_or(0, |time| i64::from(zone.to_offset(time).seconds()) * 1000)
}
