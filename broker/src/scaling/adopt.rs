//! Stores the earlier messages of a queue that a retiring broker group had. They keep their offsets and store times.
//!
//! Each message enters the log as the body of another record. Every replica moves it to a kept file about a second after
//! that record is confirmed, and only then can it be read. [`AdoptionProgress`] tells the sender when.

use broker_core::access::permit::takes_super;
use broker_core::answer::{Context, Outcome, done};
use broker_state::error::{invalid, not_pushed, unwritten};
use broker_state::events::Event;
use broker_state::scaling::ADOPTION;
use protocol::body::scaling::ImportCursor;
use protocol::frame::Command;
use protocol::header::scaling::{AdoptRecords, AdoptionProgress};
use protocol::level::Feature;
use protocol::record::Record;
use protocol::whole_batch::{self, Kind};
use remoting::clock;
use store::{ADOPTED, Batch, NewMessage, PRESERVED_TOPIC};

use super::SUPER_ONLY;
use super::import::BATCH_BYTES_MAX;

/// Code 300115. A request without records asks for the progress.
pub fn records(context: &Context<'_>) -> Outcome {
    takes_super(context, SUPER_ONLY)?;
    let AdoptRecords { topic, queue_id } = context.header()?;
    let broker = context.broker;
    let store = &broker.store;
    let mut rest = &context.request.body[..];
    if rest.is_empty() {
        let appended = store.appended_position().cast_signed();
        let readable = store.unwrap_adopted().map_err(unwritten)?.cast_signed();
        return Ok(Command::reply(&AdoptionProgress { appended, readable }));
    }
    let _deciding = broker.deciding.lock();
    let known = broker.topic(&topic)?;
    known.check_leads(queue_id)?;
    if broker.state.scaling.is_closed(&topic) {
        return Err(invalid(format_args!(
            "the topic `{topic}` has left this broker group too; copy its earlier messages to another topic, and purge them"
        )));
    }
    let queue = known.queue(store, queue_id)?;
    let kept = broker.queue(PRESERVED_TOPIC, 0)?;
    let source = ADOPTION.to_owned();
    let position = store.appended_position().cast_signed();
    let first = ImportCursor { source, topic, queue_id, position, ..ImportCursor::default() };
    let mut cursor = broker.state.scaling.cursor(first);
    let mut batch = Batch::with_limit(BATCH_BYTES_MAX);
    while !rest.is_empty() {
        let (record, size) = Record::decode(rest).map_err(invalid)?;
        record.check_body().map_err(invalid)?;
        let offsets = whole_batch::count(&rest[..size]) as i64;
        let is_kafka_batch = whole_batch::kind(rest) == Some(Kind::Kafka);
        rest = &rest[size..];
        let first = record.queue_offset;
        let offset = first.saturating_add(offsets - 1);
        let topic = &*known.name;
        if !known.retention.is_named() || first < 0 || offset >= store.max_offset(queue) {
            return Err(invalid(format_args!(
                "the topic `{topic}` needs its own retention on this broker, and its queue {queue_id} must have \
                 passed offset {offset}"
            )));
        }
        if offset < store.purged(queue) || store.is_kept(queue, first..offset + 1) {
            continue;
        }
        // The ids of a batch's messages consist of its host and its position, so they must lead to this broker.
        let mut store_host = record.store_host;
        if is_kafka_batch {
            store.level().require(Feature::WholeBatches).map_err(invalid)?;
            store_host = broker.store_host;
            batch.allow_large_records();
        }
        // The position is unique, and shows to which life of the topic the message belongs.
        let physical_offset = position + batch.bytes() as i64;
        let mut bytes = Vec::new();
        let own = Record { queue_id, physical_offset, store_host, topic, ..record };
        own.encode_into(&mut bytes).map_err(invalid)?;
        let plain = NewMessage::plain(broker.store_host, clock::now_ms(), &bytes);
        store.push(&mut batch, kept, &NewMessage { flag: ADOPTED, ..plain }).map_err(not_pushed)?;
        cursor.offset = cursor.offset.max(offset + 1);
    }
    if !batch.is_empty() {
        broker.append_with(&mut batch, &[Event::Imported(cursor)])?;
    }
    Ok(done())
}
