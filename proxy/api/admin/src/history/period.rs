//! The time axis of a query.

use api::Error;
use protocol::body::history::{POINTS_MAX, SAMPLE_MS, SUMMARY_MS};

const HOUR_MS: i64 = 3_600_000;
/// Limit (History): Days in the period of a query.
const DAYS_MAX: i64 = 366;
const DEFAULT_POINTS: u32 = 360;
/// The time that a master needs to write a sample.
const WRITE_MS: i64 = 1000;

/// Consecutive intervals of equal length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Axis {
    pub from_ms: i64,
    pub step_ms: i64,
    pub points: usize,
}

impl Axis {
    /// The axis ends with a complete sample, so that its last point is not too low.
    pub(crate) fn new(
        period: Option<&str>,
        [from, to]: [Option<i64>; 2],
        points: Option<u32>,
        now_ms: i64,
    ) -> api::Result<Self> {
        let points = points.unwrap_or(DEFAULT_POINTS);
        if !(1..=POINTS_MAX).contains(&(points as usize)) {
            return Err(Error::invalid_parameter(
                "points",
                format!("`points` must be between 1 and {POINTS_MAX}"),
            ));
        }
        for (name, time) in [("from", from), ("to", to)] {
            if time.is_some_and(|it| it < 0) {
                return Err(Error::invalid_parameter(
                    name,
                    format!("`{name}` must be a time in milliseconds since 1970"),
                ));
            }
        }
        let latest_ms = (now_ms - WRITE_MS) / SAMPLE_MS * SAMPLE_MS;
        let to_ms = (to.unwrap_or(now_ms).min(latest_ms) + SAMPLE_MS - 1) / SAMPLE_MS * SAMPLE_MS;
        let (name, length_ms) = match (period, from) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid_parameter("period", "give either `period` or `from`"));
            }
            (_, Some(from)) if from >= to.unwrap_or(now_ms) => {
                return Err(Error::invalid_parameter(
                    "from",
                    "`from` must be before `to`, which is now by default",
                ));
            }
            (_, Some(from)) => ("from", (to_ms - from).max(1)),
            (period, None) => ("period", period.map_or(Ok(HOUR_MS), length_ms)?),
        };
        if length_ms > DAYS_MAX * 24 * HOUR_MS {
            let message = format!(
                "the period is longer than {DAYS_MAX} days; change `{name}`, which is in milliseconds if it is a number"
            );
            return Err(Error::invalid_parameter(name, message));
        }
        // A period that is given by its start can be a few samples longer than the hour that was meant.
        let unit_ms = if length_ms > HOUR_MS + 6 * SAMPLE_MS { SUMMARY_MS } else { SAMPLE_MS };
        let ceil = |value: i64, divisor: i64| (value + divisor - 1) / divisor;
        let step_ms = ceil(length_ms, unit_ms * i64::from(points)) * unit_ms;
        let points = ceil(length_ms, step_ms).min(to_ms / step_ms);
        Ok(Self { from_ms: to_ms - points * step_ms, step_ms, points: points as usize })
    }

    /// The end of each interval.
    pub(crate) fn times(self) -> Vec<i64> {
        (1..=self.points as i64).map(|point| self.from_ms + point * self.step_ms).collect()
    }

    pub(crate) fn to_ms(self) -> i64 {
        self.from_ms + self.points as i64 * self.step_ms
    }
}

fn length_ms(period: &str) -> api::Result<i64> {
    let units = [('s', 1000), ('m', 60_000), ('h', HOUR_MS), ('d', 24 * HOUR_MS)];
    let length = |(unit, ms): (char, i64)| {
        Some(i64::from(period.strip_suffix(unit)?.parse::<u32>().ok()?) * ms)
    };
    units.into_iter().find_map(length).filter(|ms| *ms > 0).ok_or_else(|| {
        Error::invalid_parameter(
            "period",
            "`period` must be a positive number with the unit s, m, h or d, such as 15m",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_004_321;

    #[test]
    fn periods_over_an_hour_have_the_step_of_summaries() {
        for (period, points, expected) in [
            ("15m", None, (10, 90)),
            ("1h", None, (10, 360)),
            ("1h", Some(60), (60, 60)),
            ("1s", None, (10, 1)),
            ("6h", None, (300, 72)),
            ("3d", None, (900, 288)),
        ] {
            let axis = Axis::new(Some(period), [None; 2], points, NOW).unwrap();
            assert_eq!((axis.step_ms / 1000, axis.points), expected, "{period}");
            assert_eq!(axis.to_ms(), NOW - 4321);
        }
    }

    #[test]
    fn invalid_periods_are_refused() {
        for (period, times, points) in [
            (Some("1"), [None, None], None),
            (Some("0h"), [None, None], None),
            (Some("367d"), [None, None], None),
            (Some("1h"), [Some(NOW - 1), None], None),
            (None, [Some(NOW + 1), None], None),
            (None, [Some(0), Some(i64::MAX)], None),
            (None, [None, Some(i64::MIN)], None),
            (None, [None, None], Some(0)),
            (None, [None, None], Some(1001)),
        ] {
            assert!(Axis::new(period, times, points, NOW).is_err(), "{period:?} {times:?}");
        }
        assert_eq!(Axis::new(None, [None, Some(0)], None, NOW).unwrap().points, 0);
    }
}
