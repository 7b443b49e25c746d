//! The view of an event for patterns, paths and templates: its JSON form, with the data in place.

use crate::event::{DataForm, Event};
use crate::json::{self, Json, Member, Value};

/// The attributes, and the data if it is JSON or text.
pub(crate) fn of(event: &Event) -> Json<'_> {
    let here = |value| Json { at: 0, end: 0, value };
    let mut members: Vec<_> = event
        .attributes()
        .map(|(name, text)| Member { at: 0, key: name.into(), value: here(attribute(name, text)) })
        .collect();
    let data = match event.data_form() {
        DataForm::None | DataForm::Bytes(_) => None,
        DataForm::Text(text) => Some(here(Value::Text(text.into()))),
        DataForm::Json(text) => json::parse(text.as_bytes()).ok(),
    };
    members.extend(data.map(|value| Member { at: 0, key: "data".into(), value }));
    here(Value::Object(members))
}

/// Attributes are text. Amazon's `resources` are several, which come as a JSON array in the text.
pub(crate) fn attribute<'a>(name: &str, text: &'a str) -> Value<'a> {
    if name == "resources"
        && text.starts_with('[')
        && let Ok(json) = json::parse(text.as_bytes())
    {
        return json.value;
    }
    Value::Text(text.into())
}

/// The event as Amazon EventBridge writes it.
pub(crate) fn aws(event: &Event) -> Json<'_> {
    let here = |value| Json { at: 0, end: 0, value };
    let member = |key: &'static str, value| Member { at: 0, key: key.into(), value: here(value) };
    let text = |name| Value::Text(event.attribute(name).unwrap_or_default().into());
    let resources = event.attribute("resources").map(|text| attribute("resources", text));
    let resources = resources.filter(|value| matches!(value, Value::Array(_)));
    let data = match of(event).value {
        Value::Object(members) => members.into_iter().rfind(|member| member.key == "data"),
        _ => None,
    };
    here(Value::Object(vec![
        member("version", Value::Text("0".into())),
        member("id", text("id")),
        member("detail-type", text("type")),
        member("source", text("source")),
        member("account", text("account")),
        member("time", text("time")),
        member("region", text("region")),
        member("resources", resources.unwrap_or_else(|| Value::Array(Vec::new()))),
        member("detail", data.map_or(Value::Object(Vec::new()), |data| data.value.value)),
    ]))
}
