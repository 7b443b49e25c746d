//! The watermark of a stateful task, from the reports of the previous stage.
//!
//! A silent source task writes nothing. Instead, the stateful task asks the broker for the end of
//! the source queue. If the source task has reported that offset, the queue is read to its end. A
//! source task that is frozen or dead therefore holds the watermark back as soon as its queue has a
//! new message, and an idle flow causes no writes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use flow_state::{Progress, Watermarks};

use crate::batch::{QueueEnd, SourceCheck};
use crate::checkpoint::Sender;
use crate::names;

/// The shortest and the longest time between two rounds of requests for the ends of silent queues.
const PROBE_MS_MIN: i64 = 500;
const PROBE_MS_MAX: i64 = 30_000;

#[derive(Debug)]
pub(crate) struct Senders {
    /// The tasks that exist now. Others may have sent records before their queues were removed.
    current: Arc<[String]>,
    /// The topics of the flow's source that exist.
    topics: Vec<String>,
    /// The broker groups whose source queues no longer exist.
    retired: Vec<String>,
    /// In the order of the inputs of `watermarks`.
    known: Vec<Known>,
    watermarks: Watermarks,
    idle_ms: i64,
    is_probing: bool,
    probed_ms: i64,
    /// The time of the last report.
    reported_ms: i64,
}

#[derive(Debug)]
struct Known {
    name: String,
    offset: i64,
    reported_ms: i64,
    /// The index of the shuffle queue in which the sender has reported.
    input: Option<usize>,
}

impl Senders {
    pub(crate) fn new(
        current: Arc<[String]>,
        topics: Vec<String>,
        stored: &[Sender],
        idle_ms: i64,
        watermark_ms: i64,
        now_ms: i64,
    ) -> Self {
        let mut senders = Self {
            current: current.clone(),
            topics,
            retired: Vec::new(),
            known: Vec::new(),
            watermarks: Watermarks::new(idle_ms, &[], watermark_ms),
            idle_ms,
            is_probing: false,
            probed_ms: now_ms,
            reported_ms: now_ms,
        };

        for name in current.iter() {
            let progress = Progress::default();
            senders.report(Sender { name: name.clone(), offset: -1, progress }, None, now_ms);
        }
        for sender in stored {
            senders.report(sender.clone(), None, now_ms);
        }
        senders
    }

    /// Stops waiting for the queues of retired groups. A retirement ends only after their events
    /// have been received.
    pub(crate) fn retire(&mut self, brokers: &[String]) {
        self.retired = brokers.to_vec();
        if self.current.is_empty() {
            return;
        }

        for (index, known) in self.known.iter().enumerate() {
            if names::parse_queue(&known.name).is_some_and(|queue| brokers.contains(&queue.broker))
                && !self.current.contains(&known.name)
            {
                self.watermarks.end(index);
            }
        }
    }

    pub(crate) fn report(&mut self, sender: Sender, input: Option<usize>, now_ms: i64) {
        let found = self.known.iter().position(|known| known.name == sender.name);
        let known = Known { name: sender.name, offset: sender.offset, reported_ms: now_ms, input };

        self.watermarks.update(found.unwrap_or(self.known.len()), sender.progress);
        match found {
            Some(index) => self.known[index] = known,
            None => self.known.push(known),
        }
        self.reported_ms = now_ms;
    }

    pub(crate) fn advance(&mut self) -> i64 {
        self.watermarks.advance()
    }

    /// The watermark of the sender that is furthest ahead.
    pub(crate) fn highest_ms(&self) -> i64 {
        self.watermarks.inputs().iter().map(|input| input.watermark_ms).max().unwrap_or(i64::MIN)
    }

    /// Whether the source check found a queue for which there is no sender.
    pub(crate) fn lack_queue_of(&self, source_check: &SourceCheck) -> bool {
        source_check.has_other_than(&self.current)
    }

    /// Whether all events before the ends of a source check have been received.
    pub(crate) fn have_reached(&self, source_check: &SourceCheck) -> bool {
        let offsets: HashMap<_, _> =
            self.known.iter().map(|known| (&known.name, known.offset)).collect();
        source_check
            .queues
            .iter()
            .zip(&source_check.ends)
            .all(|(queue, end)| offsets.get(queue) >= Some(end))
    }

    /// The shuffle queues in which no sender holds the watermark back.
    pub(crate) fn inputs_ahead(&self) -> Vec<usize> {
        let lowest_ms = self.watermarks.of_inputs().min();
        let mut ahead = BTreeSet::new();
        let mut behind = BTreeSet::new();
        for (known, watermark_ms) in self.known.iter().zip(self.watermarks.of_inputs()) {
            if Some(watermark_ms) > lowest_ms {
                ahead.insert(known.input);
            } else {
                behind.insert(known.input);
            }
        }

        // A sender that has not reported yet can be in any queue.
        if behind.contains(&None) {
            return Vec::new();
        }
        ahead.difference(&behind).flatten().copied().collect()
    }

    pub(crate) fn to_store(&self) -> Vec<Sender> {
        let both = self.known.iter().zip(self.watermarks.inputs());
        both.map(|(known, progress)| Sender {
            name: known.name.clone(),
            offset: known.offset,
            progress: *progress,
        })
        .collect()
    }

    /// The time of the next round of requests. `needed_ms` is the distance from the watermark to
    /// the next deadline, and `None` stands for the unknown deadlines of a later stage.
    pub(crate) fn probe_at(&self, needed_ms: Option<i64>) -> Option<i64> {
        let inputs = self.watermarks.inputs();
        if self.is_probing || inputs.iter().all(|input| input.watermark_ms == i64::MIN) {
            return None;
        }

        // While the watermark moves with the clock, the next deadline is exactly that far away.
        let silence_ms = self.probed_ms - self.reported_ms;
        let newest_ms = inputs.iter().map(|input| input.stored_ms).max().unwrap_or(i64::MIN);
        let follows_clock = inputs
            .iter()
            .all(|input| Progress { stored_ms: newest_ms, ..*input }.is_idle(self.idle_ms));

        let pause_ms =
            needed_ms.filter(|_| follows_clock && silence_ms > 0).unwrap_or(silence_ms / 10);
        Some(self.probed_ms + pause_ms.clamp(PROBE_MS_MIN, PROBE_MS_MAX))
    }

    /// Starts a round of requests, and returns the queues to ask about.
    pub(crate) fn probe(&mut self, now_ms: i64) -> Vec<String> {
        self.is_probing = true;
        self.probed_ms = now_ms;
        let is_silent = |known: &&Known| now_ms - known.reported_ms >= PROBE_MS_MIN / 2;
        let silent =
            self.known.iter().filter(is_silent).filter(|known| !self.is_removed(&known.name));
        silent.map(|known| known.name.clone()).collect()
    }

    /// Ends a round of requests. Queues whose brokers have not answered are missing in `ends`.
    pub(crate) fn probed(&mut self, ends: &[QueueEnd]) {
        self.is_probing = false;
        let latest_ms = ends.iter().map(|end| end.at_ms).max().unwrap_or(self.probed_ms);

        for (index, known) in self.known.iter().enumerate() {
            let end = ends.iter().find(|end| end.queue == known.name && end.offset <= known.offset);
            let removed_ms = self.is_removed(&known.name).then_some(latest_ms);
            if let Some(at_ms) = end.map(|end| end.at_ms).or(removed_ms) {
                let mut progress = self.watermarks.inputs()[index];
                progress.drained(at_ms);
                self.watermarks.update(index, progress);
            }
        }
    }

    /// Whether a queue is no longer part of the source. A queue whose broker is down still is.
    fn is_removed(&self, name: &str) -> bool {
        let Some(queue) = names::parse_queue(name) else { return false };
        let siblings = format!("{}/{}/", queue.topic, queue.broker);
        !self.current.iter().any(|current| current == name)
            && (!self.topics.contains(&queue.topic)
                || self.retired.contains(&queue.broker)
                || self.current.iter().any(|current| current.starts_with(&siblings)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_queue_holds_nothing_back() {
        let report = |name: &str, watermark_ms| {
            let progress = Progress { watermark_ms, stored_ms: 0, drained_ms: 0 };
            Sender { name: name.to_owned(), offset: 1, progress }
        };
        let stored = [report("t/a/0", 10), report("t/b/0", 99)];
        let mut senders =
            Senders::new(["t/b/0".to_owned()].into(), vec!["t".into()], &stored, 5000, 0, 0);
        assert_eq!(senders.advance(), 10);
        senders.retire(&["a".to_owned()]);
        assert_eq!(senders.advance(), 99);
    }

    #[test]
    fn a_silent_queue_holds_the_watermark_back_only_while_it_has_unread_messages() {
        let names = ["t/a/0", "t/b/0"].map(str::to_owned);
        let mut senders =
            Senders::new(names.clone().into(), vec!["t".into()], &[], 5000, i64::MIN, 0);
        let progress = Progress { watermark_ms: 700, stored_ms: 1000, drained_ms: 1000 };
        senders.report(Sender { name: names[0].clone(), offset: 4, progress }, None, 1000);
        senders.report(
            Sender { name: names[1].clone(), offset: 0, progress: Progress::default() },
            None,
            1000,
        );
        for (ends, expected) in [(&[4, 1][..], i64::MIN), (&[4], i64::MIN), (&[4, 0], 3700)] {
            assert_eq!(senders.probe(9000), names);
            let end = |(queue, offset): (&String, &i64)| QueueEnd {
                queue: queue.clone(),
                offset: *offset,
                at_ms: 9000,
            };
            senders.probed(&names.iter().zip(ends).map(end).collect::<Vec<_>>());
            assert_eq!(senders.advance(), expected, "{ends:?}");
        }
    }
}
