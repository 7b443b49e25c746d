//! The rules of the in-sync set, case by case.

use super::*;

fn at(position: u64) -> Progress {
    Progress { received: position, synced: position }
}

fn in_sync(members: &[i64], epoch: i32) -> InSync {
    InSync { members: members.iter().copied().collect(), epoch, replicas: members.len() }
}

fn set(rule: Rule, members: &[i64]) -> ReplicaSet {
    ReplicaSet::new(1, rule, false, Limits::default(), in_sync(members, 1), 0, 0)
}

#[test]
fn a_message_is_safe_when_as_many_have_it_as_the_rule_wants() {
    for (rule, expected) in [
        (Rule::Own, 100),
        (Rule::Copies(1), 100),
        (Rule::Copies(2), 80),
        (Rule::Copies(3), 60),
        (Rule::Copies(4), 0),
        (Rule::InSync { min: Some(1) }, 60),
    ] {
        let mut set = set(rule.clone(), &[1, 3]);
        set.advanced(at(100));
        for (id, position) in [(2, 80), (3, 60)] {
            set.joined(id, at(0), 0);
            set.acked(id, at(position), 0).unwrap();
        }
        assert_eq!(set.safe(), expected, "{rule:?}");
    }
}

#[test]
fn the_copies_of_a_topic_are_those_that_could_become_the_master() {
    for (rule, ends, counts) in [
        (Rule::Own, [u64::MAX, 80, 60, 0], [3, 2]),
        (Rule::InSync { min: Some(1) }, [u64::MAX, 60, 0, 0], [2, 1]),
    ] {
        let mut set = set(rule.clone(), &[1, 3]);
        set.advanced(at(100));
        for (id, position) in [(2, 80), (3, 60)] {
            set.joined(id, at(0), 0);
            set.acked(id, at(position), 0).unwrap();
        }
        let with_all = set.in_sync_count(100);

        set.left(3);
        assert_eq!([1, 2, 3, 4].map(|copies| set.copied_by(copies)), ends, "{rule:?}");
        assert_eq!([with_all, set.in_sync_count(100)], counts, "{rule:?}");
    }
}

#[test]
fn only_what_is_on_disk_counts_where_that_was_promised() {
    let mut set =
        ReplicaSet::new(1, Rule::Copies(2), true, Limits::default(), InSync::default(), 0, 0);
    set.advanced(at(100));
    set.joined(2, at(0), 0);
    assert_eq!(set.acked(2, Progress { received: 100, synced: 70 }, 0), Some(true));
    assert_eq!(set.safe(), 70);
}

#[test]
fn who_claims_more_than_there_is_is_not_believed() {
    let mut set = set(Rule::Copies(2), &[1]);
    set.advanced(at(100));
    assert_eq!(set.acked(2, at(50), 0), None, "it does not follow");
    set.joined(2, at(0), 0);
    assert_eq!(set.acked(2, at(101), 0), None);
    assert_eq!(set.acked(2, Progress { received: 5, synced: 6 }, 0), None);
    assert_eq!(set.safe(), 0);
}

#[test]
fn a_follower_without_the_kept_files_is_neither_a_member_nor_awaited() {
    let mut set = set(Rule::InSync { min: Some(1) }, &[1, 2]);
    set.advanced(at(100));
    for id in [2, 3] {
        set.joined(id, at(100), 0);
        set.set_lacks_kept(id, true);
    }
    assert_eq!(set.ask(0), Some([1].into()));

    set.agreed(in_sync(&[1], 2), 0);
    assert_eq!(set.ask(0), None);
    set.advanced(at(200));
    assert_eq!(set.safe(), 200);

    set.set_lacks_kept(3, false);
    set.acked(3, at(200), 0);
    assert_eq!(set.ask(0), Some([1, 3].into()));
}

#[test]
fn while_a_change_is_open_old_and_new_members_count() {
    let mut set = set(Rule::InSync { min: Some(1) }, &[1, 2]);
    set.advanced(at(100));
    set.joined(2, at(0), 0);
    set.joined(3, at(0), 0);
    set.acked(2, at(100), 0);
    set.acked(3, at(100), 0);
    assert_eq!(set.ask(10), Some(BTreeSet::from([1, 2, 3])));
    set.advanced(at(200));
    set.acked(2, at(200), 20);
    assert_eq!(set.safe(), 100, "the third may be a member already");
    set.agreed(in_sync(&[1, 2], 1), 20);
    assert_eq!(set.safe(), 100, "and may still become one");
    set.refused();
    assert_eq!(set.safe(), 200);
    // One that leaves counts until the controller has agreed.
    set.acked(2, at(200), 20_000);
    set.left(2);
    set.left(3);
    assert_eq!(set.ask(30_000), Some(BTreeSet::from([1])));
    set.advanced(at(300));
    assert_eq!(set.safe(), 200);
    set.agreed(in_sync(&[1], 2), 30_000);
    assert_eq!(set.safe(), 300);
    set.agreed(in_sync(&[1, 2], 1), 30_000);
    assert_eq!(set.in_sync().epoch, 2, "an old answer changes nothing");
}

#[test]
fn who_is_slow_or_away_leaves_and_who_has_caught_up_joins() {
    let mut set = set(Rule::InSync { min: Some(2) }, &[1, 2]);
    set.joined(2, at(0), 0);
    for second in 1..=14 {
        set.advanced(at(second * 100));
        // A second behind, always.
        set.acked(2, at((second - 1) * 100), second * 1000);
        assert_eq!(set.ask(second * 1000), None);
    }
    assert_eq!(set.ask(29_000), Some(BTreeSet::from([1])), "it stopped");
    set.agreed(in_sync(&[1], 2), 29_000);
    assert_eq!(set.lacks(), Some((1, 2)));
    set.acked(2, at(1400), 40_000);
    assert_eq!(set.ask(40_000), Some(BTreeSet::from([1, 2])));
    set.agreed(in_sync(&[1, 2], 3), 40_000);
    set.left(2);
    assert_eq!(set.ask(40_400), None);
    assert_eq!(set.ask(40_600), Some(BTreeSet::from([1])));
}

#[test]
fn whoever_does_not_come_to_a_new_master_has_longer() {
    let mut set = set(Rule::InSync { min: Some(1) }, &[1, 2]);
    assert_eq!(set.ask(2_900), None);
    assert_eq!(set.ask(3_100), Some(BTreeSet::from([1])));
}

#[test]
fn a_group_that_grows_to_three_needs_two_in_sync_from_then_on() {
    type Lacks = Option<(usize, usize)>;
    let changes: [(&[i64], usize, Lacks); 7] = [
        (&[1], 1, None),
        (&[1], 3, None), // two have come, and copy the log
        (&[1, 2], 3, None),
        (&[1], 3, Some((1, 2))),
        (&[1, 2, 3], 3, None),
        (&[1], 3, Some((1, 2))),
        (&[1], 2, None), // one was forgotten
    ];
    let mut by_number = set(Rule::InSync { min: None }, &[1]);
    let mut as_said = set(Rule::InSync { min: Some(1) }, &[1]);
    for (epoch, (members, replicas, lacks)) in (2..).zip(changes) {
        let agreed = InSync { replicas, ..in_sync(members, epoch) };
        by_number.agreed(agreed.clone(), 0);
        as_said.agreed(agreed, 0);
        assert_eq!(by_number.lacks(), lacks, "{members:?} of {replicas}");
        assert_eq!(as_said.lacks(), None);
    }
}

/// The master writes ten bytes every 10 ms, and followers 2 and 3 have them on disk so much later. The controller agrees
/// to everything; returns the members at the end.
fn write(set: &mut ReplicaSet, during_ms: std::ops::Range<u64>, lags_ms: [u64; 2]) -> Vec<i64> {
    for now_ms in during_ms.step_by(10) {
        set.advanced(at(now_ms));
        for (id, lag_ms) in (2..).zip(lags_ms) {
            set.acked(
                id,
                Progress { received: now_ms, synced: now_ms.saturating_sub(lag_ms) },
                now_ms,
            );
        }
        if now_ms % 500 == 0
            && let Some(members) = set.ask(now_ms)
        {
            set.agreed(InSync { members, epoch: set.in_sync().epoch + 1, replicas: 3 }, now_ms);
        }
    }
    set.in_sync().members.iter().copied().collect()
}

#[test]
fn a_follower_with_a_slow_disk_leaves_if_it_can_be_spared_and_joins_again_under_load() {
    type Case = (Option<usize>, [u64; 2], u64, &'static [i64]);
    let cases: [Case; 6] = [
        (None, [10, 100], 20_000, &[1, 2, 3]),
        (None, [10, 500], 7_000, &[1, 2]),
        (None, [10, u64::MAX], 7_000, &[1, 2]),
        (None, [500, 500], 20_000, &[1, 2, 3]),
        (Some(3), [10, 500], 20_000, &[1, 2, 3]),
        (Some(1), [u64::MAX, u64::MAX], 17_000, &[1]),
    ];
    for (min, lags_ms, after_ms, members) in cases {
        let all = in_sync(&[1, 2, 3], 1);
        let mut set = ReplicaSet::new(1, Rule::InSync { min }, true, Limits::default(), all, 0, 0);
        set.joined(2, at(0), 0);
        set.joined(3, at(0), 0);
        assert_eq!(write(&mut set, 0..after_ms, lags_ms), members, "{lags_ms:?}");
        let epoch = set.in_sync().epoch;
        write(&mut set, after_ms..60_000, lags_ms);
        assert_eq!(set.in_sync().epoch, epoch, "{lags_ms:?}: nobody comes and goes");
        assert_eq!(write(&mut set, 60_000..63_000, [10, 30]), [1, 2, 3], "{lags_ms:?}");
    }
}

#[test]
fn a_follower_that_cannot_be_a_member_holds_up_no_change() {
    let mut set = set(Rule::InSync { min: Some(1) }, &[1, 2]);
    for id in [-1, 2, 3, 99] {
        set.joined(id, at(0), 0);
    }
    assert_eq!(set.ask(0), Some([1, 2, 3, 99].into()), "a stock slave is never asked for");
    set.refused();
    assert_eq!(set.ask(0), Some([1, 2, 3].into()));
    set.agreed(in_sync(&[1, 2, 3], 2), 0);
    set.left(2);
    assert_eq!(set.ask(1000), Some([1, 3].into()));
}

#[test]
fn a_stock_slave_that_connects_again_is_one_copy() {
    let mut set = set(Rule::Copies(3), &[]);
    set.advanced(at(100));
    for id in [-1, -2] {
        set.joined(id, at(0), 0);
        set.acked(id, at(100), 0);
        set.left(id);
    }
    assert_eq!(set.safe(), 0);
}

#[test]
fn a_master_gives_way_only_to_enough_living_replicas_that_it_does_not_hear() {
    for (min, silent, alive, expected) in [
        (2, &[2, 3][..], &[2, 3][..], Some(2)),
        (2, &[2, 3], &[2], None),
        (2, &[2], &[2, 3], None),
        (1, &[2, 3], &[2, 3], None),
    ] {
        let mut set = set(Rule::InSync { min: Some(min) }, &[1, 2, 3]);
        set.advanced(at(100));
        for (id, position) in [(2, 80), (3, 60)] {
            set.joined(id, at(position), 0);
            set.left(id);
        }
        silent.iter().for_each(|id| set.fell_silent(*id));
        assert_eq!(set.ask(3000), Some([1].into()));
        assert_eq!(
            set.better_master(|id| alive.contains(&id)),
            expected,
            "{min} {silent:?} {alive:?}"
        );
    }
}

#[test]
fn automatic_copies_follow_the_slaves_that_are_connected_and_near() {
    let at = |position| Progress { received: position, synced: position };
    for (min, safe_alone, lacks_alone) in [(1, 30, None), (2, 20, Some((1, 2)))] {
        let rule = Rule::Available { copies: 2, min, gap_max: 100 };
        let mut set = ReplicaSet::new(0, rule, false, Limits::default(), InSync::default(), 0, 0);
        set.joined(1, at(0), 0);
        set.advanced(at(30));
        set.acked(1, at(20), 0);
        assert_eq!((set.safe(), set.lacks()), (20, None), "a connected slave is waited for");
        set.left(1);
        assert_eq!((set.safe(), set.lacks()), (safe_alone, lacks_alone));
        set.joined(1, at(20), 0);
        set.advanced(at(121));
        assert_eq!((set.safe() == 121, set.lacks()), (min == 1, lacks_alone), "it is far behind");
    }
}
