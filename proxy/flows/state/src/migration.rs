//! Reads the state of format 1, which earlier releases wrote.
//!
//! Only `dedupe` differs from format 2: it had a head for each id, in place of blocks. These heads
//! are not converted, because they expire.

use crate::context::Context;
use crate::error::Error;
use crate::store::Store;
use crate::{layout, time};

pub(crate) const FIRST_VERSION: u8 = 1;

/// Whether a head shows that a copy of the event has passed less than `ttl_ms` from `time_ms`.
pub(crate) fn has_head(context: &Context<'_>, time_ms: i64, ttl_ms: i64) -> bool {
    let [from, to] = [1 - ttl_ms, ttl_ms].map(|it| layout::head(context.key, time_ms + it));
    context.store.scan(&from).next().is_some_and(|(head, _)| *head < *to)
}

pub(crate) fn expire_head(context: &mut Context<'_>, slot: i64) {
    context.store.remove(&layout::head(context.key, slot));
}

/// Describes a key that has heads.
pub(crate) fn describe_heads(store: &Store, key: &str) -> Result<String, Error> {
    let (slot, _) = store.under(layout::heads(key)).last().ok_or(Error::Damaged)?;
    Ok(format!(r#""seen":"{}""#, time::format(layout::slot(slot)?)))
}
