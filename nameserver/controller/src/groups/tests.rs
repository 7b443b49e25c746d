use super::*;

fn take(id: BrokerId, code: &str) -> Change {
    let check_code = format!("127.0.0.1:{id};{code}");
    Change::TakeId { cluster: "c".into(), group: "g".into(), id, check_code }
}

fn elect(epoch: i32, in_sync_epoch: i32, id: BrokerId, in_sync: &[BrokerId]) -> Change {
    let elected = Elected {
        id,
        in_sync: in_sync.iter().copied().collect(),
        unclean: false,
        incarnation: None,
    };
    Change::Elect { group: "g".into(), epoch, in_sync_epoch, master: Some(elected) }
}

fn alter(master: BrokerId, epoch: i32, in_sync_epoch: i32, in_sync: &[BrokerId]) -> Change {
    Change::AlterInSync {
        group: "g".into(),
        master: Some(master),
        epoch,
        in_sync_epoch,
        in_sync: in_sync.iter().copied().collect(),
    }
}

/// Three replicas, the first of them master, all in sync.
fn three() -> Groups {
    let mut groups = Groups::default();
    let changes = [
        take(1, "a"),
        take(2, "b"),
        take(3, "c"),
        elect(0, 0, 1, &[1]),
        alter(1, 1, 1, &[1, 2, 3]),
    ];
    for change in changes {
        groups.apply(&change).unwrap();
    }
    groups
}

#[test]
fn an_id_is_given_once_and_again_only_to_whom_it_was_given() {
    let mut groups = Groups::default();
    assert!(matches!(groups.apply(&take(2, "a")), Err(Refused::NotTheFirst { .. })));
    groups.apply(&take(1, "a")).unwrap();
    groups.apply(&take(1, "a")).unwrap();
    assert!(matches!(groups.apply(&take(1, "b")), Err(Refused::IdTaken { .. })));
    assert!(matches!(groups.apply(&take(7, "b")), Err(Refused::IdTaken { .. })));
    groups.apply(&take(2, "b")).unwrap();
    groups.apply(&Change::Forget { group: "g".into(), ids: [2].into() }).unwrap();
    assert!(matches!(groups.apply(&take(2, "b")), Err(Refused::IdTaken { .. })));
    let group = groups.get("g").unwrap();
    assert_eq!((group.next_id, group.replicas[&1].address.as_str()), (3, "127.0.0.1:1"));
}

#[test]
fn a_change_that_was_decided_on_what_no_longer_holds_is_refused_and_changes_nothing() {
    let mut groups = three();
    groups.apply(&alter(1, 1, 2, &[1, 2])).unwrap();
    let before = groups.clone();
    let cases = [
        (alter(1, 1, 2, &[1]), Refused::OldInSyncEpoch { is: 3, said: 2 }),
        (alter(1, 0, 3, &[1]), Refused::OldEpoch { is: 1, said: 0 }),
        (alter(2, 1, 3, &[2]), Refused::NotMaster { is: Some(1), said: Some(2) }),
        (alter(1, 1, 3, &[1, 2]), Refused::SameInSync),
        (alter(1, 1, 3, &[2]), Refused::WithoutMaster(1)),
        (alter(1, 1, 3, &[1, 9]), Refused::NoSuchMember(9)),
        (elect(0, 3, 2, &[2]), Refused::OldEpoch { is: 1, said: 0 }),
        (elect(1, 2, 2, &[2]), Refused::OldInSyncEpoch { is: 3, said: 2 }),
        (elect(1, 3, 3, &[3]), Refused::NotInSync(3)),
        (elect(1, 3, 2, &[2, 3]), Refused::NotInSync(3)),
    ];
    for (change, refused) in cases {
        assert_eq!(groups.apply(&change), Err(refused), "{change:?}");
        assert_eq!(groups, before);
    }
}

#[test]
fn a_replica_that_lost_its_disk_takes_the_place_of_its_former_self() {
    let mut groups = three();
    let check_code = "127.0.0.1:2;again".to_owned();
    let cluster = "c".to_owned();
    let group = "g".to_owned();
    groups.apply(&Change::TakeId { cluster, group, id: 4, check_code }).unwrap();
    let ids = |groups: &Groups| groups.get("g").unwrap().replicas.keys().copied().collect();
    let all: Vec<BrokerId> = ids(&groups);
    assert_eq!(all, [1, 2, 3, 4], "the master has not let go of it");
    groups.apply(&alter(1, 1, 2, &[1, 3])).unwrap();
    let left: Vec<BrokerId> = ids(&groups);
    assert_eq!(left, [1, 3, 4]);
}

#[test]
fn a_group_without_a_master_keeps_its_in_sync_set() {
    let mut groups = three();
    let nobody = Change::Elect { group: "g".into(), epoch: 1, in_sync_epoch: 2, master: None };
    groups.apply(&nobody).unwrap();
    let group = groups.get("g").unwrap();
    assert_eq!((group.master, group.epoch, group.in_sync.len()), (None, 2, 3));
    groups.apply(&elect(2, 2, 3, &[2, 3])).unwrap();
    assert_eq!(groups.get("g").unwrap().master_address(), Some("127.0.0.1:3"));
}
