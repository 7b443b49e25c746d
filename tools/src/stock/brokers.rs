//! `mqbroker`, alone or with a proxy in the same process.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use broker::config::Config;
use broker::process::current::CurrentBroker;
use broker_core::broker::Broker;
use protocol::java_properties;
use remoting::{http, tls};

use super::arguments::IN_CONTAINER;
use super::host;
use super::launch::{self, Launch, announce};
use crate::config::Given;
use crate::reload::Reloads;
use crate::{monitoring, roles};

pub(super) const PROXY_READY: &str = "rocketmq-proxy startup successfully";

/// The longest delay of the `boot success` line. A replica may need peers that are started only after this line.
const REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(5);
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// The keys that `-m` prints.
const IMPORTANT: &str = "allAckInSyncStateSet autoCreateSubscriptionGroup autoCreateTopicEnable bindAddress \
    brokerClusterName brokerIP1 brokerId brokerName brokerRole cleanFileForciblyEnable deleteWhen fileReservedTime \
    flushDiskType flushIntervalCommitLog haMasterAddress inSyncReplicas listenPort minInSyncReplicas \
    msgTraceTopicName namesrvAddr rejectTransactionMessage storePathCommitLog storePathRootDir totalReplicas \
    traceTopicEnable transactionCheckInterval transactionCheckMax transactionTimeOut";

pub(super) async fn alone(launch: &Launch) -> Result<()> {
    let file = launch.file("c");
    if launch.arguments.has(IN_CONTAINER) {
        let name = file.as_deref().and_then(Path::file_stem).unwrap_or_default();
        launch.begin(&[&format!("{}/broker.log", name.display())], "runbroker.sh")?;
        // Without its container, `mqshutdown` could not stop this broker.
        #[cfg(target_os = "linux")]
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))?;
    } else {
        launch.begin(&["broker.log"], "runbroker.sh")?;
    }
    let given = settings(launch, file.as_deref(), &launch.arguments.settings)?;
    serve(launch, file, &launch.arguments.settings, given, None).await
}

/// Runs a broker and the proxy with the settings `of_proxy`. `overrides` are the broker's settings on the command line.
pub(super) async fn with_proxy(
    launch: &Launch,
    mut of_proxy: Given,
    overrides: &[(String, String)],
) -> Result<()> {
    let named = launch.file("c").or_else(|| launch.file("bc"));
    let named = named.or_else(|| of_proxy.get("brokerConfigPath").map(PathBuf::from));
    let file = named.or_else(|| Some(launch.proxy_default("broker.conf")).filter(|it| it.exists()));
    let mut given = settings(launch, file.as_deref(), overrides)?;
    // gRPC clients encrypt by default, even if the broker does not.
    if config(&given)?.tls.mode != tls::Mode::Disabled {
        of_proxy.inherit("tls.", &given.pairs);
    }
    for prefix in ["listener.", http::API_KEY, http::HOSTS_KEY] {
        of_proxy.inherit(prefix, &given.pairs);
    }
    launch.complete(&mut of_proxy, "proxy")?;
    // As in RocketMQ, the proxy's nameservers override those in the broker's file.
    if let Some(addresses) =
        of_proxy.get("namesrvAddr").filter(|_| !given.is_overridden("namesrvAddr"))
    {
        given.say(
            "namesrvAddr".to_owned(),
            addresses.to_owned(),
            "the proxy's namesrvAddr".to_owned(),
        );
    }
    let broker = config(&given)?;
    if broker.members.is_none()
        && !roles::is_replica(&broker)
        && let Some(own) = roles::own_credentials(&broker)?
    {
        given.fall_back("innerClientAuthenticationCredentials", own.text());
    }
    of_proxy.pairs.retain(|(key, _)| key != "brokerConfigPath");
    let proxy = local_proxy(&of_proxy, &config(&given)?)?;
    serve(launch, file, overrides, given, Some(proxy)).await
}

/// The proxy of a broker has the broker's cluster, nameservers and access control.
fn local_proxy(given: &Given, broker: &Config) -> Result<proxy::config::Config> {
    let unsigned = ("enableAclRpcHookForClusterMode".to_owned(), "false".to_owned());
    let mut proxy = roles::proxy_config(given, vec![unsigned])?;
    let access = auth::Settings {
        authenticates: broker.authenticates,
        authorizes: broker.authorizes,
        own: broker.members.clone(),
        decided: broker.access_is_decided,
        mode: broker.mode,
    };
    ensure!(
        proxy.access.asks() <= access.asks(),
        "access control is enabled for the proxy but not for the broker; in local mode the broker's setting applies, \
         so set auth.enabled=true in the broker's file"
    );
    proxy.gateway.cluster = broker.cluster.clone();
    Ok(proxy::config::Config { nameservers: broker.nameservers.clone(), access, ..proxy })
}

/// The settings of a broker, with RocketMQ's defaults for its addresses and folders.
pub(super) fn settings(
    launch: &Launch,
    file: Option<&Path>,
    overrides: &[(String, String)],
) -> Result<Given> {
    let mut given = launch.settings(file, "broker", overrides)?;
    let bound = given.get("bindAddress").and_then(|text| text.parse::<std::net::IpAddr>().ok());
    let own = bound.filter(|ip| !ip.is_unspecified()).unwrap_or_else(host::address);
    given.fall_back("brokerIP1", own.to_string());
    given.fall_back("brokerIP2", own.to_string());
    // A container that advertises 127.0.0.1 is reached through a published port, on its other interface.
    let is_ipv6 = given.get("brokerIP1").is_some_and(|host| host.contains(':'));
    let everywhere = if is_ipv6 { "::".to_owned() } else { host::all_interfaces(own).to_string() };
    given.fall_back("bindAddress", everywhere);
    if given.get("metricsExporterType").is_some_and(|it| it.eq_ignore_ascii_case("PROM")) {
        let bind = given.get("bindAddress").unwrap_or_default().to_owned();
        given.fall_back("metricsPromExporterHost", bind);
    }
    given.fall_back("storePathRootDir", launch.user_home.join("store").display().to_string());
    given.fall_back("rocketmqHome", launch.installation.display().to_string());
    Ok(given)
}

pub(super) fn config(given: &Given) -> Result<Config> {
    let mut pairs = given.pairs.clone();
    monitoring::take(&mut pairs, monitoring::BROKER_PORT)?;
    Config::new(pairs).map_err(|error| given.blame(error))
}

/// Prints the settings for `-p` or `-m`, in the format of a configuration file and without secrets.
pub(super) fn print_settings(launch: &Launch, config: &Config) {
    let is_wanted =
        |key: &str| launch.arguments.has("p") || IMPORTANT.split(' ').any(|it| it == key);
    launch::print(&java_properties::write(config.pairs().filter(|(key, _)| is_wanted(key))));
}

async fn serve(
    launch: &Launch,
    file: Option<PathBuf>,
    overrides: &[(String, String)],
    given: Given,
    proxy: Option<proxy::config::Config>,
) -> Result<()> {
    let config = config(&given)?;
    if launch.arguments.prints_settings() {
        print_settings(launch, &config);
        return Ok(());
    }
    let flags: Vec<_> = overrides.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let reloads = Reloads::expect(file.as_deref(), &flags)?;
    let in_container = launch.arguments.has(IN_CONTAINER);
    let has_proxy = proxy.is_some();
    let started = move |current: Arc<CurrentBroker>| {
        tokio::spawn(async move {
            let _ = tokio::time::timeout(REGISTRATION_WAIT_MAX, until_registered(&current)).await;
            let in_force = current.broker().map(|broker| broker.config.load_full());
            announce(&boot_line(in_force.as_deref().unwrap_or(&config), in_container));
            if has_proxy {
                announce(PROXY_READY);
            }
        });
    };
    let start = roles::BrokerStart { pairs: given.pairs.clone(), file: given, reloads, proxy };
    Box::pin(roles::serve_broker(start, launch.shutdown.clone(), started)).await
}

/// Scripts create topics as soon as they see the `boot success` line, so the nameservers must know the broker by then.
async fn until_registered(current: &CurrentBroker) {
    // The generation 0 marks a nameserver that has not answered yet.
    let is_registered = |broker: Arc<Broker>| {
        let reached = broker.registered.borrow();
        broker.config.load().nameservers.is_empty()
            || !reached.is_empty() && reached.values().all(|generation| *generation != Some(0))
    };
    while !current.broker().is_some_and(is_registered) {
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn boot_line(config: &Config, in_container: bool) -> String {
    let name = &config.name;
    if in_container {
        return format!("Broker [{name}-{}] boot success. serializeType=JSON", config.id);
    }
    let line = format!("The broker[{name}, {}] boot success. serializeType=JSON", config.address());
    match config.nameservers.join(";") {
        none if none.is_empty() => line,
        nameservers => format!("{line} and name server is {nameservers}"),
    }
}
