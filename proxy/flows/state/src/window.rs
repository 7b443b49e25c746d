//! The step `window`: decides which window an event belongs to, and when a window closes.

mod aggregate;
mod grid;
mod pane;
mod result;
mod total;

use std::ops::Range;

pub use aggregate::{Aggregate, Function, PERCENT_UNIT};
pub use grid::Grid;
pub use pane::{Content, FIELDS_MAX, PARTIAL_FIELD, Select};
pub use result::{FAILED_WINDOW_TYPE, RESERVED_FIELDS, RESULT_TYPE, TOTAL_TYPE};

use crate::codec::{Reader, sortable};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, Due, Order};
use crate::payload::Sample;
use crate::stamp::Stamp;
use crate::store::Store;
use crate::time;
use pane::{Head, Panes};
use result::Extent;
use total::Total;

/// A key has one open session at a time, which is stored as this pane.
const SESSION: i64 = 0;
/// The panes that the description of a key lists.
const DESCRIBED_PANES_MAX: usize = 100;

#[derive(Debug, Clone)]
pub struct Window {
    pub shape: Shape,
    /// The interval of early results, in event time.
    pub emit_ms: Option<i64>,
    pub content: Content,
}

#[derive(Debug, Clone)]
pub enum Shape {
    /// Tumbling or sliding windows.
    Aligned(Grid),
    Session(Session),
    /// A running total, which ends only when its key has had no event for `ttl_ms`.
    Total {
        ttl_ms: Option<i64>,
    },
}

/// A window that begins with an event. It closes at the first of its limits, or with a sample that `closes` it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Session {
    pub gap_ms: Option<i64>,
    pub size_ms: Option<i64>,
    pub count: Option<u64>,
}

impl Session {
    /// The time at which the session closes without another event, and the name of that limit.
    fn deadline(&self, first_ms: i64, last_ms: i64) -> Option<(i64, &'static str)> {
        let by_gap = self.gap_ms.map(|gap_ms| (last_ms + gap_ms, "gap"));
        let by_size = self.size_ms.map(|size_ms| (first_ms + size_ms, "size"));
        by_gap.into_iter().chain(by_size).min()
    }
}

impl Window {
    /// Whether the event is late at this watermark. An aligned window accepts an event until its last window closes.
    pub fn is_late(&self, time_ms: i64, watermark_ms: i64) -> bool {
        time_ms < watermark_ms
            && match &self.shape {
                Shape::Aligned(grid) => {
                    grid.end_ms(grid.last_window(grid.pane_of(time_ms))) <= watermark_ms
                }
                Shape::Session(_) => true,
                Shape::Total { .. } => false,
            }
    }

    /// Whether the first aligned window of an event has closed at this watermark.
    pub fn has_closed(&self, time_ms: i64, watermark_ms: i64) -> bool {
        time_ms < watermark_ms
            && matches!(&self.shape, Shape::Aligned(grid)
                if grid.end_ms(grid.first_window(grid.pane_of(time_ms))) <= watermark_ms)
    }

    /// Checks the types of a sample's values, so that an event can be refused while all of it is still available.
    pub fn check(&self, sample: &Sample<'_>) -> Result<(), Error> {
        let mut aggregates = self.content.aggregates().iter();
        aggregates.try_for_each(|aggregate| aggregate.partial(&sample.values, &[]).map(drop))
    }

    /// Whether the results depend on the order of events, which must then wait for the watermark.
    pub(crate) fn is_ordered(&self) -> bool {
        match self.shape {
            Shape::Aligned(_) => self.emit_ms.is_some(),
            Shape::Session(_) => true,
            Shape::Total { ttl_ms } => ttl_ms.or(self.emit_ms).is_some(),
        }
    }

    pub(crate) fn apply(
        &self,
        select: &mut Option<Box<dyn Select>>,
        context: &mut Context<'_>,
        stamp: &Stamp,
        order: &Order,
        payload: &[u8],
    ) -> Result<(), Error> {
        let sample = Sample::decode(payload)?;
        match &self.shape {
            Shape::Aligned(grid) => self.add_to_pane(grid, context, stamp, order, &sample),
            Shape::Total { ttl_ms } => {
                let total = self.total(*ttl_ms);
                let early_ms = self.next_early_ms(context);
                total.add(context, stamp.time_ms, order, &sample, early_ms)
            }
            Shape::Session(session) => {
                let events = self.add_to_session(session, context, stamp, order, &sample)?;
                let is_full = session.count.is_some_and(|count| events >= count);
                if sample.closes || is_full {
                    let closed_by = if sample.closes { "until" } else { "count" };
                    return self.emit_session(session, select, context, Some(closed_by));
                }
                if let Some(early_ms) = self.next_early_ms(context) {
                    context.set_timer(early_ms, Due::EarlyResult, &[]);
                }
                Ok(())
            }
        }
    }

    /// Handles the end of a window, or the time for an early result.
    pub(crate) fn fire(
        &self,
        select: &mut Option<Box<dyn Select>>,
        context: &mut Context<'_>,
        kind: Due,
        name: &[u8],
    ) -> Result<(), Error> {
        match &self.shape {
            Shape::Aligned(grid) => {
                self.emit_aligned(grid, select, context, kind, Reader(name).sortable()?)
            }
            Shape::Total { ttl_ms } => self.total(*ttl_ms).fire(context, kind),
            Shape::Session(session) => {
                let Some(head) = context.store.get(&layout::head(context.key, SESSION)) else {
                    return Ok(());
                };
                let head = Head::read(head)?;
                let deadline = session.deadline(head.first_ms, head.last_ms);
                let closed_by = deadline.filter(|_| kind == Due::Timer).map(|(_, limit)| limit);
                self.emit_session(session, select, context, closed_by)
            }
        }
    }

    /// Describes the open panes or the session of a key.
    pub(crate) fn describe(&self, store: &Store, key: &str) -> Result<String, Error> {
        let mut described = Vec::new();
        for (slot, record) in store.under(layout::heads(key)).take(DESCRIBED_PANES_MAX) {
            let pane = layout::slot(slot)?;
            let head = Head::read(record)?;
            let [start, end] = match &self.shape {
                Shape::Aligned(grid) => {
                    [pane, pane + 1].map(|pane| time::format_in(grid.start_ms(pane), grid.zone()))
                }
                _ => [head.first_ms, head.last_ms].map(time::format),
            };
            let panes = Panes { store, key, numbers: &[pane] };
            let fields = panes.fields(self.content.aggregates(), false)?;
            described.push(format!(
                r#"{{"start":"{start}","end":"{end}","events":{},"bytes":{},"fields":{{{}}}}}"#,
                head.events,
                head.item_bytes + record.len(),
                fields.trim_start_matches(',')
            ));
        }
        Ok(format!(r#""windows":[{}]"#, described.join(",")))
    }

    fn total(&self, ttl_ms: Option<i64>) -> Total<'_> {
        Total { content: &self.content, ttl_ms }
    }

    fn add_to_pane(
        &self,
        grid: &Grid,
        context: &mut Context<'_>,
        stamp: &Stamp,
        order: &Order,
        sample: &Sample<'_>,
    ) -> Result<(), Error> {
        let pane = grid.pane_of(stamp.time_ms);
        let entry = layout::head(context.key, pane);
        let head = context.store.get(&entry).map_or_else(|| Ok(Head::new(0, "")), Head::read)?;
        let is_new = head.events == 0;
        self.content.add(context, Some(pane), head, sample, order)?.store(context.store, &entry);
        if is_new {
            // The earlier windows of a late event have closed.
            let is_punctual = context.due_ms - 1 == stamp.time_ms;
            let current = if is_punctual { pane } else { grid.pane_of(context.due_ms - 1) };
            let window = grid.first_window(current);
            context.set_timer(grid.end_ms(window), Due::Timer, &sortable(window));
        }
        if let Some(early_ms) = self.next_early_ms(context) {
            let window = grid.first_window(grid.pane_of(early_ms));
            if grid.panes(window).contains(&pane) {
                context.set_timer(early_ms, Due::EarlyResult, &sortable(window));
            }
        }
        Ok(())
    }

    /// Emits one window, then schedules the next window that shares a pane with it.
    fn emit_aligned(
        &self,
        grid: &Grid,
        select: &mut Option<Box<dyn Select>>,
        context: &mut Context<'_>,
        kind: Due,
        window: i64,
    ) -> Result<(), Error> {
        let is_final = kind == Due::Timer;
        let panes = stored_panes(context, grid.panes(window))?;
        let extent = Extent {
            panes: &panes,
            start_ms: grid.start_ms(grid.panes(window).start),
            end_ms: grid.end_ms(window),
            zone: grid.zone(),
            closed_by: is_final.then_some("size"),
            has_early_results: self.emit_ms.is_some(),
            first_id: "",
            kind: RESULT_TYPE,
        };
        extent.emit(&self.content, select, context)?;
        let (finished, shared) =
            panes.split_at(panes.partition_point(|pane| *pane < grid.panes(window + 1).start));
        if !shared.is_empty() {
            let due_ms = if is_final { grid.end_ms(window + 1) } else { context.due_ms };
            context.set_timer(due_ms, kind, &sortable(window + 1));
        }
        if is_final {
            finished.iter().for_each(|pane| self.content.remove(context, *pane));
        }
        Ok(())
    }

    /// Returns the number of events in the session.
    fn add_to_session(
        &self,
        session: &Session,
        context: &mut Context<'_>,
        stamp: &Stamp,
        order: &Order,
        sample: &Sample<'_>,
    ) -> Result<u64, Error> {
        let entry = layout::head(context.key, SESSION);
        let stored = context.store.get(&entry).map(Head::read).transpose()?;
        let old = stored.as_ref().and_then(|head| session.deadline(head.first_ms, head.last_ms));
        let mut head = stored.unwrap_or_else(|| Head::new(stamp.time_ms, sample.id));
        head.last_ms = stamp.time_ms;
        let new = session.deadline(head.first_ms, head.last_ms);
        let events = head.events + 1;
        let addition = self.content.add(context, Some(SESSION), head, sample, order)?;
        addition.store(context.store, &entry);
        if let Some((due_ms, _)) = old.filter(|_| old != new) {
            context.clear_timer(due_ms, Due::Timer, &[]);
        }
        if let Some((due_ms, _)) = new {
            context.set_timer(due_ms, Due::Timer, &[]);
        }
        Ok(events)
    }

    /// Emits the result of a session, and removes the session unless the result is early.
    fn emit_session(
        &self,
        session: &Session,
        select: &mut Option<Box<dyn Select>>,
        context: &mut Context<'_>,
        closed_by: Option<&'static str>,
    ) -> Result<(), Error> {
        let record = context.store.get(&layout::head(context.key, SESSION));
        let head = Head::read(record.ok_or(Error::Damaged)?)?;
        let deadline = session.deadline(head.first_ms, head.last_ms);
        let reached = deadline.filter(|(_, limit)| closed_by == Some(*limit));
        let first_id = head.first_id.to_owned();
        let extent = Extent {
            panes: &[SESSION],
            start_ms: head.first_ms,
            end_ms: reached.map_or(head.last_ms, |(due_ms, _)| due_ms),
            zone: None,
            closed_by,
            has_early_results: self.emit_ms.is_some(),
            first_id: &first_id,
            kind: RESULT_TYPE,
        };
        extent.emit(&self.content, select, context)?;
        if closed_by.is_some() {
            self.content.remove(context, SESSION);
            if let Some((due_ms, _)) = deadline {
                context.clear_timer(due_ms, Due::Timer, &[]);
            }
        }
        Ok(())
    }

    /// The first multiple of `emit` that is not before the current due time.
    fn next_early_ms(&self, context: &Context<'_>) -> Option<i64> {
        self.emit_ms.map(|emit_ms| ((context.due_ms - 1).div_euclid(emit_ms) + 1) * emit_ms)
    }
}

/// The panes in a range that contain events of the key.
fn stored_panes(context: &Context<'_>, range: Range<i64>) -> Result<Vec<i64>, Error> {
    let end = layout::head(context.key, range.end);
    let heads = context.store.scan(&layout::head(context.key, range.start));
    heads.take_while(|(head, _)| **head < *end).map(|(head, _)| layout::slot(head)).collect()
}
