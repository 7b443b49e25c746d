//! The step `parse`, which converts text in a charset to JSON.

use std::borrow::Cow;
use std::collections::HashSet;

use csv::{ReaderBuilder, StringRecord};
use encoding_rs::{Encoding, UTF_8};
use events::event::Event;
use events::event::message::PARTITION_KEY;
use formats::connect;
use json::scan;
use regex::Regex;

use super::conversion::compile_regex;
use super::edits::Location;
use crate::budget::{Budget, check_length};
use crate::data;
use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::operand::Operand;
use crate::path::{Found, View};

/// Limit (Flow steps): Columns of CSV.
const COLUMNS_MAX: usize = 1000;
/// The delimiters that are detected, in the order of preference.
const DELIMITERS: [u8; 4] = *b",;\t|";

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

#[derive(Debug)]
struct Csv {
    columns: Option<StringRecord>,
    has_header: bool,
    delimiter: Option<u8>,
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
                csv.read(&text, |record| {
                    let mut result = store(Found::Json(record.into()))?;
                    result.id = data::derived_id(&event.id, events.len());
                    budget.create(&result)?;
                    events.push(result);
                    Ok(())
                })?;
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

impl Csv {
    fn compile(field: &Field<'_>) -> Checked<Self> {
        let columns = field.optional("columns", |columns| {
            let items = columns.items_up_to(COLUMNS_MAX)?;
            let names: StringRecord = items.iter().map(Field::text).collect::<Checked<_>>()?;
            check_columns(&names).map_err(|failure| columns.error(failure))?;
            Ok(names)
        })?;
        let has_header =
            field.optional("header", Field::boolean)?.unwrap_or_else(|| columns.is_none());
        if columns.is_none() && !has_header {
            return Err(field.missing("columns"));
        }
        let delimiter =
            field.optional("delimiter", |delimiter| match delimiter.text()?.as_bytes() {
                [byte] if !matches!(byte, b'"' | b'\r' | b'\n') => Ok(*byte),
                _ => Err(delimiter.error(
                    r#"must be one ASCII character; write a tab as "\t", in double quotes"#,
                )),
            })?;
        Ok(Self { columns, has_header, delimiter })
    }

    /// Passes each record to `emit` as a JSON object of strings.
    fn read(
        &self,
        text: &str,
        mut emit: impl FnMut(String) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (text, delimiter) = self.find_delimiter(text)?;
        // The library accepts an unclosed quote, and would return all later records as one field.
        if ends_in_quotes(text, delimiter) {
            return Err(Failure::new(
                "a field of the CSV begins with a quote that is never closed",
            ));
        }
        let mut builder = ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(delimiter);
        let is_blank = |field: &str| field.trim().is_empty();
        let records = builder.from_reader(text.as_bytes()).into_records();
        let mut records = records.filter(|it| !it.as_ref().is_ok_and(|it| it.iter().all(is_blank)));
        let header = if self.has_header { records.next() } else { None };
        let header = header.transpose().map_err(Failure::new)?.unwrap_or_default();
        // If the header has a blank after each delimiter, the blanks in the records are not data either.
        let is_padded = self.columns.is_none()
            && header.len() > 1
            && header.iter().skip(1).all(|it| it.starts_with(' '));
        let names: StringRecord = header.iter().map(unpadded).collect();
        let columns = self.columns.as_ref().unwrap_or(&names);
        let named = (0..columns.len()).rfind(|at| !columns[*at].is_empty()).map_or(0, |at| at + 1);
        // A first column without a name usually has row numbers. Other columns without a name must be empty.
        let is_kept = |at: usize| {
            columns
                .get(at)
                .is_some_and(|name| at == 0 || !name.is_empty() || self.columns.is_some())
        };
        let kept = || (0..columns.len()).filter(|at| is_kept(*at));
        check_columns(&kept().map(|at| &columns[at]).collect())?;
        let mut count = 0;
        let mut first_width = None;
        for record in records {
            let mut record = record.map_err(Failure::new)?;
            count += 1;
            // A record that is wider than the first one probably has a delimiter in a value.
            let width_max = columns.len().max(*first_width.get_or_insert_with(|| record.len()));
            if !(named..=width_max).contains(&record.len())
                || record.iter().enumerate().any(|(at, field)| !is_kept(at) && !is_blank(field))
            {
                let found = record.len();
                let wanted = kept().count();
                let delimiter = char::from(delimiter);
                return Err(Failure::new(format!(
                    "CSV record {count} has {found} fields, but there are {wanted} columns with a name; the \
                     delimiter is {delimiter:?}"
                )));
            }
            if is_padded {
                record = record.iter().map(unpadded).collect();
            }
            emit(object(kept().filter_map(|at| Some((&columns[at], record.get(at)?))))?)?;
        }
        if count == 0 && self.columns.is_none() {
            // Most likely each message is one record, which would otherwise disappear as a header.
            return Err(Failure::new(
                "the CSV has no record after its header; if the messages have no header, set `columns`",
            ));
        }
        Ok(())
    }

    /// Returns the text without Excel's line `sep=;`, and its delimiter.
    fn find_delimiter<'t>(&self, text: &'t str) -> Result<(&'t str, u8), Failure> {
        if let [b's', b'e', b'p', b'=', named, b'\r' | b'\n', ..] = text.as_bytes() {
            return Ok((&text[5..], self.delimiter.unwrap_or(*named)));
        }
        let unquoted =
            text.trim_start_matches([' ', '\r', '\n']).split('"').step_by(2).flat_map(str::bytes);
        let line = unquoted.take_while(|byte| !matches!(byte, b'\r' | b'\n'));
        let count = |delimiter: u8| line.clone().filter(|byte| *byte == delimiter).count();
        let fits = |delimiter: &u8| match &self.columns {
            Some(columns) => columns.len() > 1 && count(*delimiter) + 1 == columns.len(),
            None => count(*delimiter) > 0,
        };
        let mut candidates = DELIMITERS.into_iter().filter(fits);
        let found = match self.columns {
            Some(_) => candidates.next(),
            None => candidates.rev().max_by_key(|it| count(*it)),
        };
        match (self.delimiter, found) {
            (Some(given), Some(found)) if count(given) == 0 => Err(Failure::new(format!(
                "the CSV is separated by {:?}, but `delimiter` is {:?}",
                char::from(found),
                char::from(given)
            ))),
            (given, _) => Ok((text, given.or(found).unwrap_or(b','))),
        }
    }
}

fn checked_json(text: &str) -> Result<Found<'_>, Failure> {
    json::parse(text.as_bytes()).map_err(|why| Failure::new(format!("the text is {why}")))?;
    Ok(Found::Json(text.trim_ascii().into()))
}

/// A field without the blanks around it. After a blank, the library takes quotes for ordinary characters.
fn unpadded(field: &str) -> String {
    let inner = field.trim();
    match inner.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(quoted) if field.starts_with(' ') => quoted.replace("\"\"", "\""),
        _ => inner.to_owned(),
    }
}

/// Whether CSV text ends inside a quoted field. A quote that does not begin a field is an ordinary character.
fn ends_in_quotes(text: &str, delimiter: u8) -> bool {
    // After a closing quote, another quote continues the field, as in `"a""b"`.
    let mut is_quoted = false;
    let mut may_open = true;
    for byte in text.bytes() {
        if byte == b'"' && (is_quoted || may_open) {
            (is_quoted, may_open) = (!is_quoted, true);
        } else {
            may_open = byte == delimiter || matches!(byte, b'\r' | b'\n');
        }
    }
    is_quoted
}

fn check_columns(names: &StringRecord) -> Result<(), Failure> {
    if !(1..=COLUMNS_MAX).contains(&names.len()) {
        return Err(Failure::new(format!("CSV must have 1 to {COLUMNS_MAX} columns")));
    }
    let mut known = HashSet::new();
    match names.iter().find(|name| !known.insert(*name)) {
        Some(name) => Err(Failure::new(format!("the column {name:?} appears twice"))),
        None => Ok(()),
    }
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

fn object<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> Result<String, Failure> {
    let mut out = String::from("{");
    for (key, value) in members {
        scan::separate(&mut out);
        json::write_text(key, &mut out);
        out.push(':');
        json::write_text(value, &mut out);
        check_length(&out)?;
    }
    out.push('}');
    Ok(out)
}
