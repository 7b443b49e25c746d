//! Recognizes the syntax of other search languages. As plain text, it would find nothing and look like an answer.

use std::sync::LazyLock;

use regex::Regex;

const QUOTE: &str = "to search for it as text, put it in double quotes";

/// The patterns for a term that is not quoted, each with advice. A pattern sees the term and the rest of the search.
const MISTAKES: [(&str, &str); 10] = [
    (
        r"^(?:OR|\|\|?)(?:\s|$)|^[^\s|]+\|\|",
        "all terms must match, and only tags have alternatives, as in tag:a||b",
    ),
    (r"^(?:AND|&&?)(?:\s|$)|^[^\s&]+&&", "terms that must all match are separated by spaces"),
    (
        r"^NOT(?:\s|$)|^not\s+(?:tag:|key:|id:|\$[.\[])|^!(?:[A-Za-z$]|\s|$)",
        "a minus sign excludes a term, as in -tag:web",
    ),
    (r"^\+[A-Za-z]|^\(", "all terms must match, and they cannot be grouped"),
    (
        r"^(?i:offset|queue|partition|broker|topic|time|since|until|from|to|after|before)[:：]",
        "the queue, the offset and the period are separate parameters",
    ),
    (
        r"^(?i:tags?|keys?|id|msgid|body|text)[:：]|^[A-Za-z_][A-Za-z0-9_.]*:(?:[^\s/]|/[^/])",
        "the prefixes are tag:, key: and id:, and a property is written NAME=VALUE",
    ),
    (
        r#"^(?:\$?[A-Za-z_][A-Za-z0-9_.]*)?(?:[!<>=]=|[<>~])[\d"'-]|^\$?[A-Za-z_][A-Za-z0-9_.]*(?:[!=]=|[<>]=?|~)\w|^\$[A-Za-z][A-Za-z0-9_.]*=|^(?:[!<>=]?=|<>|[<>~])(?:\s|$)"#,
        "a field is compared as in $.total > 10, and a property as in region=north",
    ),
    (
        r"^\*|^\S*\*(?:\s|$)|^\w+\*\w|^\S*\.\*|^\^\w|^/\S*[\[\\|^]\S*/(?:\s|$)",
        "there are no wildcards or regular expressions, and text matches any part of a message",
    ),
    (r"^'[^']*'(?:\s|$)|^[“‘]", "a phrase needs straight double quotes"),
    (r#"^"[^"]*$"#, "the closing quote is missing"),
];

static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    MISTAKES.iter().map(|(it, _)| Regex::new(it).expect("the patterns are tested")).collect()
});

/// Checks the text term at the start of `text`. `follows` tells whether the search has an earlier term.
pub(crate) fn check_text(text: &str, follows: bool) -> Result<(), String> {
    let (word, rest) = text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()));
    // In lower case, these words are operators only between two terms.
    let is_between = follows && !rest.trim().is_empty();
    let operator = ["OR", "AND"].into_iter().find(|it| is_between && it.eq_ignore_ascii_case(word));
    match PATTERNS.iter().position(|it| it.is_match(operator.unwrap_or(text))) {
        Some(index) => Err(refusal(word, MISTAKES[index].1)),
        None => Ok(()),
    }
}

/// Checks the value of `tag:`, `key:` or `id:` that is not quoted.
pub(crate) fn check_value(prefix: &str, value: &str) -> Result<(), String> {
    let is_wrong = |one: &str| {
        one.is_empty() || one.starts_with(['!', '(', '"', '\'']) || one.contains(['*', ',', '|'])
    };
    let is_wrong = if prefix == "tag" { value.split("||").any(is_wrong) } else { is_wrong(value) };
    let advice = "the value must be exact, and only tags have alternatives, as in tag:a||b";
    if is_wrong { Err(refusal(&format!("{prefix}:{value}"), advice)) } else { Ok(()) }
}

/// Checks the text after a path that has no comparison, or the value of a comparison that is not quoted.
pub(crate) fn check_comparison(text: &str, is_value: bool) -> Result<(), String> {
    const WORDS: [&str; 6] = ["between", "contains", "in", "is", "like", "matches"];
    let word = text.split_whitespace().next().unwrap_or_default();
    let is_wrong = match is_value {
        true => {
            word.starts_with(['=', '~', '<', '>', '*'])
                || word.ends_with('*')
                || word.contains("||")
        }
        false => word.starts_with(':') || WORDS.iter().any(|it| it.eq_ignore_ascii_case(word)),
    };
    let advice = "the operators are =, !=, <, <=, >, >= and ~, and each takes one exact value";
    if is_wrong { Err(refusal(word, advice)) } else { Ok(()) }
}

/// Checks the text after a leading minus sign.
pub(crate) fn check_negation(text: &str) -> Result<(), String> {
    let is_term = |first: char| first != '-' && !first.is_whitespace() && !first.is_ascii_digit();
    if text.starts_with(is_term) {
        return Ok(());
    }
    let word = text.split(char::is_whitespace).next().unwrap_or_default();
    Err(refusal(&format!("-{word}"), r#"a minus sign excludes a term, as in -lamp or -"17""#))
}

fn refusal(term: &str, advice: &str) -> String {
    format!("the search does not understand `{term}`: {advice}; {QUOTE}")
}
