//! Running totals: windows without an end, which have a result after each event or at each multiple of `emit`.

use super::pane::{Content, Head, TOTAL};
use super::result::{Extent, TOTAL_TYPE};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, Due, Order};
use crate::payload::Sample;

#[derive(Debug)]
pub(super) struct Total<'a> {
    pub(super) content: &'a Content,
    pub(super) ttl_ms: Option<i64>,
}

/// The fields of a stored head that describe a result.
#[derive(Debug, Clone, Copy)]
struct Summary {
    first_ms: i64,
    last_ms: i64,
    events: u64,
}

impl Total<'_> {
    /// Adds or subtracts a sample. The result follows at once, or at `early_ms`.
    pub(super) fn add(
        &self,
        context: &mut Context<'_>,
        time_ms: i64,
        order: &Order,
        sample: &Sample<'_>,
        early_ms: Option<i64>,
    ) -> Result<(), Error> {
        let entry = layout::head(context.key, TOTAL);
        let stored = context.store.get(&entry).map(Head::read).transpose()?;
        if stored.is_none() && sample.subtracts {
            return Err(Error::UnknownRow);
        }
        let mut head = stored.unwrap_or_else(|| Head::new(time_ms, ""));
        let old_ms = head.last_ms;
        let last_ms = head.last_ms.max(time_ms);
        (head.first_ms, head.last_ms) = (head.first_ms.min(time_ms), last_ms);
        let summary = Summary { first_ms: head.first_ms, last_ms, events: head.events + 1 };
        let addition = self.content.add(context, None, head, sample, order)?;
        // The next row may hide the fault, so its dead letter cannot wait for the next result.
        let is_faulty = sample.subtracts && addition.is_impossible;
        addition.store(context.store, &entry);
        if let Some(ttl_ms) = self.ttl_ms {
            context.clear_timer(old_ms + ttl_ms, Due::Timer, &[]);
            context.set_timer(context.due_ms.max(last_ms + ttl_ms), Due::Timer, &[]);
        }
        match early_ms {
            _ if is_faulty => self.emit(context, summary, false)?,
            Some(early_ms) => context.set_timer(early_ms, Due::EarlyResult, &[]),
            None if sample.is_quiet => {}
            None => self.emit(context, summary, false)?,
        }
        Ok(())
    }

    /// Emits the current result, or ends a total whose `ttl` is over.
    pub(super) fn fire(&self, context: &mut Context<'_>, kind: Due) -> Result<(), Error> {
        let Some(head) = context.store.get(&layout::head(context.key, TOTAL)) else {
            return Ok(());
        };
        let Head { first_ms, last_ms, events, .. } = Head::read(head)?;
        let ends = kind == Due::Timer;
        // The `ttl` may have changed since the timer was set.
        match self.ttl_ms.map(|ttl_ms| last_ms + ttl_ms) {
            None if ends => return Ok(()),
            Some(due_ms) if ends && due_ms > context.due_ms => {
                context.set_timer(due_ms, Due::Timer, &[]);
                return Ok(());
            }
            _ => {}
        }
        self.emit(context, Summary { first_ms, last_ms, events }, ends)
    }

    fn emit(&self, context: &mut Context<'_>, summary: Summary, ends: bool) -> Result<(), Error> {
        let Summary { first_ms, last_ms, events } = summary;
        let extent = Extent {
            panes: &[TOTAL],
            start_ms: first_ms,
            end_ms: last_ms,
            zone: None,
            closed_by: ends.then_some("ttl"),
            has_early_results: true,
            first_id: &events.to_string(),
            kind: TOTAL_TYPE,
        };
        extent.emit(self.content, &mut None, context)?;
        if ends {
            self.content.remove(context, TOTAL);
        }
        Ok(())
    }
}
