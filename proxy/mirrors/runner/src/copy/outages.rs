//! Notices when a broker with checkpoints fails, because it may come back without its newest writes.
//!
//! A busy task finds such a loss at its next commit. Idle tasks share one long poll for each broker instead of reading
//! their keys again and again. The poll matches no message, and fails when the broker stops or loses its role.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use mirror::names;
use parking_lot::Mutex;
use protocol::header::pull::{PullMessage, PullMessageReply};
use remoting::clock;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::source::make_long_poll;
use crate::site::TIMEOUT;
use crate::table::Table;

const POLL_TIME: Duration = Duration::from_secs(60);
/// The shortest time between two polls.
const PERIOD_MIN: Duration = Duration::from_millis(500);

/// The polls end when this value is dropped.
#[derive(Debug, Default)]
pub(super) struct Outages(Mutex<Watchers>);

#[derive(Debug, Default)]
struct Watchers {
    /// By the site and the topic of a table.
    tables: HashMap<(String, String), watch::Sender<()>>,
    polls: JoinSet<()>,
}

impl Outages {
    /// Returns a receiver that changes whenever the broker of this table fails or returns.
    pub(super) fn of(&self, table: &Arc<Table>) -> watch::Receiver<()> {
        let Watchers { tables, polls } = &mut *self.0.lock();
        let start = || {
            let failed = watch::Sender::default();
            polls.spawn(follow(table.clone(), failed.clone()));
            failed
        };
        let key = (table.site.name().to_owned(), table.stored.topic.clone());
        tables.entry(key).or_insert_with(start).subscribe()
    }
}

async fn follow(table: Arc<Table>, failed: watch::Sender<()>) {
    let mut known_end = None;
    let mut has_failed = false;
    loop {
        let started = clock::instant();
        let mut request = PullMessage::everything(
            names::GROUP,
            &table.stored.topic,
            0,
            known_end.unwrap_or(0),
            1,
        );
        request.subscription = Some("nothing".to_owned());
        if known_end.is_some() {
            make_long_poll(&mut request, POLL_TIME);
        }
        let reply = table.site.pull(&table.stored.broker, &request, POLL_TIME + TIMEOUT).await.ok();
        let header = reply.and_then(|reply| reply.fields.read::<PullMessageReply>().ok());
        let end = header.map(|header| header.max_offset);
        let is_first_answer = known_end.is_none() && end.is_some();
        // A failure compares as less than any end. The broker may also have failed again between two attempts.
        if end < known_end || (is_first_answer && has_failed) {
            failed.send_replace(());
        }
        (known_end, has_failed) = (end, end.is_none());
        // Only a waiting poll notices a restart, so one must follow the first answer at once.
        if !is_first_answer {
            tokio::time::sleep(PERIOD_MIN.saturating_sub(started.elapsed())).await;
        }
    }
}
