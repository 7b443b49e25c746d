//! Distinguishes a new queue from one whose checkpoint was deleted, by the marks in the target
//! queue.

use std::time::Duration;

use backend::Failed;
use mirror::definition::Start;
use mirror::mark::Mark;
use mirror::report::ProblemKind;
use protocol::header::offset::GetMaxOffset;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use worker::{Queue, topics};

use super::source::Source;
use super::status::Fault;
use crate::context::{Context, Link};
use crate::site;

/// The number of messages at the end of the target queue in which a copy is looked for.
const SEARCHED_MAX: i64 = 1024;
const PULL_MESSAGES: i64 = 32;
pub(super) const PULL_BYTES: usize = 256 << 10;

/// A copy in the target queue.
pub(super) struct Found {
    pub(super) source_offset: i64,
    pub(super) born_ms: i64,
    pub(super) body: Vec<u8>,
}

/// Fails if a queue that has no checkpoint would copy a message for the second time by beginning at
/// `first`.
pub(super) async fn refuse_second_copy(
    context: &Context,
    link: &Link,
    first: i64,
) -> Result<(), Fault> {
    let copy = match newest_copy(context, link, &[]).await {
        Ok(Some(copy)) if copy.source_offset >= first => copy,
        Ok(_) => return Ok(()),
        // A target that cannot be read can still receive copies.
        Err(failed) if is_unreadable(&failed) => return Ok(()),
        Err(failed) => return Err(Fault::target(link, failed)),
    };

    let source = Source::new(context, link);
    let pulled = source.pull(copy.source_offset, 1, PULL_BYTES, Duration::ZERO).await;
    let records = pulled.map_err(|failed| Fault::source(link, failed))?.records;
    // A mirror of another namespace writes the same marks for other messages.
    let is_original =
        |record: &Record<'_>| record.queue_offset == copy.source_offset && record.body == copy.body;
    let Some(original) = topics::decode(&records).find(is_original) else { return Ok(()) };

    let message = format!(
        "queue {} of topic `{}` has no checkpoint, although the target has its messages up to \
         offset {}, which was stored at {}. A topic `MIRROR_STATE_{}_*` was deleted, or another \
         mirror copies the same queue. Delete this mirror; to continue, create it again with the \
         oldest of these times as `start`",
        link.source.text(),
        link.source.topic,
        copy.source_offset,
        String::from(Start::Time(original.store_timestamp)),
        context.id(),
    );
    Err(Fault { kind: ProblemKind::Stopped, message })
}

/// Whether the target does not let the mirror read, as opposed to a transient refusal, such as that
/// of a busy broker.
pub(super) fn is_unreadable(failed: &Failed) -> bool {
    site::is_refusal(failed) || failed.has_code(ReplyCode::SubscriptionGroupNotExist)
}

/// Returns the last copy of the source queue that the target has stored since the mirror was
/// created.
pub(super) async fn newest_copy(
    context: &Context,
    link: &Link,
    earlier_sources: &[String],
) -> Result<Option<Found>, Failed> {
    let Queue { topic, broker, id } = &link.target;
    let request = GetMaxOffset { topic: topic.clone(), queue_id: *id, committed: true };
    let end = context.target.ask(broker, &request).await?.0.offset;
    let target = Source::target(context, link);
    let created_ms = context.mirror.identity.created_ms;

    // For a new mirror, the last message is usually old enough to end the search.
    let mut until = end;
    let mut count = 1;
    while until > (end - SEARCHED_MAX).max(0) {
        let from = (until - count).max(0);
        let mut next = from;
        let mut found = None;
        let mut is_complete = false;

        while next < until {
            let response = target.pull(next, until - next, PULL_BYTES, Duration::ZERO).await?;
            for record in topics::decode(&response.records) {
                let place = Mark::of(&record).map(|mark| mark.from);
                if record.store_timestamp < created_ms {
                    is_complete = true;
                } else if let Some(place) = place
                    && link.is_source(context, place, earlier_sources)
                {
                    let born_ms = record.born_timestamp;
                    let body = record.body.to_vec();
                    found = Some(Found { source_offset: place.offset, born_ms, body });
                }
            }
            next = if response.next > next { response.next } else { until };
        }

        if found.is_some() || is_complete {
            return Ok(found);
        }
        until = from;
        count = PULL_MESSAGES;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use backend::refused;

    use super::*;

    #[test]
    fn only_a_lasting_refusal_skips_the_search() {
        use ReplyCode::{BrokerNotExist, NoPermission, SystemBusy, SystemError, TopicNotExist};
        for code in [NoPermission, TopicNotExist, ReplyCode::SubscriptionGroupNotExist] {
            assert!(is_unreadable(&refused(code, "refused")));
        }
        for code in [BrokerNotExist, SystemBusy, SystemError] {
            assert!(!is_unreadable(&refused(code, "refused")));
        }
        assert!(is_unreadable(&refused(SystemError, "AclException: no permission")));
    }
}
