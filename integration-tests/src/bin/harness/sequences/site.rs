//! The processes of one cluster: a nameserver with a controller, a proxy, and broker groups.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use integration_tests::cluster::{PATIENCE, Process, until_ok};
use integration_tests::demo::{GROUP, leading_controller, master_address_of, replicas};
use integration_tests::shell::Shell;
use integration_tests::wire::Wire;
use serde_json::Value;

use crate::http;
use crate::kafka::Proxies;
use crate::sequences::client::Client;
use crate::soak::site::{address, spawn};

pub(crate) const LOG_FILE_BYTES: u64 = 1 << 20;
/// The number of ports that a site can use.
pub(crate) const PORTS: u16 = 48;
/// A broker also uses the ports two below and one above its own.
const PORTS_OF_BROKER: u16 = 4;
const NAMESERVER: &str = "nameserver";
const PROXY: &str = "proxy";
/// The second member of the group [`GROUP`].
const REPLICA: &str = "broker-a2";

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) name: &'static str,
    pub(crate) client: Client,
    pub(crate) proxies: Proxies,
    /// The broker groups that are not retired.
    pub(crate) groups: Vec<String>,
    is_tiered: bool,
    pub(crate) has_replica: bool,
    folder: PathBuf,
    first_port: u16,
    /// The port of each broker that has ever run. The first member of a group has the name of the group.
    ports: BTreeMap<String, u16>,
    /// Counts the restores, because each needs new folders.
    generation: u32,
    processes: BTreeMap<String, Process>,
}

impl Site {
    pub(crate) fn new(
        name: &'static str,
        parent: &Path,
        first_port: u16,
        is_tiered: bool,
        has_replica: bool,
    ) -> Result<Self> {
        let folder = parent.join(name);
        fs::create_dir(&folder)?;
        let client = Client::new(address(first_port));
        let (groups, ports, generation, processes) = Default::default();
        let mut site = Self {
            name,
            client,
            proxies: Proxies::new(vec![address(first_port + 2)], None, PATIENCE),
            groups,
            is_tiered,
            has_replica,
            folder,
            first_port,
            ports,
            generation,
            processes,
        };
        if has_replica {
            site.ports.insert(REPLICA.to_owned(), site.next_port());
        }
        Ok(site)
    }

    pub(crate) fn shell(&self) -> Shell {
        Shell {
            nameserver: address(self.first_port),
            proxy: address(self.first_port + 2),
            user: None,
        }
    }

    pub(crate) fn http(&self, request: &str, body: &Value) -> Result<Value> {
        let values = http::call(self.shell().proxy, request, body)?;
        Ok(values.into_iter().next().unwrap_or_default())
    }

    pub(crate) fn master(&self, group: &str) -> Result<SocketAddr> {
        master_address_of(self.shell().nameserver, group)
    }

    pub(crate) fn connect(&self, group: &str) -> Result<Wire> {
        Wire::connect(self.master(group)?)
    }

    pub(crate) fn is_replicated(&self, group: &str) -> bool {
        self.has_replica && group == GROUP
    }

    pub(crate) fn can_add_group(&self) -> bool {
        self.groups.len() < 3 && self.next_port() + 1 < self.first_port + PORTS
    }

    /// Names a new broker group, which the next [`Self::start`] starts.
    pub(crate) fn add_group(&mut self) -> String {
        let earlier = self.ports.keys().filter(|name| *name != REPLICA).count();
        let group = format!("broker-{}", char::from(b'a' + earlier as u8));
        self.ports.insert(group.clone(), self.next_port());
        self.groups.push(group.clone());
        group
    }

    pub(crate) fn remove_group(&mut self, group: &str) {
        self.kill(group);
        if self.is_replicated(group) {
            self.kill(REPLICA);
            self.has_replica = false;
        }
        self.groups.retain(|it| it != group);
    }

    fn next_port(&self) -> u16 {
        self.first_port + 6 + PORTS_OF_BROKER * self.ports.len() as u16
    }

    /// Starts the processes that do not run, and waits until the site is healthy.
    pub(crate) fn start(&mut self) -> Result<()> {
        let port = self.first_port;
        let controller = self.controller();
        let data = self.data(NAMESERVER).display().to_string();
        let mut line =
            format!("server nameserver --data {data} --set httpPort=off --set listenPort={port}");
        if self.has_replica {
            line += " --set enableControllerInNamesrv=true";
            line += &format!(" --set controllerDLegerPeers=n0-{controller}");
        }
        self.launch(NAMESERVER, &line)?;
        until_ok("the start of the nameserver", || Ok(TcpStream::connect(address(port))?))?;
        for group in self.groups.clone() {
            self.launch(&group, &format!("server broker -c {}", self.configuration(&group)?))?;
        }
        // A restored member must be elected before the empty one registers.
        if self.has_replica && !self.data(REPLICA).exists() {
            until_ok("the first election", || self.master(GROUP))?;
        }
        if self.has_replica {
            self.launch(REPLICA, &format!("server broker -c {}", self.configuration(REPLICA)?))?;
        }
        until_ok("the start of the brokers", || self.health())?;
        self.start_proxy()
    }

    pub(crate) fn start_proxy(&mut self) -> Result<()> {
        let Shell { nameserver, proxy, .. } = self.shell();
        let grpc = proxy.port();
        let remoting = proxy.port() + 1;
        let key = integration_tests::cluster::EVENT_KEY_FILE;
        let line = format!(
            "server proxy --namesrv {nameserver} --set httpPort=off --set grpcServerPort={grpc} \
             --set remotingListenPort={remoting} --set eventKeyFile={key}"
        );
        self.launch(PROXY, &line)?;
        until_ok("the start of the proxy", || Ok(TcpStream::connect(proxy)?)).map(drop)
    }

    fn launch(&mut self, name: &str, line: &str) -> Result<()> {
        if !self.processes.contains_key(name) {
            let arguments: Vec<_> = line.split(' ').map(str::to_owned).collect();
            let process = spawn(&arguments, &self.folder.join(format!("{name}.log")))?;
            self.processes.insert(name.to_owned(), process);
        }
        Ok(())
    }

    /// Writes the configuration file of a broker, and returns its path.
    pub(crate) fn configuration(&self, broker: &str) -> Result<String> {
        let group = if broker == REPLICA { GROUP } else { broker };
        let mut text = format!(
            "brokerName={group}\nlistenPort={}\nstorePathRootDir={}\nnamesrvAddr={}\nbrokerIP1=127.0.0.1\n\
             httpPort=off\nmappedFileSizeCommitLog={LOG_FILE_BYTES}\nmaxMessageSize=262144\n",
            self.ports[broker],
            self.data(broker).display(),
            self.shell().nameserver
        );
        if self.is_tiered {
            let tier = self.data("tier");
            text += &format!("tieredStoreFilePath={}\n", tier.display());
            text += "tieredStoreDeleteFileInterval=1000\n";
        }
        if self.is_replicated(group) {
            text += &format!("enableControllerMode=true\ncontrollerAddr={}\n", self.controller());
        }
        let path = self.folder.join(format!("{broker}.conf"));
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    /// The folder of a process, of tiered storage or of backups.
    pub(crate) fn data(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}-{}", self.generation))
    }

    /// The next start uses empty folders, unless stores are restored into them.
    pub(crate) fn replace_disks(&mut self) {
        self.generation += 1;
    }

    fn controller(&self) -> SocketAddr {
        address(self.first_port + 1)
    }

    /// Succeeds if each group has a master that listens, and the replica is in sync.
    fn health(&self) -> Result<()> {
        self.groups.iter().try_for_each(|group| self.connect(group).map(drop))?;
        if self.has_replica {
            let group = replicas(&mut leading_controller(&[self.controller()])?)?;
            let in_sync = group.in_sync_replicas.iter().filter(|replica| replica.alive).count();
            let routed = Some(self.master(GROUP)?.to_string());
            ensure!(in_sync == 2 && group.master_address == routed, "not in sync: {group:?}");
        }
        Ok(())
    }

    /// Kills the master of the replicated group, and waits for the next one.
    pub(crate) fn kill_master(&mut self) -> Result<()> {
        until_ok("a healthy cluster", || self.health())?;
        let before = self.master(GROUP)?;
        self.kill(if before.port() == self.ports[GROUP] { GROUP } else { REPLICA });
        let other =
            || Some(self.master(GROUP)?).filter(|it| *it != before).context("no new master");
        until_ok("the election", other).map(drop)
    }

    pub(crate) fn kill_proxy(&mut self) {
        self.kill(PROXY);
    }

    pub(crate) fn kill(&mut self, name: &str) {
        self.processes.remove(name);
        self.client.disconnect();
        self.proxies.disconnect();
    }

    pub(crate) fn kill_all(&mut self) {
        self.kill_proxy();
        self.processes.clear();
    }

    /// Fails if a process has ended by itself.
    pub(crate) fn check_processes(&mut self) -> Result<()> {
        for (name, process) in &mut self.processes {
            if let Some(status) = process.exit_status()? {
                bail!("{name} of the site {} has ended with {status}", self.name);
            }
        }
        Ok(())
    }

    pub(crate) fn check_logs(&self) -> Result<()> {
        let names = self.ports.keys().map(String::as_str).chain([NAMESERVER, PROXY]);
        names
            .map(|name| self.folder.join(format!("{name}.log")))
            .try_for_each(|it| crate::soak::check_log(&it))
    }
}
