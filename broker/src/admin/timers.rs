//! Recalls, cancels and lists pending delayed messages.

use std::collections::{BTreeSet, HashSet};

use auth::Sight;
use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome};
use broker_core::broker::Broker;
use broker_core::delay::lookup::{recalls_of, waiting};
use broker_core::delay::recall::{Recalled, SEND_NUMBER, Sent};
use broker_core::delay::{entry, retry_hashes, wait_until};
use broker_core::deletions::retried_topic;
use broker_state::error::{invalid, not_pushed, unreadable};
use protocol::body::{DelayOffsetFile, Timer, TimerList};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::send::{RecallMessage, RecallMessageReply};
use protocol::header::timer::{CancelTimers, CancelTimersReply, ListTimers, ListTimersReply};
use protocol::json::{self, Dialect};
use protocol::name;
use protocol::perm;
use protocol::properties::{self, name as property};
use protocol::recall::RecallHandle;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::{Access, Batch, KeyKind, NewMessage};
use timer::Entry;

/// The maximum number of messages in one response.
const LISTED_MAX: i32 = 1000;
/// The maximum number of index entries that one request scans. The scan blocks deliveries.
const SCANNED_MAX: usize = 64 * 1024;
/// The maximum number of records that a list reads to leave the recalled messages out of its total.
const RECOUNTED_MAX: usize = 4096;
/// The tag of a recall record, as a stock broker writes it.
const RECALL_TAG: &str = "_RECALL_TAG_";

/// Code 370: recalls a delayed message at the request of its producer.
pub fn recall(context: &Context<'_>) -> Outcome {
    let request: RecallMessage = context.header()?;
    let broker = context.broker;
    let config = broker.config.load();
    if !config.recall_messages {
        let remark = "recall failed, operation is forbidden (recallMessageEnable)";
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    let writable = perm::may_write(config.permission) || config.recall_when_not_writable;
    if config.accept_sends_from_ms > clock::now_ms() || !writable {
        let remark = "recall failed, broker service not available";
        return Err(Refusal::new(ReplyCode::ServiceNotAvailable, remark));
    }
    if broker.state.topics.get(&request.topic).is_none() {
        let remark = format!("recall failed, the topic[{}] not exist", request.topic);
        return Err(Refusal::new(ReplyCode::TopicNotExist, remark));
    }
    let handle =
        RecallHandle::decode(&request.recall_handle).map_err(|error| refused(error.to_string()))?;
    if handle.topic != request.topic {
        return Err(refused("recall failed, topic not match"));
    }
    if handle.broker != config.name {
        return Err(refused("recall failed, broker service not available"));
    }
    let page = waiting(broker, &handle.topic, &handle.id, KeyKind::Unique, u64::MAX)?;
    let sent = Sent::select(&handle, &page.sends, page.rest.is_none(), broker.timers.now_ms());
    // A client repeats a recall whose answer was lost, so the repetition succeeds too.
    if !sent.is_among(&page.recalls) {
        // A successful recall promises that the message is not delivered, and another group may deliver it.
        let is_here = page.sends.iter().any(|it| it.due_ms == sent.due_ms);
        if !is_here && broker.state.scaling.status().has_released_timers {
            return Err(refused(
                "recall failed, the message may have moved to another broker group; use `ferromq message timer cancel`",
            ));
        }
        let group = request.producer_group.unwrap_or_default();
        cancel(broker, &handle.topic, &sent, &group)?;
        page.discard(broker, &sent);
    }
    let region = Some(config.region.clone());
    Ok(Command::reply(&RecallMessageReply { msg_id: handle.id.into_owned(), region }))
}

/// Code 45: returns the delivery offsets of the queues that a stock broker uses for the delay
/// levels.
pub fn level_offsets(context: &Context<'_>) -> Outcome {
    let offset_table = context.broker.state.delay_offsets.lock().clone();
    let body = DelayOffsetFile { offset_table, ..DelayOffsetFile::default() };
    Ok(Command::reply(&Empty {}).with_body(json::write(&body, Dialect::Standard)))
}

/// FerroMQ extension: cancels the pending messages that have a given key or message id.
pub fn cancel_by_key(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let CancelTimers { topic, key } = context.header()?;
    broker.store.make_own_room();

    let mut cancelled = 0;
    let mut rest = Some(u64::MAX);
    let mut ids = HashSet::new();
    let mut recalls = HashSet::new();
    while let Some(before) = rest {
        let page = waiting(broker, &topic, &key, KeyKind::Any, before)?;
        rest = page.rest;
        for sent in &page.sends {
            // A recall has the id of its message, but not its keys.
            if ids.insert(sent.id.clone()) {
                recalls.extend(recalls_of(broker, &topic, &sent.id)?);
            }
            if !sent.is_among(&recalls) && cancel_unless_due(broker, &topic, sent)? {
                cancelled += 1;
                recalls.insert(sent.clone());
            }
            if sent.is_among(&recalls) {
                page.discard(broker, sent);
            }
        }
    }
    Ok(Command::reply(&CancelTimersReply { cancelled }))
}

/// Returns false if the message became due before it could be cancelled.
pub(super) fn cancel_unless_due(
    broker: &Broker,
    topic: &str,
    sent: &Sent,
) -> Result<bool, Refusal> {
    match cancel(broker, topic, sent, "") {
        Ok(()) => Ok(true),
        Err(refusal) if refusal.code == ReplyCode::IllegalOperation => Ok(false),
        Err(refusal) => Err(refusal),
    }
}

/// Appends a recall record to the timer queue. The record has the message's due time, so the index
/// returns it before the message.
fn cancel(broker: &Broker, topic: &str, sent: &Sent, producer_group: &str) -> Result<(), Refusal> {
    let id = sent.id.as_str();
    let due_ms = sent.due_ms;
    let timers = &broker.timers;
    let now_ms = clock::now_ms();
    let key = format!("{topic}+{id}");
    let mut properties = properties::encode([
        (property::TAGS, RECALL_TAG),
        (property::UNIQ_KEY, id),
        (property::TIMER_DEL_UNIQKEY, key.as_str()),
        (property::PRODUCER_GROUP, producer_group),
    ]);
    if let Some(number) = sent.number {
        properties::append(&mut properties, SEND_NUMBER, number.to_string().as_bytes());
    }
    wait_until(&mut properties, topic, 0, due_ms, timers.now_ms());
    let message = NewMessage {
        properties: &[&properties],
        ..NewMessage::plain(broker.store_host, now_ms, b"0")
    };
    let mut batch = Batch::new();
    broker.store.push(&mut batch, timers.queue, &message).map_err(not_pushed)?;
    // The lock blocks deliveries during the check and the append. Each later step indexes the
    // recall before it delivers.
    let mut pending = timers.pending.lock();
    if due_ms <= timers.now_ms().max(pending.now_ms) {
        return Err(refused("recall failed, timestamp invalid: the message was delivered already"));
    }
    if broker.store.refusal().is_some() {
        broker.store.check_own_room(batch.bytes()).map_err(broker_state::error::refused)?;
        broker.append_own(&mut batch)?;
    } else {
        broker.append(&mut batch)?;
    }
    timers.arrived();
    // Lists show the message until the recall is in the index.
    pending.follow(broker)
}

fn refused(remark: impl Into<std::borrow::Cow<'static, str>>) -> Refusal {
    Refusal::new(ReplyCode::IllegalOperation, remark)
}

/// FerroMQ extension: lists pending messages in the order of their due times.
pub fn list(context: &Context<'_>) -> Outcome {
    let request: ListTimers = context.header()?;
    let broker = context.broker;
    let until_ms = request.until_ms.unwrap_or(i64::MAX);
    let from = match &request.after {
        Some(after) => Entry::behind(after).ok_or_else(|| {
            invalid(format_args!(
                "`{after}` is not a valid cursor for the list of delayed messages"
            ))
        })?,
        None => Entry::first_at(request.from_ms.unwrap_or(i64::MIN)),
    };
    let sight = sight(context);
    let topics = visible_topics(broker, &sight);
    let by_key = request.key.as_deref().map(|key| with_key(broker, key)).transpose()?.flatten();
    let (found, last) = match by_key {
        Some(mut found) => {
            found.retain(|it| it.is_recall() || (*it >= from && it.due_ms < until_ms));
            (found, None)
        }
        None => scan(broker, &request, topics.as_ref(), from, until_ms)?,
    };
    let mut list = TimerList::default();
    each_message(broker, &found, |entry, record| {
        let timer = described(record, entry);
        if request.topic.as_ref().is_none_or(|topic| *topic == timer.topic)
            && sight.keys_of(&timer.topic)
        {
            list.timers.push(timer);
        }
    })?;

    let (pending, next_ms) = totals(broker, topics.as_ref())?;
    let after = last.map(|entry| entry.to_string());
    let reply = ListTimersReply { pending: pending.cast_signed(), next_ms, after };
    Ok(Command::reply(&reply).with_body(json::write(&list, Dialect::Standard)))
}

/// The number of pending messages in the topics that a user sees.
pub(crate) fn count(broker: &Broker, sight: &Sight) -> Result<u64, Refusal> {
    match visible_topics(broker, sight) {
        Some(topics) => Ok(totals(broker, Some(&topics))?.0),
        None => Ok(broker.timers.count(&broker.state.timers)),
    }
}

/// The hashes under which the index has the topics of a team; `None` for any other user.
fn visible_topics(broker: &Broker, sight: &Sight) -> Option<HashSet<u32>> {
    let topics = sight.is_team().then(|| broker.state.topics.all())?;
    let visible = topics.iter().filter(|topic| sight.keys_of(&topic.name));
    Some(visible.map(|topic| timer::topic_hash(&topic.name)).collect())
}

/// Visits the messages of these entries that no recall among them cancels. The entries are in the order of the index.
fn each_message(
    broker: &Broker,
    entries: &[Entry],
    mut visit: impl FnMut(&Entry, &Record<'_>),
) -> Result<(), Refusal> {
    let mut recalled = Recalled::default();
    for entry in entries {
        let bytes = broker.store.message_at(entry.position(), Access::Blocking);
        let Some(bytes) = bytes.map_err(unreadable)? else { continue };
        let Ok((record, _)) = Record::decode(&bytes) else { continue };
        if !broker.deletions.cancels(&record) && recalled.lets_pass(entry.due_ms, &record) {
            visit(entry, &record);
        }
    }
    Ok(())
}

/// The number of pending messages and their first due time. Both include the recalled messages if it would take too
/// long to find them. The messages of some `topics` are counted among the first entries of the index.
fn totals(broker: &Broker, topics: Option<&HashSet<u32>>) -> Result<(u64, Option<i64>), Refusal> {
    let estimate = || Ok((broker.timers.count(&broker.state.timers), broker.timers.next_ms()));
    if topics.is_none() && broker.timers.pending.lock().index.len() > SCANNED_MAX as u64 {
        return estimate();
    }

    // A recall precedes the messages of its millisecond, and affects no others.
    let mut affected = Vec::<Entry>::new();
    let mut due_times = Vec::new();
    let mut scanned = 0;
    let see = |entry: Entry| {
        scanned += 1;
        if topics.is_some_and(|topics| !topics.contains(&entry.topic)) {
            return scanned < SCANNED_MAX;
        }
        if entry.is_recall() || affected.last().is_some_and(|it| it.due_ms == entry.due_ms) {
            affected.push(entry);
        } else {
            due_times.push(entry.due_ms);
        }
        affected.len() <= RECOUNTED_MAX && scanned < SCANNED_MAX
    };
    let progress = broker.state.timers.lock().clone();
    let start = Entry::first_at(i64::MIN);
    broker.timers.pending.lock().index.each(start, &progress, see).map_err(unreadable)?;
    if topics.is_none() && affected.len() > RECOUNTED_MAX {
        return estimate();
    }

    each_message(broker, &affected, |entry, _| due_times.push(entry.due_ms))?;
    Ok((due_times.len() as u64, due_times.into_iter().min()))
}

/// Visits all pending messages of a topic.
pub(super) fn each_pending(
    broker: &Broker,
    topic: &str,
    mut visit: impl FnMut(Sent, &Record<'_>),
) -> Result<(), Refusal> {
    broker.timers.pending.lock().follow(broker)?;
    let request = ListTimers {
        topic: Some(topic.to_owned()),
        from_ms: None,
        until_ms: None,
        max_num: LISTED_MAX,
        after: None,
        key: None,
    };
    let mut next = Some(Entry::first_at(i64::MIN));
    while let Some(from) = next {
        let (found, last) = scan(broker, &request, None, from, i64::MAX)?;
        each_message(broker, &found, |entry, record| {
            if properties::get_str(record.properties, property::REAL_TOPIC) == Some(topic) {
                visit(Sent::of(record, entry.due_ms), record);
            }
        })?;
        next = last.and_then(|entry| Entry::behind(&entry.to_string()));
    }
    Ok(())
}

/// Counts the pending retries that groups have of a topic's messages, among the first entries of the index.
pub(super) fn retries_of(broker: &Broker, topic: &str) -> Result<u64, Refusal> {
    let hashes = retry_hashes(&broker.state.topics);
    let mut found = Vec::new();
    let mut scanned = 0;
    let see = |entry: Entry| {
        found.extend(hashes.contains(&entry.topic).then_some(entry));
        scanned += 1;
        scanned < SCANNED_MAX
    };
    let progress = broker.state.timers.lock().clone();
    let start = Entry::first_at(i64::MIN);
    broker.timers.pending.lock().index.each(start, &progress, see).map_err(unreadable)?;

    let mut count = 0;
    each_message(broker, &found, |_, record| {
        count += u64::from(retried_topic(record) == Some(topic));
    })?;
    Ok(count)
}

/// Reads a page of the index. Also returns the last entry that was read, unless the list is complete.
fn scan(
    broker: &Broker,
    request: &ListTimers,
    visible: Option<&HashSet<u32>>,
    from: Entry,
    until_ms: i64,
) -> Result<(Vec<Entry>, Option<Entry>), Refusal> {
    let max = request.max_num.clamp(1, LISTED_MAX) as usize;
    let wanted = request.topic.as_deref().map(timer::topic_hash);
    let is_wanted = |entry: &Entry| {
        wanted.is_none_or(|topic| topic == entry.topic)
            && visible.is_none_or(|topics| topics.contains(&entry.topic))
    };
    let progress = broker.state.timers.lock().clone();
    let mut found = Vec::new();
    let mut messages = 0;
    let mut scanned = 0;
    let mut last = None;
    let pending = broker.timers.pending.lock();
    // Recalls precede all messages of their millisecond, so a page that begins within it needs them again.
    let earlier_recall = |entry: Entry| {
        let is_earlier_recall = entry.is_recall() && entry < from;
        found.extend(Some(entry).filter(|it| is_earlier_recall && is_wanted(it)));
        is_earlier_recall
    };
    let start = Entry::first_at(from.due_ms);
    pending.index.each(start, &progress, earlier_recall).map_err(unreadable)?;
    let see = |entry: Entry| {
        if entry.due_ms >= until_ms {
            return false;
        }
        scanned += 1;
        if is_wanted(&entry) {
            found.push(entry);
            messages += usize::from(!entry.is_recall());
        }
        let more = messages < max && scanned < SCANNED_MAX;
        if !more {
            last = Some(entry);
        }
        more
    };
    pending.index.each(from, &progress, see).map_err(unreadable)?;
    Ok((found, last))
}

/// The pending messages with a message id or key, and their recalls, in the order of the index. Returns `None` if the key
/// has so many messages that the index must be scanned.
fn with_key(broker: &Broker, key: &str) -> Result<Option<Vec<Entry>>, Refusal> {
    let progress = broker.state.timers.lock().clone();
    let max = LISTED_MAX as usize;
    let mut found = BTreeSet::new();
    let mut ids = BTreeSet::new();
    let mut keys = vec![(key.to_owned(), KeyKind::Any)];
    while let Some((key, kind)) = keys.pop() {
        let topic = name::TIMER_TOPIC;
        let query = store::KeyQuery { topic, key: &key, kind, begin_ms: 0, end_ms: i64::MAX, max };
        let records = broker.store.query(&query).map_err(unreadable)?;
        if records.len() >= max {
            return Ok(None);
        }
        for bytes in &records {
            let Ok((record, _)) = Record::decode(bytes) else { continue };
            let entry = entry(&record, record.physical_offset.cast_unsigned(), bytes.len() as u32);
            let Some(entry) = entry.filter(|it| !progress.is_done(it)) else { continue };
            found.insert(entry);
            // A recall has the id of its message, but not its keys.
            let id = Sent::of(&record, entry.due_ms).id;
            if ids.insert(id.clone()) {
                keys.push((id, KeyKind::Unique));
            }
        }
    }
    Ok(Some(found.into_iter().collect()))
}

fn described(record: &Record<'_>, entry: &Entry) -> Timer {
    let text = |name| properties::get_str(record.properties, name).unwrap_or_default().to_owned();
    Timer {
        born_timestamp: record.born_timestamp,
        bytes: entry.size,
        cursor: entry.to_string(),
        due_timestamp: entry.due_ms,
        keys: text(property::KEYS),
        message_id: text(property::UNIQ_KEY),
        queue_id: properties::get_number(record.properties, property::REAL_QUEUE_ID).unwrap_or(0),
        tags: text(property::TAGS),
        topic: text(property::REAL_TOPIC),
    }
}
