//! The build for tests stays small, and the settings that make it small hide no test.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use integration_tests::cluster::{crate_folders, workspace};

use crate::inventory::{cargo, targets};

/// Each program costs its own compilation and link.
const PROGRAMS_MAX: usize = 92;

#[test]
fn a_build_for_tests_links_few_programs() {
    let targets = targets();
    let tests = targets.iter().filter(|target| target.is_tested).count();
    let linked = tests + targets.iter().filter(|target| target.kind == "bin").count();
    assert!(linked <= PROGRAMS_MAX, "{linked} programs; add tests to a program that exists");
}

#[test]
fn the_tests_use_the_crates_of_the_program_without_compiling_them_again() {
    let crates = |selection: &str| -> BTreeSet<String> {
        let tree = cargo(&format!("tree --locked --prefix none --format {{p}}[{{f}}] {selection}"));
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let program = crates("-p ferromq -e normal,build");
    let tests = crates("--workspace");
    let different: Vec<_> = program.difference(&tests).collect();
    assert!(different.is_empty(), "the tests turn on more features of {different:#?}");
}

#[test]
fn every_file_with_tests_belongs_to_a_test_program() {
    let tested = targets().into_iter().filter(|target| target.is_tested);
    let compiled: BTreeSet<PathBuf> = tested.flat_map(|target| target.contents().files).collect();
    let mut files = Vec::new();
    for folder in crate_folders().unwrap() {
        for part in ["src", "tests"] {
            rust_files(&workspace().join(&folder).join(part), &mut files);
        }
    }
    assert!(files.len() > 1000, "only {} files were found", files.len());
    files.retain(|file| {
        let is_test = |line: &str| {
            ["#[test]", "#[tokio::test"].iter().any(|start| line.trim_start().starts_with(start))
        };
        !compiled.contains(file) && fs::read_to_string(file).unwrap().lines().any(is_test)
    });
    assert!(files.is_empty(), "add `mod` to tests/main.rs, or remove `test = false`: {files:#?}");
}

#[test]
fn every_library_with_rust_examples_has_doctests() {
    for target in targets().iter().filter(|it| it.kind == "lib" && !it.is_doctested) {
        for file in target.contents().files {
            let source = fs::read_to_string(&file).unwrap();
            let mut text = String::new();
            for line in source.lines().map(str::trim_start) {
                if line.starts_with("///") || line.starts_with("//!") {
                    text += &format!("{}\n", &line[3..]);
                } else if let Some((_, rest)) = line.split_once("[doc = include_str!(\"") {
                    let page = file.with_file_name(rest.split('"').next().unwrap());
                    text += &fs::read_to_string(page).unwrap();
                }
            }
            let fences = text.lines().filter_map(|line| line.trim_start().strip_prefix("```"));
            let mut languages = fences.step_by(2).map(|it| it.split(',').next().unwrap());
            let has_rust = languages.any(|it| ["", "rust", "no_run", "should_panic"].contains(&it));
            assert!(!has_rust, "remove `doctest = false`, or the example in {file:?} never runs");
        }
    }
}

fn rust_files(folder: &Path, found: &mut Vec<PathBuf>) {
    for path in fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path.canonicalize().unwrap());
        }
    }
}
