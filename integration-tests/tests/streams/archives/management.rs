//! Creating, changing and deleting archives.

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, shell};
use protocol::body::TopicConfig;
use protocol::header::send::Send;
use protocol::header::topic::GetTopicConfig;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::request::RequestCode;
use protocol::retention::{Retention, Time};
use serde_json::{Value, json};

use super::support::{PAID, Site, boundary, paid, send_orders, start};

fn reserve_time(site: &Site, topic: &str) -> Value {
    let export = site.shell.json("export");
    let entry = export["topics"].as_array().unwrap().iter().find(|it| it["name"] == topic);
    entry.unwrap()["attributes"]["reserve.time"].clone()
}

#[test]
fn archives_without_a_pattern_raise_the_retention_of_their_bus_and_restore_it() {
    let data = tempfile::tempdir().unwrap();
    let (_server, site) = start(data.path(), None, &[]);
    for (command, hours) in [
        // The broker's default of 72 hours is longer.
        ("event archive create short -b shop --days 1", None),
        ("topic update shop --attribute reserve.time=100 --yes", Some("100")),
        ("event archive create month -b shop --days 30", Some("720")),
        ("event archive create year -b shop --days 400", Some("9600")),
        ("event archive update month --days 10", Some("9600")),
        ("event archive delete year --yes", Some("240")),
    ] {
        site.shell.ok(command, "");
        assert_eq!(reserve_time(&site, "shop"), json!(hours), "{command}");
        let described = site.shell.json("topic show shop");
        let kept: i64 = hours.map_or(72, |it| it.parse().unwrap());
        assert_eq!(described[0]["tieredRetentionMs"], kept * 3_600_000, "{command}");
    }
    let said = printed(&site.shell.run("event archive delete month --yes", ""));
    assert!(said.contains("the bus `shop` keeps its events for 100 hours"), "{said}");
    assert_eq!(reserve_time(&site, "shop"), "100");
    site.shell.fails("event bus delete shop --yes", "", &["is in use by the archive"]);
    site.shell.ok("event archive create short -b shop --days 1", "");
    site.shell.fails(
        "event archive create short -b shop --days 3",
        "",
        &["already exists", "event archive update"],
    );
    assert!(site.shell.ok("event archive show short", "").contains("1 day, in the bus's topic"));
    site.shell.fails("event archive create short -b default --days 1", "", &["another bus"]);
}

#[test]
fn an_archive_needs_no_tiered_storage_and_never_shortens_the_retention_of_its_bus() {
    let (server, shell) = shell::start(&[]);
    wait_until("the bus", || shell.run("event bus create shop", "").status.success());
    send_orders(server.0.broker, 0..10);
    let mut wire = Wire::connect(server.0.broker).unwrap();
    let mut time = || {
        let (_, body) = wire.ask(&GetTopicConfig { topic: "shop".to_owned() }).unwrap();
        Retention::of(&protocol::json::read::<TopicConfig>(&body).unwrap().attributes).time
    };

    let days = |count: i64| count * 86_400_000;
    for (retention, own, archived) in [
        ("default", Time::Default, Time::AtLeast(days(30))),
        ("90m", Time::Limited(5_400_000), Time::Limited(days(30))),
        ("100d", Time::Limited(days(100)), Time::Limited(days(100))),
        ("unlimited", Time::Unlimited, Time::Unlimited),
    ] {
        shell.ok(&format!("topic update shop --retention {retention} --yes"), "");
        shell.ok("event archive create month -b shop --days 30", "");
        assert_eq!(time(), archived, "{retention}");
        assert!(!shell.ok("event archive show month", "").contains("tiered"), "{retention}");

        let loss = "10 events of the archive `month` expire";
        shell.fails("topic update shop --retention 10d", "", &[loss, "after 240 hours", "--yes"]);
        shell.fails("topic update shop --retention-bytes 1MB", "", &[loss, "1000000 bytes"]);

        shell.ok("event archive delete month --yes", "");
        assert_eq!(time(), own, "{retention}");
    }

    shell.ok("topic update shop --retention-bytes 1MB --yes", "");
    shell.fails("event archive create month -b shop --days 30", "", &["retention.bytes"]);
    shell.ok(&format!("event archive create paid -b shop --days 30 --pattern {PAID}"), "");
}

#[test]
fn files_manage_archives_and_no_command_drops_events_unasked() {
    let data = tempfile::tempdir().unwrap();
    let (server, site) = start(data.path(), None, &[]);
    send_orders(server.broker, 0..10);
    let file =
        "archives:\n- {name: audit, bus: shop, retentionDays: 30, pattern: {type: [paid]}}\n";
    assert!(site.shell.apply(file).contains("1 archive\n"));
    assert!(site.shell.ok("apply -f - --dry-run", file).contains("create 0, update 0"));
    assert_eq!(site.settled("audit"), 9);
    assert!(site.shell.ok("event archive show audit", "").contains("30 days, as copies"));
    let exported = site.shell.ok("export", "");
    assert!(
        exported.contains("name: audit") && !exported.contains("EVENTBRIDGE_ARCHIVE"),
        "{exported}"
    );

    let loss = ["drop 9 events of the archive `audit`", "--yes"];
    site.shell.fails("event archive delete audit", "", &loss);
    site.shell.fails("apply -f - --prune", "archives: []", &loss);
    let mut without = site.shell.json("export");
    without["archives"] = json!([]);
    site.shell.fails("apply -f - --prune", &without.to_string(), &loss);
    site.shell.fails("apply -f -", &file.replace("30", "0"), &["cannot give up its retention"]);
    site.shell.ok("event archive delete audit --yes", "");
    assert!(!site.shell.ok("topic list --all", "").contains("ARCHIVE"));
    assert!(site.try_sql("SELECT 1 FROM archive('audit')").unwrap_err().contains("does not exist"));
    site.shell.ok("apply -f -", &exported);
    assert_eq!((site.settled("audit"), site.shell.ok("export", "")), (json!(9), exported));

    site.shell.ok("event archive create whole -b shop --days 9", "");
    let narrow = format!("event archive update whole --pattern {PAID}");
    site.shell.fails(&narrow, "", &["up to 10 events", "new pattern does not match", "--yes"]);
    site.shell.ok(&format!("{narrow} --yes"), "");
    site.shell.fails("event archive update whole --pattern {}", "", &["--no-filter"]);
    site.shell.ok("event archive update whole --no-filter", "");
    assert_eq!(site.totals("archive('whole')"), json!([[10, 10, 45]]));
    for command in ["topic purge shop", "topic delete shop"] {
        // The command finds the proxy once that has reported to the broker.
        wait_until(command, || {
            printed(&site.shell.run(command, ""))
                .contains("and empty the archive `whole`; add --yes")
        });
    }
}

/// Stores an archive of the bus `shop` as release 4282886 did.
fn store_old_archive(broker: std::net::SocketAddr, name: &str, pattern: Option<&str>) {
    let archive =
        json!({"name": name, "bus": "shop", "description": "", "pattern": pattern, "createdMs": 5});
    let key = format!("KEYS\u{1}archive/{name}\u{2}");
    let body = json!({"value": archive}).to_string();
    let header = Send { properties: Some(&key), ..Send::plain("tests", EVENT_RULES_TOPIC, 0) };
    let request = ask::send(RequestCode::SendMessageV2, &header, body.into_bytes());
    success(request.code, Wire::connect(broker).unwrap().call(request).unwrap()).unwrap();
}

#[test]
fn an_archive_of_an_earlier_release_is_a_pattern_until_it_gets_a_retention() {
    let (server, shell) = shell::start(&[]);
    let site = Site::new(shell);
    wait_until("the bus", || shell.run("event bus create shop", "").status.success());
    send_orders(server.0.broker, 0..10);
    let pattern = r#"{"detail-type": ["paid"]}"#;
    store_old_archive(server.0.broker, "all", None);
    store_old_archive(server.0.broker, "a", Some(pattern));
    let describe = || site.amazon("DescribeArchive", &json!({"ArchiveName": "a"}));
    wait_until("the archive", || describe()["EventPattern"] == pattern);
    assert_eq!(describe()["RetentionDays"], 0);
    assert!(describe()["StateReason"].as_str().unwrap().contains("UpdateArchive"));
    assert_eq!(site.totals("archive('a')"), paid(0..10));
    assert_eq!(site.totals("archive('all')"), json!([[10, 10, 45]]));
    site.start_replay("again", "a", 200_000_000_000..boundary());
    assert_eq!(site.replayed("again"), paid(0..10));
    let update = |days: Value| {
        site.amazon("UpdateArchive", &json!({"ArchiveName": "a", "RetentionDays": days}))
    };
    for (days, reason) in [(json!(-1), "0 to 36500"), (json!("3"), "integer")] {
        assert!(update(days)["message"].as_str().unwrap().contains(reason), "{reason}");
    }
    assert_eq!(update(json!(30))["RetentionDays"], 30);
    assert_eq!(site.settled("a"), 9);
    let listed = &site.amazon("ListArchives", &json!({}))["Archives"][0];
    assert!(listed["EventCount"] == 9 && listed["SizeBytes"].as_i64() > Some(900), "{listed}");
}

#[test]
fn an_archive_has_the_permissions_of_its_bus() {
    let first = ("initAuthenticationUser", r#"{"username":"root","password":"secret"}"#);
    let (_server, shell) = shell::start(&[("auth.enabled", "true"), first]);
    let root = shell.signed_in("root", "secret");
    root.apply("buses: [{name: shop}, {name: payroll}]\narchives: [{name: hidden, bus: payroll, retentionDays: 1}]");
    root.ok("user create clerk", "secret");
    root.ok("user allow clerk Bus:shop --actions Sub,Update", "");
    let clerk = Site::new(shell::Shell { user: Some(("clerk", "secret")), ..shell });
    let create = format!("event archive create own --bus shop --days 1 --pattern {PAID}");
    wait_until("the policy", || clerk.shell.run(&create, "").status.success());
    assert_eq!(clerk.sql("SELECT count(*) FROM archive('own')"), json!([[0]]));
    for name in ["hidden", "absent"] {
        let refusal = clerk.try_sql(&format!("SELECT 1 FROM archive('{name}')")).unwrap_err();
        assert!(refusal.contains("no permission") && !refusal.contains("payroll"), "{refusal}");
        for part in ["", "/status", "/messages"] {
            assert_eq!(clerk.get(&format!("/v1/archives/{name}{part}"))["code"], "forbidden");
        }
    }
    let listed = clerk.shell.ok("event archive list", "");
    assert!(listed.contains("own") && !listed.contains("hidden"), "{listed}");
    clerk.shell.fails("event archive show hidden", "", &["Sub or Get on the bus of the archive"]);
    clerk.shell.fails(
        "event archive delete own --yes",
        "",
        &["no permission", "Delete on Bus:shop"],
    );
    clerk.shell.fails("event archive create hidden --bus shop --days 2", "", &["another bus"]);
    clerk.shell.fails("event replay r --bus shop --archive hidden", "", &["has no archive"]);
}

#[test]
fn a_change_of_a_topic_names_the_archived_events_that_it_costs() {
    let data = tempfile::tempdir().unwrap();
    let (server, site) = start(data.path(), None, &[]);
    site.shell.ok("event archive create whole -b shop --days 30", "");
    site.shell.ok(&format!("event archive create audit -b shop --days 30 --pattern {PAID}"), "");
    send_orders(server.broker, 0..80);
    assert_eq!(site.settled("audit"), 72);
    let hidden = "hide 60 events of the archive `whole`";
    let all = "80 events of the archive `whole`";
    let expiring = format!("let {all} expire after 100 hours");
    for (command, effect) in [
        ("update shop --queues 1", hidden),
        ("update shop --access write", &format!("hide {all}")),
        ("update shop --attribute reserve.time=100", &expiring),
        ("update shop --attribute reserve.time=", "expire after 72 hours"),
        ("purge shop", "drop 80 events and empty the archive `whole`"),
        ("delete shop", "drop 80 events and empty the archive `whole`"),
    ] {
        site.shell.fails(&format!("topic {command}"), "", &[effect, "--yes"]);
    }
    let mut file = site.shell.json("export");
    let mut topics = file["topics"].as_array_mut().unwrap().iter_mut();
    let shop = topics.find(|topic| topic["name"] == "shop").unwrap();
    shop["attributes"].as_object_mut().unwrap().remove("reserve.time");
    shop["retention"] = json!("default");
    site.shell.fails("apply -f -", &file.to_string(), &[all, "expire after 72 hours"]);
    site.shell.fails(
        "apply -f -",
        "topics: [{name: shop, readQueues: 1, writeQueues: 1}]",
        &[hidden],
    );
    let refusal = site.call("PUT", "/v1/topics/shop", &json!({"queues": 1}));
    assert!(refusal.to_string().contains(hidden), "{refusal}");

    site.shell.ok("topic update shop --queues 8 --attribute reserve.time=800", "");
    assert_eq!([site.settled("audit"), site.settled("whole")], [72, 80]);
}
