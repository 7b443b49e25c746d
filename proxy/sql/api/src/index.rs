//! Finds the messages with some keys in the key indexes of brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use admin::cluster::Cluster;
use bytes::Bytes;
use protocol::fields::Fields;
use protocol::header::query::{BEFORE_POSITION, QueryMessage, ViewMessage};
use protocol::record::sys_flag;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use sql::{Error, Lookup, Order, Reservation, Scan, TableKind};

use crate::decode::{Records, Stored, split};
use crate::requests::{Requests, unavailable};
use crate::snapshot::Queue;

/// Beyond these limits, the queues are scanned instead.
const KEYS_MAX: usize = 10_000;
const FOUND_BYTES_MAX: usize = 16 << 20;
/// The most messages that a broker returns at once.
const PAGE_MESSAGES: i32 = 64;

/// The messages that a lookup has found. The last one is next.
#[derive(Debug)]
pub(crate) struct Found {
    records: Vec<Stored>,
    _memory: Reservation,
}

impl Records for Found {
    fn next(&mut self) -> Result<Option<Stored>, Error> {
        Ok(self.records.pop())
    }
}

/// The keys under which all rows of a scan are indexed.
pub(crate) fn keys(scan: &Scan) -> Option<Vec<String>> {
    let (_, values) = scan.lookup.as_ref().filter(|(_, values)| values.len() <= KEYS_MAX)?;
    let key = |value: &String| {
        let key = match scan.table {
            TableKind::Topic => value.as_str(),
            TableKind::Deliveries => rules::tables::history_key(value),
            TableKind::Bus | TableKind::Archive | TableKind::DeadLetters => first_word(value),
        };
        (!key.is_empty()).then(|| key.to_owned())
    };
    values.iter().map(key).collect()
}

/// Brokers split keys at spaces.
pub(crate) fn first_word(text: &str) -> &str {
    text.split(' ').find(|word| !word.is_empty()).unwrap_or_default()
}

/// Returns `None` if the queues must be scanned, because there are too many messages or a broker cannot list them all.
pub(crate) fn find(
    requests: &Requests,
    queues: &[Queue],
    keys: &[String],
    scan: &Scan,
) -> Result<Option<Found>, Error> {
    let (total_bytes, mut searches) = (Arc::new(AtomicUsize::new(0)), Vec::new());
    let is_id = matches!(scan.lookup, Some((Lookup::Id, _))) && scan.table != TableKind::Deliveries;
    for of_broker in queues.chunk_by(|a, b| a.broker == b.broker) {
        // The index of an archive has the times of the copies, which can be much later.
        let has_copies = protocol::archives::has_copies(&of_broker[0].place.queue.topic);
        for key in keys {
            let query = QueryMessage {
                topic: of_broker[0].place.queue.topic.clone(),
                key: key.clone(),
                max_num: PAGE_MESSAGES,
                begin_timestamp: (*scan.stored_ms.start()).max(0),
                end_timestamp: if has_copies { i64::MAX } else { *scan.stored_ms.end() },
                index_type: None,
                last_key: None,
            };
            let (queue, total_bytes) = (of_broker[0].clone(), total_bytes.clone());
            let pending = requests.start(move |cluster| async move {
                let found =
                    search(&cluster, &queue.place.address, &query, is_id, &total_bytes).await;
                found.map_err(|error| unavailable(&queue.broker, error))
            });
            searches.push((of_broker, pending));
        }
    }
    let mut found = BTreeMap::new();
    for (of_broker, pending) in &searches {
        let Some(replies) = requests.wait(pending)? else { return Ok(None) };
        for reply in &replies {
            split(&of_broker[0].broker, reply, |record, bytes| {
                requests.meter.count(|totals| {
                    totals.messages += 1;
                    totals.bytes += bytes.len() as u64;
                });
                let queue = of_broker.iter().find(|it| {
                    it.place.queue.queue_id == record.queue_id
                        && it.place.queue.topic == record.topic
                });
                let Some(queue) = queue.filter(|_| sys_flag::enters_queue(record.sys_flag)) else {
                    return;
                };
                let (broker, offsets) = (queue.broker.clone(), queue.offsets.clone());
                let (stored_ms, queue) = (protocol::archives::stored_ms(record), record.queue_id);
                let order = (stored_ms, broker.clone(), queue, record.queue_offset);
                found.insert(order, Stored { broker, queue, offsets, stored_ms, bytes });
            })?;
        }
    }
    let mut records: Vec<Stored> = found.into_values().collect();
    if scan.order != Order::Descending {
        records.reverse();
    }
    Ok(Some(Found { records, _memory: Reservation::new(total_bytes.load(Ordering::Relaxed))? }))
}

/// Reads all pages for one key on one broker.
async fn search(
    cluster: &Cluster,
    address: &str,
    query: &QueryMessage,
    is_id: bool,
    total_bytes: &AtomicUsize,
) -> Result<Option<Vec<Bytes>>, admin::Error> {
    let (mut replies, mut before) = (Vec::new(), i64::MAX);
    while before > 0 {
        if total_bytes.load(Ordering::Relaxed) > FOUND_BYTES_MAX {
            return Ok(None);
        }
        let fields = Fields::of(query).with(BEFORE_POSITION, before.to_string());
        let reply =
            cluster.with_fields(address, RequestCode::QueryMessage, fields, Vec::new()).await;
        // A stock broker gives these two answers. It has no pages, and its index may be switched off.
        let reply = match reply {
            Err(error) if error.is(ReplyCode::QueryNotFound) => return Ok(None),
            reply => reply?,
        };
        let next = reply.fields.get(BEFORE_POSITION).and_then(|it| it.parse::<i64>().ok());
        let Some(next) = next.filter(|next| *next < before) else { return Ok(None) };
        total_bytes.fetch_add(reply.body.len(), Ordering::Relaxed);
        replies.push(Bytes::from(reply.body.into_owned()));
        before = next;
    }
    // The id of a message without a unique id is its position, which is not in the index.
    if is_id
        && replies.iter().all(Bytes::is_empty)
        && let Ok((_, offset @ 0..)) = protocol::id::decode_offset_id(&query.key)
    {
        match cluster.ask(address, &ViewMessage { topic: Some(query.topic.clone()), offset }).await
        {
            Ok((_, reply)) => {
                total_bytes.fetch_add(reply.body.len(), Ordering::Relaxed);
                replies.push(Bytes::from(reply.body.into_owned()));
            }
            Err(admin::Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(replies))
}
