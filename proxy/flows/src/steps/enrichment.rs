//! The part that `lookup`, `call` and `join` share: where the fetched value goes, and what happens if there is none.

use bytes::Bytes;
use events::event::Event;
use json::quoted;

use super::edits::Location;
use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::misspelling;
use crate::path::{Path, View};

/// The result of a lookup or a call.
#[derive(Debug, Clone)]
pub(crate) enum Fetched {
    Value(Bytes),
    /// There is no value, for the given reason.
    Missing(String),
}

#[derive(Debug, Clone)]
pub(crate) struct Enrichment {
    into: Location,
    on_missing: OnMissing,
    /// The JSON that replaces a missing value.
    default: Option<String>,
    /// Whether the definition says what happens without a value, so that its author expects such events.
    pub(super) expects_missing: bool,
}

#[derive(Debug, Clone, Copy)]
enum OnMissing {
    Keep,
    Drop,
    Fail,
}

impl Enrichment {
    pub(crate) const FIELDS: [&str; 3] = ["into", "onMissing", "default"];

    pub(crate) fn compile(field: &Field<'_>) -> Checked<Self> {
        let choices =
            [("keep", OnMissing::Keep), ("drop", OnMissing::Drop), ("fail", OnMissing::Fail)];
        let on_missing = field.optional("onMissing", |it| it.choice(&choices))?;
        let default = field.get_nullable("default");
        if let (Some(_), Some(default)) = (on_missing, &default) {
            return Err(default.error("cannot be combined with `onMissing`"));
        }
        Ok(Self {
            into: Location::compile_in_data(&field.required("into")?)?,
            expects_missing: on_missing.is_some() || default.is_some(),
            on_missing: on_missing.unwrap_or(OnMissing::Keep),
            default: default.map(|default| default.node.to_json()),
        })
    }

    /// Fails if an event has no value only because one of these fields is misspelled.
    pub(crate) fn check_absence(&self, fields: &[&Path], view: &View<'_>) -> Result<(), Failure> {
        if self.expects_missing { Ok(()) } else { misspelling::check(fields, view) }
    }

    /// Returns `None` if the event is dropped.
    pub(crate) fn apply(&self, event: &Event, fetched: Fetched) -> Result<Option<Event>, Failure> {
        let store = |json: &str| self.into.store(&View::new(event), json).map(Some);
        match (fetched, &self.default, self.on_missing) {
            (Fetched::Value(bytes), ..) => {
                let text = std::str::from_utf8(&bytes).map_err(|_| {
                    Failure::new("the fetched value is neither JSON nor UTF-8 text")
                })?;
                let text = protocol::text::unmarked(text);
                match json::check(text) {
                    Ok(_) => store(text.trim_ascii()),
                    Err(_) => store(&quoted(text)),
                }
            }
            (_, Some(default), _) => store(default),
            (_, None, OnMissing::Keep) => Ok(Some(event.clone())),
            (_, None, OnMissing::Drop) => Ok(None),
            (Fetched::Missing(reason), None, OnMissing::Fail) => Err(Failure::new(reason)),
        }
    }
}
