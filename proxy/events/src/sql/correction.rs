//! Rewrites a condition in another notation, such as that of JavaScript or SQL92, as an expression.

use super::parser;
use super::tokens::{self, Kind, Token};

/// A longer correction would not be read in a message.
const TEXT_BYTES_MAX: usize = 300;

/// The valid expression that `text` probably means. A name is a field of the data, unless it `is_attribute`.
pub(crate) fn corrected(text: &str, is_attribute: &dyn Fn(&str) -> bool) -> Option<String> {
    let (tokens, _) = tokens::split(text);
    if tokens.last()?.end() > TEXT_BYTES_MAX {
        return None;
    }

    let mut result = String::new();
    let mut end = 0;
    for (index, token) in tokens.iter().enumerate() {
        let follows_equality = index > 0 && tokens[index - 1].is("= == === <> != !==");
        let replacement = replacement(token, follows_equality, is_attribute);

        let joins_words = result.ends_with(char::is_alphanumeric)
            && replacement.starts_with(char::is_alphanumeric);
        if (token.at > end || joins_words) && !result.ends_with(' ') {
            result.push(' ');
        }
        let is_spaced = result.ends_with(' ');
        result.push_str(if is_spaced { replacement.trim_start() } else { &replacement });
        end = token.end();
    }

    let result = result.trim();
    parser::parse(result, "").is_ok().then(|| result.to_owned())
}

fn replacement(
    token: &Token<'_>,
    follows_equality: bool,
    is_attribute: &dyn Fn(&str) -> bool,
) -> String {
    let text = token.text;
    match token.kind {
        Kind::Sign => match text {
            "&&" | "&" => " AND ",
            "|" => " OR ",
            "!" => "NOT ",
            "===" => "=",
            "!==" => "<>",
            "=>" => ">=",
            "=<" => "<=",
            "[" => "(",
            "]" => ")",
            "${" | "{" | "}" => "",
            other => other,
        }
        .to_owned(),
        Kind::Text if text.starts_with('"') => {
            format!("'{}'", text.trim_matches('"').replace('\'', "''"))
        }
        Kind::Path if text.starts_with("$data") => format!("$.{}", &text[1..]),
        Kind::Name if text.starts_with("data.") || text.starts_with("data[") || text == "data" => {
            format!("$.{text}")
        }
        Kind::Name if is_attribute(text) => match text {
            "TAGS" | "KEYS" => format!("$.{}", text.to_ascii_lowercase()),
            _ => format!("$.{}", text.strip_prefix("CE_").unwrap_or(text)),
        },
        Kind::Name if follows_equality => format!("'{text}'"),
        Kind::Name => format!("$.data.{text}"),
        _ => text.to_owned(),
    }
}
