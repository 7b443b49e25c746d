//! The constant parameters of a source or a target, validated and with their defaults applied.

use std::collections::BTreeMap;
use std::time::Duration;

use events::rule::{self, Invalid};
use events::transform::Form;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::parameter::{Parameter, ValueKind};

/// The parameters that are the same for all events. Each value fits the [`ValueKind`] of its parameter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Reads the constant values of a `config`, and skips computed ones. Lists and objects may be JSON values or JSON
    /// text. A required parameter may be absent.
    pub fn new(
        parameters: &'static [Parameter],
        config: &BTreeMap<String, rule::Parameter>,
    ) -> Result<Self, Invalid> {
        let mut values = BTreeMap::new();
        for (key, value) in config {
            let parameter = Parameter::find(parameters, key).map_err(|known| {
                invalid(key, format!("unknown parameter; the parameters are {known}"))
            })?;
            values.extend(read(parameter, key, value)?.map(|text| (key.clone(), text)));
        }
        for parameter in parameters.iter().filter(|it| !config.contains_key(it.name)) {
            let default = parameter.default.filter(|_| parameter.prefix().is_none());
            values.extend(default.map(|text| (parameter.name.to_owned(), text.to_owned())));
        }
        Ok(Self(values))
    }

    /// Like [`Self::new`], for a JSON object.
    pub fn of(parameters: &'static [Parameter], config: Value) -> Result<Self, Invalid> {
        let config = serde_json::from_value(config).map_err(|why| Invalid::new("config", why))?;
        Self::new(parameters, &config)
    }

    /// The value of any kind of parameter as text.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub fn required(&self, key: &str) -> Result<&str, Invalid> {
        self.text(key).ok_or_else(|| invalid(key, "this required parameter is missing"))
    }

    /// An absent flag is false.
    pub fn flag(&self, key: &str) -> bool {
        self.text(key) == Some("true")
    }

    pub fn integer(&self, key: &str) -> Option<i64> {
        self.text(key)?.parse().ok()
    }

    pub fn duration(&self, key: &str) -> Option<Duration> {
        duration_ms(self.text(key)?).map(Duration::from_millis)
    }

    /// An absent list is empty.
    pub fn list(&self, key: &str) -> Vec<String> {
        self.text(key).and_then(items).unwrap_or_default()
    }

    /// The values whose keys begin with `prefix`. The returned keys do not include the prefix.
    pub fn prefixed(&self, prefix: &str) -> Vec<(&str, &str)> {
        let all = self.0.iter();
        all.filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value.as_str()))).collect()
    }
}

/// Validates one entry of a `config` and returns its text, or `None` if the value is computed from the event.
pub(crate) fn read(
    parameter: &Parameter,
    key: &str,
    value: &rule::Parameter,
) -> Result<Option<String>, Invalid> {
    let text = match value {
        rule::Parameter::Made(made) if made.form == Form::Constant => made.value.clone(),
        _ => value.constant().map(Into::into),
    };
    let is_structure = matches!(
        value,
        rule::Parameter::Constant(Value::Null | Value::Array(_) | Value::Object(_))
    );
    let name = &key[parameter.prefix().map_or(0, str::len)..];
    let checked = (parameter.check_name)(name).and_then(|()| value.check_form());
    let checked = checked.and_then(|()| match (&text, parameter.kind) {
        (None, _) => Ok(()),
        (Some(_), ValueKind::Text) if is_structure && parameter.is_constant => {
            Err("must be a text, not a list, an object or null".to_owned())
        }
        (Some(text), _) => check(parameter, text),
    });
    checked.map(|()| text).map_err(|reason| invalid(key, reason))
}

/// Checks a constant against the kind of its parameter, and then with the parameter's own function.
fn check(parameter: &Parameter, text: &str) -> Result<(), String> {
    let fits = match parameter.kind {
        ValueKind::Text | ValueKind::LongText => true,
        ValueKind::Boolean => matches!(text, "true" | "false"),
        ValueKind::Integer(min, max) => text.parse().is_ok_and(|it| (min..=max).contains(&it)),
        ValueKind::Duration(min, max) => {
            duration_ms(text).is_some_and(|it| (min..=max).contains(&it))
        }
        ValueKind::Choice(choices) => choices.contains(&text),
        ValueKind::Json => {
            text.trim_start().starts_with(['{', '['])
                && serde_json::from_str::<&RawValue>(text).is_ok()
        }
        ValueKind::List(max) => match items(text).filter(|items| items.len() <= max) {
            Some(items) if items.is_empty() && parameter.required => {
                return Err("must not be an empty list".to_owned());
            }
            Some(items) => return items.iter().try_for_each(|item| (parameter.check)(item)),
            None => false,
        },
    };
    if !fits {
        return Err(format!("must be {}", expectation(parameter.kind)));
    }
    (parameter.check)(text)
}

/// The values of a kind, as a phrase that can follow "must be".
pub(crate) fn expectation(kind: ValueKind) -> String {
    match kind {
        ValueKind::Text | ValueKind::LongText => "a text".to_owned(),
        ValueKind::Boolean => "`true` or `false`".to_owned(),
        ValueKind::Integer(min, i64::MAX) => format!("an integer of at least {min}"),
        ValueKind::Integer(min, max) => format!("an integer from {min} to {max}"),
        ValueKind::Duration(min, max) => {
            format!("a duration from `{}` to `{}`", duration_text(min), duration_text(max))
        }
        ValueKind::Choice(choices) => format!("one of `{}`", choices.join("`, `")),
        ValueKind::List(max) => format!("a text or a list of at most {max} texts"),
        ValueKind::Json => "a JSON object or array".to_owned(),
    }
}

/// The items of a JSON array, or any other text as one item. Returns `None` if an item is not a text or a number.
fn items(text: &str) -> Option<Vec<String>> {
    let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) else {
        let is_object = serde_json::from_str::<BTreeMap<String, &RawValue>>(text).is_ok();
        return (!is_object).then(|| vec![text.to_owned()]);
    };
    let item = |item: &RawValue| match item.get().as_bytes().first()? {
        b'"' => serde_json::from_str(item.get()).ok(),
        b'-' | b'0'..=b'9' => Some(item.get().to_owned()),
        _ => None,
    };
    items.into_iter().map(item).collect()
}

fn duration_ms(text: &str) -> Option<u64> {
    protocol::duration::parse_ms(text).map(i64::unsigned_abs)
}

pub(crate) fn duration_text(ms: u64) -> String {
    protocol::duration::text(i64::try_from(ms).unwrap_or(i64::MAX))
}

fn invalid(key: &str, reason: impl ToString) -> Invalid {
    Invalid::new(format!("config.{key}"), reason)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PARAMETERS: &[Parameter] = &[
        Parameter::setting("url", ValueKind::Text, ""),
        Parameter::setting("tls", ValueKind::Boolean, ""),
        Parameter::setting("rows", ValueKind::Integer(1, 10), "").with_default("5"),
        Parameter::setting("every", ValueKind::Duration(1000, 7_200_000), ""),
        Parameter::setting("mode", ValueKind::Choice(&["a", "b"]), ""),
        Parameter::setting("hosts", ValueKind::List(2), "")
            .required()
            .checked(|host| if host.is_empty() { Err("empty".to_owned()) } else { Ok(()) }),
        Parameter::setting("columns", ValueKind::Json, ""),
        Parameter::new("header.NAME", ""),
    ];

    #[test]
    fn values_are_read_from_json_or_text_and_defaults_apply() {
        for config in [
            json!({"tls": true, "every": "1h30m", "hosts": ["a", 7], "columns": {"a":1}, "header.x": 1}),
            json!({"tls": "true", "every": "90m", "hosts": "[\"a\", 7]", "columns": "{\"a\":1}", "header.x": "1",
                "header.y": {"form": "JSONPATH", "value": "$.id"}}),
        ] {
            let settings = Settings::of(PARAMETERS, config).unwrap();
            assert!(settings.flag("tls"));
            assert_eq!(settings.integer("rows"), Some(5));
            assert_eq!(settings.duration("every"), Some(Duration::from_secs(5400)));
            assert_eq!(settings.list("hosts"), ["a", "7"]);
            assert_eq!(settings.text("columns"), Some("{\"a\":1}"));
            assert_eq!(settings.prefixed("header."), [("x", "1")]);
            assert_eq!(settings.required("url").unwrap_err().field, "config.url");
        }
        let one = Settings::of(PARAMETERS, json!({"hosts": "[::1]:9092"})).unwrap();
        assert_eq!(one.list("hosts"), ["[::1]:9092"]);
    }

    #[test]
    fn an_unsuitable_value_is_rejected_with_what_is_expected() {
        for (key, value, expected) in [
            ("url", json!(["a"]), "must be a text"),
            ("tls", json!("yes"), "`true` or `false`"),
            ("rows", json!(11), "from 1 to 10"),
            ("rows", json!(1.5), "from 1 to 10"),
            ("every", json!(30), "from `1s` to `2h`"),
            ("every", json!("99999999999999999d"), "from `1s` to `2h`"),
            ("mode", json!("c"), "one of `a`, `b`"),
            ("hosts", json!(["a", "b", "c"]), "at most 2"),
            ("hosts", json!([["a"]]), "a list"),
            ("hosts", json!({"a": 1}), "a list"),
            ("hosts", json!([]), "empty list"),
            ("hosts", json!(["a", ""]), "empty"),
            ("columns", json!("{"), "JSON object"),
            ("colour", json!(1), "unknown parameter"),
        ] {
            let error = Settings::of(PARAMETERS, json!({key: value})).unwrap_err();
            assert!(
                error.field == format!("config.{key}") && error.reason.contains(expected),
                "{error}"
            );
        }
    }
}
