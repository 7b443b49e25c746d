//! quamina with the rules and events of a folder: `quamina-figures FOLDER KIND…`. Rules it has no time or memory for are left out.

use std::path::Path;
use std::time::{Duration, Instant};

use quamina::Quamina;

const BUILD_MAX: Duration = Duration::from_secs(30);
const PASS_MAX: Duration = Duration::from_secs(2);
/// No further rule is added beyond this, so that a small machine survives.
const BYTES_MAX: usize = 4 << 30;

fn resident() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    statm.split(' ').nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0) * 4096
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = std::env::args().nth(1).ok_or("name a folder")?;
    let folder = Path::new(&folder);
    let events = std::fs::read_to_string(folder.join("events"))?;
    for kind in std::env::args().skip(2) {
        let rules = std::fs::read_to_string(folder.join(&kind))?;
        let before = resident();
        let begun = Instant::now();
        let mut matcher = Quamina::new();
        let mut count = 0;
        let mut refused = 0;
        for (number, rule) in rules.lines().enumerate() {
            if begun.elapsed() > BUILD_MAX || number % 16 == 1 && resident() > BYTES_MAX {
                break;
            }
            count += 1;
            refused += usize::from(matcher.add_pattern(number, rule).is_err());
        }
        let first = events.lines().next().ok_or("no events")?;
        matcher.matches_for_event(first.as_bytes())?;
        let built = begun.elapsed();
        let memory = resident().saturating_sub(before);
        let mut best = 0.0_f64;
        let mut matches = 0;
        for _ in 0..5 {
            let begun = Instant::now();
            let mut looked = 0;
            matches = 0;
            for event in events.lines().take_while(|_| begun.elapsed() < PASS_MAX) {
                matches += matcher.matches_for_event(event.as_bytes())?.len();
                looked += 1;
            }
            best = best.max(f64::from(looked) / begun.elapsed().as_secs_f64());
        }
        let begun = Instant::now();
        matcher.add_pattern(count, rules.lines().next().ok_or("no rules")?)?;
        matcher.matches_for_event(first.as_bytes())?;
        println!(
            "quamina 0.7.0, {count} rules, {kind}: {best:.0} events/s, {} B a rule, built in {built:.1?}, one more rule and \
             the next match {:.1?}; {matches} matches, {refused} rules refused",
            memory / count,
            begun.elapsed()
        );
    }
    Ok(())
}
