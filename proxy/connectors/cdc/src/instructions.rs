//! Writes the statements that a user must confirm, and the reason for which a copy waits for them.

use crate::alterations::{Alteration, CopyShape, has};
use crate::renaming::Rename;
use crate::types::{Engine, SqlType};

#[derive(Debug)]
pub(crate) struct Instructions {
    pub(crate) reason: String,
    /// They can run in this order, and the copy then needs no others.
    pub(crate) statements: Vec<String>,
    /// Whether they remove values that the source still has.
    pub(crate) needs_snapshot: bool,
}

impl Instructions {
    /// `renames` are those that the source has reported. No others are advised.
    pub(crate) fn new(
        engine: Engine,
        copy: CopyShape<'_>,
        mut alterations: Vec<Alteration>,
        renames: &[Rename],
        statement: &dyn Fn(&Alteration) -> String,
    ) -> Self {
        let destructive = alterations.iter().filter(|it| it.is_destructive());
        let reasons: Vec<_> = destructive.map(Alteration::reason).collect();

        let type_of = |name: &str| copy.shape.column(name).map(|own| SqlType::of(engine, own));
        let can_follow = alterations.iter().any(|alteration| match alteration {
            Alteration::Retype(new) => type_of(&new.name)
                .and_then(|present| present.common(&new.sql_type))
                .is_some_and(|common| common.is_related(&new.sql_type)),
            other => matches!(other, Alteration::Drop(_)),
        });

        merge_renames(&mut alterations, renames);
        let loses_key = add_key_steps(&mut alterations, copy);
        let may_be_renamed = alterations.iter().any(|it| matches!(it, Alteration::Add(_)))
            && (loses_key || alterations.iter().any(|it| matches!(it, Alteration::Drop(_))));

        let mut needs_snapshot = loses_key;
        let mut statements = Vec::new();
        for alteration in alterations {
            match alteration {
                // A cast would fail.
                Alteration::Retype(new)
                    if !new.is_indexed
                        && !has(&copy.shape.key, &new.name)
                        && type_of(&new.name).is_some_and(|it| !it.can_become(&new.sql_type)) =>
                {
                    needs_snapshot = true;
                    statements.push(statement(&Alteration::Drop(new.name.clone())));
                    statements.push(statement(&Alteration::Add(new)));
                }
                other => statements.push(statement(&other)),
            }
        }

        let mut reason = format!(
            "the table {} {}. The target does not make this change by itself, and waits until you run: {};",
            copy.name,
            reasons.join(", and "),
            statements.join("; ")
        );
        if may_be_renamed {
            reason.push_str(" If the column was renamed, rename it in the copy instead.");
        }
        if needs_snapshot {
            reason.push_str(" A snapshot of the table must then write the removed values again.");
        }
        if can_follow {
            reason.push_str(
                " With `followColumns: true`, the target follows such changes and drops nothing.",
            );
        }
        Self { reason, statements, needs_snapshot }
    }
}

/// Replaces the drop and the addition of each renamed column.
fn merge_renames(alterations: &mut Vec<Alteration>, renames: &[Rename]) {
    for Rename { from, to } in renames {
        let dropped = alterations.iter().position(
            |alteration| matches!(alteration, Alteration::Drop(own) if own.eq_ignore_ascii_case(from)),
        );
        let added = alterations
            .iter()
            .position(|alteration| matches!(alteration, Alteration::Add(new) if new.name == *to));
        if let Some((dropped, added)) = dropped.zip(added)
            && let Alteration::Drop(own) = alterations[dropped].clone()
        {
            alterations[dropped] = Alteration::Rename(own, to.clone());
            alterations.remove(added);
        }
    }
}

/// Makes a change of the key possible, and returns whether that can delete rows.
///
/// The copy's rows can lack values for the new key, which MariaDB would replace by zeros. Those
/// rows are deleted, and a snapshot writes them again.
fn add_key_steps(alterations: &mut Vec<Alteration>, copy: CopyShape<'_>) -> bool {
    let Some(Alteration::Rekey(key)) =
        alterations.extract_if(.., |it| matches!(it, Alteration::Rekey(_))).next()
    else {
        return false;
    };

    let may_be_null = |name: &&String| {
        let former = alterations.iter().find_map(|alteration| match alteration {
            Alteration::Rename(from, to) if to == *name => Some(from.as_str()),
            _ => None,
        });
        copy.shape.column(former.unwrap_or(name.as_str())).is_none_or(|own| own.is_nullable)
    };
    let unfilled: Vec<String> = key.iter().filter(may_be_null).cloned().collect();
    let deletes_rows = !unfilled.is_empty();

    // Dropping a column of the old key would drop that key too early.
    let is_of_old_key =
        |it: &mut Alteration| matches!(it, Alteration::Drop(own) if has(&copy.shape.key, own));
    let drops: Vec<_> = alterations.extract_if(.., is_of_old_key).collect();

    alterations.extend(deletes_rows.then_some(Alteration::DeleteKeyless(unfilled)));
    alterations.push(Alteration::Rekey(key));
    alterations.extend(drops);
    deletes_rows
}
