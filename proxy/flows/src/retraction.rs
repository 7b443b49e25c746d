//! Deletes a key whose new value the flow has dropped.
//!
//! A value of a compacted source replaces the previous value of its key. If the flow has passed the previous value and
//! drops the new one, a compacted target or the table of a join would keep a value that the source no longer has. The
//! flow does not remember what it has passed, so it writes the deletion whenever a value of the key could have passed.

use events::event::Event;

use crate::output::{Output, Outputs};
use crate::path::View;
use crate::plan::Plan;
use crate::steps::Action;
use crate::target::When;

/// The deletion of a source event's key after the steps of the first stage, unless no value of that key can pass them.
pub(crate) fn deletion(plan: &Plan, value: &Event) -> Option<Event> {
    if value.is_deletion() || !plan.computed_keys().steps_keep(value) {
        return None;
    }

    let mut deletion = value.to_deletion()?;
    for step in &plan.steps()[plan.stateless_steps(0)?] {
        deletion = match &step.action {
            Action::Filter(gate) if !gate.admits_key(&View::new(&deletion)) => return None,
            Action::Edits(edits) => edits.apply(&deletion).ok()?,
            Action::Set(attributes) => attributes.apply(&deletion).ok()?,
            Action::Parse(parse) => parse.with_plain_key(&deletion).ok()?.unwrap_or(deletion),
            _ => deletion,
        };
    }
    Some(deletion)
}

/// The deletions for those `compacted` targets whose topics get none of the outputs of a source event.
pub(crate) fn for_targets(
    plan: &Plan,
    compacted: &[usize],
    value: &Event,
    outputs: &[Output],
) -> Outputs {
    let topic = |index: usize| plan.targets()[index].target.config.get("topic");
    let is_written = |wanted: usize| {
        outputs.iter().any(|output| match output {
            Output::Target { index, .. } | Output::Deletion { index, .. } => {
                topic(*index) == topic(wanted)
            }
            // A redrive can still deliver the value.
            Output::Dead(_) | Output::Shuffle { .. } => true,
        })
    };

    let mut stale = compacted.to_vec();
    stale.retain(|index| !is_written(*index) && plan.computed_keys().target_keeps(*index, value));
    if stale.is_empty() {
        return Outputs::new();
    }
    let Some(deletion) = deletion(plan, value) else { return Outputs::new() };

    let for_target = |index: usize| {
        let target = &plan.targets()[index];
        if matches!(&target.when, When::Matches(gate) if !gate.admits_key(&View::new(&deletion))) {
            return None;
        }
        let event = match &target.edits {
            Some(edits) => edits.apply(&deletion).ok()?,
            None => deletion.clone(),
        };
        Some(Output::Deletion { index, event })
    };
    stale.into_iter().filter_map(for_target).collect()
}
