//! Counts, lists, redrives and purges the dead letters of consumer groups.
//!
//! A dead letter is pending until it is redriven or purged. Stock brokers cannot record that, so all of their dead letters
//! are pending, and they refuse a change.

mod filter;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use protocol::body::{
    DeadLetterList, DeadLetterOffsets, MessageQueue, PendingDeadLetters, dead_letter_index,
    dead_letter_offsets,
};
use protocol::header::dead_letter::{GetDeadLetters, SettleDeadLetters};
use protocol::json::{self, Dialect};
use protocol::name;
use protocol::reply::ReplyCode;
use serde::Serialize;

pub use self::filter::LetterFilter;
use crate::cluster::{BrokerQueue, Cluster, Master, Outcome, body};
use crate::error::Error;
use crate::handle::{Admin, Partial};
use crate::hazard::Hazard;
use crate::locate::{Located, PATIENCE, Position, brokers_of};
use crate::message::Message;
use crate::scan::{Direction, Missing, Reader, Source};

/// Limit (Dead letters): Ids in one redrive or purge.
pub const IDS_MAX: usize = 1000;
/// A page ends early when its messages from one broker reach this size.
const PAGE_BYTES_MAX: usize = 16 << 20;
/// The most ranges in one request. A broker settles about this many messages at a time.
const RANGES_PER_REQUEST: usize = 1024;
/// The separate ranges of redriven or purged dead letters that a broker records for a group.
const SETTLED_RANGES_MAX: usize = 10_000;
/// A stock broker needs one request for each group, so only this many groups are counted there.
const STOCK_GROUPS_MAX: usize = 500;

type Ranges = Vec<Range<i64>>;

/// The pending dead letters of one group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Count {
    pub count: i64,
    pub oldest_ms: Option<i64>,
    pub newest_ms: Option<i64>,
}

/// Selects pending dead letters. The default selects all.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Positions, unique ids or offset ids.
    pub ids: Option<Vec<String>>,
    /// The earliest and the latest time at which a message became a dead letter.
    pub from_ms: Option<i64>,
    pub to_ms: Option<i64>,
    /// With a filter, all dead letters that the other fields select are read.
    pub filter: Option<LetterFilter>,
}

/// One page of dead letters, oldest first.
#[derive(Debug)]
pub struct DeadLetters {
    pub letters: Vec<Located>,
    /// The number of selected dead letters on all pages.
    pub total: i64,
    /// The cursor of the next page: the first position in each queue, separated by commas.
    pub next: Option<String>,
    pub missing: Missing,
}

/// A redrive or a purge. It covers only the dead letters that existed when it was planned.
#[derive(Debug)]
pub struct DeadLetterPlan {
    admin: Admin,
    group: String,
    brokers: Vec<Share>,
    redrive: bool,
    /// The number of selected dead letters, and of all pending ones.
    pub selected: i64,
    pub pending: i64,
    /// Describes the parts of the selection that the plan leaves out.
    pub warnings: Vec<String>,
    pub hazards: Vec<Hazard>,
}

/// The dead letters of a group in one queue.
#[derive(Debug)]
struct Share {
    broker: Master,
    queue: i32,
    pending: i64,
    /// Offsets in the queue.
    selected: Ranges,
    is_stock: bool,
}

fn count(ranges: &[Range<i64>]) -> i64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

fn clamp(ranges: &mut Ranges, start: i64, end: i64) {
    ranges.iter_mut().for_each(|it| *it = it.start.max(start)..it.end.min(end));
    ranges.retain(|it| !it.is_empty());
}

impl Admin {
    /// The pending dead letters of each group that has any.
    pub async fn dead_letter_counts(&self) -> Result<Partial<BTreeMap<String, Count>>, Error> {
        let (value, missing) = self.dead_letter_counts_by_broker().await?;
        let warnings =
            missing.iter().map(|(name, _)| format!("the dead letters on {name} are not counted"));
        let warnings = warnings.collect();
        Ok(Partial { value, warnings, errors: missing.into_iter().map(|(_, it)| it).collect() })
    }

    /// Like [`Self::dead_letter_counts`], with the names of the brokers that did not answer.
    pub async fn dead_letter_counts_by_broker(
        &self,
    ) -> Result<(BTreeMap<String, Count>, Missing), Error> {
        let masters = self.cluster.masters().await?;
        let cluster = self.cluster.with_timeout(PATIENCE);
        let answers = join_all(masters.iter().map(|it| of_all_groups(&cluster, it))).await;
        let mut counts = BTreeMap::<String, Count>::new();
        let mut missing = Missing::new();
        for (master, answer) in masters.into_iter().zip(answers) {
            for found in
                answer.map_err(|error| missing.push((master.name, error))).unwrap_or_default()
            {
                let all = counts.entry(found.group).or_default();
                all.count += found.count;
                all.oldest_ms = all.oldest_ms.into_iter().chain(found.oldest_ms).min();
                all.newest_ms = all.newest_ms.max(found.newest_ms);
            }
        }
        missing.extend(absent(&cluster).await);
        Ok((counts, missing))
    }

    /// Lists up to `limit` of the selected dead letters. `after` is the [`DeadLetters::next`] of the previous page.
    pub async fn dead_letters(
        &self,
        group: &str,
        selection: &Selection,
        after: Option<&str>,
        limit: usize,
    ) -> Result<DeadLetters, Error> {
        let starts = after.into_iter().flat_map(|it| it.split(',')).map(Position::parse);
        let starts: Vec<_> = starts.collect::<Option<_>>().ok_or_else(|| {
            Error::Invalid(
                "the cursor is invalid; pass it exactly as the previous page returned it".into(),
            )
        })?;
        let (mut shares, missing) = self.shares(group, selection).await?;
        let total = shares.iter().map(|it| count(&it.selected)).sum();
        let mut letters = Vec::new();
        let mut complete_ms = i64::MAX;
        for Share { broker, queue, selected, .. } in &mut shares {
            let start = starts.iter().find(|it| it.broker == broker.name && it.queue == *queue);
            clamp(selected, start.map_or(0, |it| it.offset), i64::MAX);
            let read = read(&self.cluster, group, broker, *queue, selected, limit).await?;
            // The unread letters of this queue may precede later ones of another queue.
            let last = read.last().filter(|_| (read.len() as i64) < count(selected));
            complete_ms = complete_ms.min(last.map_or(i64::MAX, |it| it.message.store_timestamp));
            selected.retain(|_| !read.is_empty());
            letters.push(read.into_iter().peekable());
        }
        let mut page: Vec<Located> = Vec::new();
        while page.len() < limit {
            let times = letters.iter_mut().enumerate();
            let times = times.filter_map(|(at, it)| Some((it.peek()?.message.store_timestamp, at)));
            let Some((_, at)) = times.min().filter(|(ms, _)| *ms <= complete_ms) else { break };
            page.extend(letters[at].next());
            clamp(
                &mut shares[at].selected,
                page[page.len() - 1].message.queue_offset + 1,
                i64::MAX,
            );
        }
        let start = |it: &Share| {
            let offset = it.selected.first().map_or(i64::MAX - 1, |range| range.start);
            Position { broker: &it.broker.name, queue: it.queue, offset }.to_string()
        };
        let has_more = shares.iter().any(|it| !it.selected.is_empty());
        let next = has_more.then(|| shares.iter().map(start).collect::<Vec<_>>().join(","));
        Ok(DeadLetters { letters: page, total, next, missing })
    }

    /// Plans to deliver dead letters again, to their group only, or else to discard them.
    pub async fn plan_dead_letters(
        &self,
        group: &str,
        selection: &Selection,
        redrive: bool,
    ) -> Result<DeadLetterPlan, Error> {
        self.cluster.require_one_cluster(None).await?;
        if selection.to_ms.is_some() && selection.from_ms > selection.to_ms {
            return Err(Error::Invalid("fromMs must not be later than toMs".to_owned()));
        }
        let (brokers, missing) = self.shares(group, selection).await?;
        if let Some(stock) = brokers.iter().find(|it| it.is_stock && !it.selected.is_empty()) {
            let remark = format!(
                "the broker {} cannot redrive or purge dead letters; this requires a FerroMQ broker",
                stock.broker.name
            );
            return Err(Error::refusal(ReplyCode::RequestCodeNotSupported, remark));
        }
        let skipped = |(name, error): &(String, Error)| {
            format!("the dead letters on {name} are not included: {error}")
        };
        let selected: i64 = brokers.iter().map(|it| count(&it.selected)).sum();
        let mut warnings = Vec::from_iter(missing.iter().map(skipped));
        warnings.extend((selected < selection.ids.as_ref().map_or(0, Vec::len) as i64).then(
            || {
                "not every id names a pending dead letter; it may be redriven, purged or expired"
                    .to_owned()
            },
        ));
        warnings.extend(brokers.iter().any(|it| it.selected.len() > SETTLED_RANGES_MAX).then(|| {
            format!(
                "the selected dead letters alternate with others, and a broker may stop after {SETTLED_RANGES_MAX} \
                 separate runs; handle all dead letters of one period before the next period"
            )
        }));
        let group = group.to_owned();
        let discarded = || Hazard::DiscardedDeadLetters { group: group.clone(), count: selected };
        let mut hazards = Vec::from_iter((!redrive && selected > 0).then(discarded));
        let silent = missing.into_iter().map(|(name, _)| name);
        hazards.extend(Hazard::if_any(silent, |brokers| Hazard::SkippedBrokers { brokers }));
        let admin = self.clone();
        let pending = brokers.iter().map(|it| it.pending).sum();
        Ok(DeadLetterPlan { admin, group, brokers, redrive, selected, pending, warnings, hazards })
    }

    async fn shares(
        &self,
        group: &str,
        selection: &Selection,
    ) -> Result<(Vec<Share>, Missing), Error> {
        if selection.ids.as_ref().is_some_and(|ids| !(1..=IDS_MAX).contains(&ids.len())) {
            return Err(Error::Invalid(format!(
                "`ids` must have 1 to {IDS_MAX} entries; omit it to select all dead letters"
            )));
        }
        name::check_group(group).map_err(|error| Error::Invalid(error.to_string()))?;
        let topic = name::dead_letter_topic(group);
        let route = if let Some(route) = self.cluster.route_if_any(&topic).await? {
            route
        } else {
            if self.cluster.route_if_any(&name::retry_topic(group)).await?.is_none() {
                self.group(group).await?;
            }
            let missing = absent(&self.cluster).await;
            // A broker that has registered since the first lookup is neither missing nor known to be empty.
            let Some(route) = self.cluster.route_if_any(&topic).await? else {
                return Ok((Vec::new(), missing));
            };
            route
        };
        let brokers = brokers_of(&route);
        let cluster = self.cluster.with_timeout(PATIENCE);
        let answers =
            join_all(brokers.iter().map(|it| shares_at(&cluster, it, group, selection))).await;
        let mut shares = Vec::new();
        let mut missing = Missing::new();
        let asked = brokers.len();
        for (broker, answer) in brokers.into_iter().zip(answers) {
            let found = answer.map_err(|error| missing.push((broker.name, error)));
            shares.extend(found.unwrap_or_default());
        }
        if let Some(filter) = &selection.filter {
            for Share { broker, queue, selected, .. } in &mut shares {
                let source = source(&self.cluster, group, broker, *queue);
                *selected = Box::pin(filter.apply(&source, broker, selected)).await?;
            }
        }
        match missing.first().filter(|_| missing.len() == asked) {
            Some((_, error)) => Err(error.clone()),
            None => Ok((shares, [missing, absent(&cluster).await].concat())),
        }
    }
}

/// The missing broker groups, which may have dead letters although no route shows them.
async fn absent(cluster: &Cluster) -> Missing {
    let groups = cluster.missing_groups_if_known().await;
    groups.into_iter().map(|it| (it.broker.clone(), it.into())).collect()
}

impl DeadLetterPlan {
    /// The broker, the queue and the offsets of the selected dead letters.
    pub fn places(&self) -> Vec<(&str, i32, &[Range<i64>])> {
        let shares = self.brokers.iter().filter(|it| !it.selected.is_empty());
        shares.map(|it| (it.broker.name.as_str(), it.queue, it.selected.as_slice())).collect()
    }

    /// Returns the number of dead letters that this call has redriven or purged. `progress` gets the number of finished
    /// ones after each request.
    pub async fn apply(self, progress: &(dyn Fn(i64) + Sync)) -> (i64, Outcome) {
        let request = SettleDeadLetters { consumer_group: self.group, redrive: self.redrive };
        let mut settled = 0;
        let mut skipped = 0;
        let mut outcome = Outcome::default();
        for Share { broker: Master { address, .. }, queue, selected, .. } in self.brokers {
            let index = |offset| dead_letter_index(queue, offset);
            let mut selected: Ranges =
                selected.into_iter().map(|it| index(it.start)..index(it.end)).collect();
            while !selected.is_empty() {
                let ranges = selected[..selected.len().min(RANGES_PER_REQUEST)].to_vec();
                let end = ranges[ranges.len() - 1].end;
                let body = json::write(&DeadLetterOffsets { ranges }, Dialect::Standard);
                let answer = self.admin.cluster.ask_with(&address, &request, body).await;
                let Some((reply, _)) = outcome.record(&address, answer) else { break };
                (settled, skipped) = (settled + reply.settled, skipped + reply.skipped);
                clamp(&mut selected, reply.next_offset.unwrap_or(end), i64::MAX);
                progress(settled + skipped);
            }
        }
        outcome.warnings.extend((skipped > 0).then(|| {
            format!("{skipped} dead letters were not redriven, because they do not name the topic that they came from")
        }));
        (settled, outcome)
    }
}

/// The pending dead letters of a group on one broker, and whether the broker is a stock broker.
pub(crate) async fn pending(
    cluster: &Cluster,
    address: &str,
    group: &str,
) -> Result<(PendingDeadLetters, bool), Error> {
    match cluster.ask(address, &GetDeadLetters { consumer_group: Some(group.to_owned()) }).await {
        Ok((_, reply)) => {
            Ok((body::<DeadLetterList>(&reply)?.groups.pop().unwrap_or_default(), false))
        }
        Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => {
            Ok((of_stock_broker(cluster, address, group).await?, true))
        }
        Err(error) => Err(error),
    }
}

async fn of_stock_broker(
    cluster: &Cluster,
    address: &str,
    group: &str,
) -> Result<PendingDeadLetters, Error> {
    let stats = cluster.topic_stats_at(address, &name::dead_letter_topic(group)).await?;
    let mut all = PendingDeadLetters { group: group.to_owned(), ..PendingDeadLetters::default() };
    for (queue, offsets) in stats.offset_table {
        let index = |offset| dead_letter_index(queue.queue_id, offset);
        let range = index(offsets.min_offset)..index(offsets.max_offset);
        all.ranges.extend(Some(range).filter(|it| !it.is_empty()));
        all.newest_ms = all.newest_ms.max(crate::query::known_time(offsets.last_update_timestamp));
    }
    Ok(PendingDeadLetters { count: count(&all.ranges), ..all })
}

async fn of_all_groups(
    cluster: &Cluster,
    master: &Master,
) -> Result<Vec<PendingDeadLetters>, Error> {
    let address = &master.address;
    match cluster.ask(address, &GetDeadLetters { consumer_group: None }).await {
        Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => {}
        answer => return Ok(body::<DeadLetterList>(&answer?.1)?.groups),
    }
    let topics = cluster.topic_configs(address).await?.topic_config_table;
    let groups: Vec<_> =
        topics.keys().filter_map(|it| it.strip_prefix(name::DEAD_LETTER_PREFIX)).collect();
    if groups.len() > STOCK_GROUPS_MAX {
        let remark = format!(
            "a stock broker with more than {STOCK_GROUPS_MAX} dead-letter topics is not counted"
        );
        return Err(Error::refusal(ReplyCode::RequestCodeNotSupported, remark));
    }
    let mut found = Vec::new();
    for group in groups {
        found.push(of_stock_broker(cluster, address, group).await?);
    }
    found.retain(|it| it.count > 0);
    Ok(found)
}

/// The selected dead letters in each queue of one broker that has pending ones.
async fn shares_at(
    cluster: &Cluster,
    broker: &Master,
    group: &str,
    selection: &Selection,
) -> Result<Vec<Share>, Error> {
    let address = &broker.address;
    let topic = name::dead_letter_topic(group);
    let (all, is_stock) = pending(cluster, address, group).await?;
    let mut queues = BTreeMap::<i32, Ranges>::new();
    for (queue, offsets) in all.ranges.iter().map(dead_letter_offsets) {
        queues.entry(queue).or_default().push(offsets);
    }
    let mut chosen = BTreeSet::new();
    for id in selection.ids.iter().flatten().map(|id| id.trim()) {
        match Position::parse(id) {
            Some(at) => chosen.extend((at.broker == broker.name).then_some((at.queue, at.offset))),
            None => chosen.extend(positions_of(cluster, address, &topic, id).await?),
        }
    }
    let mut shares = Vec::new();
    for (queue, mut selected) in queues {
        let pending = count(&selected);
        let named = MessageQueue::new(topic.as_str(), broker.name.as_str(), queue);
        if let Some(from_ms) = selection.from_ms {
            let start = cluster.offset_at(address, &named, from_ms.max(0)).await?;
            clamp(&mut selected, start, i64::MAX);
        }
        if let Some(to_ms) = selection.to_ms.filter(|ms| !is_stock || Some(*ms) < all.newest_ms) {
            let end = cluster.offset_at(address, &named, to_ms.saturating_add(1).max(0)).await?;
            clamp(&mut selected, 0, end);
        }
        if selection.ids.is_some() {
            let offsets = chosen.iter().filter(|it| it.0 == queue).map(|it| it.1);
            let offsets = offsets.filter(|offset| selected.iter().any(|it| it.contains(offset)));
            selected = offsets.map(|offset| offset..offset + 1).collect();
        }
        shares.push(Share { broker: broker.clone(), queue, pending, selected, is_stock });
    }
    Ok(shares)
}

/// The queues and offsets of the dead letters with this unique id, or with the unique id of the message that has this
/// offset id.
async fn positions_of(
    cluster: &Cluster,
    address: &str,
    topic: &str,
    id: &str,
) -> Result<Vec<(i32, i64)>, Error> {
    let position = |letter: &Message| (letter.queue_id, letter.queue_offset);
    let by_offset = crate::locate::by_offset_id(cluster, address, topic, id).await?;
    if let Some(letter) = by_offset.as_ref().filter(|it| it.topic == topic) {
        return Ok(vec![position(letter)]);
    }
    let unique = by_offset.as_ref().and_then(|it| it.unique_id()).unwrap_or(id);
    Ok(cluster.copies(address, topic, unique).await?.iter().map(position).collect())
}

fn source(cluster: &Cluster, group: &str, broker: &Master, queue: i32) -> Arc<dyn Source> {
    let queue = MessageQueue::new(name::dead_letter_topic(group), broker.name.as_str(), queue);
    cluster.source(&BrokerQueue { queue, address: broker.address.clone() })
}

/// Reads the first `limit` messages of the ranges.
async fn read(
    cluster: &Cluster,
    group: &str,
    broker: &Master,
    queue: i32,
    ranges: &[Range<i64>],
    limit: usize,
) -> Result<Vec<Located>, Error> {
    let source = source(cluster, group, broker, queue);
    let mut letters = Vec::new();
    let mut bytes = 0;
    for range in ranges {
        let mut messages =
            Reader::new(source.clone(), range.clone(), Direction::Forward.into()).messages();
        while letters.len() < limit
            && bytes < PAGE_BYTES_MAX
            && let Some(message) = messages.next().await?
        {
            bytes += message.body.len();
            letters.push(Located { broker: broker.clone(), message });
        }
    }
    Ok(letters)
}
