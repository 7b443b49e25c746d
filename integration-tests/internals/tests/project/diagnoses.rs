//! Writes the tables of `docs/reference/diagnoses.md`.
//!
//! The codes come from their enums, the sentences from the console's English texts, and the
//! severities of hazards from `Hazard::summary`. The files `diagnoses.tsv` and `hazards.tsv` beside
//! the enums have the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;

use integration_tests::cluster::workspace;

use crate::inventory::targets;
use crate::manual;

const PAGE: &str = "docs/reference/diagnoses.md";
const DIAGNOSES: &str = "client/admin/src/diagnoses.tsv";
const HAZARDS: &str = "client/admin/src/hazards.tsv";

const TABLE_HEAD: &str = "| code | sentence | evidence | action |\n| --- | --- | --- | --- |\n";
const SEVERITIES: [&str; 5] = ["Warning", "Incomplete", "Confirmation", "Repair", "Refusal"];

/// An enum of codes, its file, the console's file of texts, and the start of its sentences there.
const ENUMS: [[&str; 4]; 6] = [
    ["GroupState", "figures/rows.rs", "groups", "  states: {"],
    ["CauseCode", "figures/details.rs", "groups", "const causes"],
    ["State", "trace.rs", "messages", " consumedBy: "],
    ["BrokerCondition", "doctor.rs", "overview", "  conditions: {"],
    ["BrokerGroupState", "replicas.rs", "brokers", "  states: {"],
    ["FindingCode", "doctor/finding.rs", "findings", "const sentences"],
];

#[test]
fn the_manual_lists_every_diagnosis() {
    let diagnoses = read(DIAGNOSES);
    for [name, file, texts, start] in ENUMS {
        let texts = read(&format!("proxy/console/src/texts/{texts}.en.ts"));
        let texts = &texts[texts.find(start).unwrap()..];

        let mut tables = BTreeMap::<&str, String>::new();
        let mut listed = BTreeSet::new();
        for [table, code, evidence, action, _tests] in rows(&diagnoses) {
            if table.split(':').next() == Some(name) {
                let sentences = sentences(texts, code).join("<br>");
                let lines = tables.entry(table).or_insert_with(|| TABLE_HEAD.to_owned());
                writeln!(lines, "| `{code}` | {sentences} | {evidence} | {action} |").unwrap();
                listed.insert(code.to_owned());
            }
        }
        assert_eq!(listed, codes(name, file), "{DIAGNOSES} differs from {name}");

        for (table, lines) in tables {
            manual::check_generated(&workspace().join(PAGE), table, &lines);
        }
    }
}

#[test]
fn the_manual_lists_every_hazard() {
    let mut severities = severities();
    let mut lines = "| kind | severity | the change would |\n| --- | --- | --- |\n".to_owned();
    for [kind, effect] in rows(&read(HAZARDS)) {
        let severity = severities.remove(kind).unwrap_or_else(|| panic!("{kind} is no hazard"));
        writeln!(lines, "| `{kind}` | `{severity}` | {effect} |").unwrap();
    }

    assert!(severities.is_empty(), "{HAZARDS} lacks {:?}", severities.keys());
    manual::check_generated(&workspace().join(PAGE), "Hazard", &lines);
}

#[test]
fn every_diagnosis_names_tests_that_exist() {
    let mut functions = BTreeSet::new();
    for file in targets().iter().flat_map(|target| target.contents().files) {
        let source = fs::read_to_string(file).unwrap();
        let names = source.split("fn ").filter_map(|rest| Some(rest.split_once('(')?.0));
        functions.extend(names.map(str::to_owned));
    }

    for [_, code, _, _, tests] in rows(&read(DIAGNOSES)) {
        for test in tests.split(' ') {
            assert!(functions.contains(test), "{code}: there is no test `{test}`");
        }
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(workspace().join(path)).unwrap()
}

fn rows<const COLUMNS: usize>(table: &str) -> impl Iterator<Item = [&str; COLUMNS]> {
    table.lines().filter(|line| !line.starts_with('#')).map(|line| {
        let columns = Vec::from_iter(line.split('\t'));
        columns.try_into().unwrap_or_else(|_| panic!("not {COLUMNS} columns: {line}"))
    })
}

/// The variants of an enum, as JSON has them. `Other` marks a check that has passed.
fn codes(name: &str, file: &str) -> BTreeSet<String> {
    let source = read(&format!("client/admin/src/{file}"));
    let (_, rest) = source.split_once(&format!("enum {name} {{")).unwrap();
    let lines = rest.lines().take_while(|line| *line != "}").map(str::trim);

    let variants = lines.filter(|line| line.starts_with(char::is_uppercase) && *line != "Other,");
    variants.map(|line| line[..1].to_lowercase() + line[1..].trim_end_matches(',')).collect()
}

/// The severity of each kind of hazard, from the rows `("kind", Severity, …` of `Hazard::summary`.
fn severities() -> BTreeMap<String, String> {
    let source = read("client/admin/src/hazard.rs");
    let mut severities = BTreeMap::new();
    for rest in source.split("=> (\"").skip(1) {
        let (kind, rest) = rest.split_once("\",").unwrap();
        let severity = SEVERITIES.into_iter().find(|name| rest.trim_start().starts_with(name));
        severities.insert(kind.to_owned(), severity.unwrap().to_lowercase());
    }
    severities
}

/// The console's sentences for a code. Its entry is a string, or a function that returns one of
/// several `[title, details]`. A finding that only `doctor` reports has no entry.
fn sentences(texts: &str, code: &str) -> Vec<String> {
    // This state has one sentence for each kind of reader.
    if code == "consumed" {
        let by_reader = texts.lines().next().unwrap();
        return by_reader.split(": ").filter_map(literal).collect();
    }

    let Some((_, rest)) = texts.split_once(&format!(" {code}: ")) else { return Vec::new() };
    if let Some(sentence) = literal(rest) {
        return vec![sentence];
    }

    let mut lines = rest.lines();
    let first = lines.next().into_iter();
    let entry = String::from_iter(first.chain(lines.take_while(|line| line.starts_with("   "))));
    entry.split('[').skip(1).filter_map(|array| literal(array.trim_start())).collect()
}

/// The TypeScript string at the start of `source`, with `…` in the place of each `${value}`.
fn literal(source: &str) -> Option<String> {
    let mut characters = source.chars();
    let quote = characters.next().filter(|first| matches!(first, '"' | '`'))?;

    let mut text = String::new();
    let mut depth = 0;
    for character in characters {
        match character {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ if depth > 0 => {}
            '$' => text.push('…'),
            _ if character == quote => return Some(text),
            _ => text.push(character),
        }
    }
    None
}
