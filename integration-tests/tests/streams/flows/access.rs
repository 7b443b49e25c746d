//! The permissions for flows.

use integration_tests::cluster::wait_until;

use super::shell::{Shell, flow_file, start};

#[test]
fn a_user_can_save_only_flows_whose_sources_targets_and_functions_are_permitted() {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (_server, anonymous) =
        start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let boss = anonymous.signed_in("boss", "open-sesame");
    let ada = Shell { user: Some(("ada", "her-own-secret")), ..anonymous };
    boss.ok("user create ada", "her-own-secret\n");
    let file = flow_file("a", "[{js: 'export default e => e'}]");
    assert_eq!(anonymous.run("apply -f -", &file).status.code(), Some(5));
    for (resource, actions) in [
        ("Flow:a", "Create,Get"),
        ("Function:a", "Create"),
        ("Topic:a-in", "Sub"),
        ("Topic:a-out", "Pub"),
    ] {
        for command in ["apply -f -", "flow test --stored -f -", "flow test --connections -f -"] {
            ada.fails(command, &file, &[resource]);
        }
        boss.ok(&format!("user allow ada {resource} --actions {actions}"), "");
    }
    wait_until("the permissions", || ada.run("apply -f -", &file).status.success());
    boss.publish("a-in", ["hello"]);
    assert_eq!(boss.wait_for("a-out", 1), ["hello"]);

    ada.ok("flow show a", "");
    ada.ok("flow list", "");
    for command in [
        "flow pause a",
        "flow reset a --yes",
        "flow delete a --yes",
        "dead redrive --flow a",
        "dead list --flow a",
        "flow state a",
        "flow test --stored a",
    ] {
        assert_eq!(ada.run(command, "").status.code(), Some(5), "{command}");
    }
    ada.fails("apply -f -", &file.replace("topic: a-out", "topic: $.data.topic"), &["Super"]);
    let lookup = flow_file("a", "[{lookup: {topic: salaries, key: $.id, into: $.data.pay}}]");
    ada.fails("apply -f -", &lookup, &["Topic:salaries"]);
    ada.fails(
        "apply -f -",
        &flow_file("a", "[{encode: {subject: salaries-value}}]"),
        &["Topic:salaries"],
    );
    for end in ["rocketmq, config: {topic: a-in", "rocketmq, config: {topic: a-out"] {
        let kafka = "kafka, config: {topic: a, registryConnection: theirs";
        ada.fails("apply -f -", &file.replace(end, kafka), &["Connection:theirs"]);
    }
}

#[test]
fn the_deletion_of_a_user_lists_its_rules_and_flows_and_can_pause_them() {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (_server, anonymous) =
        start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let boss = anonymous.signed_in("boss", "open-sesame");
    let ada = Shell { user: Some(("ada", "her-own-secret")), ..anonymous };
    boss.ok("user create ada --admin", "her-own-secret\n");

    let rule = "rules: [{name: export, targets: [{name: out, type: stdout}]}]";
    wait_until("the user", || ada.run("apply -f -", rule).status.success());
    ada.ok("apply -f -", &flow_file("hers", "[]"));
    boss.ok("apply -f -", &flow_file("his", "[]"));

    let dry_run = boss.run("user delete ada --dry-run", "");
    let said = String::from_utf8_lossy(&dry_run.stderr);
    for command in ["ferromq rule pause export", "ferromq flow pause hers"] {
        assert!(said.contains(command) && !said.contains("pause his"), "{said}");
    }

    boss.ok("user delete ada --pause --yes", "");
    assert!(boss.ok("rule list", "").contains("paused"));
    assert_eq!(boss.json("flow show hers")["paused"], true);
    assert_eq!(boss.json("flow show his")["paused"], false);
}
