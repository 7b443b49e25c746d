//! A webhook request, and the event that records it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde_json::{Value, json};

use super::form::Form;
use super::outcome::Rejection;
use crate::event::Event;

/// A header whose name has one of these words carries a credential, as `X-Gitlab-Token` does.
const SECRET_WORDS: [&str; 13] = [
    "accesstoken",
    "apikey",
    "apitoken",
    "auth",
    "authorization",
    "authtoken",
    "cookie",
    "credential",
    "credentials",
    "jwt",
    "password",
    "secret",
    "token",
];
/// The same for parts of a name that consist of two words.
const SECRET_PHRASES: [&str; 6] =
    ["api-key", "access-key", "auth-key", "functions-key", "sas-key", "subscription-key"];

/// An HTTP request. Its `Debug` output is empty, because its headers can contain credentials.
#[derive(Clone)]
pub struct Request {
    pub method: String,
    pub path: String,
    /// The decoded query parameters.
    pub query: Vec<(String, String)>,
    /// The headers, with their names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, after decompression.
    pub body: Bytes,
    /// The body as it was sent, if it was compressed or encrypted.
    pub original: Option<Bytes>,
    /// The address of the client.
    pub peer: IpAddr,
}

impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Request(…)")
    }
}

impl Request {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    pub(super) fn required_header(&self, name: &str) -> Result<&str, Rejection> {
        self.header(name).ok_or_else(|| Rejection::Missing("header", name.to_owned()))
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The bytes that a signature may cover. Some senders sign before they compress, and others afterwards.
    pub(super) fn signed_bodies(&self) -> impl Iterator<Item = &[u8]> {
        self.original.as_deref().into_iter().chain([&*self.body])
    }

    pub(super) fn replace_body(&mut self, content: Vec<u8>) {
        let received = std::mem::replace(&mut self.body, content.into());
        self.original.get_or_insert(received);
    }

    /// The fields of the body, if it is a form.
    pub(super) fn form(&self) -> Option<Form> {
        // curl labels every body as a form unless it is given a content type.
        if embeddable_json(&self.body).is_some() {
            return None;
        }
        Form::parse(self.header("content-type")?, &self.body)
    }

    /// Creates an event whose data holds the body, the form fields, the headers without credentials, the method, the
    /// path and the query.
    pub fn to_event(&self, id: String, source: String, kind: String) -> Event {
        // `Body` is the first member, and JSON is embedded verbatim, so that a target can get the signed bytes.
        let mut data = String::from(r#"{"Body":"#);
        match embeddable_json(&self.body) {
            Some(text) => data.push_str(text),
            None => json::write_text(&String::from_utf8_lossy(&self.body), &mut data),
        }
        let binary = std::str::from_utf8(&self.body).is_err().then_some(&self.body);
        if let Some(bytes) = self.original.as_ref().or(binary) {
            data.push_str(r#","BodyBase64":"#);
            json::write_text(&BASE64.encode(bytes), &mut data);
        }
        if let Some(form) = self.form() {
            data.push_str(r#","Form":"#);
            form.write(&mut data);
        }
        let rest = json!({"Headers": self.stored_headers(), "HttpMethod": self.method,
            "Path": self.path, "QueryString": self.stored_query()});
        data.push(',');
        data.push_str(&rest.to_string()[1..]);
        Event {
            datacontenttype: Some("application/json".to_owned()),
            data: Some(data.into()),
            ..Event::new(id, source, kind)
        }
    }

    /// The query parameters without credentials. A repeated parameter becomes an array, as in a form.
    fn stored_query(&self) -> BTreeMap<&str, Value> {
        let mut all = BTreeMap::<&str, Vec<&str>>::new();
        // The CloudEvents webhook specification defines `access_token` as a credential.
        for (name, value) in self.query.iter().filter(|(name, _)| name != "access_token") {
            all.entry(name).or_default().push(value);
        }
        let stored = |values: Vec<&str>| match values[..] {
            [one] => json!(one),
            _ => json!(values),
        };
        all.into_iter().map(|(name, values)| (name, stored(values))).collect()
    }

    /// The headers without credentials. The values of a repeated header are joined with commas.
    fn stored_headers(&self) -> BTreeMap<&str, String> {
        let mut stored = BTreeMap::<&str, String>::new();
        for (name, value) in self.headers.iter().filter(|(name, _)| !is_secret(name)) {
            let joined = stored.entry(name).or_default();
            if !joined.is_empty() {
                joined.push_str(", ");
            }
            joined.push_str(value);
        }
        stored
    }
}

/// The body as text, if it can be a member of the event's data. A JSON string cannot, because it would be
/// indistinguishable from a text body without quotes.
fn embeddable_json(body: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(body).ok().filter(|text| !text.trim_start().starts_with('"'))?;
    json::is_embeddable(text, 1).then_some(text)
}

fn is_secret(header: &str) -> bool {
    let name = header.replace('_', "-");
    let has_any = |words: &[&str]| name.split('-').any(|word| words.contains(&word));
    let is_public = has_any(&["signature", "timestamp", "idempotency"]) && !has_any(&["secret"]);
    !is_public && (has_any(&SECRET_WORDS) || SECRET_PHRASES.iter().any(|it| name.contains(it)))
}
