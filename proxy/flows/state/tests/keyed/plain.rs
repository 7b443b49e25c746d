//! A plain evaluator: sorts the whole input of a key and computes every result from its events.

use std::collections::{BTreeMap, BTreeSet};

use flow_state::{Session, Stamp, Within};

#[derive(Debug, Clone)]
pub(crate) struct Input {
    pub(crate) key: u8,
    pub(crate) stamp: Stamp,
    /// The value in hundredths. It may be absent, or null.
    pub(crate) value: Option<Option<i64>>,
    pub(crate) closes: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Aligned { size_ms: i64, every_ms: i64, emit_ms: Option<i64> },
    Session { limits: Session, until: bool, emit_ms: Option<i64> },
    Dedupe { ttl_ms: i64 },
    Debounce { delay_ms: i64 },
    Join(Option<Within>),
}

impl Input {
    pub(crate) fn id(&self) -> String {
        format!("{}-{}", self.stamp.queue, self.stamp.offset)
    }

    /// The side of the event in a join.
    pub(crate) fn is_left(&self) -> bool {
        self.value.flatten().is_some_and(|value| value % 2 == 0)
    }

    pub(crate) fn json(&self) -> Option<String> {
        self.value.map(|value| value.map_or_else(|| "null".to_owned(), decimal))
    }
}

/// The data of all results and a line for each dead letter, sorted.
pub(crate) fn evaluate(kind: Kind, inputs: &[Input]) -> Vec<String> {
    let mut results = Vec::new();
    let mut by_key = BTreeMap::<u8, Vec<&Input>>::new();
    for input in inputs {
        let Stamp { time_ms, watermark_ms, .. } = input.stamp;
        let is_late = match kind {
            Kind::Aligned { size_ms, every_ms, .. } => {
                starts(time_ms, size_ms, every_ms).any(|start| start + size_ms <= watermark_ms)
            }
            Kind::Join(None) => false,
            _ => time_ms < watermark_ms,
        };
        results.extend(is_late.then(|| format!("late {}", input.id())));
        if !is_late || matches!(kind, Kind::Aligned { .. }) {
            by_key.entry(input.key).or_default().push(input);
        }
    }
    for events in by_key.values_mut() {
        events.sort_by_key(|input| (input.stamp.time_ms, input.stamp.queue, input.stamp.offset));
        results.extend(match kind {
            Kind::Aligned { size_ms, every_ms, emit_ms } => {
                aligned(events, size_ms, every_ms, emit_ms)
            }
            Kind::Session { limits, until, emit_ms } => sessions(events, limits, until, emit_ms),
            Kind::Dedupe { ttl_ms } => dedupe(events, ttl_ms),
            Kind::Debounce { delay_ms } => debounce(events, delay_ms),
            Kind::Join(Some(within)) => join_streams(events, within),
            Kind::Join(None) => join_table(events),
        });
    }
    results.sort();
    results
}

fn starts(time_ms: i64, size_ms: i64, every_ms: i64) -> impl Iterator<Item = i64> {
    (time_ms - size_ms + 1..=time_ms).filter(move |start| start % every_ms == 0)
}

/// The time of the first early result that contains the event.
fn tick(input: &Input, emit_ms: i64) -> i64 {
    (input.stamp.time_ms.max(input.stamp.watermark_ms).div_euclid(emit_ms) + 1) * emit_ms
}

/// The ticks of a window's events up to `last_ms`, each with the events that it contains.
fn early<'a>(
    events: &[&'a Input],
    emit_ms: Option<i64>,
    last_ms: i64,
) -> Vec<(i64, Vec<&'a Input>)> {
    let Some(emit_ms) = emit_ms else { return Vec::new() };
    let ticks: BTreeSet<i64> = events.iter().map(|input| tick(input, emit_ms)).collect();
    let known = |at| events.iter().copied().filter(|input| tick(input, emit_ms) <= at).collect();
    ticks.range(..=last_ms).map(|at| (*at, known(*at))).collect()
}

fn aligned(events: &[&Input], size_ms: i64, every_ms: i64, emit_ms: Option<i64>) -> Vec<String> {
    let mut windows = BTreeMap::<i64, Vec<&Input>>::new();
    for input in events {
        let starts = starts(input.stamp.time_ms, size_ms, every_ms);
        for start in starts.filter(|start| start + size_ms > input.stamp.watermark_ms) {
            windows.entry(start).or_default().push(input);
        }
    }
    let mut results = Vec::new();
    for (start, inside) in windows {
        let end = start + size_ms;
        results.push(result(&inside, start, end, Some("size"), emit_ms));
        for (_, known) in early(&inside, emit_ms, end - 1) {
            results.push(result(&known, start, end, None, emit_ms));
        }
    }
    results
}

fn sessions(
    mut rest: &[&Input],
    limits: Session,
    until: bool,
    emit_ms: Option<i64>,
) -> Vec<String> {
    let mut results = Vec::new();
    while let Some(first) = rest.first() {
        let start = first.stamp.time_ms;
        let mut count = 0;
        let closing = loop {
            let last = rest[count];
            let next = rest.get(count + 1);
            count += 1;
            let by_gap = limits.gap_ms.map(|gap_ms| (last.stamp.time_ms + gap_ms, "gap"));
            let by_size = limits.size_ms.map(|size_ms| (start + size_ms, "size"));
            let deadline = by_gap.into_iter().chain(by_size).min();
            if until && last.closes {
                break Some((last.stamp.time_ms, "until"));
            } else if limits.count == Some(count as u64) {
                break Some((last.stamp.time_ms, "count"));
            } else if next.is_none_or(|next| deadline.is_some_and(|it| next.stamp.time_ms >= it.0))
            {
                break deadline;
            }
        };
        let inside = &rest[..count];
        rest = &rest[count..];
        let last_early_ms = match closing {
            Some((end, "gap" | "size")) => end - 1,
            Some((end, _)) => end,
            None => i64::MAX,
        };
        for (_, known) in early(inside, emit_ms, last_early_ms) {
            results.push(result(
                &known,
                start,
                known[known.len() - 1].stamp.time_ms,
                None,
                emit_ms,
            ));
        }
        results.extend(closing.map(|(end, by)| result(inside, start, end, Some(by), emit_ms)));
    }
    results
}

fn dedupe(events: &[&Input], ttl_ms: i64) -> Vec<String> {
    let mut passed: Vec<&Input> = Vec::new();
    for input in events {
        if passed.last().is_none_or(|last| input.stamp.time_ms >= last.stamp.time_ms + ttl_ms) {
            passed.push(input);
        }
    }
    passed.iter().map(|input| format!("{:?}", input.id())).collect()
}

fn join_streams(events: &[&Input], within: Within) -> Vec<String> {
    let mut results = Vec::new();
    for left in events.iter().filter(|it| it.is_left()) {
        let times = left.stamp.time_ms - within.before_ms..=left.stamp.time_ms + within.after_ms;
        let partners =
            events.iter().filter(|it| !it.is_left() && times.contains(&it.stamp.time_ms));
        let mut partners: Vec<String> = partners.map(|it| format!("{:?}", it.id())).collect();
        partners.extend(partners.is_empty().then(|| "none".to_owned()));
        results.extend(partners.iter().map(|partner| format!("{:?} {partner}", left.id())));
    }
    results
}

/// A late event takes effect at the watermark that it has found. A row that `closes` is a deletion.
fn join_table(events: &[&Input]) -> Vec<String> {
    let effective = |input: &Input| {
        let Stamp { time_ms, watermark_ms, queue, offset } = input.stamp;
        let is_punctual_row = !input.is_left() && time_ms >= watermark_ms;
        (time_ms.max(watermark_ms), !is_punctual_row, time_ms, queue, offset)
    };
    let join = |left: &&Input| {
        let row = events.iter().rfind(|it| !it.is_left() && effective(it) <= effective(left));
        match row {
            Some(row) if row.stamp.time_ms > left.stamp.time_ms => format!("late {}", left.id()),
            Some(row) if !row.closes => format!("{:?} {:?}", left.id(), row.id()),
            _ => format!("{:?} none", left.id()),
        }
    };
    events.iter().filter(|it| it.is_left()).map(join).collect()
}

fn debounce(events: &[&Input], delay_ms: i64) -> Vec<String> {
    let bursts = events.chunk_by(|a, b| b.stamp.time_ms < a.stamp.time_ms + delay_ms);
    let describe = |burst: &[&Input]| {
        let list: Vec<String> = burst.iter().map(|input| format!("{:?}", input.id())).collect();
        let key = burst[0].key;
        let at = burst[burst.len() - 1].stamp.time_ms + delay_ms;
        format!(r#"{{"key":{key},"at":{at},"list":[{}]}}"#, list.join(","))
    };
    bursts.map(describe).collect()
}

fn result(
    events: &[&Input],
    start: i64,
    end: i64,
    by: Option<&str>,
    emit_ms: Option<i64>,
) -> String {
    let time = |ms| jiff::Timestamp::from_millisecond(ms).unwrap();
    let or_null = |json: Option<String>| json.unwrap_or_else(|| "null".to_owned());
    let present: Vec<String> = events.iter().filter_map(|input| input.json()).collect();
    let numbers: Vec<i64> = events.iter().filter_map(|input| input.value.flatten()).collect();
    let distinct: BTreeSet<i64> = numbers.iter().copied().collect();
    let sum: i64 = numbers.iter().sum();
    let mut members = vec![
        ("key", events[0].key.to_string()),
        ("start", format!("\"{}\"", time(start))),
        ("end", format!("\"{}\"", time(end))),
        ("closedBy", or_null(by.map(|by| format!("{by:?}")))),
    ];
    members.extend(emit_ms.map(|_| ("final", by.is_some().to_string())));
    members.extend([
        ("count", events.len().to_string()),
        ("sum", if numbers.is_empty() { "0".to_owned() } else { decimal(sum) }),
        ("avg", or_null((!numbers.is_empty()).then(|| average(sum, numbers.len())))),
        ("min", or_null(distinct.first().copied().map(decimal))),
        ("max", or_null(distinct.last().copied().map(decimal))),
        ("first", or_null(present.first().cloned())),
        ("last", or_null(present.last().cloned())),
        ("collect", format!("[{}]", present.join(","))),
        (
            "distinct",
            format!("[{}]", Vec::from_iter(distinct.iter().copied().map(decimal)).join(",")),
        ),
        ("countdistinct", distinct.len().to_string()),
    ]);
    let members: Vec<_> = members.iter().map(|(name, json)| format!("{name:?}:{json}")).collect();
    format!("{{{}}}", members.join(","))
}

fn decimal(hundredths: i64) -> String {
    let sign = if hundredths < 0 { "-" } else { "" };
    format!("{sign}{}.{:02}", hundredths.abs() / 100, hundredths.abs() % 100)
}

fn average(hundredths: i64, count: usize) -> String {
    let unit = 10_i128.pow(18);
    let count = count as i128;
    let rounded = (i128::from(hundredths.abs()) * unit / 100 * 2 + count) / (2 * count);
    let sign = if hundredths < 0 { "-" } else { "" };
    let text = format!("{sign}{}.{:018}", rounded / unit, rounded % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
