//! Monitoring of this process, whatever roles it has: probes, metrics and traces.

#[cfg(test)]
mod reference;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use broker::monitoring::metrics::Metrics;
use broker::monitoring::readiness;
use broker::process::current::CurrentBroker;
use broker::replica::Replica;
use otlp::Exporter;
use parking_lot::Mutex;
use proxy::broker_listener::BrokerListener;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::http::{
    ADDRESS_KEY, Binding, Health, HttpServer, KEYS, PORT_KEY, Reply, Router, StatusCode,
};
use remoting::process::Shutdown;
use telemetry::{Registry, SERIES_MAX, process, trace};
use tracing::{info, warn};

/// The default port of each kind of process, so that one of each can run on a machine.
pub(crate) const BROKER_PORT: u16 = 5557;
pub(crate) const NAMESERVER_PORT: u16 = 5559;
pub(crate) const CONTROLLER_PORT: u16 = 5560;

/// The longest time by which the final export to a collector delays the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
const METRICS_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT";

/// The exporter outlives [`Monitoring`], because it flushes after the roles have stopped.
static EXPORTER: Mutex<Option<Exporter>> = Mutex::new(None);

/// The probes and the metric registry of this process.
#[derive(Debug)]
pub(crate) struct Monitoring {
    pub(crate) health: Arc<Health>,
    registry: Arc<Registry>,
    server: Option<HttpServer>,
    /// A second port, which serves only probes and metrics.
    second_server: Option<HttpServer>,
}

/// Removes the keys of the HTTP port from a role's settings and parses them. The last value of a key wins.
pub(crate) fn take(pairs: &mut Vec<(String, String)>, default_port: u16) -> Result<Binding> {
    let of_port = |(key, _): &mut (String, String)| KEYS.contains(&key.as_str());
    let own: Vec<(String, String)> = pairs.extract_if(.., of_port).collect();
    let value = |key: &str| {
        let value = own.iter().rfind(|(known, _)| known == key)?.1.trim();
        (!value.is_empty()).then_some(value)
    };
    Ok(Binding::read(value, default_port)?)
}

/// Like [`take`], for a broker. `httpPort` and `httpAddress` override the keys of RocketMQ's Prometheus exporter.
pub(crate) fn take_of_broker(pairs: &mut Vec<(String, String)>) -> Result<Binding> {
    let said = |key: &str| pairs.iter().any(|(known, _)| known == key);
    let has_port = said(PORT_KEY);
    let has_address = said(ADDRESS_KEY);
    if stock(pairs, "metricsExporterType").is_some_and(|kind| kind.eq_ignore_ascii_case("PROM")) {
        let value = |key| stock(pairs, key).map(str::to_owned);
        let port = value("metricsPromExporterPort").filter(|_| !has_port);
        let host = value("metricsPromExporterHost").filter(|_| !has_address);
        let host = host.map(|host| if host == "localhost" { "127.0.0.1".to_owned() } else { host });
        pairs.extend(port.map(|port| (PORT_KEY.to_owned(), port)));
        pairs.extend(host.map(|host| (ADDRESS_KEY.to_owned(), host)));
    }
    take(pairs, BROKER_PORT)
}

/// The last value of a RocketMQ key, unless that value is empty or `null`.
fn stock<'a>(pairs: &'a [(String, String)], key: &str) -> Option<&'a str> {
    let value = pairs.iter().rfind(|(known, _)| known == key)?.1.trim();
    (!value.is_empty() && value != "null").then_some(value)
}

/// Translates the keys of RocketMQ's OTLP exporter to OpenTelemetry's variables.
pub(crate) fn collector(pairs: &[(String, String)]) -> Vec<(&'static str, String)> {
    let is_otlp = stock(pairs, "metricsExporterType")
        .is_some_and(|kind| kind.eq_ignore_ascii_case("OTLP_GRPC"));
    let Some(target) = stock(pairs, "metricsGrpcExporterTarget").filter(|_| is_otlp) else {
        return Vec::new();
    };
    let text = |key| stock(pairs, key).map(str::to_owned);
    // RocketMQ's header values are not percent-encoded.
    let headers =
        text("metricsGrpcExporterHeader").map(|it| it.replace('%', "%25").replace(':', "="));
    let delta = stock(pairs, "metricsInDelta").filter(|value| value.eq_ignore_ascii_case("true"));
    let variables = [
        (METRICS_ENDPOINT, Some(target.to_owned())),
        ("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", Some("grpc".to_owned())),
        ("OTEL_EXPORTER_OTLP_METRICS_HEADERS", headers),
        ("OTEL_EXPORTER_OTLP_METRICS_TIMEOUT", text("metricGrpcExporterTimeOutInMills")),
        ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", delta.map(|_| "delta".to_owned())),
        ("OTEL_METRIC_EXPORT_INTERVAL", text("metricGrpcExporterIntervalInMills")),
    ];
    variables.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Sends the queued spans and the final metric values to the collector. Call this after the roles have stopped.
pub(crate) async fn flush() {
    let exporter = EXPORTER.lock().take();
    if let Some(exporter) = exporter {
        exporter.shutdown(FLUSH_TIMEOUT).await;
    }
}

impl Monitoring {
    /// Starts the HTTP port and the OTLP export, before the roles start. The variables in `collector` apply only
    /// if the environment sets no endpoint for metrics.
    pub(crate) fn start(
        binding: Binding,
        collector: &[(&'static str, String)],
        shutdown: &Shutdown,
    ) -> Result<Self> {
        let env = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
        let has_endpoint =
            env("OTEL_EXPORTER_OTLP_ENDPOINT").or_else(|| env(METRICS_ENDPOINT)).is_some();
        let variable = |name: &str| {
            let from_keys = collector.iter().find(|(known, _)| *known == name && !has_endpoint);
            env(name).or_else(|| Some(from_keys?.1.clone()))
        };
        let health = Health::new(shutdown.clone());
        let registry = Registry::new(SERIES_MAX);
        registry.add([], process::write);
        registry.add([], remoting::unread::write_metrics);
        registry.add([], remoting::budget::write_metrics);
        let config = otlp::Config::read(&variable, &remoting::process::host_name());
        let exporter = Exporter::start(&config, &registry, clock::now_ns);
        // Without a tracer, the broker does not inspect messages for a trace context.
        if let Some(tracer) = exporter.tracer() {
            trace::install(tracer);
        }
        *EXPORTER.lock() = Some(exporter);
        let server = listen(binding, &health)?;
        let monitoring = Self { health, registry, server, second_server: None };
        monitoring.add(&metrics(monitoring.registry.clone()));
        Ok(monitoring)
    }

    /// Serves probes and metrics at a second port.
    pub(crate) fn listen_also(&mut self, binding: Binding) -> Result<()> {
        self.second_server = listen(binding, &self.health)?;
        if let Some(server) = &self.second_server {
            server.add(&metrics(self.registry.clone()));
        }
        Ok(())
    }

    /// Adds a broker's metrics and readiness check. `replica` is set if the broker's role can change.
    pub(crate) fn watch_broker(
        &self,
        labels: Vec<(String, String)>,
        broker: Arc<CurrentBroker>,
        replica: Option<Replica>,
    ) {
        let asked = broker.clone();
        let its_role = replica.clone();
        self.health.ask("broker", move || readiness::check(&asked, its_role.as_ref()));
        let metrics = Metrics::new(broker, replica);
        self.registry.add(labels, move |page| metrics.write(page));
    }

    /// Adds the metrics of a broker's Kafka clients.
    pub(crate) fn watch_kafka(&self, labels: Vec<(String, String)>, listener: Arc<BrokerListener>) {
        self.registry.add(labels, move |page| listener.write_metrics(page));
    }

    /// Sets the limit on series per metric (`metricsOtelCardinalityLimit`).
    pub(crate) fn limit(&self, series_max: Option<usize>) {
        series_max.into_iter().for_each(|series_max| self.registry.limit(series_max));
    }

    /// Adds a nameserver's metrics and readiness check. It is not ready until it knows a broker.
    pub(crate) fn watch_nameserver(&self, running: &nameserver::Running) {
        self.health.ask("nameserver", running.is_ready());
        let metrics = running.metrics.clone();
        self.registry.add(metrics.labels(), move |page| metrics.write(page));
    }

    /// Adds a controller's metrics and checks. It is not ready without a leader, which pauses a rolling upgrade.
    pub(crate) fn watch_controller(&self, running: &controller::Running) {
        self.health.require("controller", running.is_live());
        let knows_leader = running.knows_leader();
        self.health.ask("controller", move || {
            knows_leader().then_some(()).ok_or_else(|| "the controllers have no leader".to_owned())
        });
        let metrics = running.metrics.clone();
        self.registry.add(metrics.labels(), move |page| metrics.write(page));
    }

    /// Adds a proxy's metrics and HTTP routes.
    pub(crate) fn watch_proxy(&self, running: &proxy::process::Running) {
        let metrics = running.metrics.clone();
        self.registry.add(metrics.labels(), move |page| metrics.write(page));
        if let Some(server) = &self.server {
            server.add(&running.routes.for_metrics_port(server.address));
        }
    }

    /// Serves `routes` at the HTTP port, too.
    fn add(&self, routes: &Router) {
        if let Some(server) = &self.server {
            server.add(routes);
        }
    }
}

fn listen(binding: Binding, health: &Arc<Health>) -> Result<Option<HttpServer>> {
    let Some(address) = binding.address else { return Ok(None) };
    match HttpServer::start(address, health) {
        Ok(server) => {
            info!(address = %server.address, "serving health probes and metrics over HTTP");
            Ok(Some(server))
        }
        Err(error) if binding.optional => {
            warn!(%error, "cannot serve probes and metrics over HTTP; set {PORT_KEY} to a free port, or to off");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// `/metrics` for Prometheus.
fn metrics(registry: Arc<Registry>) -> Router {
    Router::new().get("/metrics", move |_| {
        let registry = registry.clone();
        let begun = clock::instant();
        let written = spawn_blocking(move || registry.text(|| begun.elapsed()));
        async move {
            match written.await {
                Ok(text) => Reply::new(StatusCode::OK, "text/plain; version=0.0.4", text),
                Err(defect) => Reply::error(StatusCode::INTERNAL_SERVER_ERROR, defect.to_string()),
            }
        }
    })
}

/// The metrics of all roles.
pub(crate) fn all_metrics() -> impl Iterator<Item = &'static telemetry::Metric> {
    let tables = [
        telemetry::METRICS,
        telemetry::process::METRICS,
        otlp::METRICS,
        remoting::latency::METRICS,
        remoting::unread::METRICS,
        remoting::budget::METRICS,
        remoting::unsigned::METRICS,
        broker_state::metrics::names::METRICS,
        proxy::metrics::METRICS,
        proxy::metrics::CLIENTS_EXPORTED,
        proxy::metrics::EVENTS,
        proxy::metrics::FLOWS,
        proxy::metrics::MIRRORS,
        proxy::metrics::KAFKA,
        controller::metrics::METRICS,
        nameserver::metrics::METRICS,
    ];
    tables.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_rocketmqs_exporter_say_where_metrics_are() {
        let given = |text: &str| -> Vec<(String, String)> {
            let pair = |pair: &str| {
                let (key, value) = pair.split_once('=').unwrap();
                (key.to_owned(), value.to_owned())
            };
            text.split(' ').map(pair).collect()
        };
        for (text, expected) in [
            ("metricsPromExporterPort=6000", "127.0.0.1:5557"),
            ("metricsExporterType=PROM metricsPromExporterPort=6000", "127.0.0.1:6000"),
            ("metricsExporterType=PROM metricsPromExporterHost=0.0.0.0", "0.0.0.0:5557"),
            (
                "metricsExporterType=PROM metricsPromExporterPort=6000 httpPort=7000",
                "127.0.0.1:7000",
            ),
        ] {
            let binding = take_of_broker(&mut given(text)).unwrap();
            assert_eq!(binding.address.unwrap().to_string(), expected, "{text}");
        }
        let said = collector(&given(
            "metricsExporterType=OTLP_GRPC metricsGrpcExporterTarget=here:4317 \
             metricsGrpcExporterHeader=a:b,c:d metricsInDelta=true",
        ));
        let value = |name| said.iter().find(|(known, _)| *known == name).unwrap().1.as_str();
        assert_eq!(value(METRICS_ENDPOINT), "here:4317");
        assert_eq!(value("OTEL_EXPORTER_OTLP_METRICS_HEADERS"), "a=b,c=d");
        assert_eq!(value("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"), "delta");
        assert!(collector(&given("metricsGrpcExporterTarget=here:4317")).is_empty());
    }
}
