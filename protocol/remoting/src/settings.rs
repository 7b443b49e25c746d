//! Validates the keys of a stock configuration file. A key is supported, accepted without effect, or unknown.
//! The error for an unknown key suggests a similar one.

pub mod file;

use std::collections::BTreeMap;
use std::fmt::Write;

pub use protocol::spelling::closest;

/// One key of a configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Setting {
    pub key: &'static str,
    pub kind: Kind,
    /// The value if the file does not set the key. With `None`, an unset key is omitted when the settings are shown.
    pub default: Option<&'static str>,
    /// Whether the key has an effect in FerroMQ. Keys that only tune a JVM or its thread pools have none.
    pub honoured: bool,
    /// The description for the manual and `ferromq tools explain`. It is empty if `explain.tsv` has the description.
    pub help: &'static str,
}

/// The type of a setting's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Text,
    Flag,
    Int,
    Long,
    Decimal,
}

impl Setting {
    pub const fn new(key: &'static str, kind: Kind, default: &'static str) -> Self {
        Self { key, kind, default: Some(default), honoured: true, help: "" }
    }

    /// Defines a key that is valid in a stock file but has no effect in FerroMQ.
    pub const fn without_effect(key: &'static str, kind: Kind, default: &'static str) -> Self {
        Self { key, kind, default: Some(default), honoured: false, help: "" }
    }

    /// Sets the description.
    pub const fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    /// Removes the default value.
    pub const fn unset(self) -> Self {
        Self { default: None, ..self }
    }
}

/// An invalid key or value, with the message for the user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("unknown key `{key}`{}", meant(*.suggestion))]
    Unknown { key: String, suggestion: Option<&'static str> },
    #[error("`{key}` must be {}, not `{value}`", wanted(*.kind))]
    Unreadable { key: &'static str, kind: Kind, value: String },
}

/// All problems of a file, reported as one error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", sentence(.0))]
pub struct Problems(pub Vec<Problem>);

/// The validated keys and values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Accepted {
    pub values: BTreeMap<&'static str, String>,
    /// The keys that have no effect and differ from their defaults, so that one warning can list them.
    pub without_effect: Vec<&'static str>,
}

/// Validates all given keys and values against `table`.
pub fn check(
    table: &'static [Setting],
    given: &BTreeMap<String, String>,
) -> Result<Accepted, Problems> {
    let mut accepted = Accepted::default();
    let mut problems = Vec::new();
    for (key, value) in given {
        match judge(table, key, value) {
            Ok(setting) => {
                if !setting.honoured && setting.default != Some(value.trim()) {
                    accepted.without_effect.push(setting.key);
                }
                accepted.values.insert(setting.key, value.trim().to_owned());
            }
            Err(problem) => problems.push(problem),
        }
    }
    if problems.is_empty() { Ok(accepted) } else { Err(Problems(problems)) }
}

/// Validates one key and its value against `table`.
pub fn judge(
    table: &'static [Setting],
    key: &str,
    value: &str,
) -> Result<&'static Setting, Problem> {
    let Some(setting) = table.iter().find(|setting| setting.key == key) else {
        let suggestion = closest(table.iter().map(|setting| setting.key), key);
        return Err(Problem::Unknown { key: shortened(key), suggestion });
    };
    if setting.kind.accepts(value.trim()) {
        Ok(setting)
    } else {
        let value = shortened(value);
        Err(Problem::Unreadable { key: setting.key, kind: setting.kind, value })
    }
}

impl Kind {
    fn accepts(self, value: &str) -> bool {
        match self {
            Self::Text => true,
            Self::Flag => value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false"),
            Self::Int => value.parse::<i32>().is_ok(),
            Self::Long => value.parse::<i64>().is_ok(),
            Self::Decimal => value.parse::<f64>().is_ok_and(f64::is_finite),
        }
    }
}

/// Whether a value of `socksProxyConfig` is more than an empty JSON object.
pub fn names_socks_proxy(value: &str) -> bool {
    value != "null" && value.chars().any(|it| !it.is_whitespace() && !"{}".contains(it))
}

/// Truncates user input for an error message.
fn shortened(text: &str) -> String {
    text.chars().take(100).collect()
}

fn meant(suggestion: Option<&str>) -> String {
    suggestion.map(|key| format!(", did you mean `{key}`?")).unwrap_or_default()
}

fn wanted(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "text",
        Kind::Flag => "true or false",
        Kind::Int => "a 32-bit integer",
        Kind::Long => "a 64-bit integer",
        Kind::Decimal => "a number",
    }
}

fn sentence(problems: &[Problem]) -> String {
    const SHOWN_MAX: usize = 20;
    let mut text = String::new();
    for (at, problem) in problems.iter().take(SHOWN_MAX).enumerate() {
        let separator = if at == 0 { "" } else { "; " };
        write!(text, "{separator}{problem}").expect("writing to a string does not fail");
    }
    if let Some(more @ 1..) = problems.len().checked_sub(SHOWN_MAX) {
        write!(text, "; and {more} more").expect("writing to a string does not fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    static TABLE: &[Setting] = &[
        Setting::new("listenPort", Kind::Int, "9876"),
        Setting::new("enableTopicList", Kind::Flag, "true"),
        Setting::without_effect("serverWorkerThreads", Kind::Int, "8"),
    ];

    fn given(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn known_keys_pass_and_those_without_effect_are_named() {
        let accepted = check(
            TABLE,
            &given(&[
                ("listenPort", " 9999 "),
                ("enableTopicList", "FALSE"),
                ("serverWorkerThreads", "16"),
            ]),
        )
        .unwrap();
        assert_eq!(accepted.values["listenPort"], "9999");
        assert_eq!(accepted.without_effect, ["serverWorkerThreads"]);
    }

    #[test]
    fn a_default_written_down_needs_no_warning() {
        let accepted = check(TABLE, &given(&[("serverWorkerThreads", "8")])).unwrap();
        assert!(accepted.without_effect.is_empty());
    }

    #[test]
    fn whatever_else_a_file_says_is_answered_by_a_sentence() {
        for (key, value, sentence) in [
            ("listenport", "1", "unknown key `listenport`, did you mean `listenPort`?"),
            (
                "enableTopiclst",
                "1",
                "unknown key `enableTopiclst`, did you mean `enableTopicList`?",
            ),
            ("nothingLikeIt", "1", "unknown key `nothingLikeIt`"),
            ("", "", "unknown key ``"),
            ("listenPort", "x", "`listenPort` must be a 32-bit integer, not `x`"),
            ("enableTopicList", "yes", "`enableTopicList` must be true or false, not `yes`"),
        ] {
            let problems = check(TABLE, &given(&[(key, value)])).unwrap_err();
            assert_eq!(problems.to_string(), sentence);
        }
    }

    #[test]
    fn everything_wrong_is_said_at_once_up_to_a_limit() {
        let many: BTreeMap<String, String> =
            (0..30).map(|n| (format!("{n:02}_nobody_knows"), String::new())).collect();
        let text = check(TABLE, &many).unwrap_err().to_string();
        assert_eq!(text.matches("unknown key").count(), 20);
        assert!(text.ends_with("; and 10 more"), "{text}");
    }
}
