//! The stock server and its `mqadmin` from Maven Central, and the official client suites: real software to test against.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use auth::Credentials;
use serde_json::json;

use crate::cluster::{Process, until_ok, workspace};
use crate::demo::cluster_info;
use crate::foreign;

/// States that the official clients are available: `1` runs every case of their suites, and `sample` a fixed part.
pub const SWITCH: &str = "FERROMQ_CLIENT_SUITES";
const SAMPLE: &str = "sample";
/// Something of everything that the clients in Java and Go have in common, without what waits for long.
const SAMPLE_CASES: &str = "send-sync,send-batch,consume-rebalance,consume-tags,order-by-key,body-sizes,\
                            consume-broadcast,request-reply";
/// How long a JVM on a busy machine may take to serve.
const PATIENCE: Duration = Duration::from_secs(180);
/// A whole suite takes some minutes, and may be built first.
const PROGRAM_SECONDS_MAX: &str = "1200";

/// Selects the release of the stock servers and of `mqadmin` for the tests that do not name one.
pub const RELEASE_SWITCH: &str = "FERROMQ_STOCK";

/// A 5.x release of the stock servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release(pub &'static str);

impl Release {
    pub const V5_5_0: Self = Self("5.5.0");
    pub const V5_5_1: Self = Self("5.5.1");

    /// The release that [`RELEASE_SWITCH`] names, or 5.5.0.
    pub fn selected() -> Result<Self> {
        let Ok(name) = std::env::var(RELEASE_SWITCH) else { return Ok(Self::V5_5_0) };
        let known = [Self::V5_5_0, Self::V5_5_1].into_iter().find(|release| release.0 == name);
        known.with_context(|| format!("{RELEASE_SWITCH} must be 5.5.0 or 5.5.1"))
    }

    /// Like [`nameserver`].
    pub fn nameserver(self, home: &Path) -> Result<(Process, SocketAddr)> {
        nameserver_of((BROKER_POM, Some(self)), home, "", &[])
    }

    /// Like [`broker_with`].
    pub fn broker(
        self,
        home: &Path,
        namesrv: SocketAddr,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Result<(Process, SocketAddr)> {
        broker_of((BROKER_POM, Some(self)), home, namesrv, name, settings)
    }
}

/// A pom, and the release that replaces the one in it.
type Pom = (&'static str, Option<Release>);

fn selected(pom: &'static str) -> Result<Pom> {
    Ok((pom, Some(Release::selected()?)))
}

const BROKER_POM: &str = "tools/stock/pom.xml";
const POM_4_9: Pom = ("integration-tests/clients/stock-4.9/pom.xml", None);
const PROXY_POM: &str = "integration-tests/clients/stock-proxy/pom.xml";
const ADMIN_POM: &str = "integration-tests/clients/mqadmin/pom.xml";
const OPENS: [&str; 4] = [
    // RocketMQ 4.9 needs this one to recover after a kill.
    "--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED",
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
];

/// Whether tests that can do without the official clients are to use them too.
pub fn wanted() -> bool {
    is_sample() || std::env::var(SWITCH).is_ok_and(|value| value == "1")
}

/// Whether a suite runs only a fixed sample of its cases where just the deployment differs from another test.
pub fn is_sample() -> bool {
    std::env::var(SWITCH).is_ok_and(|value| value == SAMPLE)
}

/// The stock nameserver; its files go below `home`.
pub fn nameserver(home: &Path) -> Result<(Process, SocketAddr)> {
    nameserver_with(home, "")
}

/// The same with the only controller of its cluster, and where that is.
pub fn nameserver_with_controller(home: &Path) -> Result<((Process, SocketAddr), SocketAddr)> {
    let controller = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let text = format!(
        "enableControllerInNamesrv=true\ncontrollerDLegerGroup=group1\ncontrollerDLegerSelfId=n0\n\
         controllerDLegerPeers=n0-{controller}\ncontrollerStorePath={}\n",
        home.join("controller").display()
    );
    Ok((nameserver_with(home, &text)?, controller))
}

fn nameserver_with(home: &Path, settings: &str) -> Result<(Process, SocketAddr)> {
    nameserver_of(selected(BROKER_POM)?, home, settings, &[])
}

/// The stock nameserver with those of a broker's settings that begin with `tls.`.
pub fn nameserver_with_tls(home: &Path, tls: &[(&str, &str)]) -> Result<(Process, SocketAddr)> {
    nameserver_of(selected(BROKER_POM)?, home, "", tls)
}

/// RocketMQ reads its TLS settings from system properties.
fn tls_options(settings: &[(&str, &str)]) -> Vec<String> {
    let tls = settings.iter().filter(|(key, _)| key.starts_with("tls."));
    tls.map(|(key, value)| format!("-D{key}={value}")).collect()
}

fn nameserver_of(
    pom: Pom,
    home: &Path,
    settings: &str,
    tls: &[(&str, &str)],
) -> Result<(Process, SocketAddr)> {
    fs::create_dir_all(home)?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let conf = home.join("namesrv.conf");
    fs::write(&conf, format!("listenPort={}\n{settings}", address.port()))?;
    let mut command = java(pom, home, "512m")?;
    command.args(tls_options(tls));
    command.arg("org.apache.rocketmq.namesrv.NamesrvStartup").arg("-c").arg(conf);
    let process =
        foreign::start("RocketMQ's nameserver", || launch(&command, "Name Server boot success"))?;
    Ok((process, address))
}

/// The stock broker of this name; its files go below `home`.
pub fn broker(home: &Path, namesrv: SocketAddr, name: &str) -> Result<(Process, SocketAddr)> {
    broker_with(home, namesrv, name, &[])
}

/// Settings with which a stock broker waits for slow sends. By default, it refuses a send after 200 ms, which happens
/// in a cold JVM and on a busy machine.
pub const PATIENT: [(&str, &str); 2] =
    [("waitTimeMillsInSendQueue", "30000"), ("osPageCacheBusyTimeOutMills", "30000")];

/// The stock broker of this name with settings of its own.
pub fn broker_with(
    home: &Path,
    namesrv: SocketAddr,
    name: &str,
    settings: &[(&str, &str)],
) -> Result<(Process, SocketAddr)> {
    Release::selected()?.broker(home, namesrv, name, settings)
}

/// A nameserver and a broker of RocketMQ 4.9. The broker serves only this user, who is an administrator.
pub fn cluster_4_9(home: &Path, user: &Credentials) -> Result<[(Process, SocketAddr); 2]> {
    let nameserver = nameserver_4_9(home, user)?;
    let broker = broker_4_9(home, nameserver.1, "stock", &[("aclEnable", "true")])?;
    Ok([nameserver, broker])
}

/// The nameserver of RocketMQ 4.9. This also prepares `home` for a broker that knows this administrator.
pub fn nameserver_4_9(home: &Path, user: &Credentials) -> Result<(Process, SocketAddr)> {
    // This release does not start without these files.
    let conf = home.join("conf");
    fs::create_dir_all(&conf)?;
    for role in ["namesrv", "broker"] {
        fs::write(conf.join(format!("logback_{role}.xml")), "<configuration/>")?;
    }
    let name = &user.access_key;
    let secret = user.secret.reveal();
    let accounts =
        format!("accounts:\n- {{accessKey: {name}, secretKey: {secret}, admin: true}}\n");
    fs::write(conf.join("plain_acl.yml"), accounts)?;
    nameserver_of(POM_4_9, home, "", &[])
}

/// A broker of RocketMQ 4.9 in the `home` of [`nameserver_4_9`].
pub fn broker_4_9(
    home: &Path,
    namesrv: SocketAddr,
    name: &str,
    settings: &[(&str, &str)],
) -> Result<(Process, SocketAddr)> {
    broker_of(POM_4_9, home, namesrv, name, settings)
}

fn broker_of(
    pom: Pom,
    home: &Path,
    namesrv: SocketAddr,
    name: &str,
    settings: &[(&str, &str)],
) -> Result<(Process, SocketAddr)> {
    fs::create_dir_all(home)?;
    // It also takes the port two below for old clients and the one above for replicas.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let port = address.port();
    let ha_port = address.port() + 1;
    let conf = home.join("broker.conf");
    let store = home.join("store");
    let mut text = format!(
        "brokerClusterName=DefaultCluster\nbrokerName={name}\nbrokerId=0\nbrokerIP1=127.0.0.1\n\
         listenPort={port}\nhaListenPort={ha_port}\nnamesrvAddr={namesrv}\n\
         storePathRootDir={}\nstorePathCommitLog={}\nautoCreateTopicEnable=true\n",
        store.display(),
        store.join("commitlog").display(),
    );
    for (key, value) in settings {
        text += &format!("{key}={value}\n");
    }
    fs::write(&conf, text)?;
    let mut command = java(pom, home, "1g")?;
    command.arg("-XX:MaxDirectMemorySize=1g").args(tls_options(settings));
    command.arg("org.apache.rocketmq.broker.BrokerStartup").arg("-c").arg(conf);

    // FerroMQ may have written an existing store, so a failure to open it is a result of the test.
    let has_store = store.exists() || settings.iter().any(|(key, _)| key.starts_with("storePath"));
    let start = || launch(&command, "] boot success");
    let process = if has_store { start()? } else { foreign::start("RocketMQ's broker", start)? };

    let advertised = process
        .line(|line| Some(line.split_once("] boot success")?.0.rsplit_once(", ")?.1.to_owned()))?;
    await_registration(namesrv, &advertised)?;
    Ok((process, address))
}

/// RocketMQ 5 skips the registration at its start if it has not connected to the nameserver yet. It reports success
/// all the same, and registers ten seconds later.
fn await_registration(namesrv: SocketAddr, broker: &str) -> Result<()> {
    until_ok("the registration of a RocketMQ broker", || {
        let groups = cluster_info(namesrv)?.broker_addr_table;
        let mut addresses = groups.values().flat_map(|group| group.broker_addrs.values());
        ensure!(addresses.any(|address| address == broker), "{namesrv} does not list {broker}");
        Ok(())
    })
}

/// The stock proxy in cluster mode; its files go below `home`.
pub fn proxy(home: &Path, namesrv: SocketAddr) -> Result<(Process, SocketAddr)> {
    proxy_with_remoting(home, namesrv).map(|(process, grpc, _)| (process, grpc))
}

/// Like [`proxy`]. The second address is for remoting clients.
pub fn proxy_with_remoting(
    home: &Path,
    namesrv: SocketAddr,
) -> Result<(Process, SocketAddr, SocketAddr)> {
    fs::create_dir_all(home)?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
    let conf = home.join("rmq-proxy.json");
    let port = address.port();
    let remoting = free_port()?;
    let text = format!(
        r#"{{"rocketMQClusterName":"DefaultCluster","grpcServerPort":{port},"remotingListenPort":{remoting},"remotingAccessAddr":"127.0.0.1"}}"#
    );
    fs::write(&conf, text)?;
    let mut command = java(selected(PROXY_POM)?, home, "512m")?;
    command.args(["org.apache.rocketmq.proxy.ProxyStartup", "-pm", "cluster", "-n"]);
    command.arg(namesrv.to_string()).arg("-pc").arg(conf);
    let process = foreign::start("RocketMQ's proxy", || launch(&command, "startup successfully"))?;
    Ok((process, address, SocketAddr::new(address.ip(), remoting)))
}

/// Starts a server with the arguments and variables of `template`, and waits until it prints `ready`.
fn launch(template: &Command, ready: &str) -> Result<Process> {
    let mut command = Command::new(template.get_program());
    command.args(template.get_args());
    command.envs(template.get_envs().filter_map(|(name, value)| Some((name, value?))));

    let process = Process::start(command)?;
    process.line_within(PATIENCE, |line| line.contains(ready).then_some(()))?;
    Ok(process)
}

/// What `mqadmin` prints; an error if it says that it failed.
pub fn mqadmin(args: &[&str]) -> Result<String> {
    mqadmin_at(&workspace().join("target/stock/home"), args)
}

/// The same, signed by this user, whom it knows from a file below `home`.
pub fn mqadmin_as(home: &Path, user: &Credentials, args: &[&str]) -> Result<String> {
    let conf = home.join("conf");
    fs::create_dir_all(&conf)?;
    let name = &user.access_key;
    let secret = user.secret.reveal();
    fs::write(conf.join("tools.yml"), format!("accessKey: {name}\nsecretKey: {secret}\n"))?;
    mqadmin_at(home, args)
}

fn mqadmin_at(home: &Path, args: &[&str]) -> Result<String> {
    let mut command = java(selected(ADMIN_POM)?, home, "256m")?;
    command.arg("org.apache.rocketmq.tools.command.MQAdminStartup").args(args);
    let output = limited(&command).output()?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "mqadmin {args:?}: {}\n{said}{complaint}", output.status);
    ensure!(!complaint.contains("Exception"), "mqadmin {args:?}:\n{said}{complaint}");
    Ok(said)
}

/// Runs an official client suite, `clients/run ARGS`; an error holds all that it printed.
pub fn suite(args: &[&str], environment: &[(&str, &str)]) -> Result<String> {
    script("run", args, environment)
}

/// The same in surroundings that differ from others a little: a part of the cases is enough for a sample.
pub fn suite_again(args: &[&str], environment: &[(&str, &str)]) -> Result<String> {
    let only = if is_sample() { &["--only", SAMPLE_CASES][..] } else { &[] };
    suite(&[args, only].concat(), environment)
}

/// A program of the official clients, `clients/run ARGS`, to be run beside a test.
pub fn client(args: &[&str]) -> Command {
    let mut command = Command::new(workspace().join("integration-tests/clients/run"));
    command.args(args);
    command
}

/// Compares what the stock tool prints of our cluster, and our tool of either, with what the stock tool prints of a
/// stock cluster; an error holds every difference. Each tool has a stock cluster and one of ours for itself.
pub fn compare_mqadmin(
    program: &Path,
    stock_tool: [SocketAddr; 2],
    our_tool: [SocketAddr; 2],
) -> Result<String> {
    compare_mqadmin_as(None, program, stock_tool, our_tool)
}

/// The same for the commands about users, as this one of all clusters.
pub fn compare_mqadmin_as(
    user: Option<&Credentials>,
    program: &Path,
    stock_tool: [SocketAddr; 2],
    our_tool: [SocketAddr; 2],
) -> Result<String> {
    let [stock, ours, stock_again, ours_again] =
        [stock_tool[0], stock_tool[1], our_tool[0], our_tool[1]].map(|it| it.to_string());
    let program = program.display().to_string();
    let all = [&stock, &ours, "--tool", &program, &stock_again, &ours_again];
    let Some(user) = user else { return script("mqadmin/run", &all, &[]) };
    let keys =
        [("FERROMQ_ACCESS_KEY", &*user.access_key), ("FERROMQ_SECRET_KEY", user.secret.reveal())];
    script("mqadmin/run", &[&["users"], &all[..]].concat(), &keys)
}

/// What a stock broker is told to ask who calls, and to know this user.
pub fn access_settings(user: &Credentials) -> Vec<(&'static str, String)> {
    let first = json!({ "username": user.access_key, "password": user.secret.reveal() });
    let class = |name: &str| format!("org.apache.rocketmq.auth.{name}");
    let of_users = class("authentication.provider.LocalAuthenticationMetadataProvider");
    let of_policies = class("authorization.provider.LocalAuthorizationMetadataProvider");
    vec![
        ("authenticationEnabled", "true".to_owned()),
        ("authorizationEnabled", "true".to_owned()),
        ("initAuthenticationUser", first.to_string()),
        ("innerClientAuthenticationCredentials", user.text()),
        ("authenticationProvider", class("authentication.provider.DefaultAuthenticationProvider")),
        ("authenticationMetadataProvider", of_users),
        ("authorizationProvider", class("authorization.provider.DefaultAuthorizationProvider")),
        ("authorizationMetadataProvider", of_policies),
    ]
}

/// Runs a script of `clients/`.
fn script(name: &str, args: &[&str], environment: &[(&str, &str)]) -> Result<String> {
    // One at a time: each wants a gigabyte and a core.
    static ONE: Mutex<()> = Mutex::new(());
    let _one = ONE.lock().unwrap_or_else(PoisonError::into_inner);
    let script = workspace().join("integration-tests/clients").join(name);
    let mut command = Command::new(script);
    command.args(args).envs(environment.iter().copied());
    let output = limited(&command).output().with_context(|| format!("cannot run {name}"))?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let complaint = String::from_utf8_lossy(&output.stderr);
        bail!("{name} {args:?} ended with {}:\n{said}\n{complaint}", output.status);
    }
    Ok(said)
}

/// The same command with an end, for programs that may wait for ever for what does not come.
fn limited(command: &Command) -> Command {
    let mut limited = Command::new("timeout");
    limited.args(["--kill-after=5", PROGRAM_SECONDS_MAX]);
    limited.arg(command.get_program()).args(command.get_args());
    limited.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    limited.stdin(Stdio::null());
    limited
}

/// A port of this process, with the two below and the one above it. A JVM binds it seconds later, so it is none that
/// the kernel gives to connections meanwhile.
pub fn free_port() -> Result<u16> {
    /// The fifth port of each block, which tells other tests that it is taken.
    static CLAIMS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
    for port in (30_002..32_700).step_by(5) {
        if let Some(claim) = bind(port + 2)
            && (port - 2..port + 2).all(|port| bind(port).is_some())
        {
            CLAIMS.lock().unwrap_or_else(PoisonError::into_inner).push(claim);
            return Ok(port);
        }
    }
    bail!("no ports are free between 30000 and 32700")
}

/// A JVM with the jars of a pom.
fn java(pom: Pom, home: &Path, heap: &str) -> Result<Command> {
    let jars = jars(pom)?;
    fs::create_dir_all(home)?;
    let mut command = Command::new("java");
    command.args([format!("-Xms{heap}"), format!("-Xmx{heap}")]);
    command.args(["-XX:+UseSerialGC", "-Dio.netty.tryReflectionSetAccessible=true"]).args(OPENS);
    command.arg(format!("-Duser.home={}", home.display()));
    command.arg("-cp").arg(jars.join("*")).env("ROCKETMQ_HOME", home);
    Ok(command)
}

/// The folder with the jars of a pom, resolved when they are first wanted.
fn jars((pom, release): Pom) -> Result<PathBuf> {
    let name = Path::new(pom).parent().and_then(Path::file_name).context("a pom in a folder")?;
    // The name has no dot, because the names of the lock and the download replace an extension.
    let version = release.map(|release| format!("-{}", release.0.replace('.', "_")));
    let name = format!("{}{}", name.display(), version.unwrap_or_default());
    let lib = workspace().join("target/stock").join(name);
    fs::create_dir_all(workspace().join("target/stock"))?;
    // Several tests, and programs of them, may want them at once.
    let one = fs::File::create(lib.with_extension("lock"))?;
    one.lock()?;
    if lib.exists() {
        return Ok(lib);
    }
    // Another name until all have come, so that a broken download is not taken for the whole.
    let coming = lib.with_extension("coming");
    let status = Command::new("mvn")
        .args(["-q", "-B", "-Dstyle.color=never", "dependency:copy-dependencies"])
        .args(release.map(|release| format!("-Drocketmq={}", release.0)))
        .arg("-DincludeScope=runtime")
        .arg(format!("-DoutputDirectory={}", coming.display()))
        .arg("-f")
        .arg(workspace().join(pom))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .status()
        .context("mvn does not start")?;
    ensure!(status.success(), "mvn could not resolve {pom}: {status}");
    fs::rename(&coming, &lib)?;
    Ok(lib)
}
