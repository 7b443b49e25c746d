//! The definition of the step `join`.

use events::event::Event;
use flow_state::{Origin, Side, Stamp, Within};
use json::node::Value;
use json::number::LongDecimal;
use json::quoted;

use super::change::Change;
use super::settings::{self, Key};
use super::task::Task;
use crate::condition::Condition;
use crate::data;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::operator::{Facts, Operator, Retention, Selection, StatefulStep};
use crate::output::{Output, Outputs};
use crate::path::{Found, View};
use crate::steps::enrichment::Enrichment;

/// The state of a stored event besides its data: its attributes, and two entries.
const EVENT_OVERHEAD_BYTES: u64 = 450;

#[derive(Debug)]
pub(super) struct Join {
    rule: flow_state::Join,
    is_left: Condition,
    /// Without it, all other events are on the right side.
    is_right: Option<Condition>,
    left_key: Key,
    right_key: Key,
    /// Whether the right events are changes of a database table.
    has_changes: bool,
    enrichment: Enrichment,
}

impl Join {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.only(&[&["left", "right", "within"][..], &Enrichment::FIELDS].concat())?;
        let (left, right) = (field.required("left")?, field.required("right")?);
        left.only(&["when", "key"])?;
        right.only(&["when", "key", "changes"])?;
        let within = field.optional("within", within)?;
        let has_changes = right.optional("changes", |changes| match changes.boolean()? {
            true if within.is_some() => Err(changes.error("requires a table; remove `within`")),
            has_changes => Ok(has_changes),
        })?;
        let right_field = right.required("key")?;
        let (left_key, right_key) =
            (Key::compile(&left.required("key")?)?, Key::compile(&right_field)?);
        if part_names(&left_key) != part_names(&right_key) {
            return Err(
                right_field.error("must have the same parts as `left.key`, or no key could match")
            );
        }
        Ok(Self {
            rule: flow_state::Join { within },
            is_left: Condition::compile(&left.required("when")?)?,
            is_right: right.optional("when", Condition::compile)?,
            left_key,
            right_key,
            has_changes: has_changes.unwrap_or(false),
            enrichment: Enrichment::compile(field)?,
        })
    }

    fn is_deletion(&self, event: &Event) -> bool {
        self.rule.within.is_none() && data::is_deletion(event)
    }

    fn shuffle_right(
        &self,
        view: &View<'_>,
        mut add: impl FnMut(Vec<u8>, Side, &Event),
    ) -> Result<(), Failure> {
        let (event, no_key) = (view.event, || Failure::new("`right.key` is absent or null"));
        let key = |view: &View<'_>| key_of(&self.right_key, view)?.ok_or_else(no_key);
        let message_key = data::message_key(event).map(|it| quoted(it).into_bytes());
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
            let key_of = |row| key(&View::with_json(event, row));
            let (old_key, new_key) = (old.map(key_of).transpose()?, new.map(key_of).transpose()?);
            if let Some(old_key) = old_key.filter(|it| Some(it) != new_key.as_ref()) {
                add(old_key, Side::Deletion, event);
            }
            if let Some((key, row)) = new_key.zip(new) {
                add(key, Side::Right, &data::replaced(event, Found::Json(row.into())));
            }
            return Ok(());
        }
        match (key(view), message_key) {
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
        let (left, right) = (self.left_key.fingerprint, self.right_key.fingerprint);
        let within = self.rule.within.map_or((-1, -1), |it| (it.before_ms, it.after_ms));
        settings::fingerprint(&format!("join {left} {right} {} {}", within.0, within.1))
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

    fn select(&self, view: &View<'_>) -> Result<Option<Selection>, Failure> {
        let is_left = self.is_left.matches(view)?;
        let is_right = match &self.is_right {
            // A deletion has no data that a condition could match.
            Some(is_right) if !self.is_deletion(view.event) => is_right.matches(view)?,
            _ => !is_left,
        };
        let is_time_optional = self.rule.within.is_none() && !is_left;
        let selection = Selection { is_left, is_right, is_time_optional, ..Selection::default() };
        Ok((is_left || is_right).then_some(selection))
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
        if selection.is_right {
            view.event.readable_data().map_err(Failure::new)?;
            self.shuffle_right(view, &mut add)?;
        }
        if selection.is_left {
            add(
                key_of(&self.left_key, view)?.unwrap_or_else(|| b"null".into()),
                Side::Left,
                view.event,
            );
        }
        Ok(())
    }

    fn start(&self, flow: &str, step: usize) -> Result<Box<dyn Operator>, Failure> {
        let task = flow_state::Task::join(Origin { flow: flow.to_owned(), step }, self.rule);
        Ok(Box::new(Task::of_join(task, self.enrichment.clone())))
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

/// The key of an event, or `None` if a part of it is absent or null.
fn key_of(key: &Key, view: &View<'_>) -> Result<Option<Vec<u8>>, Failure> {
    let json = normal_form(&key.expression, view)?;
    json.map(|json| flow_state::value::key(&json).map_err(Failure::new)).transpose()
}

/// Two systems often write the same id with different types, so numbers become strings. Members are sorted by name.
fn normal_form(expression: &Expression, view: &View<'_>) -> Result<Option<String>, Failure> {
    let mut parts: Vec<(&str, &Expression)> = match expression {
        Expression::List(items) => items.iter().map(|item| ("", item)).collect(),
        Expression::Map(members) => members.iter().map(|(name, value)| (&**name, value)).collect(),
        _ => {
            for path in
                expression.paths().iter().filter(|_| matches!(expression, Expression::Template(_)))
            {
                if path.find(view)?.is_none_or(|found| found.is_null()) {
                    return Ok(None);
                }
            }
            let found = expression.evaluate(view)?.filter(|found| !found.is_null());
            return Ok(found.map(|found| match found {
                Found::Json(json) if !json.starts_with(['"', '[', '{']) => {
                    let whole =
                        || LongDecimal::parse(&json).filter(LongDecimal::is_integer)?.truncated(0);
                    quoted(
                        json.contains(['.', 'e', 'E'])
                            .then(whole)
                            .flatten()
                            .as_deref()
                            .unwrap_or(&json),
                    )
                }
                other => other.json().into_owned(),
            }));
        }
    };
    parts.sort_by_key(|(name, _)| *name);
    let parts = parts.iter().map(|(_, part)| normal_form(part, view));
    Ok(parts.collect::<Result<Option<Vec<_>>, _>>()?.map(|parts| format!("[{}]", parts.join(","))))
}

/// The names of the parts of a key, which are empty in a list.
fn part_names(key: &Key) -> Option<Vec<&str>> {
    let mut names: Vec<&str> = match &key.expression {
        Expression::List(items) => vec![""; items.len()],
        Expression::Map(members) => members.iter().map(|(name, _)| &**name).collect(),
        _ => return None,
    };
    names.sort_unstable();
    Some(names)
}
