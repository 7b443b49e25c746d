//! The gRPC consumers that proxies report, and the Kafka members that their coordinator reports. They take no part in
//! rebalancing. Tools show them, and notices about a consumer go to the proxies that report it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use protocol::body::{ConsumerConnection, SubscriptionData};
use remoting::peer::Peer;

use crate::consumer::Consumer;

/// Limit (Reports of clients): All reports of gRPC consumers that one broker keeps.
pub const REPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The field that marks a report of Kafka members.
pub const FROM_COORDINATOR: &str = "kafka";
/// The id under which such reports are kept. They outlive their connection, as the members do.
pub const COORDINATOR: u64 = u64::MAX;

/// The latest report of each proxy for each group.
#[derive(Debug, Default)]
pub struct GrpcConsumers {
    table: Mutex<Table>,
    /// Until the coordinator's first report, pulls and pops need not lock the table.
    knows_kafka: AtomicBool,
}

#[derive(Debug, Default)]
struct Table {
    /// By the id of the proxy's connection, and then by group.
    reports: BTreeMap<u64, HashMap<String, Report>>,
    bytes: usize,
    /// The connections on which reports have arrived, by their id.
    proxies: BTreeMap<u64, Arc<Peer>>,
}

/// The members of one group at one proxy.
#[derive(Debug)]
pub struct Report {
    pub members: ConsumerConnection,
    /// The size of the request.
    pub bytes: usize,
    pub received_ms: i64,
}

impl GrpcConsumers {
    /// Replaces a proxy's report for a group. A report without members only removes the previous one.
    /// Returns false if the report would exceed [`REPORT_BYTES_MAX`].
    pub fn replace(&self, peer_id: u64, group: String, report: Report) -> bool {
        self.knows_kafka.fetch_or(peer_id == COORDINATOR, Ordering::Relaxed);
        let Table { reports, bytes, .. } = &mut *self.table.lock();
        let of_proxy = reports.entry(peer_id).or_default();
        *bytes -= of_proxy.remove(&group).map_or(0, |previous| previous.bytes);
        if report.members.connection_set.is_empty() {
            return true;
        }
        let fits = *bytes + report.bytes <= REPORT_BYTES_MAX;
        if fits {
            *bytes += report.bytes;
            of_proxy.insert(group, report);
        }
        fits
    }

    /// Keeps the connection of a proxy for notices, until it closes.
    pub fn add_proxy(&self, peer: &Arc<Peer>) {
        self.table.lock().proxies.insert(peer.id, peer.clone());
    }

    pub fn proxies(&self) -> Vec<Arc<Peer>> {
        self.table.lock().proxies.values().cloned().collect()
    }

    /// The proxies that report this client.
    pub fn proxies_of(&self, group: &str, client_id: &str) -> Vec<Arc<Peer>> {
        let table = self.table.lock();
        let has_client = |peer: &&Arc<Peer>| {
            let report = table.reports.get(&peer.id).and_then(|of_proxy| of_proxy.get(group));
            let mut members = report.into_iter().flat_map(|it| &it.members.connection_set);
            members.any(|member| member.client_id == client_id)
        };
        table.proxies.values().filter(has_client).cloned().collect()
    }

    /// Removes the reports that arrived on a connection that has closed.
    pub fn closed(&self, peer_id: u64) {
        let mut table = self.table.lock();
        table.proxies.remove(&peer_id);
        let removed = table.reports.remove(&peer_id).unwrap_or_default();
        table.bytes -= removed.values().map(|report| report.bytes).sum::<usize>();
    }

    /// Removes the reports that were not repeated for `expiry_ms`.
    pub fn expire(&self, now_ms: i64, expiry_ms: i64) {
        let Table { reports, bytes, .. } = &mut *self.table.lock();
        for of_proxy in reports.values_mut() {
            let expired = of_proxy.extract_if(|_, report| now_ms - report.received_ms > expiry_ms);
            *bytes -= expired.map(|(_, report)| report.bytes).sum::<usize>();
        }
    }

    /// The members of a group, with one list for each proxy.
    pub fn of_group(&self, group: &str) -> Vec<ConsumerConnection> {
        let table = self.table.lock();
        let reports = table.reports.values().filter_map(|of_proxy| of_proxy.get(group));
        reports.map(|report| report.members.clone()).collect()
    }

    /// The gRPC consumers of a group.
    pub fn consumers(&self, group: &str) -> HashSet<Consumer> {
        let table = self.table.lock();
        let reports = table.reports.values().filter_map(|of_proxy| of_proxy.get(group));
        let members = reports.flat_map(|report| &report.members.connection_set);
        members.map(|member| Consumer::new(&member.client_id, member.user.as_deref())).collect()
    }

    /// The different filters of a group's members for a topic, each with its kind.
    pub fn filters(&self, group: &str, topic: &str) -> BTreeSet<(String, String)> {
        let table = self.table.lock();
        let mut filters = BTreeSet::new();
        for report in table.reports.values().filter_map(|of_proxy| of_proxy.get(group)) {
            let common = report.members.subscription_table.get(topic);
            filters.extend(common.map(|it| (it.expression_type.clone(), it.sub_string.clone())));

            let members = report.members.connection_set.iter();
            let own = members.flat_map(|member| member.own_subscriptions.iter().flatten());
            let own = own.filter(|it| it.topic == topic);
            filters.extend(own.map(|it| (it.expression_type.clone(), it.expression.clone())));
        }
        filters
    }

    /// Whether a group has Kafka members that own partitions and commit offsets.
    #[inline]
    pub fn has_partition_owners(&self, group: &str) -> bool {
        if !self.knows_kafka.load(Ordering::Relaxed) {
            return false;
        }
        let table = self.table.lock();
        let report = table.reports.get(&COORDINATOR).and_then(|reports| reports.get(group));
        report.is_some_and(|report| report.members.has_partition_owners())
    }

    /// Whether a proxy reports a member of a group.
    pub fn has_grpc_members(&self, group: &str) -> bool {
        let table = self.table.lock();
        table.reports.range(..COORDINATOR).any(|(_, reports)| reports.contains_key(group))
    }

    /// Visits each subscription with the name of its group.
    pub fn visit_subscriptions(&self, mut visit: impl FnMut(&str, &SubscriptionData)) {
        for (group, report) in self.table.lock().reports.values().flatten() {
            report.members.subscription_table.values().for_each(|it| visit(group, it));
        }
    }

    /// The groups that have a member with a subscription to `topic`.
    pub fn groups_consuming(&self, topic: &str) -> Vec<String> {
        let table = self.table.lock();
        let reports = table.reports.values().flatten();
        let found = reports.filter(|(_, it)| it.members.subscription_table.contains_key(topic));
        found.map(|(group, _)| group.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use protocol::body::Connection;

    use super::*;

    fn report(members: usize, bytes: usize, received_ms: i64) -> Report {
        let connection_set = vec![Connection::default(); members];
        Report {
            members: ConsumerConnection { connection_set, ..Default::default() },
            bytes,
            received_ms,
        }
    }

    #[test]
    fn every_kind_of_removal_frees_the_space_of_a_report() {
        let removals: [fn(&GrpcConsumers); 3] = [
            |table| table.closed(1),
            |table| table.expire(121, 120),
            |table| assert!(table.replace(1, "g".to_owned(), report(0, 10, 5))),
        ];
        for remove in removals {
            let table = GrpcConsumers::default();
            assert!(table.replace(1, "g".to_owned(), report(1, REPORT_BYTES_MAX, 0)));
            table.expire(120, 120);
            assert!(!table.replace(2, "g".to_owned(), report(2, 1, 0)), "the table is full");
            remove(&table);
            assert!(table.replace(2, "g".to_owned(), report(2, REPORT_BYTES_MAX, 0)));
            assert_eq!(table.of_group("g"), [report(2, 0, 0).members]);
        }
    }
}
