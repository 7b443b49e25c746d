//! The options that prepare a standby: read-only topics and copied users. Also the warnings about TLS.

use integration_tests::access;
use serde_json::{Value, json};

use crate::mirrors::harness::{Site, printed};

#[track_caller]
fn wait_until_read_only(site: &Site, topic: &str) {
    let has_attribute = || site.run(&format!("topic show {topic} -o json"), "");
    site.wait("the attribute", || {
        printed(&has_attribute()).contains("mirror.read.only").then_some(())
    });
    site.fails(&format!("pub {topic} x"), "", &["read-only", "mirror `m`"]);
}

#[test]
fn topics_are_read_only_until_a_switch_and_again_after_a_restart() {
    let a = Site::ours("a");
    let b = Site::separate("b", 2, 1, &[]);
    a.create_topic("orders", 2);
    a.create_topic("old", 1);
    b.create_topic("old", 1);
    a.send("orders", 0, "first");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["o*"], "readOnly": true}));
    b.wait_for("orders", 1);
    b.fails("pub orders x", "", &["read-only", "mirror `m`"]);
    wait_until_read_only(&b, "old");
    assert!(!b.ok("export", "").contains("mirror.read.only"));
    b.ok("topic update old --access read --yes", "");
    for switch in ["promote", "failover"] {
        b.ok(&format!("mirror {switch} m --yes"), "");
        (0..2).for_each(|queue| b.send("orders", queue, "local"));
        b.ok("pub orders x", "");
        assert_eq!(b.json("topic show old")[0]["access"], "read");
        b.ok("mirror restart m --yes", "");
        wait_until_read_only(&b, "orders");
        b.ok("topic update old --access read-write", "");
        wait_until_read_only(&b, "old");
        b.ok("topic update old --access read --yes", "");
    }
}

#[test]
fn topics_become_writable_without_the_option_the_pattern_or_the_mirror() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    a.create_topic("one", 1);
    a.create_topic("two", 1);
    let save = |topics: &[&str], read_only: bool| {
        b.mirror("m", a.remote(), b.local(), json!({"topics": topics, "readOnly": read_only}));
    };
    let wait_until_writable = |topic: &str| {
        b.wait(topic, || b.run(&format!("pub {topic} x"), "").status.success().then_some(()));
    };
    save(&["one", "two"], true);
    ["one", "two"].iter().for_each(|topic| wait_until_read_only(&b, topic));
    save(&["one"], true);
    wait_until_writable("two");
    save(&["one"], false);
    wait_until_writable("one");
    save(&["one"], true);
    wait_until_read_only(&b, "one");
    b.ok("mirror delete m --yes", "");
    b.ok("pub one x", "");
}

#[test]
fn users_follow_the_source_and_leave_those_of_the_target_alone() {
    let members = access::members();
    let a = Site::ours_with_acl("a", &[("innerClientAuthenticationCredentials", &members.text())]);
    let b = Site::ours_with_acl("b", &[]);
    a.create_topic("orders", 1);
    for (site, user, secret) in
        [(&a, "shop", "first"), (&a, "shared", "of-a"), (&b, "shared", "of-b")]
    {
        site.ok(&format!("tools admin createUser -c DefaultCluster -u {user} -p {secret}"), "");
        site.ok(&format!("user allow {user} Topic:orders --actions Pub"), "");
    }
    let can_send = |user: &str, secret: &str| {
        let mut command = b.command("pub orders x");
        command.env("FERROMQ_ACCESS_KEY", user).env("FERROMQ_SECRET_KEY", secret);
        command.output().unwrap().status.success()
    };
    let wait_for = |secret: &str, expected: bool| {
        b.wait(secret, || (can_send("shop", secret) == expected).then_some(()));
    };
    let warns = |text: &'static str| move |it: &Value| it["problems"].to_string().contains(text);

    // A super user cannot read secrets.
    b.connect_to(&a);
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"], "users": ["*"]}));
    b.wait_for_status("m", warns("innerClientAuthenticationCredentials"));
    b.fails("mirror check m", "", &["`shop`", "cluster credentials"]);
    let auth =
        json!({"type": "rocketmq", "accessKey": "cluster", "secretKey": members.secret.reveal()});
    b.apply(json!({"connections": [{"name": "a", "auth": auth}]}));
    wait_for("first", true);
    b.wait_for_status("m", warns("`shared`"));
    let checks = b.ok("mirror check m", "");
    assert!(checks.contains("`shared`") && !checks.contains("`shop`"), "{checks}");

    a.ok("tools admin updateUser -c DefaultCluster -u shop -p second", "");
    wait_for("second", true);
    a.ok("user revoke shop Topic:orders", "");
    wait_for("second", false);
    a.ok("user delete shared --yes", "");
    a.ok("user delete shop --yes", "");
    b.wait("the deletion", || (!b.ok("user list", "").contains("shop")).then_some(()));
    assert!(can_send("shared", "of-b"));

    let push =
        json!({"name": "p", "from": b.local(), "to": a.remote(), "topics": ["x"], "users": ["*"]});
    b.fails(
        "apply -f -",
        &json!({"mirrors": [push]}).to_string(),
        &["create the mirror at the target"],
    );
}

#[test]
fn tls_without_verification_is_a_warning() {
    let a = Site::ours("a");
    let b = Site::ours_with("b", &[("tls.enable", "true"), ("tls.client.authServer", "false")]);
    a.create_topic("orders", 1);
    let mut from = a.remote();
    from["tls"] = json!(true);
    from["insecure"] = json!(true);
    b.mirror("m", from, b.local(), json!({"topics": ["orders"]}));
    assert!(b.ok("mirror check m", "").contains("from.trust"));
    let findings = printed(&b.run("doctor --insecure", ""));
    for advice in ["from.trust", "tls.client.trustCertPath", "--trust"] {
        assert!(findings.contains(advice), "{advice}: {findings}");
    }
}

#[test]
fn a_topic_that_is_restored_from_the_backup_of_the_standby_is_writable_and_mirrored() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    let folder = tempfile::tempdir().unwrap();
    let backups = folder.path().join("backups").display().to_string();
    a.create_topic("orders", 1);
    a.send("orders", 0, "first");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["order*"], "readOnly": true}));
    b.wait_for("orders", 1);
    b.ok(&format!("backup create {backups}"), "");
    let restore = format!("backup restore {backups} --topic orders");
    b.fails(&restore, "", &["the mirror `m`", "read-only"]);

    let plan = printed(&a.run(&format!("{restore} --as orders-old --dry-run"), ""));
    assert!(plan.contains("mirror m of site b"), "{plan}");
    a.ok(&format!("{restore} --as orders-old"), "");
    a.send("orders-old", 0, "second");
    b.wait_for("orders-old", 2);
    assert_eq!(b.texts("orders-old"), [["first", "second"]]);
}
