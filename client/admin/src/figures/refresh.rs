//! Keeps the merged figures of a cluster while they are in use. One task updates them on demand for all callers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::ClusterInfo;
use remoting::blocking::spawn_blocking;
use remoting::clock;

use super::cache::{Cache, State, Update};
use super::kafka::{self, NameCache};
use super::merge;
use super::rows::Figures;
use super::table::{BrokerTable, Row};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::{self, MissingBroker, QUERY_TIMEOUT};
use crate::names::KafkaNames;

/// Figures stay fresh for this multiple of the work of their update, which bounds the load on a large cluster.
const REST_FACTOR: u32 = 20;
const FRESH_MIN: Duration = Duration::from_millis(500);
const FRESH_MAX: Duration = Duration::from_secs(10);
/// If an update takes longer than this, callers get the previous figures while the brokers are asked.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// Callers wait for an update in any case if the previous figures exceed this age.
const STALE_MAX: Duration = Duration::from_secs(20);
/// The figures are freed when they have not been updated for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

impl Admin {
    /// The figures of all topics and groups. The clones of a handle share them.
    ///
    /// They are at most half a second old in a small cluster, and at most 20 seconds in a large one.
    pub async fn figures(&self) -> Result<Arc<Figures>, Error> {
        let asked = clock::instant();
        let mut changes = self.figures.0.subscribe();
        let generation = changes.borrow().generation;
        loop {
            let mut result = None;
            let mut starts_task = false;
            self.figures.0.send_if_modified(|state| {
                let latest = state.latest.as_ref().filter(|it| it.generation >= generation);
                let age = latest.map_or(Duration::MAX, |it| asked.duration_since(it.finished));
                let is_fresh = latest.is_some_and(|it| age < it.fresh_for);
                let is_usable = |it: &&Update| is_fresh || it.was_slow && age < STALE_MAX;
                result = latest.filter(is_usable).map(|it| it.result.clone());
                starts_task = !is_fresh && !std::mem::replace(&mut state.has_task, true);
                !is_fresh && !std::mem::replace(&mut state.is_requested, true)
            });
            if starts_task {
                let cluster = self.cluster.after_check().with_timeout(QUERY_TIMEOUT);
                tokio::spawn(run(Task(self.figures.clone()), cluster));
            }
            if let Some(result) = result {
                return result;
            }
            changes.changed().await.expect("the handle owns the sender");
        }
    }

    /// The Kafka names of at least these topics and groups. Unless one of them is new, they come from the figures.
    pub async fn kafka_names_for(&self, stored: &[&str]) -> Arc<KafkaNames> {
        let wanted = Vec::from_iter(stored.iter().filter(|name| kafka::is_candidate(name)));
        if wanted.is_empty() {
            return Arc::default();
        }
        let Ok(figures) = self.figures().await else { return Arc::default() };

        let is_new = |name: &str| figures.topic(name).is_none() && figures.group(name).is_none();
        if !figures.missing.is_empty() || !wanted.iter().any(|name| is_new(name)) {
            return figures.kafka_names.clone();
        }
        let wanted = BTreeSet::from_iter(wanted.into_iter().map(|name| (*name).to_owned()));
        Arc::new(Box::pin(self.cluster.kafka_names_of(&wanted)).await)
    }

    /// Makes the next call of [`Self::figures`] show a change that was just made.
    pub fn invalidate_figures(&self) {
        self.figures.0.send_modify(|state| state.generation += 1);
    }
}

/// Frees the figures when the task ends, even if it is cancelled.
struct Task(Arc<Cache>);

impl Drop for Task {
    fn drop(&mut self) {
        let reset =
            |state: &mut State| *state = State { generation: state.generation, ..State::default() };
        self.0.0.send_modify(reset);
    }
}

async fn run(task: Task, cluster: Cluster) {
    let state = &task.0.0;
    let mut tables = Tables::default();
    let mut names = NameCache::default();
    let mut changes = state.subscribe();
    while tokio::time::timeout(IDLE_MAX, changes.wait_for(|it| it.is_requested)).await.is_ok() {
        let generation = state.borrow().generation;
        let started = clock::instant();
        let (result, work) = match tables.update(&cluster).await {
            Ok((missing, work)) => {
                let merging = clock::instant();
                let mut previous = None;
                // Callers wait for the merge, so that two sets of figures are never in memory together.
                state.send_modify(|state| previous = state.latest.take());
                let merge = move || {
                    drop(previous);
                    (tables.merge(missing), tables)
                };
                let mut figures;
                (figures, tables) = match spawn_blocking(merge).await {
                    Ok(merged) => merged,
                    Err(_) => return,
                };
                let work = work + merging.elapsed();
                Box::pin(kafka::complete(&cluster, &mut names, &mut figures)).await;
                (Ok(Arc::new(figures)), work)
            }
            Err(error) => (Err(error), Duration::ZERO),
        };
        let fresh_for = (work * REST_FACTOR).clamp(FRESH_MIN, FRESH_MAX);
        let was_slow = result.is_ok() && started.elapsed() > WAIT_MAX;
        let latest = Update { result, generation, finished: clock::instant(), fresh_for, was_slow };
        state.send_modify(|state| (state.latest, state.is_requested) = (Some(latest), false));
    }
}

#[derive(Debug, Default)]
struct Tables {
    info: Option<ClusterInfo>,
    brokers: BTreeMap<String, BrokerTable>,
}

impl Tables {
    /// Returns the brokers that did not answer, and the time that the slowest of the others took.
    async fn update(&mut self, cluster: &Cluster) -> Result<(Vec<MissingBroker>, Duration), Error> {
        let info = match cluster.known_info().await {
            Ok(info) => info,
            // The brokers can still answer while no nameserver does.
            Err(error) => self.info.take().ok_or(error)?,
        };
        let (masters, mut missing) = masters::split(&info);
        self.brokers.retain(|name, _| {
            info.broker_addr_table.get(name).is_some_and(|it| !it.broker_addrs.is_empty())
        });
        self.info = Some(info);
        let mut updates = Vec::new();
        for master in masters {
            let mut table = self.brokers.remove(&master.name).unwrap_or_default();
            updates.push(async move {
                let started = clock::instant();
                let result = table.update(cluster, &master.address).await;
                (master.name, table, result.map(|()| started.elapsed()))
            });
        }
        let mut work = Duration::ZERO;
        for (name, table, result) in join_all(updates).await {
            match result {
                Ok(took) => work = work.max(took),
                Err(error) => missing.push(MissingBroker::new(&name, &error)),
            }
            self.brokers.insert(name, table);
        }
        Ok((missing, work))
    }

    fn merge(&self, missing: Vec<MissingBroker>) -> Figures {
        let info = self.info.clone().unwrap_or_default();
        let tables = self.brokers.values();
        let topics =
            tables.clone().flat_map(|it| it.topics.rows.iter().map(move |row| (&it.source, row)));
        let groups = tables.flat_map(|it| it.groups.rows.iter().map(move |row| (&it.source, row)));
        let mut topics =
            merge::by_name(topics.collect(), Row::name, |parts| merge::topic(&info, parts));
        let groups = merge::by_name(groups.collect(), Row::name, merge::group);
        for group in &groups {
            for subscription in &group.subscriptions {
                if let Ok(at) = topics.binary_search_by(|it| it.name.cmp(&subscription.topic)) {
                    merge::add_group(&mut topics[at], group, subscription);
                }
            }
        }
        let limited = self.brokers.iter().filter(|(_, it)| it.source.is_limited);
        Figures {
            topics,
            groups,
            brokers: info.broker_addr_table.into_keys().collect(),
            missing,
            limited: limited.map(|(name, _)| name.clone()).collect(),
            kafka_names: Arc::default(),
            updated_ms: clock::now_ms(),
        }
    }
}
