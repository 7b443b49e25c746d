//! The start of a master with fixed roles: it asks its slaves how far their logs reach, and fetches what it lacks.
//!
//! A power cut or a restore from a snapshot removes the end of a log without a trace. A master that served with such a
//! log would make its slaves truncate messages that it had acknowledged. Absent slaves are not awaited if the store shows
//! an intact log and a slave agrees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use broker_state::config::Config;
use broker_state::config::replicas::RECOVERY_TIMEOUT;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::pool::{Failed, Pool};
use remoting::process::Shutdown;
use remoting::tls::Connector;
use replication::roster::Roster;
use replication::{Replica, intact};
use store::{Epochs, Store};
use tracing::{debug, info, warn};

use super::{commits, epochs, log_range, members, no_role, second_master};
use crate::process::Ports;

const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// For how long a failed fetch is repeated, however short the configured wait is.
const FETCH_RETRY_MIN: Duration = Duration::from_secs(30);
/// For how long a failed fetch is repeated if the wait has no limit.
const FETCH_RETRY_DEFAULT: Duration = Duration::from_secs(300);
const LOG_PERIOD: Duration = Duration::from_secs(30);

/// The process was told to end while it waited for its slaves. The store is closed.
#[derive(Debug, thiserror::Error)]
#[error("the broker was stopped while it waited for its slaves")]
pub struct Stopped;

/// A slave's log compared with the master's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    /// The master has all of it.
    Contained,
    /// It is more complete, and equal to the master's up to this position.
    Ahead(u64),
    /// It is of another group, or its end was written under an earlier master.
    Obsolete,
}

/// The epochs and the end of a log.
type Extent<'a> = (&'a Epochs, u64);

fn compare((own, own_end): Extent<'_>, (theirs, their_end): Extent<'_>) -> Comparison {
    match own.common(own_end, theirs, their_end) {
        Some(common) if common == their_end => Comparison::Contained,
        Some(common) if common == own_end || newest(theirs) > newest(own) => {
            Comparison::Ahead(common)
        }
        _ => Comparison::Obsolete,
    }
}

fn newest(epochs: &Epochs) -> Option<i32> {
    epochs.last().map(|epoch| epoch.number)
}

/// Returns the store when it has everything that the slaves have, or when the wait for absent slaves has timed out.
pub(crate) async fn run(
    config: &Config,
    ports: &Arc<Ports>,
    store: Arc<Store>,
    shutdown: &Shutdown,
) -> Result<Arc<Store>> {
    let life = shutdown.child_token();
    let _life = life.clone().drop_guard();
    let tls = Connector::new(&config.tls)?;
    let pool = Pool::new(life.clone()).with_tls(tls.clone()).signing_as(config.members.clone());
    let registered = members::registered(&pool, config).await;
    refuse_second_master(&pool, config, registered.get(&0)).await?;
    let Some(last_epoch) = newest(&Epochs::read(store.root())?) else { return Ok(store) };
    second_master::check_not_replaced(store.root(), last_epoch)?;

    let (replica, _) = Replica::new();
    tokio::spawn(no_role::serve(ports.clone(), config.clone(), replica.clone(), tls, life));
    let mut roster = Roster::read(store.root());
    let awaited =
        roster.addresses().into_iter().map(|(id, address)| (id, (address, String::new())));
    let awaited = awaited.collect();
    let reported = BTreeSet::new();
    let mut recovery = Recovery {
        config,
        ports,
        pool,
        is_intact: intact::holds(store.root(), store.appended_position()),
        has_witness: false,
        store: Some(store),
        awaited,
        reported,
        ahead: BTreeMap::new(),
    };
    let waiting = Box::pin(recovery.wait(registered, &replica));
    let outcome =
        shutdown.run_until_cancelled(waiting).await.unwrap_or_else(|| Err(Stopped.into()));
    if let Err(error) = outcome {
        if let Some(store) = recovery.store {
            spawn_blocking(move || store.close()).await??;
        }
        return Err(error);
    }
    roster.remove(|id| recovery.awaited.contains_key(&id));
    recovery.store.context("the store is not open")
}

/// Two masters with one name would each acknowledge other messages at the same offsets.
async fn refuse_second_master(pool: &Pool, config: &Config, other: Option<&String>) -> Result<()> {
    match other {
        Some(other) if second_master::responds(pool, config, other).await => {
            Err(anyhow!(second_master::refusal(config, other)))
        }
        _ => Ok(()),
    }
}

fn unfetchable(slaves: &str) -> anyhow::Error {
    anyhow!(
        "this master is missing messages and cannot fetch them from {slaves}. Make that slave the master. To \
         discard those messages instead, stop the slave and start this broker once with --set \
         {RECOVERY_TIMEOUT}=0"
    )
}

struct Recovery<'a> {
    config: &'a Config,
    ports: &'a Ports,
    pool: Pool,
    /// The store shows that the log has lost nothing, unless the whole volume was restored from a snapshot.
    is_intact: bool,
    /// A slave that has followed the master's last epoch has nothing that the master lacks.
    has_witness: bool,
    /// Nothing while the store is reopened with a shorter log.
    store: Option<Arc<Store>>,
    /// The slaves that must report: the address of each, and why it has not.
    awaited: BTreeMap<i64, (String, String)>,
    reported: BTreeSet<i64>,
    /// The slaves that are known to have more than the master, and when a fetch from each last made progress.
    ahead: BTreeMap<i64, Instant>,
}

impl Recovery<'_> {
    async fn wait(
        &mut self,
        mut registered: BTreeMap<i64, String>,
        replica: &Replica,
    ) -> Result<()> {
        let begun = clock::instant();
        let timeout = self.config.replicas.recovery_timeout;
        let mut next_log = Duration::ZERO;
        loop {
            self.ask_all(registered).await?;
            if self.awaited.is_empty() {
                return Ok(());
            }
            let slaves = self.awaited.iter();
            let slaves =
                slaves.map(|(id, (address, why))| format!("slave {id} ({address}: {why})"));
            let slaves = slaves.collect::<Vec<_>>().join(", ");
            if self.is_intact && self.has_witness && self.ahead.is_empty() {
                info!(absent = slaves, "starting without absent slaves, because the log is intact");
                // They stay on the roster.
                self.awaited.clear();
                return Ok(());
            }
            let patience = timeout.unwrap_or(FETCH_RETRY_DEFAULT).max(FETCH_RETRY_MIN);
            let fetch_left =
                self.ahead.values().map(|it| patience.saturating_sub(it.elapsed())).min();
            if fetch_left == Some(Duration::ZERO) {
                return Err(unfetchable(&slaves));
            }
            let mut explanation = format!(
                "the master of group {} has restarted and may have lost messages, so it waits for {slaves}. To \
                 discard the messages that exist only on those slaves, restart the master once with --set \
                 {RECOVERY_TIMEOUT}=0",
                self.config.name
            );
            if let Some(timeout) = timeout {
                let Some(left) = timeout.checked_sub(begun.elapsed()).max(fetch_left) else {
                    warn!(
                        absent = slaves,
                        "starting without waiting any longer for absent slaves; messages that exist only on those slaves are lost"
                    );
                    return Ok(());
                };
                explanation = format!("{explanation}. The wait ends in {} s", left.as_secs());
            }
            if begun.elapsed() >= next_log {
                next_log = begun.elapsed() + LOG_PERIOD;
                warn!("{explanation}");
            }
            replica.set_waits_for(Some(explanation));
            tokio::time::sleep(ROUND_PAUSE).await;
            registered = members::registered(&self.pool, self.config).await;
            refuse_second_master(&self.pool, self.config, registered.get(&0)).await?;
        }
    }

    /// Asks the awaited slaves, and any others that the nameservers know.
    async fn ask_all(&mut self, registered: BTreeMap<i64, String>) -> Result<()> {
        let mut slaves: BTreeMap<i64, String> =
            self.awaited.iter().map(|(id, (address, _))| (*id, address.clone())).collect();
        slaves.extend(
            registered.into_iter().filter(|(id, _)| *id > 0 && !self.reported.contains(id)),
        );
        for (id, address) in slaves {
            match self.ask(id, &address).await? {
                Ok(()) => {
                    self.awaited.remove(&id);
                    self.ahead.remove(&id);
                    self.reported.insert(id);
                }
                Err(why) => {
                    self.awaited.insert(id, (address, why));
                }
            }
        }
        Ok(())
    }

    /// Takes what this slave has and the master lacks. The inner error is a reason to ask again.
    async fn ask(&mut self, id: i64, address: &str) -> Result<Result<(), String>> {
        if address.is_empty() {
            return Ok(Err("no nameserver knows the address of this slave".to_owned()));
        }
        let (theirs, their_end) = match epochs::ask(&self.pool, address).await {
            Ok(Some(log)) if (log.broker_id, &log.broker_name) == (0, &self.config.name) => {
                return Err(anyhow!(second_master::refusal(self.config, address)));
            }
            Ok(Some(log)) if (log.broker_id, &log.broker_name) != (id, &self.config.name) => {
                return Ok(Err(
                    "a different broker responds at the address of this slave".to_owned()
                ));
            }
            Ok(Some(log)) => epochs::extent(&log),
            Ok(None) => return Ok(Ok(())),
            // A slave of RocketMQ is registered too, and cannot report.
            Err(Failed::Refused { .. }) if !self.awaited.contains_key(&id) => return Ok(Ok(())),
            Err(error) => return Ok(Err(error.to_string())),
        };
        let store = self.store()?;
        let own = Epochs::read(store.root())?;
        let own_end = store.appended_position();
        match compare((&own, own_end), (&theirs, their_end)) {
            Comparison::Obsolete => return Ok(Ok(())),
            Comparison::Contained => {}
            Comparison::Ahead(common) => {
                warn!(
                    slave = id,
                    address,
                    own_end,
                    slave_end = their_end,
                    "this master is missing part of the log; fetching that part from a slave"
                );
                let fetched = self.fetch(address, &theirs, common).await?;
                if self.store()?.appended_position() != own_end || !self.ahead.contains_key(&id) {
                    self.ahead.insert(id, clock::instant());
                }
                match fetched {
                    Ok(()) => info!(
                        slave = id,
                        end = their_end,
                        "this master has fetched the missing messages from a slave; the log is complete again"
                    ),
                    Err(error) if log_range::is_unavailable(&error) => {
                        return Err(unfetchable(&format!("slave {id} ({address}: {error})")));
                    }
                    Err(error) => return Ok(Err(error.to_string())),
                }
            }
        }
        // A slave can be ahead of an intact log only by messages of the same epoch that the master had not flushed.
        let its_epoch = newest(&theirs);
        let own_epoch = newest(&own);
        let end = self.store()?.appended_position();
        self.is_intact &= its_epoch <= own_epoch && intact::holds(&self.config.store_root, end);
        self.has_witness |= its_epoch == own_epoch;
        if let Err(error) = commits::fetch(&self.pool, address, &self.config.store_root).await {
            debug!(address, %error, "cannot fetch the offsets that consumers committed at the slave");
        }
        Ok(Ok(()))
    }

    /// Replaces the log behind `common` with the slave's. The inner error is the slave's failure.
    async fn fetch(
        &mut self,
        slave: &str,
        theirs: &Epochs,
        common: u64,
    ) -> Result<Result<(), Failed>> {
        let mut next = match log_range::ask(&self.pool, slave, common).await {
            Ok(first) => first,
            Err(error) => return Ok(Err(error)),
        };
        let root = &self.config.store_root;
        super::forget_derived(root);
        if let Some(store) = self.store.take_if(|store| common < store.appended_position()) {
            warn!(
                position = common,
                "another broker became the master after this broker stopped; truncating this broker's log"
            );
            self.store = Some(super::cut(self.config, self.ports, store, Some(common)).await?);
        }
        let store = self.store()?;
        // Epochs are on disk before their records. The next open removes those that begin behind the end of the log.
        theirs.write(root)?;
        store.follow();
        let mut outcome = Ok(());
        let mut receiver = store::Receiver::default();
        while let Some(range) = next.take() {
            let end = range.end();
            receiver.append(store, range).context("cannot append the slave's records")?;
            match log_range::ask(&self.pool, slave, end).await {
                Ok(range) => next = range,
                Err(error) => outcome = Err(error),
            }
        }
        if outcome.is_ok() {
            receiver.finish(store).context("cannot append the slave's records")?;
        }
        store.durable(store.appended_position()).await?;
        remoting::blocking::in_place(|| Epochs::fit_to_log(root, store.appended_position()))?;
        store.lead();
        Ok(outcome)
    }

    fn store(&self) -> Result<&Arc<Store>> {
        self.store.as_ref().context("the store is not open")
    }
}

#[cfg(test)]
mod tests {
    use store::Epoch;

    use super::Comparison::{Ahead, Contained, Obsolete};
    use super::*;

    #[test]
    fn a_master_takes_the_log_of_a_slave_that_is_longer_or_newer() {
        type Log = (&'static [(i32, u64)], u64);
        let cases: [(Log, Log, Comparison); 8] = [
            ((&[(1, 0)], 100), (&[(1, 0)], 100), Contained),
            ((&[(1, 0), (2, 100)], 150), (&[(1, 0)], 90), Contained),
            ((&[(1, 0)], 80), (&[(1, 0)], 100), Ahead(80)),
            // The store comes from a snapshot that predates the last restart.
            ((&[(1, 0)], 80), (&[(1, 0), (2, 90)], 100), Ahead(80)),
            // The master has started once without the slave, and has written nothing.
            ((&[(1, 0), (2, 80)], 80), (&[(1, 0)], 100), Ahead(80)),
            ((&[(1, 0), (2, 80)], 81), (&[(1, 0)], 100), Obsolete),
            // The slave was the master meanwhile.
            ((&[(1, 0)], 100), (&[(1, 0), (2, 90)], 95), Ahead(90)),
            ((&[(1, 0)], 80), (&[(7, 0)], 100), Obsolete),
        ];
        let epochs =
            |log: Log| Epochs::new(log.0.iter().map(|&(number, start)| Epoch { number, start }));
        for (own, theirs, expected) in cases {
            let found = compare((&epochs(own), own.1), (&epochs(theirs), theirs.1));
            assert_eq!(found, expected, "{own:?} {theirs:?}");
        }
    }
}
