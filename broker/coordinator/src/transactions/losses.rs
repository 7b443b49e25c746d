//! Compares a transactional id with the reports of proxies. They differ only if a broker group has lost confirmed
//! writes, as in an unclean failover or a restore.

use super::entry::{Entry, Now};
use super::messages::{Error, Orphan, Producer, Receipt, State};

impl Entry {
    /// Keeps the counts for the commit, and stops a producer whose requests the coordinator has lost. Returns whether
    /// the entry has changed.
    pub(super) fn receive(&mut self, receipt: &Receipt, now: Now) -> bool {
        let it = &mut self.stored;
        let mut has_changed = receipt.number > it.number;
        if receipt.number > it.number {
            let reason =
                "its producer was fenced, because the coordinator has lost the transaction";
            let topics = it.stored_topics();
            self.record_loss(receipt.number, reason.to_owned(), topics, now);
            self.stop(receipt.producer, now);
        } else if receipt.number == it.number && it.state.is_open() {
            let mut is_whole = receipt.offset_requests <= it.offset_requests;
            for (name, partition, counts) in receipt
                .topics
                .iter()
                .flat_map(|(name, all)| all.iter().map(move |it| (name, it.0, it.1)))
            {
                let Some(own) =
                    it.topics.get_mut(name).filter(|it| it.partitions.contains_key(partition))
                else {
                    is_whole = false;
                    continue;
                };
                for (id, count) in counts {
                    let known =
                        own.acknowledged.entry(*partition).or_default().entry(*id).or_default();
                    has_changed |= *count > *known;
                    *known = u32::max(*known, *count);
                }
            }
            if !is_whole && it.state == State::Ongoing {
                self.abandon("the coordinator has lost some of its partitions or offsets", now);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Returns whether the batches must be committed. Only the outcome of the last transaction is known.
    pub(super) fn settle(&mut self, orphan: &Orphan, now: Now) -> Result<bool, Error> {
        let it = &self.stored;
        let Orphan { topic, partition, .. } = orphan;
        let (commits, outcome) = match Some(it.state).filter(|_| it.number == orphan.number) {
            Some(State::CompleteAbort) => return Ok(false),
            Some(State::CompleteCommit) => {
                (true, "had missed its commit, and gets the batches that it still has")
            }
            Some(_) => return Err(Error::Busy),
            None => (false, "drops its batches, whose outcome is no longer known"),
        };
        // A partition that has not announced itself may have added the new batches to the old ones.
        let is_mixed = it
            .topics
            .values()
            .any(|it| it.stored == *topic && it.partitions.get(partition) == Some(&None));
        if is_mixed && it.state == State::PrepareCommit {
            return Err(Error::Busy);
        }
        if is_mixed || orphan.number > it.number {
            self.stop(orphan.producer, now);
        }
        let reason = format!(
            "it may be committed only in part: partition {partition} of `{topic}` {outcome}"
        );
        self.record_loss(orphan.number, reason, [topic.clone()].into(), now);
        Ok(commits)
    }

    /// Fences a producer, unless its epoch is refused already.
    fn stop(&mut self, producer: Producer, now: Now) {
        let it = &mut self.stored;
        if it.producer == producer && it.state == State::Ongoing {
            self.fence(Some(producer), now);
        } else if it.producer == producer {
            (it.producer.1, it.previous) = (producer.1.saturating_add(1), Some(producer));
        }
    }
}
