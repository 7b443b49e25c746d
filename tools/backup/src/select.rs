//! Chooses the backups from which a point in time is restored.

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

/// The copies of a group that together form the log up to a time: first the one that has the complete state, and last
/// the one that contains the time. `backups` is sorted by time.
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
        let complete = chain.iter().position(|(_, group)| group.complete_ms <= time_ms);
        if let Some(base) = complete.filter(|_| time_ms <= group.time_ms) {
            chain.truncate(base + 1);
            chain.reverse();
            return Ok(chain);
        }
        let from_ms = chain.iter().map(|(_, it)| it.complete_ms).min().unwrap_or(group.time_ms);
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

/// The earliest time to which all groups of a backup can be restored, with the help of the earlier `backups`.
pub fn earliest_ms(backups: &[Manifest], backup: &Manifest) -> i64 {
    let of_group = |group| ancestors(backups, backup, group).map(|(_, it)| it.complete_ms).min();
    backup.groups.iter().filter_map(of_group).max().unwrap_or(0)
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
        let (broker, parent, time_ms) =
            ("a".to_owned(), parent.map(str::to_owned), end.cast_signed());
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
            (280, Some("2")),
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
}
