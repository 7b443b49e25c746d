//! The sites of a run, and the state of their servers.

use std::cell::{Cell, RefCell};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use backend::Backend;
use rand::seq::IndexedRandom as _;
use remoting::process::Shutdown;
use simulated_os::ProcessId;

use crate::operator::until_ok;
use crate::servers::{NAMESERVER_PORT, PROXY_PORT, Role, Server};

/// The host of the producers, consumers, targets and the operator.
pub(crate) const CLIENT_HOST: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// The broker group that each site has.
pub(crate) const FIRST_GROUP: &str = "broker-a";
/// The broker group of the first site that a run can retire.
pub(crate) const SECOND_GROUP: &str = "broker-b";

/// A replica has the pop state this long after its change, if no fault intervenes.
const REPLICATION_TIME: Duration = Duration::from_secs(3);
/// A fault can cause an election this long after its end.
const ELECTION_TIME: Duration = Duration::from_secs(20);

/// The servers of each site, beginning with its nameserver.
const SITES: [(&str, &[(&str, Role)]); 2] = [
    (
        "east",
        &[
            ("east-names", Role::Nameserver { has_controller: true }),
            ("east-a1", Role::Broker { group: FIRST_GROUP, is_replica: true }),
            ("east-a2", Role::Broker { group: FIRST_GROUP, is_replica: true }),
            ("east-b", Role::Broker { group: SECOND_GROUP, is_replica: false }),
            ("east-proxy1", Role::Proxy),
            ("east-proxy2", Role::Proxy),
        ],
    ),
    (
        "west",
        &[
            ("west-names", Role::Nameserver { has_controller: false }),
            ("west-a", Role::Broker { group: FIRST_GROUP, is_replica: false }),
            ("west-proxy1", Role::Proxy),
            ("west-proxy2", Role::Proxy),
        ],
    ),
];

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) sites: Vec<Site>,
    pub(crate) machines: Vec<Machine>,
}

/// How clients reach a site.
#[derive(Debug, Clone)]
pub(crate) struct Site {
    pub(crate) name: &'static str,
    pub(crate) nameserver: SocketAddr,
    pub(crate) backend: Arc<Backend>,
    proxies: Vec<SocketAddr>,
}

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) server: Server,
    /// The last process that was started.
    pub(crate) process: Cell<ProcessId>,
    /// Whether a fault has killed or paused the process, and has not ended yet.
    pub(crate) is_stopped: Cell<bool>,
    /// A retired server stays off.
    pub(crate) is_retired: Cell<bool>,
    pub(crate) clock_ahead_ms: Cell<i64>,
    has_clock_jumped: Cell<bool>,
    /// The times of the faults that have hit it.
    pub(crate) faults: RefCell<Vec<Range<Duration>>>,
}

impl Cluster {
    /// Starts this many sites, and waits until each broker group has a master.
    pub(crate) async fn start(sites: usize, folder: PathBuf) -> Result<Self> {
        let mut cluster = Self { sites: Vec::new(), machines: Vec::new() };
        for (site, (name, roles)) in (1..).zip(&SITES[..sites]) {
            let host = |number: u8| Ipv4Addr::new(127, 1, site, number);
            let servers = (1..).zip(*roles).map(|(number, &(name, role))| Server {
                name,
                role,
                host: host(number),
                nameserver: host(1),
                folder: folder.join(name),
            });
            let servers = Vec::from_iter(servers);
            for server in &servers {
                cluster.machines.push(Machine::start(server.clone())?);
            }

            let site = Site::new(name, &servers);
            until_ok("the start of the brokers", async || site.check_masters(&servers).await).await;
            cluster.sites.push(site);
        }
        Ok(cluster)
    }

    /// Whether a fault may have replaced the master of a group before its replica had a change that was made at `time`.
    pub(crate) fn may_have_failed_over(&self, site: &str, group: &str, time: Duration) -> bool {
        let is_involved = |machine: &&Machine| {
            use Role::{Broker, Nameserver};
            matches!(
                machine.server.role,
                Nameserver { has_controller: true } | Broker { is_replica: true, .. }
            )
        };
        let is_near = |fault: &Range<Duration>| {
            fault.start < time + REPLICATION_TIME && time < fault.end + ELECTION_TIME
        };

        let has_replica = site == self.sites[0].name && group == FIRST_GROUP;
        let mut involved = self.machines.iter().filter(is_involved);
        has_replica && involved.any(|machine| machine.faults.borrow().iter().any(is_near))
    }

    pub(crate) fn has_broker_clock_jumped(&self) -> bool {
        let is_broker = |machine: &&Machine| matches!(machine.server.role, Role::Broker { .. });
        self.machines.iter().filter(is_broker).any(|machine| machine.has_clock_jumped.get())
    }

    /// Holds back all bytes between the servers of different sites. Clients still reach both.
    pub(crate) fn separate_sites(&self, duration: Duration) {
        for Machine { server: from, .. } in &self.machines {
            for Machine { server: to, .. } in &self.machines {
                if from.nameserver != to.nameserver {
                    simulated_os::stall(from.host, to.host, duration);
                }
            }
        }
    }

    /// Switches the brokers of a retired group off.
    pub(crate) fn switch_off(&self, retired: &str) {
        for machine in &self.machines {
            if matches!(machine.server.role, Role::Broker { group, .. } if group == retired) {
                machine.is_retired.set(true);
                simulated_os::kill(machine.process.get());
            }
        }
    }
}

impl Site {
    fn new(name: &'static str, servers: &[Server]) -> Self {
        let nameserver = SocketAddr::from((servers[0].nameserver, NAMESERVER_PORT));
        let cluster = backend::cluster::Cluster::new(
            vec![nameserver.to_string()],
            Shutdown::new(),
            |_, _| {},
        );
        let proxies = servers.iter().filter(|server| server.role == Role::Proxy);
        Self {
            name,
            nameserver,
            backend: Arc::new(Backend::Cluster(Arc::new(cluster))),
            proxies: Vec::from_iter(proxies.map(|proxy| (proxy.host, PROXY_PORT).into())),
        }
    }

    async fn check_masters(&self, servers: &[Server]) -> Result<()> {
        let masters = self.backend.brokers().await?;
        for server in servers {
            if let Role::Broker { group, .. } = server.role {
                ensure!(masters.iter().any(|master| master == group), "{group} has no master");
            }
        }
        Ok(())
    }

    /// Chooses a proxy, as a load balancer without health checks does.
    pub(crate) fn proxy(&self) -> SocketAddr {
        *self.proxies.choose(&mut rand::rng()).expect("each site has a proxy")
    }
}

impl Machine {
    fn start(server: Server) -> Result<Self> {
        Ok(Self {
            process: Cell::new(server.start()?),
            server,
            is_stopped: Cell::new(false),
            is_retired: Cell::new(false),
            clock_ahead_ms: Cell::new(0),
            has_clock_jumped: Cell::new(false),
            faults: RefCell::default(),
        })
    }

    pub(crate) fn restart(&self) -> Result<()> {
        if !self.is_retired.get() {
            self.process.set(self.server.start()?);
            self.set_clock(self.clock_ahead_ms.get());
        }
        Ok(())
    }

    pub(crate) fn set_clock(&self, ahead_ms: i64) {
        self.clock_ahead_ms.set(ahead_ms);
        self.has_clock_jumped.update(|has_jumped| has_jumped || ahead_ms != 0);
        simulated_os::set_clock(self.process.get(), ahead_ms);
    }
}
