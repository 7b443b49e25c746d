//! The steps `window`, `dedupe` and `state`: reads their definitions and runs them on the crate `flow-state`.

mod dedupe;
mod inputs;
mod settings;
mod state;
mod task;
mod window;

use crate::field::{Checked, Field};
use crate::operator::StatefulStep;

pub(crate) fn compile(kind: &str, field: &Field<'_>) -> Checked<Box<dyn StatefulStep>> {
    Ok(match kind {
        "dedupe" => Box::new(dedupe::Dedupe::compile(field)?),
        "state" => Box::new(state::State::compile(field)?),
        _ => Box::new(window::Window::compile(field)?),
    })
}
