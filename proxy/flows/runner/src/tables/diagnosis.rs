//! Describes why a table of a copy waits, and finds the command that lets it continue.

use std::time::Duration;

use connector::{Remedy, SinkError, SourceTable, TableName};
use flow::api::FlowAlteration;

use crate::delivery::Deliverer;
use crate::parcel::Parcel;
use crate::{copies, outside};

/// The other tables wait meanwhile. After this time, the reason has the general remedy.
const TIMEOUT: Duration = Duration::from_secs(5);
const ROW_CHARS_MAX: usize = 200;

/// The result of comparing a table with its copy.
enum Diagnosis {
    /// The database has no table of this name.
    Missing,
    /// The table exists, but the flow no longer reads it.
    Deselected,
    /// These statements make the copy fit the table.
    Fixable(Vec<String>),
    Unknown,
}

/// Why a table waits.
#[derive(Debug)]
pub(super) struct Reason {
    pub(super) text: String,
    /// The statements in the text, if `flow alter` can run them.
    pub(super) alteration: Option<FlowAlteration>,
}

/// The reason why the table of this change waits. It is `None` if the table need not wait, because
/// a reset has made the change obsolete, and the next attempt skips it.
pub(super) async fn reason(
    deliverer: &mut Deliverer,
    parcel: &Parcel,
    error: &SinkError,
) -> Option<Reason> {
    let table = parcel.table();
    let diagnosis = outside::limited(TIMEOUT, Box::pin(diagnose(deliverer, table))).await;
    let diagnosis = diagnosis.ok().flatten().unwrap_or(Diagnosis::Unknown);
    let is_unread = matches!(diagnosis, Diagnosis::Missing | Diagnosis::Deselected);
    if is_unread && deliverer.precedes_reset(parcel) {
        deliverer.dropped_tables.insert(table.to_owned());
        return None;
    }

    let plan = &deliverer.instance.flow.plan;
    let target = deliverer.name();
    let skip = format!("ferromq flow skip {} {target} --subject {table}", plan.name());
    let mut runnable = None;
    let remedy = match diagnosis {
        Diagnosis::Missing => {
            format!("; the source has dropped or renamed this table, so run `{skip}`")
        }
        Diagnosis::Deselected => {
            format!("; the flow no longer reads this table, so run `{skip}`")
        }
        // The target's error has the statement that it wants the user to run.
        _ if parcel.event().kind.ends_with(".schema") && error.is_retryable => {
            runnable = error.remedy.as_deref().cloned();
            if runnable.is_some() { deliverer.with_command("") } else { String::new() }
        }
        Diagnosis::Fixable(statements) => {
            let printed = statements.join(" ");
            // The target's user cannot grant rights to itself.
            let is_runnable = copies::is_comparable(&plan.targets()[deliverer.index].target)
                && statements
                    .iter()
                    .all(|it| it.starts_with("ALTER ") || it.starts_with("CREATE "));
            if is_runnable {
                runnable =
                    Some(Remedy { table: table.to_owned(), statements, needs_snapshot: false });
                format!(
                    "; to continue, run `ferromq flow alter {}`, or run at the target: {printed}",
                    plan.name()
                )
            } else {
                format!("; to continue, run at the target: {printed}")
            }
        }
        Diagnosis::Unknown => format!(
            "; correct the cause, or skip all waiting changes of this table with `{skip}`, and \
             then run `ferromq flow snapshot {} {table}`",
            plan.name()
        ),
    };

    let waits = if plan.options().has_independent_tables { "waits" } else { "stops all tables" };
    let key = parcel.event().attribute("partitionkey").filter(|_| !error.is_retryable);
    let row =
        key.map(|key| format!(" for `{}`", String::from_iter(key.chars().take(ROW_CHARS_MAX))));
    let cause = if remedy.starts_with(';') {
        error.message.trim_end_matches(';')
    } else {
        error.message.as_str()
    };
    let text = format!(
        "the table `{table}` {waits}, because the target `{target}` fails{}: {cause}{remedy}",
        row.unwrap_or_default()
    );
    let alteration = runnable.map(|remedy| deliverer.proposal(remedy));
    Some(Reason { text, alteration })
}

/// Returns `None` if a server does not answer, or if the flow changes its events.
async fn diagnose(deliverer: &Deliverer, table: &str) -> Option<Diagnosis> {
    let instance = &deliverer.instance;
    if !instance.flow.plan.passes_unchanged(deliverer.index) {
        return None;
    }

    let database = copies::database(instance).ok()?;
    let tables = database.tables().await.ok()?;
    let mut session = database.connect().await.ok()?;
    let Some(name) = tables.into_iter().find(|name| name.to_string() == table) else {
        let (namespace, name) = table.split_once('.')?;
        let name = TableName(namespace.to_owned(), name.to_owned());
        let exists = session.shape(&name).await.ok()?.is_some();
        return Some(if exists { Diagnosis::Deselected } else { Diagnosis::Missing });
    };
    let shape = session.shape(&name).await.ok()??;

    let sink = copies::open_sink(instance, deliverer.index).ok()?;
    let source = [SourceTable { probe: database.probe(&name), name, shape }];
    let errors = sink.check_copies(&source).await.into_iter().filter(|finding| !finding.is_warning);
    let statements = Vec::from_iter(errors.filter_map(|finding| finding.fix));
    (!statements.is_empty()).then_some(Diagnosis::Fixable(statements))
}
