//! The keys that a flow computes from the data. Where such a key differs from the key of the source message, the
//! deletion of the source's key would remove an unrelated value.

use events::event::Event;

use crate::data;
use crate::expression::Expression;
use crate::field::Field;
use crate::path::View;

/// An expression, or `None` for a key that a function computes.
type Key = Option<Expression>;

#[derive(Debug)]
pub(crate) struct ComputedKeys {
    /// Those of the steps, including the right side of a join.
    of_steps: Vec<Key>,
    of_targets: Vec<Vec<Key>>,
}

impl ComputedKeys {
    pub(crate) fn of(flow: &Field<'_>) -> Self {
        let mut of_steps = Vec::new();
        for step in items(flow, "steps") {
            of_steps.extend(edited(&step));
            of_steps.extend(computed(step.get("set").and_then(|set| set.get("keys"))));

            let function = step.get("js").and_then(|js| js.node.as_str()).unwrap_or_default();
            if function.replace("Object.keys", "").contains("keys") {
                of_steps.push(None);
            }

            // The steps after a join do not concern its table.
            if let Some(join) = step.get("join") {
                of_steps.extend(computed(join.get("right").and_then(|right| right.get("key"))));
                break;
            }
        }

        let of_target = |target: &Field<'_>| {
            let mut keys = edited(target);
            keys.extend(computed(target.get("config").and_then(|config| config.get("keys"))));
            keys
        };
        Self { of_steps, of_targets: items(flow, "targets").iter().map(of_target).collect() }
    }

    /// Whether the steps leave a source event under the key of its message.
    pub(crate) fn steps_keep(&self, event: &Event) -> bool {
        all_keep(&self.of_steps, event)
    }

    /// The same for the target at `index`.
    pub(crate) fn target_keeps(&self, index: usize, event: &Event) -> bool {
        all_keep(&self.of_targets[index], event)
    }
}

fn all_keep(keys: &[Key], event: &Event) -> bool {
    let view = View::new(event);
    keys.iter().all(|key| {
        let found = key.as_ref().and_then(|key| key.evaluate(&view).ok()?);
        found.is_some_and(|found| Some(&*found.text()) == data::message_key(event))
    })
}

/// The keys that the `edits` of a step or a target set.
fn edited(parent: &Field<'_>) -> Vec<Key> {
    let is_of_key =
        |edit: &Field<'_>| edit.node.get("path").and_then(|path| path.as_str()) == Some("$.keys");
    let edits = items(parent, "edits").into_iter().filter(is_of_key);
    edits.filter_map(|edit| computed(edit.get("value"))).collect()
}

/// Returns `None` for a value that a deletion has too.
fn computed(value: Option<Field<'_>>) -> Option<Key> {
    let key = Expression::compile(&value?).ok();
    key.as_ref().is_none_or(Expression::reads_data).then_some(key)
}

fn items<'a>(parent: &Field<'a>, key: &str) -> Vec<Field<'a>> {
    parent.get(key).and_then(|list| list.items().ok()).unwrap_or_default()
}
