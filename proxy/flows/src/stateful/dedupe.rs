//! The definition of the step `dedupe`.

use events::event::Event;
use events::event::message::PLAIN;
use flow_state::{ID_BYTES_MAX, Origin, Stamp, payload};
use protocol::naming::Name;

use super::settings::{self, Key};
use super::task::Task;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::operator::{Facts, Operator, Retention, Selection, StatefulStep};
use crate::output::{Output, Outputs};
use crate::path::{Path, View};

const DEFAULT_TTL_MS: i64 = 3_600_000;
/// CloudEvents defines that events with the same source and id are duplicates.
const DEFAULT_KEY: [&str; 2] = ["$.source", "$.id"];

#[derive(Debug)]
pub(super) struct Dedupe {
    key: Key,
    has_default_key: bool,
    rule: flow_state::Dedupe,
}

impl Dedupe {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.only(&["key", "ttl", "order"])?;
        let key = field.optional("key", Key::compile)?.unwrap_or_else(|| {
            let paths = DEFAULT_KEY.into_iter().flat_map(Path::parse).map(Expression::Path);
            Key { expression: Expression::List(paths.collect()), fingerprint: 0, is_literal: false }
        });
        let ttl_ms = field.optional("ttl", settings::period_ms)?.unwrap_or(DEFAULT_TTL_MS);
        Ok(Self {
            key,
            has_default_key: field.get("key").is_none(),
            rule: flow_state::Dedupe { ttl_ms, ordered: settings::is_ordered(field)? },
        })
    }
}

impl StatefulStep for Dedupe {
    fn fingerprint(&self) -> u64 {
        settings::fingerprint(&format!("dedupe {}", self.key.fingerprint))
    }

    fn use_literal_keys(&mut self) {
        self.key.is_literal = true;
    }

    fn facts(&self) -> Facts {
        let period_ms = self.rule.ttl_ms;
        let bytes = ID_BYTES_MAX;
        let retention = Some(Retention { period_ms, bytes, keeps_events: false });
        Facts { retention, ..Facts::default() }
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
        let key = match self.has_default_key.then(|| with_stored_source(view.event)).flatten() {
            Some(event) => self.key.identity_of(&View::new(&event))?,
            None => self.key.identity_of(view)?,
        };
        outputs.push(Output::shuffle(key, stamp, payload::encode_event(view.event, stamp)));
        Ok(())
    }

    fn start(&self, flow: &str, step: usize) -> Result<Box<dyn Operator>, Failure> {
        let origin = Origin { flow: flow.to_owned(), step };
        Ok(Box::new(Task::new(flow_state::Task::dedupe(origin, self.rule), None)))
    }
}

/// The source and the id of a message whose topic has a Kafka name. Both spellings of a topic must give the same key.
fn with_stored_source(event: &Event) -> Option<Event> {
    let written = event.source.strip_prefix("/topics/").filter(|_| event.kind == PLAIN)?;
    let name = Name::topic(written).ok().filter(Name::is_translated)?;
    Some(Event::new(&event.id, format!("/topics/{}", name.stored()), PLAIN))
}
