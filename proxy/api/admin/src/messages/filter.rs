//! The search language: terms that a message must all match.

use std::cell::LazyCell;

use events::pattern::{Dialect, Pattern};
use json::Json;
use json::path::Path;
use protocol::id::encode_offset_id;
use protocol::properties::{self, KEY_SEPARATOR, name};
use protocol::record::Record;
use regex::bytes::{Regex, RegexBuilder};
use serde_json::json;

use crate::messages::path::{document, read_path};

const BYTES_MAX: usize = 4096;
const TERMS_MAX: usize = 32;
/// Longer operators come first.
const OPERATORS: [&str; 8] = ["==", "!=", ">=", "<=", "=", ">", "<", "~"];

#[derive(Debug, Default)]
pub(crate) struct Filter {
    /// A message has one tag, so these are alternatives.
    tags: Vec<String>,
    terms: Vec<Term>,
}

#[derive(Debug)]
enum Term {
    Key(String),
    Id(String),
    /// Text in the body, the tag, a key or a user's property. `NAME=VALUE` also matches that property.
    Text(String, Regex),
    /// A value at the path matches the pattern as `{"v": VALUE}`. Without a pattern, the path only has to exist.
    Field(Path, Option<Pattern>),
}

impl Filter {
    pub(crate) fn parse(query: &str) -> Result<Self, String> {
        if query.len() > BYTES_MAX {
            return Err(format!("the search is longer than {BYTES_MAX} bytes"));
        }
        let (mut filter, mut rest) = (Self::default(), query.trim());
        while !rest.is_empty() {
            rest = filter.read_term(rest)?.trim_start();
            if filter.tags.len() + filter.terms.len() > TERMS_MAX {
                return Err(format!("the search has more than {TERMS_MAX} terms"));
            }
        }
        // The cheap conditions come first.
        filter
            .terms
            .sort_by_key(|term| (matches!(term, Term::Field(..)), matches!(term, Term::Text(..))));
        Ok(filter)
    }

    fn read_term<'q>(&mut self, text: &'q str) -> Result<&'q str, String> {
        if text.starts_with("$.") || text.starts_with("$[") {
            let (path, rest) = read_path(text)?;
            let (pattern, rest) = condition(rest.trim_start())?;
            self.terms.push(Term::Field(path, pattern));
            return Ok(rest);
        }
        if let Some((prefix @ ("tag" | "key" | "id"), rest)) = text.split_once(':') {
            let (value, _, rest) = word(rest.trim_start());
            match prefix {
                _ if value.is_empty() => return Err(format!("`{prefix}:` needs a value")),
                "tag" => self.tags.extend(value.split("||").map(|tag| tag.trim().to_owned())),
                "key" => self.terms.push(Term::Key(value)),
                _ => self.terms.push(Term::Id(value)),
            }
            return Ok(rest);
        }
        let name = text.split_once("=\"").filter(|(name, _)| !name.contains([' ', '"']));
        let quoted = name.map(|(name, _)| (name, word(&text[name.len() + 1..])));
        let (value, rest) = match quoted {
            Some((name, (value, true, rest))) => (format!("{name}={value}"), rest),
            _ => {
                let (value, _, rest) = word(text);
                (value, rest)
            }
        };
        let regex = RegexBuilder::new(&regex::escape(&value)).case_insensitive(true).build();
        self.terms.push(Term::Text(value, regex.map_err(|error| error.to_string())?));
        Ok(rest)
    }

    /// Whether a term looks at the body.
    pub(crate) fn reads_body(&self) -> bool {
        self.terms.iter().any(|term| matches!(term, Term::Text(..) | Term::Field(..)))
    }

    /// A key that all matching messages have.
    pub(crate) fn key(&self) -> Option<&str> {
        self.terms
            .iter()
            .find_map(|term| if let Term::Key(key) = term { Some(&**key) } else { None })
    }

    /// The id that the search asks for, and whether it was written as `id:`. A single term counts if it looks like an id.
    pub(crate) fn id(&self) -> Option<(&str, bool)> {
        let is_id = |text: &str| text.len() >= 32 && text.bytes().all(|it| it.is_ascii_hexdigit());
        self.terms.iter().find_map(|term| match term {
            Term::Id(id) => Some((&**id, true)),
            Term::Text(text, _) if self.terms.len() == 1 && is_id(text) => Some((&**text, false)),
            _ => None,
        })
    }

    /// Whether a message of this broker matches. With `has_id`, the message is known to have the id that the search asks for.
    pub(crate) fn matches(&self, broker: &str, record: &Record<'_>, has_id: bool) -> bool {
        let property = |name: &str| properties::get(record.properties, name);
        let has_tag = |tag: &String| property(name::TAGS) == Some(tag.as_bytes());
        if !self.tags.is_empty() && !self.tags.iter().any(has_tag) {
            return false;
        }
        let body = LazyCell::new(|| document(record.body));
        self.terms.iter().all(|term| match term {
            Term::Key(key) => property(name::KEYS).is_some_and(|keys| {
                keys.split(|byte| *byte == KEY_SEPARATOR).any(|one| one == key.as_bytes())
            }),
            Term::Id(id) => has_id || is_named(broker, record, id),
            Term::Text(..) if has_id && self.terms.len() == 1 => true,
            Term::Text(text, regex) => {
                regex.is_match(record.body) || has_property(record, text, regex)
            }
            Term::Field(path, pattern) => body.as_ref().is_some_and(|body| {
                path.search(body)
                    .iter()
                    .any(|value| pattern.as_ref().is_none_or(|it| accepts(it, value)))
            }),
        })
    }
}

fn is_named(broker: &str, record: &Record<'_>, id: &str) -> bool {
    let position =
        admin::locate::Position { broker, queue: record.queue_id, offset: record.queue_offset };
    properties::get_str(record.properties, name::UNIQ_KEY) == Some(id)
        || admin::locate::Position::parse(id) == Some(position)
        || encode_offset_id(record.store_host, record.physical_offset).eq_ignore_ascii_case(id)
}

fn has_property(record: &Record<'_>, text: &str, regex: &Regex) -> bool {
    let pair = text.split_once('=').map(|(name, value)| (name.as_bytes(), value.as_bytes()));
    properties::pairs(record.properties).any(|(name, value)| {
        // Brokers add the same properties to all messages, so a word in them would match everything.
        let is_own = || match std::str::from_utf8(name) {
            Ok(name::UNIQ_KEY) => value == text.as_bytes(),
            Ok(name::TAGS | name::KEYS) | Err(_) => true,
            Ok(name) => !properties::is_reserved(name),
        };
        pair == Some((name, value)) || regex.is_match(value) && is_own()
    })
}

fn accepts(pattern: &Pattern, value: &Json<'_>) -> bool {
    let mut document = String::from("{\"v\":");
    value.value.write(&mut document);
    document.push('}');
    pattern.matches_document(document.as_bytes()) == Ok(true)
}

/// Reads one word or one quoted phrase. Also returns whether it was quoted, and the rest of the text.
fn word(text: &str) -> (String, bool, &str) {
    let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
    if text.starts_with('"')
        && let Some(Ok(phrase)) = strings.next()
        && let rest = &text[strings.byte_offset()..]
        && rest.chars().next().is_none_or(char::is_whitespace)
    {
        return (phrase, true, rest);
    }
    // Quotes are otherwise ordinary characters, so that a piece of a JSON body can be pasted.
    let (word, rest) = text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()));
    (word.to_owned(), false, rest)
}

/// Reads the comparison after a path, if there is one.
fn condition(text: &str) -> Result<(Option<Pattern>, &str), String> {
    let Some(operator) = OPERATORS.into_iter().find(|it| text.starts_with(it)) else {
        return Ok((None, text));
    };
    let (value, is_quoted, rest) = word(text[operator.len()..].trim_start());
    let unquoted =
        value.strip_prefix('\'').and_then(|it| it.strip_suffix('\'')).filter(|_| !is_quoted);
    let string = json!(unquoted.unwrap_or(&value)).to_string();
    let literal =
        json::parse(value.as_bytes()).ok().filter(|it| !is_quoted && it.value.is_scalar());
    let is_number = matches!(literal, Some(Json { value: json::Value::Number(_), .. }));
    // Without quotes, 17 matches both the number and the string.
    let values = if literal.is_some() { format!("{value},{string}") } else { string.clone() };
    let pattern = match operator {
        _ if value.is_empty() && !is_quoted => {
            return Err(format!("`{operator}` needs a value after it"));
        }
        "=" | "==" => format!(r#"{{"v":[{values}]}}"#),
        "!=" => format!(r#"{{"$not":{{"v":[{values}]}}}}"#),
        "~" => format!(r#"{{"v":[{{"contains":{string}}}]}}"#),
        _ if is_number => format!(r#"{{"v":[{{"numeric":["{operator}",{value}]}}]}}"#),
        _ => return Err(format!("`{operator}` compares numbers, and `{value}` is not a number")),
    };
    let pattern = Pattern::parse(&pattern, Dialect::Ferro);
    Ok((Some(pattern.map_err(|error| format!("cannot compare with `{value}`: {error}"))?), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = r#"{"id": 9007199254740993, "sum": 19.90, "no": "17", "city": "Köln West", "paid": true,
        "items": [{"name": "lamp"}, {"name": "cable"}], "a b": null, "log": "level=warn"}"#;

    fn matches(query: &str) -> bool {
        let host = "127.0.0.1:10911".parse().unwrap();
        let properties = properties::encode([
            ("TAGS", "paid"),
            ("KEYS", "k1 k:2"),
            ("UNIQ_KEY", "ABC1"),
            ("CLUSTER", "DefaultCluster"),
            ("region", "far north"),
        ]);
        let record = Record {
            body_crc: 0,
            queue_id: 1,
            flag: 0,
            queue_offset: 7,
            physical_offset: 100,
            sys_flag: 0,
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 2,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: BODY.as_bytes(),
            topic: "T",
            properties: &properties,
        };
        Filter::parse(query).unwrap().matches("b", &record, false)
    }

    #[test]
    fn a_message_must_match_every_term() {
        let found = r#" ; LAMP cable ; "köln west" ; "paid": true ; north ; k1 ; ABC1 ; tag:paid ; tag:new tag:paid ;
            tag:new||paid ; key:k:2 ; key: "k1" ; id:ABC1 ; id:b:1:7 ; id:7F00000100002A9F0000000000000064 ;
            region="far north" ; level=warn ; $.id=9007199254740993 ; $.sum > 19.8 $.sum<=19.9 ; $.no = 17 ;
            $.city == "Köln West" ; $.city ~ West ; $.paid=true ; $.items.name=cable ; $.items[0].name='lamp' ;
            $.items[*].name != lamp ; $["a b"] ; $['a b'] ; $.items[-1].name=cable ;
            $..name=lamp ; $.sum != 3 lamp"#;
        for query in found.split(';') {
            assert!(matches(query), "{query}");
        }
        let not_found = r#"lamp sofa ; "lamp cable" ; cluster ; ABC ; l.mp ; tag:pai ; key:k ; id:b:1:8 ; region=far ;
            $.id=9007199254740992 ; $.sum > 19.9 ; $.sum = "19.90" ; $.items[1].name=lamp ; $.none ; $.none != 1 ;
            $.no != 17"#;
        for query in not_found.split(';') {
            assert!(!matches(query), "{query}");
        }
    }

    #[test]
    fn a_wrong_search_is_refused_with_the_reason() {
        let (long, many) = ("x".repeat(BYTES_MAX + 1), "x ".repeat(TERMS_MAX + 1));
        for (query, reason) in [
            ("tag:", "needs a value"),
            ("$.a >", "needs a value"),
            ("$.a > x", "not a number"),
            ("$..a..b", "not a valid path"),
            ("$.a[x]", "not a valid path"),
            (&long, "4096 bytes"),
            (&many, "32 terms"),
        ] {
            assert!(Filter::parse(query).unwrap_err().contains(reason), "{query}");
        }
    }
}
