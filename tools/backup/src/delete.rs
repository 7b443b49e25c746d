//! Deletes backups, and the objects that no remaining backup uses.

use std::collections::HashSet;

use crate::error::Error;
use crate::lock::{Holder, with_lock};
use crate::manifest::{Digest, Group, Object};
use crate::objects::{self, Objects, in_parallel};
use crate::observer::{Meter, Observer};
use crate::repository::{Listing, Repository, manifest_name};

/// The backups to delete: those in `ids`, and those that both `keep` and `until_ms` allow.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub ids: Vec<String>,
    /// Keep this many of the newest backups. The newest one is deleted only by its id.
    pub keep: Option<usize>,
    /// Keep the backups that were taken after this time.
    pub until_ms: Option<i64>,
}

/// The backups that a deletion removes.
#[derive(Clone, Debug, Default)]
pub struct Deletion {
    pub ids: Vec<String>,
    /// The number of backups that remain.
    pub remaining: usize,
    /// The size of the objects that no remaining backup uses.
    pub freed_bytes: u64,
}

/// Describes a deletion. Nothing is changed.
pub fn plan_delete(repository: &Repository, selection: &Selection) -> Result<Deletion, Error> {
    let listing = repository.backups()?;
    let readable = listing.backups.iter().map(|backup| &backup.id);
    let all: HashSet<_> = readable.chain(listing.unreadable.iter().map(|(id, _)| id)).collect();
    if let Some(id) = selection.ids.iter().find(|id| !all.contains(id)) {
        return Err(repository.no_such(id));
    }
    let ids = selection.select(&listing);
    let unused = objects::intact(unused(repository, &listing, &ids))?.unwrap_or_default();
    let freed_bytes = unused.iter().map(|object| object.bytes).sum();
    Ok(Deletion { remaining: all.len() - ids.len(), ids, freed_bytes })
}

/// Deletes the backups of a plan, and returns the number of bytes freed. It also removes the objects of interrupted
/// backups and of interrupted deletions.
pub fn delete(
    repository: &Repository,
    plan: &Deletion,
    observer: &dyn Observer,
) -> Result<u64, Error> {
    plan.ids.iter().try_for_each(|id| repository.delete(&manifest_name(id)))?;
    let postponed = |reason: String| {
        observer.warn(&format!("no space was freed, because {reason}; a later deletion frees it"));
        Ok(0)
    };
    with_lock(repository, Holder::Delete, |lock| {
        if lock.is_running(Holder::Create)? {
            return postponed(
                "a backup is running, or was killed in the last two minutes".to_owned(),
            );
        }
        let meter = Meter::start(observer, "deleting unused objects, in MiB");
        let unused = match unused(repository, &repository.backups()?, &[]) {
            Err(error @ Error::Damaged { .. }) => {
                return postponed(format!("a remaining backup is damaged: {error}"));
            }
            unused => unused?,
        };
        let bytes = unused.iter().map(|object| object.bytes).sum();
        meter.expect(bytes);
        in_parallel(&unused, |object| {
            if lock.has_lapsed() {
                let reason = "the deletion could not renew its lock in time; run it again";
                return Err(Error::Interrupted(reason.to_owned()));
            }
            meter.add(object.bytes);
            repository.delete(&objects::name(object.sha256))
        })?;
        Ok(bytes)
    })
}

impl Selection {
    fn select(&self, listing: &Listing) -> Vec<String> {
        let mut ids = self.ids.clone();
        if self.keep.is_some() || self.until_ms.is_some() {
            let others = listing.backups.iter().rev().filter(|it| !self.ids.contains(&it.id));
            let old = others.skip(self.keep.unwrap_or(1).max(1));
            let old =
                old.filter(|it| self.until_ms.is_none_or(|until_ms| it.time_ms() <= until_ms));
            ids.extend(old.map(|backup| backup.id.clone()));
        }
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}

/// The stored objects that no backup outside `deleted` (sorted) uses. Fails if the list of a backup's objects is damaged.
fn unused(
    repository: &Repository,
    listing: &Listing,
    deleted: &[String],
) -> Result<Vec<Object>, Error> {
    let remains = |id: &String| deleted.binary_search(id).is_err();
    if let Some((id, defect)) = listing.unreadable.iter().find(|(id, _)| remains(id)) {
        return Err(Error::damaged(manifest_name(id), defect));
    }
    let objects = Objects::new(repository);
    let mut used = HashSet::<Digest>::new();
    // Backups share most lists, so each is read only once.
    let mut lists = HashSet::new();
    for group in listing.backups.iter().filter(|it| remains(&it.id)).flat_map(|it| &it.groups) {
        let mut new: Group = group.clone();
        new.log.retain(|list| lists.insert(*list));
        new.archived.retain(|list| lists.insert(*list));
        new.kept_files.retain(|list| lists.insert(*list));
        used.extend(objects.used_by(&new)?.iter().map(|object| object.sha256));
    }
    let unused = objects.list()?.into_iter().filter(|(digest, _)| !used.contains(digest));
    Ok(unused.map(|(sha256, bytes)| Object { sha256, bytes }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Manifest;

    #[test]
    fn only_its_id_deletes_the_newest_backup() {
        let backup = |time_ms: i64| Manifest {
            id: time_ms.to_string(),
            new_bytes: 0,
            groups: vec![Group { time_ms, ..Group::default() }],
        };
        let listing = Listing { backups: (1..=4).map(backup).collect(), unreadable: Vec::new() };
        for (ids, keep, until_ms, expected) in [
            ("", Some(2), None, "12"),
            ("", Some(0), None, "123"),
            ("", Some(9), None, ""),
            ("", None, Some(2), "12"),
            ("", None, Some(9), "123"),
            ("", Some(3), Some(2), "1"),
            ("44", None, None, "4"),
            ("4", Some(2), None, "14"),
        ] {
            let selection =
                Selection { ids: ids.chars().map(String::from).collect(), keep, until_ms };
            assert_eq!(selection.select(&listing).concat(), expected, "{selection:?}");
        }
    }
}
