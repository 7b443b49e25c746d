//! Keeps copies right when a statement replaces a table or changes its rows without row events.

use cdc::{Header, SchemaChange};

use super::capture::{Capture, work_table_of};
use super::output::Output;
use crate::binlog::ddl::{Effect, Rows};
use crate::column::TableName;
use crate::schema::Table;

/// `table` is the definition behind the statement, if it is known.
pub(super) fn apply(
    capture: &Capture,
    name: &TableName,
    effect: &Effect,
    table: Option<&Table>,
    header: Header<'_>,
    output: &mut Output<'_>,
) {
    let is_own = |other: &TableName| {
        other.database == name.database && work_table_of(&other.table) == Some(&name.table)
    };
    let gone = &mut output.position.gone;
    let (is_replaced, mut rows) = match effect {
        // A tool for online schema changes is about to put its new table under this name.
        Effect::RenameTo(other) if is_own(other) => return gone.insert(name, ""),
        // The copy stays until the name is used again, because the target may no longer have the table either.
        Effect::Drop | Effect::RenameTo(_) => return output.remove(name),
        // The new table should have the same rows, but only its name says so.
        Effect::RenameFrom(other) if is_own(other) => {
            gone.take(name, "");
            (false, Rows::Changed)
        }
        Effect::RenameFrom(_) => (gone.take(name, ""), Rows::Received),
        Effect::Create { replaces } => {
            let is_replaced = gone.take(name, "") || *replaces;
            (
                is_replaced,
                if !is_replaced && gone.may_have(name) { Rows::Changed } else { Rows::Kept },
            )
        }
        Effect::Alter(alteration) => {
            if alteration.rows >= Rows::Removed {
                output.snapshots.note_loss(&name.into());
            }
            if capture.reports_schemas && !alteration.dropped.is_empty() {
                output.position.renames.note(name, alteration);
            }
            if !alteration.renamed.is_empty() {
                // The next rows need a new definition, even if the last one has all their names.
                output.tables.insert(name.clone(), None);
            }

            // A copy can still have the values of a column that was dropped.
            let dropped = alteration.dropped.iter().filter(|_| capture.has_copies);
            dropped.for_each(|column| gone.insert(name, column));
            let restored = alteration
                .added
                .iter()
                .filter(|column| !column.is_empty() && gone.take(name, column))
                .count();
            let is_unsure = gone.is_incomplete() && !alteration.added.is_empty();
            (
                false,
                alteration.rows.max(if restored > 0 || is_unsure {
                    Rows::Changed
                } else {
                    Rows::Kept
                }),
            )
        }
    };
    let change = table.and_then(|it| output.describe_table(name, it));
    match is_replaced {
        true if capture.reports_truncation => output.truncate(name, header),
        true => {
            output.snapshots.note_loss(&name.into());
            rows = rows.max(Rows::Removed);
        }
        false => {}
    }
    let is_needed = match rows {
        Rows::Kept => false,
        // If the definition has changed, the comparison of the two has decided.
        Rows::Converted => capture.has_copies && change != Some(SchemaChange::Alter),
        Rows::Removed if matches!(effect, Effect::Alter(alteration) if alteration.only_removes) => {
            capture.has_copies && !output.snapshots.try_sweep(&name.into())
        }
        Rows::Changed | Rows::Removed => capture.has_copies,
        Rows::Received => capture.has_copies || capture.takes_snapshot,
    };
    if is_needed {
        output.snapshots.add(&name.into(), capture.has_copies);
    }
}
