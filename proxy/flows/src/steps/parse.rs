//! The step `parse`, which converts text in a charset to JSON.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};
use events::event::Event;
use events::event::message::PARTITION_KEY;
use formats::connect;
use regex::Regex;

use super::conversion::compile_regex;
use super::edits::Location;
use crate::budget::{Budget, check_length};
use crate::data;
use crate::delimited::{Csv, object};
use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::operand::Operand;
use crate::path::{Found, View};

#[derive(Debug)]
pub(crate) struct Parse {
    format: Format,
    charset: &'static Encoding,
    /// The field that has the text. Without it, the text is the data.
    path: Option<Operand>,
    into: Option<Location>,
}

#[derive(Debug)]
enum Format {
    Json,
    /// JSON whose key and value can have the schema of Kafka Connect around them.
    Debezium,
    Csv(Csv),
    Regex(Regex),
    /// Only the charset is converted.
    Text,
}

impl Parse {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        let is_short = field.node.as_str().is_some();
        let names = ["json", "debezium", "csv", "regex", "text"].map(|name| (name, name));
        let name = match field.get("format") {
            _ if is_short => field.choice(&names)?,
            Some(format) => format.choice(&names)?,
            None if field.get("regex").is_some() => "regex",
            None => return Err(field.missing("format")),
        };
        let (format, own_fields): (_, &[&str]) = match name {
            "json" => (Format::Json, &[]),
            "debezium" => (Format::Debezium, &[]),
            "csv" => (Format::Csv(Csv::compile(field)?), &["columns", "header", "delimiter"]),
            "regex" => (Format::Regex(named_groups(&field.required("regex")?)?), &["regex"]),
            _ => (Format::Text, &[]),
        };
        if !is_short {
            field.only(&[&["format", "charset", "path", "into"][..], own_fields].concat())?;
        }
        let path = field.optional("path", Operand::compile)?.filter(|path| path.text() != "$.data");
        let charset = field.optional("charset", |charset| match path {
            Some(_) => {
                Err(charset.error("applies only to the whole data; a field is already Unicode"))
            }
            None => {
                Encoding::for_label_no_replacement(charset.text()?.as_bytes()).ok_or_else(|| {
                    charset.error(
                        "must be the name of a charset, such as `gbk`, `shift_jis` or `latin1`",
                    )
                })
            }
        })?;
        let into = field.optional("into", Location::compile_in_data)?;
        Ok(Self { format, charset: charset.unwrap_or(UTF_8), path, into })
    }

    /// Returns one event, except for CSV, where it returns one for each record.
    pub(super) fn apply(&self, event: &Event, budget: &mut Budget) -> Result<Vec<Event>, Failure> {
        let rekeyed = self.with_plain_key(event)?;
        let event = rekeyed.as_ref().unwrap_or(event);

        let view = View::new(event);
        let found = self.path.as_ref().map(|path| path.require(&view)).transpose()?;
        let text = match &found {
            Some(found) => found.text(),
            None if matches!(self.format, Format::Json | Format::Debezium)
                && self.charset == UTF_8 =>
            {
                self.decode(event.readable_data().map_err(Failure::new)?)?
            }
            None => self.decode(event.data.as_deref().unwrap_or_default())?,
        };
        let store = |value: Found<'_>| match &self.into {
            Some(location) => location.store(&view, &value.json()),
            None => Ok(data::replaced(event, value)),
        };
        let value = match &self.format {
            Format::Json => checked_json(&text)?,
            Format::Debezium => match connect::payload(&text).map_err(Failure::new)? {
                Some(payload) => {
                    check_length(&payload)?;
                    Found::Json(payload.into())
                }
                None => checked_json(&text)?,
            },
            Format::Regex(regex) => Found::Json(captures(regex, &text)?.into()),
            Format::Text => Found::Text(&text),
            Format::Csv(csv) => {
                let mut events = Vec::new();
                let count = csv.read(&text, |record| {
                    let mut result = store(Found::Json(record.into()))?;
                    result.id = data::derived_id(&event.id, events.len());
                    budget.create(&result)?;
                    events.push(result);
                    Ok(())
                })?;
                if count == 0 && !csv.has_named_columns() {
                    // Most likely each message is one record, which would otherwise disappear as a header.
                    return Err(Failure::new(
                        "the CSV has no record after its header; if the messages have no header, set `columns`",
                    ));
                }
                return Ok(events);
            }
        };
        Ok(vec![store(value)?])
    }

    /// The event without the schema in its key, if this step removes one. A deletion needs that too,
    /// or it would no longer have the key of the rows that it deletes.
    pub(crate) fn with_plain_key(&self, event: &Event) -> Result<Option<Event>, Failure> {
        let is_wanted = matches!(self.format, Format::Debezium) && self.path.is_none();
        let Some(key) = event.key().filter(|_| is_wanted) else { return Ok(None) };
        let key = String::from_utf8_lossy(&key);
        let Some(plain) = connect::payload(&key).map_err(Failure::new)? else { return Ok(None) };

        let mut result = event.clone();
        result.set_key(&plain);
        // The group of a record is its key, or a substitute for a long one.
        if event.attribute(PARTITION_KEY).is_some() {
            result.set(PARTITION_KEY, &plain).map_err(Failure::new)?;
        }
        Ok(Some(result))
    }

    /// A byte order mark takes precedence over the charset.
    fn decode<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, str>, Failure> {
        let (charset, mark) = Encoding::for_bom(bytes).unwrap_or((self.charset, 0));
        charset.decode_without_bom_handling_and_without_replacement(&bytes[mark..]).ok_or_else(
            || {
                let name = charset.name();
                Failure::new(format!("the data is not valid {name}; set `charset` to its encoding"))
            },
        )
    }
}

fn checked_json(text: &str) -> Result<Found<'_>, Failure> {
    json::parse(text.as_bytes()).map_err(|why| Failure::new(format!("the text is {why}")))?;
    Ok(Found::Json(text.trim_ascii().into()))
}

fn named_groups(field: &Field<'_>) -> Checked<Regex> {
    let regex = compile_regex(field)?;
    if regex.capture_names().flatten().next().is_none() {
        return Err(field.error(r"must have a named group, such as `(?<level>\w+)`"));
    }
    Ok(regex)
}

/// A group that does not take part in the match is absent.
fn captures(regex: &Regex, text: &str) -> Result<String, Failure> {
    // A line usually ends with a line break, before which `$` would not match.
    let captures = regex.captures(text.trim_end_matches(['\r', '\n']));
    let captures = captures.ok_or_else(|| Failure::new("the text does not match `regex`"))?;
    let names = regex.capture_names().flatten();
    object(names.filter_map(|name| Some((name, captures.name(name)?.as_str()))))
}
