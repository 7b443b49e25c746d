//! Compares a transactional id with the reports of proxies. They differ only if a broker group has
//! lost confirmed writes, as in an unclean failover or a restore.

use super::entry::{Entry, Now};
use super::messages::{Error, Orphan, Producer, Receipt, State};

impl Entry {
    /// Keeps the counts for the commit, and stops a producer whose requests the coordinator has
    /// lost. Returns whether the entry has changed.
    pub(super) fn receive(&mut self, receipt: &Receipt, now: Now) -> bool {
        let stored = &mut self.stored;
        if receipt.number > stored.number {
            let reason =
                "its producer was fenced, because the coordinator has lost the transaction";
            let topics = stored.stored_topics();
            self.record_loss(receipt.number, reason.to_owned(), topics, now);
            self.stop(receipt.producer, now);
            return true;
        }
        if receipt.number < stored.number || !stored.state.is_open() {
            return false;
        }

        let mut has_changed = false;
        let mut is_whole = receipt.offset_requests <= stored.offset_requests;
        for (name, partitions) in &receipt.topics {
            for (partition, counts) in partitions {
                let own = stored.topics.get_mut(name);
                let Some(own) = own.filter(|own| own.partitions.contains_key(partition)) else {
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
        }

        if !is_whole && stored.state == State::Ongoing {
            self.abandon("the coordinator has lost some of its partitions or offsets", now);
            return true;
        }
        has_changed
    }

    /// Returns whether the batches must be committed. Only the outcome of the last transaction is
    /// known.
    pub(super) fn settle(&mut self, orphan: &Orphan, now: Now) -> Result<bool, Error> {
        let stored = &self.stored;
        let Orphan { topic, partition, .. } = orphan;
        let (commits, outcome) = match (stored.number == orphan.number).then_some(stored.state) {
            Some(State::CompleteAbort) => return Ok(false),
            Some(State::CompleteCommit) => {
                (true, "had missed its commit, and gets the batches that it still has")
            }
            Some(_) => return Err(Error::Busy),
            None => (false, "drops its batches, whose outcome is no longer known"),
        };

        // A partition that has not announced itself may have added the new batches to the old ones.
        let is_mixed = stored
            .topics
            .values()
            .any(|added| added.stored == *topic && added.partitions.get(partition) == Some(&None));
        if is_mixed && stored.state == State::PrepareCommit {
            return Err(Error::Busy);
        }
        if is_mixed || orphan.number > stored.number {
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
        let stored = &mut self.stored;
        if stored.producer == producer && stored.state == State::Ongoing {
            self.fence(Some(producer), now);
        } else if stored.producer == producer {
            stored.producer.1 = producer.1.saturating_add(1);
            stored.previous = Some(producer);
        }
    }
}
