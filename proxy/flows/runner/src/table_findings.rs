//! Finds the tables of a database that would give the steps or the topics of a flow wrong results.

use std::collections::HashMap;
use std::time::Duration;

use connector::{CompiledTarget, Database, Finding, SourceError, TableName};
use flow::Plan;

use crate::host::Host;
use crate::outside::{Outside, limited};

/// Saving a flow waits this long for its database.
pub(crate) const SAVE_TIMEOUT: Duration = Duration::from_secs(4);

/// A source that does not answer has no findings here, because its own check reports that.
pub(crate) async fn find(
    host: &dyn Host,
    outside: Option<&Outside>,
    plan: &Plan,
    limit: Duration,
) -> Vec<Finding> {
    let Some(database) = outside.and_then(|outside| outside.source.database()) else {
        return Vec::new();
    };

    let mut with_topics = Vec::new();
    for (index, flow::Target { target, .. }) in plan.targets().iter().enumerate() {
        if target.config.get("topic").is_some_and(|topic| topic.constant().is_none())
            && let Ok(target) = host.compile_target(plan.name(), target)
        {
            with_topics.push((index, target));
        }
    }
    if with_topics.is_empty() && plan.step_with_changes().is_none() {
        return Vec::new();
    }

    let mut findings = Vec::new();
    let searching = async {
        let tables = database.tables().await?;
        for (index, target) in &with_topics {
            findings.extend(merged_topics(database, &tables, plan, *index, target));
        }
        add_partial_rows(database, &tables, plan, &mut findings).await
    };
    if let Err(reason) = limited(limit, searching).await {
        findings.push(Finding::warning(format!(
            "the tables of the source were not all checked: {reason}"
        )));
    }
    findings
}

/// Tables that share a topic only because it cannot have the characters in which they differ.
fn merged_topics(
    database: &dyn Database,
    tables: &[TableName],
    plan: &Plan,
    index: usize,
    target: &CompiledTarget,
) -> Vec<Finding> {
    let mut first_by_topic = HashMap::new();
    let mut findings = Vec::new();
    for table in tables {
        let probe = database.probe(table);
        if plan.may_select(index, &probe)
            && let Ok(written) = target.required("topic", &probe)
            && let Ok(topic) = target.topic(&probe)
        {
            let (first, first_written) =
                first_by_topic.entry(topic.clone()).or_insert_with(|| (table, written.clone()));
            if *first_written != written {
                findings.push(Finding::error(format!(
                    "{first} and {table} both go to the topic `{topic}`, because `_` replaces the \
                     characters that a topic cannot have; give one of them a target of its own \
                     with `when`, or list it in the source's `exclude`"
                )));
            }
        }
    }
    findings
}

/// Adds the tables whose updates and deletes lack the old row, if a step needs it.
async fn add_partial_rows(
    database: &dyn Database,
    tables: &[TableName],
    plan: &Plan,
    findings: &mut Vec<Finding>,
) -> Result<(), SourceError> {
    let Some((step, kind)) = plan.step_with_changes() else { return Ok(()) };
    // An earlier step can leave a table out, and a join by the primary key needs no old row.
    let is_certain = step == 1 && kind == "window";

    let mut session = database.connect().await?;
    for table in tables {
        let shape = session.shape(table).await?;
        if shape.is_some_and(|shape| shape.identity.len() < shape.columns.len()) {
            let finding = Finding::error(format!(
                "step {step} has `changes`, but the updates and deletes of {table} lack their old \
                 rows; such a change can become a dead letter, which leaves the results wrong"
            ));
            let [schema, name] = [&table.0, &table.1].map(|name| name.replace('"', "\"\""));
            let fix = format!("ALTER TABLE \"{schema}\".\"{name}\" REPLICA IDENTITY FULL;");
            findings.push(Finding { is_warning: !is_certain, ..finding.fixed_by(fix) });
        }
    }
    Ok(())
}
