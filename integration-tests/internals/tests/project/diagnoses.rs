//! `docs/reference/diagnoses.md` lists every diagnosis with the console's sentence, and `diagnoses.tsv` names its tests.

use std::collections::BTreeSet;
use std::fs;

use integration_tests::cluster::workspace;

use crate::inventory::targets;

/// A section of the page, the enum of its codes, the file of the enum, and the console's texts.
const SECTIONS: [[&str; 4]; 6] = [
    ["States of a group", "GroupState", "client/admin/src/figures/rows.rs", "groups"],
    ["Causes of a lag", "CauseCode", "client/admin/src/figures/details.rs", "groups"],
    ["States of a message", "State", "client/admin/src/trace.rs", "messages"],
    ["States of a broker", "BrokerCondition", "client/admin/src/doctor.rs", "overview"],
    ["States of a broker group", "BrokerGroupState", "client/admin/src/replicas.rs", "brokers"],
    ["Findings", "FindingCode", "client/admin/src/doctor/finding.rs", "findings"],
];

fn read(path: &str) -> String {
    fs::read_to_string(workspace().join(path)).unwrap()
}

fn between<'t>(text: &'t str, start: &str, end: &str) -> &'t str {
    text.split_once(start).unwrap().1.split(end).next().unwrap()
}

/// The variants of an enum, as JSON has them. `other` marks a check that has passed.
fn codes(name: &str, file: &str) -> BTreeSet<String> {
    let source = read(file);
    let lines = between(&source, &format!("enum {name} {{"), "\n}").lines().map(str::trim);
    let variants = lines.filter(|it| it.starts_with(char::is_uppercase) && *it != "Other,");
    variants.map(|it| it[..1].to_lowercase() + it[1..].trim_end_matches(',')).collect()
}

#[test]
fn the_manual_lists_every_diagnosis_with_its_sentence() {
    let page = read("docs/reference/diagnoses.md");
    for [section, name, file, texts] in SECTIONS {
        let texts = read(&format!("proxy/console/src/texts/{texts}.en.ts"))
            + &read("tools/cli/src/doctor.rs");
        let mut listed = BTreeSet::new();
        let lines = between(&page, &format!("\n## {section}\n"), "\n## ").lines();
        for (code, rest) in lines.filter_map(|it| it.strip_prefix("| `")?.split_once("` | ")) {
            listed.insert(code.to_owned());
            for sentence in between(rest, "", " | ").split("<br>") {
                let has_it = |line: &str| sentence.split('…').all(|part| line.contains(part));
                assert!(texts.lines().any(has_it), "{code}: the console does not say `{sentence}`");
            }
        }
        assert_eq!(listed, codes(name, file), "{section}");
    }
}

#[test]
fn every_diagnosis_names_tests_that_exist() {
    let mut functions = BTreeSet::new();
    for file in targets().iter().flat_map(|it| it.contents().files) {
        let source = fs::read_to_string(file).unwrap();
        functions
            .extend(source.split("fn ").filter_map(|it| Some(it.split_once('(')?.0.to_owned())));
    }
    let table = read("integration-tests/internals/tests/project/diagnoses.tsv");
    for [section, name, file, _] in SECTIONS {
        let prefix = format!("{section}\t");
        let mut listed = BTreeSet::new();
        for (code, tests) in
            table.lines().filter_map(|it| it.strip_prefix(&prefix)?.split_once('\t'))
        {
            listed.insert(code.to_owned());
            for test in tests.split(' ') {
                assert!(functions.contains(test), "{code}: there is no test `{test}`");
            }
        }
        assert_eq!(listed, codes(name, file), "{section}");
    }
}
