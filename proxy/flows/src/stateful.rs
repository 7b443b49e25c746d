//! The steps `window`, `join`, `dedupe` and `state`: reads their definitions and runs them on the crate `flow-state`.

mod aggregates;
mod change;
mod dedupe;
mod inputs;
mod join;
mod settings;
mod shape;
mod state;
mod task;
mod window;

pub(crate) use window::is_early_result;

use crate::field::{Checked, Field};
use crate::operator::StatefulStep;

pub(crate) fn compile(
    kind: &str,
    field: &Field<'_>,
    added: &[&str],
) -> Checked<Box<dyn StatefulStep>> {
    Ok(match kind {
        "dedupe" => Box::new(dedupe::Dedupe::compile(field)?),
        "join" => Box::new(join::Join::compile(field)?),
        "state" => Box::new(state::State::compile(field)?),
        _ => Box::new(window::Window::compile(field, added)?),
    })
}
