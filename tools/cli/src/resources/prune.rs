//! Finds the stored resources that `--prune` deletes.

use std::collections::HashSet;

use admin::import::Action;
use admin::setup;
use anyhow::{Context as _, Result};
use events::rule::DEFAULT_BUS;
use protocol::naming::Name;
use serde_json::Value;

use super::change::Change;
use super::entry::Lists;
use super::kind::{KINDS, Kind, Place};
use super::subjects;
use crate::events::change::warn;
use crate::events::print::{list, text};
use crate::events::server::{Server, has_status};
use crate::terminal::notice;

/// The deletions of a proxy's resources.
#[derive(Debug, Default)]
pub(crate) struct Pruning<'a> {
    pub(crate) deletions: Vec<Change<'a>>,
    /// The undelivered events, state and dead letters that the deletions drop.
    pub(crate) losses: Vec<String>,
    /// The kinds and names that the remaining resources refer to.
    used: HashSet<(&'static str, String)>,
}

/// Whether [`Pruning::plan`] needs the stored resources of a kind, to delete them or to follow their references.
pub(crate) fn needs(wanted: &Lists, kind: &Kind) -> bool {
    let can_refer = kind.place != Place::Catalog && kind.name != "connection";
    wanted.has(kind.list)
        || can_refer && KINDS.iter().any(|it| it.is_referred && wanted.has(it.list))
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
        if wanted.has(subjects::LIST) && !stored.0.is_empty() {
            notice(
                "--prune keeps all subjects, because producers register them too; use `ferromq schema delete --subject`",
            );
        }
        for kind in KINDS.iter().rev().filter(|it| it.list != subjects::LIST) {
            wanted.of(kind.list).for_each(|(_, entry)| plan.keep(kind, &entry.fields));
            for (name, entry) in stored.of(kind.list) {
                if wanted.get(kind.list, name).is_some() {
                    // The proxy chooses the topic of a bus if the file names none.
                    if kind.name == "bus" {
                        plan.keep(kind, &entry.fields);
                    }
                } else if !wanted.has(kind.list)
                    || kind.name == "schema" && declared.contains(name)
                    || kind.name == "bus" && name == DEFAULT_BUS
                    || plan.keeps_used(kind.name, name)
                {
                    plan.keep(kind, &entry.fields);
                } else {
                    let deletion = Change::new(kind, Action::Delete, entry);
                    let losses = losses(server, &deletion);
                    plan.losses.extend(losses.with_context(|| format!("{} `{name}`", kind.name))?);
                    plan.deletions.push(deletion);
                }
            }
        }
        Ok(plan)
    }

    /// Whether a remaining resource refers to this one. Prints a notice if so.
    pub(crate) fn keeps_used(&self, kind: &'static str, name: &str) -> bool {
        let is_used = self.used.contains(&(kind, name.to_owned()));
        if is_used {
            notice(&format!("--prune keeps the {kind} `{name}`, because it is in use"));
        }
        is_used
    }

    fn keep(&mut self, kind: &Kind, resource: &Value) {
        if kind.name == "bus" && resource["topic"].is_null() {
            self.used.insert(("topic", kind.name_of(resource)));
        }
        // Declarations only describe other resources.
        if kind.place != Place::Catalog {
            self.add_uses(resource);
        }
    }

    /// Adds the resources that a value names at any depth.
    fn add_uses(&mut self, value: &Value) {
        for kind in KINDS.iter().filter(|kind| kind.is_referred) {
            // A source can have a list of names, a target can have a constant, and YAML reads some names as numbers.
            let named = &value[kind.name];
            let constant = (named["form"] == "CONSTANT").then(|| &named["value"]);
            let names = list(named)
                .chain([named])
                .chain(constant)
                .filter(|it| it.is_string() || it.is_number());
            let stored = names.flat_map(|name| stored_names(kind.name, text(name)));
            self.used.extend(stored.map(|name| (kind.name, name)));
        }
        // A side of a mirror names the connection with its client certificate.
        let certificate = value["certificate"].as_str().filter(|_| value["site"].is_string());
        self.used.extend(certificate.map(|name| ("connection", name.to_owned())));
        let fields = value.as_object().into_iter().flat_map(|it| it.values());
        fields.chain(list(value)).for_each(|inner| self.add_uses(inner));
    }
}

/// The names under which a resource may be stored. A definition can give a topic or group its Kafka name.
fn stored_names(kind: &str, written: String) -> Vec<String> {
    let parsed = match kind {
        "topic" => Name::topic(&written).ok(),
        "group" => Name::group(&written).ok(),
        _ => None,
    };
    let Some(name) = parsed else { return vec![written] };

    let bus_topic = name.bus_topic().filter(|_| kind == "topic");
    bus_topic.into_iter().chain([name.into_stored()]).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_or_group_is_in_use_under_its_kafka_name_too() {
        let mut pruning = Pruning::default();
        pruning.add_uses(&serde_json::json!({"from": {"topic": ["a.t"], "group": "a.g"}}));

        for (kind, stored) in [("topic", "a%t"), ("topic", "a|t"), ("group", "a%g")] {
            assert!(pruning.keeps_used(kind, stored), "{stored}");
        }
        assert!(!pruning.keeps_used("group", "a|g"));
    }
}
