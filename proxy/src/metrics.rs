//! The proxy's metrics for Prometheus and collectors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use backend::Backend;
use broker_state::metrics::names::{CONSUMERS, labels};
use protocol::grpc::ClientType;
use proxy_gateway::config::Collector;
use proxy_gateway::request_times::REQUEST_TIME;
use telemetry::{Metric, Page};

use crate::proxy::Proxy;

const UP: Metric = Metric::gauge("rocketmq_proxy_up", "1 while the proxy is running");
const CONNECTIONS: Metric = Metric::gauge("ferromq_proxy_connections", "Open connections");
const CLIENTS: Metric = Metric::gauge("ferromq_proxy_clients", "Connected gRPC clients");
const RECEIPTS: Metric = Metric::gauge(
    "ferromq_proxy_receipts",
    "Messages in flight whose invisible time the proxy renews",
);
const MESSAGES_IN: Metric =
    Metric::counter("ferromq_proxy_messages_in_total", "Messages that gRPC clients sent");
const MESSAGES_OUT: Metric =
    Metric::counter("ferromq_proxy_messages_out_total", "Messages that gRPC clients received");

/// All metrics of a proxy, besides those of events.
pub const METRICS: &[Metric] =
    &[UP, CONNECTIONS, CLIENTS, RECEIPTS, MESSAGES_IN, MESSAGES_OUT, REQUEST_TIME];

/// The metrics that gRPC clients export.
pub const CLIENTS_EXPORTED: &[Metric] = crate::client_metrics::METRICS;

/// The metrics of events.
pub const EVENTS: &[Metric] = rules::METRICS;

/// The metrics of flows.
pub const FLOWS: &[Metric] = flow_api::METRICS;

/// The metrics of mirrors.
pub const MIRRORS: &[Metric] = mirror_api::METRICS;

/// The metrics of the Kafka protocol.
pub const KAFKA: &[Metric] = kafka::METRICS;

/// The metrics of one proxy.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub(crate) proxy: Arc<Proxy>,
    pub(crate) flows: Option<Arc<flow_api::Flows>>,
    pub(crate) mirrors: Option<Arc<mirror_api::Mirrors>>,
    pub(crate) kafka: Option<Arc<kafka::Server>>,
}

impl Metrics {
    /// The labels of every series of a proxy: RocketMQ's four labels, and those in `metricsLabel`.
    pub fn labels(&self) -> Vec<(String, String)> {
        let mode = match &*self.proxy.gateway.backend {
            Backend::Local(_) => "local",
            Backend::Cluster(_) => "cluster",
        };
        let labels = [
            ("cluster", self.proxy.gateway.config.cluster.as_str()),
            ("node_type", "proxy"),
            ("node_id", self.proxy.gateway.own_id.as_str()),
            ("proxy_mode", mode),
        ];
        let mut all = self.proxy.config.metrics.labels.clone();
        all.extend(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
        all.into_iter().collect()
    }

    /// Writes every metric of this proxy.
    pub fn write(&self, page: &mut Page) {
        page.declare(EVENTS);
        page.declare(FLOWS);
        page.declare(MIRRORS);
        write(&self.proxy, page);
        self.proxy.bridge.iter().for_each(|events| events.write_metrics(page));
        self.kafka.iter().for_each(|kafka| kafka.write_metrics(page));
        self.flows.iter().for_each(|flows| flows.write_metrics(page));
        self.mirrors.iter().for_each(|mirrors| mirrors.write_metrics(page));
    }
}

fn write(proxy: &Proxy, page: &mut Page) {
    let count = |many: usize| i64::try_from(many).unwrap_or(i64::MAX);
    page.one(&UP, i64::from(!proxy.gateway.ending.is_cancelled()));
    page.one(&CONNECTIONS, proxy.gateway.stats.connections.load(Ordering::Relaxed).cast_signed());
    page.one(&CLIENTS, count(proxy.gateway.clients.all().len()));
    page.one(&RECEIPTS, count(proxy.gateway.receipts.lock().len()));
    page.one(&MESSAGES_IN, proxy.gateway.stats.messages_in.load(Ordering::Relaxed).cast_signed());
    page.one(&MESSAGES_OUT, proxy.gateway.stats.messages_out.load(Ordering::Relaxed).cast_signed());
    consumers(proxy, page);
    proxy.gateway.stats.unsigned.write(page);
    if proxy.gateway.config.collector == Collector::Proxy {
        proxy.client_metrics.write(page, remoting::clock::instant());
    }
    proxy.gateway.stats.request_times.write(page);
}

/// gRPC consumers, under the name and with the labels of those that brokers tell of.
fn consumers(proxy: &Proxy, page: &mut Page) {
    let mut all: BTreeMap<(String, String, String, &str), i64> = BTreeMap::new();
    for (_, client) in proxy.gateway.clients.all() {
        let mode = match client.kind {
            ClientType::PushConsumer => "push",
            ClientType::SimpleConsumer => "pop",
            ClientType::PullConsumer => "pull",
            _ => continue,
        };
        let Some(group) = client.group else { continue };
        let key = (group, client.language.to_lowercase(), client.version.to_lowercase(), mode);
        *all.entry(key).or_default() += 1;
    }
    let mut series = page.metric(&CONSUMERS);
    for ((group, language, version, mode), count) in &all {
        let is_system = if protocol::name::is_system_group(group) { "true" } else { "false" };
        let labels = [
            (labels::GROUP, group.as_str()),
            (labels::LANGUAGE, language),
            (labels::VERSION, version),
            (labels::CONSUME_MODE, mode),
            (labels::PROTOCOL, "grpc"),
            (labels::IS_SYSTEM, is_system),
        ];
        series.add(&labels, *count);
    }
}
