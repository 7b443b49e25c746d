//! `mqnamesrv`, `mqcontroller` and `mqproxy`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Result, bail};
use protocol::java_properties;
use remoting::settings::Setting;

use super::arguments::ENABLE_PROXY;
use super::launch::{self, Launch, PROXY_FILE, announce};
use super::{brokers, host};
use crate::config::{Given, is_only_of_proxy};
use crate::{reload, roles};

pub(super) async fn nameserver(launch: &Launch) -> Result<()> {
    launch.begin(&["namesrv.log"], "runserver.sh")?;
    let Some(given) = settings(launch, nameserver::config::KEYS)? else { return Ok(()) };
    let ready = |running: &nameserver::Running| {
        let address = running.address;
        announce(&format!("The Name Server boot success. serializeType=JSON, address {address}"));
        if running.controller.is_some() {
            announce("The ControllerManager boot success. serializeType=JSON");
        }
    };
    roles::serve_nameserver(given, &launch.user_home, launch.shutdown.clone(), ready).await
}

pub(super) async fn controller(launch: &Launch) -> Result<()> {
    launch.begin(&["controller.log"], "runserver.sh")?;
    let Some(given) = settings(launch, controller::config::KEYS)? else { return Ok(()) };
    let ready = || announce("The Controller Server boot success. serializeType=JSON");
    roles::serve_controller(given, &launch.user_home, launch.shutdown.clone(), ready).await
}

/// The settings of a nameserver or a controller. With `-p`, prints them over the defaults in `keys` and returns nothing.
fn settings(launch: &Launch, keys: &[Setting]) -> Result<Option<Given>> {
    let file = launch.file("c");
    reload::decline(file.as_deref())?;
    let mut given = launch.settings(file.as_deref(), "nameserver", &launch.arguments.settings)?;
    given.fall_back("bindAddress", host::all_interfaces(host::address()).to_string());
    if !launch.arguments.prints_settings() {
        return Ok(Some(given));
    }
    let mut values: BTreeMap<&str, &str> =
        keys.iter().filter_map(|it| Some((it.key, it.default?))).collect();
    values.extend(given.pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    values.retain(|key, _| !broker::config::SECRETS.contains(key) && !key.ends_with("Password"));
    launch::print(&java_properties::write(values));
    Ok(None)
}

/// `mqproxy`, and `mqbroker --enable-proxy`, which is a proxy in local mode.
pub(super) async fn proxy(launch: &Launch) -> Result<()> {
    let arguments = &launch.arguments;
    let is_broker = arguments.has(ENABLE_PROXY);
    if is_broker {
        launch.begin(&["proxy.log", "broker.log"], "runbroker.sh")?;
    } else {
        launch.begin(&["proxy.log"], "runserver.sh")?;
    }
    let named = launch.file("pc").or_else(|| launch.java.get(PROXY_FILE).map(PathBuf::from));
    let file =
        named.or_else(|| Some(launch.proxy_default("rmq-proxy.json")).filter(|it| it.exists()));
    let (own, others): (Vec<_>, Vec<_>) =
        arguments.settings.iter().cloned().partition(|(key, _)| is_only_of_proxy(key));
    let mut given = launch::load(file.as_deref(), "proxy")?;
    given.override_leniently(&own, "proxy")?;
    add_proxy_defaults(launch, &mut given);
    let mode = arguments.value("pm").or_else(|| given.get("proxyMode")).unwrap_or("cluster");
    if is_broker || mode.eq_ignore_ascii_case("local") {
        return Box::pin(brokers::with_proxy(launch, given, &others)).await;
    }
    if !mode.eq_ignore_ascii_case("cluster") {
        bail!("the proxy mode must be cluster or local, not `{mode}`");
    }
    reload::decline(file.as_deref())?;
    given.override_leniently(&others, "proxy")?;
    launch.complete(&mut given, "proxy")?;
    let ready = || announce(brokers::PROXY_READY);
    roles::serve_proxy(&given, Vec::new(), launch.shutdown.clone(), ready).await
}

/// RocketMQ's defaults, where FerroMQ's differ.
fn add_proxy_defaults(launch: &Launch, given: &mut Given) {
    let everywhere = host::all_interfaces(host::address()).to_string();
    given.fall_back("bindAddress", everywhere.clone());
    if given.get("metricsExporterType").is_some_and(|it| it.eq_ignore_ascii_case("PROM")) {
        given.fall_back("metricsPromExporterHost", everywhere);
    }
    if given.get("tlsTestModeEnable").is_some_and(|it| it.eq_ignore_ascii_case("false")) {
        for (key, name) in [("tlsCertPath", "tls/rocketmq.crt"), ("tlsKeyPath", "tls/rocketmq.key")]
        {
            given.fall_back(key, launch.proxy_default(name).display().to_string());
        }
    }
}
