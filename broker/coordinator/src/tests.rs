//! Single rules of a group, and a simulation of its clients.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::*;

const PARTITIONS: u8 = 12;

fn join(member: &str, new_id: &str, instance: Option<&str>, metadata: &[u8]) -> Join {
    let profile = Profile {
        instance: instance.map(str::to_owned),
        session_ms: 6000,
        rebalance_ms: 9000,
        protocols: vec![("p".to_owned(), Blob(metadata.to_vec()))],
        ..Profile::default()
    };
    Join {
        member: member.into(),
        new_id: new_id.into(),
        protocol_type: "consumer".into(),
        profile,
        ..Join::default()
    }
}

fn sender(member: &str, instance: Option<&str>, generation: i32) -> Sender {
    Sender { member: member.into(), instance: instance.map(str::to_owned), generation }
}

/// The stored form of a group whose leader `a` is the static member `i`.
const STORED: &str = r#"{"name":"g","state":"Stable","generation":3,"protocolType":"consumer","protocol":"p","leader":"a","members":{"a":{"profile":{"instance":"i","client":"","host":"","sessionMs":6000,"rebalanceMs":9000,"protocols":[["p",""]]},"assignment":"AQ=="}}}"#;

fn stable() -> Group {
    Group::restore(STORED.as_bytes(), 0).unwrap()
}

#[test]
fn a_restored_member_has_one_full_session() {
    let mut group = stable();
    group.tick(5999);
    assert_eq!(encode(&group), STORED.as_bytes());
    group.tick(6000);
    assert!(group.is_empty() && group.is_unsaved);
}

#[test]
fn a_static_member_restarts_without_a_rebalance_and_fences_its_old_id() {
    let mut group = stable();
    let reply = group.handle(&Request::Join(join("", "b", Some("i"), b"")), 1);
    assert!(
        matches!(reply, Ok(Reply::Joined { group, .. }) if group.generation == 3 && group.leader == "a")
    );
    let sync = Request::Sync { sender: sender("b", Some("i"), 3), assignments: Vec::new() };
    assert!(
        matches!(group.handle(&sync, 2), Ok(Reply::Synced { assignment, .. }) if assignment.0 == [1])
    );
    assert_eq!(
        group.handle(&Request::Heartbeat(sender("a", Some("i"), 3)), 3),
        Err(Error::FencedInstance)
    );
    let other_topics = join("", "c", Some("i"), b"\0\0\0\0\0\x01\0\x01t");
    let reply = group.handle(&Request::Join(other_topics), 4);
    assert!(
        matches!(reply, Ok(Reply::Joined { group, .. }) if group.generation == 4 && group.leader == "c")
    );
}

#[test]
fn a_refused_request_leaves_the_group_as_it_is() {
    let commit = |sender| Request::Commit { sender, notes: Vec::new() };
    let changed = |change: fn(&mut Join)| {
        let mut join = join("", "b", None, b"");
        change(&mut join);
        Request::Join(join)
    };
    let notes = vec![Note { text: "x".repeat(4 << 20), ..Note::default() }];
    for (request, error) in [
        (commit(sender("a", None, 2)), Error::IllegalGeneration),
        (commit(sender("", None, -1)), Error::UnknownMember),
        (Request::Commit { sender: sender("a", None, 3), notes }, Error::NotesTooLarge),
        (changed(|it| it.member = "b".into()), Error::UnknownMember),
        (changed(|it| it.confirms_id = true), Error::MemberIdRequired("b".into())),
        (changed(|it| it.profile.session_ms = 5999), Error::InvalidSessionTimeout),
        (changed(|it| it.protocol_type = "connect".into()), Error::InconsistentProtocol),
        (changed(|it| it.profile.protocols[0].0 = "q".into()), Error::InconsistentProtocol),
        (changed(|it| it.profile.protocols[0].1.0 = vec![0; 3 << 20]), Error::GroupTooLarge),
    ] {
        let mut group = stable();
        assert_eq!(group.handle(&request, 1), Err(error));
        assert_eq!(encode(&group), STORED.as_bytes());
    }
}

#[test]
fn a_member_with_withheld_partitions_is_told_to_join_again_even_after_a_failover() {
    let member = sender("a", Some("i"), 3);
    let heartbeat = Request::Heartbeat(member.clone());
    let question = Request::Withheld(member.clone());
    let mut group = stable();
    assert_eq!(group.handle(&question, 1), Err(Error::RebalanceInProgress));
    group.handle(&Request::Withhold { sender: member, digest: u64::MAX }, 1).unwrap();
    assert!(group.is_unsaved);

    let mut group = Group::restore(&encode(&group), 2).unwrap();
    assert_eq!(group.handle(&heartbeat, 2), Err(Error::RebalanceInProgress));
    let withheld = Reply::Withheld { assignment: Blob(vec![1]), digest: u64::MAX };
    assert_eq!(group.handle(&question, 2), Ok(withheld));

    group.handle(&Request::Join(join("a", "", Some("i"), b"")), 3).unwrap();
    assert_eq!(group.handle(&Request::Heartbeat(sender("a", Some("i"), 4)), 3), Ok(Reply::Done));
}

#[test]
fn an_assignment_loses_partitions_only_if_no_user_data_depends_on_them() {
    let both =
        b"\0\x01\0\0\0\x02\0\x01s\0\0\0\x01\0\0\0\0\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\x01u";
    let one = b"\0\x01\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x01\0\0\0\x01u";
    assert_eq!(consumer::retain(both, |_, partition| partition == 1).unwrap(), one);

    let plain = &both[..both.len() - 5];
    for (protocol_type, protocol, assignment, expected) in [
        ("consumer", "range", plain, true),
        ("consumer", "cooperative-sticky", both, true),
        ("consumer", "stream", both, false),
        ("connect", "range", plain, false),
        ("consumer", "range", &both[..9], false),
    ] {
        assert_eq!(
            consumer::is_divisible(protocol_type, protocol, assignment),
            expected,
            "{protocol}"
        );
    }
}

#[test]
fn a_leader_that_sends_heartbeats_but_no_assignment_is_removed() {
    let mut group = stable();
    group.handle(&Request::Join(join("a", "", Some("i"), b"")), 0).unwrap();
    group.handle(&Request::Heartbeat(sender("a", None, 4)), 5000).unwrap();
    group.tick(9000);
    assert!(group.is_empty());
}

#[derive(Default)]
struct Client {
    sender: Sender,
    is_cooperative: bool,
    owned: Vec<u8>,
    /// The generation in which it received `owned`.
    owned_in: i32,
    /// Without a request, the client joins.
    next: Option<Request>,
    silent_until_ms: i64,
}

impl Client {
    fn forget(&mut self) {
        (self.sender.member, self.owned, self.next) = Default::default();
    }

    fn step(&mut self, group: &mut Group, now_ms: i64, loses_reply: bool) {
        let mut request = self.next.take().unwrap_or_else(|| {
            self.owned.retain(|_| self.is_cooperative);
            let Sender { member, instance, .. } = &self.sender;
            let join = join(member, &now_ms.to_string(), instance.as_deref(), &self.owned);
            Request::Join(Join {
                confirms_id: now_ms % 2 == 0,
                protocol_type: "test".into(),
                ..join
            })
        });
        let reply = group.handle(&request, now_ms);
        if !loses_reply && request.repeats_after(&reply) {
            self.next = Some(request);
            return;
        }
        match reply {
            _ if loses_reply => {
                self.next = Some(request).filter(|it| matches!(it, Request::Heartbeat(_)))
            }
            Ok(Reply::Joined { member, group }) => {
                (self.sender.member, self.sender.generation) = (member, group.generation);
                self.next = Some(Request::Sync {
                    sender: self.sender.clone(),
                    assignments: assign(&group.members),
                });
            }
            Ok(Reply::Synced { assignment, .. }) => {
                let keeps_all = self.owned.iter().all(|it| assignment.0.contains(it));
                (self.owned, self.owned_in) = (assignment.0, self.sender.generation);
                self.next = keeps_all.then(|| Request::Heartbeat(self.sender.clone()));
            }
            Ok(_) => self.next = Some(request),
            Err(Error::MemberIdRequired(id)) => self.sender.member = id,
            Err(Error::RebalanceInProgress) => {}
            Err(Error::UnknownMember | Error::IllegalGeneration | Error::FencedInstance) => {
                self.forget()
            }
            Err(error) => panic!("{error:?}"),
        }
    }
}

/// Deals the partitions out, but withholds those that another member still owns.
fn assign(members: &[MemberDescription]) -> Vec<(String, Blob)> {
    let share = |(at, member): (usize, &MemberDescription)| {
        let is_free =
            |it: &u8| members.iter().all(|other| other == member || !other.metadata.0.contains(it));
        (
            member.id.clone(),
            Blob((0..PARTITIONS).skip(at).step_by(members.len()).filter(is_free).collect()),
        )
    };
    members.iter().enumerate().map(share).collect()
}

fn simulate(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut group = Group::new("g".into());
    let mut stored = Vec::new();
    let client = |at: u64| Client {
        sender: sender("", (at < seed % 5).then(|| at.to_string()).as_deref(), 0),
        is_cooperative: seed.is_multiple_of(2),
        ..Client::default()
    };
    let mut clients = [0, 1, 2, 3].map(client);
    let mut now_ms = 0;
    let mut settled = None;
    while now_ms < 150_000 {
        now_ms += random.random_range(1..100);
        group.tick(now_ms);
        let client = &mut clients[random.random_range(0..4)];
        let is_faulty = now_ms < 90_000;
        match random.random_range(0..200) {
            0 if is_faulty => client.forget(),
            1 if is_faulty => client.silent_until_ms = now_ms + random.random_range(0..12_000),
            2 if is_faulty => {
                group.handle(&Request::Leave(vec![client.sender.clone()]), now_ms).unwrap();
                client.forget();
            }
            // A leader that has seen new partitions.
            _ if (110_000..112_000).contains(&now_ms)
                && matches!(client.next, Some(Request::Heartbeat(_))) =>
            {
                client.next = None
            }
            dice if now_ms >= client.silent_until_ms => {
                client.step(&mut group, now_ms, is_faulty && dice < 10)
            }
            _ => {}
        }
        if std::mem::take(&mut group.is_unsaved) {
            stored = encode(&group);
        }
        if now_ms > 135_000 {
            let current = group.describe(true);
            assert_eq!(
                *settled.get_or_insert_with(|| current.clone()),
                current,
                "seed {seed}: a needless rebalance"
            );
        }
        if (is_faulty || settled.is_some()) && random.random_ratio(1, 100) {
            group = Group::restore(&stored, now_ms).unwrap();
        }
        let mut owners = BTreeMap::new();
        for (at, client) in clients.iter().enumerate() {
            let sender = Sender { generation: client.owned_in, ..client.sender.clone() };
            if group.clone().handle(&Request::Commit { sender, notes: Vec::new() }, now_ms).is_ok()
            {
                for partition in &client.owned {
                    assert_eq!(
                        owners.insert(partition, at),
                        None,
                        "seed {seed}: two members can commit {partition}"
                    );
                }
            }
        }
        assert!(
            settled.is_none() || owners.len() == usize::from(PARTITIONS),
            "seed {seed}: {group:?}"
        );
    }
}

#[test]
fn only_one_member_can_commit_a_partition_and_the_group_settles() {
    match std::env::var("SEED") {
        Ok(seed) => simulate(seed.parse().unwrap()),
        Err(_) => (0..40).for_each(simulate),
    }
}
