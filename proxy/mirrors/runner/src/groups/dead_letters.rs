//! Purges the dead letters at the target that were redriven or purged at the source, so that they
//! are not pending twice.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use admin::text::counted;
use backend::Failed;
use mirror::ranges;
use mirror::translate::{Message, Page, Reader as _, Side};
use protocol::body::{DeadLetterList, DeadLetterOffsets, dead_letter_index, dead_letter_offsets};
use protocol::flows::hash;
use protocol::frame::Command;
use protocol::header::dead_letter::{GetDeadLetters, SettleDeadLetters};
use protocol::header::offset::GetMinOffset;
use protocol::json::{self, Dialect};
use protocol::name::{DEAD_LETTER_PREFIX, retry_topic};
use protocol::request::Request as _;
use remoting::pool::successful;
use worker::Queue;

use super::reader::LinkReader;
use super::round::Round;
use crate::context::Link;
use crate::gauge;
use crate::site::{self, Site, TIMEOUT, unless_denied};

const READ_MESSAGES: i64 = 256;
/// The number of ranges in one purge.
const RANGES_MAX: usize = 1000;

type Ranges = Vec<Range<i64>>;
type Ids = BTreeMap<i64, Option<u64>>;

#[derive(Debug, Default)]
pub(super) struct DeadLetters {
    /// The settled source offsets that the target has followed, with the generation of their queue.
    followed: HashMap<Queue, (u32, Ranges)>,
    /// The ids of the pending dead letters in each target queue by their offsets, so that each is
    /// read once.
    listed: HashMap<Queue, Ids>,
}

impl DeadLetters {
    /// Returns the warnings for a switch, and the last failure. Without `purges`, it changes
    /// nothing.
    pub(super) async fn follow(
        &mut self,
        round: &Round<'_>,
        purges: bool,
    ) -> (Vec<String>, Option<String>) {
        let mut warnings = Vec::new();
        let mut failure = None;
        for (name, topic) in round.topics {
            let Some(group) = name.strip_prefix(DEAD_LETTER_PREFIX) else { continue };
            let mut early = 0;
            let mut settled = 0;
            for link in &topic.links {
                match Box::pin(self.follow_queue(round, group, link, purges)).await {
                    Ok(counts) => (early, settled) = (early + counts[0], settled + counts[1]),
                    Err(error) => {
                        failure = Some(format!(
                            "Cannot compare the dead letters of the group `{group}`: {error}."
                        ))
                    }
                }
            }
            warnings.extend((early > 0).then(|| {
                let letters = counted(early, "dead letter");
                format!(
                    "The group `{group}` has {letters} from before the mirror's `start`, which \
                     the target lacks."
                )
            }));
            warnings.extend((settled > 0).then(|| {
                let letters = counted(settled, "dead letter");
                format!(
                    "The target still lists up to {letters} of the group `{group}` that the \
                     source has redriven or purged."
                )
            }));
        }
        (warnings, failure)
    }

    /// Returns the number of pending dead letters before the first copy, and of settled ones that
    /// the target keeps.
    async fn follow_queue(
        &mut self,
        round: &Round<'_>,
        group: &str,
        link: &Link,
        purges: bool,
    ) -> worker::Result<[i64; 2]> {
        let source = &round.context.source;
        let target = &round.context.target;
        let progress = round.progress(link, 0).await?;
        if progress.copied == 0 {
            return Ok([0; 2]);
        }
        let open = pending(source, group, &link.source).await.map_err(|it| source.describe(&it))?;
        let Some(open) = open else { return Ok([0; 2]) };
        let early = match progress.generation {
            0 => ranges::count(&ranges::without(&open, &one(progress.generation_start..i64::MAX))),
            _ => 0,
        };
        let request = GetMinOffset { topic: link.source.topic.clone(), queue_id: link.source.id };
        let first = source.ask(&link.source.broker, &request).await;
        let first = first.map_err(|it| source.describe(&it))?.0.offset;
        let settled = ranges::without(&one(first..progress.copied), &open);
        let known = self.followed.get(&link.source).filter(|it| it.0 == progress.generation);
        let new = ranges::without(&settled, known.map_or(&[], |it| &it.1));
        if new.is_empty() {
            return Ok([early, 0]);
        }
        for holder in holders(round, link).await? {
            let listed = pending(target, group, &holder.target).await;
            let Some(listed) = listed.map_err(|it| target.describe(&it))? else {
                return Ok([early, ranges::count(&new)]);
            };
            if !purges {
                return Ok([early, 0]);
            }
            let known = self.listed.entry(holder.target.clone()).or_default();
            let copies = find_copies(round, (link, &holder), &new, &listed, known).await?;
            if !copies.is_empty() {
                let is_purged = has_redriven_copies(round, group, &link.source.broker).await?
                    && purge(target, group, &holder.target, &copies)
                        .await
                        .map_err(|it| target.describe(&it))?;
                if !is_purged {
                    return Ok([early, ranges::count(&copies)]);
                }
            }
        }
        self.followed.insert(link.source.clone(), (progress.generation, settled));
        Ok([early, 0])
    }
}

/// The links whose targets have the copies of a source queue: its own, and those from which a
/// retirement has moved messages.
async fn holders(round: &Round<'_>, link: &Link) -> worker::Result<Vec<Link>> {
    let runs = round.checkpoint(link).await?.moved;
    let name = round.context.source.short_name(&link.source.topic).unwrap_or_default();
    let all = round.topics.get(&name).into_iter().flat_map(|topic| topic.all_links());
    let is_holder = |it: &&Link| {
        *it == link
            || runs.iter().any(|run| run.broker == it.source.broker && run.queue == it.source.id)
    };
    Ok(all.filter(is_holder).cloned().collect())
}

fn one(range: Range<i64>) -> [Range<i64>; 1] {
    [range]
}

/// The offsets of the pending dead letters in a queue, or `None` if the broker does not tell.
async fn pending(site: &Site, group: &str, queue: &Queue) -> Result<Option<Ranges>, Failed> {
    if !site.kind(&queue.broker).await?.stores_copies {
        return Ok(None);
    }
    let request = GetDeadLetters { consumer_group: Some(site.full_name(group)) };
    let Some((_, reply)) = unless_denied(site.ask(&queue.broker, &request).await)? else {
        return Ok(None);
    };
    let indexes = site::read::<DeadLetterList>(&reply)?.groups.into_iter().flat_map(|it| it.ranges);
    let of_queue = indexes.map(|it| dead_letter_offsets(&it)).filter(|it| it.0 == queue.id);
    Ok(Some(of_queue.map(|(_, offsets)| offsets).collect()))
}

/// Returns the `listed` offsets at the target whose messages are at the `settled` offsets of the
/// source. `known` has the ids that earlier calls have read at the target.
async fn find_copies(
    round: &Round<'_>,
    (link, holder): (&Link, &Link),
    settled: &[Range<i64>],
    listed: &[Range<i64>],
    known: &mut Ids,
) -> Result<Ranges, String> {
    let mut read = Vec::new();
    let mut copies = Vec::new();
    known.retain(|offset, _| {
        let index = listed.partition_point(|range| range.end <= *offset);
        listed.get(index).is_some_and(|range| range.contains(offset))
    });
    if listed.is_empty() {
        return Ok(copies);
    }
    // If the last one is unchanged, the queue was neither truncated nor created again.
    if let Some((&offset, &id)) = known.last_key_value()
        && ids(round, Side::Target, holder, &one(offset..offset + 1)).await?.get(&offset)
            != Some(&id)
    {
        known.clear();
    }
    known.keys().for_each(|offset| ranges::push(&mut read, *offset));
    let unread = ranges::without(listed, &read);
    known.append(&mut ids(round, Side::Target, holder, &unread).await?);
    // The late copy of a moved dead letter names its new place.
    let here = (round.context.source.name(), link.source.broker.as_str(), link.source.id);
    let mut wanted = HashSet::new();
    let mut add = |it: &Message| {
        wanted.extend(id(it).into_iter().chain([id_at(here, it.offset, it.born_ms)]))
    };
    each_message(round, Side::Source, link, settled, &mut add).await?;
    for (offset, _) in known.iter().filter(|it| it.1.is_some_and(|id| wanted.contains(&id))) {
        ranges::push(&mut copies, *offset);
    }
    Ok(copies)
}

async fn ids(
    round: &Round<'_>,
    side: Side,
    link: &Link,
    offsets: &[Range<i64>],
) -> Result<Ids, String> {
    let mut ids = Ids::new();
    each_message(round, side, link, offsets, &mut |it| ids.extend([(it.offset, id(it))])).await?;
    Ok(ids)
}

async fn each_message(
    round: &Round<'_>,
    side: Side,
    link: &Link,
    offsets: &[Range<i64>],
    each: &mut (dyn FnMut(&Message) + Send),
) -> Result<(), String> {
    let mut reader = LinkReader { round, link };
    for &Range { mut start, end } in offsets {
        while start < end {
            let page = reader.read(side, start, READ_MESSAGES.min(end - start)).await?;
            let Page::Messages(messages) = page else { break };
            messages.iter().filter(|it| (start..end).contains(&it.offset)).for_each(&mut *each);
            start = messages.last().map_or(end, |last| last.offset.max(start) + 1);
        }
    }
    Ok(())
}

/// A number that a dead letter shares only with its copies, in either direction.
fn id(message: &Message) -> Option<u64> {
    let (origin, offset) = message.origin.as_ref()?;
    Some(id_at((&origin.site, &origin.broker, origin.queue), *offset, message.born_ms))
}

fn id_at((site, broker, queue): (&str, &str, i32), offset: i64, born_ms: i64) -> u64 {
    let numbers = [queue.into(), offset, born_ms].map(i64::to_be_bytes);
    hash(&[site.as_bytes(), broker.as_bytes(), numbers.as_flattened()])
}

/// Whether the mirror has passed the end of the queue to which a broker redrives. Until then, a
/// failover needs the dead letters.
async fn has_redriven_copies(round: &Round<'_>, group: &str, broker: &str) -> worker::Result<bool> {
    let source = &round.context.source;
    let name = retry_topic(group);
    let queue = Queue { topic: source.full_name(&name), broker: broker.to_owned(), id: 0 };
    let end = gauge::end(source, &queue).await.map_err(|it| source.describe(&it))?;
    let mut links = round.topics.get(&name).into_iter().flat_map(|topic| &topic.links);
    match links.find(|link| link.source == queue) {
        Some(link) => Ok(round.progress(link, 0).await?.copied >= end),
        None => Ok(end == 0),
    }
}

/// Returns false if the target does not permit it.
async fn purge(
    site: &Site,
    group: &str,
    queue: &Queue,
    all: &[Range<i64>],
) -> Result<bool, Failed> {
    let request = SettleDeadLetters { consumer_group: site.full_name(group), redrive: false };
    let index = |offset| dead_letter_index(queue.id, offset);
    for part in all.chunks(RANGES_MAX) {
        let ranges = part.iter().map(|it| index(it.start)..index(it.end)).collect();
        let body = json::write(&DeadLetterOffsets { ranges }, Dialect::Standard);
        let command = Command::request(SettleDeadLetters::CODE.to_wire(), &request).with_body(body);
        if unless_denied(site.call(&queue.broker, command, TIMEOUT).await.and_then(successful))?
            .is_none()
        {
            return Ok(false);
        }
    }
    Ok(true)
}
