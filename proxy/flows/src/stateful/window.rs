//! The definition of the step `window`.

use events::event::{DataForm, Event};
use flow_state::payload::{self, Sample};
use flow_state::{
    Content, FAILED_WINDOW_TYPE, Function, Origin, RESERVED_FIELDS, RESULT_TYPE, Select, Shape,
    Stamp,
};
use json::node::{Node, Value};
use json::scan;
use sqlite::{Database, ErrorKind, Limits, Query};

use super::aggregates::{self, named};
use super::change::Change;
use super::inputs::Inputs;
use super::settings::{self, Key, period_ms, refuse};
use super::shape::{self, Length};
use super::task::Task;
use crate::condition::Condition;
use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::operator::{Facts, Operator, Selection, StatefulStep};
use crate::output::{Output, Outputs};
use crate::path::{Found, View};

const SETTINGS: [&str; 14] = [
    "key", "size", "every", "offset", "timeZone", "gap", "until", "count", "ttl", "changes",
    "emit", "fields", "columns", "select",
];

#[derive(Debug)]
pub(super) struct Window {
    rule: flow_state::Window,
    inputs: Inputs,
    until: Option<Condition>,
    query: Option<Query>,
    /// Whether the events are changes of a database table.
    has_changes: bool,
    reach_ms: i64,
    /// The first fingerprint of the step, and one more for each aggregate that was added since.
    fingerprints: Vec<u64>,
}

impl Window {
    pub(super) fn compile(field: &Field<'_>, added: &[&str]) -> Checked<Self> {
        field.only(&SETTINGS)?;
        let mut inputs = Inputs::new(field.optional("key", Key::compile)?);
        let shape = shape::compile(field)?;
        let emit_ms = field.optional("emit", period_ms)?;
        let is_total = matches!(shape, Shape::Total { .. });
        let has_changes = field.optional("changes", Field::boolean)?.unwrap_or(false);
        if has_changes {
            refuse(
                field,
                &["ttl"],
                "cannot be combined with `changes`, because old rows still count",
            )?;
        }
        let refusal = |function| match function {
            Function::Min
            | Function::Max
            | Function::First
            | Function::Last
            | Function::Collect
                if has_changes =>
            {
                Some("cannot subtract a row, so it cannot be combined with `changes`")
            }
            Function::Collect | Function::Distinct | Function::Percentile(_)
                if is_total && emit_ms.is_none() =>
            {
                Some("reads all values for each result; in a running total, set `emit`")
            }
            _ => None,
        };
        let (content, query) = match (field.get("fields"), field.get("select")) {
            (Some(_), Some(select)) => return Err(select.error("cannot be combined with `fields`")),
            (None, Some(select)) if is_total => {
                return Err(
                    select.error("needs `size`, `gap` or `count`; a running total has `fields`")
                );
            }
            (None, Some(select)) => {
                let query = compile_query(&field.required("columns")?, &select, &mut inputs)?;
                (Content::Rows, Some(query))
            }
            (Some(fields), None) => {
                refuse(field, &["columns"], "requires `select` instead of `fields`")?;
                (Content::Fields(aggregates::compile(&fields, added, &mut inputs, refusal)?), None)
            }
            (None, None) => return Err(field.error("needs `fields`, or `columns` and `select`")),
        };
        let length = |key| field.optional(key, Length::compile).map(|it| it.map_or(0, Length::ms));
        Ok(Self {
            rule: flow_state::Window { shape, emit_ms, content },
            inputs,
            until: field.optional("until", Condition::compile)?,
            query,
            has_changes,
            reach_ms: length("size")?.max(length("gap")?),
            fingerprints: fingerprints(field, added, has_changes)?,
        })
    }

    fn key(&self, view: &View<'_>) -> Result<Vec<u8>, Failure> {
        self.inputs.key.as_ref().map_or_else(|| Ok(b"null".into()), |key| key.of(view))
    }

    /// Completes a sample with the values of an event or a row, and encodes it.
    fn payload(
        &self,
        view: &View<'_>,
        sample: Sample<'_>,
        stamp: &Stamp,
    ) -> Result<Vec<u8>, Failure> {
        let found = self.inputs.evaluate(view, self.has_changes)?;
        let json: Vec<_> = found.iter().map(|found| found.as_ref().map(Found::json)).collect();
        let values = json.iter().map(Option::as_deref).collect();
        let sample = Sample { id: &view.event.id, values, ..sample };
        self.rule.check(&sample).map_err(Failure::new)?;
        Ok(sample.encode(stamp))
    }

    /// Subtracts the old row of a change, and adds the new one.
    fn shuffle_change(
        &self,
        view: &View<'_>,
        stamp: &Stamp,
        outputs: &mut Outputs,
    ) -> Result<(), Failure> {
        let Change { had_row, old, new, .. } = Change::read(view)?;
        let original = had_row.then(|| payload::encode_event(view.event, stamp));
        // Conditions read the data of the event, so each row gets an event of its own.
        let record = |row: &str, subtracts: bool, next_key: Option<&[u8]>| {
            let event = crate::data::replaced(view.event, Found::Json(row.into()));
            let view = View::with_json(&event, row);
            let key = self.key(&view)?;
            let original = original.as_deref().filter(|_| subtracts);
            let sample = Sample {
                subtracts,
                is_quiet: next_key == Some(&key),
                original,
                ..Sample::default()
            };
            Ok::<_, Failure>((self.payload(&view, sample, stamp)?, key))
        };
        let added = new.map(|row| record(row, false, None)).transpose()?;
        let subtracted = had_row.then(|| {
            let row = old.ok_or_else(|| Failure::new("the change has no old row"))?;
            record(row, true, added.as_ref().map(|(_, key)| &**key))
        });
        let subtracted = subtracted.transpose().map_err(|failure| {
            Failure::new(format!(
                "the old row cannot be subtracted: {failure}; the database must send whole old rows, as PostgreSQL \
                 does with `REPLICA IDENTITY FULL`"
            ))
        })?;
        let records = subtracted.into_iter().chain(added);
        outputs.extend(records.map(|(payload, key)| Output::shuffle(key, stamp, payload)));
        Ok(())
    }
}

impl StatefulStep for Window {
    fn fingerprint(&self) -> u64 {
        self.fingerprints.last().copied().unwrap_or_default()
    }

    fn continues(&self, fingerprint: u64) -> bool {
        self.fingerprints.contains(&fingerprint)
    }

    fn use_literal_keys(&mut self) {
        if let Some(key) = &mut self.inputs.key {
            key.is_literal = true;
        }
    }

    fn facts(&self) -> Facts {
        let is_total = matches!(self.rule.shape, Shape::Total { .. });
        Facts {
            is_total,
            has_changes: self.has_changes,
            reach_ms: self.reach_ms,
            ..Facts::default()
        }
    }

    fn select(&self, view: &View<'_>, _: Option<&str>) -> Result<Option<Selection>, Failure> {
        // Debezium sends a message without a body after each deletion.
        let is_ignored = self.has_changes && crate::data::is_deletion(view.event);
        Ok((!is_ignored).then(Selection::default))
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
        if view.event.kind == FAILED_WINDOW_TYPE {
            return Err(Failure::new(
                "the event describes a window that failed, and cannot be added to a window; reset the flow to \
                 compute that window again",
            ));
        }
        if self.has_changes {
            return self.shuffle_change(view, stamp, outputs);
        }
        let key = self.key(view)?;
        let is_kept =
            selection.keeps_event || self.rule.has_closed(stamp.time_ms, stamp.watermark_ms);
        let original = is_kept.then(|| payload::encode_event(view.event, stamp));
        let closes = self.until.as_ref().map_or(Ok(false), |until| until.matches(view))?;
        let sample = Sample { closes, original: original.as_deref(), ..Sample::default() };
        outputs.push(Output::shuffle(key, stamp, self.payload(view, sample, stamp)?));
        Ok(())
    }

    fn start(&self, flow: &str, step: usize) -> Result<Box<dyn Operator>, Failure> {
        let origin = Origin { flow: flow.to_owned(), step };
        let select =
            self.query.as_ref().map(|it| Box::new(Sql(Database::new(it))) as Box<dyn Select>);
        let task = flow_state::Task::window(origin, self.rule.clone(), select);
        Ok(Box::new(Task::new(task, Some(self.inputs.clone()))))
    }
}

/// Whether an event is a result of a window that is still open.
pub(crate) fn is_early_result(event: &Event) -> bool {
    let is_early = |json| scan::members(json).any(|it| it.has_key("final") && it.value == "false");
    event.kind == RESULT_TYPE && matches!(event.data_form(), DataForm::Json(json) if is_early(json))
}

#[derive(Debug)]
struct Sql(Database);

impl Select for Sql {
    fn run(&mut self, rows: &[&str]) -> Result<Vec<String>, flow_state::Error> {
        let results = self.0.run(rows);
        results
            .map_err(|error| flow_state::Error::Code { message: error.message, line: error.line })
    }
}

fn compile_query(columns: &Field<'_>, select: &Field<'_>, inputs: &mut Inputs) -> Checked<Query> {
    let mut names = Vec::new();
    for (name, column) in named(columns)? {
        inputs.add(name, Some(&column), None)?;
        names.push(name.to_owned());
    }
    let query = Query::compile(select.text()?, &names, Limits::default()).map_err(|error| {
        match error.kind {
            ErrorKind::Columns => columns.error(error.message),
            _ => select.error_in_text(error.line, error.message),
        }
    })?;
    match query.result_columns().iter().find(|name| RESERVED_FIELDS.contains(&name.as_str())) {
        Some(name) => {
            Err(select
                .error(format!("every result has a field `{name}`; rename the column with `AS`")))
        }
        None => Ok(query),
    }
}

/// `emit`, `ttl` and `select` are not part of a fingerprint, because they can change while a window is open.
fn fingerprints(field: &Field<'_>, added: &[&str], has_changes: bool) -> Checked<Vec<u64>> {
    let mut description = String::from("window");
    for setting in ["size", "every", "gap"] {
        let length = field.optional(setting, Length::compile)?.unwrap_or(Length::Fixed(0));
        description += &format!(" {}", length.text());
    }
    for setting in ["key", "timeZone", "until", "count", "fields", "columns"] {
        let mut node: Option<Node> = field.get(setting).map(|it| it.node.clone());
        if let ("fields", Some(Node { value: Value::Map(entries), .. })) = (setting, &mut node) {
            entries.retain(|(name, _)| !added.contains(&name.as_str()));
        }
        description += &format!(" {}", node.as_ref().map_or(0, settings::fingerprint_of));
    }
    // The order of columns is the order of values in stored rows.
    for (name, _) in field.optional("columns", Field::entries)?.unwrap_or_default() {
        description += &format!(" {name}");
    }
    if let Some(offset_ms @ 1..) = field.optional("offset", Field::duration_ms)? {
        description += &format!(" offset {offset_ms}");
    }
    description += if has_changes { " changes" } else { "" };
    let mut fingerprints = vec![settings::fingerprint(&description)];
    for name in added {
        let Some(aggregate) = field.get("fields").and_then(|it| it.get(name)) else { break };
        description += &format!(" {name} {}", settings::fingerprint_of(aggregate.node));
        fingerprints.push(settings::fingerprint(&description));
    }
    Ok(fingerprints)
}
