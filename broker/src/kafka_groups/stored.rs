//! The coordinator's topic, with the keys `group/GROUP`, `part/GROUP/KEY`,
//! `note/GROUP/TOPIC/PARTITION`, and `t/ID` or `transaction/HEX_ID`.

use std::collections::BTreeMap;

use broker_core::broker::Broker;
use broker_core::consume::readable::Readable;
use broker_state::compaction::LIMITS;
use broker_state::error::{invalid, not_pushed, unreadable};
use broker_state::kafka_groups::{Entry, Table};
use coordinator::transactions::{Now, Transaction};
use coordinator::{Group, Note, encode};
use protocol::kafka::COORDINATOR_TOPIC;
use protocol::level::Feature;
use protocol::properties::{self, name::KEYS};
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Batch, NewMessage};

/// The limit of one append, which has room for a group with all its notes.
const BATCH_BYTES_MAX: usize = 32 << 20;

/// Reads all groups. Returns `None` while the replicas have not confirmed the last of them. It
/// blocks.
pub(super) fn load(broker: &Broker) -> Result<Option<Table>, Refusal> {
    let queue = broker.queue(COORDINATOR_TOPIC, 0)?;
    if broker.store.max_offset(queue) < broker.store.next_offset(queue) {
        return Ok(None);
    }

    let mut table = Table::default();
    let mut notes = Vec::new();
    let mut parts = BTreeMap::<String, Vec<_>>::new();
    let mut next = 0;
    loop {
        let read = Readable::new(broker, queue).read(next, LIMITS, Access::Blocking, store::All);
        let read = read.map_err(unreadable)?;
        // A deleted or damaged group is left out. Its members join again, and its offsets are
        // elsewhere.
        for (record, _) in read.records().filter_map(|(_, bytes)| Record::decode(bytes).ok()) {
            let whole_key = properties::get_str(record.properties, KEYS).unwrap_or_default();
            let mut key = whole_key.splitn(3, '/');
            let kind = key.next();
            let name = key.next().unwrap_or_default().to_owned();
            if kind == Some("group")
                && let Ok(group) = Group::restore(record.body, now_ms(broker))
            {
                table.groups.insert(name, Entry::new(group));
            } else if kind == Some("part") && !record.body.is_empty() {
                let key = key.next().unwrap_or_default().to_owned();
                parts.entry(name).or_default().push((key, record.body.to_vec()));
            } else if kind == Some("transaction")
                && let Ok(id) = const_hex::decode(&name)
                && let Some(stored) =
                    Transaction::decode(&String::from_utf8_lossy(&id), record.body)
            {
                table.hex_ids.insert(stored.id.clone());
                table.transactions.restore(stored, now(broker));
            } else if let Some(id) = whole_key.strip_prefix("t/")
                && let Some(stored) = Transaction::decode(id, record.body)
            {
                // A retirement during a raise can bring this key. Level 1 would store a second one.
                broker.store.level().require(Feature::PackedStates).map_err(invalid)?;
                table.transactions.restore(stored, now(broker));
            } else if kind == Some("note")
                && let Ok(note) = serde_json::from_slice::<Note>(record.body)
            {
                notes.push((name, note));
            }
        }
        if read.next_offset >= read.max_offset {
            break;
        }
        next = read.next_offset;
    }

    for (name, parts) in parts {
        match table.groups.get_mut(&name) {
            Some(entry) => entry.group.restore_parts(parts, now_ms(broker)),
            // The group was deleted without its parts.
            None => {
                let keys = parts.into_iter().map(|(key, _)| format!("part/{name}/{key}"));
                append_values(broker, keys.map(|key| (key, Vec::new())).collect())?;
            }
        }
    }

    for (name, note) in notes {
        if let Some(Entry { group, .. }) = table.groups.get_mut(&name)
            && group.notes.set(&note).is_ok()
        {
            group.notes.unsaved.clear();
        }
    }
    table.transactions.await_receipts(now(broker));
    Ok(Some(table))
}

/// The time of groups. Sessions must not end because the system clock is set.
pub(super) fn now_ms(broker: &Broker) -> i64 {
    broker.running().as_millis() as i64
}

pub(super) fn now(broker: &Broker) -> Now {
    Now { wall_ms: clock::now_ms(), running_ms: now_ms(broker) }
}

/// Appends the changed transactions. After an error, the next call tries again.
pub(super) fn save_transactions(broker: &Broker, table: &mut Table) -> Result<(), Refusal> {
    let level = broker.store.level();
    while let Some(id) = table.transactions.unsaved.first() {
        let stored = table.transactions.get(id);
        let value = stored.map(|stored| stored.stored_value(level)).unwrap_or_default();
        let hex_key = || format!("transaction/{}", const_hex::encode(id.as_bytes()));
        let is_plain = level.allows(Feature::PackedStates)
            && !id.contains(|letter: char| letter.is_control() || letter.is_whitespace());

        let mut values = vec![(if is_plain { format!("t/{id}") } else { hex_key() }, value)];
        // The same append deletes the former key, so an id never has two values.
        if is_plain && table.hex_ids.contains(id) {
            values.push((hex_key(), Vec::new()));
        }
        table.transactions_end = append_values(broker, values)?;

        if is_plain || stored.is_none() {
            table.hex_ids.remove(id);
        } else {
            table.hex_ids.insert(id.clone());
        }
        table.transactions.unsaved.pop_first();
    }
    Ok(())
}

/// Appends the changes of a group, and wakes its waiting requests. After an error, the next call
/// tries again.
pub(super) fn save(broker: &Broker, name: &str, entry: &mut Entry) -> Result<(), Refusal> {
    let Entry { group, version, end, .. } = entry;
    if group.is_unsaved || !group.notes.unsaved.is_empty() {
        let note = |key| (key, group.notes.all.get(key).map(encode).unwrap_or_default());
        let notes = group.notes.unsaved.iter().map(note).collect();
        let record = group.is_unsaved.then(|| encode(group));
        *end = append(broker, name, record, group.unsaved_parts(), notes)?;
        group.mark_saved();
    }

    version.send_if_modified(|sent| std::mem::replace(sent, group.version) != group.version);
    Ok(())
}

pub(super) fn delete(broker: &Broker, name: &str, group: &Group) -> Result<(), Refusal> {
    let notes = group.notes.all.keys().chain(&group.notes.unsaved).map(|key| (key, Vec::new()));
    append(broker, name, Some(Vec::new()), group.unsaved_parts(), notes.collect()).map(drop)
}

fn append(
    broker: &Broker,
    name: &str,
    group: Option<Vec<u8>>,
    parts: Vec<(String, Vec<u8>)>,
    notes: Vec<(&String, Vec<u8>)>,
) -> Result<u64, Refusal> {
    let parts = parts.into_iter().map(|(key, body)| (format!("part/{name}/{key}"), body));
    let notes = notes.into_iter().map(|(key, body)| (format!("note/{name}/{key}"), body));
    let group = group.map(|body| (format!("group/{name}"), body));
    append_values(broker, group.into_iter().chain(parts).chain(notes).collect())
}

fn append_values(broker: &Broker, values: Vec<(String, Vec<u8>)>) -> Result<u64, Refusal> {
    let queue = broker.queue(COORDINATOR_TOPIC, 0)?;
    let mut batch = Batch::with_limit(BATCH_BYTES_MAX);
    for (key, body) in values {
        let keys = properties::encode([(KEYS, &*key)]);
        let plain = NewMessage::plain(broker.store_host, clock::now_ms(), &body);
        broker
            .store
            .push(&mut batch, queue, &NewMessage { properties: &[&keys], ..plain })
            .map_err(not_pushed)?;
    }

    // A partition must not be stored with its new owner unless its release is stored too.
    batch.make_group(0);

    // Consumers must be able to join while the disk is full.
    Ok(broker.append_own(&mut batch)?.end)
}
