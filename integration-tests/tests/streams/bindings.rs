//! `ferromq schema code`: the files that it writes, and its errors.

mod compilers;

use std::fs;

use integration_tests::cluster::wait_until;
use integration_tests::shell::{self, Shell};
use serde_json::json;

/// Starts with access control, and returns the super user and the user `ada`, who has no permissions.
fn start() -> (impl Sized, Shell, Shell) {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (server, anonymous) =
        shell::start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let boss = anonymous.signed_in("boss", "open-sesame");
    boss.ok("user create ada", "her-own-secret\n");
    wait_until("the event bridge", || {
        boss.run("event bus create shop --topic sales", "").status.success()
    });
    (server, boss, Shell { user: Some(("ada", "her-own-secret")), ..boss })
}

/// A `schema` command for the bus `shop`.
fn schema(shell: &Shell, arguments: &str) -> String {
    format!("schema {arguments} --bus shop --proxy {}", shell.proxy)
}

#[test]
fn generating_again_replaces_only_files_that_the_user_has_not_changed() {
    let (_server, boss, _) = start();
    let root = tempfile::tempdir().unwrap();
    let out = root.path().join("out");
    let save = |fields| {
        let text = json!({ "properties": fields }).to_string();
        boss.ok(&schema(&boss, "create order.paid --file -"), &text)
    };
    let command = |flags: &str| {
        schema(&boss, &format!("code order.paid --language python --out {}{flags}", out.display()))
    };
    let result = |flags: &str, path: &str| {
        let rows = boss.json(&command(flags));
        rows.as_array().unwrap().iter().find(|row| row["path"] == path).unwrap()["result"].clone()
    };
    let read = |path: &str| fs::read_to_string(out.join(path)).unwrap();
    let types = "events/events.py";

    save(json!({"total": {"type": "number"}}));
    assert!(boss.ok(&command(" --dry-run"), "").contains("events/events.py would be created"));
    assert!(!out.exists());
    assert_eq!(result(" --library-only", types), "created");
    assert!(read(types).contains(r#""shop", "sales", "order.paid""#), "{}", read(types));
    assert_eq!(result("", "producer.py"), "created");
    assert_eq!(result("", types), "unchanged");

    save(json!({"total": {"type": "number"}, "coupon": {"type": "string"}}));
    fs::write(out.join("producer.py"), "mine").unwrap();
    fs::write(out.join("events/client.py"), "mine").unwrap();
    boss.fails(&command(""), "", &["overwrite your changes to events/client.py", "--yes"]);
    assert!(read("events/client.py") == "mine" && !read(types).contains("coupon"));
    assert_eq!(result(" --yes", "events/client.py"), "overwritten");
    assert!(read("producer.py") == "mine" && read(types).contains("coupon"));
    assert_eq!(result(" --version 1", types), "updated");
    assert!(!read(types).contains("coupon"));
}

#[test]
fn a_request_needs_permission_and_existing_schemas() {
    let (_server, boss, ada) = start();
    let out = tempfile::tempdir().unwrap();
    boss.ok(&schema(&boss, "create a --file -"), "{}");
    let command = |arguments: &str| {
        schema(&boss, &format!("code {arguments} --language go --out {}", out.path().display()))
    };
    for (arguments, error) in [
        ("a b", "no schema of the type `b`"),
        ("a --version 2", "no version `2`"),
        ("a a --version 1", "`version` applies to one event type"),
        ("a --package ../up", "`package` is invalid"),
    ] {
        boss.fails(&command(arguments), "", &[error]);
    }
    ada.fails(&command("a"), "", &["ada"]);
    assert_eq!(fs::read_dir(out.path()).unwrap().count(), 0);
    boss.ok("user allow ada Bus:shop --actions Get", "");
    wait_until("the permission", || ada.run(&command("a"), "").status.success());
}
