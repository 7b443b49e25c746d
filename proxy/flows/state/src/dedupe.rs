//! The step `dedupe`: drops an event if another event of its key passed less than `ttl` before or after it.

use crate::codec::{Reader, sortable};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, Due};
use crate::stamp::Stamp;
use crate::store::Store;
use crate::{payload, time};

#[derive(Debug, Clone, Copy)]
pub struct Dedupe {
    pub ttl_ms: i64,
    /// Whether events wait for the watermark, so that the copy with the earliest time passes.
    pub ordered: bool,
}

impl Dedupe {
    /// Whether the event is late at this watermark. Without order, that is when its original may have expired.
    pub fn is_late(&self, time_ms: i64, watermark_ms: i64) -> bool {
        time_ms.saturating_add(if self.ordered { 1 } else { self.ttl_ms }) <= watermark_ms
    }

    pub(crate) fn apply(
        &self,
        context: &mut Context<'_>,
        stamp: &Stamp,
        payload: &[u8],
    ) -> Result<(), Error> {
        let (key, expiry_ms) = (context.key, stamp.time_ms + self.ttl_ms);
        let nearest =
            context.store.scan(&layout::head(key, stamp.time_ms - self.ttl_ms + 1)).next();
        if nearest.is_some_and(|(head, _)| *head < *layout::head(key, expiry_ms)) {
            return Ok(());
        }
        let event = payload::decode_event(payload)?;
        context.store.put(&layout::head(key, stamp.time_ms), &[]);
        context.set_timer(expiry_ms, Due::Expiry, &sortable(stamp.time_ms));
        context.emit(event, *stamp);
        Ok(())
    }

    pub(crate) fn expire(context: &mut Context<'_>, name: &[u8]) -> Result<(), Error> {
        context.store.remove(&layout::head(context.key, Reader(name).sortable()?));
        Ok(())
    }

    pub(crate) fn describe(store: &Store, key: &str) -> Result<String, Error> {
        let (slot, _) = store.under(layout::heads(key)).last().ok_or(Error::Damaged)?;
        Ok(format!(r#""seen":"{}""#, time::format(layout::slot(slot)?)))
    }
}
