//! The step `lookup`, which adds the value of a key in a compacted topic.

use std::borrow::Cow;

use events::event::{DataForm, Event};
use json::scan;
use protocol::naming::Name;
use registry::KeyFormat;

use super::enrichment::{Enrichment, Fetched};
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::message_key::FORMATS;
use crate::path::{Path, View};
use crate::services::Services;
use crate::source;

/// Limit (Flow steps): Key of a `lookup`.
const KEY_BYTES_MAX: usize = 8192;

#[derive(Debug)]
pub(crate) struct Lookup {
    pub(crate) topic: Name,
    key: Expression,
    key_format: Option<KeyFormat>,
    pub(super) enrichment: Enrichment,
    /// Whether the definition says what happens without a value, so that its author expects such events.
    expects_missing: bool,
}

impl Lookup {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.only(&[&["topic", "key", "keyFormat"][..], &Enrichment::FIELDS].concat())?;
        let declared = field.optional("keyFormat", |format| format.choice(&FORMATS))?;

        Ok(Self {
            topic: source::topic(&field.required("topic")?)?,
            key: Expression::compile(&field.required("key")?)?,
            key_format: declared.unwrap_or(Some(KeyFormat::Auto)),
            enrichment: Enrichment::compile(field)?,
            expects_missing: field
                .get("onMissing")
                .or_else(|| field.get_nullable("default"))
                .is_some(),
        })
    }

    /// The paths into the data that the key needs. SQL can replace an absent value.
    pub(crate) fn fields(&self) -> Vec<&Path> {
        let parts = match &self.key {
            Expression::Map(members) => members.iter().map(|(_, value)| value).collect(),
            key => vec![key],
        };
        let paths = parts
            .into_iter()
            .filter(|part| matches!(part, Expression::Path(_)))
            .flat_map(Expression::paths);
        paths.filter(|path| path.reads_data()).collect()
    }

    /// Fails if the event lacks a field of the key, and has one of nearly the same name instead. A field that is merely
    /// absent can be optional.
    fn check_spelling(&self, view: &View<'_>) -> Result<(), Failure> {
        for path in self.fields() {
            if let Some(meant) = similar_field(path, view) {
                return Err(Failure::new(format!(
                    "the event has no `{}`, but it has the field `{meant}`; correct `key`, or set `onMissing` if \
                     the field is optional",
                    path.text()
                )));
            }
        }
        Ok(())
    }

    pub(super) async fn fetch(
        &self,
        event: &Event,
        services: &impl Services,
    ) -> Result<Fetched, Failure> {
        let fetched = self.find(event, services).await?;
        if matches!(fetched, Fetched::Missing(_)) && !self.expects_missing {
            self.check_spelling(&View::new(event))?;
        }
        Ok(fetched)
    }

    async fn find(&self, event: &Event, services: &impl Services) -> Result<Fetched, Failure> {
        let found = self.key.evaluate(&View::new(event))?.filter(|key| !key.is_null());
        let Some(key) = found.as_ref().map(|key| key.text()).filter(|key| !key.is_empty()) else {
            return Ok(Fetched::Missing("the event has no value for `key`".to_owned()));
        };
        if key.len() > KEY_BYTES_MAX {
            return Err(Failure::new(format!("the key is longer than {KEY_BYTES_MAX} bytes")));
        }

        let value = services.lookup(&self.topic, &key, self.key_format).await;
        Ok(match value.map_err(Failure::new)? {
            Some(value) => Fetched::Value(value),
            None => Fetched::Missing(format!("the topic `{}` has no key {key:?}", self.topic)),
        })
    }
}

/// The field of the data that has nearly the name of the first absent key of a path.
fn similar_field(path: &Path, view: &View<'_>) -> Option<String> {
    let DataForm::Json(mut json) = view.data() else { return None };
    for key in path.keys()?.into_iter().skip(1) {
        json = Some(json.trim_ascii()).filter(|json| json.starts_with('{'))?;
        match scan::members(json).find(|member| member.has_key(key)) {
            Some(member) => json = member.value,
            None => {
                let mut names =
                    scan::members(json).filter_map(|member| scan::string(member.raw_key));
                return names.find(|name| is_misspelling(key, name)).map(Cow::into_owned);
            }
        }
    }
    None
}

/// Whether two names differ only in case, separators or a final `id`, or by one missing or swapped letter.
fn is_misspelling(written: &str, name: &str) -> bool {
    /// Shorter names, such as `from` and `form`, are often similar by chance.
    const LETTERS_MIN: usize = 6;
    let [first, second] = [written, name].map(|text| {
        let plain = text.replace(['_', '-'], "").to_lowercase();
        Vec::from_iter(plain.strip_suffix("id").unwrap_or(&plain).chars())
    });
    if first.len().max(second.len()) < LETTERS_MIN {
        return first == second;
    }

    let common = first.iter().zip(&second).take_while(|(left, right)| left == right).count();
    match (&first[common..], &second[common..]) {
        ([], []) => true,
        // `address` and `address2` are two fields.
        ([extra, rest @ ..], other) if rest == other => extra.is_alphabetic(),
        (other, [extra, rest @ ..]) if rest == other => extra.is_alphabetic(),
        ([a, b, rest @ ..], [c, d, other @ ..]) => (a, b, rest) == (d, c, other),
        _ => false,
    }
}
