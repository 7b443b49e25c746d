//! Lets a tombstone follow its delete event. A tombstone has no data from which a target could compute its topic or its
//! key, so a flow passes a marked copy of the delete event to the target, which makes the tombstone from it.

use std::sync::Arc;

use events::event::message::{KAFKA_OFFSET, PARTITION_KEY, PLAIN};
use events::event::{Event, SourceRecord};
use protocol::kafka::records::key_text;

use crate::sink::{Delivery, SinkError};
use crate::target::CompiledTarget;

/// The attribute of such a copy. Its value is the type of the tombstone.
const MARK: &str = "ebtombstone";
/// The end of a tombstone's id, which begins with the id of its delete event.
pub const ID_SUFFIX: &str = "-tombstone";
/// The parameters that select the topic and the partition.
const ADDRESS: [&str; 6] = ["topic", "nameserver", "keys", "key", "group", "partition"];

/// A tombstone, and its target with the parameters that the delete event has given it.
#[derive(Debug)]
pub struct Tombstone {
    pub target: CompiledTarget,
    pub event: Event,
}

/// Whether targets of this type accept the result of [`marked`].
pub fn is_supported(target_type: &str) -> bool {
    matches!(target_type, "rocketmq" | "kafka")
}

/// The copy of a delete event that stands for its tombstone, which has the type `kind`.
pub fn marked(delete: &Event, kind: &str) -> Event {
    let mut copy = delete.clone();
    copy.extensions.push((MARK.to_owned(), kind.to_owned()));
    copy
}

/// The tombstone with the attributes, the key and the timestamp of a delete event. `group` is the target's message group.
pub fn after(delete: &Event, kind: &str, group: Option<&str>) -> Event {
    let key = delete.key().map(|key| key_text(&key).into_owned());
    let key = key.or_else(|| group.or_else(|| delete.attribute(PARTITION_KEY)).map(str::to_owned));

    let mut extensions = delete.extensions.clone();
    extensions.retain(|(name, _)| name != MARK && name != "keys");
    extensions.extend(key.map(|key| ("keys".to_owned(), key)));

    let record = delete.born_ms().map(|born_ms| {
        let mut record = SourceRecord::default();
        record.time_ms = Some(born_ms);
        Arc::new(record)
    });
    Event {
        subject: delete.subject.clone(),
        time: delete.time.clone(),
        extensions,
        others: delete.others.clone(),
        record,
        ..Event::new(format!("{}{ID_SUFFIX}", delete.id), &delete.source, kind)
    }
}

impl Tombstone {
    /// Returns `None` unless the event is a result of [`marked`].
    pub fn of(target: &CompiledTarget, delivery: &Delivery<'_>) -> Result<Option<Self>, SinkError> {
        let delete = delivery.event;
        // A plain message or a Kafka record has the attribute only if its producer has set such a header.
        let is_change = |_: &&str| delete.kind != PLAIN && delete.attribute(KAFKA_OFFSET).is_none();
        let Some(kind) = delete.attribute(MARK).filter(is_change) else { return Ok(None) };

        target.topic(delete)?;
        let event = after(delete, kind, target.text("group", delete)?.as_deref());
        Ok(Some(Self { target: target.with_values_of(delete, &ADDRESS)?, event }))
    }
}
