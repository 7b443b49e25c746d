//! The requests for the offsets of share groups, and the permissions for them.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::*;

use super::{
    SHARE_GROUP, TOPIC, acquire, coded, consume_partly, fill, join, leave, settle_all,
    share_offsets, shown, wait_for_share_offsets,
};
use crate::access::{secured, signed_in};
use crate::client::{Answer, Client, answer, retry, text};
use crate::readers::{Protocol, alter_share_offset};
use crate::setup::Site;
use crate::share_member::ACCEPT;

pub(super) fn alter(client: &mut Client, partition: i32, offset: i64) -> Answer<()> {
    coded(alter_share_offset(client, SHARE_GROUP, TOPIC, partition, offset))
}

fn delete(client: &mut Client, group: &str) -> Answer<()> {
    let topic = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic::default();
    let request = DeleteShareGroupOffsetsRequest::default()
        .with_group_id(text(group))
        .with_topics(vec![topic.with_topic_name(text(TOPIC))]);
    let response = client.call(0, &request);
    answer(response.error_code, ()).and_then(|()| answer(response.responses[0].error_code, ()))
}

#[test]
fn the_lag_omits_settled_records_and_a_reset_delivers_them_again() {
    let site = Site::standalone(&[]);
    let client = &mut fill(&site);
    assert_eq!(retry(|| share_offsets(client, "unknown")), [""; 0]);

    let (reader, _) = consume_partly(&site);
    wait_for_share_offsets(client, "a.t:0 1 2");
    assert_eq!(alter(client, 0, 0), Err(E::NonEmptyGroup));
    assert_eq!(delete(client, SHARE_GROUP), Err(E::NonEmptyGroup));
    leave(reader);

    for (partition, offset, error) in [
        (0, 99, E::OffsetOutOfRange),
        (0, -1, E::OffsetOutOfRange),
        (1, 0, E::UnknownTopicOrPartition),
    ] {
        assert_eq!(alter(client, partition, offset), Err(error));
    }

    // The start offset does not change, but the ledger does.
    alter(client, 0, 1).unwrap();
    assert_eq!(share_offsets(client, SHARE_GROUP).unwrap(), ["a.t:0 1 4"]);
    let mut reader = join(&site, Protocol::Share);
    let again = acquire(&mut reader, 4);
    assert_eq!(shown(&again), "1#1 2#1 3#1 4#1");
    settle_all(&mut reader, &again, ACCEPT);
    leave(reader);
    wait_for_share_offsets(client, "a.t:0 5 0");

    delete(client, SHARE_GROUP).unwrap();
    assert_eq!(share_offsets(client, SHARE_GROUP).unwrap(), [""; 0]);
    assert_eq!(delete(client, SHARE_GROUP), Err(E::UnknownTopicOrPartition));
    assert_eq!(delete(client, "unknown"), Err(E::GroupIdNotFound));
    assert_eq!(shown(&acquire(&mut join(&site, Protocol::Share), 5)), "0#1 1#1 2#1 3#1 4#1");
}

#[test]
fn a_reset_creates_a_share_group_and_version_0_describes_named_partitions() {
    use describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
    };
    let site = Site::standalone(&[]);
    let client = &mut fill(&site);
    retry(|| coded(alter_share_offset(client, "new", TOPIC, 0, 3)));
    let group = &site.shell.json("group show new")[0];
    assert_eq!((&group["kafkaType"], &group["retries"]), (&"share".into(), &4.into()));

    let topics = [TOPIC, "unknown"].map(|name| {
        let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(text(name));
        topic.with_partitions(vec![0, 1])
    });
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text("new"));
    let groups = vec![group.with_topics(Some(topics.into()))];
    let response = client.call(0, &DescribeShareGroupOffsetsRequest::default().with_groups(groups));

    let parts = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
    let offsets = Vec::from_iter(parts.map(|part| answer(part.error_code, part.start_offset)));
    assert_eq!(offsets, [Ok(3), Ok(-1), Ok(-1), Ok(-1)]);
}

#[test]
fn each_request_for_settings_and_offsets_needs_its_permission() {
    type Call = fn(&mut Client) -> Answer<()>;
    let table: [(&str, Call); 5] = [
        ("Update", |client| client.edit_group(SHARE_GROUP, &[("share.isolation.level", None)])),
        ("Sub Get", |client| client.given_settings(SHARE_GROUP).map(drop)),
        ("Sub", |client| alter(client, 0, 0)),
        ("Sub Get", |client| share_offsets(client, SHARE_GROUP).map(drop)),
        ("Delete", |client| delete(client, SHARE_GROUP)),
    ];
    let site = secured(&[]);
    let root = &mut signed_in(&site, "root");
    retry(|| root.create(TOPIC, 1, &[]));
    retry(|| alter(root, 0, 0));

    let mut users = ["Pub", "Sub", "Get", "Update", "Delete"].map(|name| {
        site.shell.ok(&format!("user create {name}"), "secret");
        site.shell.ok(&format!("user allow {name} Group:{SHARE_GROUP} --actions {name}"), "");
        site.shell.ok(&format!("user allow {name} Topic:{TOPIC} --actions Sub"), "");
        (name, signed_in(&site, name))
    });
    for (row, (actions, call)) in table.into_iter().enumerate() {
        for (name, client) in &mut users {
            let expected =
                if actions.contains(*name) { Ok(()) } else { Err(E::GroupAuthorizationFailed) };
            assert_eq!(call(client), expected, "row {row}, {name}");
        }
    }

    site.shell.ok("user create stranger", "secret");
    site.shell.ok(&format!("user allow stranger Group:{SHARE_GROUP} --actions Sub"), "");
    let stranger = &mut signed_in(&site, "stranger");
    alter(root, 0, 0).unwrap();
    assert_eq!(alter(stranger, 0, 0), Err(E::TopicAuthorizationFailed));
    assert_eq!(share_offsets(stranger, SHARE_GROUP).unwrap(), [""; 0]);
}
