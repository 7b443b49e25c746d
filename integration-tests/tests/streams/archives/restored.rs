//! Counts and searches in queues whose offsets have a gap, as they do after `store restore`.

use std::path::Path;

use integration_tests::ask;
use integration_tests::cluster::{self, wait_until};
use integration_tests::shell::printed;
use integration_tests::wire::Wire;
use serde_json::{Value, json};

use super::support::{PAID, boundary, expire_log_files, paid, send_orders, start};

fn lose_the_disk_and_restore(data: &Path) {
    std::fs::remove_dir_all(data.join("data/store")).unwrap();
    let objects = format!("tieredStoreFilePath={}", data.join("objects").display());
    let mut restore = cluster::ferromq();
    restore.args([
        "server",
        "store",
        "restore",
        "--set",
        &objects,
        "--set",
        "mappedFileSizeCommitLog=262144",
    ]);
    let done = restore.arg("--data").arg(data.join("data")).output().unwrap();
    assert!(done.status.success(), "{}", printed(&done));
}

#[test]
#[ignore = "takes half a minute"]
fn a_gap_in_the_offsets_is_neither_counted_nor_the_end_of_a_search() {
    let data = tempfile::tempdir().unwrap();
    let (mut server, site) = start(data.path(), None, &[("fileReservedTime", "0")]);
    site.shell.ok("group create late", "");
    send_orders(server.broker, 0..40);
    site.shell.ok("group reset late -t shop --to start --yes", "");
    Wire::connect(server.broker).unwrap().ask(&ask::topic("%DLQ%late", 1)).unwrap();
    let dead_letter =
        |broker| ask::send_one(&mut Wire::connect(broker).unwrap(), "%DLQ%late", 0).unwrap();
    dead_letter(server.broker);
    let middle_ms = boundary();
    send_orders(server.broker, 40..80);
    site.shell
        .ok(&format!("event archive create audit --bus shop --days 400 --pattern {PAID}"), "");
    site.shell.ok("event archive create whole --bus shop --days 400", "");
    assert_eq!(site.settled("audit"), 72);
    expire_log_files(server.broker, &data.path().join("data/store"), 262_144);
    server.process.kill();
    lose_the_disk_and_restore(data.path());

    let (server, site) = start(data.path(), None, &[]);
    let file = "flows: [{name: peek, source: {type: rocketmq, config: {topic: shop}}, \
                targets: [{name: out, type: stdout}]}]";
    let since = remoting::clock::rfc3339(middle_ms);
    for (new, all) in [(0, 80), (40, 120)] {
        if new > 0 {
            send_orders(server.broker, 80..all);
            dead_letter(server.broker);
        }
        assert_eq!([site.settled("audit"), site.settled("whole")], [all / 10 * 9, all]);
        assert_eq!(site.get("/v1/archives/audit/status")["missed"], 0);
        let newer = format!("archive('audit') WHERE stored_ms >= {middle_ms}");
        assert_eq!(site.totals(&newer), paid(40..all));
        let group = wait_until("the lag", || {
            Some(site.get("/v1/groups/late")).filter(|it| it["lag"] == all)
        });
        assert_eq!(group["offsetLag"], all);
        let reset = |to: &str| {
            let body = json!({"topic": "shop", "to": to});
            site.call("POST", "/v1/groups/late/reset?dryRun=true", &body)["skipped"].take()
        };
        assert_eq!(reset("end"), all);
        assert_eq!(site.get("/v1/topics/shop/volume")["total"], all);
        wait_until("the dead letters", || {
            site.get("/v1/groups/late")["deadLetters"] == 1 + new / 40
        });
        let read = site.shell.ok(&format!("sub shop --since {since} --no-follow"), "");
        assert_eq!(read.lines().count() as u64, all - 40);
        let producers = site.get("/v1/topics/shop/producers");
        let sampled = producers["items"].as_array().unwrap().iter().map(|it| &it["messages"]);
        assert_eq!(sampled.filter_map(Value::as_u64).sum::<u64>(), all, "{producers}");
        let previewed = site.shell.ok("flow test --stored -f - --limit 100 -o json", file);
        assert!(previewed.contains("e39\""), "{previewed}");
        site.start_replay(&format!("r{new}"), "audit", middle_ms..boundary());
        assert_eq!(site.replayed(&format!("r{new}")), paid(40..all));
    }
    let export =
        format!("event archive export audit --out {}", data.path().join("export").display());
    assert_eq!(site.shell.json(&export)["events"], 108);
}
