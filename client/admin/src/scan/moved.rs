//! Reads an archive whose events a retirement has moved: its parts, and the rest of its own topic.

use std::ops::Range;
use std::time::Duration;

use protocol::archives::{self, Part};

use super::range::{self, Missing, QueueRange, Scope};
use super::source::{Source, StoredRecord};
use super::time::{offset_at, search};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::handle::Admin;
use crate::locate::{Located, Position};

/// The first of the `offsets` in an archive's own topic that no part replaces.
pub async fn first_unmoved(
    source: &dyn Source,
    offsets: Range<i64>,
    parts: &[Part],
) -> Result<i64, Error> {
    let queue = source.queue();
    let Some(part) = Part::last(parts, &queue.broker_name) else { return Ok(offsets.start) };
    let replaced = offsets.start..part.end(queue.queue_id).min(offsets.end);
    if replaced.is_empty() {
        return Ok(offsets.start);
    }
    offset_at(source, replaced, part.until_ms).await
}

/// The first of the `offsets` of a part whose event has this position or a later one.
pub(super) async fn at_position(
    source: &dyn Source,
    offsets: Range<i64>,
    position: i64,
) -> Result<i64, Error> {
    search(source, offsets, &|it: &StoredRecord| archives::position(&it.record()) < position).await
}

impl QueueRange {
    /// Narrows a queue of an archive's own topic to the events that have not moved, and gives it their label.
    pub async fn without_moved(mut self, cluster: &Cluster, parts: &[Part]) -> Result<Self, Error> {
        let source = cluster.source(&self.place);
        self.offsets.start = first_unmoved(&*source, self.offsets.clone(), parts).await?;
        self.broker = Part::label_of_unmoved(parts, &self.broker).into();
        Ok(self)
    }

    /// Narrows a queue of a part to some positions, and gives it the label of the part.
    pub async fn of_part(
        mut self,
        cluster: &Cluster,
        part: &Part,
        positions: Range<i64>,
    ) -> Result<Self, Error> {
        let source = cluster.source(&self.place);
        if positions.start > 0 {
            self.offsets.start =
                at_position(&*source, self.offsets.clone(), positions.start).await?;
        }
        if positions.end < part.end(self.place.queue.queue_id) {
            self.offsets.end = at_position(&*source, self.offsets.clone(), positions.end).await?;
        }
        // The last store time is that of the move, by another clock.
        Ok(Self { broker: part.label().into(), last_ms: None, ..self })
    }
}

/// Like [`range::ranges`], with the labels of the parts in place of the names of brokers.
pub(super) async fn ranges(
    cluster: &Cluster,
    scope: &Scope,
    patience: Duration,
) -> Result<(Vec<QueueRange>, Missing), Error> {
    let mut all = Vec::new();
    let mut missing = Missing::new();
    let of_topic =
        |topic: &str| Scope { topic: topic.to_owned(), broker: None, queue: None, ..scope.clone() };
    if cluster.route_if_any(&scope.topic).await?.is_some() {
        let (queues, absent) =
            range::ranges(cluster, &of_topic(&scope.topic), patience, false).await?;
        missing.extend(absent);
        for queue in queues {
            all.push(queue.without_moved(cluster, &scope.moved).await?);
        }
    }
    for part in &scope.moved {
        match range::ranges(cluster, &of_topic(&part.topic), patience, false).await {
            Ok((queues, _)) => {
                for queue in queues {
                    all.push(queue.of_part(cluster, part, 0..i64::MAX).await?);
                }
            }
            Err(error) => missing.push((part.holder.clone(), error)),
        }
    }
    all.retain(|it| {
        scope.broker.as_deref().is_none_or(|broker| *broker == *it.broker)
            && scope.queue.is_none_or(|queue| queue == it.place.queue.queue_id)
    });
    // Results and cursors use this name. Requests use the address.
    all.iter_mut().for_each(|it| it.place.queue.broker_name = it.broker.to_string());
    Ok((all, missing))
}

impl Admin {
    /// Like [`Self::locate_message`] for the topic of an archive and its parts, with their labels and positions.
    pub async fn locate_archived(
        &self,
        topic: &str,
        parts: &[Part],
        id: &str,
    ) -> Result<Located, Error> {
        let position = Position::parse(id.trim());
        for part in parts.iter().filter(|it| position.is_none_or(|at| at.broker == it.label())) {
            match self.locate_in_part(part, id, position).await {
                Err(Error::NotFound(_)) if position.is_none() => {}
                found => return found,
            }
        }
        let of_origin = position.and_then(|at| {
            let is_origin = |it: &&Part| Part::label_of_unmoved(parts, &it.origin) == at.broker;
            Some(Position { broker: &parts.iter().find(is_origin)?.origin, ..at }.to_string())
        });
        let mut located = self.locate_message(topic, of_origin.as_deref().unwrap_or(id)).await?;
        let broker = &located.broker.name;
        let properties = located.message.encoded_properties();
        if Part::last(parts, broker)
            .is_some_and(|it| it.replaces(&located.message.record(&properties)))
        {
            return Err(absent(id));
        }
        located.broker.name = Part::label_of_unmoved(parts, broker);
        Ok(located)
    }

    async fn locate_in_part(
        &self,
        part: &Part,
        id: &str,
        position: Option<Position<'_>>,
    ) -> Result<Located, Error> {
        let cluster = &*self.cluster;
        let mut stored_id = id.to_owned();
        if let Some(Position { queue, offset, .. }) = position {
            let scope = Scope { topic: part.topic.clone(), queue: Some(queue), ..Scope::default() };
            let range = range::ranges(cluster, &scope, cluster.timeout, false).await?.0.pop();
            let QueueRange { place, offsets, .. } = range.ok_or_else(|| absent(id))?;
            let offset = at_position(&*cluster.source(&place), offsets, offset).await?;
            stored_id = Position { broker: &part.holder, queue, offset }.to_string();
        }
        let mut located = self.locate_message(&part.topic, &stored_id).await?;
        let properties = located.message.encoded_properties();
        let offset = archives::position(&located.message.record(&properties));
        if position.is_some_and(|it| it.offset != offset) {
            return Err(absent(id));
        }
        (located.broker.name, located.message.queue_offset) = (part.label(), offset);
        Ok(located)
    }
}

fn absent(id: &str) -> Error {
    Error::NotFound(format!("the archive has no message with the id `{id}`"))
}
