//! Sends a query to all masters at once, so that one frozen broker delays the result by at most one short timeout.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::ClusterInfo;

use crate::cluster::{Cluster, Master};
pub use crate::error::MissingBroker;
use crate::error::{Error, NO_BROKER};
use crate::handle::Admin;

/// The timeout of each request of an interactive query.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The answers of all masters, sorted by broker name.
#[derive(Debug)]
pub struct Answers<T> {
    pub found: Vec<(Master, T)>,
    pub missing: Vec<MissingBroker>,
}

impl<T> Answers<Option<T>> {
    /// Keeps the masters that have a topic or group (`kind`). Fails if there are none.
    pub(crate) fn existing(self, kind: &str, name: &str) -> Result<Answers<T>, Error> {
        if self.found.is_empty() && self.missing.is_empty() {
            return Err(Error::Unavailable(format!(
                "cannot look up the {kind} `{name}`: {NO_BROKER}"
            )));
        }
        let found = self.found.into_iter().filter_map(|(master, it)| Some((master, it?)));
        let answers = Answers { found: found.collect(), missing: self.missing };
        if !answers.found.is_empty() {
            return Ok(answers);
        }
        // It may exist on a broker that did not answer.
        let missing = answers.missing.into_iter().next();
        Err(missing.map_or_else(|| Error::no_such(kind, name), Error::from))
    }
}

/// The masters of a cluster, and the broker groups that have none.
pub(crate) fn split(info: &ClusterInfo) -> (Vec<Master>, Vec<MissingBroker>) {
    let groups = info.broker_addr_table.values();
    let without = groups.clone().filter(|it| Master::of(it).is_none());
    let missing = without.map(MissingBroker::without_master);
    (groups.filter_map(Master::of).collect(), missing.collect())
}

/// Calls `ask` for each master in `info`.
pub(crate) async fn ask_each<T, F: Future<Output = Result<T, Error>>>(
    info: &ClusterInfo,
    ask: impl Fn(Master) -> F,
) -> Answers<T> {
    let (masters, missing) = split(info);
    let results = join_all(masters.iter().cloned().map(ask).collect::<Vec<_>>()).await;
    let mut answers = Answers { found: Vec::new(), missing };
    for (master, result) in masters.into_iter().zip(results) {
        match result {
            Ok(value) => answers.found.push((master, value)),
            Err(error) => answers.missing.push(MissingBroker::new(&master.name, &error)),
        }
    }
    answers
}

impl Admin {
    /// Calls `ask` for all masters at once, with a client whose timeout is [`QUERY_TIMEOUT`].
    pub async fn ask_masters<T, F: Future<Output = Result<T, Error>>>(
        &self,
        ask: impl Fn(Cluster, Master) -> F,
    ) -> Result<Answers<T>, Error> {
        let (cluster, info) = self.for_query().await?;
        Ok(ask_each(&info, |master| ask(cluster.clone(), master)).await)
    }

    /// A client whose timeout is [`QUERY_TIMEOUT`], and the brokers of the cluster, including its missing groups.
    pub(crate) async fn for_query(&self) -> Result<(Cluster, ClusterInfo), Error> {
        let cluster = self.cluster.with_timeout(QUERY_TIMEOUT);
        let info = cluster.known_info().await?;
        Ok((cluster, info))
    }
}
