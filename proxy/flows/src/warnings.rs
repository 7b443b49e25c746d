//! Finds the settings of stateful steps that are valid, but probably give other results than the user expects.

use events::rule::Start;

use crate::field::Field;
use crate::source::{Source, SourceKind};
use crate::steps::Step;

/// `fields` are the definitions of the steps.
pub(crate) fn of(source: &Source, steps: &[Step], fields: &[Field<'_>]) -> Vec<String> {
    let (mut warnings, mut filters_rows) = (Vec::new(), false);
    for ((number, step), field) in (1..).zip(steps).zip(fields) {
        let reads = |word: &str| field.node.to_json().contains(word);
        filters_rows |= step.kind == "filter" && (reads("before") || reads("after"));
        let Some(facts) = step.stateful().map(|step| step.facts()) else { continue };
        if facts.lacks_order {
            warnings.push(format!(
                "step {number} has timers but no `order`, so it sees a backlog out of order, and a timer can fire \
                 although the event that clears it has arrived; set `order: time`, or `order: arrival` to keep this"
            ));
        }
        if facts.has_table && source.outside.is_none() && source.start != Start::Earliest {
            warnings.push(format!(
                "the table of step {number} lacks the rows that were stored before the flow's start; set \
                 `start: earliest` in the source"
            ));
        }
        if facts.has_changes && filters_rows {
            warnings.push(format!(
                "step {number} needs every change of a row, but a filter before it reads `before` or `after`; \
                 use `when` in the aggregates, or filter the results"
            ));
        }
        for name in wrong_sources(source, field) {
            warnings.push(format!(
                "step {number} selects the source `{}`, which no plain message of this flow has; write \
                 `/topics/` and the name of a source topic",
                name.escape_debug()
            ));
        }
    }
    warnings
}

/// The values for `source` in the patterns of a join that look like a topic, but are not that of a source's message.
fn wrong_sources<'a>(source: &Source, step: &Field<'a>) -> Vec<&'a str> {
    let of_side = |side| {
        let keys = ["join", side, "when", "pattern", "source"];
        keys.iter().try_fold(step.clone(), |field, key| field.get(key))?.items().ok()
    };
    let is_read = |name: &str| source.spellings.iter().any(|it| it == name);
    let is_plain = source.kind == SourceKind::Rocketmq && source.namespace.is_none();
    let values = ["left", "right"].into_iter().filter_map(of_side).flatten();
    let names = values.filter_map(|value| value.node.as_str()).filter(|_| is_plain);
    names
        .filter(|it| it.strip_prefix("/topics/").map_or_else(|| is_read(it), |it| !is_read(it)))
        .collect()
}
