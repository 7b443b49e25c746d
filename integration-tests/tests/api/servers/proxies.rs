//! The links of a proxy to other consoles, and its start and end in the list of changes.

use integration_tests::cluster::{Standalone, wait_until};
use serde_json::json;

use super::site::{Http, Site, column};

#[test]
fn a_start_a_stop_and_a_loss_are_recorded_once() {
    let site = Site::start(&["a", "b"], &[]);
    let (mut stopped, _) = site.second_proxy();
    let (mut killed, _) = site.second_proxy();
    let kinds = |process: u32| {
        column(&site.http.get(&format!("changes?sort=time&q=@{process}%20address")), "kind")
    };
    wait_until("the start", || kinds(killed.id()) == json!(["proxyStart"]));
    wait_until("the reports", || site.http.get("proxies")["total"] == 3);
    stopped.terminate().unwrap();
    stopped.ended().unwrap();
    killed.kill();
    wait_until("the closed connections", || site.http.get("proxies")["total"] == 1);
    wait_until("the loss", || kinds(killed.id()) == json!(["proxyStart", "proxyLoss"]));
    assert_eq!(kinds(stopped.id()), json!(["proxyStart", "proxyStop"]));
}

#[test]
fn only_web_addresses_are_accepted_as_links() {
    let start = |links| {
        let data = tempfile::tempdir().unwrap();
        let settings =
            [("httpPort", "off"), ("mappedFileSizeCommitLog", "1048576"), ("consoleLinks", links)];
        Standalone::start(data.path(), &settings)
            .map(|it| Http::when_ready(it.proxy).get("console-links"))
    };
    assert_eq!(
        start("上海 = https://b.example/console/?a=1#/topics, test=http://c.example:8081").unwrap()
            ["links"],
        json!([{"name": "上海", "url": "https://b.example/console/?a=1#/topics"}, {"name": "test", "url": "http://c.example:8081"}])
    );
    for links in [
        "a=javascript:void(0)",
        "a=ftp://b.example",
        "a=//b.example",
        "a=http://u:p@b.example",
        "http://b.example",
    ] {
        let error = format!("{:#}", start(links).unwrap_err());
        assert!(error.contains("consoleLinks"), "{links}: {error}");
    }
}
