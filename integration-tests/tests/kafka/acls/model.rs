//! Compares a server's listings and decisions with a model of Kafka's `StandardAuthorizer`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::requests::EVERYTHING;
use super::{secured_with, sign_in};
use crate::client::{Answer, Client, answer, fetch_request, plain, record, retry, text};
use crate::groups::OUTSIDER;
use crate::transactions::producer::settled;

const NAMES: [&str; 4] = ["a", "a.b", "a.bc", "b"];
const PATTERNS: [&str; 9] = ["a", "a.b", "a.bc", "b", "a*", "a.*", "a.b*", "*", "*"];
const KINDS: [&str; 7] =
    ["Topic", "Topic", "Topic", "Group", "Group", "TransactionalId", "Cluster"];
const OPERATIONS: [&str; 11] = [
    "All",
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "DescribeConfigs",
    "AlterConfigs",
    "IdempotentWrite",
];
/// The clients connect from the first address.
const HOSTS: [&str; 5] = [" 127.0.0.1", " 10.0.0.7", "", "", ""];
const CLUSTER: &str = "kafka-cluster";
const STEPS: usize = 150;

/// Sends a request that needs one operation on a name.
type Probe = fn(&mut Client, &str) -> Answer<()>;

const PROBES: [(&str, &str, Probe); 16] = [
    ("Topic", "Read", fetch),
    ("Topic", "Read", describe_producers),
    ("Offset", "Read", delete_offset),
    ("Topic", "Write", |client, name| client.produce(name, 0, plain(&[record(1)])).map(drop)),
    ("Topic", "Create", |client, name| client.create(name, 1, &[])),
    ("Topic", "Delete", |client, name| client.purge(name, 0).map(drop)),
    ("Topic", "Alter", |client, name| client.grow(name, 1)),
    ("Topic", "Describe", |client, name| client.leaders(name).map(drop)),
    ("Topic", "DescribeConfigs", |client, name| client.setting(2, name, "segment.ms").map(drop)),
    ("Topic", "AlterConfigs", |client, name| client.set(name, "segment.ms", "600000")),
    ("Group", "Read", heartbeat),
    ("Group", "Describe", |client, name| find_coordinator(client, 0, name)),
    ("Group", "Delete", delete_group),
    ("TransactionalId", "Write", start_producer),
    ("Cluster", "DescribeConfigs", |client, _| client.setting(4, "1", "num.partitions").map(drop)),
    ("Cluster", "Alter", |client, _| {
        client.delete_acls("nobody _ _ _:_ _").map(drop).map_err(|(code, _)| code)
    }),
];

fn fetch(client: &mut Client, topic: &str) -> Answer<()> {
    let response = client.ask(12, &fetch_request(topic, &[(0, 0)]));
    answer(response.responses[0].partitions[0].error_code, ())
}

fn describe_producers(client: &mut Client, topic: &str) -> Answer<()> {
    let topic = describe_producers_request::TopicRequest::default().with_name(text(topic));
    let topics = vec![topic.with_partition_indexes(vec![0])];
    let response = client.call(0, &DescribeProducersRequest::default().with_topics(topics));
    answer(response.topics[0].partitions[0].error_code, ())
}

/// Deletes the offset of the group `g` in a topic.
fn delete_offset(client: &mut Client, topic: &str) -> Answer<()> {
    let partition = offset_delete_request::OffsetDeleteRequestPartition::default();
    let topic = offset_delete_request::OffsetDeleteRequestTopic::default().with_name(text(topic));
    let topics = vec![topic.with_partitions(vec![partition])];
    let request = OffsetDeleteRequest::default().with_group_id(text("g")).with_topics(topics);
    let response = client.call(0, &request);
    answer(response.error_code, ())?;
    answer(response.topics[0].partitions[0].error_code, ())
}

fn heartbeat(client: &mut Client, group: &str) -> Answer<()> {
    let request = HeartbeatRequest::default().with_group_id(text(group)).with_member_id(text("m"));
    answer(client.ask(4, &request).error_code, ())
}

fn find_coordinator(client: &mut Client, key_type: i8, key: &str) -> Answer<()> {
    let request = FindCoordinatorRequest::default().with_key_type(key_type).with_key(text(key));
    answer(client.ask(3, &request).error_code, ())
}

fn delete_group(client: &mut Client, group: &str) -> Answer<()> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![text(group)]);
    answer(client.ask(2, &request).results[0].error_code, ())
}

/// The two requests with which a transactional producer starts.
fn start_producer(client: &mut Client, id: &str) -> Answer<()> {
    settled(|| find_coordinator(client, 1, id))?;
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(text(id)))
        .with_transaction_timeout_ms(60_000);
    answer(client.ask(4, &request).error_code, ())
}

/// Kafka's decision on one operation of the user `ann`.
fn authorizes(acls: &BTreeSet<String>, kind: &str, name: &str, operation: &str) -> bool {
    let mut is_allowed = false;
    for acl in acls {
        let words = Vec::from_iter(acl.split(' '));
        let (own_kind, pattern) = words[3].split_once(':').unwrap();
        let has_name =
            pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix));
        let has_host = words.get(4).is_none_or(|host| *host == "127.0.0.1");
        if words[0] != "ann" || own_kind != kind || !has_name || !has_host {
            continue;
        }

        let is_named = words[2] == operation || words[2] == "All";
        let is_implied = match operation {
            "Describe" => ["Read", "Write", "Delete", "Alter"].contains(&words[2]),
            "DescribeConfigs" => words[2] == "AlterConfigs",
            _ => false,
        };
        if words[1] == "Deny" && is_named {
            return false;
        }
        is_allowed |= words[1] == "Allow" && (is_named || is_implied);
    }
    is_allowed
}

/// Whether Kafka serves the requests of a probe.
fn serves(acls: &BTreeSet<String>, kind: &str, name: &str, operation: &str) -> bool {
    let may = |operation: &str| authorizes(acls, kind, name, operation);
    match (kind, operation) {
        ("Topic", "Create") => may("Create") || authorizes(acls, "Cluster", CLUSTER, "Create"),
        ("Offset", _) => {
            authorizes(acls, "Group", "g", "Delete") && authorizes(acls, "Topic", name, operation)
        }
        ("TransactionalId", _) => may("Describe") && may("Write"),
        _ => may(operation),
    }
}

fn pick<'a>(random: &mut StdRng, words: &[&'a str]) -> &'a str {
    words[random.random_range(0..words.len())]
}

fn random_acl(random: &mut StdRng) -> String {
    let user = pick(random, &["ann", "ann", "ann", "ann", "bob"]);
    let permission = pick(random, &["Allow", "Allow", "Allow", "Deny"]);
    let operation = pick(random, &OPERATIONS);
    let kind = pick(random, &KINDS);
    let pattern = if kind == "Cluster" { CLUSTER } else { pick(random, &PATTERNS) };
    format!("{user} {permission} {operation} {kind}:{pattern}{}", pick(random, &HOSTS))
}

/// Changes the server and the model alike.
fn change(random: &mut StdRng, root: &mut Client, acls: &mut BTreeSet<String>) {
    if random.random_range(0..24) >= acls.len() {
        let added = [random_acl(random), random_acl(random), random_acl(random)];
        root.grant(&added.each_ref().map(String::as_str));
        acls.extend(added);
        return;
    }

    let chosen = acls.iter().nth(random.random_range(0..acls.len())).unwrap().clone();
    let resource = chosen.split(' ').nth(3).unwrap();
    let (filter, expected) = if random.random() {
        (chosen.clone(), BTreeSet::from([chosen.clone()]))
    } else {
        let same = acls.iter().filter(|acl| acl.split(' ').nth(3) == Some(resource));
        (format!("_ _ _ {resource} _"), same.cloned().collect())
    };
    assert_eq!(root.delete_acls(&filter), Ok(expected.clone()), "{filter}");
    acls.retain(|acl| !expected.contains(acl));
}

/// The server has the users `root`, `ann` and `bob`, and no ACLs.
#[allow(clippy::print_stdout, reason = "the seed repeats a failed test")]
pub(super) fn check(server: SocketAddr) {
    let seed =
        std::env::var("FERROMQ_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("FERROMQ_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let [mut root, mut ann] = ["root", "ann"].map(|user| sign_in(server, user));
    for name in NAMES {
        retry(|| root.create(name, 1, &[]));
        retry(|| root.produce(name, 0, plain(&[record(1)])));
    }

    // No probe deletes this offset, so the group remains.
    retry(|| root.create("kept", 1, &[]));
    retry(|| find_coordinator(&mut root, 0, "g"));
    retry(|| root.commit(OUTSIDER, "kept", 0, 0));

    let mut acls = BTreeSet::new();
    let mut served_count = 0;
    for _ in 0..STEPS {
        change(&mut random, &mut root, &mut acls);
        // Kafka's broker applies a change shortly after the response.
        wait_until("the listing", || root.acls(EVERYTHING).unwrap() == acls);

        for (kind, operation, probe) in PROBES {
            let name = if kind == "Cluster" { CLUSTER } else { pick(&mut random, &NAMES) };
            let found = probe(&mut ann, name);
            let is_refused = matches!(
                found,
                Err(TopicAuthorizationFailed
                    | GroupAuthorizationFailed
                    | ClusterAuthorizationFailed
                    | TransactionalIdAuthorizationFailed)
            );
            let expected = serves(&acls, kind, name, operation);
            assert_eq!(!is_refused, expected, "{operation} {kind}:{name}: {found:?}, {acls:#?}");
            served_count += usize::from(expected);
        }
    }
    assert!((STEPS..STEPS * (PROBES.len() - 1)).contains(&served_count), "{served_count}");
    assert_eq!(root.delete_acls(EVERYTHING), Ok(acls));
}

#[test]
fn random_acls_are_listed_as_written_and_decide_as_in_kafka() {
    check(secured_with(&[], &["ann", "bob"]).shell.proxy);
}
