//! The step `lookup`, which adds the value of a key in a compacted topic.

use events::event::Event;
use flow_state::value::with_plain_numbers;
use protocol::naming::Name;
use registry::KeyFormat;

use super::enrichment::{Enrichment, Fetched};
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::message_key::FORMATS;
use crate::misspelling::needed_fields;
use crate::path::{Found, Path, View};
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
        })
    }

    pub(crate) fn fields(&self) -> Vec<&Path> {
        needed_fields(&self.key)
    }

    pub(super) async fn fetch(
        &self,
        event: &Event,
        services: &impl Services,
    ) -> Result<Fetched, Failure> {
        let fetched = self.find(event, services).await?;
        if matches!(fetched, Fetched::Missing(_)) {
            self.enrichment.check_absence(&self.fields(), &View::new(event))?;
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

        let mut value = services.lookup(&self.topic, &key, self.key_format).await;
        // As in a join, the numbers 7.0 and 7 are one key.
        if !matches!(value, Ok(Some(_)))
            && let Some(Found::Json(json)) = &found
            && let plain = with_plain_numbers(json)
            && plain != *json
        {
            value = services.lookup(&self.topic, &plain, self.key_format).await;
        }
        match value {
            Ok(Some(value)) => Ok(Fetched::Value(value)),
            Ok(None) => {
                Ok(Fetched::Missing(format!("the topic `{}` has no key {key:?}", self.topic)))
            }
            Err(reason) => self.unfit(reason, &View::new(event)),
        }
    }

    /// A mapping leaves out an absent field, and then no longer fits the keys of the topic.
    fn unfit(&self, reason: String, view: &View<'_>) -> Result<Fetched, Failure> {
        let absent = self.fields().into_iter().find(|path| matches!(path.find(view), Ok(None)));
        let Some(path) = absent.map(Path::text) else { return Err(Failure::new(reason)) };

        if self.enrichment.expects_missing {
            return Ok(Fetched::Missing(format!("the event has no value at `{path}`")));
        }
        Err(Failure::new(format!(
            "the event has no `{path}`, which the key needs; correct the name, or set `onMissing` if the field is \
             optional"
        )))
    }
}
