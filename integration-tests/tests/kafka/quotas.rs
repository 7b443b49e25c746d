//! The quotas of a cluster, with Kafka's clients and the command line as its users.

use std::time::Duration;

use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError::{
    ClusterAuthorizationFailed, InvalidRequest, PolicyViolation,
};
use kafka_protocol::messages::*;
use remoting::clock;
use serde_json::json;

use crate::access::{secured, signed_in};
use crate::brokers::{master, masters};
use crate::client::{
    Answer, Client, answer, decode, fetch_request, final_answer, plain, record, retry, text,
};
use crate::commands::commit;
use crate::http::Api;
use crate::setup::Site;

#[test]
fn a_team_at_its_storage_limit_is_refused_until_a_purge_while_others_continue() {
    let site = Site::cluster(2, 1);
    site.shell.apply(
        "quotas: [{name: 'Team:ads-*', storage: 100KiB}]\n\
         topics: [{name: ads-clicks, queues: 1}, {name: shop, queues: 1}]",
    );
    let mut client = site.client();
    let mut send = |topic: &str, partition: i32| {
        final_answer(|| client.produce(topic, partition, plain(&[record("x".repeat(15_000))])))
    };

    // The other broker group has stored nothing, and refuses too.
    let stored = (0..10).take_while(|_| send("ads-clicks", 0).is_ok()).count();
    assert!((3..=7).contains(&stored), "{stored}");
    site.wait_for_text("doctor", "its sends are refused");
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(send("ads-clicks", 1), Err(PolicyViolation));
    site.shell.fails("pub ads-clicks", "x\n", &["the storage quota of Team:ads-* is used up"]);
    let (status, error) = Api::new(&site, None).send("POST topics/ads-clicks/publish", &json!("x"));
    assert_eq!(status, 403, "{error}");
    assert_eq!(send("shop", 0), Ok(0));
    assert_eq!(retry(|| site.client().read("ads-clicks", 0, 0)).len(), stored);

    site.shell.ok("topic purge ads-clicks --yes", "");
    wait_until("room for the team", || send("ads-clicks", 1).is_ok());
}

#[test]
fn the_queues_of_a_team_are_counted_on_all_broker_groups() {
    let site = Site::cluster(2, 1);
    let file = |queues: u32, topics: &str| {
        format!(
            "roles: [{{name: ads, base: admin, names: ['ads-*']}}]\n\
             quotas: [{{name: 'Team:ads', queues: {queues}}}]\ntopics: [{topics}]"
        )
    };
    let refusal = ["the queue quota of Team:ads"];
    site.shell.fails("apply -f - --dry-run", &file(7, "{name: ads-a, queues: 4}"), &refusal);
    site.shell.apply(&file(10, "{name: ads-a, queues: 4}"));

    site.shell.fails("topic create ads-b --queues 2", "", &refusal);
    site.shell.fails("topic update ads-a --queues 6 --yes", "", &refusal);
    site.shell.fails("apply -f -", "groups: [{name: ads-g, retryQueues: 500}]", &refusal);
    site.shell.apply("groups: [{name: ads-g}]");
    let mut client = site.client();
    assert_eq!(final_answer(|| client.create("ads-b", 8, &[])), Err(PolicyViolation));
    assert_eq!(final_answer(|| client.grow("ads-a", 20)), Err(PolicyViolation));
    retry(|| client.create("shop", 8, &[]));

    let row = site.shell.json("cluster quota list")[0].take();
    assert_eq!([&row["max"], &row["used"]], [10, 8]);
    assert!(site.shell.ok("export", "").contains("Team:ads"));
    site.shell.ok("apply -f - --prune --yes", "quotas: []");
    site.shell.ok("topic create ads-b --queues 2", "");
}

#[test]
fn a_low_rate_reaches_a_consumer_one_batch_at_a_time() {
    let site = Site::standalone(&[]);
    check_low_rate(&site, site.client(), site.client());
}

#[test]
fn the_rate_of_a_group_applies_at_a_proxy_that_does_not_coordinate_it() {
    let site = Site::cluster(1, 2);
    check_low_rate(&site, site.client(), Client::connect(site.proxies[1].1));
}

#[test]
fn the_rate_of_a_group_applies_at_a_broker_that_does_not_coordinate_it() {
    let site = masters(&[&[], &[]]);
    // Of two empty groups, the first one gets the topic.
    check_low_rate(&site, Client::connect(master(&site, 1)), Client::connect(master(&site, 0)));
}

/// `member` commits for a group, and `fetcher` is another connection of the same client.
fn check_low_rate(site: &Site, mut member: Client, mut fetcher: Client) {
    retry(|| fetcher.create("a.t", 1, &[]));
    for _ in 0..20 {
        retry(|| fetcher.produce("a.t", 0, plain(&[record(1), record(2)])));
    }
    site.shell.ok("cluster quota create Group:slow --messages 5", "");
    commit(&mut member, "slow", 0);

    let fetch = |client: &mut Client, offset: i64| {
        let response = client.ask(12, &fetch_request("a.t", &[(0, offset)]));
        decode(&response.responses[0].partitions[0]).0.len()
    };
    // The masters learn the group of a client a moment after its commit.
    wait_until("the quota", || fetch(&mut fetcher, 0) == 2);
    let started = clock::instant();
    for offset in [0, 2, 4, 6] {
        let count = wait_until("a batch", || Some(fetch(&mut fetcher, offset)).filter(|n| *n > 0));
        assert_eq!(count, 2);
    }
    assert!(started.elapsed() >= Duration::from_millis(950), "{:?}", started.elapsed());

    site.shell.ok("cluster quota delete Group:slow --yes", "");
    assert_eq!(fetch(&mut fetcher, 8), 32);
}

#[test]
fn a_team_sees_only_its_quotas_and_changes_none() {
    let site = secured(&[]);
    site.shell.ok("user create ann", "secret");
    site.shell.ok("user role create ads --base admin --names ads-* --user ann", "");
    for name in ["Team:ads", "Team:shop-*", "User:*", "User:bob", "Topic:ads-a", "Group:shop-a"] {
        site.shell.ok(&format!("cluster quota create {name} --messages 1000"), "");
    }
    site.shell.fails("cluster quota create Team:shop --queues 1", "", &["no role `shop`"]);
    retry(|| signed_in(&site, "ann").create("ads-a", 1, &[]));

    let mut ann = site.shell;
    ann.user = Some(("ann", "secret"));
    let rows = ann.json("cluster quota list");
    let names = rows.as_array().unwrap().iter().map(|row| row["name"].as_str().unwrap());
    assert_eq!(Vec::from_iter(names), ["Team:ads", "Topic:ads-a", "User:*"]);
    ann.fails("cluster quota delete Team:ads --yes", "", &["permission"]);
}

/// Sets a key of one entity, or removes it.
fn alter(
    client: &mut Client,
    entity: (&str, Option<&str>),
    key: &str,
    value: Option<f64>,
) -> Answer<()> {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let part = EntityData::default().with_entity_type(text(entity.0));
    let change = OpData::default().with_key(text(key)).with_remove(value.is_none());
    let entry = EntryData::default()
        .with_entity(vec![part.with_entity_name(entity.1.map(text))])
        .with_ops(vec![change.with_value(value.unwrap_or(0.0))]);
    let response = client.ask(1, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
    answer(response.entries[0].error_code, ())
}

/// The quotas that one component matches, as `USER=RATE`.
fn described(
    client: &mut Client,
    kind: &str,
    matching: i8,
    name: Option<&str>,
) -> Answer<Vec<String>> {
    let component = describe_client_quotas_request::ComponentData::default()
        .with_entity_type(text(kind))
        .with_match_type(matching)
        .with_match(name.map(text));
    let response =
        client.ask(1, &DescribeClientQuotasRequest::default().with_components(vec![component]));
    let show = |entry: describe_client_quotas_response::EntryData| {
        assert_eq!(entry.values[0].key.as_str(), RATE);
        format!(
            "{}={}",
            entry.entity[0].entity_name.as_deref().unwrap_or("default"),
            entry.values[0].value
        )
    };
    answer(response.error_code, response.entries.into_iter().flatten().map(show).collect())
}

const RATE: &str = "producer_byte_rate";

#[test]
fn kafkas_requests_change_the_rate_of_a_user_and_keep_its_other_limits() {
    let site = secured(&[]);
    site.shell.ok("user create shop", "secret");
    site.shell.ok("cluster quota create User:shop --messages 7", "");
    site.shell.ok("cluster quota create User:app-* --bytes 1KiB", "");
    let root = &mut signed_in(&site, "root");
    let shop = ("user", Some("shop"));
    let limits = |name: &str| {
        let quotas = site.shell.json("cluster quota list");
        let rows = quotas.as_array().unwrap().iter().filter(|row| row["name"] == name);
        Vec::from_iter(rows.map(|row| format!("{} {}", row["limit"].as_str().unwrap(), row["max"])))
    };

    for version in [0, 1] {
        root.version = version;
        alter(root, shop, RATE, Some(1024.0)).unwrap();
        alter(root, ("user", None), RATE, Some(2048.0)).unwrap();
        assert_eq!(limits("User:shop"), ["messages 7", "bytes 1024"]);
        assert_eq!(described(root, "user", 0, Some("shop")).unwrap(), ["shop=1024"]);
        assert_eq!(described(root, "user", 1, None).unwrap(), ["default=2048"]);
        assert_eq!(described(root, "user", 2, None).unwrap(), ["default=2048", "shop=1024"]);
        assert_eq!(described(root, "client-id", 2, None).unwrap(), [""; 0]);

        for entity in [shop, ("user", None), ("user", Some("absent"))] {
            alter(root, entity, RATE, None).unwrap();
        }
        assert_eq!([limits("User:shop"), limits("User:*")].concat(), ["messages 7"]);
    }

    for (entity, key, value) in [
        (("client-id", Some("shop")), RATE, 1.0),
        (("user", Some("sh*")), RATE, 1.0),
        (("user", Some("a b")), RATE, 1.0),
        (shop, "consumer_byte_rate", 1.0),
        (shop, RATE, 0.5),
        (shop, RATE, f64::NAN),
    ] {
        assert_eq!(alter(root, entity, key, Some(value)), Err(InvalidRequest), "{entity:?} {key}");
    }

    let own = &mut signed_in(&site, "shop");
    assert_eq!(alter(own, shop, RATE, Some(1e9)), Err(ClusterAuthorizationFailed));
    assert_eq!(described(own, "user", 2, None), Err(ClusterAuthorizationFailed));
}
