use serde_json::json;

use super::*;

fn ms(time: &str) -> i64 {
    time.parse::<Timestamp>().unwrap().as_millisecond()
}

fn schedule(text: &str, zone: &str) -> Schedule {
    Schedule::parse(text, Some(zone)).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The next times after one, in UTC and without the seconds.
fn next(text: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
    let schedule = schedule(text, zone);
    let times = std::iter::successors(schedule.next(ms(after)), |at_ms| schedule.next(*at_ms));
    let times = times.take(count).map(|at_ms| Timestamp::from_millisecond(at_ms).unwrap());
    times.map(|at| at.to_string()[..16].to_owned()).collect()
}

#[test]
fn schedules_come_when_amazon_says() {
    // The first of February 2026 is a Sunday.
    for (text, expected) in [
        ("cron(0 10 * * ? *)", ["2026-01-31T10:00", "2026-02-01T10:00"]),
        ("cron(0 18 ? * MON-FRI *)", ["2026-02-02T18:00", "2026-02-03T18:00"]),
        ("cron(0 8 1 * ? *)", ["2026-02-01T08:00", "2026-03-01T08:00"]),
        ("cron(0/15 * * * ? *)", ["2026-01-31T09:45", "2026-01-31T10:00"]),
        ("cron(5,50 8-9 ? * * *)", ["2026-01-31T09:50", "2026-02-01T08:05"]),
        ("cron(0 9 ? * 2#1 *)", ["2026-02-02T09:00", "2026-03-02T09:00"]),
        ("cron(0 0 L * ? *)", ["2026-02-28T00:00", "2026-03-31T00:00"]),
        ("cron(0 0 L-1 * ? *)", ["2026-02-27T00:00", "2026-03-30T00:00"]),
        ("cron(0 0 1W * ? *)", ["2026-02-02T00:00", "2026-03-02T00:00"]),
        ("cron(0 0 15w 2,8 ? *)", ["2026-02-16T00:00", "2026-08-14T00:00"]),
        ("cron(0 0 LW * ? *)", ["2026-02-27T00:00", "2026-03-31T00:00"]),
        ("cron(0 0 ? * 6L *)", ["2026-02-27T00:00", "2026-03-27T00:00"]),
        ("cron(0 0 ? * sat-sun *)", ["2026-02-01T00:00", "2026-02-07T00:00"]),
        ("cron(0 0 29 FEB ? *)", ["2028-02-29T00:00", "2032-02-29T00:00"]),
        // A range may go past midnight.
        ("cron(0 22-1/3 * * ? 2027/100)", ["2027-01-01T01:00", "2027-01-01T22:00"]),
        ("rate(1 minute)", ["2026-01-31T09:42", "2026-01-31T09:43"]),
        ("rate(2 hours)", ["2026-01-31T10:00", "2026-01-31T12:00"]),
    ] {
        assert_eq!(next(text, "UTC", "2026-01-31T09:41:00Z", 2), expected, "{text}");
    }
    for text in ["cron(0 0 30 2 ? *)", "cron(0 0 1 1 ? 2020-2025)", "at(2026-01-31T09:41:00)"] {
        assert_eq!(next(text, "UTC", "2026-01-31T09:41:00Z", 1), [""; 0], "{text}");
    }
}

#[test]
fn a_clock_that_is_changed_skips_nothing_and_repeats_only_what_is_meant_for_every_hour() {
    for (text, after, expected) in [
        // Two o'clock comes at three.
        (
            "cron(30 2 * * ? *)",
            "2026-03-28T12:00:00Z",
            &["2026-03-29T01:00", "2026-03-30T00:30"][..],
        ),
        ("cron(30 2 * * ? *)", "2026-10-24T12:00:00Z", &["2026-10-25T00:30", "2026-10-26T01:30"]),
        ("cron(30 2 * * ? *)", "2026-10-25T01:10:00Z", &["2026-10-26T01:30"]),
        ("cron(0 * * * ? *)", "2026-03-28T23:30:00Z", &["2026-03-29T00:00", "2026-03-29T01:00"]),
        (
            "cron(0 * * * ? *)",
            "2026-10-24T23:30:00Z",
            &["2026-10-25T00:00", "2026-10-25T01:00", "2026-10-25T02:00"],
        ),
        ("at(2026-07-01T12:00:00)", "2026-01-01T00:00:00Z", &["2026-07-01T10:00"]),
    ] {
        assert_eq!(next(text, "Europe/Berlin", after, expected.len()), expected, "{text} {after}");
    }
    let berlin = schedule("rate(1 day)", "Europe/Berlin");
    assert_eq!(berlin.text(ms("2026-07-01T10:00:00Z")), "2026-07-01T12:00:00+02:00");
}

#[test]
fn what_is_wrong_with_a_schedule_is_said() {
    for (text, said) in [
        ("every day", "invalid schedule `every day`; expected a form"),
        ("rate(1 minutes)", "`rate(1 minutes)`; expected a number and a unit"),
        ("rate(5 minute)", "`rate(5 minute)`"),
        ("rate(0 days)", "`rate(0 days)`"),
        (
            "cron(0 12 * * ?)",
            "must have six fields (minutes, hours, day of the month, month, day of the week, year), not 5",
        ),
        ("cron(0 12 * * * *)", "the day of the month or the day of the week must be `?`"),
        ("cron(60 12 * * ? *)", "in the minutes field, `60` is not between 0 and 59"),
        ("cron(0/0 12 * * ? *)", "in the minutes field, `0/0` needs a positive step"),
        ("cron(0 12 ? * 3#1,6#3 *)", "in the day of the week field, `3#1,6#3` uses `#`"),
        ("cron(0 12 ? * MOON *)", "week field, `MOON` is not between 1 and 7"),
        ("cron(0 12 * * ? 2030-2020)", "in the year field, `2030-2020` ends before it begins"),
        ("at(noon)", "`at(noon)`; expected a time"),
    ] {
        let error = Schedule::parse(text, None).unwrap_err().to_string();
        assert!(error.contains(said), "{text}: {error}");
    }
    let error = Schedule::parse("rate(1 day)", Some("Mars/Base")).unwrap_err().to_string();
    assert!(error.contains("unknown time zone `Mars/Base`"), "{error}");
}

#[test]
fn what_was_missed_fires_once_or_not_at_all() {
    let since_ms = ms("2026-01-31T00:00:00Z");
    let schedule = schedule("cron(0 * * * ? *)", "UTC").since(since_ms, Missed::Once);
    let done = |at| Some(Claim { since_ms, at_ms: ms(at), done: true });
    let last = done("2026-01-31T01:00:00Z");
    let now_ms = ms("2026-01-31T05:20:00Z");
    let claim = |at| Turn::Claim(Claim { since_ms, at_ms: ms(at), done: false });
    assert_eq!(schedule.turn(last, now_ms), claim("2026-01-31T05:00:00Z"));
    let skips = schedule.clone().since(since_ms, Missed::Skip);
    assert_eq!(skips.turn(last, now_ms), Turn::Wait(Some(ms("2026-01-31T06:00:00Z"))));
    assert_eq!(
        skips.turn(last, ms("2026-01-31T06:00:20Z")),
        claim("2026-01-31T06:00:00Z"),
        "a little late is not missed"
    );
    // A schedule that was changed knows nothing of what it fired before.
    let anew = schedule.since(now_ms, Missed::Once);
    assert_eq!(anew.turn(last, now_ms), Turn::Wait(Some(ms("2026-01-31T06:00:00Z"))));
}

/// Proxies that die at any step, one after the other, with clocks that jump.
#[test]
fn each_time_fires_once_whoever_dies_and_whatever_the_clock_shows() {
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    let mut below = |limit: u64| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random % limit
    };
    for missed in [Missed::Once, Missed::Skip] {
        let schedule = schedule("rate(1 minute)", "UTC").since(0, missed);
        let mut record = None;
        let mut written = Vec::new();
        let mut claimed = 0;
        let mut now_ms = 0;
        for _ in 0..20_000 {
            now_ms += i64::try_from(below(90_000)).unwrap();
            // Sometimes nobody is there for long, sometimes a clock is wrong.
            now_ms += if below(50) == 0 { 3_600_000 } else { 0 };
            let clock_ms = now_ms - if below(20) == 0 { 600_000 } else { 0 };
            let mut own = None;
            while below(6) > 0 {
                match schedule.turn(record, clock_ms) {
                    Turn::Claim(claim) => {
                        claimed += 1;
                        (record, own) = (Some(claim), Some(claim));
                    }
                    Turn::Finish(claim) => {
                        if own == Some(claim) || written.last() != Some(&claim.at_ms) {
                            written.push(claim.at_ms);
                        }
                        if below(6) == 0 {
                            break;
                        }
                        record = Some(Claim { done: true, ..claim });
                    }
                    Turn::Wait(next) => {
                        assert!(next.is_some_and(|next| next > clock_ms));
                        break;
                    }
                }
            }
        }
        assert!(written.windows(2).all(|two| two[0] < two[1]), "nothing comes twice");
        assert!(written.len() > 5_000 && written.len() + 1 >= claimed, "nothing claimed is lost");
    }
}

#[test]
fn a_rule_knows_its_own_events() {
    let rule = |more: serde_json::Value| -> Rule {
        let mut rule = json!({"name": "noon", "schedule": "cron(0 12 * * ? *)"});
        rule.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        serde_json::from_value(rule).unwrap()
    };
    let at_ms = ms("2026-01-31T12:00:00Z");
    let ours = rule(json!({}));
    let amazons = rule(json!({"dialect": "aws"}));
    let event = event(&ours, at_ms);
    assert_eq!(event.check(), Ok(()));
    assert_eq!(
        (event.kind.as_str(), event.source.as_str()),
        ("schedule", "/buses/default/rules/noon")
    );
    assert!(is_of(&ours, &event) && !is_of(&rule(json!({"bus": "other"})), &event));
    let event = super::event(&amazons, at_ms);
    let whole = crate::transform::Transform::original(Dialect::Aws).apply(&event).unwrap().text;
    let whole: serde_json::Value = serde_json::from_str(&whole).unwrap();
    let expected = json!({"version": "0", "id": event.id, "detail-type": "Scheduled Event",
        "source": "aws.events", "account": ACCOUNT, "time": "2026-01-31T12:00:00Z", "region": REGION,
        "resources": ["arn:aws:events:ferromq:000000000000:rule/noon"], "detail": {}});
    assert_eq!(whole, expected);
}
