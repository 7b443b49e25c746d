//! The environment in which a step processes one event or timer, and its outputs.

use events::event::Event;
use protocol::formatting::formatted;

use crate::error::Error;
use crate::layout::{self, Due};
use crate::stamp::{Stamp, hash};
use crate::store::Store;
use crate::{time, value};

/// The step that a task runs. It determines the source and the ids of new events.
#[derive(Debug, Clone)]
pub struct Origin {
    pub flow: String,
    pub step: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// An event for the following steps.
    Event { event: Event, stamp: Stamp },
    /// A left event of a join with the data of its partner, if it has one.
    Joined { event: Event, partner: Option<Vec<u8>>, stamp: Stamp },
    /// A shuffle record that was not applied. The state of its key is unchanged, except after [`Error::PartlyLate`].
    Rejected { key: String, payload: Vec<u8>, error: Error },
    /// A window without a result, or a timer that failed. The event describes it.
    Failed { event: Event, stamp: Stamp, error: Error },
}

#[derive(Debug)]
pub(crate) struct Context<'a> {
    pub(crate) store: &'a mut Store,
    pub(crate) outputs: &'a mut Vec<Output>,
    pub(crate) origin: &'a Origin,
    /// The key as JSON.
    pub(crate) key: &'a str,
    /// The due time of the event or timer. A new timer must not be earlier.
    pub(crate) due_ms: i64,
    /// The bytes that were read or produced, which limit the work of one call.
    pub(crate) work: usize,
}

impl Context<'_> {
    pub(crate) fn set_timer(&mut self, due_ms: i64, kind: Due, name: &[u8]) {
        self.store.put(&layout::timer(due_ms, kind, self.key, name), &[]);
    }

    pub(crate) fn clear_timer(&mut self, due_ms: i64, kind: Due, name: &[u8]) {
        self.store.remove(&layout::timer(due_ms, kind, self.key, name));
    }

    pub(crate) fn emit(&mut self, event: Event, stamp: Stamp) {
        self.work += event.data.as_ref().map_or(0, |data| data.len());
        self.outputs.push(Output::Event { event, stamp });
    }

    pub(crate) fn join(&mut self, event: Event, partner: Option<Vec<u8>>, stamp: Stamp) {
        self.work += event.data.as_ref().map_or(0, |data| data.len());
        self.work += partner.as_ref().map_or(0, Vec::len);
        self.outputs.push(Output::Joined { event, partner, stamp });
    }

    pub(crate) fn fail(&mut self, event: Event, stamp: Stamp, error: Error) {
        self.work += event.data.as_ref().map_or(0, |data| data.len());
        self.outputs.push(Output::Failed { event, stamp, error });
    }

    /// Creates an event whose id is a hash of the step, the key and `identity`.
    pub(crate) fn new_event(
        &self,
        kind: &str,
        identity: &str,
        time_ms: i64,
        data: String,
    ) -> Event {
        let Origin { flow, step } = self.origin;
        let step = step.to_string();
        let id = hash(&[flow.as_str(), &step, self.key, identity].map(str::as_bytes));
        let id = formatted(32, format_args!("{id:032x}"));
        let mut event = Event::new(id, ["/flows/", flow.as_str()].concat(), kind);
        let subject = value::unquoted(self.key);
        let is_valid = !subject.is_empty() && !subject.contains(char::is_control);
        event.subject = (is_valid && self.key != "null").then(|| subject.into_owned());
        event.time = Some(time::format(time_ms));
        event.datacontenttype = Some("application/json".to_owned());
        event.data = Some(data.into());
        event
    }
}
