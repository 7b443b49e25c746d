//! The documents against what they describe: tables of keys, and links that lead somewhere.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::path::{Path, PathBuf};

use broker::config::OUR_DEFAULTS;
use integration_tests::cluster::{crate_folders, workspace};
use nameserver::config::{KEYS, PROTECTED, START_ONLY};
use remoting::settings::{Kind, Setting};

/// What follows it in `docs/configuration.md` is written by this test.
const GENERATED: &str =
    "<!-- keys: written by `UPDATE_DOCS=1 cargo test -p integration-tests --test documents` -->\n";

#[test]
fn the_tables_of_keys_are_those_the_servers_read() {
    let path = workspace().join("docs/configuration.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let (written_by_hand, _) = text.split_once(GENERATED).expect("the page has its mark");
    let roles = [("Broker", "broker", &OUR_DEFAULTS[..]), ("Proxy", "proxy", &[])];
    let tables = roles.map(|(title, folder, ours)| {
        let keys = workspace().join(folder).join("src/config/keys.tsv");
        table(title, &std::fs::read_to_string(keys).unwrap(), ours)
    });
    let nameserver = table("Nameserver", &keys_of_nameserver(), &[]);
    let wanted = format!("{written_by_hand}{GENERATED}{nameserver}{}", tables.concat());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &wanted).unwrap();
    }
    let now = std::fs::read_to_string(&path).unwrap();
    assert!(
        now == wanted,
        "docs/configuration.md is out of date; run this test with UPDATE_DOCS=1"
    );
}

/// In the form of a `keys.tsv`.
fn keys_of_nameserver() -> String {
    let row = |Setting { key, kind, default, honoured }: &Setting| {
        let kind = match kind {
            Kind::Text => "String",
            Kind::Flag => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Decimal => "double",
        };
        let at_start = START_ONLY.contains(key) || PROTECTED.contains(key);
        let effect = match (honoured, at_start) {
            (false, _) => "jvm",
            (true, true) => "start",
            (true, false) => "live",
        };
        format!("{key}\t{kind}\t{}\t{effect}\n", default.unwrap_or_default())
    };
    KEYS.iter().map(row).collect()
}

fn table(title: &str, keys: &str, ours: &[(&str, &str)]) -> String {
    let mut out = format!(
        "\n### {title}\n\n| key | type | default | effect | meaning |\n| --- | --- | --- | --- | --- |\n"
    );
    let explained =
        std::fs::read_to_string(workspace().join("tools/admin/src/explain.tsv")).unwrap();
    for line in keys.lines() {
        let columns: Vec<&str> = line.split('\t').collect();
        let [name, kind, default, effect] = columns[..] else { panic!("not four columns: {line}") };
        // The page says above the table where the store is; that depends on the command.
        let own = ours.iter().find(|(key, _)| *key == name && name != "storePathRootDir");
        let default = match own {
            Some((_, own)) if !own.is_empty() => format!("`{own}` (stock: `{default}`)"),
            _ if default.is_empty() => String::new(),
            _ => format!("`{}`", default.replace('|', "\\|")),
        };
        let row = format!("key\t{name}\t\t");
        let meaning = match effect {
            "start" | "live" => explained.lines().find_map(|line| line.strip_prefix(&row)),
            _ => Some(""),
        };
        let meaning = meaning.unwrap_or_else(|| panic!("explain.tsv lacks {name}"));
        out.push_str(&format!("| `{name}` | {kind} | {default} | {effect} | {meaning} |\n"));
    }
    out
}

#[test]
fn every_relative_link_leads_to_a_file() {
    let folders =
        crate_folders().unwrap().into_iter().chain([".", "docs", "deploy"].map(str::to_owned));
    let pages = folders.flat_map(|folder| markdown(&workspace().join(folder)));
    let mut missing = Vec::new();
    for page in pages {
        let text = std::fs::read_to_string(&page).unwrap();
        for link in
            text.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(link, _)| link)
        {
            let file = link.split('#').next().unwrap();
            let is_relative = !file.is_empty() && !file.contains("://") && !file.contains(' ');
            if is_relative && !page.parent().unwrap().join(file).exists() {
                missing.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(missing.is_empty(), "links that lead nowhere: {missing:#?}");
}

#[test]
fn every_page_with_rust_examples_is_a_doctest() {
    let doctests = include_str!("../src/lib.rs");
    for page in [".", "docs"].into_iter().flat_map(|it| markdown(&workspace().join(it))) {
        let name = page.file_name().unwrap().to_str().unwrap();
        let has_rust = std::fs::read_to_string(&page).unwrap().contains("```rust");
        assert!(
            !has_rust || doctests.contains(&format!("../../docs/{name}")),
            "src/lib.rs lacks {name}"
        );
    }
}

fn markdown(folder: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}
