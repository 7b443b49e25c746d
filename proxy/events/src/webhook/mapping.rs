//! Computes the type and the id of an event from a request.

use json::{Json, Value};

use super::form::{Form, PAYLOAD};
use super::request::Request;
use super::signature::sha256;
use super::source::{Scheme, Source};
use super::template::{self, Part};
use crate::event::Event;
use crate::path::View;

/// Limit (Webhooks): Computed type or id of an event. A longer type, or one with control
/// characters, is replaced with the default. A longer id, or one with whitespace, is replaced with
/// its hash.
const VALUE_BYTES_MAX: usize = 256;

/// The attribute with the reason why the expression of the type or the id has failed.
const FAILURE: &str = "expressionerror";

/// The headers that keep their value when a sender repeats a delivery.
const ID_HEADERS: [&str; 6] = [
    "webhook-id",
    "svix-id",
    "x-github-delivery",
    "x-shopify-webhook-id",
    "x-shopify-event-id",
    "idempotency-key",
];

/// The id that the sender gave this delivery in a well-known header.
pub fn delivery_id(request: &Request) -> Option<String> {
    let mut values = ID_HEADERS.iter().filter_map(|name| request.header(name));
    values.find(|value| !value.is_empty()).map(usable_id)
}

/// Sets the type and the id of the event that records a request.
pub(super) fn set_type_and_id(
    source: &Source,
    request: &Request,
    unique_id: &str,
    event: &mut Event,
) {
    let view = View::new(event);
    let mut failure = None;
    let form = request.form();
    let payload = form.as_ref().and_then(|form| form.get(PAYLOAD));
    let document = json::parse(payload.map_or(&*request.body, str::as_bytes)).ok();
    let values = Values { request, form: form.as_ref(), document, unique_id };
    let (types, ids) = defaults(source.verify.scheme);
    let is_command = source.verify.scheme == Scheme::Slack
        && values.form.is_some_and(|form| form.get("command").is_some());
    let types = if is_command { &["slack.command"] } else { types };
    let is_usable =
        |kind: &String| kind.len() <= VALUE_BYTES_MAX && !kind.contains(char::is_control);
    let mut own = |field: &str, template: Option<&str>| match template? {
        text if template::is_expression(text) => compute(text, &view).unwrap_or_else(|reason| {
            failure = Some(format!("{field}: {reason}"));
            None
        }),
        text => values.expand(text),
    };
    let own_type = own("eventType", source.event_type.as_deref());
    let own_id = own("eventId", source.event_id.as_deref());

    let kind = own_type.into_iter().chain(values.expand_all(types)).find(is_usable);
    let kind = kind.unwrap_or_else(|| "webhook".to_owned());
    let id = own_id.or_else(|| values.expand_all(ids).next()).map(|id| usable_id(&id));
    let id = id.or_else(|| delivery_id(request));
    let id = id.unwrap_or_else(|| content_id(source.verify.scheme, &kind, request));

    event.kind = kind;
    event.id = id;
    // Many senders never repeat a refused request, so the event is kept, and carries the reason.
    if let Some(reason) = failure {
        event.extensions.push((FAILURE.to_owned(), reason.replace(char::is_control, " ")));
    }
}

/// Fills in a template with paths and expressions. Returns `None` if a value is absent, null or empty.
fn compute(template: &str, view: &View<'_>) -> Result<Option<String>, String> {
    let mut text = String::new();
    for part in &template::parse_expression(template)? {
        let found = part.find(view).map_err(|failure| failure.reason)?;
        match found.filter(|found| !found.is_null() && !found.text().is_empty()) {
            Some(found) => text.push_str(&found.text()),
            None => return Ok(None),
        }
    }
    Ok(Some(text))
}

/// The templates for the type and for the id. The first template whose values are all present is used.
fn defaults(scheme: Scheme) -> (&'static [&'static str], &'static [&'static str]) {
    match scheme {
        Scheme::Github => (&["github.${header.x-github-event}"], &["${header.x-github-delivery}"]),
        Scheme::Gitlab => (&["gitlab.${body.object_kind}", "gitlab.${body.event_name}"], &[]),
        Scheme::Stripe => (&["stripe.${body.type}"], &["${body.id}"]),
        Scheme::Shopify => (&["shopify.${header.x-shopify-topic}"], &[]),
        Scheme::Slack => (
            &["slack.${body.event.type}", "slack.${body.type}"],
            &["${body.event_id}", "${body.trigger_id}", "${form.trigger_id}"],
        ),
        Scheme::Feishu => (
            &["feishu.${body.header.event_type}", "feishu.${body.event.type}"],
            &["${body.header.event_id}", "${body.uuid}"],
        ),
        Scheme::Dingtalk => (
            &["dingtalk.${body.EventType}", "dingtalk.${body.msgtype}"],
            &["${body.eventId}", "${body.msgId}"],
        ),
        Scheme::Standard => (&["${body.type}"], &[]),
        Scheme::Hmac | Scheme::Token | Scheme::Address => (&[], &[]),
    }
}

/// The id is also a message key, and keys are separated by spaces.
fn usable_id(id: &str) -> String {
    let is_separator = |it: char| it.is_whitespace() || it.is_control();
    match id.len() > VALUE_BYTES_MAX || id.contains(is_separator) {
        true => const_hex::encode(&sha256(&[id.as_bytes()])[..16]),
        false => id.to_owned(),
    }
}

/// A hash of the parts of a request that stay the same in a repeated delivery.
fn content_id(scheme: Scheme, kind: &str, request: &Request) -> String {
    // DingTalk's query has a new signature and nonce in each attempt.
    let query = (scheme != Scheme::Dingtalk).then_some(&request.query);
    let head = serde_json::json!([kind, request.method, query]).to_string();
    const_hex::encode(&sha256(&[head.as_bytes(), &request.body])[..16])
}

/// The values to which a template can refer.
struct Values<'a> {
    request: &'a Request,
    form: Option<&'a Form>,
    document: Option<Json<'a>>,
    unique_id: &'a str,
}

impl Values<'_> {
    fn expand_all(&self, templates: &[&str]) -> impl Iterator<Item = String> {
        templates.iter().filter_map(|template| self.expand(template))
    }

    /// Returns `None` if a variable is missing or empty.
    fn expand(&self, template: &str) -> Option<String> {
        let mut text = String::new();
        for part in template::parse(template).ok()? {
            text.push_str(match part {
                Part::Text(literal) => literal,
                variable => self.get(variable).filter(|value| !value.is_empty())?,
            });
        }
        Some(text)
    }

    fn get(&self, variable: Part<'_>) -> Option<&str> {
        match variable {
            Part::Header(name) => self.request.header(name),
            Part::Query(name) => self.request.parameter(name),
            Part::Form(name) => self.form?.get(name),
            Part::Field(path) => scalar(self.document.as_ref()?, path),
            Part::Unique => Some(self.unique_id),
            Part::Text(_) | Part::Body | Part::Timestamp => None,
        }
    }
}

/// The text of the string, number or boolean at a path such as `events.0.type`.
fn scalar<'j>(mut json: &'j Json<'_>, path: &str) -> Option<&'j str> {
    for key in path.split('.') {
        json = match &json.value {
            Value::Array(items) => items.get(key.parse::<usize>().ok()?)?,
            _ => json.get(key)?,
        };
    }
    match &json.value {
        Value::Text(text) => Some(text),
        Value::Number(digits) => Some(digits),
        Value::Bool(truth) => Some(if *truth { "true" } else { "false" }),
        _ => None,
    }
}
