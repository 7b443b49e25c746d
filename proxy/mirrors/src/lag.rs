//! Computes the lag of a queue from its checkpoint and from the last answer of the source.

use serde::{Deserialize, Serialize};

use crate::checkpoint::Checkpoint;
use crate::report::{QueueStatus, TopicStatus};

/// An answer of the source about one queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observation {
    /// The offset after the newest message.
    pub end: i64,
    /// The time of the request.
    pub at_ms: i64,
    /// The offset at which the copy will begin, for a queue that has messages and no checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<i64>,
    /// The offset and the store time of the first message that was not copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<(i64, i64)>,
}

/// Returns the figures of a queue. The caller adds its names.
pub fn of_queue(
    checkpoint: Option<&Checkpoint>,
    observed: Option<&Observation>,
    now_ms: i64,
) -> QueueStatus {
    let known = [
        checkpoint.map(|it| (it.written_ms, it.source_end)),
        observed.map(|it| (it.at_ms, it.end)),
    ];
    // The newer answer counts even if it is lower, because the source may have been truncated.
    let newest = known.into_iter().flatten().max();
    let next = checkpoint.map(|it| it.next).or_else(|| observed?.start);
    let lag = next.zip(newest).map_or(0, |(next, (_, end))| end.saturating_sub(next).max(0));
    let exact = observed.and_then(|it| it.oldest).filter(|(offset, _)| Some(*offset) == next);
    let oldest_ms = exact.map(|(_, stored_ms)| stored_ms).or_else(|| {
        // A queue that had no backlog at its checkpoint has only newer messages.
        let checkpoint = checkpoint?;
        let last = checkpoint.last.filter(|_| checkpoint.next < checkpoint.source_end);
        Some(last.map_or(checkpoint.written_ms, |last| last.stored_ms))
    });
    let age_ms = oldest_ms.filter(|_| lag > 0).map_or(0, |ms| now_ms.saturating_sub(ms).max(0));
    QueueStatus {
        position: checkpoint.map(|it| it.next),
        source_end: newest.map(|(_, end)| end.max(checkpoint.map_or(0, |it| it.next))),
        source_end_ms: newest.map(|(at_ms, _)| at_ms),
        lag_messages: lag.unsigned_abs(),
        lag_seconds: age_ms.unsigned_abs() / 1000,
        copied_messages: checkpoint.map_or(0, |it| it.sequence),
        skipped_messages: checkpoint.map_or(0, |it| it.skipped),
        ..QueueStatus::default()
    }
}

/// Adds up the queues of a topic.
pub fn of_topic(topic: &str, queues: Vec<QueueStatus>) -> TopicStatus {
    TopicStatus {
        topic: topic.to_owned(),
        lag_messages: queues.iter().map(|it| it.lag_messages).sum(),
        lag_seconds: queues.iter().map(|it| it.lag_seconds).max().unwrap_or(0),
        copied_messages: queues.iter().map(|it| it.copied_messages).sum(),
        skipped_messages: queues.iter().map(|it| it.skipped_messages).sum(),
        is_stopped: false,
        queues,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::LastRead;

    #[test]
    fn the_lag_comes_from_the_newest_knowledge() {
        let stored = |next, source_end| {
            let last = Some(LastRead { offset: next - 1, stored_ms: 10_000, body_crc: 0 });
            Some(Checkpoint { next, source_end, written_ms: 50_000, last, ..Checkpoint::default() })
        };
        let seen = |end, at_ms, start, oldest| Some(Observation { end, at_ms, start, oldest });
        for (case, checkpoint, observed, expected) in [
            ("nothing is known", None, None, (0, 0)),
            ("idle", stored(5, 5), seen(5, 90_000, None, None), (0, 0)),
            ("a backlog", stored(5, 9), None, (4, 90)),
            ("an outdated answer", stored(5, 9), seen(6, 40_000, None, None), (4, 90)),
            ("new messages", stored(5, 5), seen(7, 90_000, None, None), (2, 50)),
            ("their exact age", stored(5, 5), seen(7, 90_000, None, Some((5, 80_000))), (2, 20)),
            ("the age of a copied one", stored(5, 5), seen(7, 90_000, None, Some((4, 0))), (2, 50)),
            ("a truncated source", stored(5, 9), seen(2, 90_000, None, None), (0, 0)),
            ("no checkpoint", None, seen(7, 90_000, Some(3), Some((3, 70_000))), (4, 30)),
            ("a fast clock", stored(5, 5), seen(7, 90_000, None, Some((5, 200_000))), (2, 0)),
        ] {
            let status = of_queue(checkpoint.as_ref(), observed.as_ref(), 100_000);
            assert_eq!((status.lag_messages, status.lag_seconds), expected, "{case}");
        }
    }
}
