//! The search language: terms that a message must all match.

use std::cell::LazyCell;

use admin::key_search::has_any_key;
use admin::text_search::{Body, Phrase};
use events::pattern::{Dialect, Pattern};
use json::Json;
use json::path::Path;
use protocol::id::encode_offset_id;
use protocol::properties::{self, name};
use protocol::record::Record;
use serde_json::json;

use crate::messages::path::{document, read_path};
use crate::messages::syntax;

/// Limit (Message browser): Text of a search.
const BYTES_MAX: usize = 4096;
/// Limit (Message browser): Terms in a search.
const TERMS_MAX: usize = 32;
/// Longer operators come first.
const OPERATORS: [&str; 8] = ["==", "!=", ">=", "<=", "=", ">", "<", "~"];

#[derive(Debug, Default)]
pub(crate) struct Filter {
    /// A message has one tag, so these are alternatives.
    tags: Vec<String>,
    terms: Vec<Term>,
    /// The terms that a message must not match.
    excluded: Vec<Term>,
}

#[derive(Debug)]
enum Term {
    /// One of these tags.
    Tags(Vec<String>),
    /// A key as it was given, and then its other stored forms.
    Key(Vec<String>),
    Id(String),
    Text(Phrase),
    /// A value at the path matches the pattern as `{"v": VALUE}`. Without a pattern, the path only has to exist.
    Field(Path, Option<Pattern>),
}

impl Filter {
    pub(crate) fn parse(query: &str) -> Result<Self, String> {
        if query.len() > BYTES_MAX {
            return Err(format!("the search is longer than {BYTES_MAX} bytes"));
        }
        let mut filter = Self::default();
        let mut rest = query.trim();
        while !rest.is_empty() {
            let negated = rest.strip_prefix('-');
            negated.map_or(Ok(()), syntax::check_negation)?;
            let follows = rest.len() < query.trim().len();
            let (term, after) = read_term(negated.unwrap_or(rest), follows)?;
            match term {
                _ if negated.is_some() => filter.excluded.push(term),
                Term::Tags(tags) => filter.tags.extend(tags),
                _ => filter.terms.push(term),
            }
            rest = after.trim_start();
            if filter.tags.len() + filter.terms.len() + filter.excluded.len() > TERMS_MAX {
                return Err(format!("the search has more than {TERMS_MAX} terms"));
            }
        }
        // The cheap conditions come first.
        filter
            .terms
            .sort_by_key(|term| (matches!(term, Term::Field(..)), matches!(term, Term::Text(..))));
        Ok(filter)
    }

    /// Parses the search in the parameter or field `q`.
    pub(crate) fn of_request(q: Option<&str>) -> api::Result<Self> {
        Self::parse(q.unwrap_or_default()).map_err(|it| api::Error::invalid_parameter("q", it))
    }

    /// Whether every message matches.
    pub(crate) fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.terms.is_empty() && self.excluded.is_empty()
    }

    /// Whether a term looks at the body.
    pub(crate) fn reads_body(&self) -> bool {
        let mut all = self.terms.iter().chain(&self.excluded);
        all.any(|term| matches!(term, Term::Text(..) | Term::Field(..)))
    }

    /// Makes each key also stand for the forms in which a serializer stores it.
    pub(crate) fn with_key_forms(mut self, forms_of: impl Fn(&str) -> Vec<String>) -> Self {
        for term in self.terms.iter_mut().chain(&mut self.excluded) {
            if let Term::Key(forms) = term {
                *forms = forms_of(&forms[0]);
            }
        }
        self
    }

    /// The forms of a key that all matching messages have.
    pub(crate) fn key(&self) -> Option<&[String]> {
        self.terms
            .iter()
            .find_map(|term| if let Term::Key(forms) = term { Some(&**forms) } else { None })
    }

    /// The id that the search asks for, and whether it was written as `id:`. A single term counts if it looks like an id.
    pub(crate) fn id(&self) -> Option<(&str, bool)> {
        let is_id = |text: &str| {
            text.len() >= 32 && text.bytes().all(|it| it.is_ascii_hexdigit()) || is_position(text)
        };
        self.terms.iter().find_map(|term| match term {
            Term::Id(id) => Some((&**id, true)),
            Term::Text(phrase) if self.terms.len() == 1 && is_id(phrase.text()) => {
                Some((phrase.text(), false))
            }
            _ => None,
        })
    }

    /// Whether a message of this broker matches. With `has_id`, the message is known to have the id that the search asks for.
    pub(crate) fn matches(&self, broker: &str, record: &Record<'_>, has_id: bool) -> bool {
        let has_tag = |tags: &[String]| {
            let own = properties::get(record.properties, name::TAGS);
            tags.iter().any(|tag| own == Some(tag.as_bytes()))
        };
        if !self.tags.is_empty() && !has_tag(&self.tags) {
            return false;
        }
        let text = Body::new(record.body);
        let body = LazyCell::new(|| document(text.shown()));
        let holds = |term: &Term| match term {
            Term::Tags(tags) => has_tag(tags),
            Term::Key(forms) => has_any_key(record.properties, forms),
            Term::Id(id) => is_named(broker, record, id),
            Term::Text(phrase) => phrase.is_in(record.properties, &text),
            Term::Field(path, pattern) => body.as_ref().is_some_and(|body| {
                path.search(body)
                    .iter()
                    .any(|value| pattern.as_ref().is_none_or(|it| accepts(it, value)))
            }),
        };
        let is_known = |term: &Term| match term {
            Term::Text(..) => has_id && self.terms.len() == 1,
            _ => has_id && matches!(term, Term::Id(_)),
        };
        self.terms.iter().all(|term| is_known(term) || holds(term))
            && !self.excluded.iter().any(holds)
    }
}

/// Reads one term, and returns the rest of the text. `follows` tells whether the search has an earlier term.
fn read_term(text: &str, follows: bool) -> Result<(Term, &str), String> {
    if text.starts_with("$.") || text.starts_with("$[") {
        let (path, rest) = read_path(text)?;
        let (pattern, rest) = condition(rest.trim_start())?;
        return Ok((Term::Field(path, pattern), rest));
    }
    if let Some((prefix @ ("tag" | "key" | "id"), rest)) = text.split_once(':') {
        let (value, is_quoted, rest) = word(rest.trim_start());
        if value.is_empty() {
            return Err(format!("`{prefix}:` needs a value"));
        }
        // The commas of a JSON key do not separate alternatives.
        let is_json_key = prefix == "key" && value.starts_with('{') && value.ends_with('}');
        if !is_quoted && !is_json_key {
            syntax::check_value(prefix, &value)?;
        }
        let term = match prefix {
            "tag" => Term::Tags(value.split("||").map(|tag| tag.trim().to_owned()).collect()),
            "key" => Term::Key(vec![value]),
            _ => Term::Id(value),
        };
        return Ok((term, rest));
    }
    let name = text
        .split_once("=\"")
        .filter(|(name, _)| !name.contains([' ', '"']) && !name.ends_with(['!', '=']));
    let quoted = name.map(|(name, _)| (name, word(&text[name.len() + 1..])));
    let (value, is_quoted, rest) = match quoted {
        Some((name, (value, true, rest))) => (format!("{name}={value}"), true, rest),
        _ => word(text),
    };
    if !is_quoted && !is_position(&value) {
        syntax::check_text(text, follows)?;
    }
    Ok((Term::Text(Phrase::parse(&value)?), rest))
}

/// Whether a text is `BROKER:QUEUE:OFFSET`, and not a time of day.
fn is_position(text: &str) -> bool {
    text.starts_with(char::is_alphabetic) && admin::locate::Position::parse(text).is_some()
}

fn is_named(broker: &str, record: &Record<'_>, id: &str) -> bool {
    let position =
        admin::locate::Position { broker, queue: record.queue_id, offset: record.queue_offset };
    properties::get_str(record.properties, name::UNIQ_KEY) == Some(id)
        || admin::locate::Position::parse(id) == Some(position)
        || encode_offset_id(record.store_host, record.physical_offset).eq_ignore_ascii_case(id)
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
        return syntax::check_comparison(text, false).map(|()| (None, text));
    };
    let (value, is_quoted, rest) = word(text[operator.len()..].trim_start());
    if !is_quoted {
        syntax::check_comparison(&value, true)?;
    }
    let unquoted =
        value.strip_prefix('\'').and_then(|it| it.strip_suffix('\'')).filter(|_| !is_quoted);
    let string = json!(unquoted.unwrap_or(&value)).to_string();
    let literal =
        json::parse(value.as_bytes()).ok().filter(|it| !is_quoted && it.value.is_scalar());
    let is_number = matches!(literal, Some(Json { value: json::Value::Number(_), .. }));
    // Without quotes, a value also matches the string that holds it.
    let values = match literal {
        Some(_) if is_number => format!(r#"{{"numeric":["=",{value}]}}"#),
        Some(_) => format!("{value},{string}"),
        None => string.clone(),
    };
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
            (protocol::kafka::HEADERS_PROPERTY, r#"[[1,"hop","a"],[2,"hop","b"]]"#),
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
            region="far north" ; level=warn ; $.id=9007199254740993 ; $.sum > 19.8 $.sum<=19.9 ; $.no = 17 ; $.no > 9 ; $.no = 17.0 ;
            hop=a ; hop=b ;
            $.city == "Köln West" ; $.city ~ West ; $.paid=true ; $.items.name=cable ; $.items[0].name='lamp' ;
            $.items[*].name != lamp ; $["a b"] ; $['a b'] ; $.items[-1].name=cable ;
            $..name=lamp ; $.sum != 3 lamp ; -tag:new ; lamp -sofa ; -"17 18" ; -$.none ; -key:k ; -id:b:1:8"#;
        for query in found.split(';') {
            assert!(matches(query), "{query}");
        }
        let not_found = r#"lamp sofa ; "lamp cable" ; cluster ; ABC ; l.mp ; tag:pai ; key:k ; id:b:1:8 ; region=far ;
            $.id=9007199254740992 ; $.sum > 19.9 ; $.sum = "19.90" ; $.items[1].name=lamp ; $.none ; $.none != 1 ;
            $.no != 17 ; hop=c ; -hop=b ; -tag:new||paid ; -LAMP ; cable -$.paid=true ; -key:k1 ; -region="far north""#;
        for query in not_found.split(';') {
            assert!(!matches(query), "{query}");
        }
    }

    #[test]
    fn a_wrong_search_is_refused_with_the_reason() {
        let long = "x".repeat(BYTES_MAX + 1);
        let many = "x ".repeat(TERMS_MAX + 1);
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
