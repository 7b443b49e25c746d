//! Builds small flows and runs them.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use events::event::Event;
use flow::{DefinitionError, Evaluation, Plan, Request, Response, Services};

pub(crate) const STORED_MS: i64 = 1_800_000_000_000;

/// Compiles the first flow of a file.
pub(crate) fn compile(file: &str) -> Result<Plan, DefinitionError> {
    Plan::compile(&flow::read_file(file)?[0])
}

/// A file with one flow that reads the topic `in`. `fields` are further lines of the flow.
pub(crate) fn file(fields: &[&str]) -> String {
    let mut text =
        "flows:\n- name: f\n  source: {type: rocketmq, config: {topic: in}}\n".to_owned();
    text.extend(fields.iter().map(|field| format!("  {field}\n")));
    if !text.contains("\n  targets:") {
        text.push_str("  targets: [{name: out, type: stdout}]\n");
    }
    text
}

/// A flow with these steps, which are written as the inside of a YAML list on one line.
pub(crate) fn plan(steps: &str) -> Plan {
    compile(&file(&[&format!("steps: [{steps}]")])).unwrap_or_else(|error| panic!("{error}"))
}

pub(crate) fn event(data: impl AsRef<[u8]>) -> Event {
    let data = Some(data.as_ref().to_vec().into());
    Event { data, ..Event::new("e", "/test", "test") }
}

pub(crate) fn text(event: &Event) -> String {
    String::from_utf8(event.data.as_deref().unwrap_or_default().to_vec()).unwrap()
}

pub(crate) fn texts(events: &[Event]) -> Vec<String> {
    events.iter().map(text).collect()
}

pub(crate) fn ready<T>(future: impl Future<Output = T>) -> T {
    count_yields(future).0
}

/// Runs a future that yields but never waits.
pub(crate) fn count_yields<T>(future: impl Future<Output = T>) -> (T, usize) {
    let mut future = pin!(future);
    let mut yields = 0;
    loop {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => return (value, yields),
            Poll::Pending => yields += 1,
        }
    }
}

pub(crate) fn run(plan: &Plan, events: impl IntoIterator<Item = Event>) -> Evaluation {
    let inputs = events.into_iter().map(|event| (event, STORED_MS)).collect();
    ready(flow::evaluate(plan, inputs, &Mock::default())).unwrap()
}

/// The topic has the key `known`. The last segment of a URL is the status of its response.
#[derive(Debug, Default)]
pub(crate) struct Mock {
    pub(crate) now_ms: Cell<i64>,
    pub(crate) requests: RefCell<Vec<Request>>,
}

pub(crate) const FETCHED: &str = r#"{"id":1790000000000000001,"name":"张三"}"#;

impl Services for Mock {
    fn now_ms(&self) -> i64 {
        self.now_ms.get()
    }

    async fn lookup(
        &self,
        _: &protocol::naming::Name,
        key: &str,
        _: Option<registry::KeyFormat>,
    ) -> Result<Option<Bytes>, String> {
        Ok(match key {
            "known" | "1790000000000000001" => Some(FETCHED.into()),
            "{}" => return Err("the topic's keys have fields".to_owned()),
            "text" => Some("a \"word\"".into()),
            _ => None,
        })
    }

    async fn content_type(&self, connection: &str) -> Option<String> {
        (connection == "xml").then(|| "text/xml".to_owned())
    }

    async fn call(&self, request: &Request) -> Result<Response, String> {
        self.requests.borrow_mut().push(request.clone());
        let status = request.url.rsplit('/').next().and_then(|last| last.parse().ok());
        Ok(Response { status: status.unwrap_or(200), body: FETCHED.into() })
    }
}

/// Runs one test of a flow with these steps. The event time is `$.data.t`, and the test is the inside of a YAML mapping.
#[track_caller]
pub(crate) fn check_timed(steps: &str, test: &str) {
    let fields = [
        "time: {path: $.data.t, lateness: 0s}",
        &format!("steps: [{steps}]"),
        &format!("tests: [{{{test}}}]"),
    ];
    let plan = compile(&file(&fields)).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(flow::run_tests(&plan)[0].failures, [""; 0], "{steps}");
}
