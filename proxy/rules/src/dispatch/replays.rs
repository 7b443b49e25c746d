//! Finds the end of a replay, and the events that a replay of an archive includes.

use api::{Error, Result};
use events::event::Event;
use events::rule::{Progress, Replay};
use protocol::archives::{self, Part};
use protocol::record::Record;
use remoting::clock;
use worker::{Queue, offsets, topics};

use crate::archives::{brokers, checkpoint};
use crate::bus::{Buses, missing, search};
use crate::delivery::job::InFlight;
use crate::names::Reader;
use crate::plan::Plan;

/// Whether a reader may deliver an event. Only a replay reads events that it must skip.
pub(super) fn includes(plan: &Plan, from: &InFlight, record: &Record<'_>, event: &Event) -> bool {
    let Reader::Replay { bus, replay } = &from.reader else { return true };
    let (Some(replay), stored_ms) = (plan.replay(bus, replay), archives::stored_ms(record)) else {
        return true;
    };

    let Some(name) = &replay.archive else {
        return replay.stored_until_ms.is_none() || replay.covers(event, stored_ms);
    };
    replay.covers(event, stored_ms)
        && !Part::last(&replay.moved, &from.queue.broker).is_some_and(|part| part.replaces(record))
        && plan.archives.get(name).is_some_and(|compiled| {
            stored_ms >= compiled.archive.oldest_ms(clock::now_ms())
                && compiled.includes(|| Some(event))
        })
}

/// The store time at which the reader of a queue ends; `None` if it is unknown at present.
///
/// In the topic of an archive, the reader ends after the last wanted copy that exists now. If more
/// copies follow, the replay is not complete, and its reader is started again.
pub(super) async fn until_ms(buses: &Buses, bus: &str, name: &str, queue: &Queue) -> Option<i64> {
    let until_ms = buses.configuration.replay(bus, name).ok()?.stored_ms().end;
    if !archives::has_copies(&queue.topic) {
        return Some(until_ms);
    }

    let end = search::offset_at(&buses.backend, queue, until_ms).await.ok()?;
    let last = search::last(&buses.backend, queue, end).await.ok()?;
    Some(last.map_or(0, |last| last.record().store_timestamp + 1))
}

/// Marks a replay as finished if all its queues have been replayed. Each reader calls this at the
/// end of its queue.
pub(super) async fn finish_if_complete(buses: &Buses, bus: &str, name: &str) {
    let finishing = async {
        let mut replay = buses.configuration.replay(bus, name)?;
        let definition = buses.definitions.bus(bus)?;

        // The cached routes may lack queues that were just added, and no reader or copier starts
        // without them.
        let topic = buses.configuration.plan().replay_topic(&replay);
        buses.backend.refresh_route(definition.topic()).await;
        if let Some(topic) = topic.filter(|topic| topic != definition.topic()) {
            buses.backend.refresh_route(&topic).await;
        }

        let warning = Box::pin(remove_lost_parts(buses, &mut replay)).await?;
        // The queues of a missing group are in no route. It may return or leave while the others
        // are examined.
        if missing::groups(buses, definition.topic()).await?.is_empty()
            && is_complete(buses, &replay).await?
            && missing::groups(buses, definition.topic()).await?.is_empty()
        {
            buses.configuration.end_replay(bus, name, Progress::Finished, warning).await?;
        }
        Ok(())
    };

    if let Err(Error { message, .. }) = finishing.await {
        tracing::debug!(bus, name, message, "cannot mark a replay as finished yet");
    }
}

/// Removes the parts whose topic is deleted or whose group has left, and returns a warning that
/// names them.
async fn remove_lost_parts(buses: &Buses, replay: &mut Replay) -> Result<Option<String>> {
    let mut lost = Vec::new();
    for part in std::mem::take(&mut replay.moved) {
        let config = topics::config(&buses.backend, &part.holder, &part.topic).await;
        match config {
            Ok(Some(_)) => replay.moved.push(part),
            outcome => {
                if !missing::has_left(buses, &part.holder).await {
                    outcome?;
                }
                lost.push(format!("from {} to {}", part.origin, part.holder));
            }
        }
    }

    Ok((!lost.is_empty()).then(|| {
        format!(
            "the events that a retirement had moved {} are no longer there, so some or all of them \
             were not replayed",
            lost.join(" and ")
        )
    }))
}

async fn is_complete(buses: &Buses, replay: &Replay) -> Result<bool> {
    let Buses { backend, configuration, .. } = buses;
    let topic = configuration.plan().replay_topic(replay);
    let stored_ms = replay.stored_ms();
    let mut queues = match topic.filter(|topic| archives::has_copies(topic)) {
        None => buses.queues(&replay.bus).await?,
        Some(topic) => {
            for queue in
                brokers::queues(backend, configuration.definitions.bus(&replay.bus)?.topic())
                    .await?
            {
                if !checkpoint::has_passed(backend, &topic, &queue, stored_ms.end).await? {
                    return Ok(false);
                }
            }
            brokers::queues(backend, &topic).await?
        }
    };
    queues.extend(replay.moved.iter().flat_map(brokers::queues_of_part));

    let group = Reader::Replay { bus: replay.bus.clone(), replay: replay.name.clone() }.group();
    for queue in queues {
        let end = search::offset_at(backend, &queue, stored_ms.end).await?;
        let done = match offsets::committed(backend, &group, &queue).await? {
            Some(offset) => offset,
            // A reader commits only after it has advanced.
            None => search::offset_at(backend, &queue, stored_ms.start).await?,
        };
        // The offsets between them can be a gap, in which a reader has nothing to do.
        if offsets::count(backend, &queue, done..end).await? > 0 {
            return Ok(false);
        }
    }
    Ok(true)
}
