//! Broadcasting groups.

use std::collections::BTreeSet;

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{RETIRE, consume, drain, next};
use crate::mirrors::harness::Site;

fn lags(site: &Site) -> Vec<i64> {
    let instances = site.json("group instances all");
    instances.as_array().unwrap().iter().map(|instance| instance["lag"].as_i64().unwrap()).collect()
}

#[test]
fn each_sdk_consumer_gets_all_messages_through_a_killed_proxy_and_master() {
    let mut site = Site::replicated("a", 2);
    let runtime = Runtime::new().unwrap();
    site.ok("topic create t --queues 2", "");
    site.ok("group create all --model broadcasting", "");
    site.ok("pub t earlier", "");

    let proxies = format!("{};{}", site.proxies[0].1, site.proxies[1].1);
    let consumers = [(); 3].map(|()| consume(&runtime, &proxies, ("all", "t"), "web"));
    wait_until("the instances", || lags(&site) == [0; 3]);

    let mut sent = BTreeSet::new();
    for round in 0..3 {
        match round {
            1 => site.replace_proxy(0),
            2 => site.kill_master("broker-a"),
            _ => {}
        }
        for number in 0..8 {
            let body = format!("{round}.{number}");
            super::post(site.proxy(), "/v1/topics/t/publish", &body.parse().unwrap());
            sent.insert(body);
        }
    }

    for (_, bodies) in &consumers {
        let mut missing = sent.clone();
        while !missing.is_empty() {
            let body = next(bodies);
            assert!(sent.contains(&body), "{body}");
            missing.remove(&body);
        }
    }
    for (consumer, _) in consumers {
        runtime.block_on(consumer.shutdown());
    }
    wait_until("the end of the instances", || lags(&site).is_empty());
}

#[test]
fn a_retirement_waits_for_the_slowest_instance_which_then_misses_nothing() {
    let mut site = Site::separate("a", 1, 1, &[]);
    site.ok("topic create t --queues 2", "");
    site.ok("group create all --model broadcasting", "");
    let receive = |site: &Site, instance: &str, count| {
        drain(site.proxy(), "all", &format!("topic=t&instance={instance}"), count)
    };
    for instance in ["fast", "slow"] {
        receive(&site, instance, 0);
    }
    site.ok("pub t", "1\n2\n3\n");
    assert_eq!(receive(&site, "fast", 3), ["1", "2", "3"]);
    assert_eq!(lags(&site), [0, 3]);

    site.add_broker();
    let report = crate::mirrors::harness::printed(
        &site.run("cluster broker retire broker-a --grace 0s --yes", ""),
    );
    assert!(report.contains("unread"), "{report}");
    wait_until("the new route", || site.run("pub t 4", "").status.success());
    site.replace_proxy(0);
    assert_eq!(receive(&site, "slow", 4), ["1", "2", "3", "4"]);

    site.ok(RETIRE, "");
    site.kill_broker(0);
    assert_eq!(receive(&site, "fast", 1), ["4"]);
}

#[test]
fn a_change_of_the_model_asks_before_it_skips_a_backlog() {
    let site = Site::ours("a");
    site.ok("topic create t --queues 1", "");
    site.ok("pub t", "1\n2\n");
    site.create_group("all");
    site.commit("all", "t", 0, 1);
    site.fails("group instances all", "", &["does not broadcast"]);
    site.fails("group update all --model broadcasting", "", &["skip 1 unread message"]);
    site.ok("group update all --model broadcasting --yes", "");
    site.wait_for_offset("all", "t", 0, 2);
    site.fails("group lane update all canary --share 5 --for-user u", "", &["cannot have lanes"]);

    assert!(drain(site.proxy(), "all", "topic=t&instance=a", 0).is_empty());
    site.ok("pub t 3", "");
    site.ok("group update all --model clustering", "");
    assert_eq!(drain(site.proxy(), "all", "topic=t", 1), ["3"]);
}

#[test]
fn an_instance_counts_in_new_queues_and_on_a_broker_that_lacked_its_group() {
    let mut site = Site::separate("a", 1, 1, &[]);
    site.ok("topic create t --queues 1", "");
    site.ok("group create all --model broadcasting", "");
    site.add_broker();
    site.ok("topic update t --every-broker --yes", "");
    wait_until("the route", || site.queues("t").len() == 2);
    site.replace_proxy(0);
    let receive = |instance: &str, count| {
        drain(site.proxy(), "all", &format!("topic=t&instance={instance}"), count)
    };
    for instance in ["fast", "slow"] {
        receive(instance, 0);
    }

    site.ok("topic update t --queues 2 --yes", "");
    wait_until("the new queues", || site.queues("t").len() == 4);
    (0..4).for_each(|queue| site.send("t", queue, queue.to_string()));
    wait_until("the lag", || lags(&site) == [4, 4]);
    for instance in ["fast", "slow"] {
        assert_eq!(receive(instance, 4), ["0", "1", "2", "3"]);
    }

    site.ok("group update all --model clustering", "");
    assert!(site.json("group lag all").as_array().unwrap().iter().all(|queue| queue["lag"] == 0));
}

#[test]
fn a_redrive_sends_one_copy_of_a_message_on_which_several_instances_have_failed() {
    let site = Site::ours("a");
    site.ok("topic create t --queues 1", "");
    site.ok("group create all --model broadcasting --retries 0", "");
    let receive = |instance: &str| {
        let path = format!("/v1/groups/all/receive?topic=t&max=32&waitMs=0&instance={instance}");
        super::post(site.proxy(), &path, &Value::Null)["messages"].as_array().unwrap().clone()
    };
    assert!(receive("a").is_empty() && receive("b").is_empty());
    site.ok("pub t poison", "");

    for instance in ["a", "b"] {
        let message = wait_until("the message", || receive(instance).pop());
        let returned = json!({"receipts": [message["receipt"]], "invisibleMs": 0});
        super::post(site.proxy(), "/v1/groups/all/change-invisible", &returned);
    }
    wait_until("the dead letters", || {
        assert!(receive("a").is_empty() && receive("b").is_empty());
        site.json("group list")[0]["deadLetters"] == 2
    });
    site.ok("dead redrive -g all --yes", "");
    site.wait_for("%RETRY%all", 1);
    assert_eq!(site.texts("%RETRY%all").concat(), ["poison"]);
    assert_eq!(drain(site.proxy(), "all", "topic=t&instance=a", 1), ["poison"]);
}
