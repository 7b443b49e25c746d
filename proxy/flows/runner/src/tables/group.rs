//! The tables that wait together, and the reading of their events from the outbox.

use std::collections::BTreeSet;
use std::time::Instant;

use connector::CompiledTarget;
use flow::api::FlowAlteration;
use futures_util::StreamExt as _;
use remoting::clock;

use super::diagnosis::Reason;
use crate::batch::Cursor;
use crate::checkpoint::{Position, TableGroup, Work};
use crate::delivery::Deliverer;
use crate::input::Input;
use crate::meter::{PAUSE_MAX, Retry};
use crate::outside::{self, INSPECTION_TIMEOUT};
use crate::parcel::Parcel;
use crate::store::Task;
use crate::{copies, feed, listing, outbox};

/// A group stops pulling for its batch after this many bytes, so that the head gets its turn.
const PULLED_BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Group {
    pub(super) stored: TableGroup,
    /// The time of the next attempt.
    pub(super) due: Instant,
    /// The length of the next batch. It is halved after a failure.
    pub(super) length_max: usize,
    /// The store time of the first event of the last batch that was read.
    pub(super) oldest_ms: Option<i64>,
    /// Shows the reason for waiting.
    retry: Retry,
}

/// The next events of a group.
pub(super) struct Page {
    pub(super) parcels: Vec<Parcel>,
    /// The position behind them.
    pub(super) next: Position,
    /// The number of messages in a gap that the user has skipped.
    pub(super) skipped: u64,
}

impl Group {
    /// A group from a checkpoint has no `alteration` until its next attempt, since the copy or the
    /// target can have changed.
    pub(super) fn new(task: &Task, stored: TableGroup, alteration: Option<FlowAlteration>) -> Self {
        let reason = stored.reason.clone().map(|text| Reason { text, alteration });
        let retry = task.meter.minor_retry(PAUSE_MAX);
        let mut group =
            Self { stored, due: clock::instant(), length_max: 1, oldest_ms: None, retry };
        group.wait(reason);
        group
    }

    /// The offset of the group's next event.
    pub(super) fn offset(&self) -> i64 {
        self.stored.position.offset
    }

    pub(super) fn due_ms(&self) -> i64 {
        let pause = self.due.saturating_duration_since(clock::instant());
        clock::now_ms() + pause.as_micros().div_ceil(1000) as i64
    }

    /// Shows a reason, and delays the next attempt. Without a reason, that attempt follows at once.
    pub(super) fn wait(&mut self, reason: Option<Reason>) {
        self.length_max = 1;
        self.stored.reason = reason.as_ref().map(|reason| reason.text.clone());
        if let Some(Reason { text, alteration }) = reason {
            self.due = self.retry.waits_for(text, alteration).deadline().into_std();
        }
    }

    /// Moves behind a batch that is finished.
    pub(super) fn advance(&mut self, next: Position, length_max: usize) {
        self.stored.position = next;
        self.stored.reason = None;
        self.retry.succeeded();
        self.due = clock::instant();
        self.length_max = length_max.min(2 * self.length_max);
    }

    /// Reads the group's next batch from the messages before the offset `end`.
    pub(super) async fn read(
        &self,
        task: &Task,
        deliverer: &Deliverer,
        end: i64,
        bytes_max: usize,
    ) -> worker::Result<Page> {
        let position = &self.stored.position;
        let tag = task.tags().unwrap_or_default();
        let input = Input {
            cluster: task.cluster().clone(),
            queue: task.spec.inputs[0].clone(),
            tags: Some(tag.clone()),
            position: position.clone(),
            end: Some(end),
            gaps: feed::gaps(task),
            is_compacted: Some(false),
            creates: Some((task.instance.shared.brokers.clone(), 1)),
        };
        let mut pulls = input.read(0, &task.meter);
        let mut cursor = Cursor::new(Work { positions: vec![position.clone()], ..Work::default() });

        let mut page = Page { parcels: Vec::new(), next: position.clone(), skipped: 0 };
        let mut bytes = 0;
        let mut pulled_bytes = 0;
        while page.parcels.len() < self.length_max && page.next.offset < end {
            let parcel = outbox::next_parcel(&mut cursor, &tag, deliverer).await?;
            let is_drained = parcel.is_none();

            if let Some((parcel, _)) = parcel
                && parcel.offset() < end
                && self.stored.includes(parcel.table(), parcel.offset())
            {
                bytes += parcel.bytes();
                if bytes > bytes_max && !page.parcels.is_empty() {
                    break;
                }
                page.parcels.push(parcel);
            }
            page.next.clone_from(&cursor.work.positions[0]);

            if is_drained {
                let pulled =
                    if pulled_bytes < PULLED_BYTES_MAX { pulls.next().await } else { None };
                let Some(pulled) = pulled else { break };
                pulled_bytes += pulled.bytes();
                cursor.backlog.extend(vec![pulled]);
            }
        }
        Ok(Page { skipped: cursor.work.counts.skipped, ..page })
    }
}

/// Whether an event belongs to a group. Its table joins a group that has claimed its copy.
pub(super) fn claim(groups: &mut [Group], target: &CompiledTarget, parcel: &Parcel) -> bool {
    if groups.is_empty() {
        return false;
    }
    if let Some(group) =
        groups.iter().find(|group| group.stored.tables.contains_key(parcel.table()))
    {
        return group.stored.includes(parcel.table(), parcel.offset());
    }

    let Some(copy) = copy_of(target, parcel) else { return false };
    let Some(group) = groups.iter_mut().find(|group| group.stored.copies.contains(&copy)) else {
        return false;
    };
    group.stored.tables.insert(parcel.table().to_owned(), parcel.offset());
    true
}

/// The copy to which an event goes, and all that foreign keys link with it.
///
/// The links count in both directions, because the delete of a parent must cascade to the rows that
/// its child had at that time.
pub(super) async fn linked_copies(
    deliverer: &Deliverer,
    target: &CompiledTarget,
    parcel: &Parcel,
) -> worker::Result<BTreeSet<String>> {
    let Some(copy) = copy_of(target, parcel) else { return Ok(BTreeSet::new()) };

    let sink = copies::open_sink(&deliverer.instance, deliverer.index)?;
    let links = outside::limited(INSPECTION_TIMEOUT, sink.foreign_keys()).await?;
    let links = links.map_err(|error| {
        format!("cannot list the foreign keys at the target `{}`: {error}", deliverer.name())
    })?;
    Ok(reachable(copy, links))
}

/// MySQL can ignore the case of names.
fn copy_of(target: &CompiledTarget, parcel: &Parcel) -> Option<String> {
    listing::place(target, parcel.event()).map(|name| name.to_lowercase())
}

fn reachable(start: String, links: Vec<[String; 2]>) -> BTreeSet<String> {
    let mut links =
        Vec::from_iter(links.into_iter().map(|link| link.map(|name| name.to_lowercase())));
    let mut found = BTreeSet::from([start]);
    while let Some(index) =
        links.iter().position(|link| link.iter().any(|name| found.contains(name)))
    {
        found.extend(links.swap_remove(index));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_keys_link_tables_in_both_directions() {
        let links = [["items", "Products"], ["items", "orders"], ["orders", "users"], ["a", "b"]];
        let links = links.map(|link| link.map(str::to_owned)).to_vec();
        let found = reachable("orders".to_owned(), links);
        assert_eq!(Vec::from_iter(found), ["items", "orders", "products", "users"]);
    }
}
