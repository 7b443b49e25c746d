//! The kinds of steps: how each is compiled, and how a stateless one is applied to an event.

mod attributes;
mod cache;
mod call;
mod conversion;
mod edits;
mod encode;
pub(crate) mod enrichment;
mod lookup;
mod parse;
mod split;

use events::event::Event;
use flow_js::{Function, Kind, Limits, Script};
use json::node::Value;

pub(crate) use edits::Edits;

use crate::budget::Budget;
use crate::condition::Gate;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field, listed};
use crate::operator::StatefulStep;
use crate::path::View;
use crate::services::{Encoding, Services};
use crate::source::Source;
use crate::{data, stateful};
use attributes::Attributes;
use cache::Cache;
use call::Call;
use lookup::Lookup;
use parse::Parse;
use split::Split;

const KINDS: [&str; 14] = [
    "filter", "edits", "map", "set", "parse", "split", "lookup", "call", "js", "dedupe", "window",
    "join", "state", "encode",
];

#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) kind: &'static str,
    pub(crate) action: Action,
}

#[derive(Debug)]
pub(crate) enum Action {
    Filter(Gate),
    Edits(Edits),
    Map(Expression),
    Set(Attributes),
    Parse(Parse),
    Encode(Encoding),
    Split(Split),
    Lookup(Lookup),
    Call(Box<Call>),
    Js(Script),
    Stateful(Box<dyn StatefulStep>),
}

/// The values that a step keeps between events in one task. They can be discarded at any time.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    function: Option<Function>,
    cache: Cache,
}

/// The effect of a stateless step on an event.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each event")]
pub(crate) enum Outcome {
    Keep,
    Drop,
    Replace(Event),
    Split(Vec<Event>),
    /// Like `Split`. The last event is a deletion that the step has not passed, which is only for compacted topics.
    Unmatched(Vec<Event>),
}

impl Step {
    /// `added` names the aggregates that were added to the step while it had state, in that order.
    pub(crate) fn compile(field: &Field<'_>, added: &[&str], source: &Source) -> Checked<Self> {
        let entries = field.entries()?;
        let [(key, value)] = &entries[..] else {
            let keys = Vec::from_iter(entries.iter().map(|(key, _)| *key));
            return Err(field.error(format!(
                "a step must have exactly one key, which is its kind; indent its settings below that key, and begin \
                 each step with `- `; this step has the keys [{}]",
                listed(&keys)
            )));
        };
        let Some(kind) = KINDS.into_iter().find(|kind| kind == key) else {
            let meant = protocol::spelling::suggestion(KINDS.into_iter(), key);
            return Err(
                value.error(format!("unknown step; the steps are {}{meant}", listed(&KINDS)))
            );
        };
        if value.node.value == Value::Null {
            return Err(value.error("the step has no settings"));
        }
        let action = match kind {
            "filter" => Action::Filter(Gate::compile(value)?),
            "edits" => Action::Edits(Edits::compile(value)?),
            "map" => Action::Map(Expression::compile(value)?),
            "set" => Action::Set(Attributes::compile(value)?),
            "parse" => Action::Parse(Parse::compile(value)?),
            "encode" => Action::Encode(encode::compile(value)?),
            "split" => Action::Split(Split::compile(value)?),
            "lookup" => Action::Lookup(Lookup::compile(value)?),
            "call" => Action::Call(Box::new(Call::compile(value)?)),
            "js" => Action::Js(
                Script::compile(value.text()?, Kind::Map, Limits::default())
                    .map_err(|error| value.error_in_text(error.line, error.message))?,
            ),
            _ => Action::Stateful(stateful::compile(kind, value, added, source)?),
        };
        Ok(Self { kind, action })
    }

    pub(crate) fn stateful(&self) -> Option<&dyn StatefulStep> {
        match &self.action {
            Action::Stateful(step) => Some(&**step),
            _ => None,
        }
    }

    pub(crate) async fn apply(
        &self,
        view: &View<'_>,
        scratch: &mut Scratch,
        budget: &mut Budget,
        services: &impl Services,
    ) -> Result<Outcome, Failure> {
        let event = view.event;
        Ok(match &self.action {
            Action::Filter(condition) if condition.matches(view)? => Outcome::Keep,
            Action::Filter(condition) if condition.may_have_matched(view)? => {
                Outcome::Unmatched(vec![event.clone()])
            }
            Action::Filter(_) => Outcome::Drop,
            Action::Edits(edits) => Outcome::Replace(edits.apply(event)?),
            Action::Set(attributes) => Outcome::Replace(attributes.apply(event)?),
            Action::Js(script) if data::is_deletion(event) => {
                let function = scratch.function.get_or_insert_with(|| Function::new(script));
                // A function that expects data fails, or returns an empty object.
                let is_empty = |it: &Event| it.data.as_deref() == Some(b"{}");
                match call_function(function, event, budget) {
                    Ok(results) if results.iter().any(data::is_deletion) => Outcome::Split(results),
                    Ok(mut results) if !results.iter().any(is_empty) => {
                        results.push(event.clone());
                        Outcome::Unmatched(results)
                    }
                    _ => Outcome::Keep,
                }
            }
            Action::Parse(parse) if data::is_deletion(event) => {
                parse.with_plain_key(event)?.map_or(Outcome::Keep, Outcome::Replace)
            }
            // The other steps work on the data, and would give a deletion a value or lose it.
            _ if data::is_deletion(event) => Outcome::Keep,
            Action::Map(expression) => {
                Outcome::Replace(data::replaced(event, expression.require(view)?))
            }
            Action::Parse(parse) => Outcome::Split(parse.apply(event, budget)?),
            Action::Encode(encoding) => {
                Outcome::Replace(Box::pin(encode::apply(encoding, event, services)).await?)
            }
            Action::Split(split) => Outcome::Split(split.apply(event, budget)?),
            Action::Lookup(lookup) => {
                // The futures are boxed, so that their size does not slow down flows without these steps.
                let value = Box::pin(lookup.fetch(event, services)).await?;
                lookup.enrichment.apply(event, value)?.map_or(Outcome::Drop, Outcome::Replace)
            }
            Action::Call(call) => {
                let value = Box::pin(call.fetch(event, &mut scratch.cache, services)).await?;
                call.enrichment.apply(event, value)?.map_or(Outcome::Drop, Outcome::Replace)
            }
            Action::Js(script) => {
                let function = scratch.function.get_or_insert_with(|| Function::new(script));
                Outcome::Split(call_function(function, event, budget)?)
            }
            Action::Stateful(_) => unreachable!("a stage ends before the next stateful step"),
        })
    }
}

fn call_function(
    function: &mut Function,
    event: &Event,
    budget: &mut Budget,
) -> Result<Vec<Event>, Failure> {
    let mut results = function
        .call(event)
        .map_err(|error| Failure { reason: error.message, line: error.line })?;
    if results.len() > 1 {
        for (index, result) in results.iter_mut().enumerate() {
            if result.id == event.id {
                result.id = data::derived_id(&event.id, index);
            }
            budget.create(result)?;
        }
    }
    Ok(results)
}
