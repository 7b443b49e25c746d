//! Tests the validation and the output of dry runs, `apply` and `export`.

use std::process::Output;

use integration_tests::cluster::{Standalone, ferromq, wait_until};
use serde_json::Value;
use tempfile::TempDir;

struct Server {
    running: Standalone,
    folder: TempDir,
}

impl Server {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { running: Standalone::start(&folder.path().join("data"), &[]).unwrap(), folder }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn run(&self, line: &str) -> Output {
        let mut command = ferromq();
        command.args(line.split(' ')).current_dir(self.folder.path());
        if ["apply", "rule", "event"].iter().any(|it| line.starts_with(it)) {
            command.args(["--proxy", &self.running.proxy.to_string()]);
        }
        command.env("NAMESRV_ADDR", self.running.nameserver.to_string()).output().unwrap()
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn error(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(!output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

#[test]
fn a_dry_run_fails_like_the_change_and_changes_nothing() {
    let server = Server::start();
    let created = server.ok("rule create big --tags a --stdout -o json");
    assert_eq!(serde_json::from_str::<Value>(&created).unwrap()["name"], "big");
    assert_eq!(server.ok("rule update big --tags b"), "updated the rule big\n");
    let before = server.ok("rule show big");
    for line in [
        r#"rule create other --pattern {"type":"a"}"#,
        "rule update missing --tags a",
        "rule delete missing --yes",
        "rule pause missing",
        "event bus delete default --yes",
        "event bus create a --topic TBW102",
        "rule target delete missing --rule big --yes",
        "event put --type a --bus missing",
        "event replay again --rule missing --since 1h30m",
        "topic create t --attribute no.such=1",
        "topic create TBW102",
        "group create g --attribute priority.factor=101",
        "cluster broker config broker-a fileReservedTime soon",
    ] {
        let tried = server.run(&format!("{line} --dry-run"));
        let real = server.run(line);
        assert!(!real.status.success(), "{line}");
        assert_eq!(tried.status.code(), real.status.code(), "{line}: {tried:?}");
    }
    for (line, words) in [
        ("rule update big --tags c", "  - tags: \"b\"\n  + tags: \"c\"\n"),
        ("rule pause big", "would pause the rule big"),
        ("rule delete big", "would delete the rule big"),
        ("event bus create shop", "would create the bus shop"),
        ("event put --type b --id one", "would publish the event one"),
    ] {
        let plan = server.ok(&format!("{line} --dry-run"));
        assert!(plan.contains(words), "{plan}");
    }
    assert_eq!(server.ok("rule show big"), before);
    assert!(
        !server.ok("event bus list").contains("shop") && !server.ok("event list").contains("one")
    );
    for kind in ["topic", "group"] {
        assert!(!server.ok(&format!("{kind} list")).contains("EVENTBRIDGE"));
    }
    assert!(server.ok("topic list --all").contains("EVENTBRIDGE"));
}

#[test]
fn a_folder_is_applied_with_a_diff_and_pruned_after_a_confirmation() {
    let server = Server::start();
    let rule = |name: &str, tags: &str| {
        format!(
            "rules: [{{name: {name}, bus: shop, tags: {tags}, targets: [{{name: t, type: stdout}}]}}]"
        )
    };
    server.write("events/buses.json", r#"{"buses": [{"name": "shop"}, {"name": "unused"}]}"#);
    server.write("events/a.yaml", &rule("a", "x"));
    server.write("events/team/b.yml", &rule("b", "x"));
    assert!(server.ok("apply -f events").starts_with("applied: 2 buses"));
    assert!(
        server.ok("apply -f events --prune --dry-run").contains("create 0, update 0 and delete 0")
    );

    server.write("events/a.yaml", "rules: [{name: a, bus: shop, pattern: {type: x}}]");
    assert!(server.error("apply -f events --dry-run").contains("a.yaml"));
    server.write("events/a.yaml", &rule("a", "y"));
    server.write("events/team/b.yml", "# removed");
    server.write("events/buses.json", r#"{"buses": []}"#);
    let plan = server.ok("apply -f events --prune --dry-run");
    for line in
        ["  + tags: \"y\"", "rule `shop/b` would be deleted", "bus `unused` would be deleted"]
    {
        assert!(plan.contains(line), "{plan}");
    }
    let refusal = server.error("apply -f events --prune");
    assert!(refusal.contains("`shop/b`") && refusal.contains("--yes"), "{refusal}");
    assert!(server.ok("rule show a --bus shop").contains("\"x\""));
    server.ok("apply -f events --prune --yes");
    assert_eq!(server.ok("rule list --bus shop").lines().count(), 2);
    assert!(!server.ok("event bus list").contains("unused"));
}

#[test]
fn export_and_apply_find_a_proxy_and_an_invalid_file_changes_nothing() {
    let server = Server::start();
    server.ok("rule create big --tags a --stdout");
    wait_until("the proxy's first report", || server.ok("export").contains("name: big"));
    assert!(!server.ok("export --no-events").contains("name: big"));
    let valid = "[topics.first]\n[buses]\nshop = '{}'\n";
    for (invalid, name) in [
        ("[topics.last]\nperm = 9", "`last`"),
        ("[groups.last.attributes]\nunknown = '1'", "`last`"),
        ("[rules]\n'shop/last' = '{\"pattern\": {\"type\": 1}}'", "rule `last`"),
    ] {
        server.write("setup.toml", &format!("{valid}{invalid}"));
        for line in ["apply -f setup.toml --dry-run", "apply -f setup.toml"] {
            assert!(server.error(line).contains(name), "{invalid}");
        }
        assert!(!server.ok("topic list").contains("first"));
    }
    server.write("setup.toml", &format!("{valid}[rules]\n'shop/last' = '{{\"tags\": \"a\"}}'"));
    server.ok("apply -f setup.toml");
    server.ok("rule show last --bus shop");
}
