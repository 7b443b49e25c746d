//! The consumer protocol (KIP-848), and the members of share groups.

use std::collections::BTreeSet;

use integration_tests::cluster::{self, wait_until};
use integration_tests::demo::Demo;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::*;
use rustix::process::{Signal, kill_process};

use crate::access::{secured, signed_in};
use crate::client::{Answer, Client, answer, final_answer, retry, text};
use crate::groups::{Member, OUTSIDER};
use crate::setup::Site;
use crate::transactions::producer::Producer;

/// A member of the group `g`, which gives up and takes partitions as soon as it is told to.
#[derive(Clone)]
struct Consumer {
    /// The next heartbeat.
    request: ConsumerGroupHeartbeatRequest,
    /// Each as `TOPIC:PARTITION`, with the name that Metadata has returned for the topic's id.
    owned: Vec<String>,
}

impl Consumer {
    fn new(id: &str, topics: &[&str]) -> Self {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("g"))
            .with_member_id(text(id))
            .with_rebalance_timeout_ms(600_000)
            .with_subscribed_topic_names(Some(topics.iter().map(|name| text(name)).collect()))
            .with_topic_partitions(Some(Vec::new()));
        Self { request, owned: Vec::new() }
    }

    fn with_pattern(id: &str, pattern: &str) -> Self {
        let mut consumer = Self::new(id, &[]);
        consumer.request.subscribed_topic_regex = Some(text(pattern));
        consumer
    }

    fn member(&self) -> Member {
        Member(self.request.member_id.to_string(), self.request.member_epoch)
    }

    fn beat(&mut self, client: &mut Client) -> Answer<()> {
        let response = client.ask(1, &self.request);
        answer(response.error_code, ())?;
        self.request.member_id = response.member_id.unwrap();
        self.request.member_epoch = response.member_epoch;
        self.request.subscribed_topic_names = None;
        self.request.subscribed_topic_regex = None;

        let Some(assignment) = response.assignment else { return Ok(()) };
        let mut acknowledged = Vec::new();
        self.owned.clear();
        for topic in assignment.topic_partitions {
            let wanted = metadata_request::MetadataRequestTopic::default().with_name(None);
            let wanted = vec![wanted.with_topic_id(topic.topic_id)];
            let found = client.call(12, &MetadataRequest::default().with_topics(Some(wanted)));
            let name = found.topics[0].name.as_ref().map_or("deleted", |name| name.as_str());
            self.owned.extend(topic.partitions.iter().map(|number| format!("{name}:{number}")));

            let owned = consumer_group_heartbeat_request::TopicPartitions::default();
            acknowledged
                .push(owned.with_topic_id(topic.topic_id).with_partitions(topic.partitions));
        }
        self.owned.sort();
        self.request.topic_partitions = Some(acknowledged);
        Ok(())
    }

    #[track_caller]
    fn wait_for(&mut self, client: &mut Client, expected: &[&str]) {
        wait_until(&format!("the assignment {expected:?}"), || {
            retry(|| self.beat(client));
            self.owned == expected
        });
    }

    fn leave(&mut self, client: &mut Client, epoch: i32) -> Answer<()> {
        self.request.member_epoch = epoch;
        self.beat(client)
    }

    fn fetch_offset(&self, client: &mut Client, topic: &str) -> Answer<i64> {
        let topic =
            offset_fetch_request::OffsetFetchRequestTopics::default().with_name(text(topic));
        let group = offset_fetch_request::OffsetFetchRequestGroup::default()
            .with_group_id(text("g"))
            .with_member_id(Some(self.request.member_id.clone()))
            .with_member_epoch(self.request.member_epoch)
            .with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
        let response = client.call(9, &OffsetFetchRequest::default().with_groups(vec![group]));

        let group = &response.groups[0];
        answer(group.error_code, ()).map(|()| group.topics[0].partitions[0].committed_offset)
    }
}

impl Client {
    /// The type and the state of each group.
    fn typed_groups(&mut self, wanted: &[&str]) -> Vec<String> {
        let types = wanted.iter().map(|name| text(name)).collect();
        let groups = self.call(5, &ListGroupsRequest::default().with_types_filter(types)).groups;
        groups.iter().map(|group| format!("{} {}", group.group_type, group.group_state)).collect()
    }

    fn describe_consumers(&mut self) -> Answer<consumer_group_describe_response::DescribedGroup> {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("g")]);
        let group = self.ask(1, &request).groups.remove(0);
        answer(group.error_code, group)
    }

    /// A heartbeat of a member of the share group `g`, which subscribes to `a.t` when it joins.
    fn share_beat(&mut self, id: &str, epoch: i32) -> Answer<ShareGroupHeartbeatResponse> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(text("g"))
            .with_member_id(text(id))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch == 0).then(|| vec![text("a.t")]));
        let response = self.call(1, &request);
        answer(response.error_code, response)
    }
}

/// Creates `a.t` with two partitions, and leaves the first member in the middle of revoking one.
fn begin_handover(client: &mut Client) -> [Consumer; 2] {
    retry(|| client.create("a.t", 2, &[]));
    let [mut first, mut second] = ["first", "second"].map(|id| Consumer::new(id, &["a.t"]));
    first.wait_for(client, &["a.t:0", "a.t:1"]);
    retry(|| second.beat(client));
    first.wait_for(client, &["a.t:0"]);
    [first, second]
}

/// The second member gets its partition only after the first one's next heartbeat.
fn complete_handover(client: &mut Client, [first, second]: &mut [Consumer; 2]) {
    retry(|| second.beat(client));
    assert_eq!(second.owned, [""; 0]);
    retry(|| first.beat(client));
    second.wait_for(client, &["a.t:1"]);
    assert_eq!(first.owned, ["a.t:0"]);
}

#[test]
fn both_versions_serve_the_whole_life_of_a_group() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    let mut members = begin_handover(client);
    let revoking = members[0].clone();
    assert_eq!(client.typed_groups(&["Consumer"]), ["consumer Reconciling"]);
    assert_eq!(client.commit(&revoking.member(), "a.t", 1, 3), Ok(()));
    complete_handover(client, &mut members);

    // The earlier epoch commits only the partition that the member has kept.
    assert_eq!(client.commit(&revoking.member(), "a.t", 0, 5), Ok(()));
    assert_eq!(client.commit(&revoking.member(), "a.t", 1, 4), Err(E::StaleMemberEpoch));
    assert_eq!(client.commit(OUTSIDER, "a.t", 0, 1), Err(E::UnknownMemberId));
    assert_eq!(client.committed(None).unwrap(), "5note 3note");

    let [first, second] = &mut members;
    first.beat(client).unwrap();
    assert_eq!(first.fetch_offset(client, "a.t"), Ok(5));
    assert_eq!(revoking.fetch_offset(client, "a.t"), Err(E::StaleMemberEpoch));
    assert_eq!(revoking.clone().beat(client), Err(E::FencedMemberEpoch));

    let group = client.describe_consumers().unwrap();
    assert_eq!([group.group_state.as_str(), group.assignor_name.as_str()], ["Stable", "uniform"]);
    let assigned = &group.members[1].assignment.topic_partitions[0];
    assert_eq!((assigned.topic_name.as_str(), &assigned.partitions[..]), ("a.t", &[1][..]));
    assert_eq!(client.group_state().unwrap(), "Stable 2");
    site.wait_for_text("group members g", "a.t:1");
    assert_eq!(client.delete_offset(), Err(E::GroupSubscribedToTopic));
    assert_eq!(client.delete_group(), Err(E::NonEmptyGroup));

    // In version 0, the server chooses the id.
    first.leave(client, -1).unwrap();
    second.leave(client, -1).unwrap();
    client.version = 0;
    let mut unnamed = Consumer::new("", &["a.t"]);
    unnamed.beat(client).unwrap();
    assert_eq!(
        client.describe_consumers().unwrap().members[0].member_id,
        unnamed.request.member_id
    );
    unnamed.leave(client, -1).unwrap();

    assert_eq!(client.typed_groups(&[]), ["consumer Empty"]);
    assert_eq!(client.delete_group(), Ok(()));

    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("g")]);
    let missing = client.ask(1, &request).groups.remove(0);
    assert_eq!(answer(missing.error_code, ()), Err(E::GroupIdNotFound));
    assert!(missing.error_message.unwrap().contains("the group does not exist"));
}

#[test]
fn an_invalid_heartbeat_is_refused_with_the_reason() {
    type Edit = fn(&mut ConsumerGroupHeartbeatRequest);
    let table: [(Edit, E, &str); 8] = [
        (|request| request.member_id = text(""), E::InvalidRequest, "member id"),
        (|request| request.instance_id = Some(text(&"i".repeat(256))), E::InvalidRequest, "255"),
        (|request| request.member_epoch = -3, E::InvalidRequest, "epoch"),
        (|request| request.rebalance_timeout_ms = -1, E::InvalidRequest, "rebalance timeout"),
        (|request| request.subscribed_topic_names = None, E::InvalidRequest, "subscription"),
        (|request| request.server_assignor = Some(text("x")), E::UnsupportedAssignor, "`range`"),
        (
            |request| request.subscribed_topic_regex = Some(text("a)(b")),
            E::InvalidRegularExpression,
            "unopened group",
        ),
        (|request| request.member_epoch = 7, E::UnknownMemberId, ""),
    ];

    let site = Site::standalone(&[]);
    let client = &mut site.client();
    retry(|| Consumer::new("valid", &["t"]).beat(client));
    for (edit, error, reason) in table {
        let mut request = Consumer::new("m", &["t"]).request;
        edit(&mut request);
        let response = client.call(1, &request);
        assert_eq!(answer(response.error_code, ()), Err(error));
        assert!(response.error_message.unwrap().contains(reason), "{reason}");
    }
    assert_eq!(client.describe_consumers().unwrap().members.len(), 1);
}

#[test]
fn a_member_follows_a_topic_that_appears_grows_and_is_created_again() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    retry(|| client.create("kept", 1, &[]));
    let mut member = Consumer::new("m", &["kept", "t"]);
    member.wait_for(client, &["kept:0"]);
    let first_epoch = member.member();

    client.create("t", 1, &[]).unwrap();
    member.wait_for(client, &["kept:0", "t:0"]);
    client.grow("t", 2).unwrap();
    member.wait_for(client, &["kept:0", "t:0", "t:1"]);

    client.delete("t").unwrap();
    client.create("t", 1, &[]).unwrap();
    member.wait_for(client, &["kept:0", "t:0"]);
    assert_eq!(client.commit(&first_epoch, "kept", 0, 1), Ok(()), "it was never revoked");
}

#[test]
fn a_subscription_has_only_the_topics_that_its_user_may_read() {
    let site = secured(&[]);
    let root = &mut signed_in(&site, "root");
    for name in ["a.open", "a.secret", "not.a.open"] {
        retry(|| root.create(name, 1, &[]));
    }
    site.shell.ok("user create ann", "secret");
    site.shell.ok("user allow ann Topic:a.open Topic:a.later Topic:not.a.open --actions Sub", "");
    let ann = &mut signed_in(&site, "ann");

    let mut member = Consumer::with_pattern("m", r"\Qa.\E\w+");
    assert_eq!(member.beat(ann), Err(E::GroupAuthorizationFailed));
    assert_eq!(ann.share_beat("s", 0).map(drop), Err(E::GroupAuthorizationFailed));
    assert_eq!(ann.describe_consumers().map(drop), Err(E::GroupAuthorizationFailed));

    site.shell.ok("user allow ann Group:g --actions Sub", "");
    wait_until("the permission", || member.beat(ann).is_ok());
    assert_eq!(member.owned, ["a.open:0"]);
    assert_eq!(Consumer::new("n", &["a.secret"]).beat(ann), Err(E::TopicAuthorizationFailed));

    root.create("a.later", 1, &[]).unwrap();
    member.wait_for(ann, &["a.later:0", "a.open:0"]);
}

#[test]
fn a_static_member_keeps_its_partitions_until_a_tool_removes_it() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    retry(|| client.create("a.t", 1, &[]));
    let [mut old, mut new] = ["old", "new"].map(|id| {
        let mut consumer = Consumer::new(id, &["a.t"]);
        consumer.request.instance_id = Some(text("i"));
        consumer
    });
    old.wait_for(client, &["a.t:0"]);
    let mut other = Consumer::new("other", &["a.t"]);
    other.beat(client).unwrap();

    assert_eq!(new.beat(client), Err(E::UnreleasedInstanceId));
    old.leave(client, -2).unwrap();
    other.beat(client).unwrap();
    new.beat(client).unwrap();
    assert_eq!((new.owned.len(), other.owned.len()), (1, 0));

    let instance = leave_group_request::MemberIdentity::default();
    let instance = instance.with_group_instance_id(Some(text("i")));
    let request = LeaveGroupRequest::default().with_group_id(text("g"));
    assert_eq!(client.call(5, &request.with_members(vec![instance])).members[0].error_code, 0);
    other.wait_for(client, &["a.t:0"]);
}

#[test]
fn a_transaction_commits_only_the_offsets_of_a_partition_s_owner() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    let mut members = begin_handover(client);
    let waiting = members[1].member();
    complete_handover(client, &mut members);

    let mut producer = Producer::start(site.client(), "p");
    assert_eq!(producer.offset_as(&waiting, "a.t", 9), Err(E::IllegalGeneration));
    assert_eq!(producer.offset_as(&Member("x".into(), 1), "a.t", 9), Err(E::UnknownMemberId));
    producer.offset_as(&members[0].member(), "a.t", 2).unwrap();
    producer.end(true).unwrap();
    assert_eq!(client.committed(None).unwrap(), "2note");
}

#[test]
fn a_group_changes_its_protocol_with_its_offsets_and_becomes_a_share_group_only_without() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    retry(|| client.create("a.t", 2, &[]));
    let classic = retry(|| client.join(""));
    retry(|| client.commit(&classic, "a.t", 0, 4));

    let mut consumer = Consumer::new("m", &["a.t"]);
    assert_eq!(client.describe_consumers().map(drop), Err(E::GroupIdNotFound));
    consumer.wait_for(client, &["a.t:1"]);
    assert!(client.describe_consumers().is_ok());
    retry(|| client.commit(&classic, "a.t", 0, 4));

    client.leave(&classic).unwrap();
    consumer.wait_for(client, &["a.t:0", "a.t:1"]);
    assert_eq!(client.committed(None).unwrap(), "4note");
    assert_eq!(client.share_beat("s", 0).map(drop), Err(E::GroupIdNotFound));

    // A share consumer would take the records that wait for the stopped group.
    consumer.leave(client, -1).unwrap();
    assert_eq!(final_answer(|| client.share_beat("s", 0)).map(drop), Err(E::GroupIdNotFound));
    assert_eq!(client.committed(None).unwrap(), "4note");
    retry(|| client.delete_group());
    retry(|| client.share_beat("s", 0));
    assert_eq!(Consumer::new("m", &["a.t"]).beat(client), Err(E::GroupIdNotFound));
    assert_eq!(client.join(""), Err(E::InconsistentGroupProtocol));
    assert_eq!(client.commit(OUTSIDER, "a.t", 0, 1), Err(E::GroupIdNotFound));

    // A commit would move the start offset past records that nobody has accepted.
    client.share_beat("s", -1).unwrap();
    assert_eq!(client.commit(OUTSIDER, "a.t", 0, 9), Err(E::GroupIdNotFound));
    let mut producer = Producer::start(site.client(), "p");
    assert_eq!(producer.offset_as(OUTSIDER, "a.t", 9), Err(E::GroupIdNotFound));

    // This share group has not fetched, so it has no offsets.
    retry(|| client.join(""));
    assert_eq!(client.typed_groups(&[]), ["classic Stable"]);
}

#[test]
fn share_members_have_all_partitions_also_after_a_restart() {
    let mut site = Site::cluster(1, 1);
    let client = &mut site.client();
    retry(|| client.create("a.t", 2, &[]));
    let partitions = |response: &ShareGroupHeartbeatResponse| {
        response.assignment.as_ref().map(|all| all.topic_partitions[0].partitions.clone())
    };
    let joined = ["a", "b"].map(|id| retry(|| client.share_beat(id, 0)));
    assert!(joined.iter().all(|response| partitions(response) == Some(vec![0, 1])));

    site.brokers[0].kill();
    site.brokers[0] = site.start_broker(0);
    retry(|| client.grow("a.t", 3));
    let mut epoch = joined[0].member_epoch;
    wait_until("the new partition", || {
        let response = retry(|| client.share_beat("a", epoch));
        epoch = response.member_epoch;
        partitions(&response) == Some(vec![0, 1, 2])
    });

    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![text("g")]);
    let group = client.call(1, &request).groups.remove(0);
    let ids = BTreeSet::from_iter(group.members.iter().map(|member| member.member_id.as_str()));
    assert_eq!(ids, BTreeSet::from(["a", "b"]));
    assert_eq!(group.members[1].assignment.topic_partitions[0].partitions, [0, 1, 2]);
    assert_eq!(client.typed_groups(&["share"]), ["share Stable"]);
    assert_eq!(client.group_state().unwrap(), "Dead 0");

    assert_eq!(client.delete_group(), Err(E::NonEmptyGroup));
    for id in ["a", "b"] {
        client.share_beat(id, -1).unwrap();
    }
    retry(|| client.delete_group());
    assert_eq!(client.typed_groups(&[]), [""; 0]);
}

#[test]
fn a_member_whose_proxy_dies_with_its_response_continues_at_another() {
    let site = Site::cluster(1, 1);
    let client = &mut site.client();
    let mut members = begin_handover(client);
    let (mut proxy, address) = cluster::proxy(site.shell.nameserver, &[]).unwrap();
    let doomed = &mut Client::connect(address);

    // The coordinator gives both members new epochs, which they never learn.
    retry(|| members[0].clone().beat(doomed));
    members[1].clone().wait_for(doomed, &["a.t:1"]);
    proxy.kill();

    for (member, owned) in members.iter_mut().zip(["a.t:0", "a.t:1"]) {
        assert_eq!(member.beat(client), Ok(()));
        assert_eq!(member.owned, [owned]);
    }
}

#[test]
fn a_failover_in_the_middle_of_a_handover_gives_no_partition_two_owners() {
    let demo = Demo::start(&[]).unwrap();
    let master = demo.master().unwrap();
    let client = &mut Client::connect(demo.proxy);
    let mut members = begin_handover(client);
    kill_process(master.pid, Signal::KILL).unwrap();

    complete_handover(client, &mut members);
    retry(|| client.commit(&members[1].member(), "a.t", 1, 0));
}

#[test]
fn the_members_of_a_paused_group_lose_their_partitions() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    let [mut first, _] = begin_handover(client);
    site.shell.ok("group update g --enabled false", "");
    wait_until("the pause", || first.beat(client) == Err(E::UnknownMemberId));

    let mut again = Consumer::new("first", &["a.t"]);
    assert_eq!(again.beat(client), Err(E::CoordinatorLoadInProgress));
    site.shell.ok("group update g --enabled true", "");
    again.wait_for(client, &["a.t:0", "a.t:1"]);
}

#[test]
fn the_members_of_a_paused_share_group_stay() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    retry(|| client.create("a.t", 1, &[]));
    let first = retry(|| client.share_beat("first", 0));
    let mut witness = Consumer::new("witness", &["a.t"]);
    witness.request.group_id = text("h");
    retry(|| witness.beat(client));

    // The end of the other group's member shows that the coordinator has seen both pauses.
    site.shell.ok("group update g --enabled false", "");
    site.shell.ok("group update h --enabled false", "");
    wait_until("the pause", || witness.beat(client) == Err(E::UnknownMemberId));

    client.share_beat("first", first.member_epoch).unwrap();
    client.share_beat("second", 0).unwrap();
}

#[test]
fn a_member_continues_without_the_partitions_of_a_broker_group_that_is_down() {
    let mut site = Site::cluster(2, 1);
    let client = &mut site.client();
    site.shell.ok("topic create a%t --queues 1", "");
    wait_until("two partitions", || client.leaders("a.t") == Ok(vec![true; 2]));
    let mut member = Consumer::new("m", &["a.t"]);
    member.wait_for(client, &["a.t:0", "a.t:1"]);

    // The owner keeps the partition until it has failed to commit it for some time.
    site.brokers[1].kill();
    assert_eq!(client.commit(&member.member(), "a.t", 1, 2), Err(E::CoordinatorLoadInProgress));
    wait_until("the end of the repetitions", || {
        member.beat(client).unwrap();
        assert_eq!(member.owned.len(), 2);
        client.commit(&member.member(), "a.t", 1, 2) == Err(E::UnknownMemberId)
    });
    member.wait_for(client, &["a.t:0"]);
    member.leave(client, -1).unwrap();

    let mut next = Consumer::new("n", &["a.t"]);
    retry(|| next.beat(client));
    assert_eq!(next.owned, ["a.t:0"]);
    assert_eq!(next.fetch_offset(client, "a.t"), Ok(-1));

    site.brokers[1] = site.start_broker(1);
    next.wait_for(client, &["a.t:0", "a.t:1"]);
}
