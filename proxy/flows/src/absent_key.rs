//! Finds a field in the key of a `lookup` that no sampled message of the source has.

use events::event::Event;

use crate::path::{Path, View};
use crate::plan::Plan;
use crate::steps::Action;

#[derive(Debug)]
pub struct AbsentKey<'p> {
    /// The number of the step.
    step: usize,
    /// The fields of its key that no message has had so far.
    fields: Vec<&'p Path>,
    has_sample: bool,
}

impl<'p> AbsentKey<'p> {
    /// Only a `lookup` that gets the data of the source unchanged can be checked.
    pub fn new(plan: &'p Plan) -> Self {
        let steps = plan.steps();
        let index = steps
            .iter()
            .take_while(|step| matches!(step.kind, "filter" | "set" | "dedupe"))
            .count();
        let fields = match steps.get(index).map(|step| &step.action) {
            Some(Action::Lookup(lookup)) => lookup.fields(),
            _ => Vec::new(),
        };
        Self { step: index + 1, fields, has_sample: false }
    }

    pub fn needs_sample(&self) -> bool {
        !self.fields.is_empty()
    }

    pub fn add(&mut self, event: &Event) {
        let view = View::new(event);
        self.fields.retain(|path| matches!(path.find(&view), Ok(None)));
        self.has_sample |= event.data.is_some();
    }

    pub fn warning(&self) -> Option<String> {
        let path = self.fields.first().filter(|_| self.has_sample)?.text();
        let step = self.step;
        Some(format!(
            "step {step} looks up `{path}`, which the newest messages of the source do not have, so it adds \
             nothing to them; check the name of the field"
        ))
    }
}
