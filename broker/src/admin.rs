//! Admin requests, one file for each subject.

pub mod cleaning;
pub mod clients;
pub mod cold;
pub mod config;
pub mod groups;
pub mod hidden;
pub mod layout;
pub mod listing;
pub mod offsets;
pub mod once;
pub mod purge;
pub mod queue;
pub mod repeats;
pub mod reset;
pub mod runtime;
pub mod size;
pub mod static_topics;
pub mod topics;
mod views;

use std::collections::BTreeSet;

use protocol::frame::{Command, FRAME_BYTES_MAX};
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::reply::Refusal;
use serde::Serialize;
use store::QueueRef;

use crate::answer::Outcome;
use crate::broker::Broker;
use crate::error::{failed, invalid, unreadable};

/// The topics or groups that one request may delete.
const DELETIONS_MAX: usize = 10_000;

/// The distinct names in the list `field` of a request that deletes several topics or groups.
fn to_delete(field: &str, names: Vec<String>) -> Result<BTreeSet<String>, Refusal> {
    if !(1..=DELETIONS_MAX).contains(&names.len()) {
        return Err(invalid(format_args!(
            "{field} has {} names; send between 1 and {DELETIONS_MAX} in one request",
            names.len()
        )));
    }
    Ok(names.into_iter().collect())
}

/// Success, and nothing else to say.
pub(crate) fn done() -> Command<'static> {
    Command::reply(&Empty {})
}

/// Success with a JSON body.
pub(crate) fn body(value: &impl Serialize) -> Outcome {
    reply(done(), value)
}

/// The same with a header.
fn reply(head: Command<'static>, value: &impl Serialize) -> Outcome {
    let body = json::write(value, Dialect::Fastjson);
    if body.len() > FRAME_BYTES_MAX {
        return Err(failed(format!(
            "the response of {} bytes exceeds the frame limit of {FRAME_BYTES_MAX}; request less data at a time",
            body.len()
        )));
    }
    Ok(head.with_body(body))
}

/// When the message at an offset of a queue was stored; 0 where there is none. Reads the disk.
pub(crate) fn stored_at(broker: &Broker, queue: QueueRef, offset: i64) -> Result<i64, Refusal> {
    if offset < 0 {
        return Ok(0);
    }
    Ok(broker.store.store_time_at(queue, offset).map_err(unreadable)?.unwrap_or(0))
}
