//! The entries of `tests` in a flow: input events, expected results, and the answers for `lookup` and `call`.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use events::event::Event;
use json::node::{Node, Value};
use protocol::kafka::kafka_name;
use protocol::naming::Name;

use crate::field::{Checked, Field};
use crate::target::Target;

/// Limit (Flow tests): Tests of a flow.
const TESTS_MAX: usize = 100;
/// Limit (Flow tests): Events in one list of a test.
const EVENTS_MAX: usize = 1000;

#[derive(Debug)]
pub(crate) struct TestCase {
    pub(crate) name: String,
    pub(crate) line: u32,
    pub(crate) inputs: Vec<Event>,
    pub(crate) expected: Expected,
    pub(crate) dead: Vec<ExpectedDead>,
    /// The values by topic and key. All spellings of a topic have the same Kafka name.
    pub(crate) lookups: HashMap<(String, String), Bytes>,
    /// The response bodies by URL. `None` stands for status 404.
    pub(crate) calls: HashMap<String, Option<Bytes>>,
}

/// Expected events, each a mapping of the attributes and the data to compare.
#[derive(Debug)]
pub(crate) enum Expected {
    /// The output of the last step.
    Output(Vec<Node>),
    /// The events for each target, in the order of the targets.
    Targets(Vec<Vec<Node>>),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ExpectedDead {
    pub(crate) step: Option<usize>,
    /// A part of the reason.
    pub(crate) reason: String,
}

impl TestCase {
    pub(crate) fn compile_all(field: &Field<'_>, targets: &[Target]) -> Checked<Vec<Self>> {
        let items = field.items_up_to(TESTS_MAX)?;
        (1..).zip(&items).map(|(number, item)| Self::compile(item, number, targets)).collect()
    }

    fn compile(field: &Field<'_>, number: usize, targets: &[Target]) -> Checked<Self> {
        field.only(&["name", "in", "out", "dead", "lookup", "call"])?;
        let inputs = field.required("in")?.items_up_to(EVENTS_MAX)?;
        let mut lookups = HashMap::new();
        for (topic, values) in field.optional("lookup", Field::entries)?.unwrap_or_default() {
            let topic = Name::topic(topic).map_or_else(|_| topic.to_owned(), Name::into_stored);
            for (key, value) in values.entries()? {
                lookups.insert((kafka_name(&topic), key.to_owned()), body(value.node));
            }
        }
        let calls = field.optional("call", Field::entries)?.unwrap_or_default();
        let response = |node: &Node| (node.value != Value::Null).then(|| body(node));
        Ok(Self {
            name: field
                .optional("name", Field::string)?
                .unwrap_or_else(|| format!("test {number}")),
            line: field.node.line,
            inputs: (1..).zip(&inputs).map(|(id, it)| input(it, id)).collect::<Checked<_>>()?,
            expected: expected(&field.required("out")?, targets)?,
            dead: field.optional("dead", dead_letters)?.unwrap_or_default(),
            lookups,
            calls: calls.iter().map(|(url, it)| ((*url).to_owned(), response(it.node))).collect(),
        })
    }
}

/// A string stands for its text, as the body of a message does, and any other value for its JSON.
pub(crate) fn body(node: &Node) -> Bytes {
    node.as_str().map_or_else(|| node.to_json(), str::to_owned).into()
}

fn input(field: &Field<'_>, id: usize) -> Checked<Event> {
    let mut event = Event::new(id.to_string(), "/test", "test");
    for (name, value) in field.entries()? {
        match (name, &value.node.value) {
            ("data", _) => event.data = Some(body(value.node).into()),
            ("data_base64", _) => {
                let bytes =
                    BASE64.decode(value.text()?).map_err(|_| value.error("must be Base64"))?;
                event.data = Some(bytes.into());
            }
            (_, Value::Null | Value::List(_) | Value::Map(_)) => {
                return Err(value
                    .error("an attribute must be a string; put the event's fields under `data`"));
            }
            _ => {
                let text = String::from_utf8_lossy(&body(value.node)).into_owned();
                // As in a plain message, a name that is not valid for an attribute is a property.
                if name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()) {
                    event.set(name, &text).map_err(|error| value.error(error))?;
                } else {
                    event.others.push((name.to_owned(), text));
                }
            }
        }
    }
    Ok(event)
}

fn expected(field: &Field<'_>, targets: &[Target]) -> Checked<Expected> {
    let events = |list: &Field<'_>| -> Checked<Vec<Node>> {
        let items = list.items_up_to(EVENTS_MAX)?;
        items.iter().map(|item| item.entries().map(|_| item.node.clone())).collect()
    };
    if !matches!(field.node.value, Value::Map(_)) {
        return events(field).map(Expected::Output);
    }
    let names: Vec<&str> = targets.iter().map(|target| target.target.name.as_str()).collect();
    field.only(&names)?;
    let lists =
        names.iter().map(|name| field.optional(name, events).map(Option::unwrap_or_default));
    lists.collect::<Checked<_>>().map(Expected::Targets)
}

/// Reads a number of dead letters, or a list that describes each.
fn dead_letters(field: &Field<'_>) -> Checked<Vec<ExpectedDead>> {
    if !matches!(field.node.value, Value::List(_)) {
        return Ok(vec![ExpectedDead::default(); field.integer(0..=EVENTS_MAX as u64)? as usize]);
    }
    let mut all = Vec::new();
    for item in field.items_up_to(EVENTS_MAX)? {
        item.only(&["step", "reason"])?;
        all.push(ExpectedDead {
            step: item.optional("step", |step| step.integer(1..=1000))?.map(|step| step as usize),
            reason: item.optional("reason", Field::string)?.unwrap_or_default(),
        });
    }
    Ok(all)
}
