//! Finds the end of a replay, and the events that a replay of an archive includes.

use admin::scan::Direction;
use api::{Error, Result};
use events::event::Event;
use events::rule::{Progress, Replay};
use protocol::archives;
use protocol::record::Record;
use remoting::clock;
use worker::{Queue, offsets};

use crate::archives::{brokers, checkpoint};
use crate::bus::{Buses, search};
use crate::names::Reader;
use crate::plan::Plan;

/// Whether a reader may deliver an event. Only a replay of an archive reads events that it must skip.
pub(super) fn includes(plan: &Plan, reader: &Reader, record: &Record<'_>, event: &Event) -> bool {
    let Reader::Replay { bus, replay } = reader else { return true };
    let Some(Replay { archive: Some(name), from_ms, until_ms, .. }) = plan.replay(bus, replay)
    else {
        return true;
    };
    plan.archives.get(name).is_some_and(|compiled| {
        let from_ms = compiled.archive.oldest_ms(clock::now_ms()).max(*from_ms);
        (from_ms..*until_ms).contains(&archives::stored_ms(record))
            && compiled.includes(|| Some(event))
    })
}

/// The store time at which the reader of a queue ends; `None` if it is unknown at present.
///
/// In the topic of an archive, the reader ends after the last wanted copy that exists now. If more copies follow, the
/// replay is not complete, and its reader is started again.
pub(super) async fn until_ms(buses: &Buses, bus: &str, name: &str, queue: &Queue) -> Option<i64> {
    let until_ms = buses.configuration.replay(bus, name).ok()?.until_ms;
    if !archives::has_copies(&queue.topic) {
        return Some(until_ms);
    }
    let end = search::offset_at(&buses.backend, queue, until_ms).await.ok()?;
    let start = offsets::min(&buses.backend, queue).await.ok()?;
    let mut earlier = search::reader(&buses.backend, queue, start..end, Direction::Backward);
    let records = earlier.next_records().await.ok()?;
    Some(records.first().map_or(0, |last| last.record().store_timestamp + 1))
}

/// Marks a replay as finished if all its queues have been replayed. Each reader calls this at the end of its queue.
pub(super) async fn finish_if_complete(buses: &Buses, bus: &str, name: &str) {
    let finishing = async {
        if is_complete(buses, &buses.configuration.replay(bus, name)?).await? {
            buses.configuration.end_replay(bus, name, Progress::Finished).await?;
        }
        Ok(())
    };
    if let Err(Error { message, .. }) = finishing.await {
        tracing::debug!(bus, name, message, "cannot mark a replay as finished yet");
    }
}

async fn is_complete(buses: &Buses, replay: &Replay) -> Result<bool> {
    let Buses { backend, configuration, .. } = buses;
    let topic = configuration.plan().replay_topic(replay);
    let queues = match topic.filter(|topic| archives::has_copies(topic)) {
        None => buses.queues(&replay.bus).await?,
        Some(topic) => {
            for queue in brokers::queues(backend, configuration.bus(&replay.bus)?.topic()).await? {
                if !checkpoint::has_passed(backend, &topic, &queue, replay.until_ms).await? {
                    return Ok(false);
                }
            }
            brokers::queues(backend, &topic).await?
        }
    };
    let group = Reader::Replay { bus: replay.bus.clone(), replay: replay.name.clone() }.group();
    for queue in queues {
        let end = search::offset_at(backend, &queue, replay.until_ms).await?;
        let done = match offsets::committed(backend, &group, &queue).await? {
            Some(offset) => offset,
            // A reader commits only after it has advanced.
            None => search::offset_at(backend, &queue, replay.from_ms).await?,
        };
        if done < end {
            return Ok(false);
        }
    }
    Ok(true)
}
