//! The processes of the two clusters, their disks, and the topics, users, rule, flow and mirror in them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use auth::Credentials;
use integration_tests::access;
use integration_tests::cluster::{self, Process, until, until_ok};
use integration_tests::demo::{
    GROUP, leading_controller, master_address, master_address_of, replicas,
};
use integration_tests::image::{FileSystem, Image, Scratch};
use integration_tests::link::Link;
use integration_tests::shell::{Shell, printed};
use tempfile::TempDir;

use crate::soak::disk::{self, CLEANING_PERCENT, IMAGE_BYTES, LOG_BYTES};

// Every port is free in the network namespace of the run.
pub(crate) const NAMESERVERS: [u16; 2] = [9876, 9877];
pub(crate) const CONTROLLERS: [u16; 3] = [9880, 9881, 9882];
pub(crate) const PROXIES: [u16; 2] = [8281, 8291];
const REPLICAS: [u16; 3] = [10_911, 10_921, 10_931];
const LONE_BROKER: u16 = 10_941;
pub(crate) const MIRROR_NAMESERVER: u16 = 9976;
const MIRROR_BROKER: u16 = 11_911;
const MIRROR_PROXY: u16 = 8181;
/// The HTTP port of a process is this far above its main port.
const HTTP_PORT_DISTANCE: u16 = 10_000;

/// The commands for each cluster run as the administrator.
pub(crate) const MAIN: Shell = shell(NAMESERVERS[0], PROXIES[0]);
pub(crate) const MIRROR: Shell = shell(MIRROR_NAMESERVER, MIRROR_PROXY);

pub(crate) const ADMIN: (&str, &str) = ("admin", "the secret of the administrator");
pub(crate) const APPLICATION: (&str, &str) = ("application", "the secret of the application");
pub(crate) const GUEST: (&str, &str) = ("guest", "the secret of the guest");

const LOG_FILE_BYTES: u64 = 1 << 20;
/// A disk with bulk messages has room for this many log files. They are large, because retention limits the files per cleanup.
const BULK_DISK_FILES: u64 = 32;
pub(crate) const BULK_TOPIC: &str = "bulk";
pub(crate) const BULK_QUEUES: usize = 4;

const DEFINITIONS: &str = include_str!("definitions.yaml");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Nameserver,
    Controller,
    /// A member of the group `broker-a`.
    Replica,
    /// The only member of `broker-b`, which is a master for the whole run.
    Broker,
    Proxy,
    /// The second cluster, in one process.
    Standalone,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// The first process of each role in the main cluster is never restarted, because a restart hides leaks.
    pub(crate) is_permanent: bool,
    pub(crate) address: SocketAddr,
    pub(crate) process: Process,
    /// False while a fault keeps the process down.
    pub(crate) is_up: bool,
    pub(crate) restarts: u32,
    pub(crate) disk: Image,
    /// The size of the disk, if this process stores the bulk messages.
    pub(crate) bulk_disk_bytes: Option<u64>,
    /// The room that the ballast leaves for the commit log.
    pub(crate) log_bytes: u64,
    pub(crate) log: PathBuf,
    /// The binary that the next start runs.
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
}

impl Node {
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.process = spawn_program(&self.program, &self.arguments, &self.log)?;
        self.is_up = true;
        self.restarts += 1;
        Ok(())
    }

    /// Waits for a clean exit after SIGTERM.
    pub(crate) fn await_exit(&mut self) -> Result<()> {
        let what = format!("the exit of {} after SIGTERM", self.name);
        let status = until(&what, || self.process.exit_status().transpose())??;
        ensure!(status.success(), "{} has ended with {status} after SIGTERM", self.name);
        Ok(())
    }

    pub(crate) fn http_address(&self) -> SocketAddr {
        address(self.address.port() + HTTP_PORT_DISTANCE)
    }
}

/// The binary of this source tree.
pub(crate) fn current_program() -> PathBuf {
    cluster::ferromq().get_program().into()
}

pub(crate) fn spawn(arguments: &[String], log: &Path) -> Result<Process> {
    spawn_program(&current_program(), arguments, log)
}

fn spawn_program(program: &Path, arguments: &[String], log: &Path) -> Result<Process> {
    let mut command = cluster::program(program);
    command.args(arguments);
    Process::start_with_log(command, log)
}

#[derive(Debug)]
pub(crate) struct Site<'a> {
    pub(crate) nodes: Vec<Node>,
    /// The network between some of the SDK's clients and each proxy.
    pub(crate) links: Vec<Link>,
    /// The binary of the previous release, with which all processes start and the clusters are set up.
    pub(crate) earlier: Option<PathBuf>,
    pub(crate) has_tiered_storage: bool,
    scratch: &'a Scratch,
    logs: &'a Path,
    bulk: Option<BulkStorage>,
}

/// The disks of the replicas and tiered storage in a run with bulk messages, which would not fit into memory.
#[derive(Debug)]
pub(crate) struct BulkStorage {
    folder: TempDir,
    disk_bytes: u64,
    /// The objects that begin before this log position have no bulk messages any more.
    discarded: u64,
}

impl BulkStorage {
    pub(crate) fn new(parent: &Path, disk_bytes: u64) -> Result<Self> {
        Ok(Self {
            folder: TempDir::with_prefix_in("soak-disks-", parent)?,
            disk_bytes,
            discarded: 0,
        })
    }
}

impl<'a> Site<'a> {
    pub(crate) fn new(scratch: &'a Scratch, logs: &'a Path, bulk: Option<BulkStorage>) -> Self {
        Self {
            nodes: Vec::new(),
            links: Vec::new(),
            earlier: None,
            has_tiered_storage: true,
            scratch,
            logs,
            bulk,
        }
    }

    pub(crate) fn start(&mut self) -> Result<()> {
        self.add(Role::Nameserver, &NAMESERVERS)?;
        self.add(Role::Controller, &CONTROLLERS)?;
        self.add(Role::Replica, &REPLICAS)?;
        self.add(Role::Standalone, &[MIRROR_BROKER])?;
        until_ok("the start of the brokers", || self.health())?;
        self.add(Role::Proxy, &PROXIES)?;
        for proxy in PROXIES {
            self.links.push(Link::transparent(address(proxy), Duration::ZERO)?);
        }
        let program = self.first_program();
        let command = |shell, line: &str, input: &str| command(&program, shell, line, input);
        create_users(&program, &MIRROR)?;
        // These topics exist before `broker-b`, so each has one order, and the faults of `broker-a` affect it.
        for topic in [
            "orders --queues 2",
            "forwarded --queues 1",
            "counted --queues 1",
            "steps --queues 2 --kind fifo",
            "stages --queues 2 --kind fifo",
        ] {
            command(&MAIN, &format!("topic create {topic}"), "")?;
        }
        for shell in [&MAIN, &MIRROR] {
            command(
                shell,
                "topic create journal --queues 1 --attribute retention.ms=604800000",
                "",
            )?;
            command(shell, "topic create ticks --queues 1 --attribute retention.ms=3000", "")?;
        }
        if self.bulk.is_some() {
            command(&MAIN, &format!("topic create {BULK_TOPIC} --queues {BULK_QUEUES}"), "")?;
        }
        let definitions = DEFINITIONS.replace("NAMESERVER", &address_list(&[MIRROR_NAMESERVER]));
        command(&MAIN, "apply -f -", &definitions.replace("SECRET", ADMIN.1))?;
        self.add(Role::Broker, &[LONE_BROKER])?;
        until_ok("the start of broker-b", || self.health())?;
        for line in [
            "topic create jobs --queues 2 --kind normal",
            "topic create tasks --queues 2 --kind normal",
            "topic create reminders --queues 2 --kind delay",
            "topic create payments --queues 2 --kind transaction",
            "topic create records --queues 1",
            "topic create transfers --queues 1",
            "group create jobs",
            "group create tasks",
            "group create reminders",
            "group create payments",
            "group create steps --ordered true",
            "group create stages --ordered true",
        ] {
            command(&MAIN, line, "")?;
        }
        create_users(&program, &MAIN)
    }

    pub(crate) fn first_program(&self) -> PathBuf {
        self.earlier.clone().unwrap_or_else(current_program)
    }

    fn add(&mut self, role: Role, ports: &[u16]) -> Result<()> {
        for (index, port) in ports.iter().enumerate() {
            let name = format!("{role:?}-{index}").to_lowercase();
            let bulk = self.bulk.as_ref().filter(|_| role == Role::Replica);
            let (folder, bytes, log_bytes) = match bulk {
                Some(it) => {
                    (it.folder.path(), it.disk_bytes, it.disk_bytes / 100 * (CLEANING_PERCENT - 5))
                }
                // A pop whose response was lost is repeated after a minute, and needs its message then.
                None if role == Role::Replica && !self.has_tiered_storage => {
                    (self.scratch.path(), IMAGE_BYTES, 3 * LOG_BYTES)
                }
                None => (self.scratch.path(), IMAGE_BYTES, LOG_BYTES),
            };
            let disk = Image::in_folder(self.scratch, folder, &name, FileSystem::Ext4, bytes)?;
            let archive = self.has_tiered_storage.then(|| self.archive());
            let arguments = arguments(role, *port, disk.path(), archive.as_deref(), bulk);
            let program = self.first_program();
            let log = self.logs.join(format!("{name}.log"));
            self.nodes.push(Node {
                name,
                role,
                is_permanent: index == 0 && role != Role::Standalone,
                address: address(*port),
                process: spawn_program(&program, &arguments, &log)?,
                is_up: true,
                restarts: 0,
                disk,
                bulk_disk_bytes: bulk.map(|it| it.disk_bytes),
                log_bytes,
                log,
                program,
                arguments,
            });
        }
        Ok(())
    }

    /// The directory of tiered storage.
    pub(crate) fn archive(&self) -> PathBuf {
        self.bulk
            .as_ref()
            .map_or_else(|| self.scratch.path(), |it| it.folder.path())
            .join("archive")
    }

    /// Shortens the logs with the bulk messages to about `bytes`, unless they are shorter. Returns their room for messages.
    pub(crate) fn limit_bulk_logs(&mut self, bytes: u64) -> u64 {
        let mut room = 0;
        for node in &mut self.nodes {
            let Some(disk_bytes) = node.bulk_disk_bytes else { continue };
            // The current file and the next one are allocated as a whole.
            let allocated = 2 * disk_bytes / BULK_DISK_FILES;
            room = bytes.min(node.log_bytes - allocated);
            node.log_bytes = room + allocated;
        }
        room
    }

    /// Removes the bulk messages before this log position from tiered storage, and checks the size of the rest.
    pub(crate) fn discard_bulk(&mut self, position: u64) -> Result<()> {
        let archive = self.archive();
        let local = self.local_log_start().unwrap_or(0);
        let Some(bulk) = &mut self.bulk else { return Ok(()) };
        let file_bytes = bulk.disk_bytes / BULK_DISK_FILES;
        let end = position.min(local) / file_bytes * file_bytes;
        if end > bulk.discarded {
            let objects = archive.join("DefaultCluster").join(GROUP).join("segments");
            disk::discard_bulk(&objects, &(bulk.discarded..end))?;
            bulk.discarded = end;
        }
        let behind = local.saturating_sub(position);
        ensure!(
            behind < bulk.disk_bytes / 2,
            "a bulk reader has {behind} unread bytes in tiered storage"
        );
        Ok(())
    }

    /// Succeeds if all processes listen, all replicas are in sync, and all nameservers know the masters.
    pub(crate) fn health(&self) -> Result<()> {
        for node in &self.nodes {
            TcpStream::connect(node.address)
                .with_context(|| format!("{} does not listen", node.name))?;
        }
        let group = replicas(&mut leading_controller(&CONTROLLERS.map(address))?)?;
        let in_sync = group.in_sync_replicas.iter().filter(|replica| replica.alive).count();
        ensure!(in_sync == REPLICAS.len(), "not all replicas are in sync: {group:?}");
        for nameserver in NAMESERVERS.map(address) {
            let routed = master_address(nameserver)?.to_string();
            ensure!(
                group.master_address.as_ref() == Some(&routed),
                "{nameserver} names {routed}: {group:?}"
            );
            if self.nodes.iter().any(|node| node.role == Role::Broker) {
                master_address_of(nameserver, "broker-b")?;
            }
        }
        master_address(address(MIRROR_NAMESERVER)).map(drop)
    }

    /// The first log position that a running replica has on its disk.
    pub(crate) fn local_log_start(&self) -> Option<u64> {
        let replicas = self.nodes.iter().filter(|node| node.role == Role::Replica && node.is_up);
        replicas.filter_map(|node| disk::log_start(node.disk.path())).min()
    }

    /// Fails if a process has ended without a fault.
    pub(crate) fn check_processes(&mut self) -> Result<()> {
        for node in self.nodes.iter_mut().filter(|node| node.is_up) {
            if let Some(status) = node.process.exit_status()? {
                bail!("{} has ended with {status}", node.name);
            }
        }
        Ok(())
    }
}

pub(crate) const fn address(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

pub(crate) fn address_list(ports: &[u16]) -> String {
    ports.iter().map(|port| address(*port).to_string()).collect::<Vec<_>>().join(";")
}

/// The command line of a process.
fn arguments(
    role: Role,
    port: u16,
    disk: &Path,
    archive: Option<&Path>,
    bulk: Option<&BulkStorage>,
) -> Vec<String> {
    let data = disk.join("data");
    let data = data.display();
    let nameservers = address_list(&NAMESERVERS);
    // Objects with holes must not expire, because the broker would read them to rewrite them. A small cache is full early.
    let (file_bytes, tier) = match bulk {
        Some(it) => (it.disk_bytes / BULK_DISK_FILES, "readAheadCacheSizeThresholdRate=0.125"),
        None => (LOG_FILE_BYTES, "tieredStoreFileReservedTime=1"),
    };
    let store = format!(
        "mappedFileSizeCommitLog={file_bytes} cleanFileForciblyEnable=true diskSpaceCleanForciblyRatio={CLEANING_PERCENT} fileReservedTime=1"
    );
    let tier = archive.map_or_else(String::new, |archive| {
        let archive = archive.display();
        format!("tieredStoreFilePath={archive} {tier} tieredStoreDeleteFileInterval=60000")
    });
    let broker = format!(
        "{store} listenPort={port} namesrvAddr={nameservers} storePathRootDir={data}/store \
         transactionCheckInterval=10000 {tier}"
    );
    let (command, settings) = match role {
        Role::Nameserver => {
            (format!("server nameserver --data {data}"), format!("listenPort={port}"))
        }
        Role::Controller => {
            let peers = CONTROLLERS.map(|port| format!("n{port}-{}", address(port))).join(";");
            let settings = format!("controllerDLegerSelfId=n{port} controllerDLegerPeers={peers}");
            (format!("server controller --data {data}"), settings)
        }
        Role::Replica => {
            let controllers = address_list(&CONTROLLERS);
            let group = format!(
                "brokerName={GROUP} enableControllerMode=true controllerAddr={controllers}"
            );
            ("server broker".to_owned(), format!("{broker} {group}"))
        }
        Role::Broker => ("server broker".to_owned(), format!("{broker} brokerName=broker-b")),
        Role::Proxy => (
            format!("server proxy --namesrv {nameservers}"),
            format!("grpcServerPort={port} remotingListenPort={}", port - 1),
        ),
        Role::Standalone => (
            format!(
                "server standalone --data {data} --nameserver-port {MIRROR_NAMESERVER} --broker-port {port} \
                 --proxy-port {MIRROR_PROXY}"
            ),
            // Without replicas, only this flush mode survives a power cut.
            format!("{store} flushDiskType=SYNC_FLUSH"),
        ),
    };
    let mut access = access::of_others().to_vec();
    if matches!(role, Role::Replica | Role::Broker | Role::Standalone) {
        access.extend(access::of_broker(&Credentials::new(ADMIN.0, ADMIN.1)));
    }
    let access = access.into_iter().map(|(key, value)| format!("{key}={value}"));
    let settings = format!("{settings} httpPort={}", port + HTTP_PORT_DISTANCE);
    let settings = settings.split_whitespace().map(str::to_owned).chain(access);
    command.split(' ').map(str::to_owned).chain(settings.map(|it| format!("--set={it}"))).collect()
}

const fn shell(nameserver: u16, proxy: u16) -> Shell {
    Shell { nameserver: address(nameserver), proxy: address(proxy), user: Some(ADMIN) }
}

fn create_users(program: &Path, shell: &Shell) -> Result<()> {
    for (name, secret) in [APPLICATION, GUEST] {
        command(program, shell, &format!("user create {name}"), secret)?;
    }
    command(program, shell, &format!("user allow {} Topic:* Group:*", APPLICATION.0), "")?;
    command(program, shell, &format!("user allow {} Topic:orders --actions Sub", GUEST.0), "")
}

/// Repeats a command until it succeeds, because the servers may still be starting.
pub(crate) fn command(program: &Path, shell: &Shell, line: &str, input: &str) -> Result<()> {
    until_ok(line, || {
        let output = shell.run_with(cluster::program(program), line, input);
        ensure!(output.status.success(), "{}", printed(&output));
        Ok(())
    })
}
