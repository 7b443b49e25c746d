//! Runs the statements for which the copies of tables wait, once a user has confirmed them.
//!
//! Only a target writes these statements. A task shows them beside its reason for waiting, so any
//! proxy can run them, and the task's next attempt finds the table altered.

use std::time::Duration;

use flow::api::FlowAlteration;
use remoting::clock;

use crate::shared::Instance;
use crate::{copies, outside};

/// Limit (Running flows): Time in which one `flow alter` must finish its statements. Run longer
/// ones at the target yourself.
const TIMEOUT: Duration = Duration::from_secs(25);

/// A table whose statements fail does not keep those of the others from running.
pub(crate) async fn run(instance: &Instance, alterations: &[FlowAlteration]) -> worker::Result<()> {
    let started = clock::instant();
    let mut failures = Vec::new();
    for alteration in alterations {
        let limit = TIMEOUT.saturating_sub(started.elapsed());
        if let Err(reason) = run_one(instance, alteration, limit).await {
            let FlowAlteration { table, target, .. } = alteration;
            failures.push(format!("`{table}` at the target `{target}`: {reason}"));
        }
    }

    if failures.is_empty() {
        return Ok(());
    }
    Err(worker::Error::Invalid(format!(
        "the statements for {} of {} tables have not finished; run them at the target yourself, or \
         correct the cause and try again: {}",
        failures.len(),
        alterations.len(),
        failures.join("; ")
    )))
}

async fn run_one(
    instance: &Instance,
    alteration: &FlowAlteration,
    limit: Duration,
) -> worker::Result<()> {
    if limit < Duration::from_secs(1) {
        return Err("the other tables have used up the time of the request".into());
    }

    let mut targets = instance.flow.plan.targets().iter();
    let index = targets.position(|it| it.target.name == alteration.target);
    let sink = copies::open_sink(instance, index.ok_or("the flow no longer has this target")?)?;

    // The server must give up first, so that the error names the statement.
    let altering = sink.alter(&alteration.statements, limit.mul_f32(0.9));
    let outcome = outside::limited(limit, altering).await;
    let outcome =
        outcome.map_err(|reason| format!("{reason}, and the server may still run them"))?;
    outcome.map_err(|error| error.message.into())
}
