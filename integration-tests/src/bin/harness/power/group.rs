//! Three machines with a broker and possibly a controller each, and a nameserver that keeps running.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{self, Process, until_ok};
use integration_tests::demo::{GROUP, leading_controller, master_address, replicas};
use integration_tests::image::{FileSystem, Image, Scratch};
use tempfile::TempDir;

use crate::power::plan::{Roles, Setup};

/// Small, so that many rounds begin a new log file.
const LOG_FILE_BYTES: u64 = 256 * 1024;
/// Below the ports that the kernel assigns by itself. Each group has the next hundred.
const FIRST_PORT: u16 = 10_000;

/// A broker or a controller with its own disk.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) process: Process,
    pub(crate) disk: Image,
    arguments: Vec<String>,
    /// The output of its earlier processes.
    earlier_output: String,
}

impl Node {
    /// `settings` are separated by spaces. `folder_key` is the setting that names the data folder.
    fn start(role: &str, port: u16, disk: Image, folder_key: &str, settings: &str) -> Result<Self> {
        let settings =
            format!("{settings} httpPort=off {folder_key}={}/store", disk.path().display());
        let settings = settings.split_whitespace().map(|it| format!("--set={it}"));
        let arguments: Vec<String> =
            ["server", role].map(str::to_owned).into_iter().chain(settings).collect();
        Ok(Self {
            name: format!("{role}-{port}"),
            address: ([127, 0, 0, 1], port).into(),
            process: spawn(&arguments)?,
            disk,
            arguments,
            earlier_output: String::new(),
        })
    }

    /// Starts the process again after it has ended.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.earlier_output += &self.process.said();
        self.earlier_output += "---- restart ----\n";
        self.process = spawn(&self.arguments)?;
        Ok(())
    }

    pub(crate) fn is_listening(&self) -> bool {
        TcpStream::connect(self.address).is_ok()
    }

    pub(crate) fn log_folder(&self) -> PathBuf {
        self.disk.path().join("store/commitlog")
    }

    /// Everything that its processes have printed.
    pub(crate) fn output(&self) -> String {
        format!("{}{}", self.earlier_output, self.process.said())
    }
}

fn spawn(arguments: &[String]) -> Result<Process> {
    let mut command = cluster::ferromq();
    command.args(arguments);
    Process::start(command)
}

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) brokers: Vec<Node>,
    /// Empty with fixed roles.
    pub(crate) controllers: Vec<Node>,
    pub(crate) nameserver: SocketAddr,
    /// The log at the end of the last round, which was on every disk.
    pub(crate) settled_log: Vec<u8>,
    _nameserver: Process,
    _data: TempDir,
}

impl Group {
    /// `slot` differs between groups that run at the same time.
    pub(crate) fn start(
        scratch: &Scratch,
        file_system: FileSystem,
        setup: Setup,
        slot: u16,
    ) -> Result<Self> {
        let data = tempfile::tempdir_in(scratch.path())?;
        let (process, nameserver) = cluster::nameserver(data.path())?;
        let first_port = FIRST_PORT + 100 * slot;
        let disk = |port: u16| Image::create(scratch, &port.to_string(), file_system);
        let ports = first_port..first_port + if setup.roles == Roles::Controller { 3 } else { 0 };
        let list = |item: fn(u16) -> String| ports.clone().map(item).collect::<Vec<_>>().join(";");
        let peers = list(|port| format!("n{port}-127.0.0.1:{port}"));
        let addresses = list(|port| format!("127.0.0.1:{port}"));
        let controllers = ports.clone().map(|port| {
            let settings = format!("controllerDLegerSelfId=n{port} controllerDLegerPeers={peers}");
            Node::start("controller", port, disk(port)?, "controllerStorePath", &settings)
        });
        let controllers = controllers.collect::<Result<_>>()?;
        let brokers = (0..3).map(|id| {
            let port = first_port + 10 * (id + 1);
            let role = match (setup.roles, id) {
                (Roles::Controller, _) => {
                    format!("enableControllerMode=true controllerAddr={addresses}")
                }
                (Roles::Fixed2, 0) => "brokerRole=SYNC_MASTER".to_owned(),
                (Roles::Fixed3, 0) => "brokerRole=SYNC_MASTER inSyncReplicas=3".to_owned(),
                _ => format!("brokerRole=SLAVE brokerId={id}"),
            };
            let settings = format!(
                "{role} brokerName={GROUP} listenPort={port} namesrvAddr={nameserver} \
                 {} mappedFileSizeCommitLog={LOG_FILE_BYTES}",
                setup.flush.setting()
            );
            Node::start("broker", port, disk(port)?, "storePathRootDir", &settings)
        });
        let brokers = brokers.collect::<Result<_>>()?;
        let settled_log = Vec::new();
        Ok(Self {
            brokers,
            controllers,
            nameserver,
            settled_log,
            _nameserver: process,
            _data: data,
        })
    }

    /// Waits until clients find a master and the controllers count all brokers as in sync. Returns the master's index.
    pub(crate) fn master(&self) -> Result<usize> {
        until_ok("a master with all replicas in sync", || self.current_master())
    }

    fn current_master(&self) -> Result<usize> {
        let routed = master_address(self.nameserver)?;
        if !self.controllers.is_empty() {
            let addresses: Vec<_> = self.controllers.iter().map(|node| node.address).collect();
            let agreed = replicas(&mut leading_controller(&addresses)?)?;
            let in_sync = agreed.in_sync_replicas.iter().filter(|it| it.alive).count();
            ensure!(
                in_sync == self.brokers.len() && agreed.master_address == Some(routed.to_string()),
                "the route names {routed}, and the controller has {agreed:?}"
            );
        }
        let master = self.brokers.iter().position(|node| node.address == routed);
        master.with_context(|| format!("the route names {routed}, which is not in the group"))
    }

    /// The broker of each of these machines, and its controller if `with_controllers` is set.
    pub(crate) fn nodes(&mut self, machines: &[usize], with_controllers: bool) -> Vec<&mut Node> {
        let controllers = self.controllers.iter_mut().enumerate().filter(|_| with_controllers);
        let all = controllers.chain(self.brokers.iter_mut().enumerate());
        all.filter(|(at, _)| machines.contains(at)).map(|(_, node)| node).collect()
    }
}
