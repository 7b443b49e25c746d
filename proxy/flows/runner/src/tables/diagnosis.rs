//! Describes why a table of a copy waits, and finds the command that lets it continue.

use std::time::Duration;

use connector::{SinkError, SourceTable, TableName};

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
    Fixable(String),
    Unknown,
}

/// The reason why the table of this change waits. It is `None` if the table need not wait, because
/// a reset has made the change obsolete, and the next attempt skips it.
pub(super) async fn reason(
    deliverer: &mut Deliverer,
    parcel: &Parcel,
    error: &SinkError,
) -> Option<String> {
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
    let remedy = match diagnosis {
        Diagnosis::Missing => {
            format!("; the source has dropped or renamed this table, so run `{skip}`")
        }
        Diagnosis::Deselected => {
            format!("; the flow no longer reads this table, so run `{skip}`")
        }
        // The target's error has the statement that it wants the user to run.
        _ if parcel.event.kind.ends_with(".schema") && error.is_retryable => String::new(),
        Diagnosis::Fixable(statements) => format!("; to continue, run at the target: {statements}"),
        Diagnosis::Unknown => format!(
            "; correct the cause, or skip all waiting changes of this table with `{skip}`, and \
             then run `ferromq flow snapshot {} {table}`",
            plan.name()
        ),
    };

    let waits = if plan.options().has_independent_tables { "waits" } else { "stops all tables" };
    let key = parcel.event.attribute("partitionkey").filter(|_| !error.is_retryable);
    let row =
        key.map(|key| format!(" for `{}`", String::from_iter(key.chars().take(ROW_CHARS_MAX))));
    let cause = if remedy.is_empty() {
        error.message.as_str()
    } else {
        error.message.trim_end_matches(';')
    };
    Some(format!(
        "the table `{table}` {waits}, because the target `{target}` fails{}: {cause}{remedy}",
        row.unwrap_or_default()
    ))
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
    (!statements.is_empty()).then(|| Diagnosis::Fixable(statements.join(" ")))
}
