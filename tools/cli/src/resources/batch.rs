//! Plans, validates and sends the changes of many resources of a proxy, with one request for each.

use admin::import::Action;
use anyhow::{Context as _, Result};

use crate::events::archive::losses;
use crate::events::change::warn;
use crate::events::server::{Server, has_status};
use crate::progress::Progress;
use crate::resources::change::{Change, concurrently};
use crate::resources::entry::{Entry, Lists};
use crate::resources::kind::{Form, Kind, Place};
use crate::resources::snapshot::exported;

/// The resources other than subjects that are new or differ, in the order of saving.
pub(crate) fn changes<'a>(desired: &'a Lists, stored: &Lists) -> Vec<Change<'a>> {
    let mut changes = Vec::new();
    for kind in exported().filter(|it| it.name != "subject") {
        for (name, entry) in desired.of(kind.list) {
            let action = match stored.get(kind.list, name) {
                None => Action::Create,
                Some(stored) if is_same(kind, stored, entry) => continue,
                Some(_) => Action::Change,
            };
            changes.push(Change::new(kind, action, entry));
        }
    }
    // The schemas of a bus need the bus, but a proxy refuses new declarations for the topic of a bus.
    let needs_bus = |it: &Change<'_>| it.kind.name == "type" && it.entry.bus().is_some();
    changes.sort_by_key(|it| it.kind.place != Place::Catalog || needs_bus(it));
    changes
}

fn is_same(kind: &Kind, a: &Entry, b: &Entry) -> bool {
    (a.paused, a.switched) == (b.paused, b.switched)
        && a.fields == b.fields
        && (!kind.keeps_order || a.without(kind.identity) == b.without(kind.identity))
}

/// The command that the user must run if a change creates a webhook source whose secrets the file does not contain.
fn missing_secret(change: &Change<'_>) -> Option<String> {
    change.entry.secret_command().filter(|_| change.action == Action::Create)
}

/// Lets the proxy validate the changes that save resources, and returns the data that they would drop. Only a dry run
/// `warns`, because saving repeats the warnings.
pub(crate) fn validate(
    proxy: &Server,
    changes: &[Change<'_>],
    (desired, stored): (&Lists, &Lists),
    warns: bool,
) -> Result<Vec<String>> {
    let validate = |change: &Change<'_>| {
        let is_new =
            |bus| desired.get("buses", bus).is_some() && stored.get("buses", bus).is_none();
        let planned = match change.validate(proxy) {
            // A proxy checks last that the bus exists, and an earlier change will create it.
            Err(error) if has_status(&error, &[404]) && change.entry.bus().is_some_and(is_new) => {
                return Ok(Vec::new());
            }
            planned => planned.with_context(|| {
                format!(
                    "{} `{}`",
                    change.kind.section().1,
                    change.kind.key_of(&change.entry.fields)
                )
            })?,
        };
        if warns {
            warn(&planned);
        }
        Ok(losses(&planned))
    };
    for_each(changes, "validating", &validate)
}

pub(crate) fn send(proxy: &Server, changes: &[Change<'_>]) -> Result<()> {
    for_each(changes, "saving", &|change| change.send(proxy).map(|()| Vec::new())).map(drop)
}

/// Sends a request for each change that can be made, one kind after another, and collects the results.
fn for_each(
    changes: &[Change<'_>],
    verb: &str,
    request: &(dyn Fn(&Change<'_>) -> Result<Vec<String>> + Sync),
) -> Result<Vec<String>> {
    let changes = Vec::from_iter(changes.iter().filter(|it| missing_secret(it).is_none()));
    let mut results = Vec::new();
    for batch in changes.chunk_by(|a, b| {
        (a.kind.name, a.action == Action::Delete) == (b.kind.name, b.action == Action::Delete)
    }) {
        let kind = batch[0].kind;
        let progress = Progress::start(format!("{verb} each {}", kind.name));
        progress.set(0, Some(batch.len() as u64));
        // A proxy checks a flow, a mirror or a declaration against the others of its kind.
        for part in batch.chunks(if kind.form == Form::Fields { batch.len() } else { 1 }) {
            results.extend(concurrently(part, &|it| request(it).inspect(|_| progress.add(1)))?);
        }
    }
    Ok(results.concat())
}
