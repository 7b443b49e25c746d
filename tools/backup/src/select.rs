//! Chooses the backups from which a point in time is restored.

use std::collections::BTreeSet;

use remoting::clock::rfc3339;

use crate::error::Error;
use crate::manifest::{Group, Manifest};

/// The state to restore. The default is the end of the newest backup.
#[derive(Clone, Debug, Default)]
pub struct Point {
    /// The id of a backup.
    pub backup: Option<String>,
    /// Leave out the records that were stored after this time.
    pub time_ms: Option<i64>,
}

/// The copies of a group that together form the log up to a time: first the one that supplies the data outside the log,
/// and last the one that contains the time. `backups` is sorted by time.
pub(crate) fn chain_for<'a>(
    backups: &'a [Manifest],
    only: Option<&str>,
    broker: &str,
    time_ms: i64,
) -> Result<Vec<(&'a Manifest, &'a Group)>, Error> {
    let mut ranges: Vec<(i64, i64)> = Vec::new();
    for backup in backups.iter().filter(|backup| only.is_none_or(|id| backup.id == id)) {
        let Some(group) = backup.group(broker) else { continue };
        let mut chain: Vec<_> = ancestors(backups, backup, group).collect();
        // A copy from before the time has everything that was deleted or has expired since then.
        let earlier = chain.iter().position(|(_, it)| it.time_ms <= time_ms);
        let base = earlier.or_else(|| chain.iter().rposition(|(_, it)| it.complete_ms <= time_ms));
        let mut gaps = chain.iter().flat_map(|(_, it)| &it.gaps_ms);
        let is_lost = gaps.any(|(from_ms, until_ms)| (*from_ms..*until_ms).contains(&time_ms));
        if let Some(base) = base.filter(|_| time_ms <= group.time_ms && !is_lost) {
            chain.truncate(base + 1);
            chain.reverse();
            return Ok(chain);
        }
        let from_ms = covered_from(backups, backup, group);
        ranges.pop_if(|(earlier_ms, _)| from_ms <= *earlier_ms);
        ranges.push((from_ms, group.time_ms));
    }
    if ranges.is_empty() {
        return Err(Error::NotFound(format!("no backup contains the broker group `{broker}`")));
    }
    let ranges = ranges.iter().map(|(from, to)| format!("{} to {}", rfc3339(*from), rfc3339(*to)));
    Err(Error::Invalid(format!(
        "{broker} cannot be restored to {}; its backups cover {}",
        rfc3339(time_ms),
        ranges.collect::<Vec<_>>().join(", ")
    )))
}

pub(crate) fn group_of<'a>(backup: &'a Manifest, broker: &str) -> Result<&'a Group, Error> {
    backup.group(broker).ok_or_else(|| {
        Error::NotFound(format!(
            "the backup {} has no broker group `{broker}`; set brokerName to one of its groups: {}",
            backup.id,
            backup.brokers().join(", ")
        ))
    })
}

/// The broker groups that the cluster may have had at a point: those of the backups before and after it.
pub(crate) fn groups_at<'a>(backups: &'a [Manifest], point: &Point) -> BTreeSet<&'a str> {
    let Some(time_ms) = point.time_ms else {
        return backups.iter().flat_map(Manifest::brokers).collect();
    };
    let before = backups.iter().rfind(|it| it.time_ms() <= time_ms);
    let after = backups.iter().find(|it| it.time_ms() >= time_ms);
    // A log that is complete and begins after the time belongs to a group that was added later.
    let is_new = |group: &Group| group.start == 0 && group.complete_ms > time_ms;
    let later = after.into_iter().flat_map(|it| &it.groups).filter(|it| !is_new(it));
    let earlier = before.into_iter().flat_map(|it| &it.groups);
    earlier.chain(later).map(|group| group.broker.as_str()).collect()
}

/// The time from which the whole cluster can be restored to every time up to a backup, with the help of the earlier
/// `backups`.
pub fn earliest_ms(backups: &[Manifest], backup: &Manifest) -> i64 {
    // No backup has the time between the last copy of a group and its retirement.
    let has_left = |pair: &&[Manifest]| {
        pair[1].id <= backup.id
            && pair[0].groups.iter().any(|it| pair[1].group(&it.broker).is_none())
    };
    let retired_ms = backups.windows(2).rfind(has_left).map(|pair| pair[1].time_ms());
    let of_groups = backup.groups.iter().map(|group| covered_from(backups, backup, group));
    of_groups.chain(retired_ms).max().unwrap_or(0)
}

/// The time from which a group can be restored to every time up to its copy.
fn covered_from(backups: &[Manifest], backup: &Manifest, group: &Group) -> i64 {
    let chain = || ancestors(backups, backup, group).map(|(_, it)| it);
    let complete_ms = chain().map(|it| it.complete_ms).min().unwrap_or(group.time_ms);
    chain().flat_map(|it| &it.gaps_ms).fold(complete_ms, |from_ms, gap| from_ms.max(gap.1))
}

/// A copy of a group, followed by the earlier copies whose logs it continues.
fn ancestors<'a>(
    backups: &'a [Manifest],
    backup: &'a Manifest,
    group: &'a Group,
) -> impl Iterator<Item = (&'a Manifest, &'a Group)> {
    std::iter::successors(Some((backup, group)), |(child, group)| {
        // A log that begins at position 0 needs no earlier one.
        let id = group.parent.as_ref().filter(|id| group.start > 0 && **id < child.id)?;
        let parent = &backups[backups.binary_search_by(|it| it.id.cmp(id)).ok()?];
        Some((parent, parent.group(&group.broker).filter(|it| it.end >= group.start)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In these logs, the position of a record equals its store time.
    fn backup(id: &str, parent: Option<&str>, start: u64, complete_ms: i64, end: u64) -> Manifest {
        let broker = "a".to_owned();
        let parent = parent.map(str::to_owned);
        let time_ms = end.cast_signed();
        let group = Group { broker, parent, start, complete_ms, end, time_ms, ..Group::default() };
        Manifest { id: id.to_owned(), new_bytes: 0, groups: vec![group] }
    }

    #[test]
    fn a_time_is_restored_only_from_a_log_with_its_whole_state() {
        let backups = [
            backup("1", None, 100, 180, 200),
            backup("2", Some("1"), 150, 280, 300),
            backup("3", Some("2"), 250, 380, 400),
            // Retention deleted the log after the previous backup.
            backup("4", None, 500, 580, 600),
            backup("6", Some("5"), 650, 780, 800),
        ];
        let chain = |only, time_ms| {
            let chain = chain_for(&backups, only, "a", time_ms).ok()?;
            Some(chain.iter().map(|(backup, _)| backup.id.as_str()).collect::<String>())
        };
        for (time_ms, expected) in [
            (179, None),
            (180, Some("1")),
            (201, Some("12")),
            (280, Some("12")),
            (300, Some("2")),
            (350, Some("23")),
            (450, None),
            (579, None),
            (600, Some("4")),
            (700, None),
            (801, None),
        ] {
            assert_eq!(chain(None, time_ms).as_deref(), expected, "{time_ms}");
        }
        assert_eq!(chain(Some("3"), 190).as_deref(), Some("123"));
        assert_eq!(chain(Some("1"), 250), None);
        assert_eq!(
            backups.each_ref().map(|it| earliest_ms(&backups, it)),
            [180, 180, 180, 580, 780]
        );
        let refusal = chain_for(&backups, None, "a", 450).unwrap_err().to_string();
        assert!(refusal.contains("00.18Z to 1970-01-01T00:00:00.4Z, 1970"), "{refusal}");
    }

    #[test]
    fn the_times_that_a_failover_or_a_retirement_has_removed_are_not_covered() {
        let mut backups = [backup("1", None, 0, 10, 200), backup("2", Some("1"), 0, 10, 300)];
        backups[1].groups[0].gaps_ms = vec![(190, 250)];
        let first = |backups: &[Manifest], time_ms| {
            Some(chain_for(backups, None, "a", time_ms).ok()?[0].0.id.clone())
        };
        let found = [195, 220, 250].map(|time_ms| first(&backups, time_ms).unwrap_or_default());
        assert_eq!(found, ["1", "", "2"]);
        assert_eq!([189, 195].map(|it| first(&backups[1..], it).is_some()), [true, false]);
        assert_eq!(earliest_ms(&backups, &backups[1]), 250);

        let other = |name: &str, complete_ms| Group {
            broker: name.to_owned(),
            complete_ms,
            time_ms: 300,
            ..Group::default()
        };
        backups[0].groups.push(Group { time_ms: 200, ..other("retired", 10) });
        backups[1].groups.push(other("added", 270));
        assert_eq!(earliest_ms(&backups, &backups[1]), 300);
        for (time_ms, expected) in [(260, "a retired"), (280, "a added retired"), (300, "a added")]
        {
            let groups = groups_at(&backups, &Point { backup: None, time_ms: Some(time_ms) });
            assert_eq!(Vec::from_iter(groups).join(" "), expected);
        }
    }
}
