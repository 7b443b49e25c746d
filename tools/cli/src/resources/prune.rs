//! Finds the stored resources that `--prune` deletes.

use std::collections::{BTreeMap, HashSet};

use admin::import::Action;
use admin::setup;
use anyhow::{Context as _, Result};
use api_types::dependents::{Id, InUse, Request, Response};
use events::rule::DEFAULT_BUS;
use serde_json::Value;

use super::change::Change;
use super::entry::Lists;
use super::kind::{KINDS, Kind, Place};
use super::subjects;
use crate::events::change::warn;
use crate::events::numbers;
use crate::events::print::{list, text};
use crate::events::server::{Server, has_status, read};
use crate::terminal::notice;

/// The deletions of a proxy's resources.
#[derive(Debug, Default)]
pub(crate) struct Pruning<'a> {
    pub(crate) deletions: Vec<Change<'a>>,
    /// The undelivered events, state and dead letters that the deletions drop.
    pub(crate) losses: Vec<String>,
    /// The objects that the remaining resources use.
    used: BTreeMap<Id, InUse>,
}

/// Whether this is the caller's own user, without which the rest of the command would fail. Prints a notice if so.
/// The role `admin` is kept for the same reason, and `blocked` because its deletion would grant access.
pub(crate) fn keeps_own_user(own: Option<&str>, kind: setup::Kind, name: &str) -> bool {
    if kind == setup::Kind::Role && [auth::role::ADMIN, auth::role::BLOCKED].contains(&name) {
        notice(&format!(
            "--prune keeps the members of the role `{name}`; list the role in the file to change them"
        ));
        return true;
    }
    let is_own = kind == setup::Kind::User && own == Some(name);
    if is_own {
        notice(&format!("--prune keeps the user `{name}`, because you are signed in as this user"));
    }
    is_own
}

impl<'a> Pruning<'a> {
    /// Plans and validates the deletions. A kind without a list in `wanted` is kept, and so is every resource in use.
    pub(crate) fn plan(server: &Server, wanted: &Lists, stored: &'a Lists) -> Result<Self> {
        let mut plan = Self::default();
        let mut declared: HashSet<_> =
            wanted.of("types").filter_map(|it| it.1.declared_schema()).collect();
        let listed = wanted.of(subjects::LIST).map(|it| subjects::key_of(it.0));
        declared.extend(listed.filter(|it| it.0 == "bus").map(|it| it.1));
        if wanted.has(subjects::LIST) {
            notice(
                "--prune keeps all subjects, because producers register them too; use `ferromq schema delete --subject`",
            );
        }

        let mut unlisted = Vec::new();
        for kind in KINDS.iter().rev().filter(|it| it.list != subjects::LIST && wanted.has(it.list))
        {
            for (name, entry) in stored.of(kind.list) {
                let is_kept = wanted.get(kind.list, name).is_some()
                    || kind.name == "schema" && declared.contains(name)
                    || kind.name == "bus" && name == DEFAULT_BUS;
                if !is_kept {
                    unlisted.push(Change::new(kind, Action::Delete, entry));
                }
            }
        }

        plan.used = in_use(server, wanted, &unlisted)?;
        for deletion in unlisted {
            let (kind, name) = (deletion.kind.name, deletion.name());
            if !plan.keeps_used(kind, &name) {
                let losses = losses(server, &deletion);
                plan.losses.extend(losses.with_context(|| format!("{kind} `{name}`"))?);
                plan.deletions.push(deletion);
            }
        }
        Ok(plan)
    }

    /// Whether a remaining resource refers to this one. Prints a notice if so.
    pub(crate) fn keeps_used(&self, kind: &str, name: &str) -> bool {
        let Some(in_use) = self.used.get(&Id::new(kind, name)) else { return false };
        notice(&format!("--prune keeps the {kind} `{name}`, because {in_use}"));
        true
    }
}

/// Asks the proxy which resources stay in use once the files are applied and the `unlisted` ones are deleted.
fn in_use(server: &Server, wanted: &Lists, unlisted: &[Change<'_>]) -> Result<BTreeMap<Id, InUse>> {
    let with_topics_and_groups = wanted.has("topics") || wanted.has("groups");
    if !with_topics_and_groups && !unlisted.iter().any(|it| it.kind.is_referred) {
        return Ok(BTreeMap::new());
    }

    let delete = unlisted.iter().map(|it| Id::new(it.kind.name, it.name())).collect();
    let mut request = Request { delete, with_topics_and_groups, ..Request::default() };
    // Connections, subjects and declarations use no other resource. Like the text of a schema, they can be large.
    let can_refer = |kind: &&Kind| {
        matches!(kind.place, Place::Proxy | Place::Bus)
            && !["connection", "subject"].contains(&kind.name)
    };
    for kind in KINDS.iter().filter(can_refer) {
        let entries =
            wanted.of(kind.list).map(|(_, entry)| numbers::parse(&entry.without(&["schema"])));
        request.save.insert(kind.list.to_owned(), entries.collect::<Result<_, _>>()?);
    }

    let response = server.query("/v1/dependents", &serde_json::to_string(&request)?);
    let Response { in_use } =
        read(&response.context("cannot find the resources that are in use")?)?;
    Ok(in_use.into_iter().map(|it| (it.id.clone(), it)).collect())
}

fn losses(server: &Server, deletion: &Change<'_>) -> Result<Vec<String>> {
    let kind = deletion.kind;
    let planned = match deletion.validate(server) {
        // The resources that still use this one are changed or deleted first.
        Err(error) if kind.is_referred && has_status(&error, &[409]) => Value::Null,
        planned => planned?,
    };
    // The answer to the deletion of an archive does not repeat these warnings.
    if kind.name == "archive" {
        warn(&planned);
    }
    Ok(list(&planned["losses"]).map(text).collect())
}
