//! Saves the lists of `/v1/apply` with one request for each resource. That route needs a super user, and limits its body.

use std::collections::HashSet;

use anyhow::{Result, ensure};
use api_types::apply::{self, Action, Counts, Response};

use super::files::{Files, is_for_route};
use crate::events::server::Server;
use crate::resources::batch;
use crate::resources::change::Change;
use crate::resources::entry::{Entry, Lists};
use crate::resources::kind::{KINDS, Kind};
use crate::resources::stored::{self, Purpose};

/// The resources of the files, validated and compared with the stored ones.
pub(super) struct Singly {
    desired: Lists,
    stored: Lists,
    /// The number of resources in each section.
    counts: Counts,
    /// The data that saving would drop.
    losses: Vec<String>,
}

impl Singly {
    /// `paused` are the new mirrors and flows that the caller creates paused.
    pub(super) fn check(
        server: &Server,
        files: &Files,
        paused: &[(&'static Kind, Entry)],
    ) -> Result<Self> {
        let mut desired = files.lists()?;
        desired.0.retain(|list, _| is_for_route(list));
        let mut counts = Counts::default();
        for kind in &KINDS {
            let Some(entries) = desired.0.get_mut(kind.list) else { continue };
            let mut names = HashSet::new();
            for entry in files.entries(kind.list).filter(|entry| !entry.is_null()) {
                let name = kind.name_of(entry);
                ensure!(
                    names.insert(name.clone()),
                    "`{name}` is listed twice under `{}`",
                    kind.list
                );
            }
            // The caller has removed the resources that cannot be created.
            entries.retain(|name, _| names.contains(name));

            *counts.0.entry(kind.section().0.to_owned()).or_default() += entries.len();
        }

        let mut stored = stored::load(server, Purpose::Transfer, &|kind| desired.has(kind.list))?;
        for (kind, entry) in paused {
            if let Some(entries) = desired.0.get_mut(kind.list) {
                let name = kind.name_of(&entry.fields);
                entries.entry(name).and_modify(|new| new.paused = true);
            }
        }
        keep_omitted(&mut desired, &mut stored)?;

        let changes = batch::changes(&desired, &stored);
        let losses = batch::validate(server, &changes, (&desired, &stored), server.is_dry_run())?;
        Ok(Self { desired, stored, counts, losses })
    }

    fn changes(&self) -> Vec<Change<'_>> {
        batch::changes(&self.desired, &self.stored)
    }

    /// The changes in the form of the response of `/v1/apply`.
    pub(super) fn response(&self) -> Response {
        let describe = |change: &Change<'_>| {
            let name = change.name();
            let kind = change.kind.name;
            let Some(before) = self.stored.get(change.kind.list, &name) else {
                return apply::Change::plain(kind, name, Action::Create);
            };
            let mut after = change.entry.fields.clone();
            if kind == "webhook" {
                // Only the stored source has masks in the place of its secrets.
                after["verify"] = before.fields["verify"].clone();
            }
            apply::Change::update(kind, name, before.fields.clone(), after)
        };
        Response {
            applied: self.counts.clone(),
            changes: self.changes().iter().map(describe).collect(),
            warnings: Vec::new(),
            losses: self.losses.clone(),
        }
    }

    pub(super) fn save(&self, server: &Server) -> Result<Response> {
        batch::send(server, &self.changes())?;
        Ok(self.response())
    }
}

/// A file has neither the state of a mirror, nor always the schema of a declared type, so these are no differences.
fn keep_omitted(desired: &mut Lists, stored: &mut Lists) -> Result<()> {
    for (name, mirror) in desired.0.get_mut("mirrors").into_iter().flatten() {
        if let Some(existing) = stored.get("mirrors", name) {
            mirror.paused = existing.paused;
            mirror.switched = existing.switched;
        }
    }
    for (name, declared) in stored.0.get_mut("types").into_iter().flatten() {
        if desired.get("types", name).is_some_and(|entry| entry.fields["schema"].is_null()) {
            *declared = Entry::new(&declared.without(&["schema", "compatibility"]))?;
        }
    }
    Ok(())
}
