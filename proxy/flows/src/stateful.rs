//! The steps `window`, `join`, `dedupe` and `state`: reads their definitions and runs them on the crate `flow-state`.

mod aggregates;
mod change;
mod dedupe;
mod inputs;
mod join;
mod join_key;
mod settings;
mod shape;
mod state;
mod task;
mod window;

pub(crate) use window::is_early_result;

use crate::field::{Checked, Field};
use crate::operator::StatefulStep;
use crate::source::Source;

pub(crate) fn compile(
    kind: &str,
    field: &Field<'_>,
    added: &[&str],
    source: &Source,
) -> Checked<Box<dyn StatefulStep>> {
    Ok(match kind {
        "dedupe" => Box::new(dedupe::Dedupe::compile(field)?),
        "join" => Box::new(join::Join::compile(field, source)?),
        "state" => Box::new(state::State::compile(field)?),
        _ => Box::new(window::Window::compile(field, added)?),
    })
}
