//! Finds the template and the values from which a sentence was formatted.
//!
//! A value can be a notice itself, and sentences are joined with punctuation, so several readings can fit.
//! The one whose templates cover the most text wins.

use std::collections::HashMap;
use std::rc::Rc;

use crate::table;
use crate::template::Template;

/// Notices inside notices, including the items of a list.
const DEPTH_MAX: usize = 32;
/// The work for a value grows with its length, so each such part of it is a step.
const STEP_BYTES: usize = 64;

#[derive(Debug)]
pub(crate) struct Reading<'t> {
    pub(crate) template: &'static Template,
    pub(crate) values: Vec<Value<'t>>,
    /// The bytes that the templates cover.
    score: usize,
}

#[derive(Debug)]
pub(crate) struct Value<'t> {
    pub(crate) text: &'t str,
    pub(crate) reading: Option<Rc<Reading<'t>>>,
}

struct Reader<'t> {
    templates: Rc<[&'static Template]>,
    known: HashMap<&'t str, Option<Rc<Reading<'t>>>>,
    steps_left: usize,
    depth: usize,
}

/// Each value that is tried uses some of `steps_left`. Without any, the best reading so far is returned.
pub(crate) fn read<'t>(sentence: &'t str, steps_left: &mut usize) -> Option<Rc<Reading<'t>>> {
    let templates = table::candidates(sentence).into();
    let mut reader = Reader { templates, known: HashMap::new(), steps_left: *steps_left, depth: 0 };
    let reading = reader.read(sentence);
    *steps_left = reader.steps_left;
    reading
}

impl Reading<'_> {
    pub(crate) fn in_chinese(&self) -> String {
        let values = self.values.iter().map(|value| match &value.reading {
            Some(reading) => reading.in_chinese(),
            None => value.text.to_owned(),
        });
        self.template.in_chinese(&Vec::from_iter(values))
    }
}

impl<'t> Reader<'t> {
    fn read(&mut self, text: &'t str) -> Option<Rc<Reading<'t>>> {
        if let Some(known) = self.known.get(text) {
            return known.clone();
        }
        let templates = self.templates.clone();
        let has_words = templates.iter().any(|it| it.weight > 0 && it.may_be_in(text));
        if !has_words || self.depth == DEPTH_MAX {
            return None;
        }

        self.depth += 1;
        let mut best = None;
        for template in templates.iter().copied() {
            let reading = template.after_start(text).and_then(|rest| self.fill(template, 0, rest));
            best = better(best, reading.filter(|reading| reading.score > 0));
        }
        self.depth -= 1;

        let best = best.map(Rc::new);
        self.known.insert(text, best.clone());
        best
    }

    /// Reads `text` as the values of `template` from the one at `index` on.
    fn fill(
        &mut self,
        template: &'static Template,
        index: usize,
        text: &'t str,
    ) -> Option<Reading<'t>> {
        let Some(hole) = template.holes.get(index) else {
            let complete = Reading { template, values: Vec::new(), score: template.weight };
            return text.is_empty().then_some(complete);
        };

        let mut best = None;
        for value in hole.values(text, index + 1 == template.holes.len()) {
            let steps = 1 + value.len() / STEP_BYTES;
            let Some(steps_left) = self.steps_left.checked_sub(steps) else { break };
            self.steps_left = steps_left;
            let rest = &text[value.len() + hole.after.len()..];
            let Some(mut whole) = self.fill(template, index + 1, rest) else { continue };

            let reading = if hole.is_translated(value) { self.read(value) } else { None };
            if reading.is_some() || hole.takes_unknown(value) {
                whole.score += reading.as_ref().map_or(0, |inner| inner.score);
                whole.values.insert(0, Value { text: value, reading });
                best = better(best, Some(whole));
            }
        }
        best
    }
}

/// Of two equal readings, the first stays.
fn better<'t>(first: Option<Reading<'t>>, second: Option<Reading<'t>>) -> Option<Reading<'t>> {
    let score =
        |reading: &Option<Reading<'_>>| reading.as_ref().map(|it| (it.score, it.template.rank()));
    if score(&second) > score(&first) { second } else { first }
}
