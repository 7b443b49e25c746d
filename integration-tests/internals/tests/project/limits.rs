//! Writes the tables of `docs/reference/limits/` from the constants of the code.
//!
//! A constant is listed if a paragraph of its comment has this form:
//!
//! ```text
//! /// Limit (Flows): Steps in one flow. A longer definition is refused.
//! const STEPS_MAX: usize = 64;
//! ```
//!
//! The word in parentheses names a table, which one page places with `<!-- limits: Flows -->`.
//! The first sentence names the limited thing, and any others are remarks.
//! The value is shown as a time or a size if its type is `Duration` or its name has a unit.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use crate::inventory::targets;
use crate::manual;

const TABLE_HEAD: &str = "| item | limit | remarks |\n| --- | --- | --- |\n";

#[test]
fn the_manual_lists_the_limits_of_the_code() {
    let files: BTreeSet<PathBuf> =
        targets().iter().flat_map(|target| target.contents().files).collect();
    let mut tables = BTreeMap::<String, String>::new();
    for file in files.iter().filter(|file| !file.ends_with("project/limits.rs")) {
        let source = fs::read_to_string(file).unwrap();
        let limits = limits(&source).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        for Limit { table, item, value, remarks } in limits {
            let rows = tables.entry(table).or_insert_with(|| TABLE_HEAD.to_owned());
            writeln!(rows, "| {item} | {value} | {remarks} |").unwrap();
        }
    }

    for page in manual::pages("docs/reference/limits") {
        let text = fs::read_to_string(&page).unwrap();
        for line in text.lines() {
            let name = line.strip_prefix("<!-- limits: ").and_then(|it| it.strip_suffix(" -->"));
            let Some(name) = name else { continue };
            let rows = tables.remove(name).unwrap_or_else(|| panic!("no limit is in `{name}`"));
            manual::check_generated(&page, &format!("limits: {name}"), &rows);
        }
    }
    assert!(tables.is_empty(), "no page has the tables {:?}", tables.keys());
}

#[derive(Debug, PartialEq)]
struct Limit {
    table: String,
    item: String,
    value: String,
    remarks: String,
}

fn limits(source: &str) -> Result<Vec<Limit>, String> {
    let mut limits = Vec::new();
    for rest in source.split("/// Limit (").skip(1) {
        let (table, rest) = rest.split_once("): ").ok_or("`): ` must follow the table's name")?;

        let mut lines = rest.lines().map(str::trim);
        let first = lines.next();
        let paragraph = first.into_iter().chain(lines.map_while(|line| line.strip_prefix("/// ")));
        let text = Vec::from_iter(paragraph).join(" ").replace('|', "\\|");
        let sentences = text.split_once(". ");
        let (item, remarks) = sentences.unwrap_or_else(|| (text.trim_end_matches('.'), ""));

        let mut code = rest.lines().skip(1).map(str::trim);
        let declaration = code.find(|line| !line.starts_with("//") && !line.starts_with("#["));
        let name = declaration.and_then(|line| line.split_once("const ")?.1.split(':').next());
        let name = name.ok_or_else(|| format!("no constant follows `{item}`"))?;
        let value = definition(rest, name).and_then(|expression| evaluate(expression, source));
        let value = value.ok_or_else(|| format!("cannot compute {name}"))?;

        let is_duration = declaration.is_some_and(|line| line.contains("Duration ="));
        limits.push(Limit {
            table: table.to_owned(),
            item: item.to_owned(),
            value: if is_duration { time(value) } else { with_unit(name, value) },
            remarks: remarks.to_owned(),
        });
    }
    Ok(limits)
}

/// The expression that defines a constant.
fn definition<'s>(source: &'s str, name: &str) -> Option<&'s str> {
    let (_, rest) = source.split_once(&format!("const {name}:"))?;
    Some(rest.split_once('=')?.1.split_once(';')?.0)
}

/// Computes an expression of numbers and other constants of the file. A time is in milliseconds.
fn evaluate(expression: &str, source: &str) -> Option<i128> {
    type Operation = fn(i128, i128) -> i128;
    // The operator that binds least comes first.
    const OPERATORS: [(&str, Operation); 5] = [
        (" << ", |left, right| left << right),
        (" + ", |left, right| left + right),
        (" - ", |left, right| left - right),
        (" / ", |left, right| left / right),
        (" * ", |left, right| left * right),
    ];
    const TIMES: [(&str, i128); 4] =
        [("millis", 1), ("secs", 1000), ("mins", 60_000), ("hours", 3_600_000)];

    let expression = expression.trim().trim_start_matches("std::time::");
    for (operator, apply) in OPERATORS {
        let is_outside_parentheses = |at: &usize| {
            expression[..*at].matches('(').count() == expression[..*at].matches(')').count()
        };
        let mut positions = expression.rmatch_indices(operator).map(|(at, _)| at);
        if let Some(at) = positions.find(is_outside_parentheses) {
            let left = evaluate(&expression[..at], source)?;
            let right = evaluate(&expression[at + operator.len()..], source)?;
            return Some(apply(left, right));
        }
    }

    if let Some((function, inner)) = expression.strip_suffix(')').and_then(|it| it.split_once('('))
    {
        let unit = function.strip_prefix("Duration::from_");
        let time = TIMES.iter().find(|(name, _)| Some(*name) == unit);
        let factor = if function.is_empty() { 1 } else { time?.1 };
        return Some(factor * evaluate(inner, source)?);
    }
    match expression.split(" as ").next()? {
        "i16::MAX" => Some(i16::MAX.into()),
        "u16::MAX" => Some(u16::MAX.into()),
        "i32::MAX" => Some(i32::MAX.into()),
        "u32::MAX" => Some(u32::MAX.into()),
        word => {
            let number = word.replace('_', "").parse().ok();
            number.or_else(|| evaluate(definition(source, word)?, source))
        }
    }
}

fn with_unit(name: &str, value: i128) -> String {
    let has_word = |words: &[&str]| name.split('_').any(|word| words.contains(&word));
    if has_word(&["BYTES"]) {
        in_largest_unit(value, &[(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")], "bytes")
    } else if has_word(&["MS", "MILLIS"]) {
        time(value)
    } else if has_word(&["S", "SECS", "SECONDS"]) {
        time(value * 1000)
    } else {
        grouped(value)
    }
}

fn time(millis: i128) -> String {
    const UNITS: [(i128, &str); 4] =
        [(86_400_000, "days"), (3_600_000, "h"), (60_000, "min"), (1000, "s")];
    let shown = in_largest_unit(millis, &UNITS, "ms");
    if shown == "1 days" { "1 day".to_owned() } else { shown }
}

fn in_largest_unit(value: i128, units: &[(i128, &str)], smallest: &str) -> String {
    let unit = units.iter().find(|(size, _)| value >= *size && value % size == 0);
    let (size, name) = unit.copied().unwrap_or((1, smallest));
    format!("{} {name}", grouped(value / size))
}

/// A number with commas between its thousands.
fn grouped(value: i128) -> String {
    match value {
        ..1000 => value.to_string(),
        _ => format!("{},{:03}", grouped(value / 1000), value % 1000),
    }
}

#[test]
fn a_value_is_computed_and_shown_in_its_unit() {
    let cases = [
        ("STEPS_MAX: usize = 1_000_064", "1,000,064"),
        ("BODY_BYTES_MAX: usize = 4 << 20", "4 MiB"),
        ("BODY_BYTES_MAX: usize = (1 << 15) - 1", "32,767 bytes"),
        ("BODY_BYTES_MAX: usize = 2 * OTHER + 1024", "3 KiB"),
        ("COUNT_MAX: usize = 10 - 2 - 3", "5"),
        ("COUNT_MAX: usize = u16::MAX as usize", "65,535"),
        ("IDLE: Duration = Duration::from_secs(2 * 60)", "2 min"),
        ("IDLE: Duration = Duration::from_millis(1500)", "1,500 ms"),
        ("AGE_MS_MAX: i64 = 24 * 3_600_000", "1 day"),
    ];
    for (declaration, value) in cases {
        let source = format!(
            "const OTHER: usize = 1024;\n/// Limit (Flows): Steps in\n/// one flow. More are \
             refused.\n///\n/// For maintainers.\npub const {declaration};"
        );
        let expected = Limit {
            table: "Flows".to_owned(),
            item: "Steps in one flow".to_owned(),
            value: value.to_owned(),
            remarks: "More are refused.".to_owned(),
        };
        assert_eq!(limits(&source), Ok(vec![expected]));
    }

    let unknown = "/// Limit (Flows): Steps.\nconst STEPS_MAX: usize = other::STEPS_MAX;";
    assert_eq!(limits(unknown), Err("cannot compute STEPS_MAX".to_owned()));
}
