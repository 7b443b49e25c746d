//! Reports for `flow test --connections` what keeps a table from being a correct copy.

use std::collections::BTreeMap;

use connector::{Finding, SourceTable};
use events::event::Event;

use crate::alterations::{Alteration, Comparison, CopyShape};
use crate::parameters::{Mode, TargetOptions, UnknownFields};
use crate::types::Engine;

/// Groups the tables of a source by the table to which their events go.
pub fn by_copy<T: Ord>(
    sources: &[SourceTable],
    table: impl Fn(&Event) -> Option<T>,
) -> BTreeMap<T, Vec<&SourceTable>> {
    let mut groups = BTreeMap::<T, Vec<_>>::new();
    for (name, source) in sources.iter().filter_map(|it| Some((table(&it.probe)?, it))) {
        groups.entry(name).or_default().push(source);
    }
    groups
}

/// The warning for a trigger that fires when a target writes to a copy.
pub fn trigger_warning(table: &str, trigger: &str) -> Finding {
    Finding::warning(format!(
        "the trigger {trigger} fires for the changes that are copied to {table}; the flow waits if it alters \
         copied rows, because the source's own triggers have already run"
    ))
}

impl TargetOptions {
    /// Compares an existing copy with its source. `statement` writes the statement for an alteration.
    pub fn check_copy(
        &self,
        table: &SourceTable,
        copy: CopyShape<'_>,
        statement: &dyn Fn(&Alteration) -> String,
    ) -> Vec<Finding> {
        if self.mode != Mode::Cdc || self.has_body || self.has_edits {
            return Vec::new();
        }
        let source = &table.shape;
        let name = copy.name;
        let origin = &table.name;
        let key = if self.key.is_empty() { &source.key } else { &self.key };
        let comparison = Comparison { source, key, engine: Engine::named(&copy.shape.engine) };
        let mut alterations = comparison.alterations(copy);
        alterations.retain(|it| !matches!(it, Alteration::AddUnique(_)));
        alterations.extend(comparison.identity_index(&copy.shape.key, copy.unique));
        let finding = |alteration: &Alteration| {
            let problem =
                format!("the table {name}, the copy of {origin}, {}", alteration.reason());
            let finding = match alteration {
                _ if self.evolves && !alteration.is_destructive() => return None,
                Alteration::Add(_) if self.unknown == UnknownFields::Ignore => return None,
                Alteration::Add(_) => Finding::error(problem),
                _ => Finding::warning(problem),
            };
            Some(finding.fixed_by(statement(alteration) + ";"))
        };
        let mut findings: Vec<Finding> = alterations.iter().filter_map(finding).collect();
        if key.is_empty() && !copy.shape.key.is_empty() {
            findings.push(Finding::warning(format!(
                "{origin} has no key, or a deferrable one, so rows that have the same key of {name} even for a moment \
                 overwrite each other; give {origin} a primary key that is not deferrable"
            )));
        }
        for column in &source.columns {
            let own = comparison.counterpart(copy.shape, &column.name);
            let own = own.filter(|it| {
                copy.shape.key.contains(&it.name) && it.loose_collation != column.loose_collation
            });
            findings.extend(own.and_then(|it| it.loose_collation.as_ref()).map(|collation| {
                Finding::warning(format!(
                    "the key column `{}` of {name} has the collation {collation}, under which different keys of {origin} \
                     can be equal, such as `ab` and `AB`; the flow then waits, so give the column a binary collation",
                    column.name
                ))
            }));
        }
        findings
    }

    /// Gives the findings about a missing copy the statement that creates it.
    pub fn add_creation(
        &self,
        findings: &mut [Finding],
        table: &SourceTable,
        engine: Engine,
        statement: &dyn Fn(&Alteration) -> String,
    ) {
        if self.mode != Mode::Cdc || self.evolves {
            return;
        }

        let source = &table.shape;
        let key = if self.key.is_empty() { &source.key } else { &self.key };
        let creation = Comparison { source, key, engine }.creation();
        let fix = creation.iter().map(statement).collect::<Vec<_>>().join("; ") + ";";
        for finding in findings {
            finding.fix.get_or_insert_with(|| fix.clone());
        }
    }

    /// The warning for a table to which several tables of the source go.
    pub fn check_sharing(&self, table: &str, sources: &[&SourceTable]) -> Option<Finding> {
        let ([first, second, ..], Mode::Cdc) = (sources, self.mode) else { return None };
        Some(Finding::warning(format!(
            "{} tables go to {table}, among them {} and {}; rows with equal keys overwrite each other, and the flow \
             waits when one of the tables is truncated",
            sources.len(),
            first.name,
            second.name
        )))
    }
}
