//! Keeps tables of the same name in different schemas from overwriting each other's rows in a copy.
//!
//! Only `mergeSchemas` lets such tables share a copy, whether its name is computed or constant. No
//! target stores which table came first, so the source's tables decide, and either can be refused.
//! Changes from a topic are checked in `claims.rs`.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use connector::{CompiledTarget, Context, Database, SinkError, TableName};
use events::event::Event;
use flow::Plan;
use parking_lot::Mutex;

use crate::host::Identity;
use crate::listing;
use crate::outside::{CALL_TIMEOUT, Outside, limited};
use crate::shared::Shared;

const UNLISTED: &str = "cannot list the tables that could share a copy";

/// The tables that are known to have their copy at one target to themselves, by their subjects.
#[derive(Debug, Default)]
pub(crate) struct NameClashes(Mutex<HashSet<String>>);

/// One target of a flow that reads a database.
#[derive(Clone, Copy)]
pub(crate) struct Route<'a> {
    pub(crate) database: &'a dyn Database,
    pub(crate) plan: &'a Plan,
    pub(crate) index: usize,
    pub(crate) target: &'a CompiledTarget,
}

/// The schema, if the target has that parameter, and the table, index or prefix of a copy.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) schema: Option<String>,
    pub(crate) name: String,
}

/// The problem of each copy that would get the rows of namesakes. Other checks report a source or a
/// target that is invalid.
pub(crate) async fn conflicts(
    shared: &Shared,
    context: &Arc<Context>,
    plan: &Plan,
    identity: Option<&Identity>,
) -> Vec<worker::Error> {
    let outside = Outside::open(&*shared.host, context, plan, identity).and_then(Result::ok);
    let Some(database) = outside.as_ref().and_then(|outside| outside.source.database()) else {
        return Vec::new();
    };

    let mut problems = Vec::new();
    for (index, flow::Target { target, .. }) in plan.targets().iter().enumerate() {
        let Ok(target) = shared.host.compile_target(plan.name(), target) else { continue };
        let route = Route { database, plan, index, target: &target };
        if !route.needs_check() {
            continue;
        }

        let listing = limited(CALL_TIMEOUT, database.tables()).await;
        let tables = match listing.and_then(|tables| tables.map_err(|error| error.0.into())) {
            Ok(tables) => tables,
            Err(error) => return vec![format!("{UNLISTED}: {error}").into()],
        };
        for sharers in route.sharers(&tables).into_values() {
            if let [first, second, ..] = sharers[..] {
                problems.push(conflict(&first.to_string(), second).into());
            }
        }
    }
    problems
}

impl NameClashes {
    /// Refuses an event whose copy would also get the rows of a namesake of its table.
    pub(crate) async fn check(&self, route: Route<'_>, event: &Event) -> Result<(), SinkError> {
        let Some(subject) = &event.subject else { return Ok(()) };
        if self.0.lock().contains(subject) {
            return Ok(());
        }

        let tables = route
            .database
            .tables()
            .await
            .map_err(|error| SinkError::retryable(format!("{UNLISTED}: {error}")))?;

        // The event's own table can have been dropped since.
        let place = place(route.target, event);
        let mut alone = vec![subject.clone()];
        for ((name, other_place), sharers) in route.sharers(&tables) {
            let is_remote_flow = |table: &&TableName| table.to_string() != *subject;
            if Some(&other_place) == place.as_ref()
                && subject.ends_with(&format!(".{name}"))
                && let Some(other) = sharers.iter().copied().find(is_remote_flow)
            {
                return Err(SinkError::refused(conflict(subject, other)));
            }
            if let [table] = sharers[..] {
                alone.push(table.to_string());
            }
        }

        self.0.lock().extend(alone);
        Ok(())
    }
}

impl Route<'_> {
    pub(crate) fn needs_check(&self) -> bool {
        self.database.separates_namesakes() && flow::is_copy(&self.target.target)
    }

    /// The tables that the target gets, by their name without the namespace and by their copy.
    fn sharers<'t>(
        &self,
        tables: &'t [TableName],
    ) -> BTreeMap<(&'t str, Place), Vec<&'t TableName>> {
        let mut sharers = BTreeMap::<_, Vec<_>>::new();
        for table in tables {
            let probe = self.database.probe(table);
            if self.plan.may_select(self.index, &probe)
                && let Some(place) = place(self.target, &probe)
            {
                sharers.entry((table.1.as_str(), place)).or_default().push(table);
            }
        }
        sharers
    }
}

pub(crate) fn place(target: &CompiledTarget, event: &Event) -> Option<Place> {
    let schema = if target.target.config.contains_key("schema") {
        Some(listing::parameter(target, "schema", event)?)
    } else {
        None
    };
    Some(Place { schema, name: listing::place(target, event)? })
}

fn conflict(table: &str, other: &TableName) -> String {
    format!(
        "{table} and {other} have the same copy, in which their rows would overwrite each other; \
         list one of them in the source's `exclude`, or make the name of the copy depend on the \
         schema. If they are shards of one table, set `mergeSchemas: true` in the source"
    )
}
