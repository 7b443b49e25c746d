//! Gives copies a snapshot after a foreign key has cascaded, because the binlog has only the change of the parent.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use connector::{Cascade, SourceError};
use remoting::clock;

use super::capture::Capture;
use super::output::Output;
use super::position::Cascaded;
use super::transaction::Captured;
use crate::binlog::cursor::{Cursor, Decoded};
use crate::binlog::rows::{self, Operation, RowEvent};
use crate::column::TableName;
use crate::schema;
use crate::session::Failure;

/// The foreign keys of a copy are read again after this time.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(30);
/// The flag of a row event whose session had `foreign_key_checks = 0`.
const UNCHECKED: u8 = 2;

#[derive(Default)]
pub(super) struct Cascades {
    /// The rules of the captured tables and of their ancestors. It is empty if the flow has no copy.
    rules: BTreeMap<TableName, Vec<Cascade>>,
    /// The same by parent, each with its own table.
    children: HashMap<TableName, Vec<(TableName, Cascade)>>,
    /// The time at which the copies of a table were seen to cascade as their source does.
    confirmed: HashMap<TableName, Instant>,
    /// Whether cascades have caused the running snapshots.
    pub is_repairing: bool,
}

impl Cascades {
    pub(super) fn is_parent(&self, name: &TableName) -> bool {
        self.children.contains_key(name)
    }

    pub(super) fn of(&self, name: &TableName) -> &[Cascade] {
        self.rules.get(name).map_or(&[], |it| it)
    }

    /// Reads the current rules of these tables, and of the tables that are linked to them.
    pub(super) async fn read(
        &mut self,
        capture: &Capture,
        mut names: Vec<TableName>,
    ) -> Result<(), Failure> {
        names.retain(|it| {
            !it.table.is_empty() && (capture.captures(it) || self.rules.contains_key(it))
        });
        if !capture.has_copies || names.is_empty() {
            return Ok(());
        }
        for name in names.clone() {
            names.extend(self.children.remove(&name).into_iter().flatten().map(|it| it.0));
        }
        let mut session = capture.session().await?;
        while let Some(name) = names.pop() {
            let rules = schema::cascades(&mut session, &name).await?;
            let parents = rules.iter().map(|it| TableName::from(&it.parent));
            names.extend(parents.filter(|it| !self.rules.contains_key(it)));
            self.rules.insert(name, rules);
        }
        (self.children, self.confirmed) = Default::default();
        for (name, rules) in &self.rules {
            for rule in rules {
                let children = self.children.entry((&rule.parent).into()).or_default();
                children.push((name.clone(), rule.clone()));
            }
        }
        Ok(())
    }

    /// Notes the tables that the rows of an event can have reached.
    pub(super) fn follow(
        &self,
        table: &Captured,
        (kind, event): (RowEvent, &[u8]),
        output: &mut Output<'_>,
    ) {
        if kind.operation == Operation::Insert || !self.is_parent(&table.table) {
            return;
        }
        let is_delete = kind.operation == Operation::Delete;
        let applies = |rule: &Cascade| {
            rule.is_on_delete == is_delete
                && (is_delete || changes(table, kind, event, &rule.referenced).unwrap_or(true))
        };
        // The source has not cascaded then, but a copy does.
        let is_unchecked = event.get(6).is_some_and(|flags| flags & UNCHECKED != 0);
        self.spread(&table.table, applies, is_unchecked, output);
    }

    /// Notes the tables behind some rules of a parent. With `is_unknown`, anything can have happened to their copies.
    pub(super) fn spread(
        &self,
        parent: &TableName,
        applies: impl Fn(&Cascade) -> bool,
        is_unknown: bool,
        output: &mut Output<'_>,
    ) {
        let children = |name: &TableName| self.children.get(name).into_iter().flatten();
        let mut open: VecDeque<_> = children(parent).filter(|it| applies(&it.1)).collect();
        let mut seen = HashSet::new();
        let mut is_forced = is_unknown || output.position.overlap.is_some();
        while let Some((name, rule)) = open.pop_front() {
            let deletes = rule.is_on_delete && !rule.sets_null;
            if !seen.insert((name, deletes, &rule.columns)) {
                continue;
            }
            open.extend(children(name).filter(|(_, next)| {
                next.is_on_delete == deletes
                    && (deletes || next.referenced.iter().any(|it| rule.columns.contains(it)))
            }));
            // During its snapshot, a copy can lack the row whose change would start the cascade.
            is_forced |= !self.is_repairing && output.snapshots.is_pending(&rule.parent);
            let all = &mut output.position.cascaded;
            let at = all.iter().position(|it| it.table == *name).unwrap_or(all.len());
            if at == all.len() {
                let table = name.clone();
                all.push(Cascaded { table, has_deletes: false, has_updates: false, is_forced });
            }
            all[at].has_deletes |= deletes;
            all[at].has_updates |= !deletes || is_unknown;
            all[at].is_forced |= is_forced;
        }
    }

    /// Begins the snapshot of the first noted table. Call this while no other one runs, so that cascades share a snapshot.
    pub(super) async fn repair(
        &mut self,
        capture: &Capture,
        output: &mut Output<'_>,
    ) -> Result<(), SourceError> {
        while !self.is_repairing
            && let Some(next) = output.position.cascaded.first().cloned()
        {
            if capture.has_copies && capture.captures(&next.table) {
                let name = (&next.table).into();
                let is_copied = self.is_copied(&next.table, output).await?;
                if next.has_deletes && !is_copied {
                    output.snapshots.note_loss(&name);
                }
                self.is_repairing = next.is_forced || !is_copied;
                match (self.is_repairing, next.has_updates) {
                    (true, true) => output.snapshots.add(&name, true),
                    (true, false) => output.snapshots.sweep(&name),
                    (false, _) => {}
                }
            }
            output.position.cascaded.remove(0);
        }
        Ok(())
    }

    /// Whether the copies have all rules that lead to this table.
    async fn is_copied(
        &mut self,
        name: &TableName,
        output: &Output<'_>,
    ) -> Result<bool, SourceError> {
        if self.confirmed.get(name).is_some_and(|it| it.elapsed() < CONFIRMATION_LIFETIME) {
            return Ok(true);
        }
        let mut open = vec![name.clone()];
        let mut seen = HashSet::from([name.clone()]);
        while let Some(table) = open.pop() {
            for rule in self.of(&table) {
                if !output.snapshots.copies().have_cascade(&(&table).into(), rule).await? {
                    return Ok(false);
                }
                let parent = TableName::from(&rule.parent);
                open.extend(seen.insert(parent.clone()).then_some(parent));
            }
        }
        // Without rules, the foreign key has been dropped since its cascade.
        let has_rules = !self.of(name).is_empty();
        self.confirmed.extend(has_rules.then(|| (name.clone(), clock::instant())));
        Ok(has_rules)
    }
}

/// Whether an update can have changed one of these columns.
fn changes(table: &Captured, kind: RowEvent, event: &[u8], columns: &[String]) -> Decoded<bool> {
    let map = &table.map;
    let place = |name: &String| map.columns.iter().position(|it| it.name.to_lowercase() == *name);
    let Some(places) = columns.iter().map(place).collect::<Option<Vec<_>>>() else {
        return Ok(true);
    };
    let images = kind.images(event, map)?;
    let mut input = Cursor(&images);
    while !input.is_empty() {
        let before = rows::image(&mut input, map)?;
        let after = rows::image(&mut input, map)?;
        if places.iter().any(|at| before[*at] != after[*at]) {
            return Ok(true);
        }
    }
    Ok(false)
}
