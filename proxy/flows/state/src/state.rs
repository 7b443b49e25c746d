//! The step `state`: a value and named timers for each key, changed by the user's functions.

use std::collections::BTreeMap;
use std::fmt::Debug;

use events::event::Event;

use crate::codec::{self, Reader, Writer};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, Due, KEY_STATE_BYTES_MAX};
use crate::stamp::Stamp;
use crate::store::Store;
use crate::{payload, time, value};

/// Limit (Flow state): Timers of one key.
pub const TIMERS_MAX: usize = 100;
/// Limit (Flow state): Name of a timer.
const TIMER_NAME_BYTES_MAX: usize = 256;
/// The type of the event from which the results of a timer inherit their attributes.
/// The type of the dead letter of a failed timer.
pub const TIMER_TYPE: &str = "ferromq.timer";
/// The expiry of a key that has no value or no `ttl`.
const NEVER: i64 = i64::MAX;

#[derive(Debug, Clone, Copy)]
pub struct State {
    /// The time after the last event of a key at which its value is removed. Timers still fire.
    pub ttl_ms: Option<i64>,
    /// Whether events wait for the watermark and are processed in the order of their time.
    pub ordered: bool,
}

/// The user's functions. They have no effect other than their result, so a failed call needs no undo.
pub trait Handler: Debug {
    fn on_event(&mut self, event: &Event, call: Call<'_>) -> Result<Outcome, Error>;

    /// The results inherit their attributes from `base`.
    fn on_timer(&mut self, name: &str, base: &Event, call: Call<'_>) -> Result<Outcome, Error>;
}

/// The key for which a function is called.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// The key: the text of a string, or the JSON of another value.
    pub key: &'a str,
    /// The key's value as JSON.
    pub state: Option<&'a [u8]>,
    /// The time of the event or the timer.
    pub time_ms: i64,
}

#[derive(Debug, Clone, Default)]
pub struct Outcome {
    pub events: Vec<Event>,
    /// The key's value after the call.
    pub state: Option<Vec<u8>>,
    pub timers: Vec<TimerChange>,
}

#[derive(Debug, Clone)]
pub enum TimerChange {
    Set { name: String, at_ms: i64 },
    Clear { name: String },
    ClearAll,
}

/// The deadlines of a key. Its value is a separate entry, which is not written again when only a deadline moves.
#[derive(Debug, Clone)]
struct Head {
    expiry_ms: i64,
    timers: BTreeMap<String, i64>,
}

impl State {
    /// Whether the event is late at this watermark. Without order, no event is.
    pub fn is_late(&self, time_ms: i64, watermark_ms: i64) -> bool {
        self.ordered && time_ms < watermark_ms
    }

    pub(crate) fn apply(
        &self,
        handler: &mut dyn Handler,
        context: &mut Context<'_>,
        stamp: &Stamp,
        payload: &[u8],
    ) -> Result<(), Error> {
        let event = payload::decode_event(payload)?;
        let old = Head::load(context.store, context.key)?;
        let key = value::unquoted(context.key);
        let state = context.store.get(&value_entry(context.key));
        let outcome =
            handler.on_event(&event, Call { key: &key, state, time_ms: stamp.time_ms })?;
        let mut new = old.clone();
        if let Some(ttl_ms) = self.ttl_ms {
            let expiry_ms = context.due_ms - 1 + ttl_ms;
            new.expiry_ms =
                if old.expiry_ms == NEVER { expiry_ms } else { expiry_ms.max(old.expiry_ms) };
        }
        let events = save(context, &old, new, outcome, context.due_ms)?;
        emit(context, events, &event.id, stamp);
        Ok(())
    }

    /// Fires a timer. A timer that fails is removed, and the key is otherwise unchanged.
    pub(crate) fn fire(
        &self,
        handler: &mut dyn Handler,
        context: &mut Context<'_>,
        name: &[u8],
    ) -> Result<(), Error> {
        let name = codec::text(name)?;
        let time_ms = context.due_ms;
        let mut old = Head::load(context.store, context.key)?;
        old.timers.remove(name);
        old.store(context);
        let mut data = format!(r#"{{"key":{},"timer":"#, context.key);
        json::write_text(name, &mut data);
        let base = context.new_event(TIMER_TYPE, &format!("{time_ms} {name}"), time_ms, data + "}");
        let stamp = Stamp::of_result(time_ms, context.key.as_bytes());
        let key = value::unquoted(context.key);
        let state = context.store.get(&value_entry(context.key));
        let outcome = handler.on_timer(name, &base, Call { key: &key, state, time_ms });
        let mut new = old.clone();
        if let (Some(ttl_ms), NEVER) = (self.ttl_ms, old.expiry_ms) {
            new.expiry_ms = time_ms + ttl_ms;
        }
        match outcome.and_then(|outcome| save(context, &old, new, outcome, time_ms + 1)) {
            Ok(events) => emit(context, events, &base.id, &stamp),
            Err(error) => context.fail(base, stamp, error),
        }
        Ok(())
    }

    pub(crate) fn expire(&self, context: &mut Context<'_>) -> Result<(), Error> {
        let head = Head::load(context.store, context.key)?;
        // The `ttl` may have been taken out of the flow since the expiry was set.
        if self.ttl_ms.is_some() {
            context.store.remove(&value_entry(context.key));
        }
        Head { expiry_ms: NEVER, ..head }.store(context);
        Ok(())
    }

    pub(crate) fn describe(store: &Store, key: &str) -> Result<String, Error> {
        let head = Head::load(store, key)?;
        let state = codec::text(store.get(&value_entry(key)).unwrap_or(b"null"))?;
        let mut text = format!(r#""state":{state},"timers":{{"#);
        for (index, (name, due_ms)) in head.timers.iter().enumerate() {
            text.push_str(if index == 0 { "" } else { "," });
            json::write_text(name, &mut text);
            text += &format!(r#":"{}""#, time::format(*due_ms));
        }
        text.push('}');
        if head.expiry_ms != NEVER {
            text += &format!(r#","expires":"{}""#, time::format(head.expiry_ms));
        }
        Ok(text)
    }
}

/// Checks an outcome, then stores it and returns its events. No timer is set before `earliest_ms`.
fn save(
    context: &mut Context<'_>,
    old: &Head,
    mut new: Head,
    outcome: Outcome,
    earliest_ms: i64,
) -> Result<Vec<Event>, Error> {
    let bytes = outcome.state.as_ref().map_or(0, Vec::len);
    if bytes > KEY_STATE_BYTES_MAX {
        return Err(Error::TooLarge { bytes, limit: KEY_STATE_BYTES_MAX });
    }
    new.change_timers(outcome.timers, earliest_ms)?;
    context.work += bytes;
    match &outcome.state {
        Some(state) => context.store.put(&value_entry(context.key), state),
        None => {
            context.store.remove(&value_entry(context.key));
            new.expiry_ms = NEVER;
        }
    }
    for deadline in old.deadlines().filter(|deadline| !new.contains(*deadline)) {
        context.clear_timer(deadline.0, deadline.1, deadline.2.as_bytes());
    }
    for deadline in new.deadlines().filter(|deadline| !old.contains(*deadline)) {
        context.set_timer(deadline.0, deadline.1, deadline.2.as_bytes());
    }
    new.store(context);
    Ok(outcome.events)
}

/// Emits the results of one call. If there are several, those that inherited `id` get their index appended.
fn emit(context: &mut Context<'_>, events: Vec<Event>, id: &str, stamp: &Stamp) {
    let is_several = events.len() > 1;
    for (index, mut event) in events.into_iter().enumerate() {
        if is_several && event.id == id {
            event.id = format!("{id}-{index}");
        }
        context.emit(event, *stamp);
    }
}

fn value_entry(key: &str) -> Vec<u8> {
    layout::item(key, 0, &[], &[])
}

impl Head {
    fn load(store: &Store, key: &str) -> Result<Self, Error> {
        let mut head = Self { expiry_ms: NEVER, timers: BTreeMap::new() };
        if let Some(mut reader) = store.get(&layout::head(key, 0)).map(Reader) {
            head.expiry_ms = reader.signed()?;
            while !reader.0.is_empty() {
                head.timers.insert(reader.text()?.to_owned(), reader.signed()?);
            }
        }
        Ok(head)
    }

    /// Writes the head, or removes it if the key has neither a value nor a timer.
    fn store(&self, context: &mut Context<'_>) {
        let entry = layout::head(context.key, 0);
        if self.timers.is_empty() && context.store.get(&value_entry(context.key)).is_none() {
            context.store.remove(&entry);
            return;
        }
        let mut record = Vec::new();
        record.signed(self.expiry_ms);
        for (name, due_ms) in &self.timers {
            record.bytes(name.as_bytes());
            record.signed(*due_ms);
        }
        context.store.put(&entry, &record);
    }

    fn change_timers(&mut self, changes: Vec<TimerChange>, earliest_ms: i64) -> Result<(), Error> {
        for change in changes {
            match change {
                TimerChange::Set { name, .. } if name.len() > TIMER_NAME_BYTES_MAX => {
                    return Err(Error::Invalid(format!(
                        "the name of a timer has {} bytes, and the limit is {TIMER_NAME_BYTES_MAX}",
                        name.len()
                    )));
                }
                TimerChange::Set { name, at_ms } => {
                    time::check(at_ms)?;
                    self.timers.insert(name, at_ms.max(earliest_ms));
                }
                TimerChange::Clear { name } => _ = self.timers.remove(&name),
                TimerChange::ClearAll => self.timers.clear(),
            }
        }
        if self.timers.len() > TIMERS_MAX {
            return Err(Error::Invalid(format!(
                "the key would have {} timers, and the limit is {TIMERS_MAX}; reuse the names of timers",
                self.timers.len()
            )));
        }
        Ok(())
    }

    /// The agenda entries of the key.
    fn deadlines(&self) -> impl Iterator<Item = (i64, Due, &str)> {
        let timers = self.timers.iter().map(|(name, due_ms)| (*due_ms, Due::Timer, name.as_str()));
        timers.chain((self.expiry_ms != NEVER).then_some((self.expiry_ms, Due::Expiry, "")))
    }

    fn contains(&self, (due_ms, kind, name): (i64, Due, &str)) -> bool {
        match kind {
            Due::Expiry => self.expiry_ms == due_ms,
            _ => self.timers.get(name) == Some(&due_ms),
        }
    }
}
