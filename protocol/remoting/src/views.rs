//! Asks all nameservers for a route or for the broker table, and merges their answers.
//!
//! Nameservers do not talk to each other. One that has restarted, or that a broker cannot reach, lacks brokers that the
//! others list. No single answer therefore shows that a broker group, a master or a topic is missing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use protocol::body::{BrokerData, ClusterInfo, TopicRouteData};
use protocol::frame::Command;
use protocol::json::{self, Dialect};
use protocol::perm;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::clock;

/// How long the other nameservers are awaited after an answer in which every group has a master.
const WAIT_AFTER_COMPLETE: Duration = Duration::from_millis(250);
/// The same after any other answer. It is short because clients time out after three seconds.
const WAIT_AFTER_INCOMPLETE: Duration = Duration::from_secs(1);
/// A nameserver that has missed its wait gets only this fraction of it for [`LATE_FOR`], so that one that hangs does
/// not slow down every lookup.
const LATE_DIVISOR: u32 = 10;
const LATE_FOR: Duration = Duration::from_secs(10);
const MASTER: i64 = 0;

/// A request to one nameserver, with its address.
pub type Call<'a, E> = (&'a str, BoxFuture<'a, Result<Command<'static>, E>>);

/// Merges the views of a cluster's nameservers, and remembers which of them were late.
#[derive(Debug, Default)]
pub struct Views {
    late_since: Mutex<HashMap<String, Instant>>,
}

impl Views {
    /// Whether the answers to a request with this code can be merged.
    pub fn merges(code: i32) -> bool {
        is_route(code) || code == RequestCode::GetBrokerClusterInfo.to_wire()
    }

    /// Makes calls with this request `code` at once, and returns one reply for all of them. It is a refusal only if no
    /// nameserver has the data. If none answers, the result has the error of each call.
    pub async fn merged<E>(
        &self,
        code: i32,
        calls: Vec<Call<'_, E>>,
    ) -> Result<Command<'static>, Vec<E>> {
        let mut replies = Vec::new();
        let mut errors = Vec::new();
        for result in self.gather(code, calls).await.into_iter().flatten() {
            match result {
                Ok(reply) => replies.push(reply),
                Err(error) => errors.push(error),
            }
        }
        merge_replies(code, replies).ok_or(errors)
    }

    /// Returns the result of each call, or `None` for one that took much longer than the first answer.
    pub async fn gather<E>(
        &self,
        code: i32,
        calls: Vec<Call<'_, E>>,
    ) -> Vec<Option<Result<Command<'static>, E>>> {
        let mut results = Vec::new();
        let mut awaited = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        for (index, (address, call)) in calls.into_iter().enumerate() {
            results.push(None);
            awaited.insert(index, address);
            running.push(async move { (index, call.await) });
        }

        let mut first_answer = None;
        let mut wait = WAIT_AFTER_INCOMPLETE;
        while !awaited.is_empty() {
            let next = match first_answer {
                None => running.next().await,
                Some(at) => {
                    let deadline: Instant = at + self.shortened(wait, &awaited);
                    tokio::time::timeout_at(deadline.into(), running.next()).await.ok().flatten()
                }
            };
            let Some((index, result)) = next else { break };

            let address = awaited.remove(&index).unwrap_or_default();
            if let Ok(reply) = &result {
                self.late_since.lock().remove(address);
                first_answer.get_or_insert_with(clock::instant);
                if !awaited.is_empty() && is_complete(code, reply) {
                    wait = WAIT_AFTER_COMPLETE;
                }
            }
            results[index] = Some(result);
        }

        self.note_late(&awaited);
        results
    }

    fn shortened(&self, wait: Duration, awaited: &BTreeMap<usize, &str>) -> Duration {
        let late = self.late_since.lock();
        let is_late = |address: &&str| late.get(*address).is_some_and(|at| at.elapsed() < LATE_FOR);
        if awaited.values().all(is_late) { wait / LATE_DIVISOR } else { wait }
    }

    fn note_late(&self, awaited: &BTreeMap<usize, &str>) {
        let mut late = self.late_since.lock();
        late.retain(|_, since| since.elapsed() < LATE_FOR);
        for address in awaited.values() {
            late.entry((*address).to_owned()).or_insert_with(clock::instant);
        }
    }
}

fn is_route(code: i32) -> bool {
    code == RequestCode::GetRouteInfo.to_wire()
}

fn is_success(reply: &Command<'_>) -> bool {
    reply.code == ReplyCode::Success.to_wire()
}

/// Whether a reply lists broker groups, and each of them has a master.
fn is_complete(code: i32, reply: &Command<'_>) -> bool {
    let masters: Vec<bool> = if is_route(code) {
        let route: TopicRouteData = json::read(&reply.body).unwrap_or_default();
        route.broker_datas.iter().map(|group| has_real_master(&route, group)).collect()
    } else {
        let info: ClusterInfo = json::read(&reply.body).unwrap_or_default();
        info.broker_addr_table.values().map(has_master).collect()
    };
    is_success(reply) && !masters.is_empty() && !masters.contains(&false)
}

fn has_master(group: &BrokerData) -> bool {
    group.broker_addrs.contains_key(&MASTER)
}

/// A route shows an acting master under the master's id, but without the permission to write.
fn has_real_master(route: &TopicRouteData, group: &BrokerData) -> bool {
    let mut queues = route.queue_datas.iter().filter(|it| it.broker_name == group.broker_name);
    has_master(group) && (!group.enable_acting_master || queues.any(|it| perm::may_write(it.perm)))
}

fn merge_replies(code: i32, mut replies: Vec<Command<'static>>) -> Option<Command<'static>> {
    if !replies.iter().any(is_success) {
        // A nameserver that is not ready, or cannot check the user yet, says nothing about the topic.
        let unknown = ReplyCode::TopicNotExist.to_wire();
        return replies.into_iter().min_by_key(|reply| reply.code != unknown);
    }

    replies.retain(is_success);
    if replies.iter().all(|reply| reply.body == replies[0].body) {
        return replies.into_iter().next();
    }

    // If no body can be read, the caller gets the first one and reports that.
    let body = if is_route(code) {
        let views = read_all(&replies);
        (!views.is_empty()).then(|| json::write(&merge_routes(&views), Dialect::Standard))
    } else {
        let views = read_all(&replies);
        (!views.is_empty()).then(|| json::write(&merge_tables(&views), Dialect::Fastjson))
    };
    let first = replies.swap_remove(0);
    Some(match body {
        Some(body) => first.with_body(body),
        None => first,
    })
}

fn read_all<T: serde::de::DeserializeOwned>(replies: &[Command<'_>]) -> Vec<T> {
    replies.iter().filter_map(|reply| json::read(&reply.body).ok()).collect()
}

/// The broker groups that any of these nameservers lists.
pub fn merge_tables(views: &[ClusterInfo]) -> ClusterInfo {
    let mut merged = ClusterInfo::default();
    for name in BTreeSet::from_iter(views.iter().flat_map(|view| view.broker_addr_table.keys())) {
        let entries = views.iter().filter_map(|view| view.broker_addr_table.get(name));
        let entries = Vec::from_iter(entries.map(|group| (group, has_master(group))));
        merged.broker_addr_table.extend(choose(&entries).map(|(_, group)| (name.clone(), group)));
    }
    for (cluster, names) in views.iter().flat_map(|view| &view.cluster_addr_table) {
        merged.cluster_addr_table.entry(cluster.clone()).or_default().extend(names.iter().cloned());
    }
    merged
}

/// The queues of each group come from the same nameserver as its master.
fn merge_routes(views: &[TopicRouteData]) -> TopicRouteData {
    // A nameserver that lists no absent group misses none. Of the others, the longest list knows the most groups.
    let lists: Option<Vec<&String>> = views.iter().map(|it| it.order_topic_conf.as_ref()).collect();
    let order_topic_conf = lists.into_iter().flatten().max_by_key(|list| list.len()).cloned();
    let mut merged = TopicRouteData { order_topic_conf, ..TopicRouteData::default() };
    let all_groups = views.iter().flat_map(|view| &view.broker_datas);
    for name in BTreeSet::from_iter(all_groups.map(|group| &group.broker_name)) {
        let mut routes = Vec::new();
        let mut entries = Vec::new();
        for view in views {
            if let Some(group) = view.broker_datas.iter().find(|it| it.broker_name == *name) {
                routes.push(view);
                entries.push((group, has_real_master(view, group)));
            }
        }
        let Some((index, group)) = choose(&entries) else { continue };

        let route = routes[index];
        let queues = route.queue_datas.iter().filter(|it| it.broker_name == *name);
        merged.broker_datas.push(group);
        merged.queue_datas.extend(queues.cloned());
        let mappings = route.topic_queue_mapping_by_broker.as_ref();
        if let Some(mapping) = mappings.and_then(|all| all.get(name)) {
            let all = merged.topic_queue_mapping_by_broker.get_or_insert_default();
            all.insert(name.clone(), mapping.clone());
        }
    }
    merged
}

/// Chooses among the entries for one group, each with whether it has a real master. The master that most nameservers
/// list wins, and then the first. Returns the index of its entry, and the entry with the replicas of all others.
fn choose(entries: &[(&BrokerData, bool)]) -> Option<(usize, BrokerData)> {
    let rank = |index: &usize| {
        let (group, is_real) = entries[*index];
        let master = group.broker_addrs.get(&MASTER);
        let agreeing = entries.iter().filter(|it| it.0.broker_addrs.get(&MASTER) == master);
        (is_real, master.is_some(), agreeing.count(), std::cmp::Reverse(*index))
    };
    let index = (0..entries.len()).max_by_key(rank)?;

    let mut group = entries[index].0.clone();
    for (id, address) in entries.iter().flat_map(|(other, _)| &other.broker_addrs) {
        if *id != MASTER && group.broker_addrs.values().all(|known| known != address) {
            group.broker_addrs.entry(*id).or_insert_with(|| address.clone());
        }
    }
    Some((index, group))
}

#[cfg(test)]
mod tests {
    use protocol::body::QueueData;
    use protocol::header::Empty;

    use super::*;

    /// Reads a view such as `a:0=m,1=s b:0=n`. A group whose name ends with `!` has an acting master.
    fn route(text: &str) -> TopicRouteData {
        let mut route = TopicRouteData::default();
        for (name, members) in text.split_whitespace().filter_map(|group| group.split_once(':')) {
            let members = members.split(',').filter_map(|member| member.split_once('='));
            let broker_name = name.trim_end_matches('!').to_owned();
            route.broker_datas.push(BrokerData {
                broker_addrs: members.map(|(id, at)| (id.parse().unwrap(), at.into())).collect(),
                broker_name: broker_name.clone(),
                enable_acting_master: true,
                ..BrokerData::default()
            });
            let perm = if name.ends_with('!') { perm::READ } else { perm::READ | perm::WRITE };
            route.queue_datas.push(QueueData { broker_name, perm, ..QueueData::default() });
        }
        route
    }

    fn table(text: &str) -> ClusterInfo {
        let groups = route(text).broker_datas.into_iter();
        let broker_addr_table = groups.map(|group| (group.broker_name.clone(), group)).collect();
        ClusterInfo { broker_addr_table, ..ClusterInfo::default() }
    }

    #[test]
    fn a_group_or_a_master_is_missing_only_if_every_nameserver_lacks_it() {
        let cases: [(&[&str], &str); 7] = [
            (&["", "a:0=m"], "a:0=m"),
            (&["b:0=n", "a:0=m b:0=n"], "a:0=m b:0=n"),
            (&["a:1=s", "a:1=s", "a:0=m"], "a:0=m,1=s"),
            (&["a:1=s", "a:2=t"], "a:1=s,2=t"),
            (&["a:0=old,2=new", "a:0=new", "a:0=new"], "a:0=new"),
            (&["a:0=one", "a:0=other"], "a:0=one"),
            (&["a:0=m", "b:0=n"], "a:0=m b:0=n"),
        ];
        for (views, expected) in cases {
            let routes = Vec::from_iter(views.iter().map(|view| route(view)));
            let tables = Vec::from_iter(views.iter().map(|view| table(view)));
            assert_eq!(merge_routes(&routes), route(expected), "{views:?}");
            assert_eq!(merge_tables(&tables), table(expected), "{views:?}");
        }

        let views = ["a!:0=s", "a!:0=s", "a:0=m,1=s"].map(route);
        assert_eq!(merge_routes(&views), route("a:0=m,1=s"), "an acting master has won");
    }

    #[tokio::test]
    async fn a_nameserver_that_hangs_or_is_empty_hides_no_route() {
        let code = RequestCode::GetRouteInfo.to_wire();
        let body = json::write(&route("a:0=m"), Dialect::Standard);
        let full = Command::reply(&Empty {}).with_body(body);
        let mut empty = Command::reply(&Empty {});
        empty.code = ReplyCode::TopicNotExist.to_wire();

        let views = Views::default();
        let calls: Vec<Call<'_, ()>> = vec![
            ("hung", Box::pin(std::future::pending())),
            ("empty", Box::pin(std::future::ready(Ok(empty)))),
            ("dead", Box::pin(std::future::ready(Err(())))),
            ("full", Box::pin(std::future::ready(Ok(full.clone())))),
        ];
        assert_eq!(views.merged(code, calls).await.unwrap().body, full.body);
        assert!(views.late_since.lock().keys().eq(["hung"]));
    }
}
