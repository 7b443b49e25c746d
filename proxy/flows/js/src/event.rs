//! Converts an event to the object that a function receives, and returned objects to events.

use events::event::{DataForm, Event};

use crate::engine::{Engine, Type, Value};
use crate::error::{Failure, Thrown};
use crate::{reader, writer};

/// Holds the message properties whose names are not valid attribute names. No attribute can have this name.
const USER_PROPERTIES: &str = "userProperties";
/// Limit (Flow functions): Attributes of each event that a function returns.
const ATTRIBUTES_MAX: usize = 1000;

/// The event from which results inherit.
pub(crate) struct Input<'a, 'e> {
    event: &'e Event,
    /// The object that the function received.
    pub(crate) object: Value<'a>,
    form: Form,
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    None,
    Json,
    JsonString,
    Text,
    Bytes,
}

impl<'a, 'e> Input<'a, 'e> {
    pub(crate) fn new(engine: &'a Engine, event: &'e Event) -> Result<Self, Thrown> {
        let object = engine.object()?;
        for (name, value) in event.attributes() {
            object.define(name, engine.string(value)?)?;
        }
        if !event.others.is_empty() {
            let properties = engine.object()?;
            for (name, value) in &event.others {
                properties.define(name, engine.string(value)?)?;
            }
            object.define(USER_PROPERTIES, properties)?;
        }
        let (form, data) = read_data(engine, event)?;
        if form != Form::None {
            object.define("data", data)?;
        }
        Ok(Self { event, object, form })
    }

    /// An input that the function does not receive.
    pub(crate) fn hidden(engine: &'a Engine, event: &'e Event) -> Self {
        Self { event, object: engine.undefined(), form: Form::None }
    }

    /// Converts an event, an array of events, or nothing.
    pub(crate) fn results(&self, returned: &Value<'a>) -> Result<Vec<Event>, Failure> {
        let limits = returned.engine().meter().limits;
        let mut events = Vec::new();
        let mut room = limits.result_bytes;
        let mut add = |value: &Value<'a>| {
            if let Some(event) = self.result(value, room)? {
                let left = room.checked_sub(size(&event));
                room = left.ok_or_else(|| writer::too_large(limits.result_bytes))?;
                events.push(event);
            }
            Ok::<(), Failure>(())
        };
        if returned.kind() == Type::Array {
            let count = returned.length()?;
            let count_max = limits.result_events;
            if count > count_max {
                return Err(Failure::result(format!(
                    "the function returned {count} events, but the limit is {count_max}; return fewer events"
                )));
            }
            (0..count).try_for_each(|index| add(&returned.element(index)?))?;
        } else {
            add(returned)?;
        }
        Ok(events)
    }

    fn result(&self, value: &Value<'a>, room: usize) -> Result<Option<Event>, Failure> {
        let found = match value.kind() {
            Type::Object => return self.event(value, room).map(Some),
            Type::Null | Type::Undefined => return Ok(None),
            Type::Promise => "a promise",
            Type::Array => "an array inside an array",
            Type::String => "a string",
            Type::Number(_) | Type::BigInt => "a number",
            Type::Boolean(_) => "a boolean",
            Type::Bytes | Type::Collection | Type::Function | Type::Symbol => {
                "another kind of value"
            }
        };
        Err(Failure::result(format!(
            "the function must return an event such as {{data: ...}}, an array of events, or null, but it returned {found}"
        )))
    }

    fn event(&self, object: &Value<'a>, room: usize) -> Result<Event, Failure> {
        let input = self.event;
        // The input object has every attribute, so a missing one was deleted.
        let mut event = if object.is_same(&self.object) {
            let record = input.record.clone();
            Event { record, ..Event::new(&*input.id, &*input.source, &*input.kind) }
        } else {
            input.clone()
        };
        let mut data = None;
        for (index, property) in object.properties()?.enumerate() {
            if index == ATTRIBUTES_MAX {
                return Err(Failure::result(format!(
                    "the returned event has more than {ATTRIBUTES_MAX} attributes. Fields of the payload belong inside `data`"
                )));
            }
            let (name, value) = property?;
            match (&*name.lossy(), value.kind()) {
                (_, Type::Undefined) => {}
                ("data", _) => data = Some(value),
                (USER_PROPERTIES, _) => event.others = user_properties(&value, room)?,
                (name, _) => set_attribute(&mut event, name, &value)?,
            }
        }
        if let Some(data) = data {
            self.set_data(&mut event, &data, room)?;
        }
        Ok(event)
    }

    /// Sets the data, and a content type that fits it unless the function chose one.
    fn set_data(&self, event: &mut Event, data: &Value<'_>, room: usize) -> Result<(), Failure> {
        let (bytes, fits, content_type) = match data.kind() {
            Type::Bytes => (data.to_bytes()?, self.form == Form::Bytes, "application/octet-stream"),
            Type::String if self.form != Form::JsonString || !event.says_json() => {
                let text = data.text()?.lossy().into_owned();
                let is_document =
                    || text.starts_with(['{', '[']) && json::parse(text.as_bytes()).is_ok();
                let fits = self.form == Form::Text || !event.says_json() || is_document();
                (text.into_bytes(), fits, "text/plain; charset=utf-8")
            }
            _ => (writer::write(data, "data", room)?, event.says_json(), "application/json"),
        };
        if !fits && event.datacontenttype == self.event.datacontenttype {
            event.datacontenttype = Some(content_type.into());
        }
        // Later steps can still read the fields of data that the function has not changed.
        let unchanged =
            self.event.data.as_ref().filter(|it| it.decoded().is_some() && it[..] == bytes);
        event.data = Some(unchanged.cloned().unwrap_or_else(|| bytes.into()));
        Ok(())
    }
}

fn read_data<'a>(engine: &'a Engine, event: &Event) -> Result<(Form, Value<'a>), Thrown> {
    // `stored_form` would scan the JSON once more, so it is asked only about other data.
    if let Some(data) = event.data.as_ref().filter(|_| event.says_json())
        && let Ok(text) = std::str::from_utf8(data)
        && let Some(value) = reader::read(engine, text)?
    {
        return Ok((
            if value.kind() == Type::String { Form::JsonString } else { Form::Json },
            value,
        ));
    }
    Ok(match event.stored_form() {
        DataForm::None => (Form::None, engine.undefined()),
        DataForm::Json(text) | DataForm::Text(text) => (Form::Text, engine.string(text)?),
        DataForm::Bytes(bytes) => (Form::Bytes, engine.bytes(bytes)?),
    })
}

fn set_attribute(event: &mut Event, name: &str, value: &Value<'_>) -> Result<(), Failure> {
    let refuse = |problem: &str| {
        let problem: String = problem.chars().take(300).collect();
        Failure::result(format!(
            "the returned event is invalid: {problem}. Fields of the payload belong inside `data`"
        ))
    };
    if value.kind() == Type::Null {
        if matches!(name, "id" | "source" | "type") {
            return Err(refuse(&format!("the attribute `{name}` cannot be removed")));
        }
        event.unset(name);
        event.forget_header(name);
        return Ok(());
    }
    let Some(text) = scalar_text(value)? else {
        return Err(refuse(&format!("the attribute `{name}` must be a string, number or boolean")));
    };
    if event.attribute(name) == Some(&text) {
        return Ok(());
    }
    event.forget_header(name);
    event.set(name, &text).map_err(|error| refuse(&error.to_string()))
}

fn user_properties(object: &Value<'_>, room: usize) -> Result<Vec<(String, String)>, Failure> {
    let invalid = || {
        Failure::result(format!(
            "`{USER_PROPERTIES}` must be an object of strings, numbers and booleans without control characters"
        ))
    };
    let mut properties = Vec::new();
    let mut bytes = 0;
    match object.kind() {
        Type::Null => return Ok(properties),
        Type::Object => {}
        _ => return Err(invalid()),
    }
    for property in object.properties()? {
        let (name, value) = property?;
        if matches!(value.kind(), Type::Null | Type::Undefined) {
            continue;
        }
        let text = scalar_text(&value)?.ok_or_else(invalid)?;
        // The bytes 1 and 2 separate the properties of a stored message.
        if name.iter().chain(text.as_bytes()).any(|byte| matches!(byte, 1 | 2)) {
            return Err(invalid());
        }
        bytes += name.len() + text.len();
        if bytes > room {
            return Err(writer::too_large(object.engine().meter().limits.result_bytes));
        }
        properties.push((name.lossy().into_owned(), text));
    }
    Ok(properties)
}

/// The text of a string, number, boolean, `Date` or exact number.
fn scalar_text(value: &Value<'_>) -> Result<Option<String>, Failure> {
    let text = match value.kind() {
        Type::String | Type::Number(_) | Type::BigInt | Type::Boolean(_) => value.text()?,
        Type::Object if value.get(c"toISOString")?.kind() == Type::Function => {
            value.get(c"toISOString")?.call_on(value, [])?.text()?
        }
        Type::Object if value.get(c"rawJSON")?.kind() == Type::String => {
            value.get(c"rawJSON")?.text()?
        }
        _ => return Ok(None),
    };
    Ok(Some(text.lossy().into_owned()))
}

fn size(event: &Event) -> usize {
    let others = event.others.iter().map(|(name, value)| (&**name, &**value));
    let attributes = event.attributes().chain(others).map(|(name, value)| name.len() + value.len());
    attributes.sum::<usize>() + event.data.as_ref().map_or(0, |data| data.len())
}
