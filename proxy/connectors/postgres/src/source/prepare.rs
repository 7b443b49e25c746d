//! Brings the publication, the slot and the position into agreement before a source reads.

use connector::Finding;

use super::catalog::{self, Candidate};
use super::check;
use super::config::{Config, Session};
use super::output::Output;
use super::position::Position;
use super::slot::{self, ServerState, Slot};
use crate::client::{Error, Result};

/// Needs a session for replication. A position without a system identifier is that of a new or reset flow.
pub(super) async fn prepare(
    session: &mut Session,
    config: &Config,
    output: &mut Output,
    skips_gaps: bool,
) -> Result<()> {
    let state = ServerState::read(session, config).await?;
    let tables = catalog::candidates(session, config).await?;
    let position = &mut output.position;
    let is_new = position.system.is_empty();
    let gap = if is_new { None } else { state.gap(position, &config.slot) };
    let (readable, _) = catalog::divide(&tables, |oid| position.tables.contains_key(&oid));
    let is_lost = |it: &&Candidate| {
        !it.is_published && position.tables.contains_key(&it.oid) && readable.contains(&it.oid)
    };
    let lost = tables
        .iter()
        .find(is_lost)
        .map(|it| format!("the table {} was removed from the publication", it.qualified));
    if let Some(gap) = gap.as_ref().or(lost.as_ref()) {
        if !skips_gaps {
            return Err(Error::new(format!(
                "changes after LSN {} may be missing, because {gap}; reset the flow to take a new snapshot, or set \
                 `onGap: skip` to continue without them",
                position.lsn
            )));
        }
        tracing::warn!(
            flow = config.setup.flow,
            "changes after LSN {} are skipped, because {gap}",
            position.lsn
        );
    }
    if state.system != position.system {
        *position = Position { system: state.system.clone(), ..Position::default() };
    }
    if is_new || gap.is_some() {
        let mut findings = check::server(session, config).await?;
        if is_new {
            findings.extend(check::tables(config, &tables));
        }
        fail_on(&findings)?;
    }
    let is_usable = state.has_publication && matches!(state.slot, Slot::Confirmed(_));
    if !is_usable && state.slot != Slot::Missing {
        // A slot cannot decode changes that are older than its publication.
        slot::drop_slot(session, config).await?;
    }
    if !state.has_publication {
        slot::create_publication(session, config).await?;
    }
    select(session, config, output, &tables).await?;
    let first = match state.slot {
        _ if !is_usable => slot::create(session, config).await?,
        Slot::Confirmed(confirmed) if is_new && config.setup.resets > 0 => confirmed.max(state.end),
        Slot::Confirmed(confirmed) if is_new || gap.is_some() => confirmed,
        _ => return Ok(()),
    };
    (output.position.lsn, output.position.row) = (first, 0);
    // The log of a restored server can end before the place of a snapshot.
    output
        .position
        .tables
        .values_mut()
        .filter(|since| **since > state.end)
        .for_each(|since| *since = first);
    Ok(())
}

fn fail_on(findings: &[Finding]) -> Result<()> {
    let mut errors = findings.iter().filter(|finding| !finding.is_warning);
    match (errors.next(), errors.count()) {
        (None, _) => Ok(()),
        (Some(first), 0) => Err(Error::new(first)),
        (Some(first), more) => Err(Error::new(format!("{first} (`flow check` lists {more} more)"))),
    }
}

/// Publishes the tables that can be read. The others must not stop the flow, because its slot would then keep the log.
async fn select(
    session: &mut Session,
    config: &Config,
    output: &mut Output,
    tables: &[Candidate],
) -> Result<()> {
    let (readable, refused) =
        catalog::divide(tables, |oid| output.position.tables.contains_key(&oid));
    if config.owns_publication {
        let published: Vec<_> = tables.iter().filter(|it| !refused.contains(&it.oid)).collect();
        slot::publish(session, config, &published).await?;
    }
    for table in tables.iter().filter(|it| refused.contains(&it.oid)) {
        if !output.position.refused.contains(&table.oid) {
            let reasons: Vec<_> = table.findings().map(Finding::to_string).collect();
            let reason =
                format!("the flow does not read {}: {}", table.qualified, reasons.join(" "));
            let id = format!("{:X}-t{}", output.position.lsn.0, table.oid);
            output.reject(config, id, &table.qualified, reason);
        }
    }
    output.position.refused = refused;
    // A new table is published only after its first rows may have been written, so it always needs a snapshot.
    let patterns = if config.takes_snapshots { String::new() } else { config.patterns_digest() };
    let are_tables_new = config.owns_publication && output.position.patterns == patterns;
    output.position.select(&readable, config.takes_snapshots || are_tables_new);
    output.position.patterns = patterns;
    Ok(())
}
