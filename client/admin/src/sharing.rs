//! Decides whether a change of a user, role or quota has to reach every broker group.
//!
//! From cluster level 2 on, the masters pass these records on, so one of them suffices. At level 1, and with RocketMQ's
//! brokers, each group keeps its own, so a change that misses a group fails.

use futures_util::future::join_all;

use crate::cluster::{Cluster, Master, Outcome};
use crate::error::{Error, MissingBroker};
use crate::masters::{self, QUERY_TIMEOUT};

impl Cluster {
    /// Whether these masters pass their changes on, also to the groups that are absent now.
    pub async fn shares_records(&self, masters: &[Master]) -> bool {
        let cluster = self.with_timeout(QUERY_TIMEOUT);
        let asked = Vec::from_iter(masters.iter().map(|it| cluster.level_report(&it.address)));
        // The others know whether a master that does not answer takes part.
        let reports = Vec::from_iter(join_all(asked).await.into_iter().flatten());
        !reports.is_empty() && reports.iter().all(|it| it.is_some_and(|it| it.shares_records))
    }

    /// Like [`Self::shares_records`] for all masters. It fails if a group would never get a change.
    pub(crate) async fn require_reach(&self) -> Result<bool, Error> {
        let (masters, missing) = masters::split(&Box::pin(self.known_info()).await?);
        let is_shared = Box::pin(self.shares_records(&masters)).await;
        match missing.into_iter().next() {
            Some(group) if !is_shared => Err(unreached(group)),
            _ => Ok(is_shared),
        }
    }
}

fn unreached(MissingBroker { broker, error }: MissingBroker) -> Error {
    let reason = format!(
        "{error}; the broker groups of this cluster do not share their users, so repeat the change when it is back"
    );
    Error::BrokerUnavailable { broker, reason }
}

impl Outcome {
    /// Judges a change that was sent to each master in turn. A later master can refuse a caller whose own user has
    /// just changed.
    pub(crate) fn judged(mut self, is_shared: bool, missing: &[MissingBroker]) -> Self {
        if !is_shared {
            self.errors.extend(missing.iter().cloned().map(unreached));
        } else if !self.changed.is_empty() {
            self.errors.clear();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_may_miss_a_group_only_if_a_master_passes_it_on() {
        let missing = [MissingBroker::new("b", &"it has no master")];
        let fails = |results: &[bool], is_shared, missing: &[MissingBroker]| {
            let mut outcome = Outcome::default();
            for is_done in results {
                let refusal = Error::Invalid("refused".to_owned());
                outcome.record("a", is_done.then_some(()).ok_or(refusal));
            }
            outcome.judged(is_shared, missing).into_result().is_err()
        };
        assert!(!fails(&[true, false], true, &missing));
        assert!(fails(&[false], true, &missing));
        assert!(fails(&[true], false, &missing));
        assert!(fails(&[true, false], false, &[]));
        assert!(!fails(&[true], false, &[]));
    }
}
