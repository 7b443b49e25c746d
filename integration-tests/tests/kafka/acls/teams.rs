//! The listings that the member of a team gets.

use integration_tests::cluster::wait_until;
use integration_tests::shell::Shell;
use kafka_protocol::messages::{
    DescribeLogDirsRequest, ListConfigResourcesRequest, ListGroupsRequest, ListTransactionsRequest,
    MetadataRequest, OffsetCommitRequest,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};

use super::requests::EVERYTHING;
use super::{secured_with, sign_in};
use crate::client::{Client, answer, retry, text};
use crate::transactions::producer::Producer;

/// The resource types of a topic and a group.
const CONFIGURED: [i8; 2] = [2, 32];

/// The response to each request that lists names without being given any.
fn listings(client: &mut Client) -> [String; 6] {
    let configured = ListConfigResourcesRequest::default().with_resource_types(CONFIGURED.into());
    [
        format!("{:?}", client.call(12, &MetadataRequest::default().with_topics(None))),
        format!("{:?}", client.ask(5, &ListGroupsRequest::default())),
        format!("{:?}", client.ask(4, &DescribeLogDirsRequest::default().with_topics(None))),
        format!("{:?}", client.ask(1, &ListTransactionsRequest::default())),
        format!("{:?}", client.ask(1, &configured)),
        format!("{:?}", client.acls(EVERYTHING)),
    ]
}

#[test]
fn no_listing_shows_a_team_the_names_of_another() {
    let site = secured_with(&[], &["adverts", "payroll"]);
    let proxy = site.shell.proxy;
    let mut root = sign_in(proxy, "root");
    let _producers = ["adverts", "payroll"].map(|team| {
        site.shell.ok(
            &format!("user role create {team} --base admin --names {team}.* --user {team}"),
            "",
        );
        root.grant(&[format!("{team} Allow Read Group:{team}-more").as_str()]);

        let topic = format!("{team}.orders");
        let mut client = sign_in(proxy, team);
        client.create(&topic, 1, &[]).unwrap();
        let offsets = OffsetCommitRequestTopic::default()
            .with_name(text(&topic))
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let commit = OffsetCommitRequest::default()
            .with_group_id(text(&format!("{team}.billing")))
            .with_topics(vec![offsets]);
        retry(|| answer(client.ask(8, &commit).topics[0].partitions[0].error_code, ()));

        let mut producer = Producer::start(client, &format!("{team}.loader"));
        producer.send(&topic, 0, team);
        producer
    });

    let mut member = sign_in(proxy, "adverts");
    for (own, all) in listings(&mut member).iter().zip(listings(&mut root)) {
        assert!(all.contains("payroll"), "{all}");
        assert!(own.contains("adverts") && !own.contains("payroll"), "{own}");
    }
}

#[test]
fn the_owner_of_a_shared_topic_does_not_see_the_client_that_reads_it() {
    let site = secured_with(&[], &["adverts", "payroll"]);
    for line in [
        "user role create adverts --base admin --names adverts-* --user adverts",
        "user allow payroll Topic:adverts-orders --actions Sub,Get",
        "topic create adverts-orders --queues 1",
        "pub adverts-orders first",
    ] {
        site.shell.ok(line, "");
    }
    let mut reader = sign_in(site.shell.proxy, "payroll");
    wait_until("the permission", || reader.read("adverts-orders", 0, 0).is_ok());
    wait_until("the proxy's report", || {
        let all = site.shell.ok("cluster clients -o json", "");
        all.contains("payroll") && all.contains("adverts-orders")
    });

    let owner = Shell { user: Some(("adverts", "secret")), ..site.shell };
    let shown = owner.ok("cluster clients -o json", "");
    assert!(!shown.contains("payroll"), "{shown}");
}
