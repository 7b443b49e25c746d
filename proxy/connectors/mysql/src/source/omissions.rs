//! Decides which tables the source leaves out: those without a key, system-versioned ones, and
//! those that were renamed to a name that it does not select.

use cdc::Snapshots;
use connector::{Database as _, Omission, OmissionCause, Shape};

use super::capture::Capture;
use crate::binlog::ddl::Effect;
use crate::column::TableName;

/// Whether a table with this definition gets no events. A table that has had events keeps them, and
/// one that gains a key gets a snapshot. `is_unread` says that it has certainly had none.
pub(super) fn leaves_out(
    capture: &Capture,
    snapshots: &mut Snapshots,
    name: &TableName,
    shape: &Shape,
    is_unread: bool,
) -> bool {
    if !shape.key.is_empty() && snapshots.omitted().is_empty() {
        return false;
    }

    let table = name.into();
    if capture.leaves_out(&table, shape) {
        return is_left_out(snapshots, name)
            || is_unread && snapshots.omit(Omission::keyless(table));
    }

    if !snapshots.end_omissions(|omission| omission.table == table).is_empty() {
        snapshots.add(&table, capture.has_copies);
    }
    false
}

pub(super) fn is_left_out(snapshots: &Snapshots, name: &TableName) -> bool {
    snapshots.omitted().contains(&Omission::keyless(name.into()))
}

pub(super) fn is_versioned(snapshots: &Snapshots, name: &TableName) -> bool {
    let table: connector::TableName = name.into();
    snapshots.omitted().iter().any(|omission| omission.table == table && omission.is_versioned())
}

/// Ends the omissions that a change of the flow has made obsolete.
pub(super) fn review(capture: &Capture, snapshots: &mut Snapshots) {
    let is_captured = |table: &connector::TableName| capture.captures(&table.into());
    let ended = snapshots.end_omissions(|Omission { table, cause }| match cause {
        OmissionCause::Keyless | OmissionCause::KeyDropped => {
            !is_captured(table) || !capture.leaves_out(table, &Shape::default())
        }
        OmissionCause::Versioned { .. } => !is_captured(table),
        OmissionCause::Renamed(former) => {
            is_captured(table)
                || capture.is_excluded(&table.to_string())
                || !former.as_ref().is_some_and(is_captured)
        }
    });

    for omission in ended.iter().filter(|omission| !omission.is_stale()) {
        if is_captured(&omission.table) && capture.takes_snapshot {
            snapshots.add(&omission.table, capture.has_copies);
        }
    }
}

/// Follows a statement about any table, whether or not it is captured.
pub(super) fn follow(
    capture: &Capture,
    snapshots: &mut Snapshots,
    name: &TableName,
    effect: &Effect,
) {
    let is_affected = |omission: &Omission| name.includes(&(&omission.table).into());
    match effect {
        Effect::Alter(_) => {}
        Effect::Drop => {
            snapshots.end_omissions(is_affected);
        }
        // Another table has taken the place of the renamed one, as in a swap.
        Effect::Create { .. } | Effect::RenameFrom(_) => {
            let replaced = OmissionCause::Renamed(Some(name.into()));
            snapshots.end_omissions(|omission| omission.cause == replaced);
        }
        Effect::RenameTo(new) => {
            let cause = match snapshots.end_omissions(is_affected).pop() {
                Some(earlier) => earlier.is_stale().then_some(earlier.cause),
                None => capture.captures(name).then(|| OmissionCause::Renamed(Some(name.into()))),
            };
            let is_mentioned = capture.captures(new) || capture.is_excluded(&new.to_string());
            if let Some(cause) = cause.filter(|_| !is_mentioned) {
                snapshots.omit(Omission { table: new.into(), cause });
            }
        }
    }
}
