//! Decodes the key of a message, so that a join can compare it with a value of the other side.

use events::event::Event;
use events::event::message::PARTITION_KEY;
use protocol::kafka::BINARY_KEY_PREFIX;
use protocol::kafka::records::key_bytes;
use registry::{Key, KeyFormat, Registry};

use crate::data;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::services::Services;

/// The attributes that have the key of a message.
const ATTRIBUTES: [&str; 2] = ["keys", PARTITION_KEY];
pub(crate) const FORMATS: [(&str, Option<KeyFormat>); 4] = [
    ("auto", Some(KeyFormat::Auto)),
    ("int32", Some(KeyFormat::Int32)),
    ("int64", Some(KeyFormat::Int64)),
    ("bytes", None),
];

/// The way in which one side of a join reads the keys of its messages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MessageKey {
    /// `left` or `right`.
    side: &'static str,
    /// The attribute that the key of the side reads, if it reads the message key.
    pub(crate) attribute: Option<&'static str>,
    /// Without it, keys are compared as they are stored.
    pub(crate) format: Option<KeyFormat>,
}

impl MessageKey {
    /// Reads the settings of the left and the right side of a join.
    pub(crate) fn compile(join: &Field<'_>) -> Checked<[Self; 2]> {
        let (mut left, left_is_declared) = Self::of_side(join, "left")?;
        let (mut right, right_is_declared) = Self::of_side(join, "right")?;

        // Two message keys need no format if their producers serialize them alike.
        let compares_bytes = left.attribute.is_some()
            && right.attribute.is_some()
            && left.format.or(right.format).is_none();
        for (key, is_declared) in [(&mut left, left_is_declared), (&mut right, right_is_declared)] {
            if key.attribute.is_some() && !is_declared && !compares_bytes {
                key.format = Some(KeyFormat::Auto);
            }
        }
        Ok([left, right])
    }

    /// Also returns whether the side has `keyFormat`.
    fn of_side(join: &Field<'_>, side: &'static str) -> Checked<(Self, bool)> {
        let field = join.required(side)?;
        let declared = field.optional("keyFormat", |format| format.choice(&FORMATS))?;

        // The join reports an invalid key. `$` is valid there, but is no expression.
        let key = Expression::compile(&field.required("key")?).ok();
        let paths = key.as_ref().map(Expression::paths).unwrap_or_default();
        let is_read = |name: &&str| paths.iter().any(|path| path.keys() == Some(vec![*name]));
        let attribute = ATTRIBUTES.into_iter().find(is_read);
        Ok((Self { side, attribute, format: declared.flatten() }, declared.is_some()))
    }

    /// The name of the format in a definition.
    pub(crate) fn format_name(&self) -> &'static str {
        FORMATS.iter().find(|(_, format)| *format == self.format).map_or("", |(name, _)| name)
    }

    /// The key of an event as it is stored.
    pub(crate) fn stored<'e>(&self, event: &'e Event) -> Option<&'e str> {
        self.attribute.map_or_else(|| data::message_key(event), |name| event.attribute(name))
    }

    /// Whether the key of an event means something else than its stored text.
    pub(crate) fn is_encoded(&self, event: &Event) -> bool {
        self.format.zip(self.stored(event)).is_some_and(|(format, stored)| {
            format != KeyFormat::Auto || stored.starts_with(BINARY_KEY_PREFIX)
        })
    }

    /// Decodes a key that [is encoded](Self::is_encoded). Without a `topic` of this cluster, no schema applies.
    pub(crate) async fn decode(
        &self,
        event: &Event,
        topic: Option<&str>,
        services: &impl Services,
    ) -> Result<Key, Failure> {
        let stored = self.stored(event).unwrap_or_default();
        let bytes = &*key_bytes(stored.as_bytes());
        let format = self.format.unwrap_or_default();

        let decoded = match topic {
            Some(topic) => services.decode_key(topic, bytes, format).await,
            None => Registry::default().decode_key("", bytes, format),
        };
        let side = self.side;
        match decoded {
            Ok(Key::Binary) => Err(Failure::new(format!(
                "the message key has {} bytes that are not text, so it equals no value of the other side; set \
                 `{side}.keyFormat` to `int32` or `int64` for Java's IntegerSerializer or LongSerializer, or \
                 register the key's schema under the subject `TOPIC-key`",
                bytes.len()
            ))),
            Ok(key) => Ok(key),
            Err(reason) => Err(Failure::new(format!(
                "the message key cannot be decoded: {reason}; check `{side}.keyFormat`"
            ))),
        }
    }

    /// A copy of an event that has `decoded` in place of its stored key.
    pub(crate) fn replaced(&self, event: &Event, decoded: &Key) -> Event {
        let stored = self.stored(event);
        let text = decoded.clone().into_text().unwrap_or_default();

        // `Event::set` would refuse a key with a line break.
        let mut copy = event.clone();
        for (name, value) in &mut copy.extensions {
            if ATTRIBUTES.contains(&name.as_str()) && Some(value.as_str()) == stored {
                value.clone_from(&text);
            }
        }
        copy
    }
}
