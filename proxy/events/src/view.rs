//! The view of an event for patterns, paths and templates: its JSON form, with the data in place.

use std::collections::HashMap;

use json::{Json, Member, Value};

use crate::event::{DataForm, Event, REPLAY, RESOURCES};

/// Keys below this depth are not split at their dots, which bounds the recursion.
const NESTING_MAX: usize = json::DEPTH_MAX;

/// The attributes, and the data if it is JSON or text.
pub(crate) fn of(event: &Event) -> Json<'_> {
    let attributes = event.attributes().map(|(name, text)| (name, attribute(name, text)));
    object(attributes.chain(data(event).map(|data| ("data", data))))
}

/// The event that Amazon's patterns are matched against.
pub(crate) fn for_aws_pattern(event: &Event) -> Json<'_> {
    let mut json = object(aws_attributes(event).chain(data(event).map(|data| ("data", data))));
    nest_dotted_keys(&mut json.value, 0);
    json
}

fn here(value: Value<'_>) -> Json<'_> {
    Json { at: 0, end: 0, value }
}

fn object<'a>(fields: impl Iterator<Item = (&'a str, Value<'a>)>) -> Json<'a> {
    let members = fields.map(|(key, value)| Member { at: 0, key: key.into(), value: here(value) });
    here(Value::Object(members.collect()))
}

fn data(event: &Event) -> Option<Value<'_>> {
    match event.data_form() {
        DataForm::None | DataForm::Bytes(_) => None,
        DataForm::Text(text) => Some(Value::Text(text.into())),
        DataForm::Json(text) => json::parse(text.as_bytes()).ok().map(|json| json.value),
    }
}

/// Attributes are text. Amazon's `resources` are several, which come as a JSON array in the text.
pub(crate) fn attribute<'a>(name: &str, text: &'a str) -> Value<'a> {
    if name == RESOURCES
        && text.starts_with('[')
        && let Ok(json) = json::parse(text.as_bytes())
    {
        return json.value;
    }
    Value::Text(text.into())
}

/// The fields of Amazon's event format other than `detail`. The event's type has the key `type_key`.
fn aws_envelope<'a>(
    event: &'a Event,
    type_key: &'static str,
) -> impl Iterator<Item = (&'a str, Value<'a>)> {
    let text = |name| Value::Text(event.attribute(name).unwrap_or_default().into());
    let resources = event.attribute(RESOURCES).map(|text| attribute(RESOURCES, text));
    let resources = resources.filter(|value| matches!(value, Value::Array(_)));
    let fields: [(&'a str, Value<'a>); 8] = [
        ("version", Value::Text("0".into())),
        ("id", text("id")),
        (type_key, text("type")),
        ("source", text("source")),
        ("account", text("account")),
        ("time", text("time")),
        ("region", text("region")),
        ("resources", resources.unwrap_or_else(|| Value::Array(Vec::new()))),
    ];
    let replay = event.attribute(REPLAY).map(|name| ("replay-name", Value::Text(name.into())));
    fields.into_iter().chain(replay)
}

/// The attributes that Amazon's patterns can match: the fields that targets receive, and the CloudEvents attributes
/// that Amazon's format lacks, such as `subject`.
pub(crate) fn aws_attributes(event: &Event) -> impl Iterator<Item = (&str, Value<'_>)> {
    const IN_ENVELOPE: [&str; 8] =
        ["version", "id", "type", "source", "account", "time", "region", "resources"];
    let others = event.attributes().filter(|(name, _)| !IN_ENVELOPE.contains(name));
    aws_envelope(event, "type").chain(others.map(|(name, text)| (name, Value::Text(text.into()))))
}

/// The event as Amazon EventBridge writes it.
pub(crate) fn aws(event: &Event) -> Json<'_> {
    let detail = data(event).unwrap_or_else(|| Value::Object(Vec::new()));
    object(aws_envelope(event, "detail-type").chain([("detail", detail)]))
}

/// The value of `<aws.events.event>`: the event without its `detail`. Amazon spells the type `detailType` here.
pub(crate) fn aws_summary(event: &Event) -> Json<'_> {
    object(aws_envelope(event, "detailType"))
}

/// Rewrites `{"a.b": 1, "a.c": 2}` as `{"a": {"b": 1, "c": 2}}`, because Amazon's patterns treat both forms alike.
pub(crate) fn nest_dotted_keys(value: &mut Value<'_>, depth: usize) {
    match value {
        _ if depth >= NESTING_MAX => {}
        Value::Array(items) => {
            items.iter_mut().for_each(|item| nest_dotted_keys(&mut item.value, depth + 1));
        }
        Value::Object(members) => {
            if members.iter().any(|member| member.key.contains('.')) {
                *members = group_by_first_segment(std::mem::take(members));
            }
            members.iter_mut().for_each(|it| nest_dotted_keys(&mut it.value.value, depth + 1));
        }
        _ => {}
    }
}

/// Splits each key at its first dot, and merges the objects that then have the same key.
fn group_by_first_segment(members: Vec<Member<'_>>) -> Vec<Member<'_>> {
    let mut grouped: Vec<Member<'_>> = Vec::with_capacity(members.len());
    let mut objects: HashMap<String, usize> = HashMap::new();
    for mut member in members {
        if let Some((first, rest)) = member.key.split_once('.') {
            let first = first.to_owned();
            let rest = rest.to_owned();
            let inner = Member { key: rest.into(), ..member };
            let at = inner.at;
            let value = here(Value::Object(vec![inner]));
            member = Member { at, key: first.into(), value };
        }
        if let Value::Object(added) = &mut member.value.value {
            let at = *objects.entry(member.key.to_string()).or_insert(grouped.len());
            if let Some(Value::Object(known)) = grouped.get_mut(at).map(|it| &mut it.value.value) {
                known.append(added);
                continue;
            }
        }
        grouped.push(member);
    }
    grouped
}
