//! Consumer groups and their offsets.

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::demo::Demo;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::*;
use rustix::process::{Signal, kill_process};

use crate::access::{secured, signed_in};
use crate::client::{Answer, Client, answer, plain, record, retry, text};
use crate::setup::Site;

/// A subscription to the topic `a.t`, and the assignment of its partition 0.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x03a.t\xff\xff\xff\xff";
const ASSIGNMENT: &[u8] = b"\0\0\0\0\0\x01\0\x03a.t\0\0\0\x01\0\0\0\0\xff\xff\xff\xff";
/// The assignment of its partitions 0 and 1.
const BOTH: &[u8] = b"\0\0\0\0\0\x01\0\x03a.t\0\0\0\x02\0\0\0\0\0\0\0\x01\xff\xff\xff\xff";

/// The id and the generation of a member of the group `g`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Member(pub(crate) String, pub(crate) i32);

pub(crate) const OUTSIDER: &Member = &Member(String::new(), -1);

impl Client {
    pub(crate) fn join(&mut self, id: &str) -> Answer<Member> {
        let (member, received) = self.join_with(id, ASSIGNMENT)?;
        assert_eq!(received, ASSIGNMENT);
        Ok(member)
    }

    /// Joins and syncs, and also returns the member's assignment. A leader gives every member the same one.
    fn join_with(&mut self, id: &str, assignment: &'static [u8]) -> Answer<(Member, Bytes)> {
        let protocol =
            join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
        let request = JoinGroupRequest::default()
            .with_group_id(text("g"))
            .with_member_id(text(id))
            .with_session_timeout_ms(600_000)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol.with_metadata(Bytes::from_static(SUBSCRIPTION))]);
        let joined = self.ask(9, &request);
        if joined.error_code == E::MemberIdRequired.code() {
            return self.join_with(&joined.member_id, assignment);
        }
        let member =
            answer(joined.error_code, Member(joined.member_id.to_string(), joined.generation_id))?;
        let assignments = joined.members.into_iter().map(|it| {
            assert_eq!(it.metadata, SUBSCRIPTION);
            sync_group_request::SyncGroupRequestAssignment::default()
                .with_member_id(it.member_id)
                .with_assignment(Bytes::from_static(assignment))
        });
        let received = self.sync(&member, assignments.collect())?;
        Ok((member, received))
    }

    fn sync(
        &mut self,
        member: &Member,
        assignments: Vec<sync_group_request::SyncGroupRequestAssignment>,
    ) -> Answer<Bytes> {
        let request =
            SyncGroupRequest::default().with_group_id(text("g")).with_member_id(text(&member.0));
        let synced =
            self.ask(5, &request.with_generation_id(member.1).with_assignments(assignments));
        answer(synced.error_code, synced.assignment)
    }

    pub(crate) fn heartbeat(&mut self, member: &Member) -> Answer<()> {
        let request =
            HeartbeatRequest::default().with_group_id(text("g")).with_member_id(text(&member.0));
        answer(self.ask(4, &request.with_generation_id(member.1)).error_code, ())
    }

    pub(crate) fn leave(&mut self, member: &Member) -> Answer<()> {
        let request = LeaveGroupRequest::default().with_group_id(text("g"));
        let id = text(&member.0);
        let request = match self.version {
            ..3 => request.with_member_id(id),
            _ => request.with_members(vec![
                leave_group_request::MemberIdentity::default()
                    .with_member_id(id)
                    .with_reason(Some(text("done"))),
            ]),
        };
        let left = self.ask(5, &request);
        answer(left.members.first().map_or(left.error_code, |it| it.error_code), ())
    }

    /// Commits an offset with the metadata `note`.
    pub(crate) fn commit(
        &mut self,
        member: &Member,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Answer<()> {
        let part = offset_commit_request::OffsetCommitRequestPartition::default()
            .with_partition_index(partition);
        let part = part.with_committed_offset(offset).with_committed_metadata(Some(text("note")));
        let topic =
            offset_commit_request::OffsetCommitRequestTopic::default().with_name(text(topic));
        let request = OffsetCommitRequest::default()
            .with_group_id(text("g"))
            .with_member_id(text(&member.0))
            .with_generation_id_or_member_epoch(member.1)
            .with_topics(vec![topic.with_partitions(vec![part])]);
        answer(self.ask(9, &request).topics[0].partitions[0].error_code, ())
    }

    /// The offset and the metadata of the partitions 0 and 1 of a topic, or of all partitions that have an offset.
    pub(crate) fn committed(&mut self, topic: Option<&str>) -> Answer<String> {
        let named = |it| {
            vec![
                offset_fetch_request::OffsetFetchRequestTopic::default()
                    .with_name(text(it))
                    .with_partition_indexes(vec![0, 1]),
            ]
        };
        let response = self.ask(
            7,
            &OffsetFetchRequest::default().with_group_id(text("g")).with_topics(topic.map(named)),
        );
        let parts =
            answer(response.error_code, response.topics)?.into_iter().flat_map(|it| it.partitions);
        let parts = parts.map(|it| {
            answer(it.error_code, format!("{}{}", it.committed_offset, it.metadata.unwrap()))
        });
        Ok(parts.collect::<Answer<Vec<_>>>()?.join(" "))
    }

    pub(crate) fn delete_offset(&mut self) -> Answer<()> {
        let topic =
            offset_delete_request::OffsetDeleteRequestTopic::default().with_name(text("a.t"));
        let topics = vec![topic.with_partitions(vec![Default::default()])];
        let response = self
            .ask(0, &OffsetDeleteRequest::default().with_group_id(text("g")).with_topics(topics));
        answer(
            response.topics.first().map_or(response.error_code, |it| it.partitions[0].error_code),
            (),
        )
    }

    pub(crate) fn group_state(&mut self) -> Answer<String> {
        let group =
            &self.ask(5, &DescribeGroupsRequest::default().with_groups(vec![text("g")])).groups[0];
        answer(group.error_code, format!("{} {}", group.group_state, group.members.len()))
    }

    fn count_groups(&mut self) -> Answer<usize> {
        let response = self.ask(5, &ListGroupsRequest::default());
        answer(response.error_code, response.groups.len())
    }

    pub(crate) fn delete_group(&mut self) -> Answer<()> {
        answer(
            self.ask(2, &DeleteGroupsRequest::default().with_groups_names(vec![text("g")])).results
                [0]
            .error_code,
            (),
        )
    }
}

#[test]
fn every_version_serves_the_whole_life_of_a_group() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("a.t", 2, &[]));
    for version in 0..=9 {
        client.version = version;
        assert_eq!(retry(|| client.group_state()), "Dead 0");
        let member = retry(|| client.join(""));
        assert_eq!((client.heartbeat(&member), client.count_groups()), (Ok(()), Ok(1)));
        assert_eq!(client.group_state().unwrap(), "Stable 1");
        assert_eq!(retry(|| client.committed(Some("a.t"))), "-1 -1");
        assert_eq!(client.committed(Some("missing")).unwrap(), "-1 -1");
        assert_eq!(client.commit(&member, "a.t", 2, 1), Err(E::UnknownTopicOrPartition));
        assert_eq!(client.commit(OUTSIDER, "a.t", 0, 1), Err(E::UnknownMemberId));
        client.commit(&member, "a.t", 0, 5).unwrap();
        assert_eq!(client.delete_offset(), Err(E::GroupSubscribedToTopic));
        assert_eq!(client.delete_group(), Err(E::NonEmptyGroup));
        assert_eq!(
            (client.leave(&member), client.leave(&member)),
            (Ok(()), Err(E::UnknownMemberId))
        );
        client.commit(OUTSIDER, "a.t", 1, 7).unwrap();
        assert_eq!(client.committed(Some("a.t")).unwrap(), "5note 7note");
        client.delete_offset().unwrap();
        assert_eq!(client.committed(None).unwrap(), "7note");
        for offset in [3, -2] {
            client.commit(OUTSIDER, "a.t", 0, offset).unwrap();
        }
        assert_eq!(client.committed(Some("a.t")).unwrap(), "-1 7note");
        assert_eq!((client.delete_group(), client.count_groups()), (Ok(()), Ok(0)));
        assert_eq!(client.delete_group(), Err(E::GroupIdNotFound));
    }
}

#[test]
fn every_role_reads_offsets_and_only_an_admin_deletes() {
    let site = secured(&[]);
    let mut root = signed_in(&site, "root");
    retry(|| root.create("a.t", 1, &[]));
    retry(|| root.commit(OUTSIDER, "a.t", 0, 1));

    for role in ["viewer", "reader", "operator"] {
        site.shell.ok(&format!("user create {role}"), "secret");
        site.shell.ok(&format!("user role grant {role} --user {role}"), "");
        let mut client = signed_in(&site, role);

        let found = client.call(3, &FindCoordinatorRequest::default().with_key(text("g")));
        assert_eq!(answer(found.error_code, ()), Ok(()), "{role}");
        assert_eq!(client.committed(None), root.committed(None), "{role}");
        assert_eq!((client.group_state().map(drop), client.count_groups()), (Ok(()), Ok(1)));
        assert_eq!(client.commit(OUTSIDER, "a.t", 0, 1).is_ok(), role == "operator");

        assert_eq!(
            [client.delete_offset(), client.delete_group()],
            [Err(E::GroupAuthorizationFailed); 2]
        );
        assert_eq!(
            [client.purge("a.t", 0).map(drop), client.delete("a.t")],
            [Err(E::TopicAuthorizationFailed); 2]
        );
    }
}

#[test]
fn every_request_of_a_group_needs_its_permission() {
    type Call = fn(&mut Client) -> Answer<()>;
    let table: [(&str, Call); 10] = [
        ("Sub", |it| it.join("unknown").map(drop)),
        ("Sub", |it| it.sync(OUTSIDER, Vec::new()).map(drop)),
        ("Sub", |it| it.heartbeat(OUTSIDER)),
        ("Sub", |it| it.leave(OUTSIDER)),
        ("Sub", |it| it.commit(OUTSIDER, "a.t", 0, 2)),
        ("Sub Get", |it| it.committed(None).map(|all| assert_eq!(all, ""))),
        ("Sub Get", |it| it.group_state().map(drop)),
        ("Sub Get", |it| {
            (it.count_groups()? == 1).then_some(()).ok_or(E::GroupAuthorizationFailed)
        }),
        ("Delete", Client::delete_offset),
        ("Delete", Client::delete_group),
    ];
    let site = secured(&[]);
    let mut root = signed_in(&site, "root");
    retry(|| root.create("a.t", 1, &[]));
    retry(|| root.commit(OUTSIDER, "a.t", 0, 1));
    for name in ["Pub", "Sub", "Get", "Delete"] {
        site.shell.ok(&format!("user create {name}"), "secret");
        site.shell.ok(&format!("user allow {name} Group:g --actions {name}"), "");
        let mut client = signed_in(&site, name);
        let request = DescribeGroupsRequest::default().with_groups(vec![text("g")]);
        let group = &client.call(5, &request.with_include_authorized_operations(true)).groups[0];
        let expected = match name {
            "Sub" => 0x108,
            "Get" => 0x100,
            _ => i32::MIN,
        };
        assert_eq!(group.authorized_operations, expected, "{name}");
        for (row, (actions, call)) in table.iter().enumerate() {
            // No user has a permission for the topic.
            assert_eq!(root.committed(None).unwrap(), "1note");
            assert_eq!(
                call(&mut client) != Err(E::GroupAuthorizationFailed),
                actions.contains(name),
                "row {row}, {name}"
            );
        }
    }
}

#[test]
fn a_group_outlives_a_proxy_and_a_stale_member_cannot_commit() {
    let mut site = Site::cluster(1, 2);
    let [mut one, mut other] = [0, 1].map(|at: usize| Client::connect(site.proxies[at].1));
    retry(|| one.create("a.t", 2, &[]));
    let stale = retry(|| one.join(""));
    let first = std::thread::scope(|scope| {
        scope.spawn(|| retry(|| other.join("")));
        wait_until("the rebalance", || one.heartbeat(&stale) == Err(E::RebalanceInProgress));
        retry(|| one.commit(&stale, "a.t", 0, 1));
        retry(|| one.join(&stale.0))
    });
    site.proxies[0].0.kill();
    assert_eq!(other.heartbeat(&first), Ok(()));
    assert_eq!(other.commit(&stale, "a.t", 0, 9), Err(E::IllegalGeneration));
    assert_eq!(retry(|| other.committed(None)), "1note");
    assert_eq!(other.group_state().unwrap(), "Stable 2");
}

#[test]
fn a_failover_of_the_coordinator_causes_no_rebalance() {
    let demo = Demo::start(&[]).unwrap();
    let master = demo.master().unwrap();
    let mut client = Client::connect(demo.proxy);
    retry(|| client.create("a.t", 2, &[]));
    let member = retry(|| client.join(""));
    retry(|| client.commit(&member, "a.t", 0, 0));
    kill_process(master.pid, Signal::KILL).unwrap();
    assert_eq!(retry(|| client.committed(Some("a.t"))), "0note -1");
    retry(|| client.heartbeat(&member));
    assert_eq!(retry(|| client.sync(&member, Vec::new())), ASSIGNMENT);
}

#[test]
fn no_other_broker_group_replaces_a_coordinator_that_is_down() {
    let mut site = Site::cluster(2, 2);
    let member = retry(|| site.client().join(""));
    site.brokers[0].kill();
    let is_gone =
        || integration_tests::demo::master_address_of(site.shell.nameserver, "broker-0").is_err();
    wait_until("the end of the registration", is_gone);
    let mut client = Client::connect(site.proxies[1].1);
    assert_eq!(client.join(""), Err(E::CoordinatorNotAvailable));
    site.brokers[0] = site.start_broker(0);
    retry(|| client.heartbeat(&member));
}

#[test]
fn operators_see_pause_and_reset_a_group_on_every_broker() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    let shell = &site.shell;
    shell.ok("topic create a%t --queues 1", "");
    retry(|| client.produce("a.t", 1, plain(&[record(1)])));
    let row = &shell.json("topic show a%t")[1];
    assert!(row["kafkaName"] == "a.t" && row["partition"] == 1 && row["queue"] == 0, "{row}");
    let member = retry(|| client.join(""));
    retry(|| client.commit(&member, "a.t", 1, 1));
    let prints = |line: &str, part: &str| {
        String::from_utf8_lossy(&shell.run(line, "").stdout).contains(part)
    };
    for broker in ["broker-0", "broker-1"] {
        let address = integration_tests::demo::master_address_of(shell.nameserver, broker).unwrap();
        wait_until("the report", || {
            prints(&format!("tools admin consumerConnection -g g -b {address}"), &member.0)
        });
    }
    wait_until("the assignment", || prints("group members g", "a.t:0"));
    assert!(prints("group show g", &member.0));
    let reset = "group reset g --topic a%t --to start --yes";
    shell.fails(reset, "", &["Kafka consumers", "pause"]);
    shell.ok("group update g --enabled false", "");
    wait_until("the pause", || client.heartbeat(&member) == Err(E::UnknownMemberId));
    assert_eq!(client.join(""), Err(E::CoordinatorLoadInProgress));
    wait_until("the reset", || shell.run(reset, "").status.success());
    shell.ok("group update g --enabled true", "");
    let member = retry(|| client.join(""));
    assert_eq!(retry(|| client.committed(None)), "0 0");
    retry(|| client.commit(&member, "a.t", 1, 1));
    assert_eq!(retry(|| client.committed(None)), "0 1note");
    site.brokers[1].kill();
    for topic in [None, Some("a.t")] {
        assert_eq!(client.committed(topic), Err(E::CoordinatorLoadInProgress));
    }
}

/// Two broker groups with one partition each, and a member that has committed offset 1 for both.
fn member_on_two_groups(proxies: usize) -> (Site, Client, Member) {
    let site = Site::cluster(2, proxies);
    let mut client = site.client();
    site.shell.ok("topic create a%t --queues 1", "");
    wait_until("two partitions", || client.leaders("a.t") == Ok(vec![true; 2]));

    let (member, received) = retry(|| client.join_with("", BOTH));
    assert_eq!(received, BOTH);
    for partition in 0..2 {
        retry(|| client.commit(&member, "a.t", partition, 1));
    }
    (site, client, member)
}

#[test]
fn a_member_joins_without_the_partitions_of_a_group_that_is_down_and_gets_them_back() {
    let (mut site, mut client, member) = member_on_two_groups(2);
    site.brokers[1].kill();
    assert_eq!(client.list(), ["a.t"]);
    let (member, received) = retry(|| client.join_with(&member.0, BOTH));
    assert_eq!(received, ASSIGNMENT);
    assert_eq!(client.committed(Some("a.t")), Err(E::CoordinatorLoadInProgress));

    // The member needs no particular proxy.
    let mut client = Client::connect(site.proxies[1].1);
    assert_eq!(client.heartbeat(&member), Ok(()));
    retry(|| client.commit(&member, "a.t", 0, 2));

    site.brokers[1] = site.start_broker(1);
    wait_until("the rebalance", || client.heartbeat(&member) == Err(E::RebalanceInProgress));
    let (member, received) = retry(|| client.join_with(&member.0, BOTH));
    assert_eq!(received, BOTH);
    assert_eq!(client.heartbeat(&member), Ok(()));
    assert!(client.committed(Some("a.t")).unwrap().starts_with("2note "));
}

#[test]
fn the_commits_of_a_member_do_not_wait_for_ever_for_a_group_that_is_down() {
    let (mut site, mut client, member) = member_on_two_groups(1);
    site.brokers[1].kill();
    assert_eq!(client.commit(&member, "a.t", 1, 1), Ok(()), "this offset is already stored");
    assert_eq!(client.commit(&member, "a.t", 1, 2), Err(E::CoordinatorLoadInProgress));
    wait_until("the request to join again", || {
        client.commit(&member, "a.t", 1, 2) == Err(E::RebalanceInProgress)
    });
    assert_eq!(client.commit(&member, "a.t", 0, 2), Ok(()));
}
