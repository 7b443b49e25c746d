//! Archives while broker groups are retired, returned to service and replaced.

use std::path::Path;

use integration_tests::cluster::{self, wait_until};
use remoting::clock;
use serde_json::{Value, json};

use super::faults::Servers;
use super::support::{PAID, Site, boundary, expire_log_files, paid, send_orders};

const FILE_BYTES: usize = 256 << 10;
const RETIRE: &str = "--yes --grace 0s --wait --timeout 5m";
const ARCHIVES: [&str; 2] = ["audit", "whole"];

/// All columns of both archives, with the place of each event.
fn rows(site: &Site) -> [Value; 2] {
    ARCHIVES.map(|name| {
        let sql = format!("SELECT *, broker, queue, offset FROM archive('{name}') ORDER BY id");
        wait_until("the rows", || site.try_sql(&sql).ok()).0
    })
}

fn export(site: &Site, data: &Path) -> [Value; 2] {
    let export = |name| format!("event archive export {name} --out {}", data.join(name).display());
    ARCHIVES.map(|name| site.shell.json(&export(name))["events"].take())
}

/// The ids on all pages of a search in the browser.
fn browse(site: &Site, archive: &str, query: &str) -> Vec<Value> {
    let mut items = Vec::new();
    let mut after = String::new();
    loop {
        let page = site.get(&format!("/v1/archives/{archive}/messages?limit=70{query}{after}"));
        items.extend(page["items"].as_array().unwrap().iter().cloned());
        let Some(next) = page["next"].as_str() else { return items };
        after = format!("&after={next}");
    }
}

fn row<'a>(rows: &'a Value, kind: &str, name: &str) -> &'a Value {
    let found = rows.as_array().unwrap().iter().find(|it| it["kind"] == kind && it["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name} in {rows}"))
}

#[test]
#[ignore = "takes a minute"]
fn archived_events_move_once_and_keep_their_times_and_places() {
    let data = tempfile::tempdir().unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let servers = Servers { data: data.path(), nameserver, file_bytes: FILE_BYTES };
    let brokers = ["a", "b", "c"].map(|name| servers.broker(name, 0));
    let (_proxy, site) = servers.proxy();
    wait_until("the brokers", || site.shell.ok("cluster broker list", "").lines().count() == 4);
    site.shell.ok("topic create shop --queues 4", "");
    site.shell.ok("event bus create shop", "");
    site.shell
        .ok(&format!("event archive create audit --bus shop --days 400 --pattern {PAID}"), "");
    site.shell.ok("event archive create whole --bus shop --days 400", "");
    send_orders(brokers[0].1, 0..200);
    send_orders(brokers[1].1, 200..300);
    assert_eq!(site.settled("audit"), 270);
    assert_eq!(export(&site, data.path()), [270, 300]);
    let from_ms = boundary();
    send_orders(brokers[0].1, 300..400);
    let until_ms = boundary();
    site.settled("audit");
    expire_log_files(brokers[0].1, &data.path().join("a"), FILE_BYTES);
    let before = rows(&site);

    let plan = site.shell.json("cluster broker retire a --dry-run");
    assert_eq!(row(&plan["dependents"], "archive", "audit")["count"], 270);
    assert_eq!(row(&plan["dependents"], "archive", "whole")["count"], 300);
    assert_eq!(row(&plan["leftBehind"], "pastEvents", "shop")["count"], 300);
    let mut killed = cluster::ferromq();
    killed.args(format!("cluster broker retire a --to-broker b {RETIRE}").split(' '));
    let mut killed = killed.env("NAMESRV_ADDR", nameserver.to_string()).spawn().unwrap();
    wait_until("the move", || site.shell.ok("topic list --all", "").contains("_audit%"));
    killed.kill().unwrap();
    killed.wait().unwrap();
    assert_eq!(rows(&site), before);
    site.shell.ok(&format!("cluster broker retire a {RETIRE}"), "");
    assert_eq!(rows(&site), before);

    // The group returns to service, and its later events become a second part.
    site.shell.ok("cluster broker retire a --cancel --yes", "");
    send_orders(brokers[0].1, 400..500);
    assert_eq!([site.settled("audit"), site.settled("whole")], [450, 500]);
    let before = rows(&site);
    site.shell.ok(&format!("cluster broker retire a --to-broker b {RETIRE}"), "");
    site.shell.ok(&format!("cluster broker retire b --to-broker c {RETIRE}"), "");
    assert_eq!(rows(&site), before);
    assert_eq!(export(&site, data.path()), [180, 200]);
    assert_eq!(export(&site, data.path()), [0, 0]);
    read_by_time(&site, from_ms, until_ms);
    change_and_delete(&site);
}

fn read_by_time(site: &Site, from_ms: i64, until_ms: i64) {
    let between = format!("type = 'paid' AND stored_ms >= {from_ms} AND stored_ms < {until_ms}");
    for (name, all, within) in [("audit", 450, 90), ("whole", 500, 100)] {
        assert_eq!(site.totals(&format!("archive('{name}') WHERE {between}")), paid(300..400));
        assert_eq!(site.totals(&format!("archive('{name}') WHERE id = 'e301'")), paid(301..302));
        assert_eq!((site.settled(name), browse(site, name, "").len()), (json!(all), all));
        let times = format!("&fromMs={from_ms}&toMs={}", until_ms - 1);
        assert_eq!(browse(site, name, &times).len(), within);
        let [found] = &browse(site, name, "&q=key:e301")[..] else { panic!("not one message") };
        for id in [&found["position"], &found["id"]] {
            let shown = site.get(&format!("/v1/archives/{name}/messages/{}", id.as_str().unwrap()));
            let facts = |it: &Value| json!([it["body"], it["storedMs"], it["position"]]);
            assert_eq!(facts(&shown), facts(found));
        }
    }
    site.start_replay("some", "audit", from_ms..until_ms);
    assert_eq!(site.replayed("some"), paid(300..400));
    site.start_replay("all", "whole", 200_000_000_000..clock::now_ms());
    assert_eq!(site.replayed("all"), json!([[500, 500, 124_750]]));
    assert_eq!(site.sql("SELECT count(*) FROM bus('shop') WHERE broker = 'c'"), json!([[0]]));
}

fn change_and_delete(site: &Site) {
    site.shell.ok("event archive update whole --days 500", "");
    let parts = site.get("/v1/archives/whole")["moved"].take();
    assert_eq!(parts.as_array().unwrap().len(), 3);
    for part in parts.as_array().unwrap() {
        let described = site.shell.json(&format!("topic show {}", part["topic"].as_str().unwrap()));
        assert_eq!(described[0]["attributes"]["reserve.time"], "12000");
    }
    site.shell.fails("event archive delete whole", "", &["500 events of the archive `whole`"]);
    for name in ARCHIVES {
        site.shell.ok(&format!("event archive delete {name} --yes"), "");
    }
    wait_until("the deletion of the topics", || {
        !site.shell.ok("topic list --all", "").contains("EVENTBRIDGE_ARCHIVE")
    });
}
