//! Forwards delayed and transactional messages that become visible after their queue has moved.
//!
//! They enter a local queue in the same append as their release, and go from there to the leader, at least once.

use std::sync::Arc;

use broker_state::error::{defect, illegal, not_pushed, unreadable};
use broker_state::events::Event;
use broker_state::topics::Topic;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::properties;
use protocol::record::Record;
use protocol::reply::Refusal;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use store::{Access, Batch, Hold, Limits, NewMessage, Store};
use tracing::warn;

use super::peers;
use super::progress::leader_of;
use crate::access::permit::takes_super;
use crate::answer::done;
use crate::answer::{Context, Outcome};
use crate::broker::Broker;

/// The topic is not in the table of topics, so it has no route. `admin::static_topics` reads its backlog.
const TOPIC: &str = "rmq_sys_ferromq_moved";
/// The offset of this group is the first message that is not forwarded yet.
const GROUP: &str = "CID_RMQ_SYS_MOVED";
/// The property that names the destination, as `TOPIC:QUEUE`.
const DESTINATION: &str = "MOVED_TO";
const LIMITS: Limits = Limits { messages: 256, bytes: 1 << 20, scan: 256 };

/// Adds a message that has become visible to its queue, or to the outbox if that queue continues on another broker.
pub(crate) fn push(
    broker: &Broker,
    batch: &mut Batch,
    topic: &Topic,
    queue_id: i32,
    message: &NewMessage<'_>,
) -> Result<(), Refusal> {
    if topic.leads(queue_id) && !broker.state.scaling.is_closed(&topic.name) {
        let queue = topic.queue(&broker.store, queue_id)?;
        return broker.store.push(batch, queue, message).map_err(not_pushed);
    }
    let mut marked = message.properties.concat();
    properties::set(&mut marked, DESTINATION, format!("{}:{queue_id}", topic.name).as_bytes());
    let message = NewMessage { properties: &[&marked], ..*message };
    broker.store.push(batch, broker.queue(TOPIC, 0)?, &message).map_err(not_pushed)
}

fn destination<'r>(record: &Record<'r>) -> Option<(&'r str, i32)> {
    let (topic, queue_id) = properties::get_str(record.properties, DESTINATION)?.split_once(':')?;
    Some((topic, queue_id.parse().ok()?))
}

/// Code 300092, on the leader. The body consists of records from the outbox of an earlier broker.
pub fn receive(context: &Context<'_>) -> Outcome {
    takes_super(context, peers::SUPER_ONLY)?;
    let broker = context.broker;
    let mut batch = Batch::new();
    let mut rest = &*context.request.body;
    while !rest.is_empty() {
        let malformed = || illegal("a forwarded message is malformed".to_owned());
        let (record, size) = Record::decode(rest).map_err(|_| malformed())?;
        let (topic, queue_id) = destination(&record).ok_or_else(malformed)?;
        let topic = broker.topic(topic)?;
        topic.check_leads(queue_id)?;
        let queue_id = topic.queue_for_deferred(queue_id, record.properties);
        let mut properties = record.properties.to_vec();
        properties::remove(&mut properties, DESTINATION);
        let message =
            NewMessage { properties: &[&properties], ..crate::transaction::copy(broker, &record) };
        push(broker, &mut batch, &topic, queue_id, &message)?;
        rest = &rest[size..];
    }
    broker.append(&mut batch)?;
    Ok(done())
}

/// Consecutive messages of the outbox for one queue.
#[derive(Debug)]
struct Run {
    topic: String,
    queue_id: i32,
    records: Vec<u8>,
    next_offset: i64,
}

/// Empties the outbox.
#[derive(Debug)]
pub(super) struct Forwarder {
    /// Protects the messages that are not forwarded yet from retention.
    hold: Hold,
    /// Whether the last round failed. A failure is logged once.
    is_failing: bool,
}

impl Forwarder {
    pub(super) fn new(store: &Store) -> Self {
        Self { hold: store.hold(store.min_position()), is_failing: false }
    }

    pub(super) async fn round(&mut self, broker: &Arc<Broker>) {
        let result = forward_all(broker).await;
        if let (Err(error), false) = (&result, self.is_failing) {
            warn!(%error, "cannot forward delayed or transactional messages to the leader of their queue; retrying");
        }
        self.is_failing = result.is_err();
        let broker = broker.clone();
        let hold = self.hold.clone();
        let freed = spawn_blocking(move || release_log(&broker, &hold)).await;
        if let Err(error) = freed.unwrap_or_else(|_| Err(defect())) {
            warn!(%error, "cannot copy messages for moved queues to the end of the log, so their log file is not deleted yet");
        }
    }
}

/// Moves the hold to the first waiting message, and copies the messages of a file that retention wants to delete.
fn release_log(broker: &Broker, hold: &Hold) -> Result<(), Refusal> {
    let store = &broker.store;
    while !broker.shutdown.is_cancelled() {
        let end = store.confirmed_position();
        let queue = store.find_queue(TOPIC, 0);
        let from = broker.state.offsets.committed(GROUP, TOPIC, 0).unwrap_or(0);
        let first =
            queue.map(|queue| store.position_from(queue, from.max(store.min_offset(queue))));
        let first = first.transpose().map_err(unreadable)?.flatten();
        hold.move_to(first.unwrap_or(end));
        let Some(queue) = queue.filter(|_| first.is_some() && store.is_wanted(hold)) else { break };
        let read =
            store.read(queue, from, LIMITS, Access::Blocking, store::All).map_err(unreadable)?;
        let mut batch = Batch::new();
        for (record, _) in read.records().filter_map(|(_, bytes)| Record::decode(bytes).ok()) {
            let copy = crate::transaction::copy(broker, &record);
            let message = NewMessage { properties: &[record.properties], ..copy };
            store.push(&mut batch, queue, &message).map_err(not_pushed)?;
        }
        broker.append_own_with(&mut batch, &[forwarded_before(read.next_offset.max(from + 1))])?;
    }
    Ok(())
}

fn forwarded_before(offset: i64) -> Event {
    Event::Offset { group: GROUP.to_owned(), topic: TOPIC.to_owned(), queue_id: 0, offset }
}

async fn forward_all(broker: &Arc<Broker>) -> Result<(), Refusal> {
    let Some(queue) = broker.store.find_queue(TOPIC, 0) else { return Ok(()) };
    let commit = |offset| broker.record(&[forwarded_before(offset)]);
    let end = broker.store.max_offset(queue);
    loop {
        let from = broker.state.offsets.committed(GROUP, TOPIC, 0).unwrap_or(0);
        if from >= end {
            return Ok(());
        }
        let store = broker.store.clone();
        let read = move || store.read(queue, from, LIMITS, Access::Blocking, store::All);
        let read = spawn_blocking(read).await.map_err(|_| defect())?;
        let read = read.map_err(unreadable)?;
        if from < read.min_offset {
            let messages = read.min_offset - from;
            warn!(messages, "messages for moved queues expired before they could be forwarded");
        }
        for run in runs(&read) {
            let next_offset = run.next_offset;
            forward(broker, run).await?;
            commit(next_offset)?;
        }
        commit(read.next_offset.max(from + 1))?;
    }
}

fn runs(read: &store::Read) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (offset, bytes) in read.records() {
        let record = Record::decode(bytes).ok();
        let Some((topic, queue_id)) = record.and_then(|(it, _)| destination(&it)) else { continue };
        let next_offset = offset + 1;
        match runs.last_mut().filter(|run| run.topic == topic && run.queue_id == queue_id) {
            Some(run) => {
                run.records.extend_from_slice(bytes);
                run.next_offset = next_offset;
            }
            None => {
                let topic = topic.to_owned();
                let records = bytes.to_vec();
                runs.push(Run { topic, queue_id, records, next_offset });
            }
        }
    }
    runs
}

async fn forward(broker: &Broker, run: Run) -> Result<(), Refusal> {
    let Run { topic, queue_id, records, .. } = run;
    let is_static = broker.state.topics.made(&topic).is_some_and(|known| known.mapping.is_some());
    if !is_static && !broker.state.scaling.is_closed(&topic) {
        // The topic was deleted, and its messages with it.
        return Ok(());
    }
    let leader = leader_of(broker, &topic, queue_id).await?;
    let request = Command::request(RequestCode::AppendToMovedQueue.to_wire(), &Empty {});
    peers::ask(broker, &leader, request.with_body(records)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{blank, delete_expired, put_body};

    #[test]
    fn messages_that_are_not_forwarded_outlive_their_log_file() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        let Forwarder { hold, .. } = Forwarder::new(&broker.store);
        for body in [b"forwarded", b"waiting 1", b"waiting 2"] {
            put_body(&broker, TOPIC, "MOVED_TO\u{1}t:0\u{2}", body);
        }
        broker.record(&[forwarded_before(1)]).unwrap();
        (0..4).for_each(|_| put_body(&broker, "filler", "", &vec![0; 600_000]));
        for _ in 0..3 {
            delete_expired(&broker);
            release_log(&broker, &hold).unwrap();
        }
        assert!(broker.store.min_position() > 0);
        let from = broker.state.offsets.committed(GROUP, TOPIC, 0).unwrap();
        let queue = broker.queue(TOPIC, 0).unwrap();
        let read = broker.store.read(queue, from, LIMITS, Access::Blocking, store::All).unwrap();
        let records = read.records().map(|(_, bytes)| Record::decode(bytes).unwrap().0);
        let waiting: Vec<_> = records.map(|it| (destination(&it), it.body)).collect();
        assert_eq!(waiting, [b"waiting 1", b"waiting 2"].map(|it| (Some(("t", 0)), &it[..])));
    }
}
