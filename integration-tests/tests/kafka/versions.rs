//! The versions of each request: their ranges, those that Kafka 4 has removed, and those with another layout.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;

use crate::client::{Client, answer, decode, fetch_request, plain, record, retry, text};
use crate::groups::OUTSIDER;
use crate::setup::Site;
use crate::transactions::producer::Producer;

/// The highest of the `validVersions` in the message definitions of Kafka 3.9. The lowest is always 0.
const KAFKA_3_9: &str = "Produce 11 Fetch 17 ListOffsets 9 Metadata 12 FindCoordinator 6 OffsetCommit 9 \
    OffsetFetch 9 OffsetDelete 0 JoinGroup 9 SyncGroup 5 Heartbeat 4 LeaveGroup 5 DescribeGroups 5 ListGroups 5 \
    DeleteGroups 2 SaslHandshake 1 ApiVersions 4 CreateTopics 7 DeleteTopics 6 DeleteRecords 2 InitProducerId 5 \
    AddPartitionsToTxn 5 AddOffsetsToTxn 4 TxnOffsetCommit 4 EndTxn 4 ListTransactions 1 DescribeTransactions 0 \
    DescribeProducers 0 DescribeConfigs 4 AlterConfigs 2 SaslAuthenticate 2 CreatePartitions 3 \
    IncrementalAlterConfigs 1 DescribeAcls 3 CreateAcls 3 DeleteAcls 3 DescribeCluster 1 DescribeLogDirs 4 \
    DescribeClientQuotas 1 AlterClientQuotas 1 DescribeUserScramCredentials 0 AlterUserScramCredentials 0 \
    OffsetForLeaderEpoch 4";

/// The requests that follow Kafka 4 instead, with their lowest and highest versions.
const KAFKA_4: [(&str, i16, i16); 10] = [
    ("ConsumerGroupHeartbeat", 0, 1),
    ("ConsumerGroupDescribe", 0, 1),
    ("ListConfigResources", 0, 1),
    ("ShareGroupHeartbeat", 1, 1),
    ("ShareGroupDescribe", 1, 1),
    ("ShareFetch", 1, 2),
    ("ShareAcknowledge", 1, 2),
    ("DescribeShareGroupOffsets", 0, 1),
    ("AlterShareGroupOffsets", 0, 0),
    ("DeleteShareGroupOffsets", 0, 0),
];

#[test]
fn every_version_of_kafka_3_9_is_served_or_is_an_exception_in_the_manual() {
    let words = Vec::from_iter(KAFKA_3_9.split(' '));
    let mut expected = BTreeMap::new();
    for pair in words.chunks(2) {
        expected
            .insert(pair[0].to_owned(), BTreeSet::<i16>::from_iter(0..=pair[1].parse().unwrap()));
    }

    let manual = include_str!("../../../docs/migrate/kafka-differences.md");
    let section = manual.split("\n## ").find(|part| part.starts_with("Protocol versions")).unwrap();
    for row in section.lines().filter(|line| line.starts_with('|')).skip(2) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let (first, last) = cells[2].split_once(" to ").unwrap();
        for version in first.parse::<i16>().unwrap()..=last.parse().unwrap() {
            assert!(expected.get_mut(cells[1]).unwrap().remove(&version), "{row}");
        }
    }
    // The manual explains why these are advertised.
    expected.get_mut("Produce").unwrap().extend(0..=2);
    for (name, lowest, highest) in KAFKA_4 {
        expected.insert(name.to_owned(), BTreeSet::from_iter(lowest..=highest));
    }

    let site = Site::standalone(&[]);
    let ranges = site.client().call(4, &ApiVersionsRequest::default()).api_keys;
    let served = ranges.iter().map(|range| {
        let name = format!("{:?}", ApiKey::try_from(range.api_key).unwrap());
        (name, BTreeSet::from_iter(range.min_version..=range.max_version))
    });
    assert_eq!(BTreeMap::from_iter(served), expected);
}

/// Sends a body, and compares the body of the response. Both are hexadecimal, because `kafka-protocol` lacks them.
#[track_caller]
pub(crate) fn check(client: &mut Client, key: ApiKey, version: u8, request: &str, response: &str) {
    let bytes = |hex: &str| const_hex::decode(hex.replace(' ', "")).unwrap();
    let header = [0, key as u8, 0, version, 0, 0, 0, 7, 0, 0];
    client.write_frame(&[&header[..], &bytes(request)].concat()).unwrap();
    assert_eq!(client.read_frame().unwrap()[4..], bytes(response));
}

#[test]
fn the_versions_that_kafka_4_has_removed_are_served() {
    use ApiKey::{
        CreateTopics, DeleteTopics, DescribeConfigs, ListOffsets, OffsetCommit, OffsetFetch,
    };
    // The topic `t`; the same with its partition 0; the group `g`; the metadata `m`
    const T: &str = "00000001 000174";
    const T0: &str = "00000001 000174 00000001 00000000";
    const G: &str = "000167";
    const M: &str = "00016d";

    let site = Site::standalone(&[]);
    let client = &mut site.client();
    retry(|| client.create("first", 1, &[]));
    retry(|| client.commit(OUTSIDER, "first", 0, 0));

    let topic = format!("{T} 00000001 0001 00000000 00000000 00007530");
    check(client, CreateTopics, 1, &format!("{topic} 01"), &format!("{T} 0000 ffff"));
    check(client, CreateTopics, 0, &topic, &format!("{T} 0000"));
    check(client, CreateTopics, 0, &topic, &format!("{T} 0024"));
    client.produce("t", 0, plain(&[record(0), record(1)])).unwrap();

    for (time, offset) in [(-2_i64, 0), (-1, 2), (1, 0), (2, 2)] {
        let request = format!("ffffffff {T0} {time:016x} 00000001");
        check(client, ListOffsets, 0, &request, &format!("{T0} 0000 00000001 {offset:016x}"));
    }

    let commits = [
        format!("{G} {T0} 0000000000000000 {M}"),
        format!("{G} ffffffff 0000 {T0} 0000000000000001 ffffffffffffffff {M}"),
    ];
    for (version, commit) in (0..).zip(commits) {
        check(client, OffsetCommit, version, &commit, &format!("{T0} 0000"));
        check(
            client,
            OffsetFetch,
            0,
            &format!("{G} {T0}"),
            &format!("{T0} {version:016x} {M} 0000"),
        );
    }

    let key = format!("00000001 000e {}", const_hex::encode(b"cleanup.policy"));
    let value = format!("0006 {}", const_hex::encode(b"delete"));
    let described = format!("00000000 00000001 0000 ffff 02 000174 {key} {value} 00 01 00");
    check(client, DescribeConfigs, 0, &format!("00000001 02 000174 {key}"), &described);

    for code in ["0000", "0003"] {
        check(client, DeleteTopics, 0, &format!("{T} 00007530"), &format!("{T} {code}"));
    }
}

#[test]
fn one_request_finds_the_coordinators_and_the_offsets_of_several_groups() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.commit(OUTSIDER, "t", 0, 5));

    let port = i32::from(site.shell.proxy.port());
    for version in 4..=6 {
        let request =
            FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g"), text("h")]);
        let found = client.call(version, &request).coordinators;
        let found = found.iter().map(|node| (node.key.as_str(), node.error_code, node.port));
        assert_eq!(Vec::from_iter(found), [("g", 0, port), ("h", 0, port)]);
    }

    let group =
        |name| offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(text(name));
    let topic = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(text("t"));
    let named = Some(vec![topic.with_partition_indexes(vec![0])]);
    let groups = vec![group("g").with_topics(None), group("h").with_topics(named), group(".")];
    for version in 8..=9 {
        let response =
            client.call(version, &OffsetFetchRequest::default().with_groups(groups.clone()));
        let offsets = response.groups.iter().map(|group| {
            let offset = group.topics.first().map(|topic| topic.partitions[0].committed_offset);
            (group.group_id.as_str(), answer(group.error_code, offset))
        });
        let expected = [("g", Ok(Some(5))), ("h", Ok(Some(-1))), (".", Err(InvalidGroupId))];
        assert_eq!(Vec::from_iter(offsets), expected);
    }
}

#[test]
fn listings_are_filtered_by_the_type_of_a_group_and_the_age_of_a_transaction() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.commit(OUTSIDER, "t", 0, 5));
    for (wanted, expected) in [("Classic", &["classic"][..]), ("consumer", &[])] {
        let request = ListGroupsRequest::default().with_types_filter(vec![text(wanted)]);
        let groups = client.call(5, &request).groups;
        assert_eq!(Vec::from_iter(groups.iter().map(|group| group.group_type.as_str())), expected);
    }

    Producer::start(site.client(), "p").add("t", 0).unwrap();
    for (age_ms, count) in [(-1, 1), (3_600_000, 0)] {
        let request = ListTransactionsRequest::default().with_duration_filter(age_ms);
        assert_eq!(client.call(1, &request).transaction_states.len(), count);
    }
}

#[test]
fn a_topic_is_deleted_by_the_id_from_its_creation_and_its_namesake_is_not() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let topic = create_topics_request::CreatableTopic::default().with_name(text("a.t"));
    let create = CreateTopicsRequest::default().with_topics(vec![topic.with_num_partitions(1)]);
    let id = retry(|| {
        let created = client.call(7, &create).topics.remove(0);
        answer(created.error_code, created.topic_id)
    });

    let topic = delete_topics_request::DeleteTopicState::default();
    let delete = |client: &mut Client, topic| {
        let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
        let deleted = client.call(6, &request).responses.remove(0);
        answer(deleted.error_code, deleted.name)
    };
    assert_eq!(delete(&mut client, topic.clone().with_topic_id(id)), Ok(Some(text("a.t"))));
    client.create("a.t", 1, &[]).unwrap();
    assert_eq!(delete(&mut client, topic.clone().with_topic_id(id)), Err(UnknownTopicId));
    assert_eq!(delete(&mut client, topic.with_name(Some(text("a.t")))), Ok(Some(text("a.t"))));
}

#[test]
fn a_fetch_by_id_never_returns_the_records_of_a_later_topic_with_the_same_name() {
    let site = Site::cluster(1, 2);
    let mut client = site.client();
    let mut reader = Client::connect(site.proxies[1].1);
    let mut create = |value: &str| {
        let _absent = client.delete("a.t");
        let topic = create_topics_request::CreatableTopic::default().with_name(text("a.t"));
        let create = CreateTopicsRequest::default().with_topics(vec![topic.with_num_partitions(1)]);
        let id = retry(|| {
            let created = client.call(7, &create).topics.remove(0);
            answer(created.error_code, created.topic_id)
        });
        retry(|| client.produce("a.t", 0, plain(&[record(value)])));
        id
    };
    let mut fetch = |version, id| {
        let mut request = fetch_request("", &[(0, 0)]);
        request.topics[0].topic_id = id;
        let topic = reader.call(version, &request).responses.remove(0);
        assert_eq!(topic.topic_id, id);
        let data = &topic.partitions[0];
        answer(data.error_code, decode(data).0).map(|mut records| records.remove(0).value.unwrap())
    };

    let old = create("old");
    for version in 13..=17 {
        assert_eq!(retry(|| fetch(version, old)), "old");
    }
    assert_eq!(fetch(17, Default::default()), Err(UnknownTopicId));

    let new = create("new");
    assert_eq!(retry(|| fetch(17, new)), "new");
    assert_eq!(fetch(17, old), Err(UnknownTopicId));
}
