//! Cron expressions with Amazon's six fields: minutes, hours, day of the month, month, day of the week, year.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};

use super::ScheduleError;

const DAY_S: i64 = 86_400;
const FIRST_YEAR: i16 = 1970;

/// When the local clock shows one of these minutes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cron {
    minutes: Set,
    hours: Set,
    /// Any of them will do.
    days: Vec<Day>,
    months: Set,
    /// Counted from 1970.
    years: Set,
}

/// A way to choose days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Day {
    OfMonth(Set),
    /// So many days before the last of the month.
    BeforeLast(i8),
    /// The one from Monday to Friday in the same month that is next to this day.
    WeekdayNear(i8),
    LastWeekday,
    /// Sunday is 1.
    OfWeek(Set),
    /// The second Tuesday: `3#2`.
    Nth {
        weekday: u8,
        nth: i8,
    },
    /// The last Friday: `6L`.
    LastOf(u8),
}

/// Numbers up to 255.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Set([u64; 4]);

impl Set {
    fn insert(&mut self, number: u8) {
        self.0[usize::from(number / 64)] |= 1 << (number % 64);
    }

    fn has(&self, number: u8) -> bool {
        self.0[usize::from(number / 64)] & 1 << (number % 64) != 0
    }

    /// The smallest one that is not less than this.
    fn at_least(&self, number: u8) -> Option<u8> {
        (number..=u8::MAX).find(|number| self.has(*number))
    }
}

/// What a field may hold.
struct Field {
    name: &'static str,
    first: u16,
    last: u16,
    /// What the first values may be called instead.
    names: &'static [&'static str],
}

const MINUTES: Field = Field { name: "minutes", first: 0, last: 59, names: &[] };
const HOURS: Field = Field { name: "hours", first: 0, last: 23, names: &[] };
const DAY_OF_MONTH: Field = Field { name: "day of the month", first: 1, last: 31, names: &[] };
const MONTH: Field = Field {
    name: "month",
    first: 1,
    last: 12,
    names: &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"],
};
const DAY_OF_WEEK: Field = Field {
    name: "day of the week",
    first: 1,
    last: 7,
    names: &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"],
};
const YEAR: Field = Field { name: "year", first: 1970, last: 2199, names: &[] };

impl Field {
    fn wrong(&self, text: &str, what: impl Into<String>) -> ScheduleError {
        ScheduleError::Field { name: self.name, text: text.to_owned(), what: what.into() }
    }

    fn is_year(&self) -> bool {
        self.last > u16::from(u8::MAX)
    }

    fn value(&self, text: &str) -> Result<u16, ScheduleError> {
        let named = self.names.iter().position(|name| name.eq_ignore_ascii_case(text));
        let value = match named {
            Some(at) => u16::try_from(at).ok().map(|at| at + self.first),
            None => text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit())),
        };
        let first = self.first;
        let last = self.last;
        value
            .filter(|value| (first..=last).contains(value))
            .ok_or_else(|| self.wrong(text, format!("is not between {first} and {last}")))
    }

    /// Reads `*`, `5`, `1,3`, `1-5`, `0/15`, and all of them together. Ranges may go past the end: `FRI-MON`.
    fn set(&self, text: &str) -> Result<Set, ScheduleError> {
        let mut set = Set::default();
        for part in text.split(',') {
            let (range, step) =
                match part.split_once('/') {
                    Some((range, step)) => {
                        let step = step.parse::<u16>().ok().filter(|step| *step > 0);
                        (
                            range,
                            Some(step.ok_or_else(|| {
                                self.wrong(part, "needs a positive step after `/`")
                            })?),
                        )
                    }
                    None => (part, None),
                };
            let (from, to) = match range.split_once('-') {
                _ if range == "*" || range.is_empty() && step.is_some() => (self.first, self.last),
                Some((from, to)) => (self.value(from)?, self.value(to)?),
                None => {
                    let from = self.value(range)?;
                    (from, if step.is_some() { self.last } else { from })
                }
            };
            if from > to && self.is_year() {
                return Err(self.wrong(range, "ends before it begins"));
            }
            let count = self.last - self.first + 1;
            let length = (to + count - from) % count;
            for way in (0..=length).step_by(usize::from(step.unwrap_or(1))) {
                let value = self.first + (from - self.first + way) % count;
                let value = if self.is_year() { value - self.first } else { value };
                set.insert(u8::try_from(value).unwrap_or(u8::MAX));
            }
        }
        Ok(set)
    }
}

fn days_of_month(text: &str) -> Result<Vec<Day>, ScheduleError> {
    let field = &DAY_OF_MONTH;
    let day = |text: &str| field.value(text).map(|day| i8::try_from(day).unwrap_or(i8::MAX));
    let one = |part: &str| match part.to_ascii_uppercase().as_str() {
        "L" => Ok(Day::BeforeLast(0)),
        "LW" => Ok(Day::LastWeekday),
        part => match (part.strip_prefix("L-"), part.strip_suffix('W')) {
            (Some(before), _) => day(before).map(Day::BeforeLast),
            (_, Some(near)) => day(near).map(Day::WeekdayNear),
            _ => field.set(part).map(Day::OfMonth),
        },
    };
    text.split(',').map(one).collect()
}

fn days_of_week(text: &str) -> Result<Vec<Day>, ScheduleError> {
    let field = &DAY_OF_WEEK;
    let day = |text: &str| field.value(text).map(|day| u8::try_from(day).unwrap_or(u8::MAX));
    let one = |part: &str| {
        let upper = part.to_ascii_uppercase();
        if let Some((weekday, nth)) = upper.split_once('#') {
            if text.contains(',') {
                return Err(field.wrong(
                    text,
                    "uses `#`, which cannot be part of a list of comma-separated values",
                ));
            }
            let nth = nth.parse().ok().filter(|nth| (1..=5).contains(nth));
            let nth =
                nth.ok_or_else(|| field.wrong(part, "needs a number from 1 to 5 after `#`"))?;
            return Ok(Day::Nth { weekday: day(weekday)?, nth });
        }
        match upper.strip_suffix('L') {
            // The last day of the week.
            Some("") => field.set("SAT").map(Day::OfWeek),
            Some(weekday) => day(weekday).map(Day::LastOf),
            None => field.set(&upper).map(Day::OfWeek),
        }
    };
    text.split(',').map(one).collect()
}

impl Day {
    fn is(self, date: Date) -> bool {
        let day = date.day();
        let last = date.days_in_month();
        let weekday = date.weekday().to_sunday_one_offset().cast_unsigned();
        match self {
            Self::OfMonth(days) => days.has(day.cast_unsigned()),
            Self::BeforeLast(before) => day + before == last,
            Self::WeekdayNear(wanted) => wanted <= last && day == near(date, wanted),
            Self::LastWeekday => day == near(date, last),
            Self::OfWeek(days) => days.has(weekday),
            Self::Nth { weekday: wanted, nth } => weekday == wanted && (day - 1) / 7 + 1 == nth,
            Self::LastOf(wanted) => weekday == wanted && day + 7 > last,
        }
    }
}

/// The day from Monday to Friday next to a day of the month, without leaving the month.
fn near(date: Date, day: i8) -> i8 {
    let last = date.days_in_month();
    let first = date.first_of_month().weekday().to_sunday_one_offset();
    match (first - 1 + day - 1) % 7 {
        // A Sunday.
        0 if day == last => day - 2,
        0 => day + 1,
        // A Saturday.
        6 if day == 1 => day + 2,
        6 => day - 1,
        _ => day,
    }
}

impl Cron {
    pub(super) fn parse(text: &str) -> Result<Self, ScheduleError> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, day_of_month, month, day_of_week, year] = fields[..] else {
            return Err(ScheduleError::Fields(fields.len()));
        };
        let days = match (day_of_month, day_of_week) {
            ("?", "?") => return Err(ScheduleError::Days),
            (days, "?") => days_of_month(days)?,
            ("?", days) => days_of_week(days)?,
            _ => return Err(ScheduleError::Days),
        };
        Ok(Self {
            minutes: MINUTES.set(minutes)?,
            hours: HOURS.set(hours)?,
            days,
            months: MONTH.set(month)?,
            years: YEAR.set(year)?,
        })
    }

    /// The first second after this one at which the clock of a zone comes to such a minute. A minute that the clock
    /// passes over counts when it does so. One that it shows twice counts once, unless the hour is `*`.
    pub(super) fn next(&self, zone: &TimeZone, after_s: i64) -> Option<i64> {
        let second = |at_s: i64| Timestamp::from_second(at_s).ok();
        let offset = |at_s: i64| second(at_s).map(|at| i64::from(zone.to_offset(at).seconds()));
        let mut from_s = after_s.div_euclid(60) * 60 + 60;
        loop {
            let here = offset(from_s)?;
            let changes = zone.following(second(from_s)?).next();
            let until_s = changes.map_or(i64::MAX, |change| change.timestamp().as_second());
            if let Some(change) = zone.preceding(second(from_s + 1)?).next() {
                let change_s = change.timestamp().as_second();
                let before = offset(change_s - 1)?;
                let is_passed_over = |local_s| local_s < change_s + here;
                if from_s == change_s && self.local(change_s + before).is_some_and(is_passed_over) {
                    return Some(change_s);
                }
                if before > here && (0..24).any(|hour| !self.hours.has(hour)) {
                    from_s = from_s.max(change_s + before - here);
                }
            }
            let next_s = self.local(from_s + here)? - here;
            if next_s < until_s {
                return Some(next_s);
            }
            // Nothing between is meant, whatever the clock does there.
            from_s = until_s.max(next_s - 2 * DAY_S);
        }
    }

    /// The first such minute from this one on, both in seconds since 1970 as the local clock counts them.
    fn local(&self, from_s: i64) -> Option<i64> {
        let from = Offset::UTC.to_datetime(Timestamp::from_second(from_s).ok()?);
        let mut date = from.date();
        let mut hour = from.hour().cast_unsigned();
        let mut minute = from.minute().cast_unsigned();
        loop {
            let year = u8::try_from(date.year() - FIRST_YEAR).ok()?;
            let wanted = self.years.at_least(year)?;
            let month = date.month().cast_unsigned();
            if wanted > year {
                date = Date::new(FIRST_YEAR + i16::from(wanted), 1, 1).ok()?;
            } else if !self.months.has(month) {
                date = date.last_of_month().tomorrow().ok()?;
            } else {
                if self.days.iter().any(|day| day.is(date))
                    && let Some((hour, minute)) = self.time(hour, minute)
                {
                    let midnight = Offset::UTC.to_timestamp(date.at(0, 0, 0, 0)).ok()?.as_second();
                    return Some(midnight + i64::from(hour) * 3600 + i64::from(minute) * 60);
                }
                date = date.tomorrow().ok()?;
            }
            (hour, minute) = (0, 0);
        }
    }

    /// The first time of a day from this one on.
    fn time(&self, hour: u8, minute: u8) -> Option<(u8, u8)> {
        if self.hours.has(hour)
            && let Some(minute) = self.minutes.at_least(minute)
        {
            return Some((hour, minute));
        }
        Some((self.hours.at_least(hour + 1)?, self.minutes.at_least(0)?))
    }
}
