//! The definition of the step `join`.

use std::borrow::Cow;

use events::event::Event;
use flow_state::{Origin, Side, Stamp, Within};
use json::node::Value;
use json::quoted;

use super::change::Change;
use super::join_key::JoinKey;
use super::settings;
use super::task::Task;
use crate::data;
use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::message_key::MessageKey;
use crate::operator::{Facts, Operator, Retention, Selection, StatefulStep};
use crate::output::{Output, Outputs};
use crate::path::{Found, View};
use crate::sides::Sides;
use crate::source::Source;
use crate::steps::enrichment::Enrichment;

const SIDE_FIELDS: [&str; 5] = ["topic", "when", "key", "keyFormat", "time"];
/// The state of a stored event besides its data: its attributes, and two entries.
const EVENT_OVERHEAD_BYTES: u64 = 450;

#[derive(Debug)]
pub(super) struct Join {
    rule: flow_state::Join,
    sides: Sides,
    left_key: JoinKey,
    right_key: JoinKey,
    /// Whether the right events are changes of a database table.
    has_changes: bool,
    enrichment: Enrichment,
}

impl Join {
    pub(super) fn compile(field: &Field<'_>, source: &Source) -> Checked<Self> {
        field.only(&[&["left", "right", "within"][..], &Enrichment::FIELDS].concat())?;
        let left = field.required("left")?;
        let right = field.required("right")?;
        left.only(&SIDE_FIELDS)?;
        right.only(&[&SIDE_FIELDS[..], &["changes"]].concat())?;

        let within = field.optional("within", within)?;
        let has_changes = right.optional("changes", |changes| match changes.boolean()? {
            true if within.is_some() => Err(changes.error("requires a table; remove `within`")),
            has_changes => Ok(has_changes),
        })?;

        let sides = Sides::compile(field, source)?;
        let [left_key, right_key] = JoinKey::compile(field, sides.both().map(|side| side.key))?;
        Ok(Self {
            rule: flow_state::Join { within },
            sides,
            left_key,
            right_key,
            has_changes: has_changes.unwrap_or(false),
            enrichment: Enrichment::compile(field)?,
        })
    }

    fn is_deletion(&self, event: &Event) -> bool {
        self.rule.within.is_none() && data::is_deletion(event)
    }

    /// `keyed` is the same event with its message key decoded.
    fn shuffle_right(
        &self,
        view: &View<'_>,
        keyed: &View<'_>,
        mut add: impl FnMut(Vec<u8>, Side, &Event),
    ) -> Result<(), Failure> {
        let event = view.event;
        let no_key = || Failure::new("`right.key` is absent or null");
        let key = |view: &View<'_>| self.right_key.of(view)?.ok_or_else(no_key);
        let message_key = data::message_key(keyed.event).map(|it| quoted(it).into_bytes());
        if self.has_changes {
            // Debezium sends a message without a body after each deletion.
            if self.is_deletion(event) {
                return Ok(());
            }
            let Change { old, new, is_incomplete, .. } = Change::read(view)?;
            if is_incomplete {
                return Err(Failure::new(
                    "the change lacks large values of its row, so the table keeps the old row; give the database \
                     table `REPLICA IDENTITY FULL`",
                ));
            }
            let key_of = |row| key(&View::with_json(keyed.event, row));
            let old_key = old.map(key_of).transpose()?;
            let new_key = new.map(key_of).transpose()?;
            if let Some(old_key) = old_key.filter(|it| Some(it) != new_key.as_ref()) {
                add(old_key, Side::Deletion, event);
            }
            if let Some((key, row)) = new_key.zip(new) {
                add(key, Side::Right, &data::replaced(event, Found::Json(row.into())));
            }
            return Ok(());
        }
        match (key(keyed), message_key) {
            (Ok(key), _) if self.is_deletion(event) => add(key, Side::Deletion, event),
            (Err(_), Some(key)) if self.is_deletion(event) => {
                add(key, Side::DeletionByMessageKey, event);
            }
            (Ok(key), Some(other)) if key != other => add(key, Side::RowWithOtherKey, event),
            (key, _) => add(key?, Side::Right, event),
        }
        Ok(())
    }
}

impl StatefulStep for Join {
    fn fingerprint(&self) -> u64 {
        let left = self.left_key.fingerprint();
        let right = self.right_key.fingerprint();
        let within = self.rule.within.map_or((-1, -1), |it| (it.before_ms, it.after_ms));
        let mut description = format!("join {left} {right} {} {}", within.0, within.1);

        // Without a format, two message keys are stored undecoded. In other joins, such keys are dead letters.
        let keys = self.sides.both().map(|side| side.key);
        if keys.iter().all(|key| key.attribute.is_some()) && !self.sides.compares_stored_keys() {
            description.extend(keys.map(|key| format!(" {}", key.format_name())));
        }
        settings::fingerprint(&description)
    }

    fn sides(&self) -> Option<&Sides> {
        Some(&self.sides)
    }

    fn use_literal_keys(&mut self) {
        self.left_key.use_literal_numbers();
        self.right_key.use_literal_numbers();
    }

    fn facts(&self) -> Facts {
        let period_ms = self.rule.within.map(|it| it.before_ms.max(it.after_ms));
        let bytes = EVENT_OVERHEAD_BYTES;
        Facts {
            has_changes: self.has_changes,
            has_table: period_ms.is_none(),
            reach_ms: period_ms.unwrap_or(0),
            retention: period_ms.map(|period_ms| Retention {
                period_ms,
                bytes,
                keeps_events: true,
            }),
            ..Facts::default()
        }
    }

    fn select(&self, view: &View<'_>, topic: Option<&str>) -> Result<Option<Selection>, Failure> {
        let sides = self.sides.select(view, topic)?;
        let is_time_optional = self.rule.within.is_none() && !sides.is_left;
        let selection = Selection { sides, is_time_optional, ..Selection::default() };
        Ok((sides.is_left || sides.is_right).then_some(selection))
    }

    fn is_late(&self, stamp: &Stamp) -> bool {
        self.rule.is_late(stamp.time_ms, stamp.watermark_ms)
    }

    fn shuffle(
        &self,
        view: &View<'_>,
        selection: Selection,
        stamp: &Stamp,
        outputs: &mut Outputs,
    ) -> Result<(), Failure> {
        let mut add = |key, side: Side, event: &Event| {
            outputs.push(Output::shuffle(
                key,
                stamp,
                side.encode(event, stamp, selection.has_store_time),
            ));
        };
        let event = view.event;
        let keys = &selection.keys;
        if selection.sides.is_right {
            event.readable_data().map_err(Failure::new)?;
            match keyed(event, &self.right_key, self.sides.right.key, keys.right.as_ref())? {
                Cow::Borrowed(_) => self.shuffle_right(view, view, &mut add)?,
                Cow::Owned(keyed) => self.shuffle_right(view, &View::new(&keyed), &mut add)?,
            }
        }
        if selection.sides.is_left {
            let key = match keyed(event, &self.left_key, self.sides.left.key, keys.left.as_ref())? {
                Cow::Borrowed(_) => self.left_key.of(view)?,
                Cow::Owned(keyed) => self.left_key.of(&View::new(&keyed))?,
            };
            if key.is_none() {
                self.enrichment.check_absence(&self.left_key.fields(), view)?;
            }
            add(key.unwrap_or_else(|| b"null".into()), Side::Left, event);
        }
        Ok(())
    }

    fn start(&self, flow: &str, step: usize) -> Result<Box<dyn Operator>, Failure> {
        let task = flow_state::Task::join(Origin { flow: flow.to_owned(), step }, self.rule);
        Ok(Box::new(Task::of_join(task, self.enrichment.clone(), self.rule.within.is_some())))
    }
}

/// Reads one duration for both directions, or `before` and `after`.
fn within(field: &Field<'_>) -> Checked<Within> {
    if !matches!(field.node.value, Value::Map(_)) {
        let period_ms = field.duration_ms()?;
        return Ok(Within { before_ms: period_ms, after_ms: period_ms });
    }
    field.only(&["before", "after"])?;
    let read = |key| field.optional(key, Field::duration_ms).map(Option::unwrap_or_default);
    Ok(Within { before_ms: read("before")?, after_ms: read("after")? })
}

/// The event from which a side computes its key. The results of the join keep the stored message key.
fn keyed<'e>(
    event: &'e Event,
    key: &JoinKey,
    message_key: MessageKey,
    decoded: Option<&registry::Key>,
) -> Result<Cow<'e, Event>, Failure> {
    let Some(decoded) = decoded else { return Ok(Cow::Borrowed(event)) };
    key.check(decoded)?;
    Ok(Cow::Owned(message_key.replaced(event, decoded)))
}
