//! Brings the publication, the slot and the position into agreement before a source reads.

use connector::Finding;

use super::catalog::{self, Candidate};
use super::check;
use super::config::{Config, Session};
use super::output::Output;
use super::position::{Due, Position};
use super::selection;
use super::slot::{self, SLOT_WAIT, ServerState, Slot};
use crate::client::{Error, Result};

/// Needs a session for replication, and returns the tables that are read. A position without a system identifier is that
/// of a new or reset flow.
pub(super) async fn prepare(
    session: &mut Session,
    config: &Config,
    output: &mut Output,
    skips_gaps: bool,
) -> Result<Vec<Candidate>> {
    let position = &mut output.position;
    let state = ServerState::read(session, config, position).await?;
    let tables = catalog::candidates(session, config).await?;
    let is_new = position.system.is_empty();
    let is_first = state.system != position.system;
    let gap = if is_new { None } else { state.gap(position, &config.slot) };
    let lost: Vec<_> = tables.iter().filter(|it| selection::is_lost(it, position)).collect();
    let damaged: Vec<u32> = match gap {
        Some(_) => position.tables.keys().copied().collect(),
        None => lost.iter().map(|it| it.root).collect(),
    };
    let lost = lost
        .first()
        .map(|it| format!("the table {} was removed from the publication", it.qualified));
    if let Some(gap) = gap.as_ref().or(lost.as_ref()) {
        report_gap(config, position, gap, skips_gaps)?;
    }
    if is_first {
        *position = Position { system: state.system.clone(), ..Position::default() };
    }
    if is_new || gap.is_some() {
        let mut findings = check::server(session, config).await?;
        if is_new {
            findings.extend(check::tables(config, &tables));
        }
        fail_on(&findings)?;
    }
    if !is_first {
        session.limit_lock_waits().await?;
    }
    let is_usable = state.has_publication && matches!(state.slot, Slot::Confirmed(_));
    if !is_usable && !config.owns_slot {
        return Err(Error::new(check::unusable_slot(config)));
    }
    if !is_usable && state.slot != Slot::Missing {
        // A slot cannot decode changes that precede its publication.
        slot::drop_slot(session, config).await?;
    }
    if !state.has_publication {
        slot::create_publication(session, config).await?;
    }
    let tables = selection::select(session, config, output, tables, is_first).await?;
    if config.setup.has_copies && !is_first {
        let roots = tables.iter().filter(|it| damaged.contains(&it.oid));
        roots.for_each(|it| output.renew(it.root, Due::Stale));
    }
    output.position.timeline = Some(state.timeline);
    let first = match state.slot {
        _ if !is_usable => output.explain(SLOT_WAIT, slot::create(session, config)).await?,
        Slot::Confirmed(confirmed) if is_new && config.setup.resets > 0 => confirmed.max(state.end),
        Slot::Confirmed(confirmed) if is_first => confirmed,
        Slot::Confirmed(confirmed) if gap.is_some() => {
            confirmed.max(state.fork.unwrap_or_default().min(output.position.lsn))
        }
        _ => return Ok(tables),
    };
    (output.position.lsn, output.position.row) = (first, 0);
    // The log of a restored server can end before the place of a snapshot.
    let end = state.fork.unwrap_or(state.end);
    output.position.tables.values_mut().filter(|since| **since > end).for_each(|it| *it = first);
    Ok(tables)
}

fn report_gap(config: &Config, position: &Position, gap: &str, skips_gaps: bool) -> Result<()> {
    let lsn = position.lsn;
    if !skips_gaps {
        return Err(Error::new(format!(
            "changes after LSN {lsn} may be missing, because {gap}; reset the flow to take a new snapshot, or set \
             `onGap: skip` to continue without them"
        )));
    }
    tracing::warn!(flow = config.setup.flow, "changes after LSN {lsn} are skipped, because {gap}");
    Ok(())
}

fn fail_on(findings: &[Finding]) -> Result<()> {
    let mut errors = findings.iter().filter(|finding| !finding.is_warning);
    match (errors.next(), errors.count()) {
        (None, _) => Ok(()),
        (Some(first), 0) => Err(Error::new(first)),
        (Some(first), more) => {
            Err(Error::new(format!("{first} (`flow test --connections` lists {more} more)")))
        }
    }
}
