//! Converts between a rule's target as users write it and as it is stored.
//!
//! In a stored target, a string is always a constant, as in earlier releases. Paths and expressions are therefore
//! recognized only when a user saves a target, and never in a setting, which cannot depend on the event.

use events::rule::{Parameter, Target};

use crate::connector::Connector;

/// Marks the paths and expressions of a target as computed. A value that `stored` already has keeps its meaning, so a
/// file of an earlier release can be applied again.
pub fn interpret(table: &[Connector], target: &mut Target, stored: Option<&Target>) {
    for (key, given) in &mut target.config {
        if !may_be_computed(table, &target.kind, key) {
            continue;
        }
        let known = stored.and_then(|stored| stored.config.get(key));
        let known = known.filter(|known| is_same(known, given));
        *given = known.map_or_else(|| given.interpreted(), Parameter::clone);
    }

    let stored_edits = stored.map_or(&[][..], |stored| &stored.edits);
    for given in &mut target.edits {
        let known =
            stored_edits.iter().find(|known| **known == *given || known.as_written() == *given);
        *given = known.map_or_else(|| given.interpreted(), Clone::clone);
    }
}

/// The reverse of [`interpret`], for the answers of the HTTP API.
pub fn as_written(table: &[Connector], target: &mut Target) {
    for (key, value) in &mut target.config {
        if may_be_computed(table, &target.kind, key) {
            *value = value.as_written();
        }
    }
    for edit in &mut target.edits {
        *edit = edit.as_written();
    }
}

/// Whether a parameter of a type of target may depend on the event.
pub fn may_be_computed(table: &[Connector], kind: &str, key: &str) -> bool {
    let parameter =
        Connector::find(table, kind).ok().and_then(|connector| connector.parameter(key));
    parameter.is_some_and(|parameter| !parameter.is_constant)
}

fn is_same(stored: &Parameter, given: &Parameter) -> bool {
    // A structure with a long number is stored as a string.
    let is_same_structure = matches!(given, Parameter::Made(made)
        if made.written.is_some() && made.written.as_deref() == stored.constant().as_deref());
    stored == given || stored.as_written() == *given || is_same_structure
}
