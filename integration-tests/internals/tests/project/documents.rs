//! The documents against what they describe: tables of keys, and Rust examples.

use broker::config::OUR_DEFAULTS;
use integration_tests::cluster::workspace;
use nameserver::config::{KEYS, PROTECTED, START_ONLY};
use remoting::settings::{Kind, Setting};

use crate::manual;

/// What follows it in `docs/reference/configuration.md` is written by this test.
const GENERATED: &str = "<!-- keys: written by `UPDATE_DOCS=1 cargo test --workspace --test project -- documents::` -->\n";

#[test]
fn the_tables_of_keys_are_those_the_servers_read() {
    let path = workspace().join("docs/reference/configuration.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let (written_by_hand, _) = text.split_once(GENERATED).expect("the page has its mark");
    let is_live = |key: &str| !START_ONLY.contains(&key) && !PROTECTED.contains(&key);
    let nameserver = table("Nameserver", &rows(KEYS.iter(), is_live), &[]);
    let broker =
        table("Broker", include_str!("../../../../broker/state/src/config/keys.tsv"), OUR_DEFAULTS);
    let proxy = table("Proxy", &rows(proxy::config::keys(), |_| false), &[]);
    let wanted = format!("{written_by_hand}{GENERATED}{nameserver}{broker}{proxy}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, &wanted).unwrap();
    }
    let now = std::fs::read_to_string(&path).unwrap();
    assert!(
        now == wanted,
        "docs/reference/configuration.md is out of date; run this test with UPDATE_DOCS=1"
    );
}

/// The HTTP API and the command line describe settings without depending on the broker's crate.
#[test]
fn the_administration_knows_the_effect_of_each_broker_key() {
    let explained = std::fs::read_to_string(workspace().join("tools/cli/src/explain.tsv")).unwrap();
    let mut rows = Vec::new();
    for line in include_str!("../../../../broker/state/src/config/keys.tsv").lines() {
        let columns: Vec<&str> = line.split('\t').collect();
        let [name, _, default, effect] = columns[..] else { panic!("not four columns: {line}") };
        let default = OUR_DEFAULTS.iter().find(|it| it.0 == name).map_or(default, |it| it.1);
        // These defaults depend on the command or the machine.
        let is_fixed = default != "null" && !["storePathRootDir", "brokerName"].contains(&name);
        let default = if is_fixed { default } else { "" };
        let start = format!("key\t{name}\t\t");
        let meaning = explained.lines().find_map(|line| line.strip_prefix(&start));
        rows.push(match (effect, meaning) {
            ("start" | "live", Some(meaning)) => {
                format!("{name}\t{effect}\t{default}\t{meaning}\n")
            }
            _ => format!("{name}\tnone\n"),
        });
    }
    let path = workspace().join("client/admin/src/settings/keys.tsv");
    let wanted = rows.concat();
    let is_current = std::fs::read_to_string(&path).unwrap() == wanted;
    // The program includes this file, so each write makes Cargo build it again.
    if !is_current && std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(&path, &wanted).unwrap();
    }
    assert!(is_current, "{} is out of date; run this test with UPDATE_DOCS=1", path.display());
}

/// In the form of a `keys.tsv`.
fn rows(keys: impl Iterator<Item = &'static Setting>, is_live: impl Fn(&str) -> bool) -> String {
    let row = |Setting { key, kind, default, honoured, .. }: &Setting| {
        let kind = match kind {
            Kind::Text => "String",
            Kind::Flag => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Decimal => "double",
        };
        let effect = match (honoured, !is_live(key)) {
            (false, _) => "jvm",
            (true, true) => "start",
            (true, false) => "live",
        };
        format!("{key}\t{kind}\t{}\t{effect}\n", default.unwrap_or_default())
    };
    keys.map(row).collect()
}

/// The keys that have an effect, in alphabetical order. `docs/reference/ignored-keys.md` lists the others.
fn table(title: &str, keys: &str, ours: &[(&str, &str)]) -> String {
    let mut out = format!(
        "\n### {title}\n\n| key | type | default | effect | description |\n| --- | --- | --- | --- | --- |\n"
    );
    let explained = std::fs::read_to_string(workspace().join("tools/cli/src/explain.tsv")).unwrap();
    let mut lines: Vec<&str> = keys.lines().collect();
    lines.retain(|line| line.ends_with("\tstart") || line.ends_with("\tlive"));
    lines.sort_by_key(|line| line.to_ascii_lowercase());
    for line in lines {
        let columns: Vec<&str> = line.split('\t').collect();
        let [name, kind, default, effect] = columns[..] else { panic!("not four columns: {line}") };
        // The page says above the table where the store is; that depends on the command.
        let own = ours.iter().find(|(key, _)| *key == name && name != "storePathRootDir");
        let default = match own {
            Some((_, own)) if !own.is_empty() => format!("`{own}` (RocketMQ: `{default}`)"),
            _ if default.is_empty() => String::new(),
            _ => format!("`{}`", default.replace('|', "\\|")),
        };
        let row = format!("key\t{name}\t\t");
        let meaning = match title {
            "Proxy" => proxy::config::keys().find(|it| it.key == name).map(|it| it.help),
            _ => explained.lines().find_map(|line| line.strip_prefix(&row)),
        };
        let meaning = meaning.filter(|meaning| !meaning.is_empty());
        let meaning = meaning.unwrap_or_else(|| panic!("{name} has no description"));
        out.push_str(&format!("| `{name}` | {kind} | {default} | {effect} | {meaning} |\n"));
    }
    out
}

#[test]
fn every_page_with_rust_examples_is_a_doctest() {
    let doctests = include_str!("../../../src/lib.rs");
    for page in manual::pages("docs").into_iter().chain([workspace().join("README.md")]) {
        let name = page.strip_prefix(workspace()).unwrap().to_str().unwrap();
        let has_rust = std::fs::read_to_string(&page).unwrap().contains("```rust");
        assert!(
            !has_rust || doctests.contains(&format!("../../{name}")),
            "src/lib.rs lacks {name}"
        );
    }
}

/// The text of a section of the review of keys without effect.
fn review(heading: &str) -> &'static str {
    let (_, section) =
        include_str!("../../../../docs/reference/ignored-keys.md").split_once(heading).unwrap();
    section.split("\n## ").next().unwrap()
}

/// The words in backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn every_key_without_effect_has_been_reviewed() {
    let refused = quoted(review("## Refused values")).filter_map(|it| Some(it.split_once('=')?.0));
    let refused: Vec<&str> = refused.collect();
    let harmless: Vec<&str> = quoted(review("## Harmless keys")).collect();
    let mut classes: Vec<(&str, &str)> = Vec::new();
    let broker = include_str!("../../../../broker/state/src/config/keys.tsv");
    for line in broker.lines() {
        classes.push((line.split('\t').next().unwrap(), line.rsplit('\t').next().unwrap()));
    }
    let others = KEYS
        .iter()
        .chain(controller::config::KEYS)
        .chain(proxy::config::keys())
        .filter(|it| !it.honoured);
    classes.extend(others.map(|it| (it.key, "none")));
    let is_missing = |(key, class): &(&str, &str)| match *class {
        "start" | "live" => false,
        "checked" => !refused.contains(key),
        _ => !refused.contains(key) && !harmless.contains(key),
    };
    classes.retain(is_missing);
    assert!(classes.is_empty(), "docs/reference/ignored-keys.md does not review {classes:?}");
}

#[test]
fn a_key_without_effect_is_refused_only_with_a_value_that_breaks_a_promise() {
    let data = tempfile::tempdir().unwrap();
    let start = |role: &str, settings: &str| -> Result<(), String> {
        let file = data.path().join("ferromq.toml");
        let lines = settings.split(' ').filter_map(|it| it.split_once('='));
        let lines: String = lines.map(|(key, value)| format!("'{key}' = '{value}'\n")).collect();
        std::fs::write(&file, format!("[{role}]\n{lines}")).unwrap();
        let mut check = integration_tests::cluster::ferromq();
        let output = check
            .args(["server", "config", "check", "-f"])
            .arg(file)
            .env_remove("NAMESRV_ADDR")
            .output();
        let output = output.unwrap();
        if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
    };
    let rows = review("## Refused values").lines().filter(|line| line.contains("| `"));
    let mut tried = 0;
    for row in rows {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let [_, role, refused, condition, accepted, _, _] = cells[..] else { panic!("{row}") };
        let mut others = quoted(condition).collect::<Vec<_>>().join(" ");
        if others.contains("enableControllerMode") {
            others += " controllerAddr=127.0.0.1:9878";
        }
        if role == "proxy" && others.contains("auth.enabled") {
            others += r#" innerClientAuthenticationCredentials={"accessKey":"a","secretKey":"s"}"#;
        }
        for setting in quoted(refused) {
            let (key, _) = setting.split_once('=').unwrap();
            let error = start(role, &format!("{others} {setting}")).expect_err(setting);
            assert!(error.contains(&format!("`{key}`")), "{setting}: {error}");
            if role == "broker" {
                // A stock file, in which other wrong values are only logged.
                let file =
                    broker::config::read_file(&format!("{others} {setting}").replace(' ', "\n"));
                assert!(
                    file.and_then(|it| broker::config::Config::new(it.pairs)).is_err(),
                    "{setting}"
                );
            }
            tried += 1;
        }
        for settings in quoted(accepted) {
            start(role, &format!("{others} {settings}")).expect(settings);
        }
    }
    assert!(tried >= 25, "only {tried} values were tried");
}
