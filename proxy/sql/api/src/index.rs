//! Finds the messages with some keys in the key indexes of brokers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use admin::cluster::{BrokerQueue, Cluster};
use admin::scan::{QueueRange, StoredRecord};
use protocol::header::query::ViewMessage;
use protocol::kafka::records::key_text;
use protocol::record::sys_flag;
use sql::{Error, Lookup, Order, Reservation, Scan, TableKind};

use crate::decode::{Records, Stored};
use crate::requests::{Requests, unavailable};

/// Beyond these limits, the queues are scanned instead.
const KEYS_MAX: usize = 10_000;
const FOUND_BYTES_MAX: usize = 16 << 20;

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
            TableKind::Topic if is_of_key_column(scan) => first_word(value),
            TableKind::Topic => value.as_str(),
            TableKind::Deliveries => rules::tables::history_key(value),
            TableKind::Bus | TableKind::Archive | TableKind::DeadLetters => first_word(value),
        };
        (!key.is_empty()).then(|| key.to_owned())
    };
    let mut keys: Vec<String> = values.iter().map(key).collect::<Option<_>>()?;

    // The key of a Kafka record is stored in Base64 or as a hash if a property cannot hold it.
    if is_of_key_column(scan) {
        let stored = values.iter().map(|value| key_text(value.as_bytes()));
        keys.extend(stored.map(|text| first_word(&text).to_owned()));
    }
    keys.sort_unstable();
    keys.dedup();
    Some(keys)
}

pub(crate) fn is_of_key_column(scan: &Scan) -> bool {
    matches!(scan.lookup, Some((Lookup::Key, _)))
}

/// Brokers split keys at spaces.
pub(crate) fn first_word(text: &str) -> &str {
    text.split(' ').find(|word| !word.is_empty()).unwrap_or_default()
}

/// Returns `None` if the queues must be scanned, because there are too many messages or a broker cannot list them all.
pub(crate) fn find(
    requests: &Requests,
    queues: &[QueueRange],
    keys: &[String],
    scan: &Scan,
) -> Result<Option<Found>, Error> {
    let total_bytes = Arc::new(AtomicUsize::new(0));
    let mut searches = Vec::new();
    let is_id = matches!(scan.lookup, Some((Lookup::Id, _))) && scan.table != TableKind::Deliveries;
    let lookup = IdLookup { is_id, is_unique: is_id && scan.table == TableKind::Topic };
    for of_broker in queues.chunk_by(|a, b| a.broker == b.broker) {
        for key in keys {
            let queue = of_broker[0].clone();
            let total_bytes = total_bytes.clone();
            let key = key.clone();
            let times = scan.stored_ms.clone();
            let pending = requests.start(move |cluster| async move {
                let found = search(&cluster, &queue.place, &key, times, lookup, &total_bytes).await;
                found.map_err(|error| unavailable(&queue.broker, error))
            });
            searches.push((of_broker, pending));
        }
    }
    let mut found = BTreeMap::new();
    for (of_broker, pending) in &searches {
        let Some(records) = requests.wait(pending)? else { return Ok(None) };
        for stored in records {
            requests.meter.count(|totals| {
                totals.messages += 1;
                totals.bytes += stored.bytes().len() as u64;
            });
            let record = stored.record();
            let queue = of_broker.iter().find(|it| {
                it.place.queue.queue_id == record.queue_id && it.place.queue.topic == record.topic
            });
            if let Some(queue) = queue.filter(|_| sys_flag::enters_queue(record.sys_flag)) {
                let order = (stored.stored_ms, &queue.broker, record.queue_id, stored.offset);
                found.insert(order, Stored::new(queue, queue.offsets.clone(), stored));
            }
        }
    }
    let mut records: Vec<Stored> = found.into_values().collect();
    if scan.order != Order::Descending {
        records.reverse();
    }
    Ok(Some(Found { records, _memory: Reservation::new(total_bytes.load(Ordering::Relaxed))? }))
}

#[derive(Clone, Copy)]
struct IdLookup {
    is_id: bool,
    /// The id is that of a message. The id of an event can also be a key.
    is_unique: bool,
}

/// Reads all pages for one key on one broker.
async fn search(
    cluster: &Cluster,
    place: &BrokerQueue,
    key: &str,
    stored_ms: RangeInclusive<i64>,
    IdLookup { is_id, is_unique }: IdLookup,
    total_bytes: &AtomicUsize,
) -> Result<Option<Vec<StoredRecord>>, admin::Error> {
    let mut records = Vec::new();
    let mut before = i64::MAX;
    while before > 0 {
        if total_bytes.load(Ordering::Relaxed) > FOUND_BYTES_MAX {
            return Ok(None);
        }
        let page = cluster.key_page(place, key, is_unique, stored_ms.clone(), before).await?;
        if page.has_unindexed {
            return Ok(None);
        }
        // A stock broker has no pages, and its index may be switched off.
        let Some(next) = page.next.filter(|next| *next < before) else { return Ok(None) };
        total_bytes
            .fetch_add(page.records.iter().map(|it| it.bytes().len()).sum(), Ordering::Relaxed);
        records.extend(page.records);
        before = next;
    }
    // The id of a message without a unique id is its position, which is not in the index.
    if is_id
        && records.is_empty()
        && let Ok((_, offset @ 0..)) = protocol::id::decode_offset_id(key)
    {
        let request = ViewMessage { topic: Some(place.queue.topic.clone()), offset };
        match cluster.ask(&place.address, &request).await {
            Ok((_, reply)) => {
                total_bytes.fetch_add(reply.body.len(), Ordering::Relaxed);
                records = StoredRecord::split(&reply.body.into_owned().into())
                    .map_err(|error| admin::Error::unreadable(&place.address, error))?;
            }
            Err(admin::Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(records))
}
