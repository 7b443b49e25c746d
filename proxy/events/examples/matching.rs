//! Benchmarks the matcher on one core: events per second, memory per rule, time to add a rule.
//!
//! `cargo run --release -p events --example matching [RULES [FOLDER]]`
//!
//! With a folder, rules and events are written there, a JSON document a line, for other matchers.

#![expect(clippy::print_stdout, reason = "figures are for whoever runs it")]
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use events::event::Event;
use events::matcher::Matcher;
use events::pattern::{Dialect, Pattern};

const EVENTS: usize = 10_000;

type Rule = fn(&mut Random, usize) -> String;

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) % end
    }
}

/// A parcel of land with its outline, some 800 bytes. The fields that rules ask for stand before the outline,
/// or behind it.
fn parcel(random: &mut Random, behind: bool) -> Bytes {
    let street = random.below(2_000);
    let lot = random.below(1_000);
    let fields = format!(
        r#""properties":{{"block":"{:04}","from":"{}","to":"{}","street":"STREET {street}","kind":null,"side":"E","lot":"{lot:03}","area":{}.5}}"#,
        random.below(10_000),
        random.below(900),
        random.below(900),
        random.below(1_000_000),
    );
    let point = |random: &mut Random| {
        format!("[-122.{:012},37.{:012},0.0]", random.below(1 << 30), random.below(1 << 30))
    };
    let points: Vec<_> = (0..14).map(|_| point(random)).collect();
    let outline =
        format!(r#""geometry":{{"type":"Polygon","coordinates":[[{}]]}}"#, points.join(","));
    let (first, second) = if behind { (outline, fields) } else { (fields, outline) };
    format!(r#"{{"type":"Feature",{first},{second}}}"#).into()
}

fn exact(random: &mut Random, _: usize) -> String {
    let street = random.below(2_000);
    let lot = random.below(1_000);
    format!(r#"{{"data":{{"properties":{{"street":["STREET {street}"],"lot":["{lot:03}"]}}}}}}"#)
}

fn mixed(random: &mut Random, number: usize) -> String {
    let street = random.below(2_000);
    let lot = random.below(1_000);
    let fields = match number % 20 {
        0..14 => return exact(random, number),
        14 | 15 => format!(r#""street":[{{"prefix":"STREET {street}"}}],"lot":["{lot:03}"]"#),
        16 => format!(r#""street":[{{"suffix":"T {street}"}}],"lot":["{lot:03}"]"#),
        17 => format!(r#""street":[{{"wildcard":"S*T {street}*{lot}"}}]"#),
        18 => {
            let area = random.below(1_000_000);
            format!(r#""area":[{{"numeric":[">=",{area},"<",{}]}}]"#, area + 20)
        }
        _ => format!(
            r#""side":[{{"anything-but":"W"}}],"street":["STREET {street}"],"lot":["{lot:03}"]"#
        ),
    };
    format!(r#"{{"data":{{"properties":{{{fields}}}}}}}"#)
}

fn resident() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm.split(' ').nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0) * 4096
}

/// The patterns come back with the matcher: what they would free could be taken for memory that was not needed.
fn build(rules: usize, rule: Rule) -> (Matcher<u64>, Vec<Pattern>) {
    let mut random = Random(42);
    let patterns: Vec<_> = (0..rules)
        .map(|number| {
            Pattern::parse(&rule(&mut random, number), Dialect::Ferro).expect("a pattern")
        })
        .collect();
    let mut times = vec![Duration::ZERO; rules];
    let before = resident();
    let mut matcher = Matcher::new();
    for (number, pattern) in patterns.iter().enumerate() {
        let start = Instant::now();
        matcher.insert(number as u64, pattern);
        times[number] = start.elapsed();
    }
    let memory = resident().saturating_sub(before);
    times.sort_unstable();
    println!(
        "  memory: {} B a rule; adding one: median {:?}, 99.9 % {:?}, slowest {:?}",
        memory / rules,
        times[rules / 2],
        times[rules * 999 / 1000],
        times[rules - 1],
    );
    (matcher, patterns)
}

/// Events a second, the best of five passes.
fn rate(mut pass: impl FnMut() -> usize) -> (usize, usize) {
    let mut best = (0, 0);
    for _ in 0..5 {
        let start = Instant::now();
        let matches = pass();
        let rate = (EVENTS as f64 / start.elapsed().as_secs_f64()) as usize;
        best = best.max((rate, matches));
    }
    best
}

fn measure(matcher: &Matcher<u64>, behind: bool) {
    let mut random = Random(7);
    let mut events: Vec<_> = (0..EVENTS)
        .map(|_| {
            let mut event = Event::new("1", "/land", "parcel");
            event.data = Some(parcel(&mut random, behind).into());
            event
        })
        .collect();
    let bytes: usize = events.iter().filter_map(|event| Some(event.data.as_ref()?.len())).sum();
    let (fresh, matches) = rate(|| {
        events
            .iter_mut()
            .map(|event| {
                // Data that nobody has looked at yet.
                let data = event.data.take().map(|data| data.bytes().clone().into());
                event.data = data;
                matcher.matches(event).len()
            })
            .sum()
    });
    let (checked, _) = rate(|| events.iter().map(|event| matcher.matches(event).len()).sum());
    println!(
        "  fields {} the outline, {} B an event: {checked} events/s, {fresh} with the check that data is JSON; {matches} matches",
        if behind { "behind" } else { "before" },
        bytes / EVENTS,
    );
}

/// What is measured here, for others.
fn write(folder: &Path, rules: usize) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let kinds: [(&str, Rule); 2] = [("exact", exact), ("mixed", mixed)];
    for (name, rule) in kinds {
        let mut random = Random(42);
        let mut text = String::new();
        (0..rules).for_each(|number| text += &(rule(&mut random, number) + "\n"));
        std::fs::write(folder.join(name), text)?;
    }
    let mut random = Random(7);
    let mut text = String::new();
    for _ in 0..EVENTS {
        let data = String::from_utf8_lossy(&parcel(&mut random, false)).into_owned();
        text +=
            &format!("{{\"id\":\"1\",\"source\":\"/land\",\"type\":\"parcel\",\"data\":{data}}}\n");
    }
    std::fs::write(folder.join("events"), text)
}

fn main() -> std::io::Result<()> {
    let rules = std::env::args().nth(1).and_then(|rules| rules.parse().ok()).unwrap_or(100_000);
    if let Some(folder) = std::env::args().nth(2) {
        write(Path::new(&folder), rules)?;
    }
    let kinds: [(&str, Rule); 2] = [("two exact fields", exact), ("all kinds mixed", mixed)];
    let built = kinds.map(|(name, rule)| {
        println!("{rules} rules, {name}");
        (name, build(rules, rule))
    });
    for (name, (matcher, _)) in &built {
        println!("{rules} rules, {name}");
        measure(matcher, false);
        measure(matcher, true);
    }
    Ok(())
}
