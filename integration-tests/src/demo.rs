//! `ferromq demo cluster`, and producers that are as patient with it as official clients.

use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use protocol::body::{BrokerReplicasInfo, ClusterInfo, ReplicasInfo};
use protocol::header::controller::{ElectMaster, GetMetaDataReply};
use protocol::header::send::Send;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use rustix::process::Pid;
use tempfile::TempDir;

use crate::ask;
use crate::cluster::{self, PATIENCE, Process, a_moment};
use crate::wire::Wire;

/// The group of brokers that is tried.
pub const GROUP: &str = "broker-a";
/// Between the end of one send and the next.
const BETWEEN_SENDS: Duration = Duration::from_millis(20);
/// How long a producer waits for an answer.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Eleven processes, which end with this value.
#[derive(Debug)]
pub struct Demo {
    pub process: Process,
    pub nameserver: SocketAddr,
    pub controllers: Vec<SocketAddr>,
    /// The remoting port of a proxy.
    pub proxy: SocketAddr,
    pub data: TempDir,
    _claim: TcpListener,
}

impl Drop for Demo {
    fn drop(&mut self) {
        #[allow(clippy::print_stderr, reason = "the output explains a failed test")]
        if std::thread::panicking() {
            eprintln!("{}", self.process.condition());
        }
        // Killed, it would leave its processes behind.
        let _ = self.process.terminate();
        let _ = self.process.ended();
    }
}

/// A broker of the group as the demo names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub pid: Pid,
}

impl Demo {
    /// Starts one whose brokers have these settings. What is killed comes back after two seconds.
    pub fn start(settings: &[(&str, &str)]) -> Result<Self> {
        Self::start_with(settings, &[])
    }

    /// Like [`Self::start`], with environment variables for all processes.
    pub fn start_with(settings: &[(&str, &str)], variables: &[(&str, &str)]) -> Result<Self> {
        let mut command = cluster::ferromq();
        command.envs(variables.iter().copied());
        Self::start_program(command, settings)
    }

    /// Like [`Self::start`], with this `ferromq` binary.
    pub fn start_program(mut command: Command, settings: &[(&str, &str)]) -> Result<Self> {
        let data = tempfile::tempdir()?;
        let (first, claim) = free_ports()?;
        command.args(["demo", "cluster", "--data"]).arg(data.path());
        command.args(["--first-port", &first.to_string(), "--again", "2s", "--send", "0"]);
        for (key, value) in settings {
            command.arg("--set").arg(format!("{key}={value}"));
        }
        let process = Process::start(command)?;
        let at = |port| SocketAddr::from(([127, 0, 0, 1], first + port));
        let controllers = (3..6).map(at).collect();
        Ok(Self { process, nameserver: at(0), controllers, proxy: at(7), data, _claim: claim })
    }

    /// Where clients reach a broker of the group.
    pub fn broker(&self, at: u16) -> SocketAddr {
        SocketAddr::new(self.nameserver.ip(), self.nameserver.port() + 20 + 10 * at)
    }

    /// The master, once all three replicas are in sync.
    pub fn master(&self) -> Result<Member> {
        self.master_but("")
    }

    /// The same once it is another one than this.
    pub fn master_but(&self, before: &str) -> Result<Member> {
        self.master_of(GROUP, before)
    }

    /// Like [`Self::master_but`], for either group.
    pub fn master_of(&self, group: &str, before: &str) -> Result<Member> {
        let started = clock::instant();
        let start = format!("{group}: master ");
        loop {
            let said = self.process.said();
            let last = said.lines().rfind(|line| line.contains(&format!("{group}: ")));
            if let Some(line) = last.filter(|line| line.matches(&format!("{group}-")).count() == 4)
                && let Some((_, rest)) = line.split_once(&start)
                && let Some((name, rest)) = rest.split_once(" (kill -9 ")
                && name != before
                && let Some(pid) = rest.split(')').next().and_then(|pid| pid.parse().ok())
            {
                let pid = Pid::from_raw(pid).context("a process has no number")?;
                return Ok(Member { name: name.to_owned(), pid });
            }
            ensure!(started.elapsed() < 2 * PATIENCE, "no master with all in sync:\n{said}");
            a_moment();
        }
    }

    /// Where the nameserver says that the master is.
    pub fn connect(&self) -> Result<Wire> {
        Wire::connect(master_address(self.nameserver)?)
    }
}

/// The brokers that a nameserver lists.
pub(crate) fn cluster_info(nameserver: SocketAddr) -> Result<ClusterInfo> {
    let info =
        Wire::connect(nameserver)?.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new())?;
    Ok(json::read(&info)?)
}

/// Where a nameserver says that the master of [`GROUP`] is.
pub fn master_address(nameserver: SocketAddr) -> Result<SocketAddr> {
    master_address_of(nameserver, GROUP)
}

/// Like [`master_address`], for any group.
pub fn master_address_of(nameserver: SocketAddr, group: &str) -> Result<SocketAddr> {
    let info = cluster_info(nameserver)?;
    let group = info.broker_addr_table.get(group).context("the group is not known")?;
    Ok(group.broker_addrs.get(&0).context("the group has no master")?.parse()?)
}

/// A connection to the controller that leads.
pub fn leading_controller(controllers: &[SocketAddr]) -> Result<Wire> {
    for address in controllers {
        let Ok(mut wire) = Wire::connect(*address) else { continue };
        let request = protocol::frame::Command::request(
            RequestCode::ControllerGetMetadataInfo.to_wire(),
            &protocol::header::Empty {},
        );
        let reply = wire.call(request)?;
        if reply.fields.read::<GetMetaDataReply>()?.is_leader {
            return Ok(wire);
        }
    }
    bail!("no controller leads")
}

/// What the controllers have agreed on.
pub fn replicas(controller: &mut Wire) -> Result<ReplicasInfo> {
    let names = json::write(&[GROUP], Dialect::Fastjson);
    let info = controller.ask_plain(RequestCode::ControllerGetSyncStateData, names)?;
    let mut info: BrokerReplicasInfo = json::read(&info)?;
    info.replicas_info_table.remove(GROUP).context("the group is not known")
}

/// Makes another member of the in-sync set master, as `mqadmin electMaster` does.
pub fn switch_master(controllers: &[SocketAddr]) -> Result<()> {
    let mut controller = leading_controller(controllers)?;
    let group = replicas(&mut controller)?;
    let others = group.in_sync_replicas.iter().map(|replica| replica.broker_id);
    let another = others.filter(|id| Some(*id) != group.master_broker_id).min();
    controller.ask(&ElectMaster {
        cluster_name: "DefaultCluster".to_owned(),
        broker_name: GROUP.to_owned(),
        broker_id: another.context("nobody else is in sync")?,
        designate_elect: true,
        invoke_time: Some(clock::now_ms()),
    })?;
    Ok(())
}

/// How a producer finds whom to send to.
#[derive(Debug, Clone, Copy)]
pub enum Way {
    /// It asks a nameserver for the master, again and again.
    Route { nameserver: SocketAddr, every: Duration },
    /// It always sends here.
    Proxy(SocketAddr),
}

/// One send.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    pub number: usize,
    pub begun: Instant,
    pub ended: Instant,
    pub acknowledged: bool,
}

/// Sends numbered messages one after the other, without trying any again, until `end`.
pub fn produce(topic: &str, way: Way, end: &AtomicBool) -> Vec<Sent> {
    let known = Mutex::new(None);
    let mut sent = Vec::new();
    let find = || match way {
        Way::Route { nameserver, .. } => master_address(nameserver).ok(),
        Way::Proxy(address) => Some(address),
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let Way::Route { every, .. } = way else { return };
            let mut asked = clock::instant();
            while !end.load(Ordering::Relaxed) {
                a_moment();
                if asked.elapsed() >= every {
                    asked = clock::instant();
                    if let Some(found) = find() {
                        *known.lock().unwrap_or_else(PoisonError::into_inner) = Some(found);
                    }
                }
            }
        });
        *known.lock().unwrap_or_else(PoisonError::into_inner) = find();
        let mut wire: Option<(SocketAddr, Wire)> = None;
        for number in 0.. {
            if end.load(Ordering::Relaxed) {
                break;
            }
            let begun = clock::instant();
            let to = *known.lock().unwrap_or_else(PoisonError::into_inner);
            let mut one = wire.take().filter(|(address, _)| Some(*address) == to);
            if let (None, Some(to)) = (&one, to) {
                one = Wire::connect(to).ok().map(|wire| (to, wire));
            }
            let reply = one.as_mut().and_then(|(_, wire)| {
                wire.stream.set_read_timeout(Some(SEND_TIMEOUT)).ok()?;
                // Proxies want to know for which broker a message is.
                let send = Send { broker_name: Some(GROUP), ..Send::plain("tests", topic, 0) };
                let body = number.to_string().into_bytes();
                wire.call(ask::send(RequestCode::SendMessageV2, &send, body)).ok()
            });
            let acknowledged =
                reply.as_ref().is_some_and(|it| it.code == ReplyCode::Success.to_wire());
            // After a refusal the connection is as good as before.
            wire = one.filter(|_| reply.is_some());
            sent.push(Sent { number, begun, ended: clock::instant(), acknowledged });
            std::thread::sleep(BETWEEN_SENDS);
        }
    });
    sent
}

/// How many sends failed, and how long it was at most from the begin of one that failed to the next success.
pub fn failures(sent: &[Sent]) -> (usize, Duration) {
    let mut first = None;
    let mut longest = Duration::ZERO;
    for one in sent {
        if !one.acknowledged {
            first.get_or_insert(one.begun);
        } else if let Some(first) = first.take() {
            longest = longest.max(one.ended - first);
        }
    }
    // It has not come back.
    if let (Some(first), Some(last)) = (first, sent.last()) {
        longest = longest.max(last.ended - first);
    }
    (sent.iter().filter(|one| !one.acknowledged).count(), longest)
}

/// The longest time between two successes, also where no send failed but one was kept waiting.
pub fn longest_pause(sent: &[Sent]) -> Duration {
    let ends: Vec<Instant> = sent.iter().filter(|it| it.acknowledged).map(|it| it.ended).collect();
    let pauses = ends.windows(2).map(|two| (two[1] - two[0]).saturating_sub(BETWEEN_SENDS));
    pauses.fold(failures(sent).1, Duration::max)
}

/// The first of a hundred ports, below those that the kernel gives away by itself.
/// They are taken for as long as the listener on the last of them lives.
pub fn free_ports() -> Result<(u16, TcpListener)> {
    let own = (std::process::id() % 100) as u16;
    let mut firsts = (0..100).map(|step| 20_000 + (own + step) % 100 * 100);
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
    let claim = |first: u16| {
        let claim = bind(first + 99)?;
        bind(first).map(|_| (first, claim))
    };
    firsts.find_map(claim).context("no free ports")
}
