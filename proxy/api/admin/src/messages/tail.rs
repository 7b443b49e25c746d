//! Follows a topic by searching its new messages four times a second.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use admin::scan::{Cursor, Direction, Found, Scan, Scope, Select};
use admin::{Admin, ErrorKind};
use api::{Call, Error, Lines, Result};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::record::Record;
use remoting::clock;
use tokio::sync::OwnedSemaphorePermit;

use crate::messages::browse;
use crate::messages::state::State;
use crate::messages::types::messages::{Message, MessageQuery, TailLine};
use crate::messages::view::{self, View};

/// Limit (Message browser): Messages that one tail shows in a second.
const MESSAGES_PER_SECOND_MAX: usize = 200;
const ROUNDS_PER_SECOND: usize = 4;
const PAUSE: Duration = Duration::from_millis(1000 / ROUNDS_PER_SECOND as u64);
/// The limits of one round. Messages beyond them are counted as skipped.
const ROUND_BYTES_MAX: usize = 8 << 20;
const ROUND_TIME_MAX: Duration = Duration::from_secs(3);
/// A broker that answers later is read in a later round.
const PATIENCE: Duration = Duration::from_millis(700);

/// Passes at most [`MESSAGES_PER_SECOND_MAX`] items a second, and drops the oldest if more are waiting.
#[derive(Debug)]
struct Throttle<T> {
    waiting: VecDeque<T>,
    /// The number of items in each earlier round of the last second.
    passed: [usize; ROUNDS_PER_SECOND - 1],
}

impl<T> Throttle<T> {
    fn new() -> Self {
        Self { waiting: VecDeque::new(), passed: Default::default() }
    }

    /// Returns the items of this round, and the number that were dropped.
    fn round(&mut self, arrived: impl Iterator<Item = T>) -> (Vec<T>, usize) {
        self.waiting.extend(arrived);
        let dropped = self.waiting.len().saturating_sub(MESSAGES_PER_SECOND_MAX);
        self.waiting.drain(..dropped);
        let count =
            self.waiting.len().min(MESSAGES_PER_SECOND_MAX - self.passed.iter().sum::<usize>());
        self.passed.rotate_right(1);
        self.passed[0] = count;
        (self.waiting.drain(..count).collect(), dropped)
    }
}

struct Tail {
    admin: Admin,
    scan: Scan,
    select: Arc<Select<Message>>,
    started_ms: i64,
    throttle: Throttle<Message>,
    rounds: usize,
    /// The messages that were left out since the last status line.
    skipped: i64,
    /// The messages that the client still wants.
    wanted: usize,
    _slot: OwnedSemaphorePermit,
}

pub(crate) async fn tail(state: Arc<State>, call: Call<MessageQuery>) -> Result<Lines<TailLine>> {
    let admin = state.context.admin()?.clone();
    let (scope, filter, after) = browse::parse(&call)?;
    let view = View::with_fields(call.query.fields.as_deref())?;
    let view = state.view(view, &scope.topic, &call.caller).await;
    let view = view.with_key_format(call.query.key_format);
    let filter = filter.with_key_forms(|key| view.key_forms(key));
    let select: Arc<Select<Message>> =
        Arc::new(move |broker: &str, record: &Record<'_>| view.select(&filter, broker, record));
    let mut scan = Scan {
        scope: Scope { from_ms: None, to_ms: None, ..scope },
        direction: Direction::Backward,
        offset: None,
        key: None,
        is_id: false,
        after: None,
        since: None,
        limit: MESSAGES_PER_SECOND_MAX,
        time_max: ROUND_TIME_MAX,
        bytes_max: 0,
        patience: admin::locate::PATIENCE,
    };
    let _slot = state.tails.take().await?;
    let started_ms = clock::now_ms();
    // This reads no message. It finds the ends of the queues, and reports a wrong request before the stream begins.
    let Found { newest, missing, .. } = admin.scan(&scan, select.clone()).await?;
    scan.since = Some((after.unwrap_or(newest), started_ms));
    (scan.bytes_max, scan.patience) = (ROUND_BYTES_MAX, PATIENCE);
    let throttle = Throttle::new();
    let wanted = call.query.limit.unwrap_or(usize::MAX);
    let tail =
        Tail { admin, scan, select, started_ms, throttle, rounds: 0, skipped: 0, wanted, _slot };
    let rounds = stream::try_unfold(tail, |mut tail| async move {
        if tail.wanted == 0 {
            return Ok(None);
        }
        let lines = Box::pin(tail.round()).await?;
        Ok::<_, Error>(Some((stream::iter(lines.into_iter().map(Ok)), tail)))
    });
    let first = status(0, view::missing(missing));
    Ok(Lines::new(stream::iter([Ok(first)]).chain(rounds.try_flatten())))
}

fn status(skipped: i64, missing: Vec<api::Missing>) -> TailLine {
    TailLine { skipped: Some(skipped), missing: Some(missing), ..TailLine::default() }
}

impl Tail {
    async fn round(&mut self) -> Result<Vec<TailLine>> {
        tokio::time::sleep(PAUSE).await;
        let (arrived, missing) = match self.admin.scan(&self.scan, self.select.clone()).await {
            Ok(Found { items, newest, remaining, missing, .. }) => {
                self.continue_at(newest);
                self.skipped += remaining;
                (items, missing)
            }
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Invalid) => {
                return Err(error.into());
            }
            // The tail outlasts a restart or a failover.
            Err(error) => (
                Vec::new(),
                vec![(self.scan.scope.broker.clone().unwrap_or_else(|| "*".into()), error)],
            ),
        };
        let (messages, dropped) = self.throttle.round(arrived.into_iter().rev());
        self.skipped += dropped as i64;
        self.rounds += 1;
        let mut lines = Vec::new();
        let precedes_messages = self.skipped > 0 && !messages.is_empty();
        if precedes_messages || self.rounds.is_multiple_of(ROUNDS_PER_SECOND) {
            lines.push(status(std::mem::take(&mut self.skipped), view::missing(missing)));
        }
        for message in messages.into_iter().take(self.wanted) {
            self.wanted -= 1;
            lines.push(TailLine { message: Some(message), ..TailLine::default() });
        }
        Ok(lines)
    }

    fn continue_at(&mut self, cursor: Cursor) {
        self.scan.since = Some((cursor, self.started_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_has_at_most_200_items_and_only_the_oldest_are_dropped() {
        let mut throttle = Throttle::new();
        let mut round = |items: std::ops::Range<i32>| {
            let (passed, dropped) = throttle.round(items);
            (passed.first().copied(), passed.len(), dropped)
        };
        assert_eq!(round(0..150), (Some(0), 150, 0));
        assert_eq!(round(150..250), (Some(150), 50, 0));
        assert_eq!(round(250..450), (None, 0, 50));
        assert_eq!(round(0..0), (None, 0, 0));
        assert_eq!(round(0..0), (Some(250), 150, 0));
        assert_eq!(round(0..0), (Some(400), 50, 0));
    }
}
