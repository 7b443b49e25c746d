//! Starts the real servers, each as a process of the simulation.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Result;
use proxy::broker_listener::BrokerListener;
use remoting::process::Shutdown;
use remoting::workers::BLOCKING_THREAD_IDLE_MAX;
use simulated_os::ProcessId;

use crate::verdict;

pub(crate) const NAMESERVER_PORT: u16 = 9876;
pub(crate) const PROXY_PORT: u16 = 8081;
const CONTROLLER_PORT: u16 = 9878;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It also runs the controller of its site, if a broker group needs one.
    Nameserver {
        has_controller: bool,
    },
    Broker {
        group: &'static str,
        is_replica: bool,
    },
    Proxy,
}

#[derive(Debug, Clone)]
pub(crate) struct Server {
    pub(crate) name: &'static str,
    pub(crate) role: Role,
    pub(crate) host: Ipv4Addr,
    pub(crate) nameserver: Ipv4Addr,
    pub(crate) folder: PathBuf,
}

impl Server {
    pub(crate) fn start(&self) -> Result<ProcessId> {
        // A killed broker still has its lock, because all servers share one real process.
        let _ = std::fs::remove_file(self.folder.join("lock"));

        let server = self.clone();
        let main = move || {
            let reason =
                server.run().map_or_else(|error| format!("{error:#}"), |()| "no error".to_owned());
            verdict::fail(format!("{} has ended by itself: {reason}", server.name))
        };
        Ok(simulated_os::spawn(self.name, self.host, main)?)
    }

    /// Only the addresses and the size of log files differ from the default settings.
    fn run(&self) -> Result<()> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.enable_all().thread_keep_alive(BLOCKING_THREAD_IDLE_MAX).build()?;
        runtime.block_on(async {
            match self.role {
                Role::Nameserver { has_controller } => self.run_nameserver(has_controller).await,
                Role::Broker { group, is_replica } => self.run_broker(group, is_replica).await,
                Role::Proxy => self.run_proxy().await,
            }
        })
    }

    async fn run_nameserver(&self, has_controller: bool) -> Result<()> {
        let Self { host, folder, .. } = self;
        let text = format!(
            "bindAddress={host}\nenableControllerInNamesrv={has_controller}\ncontrollerDLegerPeers=n0-{host}:{CONTROLLER_PORT}"
        );
        let (config, _) = nameserver::config::Config::read(&text, folder)?;
        let listen = SocketAddr::from((*host, NAMESERVER_PORT));
        let _running = nameserver::start(config, listen, Shutdown::new()).await?;
        std::future::pending().await
    }

    async fn run_broker(&self, group: &str, is_replica: bool) -> Result<()> {
        let mut settings = self.settings([
            ("brokerName", group.to_owned()),
            ("brokerIP1", self.host.to_string()),
            ("storePathRootDir", self.folder.display().to_string()),
            ("mappedFileSizeCommitLog", (8 << 20).to_string()),
        ]);
        if is_replica {
            settings.push(("enableControllerMode".to_owned(), "true".to_owned()));
            settings.push((
                "controllerAddr".to_owned(),
                format!("{}:{CONTROLLER_PORT}", self.nameserver),
            ));
        }

        let config = broker::config::Config::new(settings)?;
        let kafka = BrokerListener::on_this_runtime();
        if is_replica {
            broker::replica::run(config, Some(kafka), Shutdown::new(), Box::new(|_, _| ())).await
        } else {
            broker::process::start_with(config, Some(kafka), Shutdown::new())
                .await?
                .finished()
                .await
        }
    }

    async fn run_proxy(&self) -> Result<()> {
        let key = Path::new(env!("CARGO_MANIFEST_DIR")).join("../src/events.key");
        let settings = self.settings([
            ("proxyName", self.name.to_owned()),
            ("eventKeyFile", key.display().to_string()),
        ]);
        let (config, _) = proxy::config::Config::read("", settings)?;
        proxy::process::start(config, Shutdown::new())?.finished().await;
        Ok(())
    }

    fn settings(
        &self,
        own: impl IntoIterator<Item = (&'static str, String)>,
    ) -> Vec<(String, String)> {
        let addresses = [
            ("bindAddress", self.host.to_string()),
            ("namesrvAddr", format!("{}:{NAMESERVER_PORT}", self.nameserver)),
        ];
        Vec::from_iter(addresses.into_iter().chain(own).map(|(key, value)| (key.to_owned(), value)))
    }
}
