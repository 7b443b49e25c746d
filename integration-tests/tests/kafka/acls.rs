//! DescribeAcls, CreateAcls and DeleteAcls, and their relation to the policies of other tools.

mod groups;
mod model;
mod requests;
mod teams;
mod tools;

use std::fmt::Debug;
use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError::{self, *};
use kafka_protocol::messages::ApiKey;

use crate::access::secured;
use crate::client::{Client, plain, record, retry};
use crate::setup::Site;
use crate::transactions::producer::Producer;
use crate::versions::check;
use requests::{EVERYTHING, Explained, set};

/// A server with the super user `root` and these users. All passwords are `secret`.
fn secured_with(settings: &[(&str, &str)], users: &[&str]) -> Site {
    let site = secured(settings);
    for user in users {
        site.shell.ok(&format!("user create {user}"), "secret");
    }
    site
}

fn sign_in(server: SocketAddr, user: &str) -> Client {
    wait_until("the login", || {
        let mut client = Client::connect(server);
        matches!(client.try_log_in(user, "secret"), Ok(Ok(()))).then_some(client)
    })
}

/// A server with the user `ann`, and the clients of `root` and `ann`.
fn start() -> (Site, Client, Client) {
    let site = secured_with(&[], &["ann"]);
    let [root, ann] = ["root", "ann"].map(|user| sign_in(site.shell.proxy, user));
    (site, root, ann)
}

#[track_caller]
fn assert_refused<T: Debug>(outcome: Explained<T>, code: ResponseError, part: &str) {
    let (found, message) = outcome.expect_err(part);
    assert!(found == code && message.contains(part), "{part}: {found:?}: {message}");
}

#[track_caller]
fn assert_all_refused(client: &mut Client, code: ResponseError, part: &str) {
    assert_refused(client.acls(EVERYTHING), code, part);
    assert_refused(client.create_acls(&["ann Allow All Topic:*"]).remove(0), code, part);
    assert_refused(client.delete_acls(EVERYTHING), code, part);
}

fn allows(site: &Site, resource: &str, action: &str) -> bool {
    let output = site.shell.run(&format!("user check ann {resource} {action} -o json"), "");
    serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()[0]["allowed"] == true
}

#[test]
fn without_access_control_security_is_disabled() {
    let site = Site::standalone(&[]);
    assert_all_refused(&mut site.client(), SecurityDisabled, "auth.enabled");
}

#[test]
fn a_topic_whose_description_is_denied_cannot_be_deleted() {
    let (_site, mut root, mut ann) = start();
    for topic in ["hidden", "other"] {
        retry(|| root.create(topic, 1, &[]));
    }
    let acls = ["ann Deny Describe Topic:hidden", "ann Allow All Topic:*"];
    assert!(root.create_acls(&acls).iter().all(Result::is_ok));

    wait_until("the permission", || ann.delete("other").is_ok());
    assert_eq!(ann.delete("hidden"), Err(TopicAuthorizationFailed));
}

#[test]
fn the_acls_for_all_users_apply_to_each() {
    let (site, mut root, _) = start();
    for topic in ["open", "closed"] {
        retry(|| root.create(topic, 1, &[]));
    }
    let acls = ["* Allow Write Topic:*", "* Deny Write Topic:closed", "ann Allow All Topic:closed"];
    root.grant(&acls);
    assert_eq!(root.acls(EVERYTHING).unwrap(), set(&acls));

    site.shell.ok("user create later", "secret");
    let mut users = ["ann", "later"].map(|user| sign_in(site.shell.proxy, user));
    for user in &mut users {
        retry(|| user.produce("open", 0, plain(&[record(1)])));
        assert_eq!(user.produce("closed", 0, plain(&[record(1)])), Err(TopicAuthorizationFailed));
    }
    site.shell.ok("user password *", "secret");
    assert_eq!(site.client().log_in("*", "secret"), Err(SaslAuthenticationFailed));

    assert!(allows(&site, "Topic:open", "Pub") && !allows(&site, "Topic:closed", "Pub"));
    site.shell.ok("user update * --enabled true --admin true", "");
    assert!(!site.shell.run("user update root --admin false --yes", "").status.success());
    site.shell.ok("user update * --admin false --yes", "");

    let file = site.data.path().join("export.yaml");
    site.shell.ok(&format!("export --out {}", file.display()), "");
    let other = secured_with(&[], &["ann", "later"]);
    other.shell.ok(&format!("apply -f {} --yes", file.display()), "");
    assert!(allows(&other, "Topic:open", "Pub") && !allows(&other, "Topic:closed", "Pub"));

    root.delete_acls("* _ _ _:_ _").unwrap();
    assert_eq!(users[1].produce("open", 0, plain(&[record(1)])), Err(TopicAuthorizationFailed));
}

#[test]
fn the_subject_of_a_certificate_stands_for_the_user_with_its_common_name() {
    let (site, mut root, _) = start();
    let acls = ["O=example,CN=ann Allow Write Topic:a", "CN=shop Allow Read Topic:a"];
    root.grant(&acls);

    let stored = set(&["ann Allow Write Topic:a", "shop Allow Read Topic:a"]);
    assert_eq!(root.acls(EVERYTHING).unwrap(), stored);
    assert_eq!(root.acls("CN=shop _ _ _:_ _").unwrap(), set(&acls[1..]));
    assert_eq!(site.client().log_in("shop", ""), Err(SaslAuthenticationFailed));

    root.delete_acls("O=example,CN=ann _ _ _:_ _").unwrap();
    assert_eq!(root.acls(EVERYTHING).unwrap(), set(&["shop Allow Read Topic:a"]));
}

#[test]
fn a_listing_needs_the_permission_to_read_policies() {
    let (site, mut root, mut ann) = start();
    let mut assert_lists = |commands: &[&str], acls: &[&str], expected: bool| {
        for command in commands {
            site.shell.ok(command, "");
        }
        if !acls.is_empty() {
            root.grant(acls);
        }
        let listed = ann.acls(EVERYTHING).map(drop).map_err(|(code, _)| code);
        let expected = if expected { Ok(()) } else { Err(ClusterAuthorizationFailed) };
        assert_eq!(listed, expected, "{commands:?} {acls:?}");
    };

    assert_lists(&["user allow ann Topic:* --actions All"], &[], false);
    assert_lists(&[], &["ann Allow Describe Cluster:kafka-cluster"], true);
    assert_lists(&["user deny ann Cluster:Default* --actions Get"], &[], false);
    assert_lists(&["user revoke ann Cluster:Default*"], &[], true);
    for actions in ["Get", "View", "Update", "KafkaAlter"] {
        let allow = format!("user allow ann Cluster:* --actions {actions}");
        assert_lists(&[&allow], &[], true);
        site.shell.ok("user revoke ann Cluster:*", "");
    }
    assert_lists(
        &["user allow ann * --actions All", "user deny ann Cluster:* --actions Update"],
        &[],
        true,
    );
    assert_lists(&[], &["ann Deny Describe Cluster:kafka-cluster"], false);
}

#[test]
fn changes_need_the_permission_to_change_policies_and_are_audited() {
    let site = secured_with(&[("auth.mode", "permissive")], &["ann"]);
    let mut ann = sign_in(site.shell.proxy, "ann");
    assert_all_refused(&mut site.client(), ClusterAuthorizationFailed, "sign in");
    site.shell.ok("user allow ann Cluster:* Topic:* --actions Get,List,Create,Delete,Pub,Sub", "");
    let created = ann.create_acls(&["ann Allow All Topic:*"]).remove(0);
    assert_refused(created, ClusterAuthorizationFailed, "Update");
    assert_refused(ann.delete_acls(EVERYTHING), ClusterAuthorizationFailed, "Update");

    site.shell.ok("user allow ann Cluster:* --actions Update", "");
    ann.grant(&["ann Deny Write Topic:pay* 10.0.0.7"]);
    ann.delete_acls("ann Deny _ _:_ _").unwrap();
    let acl = "subject=User:ann decision=Deny operation=Write host=10.0.0.7 pattern=Prefixed \
        resource=Topic:pay";
    for request in ["KafkaCreateAcls", "KafkaDeleteAcls"] {
        let parts = [request, acl, "user=\"ann\""];
        site.process
            .line(|line| parts.iter().all(|part| line.contains(part)).then_some(()))
            .unwrap();
    }
}

#[test]
fn every_version_reads_back_what_it_has_written() {
    let (_site, mut root, _) = start();
    let acls = [
        "ann Allow Read Topic:shop.orders",
        "ann Allow Read Topic:shop.* 10.0.0.0/8",
        "ann Deny All Topic:* 0:0:0:0:0:0:0:1",
        "ann Allow Read Topic:.DLQ.billing",
        "ann Allow Read Group:app:v1",
        "ann Allow Write TransactionalId:a%b|c*",
        "ann Allow IdempotentWrite Cluster:kafka-cluster",
    ];
    for version in 1..=3 {
        root.version = version;
        root.grant(&acls);
        root.grant(&acls[..2]);
        for (filter, expected) in [
            (EVERYTHING, &acls[..]),
            ("_ _ _ Topic:~shop.orders _", &acls[..3]),
            ("_ _ _ Topic:shop.orders _", &acls[..1]),
            ("_ _ _ _:_ 10.0.0.0/8", &acls[1..2]),
            ("ann Deny _ _:_ _", &acls[2..3]),
            ("_ _ Write _:_ _", &acls[5..6]),
            ("an _ _ _:_ _", &acls[..0]),
            ("_ _ _ DelegationToken:_ _", &acls[..0]),
        ] {
            assert_eq!(root.acls(filter), Ok(set(expected)), "{filter}");
        }
        assert_refused(root.delete_acls("_ _ Unknown _:_ _"), InvalidRequest, "unknown operation");
        assert_eq!(root.delete_acls(EVERYTHING), Ok(set(&acls)));
    }

    // The topic `t`; `User:ann`, the host `*`, Read and Allow
    let resource = "02 000174";
    let entry = "0008 557365723a616e6e 00012a 03 03";
    let acl = format!("{resource} {entry}");
    let success = "00000000 00000001 0000 ffff";
    root.grant(&["ann Allow Read Topic:t*"]);
    check(&mut root, ApiKey::CreateAcls, 0, &format!("00000001 {acl}"), success);
    let described = format!("00000000 0000 ffff 00000001 {resource} 00000001 {entry}");
    check(&mut root, ApiKey::DescribeAcls, 0, "01 ffff ffff ffff 01 01", &described);
    let deleted = format!("{success} 00000001 0000 ffff {acl}");
    check(&mut root, ApiKey::DeleteAcls, 0, &format!("00000001 {acl}"), &deleted);
    assert_eq!(root.acls(EVERYTHING), Ok(set(&["ann Allow Read Topic:t*"])));
}

#[test]
fn an_acl_that_would_decide_differently_is_refused_and_the_others_are_stored() {
    let (_site, mut root, _) = start();
    let long_prefix = format!("ann Deny Read Topic:{}*", "a".repeat(111));
    let long_name = format!("ann Deny Read Group:{}", "a".repeat(1025));
    let cases = [
        ("CN=a,CN=b Allow Read Topic:a", "one common name"),
        ("Group:team Allow Read Topic:a", "User:NAME"),
        ("bob Allow Read Topic:a", "ferromq user create"),
        ("ann Allow Read Topic:a example.com", "IP address"),
        ("ann Deny Read Topic:a ::ffff:10.0.0.7", "IP address"),
        ("ann Allow ClusterAction Cluster:kafka-cluster", "not served"),
        ("ann Allow Alter Cluster:other", "kafka-cluster"),
        ("ann Allow Describe DelegationToken:a", "resource type"),
        ("ann _ Read Topic:a", "Allow or Deny"),
        ("ann Allow Read Topic:~a", "Literal or Prefixed"),
        ("ann Allow Read Topic:", "1 to 1024 bytes"),
        (long_name.as_str(), "1 to 1024 bytes"),
        ("ann Allow Read Topic:**", "whole literal name"),
        ("ann Allow Read Topic:%DLQ%*", "ASCII letters"),
        ("ann Allow Write Topic:KAFKA_METADATA", "reserved"),
        (long_prefix.as_str(), "shorter prefix"),
        ("ann Deny Read Group:app:*", "shorter prefix"),
        ("ann Allow Read Group:a%b", "another group"),
    ];

    let valid = "ann Allow Read Topic:a";
    let acls = Vec::from_iter(cases.iter().map(|(acl, _)| *acl).chain([valid]));
    for (outcome, (_, part)) in root.create_acls(&acls).into_iter().zip(cases) {
        assert_refused(outcome, InvalidRequest, part);
    }
    assert_eq!(root.acls(EVERYTHING), Ok(set(&[valid])));
}

#[test]
fn a_user_has_a_limit_of_entries_and_a_request_one_of_acls() {
    let (_site, mut root, _) = start();
    let acls = Vec::from_iter((0..10_001).map(|number| format!("ann Allow Read Topic:t{number}")));
    let acls = Vec::from_iter(acls.iter().map(String::as_str));
    assert_refused(root.create_acls(&acls).remove(0), InvalidRequest, "the limit is 10000");

    root.grant(&acls[..1000]);
    let created = root.create_acls(&acls[1000..1001]).remove(0);
    assert_refused(created, InvalidRequest, "at most 1000 policy entries");
    root.grant(&["ann Allow Write Topic:t1"]);
    assert_eq!(root.delete_acls(EVERYTHING).unwrap().len(), 1001);
}

#[test]
fn acls_apply_to_other_protocols_and_give_nothing_more_there() {
    let (site, mut root, _) = start();
    site.shell.ok("topic create orders --queues 1", "");
    root.grant(&[
        "ann Allow Write Topic:*",
        "ann Allow Create Topic:*",
        "ann Allow Describe Topic:*",
        "ann Allow Read Group:*",
        "ann Allow Read Cluster:kafka-cluster",
        "ann Allow AlterConfigs Cluster:kafka-cluster",
    ]);
    let mut shell = site.shell;
    shell.user = Some(("ann", "secret"));
    shell.ok("pub orders hello", "");
    let read = "sub orders --group g --limit 1";
    shell.fails(read, "", &["no permission"]);
    shell.fails("topic update orders --queues 2", "", &["no permission to access Topic:orders"]);

    for (resource, action) in [
        ("Topic:EVENTBRIDGE_RULES", "Pub"),
        ("Topic:KAFKA_METADATA", "Pub"),
        ("Topic:orders", "Create"),
        ("Group:FLOW_WORKERS", "Sub"),
        ("Cluster:DefaultCluster", "Sub"),
        ("Cluster:DefaultCluster", "Update"),
    ] {
        assert!(!allows(&site, resource, action), "{action} on {resource}");
    }
    root.grant(&["ann Allow Read Topic:orders"]);
    assert_eq!(shell.ok(read, ""), "hello\n");
}

#[test]
fn a_denial_wins_over_entries_and_roles_in_any_order() {
    let (site, mut root, mut ann) = start();
    for topic in ["pay.in", "pay.out", "hr"] {
        retry(|| root.create(topic, 1, &[]));
    }
    site.shell.ok("user allow ann Topic:pay.in --actions Sub", "");
    root.grant(&["ann Deny Read Topic:pay*"]);
    site.shell.ok("user allow ann Topic:pay.out --actions All", "");
    site.shell.ok("user role grant reader --user ann", "");
    site.shell.ok("user deny ann Topic:h* --actions Sub", "");
    root.grant(&["ann Allow Read Topic:hr"]);

    for topic in ["pay.in", "pay.out", "hr"] {
        assert_eq!(ann.read(topic, 0, 0), Err(TopicAuthorizationFailed), "{topic}");
        assert!(!allows(&site, &format!("Topic:{topic}"), "Sub"), "{topic}");
    }
    let denials = set(&["ann Deny Read Topic:pay*", "ann Deny Read Topic:h*"]);
    assert_eq!(root.delete_acls("ann Deny _ _:_ _"), Ok(denials));
    assert_eq!(ann.read("hr", 0, 0), Ok(Vec::new()));
}

#[test]
fn a_listing_follows_the_changes_of_other_tools() {
    let (site, mut root, _) = start();
    root.grant(&["ann Allow Read Topic:a.b", "ann Allow Read Group:g"]);
    site.shell.ok("user revoke ann Topic:a%b", "");
    site.shell.ok("user allow ann Topic:a%b --actions Pub,Update", "");
    site.shell.ok("user revoke ann Group:g", "");
    site.shell.ok("user allow ann Bus:b Topic:%RETRY%g", "");
    let acls = [
        "ann Allow Write Topic:a.b",
        "ann Allow Alter Topic:a.b",
        "ann Allow AlterConfigs Topic:a.b",
    ];
    assert_eq!(root.acls(EVERYTHING), Ok(set(&acls)));

    // The permission ends, although two tools have given it.
    root.grant(&acls[..1]);
    assert_eq!(root.delete_acls(acls[0]), Ok(set(&acls[..1])));
    assert!(!allows(&site, "Topic:a.b", "Pub"));
    assert_refused(root.delete_acls(acls[1]), InvalidRequest, "the action Update");
    assert_eq!(root.delete_acls("ann _ _ Topic:a.b"), Ok(set(&acls[1..])));

    site.shell.ok("user role grant viewer --user ann", "");
    let of_role = "ann Allow Describe Group:*";
    assert_eq!(root.acls(of_role), Ok(set(&[of_role])));
    assert_refused(root.delete_acls(of_role), InvalidRequest, "the role `viewer`");

    root.grant(&["ann Allow Write TransactionalId:t"]);
    site.shell.ok("user delete ann --yes", "");
    site.shell.ok("user create ann", "secret");
    assert_eq!(root.acls(EVERYTHING), Ok(set(&[])));
}

#[test]
fn a_denial_with_an_exception_is_not_listed_and_neither_is_what_it_limits() {
    let (site, mut root, _) = start();
    root.grant(&["ann Allow Read Topic:pay.in"]);
    site.shell.ok("user allow ann Topic:* --actions Pub,Sub", "");
    site.shell.ok("user deny ann Topic:pay* --actions Sub", "");
    assert_eq!(root.acls(EVERYTHING).unwrap().len(), 4);

    site.shell.ok("user allow ann Topic:pay.out --actions Sub", "");
    let listed = set(&["ann Allow Write Topic:*", "ann Allow Read Topic:pay.out"]);
    assert_eq!(root.acls(EVERYTHING), Ok(listed));
    let created = root.create_acls(&["ann Allow Read Topic:pay.fees"]).remove(0);
    assert_refused(created, InvalidRequest, "denies `Topic:pay*`");

    root.delete_acls(EVERYTHING).unwrap();
    assert_eq!(root.acls(EVERYTHING), Ok(set(&["ann Deny Read Topic:pay*"])));
}

#[test]
fn deleting_the_acl_of_a_transactional_id_stops_its_next_transaction() {
    let (site, mut root, ann) = start();
    retry(|| root.create("t", 1, &[]));
    root.grant(&["ann Allow Write Topic:t", "ann Allow Write TransactionalId:p"]);
    let mut producer = Producer::start(ann, "p");
    producer.send("t", 0, "first");

    site.shell.ok("user create bob", "secret");
    let mut observer = Producer::resume(sign_in(site.shell.proxy, "bob"), "p", (-1, -1));
    assert_eq!(observer.state(), Err(TransactionalIdAuthorizationFailed));
    root.grant(&["bob Allow Describe TransactionalId:*"]);
    assert_eq!(observer.state().unwrap(), "Ongoing");

    root.delete_acls("ann _ _ TransactionalId:p").unwrap();
    producer.end(true).unwrap();
    assert_eq!(producer.add("t", 0), Err(TransactionalIdAuthorizationFailed));
    assert_eq!(producer.init(60_000), Err(TransactionalIdAuthorizationFailed));
    producer.client.produce("t", 0, plain(&[record("plain")])).unwrap();
}

#[test]
fn writing_creates_no_topic() {
    let (_site, mut root, mut ann) = start();
    ann.version = 3;
    root.grant(&["ann Allow Write Topic:new"]);
    assert_eq!(ann.leaders("new"), Err(UnknownTopicOrPartition));
    root.grant(&["ann Allow Create Topic:new"]);
    retry(|| ann.leaders("new"));
}

#[test]
fn acls_are_exported_and_imported_with_their_users() {
    let (site, mut root, _) = start();
    let acls =
        ["ann Allow Write TransactionalId:p*", "ann Deny DescribeConfigs Topic:a.b 10.0.0.7"];
    root.grant(&acls);

    let other = secured_with(&[], &["ann"]);
    let [from, to] = [&site, &other].map(|site| site.shell);
    to.ok("apply -f -", &from.ok("export", ""));
    assert_eq!(sign_in(to.proxy, "root").acls(EVERYTHING), Ok(set(&acls)));
}
