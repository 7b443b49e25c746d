//! The definition of the step `window`.

use flow_state::payload::{self, Sample};
use flow_state::{
    Aggregate, Content, FAILED_WINDOW_TYPE, FIELDS_MAX, Function, Grid, Origin, RESERVED_FIELDS,
    Select, Session, Shape, Stamp,
};
use jiff::tz::TimeZone;
use sqlite::{Database, ErrorKind, Limits, Query};

use super::inputs::Inputs;
use super::settings::{self, Key, period_ms};
use super::task::Task;
use crate::condition::Condition;
use crate::error::Failure;
use crate::field::{Checked, Field, listed};
use crate::operator::{Operator, StatefulStep};
use crate::path::{Found, View};

/// The sliding windows that contain one event.
const OVERLAP_MAX: i64 = 3600;
const COUNT_MAX: u64 = 1_000_000_000;
const SETTINGS: [&str; 11] = [
    "key", "size", "every", "timeZone", "gap", "until", "count", "emit", "fields", "columns",
    "select",
];
const FUNCTIONS: [(&str, Function); 10] = [
    ("count", Function::Count),
    ("sum", Function::Sum),
    ("min", Function::Min),
    ("max", Function::Max),
    ("avg", Function::Avg),
    ("first", Function::First),
    ("last", Function::Last),
    ("collect", Function::Collect),
    ("distinct", Function::Distinct),
    ("countDistinct", Function::CountDistinct),
];

#[derive(Debug)]
pub(super) struct Window {
    rule: flow_state::Window,
    inputs: Inputs,
    until: Option<Condition>,
    query: Option<Query>,
    fingerprint: u64,
}

impl Window {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.only(&SETTINGS)?;
        let mut inputs = Inputs::new(field.optional("key", Key::compile)?);
        let shape = shape(field)?;
        let until = field.optional("until", Condition::compile)?;
        let (content, query) = match (field.get("fields"), field.get("select")) {
            (Some(_), Some(select)) => return Err(select.error("cannot be combined with `fields`")),
            (None, Some(select)) => {
                let query = compile_query(&field.required("columns")?, &select, &mut inputs)?;
                (Content::Rows { has_key: inputs.key.is_some() }, Some(query))
            }
            (Some(fields), None) => {
                refuse(field, &["columns"], "requires `select` instead of `fields`")?;
                (Content::Fields(aggregates(&fields, &mut inputs)?), None)
            }
            (None, None) => return Err(field.error("needs `fields`, or `columns` and `select`")),
        };
        let rule =
            flow_state::Window { shape, emit_ms: field.optional("emit", period_ms)?, content };
        Ok(Self { rule, inputs, until, query, fingerprint: fingerprint(field)? })
    }
}

impl StatefulStep for Window {
    fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    fn uses_functions(&self) -> bool {
        false
    }

    fn is_late(&self, stamp: &Stamp) -> bool {
        self.rule.is_late(stamp.time_ms, stamp.watermark_ms)
    }

    fn shuffle(
        &self,
        view: &View<'_>,
        stamp: &Stamp,
        keeps_event: bool,
    ) -> Result<(Vec<u8>, Vec<u8>), Failure> {
        if view.event.kind == FAILED_WINDOW_TYPE {
            return Err(Failure::new(
                "the event describes a window that failed, and cannot be added to a window; reset the flow to \
                 compute that window again",
            ));
        }
        let key =
            self.inputs.key.as_ref().map_or_else(|| Ok(b"null".into()), |key| key.of(view))?;
        let found = self.inputs.evaluate(view)?;
        let json: Vec<_> = found.iter().map(|found| found.as_ref().map(Found::json)).collect();
        let original = keeps_event.then(|| payload::encode_event(view.event, stamp));
        let sample = Sample {
            id: &view.event.id,
            closes: self.until.as_ref().map_or(Ok(false), |until| until.matches(view))?,
            values: json.iter().map(Option::as_deref).collect(),
            original: original.as_deref(),
        };
        self.rule.check(&sample).map_err(Failure::new)?;
        Ok((key, sample.encode(stamp)))
    }

    fn start(&self, flow: &str, step: usize) -> Result<Box<dyn Operator>, Failure> {
        let origin = Origin { flow: flow.to_owned(), step };
        let select =
            self.query.as_ref().map(|it| Box::new(Sql(Database::new(it))) as Box<dyn Select>);
        let task = flow_state::Task::window(origin, self.rule.clone(), select);
        Ok(Box::new(Task::new(task, Some(self.inputs.clone()))))
    }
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

fn shape(field: &Field<'_>) -> Checked<Shape> {
    let size_ms = field.optional("size", period_ms)?;
    let gap_ms = field.optional("gap", period_ms)?;
    let count = field.optional("count", |count| count.integer(1..=COUNT_MAX))?;
    if gap_ms.is_none() {
        let reason = "requires a `gap`, which closes the window if the closing event never arrives";
        refuse(field, &["until"], reason)?;
    }
    if gap_ms.is_some() || count.is_some() {
        refuse(field, &["every", "timeZone"], "cannot be combined with `gap` or `count`")?;
        return Ok(Shape::Session(Session { gap_ms, size_ms, count }));
    }
    let size_ms = size_ms.ok_or_else(|| field.error("needs `size`, `gap` or `count`"))?;
    let every_ms = field.optional("every", |every| match period_ms(every)? {
        every_ms if every_ms > size_ms => Err(every.error("must not be longer than `size`")),
        every_ms if size_ms > every_ms * OVERLAP_MAX => {
            Err(every.error(format!("must be at least 1/{OVERLAP_MAX} of `size`")))
        }
        every_ms => Ok(every_ms),
    })?;
    let zone = field.optional("timeZone", |zone| {
        TimeZone::get(zone.text()?)
            .map_err(|_| zone.error("must be the name of a time zone, such as `Europe/Berlin`"))
    })?;
    Ok(Shape::Aligned(Grid::new(size_ms, every_ms.unwrap_or(size_ms), zone)))
}

fn refuse(field: &Field<'_>, keys: &[&str], reason: &str) -> Checked<()> {
    keys.iter().find_map(|key| field.get(key)).map_or(Ok(()), |found| Err(found.error(reason)))
}

/// The entries of `fields` or `columns`.
fn named<'a>(field: &Field<'a>) -> Checked<Vec<(&'a str, Field<'a>)>> {
    let entries = field.entries()?;
    if !(1..=FIELDS_MAX).contains(&entries.len()) {
        let count = entries.len();
        return Err(field.error(format!("has {count} entries, but must have 1 to {FIELDS_MAX}")));
    }
    Ok(entries)
}

/// Reads `fields`. They are sorted by name, so that stored state stays valid when the user reorders them.
fn aggregates(fields: &Field<'_>, inputs: &mut Inputs) -> Checked<Vec<Aggregate>> {
    let mut entries: Vec<_> = named(fields)?.into_iter().enumerate().collect();
    entries.sort_by_key(|(_, (name, _))| *name);
    let mut aggregates = Vec::new();
    for (position, (name, field)) in entries {
        if RESERVED_FIELDS.contains(&name) {
            return Err(field.error(format!("every result has a field `{name}`; use another name")));
        }
        let (function, input) = if field.node.as_str() == Some("count") {
            (Function::Count, None)
        } else {
            let (function, value) = function_call(&field)?;
            (function, Some(inputs.share(name, &value)?))
        };
        aggregates.push(Aggregate { name: name.to_owned(), function, input, position });
    }
    Ok(aggregates)
}

fn function_call<'a>(field: &Field<'a>) -> Checked<(Function, Field<'a>)> {
    let call = match field.entries().as_deref() {
        Ok([(name, value)]) => {
            FUNCTIONS.iter().find(|(it, _)| it == name).map(|(_, it)| (*it, value.clone()))
        }
        _ => None,
    };
    call.ok_or_else(|| {
        field.error(format!(
            "must be `count`, or one aggregate with a path, such as `{{sum: $.data.total}}`; the aggregates are {}",
            listed(&FUNCTIONS.map(|(name, _)| name))
        ))
    })
}

fn compile_query(columns: &Field<'_>, select: &Field<'_>, inputs: &mut Inputs) -> Checked<Query> {
    let mut names = Vec::new();
    for (name, column) in named(columns)? {
        inputs.add(name, &column)?;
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

/// `emit` and `select` are not part of the fingerprint, because they can change while a window is open.
fn fingerprint(field: &Field<'_>) -> Checked<u64> {
    let mut description = String::from("window");
    for setting in ["size", "every", "gap"] {
        description += &format!(" {}", field.optional(setting, period_ms)?.unwrap_or(0));
    }
    for setting in ["key", "timeZone", "until", "count", "fields", "columns"] {
        description +=
            &format!(" {}", field.get(setting).map_or(0, |it| settings::fingerprint_of(it.node)));
    }
    // The order of columns is the order of values in stored rows.
    for (name, _) in field.optional("columns", Field::entries)?.unwrap_or_default() {
        description += &format!(" {name}");
    }
    Ok(settings::fingerprint(&description))
}
