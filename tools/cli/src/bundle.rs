//! `ferromq cluster bundle`: collects diagnostic data of a cluster into one file without secrets.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use admin::Error;
use admin::cluster::Cluster;
use protocol::language::version;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::{Value, json};

use crate::failure::{Exit, Failure, with_advice};
use crate::output::Format;
use crate::target::Target;
use crate::terminal::notice;
use crate::{time, transfer};

pub(crate) async fn run(
    target: &Target,
    file: Option<&Path>,
    output: Format,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (bundle, failure) = collect(&target.cluster()?).await;
    let text = serde_json::to_string_pretty(&bundle).map_err(std::io::Error::from)?;
    match file {
        Some(file) => {
            std::fs::write(file, text)
                .map_err(|error| Failure::Wrong(format!("{}: {error}", file.display())))?;
            output.print_change(true, &format!("wrote {}", file.display()), out)?;
        }
        None => writeln!(out, "{text}")?,
    }
    let Some(failure) = failure else { return Ok(()) };
    out.flush()?;
    if failure.exit() == Exit::Unreachable {
        notice("no nameserver could be reached: the bundle contains only errors");
    } else {
        notice("no nameserver listed the brokers: the bundle contains no broker data");
    }
    Err(failure)
}

/// Builds the bundle. A part that cannot be read is replaced by its error. Also returns the error if no nameserver listed the
/// brokers.
async fn collect(cluster: &Cluster) -> (Value, Option<Failure>) {
    let or_error = |answer: Result<Value, Error>| {
        answer.unwrap_or_else(|failure| json!({ "error": with_advice(&failure) }))
    };
    let info = cluster.info().await;
    let mut brokers = BTreeMap::new();
    for address in info
        .iter()
        .flat_map(|info| info.broker_addr_table.values())
        .flat_map(|it| it.broker_addrs.values())
    {
        let settings = cluster.settings(address, RequestCode::GetBrokerConfig).await;
        let connections = cluster.plain(address, RequestCode::GetAllProducerInfo, Vec::new()).await;
        brokers.insert(
            address.clone(),
            json!({
                "runtime": or_error(cluster.runtime(address).await.map(|it| json!(it))),
                "settings": or_error(settings.map(|it| json!(without_secrets(it)))),
                "producers": or_error(connections.and_then(|reply| admin::cluster::body(&reply))),
            }),
        );
    }
    let mut nameservers = BTreeMap::new();
    for address in &cluster.nameservers {
        let settings = cluster.settings(address, RequestCode::GetNamesrvConfig).await;
        nameservers
            .insert(address.clone(), or_error(settings.map(|it| json!(without_secrets(it)))));
    }
    let known = match &info {
        Ok(info) => json!(info),
        Err(failure) => json!({ "error": with_advice(failure) }),
    };
    let bundle = json!({
        "made": time::text(clock::now_ms()),
        "by": format!("ferromq {} as {}", env!("CARGO_PKG_VERSION"), version::describe(version::OURS)),
        "cluster": known,
        "nameservers": nameservers,
        "brokers": brokers,
        "setup": or_error(transfer::load(&cluster.clone().into()).await.map(|it| json!(it))),
    });
    (bundle, info.err().map(Failure::from))
}

/// Hides the value of each setting whose name suggests a secret, and the credentials in URLs.
fn without_secrets(settings: BTreeMap<String, String>) -> BTreeMap<String, String> {
    const SECRET: [&str; 7] = [
        "password",
        "secret",
        "token",
        "accesskey",
        "credential",
        "authenticationuser",
        "exporterheader",
    ];
    let hide = |(key, value): (String, String)| {
        let lower = key.to_lowercase();
        let hidden = !value.is_empty() && SECRET.iter().any(|word| lower.contains(word));
        let value = if hidden { "(hidden)".to_owned() } else { without_password(value) };
        (key, value)
    };
    settings.into_iter().map(hide).collect()
}

/// Hides the user name and password in `scheme://user:password@host`.
fn without_password(value: String) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value };
    let end = rest.find('/').unwrap_or(rest.len());
    match rest[..end].rfind('@') {
        Some(at) => format!("{scheme}://(hidden){}", &rest[at..]),
        None => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden() {
        let settings = [
            ("tls.server.keyPassword", "hunter2"),
            (
                "innerClientAuthenticationCredentials",
                "{\"accessKey\":\"a\",\"secretKey\":\"hunter2\"}",
            ),
            ("metricsGrpcExporterTarget", "http://me:hunter2@collector:4317/x"),
            ("initAuthenticationUser", "{\"username\":\"a\",\"password\":\"hunter2\"}"),
            ("brokerName", "broker-a"),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let shown = without_secrets(settings);
        assert!(!format!("{shown:?}").contains("hunter2"), "{shown:?}");
        assert_eq!(shown["brokerName"], "broker-a");
        assert_eq!(shown["metricsGrpcExporterTarget"], "http://(hidden)@collector:4317/x");
    }
}
