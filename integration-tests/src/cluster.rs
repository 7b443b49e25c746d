//! Real processes on free ports: started, awaited by what they print, killed, started again; gone when dropped.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use remoting::clock;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::access;
use crate::suites::{Deployment, Side};

/// How long a process of ours may take to start or to end before a test calls it stuck.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A process whose lines are read; it does not outlive this value.
#[derive(Debug)]
pub struct Process {
    child: Child,
    lines: Receiver<String>,
    said: Arc<Mutex<String>>,
    name: String,
}

impl Process {
    /// Starts `command` and reads what it prints, on either stream.
    pub fn start(mut command: Command) -> Result<Self> {
        let name = Path::new(command.get_program()).display().to_string();
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        let (sender, lines) = mpsc::channel();
        let said = Arc::<Mutex<String>>::default();
        let streams: [Option<Box<dyn Read + Send>>; 2] = [
            child.stdout.take().map(|stream| Box::new(stream) as _),
            child.stderr.take().map(|stream| Box::new(stream) as _),
        ];
        for stream in streams.into_iter().flatten() {
            let sender = sender.clone();
            let said = said.clone();
            std::thread::spawn(move || {
                for line in BufReader::new(stream).lines().map_while(Result::ok) {
                    let mut said = said.lock().unwrap_or_else(PoisonError::into_inner);
                    said.push_str(&line);
                    said.push('\n');
                    drop(said);
                    // Nobody may want lines any more; they are kept in `said`.
                    let _ = sender.send(line);
                }
            });
        }
        Ok(Self { child, lines, said, name })
    }

    /// Starts `command` and appends its output to a file, which suits long runs. Its lines cannot be read here.
    pub fn start_with_log(mut command: Command, log: &Path) -> Result<Self> {
        let name = Path::new(command.get_program()).display().to_string();
        let log = fs::File::options().create(true).append(true).open(log)?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        Ok(Self { child, lines: mpsc::channel().1, said: Arc::default(), name })
    }

    /// Waits for a line that `wanted` makes something of, unless one has been said already: lines of the two
    /// pipes come in any order.
    pub fn line<T>(&self, wanted: impl Fn(&str) -> Option<T>) -> Result<T> {
        self.line_within(PATIENCE, wanted)
    }

    pub fn line_within<T>(
        &self,
        patience: Duration,
        wanted: impl Fn(&str) -> Option<T>,
    ) -> Result<T> {
        if let Some(found) = self.said().lines().find_map(&wanted) {
            return Ok(found);
        }
        let started = clock::instant();
        loop {
            let left = patience.saturating_sub(started.elapsed());
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    if let Some(found) = wanted(&line) {
                        return Ok(found);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    bail!(
                        "{} did not say it within {patience:?}; it said:\n{}",
                        self.name,
                        self.said()
                    )
                }
                Err(RecvTimeoutError::Disconnected) => {
                    bail!("{} ended; it said:\n{}", self.name, self.said())
                }
            }
        }
    }

    /// Everything it has said so far.
    pub fn said(&self) -> String {
        self.said.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// SIGTERM; what it does then is for the caller to await.
    pub fn terminate(&self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        Ok(())
    }

    /// SIGHUP, at which a server reads its configuration file again.
    pub fn hang_up(&self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::HUP)?;
        Ok(())
    }

    /// SIGCONT, which ends a freeze.
    pub fn resume(&self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::CONT)?;
        Ok(())
    }

    /// The exit status, or `None` while the process runs.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Waits until it has ended: both its streams, then itself.
    pub fn ended(&mut self) -> Result<ExitStatus> {
        let started = clock::instant();
        loop {
            let left = PATIENCE.saturating_sub(started.elapsed());
            match self.lines.recv_timeout(left) {
                Ok(_) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(self.child.wait()?),
                Err(RecvTimeoutError::Timeout) => {
                    bail!("{} goes on after {PATIENCE:?}; it said:\n{}", self.name, self.said())
                }
            }
        }
    }

    /// Whether it still runs, or how it ended, and the last it said: what a failed test wants to know.
    pub fn condition(&mut self) -> String {
        const LINES: usize = 20;
        let state = match self.child.try_wait() {
            Ok(None) => "still runs".to_owned(),
            Ok(Some(status)) => format!("ended with {status}"),
            Err(error) => format!("cannot be asked: {error}"),
        };
        let said = self.said();
        let lines: Vec<&str> = said.lines().collect();
        let last = lines[lines.len().saturating_sub(LINES)..].join("\n");
        format!("{} {state}; it said:\n{last}", self.name)
    }

    /// Memory in use, as the kernel counts it.
    pub fn resident_bytes(&self) -> Result<u64> {
        status_bytes(self.id(), "VmRSS:")
    }
}

/// A size in the kernel's status of a process.
pub fn status_bytes(process: u32, name: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|rest| rest.split_whitespace().next());
    Ok(kib.with_context(|| format!("no {name}"))?.parse::<u64>()? * 1024)
}

/// The user and system time of a process, with all its threads.
pub fn cpu_seconds(process: u32) -> Result<f64> {
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("the process has no name")?;
    let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? / TICKS_PER_SECOND)
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Lets others work before a question is asked once more: what is waited for needs the cores itself.
pub fn a_moment() {
    const MOMENT: Duration = Duration::from_millis(10);
    std::thread::sleep(MOMENT);
}

/// The result of one check of a condition: `bool`, or an `Option` with the value that was awaited.
pub trait Observation {
    type Value;

    fn value(self) -> Option<Self::Value>;
}

impl Observation for bool {
    type Value = ();

    fn value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn value(self) -> Self {
        self
    }
}

/// Polls `check` until its condition holds. `what` names the condition in the failure.
///
/// # Panics
/// After three times [`PATIENCE`], which allows for several process starts on a busy machine.
#[track_caller]
pub fn wait_until<O: Observation>(what: &str, check: impl FnMut() -> O) -> O::Value {
    match poll(3 * PATIENCE, what, check) {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

/// Like [`wait_until`], for programs: returns an error after [`PATIENCE`].
pub fn until<T>(what: &str, check: impl FnMut() -> Option<T>) -> Result<T> {
    poll(PATIENCE, what, check)
}

fn poll<O: Observation>(
    limit: Duration,
    what: &str,
    mut check: impl FnMut() -> O,
) -> Result<O::Value> {
    let started = clock::instant();
    loop {
        if let Some(value) = check().value() {
            return Ok(value);
        }
        ensure!(started.elapsed() < limit, "timed out after {limit:?}: {what}");
        a_moment();
    }
}

/// Repeats an attempt until it succeeds. After [`PATIENCE`], the last error is returned.
pub fn until_ok<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let started = clock::instant();
    loop {
        let outcome = attempt();
        if outcome.is_ok() || started.elapsed() >= PATIENCE {
            return outcome.with_context(|| format!("timed out after {PATIENCE:?}: {what}"));
        }
        a_moment();
    }
}

/// Our nameserver and broker in one process.
#[derive(Debug)]
pub struct Standalone {
    pub process: Process,
    pub nameserver: SocketAddr,
    pub broker: SocketAddr,
    pub proxy: SocketAddr,
}

impl Standalone {
    /// Starts on `data` and waits until it says it is ready.
    pub fn start(data: &Path, settings: &[(&str, &str)]) -> Result<Self> {
        Self::ready(Process::start(Self::command(data, settings))?)
    }

    /// The same for a process that was started in another way.
    pub fn ready(process: Process) -> Result<Self> {
        let address = |line: &str, name: &str| {
            line.trim().strip_prefix(name)?.split_whitespace().next()?.parse().ok()
        };
        let nameserver = process.line(|line| address(line, "nameserver "))?;
        let broker = process.line(|line| address(line, "broker "))?;
        let proxy = process.line(|line| address(line, "proxy "))?;
        Ok(Self { process, nameserver, broker, proxy })
    }

    /// The command line, on free ports.
    pub fn command(data: &Path, settings: &[(&str, &str)]) -> Command {
        let mut command = ferromq();
        command.args(["server", "standalone", "--nameserver-port", "0", "--broker-port", "0"]);
        command.args(["--proxy-port", "0", "--data"]);
        command.arg(data);
        set(&mut command, settings);
        if let Some(user) = access::user() {
            set(&mut command, &access::of_broker(&user));
        }
        command
    }
}

/// Our nameserver, broker and proxy, each a process.
#[derive(Debug)]
pub struct Cluster {
    pub processes: [Process; 3],
    pub nameserver: SocketAddr,
    pub proxy: SocketAddr,
    _data: TempDir,
}

impl Cluster {
    /// Starts on a folder of its own and waits until all are ready.
    pub fn start() -> Result<Self> {
        let data = tempfile::tempdir()?;
        let (name_server, nameserver) = nameserver(&data.path().join("nameserver"))?;
        // Nobody has to wait half a minute to be asked about a transaction.
        let settings = [("enablePropertyFilter", "true"), ("transactionCheckInterval", "5000")];
        let (broker_process, _) =
            broker(&data.path().join("broker"), &nameserver.to_string(), &settings)?;
        let (proxy_process, proxy) = proxy(nameserver, &[])?;
        Ok(Self {
            processes: [name_server, broker_process, proxy_process],
            nameserver,
            proxy,
            _data: data,
        })
    }

    /// Where clients find it.
    pub fn deployment(&self, tls: bool) -> Deployment {
        let endpoints = self.proxy.to_string();
        Deployment { side: Side::Ours, nameserver: self.nameserver, endpoints, tls }
    }
}

fn set(command: &mut Command, settings: &[(&str, impl std::fmt::Display)]) {
    for (key, value) in settings {
        command.arg("--set").arg(format!("{key}={value}"));
    }
}

/// Our nameserver alone.
pub fn nameserver(data: &Path) -> Result<(Process, SocketAddr)> {
    nameserver_with(data, &[])
}

/// The same with settings of its own.
pub fn nameserver_with(data: &Path, settings: &[(&str, &str)]) -> Result<(Process, SocketAddr)> {
    let mut command = ferromq();
    command.args(["server", "nameserver"]).arg("--data").arg(data).args(["--set", "listenPort=0"]);
    set(&mut command, settings);
    if access::user().is_some() {
        set(&mut command, &access::of_others());
    }
    let process = Process::start(command)?;
    let address = process.line(|line| logged_address(line, "the nameserver is ready"))?;
    Ok((process, address))
}

/// Each log file after the first is preallocated as a whole. With the default size, tests that run side by side could
/// fill a disk.
static HAS_SMALL_LOG_FILES: AtomicBool = AtomicBool::new(true);

/// The size that [`broker`] gives its log files. A stock broker needs the same setting to open that store.
pub const SMALL_LOG_FILES: (&str, &str) = ("mappedFileSizeCommitLog", "67108864");

/// The setting of a benchmark. The peers do not wait for their disks either.
pub const ASYNC_FLUSH: (&str, &str) = ("flushDiskType", "ASYNC_FLUSH");

/// Lets [`broker`] keep the default size of log files, as a measurement needs.
pub fn use_default_log_files() {
    HAS_SMALL_LOG_FILES.store(false, Ordering::Relaxed);
}

/// Our broker alone.
pub fn broker(
    data: &Path,
    namesrv: &str,
    settings: &[(&str, &str)],
) -> Result<(Process, SocketAddr)> {
    let mut command = ferromq();
    command.args(["server", "broker", "--namesrv", namesrv, "--set", "listenPort=0", "--set"]);
    command.arg(format!("storePathRootDir={}", data.display()));
    if HAS_SMALL_LOG_FILES.load(Ordering::Relaxed) {
        set(&mut command, &[SMALL_LOG_FILES]);
    }
    set(&mut command, settings);
    if let Some(user) = access::user() {
        set(&mut command, &access::of_broker(&user));
        set(&mut command, &access::of_others());
    }
    let process = Process::start(command)?;
    let address = process.line(|line| logged_address(line, "broker ready"))?;
    Ok((process, address))
}

/// The key with which the proxies of tests seal secrets. The setting `eventKeyFile` replaces it, and may be empty.
pub const EVENT_KEY_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/events.key");

/// Our proxy alone; both kinds of clients come in at its address.
pub fn proxy(namesrv: SocketAddr, settings: &[(&str, &str)]) -> Result<(Process, SocketAddr)> {
    proxy_of(ferromq(), namesrv, settings)
}

/// Like [`proxy`]. If `number` is odd, the proxy is of the previous release whose program `FERROMQ_BEFORE` names, if any.
pub fn mixed_proxy(
    number: usize,
    namesrv: SocketAddr,
    settings: &[(&str, &str)],
) -> Result<(Process, SocketAddr)> {
    let previous = std::env::var_os("FERROMQ_BEFORE").filter(|_| number % 2 == 1);
    proxy_of(previous.map_or_else(ferromq, program), namesrv, settings)
}

fn proxy_of(
    mut command: Command,
    namesrv: SocketAddr,
    settings: &[(&str, &str)],
) -> Result<(Process, SocketAddr)> {
    command.args(["server", "proxy", "--namesrv", &namesrv.to_string()]);
    for port in ["grpcServerPort=0", "remotingListenPort=0"] {
        command.args(["--set", port]);
    }
    if settings.iter().all(|(key, _)| *key != "eventKeyFile") {
        set(&mut command, &[("eventKeyFile", EVENT_KEY_FILE)]);
    }
    set(&mut command, settings);
    if access::user().is_some() {
        set(&mut command, &access::of_others());
    }
    let process = Process::start(command)?;
    let address = process.line(|line| logged_address(line, "proxy ready"))?;
    Ok((process, address))
}

/// `address=…` of a log line with this sentence.
pub fn logged_address(line: &str, sentence: &str) -> Option<SocketAddr> {
    let (_, rest) = line.split_once(sentence)?;
    rest.split_whitespace().find_map(|word| word.strip_prefix("address=")?.parse().ok())
}

/// The `ferromq` binary of the profile these tests were built with, built now if it is not.
pub fn ferromq() -> Command {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    program(BUILT.get_or_init(|| build().expect("the tests cannot run without the binary")))
}

/// A `ferromq` binary, such as that of the previous release.
pub fn program(path: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(path);
    // What it logs is read here.
    command.env("NO_COLOR", "1");
    // Progress lines would depend on the speed of the machine.
    command.env("FERROMQ_PROGRESS", "false");
    command
}

fn build() -> Result<PathBuf> {
    if let Some(given) = std::env::var_os("CARGO_BIN_EXE_ferromq") {
        return Ok(given.into());
    }
    let folder = cargo(&["build", "--package", "ferromq", "--bin", "ferromq"])?;
    Ok(folder.join("ferromq"))
}

/// What `cargo install` puts below `root`, with as little to compile as for [`ferromq`].
pub fn install(root: &Path) -> Result<PathBuf> {
    let path = root.to_str().context("the path is no text")?;
    cargo(&["install", "--locked", "--path", "tools", "--root", path])?;
    Ok(root.join("bin/ferromq"))
}

/// Runs cargo with the profile and the target folder of these tests; returns where programs are built.
fn cargo(arguments: &[&str]) -> Result<PathBuf> {
    let own = std::env::current_exe()?;
    // A program lies in target/PROFILE, and a test below target/PROFILE/build.
    let folder = own.ancestors().find(|folder| folder.join("build").is_dir());
    let folder =
        folder.context("the program is not in Cargo's folder; set CARGO_BIN_EXE_ferromq")?;
    let profile = folder.file_name().and_then(|name| name.to_str()).context("no profile")?;
    let target = folder.parent().context("no target folder")?;
    let profile = if profile == "debug" { "dev" } else { profile };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // Cargo has set these for this program. The build script of `ring` watches them, and all that uses it would be
    // compiled again: now, and once more by the next command of the user.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    let built = command
        .args(arguments)
        .args(["--quiet", "--profile", profile])
        .arg("--target-dir")
        .arg(target)
        .current_dir(workspace())
        .status()?;
    ensure!(built.success(), "cargo {} failed", arguments.join(" "));
    Ok(folder.to_owned())
}

/// The folder of the whole project.
pub fn workspace() -> &'static Path {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().expect("integration-tests lies in the workspace")
}

/// The folders of the crates of the workspace, relative to [`workspace`].
pub fn crate_folders() -> Result<Vec<String>> {
    let manifest = fs::read_to_string(workspace().join("Cargo.toml"))?;
    let members = manifest.split_once("members = [").and_then(|(_, rest)| rest.split_once(']'));
    let (members, _) = members.context("Cargo.toml lists no members")?;
    Ok(members.split('"').skip(1).step_by(2).map(str::to_owned).collect())
}
