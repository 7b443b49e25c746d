//! Reads the `OTEL_*` environment variables.
//!
//! The OpenTelemetry crates read some of these variables too, but not those for certificates, `OTEL_SDK_DISABLED` or
//! `OTEL_*_EXPORTER`. They also do not decode resource attributes, and they accept sizes and intervals of zero.
//! All settings are therefore resolved here and passed to the crates explicitly.

use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use opentelemetry::KeyValue;
use opentelemetry_otlp::Protocol;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;
use tracing::warn;

/// The longest interval or timeout: one day.
const MILLIS_MAX: u64 = 86_400_000;
const QUEUE_SPANS_MAX: u64 = 1_000_000;
/// A span takes at most about 1,300 bytes, so a request stays below the 4 MiB that gRPC servers accept.
const BATCH_SPANS_MAX: u64 = 2048;

/// The export settings of a process.
#[derive(Debug)]
pub struct Config {
    pub(crate) resource: Resource,
    pub(crate) metrics: Option<MetricsConfig>,
    pub(crate) traces: Option<TracesConfig>,
}

#[derive(Debug, Clone)]
pub(crate) struct MetricsConfig {
    pub(crate) collector: Collector,
    pub(crate) interval: Duration,
    /// The time limit for all requests of one export.
    pub(crate) export_timeout: Duration,
    pub(crate) delta: bool,
}

#[derive(Debug)]
pub(crate) struct TracesConfig {
    pub(crate) collector: Collector,
    pub(crate) sampler: Sampler,
    pub(crate) interval: Duration,
    pub(crate) export_timeout: Duration,
    pub(crate) queue_spans_max: usize,
    pub(crate) batch_spans_max: usize,
}

/// The destination of one signal.
#[derive(Debug, Clone)]
pub(crate) struct Collector {
    /// For HTTP, this includes the path of the signal.
    pub(crate) endpoint: Uri,
    pub(crate) protocol: Protocol,
    pub(crate) headers: HeaderMap,
    pub(crate) gzip: bool,
    /// The time limit for one request. No retry starts after this time.
    pub(crate) timeout: Duration,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) client_certificate: Option<PathBuf>,
    pub(crate) client_key: Option<PathBuf>,
}

impl Config {
    /// Reads the variables through `variable`. An invalid value is logged as a warning and ignored.
    /// A signal without a valid endpoint is not exported.
    pub fn read(variable: &dyn Fn(&str) -> Option<String>, host_name: &str) -> Self {
        let env = Environment(variable);
        let enabled = env.choice("OTEL_SDK_DISABLED", BOOLEAN) != Some(true);
        let collector = |signal| enabled.then(|| env.collector(signal)).flatten();
        let metrics = collector("METRICS").map(|collector| {
            let temporalities = [("cumulative", false), ("delta", true), ("lowmemory", true)];
            let preference = "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE";
            MetricsConfig {
                collector,
                interval: env.millis("OTEL_METRIC_EXPORT_INTERVAL", 60_000),
                export_timeout: env.millis("OTEL_METRIC_EXPORT_TIMEOUT", 30_000),
                delta: env.choice(preference, &temporalities).unwrap_or(false),
            }
        });
        let traces = collector("TRACES").map(|collector| {
            let queue = env.number("OTEL_BSP_MAX_QUEUE_SIZE", QUEUE_SPANS_MAX).unwrap_or(8192);
            let batch = env.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", BATCH_SPANS_MAX);
            TracesConfig {
                collector,
                sampler: env.sampler(),
                interval: env.millis("OTEL_BSP_SCHEDULE_DELAY", 5000),
                export_timeout: env.millis("OTEL_BSP_EXPORT_TIMEOUT", 30_000),
                queue_spans_max: queue as usize,
                batch_spans_max: batch.unwrap_or(512).min(queue) as usize,
            }
        });
        Self { resource: env.resource(host_name), metrics, traces }
    }
}

const BOOLEAN: &[(&str, bool)] = &[("true", true), ("false", false)];

struct Environment<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Environment<'_> {
    fn collector(&self, signal: &str) -> Option<Collector> {
        if !self.exports(&format!("OTEL_{signal}_EXPORTER")) {
            return None;
        }
        // The variable of the signal takes precedence over the general one.
        let names = |option: &str| {
            [
                format!("OTEL_EXPORTER_OTLP_{signal}_{option}"),
                format!("OTEL_EXPORTER_OTLP_{option}"),
            ]
        };
        let set = |option| names(option).into_iter().find(|name| self.text(name).is_some());
        let path = |option| self.text(&set(option)?).map(PathBuf::from);
        let endpoint = set("ENDPOINT")?;
        let protocols = [
            ("http/protobuf", Protocol::HttpBinary),
            ("http/json", Protocol::HttpJson),
            ("grpc", Protocol::Grpc),
        ];
        let protocol = names("PROTOCOL").iter().find_map(|name| self.choice(name, &protocols));
        let protocol = protocol.unwrap_or(Protocol::HttpBinary);
        let insecure = names("INSECURE").iter().find_map(|name| self.choice(name, BOOLEAN));
        let suffix = (protocol != Protocol::Grpc && endpoint == "OTEL_EXPORTER_OTLP_ENDPOINT")
            .then(|| format!("/v1/{}", signal.to_lowercase()));
        let codecs = [("gzip", true), ("none", false)];
        let gzip = names("COMPRESSION").iter().find_map(|name| self.choice(name, &codecs));
        let timeout = names("TIMEOUT").iter().find_map(|name| self.number(name, MILLIS_MAX));
        Some(Collector {
            endpoint: self.endpoint(&endpoint, insecure.unwrap_or(false), suffix)?,
            protocol,
            headers: set("HEADERS").map(|name| self.headers(&name)).unwrap_or_default(),
            gzip: gzip.unwrap_or(false),
            timeout: Duration::from_millis(timeout.unwrap_or(10_000)),
            certificate: path("CERTIFICATE"),
            client_certificate: path("CLIENT_CERTIFICATE"),
            client_key: path("CLIENT_KEY"),
        })
    }

    /// Whether a list of exporters selects OTLP. A list without a supported name is ignored.
    fn exports(&self, name: &str) -> bool {
        let list = self.text(name).unwrap_or_else(|| "otlp".to_owned()).to_lowercase();
        let has = |wanted| list.split(',').any(|exporter| exporter.trim() == wanted);
        // The Prometheus page is always served, so `prometheus` only turns OTLP off.
        let is_off = has("none") || has("prometheus");
        if !has("otlp") && !is_off {
            warn!("ignoring {name}={list}: the value must be otlp or none");
        }
        has("otlp") || !is_off
    }

    /// Warnings do not quote the value, because it may contain a password.
    fn endpoint(&self, name: &str, insecure: bool, suffix: Option<String>) -> Option<Uri> {
        let text = self.text(name)?;
        let default_scheme = if insecure { "http" } else { "https" };
        let (scheme, rest) = text.split_once("://").unwrap_or((default_scheme, &text));
        let parse = || {
            let uri: Uri = format!("{}://{rest}", scheme.to_lowercase()).parse().ok()?;
            let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
            let host = uri.host().filter(|host| !host.is_empty())?;
            let address = uri.authority()?.as_str().rsplit('@').next()?;
            if address != uri.authority()?.as_str() {
                warn!("ignoring the credentials in {name}; use OTEL_EXPORTER_OTLP_HEADERS");
            }
            // `Uri` accepts any text as the port.
            uri.port_u16().map(drop).or_else(|| (address == host).then_some(()))?;
            let path = match &suffix {
                Some(suffix) => format!("{}{suffix}", uri.path().trim_end_matches('/')),
                None => uri.path_and_query()?.to_string(),
            };
            format!("{scheme}://{address}{path}").parse().ok()
        };
        let uri = parse();
        if uri.is_none() {
            warn!(
                "nothing is exported to {name}: its value must be a URL such as http://collector:4318"
            );
        }
        uri
    }

    fn headers(&self, name: &str) -> HeaderMap {
        let header = |(key, value): (String, String)| {
            let (Ok(key), Ok(mut value)) =
                (HeaderName::try_from(key), HeaderValue::try_from(value))
            else {
                warn!("ignoring an entry of {name}: it is not a valid HTTP header");
                return None;
            };
            value.set_sensitive(true);
            Some((key, value))
        };
        self.pairs(name).into_iter().filter_map(header).collect()
    }

    fn sampler(&self) -> Sampler {
        let on = Some(Sampler::AlwaysOn);
        let off = Some(Sampler::AlwaysOff);
        let ratio = None;
        let samplers = [
            ("always_on", (false, on.clone())),
            ("always_off", (false, off.clone())),
            ("traceidratio", (false, ratio.clone())),
            ("parentbased_always_on", (true, on.clone())),
            ("parentbased_always_off", (true, off)),
            ("parentbased_traceidratio", (true, ratio)),
        ];
        let (parent_based, root) =
            self.choice("OTEL_TRACES_SAMPLER", &samplers).unwrap_or((true, on));
        let root = root.unwrap_or_else(|| {
            let parse = |text: &str| text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
            let ratio = self.parse("OTEL_TRACES_SAMPLER_ARG", "a number from 0 to 1", parse);
            Sampler::TraceIdRatioBased(ratio.unwrap_or(1.0))
        });
        if parent_based { Sampler::ParentBased(Box::new(root)) } else { root }
    }

    fn resource(&self, host_name: &str) -> Resource {
        let defaults = [
            KeyValue::new("service.name", "ferromq"),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            // The process id distinguishes several roles on one host.
            KeyValue::new("service.instance.id", format!("{host_name}@{}", std::process::id())),
            KeyValue::new("host.name", host_name.to_owned()),
        ];
        let listed = self.pairs("OTEL_RESOURCE_ATTRIBUTES");
        let service =
            self.text("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name));
        Resource::builder_empty()
            .with_attributes(defaults)
            .with_attributes(listed.into_iter().map(|(key, value)| KeyValue::new(key, value)))
            .with_attributes(service)
            .build()
    }

    /// Parses a percent-encoded list of the form `name=value,name=value`.
    fn pairs(&self, name: &str) -> Vec<(String, String)> {
        let decode = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
        let pair = |entry: &str| {
            let pair = entry.split_once('=').filter(|(key, _)| !key.trim().is_empty());
            if pair.is_none() {
                warn!("ignoring an entry of {name}: it must have the form name=value");
            }
            pair.map(|(key, value)| (decode(key), decode(value)))
        };
        let list = self.text(name).unwrap_or_default();
        list.split(',').filter(|entry| !entry.trim().is_empty()).filter_map(pair).collect()
    }

    fn choice<T: Clone>(&self, name: &str, choices: &[(&str, T)]) -> Option<T> {
        let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        self.parse(name, &format!("one of {}", words.join(", ")), |text| {
            Some(choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text))?.1.clone())
        })
    }

    fn millis(&self, name: &str, default: u64) -> Duration {
        Duration::from_millis(self.number(name, MILLIS_MAX).unwrap_or(default))
    }

    fn number(&self, name: &str, max: u64) -> Option<u64> {
        let parse = |text: &str| text.parse().ok().filter(|number| (1..=max).contains(number));
        self.parse(name, &format!("an integer from 1 to {max}"), parse)
    }

    fn parse<T>(&self, name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let text = self.text(name)?;
        let value = parse(&text);
        if value.is_none() {
            warn!("ignoring {name}={text}: the value must be {expected}");
        }
        value
    }

    /// An empty variable counts as unset.
    fn text(&self, name: &str) -> Option<String> {
        Some(self.0(name)?.trim().to_owned()).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `NAME=value` words. `~` abbreviates `OTEL_EXPORTER_OTLP_`.
    fn read(variables: &str) -> Config {
        let variables = variables.replace('~', "OTEL_EXPORTER_OTLP_");
        let variable = |name: &str| {
            let value = variables.split(' ').find_map(|it| it.strip_prefix(&format!("{name}=")));
            value.map(str::to_owned)
        };
        Config::read(&variable, "host")
    }

    #[test]
    fn each_signal_gets_its_endpoint() {
        for (variables, metrics, traces) in [
            ("", "", ""),
            ("~ENDPOINT=http://c:1/a/", "http://c:1/a/v1/metrics", "http://c:1/a/v1/traces"),
            ("~ENDPOINT=c:1", "https://c:1/v1/metrics", "https://c:1/v1/traces"),
            ("~ENDPOINT=c:1 ~PROTOCOL=GRPC ~TRACES_INSECURE=True", "https://c:1/", "http://c:1/"),
            ("~ENDPOINT=HTTP://u:p@[::1] ~PROTOCOL=grpc", "http://[::1]/", "http://[::1]/"),
            ("~TRACES_ENDPOINT=http://t/x?y=1", "", "http://t/x?y=1"),
            ("~ENDPOINT=http://c ~METRICS_ENDPOINT=http://m", "http://m/", "http://c/v1/traces"),
            ("~ENDPOINT=http://c ~METRICS_ENDPOINT=ftp://m", "", "http://c/v1/traces"),
            ("~ENDPOINT=http://c:port", "", ""),
            ("~ENDPOINT=http://c OTEL_SDK_DISABLED=TRUE", "", ""),
            ("~ENDPOINT=http://c OTEL_TRACES_EXPORTER=None", "http://c/v1/metrics", ""),
            ("~ENDPOINT=http://c OTEL_METRICS_EXPORTER=prometheus", "", "http://c/v1/traces"),
            ("~TRACES_ENDPOINT=http://t OTEL_TRACES_EXPORTER=console,otlp", "", "http://t/"),
        ] {
            let config = read(variables);
            let text = |it: Option<Collector>| it.map(|it| it.endpoint.to_string());
            let found =
                [config.metrics.map(|it| it.collector), config.traces.map(|it| it.collector)];
            assert_eq!(
                found.map(|it| text(it).unwrap_or_default()),
                [metrics, traces],
                "{variables}"
            );
        }
    }

    #[test]
    fn an_invalid_value_is_ignored() {
        let config = read(
            "~ENDPOINT=http://c ~PROTOCOL=http/JSON ~METRICS_PROTOCOL=thrift ~COMPRESSION=zip \
             ~TIMEOUT=0 ~HEADERS=secret,a=b%20c,ü=1 OTEL_METRIC_EXPORT_INTERVAL=-1 OTEL_SDK_DISABLED=1 \
             OTEL_TRACES_SAMPLER=TraceIdRatio OTEL_TRACES_SAMPLER_ARG=2 OTEL_BSP_MAX_QUEUE_SIZE=0",
        );
        let metrics = config.metrics.unwrap();
        let traces = config.traces.unwrap();
        let Collector { protocol, gzip, timeout, headers, .. } = metrics.collector;
        assert_eq!((protocol, gzip, timeout.as_secs()), (Protocol::HttpJson, false, 10));
        assert!(headers.len() == 1 && headers["a"] == "b c");
        assert_eq!((metrics.interval.as_secs(), traces.queue_spans_max), (60, 8192));
        assert!(matches!(traces.sampler, Sampler::TraceIdRatioBased(1.0)));
    }

    #[test]
    fn variables_override_the_default_resource() {
        let value = |variables, key: &'static str| {
            read(variables).resource.get(&key.into()).unwrap().to_string()
        };
        assert_eq!(value("", "service.name"), "ferromq");
        assert_eq!(value("", "host.name"), "host");
        assert_eq!(value("", "service.instance.id"), format!("host@{}", std::process::id()));
        let set = "OTEL_RESOURCE_ATTRIBUTES=service.instance.id=a%2C1,service.name=x OTEL_SERVICE_NAME=mq";
        assert_eq!(value(set, "service.instance.id"), "a,1");
        assert_eq!(value(set, "service.name"), "mq");
    }
}
