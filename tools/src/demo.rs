//! `ferromq demo`: a shop to explore in the console, and a whole cluster on this machine to try failover.

mod shop;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use protocol::body::{BrokerReplicasInfo, ClusterInfo, ReplicasInfo};
use protocol::frame::Command as Request;
use protocol::header::controller::GetMetaDataReply;
use protocol::header::send::Send;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::{clock, process};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::oneshot;

use crate::flags::Standalone;
use crate::{log, roles};

/// Without a subcommand, runs the shop on a nameserver, a broker and a proxy in one process.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(mut_arg("data", |data| data.default_value("./data/shop")))]
pub(crate) struct Args {
    #[command(subcommand)]
    what: Option<What>,
    #[command(flatten)]
    server: Standalone,
    /// Average number of orders per second in the shop. Each order causes about a dozen messages.
    #[arg(long, default_value_t = ORDERS, value_parser = clap::value_parser!(u32).range(1..=100))]
    orders: u32,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Run three nameservers with controllers, two groups of three brokers, and two proxies. Press Ctrl-C to stop.
    Cluster(Cluster),
}

#[derive(Debug, clap::Args)]
struct Cluster {
    /// Directory for the data and logs of all processes.
    #[arg(short, long, default_value = "./data/demo")]
    data: PathBuf,
    /// The first of 100 consecutive ports on 127.0.0.1.
    #[arg(long, default_value_t = 9876)]
    first_port: u16,
    /// Restart a killed process after this time; 0s disables restarts.
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = cli::time::duration)]
    again: Duration,
    /// Messages per second of a test producer, which reports when its sends fail; 0 disables the producer.
    #[arg(long, default_value_t = 20)]
    send: u32,
    /// Run the shop on the cluster too.
    #[arg(long)]
    shop: bool,
    /// Set a configuration key on every broker.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

const ORDERS: u32 = 5;
/// The default ports of a nameserver, a broker and a proxy.
const USUAL_PORTS: [u16; 3] = [9876, 10911, 8081];
const GROUPS: [&str; 2] = ["broker-a", "broker-b"];
/// What the producer sends to.
const TOPIC: &str = "demo";
const ROUTES_EVERY: Duration = Duration::from_secs(1);
const CHECK_PERIOD: Duration = Duration::from_millis(100);
const ANSWER: Duration = Duration::from_secs(1);
const END_MAX: Duration = Duration::from_secs(10);

/// One process, and how to start it.
#[derive(Debug)]
struct Part {
    name: String,
    address: String,
    program: PathBuf,
    arguments: Vec<String>,
    child: Option<Child>,
    gone_since: Option<Instant>,
}

/// Where everything listens.
struct Ports {
    nameservers: Vec<String>,
    controllers: Vec<String>,
    proxies: Vec<u16>,
    first_broker: u16,
}

pub(crate) async fn run(args: Args) -> Result<()> {
    // Routine log lines would push the demo's own output off the screen.
    log::change_default_level("warn,ferromq_client=error").map_err(anyhow::Error::msg)?;
    match args.what {
        Some(What::Cluster(cluster)) => run_cluster(cluster).await,
        None => run_standalone(args.server, args.orders).await,
    }
}

/// Lets the shop run beside a server that has the usual ports, unless the user has chosen any port.
fn avoid_taken_ports(server: &mut Standalone) {
    let is_taken = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_err();
    let ports = [&mut server.nameserver_port, &mut server.broker_port, &mut server.proxy_port];
    let may_set_ports = server.config.is_some()
        || server.proxy_config.is_some()
        || server.settings.iter().any(|setting| setting.contains("Port="));
    if !may_set_ports
        && ports.iter().all(|it| it.is_none())
        && USUAL_PORTS.into_iter().any(is_taken)
    {
        for port in ports {
            *port = Some(0);
        }
        server.settings.insert(0, "httpPort=off".to_owned());
    }
}

async fn run_standalone(mut server: Standalone, orders_per_second: u32) -> Result<()> {
    avoid_taken_ports(&mut server);
    let shutdown = process::shutdown_on_signal()?;
    let data = server.data.clone();
    let (ready, addresses) = oneshot::channel();
    let serving = roles::standalone_then(server, |nameserver, proxy| {
        let _ = ready.send((nameserver.to_string(), proxy.to_string()));
    });
    let shopping = async {
        let Ok((nameserver, proxy)) = addresses.await else { return Ok(()) };
        let proxies = vec![proxy];
        let site = shop::Site { nameserver, proxies, brokers: 1, data: &data, orders_per_second };
        shutdown.run_until_cancelled(shop::run(site)).await.transpose().map(drop)
    };
    tokio::try_join!(Box::pin(serving), Box::pin(shopping)).map(drop)
}

async fn run_cluster(cluster: Cluster) -> Result<()> {
    let shutdown = process::shutdown_on_signal()?;
    crate::reload::stop_on_hangup(shutdown.clone())?;
    let ports = Ports::new(cluster.first_port);
    // Once a build or an upgrade has replaced the file, Linux no longer tells its path.
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    let mut parts = parts(&cluster, &ports, &program);
    std::fs::create_dir_all(&cluster.data)?;
    for part in &mut parts {
        part.start(&cluster.data)?;
    }
    greet(&cluster, &ports);
    let begun = clock::instant();
    let site = shop::Site {
        nameserver: ports.nameservers[0].clone(),
        proxies: ports.proxies.iter().map(|port| format!("127.0.0.1:{port}")).collect(),
        brokers: GROUPS.len(),
        data: &cluster.data,
        orders_per_second: ORDERS,
    };
    let watched = tokio::select! {
        Err(error) = Box::pin(shop::run(site)), if cluster.shop => Err(error),
        watched = watch(&mut parts, &cluster, &ports, begun, &shutdown) => watched,
        never = produce(cluster.send, &ports, begun) => match never {},
    };
    end(parts).await;
    watched
}

impl Ports {
    fn new(first: u16) -> Self {
        let all = |from: u16| (from..from + 3).map(|port| format!("127.0.0.1:{port}")).collect();
        Self {
            nameservers: all(first),
            controllers: all(first + 3),
            proxies: vec![first + 6, first + 8],
            first_broker: first + 20,
        }
    }
}

fn parts(cluster: &Cluster, ports: &Ports, program: &Path) -> Vec<Part> {
    let part = |name: String, address: String, role: &str, settings: Vec<(&str, String)>| {
        // Eleven processes would want the same port.
        let settings = settings.into_iter().chain([(remoting::http::PORT_KEY, "off".to_owned())]);
        let settings = settings.map(|(key, value)| format!("--set={key}={value}"));
        let arguments = ["server", role].map(str::to_owned).into_iter().chain(settings).collect();
        Part {
            name,
            address,
            program: program.to_owned(),
            arguments,
            child: None,
            gone_since: None,
        }
    };
    let data = |name: &str| cluster.data.join(name).display().to_string();
    let mut parts = Vec::new();
    let peers = ports.controllers.iter().enumerate();
    let peers: Vec<String> = peers.map(|(at, address)| format!("n{at}-{address}")).collect();
    for (at, address) in ports.nameservers.iter().enumerate() {
        let name = format!("nameserver-{at}");
        let port = address.rsplit(':').next().unwrap_or_default().to_owned();
        let mut part = part(
            name.clone(),
            address.clone(),
            "nameserver",
            vec![
                ("listenPort", port),
                ("enableControllerInNamesrv", "true".to_owned()),
                ("controllerDLegerSelfId", format!("n{at}")),
                ("controllerDLegerPeers", peers.join(";")),
            ],
        );
        part.arguments.push(format!("--data={}", data(&name)));
        parts.push(part);
    }
    for (at, group) in GROUPS.iter().enumerate() {
        for replica in 0..3 {
            let name = format!("{group}-{replica}");
            let port = ports.first_broker + 10 * (3 * at as u16 + replica);
            let mut part = part(
                name.clone(),
                format!("127.0.0.1:{port}"),
                "broker",
                vec![
                    ("brokerName", (*group).to_owned()),
                    ("brokerRole", "SLAVE".to_owned()),
                    ("brokerId", "-1".to_owned()),
                    ("brokerIP1", "127.0.0.1".to_owned()),
                    ("brokerIP2", "127.0.0.1".to_owned()),
                    ("listenPort", port.to_string()),
                    ("haListenPort", (port + 1).to_string()),
                    ("enableControllerMode", "true".to_owned()),
                    ("controllerAddr", ports.controllers.join(";")),
                    ("namesrvAddr", ports.nameservers.join(";")),
                    ("storePathRootDir", data(&name)),
                    ("mappedFileSizeCommitLog", (64 << 20).to_string()),
                ],
            );
            part.arguments.extend(cluster.settings.iter().map(|it| format!("--set={it}")));
            parts.push(part);
        }
    }
    for (at, port) in ports.proxies.iter().enumerate() {
        let settings = vec![
            ("namesrvAddr", ports.nameservers.join(";")),
            ("grpcServerPort", port.to_string()),
            ("remotingListenPort", (port + 1).to_string()),
        ];
        parts.push(part(format!("proxy-{at}"), format!("127.0.0.1:{port}"), "proxy", settings));
    }
    parts
}

impl Part {
    fn start(&mut self, data: &Path) -> Result<()> {
        let log = data.join(format!("{}.log", self.name));
        let log = File::options().create(true).append(true).open(&log)?;
        let child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn();
        self.child = Some(child.with_context(|| format!("cannot start {}", self.name))?);
        self.gone_since = None;
        Ok(())
    }

    fn pid(&self) -> u32 {
        self.child.as_ref().and_then(Child::id).unwrap_or_default()
    }
}

#[expect(clippy::print_stdout, reason = "this is what the command says")]
fn greet(cluster: &Cluster, ports: &Ports) {
    let namesrv = ports.nameservers.join(";");
    let proxies: Vec<String> = ports.proxies.iter().map(|it| format!("127.0.0.1:{it}")).collect();
    println!("A cluster is starting; its data and logs are in {}", cluster.data.display());
    println!("  nameservers  {namesrv}");
    println!("  controllers  {}", ports.controllers.join(";"));
    println!("  proxies      {} (gRPC, remoting and Kafka)", proxies.join(";"));
    println!("  console      http://{}/console/", proxies[0]);
    if cluster.send > 0 {
        println!("A producer sends to {} and reports here when its sends fail.", GROUPS[0]);
    }
    println!("Read the messages in another terminal:");
    println!("  {} sub {TOPIC} -n '{namesrv}'", roles::own_name());
    println!("Kill a master and watch the failover here. Press Ctrl-C to stop the cluster.");
}

fn since(begun: Instant) -> String {
    format!("{:7.1} s", begun.elapsed().as_secs_f64())
}

/// Sends to the first group as an official client does that asks for routes each second, and tells when nothing was taken.
#[expect(clippy::print_stdout, reason = "this is what the command says")]
async fn produce(per_second: u32, ports: &Ports, begun: Instant) -> Infallible {
    if per_second == 0 {
        std::future::pending::<Infallible>().await;
    }
    let pool = Pool::new(Shutdown::new());
    let mut master = None;
    let mut asked = begun;
    let mut sent = 0u64;
    let mut failed = None;
    loop {
        tokio::time::sleep(Duration::from_secs(1) / per_second).await;
        if master.is_none() || asked.elapsed() >= ROUTES_EVERY {
            asked = clock::instant();
            master = find_master(&pool, &ports.nameservers).await.or(master);
        }
        let Some(to) = &master else { continue };
        let send = Send::plain("demo", TOPIC, 0);
        let send = Request::request(RequestCode::SendMessage.to_wire(), &send);
        let tried = clock::instant();
        let body = format!("message {sent}");
        let reply = pool.call(to, send.with_body(body.into_bytes()), ANSWER).await;
        let is_taken = reply.is_ok_and(|reply| reply.code == ReplyCode::Success.to_wire());
        match failed {
            // Before the first one was taken, the cluster is only starting.
            None if !is_taken && sent > 0 => failed = Some((tried, 1)),
            Some((since, count)) if !is_taken => failed = Some((since, count + 1)),
            Some((first, count)) => {
                let at = since(begun);
                let gap = first.elapsed().as_secs_f64();
                println!("{at}  the producer could not send for {gap:.2} s; {count} sends failed");
                failed = None;
            }
            None => {}
        }
        sent += u64::from(is_taken);
    }
}

/// Where the first nameserver that answers says that the master of the first group is.
async fn find_master(pool: &Pool, nameservers: &[String]) -> Option<String> {
    for address in nameservers {
        let asked = pool.ask_plain(address, RequestCode::GetBrokerClusterInfo, Vec::new(), ANSWER);
        let Ok(reply) = asked.await else { continue };
        let info = json::read::<ClusterInfo>(&reply.body).ok()?;
        return info.broker_addr_table.get(GROUPS[0])?.broker_addrs.get(&0).cloned();
    }
    None
}

/// Tells what changes, and starts again what was killed.
#[expect(clippy::print_stdout, reason = "this is what the command says")]
async fn watch(
    parts: &mut [Part],
    cluster: &Cluster,
    ports: &Ports,
    begun: Instant,
    shutdown: &Shutdown,
) -> Result<()> {
    let pool = Pool::new(shutdown.clone());
    let mut known: BTreeMap<String, String> = BTreeMap::new();
    while shutdown.run_until_cancelled(tokio::time::sleep(CHECK_PERIOD)).await.is_some() {
        let at = since(begun);
        for part in &mut *parts {
            if let Some(child) = &mut part.child
                && let Some(status) = child.try_wait()?
            {
                println!("{at}  {} is gone ({status})", part.name);
                (part.child, part.gone_since) = (None, Some(clock::instant()));
            }
            let again = cluster.again;
            if part.gone_since.is_some_and(|since| !again.is_zero() && since.elapsed() >= again) {
                match part.start(&cluster.data) {
                    Ok(()) => println!("{at}  {} was restarted, pid {}", part.name, part.pid()),
                    // The other processes keep running, and this one is tried again.
                    Err(error) => {
                        println!("{at}  {error:#}");
                        part.gone_since = Some(clock::instant());
                    }
                }
            }
        }
        for (name, group) in groups(&pool, &ports.controllers).await {
            let said = describe(&group, parts);
            if known.get(&name) != Some(&said) {
                println!("{at}  {name}: {said}");
                known.insert(name, said);
            }
        }
    }
    Ok(())
}

/// What the controllers have agreed on, if one of them leads.
async fn groups(pool: &Pool, controllers: &[String]) -> BTreeMap<String, ReplicasInfo> {
    for address in controllers {
        let asked =
            pool.ask_plain(address, RequestCode::ControllerGetMetadataInfo, Vec::new(), ANSWER);
        let Ok(reply) = asked.await else { continue };
        if !reply.fields.read::<GetMetaDataReply>().is_ok_and(|said| said.is_leader) {
            continue;
        }
        let names = json::write(&GROUPS, Dialect::Fastjson);
        let asked = pool.ask_plain(address, RequestCode::ControllerGetSyncStateData, names, ANSWER);
        let Ok(reply) = asked.await else { continue };
        let info = json::read::<BrokerReplicasInfo>(&reply.body);
        return info.unwrap_or_default().replicas_info_table;
    }
    BTreeMap::new()
}

fn describe(group: &ReplicasInfo, parts: &[Part]) -> String {
    let part = |address: &str| parts.iter().find(|part| part.address == address);
    let name = |address: &str| part(address).map_or(address, |part| part.name.as_str()).to_owned();
    let in_sync: Vec<String> =
        group.in_sync_replicas.iter().map(|it| name(&it.broker_address)).collect();
    let in_sync = in_sync.join(", ");
    match &group.master_address {
        Some(master) => {
            // `kill -9 0` would end the user's own process group.
            let pid = part(master).map(Part::pid).filter(|pid| *pid != 0);
            let hint = pid.map_or_else(|| "gone".to_owned(), |pid| format!("kill -9 {pid}"));
            format!("master {} ({hint}), in sync: {in_sync}", name(master))
        }
        None => format!("no master, in sync: {in_sync}"),
    }
}

/// Ends what is there, the front first, and does not wait for ever.
async fn end(parts: Vec<Part>) {
    let mut children: Vec<Child> = parts.into_iter().rev().filter_map(|part| part.child).collect();
    for child in &children {
        let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        if let Some(pid) = pid {
            // It may have ended by itself.
            let _ = kill_process(pid, Signal::TERM);
        }
    }
    let ending = async {
        for child in &mut children {
            let _ = child.wait().await;
        }
    };
    // Whoever is left is killed when its handle is dropped.
    let _ = tokio::time::timeout(END_MAX, ending).await;
}
