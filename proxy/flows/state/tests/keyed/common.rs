//! Builds tasks and feeds them.

use events::event::Event;
use flow_state::payload::{self, Sample};
use flow_state::{
    Aggregate, Call, Content, Error, Function, Grid, Handler, Origin, Outcome, Output, Shape,
    Stamp, Task, TimerChange, Window,
};

pub(crate) const END: i64 = i64::MAX / 2;

pub(crate) fn origin() -> Origin {
    Origin { flow: "test".to_owned(), step: 1 }
}

pub(crate) fn stamp(time_ms: i64) -> Stamp {
    Stamp { time_ms, watermark_ms: i64::MIN, queue: 0, offset: time_ms }
}

/// Aggregates of the first value of a sample, each named after its function in lower case.
pub(crate) fn fields(functions: &[Function]) -> Content {
    let aggregate = |(position, function): (usize, &Function)| Aggregate {
        name: format!("{function:?}").to_lowercase(),
        function: *function,
        input: (*function != Function::Count).then_some(0),
        position,
    };
    Content::Fields(functions.iter().enumerate().map(aggregate).collect())
}

pub(crate) fn tumbling(size_ms: i64) -> Shape {
    Shape::Aligned(Grid::new(size_ms, size_ms, None))
}

pub(crate) fn window(shape: Shape, functions: &[Function]) -> Task {
    Task::window(origin(), rule(shape, None, fields(functions)), None)
}

pub(crate) fn rule(shape: Shape, emit_ms: Option<i64>, content: Content) -> Window {
    Window { shape, emit_ms, content }
}

/// Adds a value to the window of a key.
pub(crate) fn add(task: &mut Task, key: &str, time_ms: i64, value: &str) -> Vec<Output> {
    let sample = Sample { id: "id", values: vec![Some(value)], ..Sample::default() };
    let mut outputs = Vec::new();
    task.process(key.as_bytes(), &sample.encode(&stamp(time_ms)), &mut outputs);
    outputs
}

pub(crate) fn event(id: &str, data: &str) -> Event {
    Event { data: Some(data.to_owned().into()), ..Event::new(id, "/test", "test") }
}

/// Sends a whole event to `dedupe` or `state`.
pub(crate) fn send(task: &mut Task, key: &str, time_ms: i64, data: &str) -> Vec<Output> {
    let mut outputs = Vec::new();
    let payload = payload::encode_event(&event("id", data), &stamp(time_ms));
    task.process(key.as_bytes(), &payload, &mut outputs);
    outputs
}

pub(crate) fn advance(task: &mut Task, watermark_ms: i64) -> Vec<Output> {
    let mut outputs = Vec::new();
    while task.advance(watermark_ms, &mut outputs) {}
    outputs
}

pub(crate) fn text(event: &Event) -> &str {
    std::str::from_utf8(event.data.as_deref().unwrap_or_default()).unwrap()
}

/// The data of outputs that must all be events.
pub(crate) fn data(outputs: &[Output]) -> Vec<&str> {
    let data = outputs.iter().map(|output| match output {
        Output::Event { event, .. } => text(event),
        other => panic!("{other:?} is not an event"),
    });
    data.collect()
}

/// The error of the only output, which must be a dead letter.
pub(crate) fn error(outputs: &[Output]) -> &Error {
    match outputs {
        [Output::Rejected { error, .. } | Output::Failed { error, .. }] => error,
        other => panic!("{other:?} is not one dead letter"),
    }
}

/// Appends the data of each event to a list, and emits the list when the key has been quiet for `delay_ms`.
/// An event with the data `null` fails, and so does the timer of a list that contains `false`.
#[derive(Debug)]
pub(crate) struct Debounce {
    pub(crate) delay_ms: i64,
}

impl Handler for Debounce {
    fn on_event(&mut self, event: &Event, call: Call<'_>) -> Result<Outcome, Error> {
        if text(event) == "null" {
            return Err(Error::Code { message: "thrown".to_owned(), line: Some(3) });
        }
        let start =
            call.state.map_or_else(|| b"[".to_vec(), |it| [&it[..it.len() - 1], b","].concat());
        let state = Some([&start, text(event).as_bytes(), b"]"].concat());
        let timer =
            TimerChange::Set { name: "quiet".to_owned(), at_ms: call.time_ms + self.delay_ms };
        Ok(Outcome { events: Vec::new(), state, timers: vec![timer] })
    }

    fn on_timer(&mut self, _: &str, base: &Event, call: Call<'_>) -> Result<Outcome, Error> {
        let list = std::str::from_utf8(call.state.unwrap_or(b"null")).unwrap();
        if list.contains("false") {
            return Err(Error::Code { message: "thrown".to_owned(), line: Some(7) });
        }
        let data = format!(r#"{{"key":{},"at":{},"list":{list}}}"#, call.key, call.time_ms);
        let events = vec![Event { data: Some(data.into()), ..base.clone() }];
        Ok(Outcome { events, ..Outcome::default() })
    }
}
