//! How statistics show the queues of a topic. RocketMQ's tools expect each segment of a static topic as a queue of its
//! own that starts at offset 0. A request with `lo=true` gets logical queue ids and offsets instead.

use std::ops::Range;

use broker_state::segments;
use broker_state::topics::Topic;
use protocol::body::{OffsetWrapper, TopicOffset};
use protocol::frame::Command;

/// One row of statistics.
#[derive(Debug)]
pub(super) struct View {
    /// The queue in the store.
    pub(super) queue_id: i32,
    pub(super) shown_id: i32,
    /// The offsets of the segment; `None` if the row shows the whole queue.
    segment: Option<Range<i64>>,
}

pub(super) fn wants_logical(request: &Command<'_>) -> bool {
    request.fields.get("lo") == Some("true")
}

/// The rows for a topic that has `count` queues on this broker.
pub(super) fn of(topic: &Topic, count: i32, is_logical: bool) -> Vec<View> {
    let mut views = Vec::new();
    for (queue_id, _) in topic.queues_here(count) {
        if is_logical || topic.mapping.is_none() {
            views.push(View { queue_id, shown_id: queue_id, segment: None });
            continue;
        }
        for own in segments::decided(topic.segments(queue_id)).filter(|it| topic.is_own(it)) {
            let segment = Some(own.start..own.end);
            views.push(View { queue_id, shown_id: own.physical_id, segment });
        }
    }
    views
}

impl View {
    fn shown(&self, offset: i64) -> i64 {
        self.segment.as_ref().map_or(offset, |it| offset.clamp(it.start, it.end) - it.start)
    }

    pub(super) fn offsets(&self, topic: &Topic, mut stored: TopicOffset) -> TopicOffset {
        if topic.segments(self.queue_id).len() > 1 {
            let range = stored.min_offset..stored.max_offset;
            let elsewhere = range.end - range.start - topic.count_own(self.queue_id, &range);
            stored.gap_offsets = Some(elsewhere).filter(|it| *it > 0 && self.segment.is_none());
        }
        stored.min_offset = self.shown(stored.min_offset);
        stored.max_offset = self.shown(stored.max_offset);
        stored
    }

    /// The offset of the last message of this row before `committed`.
    pub(super) fn last_consumed(&self, topic: &Topic, committed: i64) -> Option<i64> {
        match (&self.segment, &topic.mapping) {
            (Some(it), _) => (committed > it.start).then(|| committed.min(it.end) - 1),
            (None, Some(it)) => {
                segments::last_on(topic.segments(self.queue_id), &it.bname, committed)
            }
            (None, None) => Some(committed - 1),
        }
    }

    /// `committed` is the offset of the group in the whole queue.
    pub(super) fn progress(
        &self,
        topic: &Topic,
        committed: i64,
        mut stored: OffsetWrapper,
    ) -> OffsetWrapper {
        let Some(segment) = &self.segment else {
            if topic.segments(self.queue_id).len() > 1 {
                // Tools subtract the two offsets, so the segments of other brokers lower the end.
                let unread = stored.consumer_offset..stored.broker_offset;
                stored.broker_offset = unread.start + topic.count_own(self.queue_id, &unread);
                stored.pull_offset = stored.pull_offset.min(stored.broker_offset);
            }
            return stored;
        };
        stored.broker_offset = self.shown(stored.broker_offset);
        stored.pull_offset = self.shown(stored.pull_offset);
        // The tools take the offset and the time from the newest segment that has an offset, so only a segment with a
        // consumed message has one, or else the first segment.
        let first = topic.segments(self.queue_id).first();
        let is_first = first.is_some_and(|it| it.logic_offset == segment.start);
        let is_reached = committed > segment.start || is_first;
        stored.consumer_offset = if is_reached { self.shown(stored.consumer_offset) } else { -1 };
        stored
    }
}
