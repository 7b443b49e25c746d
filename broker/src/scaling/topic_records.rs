//! Moves the receipts or the recorded deliveries of a topic to another broker group.

use broker_core::access::permit::takes_super;
use broker_core::answer::{Context, Outcome, done};
use broker_core::{dedup, delivery_log};
use broker_state::error::{invalid, unreadable};
use protocol::frame::Command;
use protocol::header::scaling::{ExportTopicRecords, ExportTopicRecordsReply, ImportTopicRecords};
use protocol::name;
use protocol::record::Record;
use remoting::clock;
use store::{Access, Boundary};

use super::SUPER_ONLY;

/// A page ends after this many bytes of the log.
const SCANNED_BYTES_MAX: usize = 2 << 20;

/// Code 300284.
pub(crate) fn export(context: &Context<'_>) -> Outcome {
    takes_super(context, SUPER_ONLY)?;
    let broker = context.broker;
    let store = &broker.store;
    let ExportTopicRecords { topic, of_deliveries, offset } = context.header()?;
    let window_ms = broker.topic(&topic)?.dedup.as_ref().map_or(0, |rule| rule.window_ms);

    let (queue, from_ms) = if of_deliveries {
        delivery_log::flush(broker)?;
        (broker.queue(delivery_log::TOPIC, 0)?, 0)
    } else {
        dedup::stored::step(broker)?;
        (broker.queue(dedup::stored::TOPIC, dedup::stored::CHUNKS)?, clock::now_ms() - window_ms)
    };
    let first = store.offset_by_time(queue, from_ms, Boundary::Lower).map_err(unreadable)?;

    let mut page = Vec::new();
    let mut scanned = 0;
    let mut offsets = offset.max(first)..store.next_offset(queue);
    while scanned < SCANNED_BYTES_MAX
        && let Some(offset) = offsets.next()
    {
        let bytes = store.appended_message(queue, offset, Access::Blocking).map_err(unreadable)?;
        let Some((record, size)) = bytes.as_ref().and_then(|it| Record::decode(it).ok()) else {
            continue;
        };
        scanned += size;
        if of_deliveries {
            delivery_log::read::export(&record, &topic, &mut page);
        } else if dedup::stored::topic_of(broker, &record) == Some(&topic) {
            page.extend_from_slice(record.body);
        }
    }
    Ok(Command::reply(&ExportTopicRecordsReply { next_offset: offsets.next() }).with_body(page))
}

/// Code 300285.
pub(crate) fn import(context: &Context<'_>) -> Outcome {
    takes_super(context, SUPER_ONLY)?;
    let ImportTopicRecords { topic, of_deliveries, first_queue_id } = context.header()?;
    name::check_topic(&topic).map_err(invalid)?;

    let page = &context.request.body;
    if of_deliveries {
        delivery_log::read::import(context.broker, page, first_queue_id)?;
    } else {
        dedup::stored::import(context.broker, &topic, page)?;
    }
    Ok(done())
}
