//! Finds values in an event by JSONPath, on the bytes of its data.

use std::borrow::Cow;
use std::cell::OnceCell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use json::path::{self as syntax, Selector, Step};
use json::scan::{self, Member};

use crate::event::{Data, DataForm, Event};
use crate::failure::{Failure, check_length};

/// Limit (Flow steps): Values that one path with wildcards selects.
const SELECTED_MAX: usize = 100_000;
/// Limit (Flow steps): Data that one path with wildcards reads. Selectors such as `[*,*]` read a
/// value several times.
const SCANNED_BYTES_MAX: usize = 256 << 20;

/// An event that is prepared for several paths. The top level of its data is scanned at most once.
#[derive(Debug)]
pub struct View<'e> {
    pub event: &'e Event,
    form: OnceCell<DataForm<'e>>,
    /// The data, unless paths read other JSON in its place. Its validation has usually found its members.
    stored: Option<&'e Data>,
    members: OnceCell<Vec<Member<'e>>>,
}

impl<'e> View<'e> {
    pub fn new(event: &'e Event) -> Self {
        let stored = event.data.as_ref().filter(|data| data.decoded().is_none());
        Self { event, form: OnceCell::new(), stored, members: OnceCell::new() }
    }

    /// A view of the event with other data, which must be valid JSON.
    pub fn with_json(event: &'e Event, json: &'e str) -> Self {
        Self { event, form: DataForm::Json(json).into(), stored: None, members: OnceCell::new() }
    }

    /// The data of the event. JSON has no white space around it.
    pub fn data(&self) -> DataForm<'e> {
        *self.form.get_or_init(|| match self.event.data_form() {
            DataForm::Json(json) => DataForm::Json(json.trim_ascii()),
            other => other,
        })
    }

    fn member(&self, json: &'e str, key: &str) -> Option<&'e str> {
        if let Some(outline) = self.stored.and_then(Data::outline) {
            return outline.get(json, key);
        }

        let members = self.members.get_or_init(|| {
            let mut members = Vec::with_capacity(24);
            members.extend(scan::members(json));
            members
        });
        members.iter().rfind(|member| member.has_key(key)).map(|member| member.value)
    }

    /// Follows steps that each select one key or index in a value of the data.
    fn descend(&self, json: &'e str, steps: &[Step]) -> Option<&'e str> {
        steps.iter().try_fold(json, |json, step| match step.selectors.first()? {
            Selector::Key(key) if self.stored.is_some_and(Data::has_unique_keys) => {
                scan::members(json).find(|member| member.has_key(key)).map(|member| member.value)
            }
            selector => one(json, selector),
        })
    }

    /// An attribute, or a property of a plain message whose name cannot be an attribute.
    fn attribute(&self, name: &str) -> Option<Found<'e>> {
        if name == "data_base64" {
            let encoded = BASE64.encode(self.event.data.as_deref()?);
            return Some(Found::Json(format!("\"{encoded}\"").into()));
        }
        let property = || self.event.others.iter().find(|(key, _)| key == name);
        let text = self.event.attribute(name).or_else(|| Some(&property()?.1));
        text.map(Found::Text).or_else(|| self.timestamp(name))
    }

    /// The timestamp of the event's record. Messages of RocketMQ have no `time`.
    fn timestamp(&self, name: &str) -> Option<Found<'e>> {
        let born_ms = self.event.born_ms()?;
        let json = match name {
            "bornTime" => born_ms.to_string(),
            "time" if self.event.is_of_kafka() && born_ms >= 0 => {
                format!("\"{}\"", Timestamp::from_millisecond(born_ms).ok()?)
            }
            _ => return None,
        };
        Some(Found::Json(json.into()))
    }
}

/// A value of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found<'e> {
    /// Valid JSON, exactly as the event has it.
    Json(Cow<'e, str>),
    /// An attribute, or data that is text.
    Text(&'e str),
}

impl Found<'_> {
    /// The text of a string, or the JSON of any other value.
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Json(json) => scan::string(json).unwrap_or(Cow::Borrowed(json)),
            Self::Text(text) => Cow::Borrowed(text),
        }
    }

    pub fn json(&self) -> Cow<'_, str> {
        match self {
            Self::Json(json) => Cow::Borrowed(json),
            Self::Text(text) => json::quoted(text).into(),
        }
    }

    pub fn write_json(&self, out: &mut String) {
        match self {
            Self::Json(json) => out.push_str(json),
            Self::Text(text) => json::write_text(text, out),
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Json(json) if json == "null")
    }

    pub fn is_string(&self) -> bool {
        !matches!(self, Self::Json(json) if !json.starts_with('"'))
    }
}

/// The failure of a step that needs a field of data that is not JSON.
pub fn not_json(path: &str, event: &Event) -> Failure {
    if let Some(reason) = event.decode_error() {
        return Failure::new(format!(
            "`{path}` needs JSON, but the data cannot be decoded: {reason}"
        ));
    }
    let problem = match json::parse(event.data.as_deref().unwrap_or_default()) {
        Err(error) => error.to_string(),
        Ok(_) => format!("of type `{}`", event.datacontenttype.as_deref().unwrap_or_default()),
    };
    Failure::new(format!(
        "`{path}` needs JSON, but the data is {problem}; convert the data with the `parse` step of a flow"
    ))
}

/// A path such as `$.data.items[0].sku`.
#[derive(Debug, Clone)]
pub struct Path {
    syntax: syntax::Path,
    is_singular: bool,
}

impl Path {
    pub fn parse(text: &str) -> Result<Self, String> {
        let syntax = syntax::Path::parse(text).map_err(|error| {
            let has_operator = text.contains(['+', '/', '|', '<', '>', '='])
                || text.contains(" * ")
                || text.contains(" - ");
            match has_operator {
                true => format!("{error}; to compute a value, write `${{{{ {text:.200} }}}}`"),
                false => error.to_string(),
            }
        })?;
        if let [first, _, ..] = syntax.steps()
            && let Some(name) = first.key().filter(|name| *name != "data")
        {
            return Err(format!(
                "`$.{name}` is an attribute, which has no fields; for a field of the data, write `$.data{}`",
                &text[1..]
            ));
        }
        Ok(Self { is_singular: syntax.is_singular(), syntax })
    }

    pub fn text(&self) -> &str {
        self.syntax.text()
    }

    pub(crate) fn syntax(&self) -> &syntax::Path {
        &self.syntax
    }

    /// The keys of a path that consists only of keys.
    pub fn keys(&self) -> Option<Vec<&str>> {
        self.syntax.keys()
    }

    /// Whether the value can depend on the data, and not only on attributes.
    pub fn reads_data(&self) -> bool {
        let first = self.syntax.steps().first().and_then(Step::key);
        matches!(first, None | Some("data" | "data_base64"))
    }

    /// Returns `None` if the value is absent. A path that can select several values always returns an array.
    pub fn find<'e>(&self, view: &View<'e>) -> Result<Option<Found<'e>>, Failure> {
        let steps = self.syntax.steps();
        let rest = match steps.first().and_then(Step::key) {
            Some("data") => &steps[1..],
            Some(name) => return Ok(view.attribute(name)),
            None if steps.is_empty() => return Ok(Some(Found::Json(view.event.to_json().into()))),
            None if view.event.readable_data().is_err() => {
                return Err(not_json(self.text(), view.event));
            }
            None => return self.select(Some(&view.event.decoded().to_json()), steps),
        };
        match view.data() {
            DataForm::Json(json) if self.is_singular => {
                let found = match rest.first().and_then(Step::key) {
                    Some(key) => view.member(json, key).and_then(|it| view.descend(it, &rest[1..])),
                    None => view.descend(json, rest),
                };
                Ok(found.map(|json| Found::Json(json.into())))
            }
            DataForm::Json(json) => self.select(Some(json), rest),
            DataForm::None if self.is_singular => Ok(None),
            DataForm::None => self.select(None, rest),
            DataForm::Text(text) if rest.is_empty() => Ok(Some(Found::Text(text))),
            DataForm::Text(_) | DataForm::Bytes(_) => Err(not_json(self.text(), view.event)),
        }
    }

    /// Fails if the data lacks the top-level field in which the path begins.
    pub fn require_column(&self, view: &View<'_>) -> Result<(), Failure> {
        let mut keys = self.syntax.steps().iter().map(Step::key);
        match (keys.next().flatten(), keys.next().flatten(), view.data()) {
            (Some("data"), Some(column), DataForm::Json(json))
                if view.member(json, column).is_none() =>
            {
                Err(Failure::new(format!("the row has no column `{column}`")))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::find`], but an absent value is a failure.
    pub fn require<'e>(&self, view: &View<'e>) -> Result<Found<'e>, Failure> {
        let missing = || Failure::new(format!("the event has no value at `{}`", self.text()));
        self.find(view)?.ok_or_else(missing)
    }

    fn select(
        &self,
        root: Option<&str>,
        steps: &[Step],
    ) -> Result<Option<Found<'static>>, Failure> {
        let mut selection = Selection { values: root.into_iter().collect(), scanned_bytes: 0 };
        for step in steps {
            for json in std::mem::take(&mut selection.values) {
                selection.add(json, step).ok_or_else(|| {
                    Failure::new(format!(
                        "`{}` selects more than {SELECTED_MAX} values or reads more than {} MiB; use a narrower path",
                        self.text(),
                        SCANNED_BYTES_MAX >> 20
                    ))
                })?;
            }
        }
        let mut out = String::from("[");
        for json in selection.values {
            scan::separate(&mut out);
            out.push_str(json);
            check_length(&out)?;
        }
        out.push(']');
        Ok(Some(Found::Json(out.into())))
    }
}

/// The first `bracket` that is not inside a quoted key of a path.
pub fn closing(text: &str, bracket: u8) -> Option<usize> {
    let mut quote = None;
    let mut bytes = text.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (quote, byte) {
            (None, _) if byte == bracket => return Some(at),
            (None, b'\'' | b'"') => quote = Some(byte),
            (Some(_), b'\\') => _ = bytes.next(),
            (Some(open), _) if open == byte => quote = None,
            _ => {}
        }
    }
    None
}

/// The value at one key or index. Of duplicate keys, the last one counts.
fn one<'a>(json: &'a str, selector: &Selector) -> Option<&'a str> {
    match selector {
        Selector::Key(key) => {
            scan::members(json).filter(|member| member.has_key(key)).last().map(|it| it.value)
        }
        Selector::Index(index) => {
            let length = if *index < 0 { scan::elements(json).count() } else { 0 };
            scan::elements(json).nth(syntax::position(*index, length)?)
        }
        Selector::Slice { .. } | Selector::All => None,
    }
}

fn children(json: &str) -> impl Iterator<Item = &str> {
    scan::members(json).map(|member| member.value).chain(scan::elements(json))
}

struct Selection<'a> {
    values: Vec<&'a str>,
    scanned_bytes: usize,
}

impl<'a> Selection<'a> {
    /// Adds the values that a step selects in `json`. Returns `None` when a limit is exceeded.
    fn add(&mut self, json: &'a str, step: &Step) -> Option<()> {
        for selector in &step.selectors {
            match selector {
                Selector::Key(_) | Selector::Index(_) => self.values.extend(one(json, selector)),
                Selector::All => self.values.extend(children(json)),
                Selector::Slice { start, end, step } => {
                    let all: Vec<&str> = scan::elements(json).collect();
                    let indexes = syntax::slice(*start, *end, *step, all.len());
                    self.values.extend(indexes.filter_map(|index| all.get(index)));
                }
            }
            self.scanned_bytes += json.len();
            if self.values.len() > SELECTED_MAX || self.scanned_bytes > SCANNED_BYTES_MAX {
                return None;
            }
        }
        if step.deep {
            children(json).try_for_each(|child| self.add(child, step))?;
        }
        Some(())
    }
}
