//! Scheduled rules: when a schedule is due, and what a proxy has to do for it.
//!
//! A time is claimed first, in a record that only one proxy can write, and then its deliveries are written down. So each
//! time fires once, whoever looks, and a proxy that takes over knows what the one before it may have left undone.

mod cron;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use protocol::deliveries::delivery_id;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::pattern::Dialect;
use crate::rule::{ACCOUNT, REGION, Rule, rule_arn};

use cron::Cron;

/// Later than this, a time has been missed.
const LATE_MS: i64 = 60_000;
const MINUTE_MS: i64 = 60_000;
/// Times that are told in advance.
pub const TIMES_MAX: usize = 100;

/// The handling of firing times that were missed while no proxy was running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "MissedFirings")]
pub enum Missed {
    /// The most recent one fires late.
    #[default]
    Once,
    Skip,
}

/// When a rule fires.
#[derive(Debug, Clone)]
pub struct Schedule {
    times: Times,
    zone: TimeZone,
    missed: Missed,
    /// Only later times count, and a rate begins here.
    since_ms: i64,
}

#[derive(Debug, Clone)]
enum Times {
    Rate { every_ms: i64 },
    Cron(Cron),
    At { at_ms: i64 },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    #[error(
        "invalid schedule `{0}`; expected a form such as `rate(5 minutes)`, `cron(0 12 * * ? *)` or `at(2026-01-31T08:00:00)`"
    )]
    Form(String),
    #[error(
        "invalid schedule `rate({0})`; expected a number and a unit, such as `1 minute`, `5 minutes`, `1 hour`, \
         `2 hours`, `1 day` or `7 days`"
    )]
    Rate(String),
    #[error("invalid schedule `at({0})`; expected a time such as `2026-01-31T08:00:00`")]
    At(String),
    #[error(
        "a cron expression must have six fields (minutes, hours, day of the month, month, day of the week, year), not {0}"
    )]
    Fields(usize),
    #[error(
        "in a cron expression, either the day of the month or the day of the week must be `?`, but not both"
    )]
    Days,
    #[error("in the {name} field, `{text}` {what}")]
    Field { name: &'static str, text: String, what: String },
    #[error("unknown time zone `{0}`; use an IANA name such as `Europe/Berlin`")]
    Zone(String),
}

/// The last time of a schedule that a proxy has claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// Which life of the schedule this belongs to: one that was changed begins anew.
    pub since_ms: i64,
    pub at_ms: i64,
    /// Its deliveries are written down.
    pub done: bool,
}

/// What a proxy has to do for a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// Write this claim in the place of the one there is.
    Claim(Claim),
    /// Write down the deliveries of this claim, unless whoever claimed it has; then mark it as done.
    Finish(Claim),
    /// Nothing before this time; never if there is none.
    Wait(Option<i64>),
}

impl Schedule {
    pub fn parse(text: &str, zone: Option<&str>) -> Result<Self, ScheduleError> {
        let zone = zone.filter(|name| !name.is_empty()).map_or(Ok(TimeZone::UTC), |name| {
            TimeZone::get(name).map_err(|_| ScheduleError::Zone(name.to_owned()))
        })?;
        let inside = |form: &str| text.trim().strip_prefix(form)?.strip_suffix(')');
        let times = if let Some(rate) = inside("rate(") {
            Times::Rate {
                every_ms: every_ms(rate).ok_or_else(|| ScheduleError::Rate(rate.to_owned()))?,
            }
        } else if let Some(cron) = inside("cron(") {
            Times::Cron(Cron::parse(cron)?)
        } else if let Some(at) = inside("at(") {
            let local = at.trim().parse::<DateTime>().ok();
            let at_ms = local.and_then(|local| zone.to_timestamp(local).ok());
            let at_ms = at_ms.ok_or_else(|| ScheduleError::At(at.to_owned()))?.as_millisecond();
            Times::At { at_ms }
        } else {
            return Err(ScheduleError::Form(text.to_owned()));
        };
        Ok(Self { times, zone, missed: Missed::default(), since_ms: 0 })
    }

    /// The schedule of a rule that holds since then.
    #[must_use]
    pub fn since(self, since_ms: i64, missed: Missed) -> Self {
        Self { since_ms, missed, ..self }
    }

    /// The first time after this one.
    pub fn next(&self, after_ms: i64) -> Option<i64> {
        let after_ms = after_ms.max(self.since_ms);
        match &self.times {
            Times::Rate { every_ms } => {
                Some(after_ms + every_ms - (after_ms - self.since_ms) % every_ms)
            }
            Times::Cron(cron) => Some(cron.next(&self.zone, after_ms.div_euclid(1000))? * 1000),
            Times::At { at_ms } => Some(*at_ms).filter(|at_ms| *at_ms > after_ms),
        }
    }

    /// The last time after one and until another.
    fn last(&self, after_ms: i64, until_ms: i64) -> Option<i64> {
        let until = |at_ms: &i64| *at_ms <= until_ms;
        let mut look_back_ms = MINUTE_MS;
        // Most schedules have a time in the last minutes or none for long.
        loop {
            let from_ms = after_ms.max(until_ms.saturating_sub(look_back_ms));
            if let Some(mut last) = self.next(from_ms).filter(until) {
                while let Some(next) = self.next(last).filter(until) {
                    last = next;
                }
                return Some(last);
            }
            if from_ms == after_ms {
                return None;
            }
            look_back_ms = look_back_ms.saturating_mul(4);
        }
    }

    /// What is to be done now, after what was claimed last.
    pub fn turn(&self, claimed: Option<Claim>, now_ms: i64) -> Turn {
        let since_ms = self.since_ms;
        let claimed = claimed.filter(|claim| claim.since_ms == since_ms);
        if let Some(claim) = claimed.filter(|claim| !claim.done) {
            return Turn::Finish(claim);
        }
        // A clock that was ahead has claimed what comes now: nothing fires twice.
        let mut after_ms = claimed.map_or(since_ms, |claim| claim.at_ms);
        if self.missed == Missed::Skip {
            after_ms = after_ms.max(now_ms - LATE_MS);
        }
        match self.last(after_ms, now_ms) {
            Some(at_ms) => Turn::Claim(Claim { since_ms, at_ms, done: false }),
            None => Turn::Wait(self.next(after_ms)),
        }
    }

    /// A time as the clock of the schedule's zone shows it.
    pub fn text(&self, at_ms: i64) -> String {
        let at = Timestamp::from_millisecond(at_ms).unwrap_or_default();
        at.display_with_offset(self.zone.to_offset(at)).to_string()
    }
}

/// Amazon's rates: one has a unit without an `s`.
fn every_ms(rate: &str) -> Option<i64> {
    let (count, unit) = rate.trim().split_once(' ')?;
    let count = count.parse::<i64>().ok().filter(|count| (1..=1_000_000).contains(count))?;
    let unit = unit.trim();
    let unit = if count == 1 { unit } else { unit.strip_suffix('s')? };
    let minutes = match unit {
        "minute" => 1,
        "hour" => 60,
        "day" => 24 * 60,
        _ => return None,
    };
    Some(count * minutes * MINUTE_MS)
}

/// What the targets of a rule get when it fires: Amazon's event for Amazon's rules. It is the same whoever makes it.
pub fn event(rule: &Rule, at_ms: i64) -> Event {
    let id = delivery_id(&rule.bus, "schedule", at_ms, &rule.name, "");
    let mut event = match rule.dialect {
        Dialect::Ferro => {
            Event::new(id, format!("/buses/{}/rules/{}", rule.bus, rule.name), "schedule")
        }
        Dialect::Aws => {
            let resources = serde_json::json!([rule_arn(&rule.bus, &rule.name)]).to_string();
            let extensions =
                [("account", ACCOUNT), ("region", REGION), ("resources", resources.as_str())];
            let extensions = extensions.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let id = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-");
            let event = Event::new(id, "aws.events", "Scheduled Event");
            Event { extensions: extensions.into(), ..event }
        }
    };
    event.time = Some(Timestamp::from_millisecond(at_ms).unwrap_or_default().to_string());
    event.datacontenttype = Some("application/json".to_owned());
    event.data = Some("{}".into());
    event
}

/// Whether an event is one that the schedule of a rule has made.
pub fn is_of(rule: &Rule, made: &Event) -> bool {
    let at = made.time.as_deref().and_then(|time| time.parse::<Timestamp>().ok());
    at.is_some_and(|at| event(rule, at.as_millisecond()).id == made.id)
}

#[cfg(test)]
mod tests;
