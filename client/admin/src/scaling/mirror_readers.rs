//! Makes a retirement wait for the mirrors that read the retiring group, and marks the messages that they have copied.
//!
//! When nothing else depends on the group, the retirement is *settled*. Each mirror then copies the rest, stores the last
//! offsets of the consumer groups, and releases the group.

use protocol::body::ClusterInfo;
use protocol::body::mirrors::Registration;
use protocol::body::scaling::StoredRange;
use protocol::mirrors::{MOVED, Moved};
use protocol::record::Record;
use protocol::{properties, whole_batch};

use super::group::{Group, records};
use super::report::{Dependent, DependentKind, Handling, Rows};
use crate::error::Error;
use crate::mirrors::{self, NO_TOPIC, needs, position};
use crate::static_topics::mappings::Mappings;
use crate::static_topics::uncopied;

const ADVICE: &str = "it must copy the rest and release the group; resume it if it is paused, or run `ferromq cluster broker \
                      forget-mirror` if its site is lost";

/// The mirrors that are registered at a group.
#[derive(Debug)]
pub struct Readers(pub Vec<Registration>);

impl Readers {
    /// Reads the positions in one topic, or in all.
    pub async fn of(group: &Group, topic: Option<&str>) -> Result<Self, Error> {
        let found = mirrors::registered(&group.cluster, &group.address, topic).await?;
        Ok(Self(found.unwrap_or_default()))
    }

    pub async fn without_positions(group: &Group) -> Result<Self, Error> {
        Self::of(group, Some(NO_TOPIC)).await
    }

    /// Whether a range must stay, because its purge would leave a gap for a mirror.
    pub fn wait_for(&self, range: &StoredRange) -> bool {
        let queue = (range.topic.as_str(), range.queue_id);
        self.0.iter().any(|it| needs(it, queue.0) && position(it, queue).next < range.end)
    }

    /// Appends a record that moves from one group to another. It names the mirrors that must not copy it again.
    pub fn mark(
        &self,
        (record, bytes): (&Record<'_>, &[u8]),
        (from, to, retirement): (&Group, &Group, i64),
        out: &mut Vec<u8>,
    ) {
        let last_offset = record.queue_offset + whole_batch::count(bytes) as i64 - 1;
        let ids = self.passed(record, last_offset);
        // A mirror has stopped inside this batch, so its messages need different marks.
        if ids != self.passed(record, record.queue_offset)
            && let Ok(opened) = whole_batch::open(bytes)
            && let Ok(messages) = records(&opened.bytes)
        {
            for (message, bytes) in &messages {
                self.mark((message, bytes), (from, to, retirement), out);
            }
            return;
        }

        if ids.is_empty() && !properties::contains(record.properties, MOVED) {
            return out.extend_from_slice(bytes);
        }
        let queue = record.queue_id;
        let offset = record.queue_offset;
        let mirrors = &ids.join(",");
        let moved = Moved { broker: &from.name, queue, offset, retirement, mirrors };
        let mut mark = Vec::new();
        let mut rest = record.properties.to_vec();
        properties::append(&mut mark, MOVED, moved.value(record, &to.name).as_bytes());
        properties::remove(&mut rest, MOVED);
        let start = out.len();
        // A message whose properties have no room is copied twice, which is better than keeping the group for ever.
        if record.encode_with_properties(&[&mark, &rest], out).is_err() {
            out.truncate(start);
            out.extend_from_slice(bytes);
        }
    }

    /// The ids of the mirrors that have passed one of the offsets of a record.
    fn passed(&self, record: &Record<'_>, offset: i64) -> Vec<&str> {
        let has_passed = |mirror: &&Registration| {
            let known = position(mirror, (record.topic, record.queue_id));
            offset < known.next && record.store_timestamp <= known.stored_ms
        };
        self.0.iter().filter(has_passed).map(|mirror| mirror.id.as_str()).collect()
    }

    /// The mirrors that have not ended, and have not given up the group since it was settled.
    pub(super) fn holding(mut self, settled_ms: i64) -> Vec<Registration> {
        self.0.retain(|it| {
            it.reader.as_ref().is_some_and(|reader| !reader.has_ended)
                && (settled_ms == 0 || it.released_ms != Some(settled_ms))
        });
        self.0
    }
}

/// Adds a row for each mirror that still needs the group.
pub(super) async fn add_rows(
    info: &ClusterInfo,
    source: &Group,
    settled_ms: i64,
    rows: &mut Rows,
) -> Result<(), Error> {
    let holding = Readers::of(source, None).await?.holding(settled_ms);
    if holding.is_empty() {
        return Ok(());
    }
    let all = source.topics().await?;
    let mut totals = vec![0; holding.len()];
    for topic in all.topic_queue_mapping_detail_map.keys() {
        let mappings = Box::pin(Mappings::read(&source.cluster, topic)).await?;
        let counts = Box::pin(uncopied::count(&source.cluster, &mappings, &source.name)).await?;
        for (total, mirror) in totals.iter_mut().zip(&holding) {
            *total += counts.iter().find(|it| it.0.id == mirror.id).map_or(0, |it| it.1);
        }
    }
    let is_counted = |topic: &&String| {
        !all.topic_queue_mapping_detail_map.contains_key(*topic)
            && !crate::figures::is_system_topic(info, topic)
            || protocol::internal::is_of_group(topic)
    };
    for topic in all.topic_config_table.keys().filter(is_counted) {
        let cluster = &source.cluster;
        let queues = (topic.as_str(), &(0..i32::MAX));
        let counts = mirrors::uncopied(cluster, &source.address, &holding, queues).await?;
        totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
    }
    for (mirror, total) in holding.iter().zip(totals) {
        let title = mirrors::title(mirror);
        rows.add(DependentKind::Mirror, &title, Some(total), (Handling::Wait, ADVICE));
    }
    Ok(())
}

/// Whether a row is one of [`add_rows`].
pub(super) fn is_reader(row: &Dependent) -> bool {
    row.kind == DependentKind::Mirror && row.detail == ADVICE
}
