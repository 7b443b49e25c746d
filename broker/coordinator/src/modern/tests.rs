//! Single rules of the consumer protocol and of share groups.

use std::collections::{BTreeMap, BTreeSet};

use crate::heartbeats::*;
use crate::*;

/// A group with its stored records, and with the topics that a proxy would find.
pub(super) struct Stage {
    pub(super) group: Group,
    pub(super) kind: Kind,
    pub(super) topics: Topics,
    pub(super) unreachable: Partitions,
    pub(super) now_ms: i64,
    /// The number of records that were written.
    pub(super) writes: usize,
    pub(super) parts: BTreeMap<String, Vec<u8>>,
    record: Vec<u8>,
}

impl Stage {
    /// The topics are named `t0`, `t1` and so on, and have these numbers as their ids.
    pub(super) fn new(kind: Kind, counts: &[i32]) -> Self {
        let topic = |(at, count): (usize, &i32)| {
            let id = TopicId(at as u128);
            (format!("t{at}"), Topic { id, stored: format!("stored{at}"), partitions: *count })
        };
        let mut stage = Self {
            group: Group::new("g".into()),
            kind,
            topics: counts.iter().enumerate().map(topic).collect(),
            unreachable: Partitions::new(),
            now_ms: 0,
            writes: 0,
            parts: BTreeMap::new(),
            record: Vec::new(),
        };
        stage.save();
        stage
    }

    pub(super) fn save(&mut self) {
        if !self.group.is_unsaved {
            return;
        }
        self.record = encode(&self.group);
        self.writes += 1;

        for (key, value) in self.group.unsaved_parts() {
            self.writes += 1;
            self.parts.insert(key, value);
        }
        self.parts.retain(|_, value| !value.is_empty());
        self.group.mark_saved();
    }

    pub(super) fn fail_over(&mut self) {
        self.group = Group::restore(&self.record, self.now_ms).unwrap();
        self.group.restore_parts(self.parts.clone().into_iter().collect(), self.now_ms);
    }

    pub(super) fn pass(&mut self, time_ms: i64) {
        self.now_ms += time_ms;
        self.group.tick(self.now_ms);
        self.save();
    }

    pub(super) fn ask(&mut self, request: &Request) -> Result<Reply, Error> {
        let reply = self.group.handle(request, self.now_ms);
        self.save();
        reply
    }

    /// Repeats a heartbeat as a proxy does. A pattern stands for all topics.
    pub(super) fn beat(&mut self, mut request: Heartbeat) -> Result<Beat, Error> {
        loop {
            match self.ask(&Request::Beat(self.kind, request.clone()))? {
                Reply::Lookup(Lookup { subscription, .. }) => {
                    assert_eq!(request.found, None, "a second lookup");
                    let mut found = self.topics.clone();
                    let has_pattern = !subscription.pattern.is_empty();
                    found.retain(|name, _| has_pattern || subscription.names.contains(name));
                    request.found = Some(found);
                }
                Reply::Beat(beat) if !beat.offered.is_empty() && request.reachable.is_empty() => {
                    request.reachable = beat.offered;
                    for (name, down) in &self.unreachable {
                        let numbers = request.reachable.entry(name.clone()).or_default();
                        numbers.retain(|number| !down.contains(number));
                    }
                }
                Reply::Beat(beat) => return Ok(beat),
                reply => panic!("{reply:?}"),
            }
        }
    }

    pub(super) fn commit(
        &mut self,
        member: &str,
        epoch: i32,
        topic: &str,
        partition: i32,
    ) -> Result<Reply, Error> {
        let note = Note { topic: topic.into(), partition, ..Note::default() };
        let sender = Sender { member: member.into(), instance: None, generation: epoch };
        self.ask(&Request::Commit { sender, notes: vec![note] })
    }

    /// Lets all members follow their assignments until the group is stable, and returns these.
    fn settle(&mut self) -> BTreeMap<String, Assignment> {
        let mut owned = BTreeMap::<String, Assignment>::new();
        for _ in 0..5 {
            self.pass(1000);
            for member in self.group.describe(true).members {
                let request = beat(&member.id, member.modern.unwrap().epoch);
                let request = Heartbeat { owned: owned.get(&member.id).cloned(), ..request };
                // A subscription, even an unchanged one, asks for the assignment.
                let request = Heartbeat { pattern: Some(String::new()), ..request };
                owned.insert(member.id, self.beat(request).unwrap().assignment.unwrap());
            }
        }
        assert_eq!(self.group.describe(false).state, State::Stable);
        owned
    }
}

pub(super) fn beat(member: &str, epoch: i32) -> Heartbeat {
    Heartbeat { member: member.into(), epoch, ..Heartbeat::default() }
}

pub(super) fn join(member: &str, names: &[&str]) -> Heartbeat {
    Heartbeat {
        rebalance_ms: Some(20_000),
        names: Some(names.iter().map(|name| name.to_string()).collect()),
        owned: Some(Assignment::new()),
        ..beat(member, Heartbeat::JOIN)
    }
}

fn of_t0(numbers: &[i32]) -> Option<Assignment> {
    Some([(TopicId(0), numbers.iter().copied().collect())].into())
}

fn count(assignment: &Assignment) -> usize {
    assignment.values().map(BTreeSet::len).sum()
}

/// The member `a` has both partitions of `t0` in this epoch.
fn with_one_member() -> (Stage, i32) {
    let mut stage = Stage::new(Kind::Consumer, &[2]);
    let joined = stage.beat(join("a", &["t0"])).unwrap();
    assert_eq!(joined.assignment, of_t0(&[0, 1]));
    (stage, joined.epoch)
}

#[test]
fn a_partition_moves_only_after_its_owner_has_released_it() {
    let (mut stage, epoch) = with_one_member();
    let second = stage.beat(join("b", &["t0"])).unwrap();
    assert_eq!(second.assignment, Some(Assignment::new()));

    let revoking = stage.beat(beat("a", epoch)).unwrap();
    assert_eq!((revoking.epoch, revoking.assignment), (epoch, of_t0(&[0])));
    stage.fail_over();
    assert_eq!(stage.beat(beat("b", second.epoch)).unwrap().assignment, None);

    let revoked = stage.beat(Heartbeat { owned: of_t0(&[0]), ..beat("a", epoch) }).unwrap();
    assert!(revoked.epoch > epoch);
    assert_eq!(stage.beat(beat("b", second.epoch)).unwrap().assignment, of_t0(&[1]));

    // A commit that has crossed the heartbeat counts only for the partition that was kept.
    assert_eq!(stage.commit("a", epoch, "stored0", 0), Ok(Reply::Done));
    assert_eq!(stage.commit("a", epoch, "stored0", 1), Err(Error::StaleEpoch));
    assert_eq!(stage.commit("b", second.epoch, "stored0", 1), Err(Error::StaleEpoch));
    assert_eq!(stage.commit("", -1, "stored0", 0), Err(Error::UnknownMember));

    // The earlier epoch is valid until the member has used the later one.
    assert_eq!(stage.beat(beat("a", epoch)).unwrap().assignment, of_t0(&[0]));
    assert_eq!(stage.beat(beat("a", revoked.epoch)).unwrap().assignment, None);
    assert_eq!(stage.beat(beat("a", epoch)), Err(Error::FencedEpoch));
}

#[test]
fn a_member_that_keeps_a_revoked_partition_is_removed_after_its_rebalance_timeout() {
    let (mut stage, epoch) = with_one_member();
    let second = stage.beat(join("b", &["t0"])).unwrap();
    for time_ms in [0, 19_999] {
        stage.pass(time_ms);
        stage.beat(Heartbeat { owned: of_t0(&[0, 1]), ..beat("a", epoch) }).unwrap();
    }

    stage.pass(1);
    assert_eq!(stage.beat(beat("a", epoch)), Err(Error::UnknownMember));
    assert_eq!(stage.beat(beat("b", second.epoch)).unwrap().assignment, of_t0(&[0, 1]));
}

#[test]
fn a_restored_member_has_one_full_session_and_leaves_no_parts() {
    let (mut stage, _) = with_one_member();
    stage.pass(40_000);
    stage.fail_over();
    stage.pass(44_999);
    assert!(!stage.group.is_empty());

    stage.pass(1);
    assert!(stage.group.is_empty() && stage.parts.is_empty());
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_rebalance() {
    let mut stage = Stage::new(Kind::Consumer, &[2]);
    let as_static = |request| Heartbeat { instance: Some("i".into()), ..request };
    stage.beat(as_static(join("a", &["t0"]))).unwrap();
    stage.beat(join("b", &["t0"])).unwrap();
    let before = stage.settle();

    assert_eq!(stage.beat(as_static(join("c", &["t0"]))), Err(Error::UnreleasedInstance));
    stage.beat(as_static(beat("a", Heartbeat::AWAY))).unwrap();
    stage.fail_over();
    let returned = stage.beat(as_static(join("c", &["t0"]))).unwrap();
    assert_eq!(returned.assignment.as_ref(), Some(&before["a"]));
    assert_eq!(stage.group.describe(false).state, State::Stable);
    assert_eq!(stage.beat(as_static(beat("a", 2))), Err(Error::FencedInstance));

    let by_tool = Sender { instance: Some("i".into()), ..Sender::default() };
    assert_eq!(stage.ask(&Request::Leave(vec![by_tool])), Ok(Reply::Left(vec![Ok(())])));
    assert_eq!(count(&stage.settle()["b"]), 2);
}

#[test]
fn a_topic_that_was_created_again_is_revoked_before_it_is_assigned() {
    let (mut stage, epoch) = with_one_member();
    stage.topics.get_mut("t0").unwrap().id = TopicId(9);
    stage.pass(5000);
    assert_eq!(stage.beat(beat("a", epoch)).unwrap().assignment, Some(Assignment::new()));

    let second = stage.beat(join("b", &["t0"])).unwrap();
    assert_eq!(second.assignment, Some(Assignment::new()));
    assert!(stage.settle().values().all(|owned| owned[&TopicId(9)].len() == 1));
}

#[test]
fn an_unreachable_partition_is_assigned_when_it_returns() {
    let (mut stage, epoch) = with_one_member();
    stage.unreachable = [("t0".to_owned(), [1].into())].into();
    let sender = Sender { member: "a".into(), instance: None, generation: epoch };
    stage.ask(&Request::Revoke { sender, partitions: stage.unreachable.clone() }).unwrap();
    assert_eq!(stage.beat(beat("a", epoch)).unwrap().assignment, of_t0(&[0]));

    let revoked = stage.beat(Heartbeat { owned: of_t0(&[0]), ..beat("a", epoch) }).unwrap();
    assert_eq!(revoked.assignment, of_t0(&[0]));
    stage.unreachable.clear();
    assert_eq!(stage.beat(beat("a", revoked.epoch)).unwrap().assignment, of_t0(&[0, 1]));
}

#[test]
fn range_gives_the_same_numbers_of_each_topic_to_one_member() {
    let mut stage = Stage::new(Kind::Consumer, &[5, 5]);
    for id in ["a", "b"] {
        let request = Heartbeat { assignor: Some(Assignor::Range), ..join(id, &["t0", "t1"]) };
        stage.beat(request).unwrap();
    }

    let owned = stage.settle();
    for topic in [TopicId(0), TopicId(1)] {
        assert_eq!(owned["a"][&topic], BTreeSet::from([0, 1, 2]));
        assert_eq!(owned["b"][&topic], BTreeSet::from([3, 4]));
    }
}

#[test]
fn uniform_evens_out_different_subscriptions() {
    let mut stage = Stage::new(Kind::Consumer, &[6, 6]);
    stage.beat(join("a", &["t0", "t1"])).unwrap();
    stage.beat(join("b", &["t0"])).unwrap();
    stage.beat(join("c", &["t1"])).unwrap();

    // As in Kafka, the result is even if no partition can move to a member that has two fewer.
    let owned = stage.settle();
    let [both, first, second] = ["a", "b", "c"].map(|member| count(&owned[member]));
    assert_eq!(both + first + second, 12);
    assert!(both.abs_diff(first) <= 1 && both.abs_diff(second) <= 1, "{owned:?}");
    assert!(!owned["b"].contains_key(&TopicId(1)) && !owned["c"].contains_key(&TopicId(0)));
}

#[test]
fn a_large_group_writes_only_the_members_that_change() {
    let mut stage = Stage::new(Kind::Consumer, &[2500; 4]);
    let names = ["t0", "t1", "t2", "t3"];
    for member in 0..1000 {
        stage.beat(join(&format!("m{member}"), &names)).unwrap();
    }
    let before = stage.settle();
    assert!(before.values().all(|assignment| count(assignment) == 10));

    let writes = stage.writes;
    stage.fail_over();
    assert_eq!(stage.settle(), before);
    assert_eq!(stage.writes, writes, "heartbeats without a change");

    stage.beat(join("new", &names)).unwrap();
    let after = stage.settle();
    let changed = before.iter().filter(|(id, assignment)| after[*id] != **assignment);
    assert_eq!((changed.count(), count(&after["new"])), (9, 9));
    assert!(stage.writes - writes < 100, "{} records", stage.writes - writes);
}

#[test]
fn subscriptions_beyond_the_limits_are_refused_without_a_trace() {
    let mut stage = Stage::new(Kind::Consumer, &[PARTITIONS_MAX as i32, 1]);
    assert_eq!(stage.beat(join("a", &["t0", "t1"])), Err(Error::SubscriptionsTooLarge));
    assert!(stage.group.is_empty() && stage.parts.is_empty());
}

#[test]
fn each_share_member_has_all_partitions_of_its_topics() {
    let mut stage = Stage::new(Kind::Share, &[2, 1]);
    let first = stage.beat(join("a", &["t0"])).unwrap();
    assert_eq!(first.assignment, of_t0(&[0, 1]));
    assert_eq!(stage.beat(join("b", &["t0"])).unwrap().assignment, of_t0(&[0, 1]));
    assert_eq!(stage.beat(beat("a", first.epoch)).unwrap().assignment, None);

    stage.topics.get_mut("t0").unwrap().partitions = 3;
    stage.pass(5000);
    // The first response is lost.
    for _ in 0..2 {
        assert_eq!(stage.beat(beat("a", first.epoch)).unwrap().assignment, of_t0(&[0, 1, 2]));
    }
}

#[test]
fn a_share_group_takes_no_offsets_even_without_members() {
    let mut stage = Stage::new(Kind::Share, &[1]);
    let refused = Err(Error::OtherKind(Kind::Share));
    let outsider = Sender { generation: -1, ..Sender::default() };

    for heartbeat in [join("a", &["t0"]), beat("a", Heartbeat::LEAVE)] {
        stage.beat(heartbeat).unwrap();
        assert_eq!(stage.commit("", -1, "stored0", 0).map(drop), refused);
        assert_eq!(stage.group.admit_transaction(&outsider, &[], 0), refused);
    }
    assert!(stage.group.is_empty());
}

#[test]
fn only_an_empty_group_changes_its_kind() {
    let (mut stage, _) = with_one_member();
    let profile = Profile {
        session_ms: 6000,
        protocols: vec![("p".to_owned(), Blob::default())],
        ..Profile::default()
    };
    let protocol_type = "consumer".to_owned();
    let classic = Join { new_id: "c".into(), protocol_type, profile, ..Join::default() };
    let classic = Request::Join(classic);
    let share = Request::Beat(Kind::Share, join("s", &["t0"]));

    for request in [&classic, &share] {
        assert_eq!(stage.ask(request), Err(Error::OtherKind(Kind::Consumer)));
    }
    stage.beat(beat("a", Heartbeat::LEAVE)).unwrap();
    stage.ask(&classic).unwrap();
    assert_eq!(stage.beat(join("a", &["t0"])), Err(Error::OtherKind(Kind::Classic)));
    assert_eq!(stage.beat(beat("a", 2)), Err(Error::UnknownMember));
}

#[test]
fn an_empty_group_becomes_a_share_group_or_ceases_to_be_one_only_by_a_conversion() {
    for (kind, other) in [(Kind::Consumer, Kind::Share), (Kind::Share, Kind::Consumer)] {
        let mut stage = Stage::new(kind, &[1]);
        stage.beat(join("a", &["t0"])).unwrap();
        assert_eq!(stage.ask(&Request::Convert(other)), Err(Error::OtherKind(kind)));
        stage.beat(beat("a", Heartbeat::LEAVE)).unwrap();
        stage.fail_over();

        for request in [Request::Beat(other, join("b", &["t0"])), Request::Become(other)] {
            assert_eq!(stage.ask(&request), Err(Error::OtherKind(kind)));
        }
        stage.ask(&Request::Convert(other)).unwrap();
        assert_eq!(stage.group.kind(), other);
    }
}

#[test]
fn the_stored_records_keep_their_format() {
    let (mut stage, _) = with_one_member();
    let text = |bytes: &Vec<u8>| String::from_utf8(bytes.clone()).unwrap();
    let classic = r#"{"name":"g","state":"Empty","generation":0,"protocolType":"","protocol":"","leader":"","members":{}"#;
    assert_eq!(
        text(&stage.record),
        format!(r#"{classic},"modern":{{"kind":"Consumer","epoch":2}}}}"#)
    );

    let parts = stage.parts.iter().map(|(key, value)| format!("{key} {}", text(value)));
    assert_eq!(
        Vec::from_iter(parts),
        [
            r#"member/YQ {"member":["a",{"instance":null,"rack":null,"client":"","host":"","rebalanceMs":20000,"assignor":null,"subscription":0,"epoch":2,"confirmedEpoch":1,"held":{"t0":{"id":"00000000000000000000000000000000","assigned":{"0":2,"1":2},"revoking":{}}}}]}"#,
            r#"subscription/0 {"subscription":[0,{"subscription":{"names":["t0"],"pattern":"","user":""},"topics":["t0"]}]}"#,
            r#"topic/t0 {"topic":["t0",{"id":"00000000000000000000000000000000","stored":"stored0","partitions":2}]}"#,
        ]
    );

    // The record of a classic group outdates the parts.
    stage.record = format!("{classic}}}").into_bytes();
    stage.fail_over();
    stage.save();
    assert!(stage.group.is_empty() && stage.parts.is_empty());
}
