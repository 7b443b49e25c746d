//! Header, query and body parameters that a connection adds to every HTTP request.

use schemars::JsonSchema;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What stands where a secret was.
pub const HIDDEN: &str = "********";
/// Parameters of each kind, as at Amazon.
pub const HTTP_PARAMETERS_MAX: usize = 100;

/// Headers, query parameters and body fields that are added to every HTTP request. Each replaces the target's
/// parameter of the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Invocation {
    pub headers: Vec<HttpParameter>,
    pub query: Vec<HttpParameter>,
    pub body: Vec<HttpParameter>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpParameter {
    pub name: String,
    pub value: String,
    /// The value is never shown again.
    #[serde(default)]
    pub secret: bool,
}

/// The value does not belong into a log.
impl std::fmt::Debug for HttpParameter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpParameter").field("name", &self.name).finish_non_exhaustive()
    }
}

impl HttpParameter {
    /// Whether it stands for a secret that is kept already.
    pub fn is_hidden(&self) -> bool {
        self.secret && self.value == HIDDEN
    }
}

impl Invocation {
    pub fn lists(&self) -> [&Vec<HttpParameter>; 3] {
        [&self.headers, &self.query, &self.body]
    }

    pub fn lists_mut(&mut self) -> [&mut Vec<HttpParameter>; 3] {
        [&mut self.headers, &mut self.query, &mut self.body]
    }

    /// The content type that replaces that of a request. An invalid header is not sent, so it does not count.
    pub fn content_type(&self) -> Option<&str> {
        let is_valid =
            |value: &str| !value.contains(|it: char| it.is_ascii_control() && it != '\t');
        let headers = self.headers.iter().filter(|it| it.name.eq_ignore_ascii_case("content-type"));
        headers.map(|it| it.value.as_str()).rfind(|value| is_valid(value))
    }

    /// A JSON object with the body parameters as its last members; none if there is nothing to add, or no object. The
    /// other members keep their order and their digits.
    pub fn merge_body(&self, body: &[u8]) -> Option<String> {
        if self.body.is_empty() {
            return None;
        }
        let mut members = members(std::str::from_utf8(body).ok()?)?;
        for HttpParameter { name, value, .. } in &self.body {
            members.retain(|(known, _)| known != name);
            let text = format!("{}:{}", Value::from(name.as_str()), Value::from(value.as_str()));
            members.push((name.clone(), text));
        }
        let members: Vec<String> = members.into_iter().map(|(_, text)| text).collect();
        Some(format!("{{{}}}", members.join(",")))
    }

    pub(super) fn hide_secrets(&mut self) {
        for parameter in self.lists_mut().into_iter().flatten().filter(|it| it.secret) {
            HIDDEN.clone_into(&mut parameter.value);
        }
    }

    /// Only a parameter that stays secret gets its value back: nobody reads one by calling it public.
    pub(super) fn keep_secrets(&mut self, before: &Self) {
        for (list, before) in self.lists_mut().into_iter().zip(before.lists()) {
            let mut kept: Vec<_> = before.iter().filter(|it| it.secret).collect();
            for parameter in list.iter_mut().filter(|it| it.secret) {
                let Some(at) = kept.iter().position(|it| it.name == parameter.name) else {
                    continue;
                };
                // A name may be there several times.
                let known = kept.remove(at);
                if parameter.is_hidden() {
                    parameter.value.clone_from(&known.value);
                }
            }
        }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        for list in self.lists() {
            if list.len() > HTTP_PARAMETERS_MAX {
                return Err(format!(
                    "at most {HTTP_PARAMETERS_MAX} parameters of each kind are allowed"
                ));
            }
            if let Some(HttpParameter { name, .. }) = list.iter().find(|it| it.is_hidden()) {
                return Err(format!("no secret is stored for `{name}`; provide its value"));
            }
        }
        Ok(())
    }
}

/// The name and the whole text of each member of a JSON object.
fn members(object: &str) -> Option<Vec<(String, String)>> {
    serde_json::from_str::<IgnoredAny>(object).ok()?;
    let mut rest = object.trim_start().strip_prefix('{')?.trim_start();
    let mut members = Vec::new();
    while !rest.starts_with('}') {
        let (name, after) = first::<String>(rest)?;
        let (_, after) = first::<IgnoredAny>(after.trim_start().strip_prefix(':')?)?;
        members.push((name, rest[..rest.len() - after.len()].to_owned()));
        rest = after.trim_start().trim_start_matches(',').trim_start();
    }
    Some(members)
}

/// The JSON value that a text begins with, and what follows it.
fn first<T: DeserializeOwned>(text: &str) -> Option<(T, &str)> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<T>();
    let value = values.next()?.ok()?;
    Some((value, text.get(values.byte_offset()..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(name: &str, value: &str) -> HttpParameter {
        HttpParameter { name: name.to_owned(), value: value.to_owned(), secret: true }
    }

    #[test]
    fn body_parameters_join_an_object_and_leave_the_rest_as_it_is() {
        let invocation = Invocation { body: vec![secret("k", "\"")], ..Invocation::default() };
        for (body, expected) in [
            (" { } ", Some(r#"{"k":"\""}"#)),
            (r#"{"z": 1.10,"a":true}"#, Some(r#"{"z": 1.10,"a":true,"k":"\""}"#)),
            (r#"{"\u006b" : 1 , "a":{"k":"}"} }"#, Some(r#"{"a":{"k":"}"},"k":"\""}"#)),
            ("[{}]", None),
            ("{} text", None),
            ("", None),
        ] {
            assert_eq!(invocation.merge_body(body.as_bytes()).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn a_secret_that_is_sent_back_is_kept_only_as_a_secret() {
        let query = vec![secret("k", "s1"), secret("k", "s2")];
        let before = Invocation { query, ..Invocation::default() };
        let mut shown = before.clone();
        shown.hide_secrets();
        assert!(shown.check().is_err());
        shown.keep_secrets(&before);
        assert_eq!(shown, before);
        shown.hide_secrets();
        shown.query[1].secret = false;
        shown.keep_secrets(&before);
        assert_eq!(shown.query[1].value, HIDDEN);
    }
}
