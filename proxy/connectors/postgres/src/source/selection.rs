//! Makes the publication and the position follow the catalog, and decides which tables need a snapshot.

use std::collections::BTreeMap;

use connector::{Finding, Omission, OmissionCause, TableName};

use super::catalog::{self, Candidate};
use super::config::{Config, Session};
use super::output::Output;
use super::position::{Due, FORMER_MAX, Position};
use super::{slot, surroundings};
use crate::client::Result;
use crate::sql::list;

/// What has happened to the partitions and children of a table without events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Parts {
    Kept,
    /// Some were removed or emptied.
    Shrunk,
    /// Some were rewritten, or attached with rows.
    Changed,
}

/// Whether the publication no longer has a table that is read.
pub(super) fn is_lost(table: &Candidate, position: &Position) -> bool {
    !table.is_published && table.defects.is_empty() && position.tables.contains_key(&table.oid)
}

/// Publishes and returns the tables that can be read. The others must not stop the flow, because its slot would then keep
/// the log. With `is_first`, the position is empty.
pub(super) async fn select(
    session: &mut Session,
    config: &Config,
    output: &mut Output,
    tables: Vec<Candidate>,
    is_first: bool,
) -> Result<Vec<Candidate>> {
    let (mut tables, refused) = catalog::divide(tables, |table| {
        output.position.tables.contains_key(&table.oid)
            && (table.is_published || config.owns_publication)
    });
    output.problems.clear();
    if config.owns_publication {
        for (table, error) in slot::publish(session, config, &tables).await? {
            if is_first {
                return Err(error);
            }
            let failed = tables.iter().find(|it| it.qualified == table).map(|it| it.oid);
            tables.retain(|it| ![Some(it.oid), Some(it.root)].contains(&failed));
            output.problems.push(error.message);
        }
    }
    output.snapshots.end_omissions(|_| true);
    report(config, output, &refused);
    // A new table is published only after its first rows may have been written, so it always needs a snapshot.
    let patterns = if config.takes_snapshots { String::new() } else { config.patterns_digest() };
    let are_tables_new = output.position.patterns == patterns;
    output.position.patterns = patterns;
    let needs_snapshot = |table: &Candidate| {
        config.takes_snapshots || are_tables_new && (config.owns_publication || table.is_child())
    };
    let dues = if is_first {
        Vec::new()
    } else {
        renamed(config, &mut output.position, &tables, needs_snapshot)
    };
    report_renamed(session, config, output, &tables).await?;
    let position = &mut output.position;
    let oids = Vec::from_iter(tables.iter().map(|it| it.oid));
    position.select(&oids, config.takes_snapshots || are_tables_new);
    if is_first && config.takes_snapshots && (config.owns_slot || config.setup.resets > 0) {
        position.pending = oids;
        if config.setup.resets > 0 {
            output.snapshots.sweep_all();
        }
    }
    let marks = tables.iter().map(|it| (it.oid, it.mark)).collect();
    let marks = std::mem::replace(&mut position.marks, marks);
    renew_all(config, output, &tables, dues);
    for table in &tables {
        // A table that was unlogged for a time has only a new file to show for it.
        let is_rewritten = marks.get(&table.oid).is_some_and(|old| {
            table.mark.is_rewritten_since(*old)
                || table.can_be_unlogged && table.mark.has_other_file(*old)
        });
        let is_known = marks.contains_key(&table.oid);
        let parts = note_parts(session, table, is_known, &tables, output).await?;
        if config.setup.has_copies && (is_rewritten || parts == Parts::Changed) {
            output.renew(table.root, Due::Stale);
        } else if config.setup.has_copies && parts == Parts::Shrunk {
            output.shrink(table.root, &table.root_name);
        }
    }
    output.parts.retain(|oid, _| output.position.parts.contains_key(oid));
    if config.setup.has_copies {
        let known: Vec<_> = tables.iter().filter(|it| marks.contains_key(&it.oid)).collect();
        surroundings::follow_publication(session, config, &known, output).await?;
        surroundings::follow_entries(session, &tables, output).await?;
    }
    output.snapshots.retain(tables.iter().map(|it| &it.name));
    Ok(tables)
}

fn renew_all(config: &Config, output: &mut Output, tables: &[Candidate], dues: Vec<(u32, Due)>) {
    for (oid, due) in dues {
        output.position.due.remove(&oid);
        output.renew(oid, due);
        if due == Due::Replaced
            && !config.reports_truncations
            && let Some(table) = tables.iter().find(|it| it.oid == oid)
        {
            output.snapshots.note_loss(&table.name);
        }
    }
}

fn report(config: &Config, output: &mut Output, refused: &[Candidate]) {
    let Position { tables, former, .. } = &output.position;
    let mut left_out = Vec::new();
    for table in refused.iter().filter(|table| table.is_optional) {
        let was_read =
            tables.contains_key(&table.oid) || former.iter().any(|(_, oid)| *oid == table.oid);
        let cause = if was_read { OmissionCause::KeyDropped } else { OmissionCause::Keyless };
        let omission = Omission { table: table.name.clone(), cause };
        if config.setup.has_copies {
            output.problems.extend(was_read.then(|| omission.to_string()));
            left_out.push(table.oid);
        }
        output.snapshots.omit(omission);
    }

    for table in refused.iter().filter(|table| !left_out.contains(&table.root)) {
        let reasons: Vec<_> = table.findings().map(Finding::to_string).collect();
        let reason = format!("the flow does not read {}: {}", table.qualified, reasons.join(" "));
        if config.setup.has_copies {
            output.problems.push(reason);
        } else if !output.position.refused.contains(&table.oid) {
            let id = format!("{:X}-t{}", output.position.lsn.0, table.oid);
            output.reject(config, id, &table.qualified, reason);
        }
    }
    output.position.refused = refused.iter().map(|it| it.oid).collect();
}

/// Reports the tables that were read, and now have a name that no pattern mentions.
async fn report_renamed(
    session: &mut Session,
    config: &Config,
    output: &mut Output,
    tables: &[Candidate],
) -> Result<()> {
    let former = &output.position.former;
    let unread = former.iter().filter(|(_, oid)| tables.iter().all(|table| table.oid != *oid));
    let oids = list(unread.map(|(_, oid)| oid.to_string()));
    if oids.is_empty() {
        return Ok(());
    }

    let query = format!(
        "SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
         WHERE c.oid = ANY ('{{{oids}}}') AND NOT relispartition ORDER BY 2, 3"
    );
    for record in session.client.query(&query).await? {
        let oid: u32 = record.parsed(0)?;
        let table = TableName(record.text(1), record.text(2));

        // A table also leaves when `tables` changes, or when it no longer inherits from its parent.
        let mut roots = std::iter::once(&table).chain(tables.iter().map(|root| &root.name));
        let patterns = &config.patterns;
        if patterns.matches(&table.0, &table.1)
            || patterns.excludes(&table.to_string())
            || roots.any(|root| former.contains(&(catalog::name_hash(&table, root), oid)))
        {
            continue;
        }

        let omission = Omission { table, cause: OmissionCause::Renamed(None) };
        output.problems.extend(config.setup.has_copies.then(|| omission.to_string()));
        output.snapshots.omit(omission);
    }
    Ok(())
}

/// The snapshots of the tables that are new, or have a new name.
fn renamed(
    config: &Config,
    position: &mut Position,
    tables: &[Candidate],
    needs_snapshot: impl Fn(&Candidate) -> bool,
) -> Vec<(u32, Due)> {
    let names: BTreeMap<u32, u32> = tables.iter().map(|it| (it.oid, it.mark.name())).collect();
    let mut former: BTreeMap<u32, u32> = position.former.iter().copied().collect();
    let has_forgotten = former.len() == FORMER_MAX
        || position.marks.is_empty() && position.tables.keys().any(|it| !names.contains_key(it));
    for (oid, mark) in position.marks.clone() {
        if names.get(&oid) != Some(&mark.name()) {
            former.insert(mark.name(), oid);
            position.remember(mark.name(), oid);
        }
    }
    let mut dues = Vec::new();
    for table in tables {
        let name = table.mark.name();
        let is_known = position.tables.contains_key(&table.oid);
        if is_known && position.marks.get(&table.oid).is_none_or(|it| it.name() == name) {
            continue;
        }
        let is_needed = needs_snapshot(table);
        let has_copies = config.setup.has_copies;
        let due = match former.get(&name) {
            _ if table.is_child() => is_needed.then_some(Due::New),
            Some(oid) if *oid != table.oid => Some(Due::Replaced),
            Some(_) => (is_needed || has_copies).then_some(Due::Stale),
            None if has_forgotten && has_copies => Some(Due::Stale),
            // The user can have renamed the copy too, which lacks the deletes since then.
            None if !is_known && has_copies && former.values().any(|oid| *oid == table.oid) => {
                Some(Due::Stale)
            }
            None => (is_needed || is_known && has_copies).then_some(Due::New),
        };
        dues.extend(due.map(|due| (table.oid, due)));
        position.former.retain(|it| it.0 != name);
    }
    dues
}

/// Records the partitions and children of a table, and compares them with the last ones.
async fn note_parts(
    session: &mut Session,
    table: &Candidate,
    is_known: bool,
    tables: &[Candidate],
    output: &mut Output,
) -> Result<Parts> {
    let position = &mut output.position;
    let hash = |last: u32| {
        catalog::hash(&list(table.parts.range(..=last).map(|(oid, file)| format!("{oid}:{file}"))))
    };
    let old = match table.parts.last_key_value() {
        Some((last, _)) => position.parts.insert(table.oid, (*last, hash(*last))),
        None => position.parts.remove(&table.oid),
    };
    let last = old.map_or(0, |(last, _)| last);
    let files = output.parts.insert(table.oid, table.parts.clone());

    let mut parts = Parts::Kept;
    if old.is_some_and(|(last, known)| hash(last) != known) {
        output.snapshots.note_loss(&table.name);
        let Some(files) = files else { return Ok(Parts::Changed) };

        let replaced =
            table.parts.range(..=last).filter(|(oid, file)| files.get(*oid) != Some(*file));
        let replaced = list(replaced.map(|(oid, _)| oid.to_string()));
        let query =
            format!("SELECT FROM unnest('{{{replaced}}}'::oid[]) o WHERE pg_relation_size(o) > 0");
        if may_have_rows(session, &query).await? {
            return Ok(Parts::Changed);
        }
        parts = Parts::Shrunk;
    }

    // A new child gets a snapshot of its own.
    let is_new = |oid: &&u32| is_known && **oid > last && !tables.iter().any(|it| it.oid == **oid);
    let added = list(table.parts.keys().filter(is_new).map(u32::to_string));
    if added.is_empty() {
        return Ok(parts);
    }
    // `ATTACH PARTITION` updates the catalog rows of all columns. `PARTITION OF` writes them with those of the system
    // columns, and the stream has every row of such a partition.
    let query = format!(
        "SELECT FROM pg_attribute s WHERE attrelid = ANY ('{{{added}}}') AND attnum = -1 AND CASE
           WHEN EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = s.attrelid AND a.attnum > 0
                          AND NOT a.attisdropped AND a.xmin = s.xmin AND a.cmin = s.cmin) THEN false
           ELSE pg_relation_size(attrelid) > 0 END"
    );
    Ok(if may_have_rows(session, &query).await? { Parts::Changed } else { parts })
}

/// The server refuses to tell the size of a table that is locked.
async fn may_have_rows(session: &mut Session, query: &str) -> Result<bool> {
    match session.client.query(query).await {
        Err(error) if error.code.is_empty() => Err(error),
        result => Ok(!result.is_ok_and(|rows| rows.is_empty())),
    }
}
