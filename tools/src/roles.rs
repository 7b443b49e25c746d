//! Starts the roles: loads the configuration from files and flags, then runs the process until it is told to stop.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use auth::{Credentials, Secret};
use broker::config::Config;
use broker::monitoring::metrics::Metrics;
use broker::process::current::CurrentBroker;
use broker::process::kafka::KafkaListener;
use broker::process::registration::first_attempt;
use proxy::broker_listener::BrokerListener;
use remoting::process::Shutdown;
use remoting::workers::BLOCKING_THREAD_IDLE_MAX;
use remoting::{clock, http, process, tls};
use tracing::{info, warn};

use crate::config::java::JavaOptions;
use crate::config::{Given, default_store, is_only_of_proxy};
use crate::exposure::{self, Exposure};
use crate::flags::{BrokerSettings, ControllerRole, ProxyRole, Role, Standalone, flag_pairs};
use crate::monitoring::Monitoring;
use crate::reload::{self, Reloads};
use crate::{broker_name, log, monitoring};

/// How long a role that has ended waits for threads that look up a name, or read from an object store.
const LEFTOVERS_MAX: Duration = Duration::from_secs(1);
/// After this time, a server releases the pages of the program that it has used. Most of them served only its start.
const START_TIME: Duration = Duration::from_secs(5);

/// Runs a role on a runtime of its own, with the log on standard error.
pub(crate) fn run(role: impl Future<Output = Result<()>>) -> Result<()> {
    log::start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(BLOCKING_THREAD_IDLE_MAX)
        // Bulk work lengthens the slice of its thread; see `give_way_in_bulk`.
        .on_thread_start(machine::time_slice::reset)
        .on_thread_park(machine::time_slice::reset_if_unused)
        .build()?;
    runtime.spawn(crate::allocator::release_free_memory());
    runtime.spawn(async {
        tokio::time::sleep(START_TIME).await;
        remoting::blocking::spawn_blocking(machine::release_program_pages).await
    });
    let ended = runtime.block_on(role);
    runtime.block_on(monitoring::flush());
    runtime.shutdown_timeout(LEFTOVERS_MAX);
    ended
}

/// Everything there is, in one process.
pub(crate) async fn standalone(args: Standalone) -> Result<()> {
    if args.config.is_none() {
        reload::decline(None)?;
    }
    standalone_then(args, |_, _| {}).await
}

/// Like [`standalone`], and calls `ready` with the addresses of the nameserver and the proxy once they serve clients.
pub(crate) async fn standalone_then(
    mut args: Standalone,
    ready: impl FnOnce(SocketAddr, SocketAddr),
) -> Result<()> {
    let started = clock::instant();
    let proxy_flags = take_proxy_flags(&mut args.settings)?;
    let reloads = Reloads::expect(args.config.as_deref(), &args.settings)?;
    let shutdown = process::shutdown_on_signal()?;
    let (file, java) = standalone_file(&args)?;
    let mut given = broker_of(&args, &file)?;
    let with_http = given.clone();
    let binding = monitoring::take_of_broker(&mut given)?;
    let monitoring = Monitoring::start(binding, &monitoring::collector(&given), &shutdown)?;
    let config = Config::new(given.clone()).map_err(|error| file.blame(error))?;
    monitoring.limit(Metrics::series_max(&config));
    let own = own_credentials(&config)?;
    if config.members.is_none()
        && let Some(own) = &own
    {
        given.push(("innerClientAuthenticationCredentials".to_owned(), own.text()));
    }
    let access = auth::Settings {
        authenticates: config.authenticates,
        authorizes: config.authorizes,
        own,
        decided: config.access_is_decided,
        mode: config.mode,
    };
    let (of_nameserver, mut of_proxy) = beside_broker(&args, &config, &given, &java)?;
    of_proxy.inherit(http::API_KEY, &with_http);
    of_proxy.inherit(http::HOSTS_KEY, &with_http);
    let mut proxy = proxy_of(&args, &of_proxy, proxy_flags)?;
    ensure!(
        proxy.access.asks() <= access.asks(),
        "access control is enabled for the proxy but not for the broker; when both run in one process, the broker's setting applies, so set \
         auth.enabled=true for the broker"
    );
    let of_broker = Exposure::of_broker(&config, &file);
    let mut config = nameserver_of(&args, of_nameserver.clone())?;
    let port = args.nameserver_port.unwrap_or_else(|| config.listen.port());
    let listen = SocketAddr::new(config.listen.ip(), port);
    exposure::admit(&[
        Exposure::of_proxy(&proxy, binding, &of_proxy).beside(&of_broker),
        Exposure::of_nameserver(&config, &of_nameserver).beside(&of_broker),
        of_broker,
    ])?;
    // The same users everywhere.
    if !config.access.authenticates {
        config.access = access;
    }
    let nameserver = nameserver::start(config, listen, shutdown.clone()).await?;
    let here = SocketAddr::new(reachable(listen.ip()), nameserver.address.port());
    let others = given.iter().rfind(|(key, _)| key == "namesrvAddr");
    let all = others.map_or_else(|| here.to_string(), |(_, others)| format!("{here};{others}"));
    given.push(("namesrvAddr".to_owned(), all));
    let config = Config::new(given)?;
    let store = config.store_root.clone();
    let kafka = kafka_listener(&monitoring, Metrics::labels(&config));
    let Some(broker) = start_master(config, kafka, shutdown.clone()).await? else { return Ok(()) };
    if let Some(reloads) = reloads {
        let broker = broker.broker.clone();
        reloads.serve(move || Some(broker.clone()));
    }
    give_event_key(&mut proxy, &args.data)?;
    // Until the broker has registered, clients would find none of the stored topics.
    shutdown.run_until_cancelled(first_attempt(&broker.broker, &here.to_string())).await;
    // What the proxy still has to answer needs the broker: it is told to end first.
    let proxy = proxy::process::start_local(proxy, &broker, shutdown)?;
    proxy.announced().await;
    let labels = Metrics::labels(&broker.broker.config.load());
    monitoring.watch_broker(labels, broker.current.clone(), None);
    monitoring.watch_nameserver(&nameserver);
    monitoring.watch_proxy(&proxy);
    monitoring.health.started();
    greet(here, broker.address, &proxy, &store, started.elapsed());
    ready(here, SocketAddr::new(reachable(proxy.addresses[0].ip()), proxy.addresses[0].port()));
    proxy.finished().await;
    broker.finished().await?;
    nameserver.stopped().await
}

/// The broker's settings from the file, the environment and the JVM options, and those options.
fn standalone_file(args: &Standalone) -> Result<(Given, JavaOptions)> {
    let mut file = Given::load(args.config.as_deref(), "broker")?;
    let java = JavaOptions::load()?;
    java.apply(&mut file, "broker")?;
    // The options apply to the nameserver too, so the broker needs TLS to register.
    if java.enforces_tls() {
        file.fall_back("tls.enable", "true".to_owned());
    }
    Ok((file, java))
}

/// Removes the values of `--set` whose keys only the proxy has, and returns them.
fn take_proxy_flags(settings: &mut Vec<String>) -> Result<Vec<(String, String)>> {
    let is_of_proxy =
        |text: &mut String| text.split_once('=').is_some_and(|it| is_only_of_proxy(it.0.trim()));
    flag_pairs(&settings.extract_if(.., is_of_proxy).collect::<Vec<_>>())
}

/// The settings of the broker, from what is usual here, the file and the flags.
fn broker_of(args: &Standalone, file: &Given) -> Result<Vec<(String, String)>> {
    let mut given = file.pairs.clone();
    if !given.iter().any(|(key, _)| key == "storePathRootDir") {
        let store = args.data.join("store");
        given.push(("storePathRootDir".to_owned(), store.display().to_string()));
    }
    if let Some(port) = args.broker_port {
        given.push(("listenPort".to_owned(), port.to_string()));
    }
    given.extend(flag_pairs(&args.settings)?);
    broker_name::choose(&mut given, Some(broker_name::STANDALONE))?;
    Ok(given)
}

/// What the nameserver and the proxy of one process are told. They listen and encrypt as the broker does, unless they
/// have such keys of their own.
fn beside_broker(
    args: &Standalone,
    config: &Config,
    given: &[(String, String)],
    java: &JavaOptions,
) -> Result<(Given, Given)> {
    // A stock broker.conf has no sections for them.
    let whole = args.config.as_deref().filter(|path| crate::config::is_toml(path));
    let mut of_nameserver = Given::load(whole, "nameserver")?;
    let mut of_proxy = Given::load(args.proxy_config.as_deref().or(whole), "proxy")?;
    // Whoever reaches the broker from elsewhere has to find it, too; on this machine all know 127.0.0.1.
    let bind: IpAddr = match config.bind_ip {
        ip if ip.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        ip => ip,
    };
    of_nameserver.fall_back("bindAddress", bind.to_string());
    if args.proxy_config.is_none() {
        of_proxy.fall_back("bindAddress", bind.to_string());
        of_proxy.fall_back("eventFileDirectory", args.data.join("events").display().to_string());
    }
    of_nameserver.inherit(auth::Whitelist::AUTHENTICATION, given);
    of_nameserver.inherit("listener.", given);
    of_proxy.inherit("listener.", given);
    // gRPC clients encrypt by default, also where the broker does not.
    if config.tls.mode != tls::Mode::Disabled {
        of_proxy.inherit("tls.", given);
        if admits_itself(&config.tls) {
            of_nameserver.inherit("tls.", given);
        } else if !of_nameserver.has("tls.") {
            warn!(
                "the nameserver accepts unencrypted connections, because the broker could not register otherwise; set tls.enable=true, and \
                 tls.client.certPath if clients must present a certificate"
            );
        }
    }
    for (role, section) in [(&mut of_nameserver, "nameserver"), (&mut of_proxy, "proxy")] {
        // A role without TLS keys has not inherited those of the broker.
        if role.has("tls.") {
            java.apply(role, section)?;
        } else {
            ensure!(
                !java.enforces_tls() || config.tls.mode != tls::Mode::Enforcing,
                "the JVM options require TLS, but the broker could not register with a nameserver that requires it; \
                 set tls.enable=true, and tls.client.certPath if clients must present a certificate"
            );
        }
    }
    Ok((of_nameserver, of_proxy))
}

/// Whether a process with these settings gets into a server with the same.
fn admits_itself(settings: &tls::Settings) -> bool {
    if settings.client_enabled {
        settings.client_auth != tls::ClientAuth::Require || settings.client.cert_path.is_some()
    } else {
        settings.mode != tls::Mode::Enforcing
    }
}

/// The settings of the nameserver.
fn nameserver_of(args: &Standalone, mut given: Given) -> Result<nameserver::config::Config> {
    // The process has one port for probes, the broker's.
    monitoring::take(&mut given.pairs, monitoring::NAMESERVER_PORT)?;
    let folder = args.data.join("nameserver");
    let (config, without_effect) =
        nameserver_config(&given, nameserver::config::Config::read, &folder)?;
    warn_of(&without_effect);
    Ok(config)
}

/// The settings of the proxy, with the flags over them.
fn proxy_of(
    args: &Standalone,
    file: &Given,
    mut over: Vec<(String, String)>,
) -> Result<proxy::config::Config> {
    // This proxy calls its broker directly, so the key for cluster mode does not apply.
    over.push(("enableAclRpcHookForClusterMode".to_owned(), "false".to_owned()));
    if let Some(port) = args.proxy_port {
        over.push(("grpcServerPort".to_owned(), port.to_string()));
    }
    over.extend(args.kafka_port.map(|port| ("kafka.port".to_owned(), port.to_string())));
    if args.proxy_port == Some(0) {
        // Whoever takes any port does not want the well-known one beside it.
        over.push(("remotingListenPort".to_owned(), "0".to_owned()));
    }
    proxy_config(file, over)
}

/// A proxy that was given no key for the credentials of event targets gets one in `data`.
fn give_event_key(proxy: &mut proxy::config::Config, data: &Path) -> Result<()> {
    if proxy.event_key_file.is_none() {
        let key = data.join("events.key");
        proxy::make_event_key(&key)?;
        proxy.event_key_file = Some(key);
    }
    Ok(())
}

/// What the parts of one process sign with among themselves: as configured, or made for this run.
pub(crate) fn own_credentials(config: &Config) -> Result<Option<Credentials>> {
    if !config.authenticates || config.members.is_some() {
        return Ok(config.members.clone());
    }
    let secret = Secret::random().context("cannot generate random bytes")?;
    Ok(Some(Credentials::of(auth::OF_ONE_RUN.to_owned(), secret)))
}

/// An address at which this machine reaches what listens on `bind`.
fn reachable(bind: IpAddr) -> IpAddr {
    match bind {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    }
}

/// How this program was started, as short as it can be typed.
pub(crate) fn own_name() -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("ferromq"));
    let here = std::env::current_dir().unwrap_or_default();
    let near = program.strip_prefix(here).map(|near| Path::new(".").join(near));
    near.unwrap_or(program).display().to_string()
}

/// What a newcomer wants to know: where everything is, and what to type next.
#[expect(clippy::print_stdout, reason = "this is what the command says")]
fn greet(
    nameserver: SocketAddr,
    broker: SocketAddr,
    proxy: &proxy::process::Running,
    store: &Path,
    took: Duration,
) {
    println!("ferromq is ready after {} ms", took.as_millis());
    println!("  nameserver  {nameserver}");
    println!("  broker      {broker}");
    for address in &proxy.addresses {
        println!("  proxy       {address} (gRPC, remoting and Kafka)");
    }
    if let Some(url) = proxy.console_url() {
        println!("  console     {url}");
    }
    println!("  store       {}", store.display());
    println!("Try:");
    let ferromq = own_name();
    let elsewhere =
        if nameserver.port() == 9876 { String::new() } else { format!(" -n {nameserver}") };
    println!("  {ferromq} sub demo{elsewhere}              prints the messages of a topic");
    println!("  {ferromq} pub demo 'hello'{elsewhere}      publishes a message");
}

/// A nameserver.
pub(crate) async fn nameserver(args: Role) -> Result<()> {
    reload::decline(args.config.as_deref())?;
    let shutdown = process::shutdown_on_signal()?;
    let given = nameserver_settings(args.config.as_deref(), &args.settings)?;
    serve_nameserver(given, &args.data, shutdown, |_| {}).await
}

/// Runs a nameserver with its data in `home`, and calls `ready` when it serves clients.
pub(crate) async fn serve_nameserver(
    mut given: Given,
    home: &Path,
    shutdown: Shutdown,
    ready: impl FnOnce(&nameserver::Running),
) -> Result<()> {
    let binding = monitoring::take(&mut given.pairs, monitoring::NAMESERVER_PORT)?;
    let monitoring = Monitoring::start(binding, &[], &shutdown)?;
    let (config, without_effect) =
        nameserver_config(&given, nameserver::config::Config::read, home)?;
    warn_of(&without_effect);
    let listen = config.listen;
    exposure::admit(&[Exposure::of_nameserver(&config, &given)])?;
    let running = nameserver::start(config, listen, shutdown).await?;
    monitoring.watch_nameserver(&running);
    running.controller.iter().for_each(|controller| monitoring.watch_controller(controller));
    monitoring.health.started();
    ready(&running);
    running.stopped().await
}

/// A controller that is alone in its process. Its settings are those it has in a nameserver's.
pub(crate) async fn controller(args: ControllerRole) -> Result<()> {
    reload::decline(args.config.as_deref())?;
    let shutdown = process::shutdown_on_signal()?;
    let given = nameserver_settings(args.config.as_deref(), &args.settings)?;
    serve_controller(given, &args.data, shutdown, || {}).await
}

/// Runs a controller with its data in `home`, and calls `ready` when it serves clients.
pub(crate) async fn serve_controller(
    mut given: Given,
    home: &Path,
    shutdown: Shutdown,
    ready: impl FnOnce(),
) -> Result<()> {
    let binding = monitoring::take(&mut given.pairs, monitoring::CONTROLLER_PORT)?;
    let monitoring = Monitoring::start(binding, &[], &shutdown)?;
    let read = nameserver::config::Config::read_controller;
    let (config, without_effect) = nameserver_config(&given, read, home)?;
    exposure::admit(&[Exposure::of_controller(&config, &given)])?;
    warn_of(&without_effect);
    let running = controller::start(config, shutdown).await?;
    monitoring.watch_controller(&running);
    monitoring.health.started();
    ready();
    // The supervisor starts it again.
    running.until_failure().await?;
    running.stopped().await
}

/// What a namesrv.conf or the section of the nameserver says, and the flags over it.
fn nameserver_settings(file: Option<&Path>, settings: &[String]) -> Result<Given> {
    let mut given = Given::load(file, "nameserver")?;
    for (key, value) in flag_pairs(settings)? {
        given.say(key, value, "--set".to_owned());
    }
    JavaOptions::load()?.apply(&mut given, "nameserver")?;
    Ok(given)
}

fn nameserver_config<T>(
    given: &Given,
    read: impl Fn(&str, &Path) -> Result<T, nameserver::config::Refused>,
    home: &Path,
) -> Result<T> {
    let pairs = given.pairs.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let text = protocol::java_properties::write(pairs);
    read(&text, home).map_err(|error| given.blame(error))
}

fn warn_of(without_effect: &[&str]) {
    if !without_effect.is_empty() {
        warn!(keys = without_effect.join(" "), "keys that only tune a JVM have no effect");
    }
}

/// A broker.
pub(crate) async fn broker(args: BrokerSettings) -> Result<()> {
    let reloads = Reloads::expect(args.config.as_deref(), &args.settings)?;
    if reloads.is_none() {
        reload::decline(None)?;
    }
    let shutdown = process::shutdown_on_signal()?;
    let (pairs, file) = broker_pairs(&args)?;
    serve_broker(BrokerStart { pairs, file, reloads, proxy: None }, shutdown, |_| {}).await
}

/// The inputs of a broker's process.
pub(crate) struct BrokerStart {
    pub(crate) pairs: Vec<(String, String)>,
    /// The origins of the settings, for errors.
    pub(crate) file: Given,
    pub(crate) reloads: Option<Reloads>,
    /// A proxy that runs in the same process.
    pub(crate) proxy: Option<proxy::config::Config>,
}

/// Whether the broker is a slave or can become one.
pub(crate) fn is_replica(config: &Config) -> bool {
    config.replicas.by_controller
        || config.replicas.role == broker::config::replicas::BrokerRole::Slave
}

/// Runs a broker, and calls `started` when its port is open.
pub(crate) async fn serve_broker(
    start: BrokerStart,
    shutdown: Shutdown,
    started: impl FnOnce(Arc<CurrentBroker>) + Send,
) -> Result<()> {
    let BrokerStart { pairs: mut given, file, reloads, proxy } = start;
    broker_name::choose(&mut given, None)?;
    let binding = monitoring::take_of_broker(&mut given)?;
    let monitoring = Monitoring::start(binding, &monitoring::collector(&given), &shutdown)?;
    let config = Config::new(given).map_err(|error| file.blame(error))?;
    monitoring.limit(Metrics::series_max(&config));
    let store = config.store_root.clone();
    let labels = Metrics::labels(&config);
    let of_broker = Exposure::of_broker(&config, &file);
    let of_proxy = proxy.iter().map(|it| Exposure::of_proxy(it, binding, &file).beside(&of_broker));
    let mut exposed: Vec<_> = of_proxy.collect();
    exposed.push(of_broker);
    exposure::admit(&exposed)?;
    let kafka = kafka_listener(&monitoring, labels.clone());
    if is_replica(&config) {
        // The master can be another process, so this proxy reaches brokers over the network.
        let proxy = proxy.map(|it| proxy::process::start(it, shutdown.clone())).transpose()?;
        proxy.iter().for_each(|proxy| watch_proxy(&monitoring, proxy));
        let name = broker_name::Pending::of(&config);
        let begun: broker::replica::Begun<'_> = Box::new(|replica, current| {
            if let Some(reloads) = reloads {
                let of_the_moment = current.clone();
                reloads.serve(move || of_the_moment.broker());
            }
            started(current.clone());
            monitoring.watch_broker(labels, current, Some(replica.clone()));
            let health = monitoring.health.clone();
            tokio::spawn(async move {
                // It ends with the process.
                let _ =
                    replica.roles().wait_for(|role| *role != broker::replica::Role::Waiting).await;
                name.save_or_warn();
                health.started();
            });
        });
        broker::replica::run(config, Some(kafka), shutdown.clone(), begun).await?;
        shutdown.cancel();
        finish_proxy(proxy).await;
        return Ok(());
    }
    let Some(running) = start_master(config, kafka, shutdown.clone()).await? else { return Ok(()) };
    if let Some(reloads) = reloads {
        let broker = running.broker.clone();
        reloads.serve(move || Some(broker.clone()));
    }
    monitoring.watch_broker(labels, running.current.clone(), None);
    let proxy = proxy.map(|it| proxy::process::start_local(it, &running, shutdown)).transpose()?;
    proxy.iter().for_each(|proxy| watch_proxy(&monitoring, proxy));
    monitoring.health.started();
    info!(address = %running.address, store = %store.display(), "broker ready");
    started(running.current.clone());
    // The proxy needs the broker for the requests in flight.
    finish_proxy(proxy).await;
    running.finished().await
}

/// The server for the Kafka clients of a broker's port. Its metrics have the broker's `labels`.
fn kafka_listener(
    monitoring: &Monitoring,
    labels: Vec<(String, String)>,
) -> Arc<dyn KafkaListener> {
    let listener = BrokerListener::on_this_runtime();
    monitoring.watch_kafka(labels, listener.clone());
    listener
}

async fn finish_proxy(proxy: Option<proxy::process::Running>) {
    if let Some(proxy) = proxy {
        proxy.finished().await;
    }
}

/// Starts a master with fixed roles; nothing if a signal ends its wait for its slaves.
async fn start_master(
    config: Config,
    kafka: Arc<dyn KafkaListener>,
    shutdown: process::Shutdown,
) -> Result<Option<broker::process::Running>> {
    let name = broker_name::Pending::of(&config);
    let running = match broker::process::start_with(config, Some(kafka), shutdown).await {
        Err(error) if error.is::<broker::replica::recovery::Stopped>() => return Ok(None),
        started => started?,
    };
    name.save_or_warn();
    Ok(Some(running))
}

/// What the file says, with what was said over it.
fn broker_pairs(args: &BrokerSettings) -> Result<(Vec<(String, String)>, Given)> {
    let mut given = vec![("storePathRootDir".to_owned(), default_store(args.config.is_some()))];
    let file = Given::load_alone(args.config.as_deref(), "broker")?;
    given.extend(file.pairs.clone());
    if let Some(namesrv) = &args.namesrv {
        given.push(("namesrvAddr".to_owned(), namesrv.clone()));
    }
    given.extend(flag_pairs(&args.settings)?);
    Ok((given, file))
}

/// The configuration a broker would be started with.
pub(crate) fn broker_config(args: &BrokerSettings) -> Result<Config> {
    let (mut given, file) = broker_pairs(args)?;
    monitoring::take(&mut given, monitoring::BROKER_PORT)?;
    Config::new(given).map_err(|error| file.blame(error))
}

/// A proxy.
pub(crate) async fn proxy(args: ProxyRole) -> Result<()> {
    reload::decline(args.config.as_deref())?;
    let shutdown = process::shutdown_on_signal()?;
    let mut over = flag_pairs(&args.settings)?;
    if let Some(namesrv) = args.namesrv {
        over.push(("namesrvAddr".to_owned(), namesrv));
    }
    if let Some(port) = args.port {
        over.push(("grpcServerPort".to_owned(), port.to_string()));
    }
    over.extend(args.kafka_port.map(|port| ("kafka.port".to_owned(), port.to_string())));
    let mut file = Given::load_alone(args.config.as_deref(), "proxy")?;
    if let Some(data) = args.data.filter(|_| file.get("eventKeyFile").is_none()) {
        let key = data.join("events.key");
        proxy::make_event_key(&key)?;
        file.fall_back("eventKeyFile", key.display().to_string());
    }
    serve_proxy(&file, over, shutdown, || {}).await
}

/// Runs a proxy with the settings `over` over those of `file`, and calls `ready` when it serves clients.
pub(crate) async fn serve_proxy(
    file: &Given,
    over: Vec<(String, String)>,
    shutdown: Shutdown,
    ready: impl FnOnce(),
) -> Result<()> {
    let collector = monitoring::collector(&[file.pairs.as_slice(), &over].concat());
    let config = proxy_config(file, over)?;
    if config.nameservers.is_empty() {
        warn!("the proxy has no nameserver address, so it cannot find brokers; set namesrvAddr");
    }
    let port = |binding: &http::Binding| binding.address.map(|address| address.port());
    let (first, second) = match config.metrics.prometheus {
        Some(prometheus) if port(&prometheus) == port(&config.http) => (prometheus, None),
        second => (config.http, second),
    };
    exposure::admit(&[Exposure::of_proxy(&config, first, file)])?;
    let mut monitoring = Monitoring::start(first, &collector, &shutdown)?;
    second.map_or(Ok(()), |binding| monitoring.listen_also(binding))?;
    let running = proxy::process::start(config, shutdown)?;
    monitoring.watch_proxy(&running);
    monitoring.health.started();
    log_addresses(&running);
    ready();
    running.finished().await;
    Ok(())
}

fn watch_proxy(monitoring: &Monitoring, running: &proxy::process::Running) {
    monitoring.watch_proxy(running);
    log_addresses(running);
}

fn log_addresses(running: &proxy::process::Running) {
    for address in &running.addresses {
        info!(%address, "proxy ready");
    }
    if let Some(url) = running.console_url() {
        info!(%url, "console ready");
    }
}

/// What an rmq-proxy.json or the section of the proxy says, with some pairs over it.
pub(crate) fn proxy_config(
    file: &Given,
    over: Vec<(String, String)>,
) -> Result<proxy::config::Config> {
    let pairs = file.pairs.iter().cloned().chain(over);
    let (config, without_effect) =
        proxy::config::Config::read("", pairs).map_err(|error| file.blame(error))?;
    if !without_effect.is_empty() {
        warn!(
            keys = without_effect.join(" "),
            "these keys of RocketMQ's proxy have no effect in FerroMQ"
        );
    }
    Ok(proxy::config::Config { change_log_level: Some(log::change_level), ..config })
}
