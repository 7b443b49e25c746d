//! RocketMQ's keys for the metrics of a proxy and of its gRPC clients.

use std::collections::BTreeMap;

use proxy_gateway::config::Collector;
use remoting::http;
use tracing::warn;

/// RocketMQ's default for `metricsPromExporterPort`.
const PROMETHEUS_PORT: u16 = 5557;

/// The settings for metrics.
#[derive(Debug, Clone, Default)]
pub struct MetricsConfig {
    /// A second port for probes and metrics, from the keys of RocketMQ's Prometheus exporter.
    pub prometheus: Option<http::Binding>,
    /// Labels that are added to every series of this proxy.
    pub labels: BTreeMap<String, String>,
}

impl MetricsConfig {
    /// `text` returns the value of a key.
    pub(super) fn read<'a>(text: impl Fn(&str) -> Option<&'a str>) -> Self {
        Self { prometheus: prometheus(&text), labels: labels(&text) }
    }
}

/// The binding of RocketMQ's Prometheus exporter. `httpPort` overrides it.
fn prometheus<'a>(text: &impl Fn(&str) -> Option<&'a str>) -> Option<http::Binding> {
    let is_on = text("metricsExporterType")?.eq_ignore_ascii_case("PROM");
    if !is_on || text(http::PORT_KEY).is_some() {
        return None;
    }
    let host = text("metricsPromExporterHost");
    let host = host.map(|host| if host == "localhost" { "127.0.0.1" } else { host });
    let port = text("metricsPromExporterPort");
    let value = |key: &str| if key == http::PORT_KEY { port } else { host };
    let binding = http::Binding::read(value, PROMETHEUS_PORT).inspect_err(|_| {
            warn!(
                host,
                port,
                "metricsPromExporterHost must be an IP address and metricsPromExporterPort a port; both keys are ignored"
            );
        });
    binding.ok().map(|binding| http::Binding { optional: true, ..binding })
}

fn labels<'a>(text: &impl Fn(&str) -> Option<&'a str>) -> BTreeMap<String, String> {
    let pairs = text("metricsLabel").unwrap_or_default().split(',');
    let pairs = pairs.filter_map(|pair| pair.trim().split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Like RocketMQ, the proxy also starts if these keys have unusable values.
pub(super) fn collector<'a>(text: &impl Fn(&str) -> Option<&'a str>) -> Collector {
    let mode = text("metricCollectorMode").unwrap_or("off");
    let address = text("metricCollectorAddress").unwrap_or_default();
    let external = address.rsplit_once(':').and_then(|(host, port)| {
        let host = host.trim_matches(['[', ']']).to_owned();
        let port = port.parse().ok().filter(|port| *port != 0 && !host.is_empty())?;
        Some(Collector::External { host, port })
    });
    match (mode.to_ascii_lowercase().as_str(), external) {
        ("off", _) => Collector::Off,
        ("proxy", _) => Collector::Proxy,
        ("on", Some(external)) => external,
        _ => {
            warn!(
                mode,
                address,
                "clients export no metrics; set metricCollectorMode to off, to proxy, or to on with a host:port in metricCollectorAddress"
            );
            Collector::Off
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &str) -> MetricsConfig {
        let pairs = || keys.split(' ').filter_map(|pair| pair.split_once('='));
        MetricsConfig::read(|wanted| {
            pairs().find(|(key, _)| *key == wanted).map(|(_, value)| value)
        })
    }

    #[test]
    fn the_keys_of_rocketmqs_prometheus_exporter_add_a_port() {
        const PROM: &str = "metricsExporterType=PROM";
        for (kind, keys, expected) in [
            ("", "metricsPromExporterPort=6000", None),
            (PROM, "", Some("127.0.0.1:5557")),
            (PROM, "metricsPromExporterHost=localhost", Some("127.0.0.1:5557")),
            (PROM, "metricsPromExporterHost=:: metricsPromExporterPort=6000", Some("[::]:6000")),
            (PROM, "metricsPromExporterHost=mq.example", None),
            (PROM, "metricsPromExporterPort=6000 httpPort=5558", None),
        ] {
            let address = read(&format!("{kind} {keys}"))
                .prometheus
                .map(|it| it.address.unwrap().to_string());
            assert_eq!(address.as_deref(), expected, "{keys}");
        }
    }

    #[test]
    fn a_collector_without_an_address_does_not_prevent_startup() {
        let text = |key: &str| (key == "metricCollectorMode").then_some("on");
        assert_eq!(collector(&text), Collector::Off);
    }
}
