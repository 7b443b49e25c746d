//! Reads the two queues of a link for the translation of offsets.

use backend::Failed;
use bytes::Bytes;
use mirror::held::SCHEDULED_QUEUE;
use mirror::mark::Mark;
use mirror::rewrite;
use mirror::translate::{Hop, Message, Origin, Page, Reader, Side};
use protocol::flows::hash;
use protocol::header::pull::PullMessage;
use protocol::mirrors::Moved;
use protocol::name::{DEAD_LETTER_PREFIX, RETRY_PREFIX};
use protocol::properties::{self, name};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::whole_batch;
use remoting::pool::successful;
use worker::{Queue, topics};

use super::round::Round;
use crate::context::Link;
use crate::site::{Site, TIMEOUT};

/// The size of a page in [`read_queue`].
const READ_MESSAGES: i64 = 1024;

pub(super) struct LinkReader<'a> {
    pub(super) round: &'a Round<'a>,
    pub(super) link: &'a Link,
}

impl Reader for LinkReader<'_> {
    type Error = String;

    async fn read(&mut self, side: Side, offset: i64, count: i64) -> Result<Page, String> {
        let round = self.round;
        let link = self.link;
        if side == Side::Source && super::moved::is_retired(round, &link.source) {
            return Ok(Page::End(offset));
        }

        let (site, queue) = match side {
            Side::Source => (&*round.context.source, &link.source),
            Side::Target => (&*round.context.target, &link.target),
        };
        let pulled = pull(site, queue, offset, count).await.map_err(|failed| match side {
            Side::Source => round.context.source.describe(&failed),
            Side::Target => round.context.target.describe(&failed),
        })?;

        Ok(match pulled {
            Ok(records) => {
                let earlier = round.checkpoint(link).await?.earlier_sources;
                let describe = |record| self.describe(side, (site, queue), &earlier, &record);
                Page::Messages(topics::decode(&records).map(describe).collect())
            }
            Err(end) => Page::End(end),
        })
    }
}

impl LinkReader<'_> {
    fn describe(
        &self,
        side: Side,
        (site, queue): (&Site, &Queue),
        earlier_sources: &[String],
        record: &Record<'_>,
    ) -> Message {
        let context = self.round.context;
        let mark = Mark::of(record);
        let hop = mark.filter(|mark| {
            side == Side::Target && self.link.is_source(context, mark.from, earlier_sources)
        });

        // The copy of a dead letter names the place that it had before a retirement moved it.
        let moved = Moved::of(record, &queue.broker).filter(|moved| {
            side == Side::Source
                && queue.topic.starts_with(DEAD_LETTER_PREFIX)
                && moved.mirrors.split(',').any(|id| id == context.id())
        });
        let (origin_site, broker, id, offset) = match mark {
            Some(Mark { origin, .. }) => (origin.site, origin.broker, origin.queue, origin.offset),
            None => match moved {
                Some(moved) => (site.name(), moved.broker, moved.queue, moved.offset),
                None => (site.name(), queue.broker.as_str(), queue.id, record.queue_offset),
            },
        };

        // The retries and dead letters of other topics are in the same queues, and stay at their
        // site.
        let is_shared =
            [RETRY_PREFIX, DEAD_LETTER_PREFIX].iter().any(|prefix| queue.topic.starts_with(prefix));
        let is_unmirrored = mark.is_none()
            && rewrite::original_topic(record).filter(|_| is_shared).is_some_and(|topic| {
                site.short_name(topic).is_none_or(|name| !context.definition().has_topic(&name))
            });

        let origin = Origin { site: origin_site.to_owned(), broker: broker.to_owned(), queue: id };
        // The copies in a batch send share one born time.
        let own_born_ms = properties::get_number(record.properties, name::BORN_TIMESTAMP);
        Message {
            offset: record.queue_offset,
            born_ms: own_born_ms.unwrap_or(record.born_timestamp),
            stored_ms: record.store_timestamp,
            origin: (id != SCHEDULED_QUEUE && !is_unmirrored).then_some((origin, offset)),
            identity: properties::get_str(record.properties, name::UNIQ_KEY)
                .map(|key| hash(&[key.as_bytes(), &record.reconsume_times.to_be_bytes()])),
            is_scheduled: id == SCHEDULED_QUEUE,
            is_local: mark.is_none(),
            source_ms: hop.and_then(|hop| mirror::mark::source_ms(record, &hop)),
            hop: hop.map(|Mark { from, sequence, .. }| Hop {
                generation: from.generation,
                offset: from.offset,
                sequence,
            }),
        }
    }
}

/// Passes each message of a queue to `see`.
pub(crate) async fn read_queue(
    site: &Site,
    queue: &Queue,
    see: &mut (dyn FnMut(&Record<'_>) + Send),
) -> Result<(), Failed> {
    let mut offset = 0;
    while let Ok(records) = pull(site, queue, offset, READ_MESSAGES).await? {
        offset += 1;
        for record in topics::decode(&records) {
            offset = offset.max(record.queue_offset + 1);
            see(&record);
        }
    }
    Ok(())
}

/// Returns the records of the first messages at or after `offset`, or else the end of the queue.
pub(super) async fn pull(
    site: &Site,
    queue: &Queue,
    mut offset: i64,
    count: i64,
) -> Result<Result<Bytes, i64>, Failed> {
    let group = site.reader_group();
    let count = i32::try_from(count).unwrap_or(i32::MAX);
    loop {
        let request =
            PullMessage::everything(&group, &queue.topic, queue.id, offset, count).with_replaced();
        let reply = site.pull(&queue.broker, &request, TIMEOUT).await?;

        let field = |key| reply.fields.get(key).and_then(|text| text.parse::<i64>().ok());
        let next = field("nextBeginOffset");
        let end = field("maxOffset");

        let empty =
            [ReplyCode::PullNotFound, ReplyCode::PullRetryImmediately, ReplyCode::PullOffsetMoved];
        if !empty.iter().any(|code| code.to_wire() == reply.code) {
            let records = Bytes::copy_from_slice(&successful(reply)?.body);
            let records = whole_batch::open_from(records, offset)
                .map_err(|error| Failed::Unreadable(error.to_string()))?;
            if !records.is_empty() {
                return Ok(Ok(records));
            }
        }

        match next {
            Some(next) if next > offset => offset = next,
            _ => return Ok(Err(end.unwrap_or(offset).min(offset))),
        }
    }
}
