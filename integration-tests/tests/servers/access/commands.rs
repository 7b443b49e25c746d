//! The command line of an operator whose context has a user and a proxy.

use integration_tests::cluster::{Process, ferromq};
use serde_json::{Value, json};

use crate::access::roles::{More, Roles, outcome};

#[test]
fn an_applied_export_makes_rules_and_takes_away_what_the_file_does_not_allow() {
    let [from, to] = [(); 2].map(|()| Roles::start(&More::default()));
    for (roles, name) in [(&from, "new"), (&to, "old")] {
        roles.run("user create shop", "sesame");
        roles.run(&format!("user allow shop Topic:{name}"), "");
        roles.run(&format!("event bus create {name}"), "");
        let target = json!({"name": "t", "type": "rocketmq", "config": {"topic": "orders"}});
        let rule = json!({"pattern": {"subject": [null]}, "targets": [target]});
        let saved = roles.http(&format!("PUT /v1/buses/{name}/rules/r"), &rule.to_string());
        assert!(saved.starts_with("HTTP/1.1 20"), "{saved}");
    }
    let made: Value = serde_json::from_str(&from.run("group create billing -o json", "")).unwrap();
    assert_eq!(made[0]["changed"], true);
    let file = from.run("export", "");
    assert!(file.contains("- bus: new\n    name: r\n") && !file.contains("EVENTBRIDGE"), "{file}");
    let (yaml, _notice) = file.split_once("the file lacks the passwords").unwrap();
    to.run("apply -f - --prune --yes", yaml);
    assert_eq!(to.run("export", ""), file);
    let plan = to.run("apply -f - --prune --dry-run", yaml);
    assert!(plan.contains("create 0, update 0 and delete 0"), "{plan}");
}

#[test]
fn a_user_of_an_old_file_is_served_and_deleted_whatever_the_name() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("conf")).unwrap();
    let file = "accounts:\n- {accessKey: 'shop+eu', secretKey: sesame, defaultTopicPerm: PUB}";
    std::fs::write(home.path().join("conf/plain_acl.yml"), file).unwrap();
    let broker =
        &[("migrateAuthFromV1Enabled", "true"), ("rocketmqHome", home.path().to_str().unwrap())];
    let roles = Roles::start(&More { broker, ..More::default() });
    let mut shop = ferromq();
    shop.env_clear().envs([("FERROMQ_ACCESS_KEY", "shop+eu"), ("FERROMQ_SECRET_KEY", "sesame")]);
    shop.args(["pub", "orders", "x", "-n", &roles.nameserver.to_string()]);
    let (sent, said) = outcome(&mut shop, "");
    assert!(sent, "{said}");
    roles.run("user delete shop+eu --yes", "");
    assert!(!roles.run("user list", "").contains("shop+eu"));
}

#[test]
fn a_denial_does_not_lift_an_earlier_one() {
    let roles = Roles::start(&More::default());
    roles.run("user create shop", "sesame");
    for denied in
        ["Topic:a,Topic:b --actions Pub", "Topic:a --actions Sub", "Topic:a --actions Sub"]
    {
        roles.run(&format!("user deny shop {denied}"), "");
    }
    let shown = roles.run("user show shop -o csv", "");
    let rows: Vec<&str> = shown.lines().skip(1).collect();
    assert_eq!(rows, ["Topic:b,Pub,Deny,", "Topic:a,Pub,Deny,", "Topic:a,Sub,Deny,"]);
}

#[test]
fn a_reset_does_not_need_the_permissions_of_its_preview() {
    let roles = Roles::start(&More::default());
    for line in ["topic update orders --queues 1", "pub orders x", "group create billing"] {
        roles.run(line, "");
    }
    roles.run("user create ops", "sesame");
    roles.run("user allow ops Group:billing --actions Update", "");
    roles.run("user allow ops Topic:orders --actions Update,Get", "");
    let as_ops = |line: &str| {
        let mut ops = ferromq();
        ops.env_clear().envs([("FERROMQ_ACCESS_KEY", "ops"), ("FERROMQ_SECRET_KEY", "sesame")]);
        ops.args(line.split(' ')).args(["-n", &roles.nameserver.to_string()]);
        outcome(&mut ops, "")
    };
    let (is_done, said) = as_ops("group reset billing -t orders --to end -y -o csv");
    assert!(is_done && said.contains(",0,1"), "{said}");
    assert!(!as_ops("group reset billing -t orders --to end --dry-run").0);
}

#[test]
fn commands_about_events_print_for_programs_and_have_a_dry_run() {
    let roles = Roles::start(&More::default());
    assert!(roles.run("event bus create shop --dry-run", "").starts_with("dry run"));
    assert_eq!(roles.run("event bus list -o csv", ""), "bus,topic,description\ndefault,default,\n");
    let buses: Value = serde_json::from_str(&roles.run("event bus list -o json", "")).unwrap();
    assert_eq!(buses[0]["name"], "default");
    let by_another_name = format!("event bus list --proxy localhost:{}", roles.proxy.port());
    assert!(!roles.try_run(&by_another_name, "").0, "the secret is for the proxy of the context");
}

#[test]
fn a_group_that_has_consumed_nothing_is_behind_since_the_first_message() {
    let roles = Roles::start(&More::default());
    for line in
        ["pub orders x", "group create billing", "group reset billing -t orders --to start -y"]
    {
        roles.run(line, "");
    }
    let queues: Vec<Value> =
        serde_json::from_str(&roles.run("group lag billing -o json", "")).unwrap();
    assert!(queues.iter().find(|it| it["lag"] == 1).unwrap()["behindSeconds"].is_number());
}

#[test]
fn a_hangup_does_not_end_a_nameserver() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(data.path().join("f.toml"), "[nameserver]\nlistenPort = 0\nhttpPort = 0")
        .unwrap();
    let mut command = ferromq();
    command.current_dir(data.path()).args(["server", "nameserver", "-c", "f.toml"]);
    let process = Process::start(command).unwrap();
    process.line(|line| line.find("is ready")).unwrap();
    process.hang_up().unwrap();
    process.line(|line| line.find("restart this process")).unwrap();
}
