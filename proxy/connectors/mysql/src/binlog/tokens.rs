//! Splits a logged statement into words, and finds the names of tables in it.

use crate::column::TableName;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Token {
    Word(String),
    Quoted(String),
    Sign(char),
}

impl Token {
    /// The change in the depth of parentheses.
    pub(super) fn nesting(&self) -> i32 {
        i32::from(*self == Self::Sign('(')) - i32::from(*self == Self::Sign(')'))
    }

    pub(super) fn is(&self, keyword: &str) -> bool {
        matches!(self, Self::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Word(name) | Self::Quoted(name) => Some(name),
            Self::Sign(_) => None,
        }
    }
}

/// The tokens before the first of the keywords that is outside parentheses.
pub(super) fn until<'t>(tokens: &'t [Token], keywords: &[&str]) -> &'t [Token] {
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += token.nesting();
        depth == 0 && keywords.iter().any(|word| token.is(word))
    });
    &tokens[..end.unwrap_or(tokens.len())]
}

/// Everything that could be the name of a table.
pub(super) fn names(mut tokens: &[Token], database: &str) -> Vec<TableName> {
    let mut names = Vec::new();
    while !tokens.is_empty() {
        let found = table_name(tokens, database);
        tokens = found.as_ref().map_or(&tokens[1..], |(_, rest)| *rest);
        names.extend(found.map(|(name, _)| name));
    }
    names
}

/// The name at the start, and the tokens behind it.
pub(super) fn table_name<'t>(
    tokens: &'t [Token],
    database: &str,
) -> Option<(TableName, &'t [Token])> {
    let (database, table, rest) = match tokens {
        [first, Token::Sign('.'), Token::Word(table) | Token::Quoted(table), rest @ ..] => {
            (first.name()?, table.as_str(), rest)
        }
        [first, rest @ ..] => (database, first.name()?, rest),
        [] => return None,
    };
    Some((TableName { database: database.to_owned(), table: table.to_owned() }, rest))
}

pub(crate) fn tokens(mut sql: &str) -> Vec<Token> {
    let is_letter = |it: char| it.is_ascii_alphanumeric() || "_$".contains(it) || !it.is_ascii();
    let mut tokens = Vec::new();
    while let Some(first) = sql.chars().next() {
        let behind = |end: &str| sql.split_once(end).map_or("", |(_, rest)| rest);
        let is_dashes =
            sql.strip_prefix("--").is_some_and(|it| it.starts_with(char::is_whitespace));
        sql = if let Some(code) = sql.strip_prefix("/*!").or_else(|| sql.strip_prefix("/*M!")) {
            code.trim_start_matches(|it: char| it.is_ascii_digit())
        } else if sql.starts_with("/*") {
            behind("*/")
        } else if first == '#' || is_dashes {
            behind("\n")
        } else if let Some(rest) = sql.strip_prefix("*/") {
            rest
        } else if let '`' | '"' | '\'' = first {
            let (text, rest) = quoted(&sql[1..], first);
            tokens.push(if first == '\'' { Token::Sign(first) } else { Token::Quoted(text) });
            rest
        } else if is_letter(first) {
            let (word, rest) = sql.split_at(sql.find(|it| !is_letter(it)).unwrap_or(sql.len()));
            tokens.push(Token::Word(word.to_owned()));
            rest
        } else {
            tokens.extend((!first.is_whitespace()).then_some(Token::Sign(first)));
            &sql[1..]
        };
    }
    tokens
}

/// Returns the text up to the closing quote, and what follows it.
fn quoted(sql: &str, quote: char) -> (String, &str) {
    let mut text = String::new();
    let mut letters = sql.chars();
    while let Some(letter) = letters.next() {
        if letter == quote && !letters.as_str().starts_with(quote) {
            break;
        }
        let is_escape = letter == quote || (letter == '\\' && quote == '\'');
        text.extend(if is_escape { letters.next() } else { Some(letter) });
    }
    (text, letters.as_str())
}
