//! Every long suite belongs to a share of `.ci/shares.toml`, and the table names nothing that is gone.
//! No share repeats a failed test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use integration_tests::cluster::workspace;
use serde::Deserialize;

use crate::inventory::targets;

const MINUTES_MAX: u32 = 10;

#[derive(Deserialize)]
struct Table {
    unshared: BTreeMap<String, Vec<String>>,
    areas: BTreeMap<String, Vec<String>>,
    shares: BTreeMap<String, Share>,
}

#[derive(Deserialize)]
struct Share {
    minutes: u32,
    folders: Vec<String>,
    #[serde(default)]
    tests: Vec<String>,
    #[serde(default)]
    commands: Vec<String>,
}

fn table() -> Table {
    toml::from_str(&fs::read_to_string(workspace().join(".ci/shares.toml")).unwrap()).unwrap()
}

/// The ignored tests, written as in the table.
fn ignored_tests() -> Vec<String> {
    let mut tests = Vec::new();
    for target in targets() {
        let is_suite = target.package == "integration-tests" && target.kind == "test";
        let program = if is_suite { &target.name } else { &target.package };
        tests.extend(target.contents().ignored.iter().map(|name| format!("{program} {name}")));
    }
    tests
}

#[test]
fn every_ignored_test_is_in_a_share_or_on_a_list_of_benchmarks_and_children() {
    let table = table();
    let tests = ignored_tests();
    let shared = table.shares.values().flat_map(|share| &share.tests);
    let unshared = table.unshared.values().flatten();
    let entries: Vec<&String> = shared.clone().chain(unshared.clone()).collect();

    let matches = |test: &String, entry: &String| test.starts_with(entry);
    let lost: Vec<_> =
        tests.iter().filter(|test| !entries.iter().any(|entry| matches(test, entry))).collect();
    assert!(lost.is_empty(), "add these tests to a share in .ci/shares.toml: {lost:#?}");

    let stale: Vec<_> =
        entries.iter().filter(|entry| !tests.iter().any(|test| matches(test, entry))).collect();
    assert!(stale.is_empty(), "these entries of .ci/shares.toml select no test: {stale:#?}");

    let both = tests.iter().filter(|test| {
        shared.clone().any(|entry| matches(test, entry))
            && unshared.clone().any(|entry| matches(test, entry))
    });
    let both: Vec<_> = both.collect();
    assert!(both.is_empty(), "these tests are in a share and in [unshared]: {both:#?}");
}

#[test]
fn every_share_is_short_does_something_and_covers_folders_that_exist() {
    let table = table();
    for (name, share) in &table.shares {
        assert!(share.minutes <= MINUTES_MAX, "divide {name}, which takes too long");
        assert!(share.tests.len() + share.commands.len() > 0, "{name} runs nothing");
        for folder in &share.folders {
            let area = folder.strip_prefix('@').map(|area| table.areas[area].as_slice());
            for folder in area.unwrap_or_else(|| std::slice::from_ref(folder)) {
                let exists = workspace().join(folder.trim_start_matches('!')).exists();
                assert!(exists, "{name} covers {folder}, which does not exist");
            }
        }
    }
}

#[test]
fn every_browser_test_is_in_a_share() {
    let table = table();
    let commands = table.shares.values().flat_map(|share| &share.commands);
    let areas = commands.filter_map(|command| command.strip_prefix(".ci/browser "));
    let shared: BTreeSet<String> =
        areas.flat_map(|areas| areas.split(' ')).map(|area| format!("{area}.test.mjs")).collect();
    let files = fs::read_dir(workspace().join("proxy/console/test")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    assert_eq!(shared, names.filter(|name| name.ends_with(".test.mjs")).collect());
}

#[test]
fn nextest_repeats_no_failed_test() {
    let read = |file: &str| fs::read_to_string(workspace().join(file)).unwrap();
    let advice = "a retry hides a race; repeat only a start, with `foreign::start`";

    let settings = read(".config/nextest.toml");
    for line in settings.lines().filter(|line| !line.starts_with('#')) {
        assert!(!line.contains("retries"), ".config/nextest.toml has `{line}`: {advice}");
    }

    let callers =
        ["tools/test", ".ci/run", ".ci/shares.py", ".ci/shares.toml", ".github/workflows/ci.yml"];
    for file in callers {
        let text = read(file);
        for option in ["--retries", "NEXTEST_RETRIES"] {
            assert!(!text.contains(option), "{file} has `{option}`: {advice}");
        }
    }
}
