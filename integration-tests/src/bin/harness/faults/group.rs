//! Three brokers and three controllers, each on a host and a disk of its own, and a nameserver.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use integration_tests::cluster::{self, Process, until};
use integration_tests::demo::{GROUP, leading_controller, master_address, replicas};
use integration_tests::wire::Wire;
use protocol::body::ReplicasInfo;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::faults::hosts::{Host, run};

/// A disk is memory, and takes only what is written to it.
pub(crate) const DISK_SIZE: &str = "2g";

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
    pub(crate) disk: PathBuf,
    host: Host,
    arguments: Vec<String>,
}

impl Node {
    /// `settings` are separated by spaces; `folder` is the key that says where data goes.
    fn start(
        host: Host,
        role: &str,
        port: u16,
        folder: &str,
        settings: &str,
        data: &Path,
    ) -> Result<Self> {
        let disk = data.join(host.ip.to_string());
        std::fs::create_dir(&disk)?;
        run(&format!("mount -t tmpfs -o size={DISK_SIZE} disk {}", disk.display()))?;
        let settings = format!("{settings} httpPort=off {folder}={}/store", disk.display());
        let settings = settings.split_whitespace().map(|it| format!("--set={it}"));
        let arguments: Vec<String> =
            ["server", role].map(str::to_owned).into_iter().chain(settings).collect();
        Ok(Self {
            process: host.start(&arguments)?,
            address: (host.ip, port).into(),
            disk,
            host,
            arguments,
        })
    }

    /// Kills it if it runs, and starts it again.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.process.kill();
        self.process = self.host.start(&self.arguments)?;
        Ok(())
    }

    /// The command that starts it.
    pub(crate) fn command(&self) -> std::process::Command {
        self.host.command(&self.arguments)
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.process.id().cast_signed()).context("no process")?;
        Ok(kill_process(pid, signal)?)
    }

    pub(crate) fn ip(&self) -> std::net::Ipv4Addr {
        self.host.ip
    }

    /// The files of its log, in order.
    pub(crate) fn log_files(&self) -> Result<Vec<PathBuf>> {
        let entries = std::fs::read_dir(self.disk.join("store/commitlog"))?.flatten();
        let mut files: Vec<_> =
            entries.map(|it| it.path()).filter(|it| it.extension().is_none()).collect();
        files.sort();
        Ok(files)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Or its folder could not be removed.
        let _ = run(&format!("umount -l {}", self.disk.display()));
    }
}

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) brokers: Vec<Node>,
    pub(crate) controllers: Vec<Node>,
    pub(crate) nameserver: SocketAddr,
    _nameserver: Process,
    _data: TempDir,
}

impl Group {
    pub(crate) fn start() -> Result<Self> {
        let data = tempfile::tempdir()?;
        let hosts = (1..=3).map(Host::new).collect::<Result<Vec<_>>>()?;
        // On the router, which is never cut off.
        let (process, nameserver) = cluster::nameserver_with(
            data.path(),
            &[("bindAddress", "10.0.1.1"), ("auth.enabled", "false")],
        )?;
        let addresses: Vec<_> = hosts.iter().map(|host| format!("{}:9878", host.ip)).collect();
        let peers: Vec<_> =
            addresses.iter().enumerate().map(|(at, it)| format!("n{at}-{it}")).collect();
        let controllers = hosts.into_iter().enumerate().map(|(at, host)| {
            let settings = format!(
                "auth.enabled=false controllerDLegerSelfId=n{at} controllerDLegerPeers={}",
                peers.join(";")
            );
            Node::start(host, "controller", 9878, "controllerStorePath", &settings, data.path())
        });
        let controllers = controllers.collect::<Result<_>>()?;
        let brokers = (4..=6).map(|number| {
            let host = Host::new(number)?;
            let settings = format!(
                "brokerName={GROUP} brokerIP1={0} brokerIP2={0} namesrvAddr={nameserver} controllerAddr={1} \
                 auth.enabled=false enableControllerMode=true flushDiskType=SYNC_FLUSH mappedFileSizeCommitLog=1048576",
                host.ip,
                addresses.join(";")
            );
            Node::start(host, "broker", 10911, "storePathRootDir", &settings, data.path())
        });
        let brokers = brokers.collect::<Result<_>>()?;
        Ok(Self { brokers, controllers, nameserver, _nameserver: process, _data: data })
    }

    pub(crate) fn controller_addresses(&self) -> Vec<SocketAddr> {
        self.controllers.iter().map(|node| node.address).collect()
    }

    /// Waits until a controller leads, and what it says of the group is as wanted.
    pub(crate) fn agreed(
        &self,
        what: &str,
        is_so: impl Fn(&ReplicasInfo) -> bool,
    ) -> Result<ReplicasInfo> {
        until(what, || {
            replicas(&mut leading_controller(&self.controller_addresses()).ok()?)
                .ok()
                .filter(&is_so)
        })
    }

    /// Which broker is the master, once all are in sync and clients find it.
    pub(crate) fn master(&self) -> Result<usize> {
        let agreed = self.agreed("a master with all in sync", |it| {
            let routed = master_address(self.nameserver).map(|it| it.to_string());
            it.in_sync_replicas.iter().filter(|it| it.alive).count() == self.brokers.len()
                && routed.is_ok_and(|routed| it.master_address == Some(routed))
        })?;
        let is_master = |node: &Node| Some(node.address.to_string()) == agreed.master_address;
        self.brokers.iter().position(is_master).context("the master is a stranger")
    }

    /// Waits until the group goes on without this broker.
    pub(crate) fn without(&self, at: usize) -> Result<()> {
        let address = self.brokers[at].address.to_string();
        let is_out =
            |it: &ReplicasInfo| it.in_sync_replicas.iter().all(|it| it.broker_address != address);
        self.agreed("an in-sync set without the broker", is_out).map(drop)
    }

    pub(crate) fn connect(&self) -> Result<Wire> {
        Wire::connect(master_address(self.nameserver)?)
    }

    /// The last words of every process.
    pub(crate) fn condition(&mut self) -> String {
        let all = self.brokers.iter_mut().chain(&mut self.controllers);
        all.map(|it| format!("{}: {}", it.address, it.process.condition()))
            .collect::<Vec<_>>()
            .join("\n\n")
    }
}
