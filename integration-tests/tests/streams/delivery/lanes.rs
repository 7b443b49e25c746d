//! The lanes of a group.

use std::collections::BTreeSet;
use std::sync::mpsc::Receiver;

use integration_tests::cluster::wait_until;
use tokio::runtime::Runtime;

use super::consume;
use crate::mirrors::harness::Site;

const KEYS: usize = 100;

/// Sends one message for each key, and returns the keys that each consumer gets.
fn round(site: &Site, name: &str, consumers: &[&Receiver<String>]) -> Vec<BTreeSet<usize>> {
    let messages = (0..KEYS).map(
        |key| serde_json::json!({"body": format!("{name} {key}"), "keys": [format!("k{key}")]}),
    );
    super::post(site.proxy(), "/v1/topics/t/messages", &messages.collect());

    let mut all = vec![BTreeSet::new(); consumers.len()];
    wait_until("all keys", || {
        for (keys, bodies) in all.iter_mut().zip(consumers) {
            for body in bodies.try_iter() {
                let key = body.strip_prefix(name).unwrap_or_else(|| panic!("{body} came again"));
                assert!(keys.insert(key.trim().parse().unwrap()), "{body} came twice");
            }
        }
        all.iter().map(BTreeSet::len).sum::<usize>() >= KEYS
    });
    wait_until("the acknowledgements", || {
        site.json("group lag g").as_array().unwrap().iter().all(|queue| queue["lag"] == 0)
    });
    all
}

#[test]
fn a_lane_keeps_its_keys_through_a_restart_and_falls_back_without_its_consumer() {
    let mut site = Site::separate("a", 1, 1, &[]);
    let runtime = Runtime::new().unwrap();
    site.ok("topic create t --queues 4", "");
    site.ok("group create g", "");
    site.ok("group lane create g canary --share 20 --for-user next-*", "");
    let proxy = site.proxy().to_string();
    let (_old, main) = consume(&runtime, &proxy, ("g", "t"), "current");
    let (new, canary) = consume(&runtime, &proxy, ("g", "t"), "next-1");
    let wait_for_members = |site: &Site, counts: [u64; 2]| {
        wait_until("the members", || {
            let lanes = site.json("group lane list g");
            [0, 1].map(|lane| lanes[lane]["members"].as_u64().unwrap()) == counts
        });
    };
    wait_for_members(&site, [1, 1]);

    let few = round(&site, "a", &[&canary, &main]).swap_remove(0);
    assert!((10..30).contains(&few.len()), "{few:?}");

    site.restart_broker(0);
    wait_for_members(&site, [1, 1]);
    assert_eq!(round(&site, "b", &[&canary, &main])[0], few);

    site.ok("group lane update g canary --share 60", "");
    let more = round(&site, "c", &[&canary, &main]).swap_remove(0);
    assert!(more.is_superset(&few) && more.len() > 45, "{more:?}");

    runtime.block_on(new.shutdown());
    wait_for_members(&site, [0, 1]);
    round(&site, "d", &[&main]);
    site.ok("group lane delete g canary", "");
    round(&site, "e", &[&main]);
}
