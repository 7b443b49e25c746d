//! The definition of the step `state`, and the calls of its JavaScript functions.

use events::event::Event;
use flow_js::{Function, Kind, Limits, Script};
use flow_state::{Call, Handler, Origin, Outcome, Stamp, TimerChange, payload};

use super::settings::{self, Key};
use super::task::Task;
use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::operator::{Facts, Operator, Selection, StatefulStep};
use crate::output::{Output, Outputs};
use crate::path::View;

#[derive(Debug)]
pub(super) struct State {
    key: Key,
    rule: flow_state::State,
    script: Script,
    lacks_order: bool,
}

impl State {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.only(&["key", "order", "ttl", "js"])?;
        let key = Key::compile(&field.required("key")?)?;
        let ttl_ms = field.optional("ttl", settings::period_ms)?;
        let rule = flow_state::State { ttl_ms, ordered: settings::is_ordered(field)? };
        let js = field.required("js")?;
        let script = Script::compile(js.text()?, Kind::State, Limits::default())
            .map_err(|error| js.error_in_text(error.line, error.message))?;
        let lacks_order = field.get("order").is_none() && js.text()?.contains("onTimer");
        Ok(Self { key, rule, script, lacks_order })
    }
}

impl StatefulStep for State {
    fn fingerprint(&self) -> u64 {
        settings::fingerprint(&format!("state {}", self.key.fingerprint))
    }

    fn use_literal_keys(&mut self) {
        self.key.is_literal = true;
    }

    fn facts(&self) -> Facts {
        Facts { uses_functions: true, lacks_order: self.lacks_order, ..Facts::default() }
    }

    fn is_late(&self, stamp: &Stamp) -> bool {
        self.rule.is_late(stamp.time_ms, stamp.watermark_ms)
    }

    fn shuffle(
        &self,
        view: &View<'_>,
        _: Selection,
        stamp: &Stamp,
        outputs: &mut Outputs,
    ) -> Result<(), Failure> {
        let key = self.key.identity_of(view)?;
        outputs.push(Output::shuffle(key, stamp, payload::encode_event(view.event, stamp)));
        Ok(())
    }

    fn start(&self, flow: &str, step: usize) -> Result<Box<dyn Operator>, Failure> {
        let origin = Origin { flow: flow.to_owned(), step };
        let handler = Box::new(Functions(Function::new(&self.script)));
        Ok(Box::new(Task::new(flow_state::Task::state(origin, self.rule, handler), None)))
    }
}

#[derive(Debug)]
struct Functions(Function);

impl Handler for Functions {
    fn on_event(&mut self, event: &Event, call: Call<'_>) -> Result<Outcome, flow_state::Error> {
        outcome(self.0.on_event(event, key(call)))
    }

    fn on_timer(
        &mut self,
        name: &str,
        base: &Event,
        call: Call<'_>,
    ) -> Result<Outcome, flow_state::Error> {
        outcome(self.0.on_timer(name, base, key(call)))
    }
}

fn key(call: Call<'_>) -> flow_js::Key<'_> {
    flow_js::Key { name: call.key, state: call.state, time_ms: call.time_ms }
}

fn outcome(result: Result<flow_js::Outcome, flow_js::Error>) -> Result<Outcome, flow_state::Error> {
    let flow_js::Outcome { events, state, timers } = result
        .map_err(|error| flow_state::Error::Code { message: error.message, line: error.line })?;
    let timers = timers.into_iter().map(|change| match change {
        flow_js::TimerChange::Set { name, at_ms } => TimerChange::Set { name, at_ms },
        flow_js::TimerChange::Clear { name } => TimerChange::Clear { name },
        flow_js::TimerChange::ClearAll => TimerChange::ClearAll,
    });
    Ok(Outcome { events, state, timers: timers.collect() })
}
